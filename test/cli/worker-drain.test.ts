/** Tests when `zkraft admin workers drain --wait` returns, against scripted responses. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { drainAndWait } from '../../src/cli/commands/admin/worker-drain.ts';
import { Terminal } from '../../src/cli/framework/terminal.ts';
import { type ErrorCode, ZkraftError } from '../../src/common/index.ts';

/** Each step is a number of leases, an error or an event. The last step repeats. */
function drain(steps: (number | ErrorCode | 'release' | 'leave' | 'interrupt')[], timeoutMs = 5_000, isKnown = true) {
  const calls: string[] = [];
  const stop = new AbortController();
  const respond = (method: string) => async () => {
    const step = steps[calls.length] ?? steps.at(-1);
    calls.push(method);
    if (step === 'release') return { drained: false, ended_at: null, leases: [] };
    if (step === 'leave') return { drained: false, ended_at: '2026-01-01T00:00:00.000Z', leases: [] };
    if (step === 'interrupt') stop.abort();
    if (typeof step === 'string') throw new ZkraftError(step === 'interrupt' ? 'cancelled' : step, 'scripted');
    return { drained: true, leases: new Array(step) };
  };
  let isDrained = false;
  const client = {
    drainWorker: async () => {
      const worker = await respond('drain')();
      isDrained = true;
      return worker;
    },
    getWorker: async () => (isDrained || !isKnown ? await respond('get')() : { drained: false, leases: [] }),
  } as never;
  const context = { client, terminal: new Terminal(true), signal: stop.signal };
  return { calls, done: drainAndWait('w', { timeoutMs, pollMs: 1 }, context) };
}

test('the wait outlasts elections and outages, and ends with the last lease', async () => {
  const { calls, done } = drain(['outcome_unknown', 2, 'no_leader', 'gateway_unavailable', 1, 0]);
  assert.deepEqual((await done)?.leases, []);
  assert.deepEqual(calls, ['drain', 'drain', 'get', 'get', 'get', 'get']);
});

test('a worker that is forgotten has no task, but a wrong name or URL is an error', async () => {
  assert.equal(await drain([1, 'worker_not_found']).done, null);
  assert.equal(await drain([1, 'leave']).done, null);
  for (const code of ['worker_not_found', 'gateway_unavailable'] as const) {
    const { calls, done } = drain([code], 5_000, false);
    await assert.rejects(done, { code });
    assert.deepEqual(calls, ['get']);
  }
});

test('the wait fails if the worker is released, time runs out or the user interrupts it', async () => {
  await assert.rejects(drain([1, 'release']).done, { code: 'worker_released' });
  await assert.rejects(drain([3], 10).done, { code: 'request_timeout', message: /stays drained.* 3 tasks/ });
  await assert.rejects(drain([1, 'interrupt']).done, { code: 'cancelled', message: /stays drained/ });
});
