/**
 * Queries with which the coordinator leader reads ready tasks, claims the database and writes task changes.
 *
 * `project` writes the changes in a single statement. The statement advances the cursor (the highest log index written)
 * by compare-and-set, which also locks the cluster row. If the compare-and-set fails, no task is updated. The statement
 * also skips any task that is finished or whose fence (the cluster generation and log index of the task's last write)
 * is not older than the change. Once a new leader has written, a deposed leader finds a different cursor, cluster ID or
 * generation, and changes nothing.
 */
import { type Logger, type TaskStatus, toHex, ZkraftError } from '../../common/index.ts';
import { type FailureHistory, failureRuleOf, type StagesMs } from '../../tasks/index.ts';
import { countLeases, countPresence, mergeWorkers, type Presence } from '../admin/accounts.ts';
import { countOutcomes, isDatabaseOf, type MonitoringStore, type StatusStore } from '../admin/monitoring.ts';
import { TODAY } from '../admin/owners.ts';
import { type PoolStore, type StoredPool, storePools } from '../admin/pools.ts';
import type { WorkerRequestQueue } from '../admin/worker-requests.ts';
import { bytesArray, plainArray, textArray, timeArray, unnest } from '../arrays.ts';
import { type AuditContext, auditChanged } from '../audit.ts';
import { suspectFilesOfTasks } from '../circuits/blobs/damage.ts';
import { type PreloadRequest, readPreloadRequests } from '../circuits/preloads.ts';
import type { CircuitStore, ScheduledVersion } from '../circuits/versions.ts';
import { databaseTime } from '../clock.ts';
import type { Database } from '../database.ts';
import type { Keyring } from '../encryption.ts';
import type { Listener } from '../listener.ts';
import { param, type Run, raw, type Sql, sql } from '../sql.ts';
import { TaskInputs } from './inputs.ts';
import {
  type LaneKey,
  laneName,
  laneOfName,
  type ReadyFilter,
  type ReadyKey,
  type ReadyTask,
  readyTasksOf,
  selectReady,
} from './ready.ts';
import { inheritedColumn, type TaskEvent, traceOf } from './rows.ts';
import { type Expiries, readExpiries } from './terms.ts';
import { TRACED_JSON, type TracedJson, type TracedTask, tracedTaskOf } from './traced.ts';
import { HAS_LEADER } from './waiting-reasons.ts';

/** The pending tasks of one lane and circuit version. */
export interface PendingCount extends LaneKey {
  readonly circuitDigest: string;
  /** Whether the owner has dedicated workers. */
  readonly isDedicated: boolean;
  readonly tasks: number;
  /** Time since the oldest of the tasks was submitted, up to 5 s. It can also be 5 s if over 1,000 tasks are younger. */
  readonly ageMs: number;
}

export interface ReadyLanes {
  /** The lanes that have pending tasks. */
  readonly lanes: readonly LaneKey[];
  /** The weights other than 1, by owner. */
  readonly weights: ReadonlyMap<string, number>;
}

/** A task that is assigned or in progress according to the database. */
export interface LeasedTask {
  readonly id: string;
  readonly attempt: number;
  readonly requestId: string;
  readonly traceId?: string | undefined;
}

/** A cancellation request for an unfinished task. */
export interface CancelRequest {
  readonly taskId: string;
  readonly owner: string;
  /** Request ID of the task's submission. */
  readonly requestId: string;
  readonly traceId?: string | undefined;
  readonly attempt: number;
  readonly by: string;
  /** Request ID of the cancellation. */
  readonly cancelRequestId: string;
}

/** A task's state as of log index `fenceIndex`. These values overwrite the matching columns of the task's row. */
export interface TaskProjection {
  readonly taskId: string;
  readonly fenceIndex: number;
  readonly status: TaskStatus;
  readonly attempt: number;
  /**
   * ID of the worker that holds the lease, or that held the lease when the task ended. Null if the task
   * is pending.
   */
  readonly workerId: string | null;
  /** Index of the Raft log entry that granted the live lease, or the lease that completed the task. */
  readonly leaseEpoch: number | null;
  /** Time of that entry. With it, the row stands for that lease's events in the task's history. */
  readonly assignedAtMs?: number | null;
  /** End of the retry backoff, in Unix milliseconds on the leader's clock. */
  readonly notBeforeMs: number | null;
  readonly startedAtMs: number | null;
  /** Time at which the task finished. Null for an unfinished task, and never null for a completed task. */
  readonly completedAtMs: number | null;
  /** The proof. This field and `publicSignals` are non-null if and only if the task is completed. */
  readonly proof: Uint8Array | null;
  readonly publicSignals: Uint8Array | null;
  /** Proving time of the lease that this change ends, which is added to the task's cost and the owner's usage. Default 0. */
  readonly provingMs?: number | undefined;
  /** The worker that held that lease and its pool, and whether the attempt ended in an error, for the accounts. */
  readonly holderId?: string | undefined;
  readonly holderPool?: string | undefined;
  readonly hasFailed?: boolean | undefined;
  readonly stagesMs?: StagesMs | undefined;
  /** Error code. Required for a failed task, and null for a completed one. */
  readonly errorCode: string | null;
  readonly errorMessage: string | null;
  /** If absent, the stored history is kept. */
  readonly failures?: FailureHistory | undefined;
}

