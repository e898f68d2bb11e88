import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ZkraftError } from '../../../src/common/index.ts';
import { type ChildOptions, runInChild } from '../../../src/prover/threads/child.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import type { fill } from './child-functions.ts';

const moduleUrl = new URL('./child-functions.js', import.meta.url).href;
const run = (child: ChildOptions<number>['child'], exportName: string, options: Partial<ChildOptions<number>> = {}) =>
  runInChild<typeof fill>(
    { moduleUrl, exportName, args: 3 },
    { child, activity: 'the test', timeoutMs: 600_000, ...options },
  );

for (const child of ['thread', 'process', 'isolated process'] as const) {
  describe(`runInChild in a ${child}`, () => {
    it('runInChild delivers progress reports and then the result', async () => {
      const reports: number[] = [];
      const { bytes } = await run(child, 'fill', { onProgress: (report) => reports.push(report) });
      assert.deepEqual(bytes, Uint8Array.of(3, 3, 3));
      assert.deepEqual(reports, [0.5, 1]);
    });

    it('runInChild rejects if onProgress throws', async () => {
      const onProgress = (): never => assert.fail('injected failure');
      await assert.rejects(run(child, 'fill', { onProgress }), isCodedError('internal'));
    });

    it('runInChild reports errors, crashes, missing exports, timeouts and cancellation', async () => {
      await assert.rejects(run(child, 'fail'), isCodedError('compile_failed', /injected failure/));
      const crash = child === 'process' ? /code 3: last words$/ : /code 3$/;
      await assert.rejects(run(child, 'die'), isCodedError('prover_crashed', crash));
      await assert.rejects(run(child, 'nothing'), isCodedError('internal', /must export the function nothing/));
      await assert.rejects(run(child, 'spin', { timeoutMs: 200 }), isCodedError('prover_timeout'));
      await assert.rejects(run(child, 'spin', { signal: AbortSignal.abort() }), isCodedError('cancelled'));
      const stop = new AbortController();
      setTimeout(() => stop.abort(), 200);
      await assert.rejects(run(child, 'spin', { signal: stop.signal }), isCodedError('cancelled'));
    });
  });
}

it('only an isolated process has an empty environment', async () => {
  assert.equal(await run('process', 'environmentPath'), process.env.PATH);
  assert.notEqual(await run('isolated process', 'environmentPath'), process.env.PATH);
});

it('runInChild rejects with killedError if the process receives SIGKILL', async () => {
  const killedError = new ZkraftError('circuit_too_large', 'killed');
  await assert.rejects(run('isolated process', 'killSelf', { killedError }), killedError);
});
