/** Unit tests of the gRPC layer: time limits, download backpressure, certificate names, report decoding and error encoding. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { Socket } from 'node:net';
import { Writable } from 'node:stream';
import { describe, it, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Metadata, status } from '@grpc/grpc-js';
import { ERROR_TABLE, type ErrorCode, ZkraftError } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import {
  Connections,
  ERROR_DETAIL_KEY,
  fromServiceError,
  RemoteError,
  SendReportsRequest,
  type TaskProof,
  toServiceError,
  UNAUTHENTICATED_MAX,
  UNAUTHENTICATED_MS,
  WORKER_KEY_HEADER,
} from '../../src/common/rpc/index.ts';
import { createMetrics } from '../../src/coordinator/metrics.ts';
import { type ArtifactCall, ArtifactSender } from '../../src/coordinator/service/artifact-sender.ts';
import { requireCertificateName } from '../../src/coordinator/service/auth.ts';
import { CallLimits } from '../../src/coordinator/service/call-limits.ts';
import { WorkerServiceDefinition } from '../../src/coordinator/service/report-streams.ts';
import {
  createWorkerService,
  WATCH_MS_MAX,
  type WorkerServiceOptions,
} from '../../src/coordinator/service/worker-service.ts';
import { createState } from '../../src/coordinator/state/index.ts';
import type { ArtifactStore } from '../../src/prover/artifacts/types.ts';
import { isCodedError } from '../support/coded-errors.ts';

const CHUNK = 256 * 1024;
const CHUNKS = 10;

/** A fake download call that consumes one message for each call to `take`. */
class Reader extends Writable {
  readonly request = { workerId: 'w1', digest: new Uint8Array(32), offset: 0n };
  cancelled = false;
  #take: (() => void) | undefined;
  taken = 0;

  constructor() {
    super({ objectMode: true });
  }

  override _write(_message: unknown, _encoding: string, done: () => void): void {
    this.#take = done;
  }

  hangUp(): void {
    this.cancelled = true;
    this.emit('cancelled');
  }

  take(): void {
    const take = this.#take;
    this.#take = undefined;
    if (take === undefined) return;
    this.taken += 1;
    take();
  }
}