export interface ClusterRow {
  readonly clusterId: string;
  readonly generation: number;
  /** Highest log index whose effects are in the database. */
  readonly cursor: number;
}

/**
 * Carries the lanes of new tasks. The sender is `zkraft_add_tasks` in src/store/migrations/sql/0014_pools.up.sql,
 * whose trigger fires on each insert, such as that of `insertTasks` in src/store/tasks/insert-batcher.ts.
 */
const INSERTED_CHANNEL = 'zkraft_task_inserted';
/** Notified by the triggers `tasks_cancel_requested` and `tasks_deadline_near`, without a payload. */
const CANCEL_CHANNEL = 'zkraft_task_cancel';
/**
 * The `application_name` of the connection in which a leader writes task changes. A new leader uses this name to find
 * and terminate the previous leader's connection.
 */
export const PROJECTION_CONNECTION = 'zkraft projection';
/**
 * Maximum number of task rows per `project` call. The same maximum applies separately to events. The limit keeps the
 * call well within the statement timeout.
 */
export const PROJECTION_ROWS_MAX = 2_000;
const PAGE_ROWS_MAX = 10_000;

type LaneColumns = { owner: string; pool: string };
const laneOf = ({ owner, pool }: LaneColumns): LaneKey => (pool === '' ? { owner } : { owner, pool });

/** Returns the lanes of pending tasks, and then the owners that have a weight. */
const READY_LANES = sql<LaneColumns & { weight: number | null }>`
SELECT owner, pool, NULL::int AS weight FROM task_counts GROUP BY owner, pool HAVING sum(pending) > 0
UNION ALL SELECT owner, '', weight FROM owners WHERE weight <> 1`;

const PENDING_AGE_MS_MAX = raw(5_000);
type PendingColumns = LaneColumns & { circuit_digest: Buffer; is_dedicated: boolean; tasks: string; age_ms: string };
const RECENT_SINCE = sql`now() - interval '${PENDING_AGE_MS_MAX} ms'`;
/**
 * Reads the counts, and takes the ages from the newest pending tasks. Items that inherit their request ID are found by
 * the owners of new batches. A count that those do not reach has older tasks.
 */
const COUNT_PENDING = sql<PendingColumns>`
SELECT owner, circuit_digest, pool, counts.tasks, owner IN (SELECT owner FROM owners WHERE dedicated_workers) AS is_dedicated,
  CASE WHEN recent.tasks = counts.tasks THEN extract(epoch FROM now() - oldest) * 1000 ELSE ${PENDING_AGE_MS_MAX} END AS age_ms
FROM (SELECT owner, circuit_digest, pool, sum(pending) AS tasks FROM task_counts GROUP BY 1, 2, 3 HAVING sum(pending) > 0) AS counts
LEFT JOIN (
  SELECT owner, circuit_digest, coalesce(pool, '') AS pool, count(*) AS tasks, min(created_at) AS oldest FROM (
    (SELECT owner, circuit_digest, pool, created_at FROM tasks
     WHERE status COLLATE "C" = 'pending' AND request_id IS NOT NULL AND created_at > ${RECENT_SINCE}
     ORDER BY created_at DESC, id DESC LIMIT 1000)
    UNION ALL
    (SELECT items.* FROM (
       SELECT DISTINCT owner, coalesce(pool, '') AS pool, priority FROM (
         SELECT owner, pool, priority FROM batches WHERE group_key IS NOT NULL AND status = 'open' AND created_at > ${RECENT_SINCE}
         ORDER BY created_at DESC LIMIT 200) AS newest
     ) AS submitters, LATERAL (
       SELECT owner, circuit_digest, pool, created_at FROM tasks
       WHERE status = 'pending' AND owner COLLATE "C" = submitters.owner AND coalesce(pool, '') = submitters.pool
         AND priority = submitters.priority AND created_at > ${RECENT_SINCE} AND request_id IS NULL
       ORDER BY created_at DESC LIMIT (SELECT 1000)
     ) AS items LIMIT 1000)) AS newest
  GROUP BY 1, 2, 3) AS recent USING (owner, circuit_digest, pool)`;

