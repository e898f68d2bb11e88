/**
 * Restarts a killed leader. It must rejoin as a follower, catch up, and assign tasks after leadership is transferred
 * back to it.
 */
import assert from 'node:assert/strict';
import { scaled } from '../support/scale.ts';
import type { Harness, Scenario } from './harness.ts';

const ROUNDS = scaled(1, 8);
const TASKS = 8;

async function run(harness: Harness): Promise<void> {
  for (let round = 0; round < ROUNDS; round += 1) {
    const old = await harness.leader();
    const before = (await harness.health(old))?.raft;
    await harness.network.component(old).kill();
    const ids = await harness.submitMany(TASKS);
    await harness.completed(ids);
    const next = await harness.leader([old]);
    const leaderApplied = (await harness.health(next))?.raft.applied_index ?? 0;
    assert.ok(
      leaderApplied > (before?.applied_index ?? 0) + TASKS,
      'the log must advance while the old leader is down',
    );

    await harness.network.component(old).start();
    await harness.waitUntilHealthy();
    const back = (await harness.health(old))?.raft;
    assert.equal(back?.state, 'Follower', 'the old leader must rejoin as a follower');
    assert.ok((back?.term ?? 0) > (before?.term ?? 0));
    assert.ok(
      (back?.applied_index ?? 0) >= leaderApplied,
      `the old leader applied index ${back?.applied_index}, expected at least ${leaderApplied}`,
    );

    await harness.transferLeadership(old);
    await harness.waitUntilHealthy();
    const overrides = await harness.completed(await harness.submitMany(4));
    assert.ok(overrides.every(({ attempt }) => attempt === 1));
  }
}

export const oldLeaderReturns: Scenario = {
  name: 'leader restart: the old leader rejoins, catches up and can lead again',
  run,
};