describe('ArtifactSender', () => {
  it('ArtifactSender buffers only one chunk per stalled download, and counts stalled downloads towards the download limit [mutant:worker-downloads-unbounded]', async () => {
    const blobs = {
      size: async () => CHUNKS * CHUNK,
      read: async function* () {
        for (let i = 0; i < CHUNKS; i += 1) yield new Uint8Array(CHUNK);
      },
    };
    const circuits = { list: async () => [{ digest: '00'.repeat(32) }] };
    const sender = new ArtifactSender({ blobs, circuits } as unknown as ArtifactStore);
    const readers = Array.from({ length: 8 }, () => new Reader());
    const sending = readers.map((reader) => sender.send(reader as unknown as ArtifactCall, createState()));
    await sleep(20);
    for (const reader of readers) assert.equal(reader.writableLength, 1);
    await assert.rejects(sender.send(new Reader() as unknown as ArtifactCall, createState()), { code: 'overloaded' });
    const [first] = readers as [Reader];
    while (first.taken < CHUNKS) {
      first.take();
      await sleep(1);
    }
    await sending[0];
    assert.ok(first.writableFinished || first.writableEnded);
    const next = new Reader();
    void sender.send(next as unknown as ArtifactCall, createState());
    await sleep(20);
    assert.equal(next.writableLength, 1, 'the finished download freed its slot');
    for (const reader of [...readers, next]) reader.hangUp();
    await Promise.all(sending);
  });

  it("one owner's tasks take at most half of the downloads [mutant:downloads-unshared]", async () => {
    const owners = new Set<string>();
    const read = (_digest: string, _offset: number, owner: string) => {
      owners.add(owner);
      return [new Uint8Array(CHUNK)];
    };
    const blobs = { size: async () => CHUNK, read };
    const sender = new ArtifactSender({ blobs } as unknown as ArtifactStore);
    const state = createState();
    const readers: Reader[] = [];
    const download = (owner: string): Promise<string> => {
      const reader = new Reader();
      const workerId = `w${readers.push(reader)}`;
      Object.assign(reader.request, { workerId });
      state.leases.set(workerId, new Map([[1, new Set([workerId])]]));
      state.tasks.set(workerId, { phase: 'assigned', spec: { owner, circuitDigest: '00'.repeat(32) } } as never);
      return sender.send(reader as unknown as ArtifactCall, state).then(
        () => 'sent',
        ({ code }) => code,
      );
    };
    const outcomes = Promise.all([...new Array(33).fill('eve'), 'bob'].map(download));
    await sleep(20);
    for (const reader of readers) reader.hangUp();
    assert.deepEqual((await outcomes).slice(31), ['sent', 'overloaded', 'sent']);
    assert.deepEqual(owners, new Set(['eve', 'bob']));
  });

  it("an owner's preloads take few of the downloads, and none of those for its tasks", async () => {
    const blobs = { size: async () => CHUNK, read: () => [new Uint8Array(CHUNK)] };
    const sender = new ArtifactSender({ blobs, circuits: { list: async () => [] } } as unknown as ArtifactStore);
    const version = { owner: 'eve', digest: '00'.repeat(32) };
    const state = createState();
    const readers = Array.from({ length: 9 + 32 }, () => new Reader());
    const outcomes = readers.map((reader, i) => {
      const workerId = `w${i}`;
      Object.assign(reader.request, { workerId });
      if (i >= 9) state.leases.set(workerId, new Map([[1, new Set([workerId])]]));
      state.tasks.set(workerId, { phase: 'assigned', spec: { owner: 'eve', circuitDigest: version.digest } } as never);
      return sender.send(reader as unknown as ArtifactCall, state, [version]).catch(({ code }) => [i, code]);
    });
    await sleep(20);
    for (const reader of readers) reader.hangUp();
    assert.deepEqual((await Promise.all(outcomes)).filter(Boolean), [[8, 'overloaded']]);
  });
});

const certificateWith = (CN?: string | string[]) => ({
  sslPeerCertificate: { subject: CN === undefined ? {} : { CN } },
});
const forbidden = (certificate: ReturnType<typeof certificateWith>, id: string) =>
  assert.throws(() => requireCertificateName(certificate, id), isCodedError('forbidden'), id);

describe('client certificate name check', () => {
  it("a worker ID is accepted if it is the certificate's normalised common name, optionally followed by a hyphen and a suffix", () => {
    requireCertificateName(certificateWith('gpu 7'), 'gpu-7');
    requireCertificateName(certificateWith('gpu 7'), 'gpu-7-a1');
    for (const id of ['gpu', 'gpu-71', 'gpu 7', 'x-gpu-7', '']) forbidden(certificateWith('gpu 7'), id);
  });

  it('requireCertificateName rejects a certificate that does not have exactly one common name', () => {
    for (const id of ['w', '-w', '']) {
      forbidden(certificateWith(), id);
      forbidden(certificateWith(''), id);
      forbidden(certificateWith(['w', 'v']), id);
    }
  });

  it("a certificate that has another role than a worker's is rejected", () => {
    const check = (OU: string | string[]) =>
      requireCertificateName({ sslPeerCertificate: { subject: { CN: 'w', OU } } }, 'w');
    for (const unit of ['zkraft-worker', 'proving team']) check(unit);
    for (const unit of ['zkraft-server', 'zkraft-operator', ['team', 'zkraft-coordinator']])
      assert.throws(() => check(unit), { code: 'forbidden', message: /--role worker/ });
  });

  it('requireCertificateName accepts any worker ID on a connection without a client certificate', () => {
    requireCertificateName({}, 'any-worker');
  });
});

const reportWith = (backend: string): TaskProof => ({
  lease: undefined,
  proof: new Uint8Array(256).fill(1),
  publicSignals: [new Uint8Array(32).fill(2)],
  backend,
});