/** The predicate of `tasks_cancel_requested_idx`. */
const IS_CANCELLING = sql`cancel_requested_at IS NOT NULL AND status IN ('pending', 'assigned', 'in_progress')`;
type LeasedColumns = { id: string; attempt: number; request_id: string; traceparent: string | null };
type CancelColumns = LeasedColumns & { owner: string; cancel_requested_by: string; cancel_request_id: string };
const cancelRequests = (afterIds: Readonly<Record<string, string>>, limit: number) => sql<CancelColumns>`
WITH RECURSIVE asking (name) AS (
  SELECT ''::text
  UNION ALL
  SELECT (SELECT owner FROM tasks WHERE ${IS_CANCELLING} AND owner COLLATE "C" > name ORDER BY owner COLLATE "C" LIMIT 1)
  FROM asking WHERE name IS NOT NULL
)
SELECT requests.* FROM asking CROSS JOIN LATERAL (
  SELECT id, owner, ${inheritedColumn('request_id')}, traceparent, attempt, cancel_requested_by, cancel_request_id FROM tasks
  WHERE ${IS_CANCELLING} AND owner COLLATE "C" = ANY(ARRAY[name])
    AND id > coalesce(${JSON.stringify(afterIds)}::jsonb ->> name, '00000000-0000-0000-0000-000000000000')::uuid
  ORDER BY owner COLLATE "C", id LIMIT ${limit}
) AS requests WHERE name <> ''`;

/** The cluster ID of a restored database that the next leader of any cluster takes over. */
export const NO_CLUSTER = 'none';

const release = (by: AuditContext) => sql<{ has_leader: boolean }>`
WITH released AS (
  UPDATE cluster SET cluster_id = ${NO_CLUSTER}, generation = generation + 1, cursor = 0 WHERE NOT ${HAS_LEADER}
  RETURNING 'database'::text AS id
), audited AS (${auditChanged(sql`released`, by, 'cluster.release')})
SELECT ${HAS_LEADER} AS has_leader`;

/**
 * Terminates all other projection connections of this database and login role. The statement runs as the
 * login role, because another role that the setting `role` selects would lack the privilege.
 */
const TERMINATE_OTHER_CONNECTIONS = sql`
SELECT pg_terminate_backend(pid) FROM set_config('role', 'none', true), pg_stat_activity
WHERE application_name = ${PROJECTION_CONNECTION} AND pid <> pg_backend_pid()
  AND datname = current_database() AND usename = session_user`;

/**
 * Writes one batch of the projection. It is one statement, so that it is atomic and costs one round trip:
 *
 * - `moved` advances the cursor by compare-and-set. If that fails, the other parts write nothing.
 * - `decided` holds the new rows, and `written` stores those that pass their task's fence.
 * - `statistics`, `counted` and `countLeases` add the written outcomes to the statistics, the owners' usage and the accounts.
 * - `recorded` stores the events of the tasks' histories that their rows do not stand for.
 *
 * With `isTraced`, the statement returns the sampled tasks that it has finished.
 */
