/** The SendReports stream, tested with the real worker's `Connection`. */
import assert from 'node:assert/strict';
import { Duplex } from 'node:stream';
import { describe, test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { VERSION } from '../../src/common/index.ts';
import { type Lease, RemoteError } from '../../src/common/rpc/index.ts';
import { createReportStreams, type ReportStreamsOptions } from '../../src/coordinator/service/report-streams.ts';
import { Connection } from '../../src/worker/connection.ts';
import { isCodedError } from '../support/coded-errors.ts';
import { leasesOf } from './fake-worker.ts';
import type { CoordinatorFixture } from './fixture.ts';
import { coordinatorTest, proofs } from './fixture-tests.ts';

const proved = (lease: Lease, proof = proofs.proof) =>
  [{ lease, proof, publicSignals: proofs.signals, backend: 'wasm' }] as const;

/** Creates a connection. After `register` is called, `leases` collects the lease of each assignment received. */
async function connect(fixture: CoordinatorFixture, { key = 'a'.repeat(64), token = '' } = {}) {
  const connection = new Connection({
    address: `127.0.0.1:${fixture.coordinator.grpcPort}`,
    workerId: 'w1',
    workerToken: token,
    workerKey: key,
    credentials: undefined,
  });
  const leases: Lease[] = [];
  const register = async (): Promise<void> => {
    const { sessionId } = await connection.register({
      workerId: 'w1',
      protocol: 1,
      softwareVersion: VERSION,
      slots: 4,
      backends: [{ name: 'wasm', device: '' }],
      cachedCircuits: [],
      heldLeases: [],
      host: 'test',
      lostTerm: 0n,
      chunkMax: 0,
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

describe('SendReports', () => {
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
        connection.reportCompletion(...proved(first)),
        connection.reportCompletion(...proved({ ...second, epoch: second.epoch - 1n })),
        connection.reportCompletion(...proved(second)),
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
      await assert.rejects(impostor.reportCompletion(...proved(lease)), isCodedError('stale_lease'));
      await connection.reportCompletion(...proved(lease));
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

  test('the coordinator stops reading reports from a worker that does not read the responses [mutant:worker-reports-unbounded]', async () => {
    let handled = 0;
    const respond = async (): Promise<{ willRetry: boolean }> => {
      handled += 1;
      return { willRetry: false };
    };
    const handler = { method: 'StartTask', respond };
    const serve = createReportStreams({
      reports: { acknowledgement: handler, start: handler, completion: handler as never, failure: handler },
      callerOf: () => ({ authContext: {}, joinedId: undefined, account: '', keyHash: '' }),
      recordError: (_, thrown) => thrown as Error,
    } satisfies ReportStreamsOptions);
    let sent = 0;
    const read = function (this: Duplex): void {
      sent += 1;
      this.push(sent > 5_000 ? null : { number: BigInt(sent), report: { $case: 'start', value: {} } });
    };
    const call: unknown = new Duplex({ objectMode: true, read, write: () => undefined });
    serve(call as Parameters<typeof serve>[0]);
    for (let i = 0; i < 10_000; i += 1) await turn();
    assert.ok(handled > 100 && handled < 400, `${handled} reports were handled`);
  });
});
