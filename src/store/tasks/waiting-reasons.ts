/**
 * Explains why a task has not started. The reason is derived on each read from the task's row, the circuit version and
 * what the leader publishes, so a waiting backlog causes no writes.
 */
import { formatBytes, shellFlag } from '../../common/index.ts';
import { type CircuitManifest, estimateCost, isCacheSpaceCode } from '../../prover/internal.ts';
import { CLAIMED_FAULTS, type Fault, failureRuleOf, type TaskPayload } from '../../tasks/index.ts';
import { hasDedicatedWorkers } from '../admin/owners.ts';
import { joinSql, raw, type Sql, sql } from '../sql.ts';

const hasFailureOf = (fault: Fault): Sql => sql`failures @> '{"recent": [{"fault": "${raw(fault)}"}]}'`;

/** An SQL condition: a worker has reported a fault that another must confirm. It is null for a first attempt. */
export const HAS_REPORTED_FAULT = sql`(${joinSql(CLAIMED_FAULTS.map(hasFailureOf), ' OR ')})`;

/**
 * Returns the key of the published capacity for a task kind, on the shared workers or on those limited to `owner`, for
 * the tasks that name `pool` or none.
 */
export const capacityKey = (kind: string, owner?: string, pool?: string): string =>
  `${kind}${owner === undefined ? '' : `/${owner}`}${pool === undefined ? '' : `@${pool}`}`;

/**
 * An SQL condition: a leader has confirmed its majority in the last 6 s. It does so once a second, and an election with
 * the default timeouts takes 1 to 2 s, or twice that if the vote is split.
 */
export const HAS_LEADER = sql`EXISTS (SELECT FROM cluster_status
  WHERE updated_at BETWEEN now() - interval '6 s' AND now() + interval '6 s')`;

const IS_LEADER_FULL = sql`EXISTS (SELECT FROM service_reports
  WHERE role = 'coordinator' AND report @> '{"isLeader": true, "isDiskFull": true}' AND updated_at > now() - interval '6 s')`;

/**
 * Returns the SQL for the `waiting` column, which `waitOf` reads. The query must read a relation named `tasks`
 * with `owner`, `pool`, `circuit_digest`, `error_code`, `error_message`, `failures` and `not_before`. The column is null unless
 * the SQL condition `isPending` is true.
 */
export const waitingColumn = (isPending: Sql): Sql => sql`CASE WHEN ${isPending} THEN (
  SELECT json_build_object('suspended', suspended_reason, 'cost', cost, 'capacity', (SELECT capacity FROM cluster),
                           'owner', tasks.owner, 'pool', tasks.pool, 'dedicated', ${hasDedicatedWorkers()},
                           'manifest', CASE WHEN cost IS NULL THEN manifest END,
                           'lastError', error_code, 'lastMessage', error_message,
                           'isDelayed', not_before > now(), 'hasFault', ${HAS_REPORTED_FAULT},
                           'hasLeader', ${HAS_LEADER} AND NOT ${IS_LEADER_FULL})
  FROM circuit_versions WHERE digest = circuit_digest) END AS waiting`;

interface Waiting {
  suspended: string | null;
  /** The circuit's memory needs. If they are not stored, `manifest` is set instead. */
  cost: { keyBytes: number; proofBytes: number } | null;
  manifest: CircuitManifest | null;
  capacity: Record<string, number> | null;
  owner: string;
  pool: string | null;
  dedicated: boolean;
  lastError: string | null;
  lastMessage: string | null;
  isDelayed: boolean | null;
  hasFault: boolean | null;
  hasLeader: boolean;
}

/** Selects a field of the leader's `ServiceReport`, or null if there is no recent one. */
export const leaderReport = (field: 'preparations' | 'versionWorkers'): Sql => sql`(
  SELECT report -> '${raw(field)}' FROM service_reports
  WHERE role = 'coordinator' AND updated_at > now() - interval '6 s' AND report @> '{"isLeader": true}'
  ORDER BY updated_at DESC LIMIT 1)`;

/**
 * A column for a query on `tasks`, which `waitOf` also reads: the download or load for which an assigned task
 * waits, from the leader's report.
 */
export const PREPARATION_COLUMN = sql`CASE WHEN status = 'assigned' 
  THEN ${leaderReport('preparations')} -> (worker_id || '/' || encode(circuit_digest, 'hex')) END AS preparation`;

