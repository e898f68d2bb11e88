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

function returnOf(network: Network, { id }: SimulatedWorker) {
  const { state, last_end: lastEnd, recent_deaths: deaths } = network.leader.status.describeWorker(id);
  return [state, lastEnd?.state, deaths];
}

/** Returns the deaths that the leaders have counted, the recently dead workers, and the recent deaths. */
const deathsOf = async (network: Network) => [
  await network.count('worker_deaths'),
  network.leader.gauges.ofLeader().coordinator_workers_dead,
  network.leader.gauges.ofLeader().coordinator_recent_worker_deaths,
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
    assert.deepEqual(await deathsOf(network), [1, 1, 1]);
    assert.equal(network.leader.gauges.ofLeader().coordinator_capacity_total, 0);
    const latest = [{ worker_id: worker.id, ended_at: dead.ended_at, tasks_retried: 3, count: 1 }];
    assert.deepEqual((await network.publishedStatus()).recent_deaths, {
      count: 1,
      workers: 1,
      is_partial: false,
      tasks_retried: 3,
      latest,
    });
    await network.clock.sleep(RECENT_DEATH_MS);
    assert.deepEqual(await deathsOf(network), [1, 0, 0]);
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
    assert.deepEqual(await deathsOf(network), [0, 0, 0]);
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
  assert.deepEqual(returnOf(network, worker), ['active', 'dead', 1]);
  assert.deepEqual(await deathsOf(network), [1, 0, 1]);
});

scenario('every death of a crash loop counts for an hour, also under the next leader', async (network) => {
  const worker = await busyWorker(network);
  const [other] = await network.join({});
  await network.clock.sleep(SECOND);
  worker.restart();
  await network.clock.sleep(5 * SECOND);
  assert.deepEqual(returnOf(network, worker), ['active', 'dead', 1]);
  assert.equal(network.leader.status.describeWorker(worker.id).last_end?.tasks_retried, 3);
  worker.crash();
  await network.clock.sleep(10 * MINUTE);
  assert.deepEqual(returnOf(network, worker), ['dead', undefined, 2]);
  worker.start();
  await network.clock.sleep(SECOND);
  for (const each of [worker, other]) {
    each.restart();
    await network.clock.sleep(5 * SECOND);
  }
  const { last_end: lastEnd } = network.leader.status.describeWorker(worker.id);
  await network.elect();
  await network.clock.sleep(MINUTE);
  assert.deepEqual(network.leader.status.describeWorker(worker.id).last_end, lastEnd);
  assert.deepEqual(await deathsOf(network), [4, 0, 4]);
  const { count, workers, latest = [] } = (await network.publishedStatus()).recent_deaths ?? {};
  assert.deepEqual([count, workers], [4, 2]);
  assert.deepEqual(
    latest.map((each) => [each.worker_id, each.count]),
    [
      [worker.id, 3],
      [other.id, 1],
    ],
  );
  assert.equal(latest[0]?.ended_at, lastEnd?.ended_at);
  await network.clock.sleep(RECENT_DEATH_MS - 5 * MINUTE);
  assert.deepEqual(returnOf(network, worker), ['active', 'dead', 1]);
  await network.clock.sleep(5 * MINUTE);
  assert.deepEqual(returnOf(network, worker), ['active', 'dead', 0]);
  assert.deepEqual(await deathsOf(network), [4, 0, 0]);
});

scenario('a reconnection and an election are no deaths', async (network) => {
  const worker = await busyWorker(network);
  worker.reconnect();
  await network.clock.sleep(MINUTE);
  await network.elect();
  await network.clock.sleep(MINUTE);
  assert.deepEqual(returnOf(network, worker), ['active', undefined, 0]);
  assert.deepEqual(await deathsOf(network), [0, 0, 0]);
});

for (const [previousProcessDied, lastEnd, deaths] of [
  [true, 'dead', 1],
  [false, 'stopped', 0],
  [undefined, undefined, 0],
] as const) {
  scenario(
    `after a restart during an election, the last end is ${lastEnd ?? 'unknown'} if the worker says so`,
    async (network) => {
      const worker = await busyWorker(network);
      const election = network.elect();
      worker.restart();
      worker.previousProcessDied = previousProcessDied;
      await election;
      await network.clock.sleep(MINUTE);
      assert.deepEqual(returnOf(network, worker), ['active', lastEnd, deaths]);
      assert.deepEqual(await deathsOf(network), [deaths, 0, deaths]);
    },
  );
}

scenario('a death counts once if the worker repeats its first registration to the next leader', async (network) => {
  const worker = await busyWorker(network);
  worker.restart();
  await network.clock.sleep(5 * SECOND);
  worker.previousProcessDied = true;
  await network.elect();
  await network.clock.sleep(MINUTE);
  assert.deepEqual(await deathsOf(network), [1, 0, 1]);
});

scenario('a quarantined worker is not dead, although the leader removes it for its silence', async (network) => {
  const worker = await busyWorker(network);
  await network.store.workerRequests.send('quarantine', { workerId: worker.id });
  await network.clock.sleep(MINUTE);
  assert.equal(network.leader.status.describeWorker(worker.id).liveness, 'unregistered');
  assert.deepEqual(await deathsOf(network), [0, 0, 0]);
});

scenario('a revocation is no death, and deletes the record of an earlier end, which still counts', async (network) => {
  const [running, dead] = await network.join({}, {});
  await network.clock.sleep(SECOND);
  dead.crash();
  await network.clock.sleep(MINUTE);
  for (const { id } of [running, dead]) await network.store.workerRequests.send('revoke', { workerId: id });
  assert.deepEqual(await network.store.workerRequests.send('list', { after: '', limit: 10 }), []);
  assert.deepEqual(await deathsOf(network), [1, 0, 1]);
  assert.deepEqual((await network.publishedStatus()).recent_deaths?.latest, []);
});

scenario('a drain hides no end, and is refused for an ephemeral worker that is forgotten', async (network) => {
  const [lasting, ephemeral] = await network.join({}, { isEphemeral: true, invitation: 'spot' });
  await network.clock.sleep(SECOND);
  for (const worker of [lasting, ephemeral]) worker.stop(0);
  await network.clock.sleep(MINUTE);
  const drain = ({ id }: SimulatedWorker) => network.store.workerRequests.send('drain', { workerId: id });
  const { state, liveness, tasks_retried } = await drain(lasting);
  assert.deepEqual([state, liveness, tasks_retried], ['stopped', 'stopped', 0]);
  await assert.rejects(drain(ephemeral), { code: 'worker_not_found' });
});

for (const action of ['drain', 'quarantine'] as const) {
  scenario(`a dead worker is shown as dead after a ${action}, without the advice to release it`, async (network) => {
    const worker = await busyWorker(network);
    worker.crash();
    await network.clock.sleep(MINUTE);
    const { remedy, command } = network.leader.status.conditionOf(worker.id);
    const shown = await network.store.workerRequests.send(action, { workerId: worker.id });
    assert.deepEqual([shown.state, shown.remedy, shown.command], ['dead', remedy, command]);
    const restriction = action === 'drain' ? 'drained' : 'quarantined';
    assert.ok(shown[restriction] && shown.reason?.includes(restriction));
  });
}
