/** The coordinator's HTTP endpoints, worker authentication, request validation and artifact downloads. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect } from 'node:net';
import { describe, mock, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { ChannelCredentials, Client } from '@grpc/grpc-js';
import { pino } from 'pino';
import { sha256Hex } from '../../src/common/index.ts';
import type { RemoteError } from '../../src/common/rpc/index.ts';
import { COORDINATOR_METRICS } from '../../src/coordinator/index.ts';
import type { Prover } from '../../src/prover/index.ts';
import { RAFT_METRICS } from '../../src/raft/index.ts';
import { isCodedError } from '../support/coded-errors.ts';
import { FakeWorker } from './fake-worker.ts';
import { CoordinatorFixture, digestBytes } from './fixture.ts';
import { coordinatorTest, proofs } from './fixture-tests.ts';

describe("the coordinator's HTTP endpoints", () => {
  coordinatorTest('/health, /ready, / and /livez return the documented responses', async (fixture) => {
    await fixture.worker('w1', 3);
    const { status, body } = await fixture.http('/health');
    assert.equal(status, 200);
    assert.equal(body.status, 'healthy');
    assert.equal(body.coordinator_id, 'c1');
    const raft = body.raft as Record<string, unknown>;
    assert.deepEqual(
      [raft.state, raft.is_leader, raft.node_id, raft.leader_address],
      ['Leader', true, 'n1', '127.0.0.1:1'],
    );
    assert.ok(Number(raft.commit_index) >= 2 && raft.applied_index === raft.commit_index && Number(raft.term) >= 1);
    assert.deepEqual(body.workers, { total: 1, active: 1, suspect: 0, dead: 0 });
    assert.deepEqual(body.capacity, { total: 3, used: 0, available: 3 });
    assert.deepEqual(Object.keys(body.scheduler as object), ['tasks_assigned', 'assignments_failed', 'poll_cycles']);
    assert.equal((await fixture.http('/ready')).status, 200);
    assert.equal((await fixture.http('/livez')).status, 200);
    assert.equal((await fixture.http('/')).body.service, 'coordinator');
    assert.equal((await fixture.http('/nowhere')).status, 404);
  });

  coordinatorTest(
    '/health counts a dead worker, which is no longer registered',
    async (fixture) => {
      const worker = await fixture.worker('w1');
      worker.stopHeartbeats();
      await fixture.until(() => fixture.coordinator.status().workers.total === 0);
      assert.deepEqual((await fixture.http('/health')).body.workers, { total: 0, active: 0, suspect: 0, dead: 1 });
    },
    { 'coordinator.heartbeat_timeout': 500 },
  );

  coordinatorTest('/metrics exposes exactly the documented coordinator and Raft metrics', async (fixture) => {
    const worker = await fixture.worker('w1');
    const row = fixture.submit();
    const { lease } = await worker.assignment();
    await worker.complete(lease, proofs.proof, proofs.signals);
    await fixture.until(() => row.status === 'completed');
    const { text } = await fixture.http('/metrics');
    const typed = [...text.matchAll(/^# TYPE ((?:raft|coordinator)_\S+) (\S+)$/gm)].map((m) => [m[1], m[2]]);
    assert.deepEqual(
      typed.sort(),
      Object.entries({ ...RAFT_METRICS, ...COORDINATOR_METRICS })
        .map(([name, { type }]) => [name, type])
        .sort(),
    );
    assert.match(text, /^raft_state 2$/m);
    assert.match(text, /^raft_leader 1$/m);
    assert.match(text, /^coordinator_workers_active 1$/m);
    assert.match(text, /^coordinator_capacity_total 2$/m);
    assert.match(text, /^coordinator_proofs_total\{circuit="merkle-4",backend="snarkjs"\} 1$/m);
    assert.match(text, /^coordinator_tasks_total\{outcome="completed"\} 1$/m);
    assert.match(text, /^coordinator_verify_seconds_count 1$/m);
  });

  test('/metrics omits the gauges of the queue while it cannot be counted, and the leader warns once', async () => {
    const lines: string[] = [];
    const logger = pino({ level: 'warn' }, { write: (line) => void lines.push(line) });
    const fixture = await CoordinatorFixture.start(proofs, { logger });
    const gauges = async (): Promise<string[]> =>
      (await fixture.http('/metrics')).text.match(/^coordinator_(queue_depth|queue_seconds|workers_wanted)\b.*/gm) ??
      [];
    try {
      fixture.submit();
      while (!(await gauges()).includes('coordinator_queue_depth 1')) await sleep(10);
      const count = mock.method(fixture.store, 'countPending', () => Promise.reject(new Error('timeout')));
      await fixture.until(() => count.mock.callCount() >= 3);
      assert.deepEqual(await gauges(), []);
      assert.equal(lines.filter((line) => line.includes('could not count the pending tasks')).length, 1);

      let answer = (_: never[]): void => {};
      const first = new Promise<never[]>((resolve) => (answer = resolve));
      count.mock.mockImplementation(() => first);
      await fixture.restart();
      assert.deepEqual(await gauges(), [], 'a new leader has not counted yet');
      count.mock.restore();
      answer([]);
      while (!(await gauges()).includes('coordinator_queue_depth 1')) await sleep(10);
    } finally {
      await fixture.close();
    }
  });

  test('/metrics reports the length of the verification queue', async () => {
    let release = (): void => {};
    const released = new Promise<void>((resolve) => (release = resolve));
    const verifyPacked = async () => {
      await released;
      return [];
    };
    const fixture = await CoordinatorFixture.start(proofs, {
      verifier: { threads: 1, verifyPacked } as unknown as Prover,
    });
    const rows = [fixture.submit(), fixture.submit()];
    const reports: Promise<unknown>[] = [];
    for (const id of ['w1', 'w2']) {
      const worker = await fixture.worker(id, 1);
      const { lease } = await worker.assignment();
      reports.push(worker.complete(lease, proofs.proof, proofs.signals));
    }
    const waiting = async () => /^coordinator_verify_waiting (\d+)$/m.exec((await fixture.http('/metrics')).text)?.[1];
    while ((await waiting()) !== '1') await sleep(10);
    release();
    await Promise.all(reports);
    await fixture.until(() => rows.every(({ status }) => status === 'completed'));
    assert.equal(await waiting(), '0');
    await fixture.close();
  });
});

