/**
 * Queries behind the console: statistics, the list of submissions, and the cluster's status, which the leader
 * publishes for the gateways.
 *
 * The cost of these queries does not grow with the number of finished tasks. The projection maintains the statistics as
 * it writes outcomes (scheduling.ts), and the leader samples the queue.
 */

import { type ServiceExit, type SubmissionStatus, type TerminalStatus, VERSION } from '../../common/index.ts';
import type { CertificateExpiry } from '../../common/x509/index.ts';
import type { VersionWorkers } from '../circuits/preloads.ts';
import { oldestExpired } from '../clock.ts';
import type { Database } from '../database.ts';
import type { Keyring } from '../encryption.ts';
import { onlyRow, param, raw, type Sql, sql } from '../sql.ts';
import { isOwnedBy } from '../tasks/control.ts';
import { type InputColumns, SMALL_INPUT_COLUMN, withInputs } from '../tasks/inputs.ts';
import { type PageBounds, type PageQuery, pageBounds, pageOf, pageWith } from '../tasks/lists.ts';
import {
  SUCCESSORS_COLUMN,
  SUMMARY_COLUMNS,
  type SuccessorsColumn,
  type SummaryColumns,
  type TaskSummary,
  taskSummaryOf,
  withSuccessors,
} from '../tasks/rows.ts';
import { isInRange, type ListPage, type ListQuery, matches, readPage } from '../tasks/search.ts';
import { capacityKey, HAS_LEADER, hasDedicatedWorkers, type Preparation } from '../tasks/waiting-reasons.ts';
import { histogramOf, percentilesOf } from './latency-histogram.ts';

/** A Raft member, as the API describes it. */
export interface MemberStatus {
  readonly name: string;
  readonly role: 'voter' | 'learner';
  readonly is_leader: boolean;
  readonly is_active: boolean;
  readonly lag_entries: number;
  readonly raft_address: string;
  /** Why the leader cannot connect to the member. Only the diagnosis reads it. */
  readonly link_problem?: string;
}

/** A worker, as the API describes it. */
export interface WorkerStatus {
  readonly worker_id: string;
  readonly identity: string;
  readonly state:
    | WorkerStatus['liveness']
    | 'stopping'
    | 'paused'
    | 'incompatible'
    | 'ejected'
    | 'drained'
    | 'quarantined';
  readonly liveness: 'active' | 'suspect' | 'dead' | 'stopped' | 'unregistered';
  readonly ended_at: string | null;
  readonly tasks_retried: number | null;
  readonly last_end?: {
    readonly state: 'dead' | 'stopped';
    readonly ended_at: string;
    readonly tasks_retried: number;
  } | null;
  readonly recent_deaths?: number;
  readonly host: string;
  readonly software_version: string;
  readonly backends: string[];
  readonly kernel?: string;
  readonly notes: string[];
  readonly slots: number;
  readonly owners: string[] | null;
  readonly slots_max: number | null;
  readonly used: number;
  readonly proofs_last_minute: number;
  readonly speed: { readonly circuit_id: string; readonly ms_per_proof: number } | null;
  readonly drained: boolean;
  readonly quarantined: boolean;
  readonly reason: string | null;
  readonly unschedulable_reason: string | null;
  readonly bad_proofs: number;
  readonly cached_circuits: number;
  readonly session_id: number | null;
  readonly certificate_expires_at: string | null;
}

/** A circuit's ID and owner. The owner of a built-in circuit is empty. */
export interface OwnedCircuit {
  readonly id: string;
  readonly owner: string;
}

/** The number of failed attempts since the last proof, and the last of them. */
export interface FailedAttempts {
  readonly failures: number;
  readonly code: string;
  readonly circuit: OwnedCircuit;
  readonly task_id: string;
  readonly worker_id: string;
}

/** The leader's own work on a task: reading the queue, sending the input, verifying the proof and storing the result. */
export type LeaderStep = 'queue' | 'delivery' | 'verification' | 'results';

interface DelayedTask {
  readonly task_id: string;
  readonly worker_id: string;
  readonly ms: number;
}

/** The ways in which tasks currently do not become proofs, as src/coordinator/progress.ts observes them. */
export interface Symptoms {
  /** The stage that limits the rate of proofs, if the workers do not. */
  readonly saturated?: LeaderStage | undefined;
  readonly failing_step?: { readonly step: LeaderStep; readonly error: string } | undefined;
  /** A task that stays pending although a free worker may run it. */
  readonly unassigned?: DelayedTask | undefined;
  /** An attempt that should have started by now. */
  readonly unstarted?: DelayedTask | undefined;
  /** Present if all recent attempts have failed, and no single owner's circuits can be the cause. */
  readonly failing_network?: FailedAttempts | undefined;
  readonly failing_circuits?: readonly FailedAttempts[];
  /** Pending tasks that no worker may run, by circuit and task owner. `needed_bytes` is null if no worker serves the owner. */
  readonly unschedulable?: readonly { readonly circuit: OwnedCircuit; readonly needed_bytes: number | null }[];
}

