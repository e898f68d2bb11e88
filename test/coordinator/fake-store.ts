/**
 * An in-memory `SchedulingStore` with fault injection.
 *
 * The store enforces the same rules as the database schema: terminal rows never change, a row's `fenceIndex` (the Raft
 * log index of its last update) never decreases, and a row's columns must match its status.
 */
import { randomUUID } from 'node:crypto';
import { EventEmitter, once } from 'node:events';
import { type TaskStatus, ZkraftError } from '../../src/common/index.ts';
import { type ArtifactStore, estimateCost } from '../../src/prover/internal.ts';
import type {
  CancelRequest,
  ClusterRow,
  Expiries,
  LaneKey,
  LeasedTask,
  PreloadRequest,
  ReadyFilter,
  ReadyKey,
  ReadyLanes,
  ReadyTask,
  ScheduledVersion,
  SchedulingStore,
  StoredPool,
  TaskEvent,
  TaskProjection,
  WorkerAction,
  WorkerArguments,
  WorkerRequest,
  WorkerRequestQueue,
  WorkerResponse,
  WorkerResult,
} from '../../src/store/index.ts';
import { laneName } from '../../src/store/index.ts';

export interface FakeRow extends ReadyTask {
  /** The private input. Undefined simulates a missing or corrupt input. */
  input: Uint8Array | undefined;
  status: TaskStatus;
  fenceIndex: number;
  attempt: number;
  workerId: string | null;
  leaseEpoch: number | null;
  notBeforeMs: number | null;
  startedAtMs: number | null;
  proof: Uint8Array | null;
  publicSignals: Uint8Array | null;
  provingMs?: number | undefined;
  errorCode: string | null;
  errorMessage: string | null;
  cancelRequestedBy: string | null;
  expiresAtMs?: number;
  /** Every status that the coordinator has written to this row, in order. */
  history: TaskStatus[];
}

const ENDED: readonly TaskStatus[] = ['completed', 'failed', 'cancelled'];

/** The queue of administrators' requests. A request waits until a leader claims it, and never expires. */
export class FakeWorkerRequests implements WorkerRequestQueue {
  readonly #events = new EventEmitter();
  readonly #waiting: WorkerRequest[] = [];

  /** Sends a request as a gateway does. */
  async send<Action extends WorkerAction>(
    action: Action,
    args: WorkerArguments<Action>,
  ): Promise<WorkerResult<Action>> {
    const id = randomUUID();
    const responded = once(this.#events, id) as Promise<[WorkerResponse]>;
    this.#waiting.push({ id, action, args });
    this.#events.emit('request');
    const [response] = await responded;
    if ('error' in response) throw ZkraftError.fromJSON(response.error);
    return response.result as WorkerResult<Action>;
  }

  onRequest(listener: () => void): () => void {
    this.#events.on('request', listener);
    return () => void this.#events.off('request', listener);
  }

  async claim(): Promise<readonly WorkerRequest[]> {
    return this.#waiting.splice(0);
  }

  async respond(id: string, response: WorkerResponse): Promise<void> {
    this.#events.emit(id, response);
  }
}

export class FakeStore implements SchedulingStore {
  readonly rows = new Map<string, FakeRow>();
  readonly leaderStatus = { publishStatus: async () => {}, sampleQueue: async () => {}, report: async () => {} };
  readonly workerRequests = new FakeWorkerRequests();
  cluster: ClusterRow | undefined;
  /** When true, all queries fail with `database_unavailable`. */
  unavailable = false;
  /** When true, `inputs` fails as if its query had timed out. */
  slowInputs = false;
  /** When set, `checkEncryptionKey` and `inputs` fail with this code. */
  keyError: 'encryption_key_missing' | 'encryption_key_wrong' | undefined;
  inputReads = 0;
  clockAheadMs = 0;
  /** When true, `project` fails as if the database's disk were full. */
  readOnly = false;
  /** When true, the next `project` call commits its changes and then throws, as if its response had been lost. */
  loseResponse = false;
  projections = 0;
  claimsHeld = 0;
  /** Number of calls to `claimCluster`. */
  claims = 0;
  #claims: Promise<void> | undefined;
  /** Number of calls to `readyTasks` and `readyLanes`. */
  reads = 0;
  /** The events of each task, by log index and kind. */
  readonly #events = new Map<string, Map<string, TaskEvent>>();
  /** The owners that have dedicated workers. */
  readonly dedicated = new Set<string>();
  readonly weights = new Map<string, number>();
  readonly #listeners = new Set<Parameters<SchedulingStore['onInserted']>[0]>();
  readonly #cancelListeners = new Set<() => void>();
  /** Circuit versions by digest, in addition to the circuits that are pinned in `artifacts`. */
  readonly versions = new Map<string, ScheduledVersion>();
  readonly #artifacts: ArtifactStore | undefined;
  /** Total number of rows that `readyTasks` has returned. */
  rowsRead = 0;

