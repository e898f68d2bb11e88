/**
 * The task lifecycle over gRPC with real proofs, including crashed, slow and dishonest workers and duplicate reports.
 */
import assert from 'node:assert/strict';
import { describe } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Lease, RemoteError } from '../../src/common/rpc/index.ts';
import { capacityKey } from '../../src/store/index.ts';
import { isCodedError } from '../support/coded-errors.ts';
import { type CoordinatorFixture, SHORT_HEARTBEAT } from './fixture.ts';
import { coordinatorTest, proofs } from './fixture-tests.ts';

describe('task scheduling', () => {
  coordinatorTest('a task is leased, delivered and started, and its proof is verified and stored', async (fixture) => {
    const worker = await fixture.worker('w1');
    const row = fixture.submit();
    const { lease, circuit, items } = await worker.assignment();
    assert.deepEqual([lease.taskId, lease.workerId, lease.attempt], [row.id, 'w1', 1]);
    assert.equal(Buffer.from(circuit?.manifestDigest ?? []).toString('hex'), proofs.circuitDigest);
    assert.deepEqual(
      items.map(({ requestId, payload, input }) => [requestId, JSON.parse(payload), Uint8Array.from(input)]),
      [[row.requestId, row.payload, row.input]],
    );
    await worker.acknowledge(lease);
    await worker.start(lease);
    await worker.complete(lease, proofs.proof, proofs.signals);
    await fixture.until(() => row.status === 'completed');
    assert.deepEqual(Buffer.from(row.proof ?? []), Buffer.from(proofs.proof));
    assert.deepEqual(Buffer.from(row.publicSignals ?? []), Buffer.concat(proofs.signals));
    assert.ok(row.startedAtMs !== null);
    await fixture.until(() => fixture.coordinator.status().outbox === 0);
    assert.equal(fixture.coordinator.status().capacity.used, 0);
  });

  coordinatorTest('the capacity of the first worker is stored as it registers', async (fixture) => {
    await fixture.worker('w1');
    assert.ok(capacityKey('merkle') in fixture.store.capacity);
  });

  coordinatorTest('the scheduler fills every slot of every worker with a different task', async (fixture) => {
    await fixture.worker('w1', 3);
    await fixture.worker('w2', 2);
    for (let i = 0; i < 12; i += 1) fixture.submit();
    await fixture.until(() => fixture.coordinator.status().capacity.used === 5);
    await fixture.until(() => fixture.workers.flatMap((worker) => worker.assignments).length >= 5);
    await new Promise((resolve) => setTimeout(resolve, 120));
    const given = fixture.workers.map((worker) => new Set(worker.assignments.map((a) => a.lease?.taskId)).size);
    assert.deepEqual(given, [3, 2]);
    const all = fixture.workers.flatMap((worker) => [...new Set(worker.assignments.map((a) => a.lease?.taskId))]);
    assert.equal(new Set(all).size, 5);
  });

  coordinatorTest(
    'a freed slot triggers a database query only if the previous scheduling pass left tasks in the queue',
    async (fixture) => {
      const worker = await fixture.worker('w1', 3);
      const taken = new Set<string>();
      const isNew = ({ lease }: { readonly lease?: Lease | undefined }) => !taken.has(lease?.taskId ?? '');
      const take = async () => {
        await worker.until(() => worker.assignments.some(isNew));
        const { lease } = await worker.assignment(worker.assignments.findIndex(isNew));
        taken.add(lease.taskId);
        await worker.acknowledge(lease);
        return lease;
      };
      const finish = (lease: Lease) => worker.complete(lease, proofs.proof, proofs.signals);
      const passes = () => fixture.coordinator.status().scheduler.pollCycles;
      const backlog = Array.from({ length: 5 }, () => fixture.submit());
      for (const _ of backlog) await finish(await take());
      await fixture.until(() => backlog.every((row) => row.status === 'completed'));
      fixture.submit();
      fixture.submit();
      const leases = [await take(), await take()];
      await sleep(100);
      const before = passes();
      for (const lease of leases) await finish(lease);
      await fixture.until(() => fixture.coordinator.status().capacity.used === 0);
      assert.equal(passes(), before);
      const later = fixture.submit();
      await finish(await take());
      await fixture.until(() => later.status === 'completed');
    },
    { 'coordinator.poll_interval': 3_600_000 },
  );

  coordinatorTest(
    'a slot freed during a scheduling pass that empties the queue triggers no second database query',
    async (fixture) => {
      const worker = await fixture.worker('w1', 3);
      fixture.submit();
      const { lease } = await worker.assignment(0);
      await worker.acknowledge(lease);
      await sleep(100);
      const readyTasks = fixture.store.readyTasks.bind(fixture.store);
      let queries = 0;
      fixture.store.readyTasks = async (...args) => {
        queries += 1;
        if (queries === 1) await worker.complete(lease, proofs.proof, proofs.signals);
        return readyTasks(...args);
      };
      // The leader's periodic diagnosis also reads ready tasks, so count only the passes that do.
      const passes = () => fixture.coordinator.status().scheduler.pollCycles;
      const before = passes();
      fixture.submit();
      await worker.assignment(1);
      await sleep(100);
      assert.equal(passes(), before + 1);
    },
    { 'coordinator.poll_interval': 3_600_000 },
  );

  coordinatorTest(
    'a retry that waits for a busy reliable worker is leased as soon as that worker is free',
    async (fixture) => {
      const reliable = await fixture.worker('w1', 1);
      fixture.submit();
      const first = await reliable.assignment(0);
      await reliable.complete(first.lease, proofs.proof, proofs.signals);
      await fixture.until(() => fixture.coordinator.status().capacity.used === 0);
      // Occupy the reliable worker, so that the following task goes to a second worker and fails there.
      fixture.submit();
      const second = await reliable.assignment(1);
      await reliable.acknowledge(second.lease);
      const other = await fixture.worker('w2', 1);
      const waiting = fixture.submit();
      const failed = await other.assignment(0);
      await other.fail(failed.lease, 'prover_aborted');
      await sleep(300);
      assert.deepEqual(
        [reliable.assignments.length, other.assignments.length],
        [2, 1],
        'the retry waits for the reliable worker',
      );
      await reliable.complete(second.lease, proofs.proof, proofs.signals);
      const third = await reliable.assignment(2);
      assert.deepEqual([third.lease.taskId, third.lease.attempt], [waiting.id, 2]);
    },
    { 'coordinator.poll_interval': 3_600_000 },
  );

  coordinatorTest(
    'a retry whose backoff ends before the database shows it as pending does not wait for a poll',
    async (fixture) => {
      const worker = await fixture.worker('w1', 1);
      const row = fixture.submit();
      const { lease } = await worker.assignment(0);
      await fixture.until(() => row.status === 'assigned');
      const project = fixture.store.project.bind(fixture.store);
      fixture.store.project = (...args) => sleep(500).then(() => project(...args));
      await worker.fail(lease, 'prover_aborted');
      assert.equal((await worker.assignment(1)).lease.attempt, 2);
    },
    { 'coordinator.poll_interval': 3_600_000 },
  );

  coordinatorTest(
    'the scheduler finds a retried task and a late-inserted task even though they sort before the saved position of the queue scan',
    async (fixture) => {
      const worker = await fixture.worker('w1', 1);
      const submitAged = (ageMs: number) => fixture.submit({ createdAt: new Date(Date.now() - ageMs) });
      const early = [submitAged(60_000), submitAged(50_000), submitAged(0)];
      for (const n of early.keys()) {
        const { lease } = await worker.assignment(n);
        if (n === 0) await worker.fail(lease, 'prover_aborted');
        else await worker.complete(lease, proofs.proof, proofs.signals);
      }
      const late = submitAged(70_000);
      for (let n = early.length; n < early.length + 2; n += 1) {
        const { lease } = await worker.assignment(n);
        await worker.complete(lease, proofs.proof, proofs.signals);
      }
      await fixture.until(() => [...early, late].every((row) => row.status === 'completed'));
    },
    { 'coordinator.poll_interval': 150 },
  );

  coordinatorTest('tasks for an unavailable circuit do not block a lower-priority task', async (fixture) => {
    for (let i = 0; i < 10; i += 1) fixture.submit({ circuitDigest: 'ee'.repeat(32), priority: 9 });
    const row = fixture.submit({ priority: 0 });
    const worker = await fixture.worker('w1', 1);
    assert.equal((await worker.assignment()).lease.taskId, row.id);
  });
});