/** A worker's progress in downloading a circuit. Once it has all bytes, it is loading the circuit. */
export type Preparation = { workerId: string; downloadedBytes: number; totalBytes: number };

export type WaitColumns = { waiting: Waiting | null; preparation: Preparation | null; payload: TaskPayload };

const MIB = 1024 * 1024;

export interface Wait {
  readonly reason: string;
  /** Whether the task cannot start until someone repairs or changes the network. Other waits end by themselves. */
  readonly needsAction: boolean;
}

/** Returns why the task of `row` has not started, or undefined if it does not wait. */
export function waitOf({ waiting, preparation, payload }: WaitColumns): Wait | undefined {
  const obstacle = waiting && obstacleOf(waiting, payload.kind);
  if (obstacle) return { reason: obstacle, needsAction: true };
  if (preparation) return { reason: preparationReasonOf(preparation), needsAction: false };
  return waiting ? { reason: queueReasonOf(waiting), needsAction: false } : undefined;
}

/** Explains why no worker can get a pending task. Returns undefined if one can. */
function obstacleOf(waiting: Waiting, kind: string): string | undefined {
  const { suspended, cost, capacity, manifest, owner, dedicated } = waiting;
  if (suspended !== null)
    return `the circuit is suspended: ${suspended}; run zkraft circuits resume CIRCUIT or cancel the task`;
  if (capacity === null || !waiting.hasLeader)
    return 'no coordinator is scheduling tasks; check the coordinators with zkraft status';
  const pool = waiting.pool ?? undefined;
  const audiences = dedicated ? [owner] : [owner, undefined];
  const offeredBytes = Math.max(...audiences.map((audience) => capacity[capacityKey(kind, audience, pool)] ?? -1));
  if (offeredBytes < 0 && pool !== undefined)
    return `the task waits for the pool ${pool}, which has no worker available for it; start one, or cancel the task and resubmit it with another pool`;
  if (offeredBytes < 0 && dedicated)
    return `the owner has dedicated workers, and none of them is available for this kind of task; start one, or invite one with zkraft admin workers invite ${shellFlag('owners', owner)}`;
  if (offeredBytes < 0) return 'no worker is available for this kind of task; zkraft status shows the remedy';
  const { keyBytes, proofBytes } = cost ?? estimateCost(manifest as CircuitManifest);
  if (keyBytes + proofBytes <= offeredBytes) return undefined;
  const neededMib = Math.ceil((keyBytes + proofBytes) / MIB);
  const offeredMib = Math.floor(offeredBytes / MIB);
  return `the circuit needs ${neededMib} MiB of memory, but the largest worker${ofPool(waiting)} offers ${offeredMib} MiB; add a larger worker or raise worker.memory_mb`;
}

const ofPool = ({ pool }: Waiting): string => (pool === null ? '' : ` of the pool ${pool}`);

const preparationReasonOf = ({ workerId, downloadedBytes, totalBytes }: Preparation): string =>
  downloadedBytes < totalBytes
    ? `worker ${workerId} is downloading the circuit (${formatBytes(downloadedBytes)} of ${formatBytes(totalBytes)})`
    : `worker ${workerId} is loading the circuit (${formatBytes(totalBytes)})`;

/** Explains the wait of a task that some worker can run. */
function queueReasonOf(waiting: Waiting): string {
  const { lastError, lastMessage, isDelayed, hasFault } = waiting;
  if (hasFault)
    return `a worker reported a possible fault of the input or the circuit (last error: ${lastError}); the task waits for another worker to confirm it`;
  if (lastError === 'shutting_down') return "a stopping worker returned the task; it starts again in the owner's turn";
  if (lastError === 'preempted')
    return "the task was preempted because its owner held more than its share of the workers; it starts again in the owner's turn";
  // The messages of these errors say what to repair if the retries fail too.
  const needsRepair = isCacheSpaceCode(lastError) || (lastError !== null && failureRuleOf(lastError).checksFiles);
  if (needsRepair) return `the last attempt failed with ${lastError} and is retried: ${lastMessage}`;
  if (isDelayed)
    return `the last attempt failed with ${lastError}; the task is retried after a delay of up to a minute`;
  if (lastError !== null) return `the last attempt failed with ${lastError}; the retry is queued for a suitable worker`;
  return `the task is queued for a free slot${ofPool(waiting)}, which goes to each owner in turn and then to the owner's most urgent task`;
}