describe('worker access control', () => {
  const TOKEN = 'correct horse battery'.replaceAll(' ', '-');

  coordinatorTest(
    'the coordinator rejects calls that lack the configured worker token',
    async (fixture) => {
      for (const token of [undefined, 'wrong', `${TOKEN}x`, TOKEN.slice(1)]) {
        const client = fixture.client('w1', token);
        await assert.rejects(client.register(), isCodedError('unauthenticated'));
        await assert.rejects(client.heartbeat(), isCodedError('unauthenticated'));
        await assert.rejects(client.fetch(new Uint8Array(32)), isCodedError('unauthenticated'));
        client.receive();
        await client.until(() => client.streamEnd !== undefined);
        assert.equal((client.streamEnd as RemoteError).code, 'unauthenticated');
      }
      await fixture.client('w1', TOKEN).register();
    },
    { 'worker.token': TOKEN },
  );

  test('coordinator start-up fails if the worker token is too short', async () => {
    const fixture = new CoordinatorFixture(proofs, { 'worker.token': 'short' });
    await assert.rejects(fixture.startCoordinator(), isCodedError('config_invalid'));
  });

  coordinatorTest('the coordinator rejects calls that carry no worker key', async (fixture) => {
    await fixture.client('w1').register();
    const keyless = fixture.client('w1', undefined, null);
    const expected = { code: 'invalid_request', field: 'zkraft-worker-key' };
    const lease = { taskId: '00000000-0000-4000-8000-000000000000', workerId: 'w1', attempt: 1, epoch: 1n };
    await assert.rejects(keyless.register({ workerId: 'w2' }), expected);
    await assert.rejects(keyless.heartbeat(), expected);
    await assert.rejects(keyless.start(lease), expected);
    await assert.rejects(keyless.fetch(new Uint8Array(32)), expected);
    keyless.receive();
    await keyless.until(() => keyless.streamEnd !== undefined);
    assert.equal((keyless.streamEnd as RemoteError).field, expected.field);
  });

  coordinatorTest('the coordinator rejects a malformed request with an error that names the field', async (fixture) => {
    const client = fixture.client('w1');
    const field =
      (name: string, code = 'invalid_request') =>
      (error: unknown) => {
        assert.deepEqual([(error as RemoteError).code, (error as RemoteError).field], [code, name]);
        return true;
      };
    await assert.rejects(client.register({ workerId: 'no spaces' }), field('worker_id', 'invalid_worker_id'));
    await assert.rejects(client.register({ workerId: '' }), field('worker_id', 'invalid_worker_id'));
    await assert.rejects(client.register({ slots: 0 }), field('slots'));
    await assert.rejects(client.register({ slots: 100_000 }), field('slots'));
    await assert.rejects(client.register({ backends: [] }), field('backends'));
    await assert.rejects(client.register({ softwareVersion: '' }), field('software_version'));
    await assert.rejects(client.register({ host: 'h'.repeat(200) }), field('host'));
    const short = { circuitId: 'c', manifestDigest: new Uint8Array(31) };
    await assert.rejects(client.register({ cachedCircuits: [short] }), field('cached_circuits[0].manifest_digest'));
    const lease = { taskId: 'x', workerId: 'w1', attempt: 1, epoch: 1n };
    await assert.rejects(client.acknowledge(lease), field('lease.task_id'));
    const task = { ...lease, taskId: '00000000-0000-4000-8000-000000000000' };
    await assert.rejects(client.acknowledge({ ...task, epoch: 2n ** 63n }), field('lease.epoch'));
    await client.register();
    await assert.rejects(client.heartbeat([{ ...task, workerId: 'w2' }]), field('held_leases[0].worker_id'));
    await assert.rejects(client.heartbeat(Array.from({ length: 1_025 }, () => task)), field('held_leases'));
    await assert.rejects(client.complete(task, new Uint8Array(2 ** 21), []), isCodedError('body_too_large'));
    assert.equal((await fixture.http('/health')).status, 200);
  });

  coordinatorTest('garbage sent to the gRPC port does not affect other clients', async (fixture) => {
    const socket = connect(fixture.coordinator.grpcPort, '127.0.0.1');
    socket.on('error', () => {});
    socket.write(Buffer.alloc(65_536, 7));
    await fixture.client('w1').register();
    socket.destroy();
  });
});

