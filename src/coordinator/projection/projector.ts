/**
 * Writes the outbox (the committed task changes that are not yet in the database) to PostgreSQL in log order, then
 * records the progress in the Raft log.
 *
 * The database stores a cursor: the log index up to which all changes have been written. If PostgreSQL's response is
 * lost, the cursor shows whether the batch was written. Each row also stores the log index of its last change and
 * accepts only newer changes, which makes writes idempotent.
 *
 * Changes are batched because each statement has a high fixed cost, and only the latest state of a task is written.
 * During a database outage, changes stay in the replicated outbox and survive a leader failure.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { backoffMs, type Logger, ZkraftError } from '../../common/index.ts';
import type { ClusterRow, SchedulingStore, TaskEvent, TaskProjection } from '../../store/index.ts';
import type { CoordinatorMetrics } from '../metrics.ts';
import type { Replica } from '../replica.ts';
import { type CoordinatorState, type HistoryRecord, isLive, type Task } from '../state/index.ts';

export interface ProjectorOptions {
  readonly replica: Replica;
  readonly store: Pick<SchedulingStore, 'project' | 'claimCluster'>;
  readonly metrics: CoordinatorMetrics;
  readonly logger: Logger;
  /** Source of backoff jitter, uniform in [0, 1). */
  readonly random: () => number;
  /** Callback for an error that matches `blocksLeadership`. The projector then pauses until `claim` succeeds. */
  readonly onBlocked: (error: ZkraftError) => void;
  /** Callback for each write, with the error if it failed. */
  readonly onOutcome?: (error?: ZkraftError) => void;
}

/** Number of rows at which a batch is full. */
const BATCH_ROWS = 800;
/** A batch is full once its base64-encoded public signals reach this size, regardless of the number of rows. */
const BATCH_BYTES = 1024 * 1024;
/**
 * The interval between the starts of two writes grows with the size of the first, because a statement's fixed cost is that
 * of dozens of rows. A full batch is written at once, and an urgent one after the minimum.
 */
const INTERVAL = { msMin: 20, msPerRow: 3, msMax: 500 };
/**
 * Maximum rows per SQL statement. A batch can exceed this limit and need several statements, because the changes of one
 * Raft log entry are never split between batches, and an entry such as `outbox_refilled` can change every task.
 */
const STATEMENT_ROWS_MAX = 1_000;
const BACKOFF = { initialMs: 100, capMs: 5_000 };

/** Returns whether a database error needs an operator's intervention before the leader may write again. */
export const blocksLeadership = ({ code }: ZkraftError): boolean =>
  code === 'foreign_cluster' || code === 'log_corrupt' || code === 'schema_outdated';

/** A lease that has ended without a proof. */
export interface Charge {
  readonly workerId: string;
  readonly provingMs: number;
  /** False if the task was cancelled, preempted or returned, or has expired. */
  readonly hasFailed: boolean;
}

export class Projector {
  readonly #options: ProjectorOptions;
  /** The unwritten charges, by task ID. They are not replicated. */
  readonly #charges = new Map<string, Charge>();
  #cluster: ClusterRow | undefined;
  /** Whether the database must be claimed again before the next write. Set after a failure, and periodically. */
  #needsClaim = false;
  #woken = false;
  #running: Promise<void> | undefined;
  #closed = false;
  #failures = 0;
  /** The start of the last write, on the `performance.now()` clock, and its number of rows. */
  #lastWrite = { atMs: Number.NEGATIVE_INFINITY, rows: 0 };
  /** The latest `projected` proposal. It never rejects. */
  #recording: Promise<unknown> | undefined;
  #backoff: { timer: NodeJS.Timeout; resolve: () => void } | undefined;

  constructor(options: ProjectorOptions) {
    this.#options = options;
  }

  /** Whether the database has been claimed for this cluster. */
  get claimed(): boolean {
    return this.#cluster !== undefined;
  }

  /** Whether the database is claimed and the last write or ownership check succeeded. */
  get isHealthy(): boolean {
    return this.claimed && this.#failures === 0;
  }

