/** The query with which the scheduler reads pending tasks in queue order. */
import { fromHex } from '../../common/index.ts';
import type { FailureHistory, TaskPayload } from '../../tasks/index.ts';
import { hasDedicatedWorkers } from '../admin/owners.ts';
import { bytesArray, plainArray, textArray, timeArray, unnest } from '../arrays.ts';
import { param, sql } from '../sql.ts';
import { inherited, traceOf } from './rows.ts';
import { IS_IN_TIME } from './terms.ts';
import { HAS_REPORTED_FAULT } from './waiting-reasons.ts';

/** A lane: the pending tasks of one owner that name one pool, or none. The scheduler reads each lane separately. */
export interface LaneKey {
  readonly owner: string;
  readonly pool?: string | undefined;
}

/** Returns a string that identifies a lane. The notification of new tasks has the same form. */
export const laneName = ({ owner, pool }: LaneKey): string => (pool === undefined ? owner : `${owner}\n${pool}`);

export function laneOfName(name: string): LaneKey {
  const [owner = '', pool] = name.split('\n');
  return pool === undefined ? { owner } : { owner, pool };
}

/** The fields that the scheduler needs to lease a task. The input is read later, when the task is sent to a worker. */
export interface ReadyTask extends LaneKey {
  readonly id: string;
  readonly circuitId: string;
  readonly circuitDigest: string;
  /** Items of one batch that have equal payloads can share the object. */
  readonly payload: TaskPayload;
  /** Keyed hash of the owner, circuit and group, in hexadecimal. Tasks with equal keys can share proving work. */
  readonly groupKey: string;
  /** Whether the owner had dedicated workers in the snapshot from which the task was read. */
  readonly isDedicated?: boolean;
  /** Size of the encrypted input. */
  readonly inputBytes: number;
  readonly failures?: FailureHistory | undefined;
  readonly priority: number;
  readonly attempt: number;
  readonly requestId: string;
  readonly traceId?: string;
  readonly createdAt: Date;
  /** The task's batch and zero-based position within that batch. Absent for a task outside a batch. */
  readonly batchItem?: { readonly batchId: string; readonly position: number };
}

/** A position in a priority level: the ready tasks of one lane and priority, ordered by `created_at` and then `id`. */
export type ReadyKey = Pick<ReadyTask, 'owner' | 'pool' | 'priority' | 'createdAt' | 'id'>;

/**
 * Returns the `after` argument that makes `readyTasks` read all priority levels of a lane from the start. The list
 * has one position for each level, highest priority first.
 */
export const readyFromStart = ({ owner, pool }: LaneKey): readonly ReadyKey[] =>
  [9, 8, 7, 6, 5, 4, 3, 2, 1, 0].map((priority) => ({
    owner,
    pool,
    priority,
    createdAt: new Date(0),
    id: '00000000-0000-0000-0000-000000000000',
  }));

export interface ReadyFilter {
  readonly nowMs?: number;
  readonly except?: readonly string[];
  readonly exceptCircuits?: readonly string[];
  readonly exceptUnconfirmed?: boolean;
}

interface ReadyColumns {
  readonly id: string;
  readonly position: number | null;
  readonly input_bytes: number;
  readonly attempt: number;
  readonly failures: FailureHistory | null;
  /** Null if it is the payload in `common`. */
  readonly payload: TaskPayload | null;
  /** Null if the task has these values in common with the previous row. */
  readonly common: CommonJson | null;
}

interface CommonJson
  extends Pick<ReadyTask, 'owner' | 'circuitId' | 'circuitDigest' | 'groupKey' | 'priority' | 'requestId' | 'payload'> {
  readonly createdMs: number;
  readonly pool: string | null;
  readonly batchId: string | null;
  readonly traceparent: string | null;
  readonly isDedicated: boolean;
}

/** Tasks with equal priorities and equal values of this expression have equal values in `CommonJson`. */
const COMMON_KEY = sql`CASE WHEN request_id IS NULL AND link IS NULL THEN batch_id END`;
const COMMON_JSON = sql`json_build_object(
  'owner', owner, 'circuitId', circuit_id, 'circuitDigest', encode(circuit_digest, 'hex'), 'priority', priority,
  'groupKey', encode(${inherited('group_key')}, 'hex'), 'requestId', ${inherited('request_id')},
  'payload', (SELECT payload FROM batches WHERE id = batch_id), 'createdMs', extract(epoch FROM created_at) * 1000,
  'pool', pool, 'batchId', batch_id, 'traceparent', traceparent, 'isDedicated', ${hasDedicatedWorkers()})`;

