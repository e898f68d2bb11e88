/**
 * The scheduling loop. It runs one pass at a time, triggered by new tasks, freed slots and a periodic poll.
 *
 * A pass gives each free slot to the owner whose turn it is (fair-queue.ts), and reads that owner's ready tasks in rank
 * order. Each task starts a chunk (chunks.ts) on the worker that the policy chooses. If no slot is free for a task, the
 * task joins a chunk of its group or is skipped. The pass reserves a worker for a skipped task, so that smaller tasks
 * cannot keep taking the memory that the skipped task needs. The cost of a pass depends on the number of tasks that it
 * reads, and only logarithmically on the numbers of workers and owners.
 *
 * The free slots of workers that are limited to owners, and lent spare slots, then go to those owners in rotation. The
 * tasks that name a pool go by the shares of that pool. An owner's tasks are read by lane, and only from the lanes that can
 * use the slots in question, so tasks that wait for their pool cost a pass nothing.
 *
 * One task passes through `inserted`, `runPass`, `#giveOutSlots`, `#takeTurn`, `#considerHead`, `#place` and `#lease`.
 *
 * Four rules limit the load on the database: passes have a minimum interval; a slow pass that leased nothing is
 * followed by an equally long pause, up to one second; a freed slot triggers no pass if no owner has ready tasks; and
 * a slot that no task could use is not offered again until its worker or the queue may have changed.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Logger } from '../../common/index.ts';
import { FairCache, QUICK_PROOF_MS, SharedResource, ZkraftError } from '../../common/index.ts';
import {
  type LaneKey,
  laneName,
  type ReadyFilter,
  type ReadyKey,
  type ReadyTask,
  type ScheduledVersion,
  type SchedulingStore,
} from '../../store/index.ts';
import { claimsUnprovable, isTaskPayload } from '../../tasks/index.ts';
import type { CircuitCatalog } from '../circuits.ts';
import type { CoordinatorMetrics } from '../metrics.ts';
import type { Replica } from '../replica.ts';
import { isLive, isSameRequest, logFieldsOf, type RetryRule } from '../state/index.ts';
import {
  BulkOwners,
  type Chunk,
  ChunkPlan,
  chunkSize,
  LookaheadBudget,
  plannedSize,
  resultBytes,
  taskBytes,
} from './chunks.ts';
import type { EncryptionKeyCheck } from './encryption-key.ts';
import type { EvictedTasks } from './evicted-tasks.ts';
import { type Account, FairQueue, type Lane, newTurns, type Payer, type Turns } from './fair-queue.ts';
import type { Fleet } from './fleet.ts';
import { addTasks, type SchedulingPolicy, type TaskView, type WorkerView } from './policy.ts';
import { ReadyReader } from './ready-reader.ts';
import { PAGE_ROWS_MAX, type ReadyScanOptions, scanReady } from './ready-scan.ts';
import { Reservations } from './reservations.ts';
import type { WorkerSpeeds } from './speeds.ts';

export interface SchedulerOptions {
  readonly replica: Pick<Replica, 'state' | 'propose'>;
  readonly store: Pick<SchedulingStore, 'readyTasks' | 'readyLanes'>;
  readonly encryptionKey: Pick<EncryptionKeyCheck, 'isUsable'>;
  readonly policy: SchedulingPolicy;
  readonly catalog: Pick<CircuitCatalog, 'refresh' | 'cached' | 'prefetch' | 'labelOf'>;
  readonly fleet: Fleet;
  readonly evicted: EvictedTasks;
  readonly speeds: Pick<WorkerSpeeds, 'of' | 'estimateMs'>;
  readonly retry: RetryRule;
  readonly pollIntervalMs: number;
  /**
   * The scheduler stops leasing tasks while at least this many tasks have changes that are not yet written to the
   * database.
   */
  readonly outboxMax: number;
  /** Returns the number of an owner's proofs that await verification. */
  readonly unverifiedOf: (owner: string) => number;
  /** Returns whether the leader currently owns the database. */
  readonly ownsDatabase: () => boolean;
  /** Monotonic clock, in milliseconds. */
  readonly now: () => number;
  readonly wallNow: () => number;
  readonly metrics: CoordinatorMetrics;
  readonly logger: Logger;
}

export interface SchedulerCounts {
  tasksAssigned: number;
  assignmentsFailed: number;
  pollCycles: number;
}

/**
 * Maximum concurrent Raft proposals of a scheduling pass. At this limit, the pass waits for all its proposals to
 * finish. The limit bounds memory use.
 */
const PROPOSALS_MAX = 64;
/**
 * Minimum interval between the starts of two scheduling passes. A freed worker slot may stay idle for this long, which
 * is short compared with the time to generate a proof.
 */
const PASS_MS_MIN = 4;
/** Duration above which a pass is slow. */
const SLOW_PASS_MS = 50;
/**
 * Maximum pause after a slow pass that leased nothing. Up to this limit, the pause is as long as the pass. The limit is
 * needed because a pass can take very long if the process was suspended.
 */
const PAUSE_MS_MAX = 1_000;
/**
 * Number of proofs awaiting verification at which their owner gets no more slots. Further leases would only make the
 * replicated state larger, and keep the slots from other owners. At 10,000 proofs a second, it is a fifth of a second.
 */
const UNVERIFIED_MAX = 2_048;
/** Maximum number of tasks that a pass collects before it leases them. */
const PLANNED_MAX = 4_096;
/** Minimum interval between two log messages about tasks with an unsupported payload. */
const UNSUPPORTED_LOG_MS = 60_000;
/**
 * Minimum number of rows that the query for ready tasks requests for each priority. The number is small because each
 * extra row costs PostgreSQL about one page read, even if the pass does not use the row.
 */