const project = (
  from: ClusterRow,
  cursor: number,
  rows: readonly TaskProjection[],
  events: readonly TaskEvent[],
  isTraced: boolean,
) => sql<{ traced: TracedJson[] | null }>`
WITH moved AS (
  UPDATE cluster SET cursor = ${cursor}
  WHERE cluster_id = ${from.clusterId} AND generation = ${from.generation} AND cursor = ${from.cursor} RETURNING generation
), decided AS (
  SELECT * FROM ${changesOf(rows, events)}
), written AS (
  UPDATE tasks SET
    status = decided.status, attempt = decided.attempt, worker_id = decided.worker_id,
    lease_epoch = CASE WHEN decided.status IN ('assigned', 'in_progress') OR decided.assigned_at IS NOT NULL
      THEN decided.lease_epoch END,
    assigned_at = decided.assigned_at, not_before = decided.not_before, started_at = decided.started_at,
    started_index = coalesce(decided.started_index, CASE WHEN decided.assigned_at IS NOT NULL
      AND (tasks.fence_generation, tasks.lease_epoch) = (moved.generation, decided.lease_epoch) THEN tasks.started_index END),
    completed_at = decided.completed_at, proof = decided.proof, public_signals = decided.public_signals,
    error_code = decided.error_code, error_message = decided.error_message,
    failures = coalesce(decided.failures::jsonb, tasks.failures),
    proving_ms = coalesce(tasks.proving_ms, 0) + decided.proving_ms, stages_ms = decided.stages_ms::int[],
    fence_generation = moved.generation, fence_index = decided.fence_index
  FROM moved, decided
  -- With a separate condition on the status, the planner could expect few unfinished tasks, and scan for them.
  WHERE tasks.id = decided.id AND CASE WHEN tasks.status NOT IN ('completed', 'failed', 'cancelled')
    THEN (tasks.fence_generation, tasks.fence_index) < (moved.generation, decided.fence_index) END
  RETURNING tasks.id, tasks.owner, tasks.status, tasks.created_at, tasks.completed_at, tasks.started_index, decided.proving_ms,
    tasks.circuit_id, tasks.circuit_digest, holder_id, holder_pool, has_failed,
    ${isTraced ? TRACED_JSON : sql`NULL::json`} AS traced
), statistics AS (${countOutcomes(sql`written`)}
), ${countLeases(sql`written`)}, counted AS (
  -- The fence admits each change only once, so a repeated write counts nothing.
  INSERT INTO owner_usage AS usage (owner, day, proofs, failed, cancelled, proving_ms)
  SELECT owner, ${TODAY}, count(*) FILTER (WHERE status = 'completed'),
         count(*) FILTER (WHERE status = 'failed'), count(*) FILTER (WHERE status = 'cancelled'), sum(proving_ms)
  FROM written WHERE status IN ('completed', 'failed', 'cancelled') OR proving_ms > 0 GROUP BY owner
  ON CONFLICT (owner, day) DO UPDATE SET proofs = usage.proofs + excluded.proofs,
    failed = usage.failed + excluded.failed, cancelled = usage.cancelled + excluded.cancelled,
    proving_ms = usage.proving_ms + excluded.proving_ms
), recorded AS (
  INSERT INTO task_events (task_id, generation, log_index, kind, at, attempt, worker_id, code, message, request_id)
  SELECT events.task_id, moved.generation, events.log_index, events.kind, events.at, events.attempt, events.worker_id, events.code,
         events.message, events.request_id
  FROM moved, ${eventsOf(events)}
  WHERE (events.kind <> 'started'
      OR (events.task_id, events.log_index) NOT IN (SELECT id, started_index FROM written WHERE started_index IS NOT NULL))
  -- A finished task can be deleted at any time, which would leave its new event behind. Lock such a task, or skip its event
  -- if the deletion has begun. Do not lock unfinished tasks: a locking read omits rows that this statement has updated.
    AND (events.task_id IN (SELECT id FROM written)
      OR (SELECT status NOT IN ('completed', 'failed', 'cancelled') FROM tasks WHERE tasks.id = events.task_id)
      OR EXISTS (SELECT FROM tasks WHERE tasks.id = events.task_id FOR KEY SHARE SKIP LOCKED))
  ON CONFLICT DO NOTHING
)
SELECT (SELECT json_agg(traced) FROM written WHERE traced IS NOT NULL) AS traced FROM moved`;

export interface SchedulingParts {
  readonly database: Database;
  /** A single-connection pool whose application name is `PROJECTION_CONNECTION`. */
  readonly projection: Database;
  /** A single-connection pool for the ready-task query, with planner settings that leave it one plan. */
  readonly queue: Database;
  readonly keyring: Keyring;
  readonly circuits: CircuitStore;
  readonly monitoring: MonitoringStore;
  readonly pools: PoolStore;
  readonly workerRequests: WorkerRequestQueue;
  readonly listener: Listener;
  readonly logger: Logger;
}

/** Operations for the coordinator leader. */
export class PgSchedulingStore {
  readonly leaderStatus: StatusStore;
  readonly pools: Pick<PoolStore, 'names' | 'remove'>;
  readonly workerRequests: WorkerRequestQueue;
  /** Receives the sampled tasks that `project` has finished. Each arrives at most once: not at all if the response is lost. */
  onTraced: ((tasks: readonly TracedTask[]) => void) | undefined;
  readonly #database: Database;
  readonly #projection: Database;
  readonly #queue: Database;
  readonly #keyring: Keyring;
  readonly #inputs: TaskInputs;
  readonly #circuits: CircuitStore;
  readonly #listener: Listener;
  readonly #logger: Logger;

  constructor({ database, projection, queue, keyring, circuits, listener, logger, ...parts }: SchedulingParts) {
    this.leaderStatus = parts.monitoring;
    this.pools = parts.pools;
    this.workerRequests = parts.workerRequests;
    this.#database = database;
    this.#projection = projection;
    this.#queue = queue;
    this.#keyring = keyring;
    this.#inputs = new TaskInputs(database, keyring);
    this.#circuits = circuits;
    this.#listener = listener;
    this.#logger = logger;
  }

  /** See `Store.ping`. */
  ping(): Promise<void> {
    return this.#database.ping();
  }

