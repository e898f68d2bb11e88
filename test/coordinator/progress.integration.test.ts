/** Tests what the leader observes for the diagnosis, with the default limits and in simulated time. */
import assert from 'node:assert/strict';
import { describe } from 'node:test';
import { ZkraftError } from '../../src/common/index.ts';
import { always, KEY_BYTES, MINUTE, type Network, PROOF_BYTES, SECOND, scenario, times } from './simulation/network.ts';

const shows = (network: Network, symptom: string) =>
  network.until(() => network.symptomNames().includes(symptom), 2 * MINUTE);
const clears = (network: Network, limitMs: number) => network.until(() => network.symptomNames().length === 0, limitMs);

/** Returns the names of the symptoms that appear at any time in the next `ms`. */
async function seenWithin(network: Network, ms: number): Promise<string[]> {
  const seen = network.watchSymptoms();
  await network.clock.sleep(ms);
  return [...seen];
}

describe('a working network', () => {
  scenario('has no symptom when idle, or with a backlog of ten-minute proofs', async (network) => {
    await network.join(...times(2, { slots: 2 }));
    network.clock.after(2 * MINUTE, () => network.submit('alice', network.circuit(10 * MINUTE), 1_000));
    assert.deepEqual(await seenWithin(network, 15 * MINUTE), []);
  });

  scenario('has no symptom while free slots lack memory, or are kept for a larger task', async (network) => {
    await network.join({ slots: 8, memoryBytes: KEY_BYTES + 2 * PROOF_BYTES });
    const [running, other] = [network.circuit(10 * MINUTE), network.circuit(10 * MINUTE)];
    for (const circuit of [running, other, running]) network.submit('alice', circuit, 1);
    assert.deepEqual(await seenWithin(network, 2 * MINUTE), []);
  });

  scenario('has no symptom while bad inputs fail, or wait for a busy worker to confirm them', async (network) => {
    await network.join({}, {});
    const circuit = network.circuit(SECOND, 'mallory');
    network.clock.every(5 * SECOND, () => network.submit('mallory', circuit, 1, 100));
    network.clock.after(MINUTE, () => network.submit('alice', network.circuit(10 * MINUTE), 1));
    assert.deepEqual(await seenWithin(network, 3 * MINUTE), []);
  });

  scenario('has no symptom while one worker fails beside another that is in a long proof', async (network) => {
    await network.join({}, always('download_failed'));
    network.submit('alice', network.circuit(10 * MINUTE), 20);
    assert.deepEqual(await seenWithin(network, 3 * MINUTE), []);
  });

  scenario('is not failing after a brief fault of all workers, although the next proof takes long', async (network) => {
    const fleet = await network.join(...times(3, always('download_failed')));
    network.submit('alice', network.circuit(10 * MINUTE), 3);
    await network.clock.sleep(500);
    for (const worker of fleet) worker.misbehave = undefined;
    assert.deepEqual(await seenWithin(network, 2 * MINUTE), ['failing_circuits']);
  });

  scenario('does not expect the scheduler to use ejected workers', async (network) => {
    await network.join({}, ...times(20, always('download_failed')));
    network.submit('alice', network.circuit(10 * MINUTE), 100);
    assert.ok(!(await seenWithin(network, 3 * MINUTE)).includes('unassigned'));
  });

  scenario('is not failing after one worker has lost all its leases', async (network) => {
    const [worker] = await network.join({ slots: 8, ...always('stall') });
    network.submit('alice', network.circuit(SECOND), 8);
    await network.clock.sleep(SECOND);
    worker.slowdown = 50;
    worker.misbehave = undefined;
    assert.deepEqual(await seenWithin(network, 3 * MINUTE), ['failing_circuits']);
  });

  scenario('only warns while an external prover refuses the witnesses of several owners', async (network) => {
    await network.join(...times(3, { backend: 'command', ...always('witness_or_prover_failed') }));
    const circuits = ['eve', 'mallory'].map((owner) => ({ owner, circuit: network.circuit(SECOND, owner) }));
    const submit = () => circuits.flatMap(({ owner, circuit }) => network.submit(owner, circuit, 5));
    network.clock.every(5 * SECOND, submit);
    assert.deepEqual(await seenWithin(network, MINUTE), ['failing_circuits']);
    assert.equal(await network.count('ejections'), 0);
    // The tasks of a suspended circuit would not be attempted.
    const tasks = submit();
    await network.until(() => tasks.every((task) => !network.store.unfinished.has(task)), MINUTE);
    for (const { written } of tasks)
      assert.deepEqual(
        written?.failures?.recent.map(({ fault }) => fault),
        ['unknown', 'unknown'],
      );
  });

  for (const fault of ['prover_crashed', 'crash', 'stall'] as const) {
    scenario(`is not failing while one owner's circuits end in ${fault} [mutant:progress-owner]`, async (network) => {
      await network.join(...times(3, { slots: 2, misbehave: ({ circuit }) => (circuit.owner ? fault : undefined) }));
      // A crash also ends these attempts.
      network.submit('alice', network.circuit(10 * MINUTE), 3);
      network.clock.every(10 * SECOND, () => network.submit('mallory', network.circuit(SECOND, 'mallory'), 1));
      assert.deepEqual(await seenWithin(network, 3 * MINUTE), ['failing_circuits']);
    });
  }
});