const PAGE_ROWS_MIN = 16;
/** Maximum number of owners whose first pages one query reads. */
const OWNERS_PER_QUERY_MAX = 16;
/**
 * Budget for the public signals in the replicated state, plus those expected from leased tasks. One owner can use half
 * of it.
 */
export const RESULT_BYTES_MAX = 32 * 1024 * 1024;
/** Minimum interval between two counts of those signals, unless an owner is held back. A count visits every task. */
const RECOUNT_MS = 250;
/** Maximum number of an owner's tasks that a pass skips. Its later tasks wait until some of those are leased. */
export const SKIPPED_MAX = 4_096;
/**
 * Number of skipped tasks that await the confirmation of a fault, after which a pass reads no more such tasks. Any
 * number of them therefore leaves the owner's other tasks within reach.
 */
const UNCONFIRMED_MAX = 64;
/** Number of used attempts after which a task waits for a reliable worker. Until then, any worker can prove itself on it. */
const AT_RISK_ATTEMPTS = 4;
/** Number of skipped tasks that cost about as much as the query that finds a circuit blocked. */
const BLOCKED_LOOKUP_ROWS = 64;
/**
 * Limits of the `#blocked` cache. Entries expire because the scheduler is not notified when the tasks of a blocked
 * circuit are cancelled.
 */
const BLOCKED_LIMITS = { max: 256, ttlMs: 60_000 };

/** The progress of a pass through one lane's ready tasks. */
interface Scan {
  readonly lane: Lane;
  readonly rows: AsyncGenerator<ReadyTask>;
  /** The value of `lane.activation` before the first query. */
  readonly activation: number;
  /** The next task to consider, or undefined after the last task. */
  head: ReadyTask | undefined;
  /** Progress towards `SKIPPED_MAX`. If it is not 0, the next pass must scan the lane again. */
  skipped: number;
  /** Digests of the circuits whose tasks the scan no longer reads. */
  readonly excluded: Set<string>;
  /** Progress towards `UNCONFIRMED_MAX`. */
  unconfirmed: number;
  /** Whether the scan omits tasks that the next pass must read. */
  hasDeferred: boolean;
}

/** The working state of one scheduling pass. */
interface Pass {
  readonly plan: ChunkPlan;
  /** The tasks that have left the replicated state during the pass, whose rows may therefore be out of date. */
  readonly window: { has(taskId: string): boolean };
  readonly scans: Map<Lane, Scan>;
  /** The circuits that the pass has looked up, by digest. The value is undefined for a blocked circuit. */
  readonly circuits: Map<string, ScheduledVersion | undefined>;
  /** Digests of the blocked circuits. */
  readonly excluded: Set<string>;
  /** The ID of the reserved worker for each task that had a reservation when the pass started. */
  readonly reserved: Map<string, string>;
  /** The payers that the pass has served, each with its charge for planned chunks and reservations. */
  readonly plannedMs: Map<Payer, number>;
  /** The lanes of planned chunks, by `laneName`. */
  readonly lanes: Map<string, Lane>;
  /** The turns within each pool for the slots of its shared workers. */
  readonly poolTurns: Map<string, Turns>;
  /** Number of chunks leased. */
  leased: number;
}

/** What a pass did with a task. The next pass must consider a `waiting` task again, but not an `ignored` one. */
type Placement = 'planned' | 'waiting' | 'ignored';

export const taskViewOf = (row: ReadyTask, { cost }: ScheduledVersion): TaskView => ({
  owner: row.owner,
  isDedicated: row.isDedicated,
  pool: row.pool,
  circuitDigest: row.circuitDigest,
  cost,
  kind: row.payload.kind,
  priority: row.priority,
  failures: row.failures?.recent ?? [],
  isAtRisk: row.attempt - (row.failures?.excused ?? 0) >= AT_RISK_ATTEMPTS,
  isQuickItem:
    row.batchItem !== undefined && row.failures === undefined && cost.witnessMs + cost.proveMs < QUICK_PROOF_MS,
});

/** Returns what fair queuing charges for an owner's time on a worker, whether or not the task names the worker's pool. */
function payersOn({ owners, pool, isPoolOnly }: WorkerView, { account }: Lane): Payer[] {
  if (owners !== undefined) return [];
  const lane = pool === undefined ? undefined : account.lanes.get(pool);
  return [...(isPoolOnly ? [] : [account]), ...(lane === undefined ? [] : [lane])];
}

/** Selects the lanes that can use the slots which are being given out. */
type LaneFilter = (lane: Lane) => boolean;

/** Creates the scan of a lane whose first page has been read. The scan has no `head` until it is advanced. */
function createScan(lane: Lane, activation: number, pass: Pass, options: ReadyScanOptions): Scan {
  const onLevelEnd = (priority: number): void => {
    const omitsOnlyBlockedTasks = scan.excluded.size > 0 && !scan.hasDeferred;
    if (omitsOnlyBlockedTasks) lane.marks.finish(priority);
  };
  const filter = (): ReadyFilter => ({
    exceptCircuits: [...scan.excluded],
    exceptUnconfirmed: scan.unconfirmed >= UNCONFIRMED_MAX,
  });
  const scan: Scan = {
    lane,
    rows: scanReady({ ...options, onLevelEnd, filter }),
    activation,
    head: undefined,
    skipped: 0,
    unconfirmed: 0,
    excluded: new Set(pass.excluded),
    hasDeferred: false,
  };
  return scan;
}