  /**
   * Claims the database for this cluster, terminates the previous leader's database connection, and reconciles the
   * database cursor with the replicated state. Rejects with `not_leader`, `foreign_cluster`, `log_corrupt` (the
   * database is ahead of the log), `schema_outdated` or `database_unavailable`.
   */
  async claim(): Promise<void> {
    const { replica, store, logger } = this.#options;
    // A proposal that committed later could remove changes that a restored database lacks.
    await this.#recording;
    // Confirm leadership first: a deposed leader must not terminate the new leader's database connection.
    await replica.log.readIndex();
    const { clusterId, predecessors } = replica.status();
    const row = await store.claimCluster(clusterId, predecessors);
    // Confirm leadership again. A newer leader may have advanced the database's cursor beyond this node's commit index,
    // and the check below would then wrongly report that this node's Raft log has lost entries.
    await replica.log.readIndex();
    const { commitIndex } = replica.status();
    if (row.cursor > commitIndex) {
      throw new ZkraftError(
        'log_corrupt',
        `the database is at Raft index ${row.cursor}, but the committed log ends at ${commitIndex}, so the Raft directory is an ` +
          'older copy',
        {
          field: 'raft_dir',
          remedy:
            'start with the newest Raft directory, or restore the database and the directory from the same backup',
        },
      );
    }
    if (row.cursor < replica.state.projectedIndex) {
      logger.warn(
        { cursor: row.cursor, projected: replica.state.projectedIndex },
        'the database is behind the Raft log (was the database restored from a backup?); writing all replicated tasks to the database again',
      );
      await replica.propose({ kind: 'outbox_refilled' });
    } else if (row.cursor > replica.state.projectedIndex) {
      // A batch reached the database, but its `projected` entry was not committed to the Raft log. Propose that entry
      // now.
      await replica.propose({ kind: 'projected', upto: row.cursor });
    }
    // Forget the charges of a batch whose response was lost.
    for (const id of this.#charges.keys()) if (!replica.state.outbox.has(id)) this.#charges.delete(id);
    this.#cluster = row;
  }

  /** Adds a lease that has just ended to the task's cost, the owner's usage and the accounts, with the task's next write. */
  charge(taskId: string, charge: Charge): void {
    this.#charges.set(taskId, charge);
  }

  /** Starts writing the outbox, unless that is already in progress. */
  wake(): void {
    this.#woken = true;
    if (this.#running !== undefined || this.#closed || this.#cluster === undefined) return;
    this.#running = this.#loop().finally(() => {
      this.#running = undefined;
    });
  }

  /**
   * Makes the projector check, before its next write, which cluster owns the database and up to which log index the
   * database has been updated.
   */
  recheckOwnership(): void {
    this.#needsClaim = true;
    this.wake();
  }

