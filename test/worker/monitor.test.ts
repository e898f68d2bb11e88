/** Tests a worker's rate, the log of its state, and its explanations of connection faults. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import pino from 'pino';
import type { WorkerHealth } from '../../src/common/index.ts';
import { fromServiceError, quarantineError, toServiceError } from '../../src/common/rpc/index.ts';
import { Monitor } from '../../src/worker/health/monitor.ts';
import { ConnectionFaults, describeFault } from '../../src/worker/link/connection-faults.ts';

function monitored() {
  const log: string[] = [];
  const monitor = new Monitor(pino({}, { write: (line) => log.push(JSON.parse(line).msg) }));
  let nowMs = 0;
  const run = (seconds: number, fields: Partial<WorkerHealth>): void => {
    const health = {
      state: 'active',
      reason: null,
      remedy: null,
      running: 0,
      proofs_completed: 0,
      notes: [],
      ...fields,
    };
    for (let i = 0; i < seconds; i += 1, nowMs += 1_000) monitor.sample(health as WorkerHealth, nowMs);
  };
  return { monitor, log, run };
}

test('the rate of 30 s proofs ignores earlier idle time, is steady between proofs, and returns to 0', () => {
  const { monitor, run } = monitored();
  run(600, {});
  for (let round = 0; round < 20; round += 1) {
    run(29, { running: 64, proofs_completed: 64 * round });
    if (round >= 10) assert.equal(monitor.proofsPerMinute, 128);
    run(1, { running: 64, proofs_completed: 64 * (round + 1) });
    assert.equal(monitor.proofsPerMinute, 128);
  }
  run(15, { proofs_completed: 64 * 20 });
  assert.equal(monitor.proofsPerMinute, 0);
  run(30, { running: 1, proofs_completed: 64 * 20 + 1 });
  assert.equal(monitor.proofsPerMinute, 2);
});

test('each change is logged once, and a summary every minute', () => {
  const { log, run } = monitored();
  run(1, { state: 'disconnected', reason: 'Looking.' });
  for (let i = 0; i < 10; i += 1) run(1, { reason: i % 2 === 0 ? 'No tasks.' : null });
  run(120, { state: 'drained', reason: 'Drained.', remedy: 'Release.' });
  run(1, {});
  assert.deepEqual(log, [
    'the worker is idle',
    'the worker is drained',
    'worker summary',
    'worker summary',
    'the worker is active',
  ]);
});

test('a disconnection is logged only if it lasts', () => {
  const { log, run } = monitored();
  const refused = { state: 'disconnected', reason: 'Refused.', remedy: 'Start it.' };
  for (const seconds of [3, 3, 4]) {
    run(1, {});
    run(seconds, refused);
  }
  assert.deepEqual(log, ['the worker is active', 'the worker is disconnected']);
});

test('a note is logged when it appears', () => {
  const { log, run } = monitored();
  run(5, { notes: ['unused_native'] });
  run(5, { notes: ['short_of_cpu', 'unused_native'] });
  assert.deepEqual(log.slice(1), ['tuning note: native kernels unused', 'tuning note: short of CPU']);
});

test('connection faults are explained in plain words, whichever coordinator was tried last', () => {
  const faults = new ConnectionFaults();
  const fail = (address: string, thrown: unknown): void => {
    const error = fromServiceError(thrown);
    faults.record(address, error, describeFault(address, error), 0);
  };
  const refused = { code: 14, details: 'No connection established. Last error: connect ECONNREFUSED 10.0.0.1:9090' };
  fail('a:9090', refused);
  assert.match(faults.explain('w', '/data').reason ?? '', /has not joined a network: \/data holds no identity/);
  fail('b:9090', { code: 4, details: 'Deadline exceeded after 5.000s,name resolution: 0.026s,Waiting for LB pick' });
  fail('a:9090', refused);
  assert.equal(
    faults.explain('w').reason,
    'The worker has no leader: a:9090 refuses connections; b:9090 does not respond.',
  );
  fail('b:9090', toServiceError(quarantineError('pool-1', 'pool')));
  fail('a:9090', refused);
  const { state, command } = faults.explain('pool-1');
  assert.deepEqual([state, command], ['quarantined', 'zkraft admin workers release pool']);
});