/** Counts a task that the scan leaves for the next pass. */
function countSkipped(scan: Scan, { failures }: ReadyTask): void {
  scan.skipped += 1;
  const awaitsConfirmation = failures?.recent.some(claimsUnprovable);
  if (!awaitsConfirmation) return;
  scan.unconfirmed += 1;
  if (scan.unconfirmed >= UNCONFIRMED_MAX) scan.hasDeferred = true;
}

export class Scheduler {
  readonly counts: SchedulerCounts = { tasksAssigned: 0, assignmentsFailed: 0, pollCycles: 0 };
  /** Whether the last pass found the outbox full, or an owner for which `hasRoom` is false. */
  isThrottled = false;
  readonly fair = new FairQueue();
  /** The tasks that have reserved a worker. A reservation outlasts the turn of the task's owner. */
  readonly reservations = new Reservations();
  /** An upper bound on each owner's public signals. It is counted again only when it is large, which is rare. */
  #results: SharedResource;
  #countedMs = 0;
  readonly #options: SchedulerOptions;
  /** Digests of circuits that have pending tasks, but are unknown, suspended or too large for every worker. */
  readonly #blocked = new FairCache<true>(BLOCKED_LIMITS);
  readonly #reader: ReadyReader;
  readonly #bulk = new BulkOwners();
  readonly #lookahead = new LookaheadBudget();
  #unsupportedLoggedMs = Number.NEGATIVE_INFINITY;
  /** A lower bound on the free shared slots that no ready task can use. A pass stops when only that many are left. */
  #unusableSlots = 0;
  /** Whether `wake` was called since the last pass started, so that a task may now be able to use those slots. */
  #mustOfferAllSlots = false;
  #isStarted = false;
  #woken = false;
  /** Whether a slot was freed since the last pass started. */
  #slotFreed = false;
  /** Whether the next pass must look for owners with pending tasks, and scan from the head of each queue. */
  #mustRescan = true;
  #running: Promise<void> | undefined;
  #poll: NodeJS.Timeout | undefined;
  #pauseTimer: NodeJS.Timeout | undefined;
  #closed = false;
  #failing = false;

  constructor(options: SchedulerOptions) {
    this.#options = options;
    this.#reader = new ReadyReader({ ...options, fair: this.fair });
    this.#results = this.#countResults();
  }

