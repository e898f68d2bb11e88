/**
 * The requests that workers load a circuit version before its first task, and the leader's counts of those workers.
 *
 * A circuit has at most two requests: one for its default version, and one for the other version that was requested last.
 */
import { fromHex, toHex } from '../../common/index.ts';
import { hasDedicatedWorkers } from '../admin/owners.ts';
import { ago } from '../clock.ts';
import { param, type Run, sql } from '../sql.ts';
import { leaderReport } from '../tasks/waiting-reasons.ts';

export interface PreloadRequest {
  readonly digest: string;
  /** Changes when the version is requested again. */
  readonly id: number;
  readonly defaultDigest: string;
  /** The digests of all versions of the circuit. */
  readonly versions: readonly string[];
  /** Whether the circuit's owner has dedicated workers. */
  readonly isDedicated: boolean;
  /** The pool that the owner of a registered circuit has given it. */
  readonly pool?: string | undefined;
}

export interface PreloadCounts {
  /** The ID of the request that the leader has counted. */
  readonly id: number;
  readonly pending: number;
  /** The pending workers whose last attempt has failed. */
  readonly failed: number;
  readonly withoutRoom: number;
}

/** The leader's count of the workers that have a version's key loaded, or have been asked to load it. */
export interface VersionWorkers {
  readonly loaded: number;
  readonly preload?: PreloadCounts;
}

/** Time for which a request lasts. A version that stays staged should not take the memory of every worker that starts. */
const REQUEST_MS = 3_600_000;

/** The condition that workers should load the version. A retired version is requested only if its files were added again. */
const IS_REQUESTED = sql`(preload_at > ${ago(REQUEST_MS)} AND suspended_reason IS NULL
  AND (retired_at IS NULL OR retired_at < preload_at))`;
const REQUEST_ID = sql`round(date_part('epoch', preload_at) * 1000)`;

/** Columns for a query on `circuit_versions`. `preload_id` is null unless the version is requested. */
export const WORKER_COLUMNS = sql`CASE WHEN ${IS_REQUESTED} THEN ${REQUEST_ID} END AS preload_id,
  ${leaderReport('versionWorkers')} -> encode(digest, 'hex') AS workers,
  ${leaderReport('versionWorkers')} IS NOT NULL AS is_counted`;

export type WorkerColumns = { preload_id: number | null; workers: VersionWorkers | null; is_counted: boolean };

export interface WorkerSummary {
  /** Null without a leader. */
  readonly workersLoaded: number | null;
  /** Absent unless the version is requested, and null until the leader has counted the workers for that request. */
  readonly preload?: PreloadCounts | null;
}

export const workerSummaryOf = ({ preload_id: id, workers, is_counted: isCounted }: WorkerColumns): WorkerSummary => ({
  workersLoaded: isCounted ? (workers?.loaded ?? 0) : null,
  ...(id !== null && { preload: workers?.preload?.id === id ? workers.preload : null }),
});

/** Requests a version in place of the others that are not the default. Requires the owner's lock. */
export async function requestPreload(run: Run, digest: string): Promise<void> {
  const version = param(fromHex(digest));
  await run(sql`
    UPDATE circuit_versions SET preload_at = CASE WHEN digest = ${version} THEN clock_timestamp() END
    WHERE (owner, circuit_id) = (SELECT owner, circuit_id FROM circuit_versions WHERE digest = ${version})
      AND (digest = ${version} OR (preload_at IS NOT NULL AND NOT is_default))`);
}

type RequestColumns = { digest: Buffer; id: number; versions: Buffer[]; is_dedicated: boolean; pool: string | null };

/** Returns the current requests, oldest first. */
export async function readPreloadRequests(run: Run): Promise<PreloadRequest[]> {
  const rows = await run(sql<RequestColumns>`
    SELECT digest, ${REQUEST_ID} AS id, ${hasDedicatedWorkers(sql`v.owner`)} AS is_dedicated, ARRAY(
      SELECT digest FROM circuit_versions WHERE owner = v.owner AND circuit_id = v.circuit_id ORDER BY is_default DESC
    ) AS versions, (SELECT pool FROM circuit_pools WHERE owner = v.owner AND circuit_id = v.circuit_id)
    FROM circuit_versions v WHERE ${IS_REQUESTED} ORDER BY preload_at`);
  return rows.map((row) => {
    const versions = row.versions.map((digest) => toHex(digest));
    const [defaultDigest = ''] = versions;
    const request = { digest: toHex(row.digest), id: row.id, defaultDigest, versions, isDedicated: row.is_dedicated };
    return row.pool === null ? request : { ...request, pool: row.pool };
  });
}
