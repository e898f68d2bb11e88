/**
 * Combines related tasks into chunks of about two seconds of work, based on each worker's measured speed (speeds.ts).
 *
 * Tasks with the same group key are much cheaper to prove together, and assigning a chunk needs only one log entry.
 * However, with large chunks a worker failure loses more work, and other workers sit idle at the end of a batch. Two
 * seconds is a compromise.
 *
 * The store derives a task's group key from the task's owner, among other values, so a chunk never spans two owners.
 */

import { LRUCache } from 'lru-cache';
import { QUICK_PROOF_MS } from '../../common/index.ts';
import { CHUNK_SIZE_MAX, WORKER_LEASES_BASE } from '../../common/rpc/index.ts';
import { type LaneKey, laneName, type ReadyTask, type ScheduledVersion } from '../../store/index.ts';
import { failureRuleOf } from '../../tasks/index.ts';
import { Heap } from './heap.ts';
import { bytesToAdd, type WorkerView } from './policy.ts';

const CHUNK_MS = 2_000;
/**
 * A chunk of a slower circuit grows to `EFFICIENT_CHUNK_SIZE` tasks, but to at most `SLOW_CHUNK_MS` of work. The first
 * proof of each chunk shares no work, and proofs that arrive together share verification and Raft round trips.
 */
const EFFICIENT_CHUNK_SIZE = 16;
const SLOW_CHUNK_MS = 6_000;
/**
 * Limit on the work of a chunk on one thread, by the circuit's measured cost. A large worker's speed may have been
 * observed while one proof had all its threads, and a chunk must also meet its deadline when all slots are full.
 */
const ONE_THREAD_CHUNK_MS = 24_000;
/**
 * Number of tasks per chunk for a worker of unknown speed. Such a chunk is large enough to measure the speed, but small
 * enough for a slow worker.
 */
const INITIAL_CHUNK_SIZE = 4;
/**
 * The leader would spend more time on hundreds of tiny assignments than they save. A pass therefore spreads a group of
 * quick proofs over this many slots, and takes another only when those chunks are full or have `EFFICIENT_CHUNK_SIZE`
 * tasks.
 */
const SPREAD_SLOTS = 64;
/**
 * An owner that has had more than `items` batch items leased in about `ms` is working through a list. Its batches of quick
 * proofs are not spread at all, because the leader's work per task then matters more than the time of one batch.
 */
const BULK = { items: 1_000, ms: 10_000, ownersMax: 1_024 };

/** Divides a worker's tasks equally among its slots and its spare slot, so that long chunks leave no slot unusable. */
const tasksPerSlot = (tasks: number, slots: number): number => Math.floor(tasks / (slots + 1));

export function chunkSize(
  { slots, chunkMax, tasksMax }: Pick<WorkerView, 'slots' | 'chunkMax' | 'tasksMax'>,
  msPerProof?: number,
): number {
  const limit = Math.min(chunkMax, CHUNK_SIZE_MAX, tasksPerSlot(tasksMax, slots));
  if (msPerProof === undefined) return Math.max(1, Math.min(limit, INITIAL_CHUNK_SIZE));
  const tasksIn = (ms: number): number => Math.round(ms / Math.max(1, msPerProof));
  const wanted = Math.max(tasksIn(CHUNK_MS), Math.min(EFFICIENT_CHUNK_SIZE, tasksIn(SLOW_CHUNK_MS)));
  return Math.max(1, Math.min(limit, wanted));
}

/**
 * Maximum total size of a chunk's private inputs. The same limit applies separately to the chunk's public signals. A
 * task that exceeds the limit is assigned alone.
 */
const CHUNK_BYTES_MAX = 1024 * 1024;
/** The least that a task counts as. It exceeds what the leader keeps for a lease. */
const TASK_BYTES_MIN = CHUNK_BYTES_MAX / CHUNK_SIZE_MAX;
/** Size of a worker's tasks, by `taskBytes`, from which its credit no longer lengthens its chunks. */
export const WORKER_TASK_BYTES_MAX = 128 * 1024 * 1024;

/** Rounds an input size up to a power of two, at least 8 KiB. All tasks of a chunk have the same rounded size. */
const roundedInputBytes = ({ inputBytes }: Pick<ReadyTask, 'inputBytes'>): number =>
  inputBytes <= TASK_BYTES_MIN ? TASK_BYTES_MIN : 2 ** Math.ceil(Math.log2(inputBytes));

/** Estimates the size of one proof's public signals in the replicated state, where they are base64-encoded. */
export const resultBytes = ({ manifest }: ScheduledVersion): number => 43 * manifest.publicSignals.length;

/** Returns what a task counts as towards the limits on the bytes of a chunk and of a worker. */
export const taskBytes = (task: Pick<ReadyTask, 'inputBytes'>, circuit: ScheduledVersion | undefined): number =>
  Math.max(roundedInputBytes(task), circuit === undefined ? 0 : resultBytes(circuit));

/**
 * A task that several workers have failed also runs alone. An assignment's Raft entry contains the failures of all its
 * tasks, and the log is compacted by entries, so the size of an entry bounds the space that an owner can take.
 */
