/** Scheduling of related tasks over gRPC: tasks are leased in chunks, but reported and retried individually. */
import assert from 'node:assert/strict';
import { describe } from 'node:test';
import type { Lease } from '../../src/common/rpc/index.ts';
import type { FakeRow } from './fake-store.ts';
import { type FakeWorker, leasesOf } from './fake-worker.ts';
import { type CoordinatorFixture, SHORT_HEARTBEAT } from './fixture.ts';
import { coordinatorTest, proofs } from './fixture-tests.ts';

/** Inserts a batch whose task IDs ascend with their position, as in the real store. */
function submitBatch(
  fixture: CoordinatorFixture,
  size: number,
  batchId = 'b0000000-0000-4000-8000-000000000000',
): FakeRow[] {
  const createdAt = new Date();
  return Array.from({ length: size }, (_, position) => {
    const id = batchId.slice(0, -4) + String(position + 1).padStart(4, '0');
    return fixture.submit({
      id,
      createdAt,
      groupKey: batchId,
      input: Uint8Array.of(position),
      batchItem: { batchId, position },
    });
  });
}

const complete = (worker: FakeWorker, lease: Lease) => worker.complete(lease, proofs.proof, proofs.signals);

describe('batch scheduling', () => {
  coordinatorTest('the leader assigns one chunk per slot and accepts each proof as it arrives', async (fixture) => {
    const worker = await fixture.provenWorker('w1');
    const rows = submitBatch(fixture, 10);
    const assignment = await worker.assignment();
    const leases = leasesOf(assignment);
    assert.deepEqual(
      leases.map(({ taskId }) => taskId),
      rows.slice(0, 4).map(({ id }) => id),
    );
    assert.equal(new Set(leases.map(({ epoch }) => epoch)).size, 1);
    assert.deepEqual(
      assignment.items.map(({ input }) => input[0]),
      [0, 1, 2, 3],
    );
    assert.equal(fixture.coordinator.status().capacity.used, 1);
    await worker.start(assignment.lease);
    await fixture.until(() => rows.slice(0, 4).every(({ status }) => status === 'in_progress'));
    await complete(worker, leases[2] as Lease);
    await fixture.until(() => rows[2]?.status === 'completed');
    assert.equal(rows[0]?.status, 'in_progress');
    assert.equal(worker.assignments.length, 1, 'the chunk occupies the slot until its last task ends');
    worker.held = leases;
    for (const lease of leases) if (lease !== leases[2]) await complete(worker, lease);
    const next = await worker.assignment(1);
    assert.equal(next.lease.taskId, rows[4]?.id);
  });

  for (const [which, join] of [
    ['does not accept chunks', (fixture: CoordinatorFixture) => fixture.provenWorker('w1', 2, 0)],
    ['has sent no proof', (fixture: CoordinatorFixture) => fixture.client('w1').join(2, 50, 128)],
  ] as const) {
    coordinatorTest(`the leader assigns one task to each slot of a worker that ${which}`, async (fixture) => {
      const worker = await join(fixture);
      submitBatch(fixture, 5);
      await worker.assignment(1);
      assert.deepEqual(
        worker.assignments.map(({ items }) => items.length),
        [1, 1],
      );
    });
  }

  coordinatorTest(
    'when a worker dies, the leader retries only those tasks of its chunk that have no reported result',
    async (fixture) => {
      const first = await fixture.provenWorker('w1');
      const rows = submitBatch(fixture, 4);
      const leases = leasesOf(await first.assignment());
      first.held = leases;
      await first.start(leases[0] as Lease);
      for (const lease of leases.slice(0, 3)) await complete(first, lease);
      first.disconnect();
      const second = await fixture.client('w2').join(1, 50, 128);
      const again = leasesOf(await second.assignment());
      assert.deepEqual(
        again.map(({ taskId, attempt }) => [taskId, attempt]),
        [[rows[3]?.id, 2]],
      );
      await complete(second, again[0] as Lease);
      await fixture.until(() => rows.every(({ status }) => status === 'completed'));
      assert.deepEqual(
        rows.map(({ attempt }) => attempt),
        [1, 1, 1, 2],
      );
    },
    SHORT_HEARTBEAT,
  );

  coordinatorTest(
    'the leader resends a whole chunk until the worker acknowledges any one of its tasks',
    async (fixture) => {
      const worker = await fixture.provenWorker('w1');
      const rows = submitBatch(fixture, 4);
      const first = leasesOf(await worker.assignment());
      const second = leasesOf(await worker.assignment(1));
      assert.deepEqual(second, first);
      worker.held = first;
      await worker.acknowledge(first[3] as Lease);
      const sent = worker.assignments.length;
      await new Promise((resolve) => setTimeout(resolve, 2_400));
      assert.equal(worker.assignments.length, sent);
      assert.ok(rows.every(({ attempt }) => attempt === 1));
    },
    { deliveryTimeoutMs: 1_000 },
  );

  coordinatorTest('cancelling one task of a chunk leaves the other leases intact', async (fixture) => {
    const worker = await fixture.provenWorker('w1');
    const rows = submitBatch(fixture, 4);
    const leases = leasesOf(await worker.assignment());
    worker.held = leases;
    await worker.start(leases[0] as Lease);
    fixture.store.requestCancel(rows[1]?.id ?? '');
    await worker.until(() => worker.cancellations.length === 1);
    assert.equal(worker.cancellations[0]?.taskId, rows[1]?.id);
    for (const lease of leases) if (lease !== leases[1]) await complete(worker, lease);
    await fixture.until(() => rows.every(({ status }) => status === 'completed' || status === 'cancelled'));
    assert.deepEqual(
      rows.map(({ attempt }) => attempt),
      [1, 1, 1, 1],
    );
  });

  coordinatorTest(
    'a task that is cancelled while the scheduler is building its chunk is left out of the chunk',
    async (fixture) => {
      const worker = await fixture.provenWorker('w1');
      // Add unschedulable tasks, so that the first page of the scheduler's queue scan ends with the batch's first task.
      for (let i = 0; i < 17; i += 1) fixture.submit({ createdAt: new Date(0), circuitDigest: 'f'.repeat(64) });
      const rows = submitBatch(fixture, 4);
      const [first] = rows;
      assert.ok(first);
      const readyTasks = fixture.store.readyTasks.bind(fixture.store);
      fixture.store.readyTasks = async (...args) => {
        const page = await readyTasks(...args);
        if (args[0].some(({ id }) => id === first.id) && first.status === 'pending') {
          fixture.store.requestCancel(first.id);
          await fixture.until(() => first.status === 'cancelled' && fixture.coordinator.status().outbox === 0);
        }
        return page;
      };
      const leases = leasesOf(await worker.assignment());
      assert.deepEqual(
        leases.map(({ taskId }) => taskId),
        rows.slice(1).map(({ id }) => id),
      );
      assert.deepEqual(
        fixture.store.eventsOf(first.id).map(({ kind }) => kind),
        ['cancelled'],
      );
    },
  );

  coordinatorTest('a worker keeps its chunk across a coordinator restart', async (fixture) => {
    const worker = await fixture.provenWorker('w1');
    const rows = submitBatch(fixture, 4);
    const leases = leasesOf(await worker.assignment());
    await worker.start(leases[0] as Lease);
    await complete(worker, leases[0] as Lease);
    await fixture.restart();
    const reconnected = fixture.client('w1');
    const response = await reconnected.register({ slots: 1, chunkMax: 128, heldLeases: leases.slice(1) });
    assert.deepEqual(response.keep, leases.slice(1));
    for (const lease of leases.slice(1)) await complete(reconnected, lease);
    await fixture.until(() => rows.every(({ status }) => status === 'completed'));
    assert.ok(rows.every(({ attempt }) => attempt === 1));
  });
});

