/**
 * The scheduling loop. It runs one pass at a time, triggered by new tasks, freed slots and a periodic poll.
 *
 * A pass gives each free slot to the owner whose turn it is (fair-queue.ts), and reads that owner's ready tasks in rank
 * order. Each task starts a chunk (chunks.ts) on the worker that the policy chooses. If no slot is free for a task, the
 * task joins a chunk of its group or is skipped. The pass reserves a worker for a skipped task, so that smaller tasks
 * cannot keep taking the memory that the skipped task needs. The cost of a pass depends on the number of tasks that it
 * reads, and only logarithmically on the numbers of workers and owners.
 *
 * The free slots of workers that are limited to owners, and lent spare slots, then go to those owners in rotation.
 *
 * Four rules limit the load on the database: passes have a minimum interval; a slow pass that leased nothing is
 * followed by an equally long pause, up to one second; a freed slot triggers no pass if no owner has ready tasks; and
 * a slot that no task could use is not offered again until its worker or the queue may have changed.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Logger } from '../../common/index.ts';
import { FairCache, SharedResource, ZkraftError } from '../../common/index.ts';
import {
  type ReadyFilter,
  type ReadyTask,
  readyFromStart,
  type ScheduledVersion,
  type SchedulingStore,
} from '../../store/index.ts';
import { isTaskPayload } from '../../tasks/index.ts';
import type { CircuitCatalog } from '../circuits.ts';
import type { CoordinatorMetrics } from '../metrics.ts';
import type { Replica } from '../replica.ts';
import { claimsUnprovable, isLive, type RetryRule } from '../state/index.ts';
import { type Chunk, ChunkPlan, chunkSize, LookaheadBudget, plannedSize, resultBytes } from './chunks.ts';
import type { EncryptionKeyCheck } from './encryption-key.ts';
import type { EvictedTasks } from './evicted-tasks.ts';
import { type Account, FairQueue } from './fair-queue.ts';
import type { Fleet } from './fleet.ts';
import { addTasks, type SchedulingPolicy, type TaskView, type WorkerView } from './policy.ts';
import { ReadyReader } from './ready-reader.ts';
import { PAGE_ROWS_MAX, scanReady } from './ready-scan.ts';
import { Reservations } from './reservations.ts';
import type { WorkerSpeeds } from './speeds.ts';

export interface SchedulerOptions {
  readonly replica: Pick<Replica, 'state' | 'propose'>;
  readonly store: Pick<SchedulingStore, 'readyTasks' | 'readyOwners'>;
  readonly encryptionKey: Pick<EncryptionKeyCheck, 'isUsable'>;
  readonly policy: SchedulingPolicy;
  readonly catalog: Pick<CircuitCatalog, 'refresh' | 'cached' | 'prefetch'>;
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
/**
 * Maximum pause after a slow pass that leased nothing. Up to this limit, the pause is as long as the pass. The limit is
 * needed because a pass can take very long if the process was suspended.
 */
const PAUSE_MS_MAX = 1_000;
/**
 * Number of proofs awaiting verification at which their owner gets no more slots. Further leases would only make the
 * replicated state larger, and keep the slots from other owners.
 */
const UNVERIFIED_MAX = 1_024;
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
/** Maximum number of an owner's tasks that a pass skips. Its later tasks wait until some of those are leased. */
export const SKIPPED_MAX = 4_096;
/** Number of skipped tasks that await the confirmation of a fault, after which a pass reads no more such tasks. */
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

