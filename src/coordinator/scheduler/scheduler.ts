/**
 * The scheduling loop. It runs one pass at a time, triggered by new tasks, freed slots and a periodic poll.
 *
 * A pass reads ready tasks in rank order. Each task starts a chunk (chunks.ts) on the worker that the policy chooses.
 * If no slot is free for a task, the task joins a chunk of its group or is skipped. The pass reserves a worker for a
 * skipped task, so that smaller, lower-ranked tasks cannot keep taking the memory that the skipped task needs.
 *
 * Three rules limit the load on the database: passes have a minimum interval; a slow pass that leased nothing is
 * followed by an equally long pause, up to one second; and a freed slot triggers no pass if the previous pass emptied
 * the queue.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { LRUCache } from 'lru-cache';
import type { Logger } from '../../common/index.ts';
import { ZkraftError } from '../../common/index.ts';
import type { ReadyTask, ScheduledVersion, SchedulingStore } from '../../store/types.ts';
import { isTaskPayload } from '../../tasks/index.ts';
import type { CircuitCatalog } from '../circuits.ts';
import type { CoordinatorMetrics } from '../metrics.ts';
import type { Replica } from '../replica.ts';
import { isLive, type RetryRule } from '../state/index.ts';
import type { WorkerSpeeds } from './chunks.ts';
import { type Chunk, ChunkPlan, LookaheadBudget, plannedSize, resultBytes } from './chunks.ts';
import type { EncryptionKeyCheck } from './encryption-key.ts';
import type { EvictedTasks } from './evicted-tasks.ts';
import type { Fleet } from './fleet.ts';
import { addTasks, type SchedulingPolicy, type TaskView, type WorkerView } from './policy.ts';
import { PAGE_ROWS_MAX, ReadyMarks, scanReady } from './ready-scan.ts';

export interface SchedulerOptions {
  readonly replica: Replica;
  readonly store: Pick<SchedulingStore, 'readyTasks'>;
  readonly encryptionKey: Pick<EncryptionKeyCheck, 'isUsable'>;
  readonly policy: SchedulingPolicy;
  readonly catalog: Pick<CircuitCatalog, 'refresh' | 'cached' | 'prefetch'>;
  readonly fleet: Pick<Fleet, 'workers'>;
  readonly evicted: EvictedTasks;
  readonly speeds: Pick<WorkerSpeeds, 'of'>;
  readonly retry: RetryRule;
  readonly pollIntervalMs: number;
  /**
   * The scheduler stops leasing tasks while at least this many tasks have changes that are not yet written to the
   * database.
   */
  readonly outboxMax: number;
  /** Returns whether the leader currently owns the database. */
  readonly ownsDatabase: () => boolean;
  /** Monotonic clock, in milliseconds. */
  readonly now: () => number;
  readonly epochNow: () => number;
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
/** Maximum number of task IDs that the ready-task query excludes. */
const EXCLUDED_MAX = 256;
/** Maximum number of tasks that a pass collects before it leases them. */
const PLANNED_MAX = 4_096;
/** Minimum interval between two log messages about tasks with an unsupported payload. */
const UNSUPPORTED_LOG_MS = 60_000;
/**
 * Minimum number of rows that the query for ready tasks requests for each priority. The number is small because each
 * extra row costs PostgreSQL about one page read, even if the pass does not use the row.
 */
const PAGE_ROWS_MIN = 16;
/**
 * The scheduler stops leasing when the public signals in the replicated state, plus those expected from leased tasks,
 * reach this size.
 */
export const RESULT_BYTES_MAX = 16 * 1024 * 1024;
/**
 * Limits of the `#blocked` cache. Entries expire because the scheduler is not notified when the tasks of a blocked
 * circuit are cancelled.
 */
const BLOCKED_LIMITS = { max: 256, ttl: 60_000 };

/** The working state of one scheduling pass. */
interface Pass {
  readonly workers: readonly WorkerView[];
  readonly plan: ChunkPlan;
  /** The circuits that the pass has looked up, by digest. The value is undefined for a blocked circuit. */
  readonly circuits: Map<string, ScheduledVersion | undefined>;
  /** Digests of the circuits whose tasks the pass no longer reads. */
  readonly excluded: Set<string>;
  freeSlots: number;
  /** The unused part of `RESULT_BYTES_MAX`. */
  freeResultBytes: number;
}

