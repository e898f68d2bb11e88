/** The limits of a connection that a fast worker could reach. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { silentLogger as logger } from '../../src/common/logging/index.ts';
import { RemoteError, SendReportsRequest, type TaskProof } from '../../src/common/rpc/index.ts';
import { systemClock as clock } from '../../src/worker/clock.ts';
import { Connection, type ReportTimes } from '../../src/worker/link/connection.ts';
import type { CompletionReport } from '../../src/worker/link/report.ts';
import { Outbox } from '../../src/worker/link/report-outbox.ts';
import { startOneWayProxy } from '../support/one-way-proxy.ts';
import { assignmentFor } from '../support/worker-fixtures.ts';
import { circuit, coordinatorWithCircuit } from './support.ts';

test('after a chunk of quick proofs, megabytes of assignments need no round trip, also after a download', async (t) => {
  const leader = await coordinatorWithCircuit();
  const proxy = await startOneWayProxy(Number(leader.address.split(':')[1]));
  const access = { workerToken: undefined, workerKey: 'a'.repeat(64), credentials: undefined };
  const connection = new Connection({ address: `127.0.0.1:${proxy.port}`, workerId: 'w1', ...access });
  t.after(() => {
    connection.end(new RemoteError('shutting_down', 'over'));
    proxy.close();
  });
  let received = 0;
  connection.receiveTasks(() => (received += 1));
  await leader.until(() => leader.streams === 1, 'the task stream is open');
  const assignment = assignmentFor('w1', circuit);
  const items = Array(128).fill({ ...assignment.items[0], input: new Uint8Array(1_024) });
  const receive = async (chunks: number): Promise<void> => {
    received = 0;
    for (let i = 0; i < chunks; i++) leader.assign({ ...assignment, items });
    await leader.until(() => received === chunks, 'the assignments have arrived', 10_000);
  };
  await receive(10);
  for (const [digest, blob] of circuit.blobs) {
    let bytes = 0;
    for await (const { chunk } of connection.fetchArtifact(digest, 0)) bytes += chunk.length;
    assert.equal(bytes, blob.length);
  }
  await receive(1);
  await connection.listCircuits();
  proxy.mute('client');
  await receive(15);
});

test('the proofs of a chunk share one message, and are divided again for the limit of an earlier leader', async () => {
  const sent: { proofs: number; bytes: number; tasksAhead: number | undefined }[] = [];
  const leaderThat = (takesChunks: boolean) => ({
    takesChunks,
    async reportCompletion(proofs: TaskProof[], times: ReportTimes) {
      const report = { $case: 'completion', value: { proofs, ...times } } as const;
      const bytes = SendReportsRequest.encode({ number: 1n, report }).finish().length;
      sent.push({ proofs: proofs.length, bytes, tasksAhead: times.tasksAhead });
      if (takesChunks) throw new RemoteError('not_leader', 'deposed');
      return new Map();
    },
  });
  const outbox = new Outbox({
    connected: async () => leaderThat(sent.length === 0) as unknown as Connection,
    tasksAhead: () => 0,
    backoff: { initialMs: 1, capMs: 1 },
    random: () => 0,
    onSettled() {},
    clock,
    logger,
  });
  const { lease } = assignmentFor('w1', circuit);
  const timings = { queue: 0, download: 0, load: 0, witness: 0, proof: 0, verification: 0 };
  const proved = { proof: new Uint8Array(256), publicSignals: Array(2).fill(new Uint8Array(32)), backend: 'wasm' };
  for (let attempt = 1; attempt <= 128; attempt++) {
    const report = { kind: 'completion', lease: { ...lease, attempt }, timings, othersWaitedMs: 0, ...proved };
    outbox.add(report as CompletionReport);
  }
  outbox.flush(lease);
  await outbox.drained(new AbortController().signal);
  assert.deepEqual(
    sent.map(({ proofs, tasksAhead }) => `${proofs} + ${tasksAhead}`),
    ['128 + 0', '38 + 90', '38 + 52', '38 + 14', '14 + 0'],
  );
  assert.ok(sent.every(({ bytes }, i) => bytes <= (i === 0 ? 65_536 : 16_384)));
});
