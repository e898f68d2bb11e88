/** Spare slots for tasks whose owner has running work of a lower priority, on a simulated network. All times are virtual. */
import assert from 'node:assert/strict';
import { tasksOf } from '../../src/coordinator/state/index.ts';
import { KEY_BYTES, MINUTE, type Network, PROOF_BYTES, SECOND, scenario } from './simulation/network.ts';
import type { WorkerSpec } from './simulation/worker.ts';

/** Fills a worker's two slots with Alice's slow proofs. The simulated store shows only tasks of an owner's latest priority. */
async function withBulkWork(network: Network, spec: WorkerSpec = {}) {
  const [worker] = await network.join({ slots: 2, ...spec });
  const [slow, quick] = [network.circuit(30 * SECOND), network.circuit(100)];
  const submit = (owner: string, priority: number, circuit = quick, count = 1) => {
    network.store.terms.set(owner, { priority });
    return network.submit(owner, circuit, count);
  };
  const held = () => tasksOf(network.state, worker.id).length;
  submit('alice', 4, slow, 2);
  await network.until(() => held() === 2, MINUTE);
  return { submit, held, slow };
}

scenario(
  "urgent tasks pass their owner's running work at once, one after another, and preempt nothing",
  async (network) => {
    const { submit } = await withBulkWork(network);
    for (let i = 0; i < 3; i++) {
      const tasks = submit('alice', 5);
      await network.finish(tasks, SECOND);
      assert.ok((tasks[0]?.latencyMs ?? SECOND) < 400, `${tasks[0]?.latencyMs} ms`);
    }
    await network.finish(submit('alice', 5, undefined, 3), 3 * SECOND);
    assert.equal(await network.count('preemptions'), 0);
  },
);

scenario('a new leader lends a spare slot only for a priority above that of the running work', async (network) => {
  const { submit, held } = await withBulkWork(network);
  await network.elect();
  const [equal = assert.fail()] = submit('alice', 4);
  await network.clock.sleep(10 * SECOND);
  assert.deepEqual([held(), equal.written], [2, undefined]);
  network.store.cancel(equal);
  await network.until(() => equal.written?.status === 'cancelled', 5 * SECOND);
  await network.finish(submit('alice', 5), SECOND);
});

for (const [title, priority, spec] of [
  ['a task of the same priority', 4, {}],
  ['an urgent task for which the memory does not suffice', 9, { memoryBytes: KEY_BYTES + 3 * PROOF_BYTES }],
] as const) {
  scenario(`${title} gets no spare slot`, async (network) => {
    const { submit, held } = await withBulkWork(network, spec);
    const [task] = submit('alice', priority);
    await network.clock.sleep(10 * SECOND);
    assert.deepEqual([held(), task?.written], [2, undefined]);
  });
}

scenario("an urgent task waits while it is another owner's turn", async (network) => {
  const { submit, slow } = await withBulkWork(network);
  const [other] = submit('bob', 0, slow);
  await network.clock.sleep(SECOND);
  const [urgent] = submit('alice', 9, slow);
  await network.clock.sleep(5 * SECOND);
  assert.deepEqual([other?.written?.status, urgent?.written], ['in_progress', undefined]);
});

scenario(
  'neither an idle worker that is too small nor an owner that has left delays an urgent task',
  async (network) => {
    const { submit } = await withBulkWork(network);
    await network.join({ memoryBytes: KEY_BYTES });
    await network.finish(submit('bob', 0), 10 * SECOND);
    await network.clock.sleep(SECOND);
    await network.finish(submit('alice', 9), SECOND);
  },
);