/**
 * Reads ready tasks. For each lane and priority, the scan of `tasks_ready_idx` starts at a position given by the
 * caller, which avoids rescanning the index entries of tasks that have left the queue. Retry backoff is always under
 * two minutes, so a `not_before` more than two minutes ahead must come from a leader whose clock was ahead. Such a task
 * is treated as ready.
 *
 * Table statistics describe a queue poorly, so the plan must not depend on them. Only `tasks_ready_idx` provides the
 * requested order, and the connection disables sorting. The owner is compared with `= ANY`, because a plain `=` would
 * let the planner drop the owner from the sort key. Hundreds of IDs can be excluded, and PostgreSQL 14 hashes them only
 * in a subquery.
 */
export function selectReady(after: readonly ReadyKey[], limit: number, filter: ReadyFilter) {
  const { nowMs = Date.now(), except = [], exceptCircuits = [], exceptUnconfirmed = false } = filter;
  const now = param(new Date(nowMs));
  const levels = unnest('level', {
    priority: sql`${plainArray(after.map(({ priority }) => priority))}::smallint[]`,
    created_at: sql`${timeArray(after.map(({ createdAt }) => createdAt.getTime()))}::timestamptz[]`,
    id: sql`${plainArray(after.map(({ id }) => id))}::uuid[]`,
    owner: sql`${textArray(after.map(({ owner }) => owner))}::text[]`,
    pool: sql`${textArray(after.map(({ pool = '' }) => pool))}::text[]`,
  });
  return sql<ReadyColumns>`
SELECT tasks.id, position, input_bytes, attempt, failures, payload,
  CASE WHEN ${COMMON_KEY} = lag(${COMMON_KEY}) OVER () AND priority = lag(priority) OVER () THEN NULL ELSE ${COMMON_JSON} END AS common
FROM (
  SELECT ready.* FROM ${levels} CROSS JOIN LATERAL (
    SELECT * FROM tasks
    WHERE status = 'pending' AND cancel_requested_at IS NULL AND ${IS_IN_TIME}
      AND id NOT IN (SELECT unnest(${plainArray(except)}::uuid[]))
      AND circuit_digest <> ALL(${bytesArray(exceptCircuits.map(fromHex))}::bytea[])
      AND (not_before IS NULL OR not_before <= ${now} OR not_before > ${now} + interval '2 minutes')
      AND (${exceptUnconfirmed}::boolean AND ${HAS_REPORTED_FAULT}) IS NOT TRUE
      AND tasks.owner COLLATE "C" = ANY(ARRAY[level.owner]) AND coalesce(tasks.pool, '') = level.pool
      AND tasks.priority = level.priority AND (tasks.created_at, tasks.id) > (level.created_at, level.id)
    ORDER BY tasks.owner COLLATE "C", tasks.created_at, tasks.id LIMIT ${limit}
  ) AS ready
) AS tasks`;
}

/** Converts the rows of `selectReady`, in their order. */
export function readyTasksOf(rows: readonly ReadyColumns[]): ReadyTask[] {
  let common: CommonJson;
  let createdAt: Date;
  let traceId: string | undefined;
  return rows.map((row) => {
    if (row.common !== null) {
      common = row.common;
      createdAt = new Date(common.createdMs);
      traceId = traceOf(common)?.traceId;
    }
    const task: { -readonly [Key in keyof ReadyTask]: ReadyTask[Key] } = {
      id: row.id,
      owner: common.owner,
      circuitId: common.circuitId,
      circuitDigest: common.circuitDigest,
      payload: row.payload ?? common.payload,
      groupKey: common.groupKey,
      inputBytes: row.input_bytes,
      priority: common.priority,
      attempt: row.attempt,
      requestId: common.requestId,
      createdAt,
    };
    if (common.batchId !== null) task.batchItem = { batchId: common.batchId, position: row.position as number };
    if (common.pool !== null) task.pool = common.pool;
    if (traceId !== undefined) task.traceId = traceId;
    if (common.isDedicated) task.isDedicated = true;
    if (row.failures !== null) task.failures = row.failures;
    return task;
  });
}
