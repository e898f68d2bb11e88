/**
 * Runs the coordinators with very short Raft timeouts. Values below the minimum of 50 ms must be rejected. The minimum
 * itself must produce a warning, and may cause frequent elections, but no term may have two leaders and no task may be
 * lost.
 */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { zkraft } from '../support/cli.ts';
import { COORDINATORS } from '../support/network/components.ts';
import { scaled } from '../support/scale.ts';
import type { Harness, Scenario } from './harness.ts';

const TIGHT = { 'coordinator-raft-heartbeat-timeout': '50ms', 'coordinator-raft-election-timeout': '50ms' };
const TIGHT_MS = scaled(3_000, 60_000);

async function run(harness: Harness): Promise<void> {
  await Promise.all(['heartbeat-timeout', 'election-timeout'].map((setting) => rejected(harness, setting)));

  const load = harness.steadyLoad();
  const term = (await harness.health(await harness.leader()))?.raft.term ?? 0;
  await restartAll(harness, TIGHT);
  for (const name of COORDINATORS) {
    assert.match(
      harness.log(name),
      /heartbeat_timeout is 50ms, so a briefly busy leader can trigger elections.*250ms or more/,
    );
  }
  const deadlineMs = performance.now() + TIGHT_MS;
  // Pause each leader for longer than the timeout, to force an election.
  while (performance.now() < deadlineMs) {
    const leader = (await harness.network.health()).findIndex((node) => node?.raft.is_leader === true);
    const target = COORDINATORS[leader];
    if (target !== undefined) {
      harness.network.component(target).pause();
      await sleep(100 + harness.random.below(200));
      harness.network.component(target).resume();
    }
    await sleep(200 + harness.random.below(400));
  }
  await restartAll(harness, {});
  await harness.waitUntilHealthy();
  const elections = ((await harness.health(await harness.leader()))?.raft.term ?? 0) - term;
  const { ids, ...summary } = await harness.endLoad(load);
  await harness.completed(ids);
  harness.report(`${elections} terms under tight timeouts; ${JSON.stringify(summary)}`);
  assert.ok(elections >= 3, `inconclusive: only ${elections} elections occurred`);
  assert.deepEqual(harness.termsWithTwoLeaders(), []);
}

async function rejected(harness: Harness, setting: string): Promise<void> {
  const { code, stdout } = await zkraft(['coordinator', '--json', `--coordinator-raft-${setting}`, '10ms'], {
    DATABASE_URL: harness.network.connectionString,
  });
  assert.equal(code, 2, stdout);
  assert.match(stdout, /"config_invalid"/);
  const field = `coordinator.raft.${setting.replace('-', '_')}`;
  assert.match(stdout, new RegExp(`${field}: .*10ms.* must be from 50ms to 1m`));
}

async function restartAll(harness: Harness, flags: Readonly<Record<string, string>>): Promise<void> {
  const restarts = COORDINATORS.map(async (name) => {
    await harness.network.component(name).stop();
    harness.network.configure(name, flags);
    await harness.network.component(name).start();
  });
  await Promise.all(restarts);
}

export const tightTimeouts: Scenario = { name: 'short Raft timeouts: frequent elections do not violate safety', run };