  /** Returns the database's time, in milliseconds since the Unix epoch. */
  time(): Promise<number> {
    return databaseTime(this.#database.runner("reading the database's clock"));
  }

  /** See `Store.checkEncryptionKey`. */
  checkEncryptionKey(): Promise<void> {
    return this.#keyring.check();
  }

  /**
   * Returns ready tasks in queue order.
   *
   * - `after`: one position for each lane and priority to read. Only tasks that follow the position are returned.
   * - `limit`: maximum number of tasks per position.
   * - `options.nowMs`: tasks whose retry backoff has not ended by this time are omitted. Default: the current time.
   * - `options.except`: IDs of tasks to omit.
   * - `options.exceptCircuits`: digests of the circuits whose tasks are omitted.
   * - `options.exceptUnconfirmed`: whether to omit the tasks whose reported fault awaits confirmation.
   *
   * Tasks that have a cancellation request or have expired are always omitted.
   */
  async readyTasks(after: readonly ReadyKey[], limit: number, filter: ReadyFilter = {}): Promise<readonly ReadyTask[]> {
    checkLimit(limit);
    const rows = await this.#queue.query('reading ready tasks', selectReady(after, limit, filter), 'ready');
    // The rows of each priority arrive in queue order, which the stable sort preserves.
    return readyTasksOf(rows).sort((a, b) => b.priority - a.priority);
  }

  /** Finds the lanes with pending tasks. The cost grows with the number of those lanes, not with their backlogs. */
  async readyLanes(): Promise<ReadyLanes> {
    const rows = await this.#queue.query('finding the owners of pending tasks', READY_LANES);
    const lanes: LaneKey[] = [];
    const weights = new Map<string, number>();
    for (const row of rows) {
      if (row.weight === null) lanes.push(laneOf(row));
      else weights.set(row.owner, row.weight);
    }
    lanes.sort((a, b) => (laneName(a) < laneName(b) ? -1 : 1));
    return { lanes, weights };
  }

  /**
   * Lists assigned and in-progress tasks in ID order, so that the leader can find tasks that are leased in the database
   * but have no lease in the Raft state.
   */
  async leasedTasks(afterId: string | undefined, limit: number): Promise<readonly LeasedTask[]> {
    checkLimit(limit);
    const after = param(afterId);
    const leased = sql<LeasedColumns>`
      SELECT id, attempt, ${inheritedColumn('request_id')}, traceparent FROM tasks
      WHERE status IN ('assigned', 'in_progress') AND (${after}::uuid IS NULL OR id > ${after}) ORDER BY id LIMIT ${limit}`;
    const rows = await this.#database.query('reading leased tasks', leased);
    return rows.map((row) => ({ id: row.id, attempt: row.attempt, requestId: row.request_id, ...traceOf(row) }));
  }

  /**
   * Returns decrypted inputs by task ID, omitting erased and corrupt inputs. Concurrent calls share a query. Can reject
   * with `encryption_key_missing` or `encryption_key_wrong`. If the inputs are for a shared worker (`isShared`), rejects
   * with `forbidden` if their owner has dedicated workers.
   */
  inputs(taskIds: readonly string[], { isShared = false } = {}): Promise<ReadonlyMap<string, Uint8Array>> {
    return this.#inputs.read(taskIds, isShared);
  }

  /**
   * Lists up to `limit` unfinished tasks with a cancellation request for each owner, in ID order. `afterIds` gives, by
   * owner, the task after which to continue.
   */
  async cancelRequests(afterIds: Readonly<Record<string, string>>, limit: number): Promise<readonly CancelRequest[]> {
    checkLimit(limit);
    const rows = await this.#database.query('reading cancellation requests', cancelRequests(afterIds, limit));
    return rows.map((row) => ({
      taskId: row.id,
      owner: row.owner,
      requestId: row.request_id,
      ...traceOf(row),
      attempt: row.attempt,
      by: row.cancel_requested_by,
      cancelRequestId: row.cancel_request_id,
    }));
  }

  /** Lists up to `limit` unfinished tasks of each owner whose deadlines have passed. */
  expiries(limit: number): Promise<Expiries> {
    checkLimit(limit);
    return readExpiries(this.#database.runner('reading expired tasks'), limit);
  }

  /**
   * Calls `listener` with the lanes of newly inserted tasks. Several inserts may result in one call. Each time the
   * notification connection is established, the lanes are undefined, because notifications may have been lost. They
   * are also undefined after a change of a priority or deadline. Returns a function that unsubscribes.
   */
  onInserted(listener: (lanes: readonly LaneKey[] | undefined) => void): () => void {
    return this.#on(INSERTED_CHANNEL, (names) =>
      listener(!names || names.has('') ? undefined : [...names].map(laneOfName)),
    );
  }

  /** Subscribes to cancellation requests, in the same way as `onInserted`. */
  onCancelRequested(listener: () => void): () => void {
    return this.#on(CANCEL_CHANNEL, listener);
  }

  /** Calls `listener` with the payloads of the notifications, or with undefined if some may have been lost. */
  #on(channel: string, listener: (payloads: ReadonlySet<string> | undefined) => void): () => void {
    let due: Set<string | undefined> | undefined;
    let stopped = false;
    // Coalesce the notifications of one event-loop iteration into one call.
    const call = (payload?: string): void => {
      if (due !== undefined) {
        due.add(payload);
        return;
      }
      const payloads = new Set([payload]);
      due = payloads;
      setImmediate(() => {
        due = undefined;
        if (stopped) return;
        try {
          const mayHaveLostSome = payloads.has(undefined);
          listener(mayHaveLostSome ? undefined : (payloads as Set<string>));
        } catch (error) {
          this.#logger.error({ reason: (error as Error).message }, 'a database notification handler failed');
        }
      });
    };
    const unsubscribe = this.#listener.subscribe(channel, { notified: call, resync: call });
    return () => {
      stopped = true;
      unsubscribe();
    };
  }

