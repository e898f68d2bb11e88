/** Tests that one owner cannot use up what the coordinator shares, with scripted workers and an in-memory store. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { CircuitCatalog } from '../../src/coordinator/circuits.ts';
import { RESULT_BYTES_MAX, SKIPPED_MAX } from '../../src/coordinator/scheduler/index.ts';
import { type FakeRow, FakeStore } from './fake-store.ts';
import type { CoordinatorFixture } from './fixture.ts';
import { coordinatorTest, proofs } from './fixture-tests.ts';

const submitMany = (fixture: CoordinatorFixture, count: number, fields: Partial<FakeRow>): FakeRow[] =>
  Array.from({ length: count }, (_, i) => fixture.submit({ createdAt: new Date(1 + i), ...fields }));

coordinatorTest(
  "a waiting owner gets the slot of another owner's youngest task, which loses nothing but is charged [mutant:never-preempted]",
  async (fixture) => {
    // The worker has no memory for a third proof, so its spare slot does not help.
    await fixture.putVersion({ keyBytes: 0, proofBytes: 2 ** 39 });
    const worker = await fixture.worker('w1', 2);
    // With this weight, fair queuing alone would give the freed slot back to eve.
    fixture.store.weights.set('eve', 1_000);
    const [oldest, youngest] = submitMany(fixture, 3, { owner: 'eve' }) as [FakeRow, FakeRow];
    const { lease } = await worker.assignment(1);
    const waiting = fixture.submit({ owner: 'bob' });
    await worker.until(() => worker.assignments.length > 2, 20_000);
    const given = await worker.assignment(2);
    assert.equal(given.lease.taskId, waiting.id);
    assert.deepEqual(worker.cancellations, [lease]);
    await fixture.until(() => youngest.status === 'pending');
    const { attempt, failures, notBeforeMs, errorCode, provingMs = 0 } = youngest;
    assert.deepEqual([attempt, failures, errorCode], [0, undefined, 'preempted']);
    assert.ok((notBeforeMs ?? 0) <= Date.now());
    assert.ok(provingMs > 0);
    assert.deepEqual(
      fixture.store.eventsOf(youngest.id).map((event) => [event.kind, event.attempt, event.workerId, event.code]),
      [
        ['assigned', 1, 'w1', null],
        ['preempted', 1, 'w1', 'preempted'],
      ],
    );
    assert.equal(oldest.status, 'assigned');
    await assert.rejects(worker.complete(lease, proofs.proof, proofs.signals), { code: 'stale_lease' });
    await worker.complete(given.lease, proofs.proof, proofs.signals);
    const again = (await worker.assignment(3)).lease;
    assert.deepEqual([again.taskId, again.attempt], [youngest.id, 1]);
    await worker.complete(again, proofs.proof, proofs.signals);
  },
  { maxAttempts: 1, backoffBaseMs: 3_600_000, backoffCapMs: 3_600_000 },
);

coordinatorTest(
  "a cancelled task's time is written to its owner's usage [mutant:cancelled-time-free]",
  async (fixture) => {
    const worker = await fixture.worker('w1', 1);
    const row = fixture.submit();
    await worker.assignment();
    await sleep(20);
    fixture.store.requestCancel(row.id);
    await fixture.until(() => row.status === 'cancelled');
    assert.ok((row.provingMs ?? 0) > 0);
  },
);

coordinatorTest(
  "one owner's public signals do not stop the tasks of another [mutant:results-unshared]",
  async (fixture) => {
    await fixture.provenWorker('w1', 256, 2);
    const [version = assert.fail()] = (await fixture.store.circuitVersions([proofs.circuitDigest])).values();
    const manifest = { ...version.manifest, publicSignals: new Array(1_024).fill('out') };
    fixture.store.versions.set(version.digest, { ...version, manifest, cost: { ...version.cost, measured: true } });
    const rows = submitMany(fixture, 500, { owner: 'eve', groupKey: 'g' });
    const leased = () => rows.filter(({ status }) => status === 'assigned').length;
    const share = Math.ceil(RESULT_BYTES_MAX / 2 / (43 * 1_024));
    await fixture.until(() => leased() >= share);
    await fixture.worker('w2', 2);
    const other = fixture.submit({ owner: 'bob' });
    await fixture.until(() => other.status === 'assigned', 10_000);
    assert.equal(leased(), share);
  },
);

coordinatorTest("one owner's large inputs are read a few at a time [mutant:inputs-unshared]", async (fixture) => {
  const { store } = fixture;
  const read = store.inputs.bind(store);
  const held: string[] = [];
  store.inputs = (ids) => {
    if (store.row(ids[0] as string).owner !== 'eve') return read(ids);
    held.push(...ids);
    return new Promise(() => {});
  };
  const rows = submitMany(fixture, 10, { owner: 'eve', inputBytes: 2 * 2 ** 20 });
  const worker = await fixture.worker('w1', 11);
  await fixture.until(() => rows.every(({ status }) => status === 'assigned'));
  assert.equal(held.length, 4);
  const other = fixture.submit({ owner: 'bob' });
  assert.equal((await worker.assignment()).lease.taskId, other.id);
});

coordinatorTest(
  "one owner's cancellations leave room in the outbox for the tasks of another [mutant:cancellations-fill-outbox]",
  async (fixture) => {
    const { store } = fixture;
    const project = store.project.bind(store);
    let release = (): void => {};
    const released = new Promise<void>((resolve) => (release = resolve));
    store.project = (...args) => released.then(() => project(...args));
    const rows = submitMany(fixture, 300, { owner: 'eve', cancelRequestedBy: 'eve' });
    try {
      const outbox = async () => (await fixture.http('/health')).body.outbox as number;
      while ((await outbox()) < 64);
      const worker = await fixture.worker('w1', 1);
      await sleep(200);
      assert.equal(await outbox(), 64);
      const other = fixture.submit({ owner: 'bob' });
      assert.equal((await worker.assignment()).lease.taskId, other.id);
    } finally {
      release();
    }
    await fixture.until(() => rows.every(({ status }) => status === 'cancelled'));
  },
  { outboxMax: 200 },
);

coordinatorTest(
  "a pass skips a limited number of one owner's tasks [mutant:skipped-unbounded]",
  async (fixture) => {
    const { store } = fixture;
    const rows = submitMany(fixture, 2 * SKIPPED_MAX, { owner: 'eve', payload: { kind: 'future' } as never });
    const read = store.readyTasks.bind(store);
    const seen = new Set<string>();
    store.readyTasks = async (...args) => {
      const page = await read(...args);
      for (const { id } of page) seen.add(id);
      return page;
    };
    const other = fixture.submit({ owner: 'bob' });
    await fixture.worker('w1', 2);
    await fixture.until(() => other.status === 'assigned');
    // The pass that leased the task may still be reading eve's tasks for the second slot. Passes do not overlap, so
    // that pass has ended when the next one starts.
    const passes = (): number => fixture.coordinator.status().scheduler.pollCycles;
    const passesBefore = passes();
    store.notify([{ owner: 'eve' }]);
    await fixture.until(() => passes() > passesBefore);
    assert.ok(seen.size >= SKIPPED_MAX && seen.size < rows.length, `${seen.size} rows were read`);
  },
  { 'coordinator.poll_interval': 3_600_000 },
);

test("an owner's many circuits do not evict another owner's version or key [mutant:coordinator-circuits-unshared]", async () => {
  const store = new FakeStore(proofs.artifacts);
  const [version = assert.fail()] = (await store.circuitVersions([proofs.circuitDigest])).values();
  const vkey = await proofs.artifacts.blobs.get(version.manifest.files.vkey.digest);
  let reads = 0;
  const get = async () => {
    reads += 1;
    return vkey;
  };
  const catalog = new CircuitCatalog(store, { get });
  // The names make each entry of both caches take 1 MiB.
  const manifest = { ...version.manifest, publicSignals: ['s'.repeat(2 ** 20)] };
  for (const [i, owner] of ['bob', ...new Array(20).fill('eve')].entries()) {
    store.versions.set(`${i}`, { ...version, digest: `${i}`, owner, manifest });
    await catalog.verifying(`${i}`);
  }
  assert.deepEqual([catalog.cached('0')?.owner, catalog.cached('1')], ['bob', undefined]);
  await catalog.verifying('0');
  assert.equal(reads, 21);
});

test('metrics name the built-in circuits, and only the listed ones of those that owners registered', async () => {
  const store = new FakeStore(proofs.artifacts);
  const [version = assert.fail()] = (await store.circuitVersions([proofs.circuitDigest])).values();
  for (const owner of ['bob', 'eve'])
    store.versions.set(owner, { ...version, digest: owner, owner, circuitId: 'login' });
  const catalog = new CircuitCatalog(store, proofs.artifacts.blobs, ['bob/login']);
  const digests = [proofs.circuitDigest, 'bob', 'eve', 'unknown'];
  await catalog.refresh(digests);
  assert.deepEqual(
    digests.map((digest) => catalog.labelOf(digest)),
    [version.circuitId, 'bob/login', 'other', 'other'],
  );
});

coordinatorTest(
  "one owner's blocked circuits do not displace another's from the list [mutant:blocked-circuits-unshared]",
  async (fixture) => {
    const { store } = fixture;
    const read = store.readyTasks.bind(store);
    const excluded: (readonly string[])[] = [];
    store.readyTasks = (after, limit, filter) => {
      excluded.push(filter?.exceptCircuits ?? []);
      return read(after, limit, filter);
    };
    await fixture.worker('w1', 1);
    fixture.submit({ owner: 'bob', circuitDigest: 'bob' });
    await fixture.until(() => excluded.at(-1)?.includes('bob') === true);
    excluded.length = 0;
    for (let i = 0; i < 300; i++)
      fixture.submit({ owner: 'eve', circuitDigest: `eve ${i}`, createdAt: new Date(1 + i) });
    await fixture.until(() => excluded.some((digests) => digests.includes('eve 299')));
    assert.ok(excluded.every((digests) => digests.includes('bob')));
  },
);