/** A part of the network through which every proof passes: the leader's main thread or verifier, Raft or PostgreSQL. */
export type LeaderStage = 'thread' | 'verification' | 'log' | 'database';

/** The leader's description of the cluster. The database stores it as JSON, and gateways pass it on. */
export interface PublishedStatus {
  readonly leader: string;
  readonly term: number;
  /**
   * Time since the leader last failed to store this status, or the Raft membership last changed, or else since its first
   * status. Just after those events, a missing report or a coordinator without a vote is normal, so the diagnosis waits.
   */
  readonly steady_ms: number;
  readonly symptoms: Symptoms;
  readonly members: MemberStatus[];
  readonly workers: WorkerStatus[];
  readonly worker_count: number;
  readonly ended_count: number;
  /** The deaths of the last hour. `latest` has those of a few workers that are still listed, with the time of the last. */
  readonly recent_deaths?: {
    readonly count: number;
    /** Number of workers that died. Default: `count`. */
    readonly workers?: number;
    /** Whether the leader's list is full, so that there may have been more. */
    readonly is_partial?: boolean;
    readonly tasks_retried: number;
    readonly latest: readonly { worker_id: string; ended_at: string; tasks_retried: number; count?: number }[];
  };
  /** What workers report about their backends. A worker that stopped after a failed test stays listed for some minutes. */
  readonly backend_problems: { worker_id: string; problem: 'test_failed' | 'gpu_stopped' }[];
}

export interface StoredStatus {
  readonly status: PublishedStatus;
  readonly services: readonly ServiceFacts[];
  readonly updatedAt: Date;
  readonly hasLeader: boolean;
}

/** What a coordinator or a gateway reports about itself. */
export interface ServiceReport {
  readonly role: 'coordinator' | 'gateway';
  readonly name: string;
  readonly certificates: readonly CertificateExpiry[];
  /** The address at which a coordinator serves workers. */
  readonly address?: string;
  readonly isLeader?: boolean;
  readonly lacksMasterKey?: boolean;
  /** The names in `coordinator.raft.peers`, and that of the leader which the coordinator follows. */
  readonly peers?: readonly string[];
  readonly leader?: string | undefined;
  /** Whether the disk of the Raft directory is too full to store entries. */
  readonly isDiskFull?: boolean | undefined;
  /** The error that keeps a leader from using the database, or with which a gateway's recent submissions failed. */
  readonly error?: string | undefined;
  /** The leader's list of the circuits that workers are downloading or loading for a task, by `WORKER/DIGEST`. */
  readonly preparations?: Record<string, Preparation> | undefined;
  /** The leader's counts of the workers that have each circuit version, by digest. */
  readonly versionWorkers?: Record<string, VersionWorkers> | undefined;
  /** What a gateway offers for validating circuits. */
  readonly validation?: ValidationCapacity;
}

export interface ValidationCapacity {
  /** The memory limit of one validation, or 0 if the gateway does not validate. */
  readonly memoryBytes: number;
  /** Space in the temporary directory that is free or holds the files of validations, if it can be measured. */
  readonly diskBytes?: number | undefined;
}

export interface ServiceFacts extends ServiceReport {
  readonly version: string;
  readonly ageMs: number;
  /** Time by which the service's clock was ahead of the database's. */
  readonly skewMs: number;
  /** The error with which the service last exited, unless it has run since. */
  readonly exit?: ServiceExit;
}

/** A file of a circuit version whose stored copy does not match its digest, or is missing. */
interface DamagedFile extends OwnedCircuit {
  /** The file's name in the manifest, or `manifest`. */
  readonly file: string;
  readonly version: string;
  /** Whether the version's key was verified against a powers-of-tau file. */
  readonly isVerified: boolean;
}

/** The input of the gateway's diagnosis. */
export interface HealthFacts {
  readonly hasLeader: boolean;
  /** The `capacityKey` of each pool and task kind that has an eligible worker. */
  readonly capacity: readonly string[];
  readonly services: readonly ServiceFacts[];
  /** Whether commits have been waiting for a synchronous standby. Only read if there is no leader. */
  readonly awaitsStandby: boolean;
  /** Whether any circuit of any owner accepts tasks. */
  readonly hasCircuit: boolean;
  /** The built-in circuits, and up to 100 registered ones that accept no tasks. */
  readonly circuits: readonly (OwnedCircuit & { readonly isSingleParty: boolean; readonly isSuspended: boolean })[];
  /** Up to 100 files, with those of default versions first. Empty without `withDetail`. */
  readonly damagedFiles: readonly DamagedFile[];
  /** The leader's last status, however old. */
  readonly status: PublishedStatus | null;
  /** The stored trees that only a built-in circuit can prove. Empty without `withDetail`. */
  readonly treeShapes: readonly { readonly depth: number; readonly isSparse: boolean }[];
}