const runsAlone = ({ failures }: ReadyTask): boolean =>
  failures !== undefined &&
  (failures.recent.length > 1 || failures.recent.some(({ code }) => failureRuleOf(code).runsAlone));

/**
 * Returns the maximum number of tasks in the chunk that `row` starts. `msPerProof` is the worker's observed time per
 * proof. If that time is unknown, the size is derived from the circuit's cost, and is at most `INITIAL_CHUNK_SIZE`
 * unless the cost was measured.
 */
export function plannedSize(
  row: ReadyTask,
  circuit: ScheduledVersion,
  worker: WorkerView,
  msPerProof?: number,
): number {
  if (runsAlone(row)) return 1;
  const { cost } = circuit;
  const costMs = cost.witnessMs + cost.proveMs;
  const byTime = chunkSize(worker, msPerProof ?? costMs);
  const bytes = taskBytes(row, circuit);
  const byBytes = Math.floor(CHUNK_BYTES_MAX / bytes);
  const byWorkerBytes = Math.max(
    tasksPerSlot(WORKER_LEASES_BASE, worker.slots),
    Math.floor(worker.freeTaskBytes / bytes),
  );
  const byCost = cost.measured ? Math.floor(ONE_THREAD_CHUNK_MS / costMs) : chunkSize(worker, msPerProof);
  const fitsInMemory = (tasks: number): boolean =>
    bytesToAdd(worker, { circuitDigest: row.circuitDigest, cost }, tasks) <= worker.freeBytes;
  let size = Math.min(byTime, byBytes, byWorkerBytes, byCost);
  while (size > 1 && !fitsInMemory(size)) size -= 1;
  return Math.max(1, size);
}

/** Tasks that are being collected into a single assignment. */
export interface Chunk {
  readonly worker: WorkerView;
  /** Maximum number of tasks. */
  readonly size: number;
  /** Position among the chunks of the group. */
  readonly position: number;
  rows: ReadyTask[];
}

/** The planned tasks that can share a chunk. */
interface Group {
  readonly chunks: Chunk[];
  /** The chunks that have room, least full first. */
  readonly open: Heap<Chunk>;
  /** The tasks of all chunks in this group, in queue order. */
  readonly rows: ReadyTask[];
}

/**
 * Returns the key that tasks must have in common to share a chunk. The key includes the priority, so that a
 * low-priority task cannot overtake other tasks by joining a high-priority chunk. It includes `isDedicated`, because
 * that setting can change between two queries of a pass.
 */
const groupOf = (row: ReadyTask): string =>
  `${row.groupKey}/${row.isDedicated}/${row.pool ?? ''}/${row.priority}/${row.payload.kind}/${row.circuitId}/${row.circuitDigest}/${roundedInputBytes(row)}`;

/** Returns whether `groupOf` is equal for two tasks, at a fraction of the cost of building the keys. */
const isSameGroup = (a: ReadyTask, b: ReadyTask): boolean =>
  a.groupKey === b.groupKey &&
  a.isDedicated === b.isDedicated &&
  a.pool === b.pool &&
  a.priority === b.priority &&
  a.payload.kind === b.payload.kind &&
  a.circuitId === b.circuitId &&
  a.circuitDigest === b.circuitDigest &&
  roundedInputBytes(a) === roundedInputBytes(b);

type WorkerFilter = (workers: readonly WorkerView[]) => readonly WorkerView[];

/** Number of chunks that are considered for a retried task, which not every worker may receive. */
const RETRY_CHUNKS_MAX = 32;

function firstAllowed(chunks: readonly Chunk[], allow: WorkerFilter): Chunk | undefined {
  const allowed = allow(chunks.map(({ worker }) => worker));
  return chunks.find(({ worker }) => allowed.includes(worker));
}

/** The chunks that a scheduling pass has started but not yet leased. */
export class ChunkPlan {
  readonly #groups = new Map<string, Group>();
  readonly #chunks: Chunk[] = [];
  /** Number of tasks that the chunks can still take, by lane and by circuit digest. */
  readonly #laneRoom = new Map<string, number>();
  readonly #circuitRoom = new Map<string, number>();
  #tasks = 0;
  /** The group that was found last, to which the next task usually belongs too. */
  #recent: Group | undefined;

  get tasks(): number {
    return this.#tasks;
  }