describe('reports', () => {
  coordinatorTest(
    'the leader accepts a proof even if the worker has neither acknowledged the assignment nor reported starting it',
    async (fixture) => {
      const worker = await fixture.worker('w1');
      const row = fixture.submit();
      const { lease } = await worker.assignment();
      await worker.complete(lease, proofs.proof, proofs.signals);
      await fixture.until(() => row.status === 'completed');
    },
  );

  coordinatorTest(
    'duplicate completion reports succeed until the task leaves the replicated state, and the task completes only once',
    async (fixture) => {
      const worker = await fixture.worker('w1');
      const row = fixture.submit();
      const { lease } = await worker.assignment();
      fixture.store.unavailable = true;
      await Promise.all([1, 2, 3].map(() => worker.complete(lease, proofs.proof, proofs.signals)));
      await worker.complete(lease, proofs.proof, proofs.signals);
      fixture.store.unavailable = false;
      await fixture.until(() => row.status === 'completed');
      assert.equal(row.history.filter((status) => status === 'completed').length, 1);
      await fixture.until(() => fixture.coordinator.status().outbox === 0);
      await assert.rejects(worker.complete(lease, proofs.proof, proofs.signals), isCodedError('stale_lease'));
    },
  );

  coordinatorTest('a report with the wrong epoch, attempt or worker is rejected and has no effect', async (fixture) => {
    const worker = await fixture.worker('w1');
    const row = fixture.submit();
    const { lease } = await worker.assignment();
    const stale = [
      { ...lease, epoch: lease.epoch - 1n },
      { ...lease, attempt: 2 },
      { ...lease, workerId: 'w2' },
    ];
    for (const other of stale) {
      await assert.rejects(worker.complete(other, proofs.proof, proofs.signals), isCodedError('stale_lease'));
      await assert.rejects(worker.fail(other, 'internal'), isCodedError('stale_lease'));
      await assert.rejects(worker.start(other), isCodedError('stale_lease'));
      await assert.rejects(worker.acknowledge(other), isCodedError('stale_lease'));
    }
    await worker.complete(lease, proofs.proof, proofs.signals);
    await fixture.until(() => row.status === 'completed');
    await assert.rejects(worker.fail(lease, 'internal'), isCodedError('stale_lease'));
    assert.equal(row.status, 'completed');
  });

  coordinatorTest(
    'a task that keeps failing with a retryable error is retried until its attempts are exhausted',
    async (fixture) => {
      const worker = await fixture.worker('w1');
      const row = fixture.submit();
      for (let attempt = 1; attempt <= 3; attempt += 1) {
        const { lease } = await worker.assignment(attempt - 1);
        assert.equal(lease.attempt, attempt);
        const { willRetry } = await worker.fail(lease, 'prover_crashed');
        assert.equal(willRetry, attempt < 3);
      }
      await fixture.until(() => row.status === 'failed');
      assert.equal(row.errorCode, 'attempts_exhausted');
      assert.equal(row.attempt, 3);
    },
    { maxAttempts: 3 },
  );

  coordinatorTest('a valid task is retried when a worker wrongly reports it as unprovable', async (fixture) => {
    const worker = await fixture.worker('w1');
    const row = fixture.submit();
    for (const [n, code] of ['wrong_path', 'data_corrupt'].entries()) {
      assert.deepEqual(await worker.fail((await worker.assignment(n)).lease, code), { willRetry: true }, code);
    }
    const { lease } = await worker.assignment(2);
    await worker.complete(lease, proofs.proof, proofs.signals);
    await fixture.until(() => row.status === 'completed');
  });

  coordinatorTest(
    'a report on a valid lease is rejected if its worker key is not that of the lease holder [mutant:worker-key-unchecked]',
    async (fixture) => {
      const worker = fixture.client('w1', undefined, 'a1'.repeat(32));
      await worker.join(1);
      const row = fixture.submit();
      const { lease } = await worker.assignment();
      const impostor = fixture.client('w1', undefined, 'b2'.repeat(32));
      await assert.rejects(impostor.complete(lease, new Uint8Array(256), proofs.signals), isCodedError('stale_lease'));
      await assert.rejects(impostor.fail(lease, 'wrong_path'), isCodedError('stale_lease'));
      await assert.rejects(impostor.register(), isCodedError('worker_id_taken'));
      // The worker with the original key can register again, including after a coordinator restart.
      await worker.register({ heldLeases: [lease] });
      await worker.complete(lease, proofs.proof, proofs.signals);
      await fixture.until(() => row.status === 'completed');
      worker.stopHeartbeats();
      await fixture.restart();
      await assert.rejects(
        fixture.client('w1', undefined, 'b2'.repeat(32)).register(),
        isCodedError('worker_id_taken'),
      );
      await fixture.client('w1', undefined, 'a1'.repeat(32)).register();
    },
  );

  coordinatorTest('a task is retried after a worker-specific or unknown error code', async (fixture) => {
    const worker = await fixture.worker('w1');
    fixture.submit();
    for (const [n, code] of ['prover_aborted', 'backend_unavailable', 'no_such_code'].entries()) {
      assert.deepEqual(await worker.fail((await worker.assignment(n)).lease, code), { willRetry: true });
    }
  });
});