describe('downloads', () => {
  coordinatorTest(
    "the coordinator serves a pinned circuit's files from the requested offset, in messages of at most 256 KiB",
    async (fixture) => {
      const worker = fixture.client('w1');
      const pinned = await proofs.artifacts.circuits.find('merkle-4');
      assert.ok(pinned !== undefined);
      const { zkey } = pinned.manifest.files;
      await assert.rejects(worker.fetch(digestBytes(zkey.digest)), isCodedError('unknown_worker'));
      await worker.register();
      const download = await worker.fetch(digestBytes(zkey.digest));
      assert.equal(sha256Hex(download.bytes), zkey.digest);
      assert.equal(download.total, BigInt(zkey.bytes));
      assert.ok(download.largest <= 256 * 1024);
      const rest = await worker.fetch(digestBytes(zkey.digest), 1_000n);
      assert.deepEqual(rest.bytes, download.bytes.subarray(1_000));
      const none = await worker.fetch(digestBytes(zkey.digest), BigInt(zkey.bytes));
      assert.deepEqual([none.bytes.length, none.total], [0, BigInt(zkey.bytes)]);
      assert.equal(sha256Hex((await worker.fetch(digestBytes(pinned.digest))).bytes), pinned.digest);
    },
  );

  coordinatorTest(
    'a download is rejected if its digest is malformed or belongs to no pinned circuit, or if its offset is out of range',
    async (fixture) => {
      const worker = fixture.client('w1');
      await worker.register();
      const secret = await proofs.artifacts.blobs.put(new TextEncoder().encode('private leaves'));
      await assert.rejects(worker.fetch(digestBytes(secret)), isCodedError('forbidden'));
      await assert.rejects(worker.fetch(new Uint8Array(5)), isCodedError('invalid_request'));
      const pinned = await proofs.artifacts.circuits.find('merkle-4');
      await assert.rejects(
        worker.fetch(digestBytes(pinned?.digest ?? ''), 10_000_000n),
        isCodedError('invalid_request'),
      );
    },
  );
});

coordinatorTest(
  'the gRPC health service reports SERVING and reflection lists the worker service',
  async (fixture) => {
    const client = new Client(`127.0.0.1:${fixture.coordinator.grpcPort}`, ChannelCredentials.createInsecure());
    const call = (path: string) =>
      new Promise<Buffer>((resolve, reject) => {
        const identity = (bytes: Buffer): Buffer => bytes;
        client.makeUnaryRequest(path, identity, identity, Buffer.alloc(0), (error, value) =>
          error === null ? resolve(value ?? Buffer.alloc(0)) : reject(error),
        );
      });
    assert.deepEqual([...(await call('/grpc.health.v1.Health/Check'))], [8, 1], 'SERVING');
    const stream = client.makeBidiStreamRequest(
      '/grpc.reflection.v1.ServerReflection/ServerReflectionInfo',
      (bytes: Buffer) => bytes,
      (bytes: Buffer) => bytes,
    );
    // A ServerReflectionRequest with field 7, list_services, set to "*".
    stream.write(Buffer.from([0x3a, 0x01, 0x2a]));
    const response = await new Promise<Buffer>((resolve, reject) => stream.once('data', resolve).once('error', reject));
    stream.cancel();
    client.close();
    assert.match(response.toString('latin1'), /zkraft\.v1\.CoordinatorService/);
  },
  { 'coordinator.grpc_reflection': true },
);

coordinatorTest(
  'without a worker CA, the worker token keeps a connection from being replaced',
  async (fixture) => {
    const { grpcPort } = fixture.coordinator;
    const worker = new FakeWorker(grpcPort, 'w1', 'a-token-of-16-chars');
    const stranger = new FakeWorker(grpcPort, 'w2', 'wrong');
    fixture.workers.push(worker, stranger);
    await worker.join(1);
    await assert.rejects(stranger.register(), { code: 'unauthenticated' });
    const idle = connect(grpcPort, '127.0.0.1').resume();
    // The port has room for this connection only if it replaces the stranger's.
    assert.ok(await Promise.race([once(idle, 'data'), once(idle, 'close').then(() => false)]));
    idle.destroy();
    await worker.heartbeat();
    assert.equal(worker.streamEnd, undefined);
  },
  { connectionsMax: 2, 'worker.token': 'a-token-of-16-chars' },
);