  hasRoomForLane(lane: LaneKey): boolean {
    return (this.#laneRoom.get(laneName(lane)) ?? 0) > 0;
  }

  hasRoomForCircuit(circuitDigest: string): boolean {
    return (this.#circuitRoom.get(circuitDigest) ?? 0) > 0;
  }

  /** Returns whether a task that takes `proofMs` should join a chunk although slots are free. */
  prefersJoining(row: ReadyTask, proofMs: number, isBulk: boolean): boolean {
    const group = proofMs < QUICK_PROOF_MS ? this.#find(row) : undefined;
    const leastFull = group?.open.first;
    if (group === undefined || leastFull === undefined) return false;
    if (isBulk) return true;
    return group.chunks.length >= SPREAD_SLOTS && leastFull.rows.length < EFFICIENT_CHUNK_SIZE;
  }

  #find(row: ReadyTask): Group | undefined {
    const isRecent = this.#recent !== undefined && isSameGroup(row, this.#recent.rows[0] as ReadyTask);
    if (!isRecent) this.#recent = this.#groups.get(groupOf(row));
    return this.#recent;
  }

  /** Starts a chunk of at most `size` tasks. The caller must deduct one of the worker's free slots. */
  start(row: ReadyTask, worker: WorkerView, size: number): void {
    const key = groupOf(row);
    const group = this.#groups.get(key) ?? { chunks: [], open: new Heap((a, b) => a.position < b.position), rows: [] };
    const chunk = { worker, size, position: group.chunks.length, rows: [] };
    group.chunks.push(chunk);
    this.#groups.set(key, group);
    this.#chunks.push(chunk);
    this.#addRoom(row, size);
    this.#add(row, chunk, group);
  }

  /**
   * Adds a task to the least full chunk of the task's group. Returns false if no chunk can take the task. If `allow` is
   * given, it selects the workers that may receive the task from those of the least full chunks.
   */
  join(row: ReadyTask, allow?: WorkerFilter): boolean {
    const group = this.#find(row);
    if (group === undefined || runsAlone(row)) return false;
    const chunk = allow === undefined ? group.open.first : firstAllowed(group.open.lowest(RETRY_CHUNKS_MAX), allow);
    if (chunk === undefined) return false;
    this.#add(row, chunk, group);
    return true;
  }

  #add(row: ReadyTask, chunk: Chunk, group: Group): void {
    chunk.rows.push(row);
    group.rows.push(row);
    if (chunk.rows.length < chunk.size) group.open.set(chunk, chunk.rows.length / chunk.size);
    else group.open.delete(chunk);
    this.#addRoom(row, -1);
    this.#tasks += 1;
  }

  #addRoom(row: ReadyTask, tasks: number): void {
    const { circuitDigest } = row;
    const lane = laneName(row);
    this.#laneRoom.set(lane, (this.#laneRoom.get(lane) ?? 0) + tasks);
    this.#circuitRoom.set(circuitDigest, (this.#circuitRoom.get(circuitDigest) ?? 0) + tasks);
  }

  /**
   * Removes and returns all chunks. Tasks that were submitted consecutively tend to share the most work, so the tasks
   * that are on their first attempt are redistributed within each group to give each chunk consecutive tasks. A retried
   * task stays with the worker that was chosen for it.
   */
  take(): Chunk[] {
    for (const { chunks, rows } of this.#groups.values()) {
      const firstAttempts = rows.filter(({ attempt }) => attempt === 0);
      for (const chunk of chunks) {
        const retries = chunk.rows.filter(({ attempt }) => attempt > 0);
        const consecutive = firstAttempts.splice(0, chunk.rows.length - retries.length);
        chunk.rows = [...retries, ...consecutive];
      }
    }
    this.#groups.clear();
    this.#recent = undefined;
    this.#tasks = 0;
    this.#laneRoom.clear();
    this.#circuitRoom.clear();
    return this.#chunks.splice(0);
  }
}

/** Recognizes the owners that exceed `BULK`, by an exponentially decaying count of their leased batch items. */
export class BulkOwners {
  readonly #counts = new LRUCache<string, { readonly items: number; readonly atMs: number }>({ max: BULK.ownersMax });

  record(owner: string, items: number, nowMs: number): void {
    this.#counts.set(owner, { items: this.#itemsOf(owner, nowMs) + items, atMs: nowMs });
  }

  has(owner: string, nowMs: number): boolean {
    return this.#itemsOf(owner, nowMs) > BULK.items;
  }

  #itemsOf(owner: string, nowMs: number): number {
    const count = this.#counts.peek(owner);
    return count === undefined ? 0 : count.items * Math.exp((count.atMs - nowMs) / BULK.ms);
  }
}

const LOOKAHEAD_ROWS_MIN = 8;
const LOOKAHEAD_ROWS_MAX = 1_024;
const LOOKAHEAD_ROWS_PER_MS = 1;
const LOOKAHEAD_ROWS_PER_MATCH = 16;

/**
 * A token bucket that limits how many queue rows the scheduler skips while it searches for tasks to fill its chunks.
 * Both time and successful matches refill the bucket, so a backlog of unrelated tasks adds little database load.
 */
export class LookaheadBudget {
  #rows = 0;
  #refilledMs = Number.NEGATIVE_INFINITY;

  get isSpent(): boolean {
    return this.#rows <= 0;
  }

  refill(nowMs: number): void {
    this.#add((nowMs - this.#refilledMs) * LOOKAHEAD_ROWS_PER_MS);
    this.#refilledMs = nowMs;
  }

  matched(): void {
    this.#add(LOOKAHEAD_ROWS_PER_MATCH);
  }

  skipped(): void {
    this.#rows -= 1;
  }

  #add(rows: number): void {
    this.#rows = Math.max(LOOKAHEAD_ROWS_MIN, Math.min(LOOKAHEAD_ROWS_MAX, this.#rows + rows));
  }
}