export interface StatisticsRow extends Readonly<ReturnType<typeof percentilesOf>> {
  readonly at: Date;
  readonly completed: number;
  readonly failed: number;
  readonly cancelled: number;
  readonly latency_mean_ms: number | null;
  readonly latency_max_ms: number | null;
  readonly pending: number | null;
  readonly running: number | null;
}

/** The statuses of tasks and batches that each status of the list of submissions includes. */
const STORED_STATUSES: Record<SubmissionStatus, string> = {
  unfinished: 'pending,assigned,in_progress,open',
  completed: 'completed',
  failed: 'failed',
  cancelled: 'cancelled',
};

export interface SubmissionQuery extends Omit<ListQuery, 'isOldestFirst'> {
  readonly status?: SubmissionStatus | undefined;
}

/** A single task, or a batch. A batch has `progress`, and the payload and tree of its first item. */
export interface SubmissionRow extends TaskSummary {
  readonly progress?: Readonly<Record<'size' | TerminalStatus, number>>;
}

/** The owner under which the statistics tables hold the totals of the network. No real owner has an empty name. */
const NETWORK = '';
const NETWORK_OWNER = raw(`'${NETWORK}'`);
const currentBucket = (seconds: Sql): Sql =>
  sql`to_timestamp(floor(extract(epoch FROM now()) / ${seconds}) * ${seconds})`;
/** The lengths of the buckets. A long window reads the long buckets, because each row can be on a page of its own. */
const BUCKET_SECONDS = [10, 300] as const;
const BUCKETS = sql`unnest('{${raw(BUCKET_SECONDS.join())}}'::int[]) AS seconds`;
const CURRENT_BUCKET = currentBucket(sql`seconds`);

/**
 * Returns a statement that adds outcomes to the statistics. The relation `changed` must have the columns `owner`,
 * `status`, `created_at` and `completed_at`. The statement writes two rows per owner, however many tasks finished.
 */
export const countOutcomes = (changed: Sql): Sql => sql`
  INSERT INTO task_statistics AS total
    (owner, seconds, bucket, completed, failed, cancelled, latency_sum_ms, latency_max_ms, latency_histogram)
  SELECT coalesce(owner, ${NETWORK_OWNER}), seconds, ${CURRENT_BUCKET}, count(latency_ms), count(*) FILTER (WHERE status = 'failed'),
         count(*) FILTER (WHERE status = 'cancelled'), coalesce(sum(latency_ms), 0), max(latency_ms),
         coalesce(sum(${histogramOf(sql`latency_ms`)}), 0)
  FROM (
    SELECT owner, status, CASE WHEN status = 'completed'
      THEN greatest(0, date_part('epoch', completed_at - created_at) * 1000) END AS latency_ms
    FROM ${changed} WHERE status IN ('completed', 'failed', 'cancelled')
  ) AS outcomes, ${BUCKETS}
  GROUP BY seconds, ROLLUP (owner)
  ON CONFLICT (owner, seconds, bucket) DO UPDATE SET
    completed = total.completed + excluded.completed, failed = total.failed + excluded.failed,
    cancelled = total.cancelled + excluded.cancelled, latency_sum_ms = total.latency_sum_ms + excluded.latency_sum_ms,
    latency_max_ms = greatest(total.latency_max_ms, excluded.latency_max_ms),
    latency_histogram = total.latency_histogram + excluded.latency_histogram`;

const isDatabaseOf = (clusterId: Sql): Sql => sql`EXISTS (SELECT FROM cluster WHERE cluster_id = ${clusterId})`;

const RETENTION_MS = 25 * 3_600_000;
const PRUNE_ROWS_MAX = 500;

/** Limit on the pairs of owner and circuit in one sample. Those that have been due longest go first. */
const SAMPLED_COUNTS_MAX = 100;
const QUEUE_LENGTHS = sql`coalesce(sum(pending), 0)::int AS pending, coalesce(sum(running), 0)::int AS running`;

