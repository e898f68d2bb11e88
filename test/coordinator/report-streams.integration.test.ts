/** The SendReports stream, tested with the real worker's `Connection`. */
import assert from 'node:assert/strict';
import { Duplex } from 'node:stream';
import { describe, mock, test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { VERSION } from '../../src/common/index.ts';
import { type Lease, RemoteError, WORKER_PROTOCOL } from '../../src/common/rpc/index.ts';
import { Scheduler } from '../../src/coordinator/scheduler/index.ts';
import { createReportStreams, type ReportStreamsOptions } from '../../src/coordinator/service/report-streams.ts';
import { ReportWindows } from '../../src/coordinator/service/report-windows.ts';
import { Connection } from '../../src/worker/link/connection.ts';
import { isCodedError } from '../support/coded-errors.ts';
import { startOneWayProxy } from '../support/one-way-proxy.ts';
import { leasesOf } from './fake-worker.ts';
import type { CoordinatorFixture } from './fixture.ts';
import { coordinatorTest, proofs } from './fixture-tests.ts';

const proved = (lease: Lease, proof = proofs.proof) => ({
  lease,
  proof,
  publicSignals: proofs.signals,
  backend: 'wasm',
});

/** Reports one proof, and rejects if the leader does not accept it. */
async function complete(connection: Connection, lease: Lease): Promise<void> {
  const rejected = await connection.reportCompletion([proved(lease)]);
  if (rejected.has(0)) throw rejected.get(0);
}

/** Creates a connection. After `register` is called, `leases` collects the lease of each assignment received. */
async function connect(
  fixture: CoordinatorFixture,
  { key = 'a'.repeat(64), token = '', slots = 4, chunkMax = 0, port = fixture.coordinator.grpcPort } = {},
) {
  const connection = new Connection({
    address: `127.0.0.1:${port}`,
    workerId: 'w1',
    workerToken: token,
    workerKey: key,
    credentials: undefined,
  });
  const leases: Lease[] = [];
  const register = async (): Promise<void> => {
    const { sessionId } = await connection.register({
      workerId: 'w1',
      protocol: WORKER_PROTOCOL,
      softwareVersion: VERSION,
      slots,
      backends: [{ name: 'wasm', device: '' }],
      cachedCircuits: [],
      heldLeases: [],
      host: 'test',
      lostTerm: 0n,
      chunkMax,
      taskKinds: ['merkle'],
      memoryBytes: 2n ** 40n,
    });
    Object.assign(connection, { sessionId });
    connection.receiveTasks(({ event }) => {
      if (event?.$case === 'assignment') leases.push(...leasesOf(event.value));
    });
  };
  return { connection, leases, register };
}

/** Connects a worker, and lets it obtain a chunk of four tasks. */
async function holdChunk(fixture: CoordinatorFixture, port = fixture.coordinator.grpcPort) {
  const { connection, leases, register } = await connect(fixture, { slots: 1, chunkMax: 4, port });
  const rows = Array.from({ length: 5 }, () => fixture.submit({ groupKey: 'job' }));
  await register();
  await fixture.until(() => leases.length > 0);
  const [first] = leases as [Lease];
  await complete(connection, first);
  await fixture.until(() => leases.at(-1)?.epoch !== first.epoch);
  const chunk = leases.slice(-4) as [Lease, Lease, Lease, Lease];
  await connection.acknowledge(chunk[0]);
  const completed = () => chunk.map(({ taskId }) => rows.find(({ id }) => id === taskId)?.status === 'completed');
  return { connection, chunk, completed };
}

/** Sends a report again and again on a stream whose responses nobody reads, and returns how many were handled. */
async function countHandled(report: object, bytes = 0): Promise<number> {
  let handled = 0;
  const respond = async () => {
    handled += 1;
    return Object.assign(new Map<string, unknown>(), { willRetry: false });
  };
  const handler = { method: 'StartTask', respond };
  const serve = createReportStreams({
    reports: { acknowledgement: handler, start: handler, completion: handler, failure: handler },
    callerOf: () => ({ authContext: {}, joinedId: undefined, account: '', keyHash: '' }),
    recordError: (_, thrown) => thrown as Error,
  } satisfies ReportStreamsOptions);
  let sent = 0;
  const read = function (this: Duplex): void {
    sent += 1;
    this.push(sent > 5_000 ? null : { number: BigInt(sent), report, bytes });
  };
  const call: unknown = new Duplex({ objectMode: true, read, write: () => undefined });
  serve(call as Parameters<typeof serve>[0]);
  for (let i = 0; i < 10_000; i += 1) await turn();
  return handled;
}

describe('SendReports', () => {
  coordinatorTest(
    "an invalid or stale proof in a chunk's report completes no task, and fails no other",
    async (fixture) => {
      const { connection, chunk, completed } = await holdChunk(fixture);
      // Exchanging A and C leaves both points on the curve.
      const forged = Buffer.concat(
        [
          [192, 256],
          [64, 192],
          [0, 64],
        ].map(([from, to]) => proofs.proof.subarray(from, to)),
      );
      const rejected = await connection.reportCompletion([
        proved(chunk[0]),
        proved(chunk[1], forged),
        proved({ ...chunk[2], attempt: 2 }),
        proved(chunk[3]),
      ]);
      assert.deepEqual([...rejected].map(([position, { code }]) => `${position} ${code}`).sort(), [
        '1 proof_invalid',
        '2 stale_lease',
      ]);
      await fixture.until(() => completed()[0] === true && completed()[3] === true);
      assert.deepEqual(completed(), [true, false, false, true]);
      connection.end(new RemoteError('shutting_down', 'over'));
    },
  );

  coordinatorTest(
    "a chunk's report is rejected if it is empty, names another worker, or would hold too much memory",
    async (fixture) => {
      const { connection, chunk } = await holdChunk(fixture);
      const valid = proved(chunk[0]);
      await assert.rejects(connection.reportCompletion([]), /proofs\[0\].lease is missing/);
      await assert.rejects(connection.reportCompletion(Array(129).fill(valid)), /at most 128 entries/);
      for (const [change, message] of [
        [{ lease: { ...chunk[1], workerId: 'w2' } }, /same assignment/],
        [{ lease: chunk[0] }, /repeat a task/],
        [{ proof: new Uint8Array(70_000) }, /deserializing/],
      ] as [object, RegExp][])
        await assert.rejects(connection.reportCompletion([valid, { ...valid, lease: chunk[1], ...change }]), message);
      connection.end(new RemoteError('shutting_down', 'over'));
    },
  );

  coordinatorTest(
    'the coordinator responds to each report separately, so a stale report does not affect the others',
    async (fixture) => {
      const { connection, leases, register } = await connect(fixture);
      await register();
      const rows = [1, 2, 3].map(() => fixture.submit());
      await fixture.until(() => new Set(leases.map(({ taskId }) => taskId)).size === 3);
      const [first, second, third] = [...new Map(leases.map((lease) => [lease.taskId, lease])).values()];
      assert.ok(first && second && third);
      await connection.acknowledge(third);
      const outcomes = await Promise.allSettled([
        connection.start(first),
        complete(connection, first),
        complete(connection, { ...second, epoch: second.epoch - 1n }),
        complete(connection, second),
        connection.reportFailure({ lease: third, code: 'wrong_path', location: undefined }),
      ]);
      assert.deepEqual(
        outcomes.map((outcome) => (outcome.status === 'fulfilled' ? 'ok' : outcome.reason.code)),
        ['ok', 'ok', 'stale_lease', 'ok', 'ok'],
      );
      const statusOf = ({ taskId }: Lease) => rows.find(({ id }) => id === taskId)?.status;
      await fixture.until(() => [first, second].every((lease) => statusOf(lease) === 'completed'));
      connection.end(new RemoteError('shutting_down', 'over'));
    },
  );

  coordinatorTest(
    'a report is rejected with stale_lease if its worker key is not the one that the worker registered with',
    async (fixture) => {
      const { connection, leases, register } = await connect(fixture);
      await register();
      fixture.submit();
      await fixture.until(() => leases.length > 0);
      const impostor = (await connect(fixture, { key: 'b'.repeat(64) })).connection;
      const [lease] = leases as [Lease];
      await assert.rejects(complete(impostor, lease), isCodedError('stale_lease'));
      await complete(connection, lease);
      for (const client of [connection, impostor]) client.end(new RemoteError('shutting_down', 'over'));
    },
  );

  coordinatorTest(
    'a report with a wrong worker token is rejected, and an unanswered report fails when the worker closes its connection',
    async (fixture) => {
      const { connection } = await connect(fixture, { token: 'guessed' });
      const lease = { taskId: '00000000-0000-4000-8000-000000000000', workerId: 'w1', attempt: 1, epoch: 1n };
      await assert.rejects(connection.start(lease), isCodedError('unauthenticated'));
      const over = new RemoteError('shutting_down', 'over');
      const waiting = assert.rejects(connection.start(lease), isCodedError('shutting_down'));
      connection.end(over);
      await waiting;
    },
    { 'worker.token': 'the-token-of-the-fleet' },
  );

  coordinatorTest('a worker with credit can send a megabyte of reports in one round trip', async (fixture) => {
    const proxy = await startOneWayProxy(fixture.coordinator.grpcPort);
    const { connection, chunk } = await holdChunk(fixture, proxy.port);
    try {
      // Earning this credit would take thousands of proofs.
      const { widen } = ReportWindows.prototype;
      const credited = mock.method(
        ReportWindows.prototype,
        'widen',
        function (this: ReportWindows, ...[session, id, credit]: Parameters<typeof widen>) {
          widen.call(this, session, id, 2_000 + credit);
        },
      );
      await connection.reportCompletion([proved(chunk[0]), proved(chunk[1])]).finally(() => credited.mock.restore());
      await connection.acknowledge(chunk[2]);
      proxy.mute('server');
      const large = [proved(chunk[0], new Uint8Array(60_000)), proved(chunk[1])];
      for (let i = 0; i < 20; i++) connection.reportCompletion(large).catch(() => {});
      await fixture.until(() => proxy.bytesFromClients() > 2 ** 20);
    } finally {
      connection.end(new RemoteError('shutting_down', 'over'));
      proxy.close();
    }
  });

  coordinatorTest('a worker sends more proofs at once for as long as the leader has room for them', async (fixture) => {
    const { connection, chunk } = await holdChunk(fixture);
    connection.proofsInFlightMax = 1_000;
    await connection.reportCompletion([proved(chunk[0]), proved(chunk[1])]);
    assert.equal(connection.proofsInFlightMax, 1_002);
    const behind = mock.method(Scheduler.prototype, 'hasRoomToVerify', () => false);
    await connection.reportCompletion([proved(chunk[2])]).finally(() => behind.mock.restore());
    assert.equal(connection.proofsInFlightMax, 501);
    connection.end(new RemoteError('shutting_down', 'over'));
  });

  test('the coordinator stops reading reports from a worker that does not read the responses [mutant:worker-reports-unbounded]', async () => {
    const handled = await countHandled({ $case: 'start', value: {} });
    assert.ok(handled > 100 && handled < 400, `${handled} reports were handled`);
  });

  test('reports pause a stream by their public signals, even if those are empty', async () => {
    const proof = { lease: { taskId: 't' }, publicSignals: Array(4_096).fill(new Uint8Array()) };
    assert.equal(await countHandled({ $case: 'completion', value: { proofs: [proof] } }), 32);
  });

  test('reports pause a stream by their size', async () => {
    const proofs = ['a', 'b'].map((taskId) => ({ lease: { taskId }, publicSignals: [] }));
    assert.equal(await countHandled({ $case: 'completion', value: { proofs } }, 65_536), 64);
  });

  test('reports of chunks pause a stream by their proofs, so that about four thousand await a response', async () => {
    const completions = Array.from({ length: 30 }, (_, i) => ({ lease: { taskId: `${i}` }, publicSignals: [] }));
    const handled = completions.length * (await countHandled({ $case: 'completion', value: { proofs: completions } }));
    assert.ok(handled > 3_700 && handled <= 4_096, `${handled} proofs were handled`);
  });
});
