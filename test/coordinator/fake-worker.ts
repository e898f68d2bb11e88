/** A scriptable worker client. Only heartbeats are automatic, so a test can send any RPC in any order. */
import { ChannelCredentials, type ClientReadableStream, Metadata } from '@grpc/grpc-js';
import { type ErrorCode, sha256Hex, VERSION } from '../../src/common/index.ts';
import {
  type Backend,
  CoordinatorServiceClient,
  type FaultLocation,
  type FetchArtifactResponse,
  fromServiceError,
  type Lease,
  type ProofTimings,
  type ReceiveTasksResponse,
  type RegisterWorkerRequest,
  type RegisterWorkerResponse,
  RemoteError,
  type SendHeartbeatResponse,
  type SendReportsRequest,
  type SendReportsResponse,
  type TaskAssignment,
  WORKER_KEY_HEADER,
  WORKER_PROTOCOL,
} from '../../src/common/rpc/index.ts';

type Done<T> = (error: Error | null, value: T) => void;

/** Deadline for RPCs and waits. It only prevents a broken test from hanging. */
const DEADLINE_MS = 60_000;

export const leasesOf = ({ workerId, epoch, items }: TaskAssignment): Lease[] =>
  items.map(({ taskId, attempt }) => ({ taskId, workerId, attempt, epoch }));

/** An assignment with the lease of its first task. */
type ReceivedAssignment = TaskAssignment & { readonly lease: Lease };

export class FakeWorker {
  readonly id: string;
  readonly assignments: ReceivedAssignment[] = [];
  readonly cancellations: Lease[] = [];
  sessionId = 0n;
  onAssignment: ((assignment: ReceivedAssignment) => void) | undefined;
  /** How the task stream ended; undefined while it is open. */
  streamEnd: RemoteError | 'end' | undefined;
  readonly #client: CoordinatorServiceClient;
  readonly #token: string | undefined;
  readonly #key: string | null;
  #stream: ClientReadableStream<ReceiveTasksResponse> | undefined;
  #heartbeatTimer: NodeJS.Timeout | undefined;
  readonly #waiters = new Set<() => void>();
  /** Leases whose proofs await a response. Heartbeats renew these leases to prevent expiry during verification. */
  readonly #reporting = new Set<Lease>();

