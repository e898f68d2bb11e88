/**
 * Kills the leader with SIGKILL under load. A new leader must accept proofs while the old one is down, and the gateways
 * must keep responding. The failover time is reported but not asserted.
 */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { scaled } from '../support/scale.ts';
import { formatDurations, type Harness, type Scenario } from './harness.ts';

const KILLS = scaled(3, 15);
const BEFORE_MS = 800;

async function run(harness: Harness): Promise<void> {
  const load = harness.steadyLoad();
  const killedMs: number[] = [];
  for (let kill = 0; kill < KILLS; kill += 1) {
    await harness.waitUntilHealthy();
    await sleep(BEFORE_MS + harness.random.below(400));
    const leader = await harness.leader();
    killedMs.push(Date.now());
    await harness.network.component(leader).kill();
    const next = await harness.leader([leader]);
    assert.notEqual(next, leader);
    const electedMs = Date.now();
    // Keep the old leader down until the new one has accepted a proof.
    await harness.until('the new leader accepts a proof', async () => {
      const since = 'SELECT 1 FROM tasks WHERE completed_at > to_timestamp($1::float8 / 1000) LIMIT 1';
      return (await harness.network.query(since, [electedMs])).length > 0;
    });
    await harness.network.component(leader).start();
  }
  await harness.waitUntilHealthy();
  const { ids, ...summary } = await harness.endLoad(load);
  await harness.completed(ids);
  const completedMs = await harness.completionTimes(ids);
  const firstMs = killedMs.map((killed) => Math.min(...completedMs.filter((ms) => ms > killed)) - killed);
  harness.report(`time from kill to first accepted proof: ${formatDurations(firstMs)}; ${JSON.stringify(summary)}`);
  assert.deepEqual(summary.connectionErrors, [0, 0], 'gateway connections must not fail');
}

export const leaderFailure: Scenario = { name: 'leader failure: a new leader accepts proofs and no task is lost', run };
