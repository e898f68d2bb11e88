/** Cancellation and expiry of pending, leased and running tasks, including races with completion and lost notifications. */
import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import { CoordinatorFixture, makeProofs, type Proofs } from './fixture.ts';

describe('cancellation', () => {
  let proofs: Proofs;
  let fixture: CoordinatorFixture;
  before(async () => {
    proofs = await makeProofs();
  });
  after(() => proofs.close());
  afterEach(() => fixture.close());

  const events = (id: string) => fixture.store.eventsOf(id).map((event) => event.kind);
  const ended = (id: string) =>
    fixture.until(() => ['completed', 'failed', 'cancelled'].includes(fixture.store.row(id).status));

  test('a pending task is cancelled exactly once and is never leased', async () => {
    fixture = await CoordinatorFixture.start(proofs);
    const { id } = fixture.submit();
    assert.equal(fixture.store.requestCancel(id), true);
    await ended(id);
    const row = fixture.store.row(id);
    assert.deepEqual(row.history, ['cancelled']);
    assert.equal(row.errorCode, 'task_cancelled');
    assert.match(row.errorMessage ?? '', /alice/);
    assert.deepEqual(events(id), ['cancelled']);
    const worker = await fixture.worker('w1');
    await new Promise((resolve) => setTimeout(resolve, 150));
    assert.equal(worker.assignments.length, 0);
  });

  test('cancelling a running task notifies its worker, rejects a late proof and frees the slot', async () => {
    fixture = await CoordinatorFixture.start(proofs);
    const worker = await fixture.worker('w1', 1);
    const { id } = fixture.submit();
    const assignment = await worker.assignment();
    const lease = assignment.lease;
    assert.ok(lease);
    worker.held = [lease];
    await worker.acknowledge(lease);
    await worker.start(lease);
    const other = fixture.submit();
    fixture.store.requestCancel(id);
    await ended(id);
    await fixture.until(() => worker.cancellations.length === 1);
    assert.deepEqual(worker.cancellations, [lease]);
    assert.equal(fixture.store.row(id).status, 'cancelled');
    await assert.rejects(worker.complete(lease, proofs.proof, proofs.signals), { code: 'stale_lease' });
    assert.equal(fixture.store.row(id).status, 'cancelled');
    assert.equal(fixture.store.row(id).proof, null);
    assert.deepEqual(events(id), ['assigned', 'started', 'cancelled']);
    assert.equal(fixture.store.eventsOf(id).at(-1)?.workerId, 'w1');
    await fixture.until(() => worker.assignments.some((next) => next.lease?.taskId === other.id));
  });

  test('a running task is stopped at its deadline without a poll, and its late proof is discarded', async () => {
    fixture = await CoordinatorFixture.start(proofs, { 'coordinator.poll_interval': 3_600_000 });
    const worker = await fixture.worker('w1', 1);
    const row = fixture.submit();
    const { lease } = await worker.assignment();
    row.expiresAtMs = Date.now() + 200;
    // Any pass tells the leader of the next deadline.
    fixture.store.requestCancel(fixture.submit().id);
    await ended(row.id);
    await fixture.until(() => worker.cancellations.length === 1);
    await assert.rejects(worker.complete(lease, proofs.proof, proofs.signals), { code: 'stale_lease' });
    assert.deepEqual([row.errorCode, events(row.id)], ['deadline_exceeded', ['assigned', 'failed']]);
  });

  test('each of many tasks that expired while there was no leader fails once', async () => {
    fixture = await CoordinatorFixture.start(proofs);
    await fixture.coordinator.close();
    const rows = Array.from({ length: 1_200 }, () => fixture.submit({ expiresAtMs: 0 }));
    await fixture.startCoordinator({ 'coordinator.poll_interval': 3_600_000 });
    for (const { id } of rows) await ended(id);
    assert.deepEqual(
      new Set(rows.map((row) => `${row.errorCode} ${events(row.id)}`)),
      new Set(['deadline_exceeded failed']),
    );
  });

  test('the leader finds a cancellation request by polling if the database notification is lost', async () => {
    fixture = await CoordinatorFixture.start(proofs);
    const { id } = fixture.submit();
    fixture.store.requestCancel(id, 'alice', true);
    await ended(id);
    assert.equal(fixture.store.row(id).status, 'cancelled');
  });

  test('a task awaiting retry can be cancelled, but a completed task cannot', async () => {
    fixture = await CoordinatorFixture.start(proofs, { backoffBaseMs: 60_000, backoffCapMs: 60_000 });
    const worker = await fixture.worker('w1', 1);
    const first = fixture.submit();
    const lease = (await worker.assignment()).lease;
    assert.ok(lease);
    await worker.fail(lease, 'prover_crashed');
    fixture.store.requestCancel(first.id);
    await ended(first.id);
    assert.deepEqual([fixture.store.row(first.id).status, fixture.store.row(first.id).attempt], ['cancelled', 1]);
    assert.deepEqual(events(first.id), ['assigned', 'retry_scheduled', 'cancelled']);
    assert.equal(fixture.store.eventsOf(first.id)[1]?.code, 'prover_crashed');
    const second = fixture.submit();
    await fixture.until(() => worker.assignments.length === 2);
    const next = worker.assignments[1]?.lease;
    assert.ok(next);
    await worker.complete(next, proofs.proof, proofs.signals);
    // Simulate a gateway that requests cancellation before the completion reaches the database.
    fixture.store.row(second.id).cancelRequestedBy = 'alice';
    await ended(second.id);
    await new Promise((resolve) => setTimeout(resolve, 150));
    assert.equal(fixture.store.row(second.id).status, 'completed');
    assert.deepEqual(events(second.id), ['assigned', 'completed']);
  });

  test('when cancellation races with completion, each task ends exactly once', async () => {
    fixture = await CoordinatorFixture.start(proofs);
    const worker = await fixture.worker('w1', 8);
    const rows = Array.from({ length: 24 }, () => fixture.submit());
    const outcomes = new Map<string, 'ok' | 'stale'>();
    let taken = 0;
    while (outcomes.size < rows.length) {
      const { lease } = await worker.assignment(taken);
      taken += 1;
      assert.ok(lease);
      worker.held.push(lease);
      const reported = worker.complete(lease, proofs.proof, proofs.signals).then(
        () => outcomes.set(lease.taskId, 'ok'),
        () => outcomes.set(lease.taskId, 'stale'),
      );
      if (taken % 3 !== 0) setTimeout(() => fixture.store.requestCancel(lease.taskId), taken % 7);
      await reported;
    }
    await fixture.until(() =>
      rows.every((row) => ['completed', 'cancelled'].includes(fixture.store.row(row.id).status)),
    );
    for (const { id } of rows) {
      const row = fixture.store.row(id);
      assert.equal(row.status, outcomes.get(id) === 'ok' ? 'completed' : 'cancelled');
      assert.equal(row.history.filter((status) => status === 'completed' || status === 'cancelled').length, 1);
      assert.equal(events(id).filter((kind) => kind === 'completed' || kind === 'cancelled').length, 1);
    }
  });

  test('a task failure reported during a database outage is stored with its events after a coordinator restart', async () => {
    fixture = await CoordinatorFixture.start(proofs, { maxAttempts: 1 });
    const worker = await fixture.worker('w1', 1);
    const { id } = fixture.submit();
    const lease = (await worker.assignment()).lease;
    assert.ok(lease);
    await fixture.until(() => fixture.store.row(id).status === 'assigned');
    fixture.store.unavailable = true;
    await worker.start(lease);
    await worker.fail(lease, 'wrong_path');
    await fixture.restart();
    fixture.store.unavailable = false;
    await ended(id);
    assert.equal(fixture.store.row(id).status, 'failed');
    assert.deepEqual(events(id), ['assigned', 'started', 'failed']);
    const lastEvent = fixture.store.eventsOf(id).at(-1);
    assert.match(lastEvent?.message ?? '', /wrong_path: .* See the log of worker w1/);
    assert.deepEqual([lastEvent?.code, lastEvent?.workerId, lastEvent?.attempt], ['attempts_exhausted', 'w1', 1]);
  });
});