  /**
   * Creates a client. The worker key defaults to a hash of `id`, so the coordinator treats clients with the same ID as
   * the same worker. If `key` is null, the client sends no worker key.
   */
  constructor(
    port: number,
    id: string,
    token?: string,
    key: string | null = sha256Hex(id),
    credentials = ChannelCredentials.createInsecure(),
  ) {
    this.id = id;
    this.#token = token;
    this.#key = key;
    this.#client = new CoordinatorServiceClient(`127.0.0.1:${port}`, credentials, {
      'grpc.use_local_subchannel_pool': 1,
    });
  }

  /** Registers the worker. If `heldLeases` is given, also starts heartbeats that renew those leases. */
  async register(fields: Partial<RegisterWorkerRequest> = {}): Promise<RegisterWorkerResponse> {
    // The coordinator must assign tasks to a worker whose backend it does not know.
    const backends: Backend[] = [{ name: 'abacus', device: '' }];
    const response = await this.call<RegisterWorkerResponse>((metadata, options, done) =>
      this.#client.registerWorker(
        {
          workerId: this.id,
          protocol: WORKER_PROTOCOL,
          softwareVersion: VERSION,
          slots: 2,
          backends,
          cachedCircuits: [],
          heldLeases: [],
          host: 'test',
          chunkMax: 0,
          taskKinds: ['merkle'],
          memoryBytes: 2n ** 40n,
          lostTerm: 0n,
          ...fields,
        },
        metadata,
        options,
        done,
      ),
    );
    this.sessionId = response.sessionId;
    if (fields.heldLeases !== undefined && this.#heartbeatTimer === undefined) {
      this.held = fields.heldLeases;
      this.#startHeartbeats(50);
    }
    return response;
  }

  /** Registers the worker, opens its task stream and starts heartbeats. */
  async join(slots = 2, heartbeatMs = 50, chunkMax = 0, taskKinds = ['merkle']): Promise<this> {
    await this.register({ slots, chunkMax, taskKinds });
    this.receive();
    this.#startHeartbeats(heartbeatMs);
    return this;
  }

  #startHeartbeats(heartbeatMs: number): void {
    clearInterval(this.#heartbeatTimer);
    this.#heartbeatTimer = setInterval(
      () => void this.heartbeat([...new Set([...this.held, ...this.#reporting])], this.draining).catch(() => {}),
      heartbeatMs,
    );
  }

  /** Leases that the automatic heartbeats renew. */
  held: Lease[] = [];
  draining = false;
  loadedCircuits: Uint8Array[] = [];

  stopHeartbeats(): void {
    clearInterval(this.#heartbeatTimer);
  }

  receive(sessionId: bigint = this.sessionId): void {
    this.streamEnd = undefined;
    const stream = this.#client.receiveTasks({ workerId: this.id, sessionId }, this.#metadata());
    this.#stream = stream;
    stream.on('data', ({ event }: ReceiveTasksResponse) => {
      if (event?.$case === 'assignment') {
        const assignment = { ...event.value, lease: leasesOf(event.value)[0] as Lease };
        this.assignments.push(assignment);
        this.onAssignment?.(assignment);
      }
      if (event?.$case === 'cancellation' && event.value.lease) this.cancellations.push(event.value.lease);
      this.#wake();
    });
    stream.on('error', (error) => {
      if (this.#stream === stream) this.streamEnd = fromServiceError(error);
      this.#wake();
    });
    stream.on('end', () => {
      if (this.#stream === stream) this.streamEnd ??= 'end';
      this.#wake();
    });
  }

  /** Opens an additional task stream whose messages are recorded separately. */
  secondStream(): { ended: Promise<void>; messages: ReceiveTasksResponse[]; cancel(): void } {
    const stream = this.#client.receiveTasks({ workerId: this.id, sessionId: this.sessionId }, this.#metadata());
    const messages: ReceiveTasksResponse[] = [];
    stream.on('data', (message: ReceiveTasksResponse) => messages.push(message));
    const ended = new Promise<void>((resolve) => {
      stream.on('error', () => resolve());
      stream.on('end', () => resolve());
    });
    return { ended, messages, cancel: () => stream.cancel() };
  }

  /** Waits for the assignment with the zero-based index `n`. */
  async assignment(n = 0): Promise<ReceivedAssignment> {
    await this.until(() => this.assignments.length > n);
    return this.assignments[n] as ReceivedAssignment;
  }

  async until(condition: () => boolean, timeoutMs = DEADLINE_MS): Promise<void> {
    const deadline = Date.now() + timeoutMs;
    while (!condition()) {
      if (Date.now() > deadline) throw new Error(`timed out waiting for: ${condition}`);
      await new Promise<void>((resolve) => {
        const timer = setTimeout(done, 20);
        const waiters = this.#waiters;
        function done(): void {
          clearTimeout(timer);
          waiters.delete(done);
          resolve();
        }
        waiters.add(done);
      });
    }
  }

  heartbeat(
    heldLeases: Lease[] = [],
    draining = false,
    slots = 0,
    backendProblem?: string,
  ): Promise<SendHeartbeatResponse> {
    const { id: workerId, sessionId } = this;
    return this.call((m, o, done) =>
      this.#client.sendHeartbeat(
        {
          workerId,
          sessionId,
          heldLeases,
          draining,
          slots,
          backendProblem,
          loadedCircuits: this.loadedCircuits,
          preparations: [],
        },
        m,
        o,
        done,
      ),
    );
  }

  watchLeader(clusterId: string, term: bigint): Promise<{ leaderGrpcAddress: string }> {
    return this.call((m, o, done) => this.#client.watchLeader({ clusterId, term }, m, o, done));
  }

  /** Stops further assignments to this worker. Its current leases stay valid. */
  async drain(): Promise<void> {
    this.draining = true;
    await this.heartbeat(this.held, true);
  }

  acknowledge(lease: Lease): Promise<unknown> {
    return this.#report({ $case: 'acknowledgement', value: { lease } });
  }

  start(lease: Lease): Promise<unknown> {
    return this.#report({ $case: 'start', value: { lease } });
  }

  complete(lease: Lease, proof: Uint8Array, publicSignals: Uint8Array[]): Promise<unknown> {
    return this.completeAll([lease], proof, publicSignals);
  }

  /** Sends the same proof for several tasks of one assignment, in one report. */
  completeAll(
    leases: Lease[],
    proof: Uint8Array,
    publicSignals: Uint8Array[],
    timings?: ProofTimings,
  ): Promise<unknown> {
    const proofs = leases.map((lease) => ({ lease, proof, publicSignals, backend: 'snarkjs' }));
    for (const lease of leases) if (lease.workerId === this.id) this.#reporting.add(lease);
    return this.#report({ $case: 'completion', value: { proofs, timings } }).finally(() => {
      for (const lease of leases) this.#reporting.delete(lease);
    });
  }

  async fail(lease: Lease, code: string, location?: FaultLocation): Promise<{ willRetry: boolean }> {
    const { willRetry } = await this.#report({
      $case: 'failure',
      value: { lease, code, location },
    });
    return { willRetry };
  }

  /** Sends one report on its own stream, so that a stream error caused by this report does not affect other reports. */
  async #report(report: SendReportsRequest['report']): Promise<SendReportsResponse> {
    const response = await this.call<SendReportsResponse>((metadata, options, done) =>
      this.#client
        .sendReports(metadata, options)
        .on('data', (message) => done(null, message))
        .on('error', done)
        .end({ number: 1n, report }),
    );
    const error = response.error ?? response.rejected[0]?.error;
    if (error === undefined) return response;
    const { code, message, ...details } = error;
    throw new RemoteError(code as ErrorCode, message, details);
  }

  async fetch(digest: Uint8Array, offset = 0n): Promise<{ bytes: Buffer; total: bigint; largest: number }> {
    const stream = this.#client.fetchArtifact({ workerId: this.id, digest, offset }, this.#metadata());
    const chunks: Uint8Array[] = [];
    let total = 0n;
    try {
      for await (const message of stream as AsyncIterable<FetchArtifactResponse>) {
        chunks.push(message.chunk);
        total = message.totalBytes;
      }
    } catch (error) {
      throw fromServiceError(error);
    }
    return { bytes: Buffer.concat(chunks), total, largest: Math.max(0, ...chunks.map((chunk) => chunk.length)) };
  }

  /** Disconnects without draining, as a killed process would. */
  disconnect(): void {
    this.stopHeartbeats();
    this.#stream?.cancel();
    this.#client.close();
  }

  call<T>(start: (metadata: Metadata, options: { deadline: number }, done: Done<T>) => unknown): Promise<T> {
    return new Promise((resolve, reject) => {
      start(this.#metadata(), { deadline: Date.now() + DEADLINE_MS }, (error, value) =>
        error === null ? resolve(value) : reject(fromServiceError(error)),
      );
    });
  }

  #metadata(): Metadata {
    const metadata = new Metadata();
    if (this.#token !== undefined) metadata.set('authorization', `Bearer ${this.#token}`);
    if (this.#key !== null) metadata.set(WORKER_KEY_HEADER, this.#key);
    return metadata;
  }

  #wake(): void {
    for (const wake of [...this.#waiters]) wake();
  }
}
