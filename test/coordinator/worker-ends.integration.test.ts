/** The record of a worker's end, on a simulated network. All times are virtual. */
import assert from 'node:assert/strict';
import { RECENT_DEATH_MS } from '../../src/coordinator/state/index.ts';
import { MINUTE, type Network, SECOND, scenario } from './simulation/network.ts';
import type { SimulatedWorker, WorkerSpec } from './simulation/worker.ts';

/** Starts a worker, and waits until it proves three tasks that take an hour. */
async function busyWorker(network: Network, spec: WorkerSpec = {}): Promise<SimulatedWorker> {
  const [worker] = await network.join({ slots: 3, ...spec });
  const circuit = network.circuit(60 * MINUTE);
  network.submit('alice', circuit, 3);
  await network.until(() => worker.assignments.length === 3, MINUTE);
  await network.clock.sleep(circuit.cost.loadMs + SECOND);
  return worker;
}

function endOf(network: Network, { id }: SimulatedWorker) {
  const { state, tasks_retried: tasksRetried } = network.leader.status.describeWorker(id);
  return [state, tasksRetried];
}

/** Returns the number of deaths that the leaders have counted, and the number of recently dead workers. */
const deathsOf = async (network: Network) => [
  await network.count('worker_deaths'),
  network.leader.gauges.ofLeader().coordinator_workers_dead,
];

for (const isEphemeral of [undefined, true] as const) {
  const spec = isEphemeral ? { isEphemeral } : {};
  const subject = isEphemeral ? 'ephemeral worker' : 'worker';

  scenario(`a killed ${subject} is dead with its details, also under the next leader`, async (network) => {
    const worker = await busyWorker(network, spec);
    const killedAtMs = Date.now();
    worker.crash();
    await network.clock.sleep(20 * SECOND);
    assert.deepEqual(endOf(network, worker), ['suspect', null]);
    await network.clock.sleep(MINUTE);
    const dead = network.leader.status.describeWorker(worker.id);
    const { state, liveness, tasks_retried, software_version, backends, slots } = dead;
    assert.deepEqual(
      [state, liveness, tasks_retried, software_version, backends, slots],
      ['dead', 'dead', 3, '1.0.0', ['wasm'], 3],
    );
    const delayMs = Date.parse(dead.ended_at ?? '') - killedAtMs;
    assert.ok(delayMs > 0 && delayMs <= 31 * SECOND, `${delayMs}`);
    assert.equal(network.state.joined.has(worker.id), !isEphemeral);
    await network.elect();
    assert.deepEqual(network.leader.status.describeWorker(worker.id), dead);
    assert.deepEqual(await deathsOf(network), [1, 1]);
    assert.equal(network.leader.gauges.ofLeader().coordinator_capacity_total, 0);
    const latest = [{ worker_id: worker.id, ended_at: dead.ended_at, tasks_retried: 3 }];
    assert.deepEqual((await network.publishedStatus()).recent_deaths, { count: 1, tasks_retried: 3, latest });
    await network.clock.sleep(RECENT_DEATH_MS);
    assert.deepEqual(await deathsOf(network), [1, 0]);
    assert.deepEqual(endOf(network, worker), ['dead', 3]);
  });

  scenario(`a stopped ${subject} counts the tasks that it returned, and is no death`, async (network) => {
    const worker = await busyWorker(network, spec);
    worker.stop(10 * SECOND);
    await network.clock.sleep(5 * SECOND);
    assert.deepEqual(endOf(network, worker), ['stopping', null]);
    await network.clock.sleep(7 * SECOND);
    assert.deepEqual(endOf(network, worker), ['stopped', 3]);
    await network.elect();
    await network.clock.sleep(5 * MINUTE);
    assert.deepEqual(endOf(network, worker), ['stopped', 3]);
    assert.deepEqual(await deathsOf(network), [0, 0]);
    assert.equal(network.state.joined.has(worker.id), !isEphemeral);
  });
}

scenario('a worker that is killed while it finishes its tasks is dead', async (network) => {
  const worker = await busyWorker(network);
  worker.stop(MINUTE);
  await network.clock.sleep(SECOND);
  worker.crash();
  await network.clock.sleep(MINUTE);
  assert.deepEqual(endOf(network, worker), ['dead', 3]);
});

scenario('a worker whose tasks go to an idle one is dead before the timeout, until it returns', async (network) => {
  const worker = await busyWorker(network);
  await network.join({});
  worker.crash();
  await network.clock.sleep(12 * SECOND);
  assert.deepEqual(endOf(network, worker), ['dead', 3]);
  worker.start();
  await network.clock.sleep(SECOND);
  assert.deepEqual(endOf(network, worker), ['active', null]);
  assert.deepEqual(await deathsOf(network), [1, 0]);
});

scenario('a crash counts even if the worker restarts before the timeout', async (network) => {
  const worker = await busyWorker(network);
  worker.restart();
  await network.clock.sleep(5 * SECOND);
  assert.deepEqual(endOf(network, worker), ['active', null]);
  assert.deepEqual(await deathsOf(network), [1, 0]);
});

scenario('a reconnection, an election and a restart during an election are no deaths', async (network) => {
  const worker = await busyWorker(network);
  worker.reconnect();
  await network.clock.sleep(MINUTE);
  await network.elect();
  await network.clock.sleep(MINUTE);
  const election = network.elect();
  worker.restart();
  await election;
  await network.clock.sleep(MINUTE);
  assert.deepEqual(await deathsOf(network), [0, 0]);
});

scenario('a quarantined worker is not dead, although the leader removes it for its silence', async (network) => {
  const worker = await busyWorker(network);
  await network.store.workerRequests.send('quarantine', { workerId: worker.id });
  await network.clock.sleep(MINUTE);
  assert.equal(network.leader.status.describeWorker(worker.id).liveness, 'unregistered');
  assert.deepEqual(await deathsOf(network), [0, 0]);
});

scenario('a revocation is no death, and deletes the record of an earlier end', async (network) => {
  const [running, dead] = await network.join({}, {});
  await network.clock.sleep(SECOND);
  dead.crash();
  await network.clock.sleep(MINUTE);
  for (const { id } of [running, dead]) await network.store.workerRequests.send('revoke', { workerId: id });
  assert.deepEqual(await network.store.workerRequests.send('list', { after: '', limit: 10 }), []);
  assert.deepEqual(await deathsOf(network), [1, 0]);
});

scenario('a drain hides no end, and is refused for an ephemeral worker that is forgotten', async (network) => {
  const [lasting, ephemeral] = await network.join({}, { isEphemeral: true, invitation: 'spot' });
  await network.clock.sleep(SECOND);
  for (const worker of [lasting, ephemeral]) worker.stop(0);
  await network.clock.sleep(MINUTE);
  const drain = ({ id }: SimulatedWorker) => network.store.workerRequests.send('drain', { workerId: id });
  const { state, liveness, tasks_retried } = await drain(lasting);
  assert.deepEqual([state, liveness, tasks_retried], ['drained', 'stopped', 0]);
  await assert.rejects(drain(ephemeral), { code: 'worker_not_found' });
});
