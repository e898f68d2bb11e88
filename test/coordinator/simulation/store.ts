/** The database of a simulation. Its queries take virtual time, and use indexes so that long queues stay cheap. */

import type {
  CancelRequest,
  LaneKey,
  Presence,
  PublishedStatus,
  ReadyFilter,
  ReadyKey,
  ReadyTask,
  ScheduledVersion,
  SchedulingStore,
  StoredPool,
  TaskProjection,
} from '../../../src/store/index.ts';
import { laneName } from '../../../src/store/index.ts';
import { claimsUnprovable } from '../../../src/tasks/index.ts';
import { FakeWorkerRequests } from '../fake-store.ts';
import type { VirtualClock } from './clock.ts';

export interface SimulatedTask {
  row: ReadyTask;
  readonly circuit: ScheduledVersion;
  /** Whether the input violates a constraint. */
  readonly isBad: boolean;
  /** The last change that the leader wrote. */
  written?: TaskProjection;
  /** Time from the submission to the end of the task. */
  latencyMs?: number;
  /** Called when the end of the task is written. */
  onEnded?: () => void;
}

export interface OwnerTerms {
  readonly weight?: number;
  readonly priority?: number;
  readonly isDedicated?: boolean;
}

const QUERY_MS = 2;
/** A slow write of the status saves the time to describe 1,000 workers every second. */
const STATUS_WRITE_MS = 60_000;
const PRIORITY = 5;
const BUILT_IN = { kind: 'merkle', root: '0', externalHash: '0' } as const;
const REGISTERED = { kind: 'circuit', bound: '0', digest: '0'.repeat(64) } as const;
const INPUT = new Uint8Array(1);

const awaitsConfirmation = ({ failures }: ReadyTask): boolean =>
  failures?.recent.some(({ fault }) => fault === 'input') === true;

/** Returns the position of the first row after `id`. IDs increase with the time of submission. */
function positionAfter(rows: readonly ReadyTask[], id: string): number {
  let [low, high] = [0, rows.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((rows[middle] as ReadyTask).id <= id) low = middle + 1;
    else high = middle;
  }
  return low;
}

export class SimulatedStore implements SchedulingStore {
  readonly tasks = new Map<string, SimulatedTask>();
  readonly unfinished = new Set<SimulatedTask>();
  readonly versions = new Map<string, ScheduledVersion>();
  readonly terms = new Map<string, OwnerTerms>();
  /** Number of queries for ready tasks. */
  queries = 0;
  /** The private input of every task. */
  input: Uint8Array = INPUT;
  readonly workerRequests = new FakeWorkerRequests();
  status: PublishedStatus | undefined;
  readonly leaderStatus = {
    publishStatus: (_clusterId: string, status: PublishedStatus) => {
      this.status = status;
      return this.#clock.sleep(STATUS_WRITE_MS);
    },
    sampleQueue: () => this.#clock.sleep(STATUS_WRITE_MS),
    report: async () => {},
  };
  readonly #clock: VirtualClock;
  /** Each lane's pending tasks whose retry delay is over, in queue order. */
  readonly #ready = new Map<string, ReadyTask[]>();
  /** The IDs of the tasks that count for `backlogMs`. */
  readonly #waiting = new Set<string>();
  readonly #cancelling = new Map<string, CancelRequest>();
  readonly #listeners = new Set<(lanes: readonly LaneKey[]) => void>();
  #cursor = 0;
  #backlogMs = 0;
  #countedMs = 0;

  constructor(clock: VirtualClock) {
    this.#clock = clock;
  }

  /** Returns the total time for which a task was ready, other than to have its input fault confirmed. */
  backlogMs(): number {
    if (this.#waiting.size > 0) this.#backlogMs += this.#clock.nowMs - this.#countedMs;
    this.#countedMs = this.#clock.nowMs;
    return this.#backlogMs;
  }

  /** Ends the wait of a task that a worker has received. Its row stays ready until the lease is written. */
  delivered({ row }: SimulatedTask): void {
    this.backlogMs();
    this.#waiting.delete(row.id);
  }

  /** Counts an owner's tasks that wait for their first attempt. */
  untried(owner: string): number {
    return this.#ready.get(owner)?.filter(({ id, attempt }) => attempt === 0 && this.#waiting.has(id)).length ?? 0;
  }

  /** Inserts a task for each element of `areBad`. */
  insert(owner: string, circuit: ScheduledVersion, areBad: readonly boolean[], pool?: string): SimulatedTask[] {
    this.#clock.after(QUERY_MS, () => {
      for (const listener of this.#listeners) listener([{ owner, pool }]);
    });
    return areBad.map((isBad) => {
      const row = {
        id: `00000000-0000-0000-0000-${String(this.tasks.size + 1).padStart(12, '0')}`,
        owner,
        pool,
        circuitId: circuit.circuitId,
        circuitDigest: circuit.digest,
        payload: circuit.owner === undefined ? BUILT_IN : REGISTERED,
        groupKey: owner,
        inputBytes: INPUT.length,
        priority: this.terms.get(owner)?.priority ?? PRIORITY,
        isDedicated: this.terms.get(owner)?.isDedicated === true,
        attempt: 0,
        requestId: owner,
        createdAt: new Date(Date.now()),
      };
      const task = { row, circuit, isBad };
      this.tasks.set(row.id, task);
      this.unfinished.add(task);
      this.#setReady(row, true);
      return task;
    });
  }