  /**
   * Claims the database for this cluster and terminates any connection in which a previous leader writes task changes.
   * Rejects with `foreign_cluster` if the database belongs to another cluster that is not listed in `predecessors`.
   */
  async claimCluster(clusterId: string, predecessors: readonly string[] = []): Promise<ClusterRow> {
    const found = (await this.#cluster()) ?? (await this.#insertCluster(clusterId));
    const claimableIds = [clusterId, ...predecessors, NO_CLUSTER];
    if (found === undefined || !claimableIds.includes(found.clusterId)) {
      throw foreignCluster(found, clusterId);
    }
    // Terminate the previous leader's connection. Do this after the ownership check, to avoid disconnecting another
    // cluster's leader, and before any write that could wait for that connection's locks.
    await this.#projection.query("terminating the previous leader's connection", TERMINATE_OTHER_CONNECTIONS);
    if (found.clusterId !== clusterId) {
      // The new generation makes this cluster's writes count as newer than earlier ones with higher Raft log indices.
      const adopt = sql`UPDATE cluster SET cluster_id = ${clusterId}, generation = generation + 1, cursor = 0
        WHERE cluster_id = ${found.clusterId}`;
      await this.#projection.query('adopting the database of the predecessor cluster', adopt);
    }
    const claimed = await this.#cluster();
    if (claimed?.clusterId !== clusterId) throw foreignCluster(claimed, clusterId);
    // The leader drops the outcomes up to this cursor from its outbox. The commit that set the cursor may have been
    // waiting for the standby when its connection was terminated above.
    await this.#projection.awaitStandby();
    return claimed;
  }

  /**
   * Atomically writes task rows and their events, and advances `ClusterRow.cursor` from `expectedCursor` to `cursor`. A
   * row is skipped if the stored task is terminal or was written in the same generation with an equal or higher
   * `fenceIndex`. Returns false, writing nothing, if the stored cursor is not `expectedCursor`. Rejects with
   * `foreign_cluster` if the stored cluster ID or generation differs from `cluster`.
   *
   * The trigger `tasks_end_inputs` erases the private input of a completed task, with
   * `zkraft_end_inputs` in src/store/migrations/sql/0001_initial_schema.up.sql.
   *
   * The leader never calls a gateway. Instead, the statement fires the trigger `tasks_done`, which runs
   * `zkraft_finish_tasks` in src/store/migrations/sql/0011_compact_items.up.sql.
   * After the commit, the gateways receive that function's notifications:
   *
   * - `zkraft_task_done` ends long polls, through `TerminalWaiters.#wake` in src/store/tasks/terminal-waiters.ts.
   * - `zkraft_event` wakes the readers of events, through `EventStore.watch` in src/store/notifications/events.ts.
   */
  async project(
    cluster: { readonly clusterId: string; readonly generation: number },
    expectedCursor: number,
    cursor: number,
    rows: readonly TaskProjection[],
    events: readonly TaskEvent[] = [],
  ): Promise<boolean> {
    if (Math.max(rows.length, events.length) > PROJECTION_ROWS_MAX) {
      throw new ZkraftError(
        'internal',
        `too many task changes for one database write: ${rows.length} rows and ${events.length} events; the limit for each is ${PROJECTION_ROWS_MAX}`,
      );
    }
    if (cursor < expectedCursor)
      throw new ZkraftError(
        'internal',
        `the Raft index stored in the database must not move back from ${expectedCursor} to ${cursor}`,
      );
    const withoutFiles = events.filter(({ code }) => failureRuleOf(code ?? '').checksFiles).map(({ taskId }) => taskId);
    if (withoutFiles.length > 0)
      await this.#projection.query('reporting damaged files', suspectFilesOfTasks(withoutFiles));
    const isTraced = this.onTraced !== undefined;
    const write = project({ ...cluster, cursor: expectedCursor }, cursor, newestPerTask(rows), events, isTraced);
    const [moved] = await this.#projection.query(
      'writing task changes',
      write,
      isTraced ? 'project_traced' : 'project',
    );
    if (moved?.traced) this.onTraced?.(moved.traced.map(tracedTaskOf));
    if (moved !== undefined) return true;
    const found = await this.#cluster();
    if (found?.clusterId !== cluster.clusterId || found.generation !== cluster.generation) {
      throw foreignCluster(found, cluster.clusterId, cluster.generation);
    }
    return false;
  }