/** The progress of a pass through one owner's ready tasks. */
interface Scan {
  readonly account: Account;
  readonly rows: AsyncGenerator<ReadyTask>;
  /** The value of `account.activation` before the first query. */
  readonly activation: number;
  /** The next task to consider, or undefined after the last task. */
  head: ReadyTask | undefined;
  /** Progress towards `SKIPPED_MAX`. If it is not 0, the next pass must scan the owner again. */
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
  readonly window: { has(taskId: string): boolean };
  readonly scans: Map<Account, Scan>;
  /** The circuits that the pass has looked up, by digest. The value is undefined for a blocked circuit. */
  readonly circuits: Map<string, ScheduledVersion | undefined>;
  /** Digests of the blocked circuits. */
  readonly excluded: Set<string>;
  /** The ID of the reserved worker for each task that had a reservation when the pass started. */
  readonly reserved: Map<string, string>;
  /** The owners that the pass has served, each with its charge for planned chunks and reservations. */
  readonly plannedMs: Map<Account, number>;
  /** The accounts of the owners of planned chunks, by owner. */
  readonly accounts: Map<string, Account>;
  /** Number of chunks leased. */
  leased: number;
}

export const taskViewOf = (row: ReadyTask, { cost }: ScheduledVersion): TaskView => ({
  owner: row.owner,
  isDedicated: row.isDedicated,
  circuitDigest: row.circuitDigest,
  cost,
  kind: row.payload.kind,
  failures: row.failures?.recent ?? [],
  isAtRisk: row.attempt - (row.failures?.excused ?? 0) >= AT_RISK_ATTEMPTS,
});

export class Scheduler {
  readonly counts: SchedulerCounts = { tasksAssigned: 0, assignmentsFailed: 0, pollCycles: 0 };
  /** Whether the last pass that read the queue found an owner for which `hasRoom` is false. */
  isThrottled = false;
  readonly fair = new FairQueue();
  /** The tasks that have reserved a worker. A reservation outlasts the turn of the task's owner. */
  readonly reservations = new Reservations();
  /** An upper bound on each owner's public signals. It is counted again only when it is large, which is rare. */
  #results: SharedResource;
  readonly #options: SchedulerOptions;
  /** Digests of circuits that have pending tasks, but are unknown, suspended or too large for every worker. */
  readonly #blocked = new FairCache<true>(BLOCKED_LIMITS);
  readonly #reader: ReadyReader;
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

  wake(): void {
    this.#mustOfferAllSlots = true;
    this.#woken = true;
    this.#begin();
  }

  /** Notifies the scheduler that an owner has new tasks. */
  inserted(owner: string): void {
    this.fair.activate(owner).marks.inserted();
    this.wake();
  }

  /** Returns whether the leader can take more results of an owner. */
  hasRoom(owner: string): boolean {
    return this.#results.hasRoom(owner) && this.#options.unverifiedOf(owner) < UNVERIFIED_MAX;
  }

