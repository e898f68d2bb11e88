/**
 * Starts three coordinators with bootstrap disabled. They must pass the liveness probe, and fail the readiness probe
 * with a message that explains how to form a cluster. With bootstrap enabled, the first coordinator must create the
 * cluster exactly once, even if it later loses its Raft directory.
 */
import assert from 'node:assert/strict';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { COORDINATORS } from '../support/network/components.ts';
import type { Network } from '../support/network/network.ts';
import { Harness, type Scenario } from './harness.ts';

const NO_BOOTSTRAP = { 'coordinator-raft-bootstrap': 'false' };
const ELECTION_TIMEOUTS = 2;
const TIMEOUT_MS = 30_000;

async function run(harness: Harness): Promise<void> {
  const crash = new AbortController();
  const network = await Harness.network(crash, { coordinators: NO_BOOTSTRAP });
  try {
    await network.startCoordinators();
    await checkBootstrap(harness, network);
    for (const name of COORDINATORS) await network.component(name).stop();
    assert.deepEqual(network.loggedErrors(), []);
    crash.signal.throwIfAborted();
  } finally {
    await network.killAndWait();
    await network.remove();
  }
}

async function checkBootstrap(harness: Harness, network: Network): Promise<void> {
  await sleep(ELECTION_TIMEOUTS * 1_000);
  for (const name of COORDINATORS) {
    const response = await fetch(`${network.coordinatorUrl(name)}/ready`);
    const { ready, problems } = (await response.json()) as {
      ready: boolean;
      problems: { code: string; message: string }[];
    };
    assert.deepEqual([response.status, ready, problems[0]?.code], [503, false, 'no_leader'], name);
    assert.match(
      problems[0]?.message ?? '',
      /has not joined a cluster.*coordinator\.raft\.bootstrap.*zkraft admin raft add-peer/,
    );
    assert.equal((await fetch(`${network.coordinatorUrl(name)}/livez`)).status, 200, 'the liveness probe must succeed');
  }
  assert.deepEqual(
    (await network.health()).map((node) => node?.raft.state),
    ['Follower', 'Follower', 'Follower'],
  );
  const claimed = await network.query('SELECT * FROM cluster');
  assert.deepEqual(claimed, [], 'no cluster may claim the database');

  // Enable bootstrap on one coordinator, as the readiness message advises.
  await network.component('coordinator-1').stop();
  network.configure('coordinator-1', { 'coordinator-raft-bootstrap': 'true' });
  await network.component('coordinator-1').start();
  await network.untilFormed();
  const [first] = await network.query<{ cluster_id: string }>('SELECT cluster_id FROM cluster');

  // A restart must not bootstrap again, with or without the Raft directory.
  for (const losesDisk of [false, true]) {
    await network.component('coordinator-1').stop();
    if (losesDisk) await rm(join(network.dir, 'coordinator-1'), { recursive: true });
    await network.component('coordinator-1').start();
    await harness.until(
      'another coordinator is the leader',
      async () => {
        const states = (await network.health()).map((node) => node?.raft);
        return states.slice(1).some((raft) => raft?.is_leader === true) && states[0] !== undefined;
      },
      TIMEOUT_MS,
      network,
    );
    await sleep(ELECTION_TIMEOUTS * 500);
  }
  const bootstrapped = COORDINATORS.flatMap((name) => bootstrapEvents(network, name));
  assert.deepEqual(bootstrapped, ['coordinator-1'], 'the cluster must be bootstrapped exactly once');
  assert.deepEqual(await network.query('SELECT cluster_id FROM cluster'), [first]);
  const lost = (await network.health())[0];
  assert.notEqual(lost?.raft.state, 'Leader');
  assert.match(
    lost?.problems?.[0]?.message ?? '',
    /has not joined a cluster/,
    'the node that lost its disk must report that it is not a member',
  );
}

const bootstrapEvents = (network: Network, name: (typeof COORDINATORS)[number]): string[] =>
  network
    .log(name)
    .split('\n')
    .flatMap((line) => (line.includes('"bootstrapped a new cluster"') ? [name] : []));

export const noBootstrap: Scenario = {
  name: 'bootstrap: a cluster forms only when bootstrap is enabled, and only once',
  run,
};