  /** Returns circuit versions of any owner and status by digest. Unknown digests are omitted. */
  circuitVersions(digests: readonly string[]): Promise<ReadonlyMap<string, ScheduledVersion>> {
    return this.#circuits.byDigests(digests);
  }

  /** Returns the circuit versions that workers should load in advance. */
  preloadRequests(): Promise<readonly PreloadRequest[]> {
    return readPreloadRequests(this.#database.runner('reading the circuit versions to preload'));
  }

  /** Records that a circuit version has produced a valid proof. */
  markCircuitProved(digest: string): Promise<void> {
    return this.#circuits.markProved(digest);
  }

  /** Suspends one circuit version and writes an audit row. Does nothing if the version is already suspended. */
  suspendCircuit(digest: string, reason: string): Promise<void> {
    return this.#circuits.suspendVersion(digest, reason);
  }

  /**
   * Stores, for each `capacityKey`, the most memory in bytes that any one worker offers, and the pools that have
   * invitations or workers. Does nothing if another cluster owns the database.
   */
  async publishCapacity(
    clusterId: string,
    capacity: Readonly<Record<string, number>>,
    pools: readonly StoredPool[],
  ): Promise<void> {
    await this.#projection.query(
      'storing the capacity of the workers',
      sql`WITH stored AS (${storePools(pools, isDatabaseOf(param(clusterId)))})
        UPDATE cluster SET capacity = ${JSON.stringify(capacity)} WHERE cluster_id = ${clusterId}`,
    );
  }

  /**
   * Adds to the connected time of workers, unless another cluster owns the database. This and `mergeWorkers` use the
   * connection of `project`, which writes the same rows in another order.
   */
  async addPresence(clusterId: string, presences: readonly Presence[]): Promise<void> {
    await this.#projection.query('storing connected time', countPresence(presences, isDatabaseOf(param(clusterId))));
  }

  /** Bounds the accounts of the workers other than `presentIds`. */
  async mergeWorkers(presentIds: readonly string[]): Promise<void> {
    await this.#projection.query('merging the accounts of workers', mergeWorkers(presentIds));
  }

  /** Counts pending tasks by lane and circuit. The cost does not grow with the number of tasks. */
  async countPending(): Promise<readonly PendingCount[]> {
    const rows = await this.#database.query('counting pending tasks', COUNT_PENDING);
    return rows.map((row) => ({
      ...laneOf(row),
      circuitDigest: toHex(row.circuit_digest),
      isDedicated: row.is_dedicated,
      tasks: Number(row.tasks),
      ageMs: Number(row.age_ms),
    }));
  }

  /** Lets the next cluster that connects claim the database. Rejects with `already_running` while a leader uses it. */
  async releaseCluster(by: AuditContext): Promise<void> {
    const [row] = await this.#database.query('releasing the database', release(by));
    if (!row?.has_leader) return;
    throw new ZkraftError('already_running', 'a leader is using the database, so its cluster is not lost', {
      remedy: 'stop all coordinators, wait 10 s and try again',
    });
  }

  /**
   * Inserts the cluster row. Call this only if the row does not exist, because the insert would otherwise wait for any
   * uncommitted update of the row.
   */
  async #insertCluster(clusterId: string): Promise<ClusterRow | undefined> {
    await this.#projection.query(
      'claiming the database',
      sql`INSERT INTO cluster (cluster_id) VALUES (${clusterId}) ON CONFLICT (singleton) DO NOTHING`,
    );
    return await this.#cluster();
  }

  #cluster(): Promise<ClusterRow | undefined> {
    return readCluster(this.#database.runner('reading the cluster ID'));
  }
}

/** Returns the cluster that has claimed the database, if any. */
export async function readCluster(run: Run): Promise<ClusterRow | undefined> {
  const [row] = await run(sql<{ cluster_id: string; generation: string; cursor: string }>`
    SELECT cluster_id, generation, cursor FROM cluster`);
  return row && { clusterId: row.cluster_id, generation: Number(row.generation), cursor: Number(row.cursor) };
}

/** The members of `PgSchedulingStore` that a coordinator uses, so that tests can substitute a store that injects faults. */
export type SchedulingStore = Omit<PgSchedulingStore, 'releaseCluster' | 'onTraced'>;

function checkLimit(limit: number): void {
  if (Number.isSafeInteger(limit) && limit >= 1 && limit <= PAGE_ROWS_MAX) return;
  throw new ZkraftError('internal', `the row limit is ${limit}; it must be 1 to ${PAGE_ROWS_MAX}`);
}

