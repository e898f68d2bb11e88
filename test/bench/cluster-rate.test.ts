/** Tests how `bench cluster` sizes its backlogs, finds the steady rate, and describes the workers. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { fleetOf } from '../../bench/cluster/fleet.ts';
import { BACKLOG_MAX, nextBacklog, paceOf, type TaskTimes } from '../../bench/cluster/steady-rate.ts';
import { randomLeaves } from '../../bench/cluster/workloads.ts';

const PROOF_MS = 250;
const CHUNK_TASKS = 16;
const at = (ms: number): string => new Date(ms).toISOString();

/** Gives each chunk to the slot that is free first. A proof is reported at the end of its second. */
function backlog(size: number, slots: number, submittedMs: (task: number) => number = () => 0): TaskTimes[] {
  const freeMs = Array.from({ length: slots }, (_, slot) => slot % 100);
  const tasks: TaskTimes[] = [];
  while (tasks.length < size) {
    const slot = freeMs.indexOf(Math.min(...freeMs));
    const createdMs = submittedMs(tasks.length);
    const startMs = Math.max(createdMs, freeMs[slot] ?? 0);
    const count = Math.min(CHUNK_TASKS, size - tasks.length);
    freeMs[slot] = startMs + count * PROOF_MS;
    for (let i = 1; i <= count; i++) {
      const endMs = startMs + Math.min(count * PROOF_MS, 1_000 * Math.ceil((i * PROOF_MS) / 1_000));
      tasks.push({ worker_id: `${slot}`, created_at: at(createdMs), started_at: at(startMs), completed_at: at(endMs) });
    }
  }
  return tasks;
}

const assertNear = (actual: number, expected: number): void =>
  assert.ok(Math.abs(actual / expected - 1) < 0.02, `${actual} is not ${expected}`);

it('the steady rate excludes the end of a backlog, in which slots are idle', () => {
  const pace = paceOf(backlog(5 * CHUNK_TASKS, 2));
  assert.equal(pace.elapsedMs, 12_000);
  assertNear(pace.perSecond, 8);
});

it('the steady rate excludes the time in which the backlog is submitted', () => {
  const submittedMs = (task: number): number => (task < CHUNK_TASKS ? 0 : 3_000);
  assertNear(paceOf(backlog(3_000, 50, submittedMs)).perSecond, 200);
});

it('a backlog that leaves slots idle is not steady, and grows until it gives the rate of the network', () => {
  for (const slots of [2, 50, 1_600]) {
    let pace = paceOf(backlog(8, slots));
    assert.equal(pace.isSteady, false);
    for (let step = 0; step < 10 && !pace.isSteady; step++) pace = paceOf(backlog(nextBacklog(pace, 10_000), slots));
    assertNear(pace.perSecond, 4 * slots);
    assert.ok(pace.elapsedMs < 25_000, `${pace.elapsedMs}`);
  }
});

it('a backlog does not grow beyond its limit', () => {
  const pace = { tasks: BACKLOG_MAX / 2, perSecond: 1, elapsedMs: 1_000, steadyMs: 0, isSteady: false };
  assert.equal(nextBacklog(pace, 10_000), BACKLOG_MAX);
});

it("the leaves of a small random batch are as far apart as those of a job's batch", () => {
  for (const size of [100, 500]) {
    const leaves = randomLeaves(size, 50_000);
    const meanGap = (Math.max(...leaves) - Math.min(...leaves)) / size;
    assert.ok(meanGap > 70 && meanGap <= 100 && leaves.every((leaf) => leaf < 50_000), `${meanGap}`);
  }
});

it('identical workers are grouped, and their threads are summed only if all are known', () => {
  const large = Array.from({ length: 1_000 }, () => ({ proofs: 9, threads: 64, kernel: 'avx2' }));
  const small = [1, 2, 3, 3].map((threads) => ({ proofs: 10 / threads ** 2, threads, kernel: 'fma2' }));
  const fleet = fleetOf([...small, ...large]);
  assert.equal(
    fleet.text,
    '1,000 workers with 64 threads and the avx2 kernel; 1 worker with 1 thread and the fma2 kernel; 1 worker with 2 threads and the fma2 kernel; 2 others',
  );
  assert.deepEqual([fleet.threads, fleet.rows.length], [64_009, 4]);
  assert.equal(fleetOf([...large, { proofs: 1 }]).threads, undefined);
});
