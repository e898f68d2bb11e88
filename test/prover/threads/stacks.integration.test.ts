import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { it } from 'node:test';
import { inspect } from 'node:util';
import { ZkraftError } from '../../../src/common/index.ts';
import { startThreads } from '../../../src/prover/create-prover.ts';
import { selectKernels } from '../../../src/prover/node/index.ts';
import { runInChild } from '../../../src/prover/threads/child.ts';
import { packError, unpackError } from '../../../src/prover/threads/stacks.ts';
import { withSourcePositions } from '../../runner/source-maps.ts';
import { cachedCompile, cachedSetup, SQUARE_CIRCUIT } from '../../support/compiled-circuits.ts';

const TIMEOUT_MS = 600_000;

const stackOf = (call: Promise<unknown>): Promise<string> => call.then(String, (error) => error.stack);

/** Returns the line of TypeScript that the first frame of a stack trace names. */
function firstSourceLine(stack: string): string {
  const [, file = '', line] = /(\/.*\.ts):(\d+):\d+/.exec(stack.split('\n')[1] ?? '') ?? assert.fail(stack);
  return readFileSync(file, 'utf8').split('\n')[Number(line) - 1] ?? '';
}

/** Causes a TypeError in the bundle of the proving threads, with a call that lacks its items. */
async function provingThreadStack(): Promise<string> {
  const { verificationKey } = await cachedSetup((await cachedCompile(SQUARE_CIRCUIT)).r1cs);
  const threads = await startThreads(1, 1, async () => ({ kernels: await selectKernels() }));
  const call = threads.run({ kind: 'verify-batch', verificationKey } as never, { timeoutMs: TIMEOUT_MS });
  return await stackOf(call).finally(() => threads.close());
}

it('the test runner translates an exception in a proving thread to its TypeScript line', async () => {
  process.setSourceMapsEnabled(false);
  assert.match(firstSourceLine(withSourcePositions(await provingThreadStack())), /= items;$/);
});

it('with source maps enabled, an exception in a proving thread shows its TypeScript line', async () => {
  process.setSourceMapsEnabled(true);
  assert.match(firstSourceLine(await provingThreadStack()), /= items;$/);
});

for (const child of ['thread', 'process', 'isolated process'] as const) {
  it(`with source maps enabled, an exception in a child ${child} shows its TypeScript line`, async () => {
    process.setSourceMapsEnabled(true);
    const moduleUrl = new URL('./child-functions.js', import.meta.url).href;
    const call = runInChild<() => Promise<void>>(
      { moduleUrl, exportName: 'fail', args: undefined },
      { child, activity: 'the test', timeoutMs: TIMEOUT_MS },
    );
    assert.match(firstSourceLine(await stackOf(call)), /injected failure/);
  });
}

it('a packed error omits the message of its cause', () => {
  const error = new ZkraftError('internal', 'failed', { cause: new Error('secret\n    at secret') });
  assert.doesNotMatch(inspect(unpackError(packError(error))), /secret/);
});