  start(): void {
    this.#isStarted = true;
    this.#poll = setInterval(() => {
      this.#options.fleet.checkConnections();
      this.rescan();
    }, this.#options.pollIntervalMs);
    this.#poll.unref();
    this.wake();
  }

  /** Notifies the scheduler that a worker may have a free slot. */
  slotFreed(): void {
    this.#slotFreed = true;
    this.#begin();
  }

  /** Schedules a pass that offers every free slot, including those that no task could use before. */
  wake(): void {
    this.#mustOfferAllSlots = true;
    this.#woken = true;
    this.#begin();
  }

  /**
   * Notifies the scheduler that a lane has new tasks, which the next `runPass` reads. An SQL trigger announces each
   * insert with `NOTIFY`. `Leader.#onInserted` in src/coordinator/leader.ts passes the notifications to this method.
   */
  inserted(lane: LaneKey): void {
    this.fair.activate(lane).marks.inserted();
    this.wake();
  }

  /** Returns whether the leader can take more results of an owner. */
  hasRoom(owner: string): boolean {
    return this.#results.hasRoom(owner) && this.hasRoomToVerify(owner);
  }

  /** Returns whether the verifier keeps up with an owner's proofs. */
  hasRoomToVerify(owner: string): boolean {
    return this.#options.unverifiedOf(owner) < UNVERIFIED_MAX;
  }

  /** Schedules a pass that starts at the head of every owner's queue instead of at the saved scan positions. */
  rescan(): void {
    this.#mustRescan = true;
    this.wake();
  }

  /** Corrects the charge for a task whose lease has ended. If `provingMs` is undefined, the estimate stands. */
  settle(taskId: string, provingMs: number | undefined): void {
    this.fair.settle(taskId, provingMs);
  }

  /** Releases the worker that a task had reserved, if any, when the task has ended while pending. */
  ended(taskId: string): void {
    if (!this.reservations.has(taskId)) return;
    this.reservations.delete(taskId);
    this.wake();
  }

  /** Reads the first `rows` ready tasks of each of the `levels`, except those of blocked circuits. */
  readFirst(levels: readonly ReadyKey[], rows: number, exceptUnconfirmed: boolean): Promise<readonly ReadyTask[]> {
    return this.#reader.readyTasks(levels, rows, {
      exceptCircuits: this.#blocked.keys(),
      exceptUnconfirmed,
    });
  }

  async close(): Promise<void> {
    this.#closed = true;
    clearInterval(this.#poll);
    clearTimeout(this.#pauseTimer);
    await this.#running;
  }

  get #isDue(): boolean {
    if (this.#closed) return false;
    const mayHaveTasks = this.fair.hasBacklog || this.#mustRescan;
    return this.#woken || (this.#slotFreed && mayHaveTasks);
  }

  #begin(): void {
    const isRunningOrPaused = this.#running !== undefined || this.#pauseTimer !== undefined;
    if (!this.#isStarted || !this.#isDue || isRunningOrPaused) return;
    this.#running = this.#loop().finally(() => {
      this.#running = undefined;
      this.#begin();
    });
  }

  async #loop(): Promise<void> {
    while (this.#isDue) {
      this.#woken = false;
      this.#slotFreed = false;
      const startedMs = this.#options.now();
      const leased = await this.#tryPass();
      const elapsedMs = this.#options.now() - startedMs;
      if (leased === 0 && elapsedMs > SLOW_PASS_MS) {
        this.#pauseFor(Math.min(elapsedMs, PAUSE_MS_MAX));
        return;
      }
      if (elapsedMs < PASS_MS_MIN) await sleep(PASS_MS_MIN - elapsedMs);
    }
  }

  #pauseFor(ms: number): void {
    this.#pauseTimer = setTimeout(() => {
      this.#pauseTimer = undefined;
      this.#begin();
    }, ms);
    this.#pauseTimer.unref();
  }

  async #tryPass(): Promise<number> {
    const { logger } = this.#options;
    try {
      const leased = await this.runPass();
      if (this.#failing) logger.info('scheduling has resumed');
      this.#failing = false;
      return leased;
    } catch (error) {
      // Log only the first of consecutive failures.
      if (!this.#failing)
        logger.warn({ err: error }, 'could not schedule pending tasks; retrying at the next database poll');
      this.#failing = true;
      return 0;
    }
  }

  /** Runs one pass and returns the number of chunks leased. Simulations call this instead of `start`. */
  async runPass(): Promise<number> {
    const { replica, fleet, encryptionKey, evicted, outboxMax, ownsDatabase, now } = this.#options;
    const isOutboxFull = replica.state.outbox.size >= outboxMax;
    if (isOutboxFull) this.isThrottled = true;
    if (!ownsDatabase() || isOutboxFull) return 0;
    if (!(await encryptionKey.isUsable())) return 0;
    const changedSlots = fleet.refresh();
    this.#unusableSlots = Math.max(0, this.#unusableSlots - changedSlots);
    const isCountDue = this.isThrottled || now() - this.#countedMs >= RECOUNT_MS;
    if (isCountDue && this.#results.used > RESULT_BYTES_MAX / 4) this.#results = this.#countResults();
    if (fleet.index.freeSlots === 0) return 0;
    this.counts.pollCycles += 1;
    const excluded = await this.#stillBlocked();
    if (this.#mustRescan || this.#mustOfferAllSlots) this.#unusableSlots = 0;
    this.#mustOfferAllSlots = false;
    if (this.#mustRescan) await this.#reloadLanes();
    this.isThrottled = false;
    const window = evicted.open();
    const pass: Pass = {
      plan: new ChunkPlan(),
      window,
      scans: new Map(),
      circuits: new Map(),
      excluded,
      reserved: new Map(),
      plannedMs: new Map(),
      lanes: new Map(),
      poolTurns: new Map(),
      leased: 0,
    };
    this.fair.beginPass();
    try {
      await this.#placeReserved(pass);
      await this.#giveOutSlots(pass);
      await this.#giveOutLimitedSlots(pass);
      await this.#fillChunks(pass);
    } finally {
      await this.#leasePlan(pass);
      this.fair.endPass();
      window.close();
    }
    // The pass set aside memory for full chunks. If a chunk was not filled, a waiting task may now fit, so run another
    // pass.
    if (pass.leased > 0 && this.reservations.size > 0) this.#woken = true;
    return pass.leased;
  }

  async #reloadLanes(): Promise<void> {
    this.#mustRescan = false;
    try {
      const readAt = this.fair.sequence;
      const { lanes, weights } = await this.#options.store.readyLanes();
      this.fair.reload(lanes, weights, readAt);
    } catch (error) {
      this.#mustRescan = true;
      throw error;
    }
  }

  #mayContinue(): boolean {
    return !this.#closed && this.#options.ownsDatabase();
  }

  /** Places each task that has a reservation, or renews the reservation. These tasks have already had their turn. */
  async #placeReserved(pass: Pass): Promise<void> {
    for (const { row, workerId } of this.reservations.list()) {
      if (!pass.circuits.has(row.circuitDigest)) await this.#lookUp(row, pass);
      if (!this.#mayContinue()) return;
      // The task may have been cancelled during the lookup.
      if (!this.reservations.has(row.id)) continue;
      this.reservations.delete(row.id);
      if (!this.#results.hasRoom(row.owner)) continue;
      pass.reserved.set(row.id, workerId);
      this.#placeIfRunnable(row, this.fair.activate(row), pass);
    }
  }

  /** Gives each free slot of a shared worker to the owner whose turn it is. */
  async #giveOutSlots(pass: Pass): Promise<void> {
    const { index } = this.#options.fleet;
    const isOpen = ({ account, pool }: Lane): boolean => !account.isDedicated && index.sharedFreeSlots(pool) > 0;
    const nextOwners = (): Account[] => this.fair.next(Math.min(index.sharedFreeSlots(), OWNERS_PER_QUERY_MAX));
    // The owner's own tag decides whether a pool's tasks get the slot, but the tags in that pool decide whose tasks do.
    const consider = async (scan: Scan): Promise<void> => {
      const { pool } = scan.lane;
      if (pool === undefined) return await this.#considerHead(scan, pass);
      const turns = pass.poolTurns.get(pool) ?? this.fair.turnsIn(pool);
      pass.poolTurns.set(pool, turns);
      // That owner's own order holds too, unless a task without a pool could take another worker out of turn.
      const areAllInPool = index.sharedFreeSlots(pool) === index.sharedFreeSlots();
      const hadTurn = await this.#takeNextTurn(
        turns,
        (lane) => (areAllInPool || lane.pool === pool) && isOpen(lane),
        pass,
      );
      if (!hadTurn) await this.#considerHead(scan, pass);
    };
    while (index.sharedFreeSlots() > this.#unusableSlots && this.#mayContinue()) {
      const account = this.fair.first;
      if (account === undefined) {
        this.#unusableSlots = index.sharedFreeSlots();
        return;
      }
      const mayHaveMore = await this.#takeTurn(account, nextOwners, isOpen, pass, consider);
      if (!mayHaveMore) this.fair.setAside(account);
    }
  }

  /** Gives out the free slots of the workers that are limited to owners, and then of those that are limited to a pool. */
  async #giveOutLimitedSlots(pass: Pass): Promise<void> {
    const { index } = this.#options.fleet;
    const takeAll = async (turns: Turns, isOpen: LaneFilter): Promise<void> => {
      while (turns.order.size > 0 && this.#mayContinue()) await this.#takeNextTurn(turns, isOpen, pass);
    };
    const rotation = newTurns(this.fair.backlogged(index.ownersWithFreeSlots()), ({ limitedTurn }) => limitedTurn);
    await takeAll(rotation, (lane) => index.limitedFreeSlots(lane) > 0);
    for (const pool of this.fair.waitingPools) {
      if (index.poolOnlyFreeSlots(pool) === 0) continue;
      const isOpen = (lane: Lane): boolean =>
        lane.pool === pool && !lane.account.isDedicated && index.poolOnlyFreeSlots(pool) > 0;
      await takeAll(this.fair.turnsIn(pool), isOpen);
    }
  }

  /** Gives a turn to the first owner, and removes the owner if it cannot use another. Returns false if none was left. */
  async #takeNextTurn({ order, keyOf }: Turns, isOpen: LaneFilter, pass: Pass): Promise<boolean> {
    const account = order.first;
    if (account === undefined) return false;
    const mayHaveMore = await this.#takeTurn(account, () => order.lowest(OWNERS_PER_QUERY_MAX), isOpen, pass);
    if (mayHaveMore) order.set(account, keyOf(account));
    else order.delete(account);
    return true;
  }

  /**
   * Considers the highest-ranking task of an owner's open lanes, or first reads those lanes together with those of
   * `nextOwners`, which must begin with this owner. Returns false if the owner has nothing more for these slots.
   */
  async #takeTurn(
    account: Account,
    nextOwners: () => Account[],
    isOpen: LaneFilter,
    pass: Pass,
    consider = (scan: Scan): Promise<void> => this.#considerHead(scan, pass),
  ): Promise<boolean> {
    const openLanesOf = ({ lanes }: Account): Lane[] =>
      [...lanes.values()].filter((lane) => lane.isBacklogged && isOpen(lane));
    const scans = openLanesOf(account).map((lane) => pass.scans.get(lane));
    if (scans.includes(undefined)) {
      const hasRoom = ({ owner }: Account): boolean => this.hasRoom(owner);
      const next = nextOwners();
      if (!next.every(hasRoom)) this.isThrottled = true;
      if (!hasRoom(account)) return false;
      await this.#openScans(next.filter(hasRoom).flatMap(openLanesOf), pass);
      return true;
    }
    const best = this.#highestOf(scans as Scan[]);
    if (best !== undefined) await consider(best);
    return best !== undefined;
  }

  /** Returns the scan whose next task has the highest rank, unless all have ended. */
  #highestOf(scans: readonly Scan[]): Scan | undefined {
    const { policy, wallNow } = this.#options;
    const rankOf = ({ priority, createdAt }: ReadyTask): number =>
      policy.rank(priority, createdAt.getTime(), wallNow());
    let best: Scan | undefined;
    for (const scan of scans) {
      if (scan.head === undefined) continue;
      if (best?.head === undefined || rankOf(scan.head) > rankOf(best.head)) best = scan;
    }
    return best;
  }

  /** Fills the planned chunks. Their lanes take turns, because all scans share the lookahead budget. */
  async #fillChunks(pass: Pass): Promise<void> {
    const hasRoom = (lane: Lane): boolean => pass.plan.hasRoomForLane(lane) && this.#mayContinue();
    await this.#openScans([...pass.lanes.values()].filter(hasRoom), pass);
    const canFill = ({ lane, head }: Scan): boolean => head !== undefined && hasRoom(lane);
    let scans = [...pass.scans.values()];
    while (scans.length > 0) {
      for (const scan of scans) if (canFill(scan)) await this.#considerHead(scan, pass);
      scans = scans.filter(canFill);
    }
  }

  /** Reads the first pages of the lanes that the pass has not yet scanned, in one query. */
  async #openScans(wanted: readonly Lane[], pass: Pass): Promise<void> {
    const { policy, fleet, wallNow } = this.#options;
    const lanes = this.#reader.together(wanted.filter((lane) => !pass.scans.has(lane)));
    if (lanes.length === 0) return;
    // Read more rows than there are free slots, because some tasks may have no eligible worker.
    const slotsOf = ({ owner, pool, account }: Lane): number =>
      fleet.index.freeSlotsFor({ owner, pool, isDedicated: account.isDedicated });
    const rowsForSlots = PAGE_ROWS_MIN + 2 * Math.max(...lanes.map(slotsOf));
    const rowsForChunks = lanes.reduce((sum, { chunkRows }) => sum + chunkRows, 0);
    const rows = rowsForSlots + rowsForChunks;
    const pageRows = Math.min(PAGE_ROWS_MAX, Math.ceil(rows / lanes.length));
    const starts = lanes.map((lane) => ({ lane, activation: lane.activation, from: lane.marks.begin() }));
    const positions = starts.flatMap(({ from }) => from);
    const page = await this.#reader.readyTasks(positions, pageRows, { exceptCircuits: [...pass.excluded] });
    const common = { store: this.#reader, rank: policy.rank, nowMs: wallNow(), pageRows };
    for (const { lane, activation, from } of starts) {
      lane.chunkRows = 0;
      const firstPage = page.filter(({ owner, pool }) => owner === lane.owner && pool === lane.pool);
      if (firstPage[0] !== undefined) lane.account.isDedicated = firstPage[0].isDedicated === true;
      const scan = createScan(lane, activation, pass, { ...common, from, firstPage });
      pass.scans.set(lane, scan);
      await this.#advance(scan);
    }
  }

  /** Moves a scan to its next task. After the last task, the lane gets no more turns in this pass. */
  async #advance(scan: Scan): Promise<void> {
    const { lane } = scan;
    scan.head = scan.skipped < SKIPPED_MAX ? (await scan.rows.next()).value : undefined;
    if (scan.head !== undefined) return;
    const mayHaveTasks = scan.skipped > 0 || scan.hasDeferred || lane.activation !== scan.activation;
    if (!mayHaveTasks) this.fair.deactivate(lane);
  }

  /** Tries to put the next task of a scan, which must have one, into a chunk, and advances the scan. */
  async #considerHead(scan: Scan, pass: Pass): Promise<void> {
    const { lane } = scan;
    const row = scan.head as ReadyTask;
    if (!this.#results.hasRoom(lane.owner)) {
      this.isThrottled = true;
      scan.head = undefined;
      return;
    }
    if (!pass.circuits.has(row.circuitDigest)) {
      await this.#lookUp(row, pass);
      if (pass.excluded.has(row.circuitDigest)) scan.skipped += BLOCKED_LOOKUP_ROWS;
    }
    if (pass.excluded.has(row.circuitDigest)) scan.excluded.add(row.circuitDigest);
    if (scan.hasDeferred) lane.marks.freeze();
    lane.marks.visit(row);
    const placement = this.#placeIfReady(row, lane, pass);
    if (placement === 'waiting') countSkipped(scan, row);
    else lane.marks.consume(row);
    await this.#advance(scan);
    const { tasks } = pass.plan;
    const mustStopFilling = tasks >= PLANNED_MAX || (tasks > 0 && this.#lookahead.isSpent);
    if (mustStopFilling) await this.#leasePlan(pass);
  }

  /** Leases the planned chunks. Each owner is then charged for its tasks, instead of for full chunks. */
  async #leasePlan(pass: Pass): Promise<void> {
    for (const [payer, ms] of pass.plannedMs) this.fair.charge(payer, -ms);
    pass.plannedMs.clear();
    const chunks = pass.plan.take();
    while (chunks.length > 0) {
      const proposed = chunks.splice(0, PROPOSALS_MAX);
      const granted = await Promise.all(proposed.map((chunk) => this.#lease(chunk, pass)));
      pass.leased += granted.filter(Boolean).length;
    }
  }

  /** Charges for a chunk or a reservation until the plan is leased. */
  #chargePlanned(payers: readonly Payer[], ms: number, pass: Pass): void {
    for (const payer of payers) {
      if (!pass.plannedMs.has(payer)) this.fair.serve(payer);
      pass.plannedMs.set(payer, (pass.plannedMs.get(payer) ?? 0) + ms);
      this.fair.charge(payer, ms);
    }
  }

  /** Counts the public signals that the replicated state will hold if all leased tasks complete. */
  #countResults(): SharedResource {
    const { replica, catalog, now } = this.#options;
    this.#countedMs = now();
    const results = new SharedResource({ total: RESULT_BYTES_MAX, unit: 'bytes of public signals' });
    for (const task of replica.state.tasks.values()) {
      if (!('owner' in task.spec)) continue;
      const circuit = isLive(task) ? catalog.cached(task.spec.circuitDigest) : undefined;
      const storedBytes = task.publicSignals?.length ?? 0;
      results.count(task.spec.owner, circuit === undefined ? storedBytes : resultBytes(circuit));
    }
    return results;
  }

  /**
   * Returns a cached circuit version, or undefined if the version is unknown, suspended or too large for every worker.
   */
  #runnable(digest: string): ScheduledVersion | undefined {
    const circuit = this.#options.catalog.cached(digest);
    if (circuit === undefined || circuit.isSuspended) return undefined;
    const { keyBytes, proofBytes } = circuit.cost;
    const { memoryBytesMax } = this.#options.fleet.index;
    const fitsSomeWorker = memoryBytesMax !== undefined && keyBytes + proofBytes <= memoryBytesMax;
    return fitsSomeWorker ? circuit : undefined;
  }

  /** Checks the blocked circuits again, and returns the digests of those that remain blocked. */
  async #stillBlocked(): Promise<Set<string>> {
    const digests = this.#blocked.keys();
    await this.#options.catalog.refresh(digests);
    for (const digest of digests) {
      if (this.#runnable(digest) === undefined) continue;
      this.#blocked.delete(digest);
      this.#mustRescan = true;
    }
    return new Set(this.#blocked.keys());
  }

  async #lookUp({ owner, circuitDigest: digest }: ReadyTask, pass: Pass): Promise<void> {
    const { catalog } = this.#options;
    await catalog.refresh([digest]);
    const circuit = this.#runnable(digest);
    pass.circuits.set(digest, circuit);
    if (circuit !== undefined) return await catalog.prefetch(digest);
    this.#blocked.set(digest, true, owner);
    pass.excluded.add(digest);
  }

  /** Places a scanned task, unless its row is out of date or `#placeReserved` has already considered it. */
  #placeIfReady(row: ReadyTask, lane: Lane, pass: Pass): Placement {
    const held = this.#options.replica.state.tasks.get(row.id);
    // A task that is `pending` in the replicated state awaits a retry. The task can be leased only after the projector
    // has written its status to the database and the task has been evicted from the state.
    if (held?.phase === 'pending') return 'waiting';
    const isRowOutdated = held !== undefined || pass.window.has(row.id);
    if (isRowOutdated) return 'ignored';
    if (pass.reserved.has(row.id)) return 'waiting';
    return this.#placeIfRunnable(row, lane, pass);
  }

  /** Places a task, unless its circuit is blocked or its payload is unsupported. */
  #placeIfRunnable(row: ReadyTask, lane: Lane, pass: Pass): Placement {
    const circuit = pass.circuits.get(row.circuitDigest);
    // The scheduler rescans the queue when the circuit is unblocked.
    if (circuit === undefined) return 'ignored';
    const placement = this.#isSupported(row) ? this.#place(row, circuit, lane, pass) : 'waiting';
    if (placement === 'planned') this.#results.count(row.owner, resultBytes(circuit));
    else if (pass.plan.tasks > 0) this.#lookahead.skipped();
    return placement;
  }

  /**
   * Starts a chunk with the task, or else adds the task to a chunk, or else tries to reserve a worker for it. The
   * chunks stay in `pass.plan` until they are leased.
   */
  #place(row: ReadyTask, circuit: ScheduledVersion, lane: Lane, pass: Pass): Placement {
    const { policy, fleet, speeds, now } = this.#options;
    const { plan } = pass;
    const isRetry = row.failures !== undefined;
    const isBulk = row.batchItem !== undefined && this.#bulk.has(row.owner, now());
    const estimatedMs = speeds.estimateMs(circuit);
    // Short chunks inflate the estimate, because it includes their time in transit, and would then stay short.
    const proofMs = isBulk ? Math.min(estimatedMs, circuit.cost.witnessMs + circuit.cost.proveMs) : estimatedMs;
    const joinsFirst = !isRetry && (fleet.index.freeSlots === 0 || plan.prefersJoining(row, proofMs, isBulk));
    if (joinsFirst && plan.join(row)) return this.#joined(lane);

    const task = taskViewOf(row, circuit);
    const worker = this.#choose(task, row, pass);
    if (worker !== undefined) {
      const mayChunk = fleet.takeSlot(worker, task);
      const size = mayChunk ? plannedSize(row, circuit, worker, speeds.of(worker.id, row.circuitDigest)) : 1;
      plan.start(row, worker, size);
      pass.lanes.set(laneName(lane), lane);
      addTasks(worker, task, size);
      worker.freeTaskBytes -= size * taskBytes(row, circuit);
      fleet.update(worker);
      if (worker.owners !== undefined) this.fair.serveLimited(lane.account);
      this.#chargePlanned(payersOn(worker, lane), size * estimatedMs, pass);
      this.#lookahead.refill(now());
      return 'planned';
    }

    const retryCandidates = (workers: readonly WorkerView[]) =>
      policy.candidates(task, [...workers, ...fleet.index.largest(task, 0)]);
    if (plan.join(row, isRetry ? retryCandidates : undefined)) return this.#joined(lane);

    const mayReserve = fleet.index.freeSlotsFor(task) > 0 || pass.reserved.has(row.id);
    if (!mayReserve) return 'waiting';
    const reserved = this.#reserve(task, row, lane, pass);
    if (reserved) this.#chargePlanned(payersOn(reserved, lane), chunkSize(reserved, estimatedMs) * estimatedMs, pass);
    return 'waiting';
  }

  /** Records that a task has joined a chunk, which makes it worthwhile to read further ahead. */
  #joined(lane: Lane): Placement {
    lane.chunkRows += 2;
    this.#lookahead.matched();
    return 'planned';
  }

  /** Chooses a connected worker with a free slot, from the index's shortlist and the worker that the task reserved. */
  #choose(task: TaskView, row: ReadyTask, pass: Pass): WorkerView | undefined {
    const { policy, fleet } = this.#options;
    while (fleet.index.freeSlotsFor(task) > 0) {
      const worker = policy.choose(task, [...this.#reservedFor(row, pass), ...fleet.index.shortlist(task)]);
      if (worker === undefined || fleet.confirmAvailable(worker)) return worker;
    }
    return undefined;
  }

  /** Returns the worker that the task had reserved when the pass started, as a list of at most one. */
  #reservedFor({ id }: ReadyTask, pass: Pass): WorkerView[] {
    const workerId = pass.reserved.get(id);
    if (workerId === undefined) return [];
    const worker = this.#options.fleet.index.get(workerId);
    return worker === undefined ? [] : [worker];
  }

  /**
   * Reserves and returns a worker for a waiting task, so that no other task starts a chunk on that worker. If no worker
   * can be reserved, the task is not a retry, and no chunk of the task's circuit has room, the pass stops reading the
   * lane's tasks of that circuit. Other lanes may have other workers.
   */
  #reserve(task: TaskView, row: ReadyTask, lane: Lane, pass: Pass): WorkerView | undefined {
    const { policy, fleet } = this.#options;
    const { size } = this.reservations;
    // A free slot of the owner's limited workers must not give it a shared worker out of turn.
    const mayShare = fleet.index.sharedFreeSlots(row.pool) > 0 || pass.reserved.has(row.id);
    const largest = fleet.index
      .largest(task, size)
      .filter((worker) => mayShare || !payersOn(worker, lane).includes(lane.account));
    const workers = policy.candidates(task, [...this.#reservedFor(row, pass), ...largest]);
    const worker = policy.chooseReserved(task, this.reservations.allowed(row.owner, workers));
    if (worker !== undefined) {
      worker.freeSlots = 0;
      worker.isReserved = true;
      fleet.update(worker);
      this.reservations.add(row, worker.id);
      return worker;
    }
    const scan = pass.scans.get(lane);
    const isRetry = task.failures.length > 0;
    if (scan !== undefined && !isRetry && !pass.plan.hasRoomForCircuit(task.circuitDigest)) {
      scan.excluded.add(task.circuitDigest);
      scan.hasDeferred = true;
    }
    return undefined;
  }

  /** Returns whether this release understands the task's payload, which a newer gateway may have written. */
  #isSupported(task: ReadyTask): boolean {
    if (isTaskPayload(task.payload)) return true;
    const { now, logger } = this.#options;
    if (now() - this.#unsupportedLoggedMs >= UNSUPPORTED_LOG_MS) {
      this.#unsupportedLoggedMs = now();
      logger.warn(
        logFieldsOf(task),
        'skipped a pending task whose kind or payload this release does not support; upgrade the coordinators or cancel the task',
      );
    }
    return false;
  }

  /**
   * Leases a chunk, omitting tasks that were cancelled while the chunk was being filled. Returns whether the leases
   * were granted.
   *
   * This method only proposes the assignment. After the commit, `assignChunk` in src/coordinator/state/apply.ts
   * creates the leases, and their `assigned` events make `Leader.#onAssigned` in src/coordinator/leader.ts call
   * `Deliveries.send` in src/coordinator/scheduler/deliveries.ts.
   */
  async #lease({ rows: chosen, worker }: Chunk, pass: Pass): Promise<boolean> {
    const { replica, catalog, retry, speeds, metrics, logger, now, wallNow } = this.#options;
    const rows = chosen.filter(({ id }) => !pass.window.has(id) && !replica.state.tasks.has(id));
    const [first] = rows;
    if (first === undefined) return false;
    const estimatedMs = speeds.estimateMs(pass.circuits.get(first.circuitDigest) as ScheduledVersion);
    this.fair.chargeTasks(payersOn(worker, pass.lanes.get(laneName(first)) as Lane), rows, estimatedMs);
    if (first.batchItem !== undefined) this.#bulk.record(first.owner, rows.length, now());
    const fieldsOf = (row: ReadyTask) => ({
      worker_id: worker.id,
      ...logFieldsOf(row),
      ...(rows.length === 1 ? {} : { tasks: rows.length, batch_id: row.batchItem?.batchId }),
    });
    const fields = fieldsOf(first);
    if (rows.length > 1) metrics.observe('coordinator_chunk_tasks', rows.length);
    try {
      const { events } = await replica.propose({
        kind: 'chunk_assigned',
        owner: first.owner,
        isDedicated: first.isDedicated,
        pool: first.pool,
        priority: first.priority || undefined,
        circuitId: first.circuitId,
        circuitDigest: first.circuitDigest,
        items: rows.map(({ id, requestId, traceId, payload, inputBytes, attempt, failures }) => ({
          id,
          requestId,
          traceId,
          payload,
          inputBytes,
          attempt: attempt + 1,
          failures,
        })),
        retry,
        workerId: worker.id,
        sessionId: worker.sessionId,
      });
      const [event] = events;
      if (event?.kind !== 'assigned') {
        this.#recordFailure(rows);
        logger.debug(
          { ...fields, reason: event?.kind === 'rejected' ? event.reason : event?.kind },
          'assignment rejected by the state machine',
        );
        return false;
      }
      this.counts.tasksAssigned += rows.length;
      // The preemptor may have reserved a worker for one of these tasks during the pass.
      if (this.reservations.size > 0) for (const { id } of rows) this.reservations.delete(id);
      metrics.add('coordinator_assignments_total');
      const leasedAtMs = wallNow();
      const labels = { circuit: catalog.labelOf(first.circuitDigest) };
      for (const [i, row] of rows.entries()) {
        if (row.attempt === 0)
          metrics.time('coordinator_queue_wait_seconds', leasedAtMs - row.createdAt.getTime(), labels);
        // Consecutive tasks of one request share a log line.
        if (isSameRequest(row, rows[i - 1])) continue;
        logger.info({ circuit: row.circuitId, ...fieldsOf(row), attempt: row.attempt + 1 }, 'task leased');
      }
      return true;
    } catch (error) {
      this.#recordFailure(rows);
      logger.warn({ ...fields, err: ZkraftError.from(error) }, 'could not commit the assignment to the Raft log');
      return false;
    }
  }

  /** Refunds the tasks of a failed assignment, and makes the next pass read them again. */
  #recordFailure(rows: readonly ReadyTask[]): void {
    this.counts.assignmentsFailed += 1;
    this.#mustRescan = true;
    for (const { id } of rows) this.fair.settle(id, 0);
  }
}