function foreignCluster(found: ClusterRow | undefined, clusterId: string, generation?: number): ZkraftError {
  const databaseOwner = found ? `cluster ${found.clusterId}, generation ${found.generation}` : 'no cluster';
  const logOwner = generation === undefined ? `cluster ${clusterId}` : `cluster ${clusterId}, generation ${generation}`;
  return new ZkraftError(
    'foreign_cluster',
    `the database belongs to ${databaseOwner}, but the Raft log belongs to ${logOwner}; nothing was written. Configure the matching database or Raft directory, or if the database's cluster is permanently lost, run zkraft admin raft release-database --force-new-cluster`,
  );
}

/** Keeps only the newest state of each task, because one statement can update a row only once. */
function newestPerTask(rows: readonly TaskProjection[]): readonly TaskProjection[] {
  const newest = new Map<string, TaskProjection>();
  for (const row of rows) {
    const seen = newest.get(row.taskId);
    if (!seen || seen.fenceIndex < row.fenceIndex) newest.set(row.taskId, row);
  }
  return [...newest.values()];
}

/** Returns, for each row, the log index of the event `started` of its lease, if that is among `events`. */
function startsOf(rows: readonly TaskProjection[], events: readonly TaskEvent[]): (number | null)[] {
  const starts = new Map(events.filter(({ kind }) => kind === 'started').map((event) => [event.taskId, event]));
  return rows.map(({ taskId, leaseEpoch, assignedAtMs, startedAtMs }) => {
    const start = starts.get(taskId);
    if (start === undefined || leaseEpoch === null || typeof assignedAtMs !== 'number') return null;
    return start.logIndex > leaseEpoch && start.atMs === startedAtMs ? start.logIndex : null;
  });
}

const changesOf = (rows: readonly TaskProjection[], events: readonly TaskEvent[]): Sql =>
  unnest('row', {
    id: sql`${plainArray(rows.map((row) => row.taskId))}::uuid[]`,
    fence_index: sql`${plainArray(rows.map((row) => row.fenceIndex))}::bigint[]`,
    status: sql`${plainArray(rows.map((row) => row.status))}::text[]`,
    attempt: sql`${plainArray(rows.map((row) => row.attempt))}::int[]`,
    worker_id: sql`${textArray(rows.map((row) => row.workerId))}::text[]`,
    lease_epoch: sql`${plainArray(rows.map((row) => row.leaseEpoch))}::bigint[]`,
    assigned_at: sql`${timeArray(rows.map((row) => row.assignedAtMs))}::timestamptz[]`,
    not_before: sql`${timeArray(rows.map((row) => row.notBeforeMs))}::timestamptz[]`,
    started_at: sql`${timeArray(rows.map((row) => row.startedAtMs))}::timestamptz[]`,
    started_index: sql`${plainArray(startsOf(rows, events))}::bigint[]`,
    completed_at: sql`${timeArray(rows.map((row) => row.completedAtMs))}::timestamptz[]`,
    proof: sql`${bytesArray(rows.map((row) => row.proof))}::bytea[]`,
    public_signals: sql`${bytesArray(rows.map((row) => row.publicSignals))}::bytea[]`,
    error_code: sql`${textArray(rows.map((row) => row.errorCode))}::text[]`,
    error_message: sql`${textArray(rows.map((row) => row.errorMessage))}::text[]`,
    failures: sql`${textArray(rows.map(({ failures }) => failures && JSON.stringify(failures)))}::text[]`,
    proving_ms: sql`${plainArray(rows.map((row) => row.provingMs ?? 0))}::bigint[]`,
    holder_id: sql`${textArray(rows.map((row) => row.holderId))}::text[]`,
    holder_pool: sql`${textArray(rows.map((row) => row.holderPool))}::text[]`,
    has_failed: sql`${plainArray(rows.map((row) => Number(row.hasFailed ?? false)))}::boolean[]`,
    stages_ms: sql`${textArray(rows.map(({ stagesMs }) => stagesMs && plainArray(stagesMs)))}::text[]`,
  });

const eventsOf = (events: readonly TaskEvent[]): Sql =>
  unnest('events', {
    task_id: sql`${plainArray(events.map((event) => event.taskId))}::uuid[]`,
    log_index: sql`${plainArray(events.map((event) => event.logIndex))}::bigint[]`,
    kind: sql`${plainArray(events.map((event) => event.kind))}::text[]`,
    at: sql`${timeArray(events.map((event) => event.atMs))}::timestamptz[]`,
    attempt: sql`${plainArray(events.map((event) => event.attempt))}::int[]`,
    worker_id: sql`${textArray(events.map((event) => event.workerId))}::text[]`,
    code: sql`${textArray(events.map((event) => event.code))}::text[]`,
    message: sql`${textArray(events.map((event) => event.message))}::text[]`,
    request_id: sql`${textArray(events.map((event) => event.requestId))}::text[]`,
  });