describe('single tasks', () => {
  /** Inserts tasks in queue order and returns their IDs. */
  const submitAll = (fixture: CoordinatorFixture, tasks: readonly Partial<FakeRow>[]): string[] =>
    tasks.map((fields, i) => fixture.submit({ createdAt: new Date(1_000 + i), ...fields }).id);

  /** Returns the chunk that each of a worker's slots receives, as positions in `ids`. */
  async function firstChunks(worker: FakeWorker, ids: readonly string[], slots: number): Promise<string[]> {
    await worker.assignment(slots - 1);
    return worker.assignments.map(({ items }) => items.map(({ taskId }) => ids.indexOf(taskId)).join(' ')).sort();
  }

  coordinatorTest(
    'tasks of one group share a chunk even if 50 groups are interleaved in the queue',
    async (fixture) => {
      const worker = await fixture.provenWorker('w1', 2);
      const ids = submitAll(
        fixture,
        Array.from({ length: 250 }, (_, i) => ({ groupKey: `g${i % 50}` })),
      );
      assert.deepEqual(await firstChunks(worker, ids, 2), ['0 50 100 150', '1 51 101 151']);
    },
  );

  coordinatorTest('tasks of one group use all idle slots before they share a chunk', async (fixture) => {
    const worker = await fixture.provenWorker('w1', 3);
    const ids = submitAll(fixture, Array(4).fill({ groupKey: 'g' }));
    assert.deepEqual(await firstChunks(worker, ids, 3), ['0 1', '2', '3']);
  });

  coordinatorTest('a low-priority task does not join the chunk of urgent tasks of its group', async (fixture) => {
    const worker = await fixture.provenWorker('w1', 1);
    const ids = submitAll(
      fixture,
      [0, 9, 5, 9].map((priority) => ({ groupKey: priority === 5 ? 'h' : 'g', priority })),
    );
    assert.deepEqual(await firstChunks(worker, ids, 1), ['1 3']);
  });

  coordinatorTest('the scheduler skips tasks with an unknown kind or a malformed payload', async (fixture) => {
    const worker = await fixture.provenWorker('w1', 1);
    const payloads = [{ kind: 'future' }, proofs.payload, null, { ...proofs.payload, root: 'x' }, proofs.payload];
    const ids = submitAll(
      fixture,
      payloads.map((payload) => ({ groupKey: 'g', payload: payload as never })),
    );
    assert.deepEqual(await firstChunks(worker, ids, 1), ['1 4']);
  });

  coordinatorTest("the leader checks each proof of a chunk against its own task's external hash", async (fixture) => {
    const worker = await fixture.provenWorker('w1');
    const ids = submitAll(
      fixture,
      ['0', '1', '0'].map((externalHash) => ({ groupKey: 'g', payload: { ...proofs.payload, externalHash } })),
    );
    const assignment = await worker.assignment();
    assert.deepEqual(
      assignment.items.map(({ requestId }) => requestId),
      ids.map((id) => fixture.store.row(id).requestId),
    );
    const outcomes = leasesOf(assignment).map((lease) =>
      complete(worker, lease).then(
        () => 'accepted',
        ({ code }) => code,
      ),
    );
    assert.deepEqual(await Promise.all(outcomes), ['accepted', 'proof_invalid', 'accepted']);
  });
});