describe('report decoding', () => {
  it('the report decoder accepts the largest valid proof, and refuses large messages of empty fields', () => {
    const decode = (report: SendReportsRequest['report']) =>
      WorkerServiceDefinition.sendReports.requestDeserialize(
        Buffer.from(SendReportsRequest.encode({ number: 7n, report }).finish()),
      );
    const decodeSignals = (count: number, bytes: number) => {
      const publicSignals = Array(count).fill(new Uint8Array(bytes));
      return decode({ $case: 'completion', value: { proofs: [{ ...reportWith('wasm'), publicSignals }] } });
    };
    assert.equal(decodeSignals(4_096, 32).number, 7n);
    assert.throws(() => decodeSignals(10_000, 0), /more than 4096 public signals/);
    assert.throws(() => decodeSignals(80_000, 0), /exceeds 155648 bytes/);
    const location = { callers: Array(10_000).fill({ template: '', line: 0 }) };
    assert.throws(() => decode({ $case: 'failure', value: { lease: undefined, code: '', location } }), /one proof/);
  });

  it('the report decoder copies the proof and public signals out of a large message, so that the message buffer can be freed', () => {
    const large = reportWith('x'.repeat(100_000));
    const bytes = SendReportsRequest.encode({
      number: 7n,
      report: { $case: 'completion', value: { proofs: [large] } },
    }).finish();
    const { report } = WorkerServiceDefinition.sendReports.requestDeserialize(Buffer.from(bytes));
    assert.equal(report?.$case, 'completion');
    const [decoded] = report.value.proofs as [TaskProof];
    assert.deepEqual(
      [decoded.proof, ...decoded.publicSignals].map(({ buffer }) => buffer.byteLength),
      [256, 32],
    );
    assert.deepEqual(decoded, { ...large, backend: 'other' });
  });
});

test('every error code survives a gRPC round trip with its status, field and message', () => {
  for (const [code, row] of Object.entries(ERROR_TABLE)) {
    const sent = toServiceError(new ZkraftError(code as ErrorCode, `about ${code}`, { field: 'slots' }));
    assert.equal(sent.code, status[row.grpc]);
    const got = fromServiceError(sent);
    assert.deepEqual(
      [got.code, got.message, got.field, got.retryable],
      [code, `about ${code}`, 'slots', row.retryable],
    );
  }
});

test("a not_leader error carries the leader's ID and address over gRPC", () => {
  const error = new RemoteError('not_leader', 'not here', { leaderId: 'n2', leaderGrpcAddress: '10.0.0.2:9090' });
  const got = fromServiceError(toServiceError(error));
  assert.deepEqual([got.leaderId, got.leaderGrpcAddress], ['n2', '10.0.0.2:9090']);
});

test('the message of an unexpected exception is not sent to the gRPC client', () => {
  const sent = toServiceError(new TypeError('password is hunter2'));
  assert.equal(sent.code, status.INTERNAL);
  assert.ok(!JSON.stringify([sent.message, sent.details, fromServiceError(sent).message]).includes('hunter2'));
});

test('a long error message is truncated to fit in the trailing metadata', () => {
  const sent = toServiceError(new ZkraftError('internal', 'x'.repeat(100_000)));
  const detail = sent.metadata.get(ERROR_DETAIL_KEY)[0];
  assert.ok(detail instanceof Uint8Array && detail.length < 2_000);
});

test('fromServiceError maps a gRPC status without error details to a zkraft error code, such as UNAVAILABLE to coordinator_unavailable', () => {
  const of = (code: number, details = 'x') =>
    fromServiceError(Object.assign(new Error(details), { code, details, metadata: new Metadata() })).code;
  assert.equal(of(status.UNAVAILABLE), 'coordinator_unavailable');
  assert.equal(of(status.DEADLINE_EXCEEDED), 'request_timeout');
  assert.equal(of(status.RESOURCE_EXHAUSTED, 'Received message larger than max (5 vs 4)'), 'body_too_large');
  assert.equal(of(status.RESOURCE_EXHAUSTED), 'overloaded');
  assert.equal(of(status.UNKNOWN), 'internal');
  assert.equal(fromServiceError(undefined).code, 'internal');
});

