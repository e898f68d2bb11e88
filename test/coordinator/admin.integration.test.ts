/**
 * Tests the admin gRPC service: authentication, listing, draining and quarantining workers, and the minimum worker
 * version.
 */
import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import { Metadata } from '@grpc/grpc-js';
import { changeWorker, getWorker, listWorkers } from '../../src/cli/admin-calls.ts';
import { compareVersions } from '../../src/coordinator/scheduler/index.ts';
import { createAdminAuth } from '../../src/coordinator/service/index.ts';
import { CoordinatorFixture, makeProofs, type Proofs } from './fixture.ts';

const TOKEN = 'token-of-the-operators';

describe('admin service', () => {
  let proofs: Proofs;
  let fixture: CoordinatorFixture;
  before(async () => {
    proofs = await makeProofs();
  });
  after(() => proofs.close());
  afterEach(() => fixture?.close());

  const target = (token = '') => ({ address: `127.0.0.1:${fixture.coordinator.grpcPort}`, token });
  const letSchedulerRun = (ms = 200) => new Promise((resolve) => setTimeout(resolve, ms));

  test('the admin service requires the admin token when one is set, and does not accept the worker token', async () => {
    fixture = await CoordinatorFixture.start(proofs, {
      'coordinator.admin_token': TOKEN,
      'worker.token': 'token-of-the-workers',
    });
    assert.deepEqual(await listWorkers(target(TOKEN)), []);
    for (const wrong of ['', 'token-of-the-workers', `${TOKEN}s`]) {
      await assert.rejects(listWorkers(target(wrong)), { code: 'unauthenticated' });
      await assert.rejects(changeWorker(target(wrong), 'quarantine', 'w1'), { code: 'unauthenticated' });
    }
  });

  test('the admin service allows only loopback callers when no token is set', () => {
    const authenticate = createAdminAuth(undefined);
    for (const peer of ['127.0.0.1:5000', '::1:5000', '[::1]:5000', '::ffff:127.0.0.1:5000']) {
      authenticate(new Metadata(), peer);
    }
    for (const peer of ['10.0.0.7:5000', '::ffff:10.0.0.7:5000', '2001:db8::1:5000', 'unknown', '']) {
      assert.throws(() => authenticate(new Metadata(), peer), { code: 'forbidden' });
    }
  });

  test('coordinator start-up fails if the admin token is too short', async () => {
    await assert.rejects(CoordinatorFixture.start(proofs, { 'coordinator.admin_token': 'short' }), {
      code: 'config_invalid',
      field: 'coordinator.admin_token',
    });
  });

  test('a drained worker finishes its tasks and gets no new tasks, even after registering again', async () => {
    fixture = await CoordinatorFixture.start(proofs);
    const worker = await fixture.worker('w1', 2);
    const first = fixture.submit();
    const { lease } = await worker.assignment();
    worker.held = [lease];
    await worker.acknowledge(lease);
    await worker.start(lease);
    const drained = await changeWorker(target(), 'drain', 'w1');
    assert.deepEqual([drained.drained, drained.refusedBecause, drained.used], [true, 'drained', 1]);
    const second = fixture.submit();
    await letSchedulerRun();
    const again = await worker.register({ heldLeases: [lease] });
    assert.equal(again.notice, 'drained by an operator');
    assert.equal(again.keep.length, 1);
    worker.receive();
    await letSchedulerRun();
    assert.equal(fixture.store.row(second.id).status, 'pending');
    const info = await getWorker(target(), 'w1');
    assert.deepEqual(
      info.leases.map(({ taskId, attempt, started }) => [taskId, attempt, started]),
      [[first.id, 1, true]],
    );
    await worker.complete(lease, proofs.proof, proofs.signals);
    worker.held = [];
    await fixture.until(() => fixture.store.row(first.id).status === 'completed');
    await fixture.restart();
    const [kept] = await listWorkers(target());
    assert.equal(kept?.drained, true);
    const reconnected = await fixture.worker('w1', 2);
    await letSchedulerRun();
    assert.equal(reconnected.assignments.length, 0);
    assert.equal((await changeWorker(target(), 'release', 'w1')).refusedBecause, '');
    await reconnected.assignment();
  });

  test("quarantine revokes a worker's leases and blocks its registration, and can be applied before the worker first registers", async () => {
    fixture = await CoordinatorFixture.start(proofs);
    const worker = await fixture.worker('w1', 1);
    const { id } = fixture.submit();
    const { lease } = await worker.assignment();
    await changeWorker(target(), 'quarantine', 'w1');
    await fixture.until(() => fixture.store.eventsOf(id).some((event) => event.kind === 'retry_scheduled'));
    await assert.rejects(worker.complete(lease, proofs.proof, proofs.signals), { code: 'stale_lease' });
    await assert.rejects(worker.register(), { code: 'worker_quarantined' });
    const unregistered = await changeWorker(target(), 'quarantine', 'unseen');
    assert.deepEqual([unregistered.registered, unregistered.quarantined], [false, true]);
    await assert.rejects(fixture.client('unseen').register(), { code: 'worker_quarantined' });
    assert.deepEqual(
      (await listWorkers(target())).map((info) => [info.workerId, info.quarantined]),
      [
        ['unseen', true],
        ['w1', true],
      ],
    );
    assert.equal((await changeWorker(target(), 'release', 'unseen')).quarantined, false);
    await fixture.client('unseen').register();
    await assert.rejects(changeWorker(target(), 'drain', 'missing'), { code: 'worker_not_found' });
    await assert.rejects(changeWorker(target(), 'release', 'missing'), { code: 'worker_not_found' });
    await assert.rejects(changeWorker(target(), 'quarantine', 'no name'), { code: 'invalid_worker_id' });
  });

  test('a worker below the minimum version gets no tasks, and the worker and operator see the reason', async () => {
    fixture = await CoordinatorFixture.start(proofs, { 'coordinator.min_worker_version': '0.1.0' });
    const old = fixture.client('old');
    const response = await old.register({ softwareVersion: '0.1.0-rc.1' });
    assert.match(response.notice, /0\.1\.0-rc\.1 is older than coordinator\.min_worker_version 0\.1\.0/);
    old.receive();
    const { id } = fixture.submit();
    await letSchedulerRun();
    assert.equal(old.assignments.length, 0);
    assert.equal(fixture.store.row(id).status, 'pending');
    const [info] = await listWorkers(target());
    assert.match(info?.refusedBecause ?? '', /older than/);
    const current = await fixture.worker('new', 1);
    await current.assignment();
    assert.equal(old.assignments.length, 0);
  });

  test('compareVersions follows Semantic Versioning and sorts invalid versions lowest', () => {
    const inOrder = [
      'latest',
      '0.9.9',
      '1.0.0-alpha',
      '1.0.0-alpha.1',
      '1.0.0-alpha.beta',
      '1.0.0-beta',
      '1.0.0-beta.2',
      '1.0.0-beta.11',
      '1.0.0-rc.1',
      '1.0.0',
      '1.0.1',
      '1.2.0',
      '1.10.0',
      '2.0.0',
    ];
    for (const [i, a] of inOrder.entries()) {
      for (const [j, b] of inOrder.entries())
        assert.equal(Math.sign(compareVersions(a, b)), Math.sign(i - j), `${a} ${b}`);
    }
    assert.equal(compareVersions('v1.2.3+build', '1.2.3'), 0);
  });
});