const isFull = ({ freeSlots, plan, freeResultBytes }: Pass): boolean =>
  (freeSlots === 0 && !plan.hasRoom) || freeResultBytes <= 0;

export class Scheduler {
  readonly counts: SchedulerCounts = { tasksAssigned: 0, assignmentsFailed: 0, pollCycles: 0 };
  /** Whether the last pass that read the queue reached `RESULT_BYTES_MAX`. */
  isThrottled = false;
  readonly #options: SchedulerOptions;
  /** Digests of circuits that have pending tasks, but are unknown, suspended or too large for every worker. */
  readonly #blocked = new LRUCache<string, true>(BLOCKED_LIMITS);
  readonly #marks = new ReadyMarks();
  readonly #lookahead = new LookaheadBudget();
  #unsupportedLoggedMs = Number.NEGATIVE_INFINITY;
  /**
   * Number of extra ready tasks that the next pass reads in order to fill chunks. The number is twice the number of
   * tasks that joined a chunk in the previous pass.
   */
  #chunkRows = 0;
  #woken = false;
  /**
   * Whether a slot was freed since the last pass started. A freed slot triggers a pass unless `#isExhausted` is set.
   */
  #slotFreed = false;
  /** Whether the last pass leased every ready task. */
  #isExhausted = false;
  #running: Promise<void> | undefined;
  #poll: NodeJS.Timeout | undefined;
  #pauseTimer: NodeJS.Timeout | undefined;
  #closed = false;
  #failing = false;

  constructor(options: SchedulerOptions) {
    this.#options = options;
  }

  start(): void {
    this.#poll = setInterval(() => this.rescan(), this.#options.pollIntervalMs);
    this.#poll.unref();
    this.wake();
  }

  /** Notifies the scheduler that a worker may have a free slot. */
  slotFreed(): void {
    this.#slotFreed = true;
    this.#begin();
  }

  wake(): void {
    this.#woken = true;
    this.#begin();
  }

  /** Schedules a pass that starts at the head of the queue instead of at the saved scan positions. */
  rescan(): void {
    this.#marks.clear();
    this.wake();
  }