  constructor(artifacts?: ArtifactStore) {
    this.#artifacts = artifacts;
  }

  async circuitVersions(digests: readonly string[]): Promise<ReadonlyMap<string, ScheduledVersion>> {
    await this.#roundTrip();
    const pinned = (await this.#artifacts?.circuits.list()) ?? [];
    const builtIn = pinned.map((circuit) => ({ ...circuit, cost: estimateCost(circuit.manifest), isSuspended: false }));
    const found = [...builtIn, ...this.versions.values()].filter(({ digest }) => digests.includes(digest));
    return new Map(found.map((version) => [version.digest, version]));
  }

  async suspendCircuit(digest: string): Promise<void> {
    const version = (await this.circuitVersions([digest])).get(digest);
    if (version !== undefined) this.versions.set(digest, { ...version, isSuspended: true });
  }

  async markCircuitProved(digest: string): Promise<void> {
    await this.#roundTrip();
    const version = this.versions.get(digest);
    if (version !== undefined) this.versions.set(digest, { ...version, hasProved: true });
  }

  async preloadRequests(): Promise<readonly PreloadRequest[]> {
    return [];
  }

  capacity: Readonly<Record<string, number>> = {};

  async publishCapacity(
    _clusterId: string,
    capacity: Readonly<Record<string, number>>,
    pools: readonly StoredPool[],
  ): Promise<void> {
    this.capacity = capacity;
    for (const pool of pools) this.storedPools.set(pool.name, pool);
    await this.#roundTrip();
  }

  readonly storedPools = new Map<string, StoredPool>();
  readonly pools = {
    names: async () => [...this.storedPools.keys()].sort(),
    remove: async (name: string) => this.storedPools.delete(name),
  };

  async addPresence(): Promise<void> {}
  async mergeWorkers(): Promise<void> {}

  insert(task: Partial<FakeRow> & Pick<FakeRow, 'circuitDigest'>): FakeRow {
    const row: FakeRow = {
      id: randomUUID(),
      owner: 'alice',
      circuitId: 'merkle-4',
      payload: { kind: 'merkle', root: '0', externalHash: '0' },
      input: Uint8Array.of(1, 2, 3),
      inputBytes: 3,
      groupKey: randomUUID(),
      priority: 5,
      attempt: 0,
      requestId: randomUUID(),
      createdAt: new Date(),
      status: 'pending',
      fenceIndex: 0,
      workerId: null,
      leaseEpoch: null,
      notBeforeMs: null,
      startedAtMs: null,
      proof: null,
      publicSignals: null,
      errorCode: null,
      errorMessage: null,
      cancelRequestedBy: null,
      history: [],
      ...task,
    };
    this.rows.set(row.id, row);
    setImmediate(() => this.notify([row]));
    return row;
  }

  /** Requests cancellation as the gateway does; `silent` drops the notification. Returns false for a terminal task. */
  requestCancel(id: string, by = 'alice', silent = false): boolean {
    const row = this.row(id);
    if (ENDED.includes(row.status)) return false;
    row.cancelRequestedBy ??= by;
    if (!silent) for (const listener of this.#cancelListeners) setImmediate(listener);
    return true;
  }

  async expiries(limit: number): Promise<Expiries> {
    await this.#roundTrip();
    const open = [...this.rows.values()].filter((row) => !ENDED.includes(row.status));
    const inMs = ({ expiresAtMs = Number.POSITIVE_INFINITY }: FakeRow): number => expiresAtMs - Date.now();
    const expired = open.filter((row) => inMs(row) <= 0).slice(0, limit);
    return {
      tasks: expired.map(({ id, requestId, attempt }) => ({ taskId: id, requestId, attempt })),
      nextInMs: open.reduce((least, row) => Math.min(least, inMs(row)), Number.POSITIVE_INFINITY),
    };
  }

  async cancelRequests(afterIds: Readonly<Record<string, string>>, limit: number): Promise<readonly CancelRequest[]> {
    await this.#roundTrip();
    return [...this.rows.values()]
      .filter((row) => row.cancelRequestedBy !== null && !ENDED.includes(row.status))
      .filter((row) => row.id > (afterIds[row.owner] ?? ''))
      .sort((a, b) => (`${a.owner} ${a.id}` < `${b.owner} ${b.id}` ? -1 : 1))
      .filter((row, i, rows) => rows[i - limit]?.owner !== row.owner)
      .map((row) => ({
        taskId: row.id,
        owner: row.owner,
        requestId: row.requestId,
        attempt: row.attempt,
        by: row.cancelRequestedBy ?? '',
        cancelRequestId: 'cancel-request',
      }));
  }

  onCancelRequested(listener: () => void): () => void {
    this.#cancelListeners.add(listener);
    return () => {
      this.#cancelListeners.delete(listener);
    };
  }

  eventsOf(id: string): TaskEvent[] {
    return [...(this.#events.get(id)?.values() ?? [])].sort((a, b) => a.logIndex - b.logIndex);
  }

  notify(lanes?: readonly LaneKey[]): void {
    for (const listener of this.#listeners) listener(lanes);
  }

  row(id: string): FakeRow {
    const row = this.rows.get(id);
    if (row === undefined) throw new Error(`no row ${id}`);
    return row;
  }

  async readyTasks(
    after: readonly ReadyKey[],
    limit: number,
    { except = [], exceptCircuits = [], exceptUnconfirmed }: ReadyFilter = {},
  ): Promise<readonly ReadyTask[]> {
    await this.#roundTrip();
    this.reads += 1;
    const ready = [...this.rows.values()]
      .filter(
        (row) => row.status === 'pending' && row.cancelRequestedBy === null && (row.notBeforeMs ?? 0) <= Date.now(),
      )
      .filter(({ id, circuitDigest }) => !except.includes(id) && !exceptCircuits.includes(circuitDigest))
      .filter(
        ({ failures }) =>
          !exceptUnconfirmed || !failures?.recent.some(({ fault }) => fault === 'input' || fault === 'circuit'),
      )
      .sort(byKey);
    const page = after
      .toSorted((a, b) => b.priority - a.priority)
      .flatMap((key) =>
        ready
          .filter((row) => laneName(row) === laneName(key) && row.priority === key.priority && byKey(row, key) > 0)
          .slice(0, limit),
      )
      .map((row) => ({ ...row, isDedicated: this.dedicated.has(row.owner) }));
    this.rowsRead += page.length;
    return page;
  }

  async readyLanes(): Promise<ReadyLanes> {
    await this.#roundTrip();
    this.reads += 1;
    const pending = [...this.rows.values()].filter(({ status }) => status === 'pending');
    return { lanes: [...new Map(pending.map((row) => [laneName(row), row])).values()], weights: this.weights };
  }

  async leasedTasks(afterId: string | undefined, limit: number): Promise<readonly LeasedTask[]> {
    await this.#roundTrip();
    return [...this.rows.values()]
      .filter(
        (row) => row.leaseEpoch !== null && row.status !== 'completed' && (afterId === undefined || row.id > afterId),
      )
      .sort((a, b) => (a.id < b.id ? -1 : 1))
      .slice(0, limit)
      .map(({ id, attempt, requestId }) => ({ id, attempt, requestId }));
  }

  async inputs(taskIds: readonly string[], { isShared = false } = {}): Promise<ReadonlyMap<string, Uint8Array>> {
    await this.#roundTrip();
    this.inputReads += 1;
    await this.checkEncryptionKey();
    if (isShared && taskIds.some((id) => this.dedicated.has(this.rows.get(id)?.owner ?? '')))
      throw new ZkraftError('forbidden', 'the owner has dedicated workers');
    if (this.slowInputs) throw new ZkraftError('database_unavailable', 'the query timed out');
    return new Map(
      taskIds.flatMap((id) => {
        const input = this.rows.get(id)?.input;
        return input === undefined ? [] : [[id, input] as const];
      }),
    );
  }

  async checkEncryptionKey(): Promise<void> {
    if (this.keyError !== undefined) throw new ZkraftError(this.keyError, 'set encryption.key');
  }

  onInserted(listener: (lanes: readonly LaneKey[] | undefined) => void): () => void {
    this.#listeners.add(listener);
    return () => {
      this.#listeners.delete(listener);
    };
  }

  /** Blocks `claimCluster` until the returned function is called. */
  holdClaims(): () => void {
    let release = (): void => {};
    this.#claims = new Promise((resolve) => {
      release = resolve;
    });
    return () => {
      this.#claims = undefined;
      release();
    };
  }

  async claimCluster(clusterId: string, succeeds: readonly string[] = []): Promise<ClusterRow> {
    this.claims += 1;
    if (this.#claims !== undefined) {
      this.claimsHeld += 1;
      await this.#claims;
    }
    await this.#roundTrip();
    this.cluster ??= { clusterId, generation: 1, cursor: 0 };
    if (succeeds.includes(this.cluster.clusterId)) {
      this.cluster = { clusterId, generation: this.cluster.generation + 1, cursor: 0 };
    }
    if (this.cluster.clusterId !== clusterId) {
      throw new ZkraftError('foreign_cluster', `the database belongs to ${this.cluster.clusterId}; adopt it`);
    }
    return this.cluster;
  }

  async project(
    cluster: { readonly clusterId: string; readonly generation: number },
    expectedCursor: number,
    cursor: number,
    rows: readonly TaskProjection[],
    events: readonly TaskEvent[] = [],
  ): Promise<boolean> {
    await this.#roundTrip();
    if (this.readOnly) throw new ZkraftError('database_unavailable', 'the disk is full');
    if (this.cluster?.clusterId !== cluster.clusterId)
      throw new ZkraftError('foreign_cluster', 'the database belongs to another cluster');
    if (this.cluster.cursor !== expectedCursor) return false;
    if (cursor < expectedCursor || rows.length > 2_000) throw new ZkraftError('internal', 'bad projection');
    for (const projected of rows) this.#write(projected);
    for (const event of events) this.#record(event);
    this.cluster = { ...this.cluster, cursor };
    this.projections += 1;
    if (this.loseResponse) {
      this.loseResponse = false;
      throw new ZkraftError('database_unavailable', 'the connection broke');
    }
    return true;
  }

  async countPending() {
    await this.#roundTrip();
    return [...this.rows.values()]
      .filter(({ status }) => status === 'pending')
      .map(({ owner, pool, circuitDigest, createdAt }) => ({
        owner,
        pool,
        circuitDigest,
        isDedicated: this.dedicated.has(owner),
        tasks: 1,
        ageMs: Date.now() - createdAt.getTime(),
      }));
  }

  /** The database's clock, which a test that shifts `Date.now` does not affect. */
  async time(): Promise<number> {
    await this.#roundTrip();
    return performance.timeOrigin + performance.now() + this.clockAheadMs;
  }

  async ping(): Promise<void> {
    await this.#roundTrip();
  }

  #write(projected: TaskProjection): void {
    const row = this.rows.get(projected.taskId);
    if (row === undefined || row.fenceIndex >= projected.fenceIndex || ENDED.includes(row.status)) return;
    const { status, leaseEpoch, proof, workerId, errorCode } = projected;
    const leased = status === 'assigned' || status === 'in_progress';
    if (
      (leased || status === 'completed') !== (leaseEpoch !== null) ||
      (status === 'completed') !== (proof !== null) ||
      (status === 'pending' && workerId !== null) ||
      (status === 'failed' && errorCode === null) ||
      (projected.errorMessage ?? '').includes('\0')
    ) {
      throw new ZkraftError(
        'internal',
        `SQLSTATE 23514: the row of ${projected.taskId} is invalid for status ${status}`,
      );
    }
    Object.assign(row, { ...projected, history: [...row.history, status] });
    if (leaseEpoch === null) return;
    // The real store derives these events from the row.
    const { taskId, fenceIndex, attempt, assignedAtMs, completedAtMs } = projected;
    const common = { taskId, attempt, workerId, code: null, message: null, requestId: row.requestId };
    this.#record({ ...common, kind: 'assigned', logIndex: leaseEpoch, atMs: assignedAtMs as number });
    if (completedAtMs !== null)
      this.#record({ ...common, kind: 'completed', logIndex: fenceIndex, atMs: completedAtMs });
  }

  #record(event: TaskEvent): void {
    this.#events.set(
      event.taskId,
      (this.#events.get(event.taskId) ?? new Map()).set(`${event.logIndex} ${event.kind}`, event),
    );
  }

  async #roundTrip(): Promise<void> {
    await new Promise((resolve) => setImmediate(resolve));
    if (this.unavailable) throw new ZkraftError('database_unavailable', 'PostgreSQL cannot be reached');
  }
}

/** Compares tasks in queue order: priority descending, then creation time, then ID. */
function byKey(a: ReadyKey, b: ReadyKey): number {
  if (a.priority !== b.priority) return b.priority - a.priority;
  const age = a.createdAt.getTime() - b.createdAt.getTime();
  if (age !== 0) return age;
  return a.id < b.id ? -1 : a.id > b.id ? 1 : 0;
}
