/** Tests the leader's handling of requests to list, drain and quarantine workers, and the minimum worker version. */
import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import { WORKER_PROTOCOL } from '../../src/common/rpc/index.ts';
import { compareVersions } from '../../src/coordinator/scheduler/index.ts';
import { WORKER_REQUEST_WAIT_MS } from '../../src/store/index.ts';
import { until } from '../support/polling.ts';
import { CoordinatorFixture, makeProofs, type Proofs } from './fixture.ts';

const USAGE = {
  ...{ threads: 1, busyThreads: 0, cpus: 1, memoryUsedBytes: 0n, notes: [] },
  ...{ proofsCompleted: 0n, proofsFailed: 0n, proofsPerMinute: 0, uptimeSeconds: 0 },
};

describe('worker administration', () => {
  let proofs: Proofs;
  let fixture: CoordinatorFixture;
  before(async () => {
    proofs = await makeProofs();
  });
  after(() => proofs.close());
  afterEach(() => fixture?.close());

  const send = (action: 'show' | 'drain' | 'quarantine' | 'release', workerId: string) =>
    fixture.store.workerRequests.send(action, { workerId });
  const list = (after = '', limit = 100) => fixture.store.workerRequests.send('list', { after, limit });
  const letSchedulerRun = (ms = 200) => new Promise((resolve) => setTimeout(resolve, ms));

  test('pages list every worker of a fleet that is larger than the published status', async () => {
    fixture = await CoordinatorFixture.start(proofs);
    const ids = Array.from({ length: 1_001 }, (_, i) => `w${1_000 + i}`);
    await Promise.all(ids.map((id) => send('quarantine', id)));
    const first = await list('', 1_000);
    const rest = await list(first.at(-1)?.worker_id, 1_000);
    assert.deepEqual([first.length, [...first, ...rest].map(({ worker_id }) => worker_id)], [1_000, ids]);
    assert.equal((await send('release', 'w2000')).state, 'unregistered');
  });

  test('a leader that was paused after claiming a request does not apply it', async (t) => {
    fixture = await CoordinatorFixture.start(proofs);
    const { workerRequests } = fixture.store;
    await list();
    const claim = workerRequests.claim.bind(workerRequests);
    const now = performance.now.bind(performance);
    let pausedMs = 0;
    t.mock.method(performance, 'now', () => now() + pausedMs);
    const paused = t.mock.method(workerRequests, 'claim', () => {
      pausedMs += WORKER_REQUEST_WAIT_MS + 1;
      return claim();
    });
    await assert.rejects(send('quarantine', 'w1'), { code: 'no_leader' });
    paused.mock.restore();
    assert.deepEqual(await list(), []);
  });

  test('without a worker CA, an invitation is rejected', async () => {
    fixture = await CoordinatorFixture.start(proofs);
    const invitation = { secretHash: 'a'.repeat(64), uses: 1, ttlMs: 1_000, addresses: [] };
    await assert.rejects(fixture.store.workerRequests.send('invite', invitation), { code: 'joining_disabled' });
  });

  test('a worker cannot register with an ID that no URL can name', async () => {
    fixture = await CoordinatorFixture.start(proofs);
    await assert.rejects(fixture.client('..').register(), { code: 'invalid_worker_id' });
  });

  test("a problem of a worker's backend is its reason, until the worker registers again", async () => {
    fixture = await CoordinatorFixture.start(proofs);
    const worker = await fixture.worker('w1', 2);
    worker.stopHeartbeats();
    await worker.heartbeat([], false, 0, 'gpu_stopped');
    assert.match((await send('show', 'w1')).reason ?? '', /GPU has stopped/);
    await worker.heartbeat([], true, 0, 'test_failed');
    assert.match((await send('show', 'w1')).reason ?? '', /failed its test proof/);
    await worker.register();
    assert.equal((await send('show', 'w1')).unschedulable_reason, null);
  });

  test('a worker that announces its shutdown and disconnects is stopped, also after a release', async () => {
    fixture = await CoordinatorFixture.start(proofs);
    const worker = await fixture.worker('w1', 2);
    worker.stopHeartbeats();
    assert.equal((await worker.heartbeat([], true)).condition?.state, 'stopping');
    await send('drain', 'w1');
    worker.disconnect();
    await until(async () => (await send('release', 'w1')).state === 'stopped');
  });

  test('the failed test and the kernel of a stopped worker outlast its leader', async () => {
    fixture = await CoordinatorFixture.start(proofs);
    const worker = fixture.client('w1');
    await worker.register({ usage: { ...USAGE, kernel: 'avx2' } });
    await worker.heartbeat([], true, 0, 'test_failed');
    await until(async () => (await send('show', 'w1')).state === 'stopped');
    await fixture.restart();
    const { state, kernel, reason } = await send('show', 'w1');
    assert.deepEqual([state, kernel], ['stopped', 'avx2']);
    assert.match(reason ?? '', /failed its test proof/);
  });

  test('a worker that is known only by its end cannot be drained', async () => {
    fixture = await CoordinatorFixture.start(proofs);
    const worker = fixture.client('w1');
    await worker.register();
    await worker.heartbeat([], true);
    await until(async () => (await send('show', 'w1')).state === 'stopped');
    await assert.rejects(send('drain', 'w1'), { code: 'worker_not_found' });
  });

  test('a worker whose test proof fails gets no task until it reports that the test passes', async () => {
    fixture = await CoordinatorFixture.start(proofs);
    const worker = await fixture.worker('w1', 2);
    worker.stopHeartbeats();
    await worker.heartbeat([], false, 0, 'test_failed');
    fixture.submit();
    await letSchedulerRun();
    const { state, used } = await send('show', 'w1');
    assert.deepEqual([state, used], ['paused', 0]);
    await worker.heartbeat([]);
    await worker.assignment();
  });

  test('a drained worker finishes its tasks and gets no new tasks, even after registering again', async () => {
    fixture = await CoordinatorFixture.start(proofs);
    const worker = await fixture.worker('w1', 2);
    const first = fixture.submit();
    const { lease } = await worker.assignment();
    worker.held = [lease];
    await worker.acknowledge(lease);
    await worker.start(lease);
    const drained = await send('drain', 'w1');
    assert.deepEqual([drained.state, drained.unschedulable_reason, drained.used], ['drained', 'drained', 1]);
    const { condition } = await worker.heartbeat([lease]);
    assert.deepEqual([condition?.state, condition?.command], ['drained', 'zkraft admin workers release w1']);
    const second = fixture.submit();
    await letSchedulerRun();
    const again = await worker.register({ heldLeases: [lease] });
    assert.equal(again.condition?.state, 'drained');
    assert.equal(again.keep.length, 1);
    worker.receive();
    await letSchedulerRun();
    assert.equal(fixture.store.row(second.id).status, 'pending');
    const info = await send('show', 'w1');
    assert.deepEqual(
      info.leases.map(({ task_id, attempt, started }) => [task_id, attempt, started]),
      [[first.id, 1, true]],
    );
    await worker.complete(lease, proofs.proof, proofs.signals);
    worker.held = [];
    await fixture.until(() => fixture.store.row(first.id).status === 'completed');
    await fixture.restart();
    const [kept] = await list();
    assert.equal(kept?.drained, true);
    const reconnected = await fixture.worker('w1', 2);
    await letSchedulerRun();
    assert.equal(reconnected.assignments.length, 0);
    assert.equal((await send('release', 'w1')).unschedulable_reason, null);
    await reconnected.assignment();
  });

  test("quarantine revokes a worker's leases and blocks its registration, and can be applied before the worker first registers", async () => {
    fixture = await CoordinatorFixture.start(proofs);
    const worker = await fixture.worker('w1', 1);
    const { id } = fixture.submit();
    const { lease } = await worker.assignment();
    await send('quarantine', 'w1');
    await fixture.until(() => fixture.store.eventsOf(id).some((event) => event.kind === 'retry_scheduled'));
    await assert.rejects(worker.complete(lease, proofs.proof, proofs.signals), { code: 'stale_lease' });
    await assert.rejects(worker.register(), { code: 'worker_quarantined' });
    const unregistered = await send('quarantine', 'unseen');
    assert.deepEqual([unregistered.liveness, unregistered.state], ['unregistered', 'quarantined']);
    await assert.rejects(fixture.client('unseen').register(), { code: 'worker_quarantined' });
    assert.deepEqual(
      (await list()).map((info) => [info.worker_id, info.quarantined]),
      [
        ['unseen', true],
        ['w1', true],
      ],
    );
    assert.equal((await send('release', 'unseen')).quarantined, false);
    await fixture.client('unseen').register();
    await assert.rejects(send('drain', 'missing'), { code: 'worker_not_found' });
    await assert.rejects(send('release', 'missing'), { code: 'worker_not_found' });
  });

  test('a worker below the minimum version gets no tasks, and the worker and operator see the reason', async () => {
    fixture = await CoordinatorFixture.start(proofs, { 'coordinator.min_worker_version': '1.0.0-rc' });
    const old = fixture.client('old');
    const response = await old.register({ softwareVersion: '1.0.0-beta' });
    assert.match(
      response.condition?.reason ?? '',
      /1\.0\.0-beta is older than coordinator\.min_worker_version 1\.0\.0-rc/,
    );
    assert.deepEqual(
      [response.condition?.state, response.condition?.remedy],
      ['incompatible', 'To receive tasks, upgrade the worker.'],
    );
    old.receive();
    const { id } = fixture.submit();
    await letSchedulerRun();
    assert.equal(old.assignments.length, 0);
    assert.equal(fixture.store.row(id).status, 'pending');
    const [info] = await list();
    assert.match(info?.unschedulable_reason ?? '', /older than/);
    const current = await fixture.worker('new', 1);
    await current.assignment();
    assert.equal(old.assignments.length, 0);
  });

  test('a worker with an older protocol is refused, and one with the next protocol waits for an upgrade', async () => {
    fixture = await CoordinatorFixture.start(proofs);
    for (const protocol of [0, 1]) {
      const message = new RegExp(`speaks protocol ${protocol}, .* needs protocol 2; install zkraft`);
      await assert.rejects(fixture.client('older').register({ protocol }), { code: 'forbidden', message });
    }
    assert.deepEqual(await list(), []);
    // Every release of 1.x must serve the protocol of the first.
    const first = await fixture.client('first').register({ protocol: 2 });
    assert.equal(first.condition?.state, 'active');
    const { condition } = await fixture.client('later').register({ protocol: WORKER_PROTOCOL + 1 });
    assert.equal(condition?.state, 'incompatible');
    assert.match(condition.remedy, /upgrade the coordinators/);
  });

  test('a worker and its administrator see the same reason for being idle, and its figures are clamped', async () => {
    fixture = await CoordinatorFixture.start(proofs, { 'coordinator.cleanup_interval': 50 });
    const small = fixture.client('small');
    const totals = { proofsCompleted: 7n, proofsFailed: 2n ** 63n, proofsPerMinute: Number.NaN };
    const tuning = { cpus: 2, cpuPercent: 900, notes: ['\u001b[2J', 'constructor', 'short_of_cpu', 'short_of_cpu'] };
    await small.register({
      memoryBytes: 1n,
      usage: {
        threads: 4,
        busyThreads: 0,
        memoryUsedBytes: 0n,
        uptimeSeconds: 9,
        kernel: '\u001b[2J',
        ...totals,
        ...tuning,
      },
    });
    small.receive();
    small.stopHeartbeats();
    await until(async () => (await send('show', 'small')).reason === 'No tasks are waiting.');
    const { usage, kernel, notes } = await send('show', 'small');
    assert.deepEqual([kernel, notes, usage?.cpu_percent], [undefined, ['short_of_cpu'], 100]);
    assert.deepEqual(
      [usage?.proofs_completed, usage?.proofs_failed, usage?.proofs_per_minute],
      [7, Number.MAX_SAFE_INTEGER, 0],
    );
    fixture.submit({ createdAt: new Date(Date.now() - 60_000) });
    await until(async () => (await small.heartbeat()).condition?.remedy !== '');
    const { reason } = await send('show', 'small');
    assert.match(reason ?? '', /need at least .* offers 1 B/);
    assert.equal((await small.heartbeat()).condition?.reason, reason);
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
