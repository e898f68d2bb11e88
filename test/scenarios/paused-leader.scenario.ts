/**
 * Pauses the leader while it writes a completion to PostgreSQL (see failpoint.mjs). The leader stays paused until the
 * test resumes it, so any request that succeeds in the meantime cannot have depended on that leader.
 */
import assert from 'node:assert/strict';
import { existsSync, rmSync, writeFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { COORDINATORS } from '../support/network/components.ts';
import type { Network } from '../support/network/network.ts';
import type { CoordinatorName, Harness } from './harness.ts';
import { request, tableDigests, until } from './probes.ts';

/** Time to wait for a late database write from the resumed leader, including any retries of that write. */
const LATE_WRITE_MS = 1_500;
const LOCK_WAITERS = `SELECT pid FROM pg_stat_activity WHERE state = 'active' AND wait_event_type = 'Lock'`;

/**
 * Pauses the leader after a completion is committed in Raft, but before the leader sends the completion to PostgreSQL.
 */
export async function pauseBeforeWrite(harness: Harness): Promise<void> {
  const leader = await harness.leader();
  const taskId = await pauseAt(harness, leader, 'before-write');
  const laterTaskId = await assertClientsAreServed(harness, taskId);
  await assertSafeFailover(harness, leader, [taskId, laterTaskId]);
}

/** Pauses the leader while its transaction holds row locks. */
export async function pauseInTransaction(harness: Harness): Promise<void> {
  const leader = await harness.leader();
  // Pause a follower too, so that no new leader can be elected and terminate the old leader's database session.
  // A query that waits for that session's row locks is then unblocked only by a timeout.
  const follower = harness.network.component(COORDINATORS.find((name) => name !== leader) as CoordinatorName);
  follower.pause();
  const taskId = await pauseAt(harness, leader, 'in-transaction');
  const laterTaskId = await assertClientsAreServed(harness, taskId);
  follower.resume();
  await assertSafeFailover(harness, leader, [taskId, laterTaskId]);
}

/** Submits a task, waits until the leader pauses while writing the task's completion, and returns the task ID. */
async function pauseAt(
  harness: Harness,
  leader: CoordinatorName,
  failpoint: 'before-write' | 'in-transaction',
): Promise<string> {
  const file = harness.network.failpointOf(leader);
  writeFileSync(file, failpoint);
  const taskId = await harness.submit();
  await until(`${leader} reaches the failpoint ${failpoint}`, async () => existsSync(`${file}.reached`));
  rmSync(`${file}.reached`);
  return taskId;
}

/** Asserts that the gateway responds while the row of `taskId` may be locked. Returns the ID of a newly submitted task. */
async function assertClientsAreServed(harness: Harness, taskId: string): Promise<string> {
  const { network } = harness;
  const url = `${network.gatewayUrl}/api/v1/tasks/${taskId}`;
  const [cancel, read, laterTaskId] = await Promise.all([
    request(`${url}/cancel`, { method: 'POST' }),
    request(url),
    harness.submit(harness.client(0)),
  ]);
  // The cancellation may be accepted (202), or rejected because a new leader has already written the completion (409).
  // Otherwise, the response must be a 503 with Retry-After.
  if (![202, 409].includes(cancel.status)) assert.deepEqual([cancel.status, cancel.retryAfter !== null], [503, true]);
  assert.equal(read.status, 200);
  await until('no statement waits for a lock', async () => (await network.query(LOCK_WAITERS)).length === 0);
  return laterTaskId;
}

/** Asserts that a new leader completes the tasks, and that the old leader changes no table when it resumes. */
async function assertSafeFailover(
  harness: Harness,
  oldLeader: CoordinatorName,
  taskIds: readonly string[],
): Promise<void> {
  const { network } = harness;
  const newLeader = await waitForLeader(network, oldLeader);
  await harness.completed(taskIds);
  await until('the outbox is empty', async () => (await network.healthOf(newLeader))?.outbox === 0);
  const digests = await stableDigests(network);
  const logLength = network.log(oldLeader).length;
  network.component(oldLeader).resume();
  await until(`${oldLeader} has caught up`, async () => {
    const [old, current] = await Promise.all([network.healthOf(oldLeader), network.healthOf(newLeader)]);
    return old?.raft.state === 'Follower' && old.raft.applied_index === current?.raft.applied_index;
  });
  await sleep(LATE_WRITE_MS);
  assert.deepEqual(await stableDigests(network), digests, 'the old leader changed rows');
  await harness.completed(await harness.submitMany(1));
  assert.match(network.log(oldLeader).slice(logLength), /lost leadership/);
}

/**
 * Returns the digests of all tables except the monitoring tables, which the new leader rewrites periodically.
 * gateway/monitoring.integration.test.ts checks that a deposed leader cannot replace the status.
 */
async function stableDigests(network: Network): Promise<Record<string, string>> {
  const {
    cluster_status: _status,
    queue_samples: _samples,
    task_counts: _counts,
    ...digests
  } = await tableDigests(network);
  return digests;
}

/** Waits for a leader without querying the `excluded` coordinator, which is paused and would not respond. */
function waitForLeader(network: Network, excluded: CoordinatorName): Promise<CoordinatorName> {
  const candidates = COORDINATORS.filter((name) => name !== excluded);
  return until('a leader is elected', async () => {
    const health = await Promise.all(candidates.map((name) => network.healthOf(name)));
    return candidates.find((_, i) => health[i]?.raft.is_leader === true);
  });
}