  #mustThrottle({ owner }: Account): boolean {
    const isFull = !this.hasRoom(owner);
    this.isThrottled ||= isFull;
    return isFull;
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
    if (this.reservations.delete(taskId)) this.wake();
  }

  /** Reads the first `rows` ready tasks of each of an owner's priorities, except those of blocked circuits. */
  readFirst(owner: string, rows: number, exceptUnconfirmed: boolean): Promise<readonly ReadyTask[]> {
    return this.#reader.readyTasks(readyFromStart(owner), rows, {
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
    return !this.#closed && (this.#woken || (this.#slotFreed && (this.fair.hasBacklog || this.#mustRescan)));
  }

  #begin(): void {
    if (!this.#isStarted || !this.#isDue || this.#running !== undefined || this.#pauseTimer !== undefined) return;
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
      if (leased === 0 && elapsedMs > 50) return this.#pauseFor(Math.min(elapsedMs, PAUSE_MS_MAX));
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
    const { replica, fleet, encryptionKey, evicted, outboxMax, ownsDatabase } = this.#options;
    if (!ownsDatabase() || replica.state.outbox.size >= outboxMax || !(await encryptionKey.isUsable())) return 0;
    this.#unusableSlots = Math.max(0, this.#unusableSlots - fleet.refresh());
    if (this.#results.used > RESULT_BYTES_MAX / 4) this.#results = this.#countResults();
    if (fleet.index.freeSlots === 0) return 0;
    this.counts.pollCycles += 1;
    const excluded = await this.#stillBlocked();
    if (this.#mustRescan || this.#mustOfferAllSlots) this.#unusableSlots = 0;
    this.#mustOfferAllSlots = false;
    if (this.#mustRescan) await this.#reloadOwners();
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
      accounts: new Map(),
      leased: 0,
    };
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

  async #reloadOwners(): Promise<void> {
    this.#mustRescan = false;
    try {
      const { owners, weights } = await this.#options.store.readyOwners();
      this.fair.reload(owners, weights);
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
      if (!this.reservations.delete(row.id) || !this.#results.hasRoom(row.owner)) continue;
      pass.reserved.set(row.id, workerId);
      this.#mustWait(row, this.fair.activate(row.owner), pass);
    }
  }

  /** Gives each free slot of a shared worker to the owner whose turn it is. */
  async #giveOutSlots(pass: Pass): Promise<void> {
    const { index } = this.#options.fleet;
    while (index.sharedFreeSlots > this.#unusableSlots && this.#mayContinue()) {
      const [account] = this.fair.next(1);
      if (account === undefined) {
        this.#unusableSlots = index.sharedFreeSlots;
        return;
      }
      const scan = pass.scans.get(account);
      if (account.isDedicated || (scan === undefined && this.#mustThrottle(account))) this.fair.setAside(account);
      else if (scan !== undefined) await this.#considerHead(scan, pass);
      else {
        const turns = this.fair.next(Math.min(index.sharedFreeSlots, OWNERS_PER_QUERY_MAX));
        await this.#openScans(
          turns.filter((next) => !next.isDedicated && !this.#mustThrottle(next)),
          pass,
        );
      }
    }
  }

  /** Gives the free slots of limited workers to the owners that their invitations name, one slot in each turn. */
  async #giveOutLimitedSlots(pass: Pass): Promise<void> {
    const { index } = this.#options.fleet;
    const canPlace = (account: Account): boolean => index.limitedFreeSlots(account.owner) > 0 && this.#mayContinue();
    const turns = this.fair.limitedTurns(index.ownersWithFreeSlots());
    // The loop also visits the owners that it appends.
    for (const [i, account] of turns.entries()) {
      if (!canPlace(account) || this.#mustThrottle(account)) continue;
      if (!pass.scans.has(account)) await this.#openScans(turns.slice(i, i + OWNERS_PER_QUERY_MAX), pass);
      const scan = pass.scans.get(account) as Scan;
      const { limitedTurn } = account;
      while (scan.head !== undefined && account.limitedTurn === limitedTurn && canPlace(account))
        await this.#considerHead(scan, pass);
      if (scan.head !== undefined) turns.push(account);
    }
  }

  /** Fills the planned chunks. Their owners take turns, because all scans share the lookahead budget. */
  async #fillChunks(pass: Pass): Promise<void> {
    const hasRoom = ({ owner }: Account): boolean => pass.plan.hasRoomForOwner(owner) && this.#mayContinue();
    await this.#openScans([...pass.accounts.values()].filter(hasRoom), pass);
    const canFill = ({ account, head }: Scan): boolean => head !== undefined && hasRoom(account);
    for (let scans = [...pass.scans.values()]; scans.length > 0; scans = scans.filter(canFill)) {
      for (const scan of scans) if (canFill(scan)) await this.#considerHead(scan, pass);
    }
  }

  /** Reads the first pages of the owners that the pass has not yet scanned, in one query. */
  async #openScans(owners: readonly Account[], pass: Pass): Promise<void> {
    const { policy, fleet, wallNow } = this.#options;
    const store = this.#reader;
    const accounts = store.together([...new Set(owners)].filter((account) => !pass.scans.has(account)));
    if (accounts.length === 0) return;
    // Read more rows than there are free slots, because some tasks may have no eligible worker.
    const slots = accounts.reduce((max, account) => Math.max(max, fleet.index.freeSlotsFor(account)), 0);
    const rows = accounts.reduce((sum, { chunkRows }) => sum + chunkRows, PAGE_ROWS_MIN + 2 * slots);
    const pageRows = Math.min(PAGE_ROWS_MAX, Math.ceil(rows / accounts.length));
    const starts = accounts.map((account) => ({
      account,
      activation: account.activation,
      from: account.marks.begin(),
    }));
    const positions = starts.flatMap(({ from }) => from);
    const page = await store.readyTasks(positions, pageRows, { exceptCircuits: [...pass.excluded] });
    const common = { store, rank: policy.rank, nowMs: wallNow(), pageRows };
    for (const { account, activation, from } of starts) {
      account.chunkRows = 0;
      const firstPage = page.filter(({ owner }) => owner === account.owner);
      account.isDedicated = firstPage[0]?.isDedicated === true;
      const excluded = new Set(pass.excluded);
      const onLaneEnd = (priority: number): unknown =>
        excluded.size > 0 && !scan.hasDeferred && account.marks.finish(priority);
      const filter = (): ReadyFilter => ({
        exceptCircuits: [...excluded],
        exceptUnconfirmed: scan.unconfirmed >= UNCONFIRMED_MAX,
      });
      const ready = scanReady({ ...common, from, firstPage, onLaneEnd, filter });
      const scan: Scan = {
        account,
        rows: ready,
        activation,
        head: undefined,
        skipped: 0,
        unconfirmed: 0,
        excluded,
        hasDeferred: false,
      };
      pass.scans.set(account, scan);
      await this.#advance(scan);
    }
  }

  /** Moves a scan to its next task. After the last task, the owner gets no more turns in this pass. */
  async #advance(scan: Scan): Promise<void> {
    const { account } = scan;
    scan.head = scan.skipped < SKIPPED_MAX ? (await scan.rows.next()).value : undefined;
    if (scan.head !== undefined) return;
    const mayHaveTasks = scan.skipped > 0 || scan.hasDeferred || account.activation !== scan.activation;
    if (mayHaveTasks) this.fair.setAside(account);
    else this.fair.deactivate(account);
  }

  /** Considers the next task of a scan. */
  async #considerHead(scan: Scan, pass: Pass): Promise<void> {
    const { account, head: row } = scan;
    // An owner that was activated after its scan ended waits for the next pass.
    if (row === undefined) return this.fair.setAside(account);
    if (!this.#results.hasRoom(account.owner)) {
      this.isThrottled = true;
      scan.head = undefined;
      return this.fair.setAside(account);
    }
    if (!pass.circuits.has(row.circuitDigest)) {
      await this.#lookUp(row, pass);
      if (pass.excluded.has(row.circuitDigest)) scan.skipped += BLOCKED_LOOKUP_ROWS;
    }
    if (pass.excluded.has(row.circuitDigest)) scan.excluded.add(row.circuitDigest);
    if (scan.hasDeferred) account.marks.freeze();
    account.marks.visit(row);
    const held = this.#options.replica.state.tasks.get(row.id);
    // A task that is `pending` in the replicated state awaits a retry. The task can be leased only after the projector
    // has written its status to the database and the task has been evicted from the state.
    const mustWait =
      held !== undefined || pass.window.has(row.id)
        ? held?.phase === 'pending'
        : pass.reserved.has(row.id) || this.#mustWait(row, account, pass);
    if (mustWait) scan.skipped += 1;
    else account.marks.consume(row);
    if (mustWait && row.failures?.recent.some(claimsUnprovable) && ++scan.unconfirmed >= UNCONFIRMED_MAX)
      scan.hasDeferred = true;
    await this.#advance(scan);
    const { tasks } = pass.plan;
    if (tasks >= PLANNED_MAX || (tasks > 0 && this.#lookahead.isSpent)) await this.#leasePlan(pass);
  }

  /** Leases the planned chunks. Each owner is then charged for its tasks, instead of for full chunks. */
  async #leasePlan(pass: Pass): Promise<void> {
    for (const [account, ms] of pass.plannedMs) this.fair.charge(account, -ms);
    pass.plannedMs.clear();
    const chunks = pass.plan.take();
    while (chunks.length > 0) {
      const granted = await Promise.all(chunks.splice(0, PROPOSALS_MAX).map((chunk) => this.#lease(chunk, pass)));
      pass.leased += granted.filter(Boolean).length;
    }
  }

  /** Charges an owner for a chunk or a reservation until the plan is leased. */
  #chargePlanned(account: Account, ms: number, pass: Pass): void {
    if (!pass.plannedMs.has(account)) this.fair.serve(account);
    pass.plannedMs.set(account, (pass.plannedMs.get(account) ?? 0) + ms);
    this.fair.charge(account, ms);
  }

  /** Counts the public signals that the replicated state will hold if all leased tasks complete. */
  #countResults(): SharedResource {
    const { replica, catalog } = this.#options;
    const results = new SharedResource({ total: RESULT_BYTES_MAX, unit: 'bytes of public signals' });
    for (const task of replica.state.tasks.values()) {
      if (!('owner' in task.spec)) continue;
      const circuit = isLive(task) ? catalog.cached(task.spec.circuitDigest) : undefined;
      results.count(task.spec.owner, circuit === undefined ? (task.publicSignals?.length ?? 0) : resultBytes(circuit));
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
    return keyBytes + proofBytes <= (this.#options.fleet.index.memoryBytesMax ?? -1) ? circuit : undefined;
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

  /**
   * Tries to put a task into a chunk, and returns whether the next pass must consider the task again. Returns false for
   * a task of a blocked circuit, because the scheduler rescans the queue when the circuit is unblocked.
   */
  #mustWait(row: ReadyTask, account: Account, pass: Pass): boolean {
    const circuit = pass.circuits.get(row.circuitDigest);
    if (circuit === undefined) return false;
    if (this.#isSupported(row) && this.#place(row, circuit, account, pass)) {
      this.#results.count(row.owner, resultBytes(circuit));
      return false;
    }
    if (pass.plan.tasks > 0) this.#lookahead.skipped();
    return true;
  }

  /** Starts a chunk with the task, or adds the task to a chunk. Returns false if neither is possible. */
  #place(row: ReadyTask, circuit: ScheduledVersion, account: Account, pass: Pass): boolean {
    const { policy, fleet, speeds, now } = this.#options;
    const { circuitDigest, failures } = row;
    const task = taskViewOf(row, circuit);
    const isSpread =
      failures === undefined && fleet.index.freeSlots > 0 && pass.plan.isSpread(row, speeds.estimateMs(circuit));
    const worker = isSpread ? undefined : this.#choose(task, row, pass);
    if (worker !== undefined) {
      const mayChunk = fleet.takeSlot(worker, task);
      const size = mayChunk ? plannedSize(row, circuit, worker, speeds.of(worker.id, circuitDigest)) : 1;
      pass.plan.start(row, worker, size);
      pass.accounts.set(row.owner, account);
      addTasks(worker, task, size);
      fleet.update(worker);
      if (worker.owners !== undefined) this.fair.serveLimited(account);
      else this.#chargePlanned(account, size * speeds.estimateMs(circuit), pass);
      this.#lookahead.refill(now());
      return true;
    }
    const allow = (workers: readonly WorkerView[]) =>
      policy.candidates(task, [...workers, ...fleet.index.largest(task, 0)]);
    if (pass.plan.join(row, failures && allow)) {
      account.chunkRows += 2;
      this.#lookahead.matched();
      return true;
    }
    if (fleet.index.freeSlotsFor(task) === 0 && !pass.reserved.has(row.id)) return false;
    const reserved = this.#reserve(task, row, account, pass);
    const proofMs = speeds.estimateMs(circuit);
    if (reserved !== undefined && reserved.owners === undefined)
      this.#chargePlanned(account, chunkSize(reserved, proofMs) * proofMs, pass);
    return false;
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
    const worker = this.#options.fleet.index.get(pass.reserved.get(id) ?? '');
    return worker === undefined ? [] : [worker];
  }

  /**
   * Reserves and returns a worker for a waiting task, so that no other task starts a chunk on that worker. If no worker
   * can be reserved, the task is not a retry, and no chunk of the task's circuit has room, the pass stops reading the
   * owner's tasks of that circuit. Other owners may have other workers.
   */
  #reserve(task: TaskView, row: ReadyTask, account: Account, pass: Pass): WorkerView | undefined {
    const { policy, fleet } = this.#options;
    const { size } = this.reservations;
    // A free slot of the owner's limited workers must not give it a shared worker out of turn.
    const mayShare = fleet.index.sharedFreeSlots > 0 || pass.reserved.has(row.id);
    const largest = fleet.index.largest(task, size).filter(({ owners }) => mayShare || owners !== undefined);
    const workers = policy.candidates(task, [...this.#reservedFor(row, pass), ...largest]);
    const scan = pass.scans.get(account);
    const worker = policy.chooseReserved(task, this.reservations.allowed(row.owner, workers));
    if (worker !== undefined) {
      worker.freeSlots = 0;
      worker.isReserved = true;
      fleet.update(worker);
      this.reservations.add(row, worker.id);
    } else if (scan !== undefined && task.failures.length === 0 && !pass.plan.hasRoomForCircuit(task.circuitDigest)) {
      scan.excluded.add(task.circuitDigest);
      scan.hasDeferred = true;
    }
    return worker;
  }

  /** Returns whether this release understands the task's payload, which a newer gateway may have written. */
  #isSupported({ id, requestId, payload }: ReadyTask): boolean {
    if (isTaskPayload(payload)) return true;
    const { now, logger } = this.#options;
    if (now() - this.#unsupportedLoggedMs >= UNSUPPORTED_LOG_MS) {
      this.#unsupportedLoggedMs = now();
      logger.warn(
        { request_id: requestId, task_id: id },
        'skipped a pending task whose kind or payload this release does not support; upgrade the coordinators or cancel the task',
      );
    }
    return false;
  }

  /**
   * Leases a chunk, omitting tasks that were cancelled while the chunk was being filled. Returns whether the leases
   * were granted.
   */
  async #lease({ rows: chosen, worker }: Chunk, pass: Pass): Promise<boolean> {
    const { replica, retry, speeds, metrics, logger, wallNow } = this.#options;
    const rows = chosen.filter(({ id }) => !pass.window.has(id) && !replica.state.tasks.has(id));
    const [first] = rows;
    if (first === undefined) return false;
    const estimatedMs = speeds.estimateMs(pass.circuits.get(first.circuitDigest) as ScheduledVersion);
    if (worker.owners === undefined)
      for (const { id } of rows) this.fair.chargeTask(pass.accounts.get(first.owner) as Account, id, estimatedMs);
    const fieldsOf = (row: ReadyTask) => ({
      request_id: row.requestId,
      task_id: row.id,
      worker_id: worker.id,
      ...(rows.length === 1 ? {} : { tasks: rows.length, batch_id: row.batchItem?.batchId }),
    });
    const fields = fieldsOf(first);
    if (rows.length > 1) metrics.observe('coordinator_chunk_tasks', rows.length);
    try {
      const { events } = await replica.propose({
        kind: 'chunk_assigned',
        owner: first.owner,
        isDedicated: first.isDedicated,
        circuitId: first.circuitId,
        circuitDigest: first.circuitDigest,
        items: rows.map(({ id, requestId, payload, inputBytes, attempt, failures }) => ({
          id,
          requestId,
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
      for (const { id } of rows) this.reservations.delete(id);
      metrics.add('coordinator_assignments_total');
      for (const [i, row] of rows.entries()) {
        if (row.attempt === 0) metrics.time('coordinator_queue_wait_seconds', wallNow() - row.createdAt.getTime());
        // Consecutive tasks of one request share a log line.
        if (row.requestId === rows[i - 1]?.requestId) continue;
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
