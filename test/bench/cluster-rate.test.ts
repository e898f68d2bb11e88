/** Tests how `bench cluster` sizes its backlogs, finds the steady rate, and describes the workers. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { Backlogs } from '../../bench/cluster/backlogs.ts';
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

it('the answer names the three busiest workers, and gives the sum of the threads only if all are known', () => {
  const small = Array.from({ length: 1_000 }, (_, i) => ({ id: `small-${i}`, proofs: 1, threads: 1, kernel: 'fma2' }));
  const large = [1, 2].map((i) => ({ id: `large-${i}`, proofs: 10 * i, threads: 64, kernel: 'avx2' }));
  const fleet = fleetOf([...small, ...large]);
  assert.equal(
    fleet.text,
    'large-2 (64 threads, avx2 kernel), large-1 (64 threads, avx2 kernel), small-0 (1 thread, fma2 kernel), and 999 other workers; 1,128 threads in all',
  );
  assert.deepEqual([fleet.threads, fleet.rows.length], [1_128, 1_002]);
  const { text, threads } = fleetOf([...large.slice(1), { id: 'gone', proofs: 1 }]);
  assert.deepEqual([text, threads], ['large-2 (64 threads, avx2 kernel), gone', undefined]);
});

it('after an interruption, a submission may take ten more seconds to return the ID that cancels it', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const interrupt = new AbortController();
  let submission = AbortSignal.abort();
  const submit = (_: unknown, { signal }: { signal: AbortSignal }) => {
    submission = signal;
    return new Promise<never>((_, reject) => signal.addEventListener('abort', () => reject(signal.reason)));
  };
  const single = new Backlogs({} as never, {} as never, interrupt.signal).single({ nextTask: () => submit } as never);
  interrupt.abort(new Error('interrupted'));
  t.mock.timers.tick(9_999);
  assert.equal(submission.aborted, false);
  t.mock.timers.tick(1);
  assert.equal(submission.aborted, true);
  await assert.rejects(single, /interrupted/);
});