test('a malformed gRPC error detail is decoded as an internal error', () => {
  const metadata = new Metadata();
  metadata.set(ERROR_DETAIL_KEY, Buffer.from([0xff, 0xff, 0xff]));
  const broken = Object.assign(new Error('x'), { code: status.ABORTED, details: 'x', metadata });
  assert.equal(fromServiceError(broken).code, 'internal');
});

describe('limits on calls and connections', () => {
  const socketFrom = (value: number): Socket => Object.defineProperty(new Socket(), 'remotePort', { value });

  it('a WatchLeader call without a deadline ends with request_timeout', async (t) => {
    t.mock.timers.enable({ apis: ['setTimeout'] });
    const options: Partial<WorkerServiceOptions> = {
      nextLeader: (_clusterId, _term, signal) => once(signal, 'abort').then(() => undefined),
      joinedIdOf: () => 'w1',
      metrics: createMetrics(),
      limits: new CallLimits(
        () => undefined,
        () => 0,
      ),
      logger: silentLogger,
    };
    const metadata = Metadata.fromHttp2Headers({ [WORKER_KEY_HEADER]: 'a'.repeat(64) });
    const call = { request: { clusterId: 'c', term: 1n }, metadata, getAuthContext: () => ({}), once() {} };
    const codes: string[] = [];
    createWorkerService(options as WorkerServiceOptions).watchLeader(call as never, (error) => {
      codes.push(fromServiceError(error).code);
    });
    t.mock.timers.tick(WATCH_MS_MAX);
    await new Promise(setImmediate);
    assert.deepEqual(codes, ['request_timeout']);
  });

  it('a connection is closed after its lifetime, unless it has authenticated', (t) => {
    t.mock.timers.enable({ apis: ['setTimeout'] });
    const connections = new Connections(Number.POSITIVE_INFINITY, silentLogger);
    const sockets = [1, 2].map(socketFrom);
    for (const socket of sockets) connections.add(socket);
    connections.authenticated({ remotePort: 2 }, 'w1', 1);
    const closedAfter = (ms: number): boolean[] => {
      t.mock.timers.tick(ms);
      return sockets.map(({ destroyed }) => destroyed);
    };
    assert.deepEqual(closedAfter(UNAUTHENTICATED_MS - 1), [false, false]);
    assert.deepEqual(closedAfter(1), [true, false]);
  });

  /** Adds a connection from each address, authenticates those from `known`, and returns the positions of the closed ones. */
  function closedOf(total: number, addresses: readonly string[], known?: string): number[] {
    const connections = new Connections(total, silentLogger);
    const sockets = addresses.map((value, i) => Object.defineProperty(socketFrom(i), 'remoteAddress', { value }));
    for (const socket of sockets) {
      connections.add(socket);
      if (socket.remoteAddress === known) connections.authenticated(socket);
    }
    const closed = sockets.flatMap(({ destroyed }, i) => (destroyed ? [i] : []));
    connections.closeUnauthenticated();
    return closed;
  }
  const [A, B] = ['192.0.2.1', '192.0.2.2'];

  it('an unauthenticated connection beyond the limit closes only the oldest one', () => {
    assert.deepEqual(closedOf(Number.POSITIVE_INFINITY, Array(UNAUTHENTICATED_MAX + 1).fill(A)), [0]);
  });

  it('at the limit of the port, the address with the most unauthenticated connections loses one', () => {
    assert.deepEqual(closedOf(3, [A, B, B, B, B]), [1, 2]);
  });

  it('authenticated connections count against the limit of the port, and are never replaced', () => {
    assert.deepEqual(closedOf(3, [A, A, B, B, A, B], A), [2, 3, 5]);
  });
});
