/**
 * A gRPC connection to one coordinator, and the classification of its errors.
 *
 * The connection closes permanently when its task stream ends, when a call fails with `not_leader` or `unknown_worker`,
 * or when its owner calls `end`. Calls in flight are then cancelled and new calls rejected.
 *
 * By default, grpc-js shares sockets among clients of the same address. Each `Connection` uses its own socket instead,
 * to avoid inheriting the reconnect backoff of an earlier connection.
 */
import {
  type CallOptions,
  ChannelCredentials,
  type ClientDuplexStream,
  type ClientReadableStream,
  type ClientUnaryCall,
  Metadata,
  type ServiceError,
} from '@grpc/grpc-js';
import { formatMs, fromHex, withRoomForBuffers } from '../../common/index.ts';
import {
  type CircuitRef,
  CoordinatorServiceClient,
  type FetchArtifactResponse,
  fromErrorDetail,
  fromServiceError,
  type Lease,
  type ListCircuitsResponse,
  type ProxiedChannel,
  proxiedChannel,
  type ReceiveTasksResponse,
  type RegisterWorkerRequest,
  type RegisterWorkerResponse,
  RemoteError,
  type ReportCompletionRequest,
  type ReportFailureRequest,
  type SendHeartbeatRequest,
  type SendHeartbeatResponse,
  type SendReportsRequest,
  type SendReportsResponse,
  setClientWindow,
  type TaskProof,
  type WatchLeaderRequest,
  type WatchLeaderResponse,
  WIDE_WINDOW_BYTES,
  WORKER_KEY_HEADER,
} from '../../common/rpc/index.ts';

/**
 * Registration deadline. The deadline is long enough for a Raft commit, and limits the time spent on an unresponsive
 * coordinator before the worker tries the next coordinator.
 */
const REGISTER_MS = 5_000;
/** Deadline for a completion or failure report. The leader must verify and commit the result within this time. */
const REPORT_MS = 30_000;
const NOTICE_MS = 5_000;
/** Deadline for `watchLeader`. It limits how long a broken network path to a follower can go unnoticed. */
const WATCH_MS = 60_000;
/** Deadline for one download stream. The caller resumes an interrupted download. */
const FETCH_MS = 10 * 60_000;
/** Maximum incoming message size. It must exceed the size of any assignment or artifact chunk. */
const MESSAGE_BYTES_MAX = 4 * 1024 * 1024;
/**
 * The HTTP/2 flow control window. The default of 64 KiB limits a download to 3 MB/s at a round trip of 20 ms. A much
 * larger window would delay assignments and heartbeats on a slow link, because they queue behind a download's data.
 */
const WINDOW_BYTES = 512 * 1024;
/** An assignment with more tasks than this shows that proofs are quick. It widens the window until the next download. */
const QUICK_CHUNK_TASKS = 16;

/**
 * Limits on `Connection.proofsInFlightMax`. The first does not flood a new leader. The second allows 5,000 proofs a second
 * with a response after 0.75 s, and with one more report is within a worker's share of the verification queue.
 */
export const PROOFS_IN_FLIGHT = { min: 240, max: 3_840 };

/** Error codes that close the connection: the coordinator is not the leader, or does not know the session. */
const CLOSING_CODES = new Set(['not_leader', 'unknown_worker']);

type Done<Response> = (error: ServiceError | null, response: Response) => void;
type Start<Response> = (metadata: Metadata, options: Partial<CallOptions>, done: Done<Response>) => ClientUnaryCall;

/** The measurements that accompany a report of proofs. */
export type ReportTimes = Omit<ReportCompletionRequest, 'proofs'>;

export interface ConnectionOptions {
  readonly address: string;
  readonly workerId: string;
  readonly workerToken: string | undefined;
  /** The worker's secret key, as 64 hex digits; see worker-key.ts. */
  readonly workerKey: string;
  readonly credentials: ChannelCredentials | undefined;
}

