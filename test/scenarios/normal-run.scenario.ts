/**
 * Runs without faults. Both workers must receive tasks, every task must complete on its first attempt, a duplicate
 * request must return the original task, and no election may occur.
 */

import assert from 'node:assert/strict';
import { COORDINATORS } from '../support/network/components.ts';
import { scaled } from '../support/scale.ts';
import type { Harness, Scenario } from './harness.ts';
import { submitRequest } from './task-load.ts';

const TASKS = scaled(12, 400);

async function run(harness: Harness): Promise<void> {
  for (const name of COORDINATORS) {
    const ready = await fetch(`${harness.network.coordinatorUrl(name)}/ready`);
    assert.deepEqual([ready.status, await ready.json()], [200, { ready: true }], name);
  }
  const before = await harness.leader();
  const term = (await harness.health(before))?.raft.term;

  const startedMs = performance.now();
  const ids = await harness.submitMany(TASKS);
  const request = harness.request();
  const id = await harness.submit(harness.client(), request);
  assert.equal(
    (await submitRequest(harness.client(), request)).task_id,
    id,
    'a duplicate request must return the same task',
  );
  const tasks = await harness.completed([...ids, id]);
  const elapsedMs = performance.now() - startedMs;
  assert.deepEqual(
    tasks.filter(({ attempt }) => attempt !== 1),
    [],
    'every task must complete on its first attempt',
  );
  const workers = await harness.network.query<{ worker_id: string }>('SELECT DISTINCT worker_id FROM tasks');
  assert.deepEqual(workers.map(({ worker_id: worker }) => worker).sort(), ['worker-1', 'worker-2']);

  await harness.waitUntilHealthy();
  const all = await harness.network.health();
  assert.deepEqual(
    all.map((node) => node?.raft.term),
    [term, term, term],
    'the term must not change',
  );
  assert.equal(await harness.leader(), before);
  assert.equal(
    new Set(all.map((node) => node?.raft.leader_address)).size,
    1,
    'all coordinators must report the same leader',
  );
  harness.report(`${tasks.length} tasks in ${Math.round(elapsedMs)} ms`);
}

export const normalRun: Scenario = {
  name: 'normal operation: both workers prove tasks without retries or elections',
  run,
};