/**
 * Samples the queue. The network's row is always written, so that its absence means "not sampled". An owner's row is
 * written after its counts have changed, and every 30 minutes while it has unfinished tasks, so that a reader need not
 * look back further than an hour. The sampled rows of `task_counts` are merged, and a total of zero leaves no row. A row
 * that changes after the statement's snapshot gets another `ctid`, so it stays and remains due.
 */
const sampleQueue = (clusterId: Sql) => sql`
WITH due AS (
  SELECT owner, circuit_digest, array_agg(ctid) AS places FROM task_counts WHERE ${isDatabaseOf(clusterId)}
  GROUP BY 1, 2 HAVING min(due_at) <= now() ORDER BY min(due_at) LIMIT ${raw(SAMPLED_COUNTS_MAX)}
), taken AS (
  DELETE FROM task_counts WHERE ctid = ANY(ARRAY(
    SELECT ctid FROM task_counts WHERE ctid = ANY(ARRAY(SELECT unnest(places) FROM due)) FOR UPDATE SKIP LOCKED))
  RETURNING *
), merged AS (
  INSERT INTO task_counts (owner, circuit_digest, pending, running, due_at)
  SELECT owner, circuit_digest, sum(pending), sum(running), now() + interval '30 minutes' FROM taken
  GROUP BY 1, 2 HAVING sum(pending) <> 0 OR sum(running) <> 0
)
INSERT INTO queue_samples AS sample (owner, seconds, bucket, pending, running, pending_max, running_max)
SELECT owner, seconds, ${CURRENT_BUCKET}, pending, running, pending, running FROM (
  SELECT coalesce(owner, ${NETWORK_OWNER}) AS owner, ${QUEUE_LENGTHS} FROM task_counts GROUP BY ROLLUP (owner)
) AS counts, ${BUCKETS}
WHERE ${isDatabaseOf(clusterId)} AND (owner = ${NETWORK_OWNER} OR owner IN (SELECT owner FROM due)) ORDER BY 1, 2
ON CONFLICT (owner, seconds, bucket) DO UPDATE SET pending = excluded.pending, running = excluded.running,
  pending_max = greatest(sample.pending_max, excluded.pending), running_max = greatest(sample.running_max, excluded.running)`;

type StatisticsColumns = Omit<StatisticsRow, keyof ReturnType<typeof percentilesOf>> & { histogram: string };

/** Returns a row for each step, followed by a row with the total of all steps, whose `at` is null. */
function statistics(ownerName: string, stepSeconds: number, steps: number) {
  const owner = param(ownerName);
  const step = sql`${param(stepSeconds)}::int`;
  const seconds = param(BUCKET_SECONDS.findLast((length) => stepSeconds % length === 0));
  return sql<StatisticsColumns>`
SELECT at, coalesce(sum(completed), 0)::int AS completed, coalesce(sum(failed), 0)::int AS failed,
       coalesce(sum(cancelled), 0)::int AS cancelled,
       round(sum(latency_sum_ms) / nullif(sum(completed), 0)) AS latency_mean_ms,
       round(max(latency_max_ms)) AS latency_max_ms, coalesce(sum(histogram), 0)::text AS histogram,
       max(pending) FILTER (WHERE is_sampled) AS pending, max(running) FILTER (WHERE is_sampled) AS running
FROM generate_series(${steps}::int - 1, 0, -1) AS age,
  LATERAL (SELECT ${currentBucket(step)} - age * ${step} * interval '1 second' AS at) AS step,
  LATERAL (SELECT at + ${step} * interval '1 second' AS until) AS next_step,
  LATERAL (
    SELECT sum(completed) AS completed, sum(failed) AS failed, sum(cancelled) AS cancelled,
           sum(latency_sum_ms) AS latency_sum_ms, max(latency_max_ms) AS latency_max_ms, sum(latency_histogram) AS histogram
    FROM task_statistics WHERE owner = ${owner} AND seconds = ${seconds} AND bucket >= at AND bucket < until) AS outcomes,
  LATERAL (
    SELECT coalesce(max(pending_max), 0) AS pending, coalesce(max(running_max), 0) AS running FROM (
      SELECT pending_max, running_max FROM queue_samples
      WHERE owner = ${owner} AND seconds = ${seconds} AND bucket >= at AND bucket < until
      UNION ALL (
        SELECT pending, running FROM queue_samples
        WHERE owner = ${owner} AND seconds = ${seconds} AND bucket >= at - interval '1 hour' AND bucket < at
        ORDER BY bucket DESC LIMIT 1)
    ) AS samples) AS queue,
  LATERAL (
    SELECT count(*) > 0 AS is_sampled FROM queue_samples
    WHERE owner = ${NETWORK_OWNER} AND seconds = ${seconds} AND bucket >= at AND bucket < until) AS sampled
GROUP BY ROLLUP (at) ORDER BY at`;
}