  cancel({ row }: SimulatedTask): void {
    const { id: taskId, owner, requestId, attempt } = row;
    this.#cancelling.set(taskId, { taskId, owner, requestId, attempt, by: owner, cancelRequestId: requestId });
    this.#setReady(row, false);
  }

  async readyTasks(
    after: readonly ReadyKey[],
    limit: number,
    { except, exceptCircuits, exceptUnconfirmed }: ReadyFilter = {},
  ) {
    await this.ping();
    this.queries += 1;
    const excluded = new Set(except);
    return after.flatMap(({ owner, pool, priority, id }) => {
      const rows =
        (priority === (this.terms.get(owner)?.priority ?? PRIORITY) && this.#ready.get(laneName({ owner, pool }))) ||
        [];
      const page: ReadyTask[] = [];
      for (let i = positionAfter(rows, id); i < rows.length && page.length < limit; i++) {
        const row = rows[i] as ReadyTask;
        if (exceptUnconfirmed && row.failures?.recent.some(claimsUnprovable)) continue;
        if (!excluded.has(row.id) && !exceptCircuits?.includes(row.circuitDigest)) page.push(row);
      }
      return page;
    });
  }

  async countPending() {
    return [...this.#ready].flatMap(([, rows]) => {
      const { owner = '', pool, isDedicated = false } = rows[0] ?? {};
      const counts = new Map<string, number>();
      for (const { circuitDigest } of rows) counts.set(circuitDigest, (counts.get(circuitDigest) ?? 0) + 1);
      return [...counts].map(([circuitDigest, tasks]) => ({
        owner,
        pool,
        circuitDigest,
        tasks,
        isDedicated,
        ageMs: 0,
      }));
    });
  }

  async readyLanes() {
    await this.ping();
    const weights = new Map([...this.terms].map(([owner, { weight = 1 }]) => [owner, weight]));
    return { lanes: [...this.#ready.values()].flatMap((rows) => rows.slice(0, 1)), weights };
  }

  async project(_cluster: unknown, expectedCursor: number, cursor: number, changes: readonly TaskProjection[]) {
    await this.ping();
    if (expectedCursor !== this.#cursor) return false;
    this.#cursor = cursor;
    for (const change of changes) this.#write(this.tasks.get(change.taskId) as SimulatedTask, change);
    return true;
  }

  #write(task: SimulatedTask, change: TaskProjection): void {
    const { status, attempt, failures, notBeforeMs, completedAtMs } = change;
    if (!this.unfinished.has(task)) return;
    this.#setReady(task.row, false);
    task.written = change;
    if (status === 'pending') {
      task.row = { ...task.row, attempt, ...(failures && { failures }) };
      const delayMs = (notBeforeMs ?? 0) - Date.now();
      if (delayMs <= 0) this.#setReady(task.row, true);
      else this.#clock.after(delayMs, () => task.written === change && this.#setReady(task.row, true));
    } else if (completedAtMs !== null) {
      task.latencyMs = completedAtMs - task.row.createdAt.getTime();
      this.unfinished.delete(task);
      this.#cancelling.delete(task.row.id);
      task.onEnded?.();
    }
  }

  #setReady(row: ReadyTask, isReady: boolean): void {
    const rows = this.#ready.get(laneName(row)) ?? [];
    this.#ready.set(laneName(row), rows);
    const position = positionAfter(rows, row.id);
    if (isReady === (rows[position - 1] === row)) return;
    if (isReady) rows.splice(position, 0, row);
    else rows.splice(position - 1, 1);
    this.backlogMs();
    if (isReady && !awaitsConfirmation(row)) this.#waiting.add(row.id);
    else this.#waiting.delete(row.id);
  }

  async inputs(taskIds: readonly string[]) {
    await this.ping();
    return new Map(taskIds.map((id) => [id, this.input]));
  }

  async markCircuitProved(digest: string) {
    this.versions.set(digest, { ...(this.versions.get(digest) as ScheduledVersion), hasProved: true });
  }

  async suspendCircuit(digest: string) {
    this.versions.set(digest, { ...(this.versions.get(digest) as ScheduledVersion), isSuspended: true });
  }

  onInserted(listener: (lanes: readonly LaneKey[]) => void) {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  readonly ping = () => this.#clock.sleep(QUERY_MS);
  readonly time = async () => Date.now();
  readonly circuitVersions = async () => this.versions;
  readonly claimCluster = async (clusterId: string) => ({ clusterId, generation: 1, cursor: this.#cursor });
  readonly cancelRequests = async () => [...this.#cancelling.values()];
  readonly expiries = async () => ({ tasks: [], nextInMs: undefined });
  readonly onCancelRequested = () => () => {};
  // These serve restores, encryption, preloading and waiting reasons, which are not simulated.
  readonly preloadRequests = async () => [];
  readonly leasedTasks = async () => [];
  readonly checkEncryptionKey = async () => {};
  readonly mergeWorkers = async () => {};

  readonly #pools = new Set<string>();
  readonly pools = {
    names: async () => [...this.#pools].sort(),
    remove: async (name: string) => this.#pools.delete(name),
  };

  async publishCapacity(_clusterId: string, _capacity: unknown, pools: readonly StoredPool[]) {
    for (const { name } of pools) this.#pools.add(name);
  }

  /** The connected time of each worker, by ID. */
  readonly connectedMs = new Map<string, number>();

  async addPresence(_clusterId: string, presences: readonly Presence[]) {
    for (const { workerId, connectedMs } of presences)
      this.connectedMs.set(workerId, (this.connectedMs.get(workerId) ?? 0) + connectedMs);
  }
}
