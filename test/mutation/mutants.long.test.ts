/**
 * `npm run test:mutants`: each test with a mutant tag in its title must pass on the unmodified code and fail when that
 * mutant is applied.
 */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { runFile } from '../runner/run-file.ts';
import { MutantCheckout, testFileOf } from './checkout.ts';
import { MUTANTS } from './mutants.ts';

const TIMEOUT_MS = 300_000;
/**
 * The node:test failure types that count as detecting a mutant. Failures in a hook or while loading the file are
 * excluded, because such failures say nothing about the test's assertions.
 */
const DETECTIONS = ['testCodeFailure', 'uncaughtException', 'unhandledRejection'];

const checkout = new MutantCheckout();

for (const mutant of MUTANTS) {
  it(`${mutant.id}: ${mutant.description}`, async (t) => {
    const run = (root: string, env: NodeJS.ProcessEnv = {}) =>
      runFile(testFileOf(mutant), {
        root,
        timeoutMs: TIMEOUT_MS,
        titlePattern: `\\[mutant:${mutant.id}\\]`,
        env: { ZKRAFT_FULL: undefined, ...env },
      });
    const original = await run(PACKAGE_ROOT);
    assert.ok(
      original.tests.length > 0 && original.tests.every(({ status }) => status === 'passed'),
      `the test does not pass on the unmodified code: ${JSON.stringify(original, null, 2)}`,
    );
    checkout.apply(mutant);
    // The shared server's databases have the unmodified schema, so a test of another schema starts its own server.
    const changesSchema = mutant.edits.some(({ file }) => file.endsWith('.sql'));
    const mutated = await run(checkout.root, changesSchema ? { ZKRAFT_TEST_POSTGRES: undefined } : {});
    const failure = mutated.tests.find(({ failureType = '' }) => DETECTIONS.includes(failureType));
    assert.ok(failure?.detail, `the mutant survived: ${JSON.stringify(mutated, null, 2)}`);
    assert.doesNotMatch(failure.detail, /ReferenceError|SyntaxError|is not a function/, 'the edit is not valid code');
    t.diagnostic(`caught ${mutant.id}: ${failure.detail.replaceAll(/\s+/g, ' ').slice(0, 160)}`);
  });
}