/** Selects an owner's submissions. The members are shared parameters. */
interface SubmissionFilter {
  readonly owner: Sql;
  readonly circuitId: Sql;
  readonly hasCircuitId: boolean;
  readonly bounds: PageBounds;
}

const filterOf = (owner: string, { circuitId, ...page }: SubmissionQuery): SubmissionFilter => ({
  owner: param(owner),
  circuitId: param(circuitId),
  hasCircuitId: circuitId !== undefined,
  bounds: pageBounds(page),
});

/** Reads the newest single tasks and batches for each of the statuses. */
function newestSubmissions({ owner, circuitId, hasCircuitId, bounds }: SubmissionFilter, statuses: Sql): Sql {
  // The conditions are the predicate or the leading columns of the index that each case needs.
  const ofCircuit = hasCircuitId ? sql`circuit_id = ${circuitId}` : sql`${circuitId}::text IS NULL`;
  const isSingle = hasCircuitId ? sql`batch_id IS NULL` : sql`NOT is_item`;
  const newestOf = (table: string, condition: Sql) => sql`
    SELECT found.* FROM unnest(${statuses}::text[]) AS wanted (status), LATERAL (
      SELECT id, created_at, ${isBatch(table)} AS is_batch FROM ${raw(table)}
      WHERE owner = ${owner} AND ${condition} AND ${pageWith(sql`status`, sql`wanted.status`, bounds)}) AS found`;
  return sql`${newestOf('tasks', sql`${ofCircuit} AND ${isSingle}`)} UNION ALL ${newestOf('batches', ofCircuit)}`;
}

const isBatch = (table: string): Sql => (table === 'batches' ? sql`true` : sql`false`);

/** Counts the submissions for each key of `STORED_STATUSES`. Each count stops at the filter's limit. */
const submissionCounts = (filter: SubmissionFilter) => sql<{ key: SubmissionStatus; count: number }>`
SELECT key, (SELECT count(*)::int FROM (
  ${newestSubmissions(filter, sql`string_to_array(value, ',')`)} LIMIT ${filter.bounds.limit}) AS counted)
FROM json_each_text(${STORED_STATUSES})`;

/** A batch's row as JSON. */
interface BatchJson extends NonNullable<SubmissionRow['progress']> {
  id: string;
  status: 'open' | TerminalStatus;
  created_at: string;
  ended_at: string | null;
}
type SubmissionColumns = SummaryColumns & SuccessorsColumn & InputColumns & { batch: BatchJson | null };

const statusesOf = ({ status }: SubmissionQuery): Sql =>
  param(`{${status ? STORED_STATUSES[status] : Object.values(STORED_STATUSES)}}`);

/** Reads the submissions of a page, among `ids` if they are given. */
function submissions(owner: string, query: SubmissionQuery, ids: readonly string[] | undefined) {
  const filter = filterOf(owner, query);
  const statuses = statusesOf(query);
  const givenIds = sql`${param(ids)}::uuid[]`;
  // OFFSET 0 makes the planner use the primary key.
  const givenOf = (table: string, condition: Sql) => sql`
    SELECT id, created_at, ${isBatch(table)} AS is_batch
    FROM (SELECT * FROM ${raw(table)} WHERE id = ANY(${givenIds}) OFFSET 0) AS given
    WHERE status = ANY(${statuses}) AND ${condition}`;
  const batchMetadata = sql`(SELECT metadata FROM tasks WHERE batch_id = given.id ORDER BY position LIMIT 1)`;
  const found = ids
    ? sql`${givenOf('tasks', sql`NOT is_item AND ${matches(owner, query)}`)}
      UNION ALL ${givenOf('batches', matches(owner, query, batchMetadata))}`
    : sql`SELECT * FROM (${newestSubmissions(filter, statuses)}) AS newest WHERE ${isInRange(query)}`;
  return sql<SubmissionColumns>`
WITH page AS (SELECT * FROM (${found}) AS found WHERE ${pageOf(filter.bounds)})
SELECT task.*, (SELECT to_jsonb(batches) FROM batches WHERE is_batch AND id = page.id) AS batch
FROM page, LATERAL (
  SELECT ${SUMMARY_COLUMNS}, ${SUCCESSORS_COLUMN}, ${SMALL_INPUT_COLUMN} FROM tasks
  WHERE id = CASE WHEN is_batch
    THEN (SELECT id FROM tasks WHERE batch_id = page.id ORDER BY position LIMIT 1) ELSE page.id END
  OFFSET 0) AS task
ORDER BY page.created_at DESC, page.id DESC`;
}