describe('invalid proofs', () => {
  const tamper = (bytes: Uint8Array, at: number): Uint8Array => {
    const copy = Uint8Array.from(bytes);
    copy[at] = (copy[at] ?? 0) ^ 1;
    return copy;
  };

  coordinatorTest(
    'corrupted or truncated proofs and wrong public signals are rejected [mutant:invalid-proof-accepted]',
    async (fixture) => {
      const row = fixture.submit();
      const [root = new Uint8Array(), external = new Uint8Array()] = proofs.signals;
      // Swap the proof's points A and C. All points remain well-formed, so only the pairing check can reject the proof.
      const swapped = Uint8Array.from([
        ...proofs.proof.subarray(192, 256),
        ...proofs.proof.subarray(64, 192),
        ...proofs.proof.subarray(0, 64),
      ]);
      const forgeries: [Uint8Array, Uint8Array[]][] = [
        [swapped, proofs.signals],
        [tamper(proofs.proof, 63), proofs.signals],
        [proofs.proof.subarray(0, 255), proofs.signals],
        [new Uint8Array(256), proofs.signals],
        [proofs.proof, [tamper(root, 31), external]],
        [proofs.proof, [root, tamper(external, 31)]],
        [proofs.proof, [external, root]],
        [proofs.proof, [root]],
        [proofs.proof, [root, external, external]],
        [proofs.proof, []],
      ];
      for (const [n, [proof, signals]] of forgeries.entries()) {
        const worker = await fixture.worker(`liar-${n}`, 1);
        const { lease } = await worker.assignment();
        await worker.drain();
        await assert.rejects(worker.complete(lease, proof, signals), isCodedError('proof_invalid'));
        await assert.rejects(worker.complete(lease, proofs.proof, proofs.signals), isCodedError('stale_lease'));
        worker.disconnect();
      }
      assert.ok(!row.history.includes('completed'));
      const honest = await fixture.worker('honest', 1);
      const { lease } = await honest.assignment();
      await honest.complete(lease, proofs.proof, proofs.signals);
      await fixture.until(() => row.status === 'completed');
      assert.ok(row.attempt > forgeries.length);
    },
    { maxAttempts: 20 },
  );

  coordinatorTest(
    'the leader rejects a valid proof for a different external hash [mutant:public-signals-unchecked]',
    async (fixture) => {
      fixture.submit({ payload: { ...proofs.payload, externalHash: '1' } });
      const worker = await fixture.worker('replayer', 1);
      const { lease } = await worker.assignment();
      await assert.rejects(worker.complete(lease, proofs.proof, proofs.signals), isCodedError('proof_invalid'));
    },
  );

  coordinatorTest(
    'a worker is quarantined after its third invalid proof, and stays quarantined after its removal and a coordinator restart',
    async (fixture) => {
      const row = fixture.submit();
      const worker = fixture.client('liar');
      await worker.join(1);
      for (let n = 0; n < 3; n += 1) {
        const { lease } = await worker.assignment(n);
        await assert.rejects(
          worker.complete(lease, new Uint8Array(256), proofs.signals),
          isCodedError('proof_invalid'),
        );
      }
      await worker.until(() => worker.streamEnd !== undefined);
      assert.equal((worker.streamEnd as RemoteError).code, 'worker_quarantined');
      await assert.rejects(worker.register(), isCodedError('worker_quarantined'));
      await assert.rejects(worker.heartbeat(), isCodedError('worker_quarantined'));
      worker.stopHeartbeats();
      await fixture.until(() => fixture.coordinator.status().workers.total === 0);
      await assert.rejects(worker.register(), isCodedError('worker_quarantined'));
      await fixture.restart();
      const again = fixture.client('liar');
      await assert.rejects(again.register(), isCodedError('worker_quarantined'));
      const honest = await fixture.worker('honest');
      const { lease } = await honest.assignment();
      await honest.complete(lease, proofs.proof, proofs.signals);
      await fixture.until(() => row.status === 'completed');
    },
    SHORT_HEARTBEAT,
  );
});