  async close(): Promise<void> {
    this.#closed = true;
    clearInterval(this.#poll);
    clearTimeout(this.#pauseTimer);
    await this.#running;
  }

  get #isDue(): boolean {
    return !this.#closed && (this.#woken || (this.#slotFreed && !this.#isExhausted));
  }

  #begin(): void {
    if (!this.#isDue || this.#running !== undefined || this.#pauseTimer !== undefined) return;
    this.#running = this.#loop().finally(() => {
      this.#running = undefined;
      this.#begin();
    });
  }

  async #loop(): Promise<void> {
    while (this.#isDue) {
      this.#woken = false;
      this.#slotFreed = false;
      this.#isExhausted = false;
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
      const leased = await this.#pass();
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

  async #pass(): Promise<number> {
    const { replica, store, policy, fleet, encryptionKey, evicted, outboxMax, ownsDatabase, epochNow } = this.#options;
    const marks = this.#marks;
    if (!ownsDatabase() || replica.state.outbox.size >= outboxMax || !(await encryptionKey.isUsable())) return 0;
    const workers = fleet.workers();
    const freeSlots = workers.reduce((sum, worker) => sum + worker.freeSlots, 0);
    if (freeSlots === 0) return 0;
    this.counts.pollCycles += 1;
    const window = evicted.open();
    let leased = 0;
    /** Whether ready tasks may remain unleased after this pass. */
    let tasksRemain = false;
    const plan = new ChunkPlan();
    const leasePlan = async () => {
      const chunks = plan.take();
      while (chunks.length > 0) {
        const granted = await Promise.all(chunks.splice(0, PROPOSALS_MAX).map((chunk) => this.#lease(chunk, window)));
        leased += granted.filter(Boolean).length;
        tasksRemain ||= granted.includes(false);
      }
    };
    try {
      const excluded = await this.#stillBlocked(workers);
      const freeResultBytes = RESULT_BYTES_MAX - this.#resultBytes();
      const pass: Pass = { workers, plan, circuits: new Map(), excluded, freeSlots, freeResultBytes };
      // Read more rows than there are free slots, because some tasks may have no eligible worker.
      const pageRows = Math.min(PAGE_ROWS_MAX, PAGE_ROWS_MIN + 2 * freeSlots + this.#chunkRows);
      this.#chunkRows = 0;
      const from = marks.begin();
      const scan = { store, rank: policy.rank, nowMs: epochNow(), pageRows, from, except: this.#unprojectedTasks() };
      const onLaneEnd = (priority: number) => excluded.size > 0 && marks.finish(priority);
      for await (const row of scanReady({ ...scan, exceptCircuits: excluded, onLaneEnd })) {
        if (plan.tasks >= PLANNED_MAX || this.#lookahead.isSpent) await leasePlan();
        if (isFull(pass) || this.#closed || !ownsDatabase()) {
          tasksRemain = true;
          break;
        }
        marks.visit(row);
        const held = replica.state.tasks.get(row.id);
        if (held !== undefined || window.has(row.id)) {
          // A task that is `pending` in the replicated state awaits a retry. The task can be leased only after the
          // projector has written its status to the database and the task has been evicted from the state. Leave the
          // task for a later pass.
          if (held?.phase === 'pending') tasksRemain = true;
          else marks.consume(row);
          continue;
        }
        if (await this.#mustWait(row, pass)) tasksRemain = true;
        else marks.consume(row);
      }
      this.isThrottled = pass.freeResultBytes <= 0;
    } finally {
      await leasePlan();
      window.close();
    }
    // The pass set aside memory for full chunks. If a chunk was not filled, a waiting task may now fit, so run another
    // pass.
    if (leased > 0 && workers.some(({ isReserved }) => isReserved)) this.#woken = true;
    this.#isExhausted = !tasksRemain && !this.#woken;
    return leased;
  }

  /**
   * Returns the IDs of the most recently leased or finished tasks. The ready-task query excludes these tasks, because
   * the database may still show them as ready.
   */
  #unprojectedTasks(): string[] {
    const { outbox, tasks } = this.#options.replica.state;
    return [...outbox.keys()].slice(-EXCLUDED_MAX).filter((id) => tasks.get(id)?.phase !== 'pending');
  }

  /** Returns the size of the public signals that the replicated state will hold if all leased tasks complete. */
  #resultBytes(): number {
    const { replica, catalog } = this.#options;
    let bytes = 0;
    for (const task of replica.state.tasks.values()) {
      const circuit = isLive(task) ? catalog.cached(task.spec.circuitDigest) : undefined;
      bytes += circuit === undefined ? (task.publicSignals?.length ?? 0) : resultBytes(circuit);
    }
    return bytes;
  }

  /**
   * Returns a cached circuit version, or undefined if the version is unknown, suspended or too large for every worker.
   */
  #runnable(digest: string, workers: readonly WorkerView[]): ScheduledVersion | undefined {
    const circuit = this.#options.catalog.cached(digest);
    if (circuit === undefined || circuit.isSuspended) return undefined;
    const { keyBytes, proofBytes } = circuit.cost;
    return workers.some(({ memoryBytes }) => keyBytes + proofBytes <= memoryBytes) ? circuit : undefined;
  }

  /** Checks the blocked circuits again, and returns the digests of those that remain blocked. */
  async #stillBlocked(workers: readonly WorkerView[]): Promise<Set<string>> {
    const digests = [...this.#blocked.keys()];
    await this.#options.catalog.refresh(digests);
    for (const digest of digests) {
      if (this.#runnable(digest, workers) === undefined) continue;
      this.#blocked.delete(digest);
      this.#marks.clear();
    }
    return new Set(this.#blocked.keys());
  }

  async #lookUp(digest: string, pass: Pass): Promise<void> {
    const { catalog } = this.#options;
    await catalog.refresh([digest]);
    const circuit = this.#runnable(digest, pass.workers);
    pass.circuits.set(digest, circuit);
    if (circuit !== undefined) return await catalog.prefetch(digest);
    this.#blocked.set(digest, true);
    pass.excluded.add(digest);
  }

  /**
   * Tries to put a task into a chunk, and returns whether the next pass must consider the task again. Returns false for
   * a task of a blocked circuit, because the scheduler rescans the queue when the circuit is unblocked.
   */
  async #mustWait(row: ReadyTask, pass: Pass): Promise<boolean> {
    if (!pass.circuits.has(row.circuitDigest)) await this.#lookUp(row.circuitDigest, pass);
    const circuit = pass.circuits.get(row.circuitDigest);
    if (circuit === undefined) return false;
    if (this.#isSupported(row) && this.#place(row, circuit, pass)) {
      pass.freeResultBytes -= resultBytes(circuit);
      return false;
    }
    if (pass.plan.tasks > 0) this.#lookahead.skipped();
    return true;
  }

  /** Starts a chunk with the task, or adds the task to a chunk. Returns false if neither is possible. */
  #place(row: ReadyTask, circuit: ScheduledVersion, pass: Pass): boolean {
    const { policy, speeds, now } = this.#options;
    const { workers, plan } = pass;
    const { circuitDigest, payload, failures } = row;
    const task: TaskView = { circuitDigest, cost: circuit.cost, kind: payload.kind, failures: failures?.recent ?? [] };
    const worker = pass.freeSlots > 0 ? policy.choose(task, workers) : undefined;
    if (worker !== undefined) {
      const size = plannedSize(row, circuit, worker, speeds.of(worker.id, circuitDigest));
      plan.start(row, worker, size);
      addTasks(worker, task, size);
      worker.freeSlots -= 1;
      pass.freeSlots -= 1;
      this.#lookahead.refill(now());
      return true;
    }
    if (plan.join(row, failures && policy.candidates(task, workers))) {
      this.#chunkRows += 2;
      this.#lookahead.matched();
      return true;
    }
    if (pass.freeSlots > 0) this.#reserve(task, pass);
    return false;
  }

  /**
   * Reserves a worker for a waiting task, so that the pass starts no more chunks on that worker. If no worker can be
   * reserved, the task is not a retry, and no chunk of the task's circuit has room, the pass stops reading that
   * circuit's tasks.
   */
  #reserve(task: TaskView, pass: Pass): void {
    const worker = this.#options.policy.chooseReserved(task, pass.workers);
    if (worker !== undefined) {
      pass.freeSlots -= worker.freeSlots;
      worker.freeSlots = 0;
      worker.isReserved = true;
    } else if (task.failures.length === 0 && !pass.plan.hasRoomFor(task.circuitDigest)) {
      pass.excluded.add(task.circuitDigest);
      this.#marks.freeze();
    }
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
  async #lease({ rows: chosen, worker }: Chunk, window: { has(taskId: string): boolean }): Promise<boolean> {
    const { replica, retry, metrics, logger, epochNow } = this.#options;
    const rows = chosen.filter(({ id }) => !window.has(id) && !replica.state.tasks.has(id));
    const [first] = rows;
    if (first === undefined) return false;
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
        circuitId: first.circuitId,
        circuitDigest: first.circuitDigest,
        items: rows.map(({ id, requestId, payload, attempt, failures }) => ({
          id,
          requestId,
          payload,
          attempt: attempt + 1,
          failures,
        })),
        retry,
        workerId: worker.id,
        sessionId: worker.sessionId,
      });
      const [event] = events;
      if (event?.kind !== 'assigned') {
        this.counts.assignmentsFailed += 1;
        this.#marks.clear();
        logger.debug(
          { ...fields, reason: event?.kind === 'rejected' ? event.reason : event?.kind },
          'assignment rejected by the state machine',
        );
        return false;
      }
      this.counts.tasksAssigned += rows.length;
      metrics.add('coordinator_assignments_total');
      for (const [i, row] of rows.entries()) {
        if (row.attempt === 0) metrics.time('coordinator_queue_wait_seconds', epochNow() - row.createdAt.getTime());
        // Consecutive tasks of one request share a log line.
        if (row.requestId === rows[i - 1]?.requestId) continue;
        logger.info({ ...fieldsOf(row), attempt: row.attempt + 1, circuit: row.circuitId }, 'task leased');
      }
      return true;
    } catch (error) {
      this.counts.assignmentsFailed += 1;
      this.#marks.clear();
      logger.warn({ ...fields, err: ZkraftError.from(error) }, 'could not commit the assignment to the Raft log');
      return false;
    }
  }
}