/** The coordinator serves these calls with `createWorkerService` in src/coordinator/service/worker-service.ts. */
export class Connection {
  readonly address: string;
  /** Promise that resolves with the reason when the connection closes. */
  readonly ended: Promise<RemoteError>;
  /** Session ID from the registration response. The caller of `register` sets this field. */
  sessionId = 0n;
  /** Whether the leader knows `held_chunks`, and has the limits that come with it. The caller of `register` sets this too. */
  takesChunks = false;
  /** The number of proofs that may await a response. It follows what the leader says about its queue, as in TCP. */
  proofsInFlightMax = PROOFS_IN_FLIGHT.min;
  readonly #workerId: string;
  readonly #token: string | undefined;
  readonly #key: string;
  readonly #client: CoordinatorServiceClient;
  readonly #channel: ProxiedChannel;
  readonly #cancels = new Set<() => void>();
  readonly #reports = new ReportStream(() => this.#client.sendReports(this.#metadata()));
  #downloads = 0;
  #isWide = false;
  #closeReason: RemoteError | undefined;
  #resolveEnded: (error: RemoteError) => void = () => undefined;

  constructor(options: ConnectionOptions) {
    this.address = options.address;
    this.#workerId = options.workerId;
    this.#token = options.workerToken;
    this.#key = options.workerKey;
    this.ended = new Promise((resolve) => {
      this.#resolveEnded = resolve;
    });
    const channel = proxiedChannel(options.address, options.credentials ?? ChannelCredentials.createInsecure());
    this.#channel = channel;
    this.#client = new CoordinatorServiceClient(channel.target, channel.credentials, {
      ...channel.options,
      // Disable gRPC's automatic retries and the message buffering that they need. Callers do their own retries.
      'grpc.enable_retries': 0,
      'grpc.per_rpc_retry_buffer_size': 1,
      'grpc.max_receive_message_length': MESSAGE_BYTES_MAX,
      'grpc-node.flow_control_window': WINDOW_BYTES,
    });
  }

  /** Closes the connection. Only the first call has an effect. */
  end(reason: RemoteError): void {
    if (this.#closeReason !== undefined) return;
    this.#closeReason = reason;
    for (const cancel of [...this.#cancels]) cancel();
    this.#cancels.clear();
    this.#reports.end(untyped(reason));
    this.#client.close();
    this.#channel.end();
    this.#resolveEnded(reason);
  }

  get isClosed(): boolean {
    return this.#closeReason !== undefined;
  }

  register(request: RegisterWorkerRequest): Promise<RegisterWorkerResponse> {
    return this.#unary((m, o, done) => this.#client.registerWorker(request, m, o, done), REGISTER_MS);
  }

  heartbeat(
    status: Omit<SendHeartbeatRequest, 'workerId' | 'sessionId'>,
    deadlineMs: number,
  ): Promise<SendHeartbeatResponse> {
    const request = { workerId: this.#workerId, sessionId: this.sessionId, ...status };
    return this.#unary((m, o, done) => this.#client.sendHeartbeat(request, m, o, done), deadlineMs);
  }

  watchLeader(request: WatchLeaderRequest): Promise<WatchLeaderResponse> {
    return this.#unary((m, o, done) => this.#client.watchLeader(request, m, o, done), WATCH_MS);
  }

  async listCircuits(): Promise<CircuitRef[]> {
    const start: Start<ListCircuitsResponse> = (m, o, done) => this.#client.listCircuits({}, m, o, done);
    return (await this.#unary(start, NOTICE_MS)).circuits;
  }

  async acknowledge(lease: Lease): Promise<void> {
    await this.#report({ $case: 'acknowledgement', value: { lease } }, NOTICE_MS);
  }

  async start(lease: Lease): Promise<void> {
    await this.#report({ $case: 'start', value: { lease } }, NOTICE_MS);
  }

  /** Reports proofs of one assignment. Resolves with the errors of the rejected ones, by position. */
  async reportCompletion(proofs: TaskProof[], times?: ReportTimes): Promise<Map<number, RemoteError>> {
    const { rejected, hasRoom } = await this.#report({ $case: 'completion', value: { proofs, ...times } }, REPORT_MS);
    const wanted = hasRoom ? this.proofsInFlightMax + proofs.length : this.proofsInFlightMax / 2;
    this.proofsInFlightMax = Math.max(PROOFS_IN_FLIGHT.min, Math.min(PROOFS_IN_FLIGHT.max, wanted));
    const errors = new Map<number, RemoteError>();
    for (const { position, error } of rejected) {
      if (error !== undefined) errors.set(position, this.#handleError(fromErrorDetail(error)));
    }
    return errors;
  }

  async reportFailure(report: ReportFailureRequest): Promise<void> {
    await this.#report({ $case: 'failure', value: report }, REPORT_MS);
  }

  /**
   * Opens the task stream. The connection closes when the stream ends for any reason. The leader writes each message
   * with `TaskStreams.push` in src/coordinator/service/task-streams.ts.
   */
  receiveTasks(onMessage: (message: ReceiveTasksResponse) => void): void {
    const stream = this.#client.receiveTasks({ workerId: this.#workerId, sessionId: this.sessionId }, this.#metadata());
    this.#track(stream);
    stream.on('data', (message: ReceiveTasksResponse) => {
      const isQuick = message.event?.$case === 'assignment' && message.event.value.items.length > QUICK_CHUNK_TASKS;
      if (isQuick && this.#downloads === 0) this.#setWindow(true);
      onMessage(message);
    });
    stream.on('error', (error) => this.end(this.#channel.errorOf(error)));
    stream.on('end', () =>
      this.end(new RemoteError('coordinator_unavailable', 'the coordinator closed the task stream')),
    );
  }

  /** Yields the blob's chunks, starting at byte `offset`. Throws a `RemoteError` if the stream fails. */
  async *fetchArtifact(digestHex: string, offset: number): AsyncGenerator<FetchArtifactResponse> {
    if (this.#closeReason !== undefined) throw this.#closeReason;
    this.#setWindow(false);
    const stream = this.#client.fetchArtifact(
      { workerId: this.#workerId, digest: fromHex(digestHex), offset: BigInt(offset) },
      this.#metadata(),
      { deadline: Date.now() + FETCH_MS },
    );
    const untrack = this.#track(stream);
    this.#downloads += 1;
    try {
      yield* withRoomForBuffers<FetchArtifactResponse>(stream);
    } catch (error) {
      throw this.#handleError(error);
    } finally {
      this.#downloads -= 1;
      untrack();
      stream.cancel();
    }
  }

  #setWindow(isWide: boolean): void {
    if (isWide !== this.#isWide) setClientWindow(this.#client, isWide ? WIDE_WINDOW_BYTES : WINDOW_BYTES);
    this.#isWide = isWide;
  }

  #track(stream: ClientReadableStream<unknown>): () => void {
    const cancel = (): void => stream.cancel();
    this.#cancels.add(cancel);
    return () => this.#cancels.delete(cancel);
  }

  async #report(report: SendReportsRequest['report'], deadlineMs: number): Promise<SendReportsResponse> {
    if (this.#closeReason !== undefined) throw untyped(this.#closeReason);
    try {
      return await this.#reports.send(report, deadlineMs);
    } catch (error) {
      throw this.#handleError(error);
    }
  }

  #unary<Response>(start: Start<Response>, deadlineMs: number): Promise<Response> {
    if (this.#closeReason !== undefined) return Promise.reject(this.#closeReason);
    return new Promise((resolve, reject) => {
      const call = start(this.#metadata(), { deadline: Date.now() + deadlineMs }, (error, response) => {
        this.#cancels.delete(cancel);
        if (error === null) resolve(response);
        else reject(this.#handleError(error));
      });
      const cancel = (): void => call.cancel();
      this.#cancels.add(cancel);
    });
  }

  #handleError(thrown: unknown): RemoteError {
    const error = this.#channel.errorOf(thrown);
    if (CLOSING_CODES.has(error.code)) this.end(error);
    return error;
  }

  #metadata(): Metadata {
    const metadata = new Metadata();
    metadata.set(WORKER_KEY_HEADER, this.#key);
    if (this.#token !== undefined && this.#token !== '') metadata.set('authorization', `Bearer ${this.#token}`);
    return metadata;
  }
}

/**
 * Copies an error without `isTyped`, the flag that marks an error as a coordinator's own response. With the flag, the
 * error that closed a connection could be mistaken for a permanent rejection of a report.
 */
const untyped = (error: RemoteError): RemoteError => new RemoteError(error.code, error.message, { quotes: error });

type ReportsCall = ClientDuplexStream<SendReportsRequest, SendReportsResponse>;

interface PendingReport {
  readonly resolve: (response: SendReportsResponse) => void;
  readonly reject: (error: RemoteError) => void;
  readonly timer: NodeJS.Timeout;
}

/**
 * Multiplexes reports over one `SendReports` call and matches responses by sequence number. A separate call per report
 * would dominate the cost of reporting. The call is opened on demand, and reopened after a failure.
 */
class ReportStream {
  readonly #open: () => ReportsCall;
  #call: ReportsCall | undefined;
  #waiting = new Map<bigint, PendingReport>();
  #lastNumber = 0n;

  constructor(open: () => ReportsCall) {
    this.#open = open;
  }

  /**
   * Sends a report and resolves when the coordinator acknowledges it. Rejects with the coordinator's error, the
   * stream's error or `request_timeout`.
   */
  send(report: SendReportsRequest['report'], deadlineMs: number): Promise<SendReportsResponse> {
    return new Promise((resolve, reject) => {
      this.#lastNumber += 1n;
      const number = this.#lastNumber;
      const onTimeout = (): void => {
        const error = new RemoteError(
          'request_timeout',
          `the coordinator did not respond to a report within ${formatMs(deadlineMs)}`,
        );
        this.#settle(number)?.reject(error);
      };
      const timer = setTimeout(onTimeout, deadlineMs);
      this.#waiting.set(number, { resolve, reject, timer });
      this.#call ??= this.#openCall();
      // The report crosses gRPC to `createReportStreams` in src/coordinator/service/report-streams.ts. The response
      // arrives at the `data` listener of `#openCall`.
      this.#call.write({ number, report });
    });
  }

  /** Cancels the call and rejects all pending reports with `reason`. */
  end(reason: RemoteError): void {
    const waiting = [...this.#waiting.keys()];
    this.#call?.cancel();
    this.#call = undefined;
    for (const number of waiting) this.#settle(number)?.reject(reason);
  }

  #openCall(): ReportsCall {
    const call = this.#open();
    const onFailure = (reason: RemoteError): void => {
      if (this.#call === call) this.end(reason);
    };
    call.on('data', (response: SendReportsResponse) => {
      const { number, error } = response;
      const waiting = this.#settle(number);
      if (error === undefined) waiting?.resolve(response);
      else waiting?.reject(fromErrorDetail(error));
    });
    call.on('error', (error) => onFailure(fromServiceError(error)));
    call.on('end', () =>
      onFailure(new RemoteError('coordinator_unavailable', 'the coordinator closed the report stream')),
    );
    return call;
  }

  /** Stops waiting for a report's response. The caller must resolve or reject the returned report, if any. */
  #settle(number: bigint): PendingReport | undefined {
    const waiting = this.#waiting.get(number);
    this.#waiting.delete(number);
    clearTimeout(waiting?.timer);
    return waiting;
  }
}

const RECOVERABLE_CODES = new Set(['unauthenticated', 'forbidden', 'cancelled', 'worker_quarantined']);

const isOutcomeUnknown = (error: RemoteError): boolean => error.code === 'outcome_unknown';

/**
 * Returns whether a coordinator rejected a request in a way that retrying cannot fix. These errors are never permanent:
 *
 * - Transport errors (a broken connection, a proxy response, a deadline), which carry no `ErrorDetail`.
 * - Credential errors and quarantine, which an operator can fix while the worker waits.
 * - `cancelled`: the request was interrupted.
 * - `outcome_unknown`: the leader was deposed during the request. The next leader will know whether the request was
 *   committed.
 */
export function isPermanentRejection(thrown: unknown): boolean {
  return (
    thrown instanceof RemoteError &&
    thrown.isTyped &&
    !isOutcomeUnknown(thrown) &&
    !RECOVERABLE_CODES.has(thrown.code) &&
    (thrown.code === 'stale_lease' || !thrown.retryable)
  );
}