describe('early reassignment', { concurrency: true }, () => {
  const EARLY = { reassignTimeoutMs: 1_500 };

  /** Gives one task to a worker that then stays connected but sends nothing. */
  async function freezeWithTask(fixture: CoordinatorFixture) {
    const frozen = await fixture.worker('frozen', 1);
    const row = fixture.submit();
    const { lease } = await frozen.assignment();
    await frozen.start(lease);
    frozen.stopHeartbeats();
    return { frozen, row, lease };
  }

  coordinatorTest(
    'a silent worker keeps its task while no other worker is idle, and loses it when one is',
    async (fixture) => {
      const { frozen, row } = await freezeWithTask(fixture);
      await sleep(EARLY.reassignTimeoutMs + 1_500);
      assert.equal(frozen.streamEnd, undefined);
      const idle = await fixture.worker('idle', 1);
      const { lease } = await idle.assignment();
      assert.deepEqual([lease.taskId, lease.attempt], [row.id, 2]);
    },
    EARLY,
  );

  coordinatorTest(
    'a silent worker keeps a task that is on its last attempt',
    async (fixture) => {
      const { frozen, row, lease } = await freezeWithTask(fixture);
      await fixture.worker('idle', 1);
      await sleep(EARLY.reassignTimeoutMs + 1_500);
      await frozen.complete(lease, proofs.proof, proofs.signals);
      await fixture.until(() => row.status === 'completed');
    },
    { ...EARLY, maxAttempts: 1 },
  );
});