const IS_SINGLE_PARTY = sql`manifest ->> 'trustedSetup' IS NOT DISTINCT FROM 'single-party'`;
const arrayOf = (query: Sql): Sql => sql`(SELECT coalesce(json_agg(found), '[]') FROM (${query}) AS found)`;

const SERVICES = sql`ARRAY(
  SELECT (report - 'preparations' - 'versionWorkers') || jsonb_build_object(
    'ageMs', abs(date_part('epoch', now() - updated_at)) * 1000,
    'skewMs', (report ->> 'clockMs')::float8 - date_part('epoch', updated_at) * 1000)
  FROM service_reports ORDER BY role, abs(date_part('epoch', now() - updated_at)) LIMIT 100) AS services`;
const DEFAULT_VERSIONS = sql`SELECT circuit_id AS id, owner, ${IS_SINGLE_PARTY} AS "isSingleParty",
  suspended_reason IS NOT NULL AS "isSuspended" FROM circuit_versions WHERE is_default`;

const damagedFiles = (withDetail: Sql) => sql`
SELECT circuit_id AS id, v.owner, encode(v.digest, 'hex') AS version,
  manifest ->> 'setupCheck' = 'verified' AS "isVerified",
  coalesce((SELECT min(key) FROM jsonb_each(manifest -> 'files') WHERE value ->> 'digest' = encode(b.digest, 'hex')), 'manifest') AS file
FROM blob_objects o JOIN blobs b ON b.object_id = o.id JOIN circuit_files f ON f.blob_digest = b.digest
  JOIN circuit_versions v ON v.digest = f.version_digest
WHERE ${withDetail} AND is_damaged AND retired_at IS NULL ORDER BY is_default DESC, v.owner, circuit_id, file LIMIT 100`;

/** `withDetail` selects the facts that are expensive to read. */
function healthFacts(withDetail: Sql, allowsSingleParty: Sql) {
  const isUsable = sql`suspended_reason IS NULL AND (${allowsSingleParty} OR NOT ${IS_SINGLE_PARTY})`;
  const circuits = sql`${DEFAULT_VERSIONS} AND owner = '' UNION ALL (
    ${DEFAULT_VERSIONS} AND owner > '' AND (${withDetail} OR NOT EXISTS (TABLE usable)) AND NOT (${isUsable})
    ORDER BY 2, 1 LIMIT 100) ORDER BY 2, 1`;
  const treeShapes = sql`
    SELECT DISTINCT depth, zero_value IS NULL AS "isSparse" FROM (SELECT * FROM trees WHERE ${withDetail} LIMIT 10000) AS trees
    WHERE deleted_at IS NULL AND depth IS NOT NULL AND coalesce(btrim(zero_value, '\\x00'), '') = ''
      AND owner NOT IN (SELECT owner FROM circuit_versions WHERE is_default) ORDER BY 1, 2`;
  return sql<HealthFacts>`
WITH usable AS (SELECT FROM circuit_versions WHERE is_default AND ${isUsable} ORDER BY owner, circuit_id LIMIT 1)
SELECT ${HAS_LEADER} AS "hasLeader", EXISTS (TABLE usable) AS "hasCircuit", ${SERVICES},
  (SELECT status FROM cluster_status) AS status,
  CASE WHEN ${HAS_LEADER} THEN false ELSE EXISTS (
    SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query_start < now() - interval '2 s') END AS "awaitsStandby",
  ARRAY(SELECT jsonb_object_keys(capacity) FROM cluster) AS capacity,
  ${arrayOf(circuits)} AS circuits, ${arrayOf(damagedFiles(withDetail))} AS "damagedFiles",
  ${arrayOf(treeShapes)} AS "treeShapes"`;
}

/** Monitoring queries. An undefined `owner` selects the whole network. */
export class MonitoringStore {
  readonly #database: Database;
  readonly #keyring: Keyring;

  constructor(database: Database, keyring: Keyring) {
    this.#database = database;
    this.#keyring = keyring;
  }

  /** Stores the status, unless another cluster owns the database or a leader of a later term has stored one. */
  async publishStatus(clusterId: string, status: PublishedStatus): Promise<void> {
    const publish = sql`
      INSERT INTO cluster_status AS stored (generation, term, status)
      SELECT generation, ${status.term}, ${JSON.stringify(status)} FROM cluster WHERE cluster_id = ${clusterId}
      ON CONFLICT (singleton) DO UPDATE SET
        generation = excluded.generation, term = excluded.term, status = excluded.status, updated_at = now()
      WHERE (stored.generation, stored.term) <= (excluded.generation, excluded.term)`;
    await this.#database.query("storing the cluster's status", publish);
  }

