/** A single coordinator under faults: restarts, database outages and restores, and verifier and log failures. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import pino from 'pino';
import { ZkraftError } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import type { RemoteError } from '../../src/common/rpc/index.ts';
import { startCoordinator } from '../../src/coordinator/index.ts';
import type { Prover } from '../../src/prover/index.ts';
import type { ReplicatedLog } from '../../src/raft/index.ts';
import { isPermanentRejection } from '../../src/worker/link/connection.ts';
import { eventually } from '../raft/node/cluster-fixture.ts';
import { isCodedError } from '../support/coded-errors.ts';
import { diskLog } from '../support/single-node-log.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { CoordinatorFixture, SHORT_HEARTBEAT } from './fixture.ts';
import { coordinatorTest, proofs } from './fixture-tests.ts';

describe('restarts', () => {
  coordinatorTest(
    'a restarted coordinator writes the results that had not reached the database before the shutdown',
    async (fixture) => {
      const worker = await fixture.worker('w1');
      const row = fixture.submit();
      const { lease } = await worker.assignment();
      fixture.store.unavailable = true;
      await worker.complete(lease, proofs.proof, proofs.signals);
      await fixture.coordinator.close();
      assert.notEqual(row.status, 'completed');
      await fixture.startCoordinator();
      assert.equal(fixture.coordinator.status().outbox, 1);
      fixture.store.unavailable = false;
      await fixture.until(() => row.status === 'completed');
      await fixture.until(() => fixture.coordinator.status().outbox === 0);
      assert.deepEqual(Buffer.from(row.proof ?? []), Buffer.from(proofs.proof));
    },
  );

  coordinatorTest(
    'after a coordinator restart, a worker keeps the leases listed in its registration, and its other started tasks are retried',
    async (fixture) => {
      const worker = await fixture.worker('w1', 2);
      const rows = [fixture.submit(), fixture.submit()];
      const [first, second] = [await worker.assignment(0), await worker.assignment(1)];
      await worker.acknowledge(first.lease);
      await worker.start(second.lease);
      worker.stopHeartbeats();
      await fixture.restart();
      const reconnected = fixture.client('w1');
      await reconnected.register({ heldLeases: [first.lease] });
      await reconnected.complete(first.lease, proofs.proof, proofs.signals);
      await assert.rejects(
        reconnected.complete(second.lease, proofs.proof, proofs.signals),
        isCodedError('stale_lease'),
      );
      reconnected.receive();
      const again = await reconnected.assignment();
      assert.deepEqual([again.lease.taskId, again.lease.attempt], [second.lease.taskId, 2]);
      await reconnected.complete(again.lease, proofs.proof, proofs.signals);
      await fixture.until(() => rows.every((row) => row.status === 'completed'));
    },
  );

  coordinatorTest(
    "after a restart, an unacknowledged assignment is resent to the worker's existing session",
    async (fixture) => {
      const worker = await fixture.worker('w1', 1);
      const row = fixture.submit();
      const { lease } = await worker.assignment();
      worker.stopHeartbeats();
      await fixture.restart();
      const reconnected = fixture.client('w1');
      reconnected.sessionId = worker.sessionId;
      reconnected.receive();
      const again = await reconnected.assignment();
      assert.deepEqual(again.lease, lease);
      await reconnected.complete(lease, proofs.proof, proofs.signals);
      await fixture.until(() => row.status === 'completed');
    },
  );

  coordinatorTest(
    'no worker or lease expires when the coordinator itself is paused for longer than the heartbeat timeout',
    async (fixture) => {
      const worker = await fixture.worker('w1', 1);
      const row = fixture.submit();
      const { lease } = await worker.assignment();
      await worker.acknowledge(lease);
      worker.held = [lease];
      // Block timers and I/O, as if the process had been suspended.
      Atomics.wait(
        new Int32Array(new SharedArrayBuffer(4)),
        0,
        0,
        SHORT_HEARTBEAT['coordinator.heartbeat_timeout'] + 400,
      );
      await worker.complete(lease, proofs.proof, proofs.signals);
      await fixture.until(() => row.status === 'completed');
      assert.equal(row.attempt, 1);
      assert.equal(fixture.coordinator.status().workers.total, 1);
    },
    SHORT_HEARTBEAT,
  );

  coordinatorTest(
    'closing the coordinator ends its task streams with shutting_down, and closing it again succeeds',
    async (fixture) => {
      const worker = await fixture.worker('w1');
      fixture.submit();
      await worker.assignment();
      await fixture.coordinator.close();
      await worker.until(() => worker.streamEnd !== undefined);
      assert.equal((worker.streamEnd as RemoteError).code, 'shutting_down');
      await fixture.coordinator.close();
    },
  );
});

describe('database faults', () => {
  coordinatorTest(
    "a timeout while reading a task's input does not use up an attempt",
    async (fixture) => {
      fixture.store.slowInputs = true;
      const worker = await fixture.worker('w1', 1);
      const row = fixture.submit();
      await fixture.until(() => row.status === 'assigned');
      // An unacknowledged lease normally expires after three delivery timeouts. Wait longer than that.
      await sleep(2_500);
      fixture.store.slowInputs = false;
      const { lease } = await worker.assignment();
      await worker.acknowledge(lease);
      await worker.complete(lease, proofs.proof, proofs.signals);
      await fixture.until(() => row.status === 'completed');
      assert.equal(row.attempt, 1);
    },
    { deliveryTimeoutMs: 700 },
  );

  coordinatorTest(
    'a database outage loses no results and is reported by /health, /ready and the metrics',
    async (fixture) => {
      const ready = async () => /^coordinator_database_ready (\d+)$/m.exec((await fixture.http('/metrics')).text)?.[1];
      const worker = await fixture.worker('w1', 4);
      const rows = [fixture.submit(), fixture.submit()];
      const [first, second] = [await worker.assignment(0), await worker.assignment(1)];
      await worker.acknowledge(first.lease);
      await worker.acknowledge(second.lease);
      worker.held = [first.lease, second.lease];
      fixture.store.unavailable = true;
      await worker.complete(first.lease, proofs.proof, proofs.signals);
      await eventually(async () => (await ready()) === '0' && (await fixture.http('/health')).status !== 200);
      const health = await fixture.http('/health');
      assert.equal(health.status, 503);
      assert.match(health.text, /database_unavailable/);
      assert.equal((await fixture.http('/ready')).status, 503);
      assert.equal((await fixture.http('/livez')).status, 200);
      fixture.store.unavailable = false;
      await worker.complete(second.lease, proofs.proof, proofs.signals);
      await fixture.until(() => rows.every((row) => row.status === 'completed'));
      await fixture.until(() => fixture.coordinator.status().outbox === 0);
      await eventually(async () => (await ready()) === '1' && (await fixture.http('/health')).status === 200);
    },
  );

  coordinatorTest(
    'a coordinator starts during a database outage and leases tasks once the database is reachable',
    async (fixture) => {
      await fixture.coordinator.close();
      fixture.store.unavailable = true;
      await fixture.startCoordinator();
      const worker = await fixture.worker('w1');
      fixture.submit();
      await new Promise((resolve) => setTimeout(resolve, 200));
      assert.equal(worker.assignments.length, 0);
      fixture.store.unavailable = false;
      await worker.assignment();
    },
  );

  coordinatorTest('a result is written exactly once when the response to a database write is lost', async (fixture) => {
    const worker = await fixture.worker('w1');
    fixture.store.loseResponse = true;
    const row = fixture.submit();
    const { lease } = await worker.assignment();
    await worker.complete(lease, proofs.proof, proofs.signals);
    await fixture.until(() => row.status === 'completed');
    assert.equal(row.history.filter((status) => status === 'completed').length, 1);
    await fixture.until(() => fixture.coordinator.status().outbox === 0);
  });

  coordinatorTest(
    'a leader with a full outbox grants no new leases until it has written the outbox to the database',
    async (fixture) => {
      const worker = await fixture.worker('w1', 4);
      const first = fixture.submit();
      const { lease } = await worker.assignment();
      fixture.store.readOnly = true;
      await worker.complete(lease, proofs.proof, proofs.signals);
      assert.equal(fixture.coordinator.status().outbox, 1);
      fixture.submit();
      await new Promise((resolve) => setTimeout(resolve, 200));
      assert.equal(worker.assignments.length, 1);
      fixture.store.readOnly = false;
      await fixture.until(() => first.status === 'completed');
      await worker.assignment(1);
    },
    { outboxMax: 1 },
  );

  coordinatorTest(
    'the leader claims the database again after each failed write',
    async (fixture) => {
      const worker = await fixture.worker('w1', 2);
      const row = fixture.submit();
      const { lease } = await worker.assignment();
      await fixture.until(() => row.status === 'assigned');
      const claims = fixture.store.claims;
      fixture.store.readOnly = true;
      await worker.complete(lease, proofs.proof, proofs.signals);
      await fixture.until(() => fixture.store.claims >= claims + 2);
      fixture.store.readOnly = false;
      await fixture.until(() => row.status === 'completed');
    },
    { 'coordinator.cleanup_interval': 60_000 },
  );

  coordinatorTest(
    'after a database restore, the leader writes its live leases again and expires those that exist only in the database',
    async (fixture) => {
      const worker = await fixture.worker('w1', 3);
      const [held, lost] = [fixture.submit(), fixture.submit()];
      const first = await worker.assignment(0);
      await worker.assignment(1);
      const kept = first.lease.taskId === held.id ? held : lost;
      worker.held = [first.lease];
      await worker.acknowledge(first.lease);
      await fixture.until(() => fixture.coordinator.status().outbox === 0);
      await fixture.coordinator.close();
      assert.ok(fixture.store.cluster !== undefined);
      // Simulate restoring a backup taken before the leases were granted, and add an orphaned row, whose lease this
      // Raft log never granted.
      fixture.store.cluster = { ...fixture.store.cluster, cursor: 1 };
      Object.assign(kept, { status: 'pending', fenceIndex: 0, leaseEpoch: null, workerId: null, attempt: 0 });
      const orphan = fixture.submit({ status: 'in_progress', leaseEpoch: 3, workerId: 'w0', attempt: 2 });
      await fixture.startCoordinator();
      await fixture.until(() => kept.status === 'assigned');
      assert.equal(kept.leaseEpoch, Number(first.lease.epoch));
      await fixture.until(() => orphan.history.includes('pending'));
      assert.equal(orphan.attempt, 2);
      const reconnected = await fixture.worker('w2', 3);
      await reconnected.until(() =>
        reconnected.assignments.some((a) => a.lease?.taskId === orphan.id && a.lease.attempt === 3),
      );
    },
  );

  test('coordinator start-up fails with foreign_cluster and writes nothing if the database belongs to another cluster', async () => {
    const fixture = new CoordinatorFixture(proofs, {});
    fixture.store.cluster = { clusterId: 'other-cluster', generation: 1, cursor: 5 };
    const fatal: string[] = [];
    const logger = pino({ level: 'fatal' }, { write: (line) => void fatal.push(line) });
    await assert.rejects(fixture.startCoordinator({ logger }), isCodedError('foreign_cluster'));
    assert.deepEqual(fatal, [], 'only the command logs the error with which it exits');
    assert.deepEqual(fixture.store.cluster, { clusterId: 'other-cluster', generation: 1, cursor: 5 });
    fixture.store.cluster = undefined;
    await fixture.startCoordinator();
    await fixture.close();
  });

  test('coordinator start-up fails with log_corrupt if the database is ahead of the Raft log', async () => {
    const fixture = await CoordinatorFixture.start(proofs);
    await fixture.coordinator.close();
    assert.ok(fixture.store.cluster !== undefined);
    fixture.store.cluster = { ...fixture.store.cluster, cursor: 9_999 };
    await assert.rejects(fixture.startCoordinator(), (error: unknown) => {
      assert.ok(isCodedError('log_corrupt')(error));
      assert.match((error as Error).message, /older copy.*same backup/s);
      return true;
    });
  });
});

describe('verifier faults', () => {
  test('a verifier failure is retryable, so the worker can resubmit the same proof', async (t) => {
    let isAble = false;
    const verifyPacked: Prover['verifyPacked'] = async (...claims) => {
      if (isAble) return await proofs.verifier.verifyPacked(...claims);
      throw new ZkraftError('prover_aborted', 'injected failure');
    };
    const fixture = await CoordinatorFixture.start(proofs, {
      verifier: { threads: 1, verifyPacked } as unknown as Prover,
    });
    t.after(() => fixture.close());
    const worker = await fixture.worker('w1', 1);
    const row = fixture.submit();
    const { lease } = await worker.assignment();
    worker.held = [lease];
    await sleep(300);
    await assert.rejects(worker.complete(lease, proofs.proof, proofs.signals), (error: unknown) => {
      assert.ok(isCodedError('prover_aborted')(error));
      return !isPermanentRejection(error);
    });
    isAble = true;
    await worker.complete(lease, proofs.proof, proofs.signals);
    await fixture.until(() => row.status === 'completed');
    assert.equal(row.attempt, 1);
    assert.ok((row.provingMs ?? 0) >= 290, `the time until the first report is missing from ${row.provingMs} ms`);
  });
});

describe('Raft log faults', () => {
  test('a failed write to the Raft log stops the node, makes /health return 503 and triggers onFatal', async () => {
    const fatal: ZkraftError[] = [];
    const fixture = await CoordinatorFixture.start(proofs, { onFatal: (error) => fatal.push(error) });
    const worker = await fixture.worker('w1');
    fixture.log.fixture.disk.failNext(new Error('EIO'));
    await assert.rejects(worker.register(), isCodedError('outcome_unknown'));
    await fixture.until(() => fatal.length === 1);
    await assert.rejects(worker.heartbeat(), isCodedError('not_leader'));
    const health = await fixture.http('/health');
    assert.equal(health.status, 503);
    assert.match(health.text, /no_leader/);
    assert.deepEqual((health.body.raft as Record<string, unknown>).state, 'Shutdown');
    await fixture.close();
  });

  coordinatorTest(
    'leases and workers do not expire while the log disk is full',
    async (fixture) => {
      await fixture.putVersion({ witnessMs: 0, proveMs: 1 });
      const worker = await fixture.worker('w1', 1);
      const row = fixture.submit();
      const { lease } = await worker.assignment();
      await worker.start(lease);
      fixture.log.isFull = true;
      await assert.rejects(worker.complete(lease, proofs.proof, proofs.signals), isCodedError('disk_full'));
      worker.disconnect();
      // Wait longer than both the heartbeat timeout and the task timeout.
      await sleep(3_500);
      fixture.log.isFull = false;
      await sleep(200);
      const reconnected = fixture.client('w1');
      assert.deepEqual((await reconnected.register({ heldLeases: [lease] })).keep, [lease]);
      await reconnected.complete(lease, proofs.proof, proofs.signals);
      await fixture.until(() => row.status === 'completed');
      assert.equal(row.attempt, 1);
    },
    { 'coordinator.heartbeat_timeout': 3_000, taskTimeoutMs: 3_000 },
  );

  test('a second coordinator cannot use the data directory or ports of a running coordinator, and the Raft term increases after a restart', async () => {
    const dir = temporaryDirectory('coordinator');
    const fixture = new CoordinatorFixture(proofs, {});
    const options = {
      'coordinator.id': 'c1',
      store: fixture.store,
      artifacts: proofs.artifacts,
      verifier: proofs.verifier,
      'coordinator.grpc_port': 0,
      'coordinator.http_port': 0,
      logger: silentLogger,
      openLog: diskLog(dir),
    };
    const first = await startCoordinator(options);
    await assert.rejects(startCoordinator(options), isCodedError('already_running'));
    await assert.rejects(
      startCoordinator({ ...options, 'coordinator.grpc_port': first.grpcPort }),
      isCodedError('port_in_use'),
    );
    await assert.rejects(
      startCoordinator({ ...options, 'coordinator.http_port': first.httpPort }),
      isCodedError('port_in_use'),
    );
    assert.equal(first.status().raft.leaderAddress, `127.0.0.1:${first.grpcPort}`);
    const { term } = first.status().raft;
    await first.close();
    const second = await startCoordinator({ ...options, openLog: diskLog(dir, { bootstrap: false }) });
    assert.ok(second.status().raft.term > term);
    await second.close();
  });

  test('a follower redirects workers with not_leader and reports the leader at /health', async () => {
    const follower: ReplicatedLog<never> = {
      start: async () => {},
      propose: () => Promise.reject(new Error('never')),
      readIndex: () => Promise.reject(new Error('never')),
      status: () => ({
        state: 'Follower',
        nodeId: 'n1',
        clusterId: 'c',
        predecessors: [],
        leaderId: 'n2',
        leaderAddress: '10.0.0.2:9090',
        term: 3,
        commitIndex: 9,
        appliedIndex: 9,
        snapshotIndex: 0,
        peers: 3,
      }),
      briefStatus: () => ({ state: 'Follower', term: 3 }),
      onStateChange: () => () => {},
      peers: async () => [],
      handOver: async () => {},
      close: async () => {},
    };
    const fixture = new CoordinatorFixture(proofs, {});
    await fixture.startCoordinator({ openLog: async () => follower });
    await assert.rejects(fixture.client('w1').register(), (error: unknown) => {
      assert.ok(isCodedError('not_leader')(error));
      const { leaderId, leaderGrpcAddress } = error as RemoteError;
      assert.deepEqual([leaderId, leaderGrpcAddress], ['n2', '10.0.0.2:9090']);
      return true;
    });
    const health = await fixture.http('/health');
    assert.equal(health.status, 200);
    assert.deepEqual((health.body.raft as Record<string, unknown>).leader_address, '10.0.0.2:9090');
    await fixture.close();
  });
});