describe('streams and sessions', { concurrency: true }, () => {
  coordinatorTest(
    'an unacknowledged assignment is resent, then revoked and leased to another worker',
    async (fixture) => {
      const unresponsive = await fixture.worker('unresponsive', 1);
      const row = fixture.submit();
      const { lease } = await unresponsive.assignment();
      const other = await fixture.worker('other', 1);
      await unresponsive.until(() => unresponsive.cancellations.length === 1);
      assert.deepEqual(
        unresponsive.assignments.map((assignment) => assignment.lease),
        [lease, lease, lease],
      );
      assert.deepEqual(unresponsive.cancellations[0], lease);
      const next = await other.assignment();
      assert.equal(next.lease.attempt, 2);
      await other.acknowledge(next.lease);
      await other.complete(next.lease, proofs.proof, proofs.signals);
      await fixture.until(() => row.status === 'completed');
    },
    { deliveryTimeoutMs: 1_000, 'coordinator.heartbeat_timeout': 2_000 },
  );

  coordinatorTest(
    'heartbeats renew only the leases that they list, and unlisted leases expire',
    async (fixture) => {
      const worker = await fixture.worker('w1', 2);
      fixture.submit();
      fixture.submit();
      const [first, second] = [await worker.assignment(0), await worker.assignment(1)];
      worker.held = [first.lease];
      await worker.acknowledge(first.lease);
      await worker.acknowledge(second.lease);
      await worker.until(() => worker.cancellations.length > 0);
      assert.deepEqual(worker.cancellations, [second.lease]);
      const { drop } = await worker.heartbeat([first.lease, second.lease]);
      assert.deepEqual(drop, [second.lease]);
      await worker.complete(first.lease, proofs.proof, proofs.signals);
    },
    SHORT_HEARTBEAT,
  );

  coordinatorTest(
    'when a worker opens a second task stream, the leader ends the first and sends assignments on the second',
    async (fixture) => {
      const worker = await fixture.worker('w1');
      const second = worker.secondStream();
      await worker.until(() => worker.streamEnd !== undefined);
      assert.equal(worker.streamEnd, 'end');
      await new Promise((resolve) => setTimeout(resolve, 50));
      fixture.submit();
      await worker.until(() => second.messages.length > 0);
      assert.equal(second.messages[0]?.event?.$case, 'assignment');
      second.cancel();
    },
  );

  coordinatorTest(
    'a worker that registers again keeps the leases listed in its registration and can complete their tasks',
    async (fixture) => {
      const worker = await fixture.worker('w1', 2);
      const rows = [fixture.submit(), fixture.submit()];
      const [first, second] = [await worker.assignment(0), await worker.assignment(1)];
      const before = worker.sessionId;
      const { keep } = await worker.register({ heldLeases: [first.lease, { ...first.lease, epoch: 1n }] });
      assert.deepEqual(keep, [first.lease]);
      assert.ok(worker.sessionId > before);
      await worker.complete(first.lease, proofs.proof, proofs.signals);
      await assert.rejects(worker.complete(second.lease, proofs.proof, proofs.signals), isCodedError('stale_lease'));
      worker.receive();
      const again = await worker.assignment(2);
      assert.equal(again.lease.attempt, 2);
      await worker.complete(again.lease, proofs.proof, proofs.signals);
      await fixture.until(() => rows.every((row) => row.status === 'completed'));
    },
  );

  coordinatorTest('heartbeats and streams with an old session ID are rejected with unknown_worker', async (fixture) => {
    const worker = await fixture.worker('w1');
    const old = worker.sessionId;
    await worker.register();
    worker.stopHeartbeats();
    worker.sessionId = old;
    await assert.rejects(worker.heartbeat(), isCodedError('unknown_worker'));
    worker.receive(old);
    await worker.until(() => worker.streamEnd !== undefined);
    assert.equal((worker.streamEnd as RemoteError).code, 'unknown_worker');
  });

  coordinatorTest(
    'a silent worker becomes suspect and is then removed, and its task is reassigned',
    async (fixture) => {
      const dying = await fixture.worker('dying', 1);
      const row = fixture.submit();
      const { lease } = await dying.assignment();
      await dying.acknowledge(lease);
      dying.disconnect();
      await fixture.until(() => fixture.coordinator.status().workers.suspect === 1);
      await fixture.until(() => fixture.coordinator.status().workers.total === 0);
      const other = await fixture.worker('other', 1);
      const next = await other.assignment();
      assert.equal(next.lease.attempt, 2);
      await other.complete(next.lease, proofs.proof, proofs.signals);
      await fixture.until(() => row.status === 'completed');
    },
    SHORT_HEARTBEAT,
  );

  coordinatorTest('a draining worker gets no new tasks until it registers again', async (fixture) => {
    const worker = fixture.client('w1');
    await worker.register();
    worker.receive();
    await worker.heartbeat([], true);
    await worker.heartbeat([], false);
    fixture.submit();
    await new Promise((resolve) => setTimeout(resolve, 150));
    assert.equal(worker.assignments.length, 0);
    await worker.join();
    await worker.assignment();
  });

  coordinatorTest(
    'an attempt that exceeds the task timeout is revoked and retried',
    async (fixture) => {
      await fixture.putVersion({ witnessMs: 0, proveMs: 1 });
      const worker = await fixture.worker('w1', 1);
      fixture.submit();
      const { lease } = await worker.assignment();
      await worker.start(lease);
      worker.held = [lease];
      await worker.until(() => worker.cancellations.length === 1);
      const second = await worker.assignment(1);
      assert.equal(second.lease.attempt, 2);
    },
    { taskTimeoutMs: 300 },
  );
});
