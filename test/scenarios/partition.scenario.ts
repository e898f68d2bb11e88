/**
 * Partitions the leader from its peers. Only the majority may commit. Proposals to the isolated leader must not be
 * acknowledged, and are discarded when the partition heals. The scenario then partitions a follower, which must
 * rejoin without causing an election.
 */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ZkraftError } from '../../src/common/index.ts';
import { scaled } from '../support/scale.ts';
import type { Harness, Scenario } from './harness.ts';

const ROUNDS = scaled(1, 6);
const TASKS = 6;
const LATE_WRITES = 4;
/**
 * Duration of the follower's partition. The duration exceeds the maximum randomized election timeout, so that the
 * follower starts a pre-vote.
 */
const PARTITION_MS = 5_000;

async function run(harness: Harness): Promise<void> {
  for (let round = 0; round < ROUNDS; round += 1) {
    await partitionLeader(harness, round);
    await harness.waitUntilHealthy();
    await partitionFollower(harness);
    await harness.waitUntilHealthy();
  }
}

async function partitionLeader(harness: Harness, round: number): Promise<void> {
  const { network } = harness;
  const minority = await harness.leader();
  const load = harness.steadyLoad();
  await harness.workers();
  network.partition(minority);
  // The isolated leader still claims requests and appends them, until it detects the loss of quorum and steps down.
  const late = Array.from({ length: LATE_WRITES }, (_, i) =>
    harness.client().quarantineWorker(`late-${round}-${i}`, { retriesMax: 0 }),
  );
  const errorCodes = await Promise.all(late.map((write) => write.then(String, ({ code }: ZkraftError) => code)));
  assert.deepEqual(
    errorCodes,
    Array(LATE_WRITES).fill('outcome_unknown'),
    'uncommitted proposals must not be acknowledged',
  );
  const isolated = (await harness.health(minority))?.raft;

  const next = await harness.leader([minority]);
  await harness.completed(await harness.submitMany(TASKS));
  const cut = await harness.health(minority);
  assert.equal(cut?.raft.is_leader, false, 'the isolated leader must step down');
  assert.equal(cut?.raft.commit_index, isolated?.commit_index, 'the minority must not commit');
  assert.equal(cut?.problems?.[0]?.code, 'no_leader');
  assert.equal((await fetch(`${network.coordinatorUrl(minority)}/ready`)).status, 503);
  const committed = (await harness.health(next))?.raft.commit_index ?? 0;
  assert.ok(committed > (isolated?.commit_index ?? 0) + 2 * TASKS, 'the majority must keep committing');

  network.healPartition();
  await harness.waitUntilHealthy();
  await harness.endLoad(load);
  // Transfer leadership back to the old leader, so that its list of workers shows whether that node discarded its
  // uncommitted entries.
  await harness.transferLeadership(minority);
  const known = (await harness.workers()).map(({ worker_id }) => worker_id);
  assert.deepEqual(known, ['worker-1', 'worker-2'], 'the uncommitted proposals must have no effect');
}

async function partitionFollower(harness: Harness): Promise<void> {
  const leader = await harness.leader();
  const [follower] = await harness.followers();
  assert.ok(follower);
  const term = (await harness.health(leader))?.raft.term;
  harness.network.partition(follower);
  const ids = await harness.submitMany(TASKS);
  await sleep(PARTITION_MS);
  await harness.completed(ids);
  assert.equal(
    (await harness.health(follower))?.raft.term,
    term,
    'pre-vote must keep the isolated follower from increasing its term',
  );
  harness.network.healPartition();
  await harness.waitUntilHealthy();
  assert.deepEqual(
    [await harness.leader(), (await harness.health(leader))?.raft.term],
    [leader, term],
    'the returning follower must not cause an election',
  );
}

export const partition: Scenario = {
  name: 'partition: only the majority commits, and the isolated coordinator rejoins',
  run,
};