  /**
   * Writes the remaining task changes to the database for up to `graceMs`, then stops. Unwritten changes remain durable
   * in the Raft log.
   */
  async close(graceMs: number): Promise<void> {
    if (this.#failures === 0) this.wake();
    const timer = setTimeout(() => this.stop(), graceMs);
    if (this.#failures > 0) this.stop();
    await this.#running;
    await this.#recording;
    clearTimeout(timer);
    this.stop();
  }

  /** Stops writing after the current batch. */
  stop(): void {
    this.#closed = true;
    clearTimeout(this.#backoff?.timer);
    this.#backoff?.resolve();
  }

  async #loop(): Promise<void> {
    while (this.#woken && !this.#closed && this.claimed) {
      this.#woken = false;
      try {
        if (this.#needsClaim) {
          await this.claim();
          this.#needsClaim = false;
        }
        while (!this.#closed && !this.#needsClaim) {
          const mayHaveMore = await this.#projectBatch();
          if (!mayHaveMore) break;
          // Reset the failure count after each batch, because under continuous load this loop may never end.
          this.#resetFailures();
        }
        this.#resetFailures();
      } catch (error) {
        await this.#afterFailure(ZkraftError.from(error));
      }
    }
  }

  #resetFailures(): void {
    if (this.#failures > 0) this.#options.logger.info('database writes have resumed');
    this.#failures = 0;
    this.#options.onOutcome?.();
  }

  async #afterFailure(error: ZkraftError): Promise<void> {
    const { logger, metrics, random, onBlocked } = this.#options;
    if (error.code === 'shutting_down') return;
    const isLeadershipOver = error.code === 'not_leader';
    if (!isLeadershipOver) metrics.add('coordinator_projection_failures_total');
    if (blocksLeadership(error)) {
      this.#cluster = undefined;
      onBlocked(error);
      return;
    }
    const message = 'could not write to the database; the task changes are kept in the replicated state';
    // Log an outage only once, but log every unexpected error.
    if (isLeadershipOver) logger.debug({ err: error }, message);
    else if (error.code !== 'database_unavailable') logger.error({ err: error }, message);
    else if (this.#failures === 0) logger.warn({ err: error }, message);
    this.#failures += 1;
    this.#options.onOutcome?.(error);
    // Claim the database again before retrying. The claim terminates any database connection of a deposed leader,
    // because that connection may hold the locks that blocked this write. The claim also detects a database that was
    // replaced or restored during the outage.
    this.#needsClaim = true;
    const delayMs = backoffMs(this.#failures - 1, BACKOFF, random());
    await new Promise<void>((resolve) => {
      this.#backoff = { timer: setTimeout(resolve, delayMs), resolve };
    });
    this.#woken = true;
  }

  /** Writes one batch of changes to the database. Returns whether the outbox may contain more changes. */
  async #projectBatch(): Promise<boolean> {
    const { replica, store, metrics } = this.#options;
    const cluster = this.#cluster;
    if (cluster === undefined) return false;
    const { rows, upto } = await this.#gather(cluster.cursor);
    if (this.#closed) return false;
    if (upto === 0) return false;
    const history = historyOf(replica.state, cluster.cursor, upto);
    const startedMs = performance.now();
    this.#lastWrite = { atMs: startedMs, rows: rows.length };
    let moved = true;
    const longest = Math.max(rows.length, history.length);
    for (let at = 0; moved && at < longest; at += STATEMENT_ROWS_MAX) {
      const end = at + STATEMENT_ROWS_MAX;
      const isLastStatement = end >= longest;
      const next = isLastStatement ? upto : cluster.cursor;
      moved = await store.project(cluster, cluster.cursor, next, rows.slice(at, end), history.slice(at, end));
    }
    if (!moved) {
      // The write was rejected because the database's cursor (the last log index written) differs from the expected
      // value. Claim the database again to read the current cursor. The values differ after a lost response, a database
      // restore or a write by another leader.
      await this.claim();
      return true;
    }
    this.#cluster = { ...cluster, cursor: upto };
    for (const { taskId, provingMs } of rows) {
      if (provingMs !== undefined) this.#charges.delete(taskId);
    }
    metrics.time('coordinator_projection_seconds', performance.now() - startedMs);
    await this.#recording;
    // This command removes the written changes from the outbox, and the finished tasks from the replicated state. The
    // next batch starts at the cursor, so it need not wait for the commit. If the proposal fails, `claim` repeats it.
    this.#recording = replica
      .propose({ kind: 'projected', upto }, { deferrable: true })
      .catch(() => this.recheckOwnership());
    return true;
  }

  /** Waits until the changes after `cursor` are due, and returns their rows and last log index, which is 0 if there are none. */
  async #gather(cursor: number): Promise<{ rows: TaskProjection[]; upto: number }> {
    const { replica } = this.#options;
    const { msMin, msPerRow, msMax } = INTERVAL;
    const { atMs, rows: lastRows } = this.#lastWrite;
    for (;;) {
      const { changes, upto, isFull } = collect(replica.state, cursor);
      const intervalMs = isUrgent(changes) ? msMin : Math.max(msMin, Math.min(msMax, msPerRow * lastRows));
      const leftMs = (): number => atMs + intervalMs - performance.now();
      if (leftMs() <= 0 || isFull || upto === 0 || this.#closed) {
        const rows = changes.map(({ task, index }) => rowOf(task, index, this.#charges.get(task.spec.id)));
        return { rows, upto };
      }
      const { index } = replica.state;
      while (replica.state.index === index && leftMs() > 0 && !this.#closed) await sleep(Math.min(leftMs(), msMin));
    }
  }
}

interface Change {
  readonly task: Task;
  /** Index of the log entry that last changed the task. */
  readonly index: number;
}

/** Returns the first batch of the changes after `cursor`. */
function collect(state: CoordinatorState, cursor: number): { changes: Change[]; upto: number; isFull: boolean } {
  const changes: Change[] = [];
  let upto = 0;
  let bytes = 0;
  for (const [id, index] of state.outbox) {
    if (index <= cursor) continue;
    // The cursor is a log index, so a batch must have all the changes of its last entry.
    const beginsEntry = index > upto;
    if (beginsEntry && (changes.length >= BATCH_ROWS || bytes >= BATCH_BYTES)) return { changes, upto, isFull: true };
    upto = index;
    const task = state.tasks.get(id);
    if (task === undefined) continue;
    changes.push({ task, index });
    bytes += task.publicSignals?.length ?? 0;
  }
  return { changes, upto, isFull: false };
}

/**
 * Returns whether a task has ended without a proof or must be retried, for which the leader's next steps wait, or whether a
 * task has completed and no other change belongs to its request.
 */
function isUrgent(changes: readonly Change[]): boolean {
  const isSingle = new Map<string, boolean>();
  for (const { task } of changes) {
    const isCompleted = task.phase === 'completed';
    if (!isCompleted && !isLive(task)) return true;
    isSingle.set(task.spec.requestId, isCompleted && !isSingle.has(task.spec.requestId));
  }
  return [...isSingle.values()].includes(true);
}

/**
 * Returns the events after `cursor` and up to `upto`, except those for which a task's row stands: the assignment and the
 * completion of its last lease. If that lease is live and its row belongs to a later batch, the lease can end before the
 * row is written, so its assignment is returned too. So is that of a task whose completion is recorded, as it is before
 * state version 6, because an earlier release may have written its row.
 */
function historyOf({ history, tasks, outbox }: CoordinatorState, cursor: number, upto: number): TaskEvent[] {
  const records = history.filter(({ index }) => index > cursor && index <= upto);
  const recordedWhole = new Set(records.filter(({ kind }) => kind === 'completed').map(({ taskId }) => taskId));
  function isInRow({ taskId, kind, index }: HistoryRecord): boolean {
    const task = kind === 'assigned' && !recordedWhole.has(taskId) ? tasks.get(taskId) : undefined;
    return task?.epoch === index && (task.phase === 'completed' || (outbox.get(taskId) as number) <= upto);
  }
  return records.filter((record) => !isInRow(record)).map(eventOf);
}

const bytesOf = (text: string | null): Uint8Array | null => (text === null ? null : Buffer.from(text, 'base64'));

/** Converts a task to its database row. `fenceIndex` is the index of the log entry that last changed the task. */
function rowOf(task: Task, fenceIndex: number, charge: Charge | undefined): TaskProjection {
  const hasLease = isLive(task) || task.phase === 'completed';
  const holderId = task.workerId ?? charge?.workerId;
  return {
    taskId: task.spec.id,
    fenceIndex,
    provingMs: task.provingMs ?? charge?.provingMs,
    holderId,
    holderPool: task.workerPool,
    hasFailed: charge?.hasFailed,
    stagesMs: task.stagesMs,
    status: task.phase,
    attempt: task.attempt,
    workerId: task.phase === 'pending' ? null : (holderId ?? null),
    leaseEpoch: hasLease ? task.epoch : null,
    assignedAtMs: hasLease ? task.assignedAtMs : null,
    notBeforeMs: task.notBeforeMs,
    startedAtMs: task.startedAtMs,
    completedAtMs: task.completedAtMs,
    proof: bytesOf(task.proof),
    publicSignals: bytesOf(task.publicSignals),
    errorCode: task.error?.code ?? null,
    errorMessage: task.error?.message ?? null,
    failures: task.failures,
  };
}

const eventOf = ({
  taskId,
  requestId,
  index,
  atMs,
  kind,
  attempt,
  workerId,
  code,
  message,
}: HistoryRecord): TaskEvent => ({ taskId, requestId, logIndex: index, atMs, kind, attempt, workerId, code, message });