  /** Records the number of unfinished tasks of each owner, unless another cluster owns the database. */
  async sampleQueue(clusterId: string): Promise<void> {
    await this.#database.query('sampling the queue', sampleQueue(param(clusterId)));
  }

  /** Deletes a bounded number of expired statistics and queue samples. Returns whether more may remain. */
  async prune(): Promise<boolean> {
    let hasMore = false;
    for (const table of ['task_statistics', 'queue_samples']) {
      const isExpired = oldestExpired(table, 'bucket', RETENTION_MS, PRUNE_ROWS_MAX);
      const deletion = sql`DELETE FROM ${raw(table)} WHERE ${isExpired} RETURNING 1`;
      const rows = await this.#database.query('pruning statistics', deletion);
      hasMore ||= rows.length === PRUNE_ROWS_MAX;
    }
    return hasMore;
  }

  /** Returns `steps` points up to the present, oldest first, and their total. `stepSeconds` must be a multiple of 10. */
  async statistics(owner: string | undefined, stepSeconds: number, steps: number) {
    const rows = await this.#database.query('reading statistics', statistics(owner ?? NETWORK, stepSeconds, steps));
    const points = rows.map(
      ({ histogram, ...row }): StatisticsRow => ({
        ...row,
        ...percentilesOf(histogram, row.completed, row.latency_max_ms),
      }),
    );
    const { at: _at, pending: _pending, running: _running, ...total } = points.pop() as StatisticsRow;
    return { points, total };
  }

  /** Returns the length of the queue, or undefined if there is no leader. */
  async queue(owner: string | undefined) {
    const lengths = sql<{ pending: number; running: number }>`
      SELECT ${QUEUE_LENGTHS} FROM task_counts WHERE ${isOwnedBy(owner)} HAVING ${HAS_LEADER}`;
    const [row] = await this.#database.query('reading the length of the queue', lengths);
    return row && { pending: row.pending, running: row.running };
  }

