/**
 * A scriptable coordinator: a real gRPC server with no scheduler or replicated state.
 *
 * Tests can make calls fail (`injectFault`), send stream messages directly, interrupt streams and downloads, and
 * inspect `calls`. The server can be stopped and restarted on the same port.
 */
import {
  Metadata,
  Server,
  ServerCredentials,
  type ServerDuplexStream,
  type ServerUnaryCall,
  type ServerWritableStream,
  type sendUnaryData,
  status,
} from '@grpc/grpc-js';
import { toHex, ZkraftError } from '../../src/common/index.ts';
import {
  type CircuitRef,
  CoordinatorServiceService,
  type FetchArtifactRequest,
  FetchArtifactResponse,
  type Lease,
  ReceiveTasksResponse,
  type RegisterWorkerRequest,
  RemoteError,
  type ReportFailureRequest,
  type SendHeartbeatRequest,
  type SendReportsRequest,
  type SendReportsResponse,
  type TaskAssignment,
  type TaskProof,
  toErrorDetail,
  toServiceError,
  type WorkerCondition,
} from '../../src/common/rpc/index.ts';
import { freePort } from './free-port.ts';

/** The name of an RPC, or of a report kind within `SendReports`. */
export type CallName =
  | 'registerWorker'
  | 'sendHeartbeat'
  | 'watchLeader'
  | 'listCircuits'
  | 'receiveTasks'
  | 'acknowledgeTask'
  | 'startTask'
  | 'reportCompletion'
  | 'reportFailure'
  | 'fetchArtifact';

type ReportsCall = ServerDuplexStream<SendReportsRequest, SendReportsResponse>;

const REPORTS = {
  acknowledgement: 'acknowledgeTask',
  start: 'startTask',
  failure: 'reportFailure',
} as const satisfies Record<string, CallName>;

export interface RecordedCall {
  readonly name: CallName;
  readonly request: unknown;
  readonly metadata: Metadata;
}

/**
 * The fault to inject into a call: an error to respond with, `hang` to never respond, or undefined for no fault.
 * `receiveTasks` and `fetchArtifact` ignore `hang`.
 */
export type Fault = Error | 'hang' | undefined;

const DEFAULT_CHUNK_BYTES = 64 * 1024;

export class FakeCoordinator {
  readonly calls: RecordedCall[] = [];
  /** The number of proofs in each completion report. `calls` lists those proofs separately. */
  readonly reportSizes: number[] = [];
  /** The timings in each completion report. */
  readonly reportTimings: unknown[] = [];
  /** `tasks_ahead` and `others_waited_ms` of each report. */
  readonly reportShares: unknown[] = [];
  term = 1n;
  clusterId = 'cluster-1';
  heartbeatIntervalMs = 40;
  /** The view of the worker in responses to registrations and heartbeats. */
  condition: WorkerCondition = { state: 'active', reason: '', remedy: '', command: '' };
  followerAddresses: string[] = [];
  /** The response to `watchLeader`. Use the fault `hang` for a follower that knows no later leader. */
  nextLeader = '';
  builtInCircuits: CircuitRef[] = [];
  /** Leases that every heartbeat response revokes. */
  drop: Lease[] = [];
  /**
   * Selects which of its current leases a worker may keep when it registers. By default, the worker keeps every lease.
   */
  keep: ((held: readonly Lease[]) => Lease[]) | undefined;
  /** Returns the fault to inject into a call. */
  injectFault: (name: CallName, request: unknown) => Fault = () => undefined;
  readonly blobs = new Map<string, Uint8Array>();
  /** Returns the bytes to send for a download chunk, or `cut` to fail the stream at that point. */
  onChunk: (chunk: Uint8Array, offset: number, digest: string) => Uint8Array | 'cut' = (chunk) => chunk;
  chunkBytes = DEFAULT_CHUNK_BYTES;
  #sessions = 0n;
  #server: Server | undefined;
  #port = 0;
  #streams = new Set<ServerWritableStream<unknown, Buffer>>();
  readonly #watchers = new Set<() => void>();

