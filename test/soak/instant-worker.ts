/**
 * A gRPC worker that immediately acknowledges, starts and completes each task with a precomputed proof. It exercises
 * the coordinator's full path without the cost of proving. Any error or cancellation fails the soak test.
 */
import { ChannelCredentials, type ClientDuplexStream, type ClientReadableStream, Metadata } from '@grpc/grpc-js';
import { fromBytesBE, sha256Hex, VERSION } from '../../src/common/index.ts';
import {
  CoordinatorServiceClient,
  fromServiceError,
  type Lease,
  type ReceiveTasksResponse,
  type RegisterWorkerResponse,
  type SendReportsRequest,
  type SendReportsResponse,
  type TaskAssignment,
  WORKER_KEY_HEADER,
} from '../../src/common/rpc/index.ts';
import type { Statement, Statements } from './statements.ts';

const DEADLINE_MS = 20_000;

type Done<T> = (error: Error | null, value: T) => void;
type Call<T> = (metadata: Metadata, options: { deadline: number }, done: Done<T>) => unknown;

export interface InstantWorkerOptions {
  readonly port: number;
  readonly id: string;
  readonly slots: number;
  readonly statements: Statements;
  readonly assigned: (taskId: string) => void;
  readonly completed: (taskId: string) => void;
  readonly failed: (error: Error) => void;
}

export class InstantWorker {
  readonly #options: InstantWorkerOptions;
  readonly #client: CoordinatorServiceClient;
  readonly #byRoot: ReadonlyMap<string, Statement>;
  readonly #held = new Map<string, Lease>();
  readonly #metadata = new Metadata();
  readonly #reports: ClientDuplexStream<SendReportsRequest, SendReportsResponse>;
  readonly #pendingReports = new Map<bigint, (response: SendReportsResponse) => void>();
  #nextReport = 1n;
  #sessionId = 0n;
  #stream: ClientReadableStream<ReceiveTasksResponse> | undefined;
  #heartbeatTimer: NodeJS.Timeout | undefined;
  #closed = false;

  constructor(options: InstantWorkerOptions) {
    this.#options = options;
    this.#byRoot = new Map(options.statements.all.map((statement) => [String(fromBytesBE(statement.root)), statement]));
    this.#client = new CoordinatorServiceClient(`127.0.0.1:${options.port}`, ChannelCredentials.createInsecure(), {
      'grpc.use_local_subchannel_pool': 1,
    });
    this.#metadata.set(WORKER_KEY_HEADER, sha256Hex(options.id));
    this.#reports = this.#client.sendReports(this.#metadata);
    this.#reports.on('data', (response: SendReportsResponse) => this.#pendingReports.get(response.number)?.(response));
    this.#reports.on('error', (error) => this.#fail(fromServiceError(error)));
  }

  async join(): Promise<void> {
    const { id: workerId, slots, statements } = this.#options;
    const response = await this.#call<RegisterWorkerResponse>((metadata, options, done) =>
      this.#client.registerWorker(
        {
          workerId,
          softwareVersion: VERSION,
          slots,
          backends: [{ name: 'snarkjs', device: '' }],
          cachedCircuits: [
            { circuitId: statements.circuitId, manifestDigest: Buffer.from(statements.circuitDigest, 'hex') },
          ],
          heldLeases: [],
          chunkMax: 0,
          lostTerm: 0n,
          taskKinds: ['merkle'],
          memoryBytes: 2n ** 40n,
          host: 'soak',
        },
        metadata,
        options,
        done,
      ),
    );
    this.#sessionId = response.sessionId;
    this.#heartbeatTimer = setInterval(() => this.#heartbeat(), Number(response.heartbeatIntervalMs));
    this.#stream = this.#client.receiveTasks({ workerId, sessionId: response.sessionId }, this.#metadata);
    this.#stream.on('data', ({ event }: ReceiveTasksResponse) => {
      if (event?.$case === 'assignment') void this.#complete(event.value);
      else if (event?.$case === 'cancellation') this.#fail(new Error(`a lease was revoked: ${event.value.reason}`));
    });
    this.#stream.on('error', (error) => this.#fail(fromServiceError(error)));
    this.#stream.on('end', () => this.#fail(new Error('the task stream ended')));
  }

  close(): void {
    this.#closed = true;
    clearInterval(this.#heartbeatTimer);
    this.#stream?.cancel();
    this.#reports.cancel();
    this.#client.close();
  }

  async #complete({ workerId, epoch, items: [item, ...others] }: TaskAssignment): Promise<void> {
    try {
      if (item === undefined || others.length > 0) throw new Error('an assignment must contain exactly one task');
      const { taskId, attempt, payload } = item;
      const lease = { taskId, attempt, workerId, epoch };
      if (this.#held.has(taskId)) throw new Error(`task ${taskId} was delivered twice`);
      this.#held.set(taskId, lease);
      this.#options.assigned(taskId);
      const statement = this.#byRoot.get(JSON.parse(payload).root);
      if (statement === undefined) throw new Error(`task ${taskId} has an unknown root`);
      const { proof, publicSignals } = statement;
      const sessionId = this.#sessionId;
      await this.#report({ $case: 'acknowledgement', value: { lease, sessionId } });
      await this.#report({ $case: 'start', value: { lease, sessionId } });
      const report = { lease, sessionId, proof, publicSignals, backend: 'snarkjs', timings: undefined };
      await this.#report({ $case: 'completion', value: report });
      this.#held.delete(taskId);
      this.#options.completed(taskId);
    } catch (error) {
      this.#fail(error instanceof Error ? error : new Error(String(error)));
    }
  }

  async #report(report: SendReportsRequest['report']): Promise<void> {
    const number = this.#nextReport++;
    const { error } = await new Promise<SendReportsResponse>((resolve) => {
      this.#pendingReports.set(number, resolve);
      this.#reports.write({ number, report });
    });
    this.#pendingReports.delete(number);
    if (error !== undefined) throw new Error(`a report was rejected with ${error.code}: ${error.message}`);
  }

  #heartbeat(): void {
    const { id: workerId } = this.#options;
    const request = {
      workerId,
      sessionId: this.#sessionId,
      heldLeases: [...this.#held.values()],
      draining: false,
      loadedCircuits: [],
    };
    this.#call((m, o, done) => this.#client.sendHeartbeat(request, m, o, done)).catch((error: Error) =>
      this.#fail(error),
    );
  }

  #fail(error: Error): void {
    if (!this.#closed) this.#options.failed(error);
  }

  #call<T>(start: Call<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      start(this.#metadata, { deadline: Date.now() + DEADLINE_MS }, (error, value) =>
        error === null ? resolve(value) : reject(fromServiceError(error)),
      );
    });
  }
}
