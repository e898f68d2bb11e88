/**
 * Changes the leader while tasks are running. Workers must find the new leader without a restart, even when configured
 * with only one follower's address, and their leases must remain valid.
 */
import assert from 'node:assert/strict';
import { scaled } from '../support/scale.ts';
import type { Harness, Scenario } from './harness.ts';

const ROUNDS = scaled(2, 10);
const WORKERS = ['worker-1', 'worker-2'] as const;

async function run(harness: Harness): Promise<void> {
  const { network } = harness;
  const [configured] = await harness.followers();
  assert.ok(configured);
  await network.component('worker-2').stop();
  network.configure('worker-2', { 'worker-coordinator-address': network.grpcAddress(configured) });
  await network.component('worker-2').start();
  await harness.waitUntilHealthy();
  const pids = WORKERS.map((name) => network.command(name).pid);

  for (let round = 0; round < ROUNDS; round += 1) {
    const leader = await harness.leader();
    const ids = await harness.submitMany(12);
    // Also stop waiting if no unfinished task remains, because fast workers may finish every task before the first
    // poll.
    await harness.until(
      'both workers are busy',
      async () => ((await harness.health(leader))?.capacity.used ?? 0) >= 2 || (await network.unfinishedTasks()) === 0,
    );
    // Alternate between a crash and a leadership transfer. Never kill the coordinator that worker-2 is configured with.
    const dies = round % 2 === 0 && leader !== configured;
    if (dies) await network.component(leader).kill();
    else
      await harness.transferLeadership((await harness.followers()).find((name) => name !== configured) ?? configured);
    const next = await harness.leader([leader]);
    await harness.until('both workers are connected to the new leader', async () => {
      const found = await Promise.all(WORKERS.map((name) => coordinatorOf(harness, name)));
      return found.every((address) => address === network.grpcAddress(next));
    });
    const tasks = await harness.completed(ids);
    const again = tasks.filter(({ attempt }) => attempt !== 1);
    assert.deepEqual(again, [], 'a leader change must not cause a retry');
    if (dies) await network.component(leader).start();
    await harness.waitUntilHealthy();
  }
  assert.deepEqual(
    WORKERS.map((name) => network.command(name).pid),
    pids,
    'the workers must not restart',
  );
  await network.component('worker-2').stop();
  network.configure('worker-2', {});
  await network.component('worker-2').start();
}

/** Returns the coordinator address that a worker reports in /health. */
async function coordinatorOf(harness: Harness, name: (typeof WORKERS)[number]): Promise<string | undefined> {
  const { http } = harness.network.command(name).ready as { http: string };
  const { coordinator } = (await (await fetch(`${http}/health`)).json()) as { coordinator?: string };
  return coordinator;
}

export const workersFindLeader: Scenario = {
  name: 'leader discovery: workers follow a new leader and keep their leases',
  run,
};