describe('a broken network', () => {
  for (const [workers, fault] of [
    [1, 'prover_timeout'],
    [2, 'crash'],
    [3, 'stall'],
    [30, 'disk_full'],
  ] as const) {
    scenario(`is failing while all attempts of ${workers} workers end in ${fault}, until a proof`, async (network) => {
      const fleet = await network.join(...times(workers, always(fault)));
      const circuit = network.circuit(SECOND);
      network.submit('alice', circuit, 3);
      await shows(network, 'failing_network');
      for (let seconds = 0; seconds < 100; seconds++) {
        await network.clock.sleep(SECOND);
        assert.ok(network.symptoms().failing_network, `the symptom ended after ${seconds} s`);
      }
      for (const worker of fleet) worker.misbehave = undefined;
      await network.finish(network.submit('alice', circuit, 1), 5 * MINUTE);
      assert.deepEqual(network.symptomNames(), []);
    });
  }

  scenario("is failing if an owner's key cannot be downloaded, and forgets that when idle", async (network) => {
    const [{ id }] = await network.join(always('download_failed'));
    network.submit('alice', network.circuit(SECOND, 'alice'), 1);
    await shows(network, 'failing_network');
    const { code, worker_id, circuit } = network.symptoms().failing_network ?? {};
    assert.deepEqual([code, worker_id, circuit], ['download_failed', id, { id: 'circuit-0', owner: 'alice' }]);
    for (const task of network.store.unfinished) network.store.cancel(task);
    await clears(network, 6 * MINUTE);
  });

  scenario('is failing if the circuits of two owners all time out', async (network) => {
    await network.join(always('prover_timeout'));
    for (const owner of ['alice', 'bob']) network.submit(owner, network.circuit(SECOND, owner), 1);
    await shows(network, 'failing_network');
  });

  scenario('names the one circuit that fails while another is proved', async (network) => {
    const [good, lost] = [network.circuit(100), network.circuit(100)];
    await network.join({ misbehave: ({ circuit }) => (circuit === lost ? 'download_failed' : undefined) });
    network.clock.every(2 * SECOND, () => [good, lost].map((circuit) => network.submit('alice', circuit, 1)));
    assert.deepEqual(await seenWithin(network, MINUTE), ['failing_circuits']);
    assert.equal(network.symptoms().failing_circuits?.[0]?.circuit.id, lost.circuitId);
  });

  scenario('names a task that the scheduler overlooks [mutant:progress-unassigned]', async (network) => {
    const { store } = network;
    const [{ id }] = await network.join({ slots: 2 });
    const [suspended, circuit] = [network.circuit(SECOND, 'alice'), network.circuit(10 * MINUTE)];
    await store.suspendCircuit(suspended.digest);
    network.submit('alice', suspended, 5);
    network.submit('alice', circuit, 1);
    assert.deepEqual(await seenWithin(network, MINUTE), []);
    const { readyLanes } = store;
    store.readyLanes = () => new Promise(() => {});
    await network.clock.sleep(5 * SECOND);
    const [task] = network.submit('alice', circuit, 1);
    await shows(network, 'unassigned');
    const { task_id, worker_id } = network.symptoms().unassigned ?? {};
    assert.deepEqual([task_id, worker_id], [task?.row.id, id]);
    store.readyLanes = readyLanes;
    await network.elect();
    assert.deepEqual(await seenWithin(network, MINUTE), []);
  });

  for (const [step, part, method] of [
    ['queue', 'store', 'readyTasks'],
    ['delivery', 'store', 'inputs'],
    ['verification', 'validator', 'validate'],
    ['results', 'store', 'project'],
  ] as const) {
    scenario(`gives the error of the step ${step}, until it works again`, async (network) => {
      await network.join({});
      const original = Reflect.get(network[part], method);
      Reflect.set(network[part], method, () => Promise.reject(new ZkraftError('database_unavailable', 'locked')));
      const tasks = network.submit('alice', network.circuit(SECOND), 2);
      await shows(network, 'failing_step');
      assert.deepEqual(network.symptoms().failing_step, { step, error: 'locked' });
      Reflect.set(network[part], method, original);
      await network.finish(tasks, MINUTE);
      assert.deepEqual(network.symptomNames(), []);
    });
  }

  scenario('names a worker whose download hangs', async (network) => {
    await network.join(always('stall_unstarted'));
    network.submit('alice', network.circuit(SECOND), 1);
    await shows(network, 'unstarted');
  });

  scenario('names the tasks that no worker may run, and what they lack', async (network) => {
    await network.join({ memoryBytes: KEY_BYTES, limits: { owners: ['alice'] } });
    const circuit = network.circuit(SECOND);
    for (const owner of ['alice', 'bob']) network.submit(owner, circuit, 1);
    assert.deepEqual(await seenWithin(network, MINUTE), ['unschedulable']);
    assert.deepEqual(
      network.symptoms().unschedulable?.map((tasks) => [tasks.circuit.owner, tasks.needed_bytes]),
      [
        ['alice', KEY_BYTES + PROOF_BYTES],
        ['bob', null],
      ],
    );
    await network.join({ invitation: 'shared' });
    await clears(network, 10 * SECOND);
  });
});
