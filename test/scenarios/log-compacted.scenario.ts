/**
 * Stops a follower until the leader has compacted the log entries that the follower needs. The follower must catch up
 * from a snapshot and then serve as leader with that state.
 *
 * Compaction keeps the 10,240 entries that precede a snapshot. Producing that many entries with tasks would take
 * minutes, so the scenario instead quarantines an unregistered worker repeatedly, which appends one entry each time.
 */
import assert from 'node:assert/strict';
import { callRaft } from '../../src/cli/commands/admin/raft-calls.ts';
import { scaled } from '../support/scale.ts';
import type { Harness, Scenario } from './harness.ts';

const TRAILING = 10_240;
const CALLS_AT_ONCE = 128;
const ROUNDS = scaled(1, 4);
const UNREGISTERED_WORKER = 'never-registered';

async function run(harness: Harness): Promise<void> {
  for (let round = 0; round < ROUNDS; round += 1) await compactPastStoppedFollower(harness);
}

async function compactPastStoppedFollower(harness: Harness): Promise<void> {
  const leader = await harness.leader();
  const [follower] = await harness.followers();
  assert.ok(follower);
  await harness.network.component(follower).stop();
  const left = (await harness.health(leader))?.raft.applied_index ?? 0;
  const ids = await harness.submitMany(6);
  const startedMs = performance.now();
  await grow(harness, left + TRAILING + 400);
  const grownMs = performance.now() - startedMs;
  await harness.completed(ids);

  const snapshots = await harness.until("all snapshots are newer than the stopped follower's log", async () => {
    const { snapshots: found } = await callRaft(harness.raftTarget(leader), 'snapshotInfo', {});
    const oldest = Math.min(...found.map(({ index }) => Number(index)));
    return oldest > left && found;
  });
  assert.ok(snapshots.length <= 2, 'old snapshots must be deleted');

  await harness.network.component(follower).start();
  await harness.waitUntilHealthy();
  const received = await harness.metric(follower, 'raft_transport_snapshot_received_bytes_total');
  assert.ok(received > 0, 'the follower must receive a snapshot');
  // The snapshot must include the registered workers and the quarantine record.
  await harness.transferLeadership(follower);
  await harness.completed(await harness.submitMany(4));
  const known = await harness.workers();
  assert.deepEqual(
    known.map(({ worker_id, quarantined }) => [worker_id, quarantined]),
    [
      [UNREGISTERED_WORKER, true],
      ['worker-1', false],
      ['worker-2', false],
    ],
  );
  await harness.client().releaseWorker(UNREGISTERED_WORKER);
  harness.report(`${TRAILING + 400} entries in ${Math.round(grownMs)} ms, then a snapshot of ${received} bytes`);
}

/** Proposes entries until the leader's applied index reaches `index`. */
async function grow(harness: Harness, index: number): Promise<void> {
  const leader = await harness.leader();
  const client = harness.client();
  const applied = async (): Promise<number> => (await harness.health(leader))?.raft.applied_index ?? 0;
  let missing = index - (await applied());
  while (missing > 0) {
    harness.abort.signal.throwIfAborted();
    const callers = Array.from({ length: CALLS_AT_ONCE }, async () => {
      for (; missing > 0; missing -= 1) await client.quarantineWorker(UNREGISTERED_WORKER);
    });
    await Promise.all(callers);
    missing = index - (await applied());
  }
}

export const logCompacted: Scenario = {
  name: 'log compaction: a lagging follower catches up from a snapshot and can lead',
  run,
};