  static async start(): Promise<FakeCoordinator> {
    const coordinator = new FakeCoordinator();
    // Avoid an ephemeral port, which the kernel could give to another process while the server is stopped.
    coordinator.#port = await freePort();
    await coordinator.start();
    return coordinator;
  }

  get address(): string {
    return `127.0.0.1:${this.#port}`;
  }

  get streams(): number {
    return this.#streams.size;
  }

  /** Starts listening. A restart reuses the previous port. */
  async start(): Promise<void> {
    const server = new Server();
    // Task and artifact stream messages are written as raw buffers, so that tests can send malformed bytes.
    const raw = (value: Buffer): Buffer => value;
    const service = {
      ...CoordinatorServiceService,
      receiveTasks: { ...CoordinatorServiceService.receiveTasks, responseSerialize: raw },
      fetchArtifact: { ...CoordinatorServiceService.fetchArtifact, responseSerialize: raw },
    };
    server.addService(
      service as never,
      {
        registerWorker: this.#unary('registerWorker', (request: RegisterWorkerRequest) => ({
          sessionId: ++this.#sessions,
          term: this.term,
          heartbeatIntervalMs: BigInt(this.heartbeatIntervalMs),
          clusterId: this.clusterId,
          condition: this.condition,
          keep: this.keep?.(request.heldLeases) ?? request.heldLeases,
          followerAddresses: this.followerAddresses,
        })),
        sendHeartbeat: this.#unary('sendHeartbeat', () => ({
          term: this.term,
          drop: this.drop,
          preloads: [],
          condition: this.condition,
          followerAddresses: this.followerAddresses,
        })),
        watchLeader: this.#unary('watchLeader', () => ({ leaderGrpcAddress: this.nextLeader })),
        listCircuits: this.#unary('listCircuits', () => ({ circuits: this.builtInCircuits })),
        sendReports: (call: ReportsCall) => this.#sendReports(call),
        receiveTasks: (call: ServerWritableStream<unknown, Buffer>) => this.#receiveTasks(call),
        fetchArtifact: (call: ServerWritableStream<FetchArtifactRequest, Buffer>) => void this.#fetchArtifact(call),
      } as never,
    );
    this.#port = await new Promise<number>((resolve, reject) => {
      server.bindAsync(this.address, ServerCredentials.createInsecure(), (error, port) =>
        error === null ? resolve(port) : reject(error),
      );
    });
    this.#server = server;
  }

  /** Simulates a crash by closing all connections. */
  stop(): void {
    this.#streams.clear();
    this.#server?.forceShutdown();
    this.#server = undefined;
  }

  send(event: ReceiveTasksResponse['event'], term: bigint = this.term): void {
    this.sendRaw(Buffer.from(ReceiveTasksResponse.encode({ term, event }).finish()));
  }

  assign(assignment: TaskAssignment, term: bigint = this.term): void {
    this.send({ $case: 'assignment', value: assignment }, term);
  }

  sendRaw(bytes: Buffer): void {
    for (const stream of this.#streams) stream.write(bytes);
  }

  endStreams(error?: Error): void {
    for (const stream of this.#streams) {
      if (error === undefined) stream.end();
      else stream.emit('error', toServiceError(error));
    }
    this.#streams.clear();
  }

  of<Request>(name: CallName): Request[] {
    return this.calls.filter((call) => call.name === name).map(({ request }) => request as Request);
  }

  get completions(): TaskProof[] {
    return this.of('reportCompletion');
  }

  get failures(): ReportFailureRequest[] {
    return this.of('reportFailure');
  }

  get heartbeats(): SendHeartbeatRequest[] {
    return this.of('sendHeartbeat');
  }

  /** Resolves once `condition` holds. Rejects after `timeoutMs`, so that a failing test does not hang. */
  async until(condition: () => boolean, description: string, timeoutMs = 60_000): Promise<void> {
    const endMs = Date.now() + timeoutMs;
    while (!condition()) {
      if (Date.now() > endMs) throw new Error(`timed out waiting until ${description}`);
      await new Promise<void>((resolve) => {
        const finish = (): void => {
          clearTimeout(timer);
          this.#watchers.delete(finish);
          resolve();
        };
        const timer = setTimeout(finish, 10);
        this.#watchers.add(finish);
      });
    }
  }

  #record(name: CallName, request: unknown, metadata: Metadata): Fault {
    this.calls.push({ name, request, metadata });
    const fault = this.injectFault(name, request);
    for (const watcher of [...this.#watchers]) setImmediate(watcher);
    return fault;
  }

  #unary<Request, Response>(name: CallName, respond: (request: Request) => Response) {
    return (call: ServerUnaryCall<Request, Response>, done: sendUnaryData<Response>): void => {
      const fault = this.#record(name, call.request, call.metadata);
      if (fault === 'hang') return;
      if (fault === undefined) done(null, respond(call.request));
      else done(fault instanceof ZkraftError ? toServiceError(fault) : fault);
    };
  }

  /** Serves the report stream. A fault other than a `ZkraftError` fails the entire stream, as a proxy error would. */
  #sendReports(call: ReportsCall): void {
    call.on('error', () => {});
    call.on('end', () => call.end());
    call.on('data', ({ number, report }: SendReportsRequest) => {
      if (report === undefined) return;
      const isCompletion = report.$case === 'completion';
      if (isCompletion) {
        this.reportSizes.push(report.value.proofs.length);
        this.reportTimings.push(report.value.timings);
        this.reportShares.push([report.value.tasksAhead, report.value.othersWaitedMs]);
      }
      const faults = isCompletion
        ? report.value.proofs.map((proof) => this.#record('reportCompletion', proof, call.metadata))
        : [this.#record(REPORTS[report.$case], report.value, call.metadata)];
      if (faults.includes('hang')) return;
      const [fault] = faults;
      const rejected = faults.flatMap((error, position) => (error ? { position, error: toErrorDetail(error) } : []));
      if (fault instanceof Error && !(fault instanceof ZkraftError)) call.emit('error', fault);
      else if (isCompletion) call.write({ number, error: undefined, willRetry: false, rejected });
      else call.write({ number, error: rejected[0]?.error, willRetry: false, rejected: [] });
    });
  }

  #receiveTasks(call: ServerWritableStream<unknown, Buffer>): void {
    const fault = this.#record('receiveTasks', call.request, call.metadata);
    if (fault instanceof Error) {
      call.emit('error', toServiceError(fault));
      return;
    }
    this.#streams.add(call);
    call.on('cancelled', () => this.#streams.delete(call));
  }

  async #fetchArtifact(call: ServerWritableStream<FetchArtifactRequest, Buffer>): Promise<void> {
    const fault = this.#record('fetchArtifact', call.request, call.metadata);
    const digest = toHex(call.request.digest);
    const blob = this.blobs.get(digest);
    if (fault instanceof Error || blob === undefined) {
      call.emit('error', toServiceError(fault instanceof Error ? fault : notFound(digest)));
      return;
    }
    for (let at = Number(call.request.offset); at < blob.length; at += this.chunkBytes) {
      const chunk = this.onChunk(blob.slice(at, at + this.chunkBytes), at, digest);
      if (chunk === 'cut') {
        call.emit('error', { code: status.UNAVAILABLE, details: 'cut', metadata: new Metadata() });
        return;
      }
      call.write(
        Buffer.from(FetchArtifactResponse.encode({ totalBytes: BigInt(blob.length), chunk, url: '' }).finish()),
      );
      await new Promise((resolve) => setImmediate(resolve));
    }
    call.end();
  }
}

const notFound = (digest: string): ZkraftError =>
  new ZkraftError('artifact_not_found', `no blob has the digest ${digest}`);

export const notLeader = (leaderGrpcAddress?: string): RemoteError =>
  new RemoteError('not_leader', 'this coordinator is not the leader', {
    ...(leaderGrpcAddress === undefined ? {} : { leaderId: 'leader', leaderGrpcAddress }),
  });
