/**
 * Upgrades the coordinators one at a time, under load, to a simulated release that adds a state machine command
 * (next-release.mjs).
 *
 * While both releases are running, the cluster must keep working, and even an upgraded leader must reject the new
 * command. The command becomes available once the last coordinator is upgraded. The old release must then fail to start
 * on an upgraded data directory, without affecting the cluster.
 */
import assert from 'node:assert/strict';
import type { ZkraftError } from '../../src/common/index.ts';
import { STATE_VERSION } from '../../src/coordinator/state/index.ts';
import { COORDINATORS } from '../support/network/components.ts';
import { COORDINATOR_PRELOADS } from '../support/network/network.ts';
import { scaled } from '../support/scale.ts';
import type { CoordinatorName, Harness, Scenario } from './harness.ts';

const NEXT_RELEASE = new URL('./next-release.mjs', import.meta.url).href;
const NEXT = { NODE_OPTIONS: `${COORDINATOR_PRELOADS} --import ${NEXT_RELEASE}` };
/** The state version of the current release. */
const CURRENT_VERSION = STATE_VERSION;
const NEXT_VERSION = STATE_VERSION + 1;
const REPEATS = scaled(1, 5);
const WORKER_ID = 'unregistered-worker';

async function run(harness: Harness): Promise<void> {
  const load = harness.steadyLoad();
  const leader = await harness.leader();
  const [first, second] = COORDINATORS.filter((name) => name !== leader) as [CoordinatorName, CoordinatorName];
  for (const name of [first, second, leader]) {
    await restart(harness, name, NEXT);
    await harness.waitUntilHealthy();
    if (name !== first) continue;
    await harness.transferLeadership(first);
    await harness.waitUntilHealthy();
    const { code, message } = await rejectionOf(harness);
    assert.deepEqual(
      [code, await versions(harness)],
      ['upgrade_pending', [CURRENT_VERSION, CURRENT_VERSION, CURRENT_VERSION]],
    );
    assert.match(
      message,
      new RegExp(
        `worker_change requires state version ${NEXT_VERSION}, .* at version ${CURRENT_VERSION}; upgrade the remaining`,
      ),
    );
  }
  await harness.until('all coordinators report the new state version', async () =>
    (await versions(harness)).every((version) => version === NEXT_VERSION),
  );
  await harness.workers();
  const client = harness.client();
  assert.equal((await client.quarantineWorker(WORKER_ID)).quarantined, true, 'the new command takes effect');
  await client.releaseWorker(WORKER_ID);

  for (let time = 0; time < REPEATS; time += 1) await tryDowngrade(harness);
  const { ids, ...summary } = await harness.endLoad(load);
  await harness.completed(ids);
  harness.report(`${ids.length} tasks completed during the upgrade; ${JSON.stringify(summary)}`);
}

/** Checks that a follower cannot be downgraded, then restarts it with the next release. */
async function tryDowngrade(harness: Harness): Promise<void> {
  const [node] = await harness.followers();
  assert.ok(node);
  const rejection = new RegExp(
    `code 1\\b.*"upgrade_needed".*version ${NEXT_VERSION}, but this release supports up to ${CURRENT_VERSION}; run`,
    's',
  );
  await assert.rejects(restart(harness, node, {}), rejection);
  await harness.completed(await harness.submitMany(2));
  await restart(harness, node, NEXT);
  await harness.waitUntilHealthy();
}

async function restart(harness: Harness, name: CoordinatorName, env: NodeJS.ProcessEnv): Promise<void> {
  await harness.network.component(name).stop();
  harness.network.configure(name, {}, env);
  await harness.network.component(name).start();
}

async function rejectionOf(harness: Harness): Promise<ZkraftError> {
  await harness.workers();
  return await harness
    .client()
    .quarantineWorker(WORKER_ID, { retriesMax: 0 })
    .then(
      () => assert.fail('the new command was accepted before the upgrade finished'),
      (error: ZkraftError) => error,
    );
}

const versions = async (harness: Harness): Promise<(number | undefined)[]> =>
  (await harness.network.health()).map((node) => node?.state_version);

export const rollingUpgrade: Scenario = {
  name: 'rolling upgrade: a new command is rejected until all coordinators are upgraded, and a later downgrade fails',
  run,
};
