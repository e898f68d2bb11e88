/**
 * Each test with a mutant tag in its title must pass on the unmodified code and fail when that mutant is applied.
 * `npm run test:mutants` (main.ts) selects the mutants that a change affects.
 */
import assert from 'node:assert/strict';
import { availableParallelism } from 'node:os';
import { describe, it } from 'node:test';
import { exitOnSignals, runFile } from '../runner/run-file.ts';
import { type Mutant, MutantCheckout, testFileOf } from './checkout.ts';
import { MUTANTS } from './mutants.ts';

const TIMEOUT_MS = 300_000;
/**
 * The node:test failure types that count as detecting a mutant. Failures in a hook or while loading the file are
 * excluded, because such failures say nothing about the test's assertions.
 */
const DETECTIONS = ['testCodeFailure', 'uncaughtException', 'unhandledRejection'];

/** A test file mostly runs on one thread, and the tests are written to share the cores. */
const CONCURRENCY = Math.min(availableParallelism(), 4);

exitOnSignals();
/** The runs without a mutant use this checkout, so the other checkouts are not rebuilt when a mutant is removed. */
const unmodified = new MutantCheckout();
const idleCheckouts: MutantCheckout[] = [];

/** Returns the failure with which the mutant's test detects it. */
async function detect(mutant: Mutant, checkout: MutantCheckout): Promise<string> {
  // The shared server's databases have the unmodified schema, so a test of another schema starts its own server.
  const changesSchema = mutant.edits.some(({ file }) => file.endsWith('.sql'));
  const run = ({ root }: MutantCheckout) =>
    runFile(testFileOf(mutant), {
      root,
      timeoutMs: TIMEOUT_MS,
      titlePattern: `\\[mutant:${mutant.id}\\]`,
      // A mutant must be detected with the size and the seed that check every change.
      env: {
        ZKRAFT_TEST_SIZE: undefined,
        ZKRAFT_TEST_SEED: undefined,
        ...(changesSchema && { ZKRAFT_TEST_POSTGRES: undefined }),
      },
    });
  // The two runs differ only in the mutant. A control run of several tests would hide that one cannot pass alone.
  const original = await run(unmodified);
  assert.ok(
    original.tests.length > 0 && original.tests.every(({ status }) => status === 'passed'),
    `the test does not pass on the unmodified code: ${JSON.stringify(original, null, 2)}`,
  );
  const mutated = await checkout.withMutant(mutant, () => run(checkout));
  const failure = mutated.tests.find(({ failureType = '' }) => DETECTIONS.includes(failureType));
  assert.ok(failure?.detail, `the mutant survived: ${JSON.stringify(mutated, null, 2)}`);
  assert.doesNotMatch(failure.detail, /ReferenceError|SyntaxError|is not a function/, 'the edit is not valid code');
  return failure.detail;
}

describe('mutants', { concurrency: CONCURRENCY }, () => {
  for (const mutant of MUTANTS) {
    it(`${mutant.id}: ${mutant.description}`, async (t) => {
      const checkout = idleCheckouts.pop() ?? new MutantCheckout();
      const failure = await detect(mutant, checkout).finally(() => idleCheckouts.push(checkout));
      t.diagnostic(`caught ${mutant.id}: ${failure.replaceAll(/\s+/g, ' ').slice(0, 160)}`);
    });
  }
});