  /** Lists the owner's single tasks and batches, newest first. */
  submissions(owner: string, query: SubmissionQuery): Promise<ListPage<SubmissionRow>> {
    const run = this.#database.runner('listing submissions');
    const read = async (page: PageQuery, ids?: readonly string[]): Promise<ListPage<SubmissionRow>> => {
      const found = await run(submissions(owner, { ...query, ...page }, ids));
      const inputs = found.map((row) => (row.batch === null ? row : { ...row, ciphertext: null }));
      const rows = await withInputs(this.#keyring, inputs, submissionOf);
      return { rows, next: rows[page.limit - 1] };
    };
    const entries = (page: PageQuery) => newestSubmissions(filterOf(owner, { ...query, ...page }), statusesOf(query));
    return readPage(run, { name: 'submissions', owner, entries, read }, query);
  }

  /** Counts the owner's single tasks and batches in each status, up to `countMax`. */
  async submissionCounts(owner: string, circuitId: string | undefined, countMax: number) {
    const filter = filterOf(owner, { circuitId, limit: countMax });
    const rows = await this.#database.query('counting submissions', submissionCounts(filter));
    return Object.fromEntries(rows.map(({ key, count }) => [key, count])) as Record<SubmissionStatus, number>;
  }

  /** Returns up to `limit` IDs of tasks and batches that start with `prefix`, the beginning of a UUID. */
  async idsWithPrefix(owner: string | undefined, prefix: string, limit: number): Promise<string[]> {
    const digits = prefix.replaceAll('-', '');
    const range = sql`${param(digits.padEnd(32, '0'))} AND ${param(digits.padEnd(32, 'f'))}`;
    const isMatch = sql`id BETWEEN ${range} AND owner = coalesce(${param(owner)}, owner)`;
    // The ID of an item starts like that of its batch, so omit an item if its batch is also in the range.
    const search = sql<{ id: string }>`
      SELECT id FROM batches WHERE ${isMatch}
      UNION ALL SELECT id FROM tasks WHERE ${isMatch} AND (batch_id IS NULL OR batch_id NOT BETWEEN ${range})
      LIMIT ${limit}`;
    return (await this.#database.query('looking up a task ID', search)).map((row) => row.id);
  }

  async clusterStatus(): Promise<StoredStatus | undefined> {
    const [row] = await this.#database.query(
      "reading the cluster's status",
      sql<{ status: PublishedStatus; updated_at: Date; services: ServiceFacts[]; has_leader: boolean }>`
      SELECT status, updated_at, ${SERVICES}, ${HAS_LEADER} AS has_leader FROM cluster_status`,
    );
    return row && { status: row.status, services: row.services, updatedAt: row.updated_at, hasLeader: row.has_leader };
  }

  /** Stores a report with this host's time and release. Ignores a coordinator whose cluster does not own the database. */
  async report(report: ServiceReport, clusterId?: string): Promise<void> {
    const json = JSON.stringify({ ...report, version: VERSION, clockMs: Date.now() });
    const cluster = param(clusterId);
    const identity = sql`${param(report.role)}, ${param(report.name)}`;
    // A gateway passes no cluster ID. Rows expire, because a restarted gateway can have another name.
    const store = sql`
      WITH expired AS (
        DELETE FROM service_reports WHERE ctid = ANY(ARRAY(
          SELECT ctid FROM service_reports WHERE updated_at NOT BETWEEN now() - interval '7 days' AND now() + interval '7 days'
            AND (role, name) <> (${identity}) AND ${cluster}::text IS NULL FOR UPDATE SKIP LOCKED))
      )
      INSERT INTO service_reports (role, name, report)
      SELECT ${identity}, ${json} WHERE ${cluster}::text IS NULL OR ${isDatabaseOf(cluster)}
      ON CONFLICT (role, name) DO UPDATE SET report = excluded.report, updated_at = now()`;
    await this.#database.query("storing a service's report", store);
  }

  /**
   * Adds the error with which a service exited to its last report. Its next report, or `clearExit`, removes it.
   *
   * The report keeps its age, because the process that failed may be a duplicate of one that runs. A service that has
   * never reported gets a report that is already out of date. If the stored exit has the same code, the new one keeps the
   * time of the first.
   */
  async recordExit(role: ServiceReport['role'], name: string, exit: ServiceExit): Promise<void> {
    const json = JSON.stringify({ role, name, certificates: [], version: VERSION, exit });
    const record = sql`
      INSERT INTO service_reports AS stored (role, name, report, updated_at)
      VALUES (${role}, ${name}, ${json}, now() - interval '2 minutes')
      ON CONFLICT (role, name) DO UPDATE SET report = stored.report || jsonb_build_object('exit', (excluded.report -> 'exit') ||
        CASE WHEN stored.report #> '{exit,code}' = excluded.report #> '{exit,code}'
          THEN jsonb_build_object('firstAt', coalesce(stored.report #> '{exit,firstAt}', stored.report #> '{exit,at}'))
          ELSE '{}' END)`;
    await this.#database.query("storing a service's exit", record);
  }

  async clearExit(role: ServiceReport['role'], name: string): Promise<void> {
    const clear = sql`UPDATE service_reports SET report = report - 'exit' WHERE role = ${role} AND name = ${name} AND report ? 'exit'`;
    await this.#database.query("removing a service's exit", clear);
  }

  /** Returns the services' reports, and the most memory that a worker offers to the owner's registered circuits. */
  async capacityFor(owner: string): Promise<{ services: ServiceFacts[]; workerBytes: number | null }> {
    const rows = await this.#database.query(
      "reading the network's capacity",
      sql<{ services: ServiceFacts[]; worker_bytes: number | null }>`
      SELECT ${SERVICES}, (SELECT greatest((capacity ->> ${capacityKey('circuit', owner)})::float8,
        CASE WHEN NOT ${hasDedicatedWorkers(param(owner))} THEN (capacity ->> ${capacityKey('circuit')})::float8 END)
      FROM cluster) AS worker_bytes`,
    );
    const row = onlyRow(rows);
    return { services: row.services, workerBytes: row.worker_bytes };
  }

  async healthFacts(withDetail: boolean, allowsSingleParty: boolean): Promise<HealthFacts> {
    const facts = healthFacts(param(withDetail), param(allowsSingleParty));
    return onlyRow(await this.#database.query('diagnosing the network', facts));
  }
}

/** The coordinators' side of monitoring. */
export type StatusStore = Pick<MonitoringStore, 'publishStatus' | 'sampleQueue' | 'report'>;

/** Converts a task's row, or the row of a batch's first item with the batch in its `batch` column. */
function submissionOf(row: SubmissionColumns): SubmissionRow {
  if (row.batch === null) return withSuccessors(taskSummaryOf(row), row);
  const { id, size, completed, failed, cancelled, status, created_at, ended_at } = row.batch;
  // Items are scheduled in request order, so the first item shows whether the batch has started.
  const hasStarted = row.attempt > 0 || completed + failed + cancelled > 0;
  const itemFields = { batch_id: null, worker_id: null, error_code: null, error_message: null, failures: null };
  return {
    ...taskSummaryOf({ ...row, ...itemFields }),
    id,
    status: status === 'open' ? (hasStarted ? 'in_progress' : 'pending') : status,
    createdAt: new Date(created_at),
    completedAt: ended_at === null ? undefined : new Date(ended_at),
    progress: { size, completed, failed, cancelled },
  };
}
