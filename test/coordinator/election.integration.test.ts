/** The grace period after an election, on a simulated network. All times are virtual. */
import assert from 'node:assert/strict';
import { scaled } from '../support/scale.ts';
import { MINUTE, type Network, SECOND, scenario } from './simulation/network.ts';
import type { SimulatedWorker } from './simulation/worker.ts';

const WORKERS = scaled(200, 1_000);
const RETURN_MS = 200;

/** Starts ephemeral workers, and gives each a task that takes `proofMs`. */
async function busyFleet(network: Network, size: number, proofMs: number) {
  const workers = await network.join(...Array.from({ length: size }, () => ({ isEphemeral: true as const })));
  const tasks = network.submit('alice', network.circuit(proofMs), size);
  await network.until(() => workers.every(({ assignments }) => assignments.length > 0), 10 * SECOND);
  return { workers, tasks };
}

/** Elects a leader to which one worker never returns, and returns the whole seconds until its removal. */
async function secondsToRemoval(network: Network, size: number, afterElection?: (others: SimulatedWorker[]) => void) {
  const { workers } = await busyFleet(network, size, 5 * SECOND);
  const removed = network.watchEvents('worker_removed');
  workers.pop()?.crash();
  await network.elect();
  afterElection?.(workers);
  let seconds = 0;
  await network.clock.sleep(SECOND / 2);
  for (; removed.length === 0 && seconds < 400; seconds += 1) await network.clock.sleep(SECOND);
  return seconds;
}

for (const [phase, runMs] of [
  ['assigned', 0],
  ['started', 5 * SECOND],
] as const) {
  scenario(`${WORKERS} workers that return one by one keep their places and their ${phase} tasks`, async (network) => {
    const { workers, tasks } = await busyFleet(network, WORKERS, 20 * SECOND);
    await network.clock.sleep(runMs);
    const losses = network.watchEvents('worker_removed', 'worker_revoked', 'lease_ended');
    await network.elect();
    for (const [i, worker] of workers.entries()) worker.reconnect(RETURN_MS * i);
    // The first to return lose their connections again, as if their heartbeats had timed out.
    await network.clock.sleep(5 * SECOND);
    for (const worker of workers.slice(0, 50)) worker.reconnect(31 * SECOND);
    await network.clock.sleep(RETURN_MS * WORKERS + 10 * SECOND);
    assert.equal(losses.length, 0, JSON.stringify(losses[0]));
    await network.finish(tasks, MINUTE);
  });
}

scenario('a fleet of 40 replaces a dead worker 10 s after an election', async (network) => {
  assert.equal(await secondsToRemoval(network, 40), 10);
});

scenario('the grace period ends 30 s after the last return, although workers keep registering', async (network) => {
  const seconds = await secondsToRemoval(network, 160, ([hostile]) =>
    network.clock.every(2 * SECOND, () => {
      hostile?.reconnect();
      void network.join({});
    }),
  );
  assert.equal(seconds, 31);
});

scenario('workers that delay their returns cannot extend the grace period beyond its limit', async (network) => {
  const seconds = await secondsToRemoval(network, scaled(160, 1_300), (others) => {
    for (const [i, worker] of others.entries()) worker.reconnect(20 * SECOND * i);
  });
  assert.equal(seconds, scaled(40, 300));
});
