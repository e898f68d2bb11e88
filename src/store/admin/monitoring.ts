/**
 * Queries behind the console: statistics, the list of submissions, and the cluster's status, which the leader
 * publishes for the gateways.
 *
 * The cost of these queries does not grow with the number of finished tasks. The projection maintains the statistics as
 * it writes outcomes (scheduling.ts), and the leader samples the queue.
 */

import { type ServiceExit, type SubmissionStatus, type TerminalStatus, VERSION } from '../../common/index.ts';
import { oldestExpired } from '../clock.ts';
import type { Database } from '../database.ts';
import type { Keyring } from '../encryption.ts';
import { onlyRow, param, raw, type Sql, sql } from '../sql.ts';
import { isOwnedBy } from '../tasks/control.ts';
import { type InputColumns, SMALL_INPUT_COLUMN, withInputs } from '../tasks/inputs.ts';
import { type PageBounds, type PageQuery, pageBounds, pageOf, pageWith } from '../tasks/lists.ts';
import { faultOf, SUCCESSORS_COLUMN, SUMMARY_COLUMNS, type SummaryColumns, type TaskSummary } from '../tasks/rows.ts';
import { isInRange, type ListPage, type ListQuery, matches, readPage } from '../tasks/search.ts';
import { capacityKey, HAS_LEADER } from '../tasks/waiting-reasons.ts';
import { binOf, histogramOf, percentilesOf } from './latency-histogram.ts';
import { hasDedicatedWorkers } from './owners.ts';
import type { HealthFacts, PublishedStatus, ServiceFacts, ServiceReport, StoredStatus } from './status.ts';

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
  SELECT coalesce(owner, ${NETWORK_OWNER}), seconds, ${CURRENT_BUCKET}, sum(completed), sum(failed), sum(cancelled),
         coalesce(sum(sum_ms), 0), max(max_ms), coalesce(sum(${histogramOf(sql`bin`, sql`completed`)}), 0)
  FROM (
    SELECT owner, ${binOf(sql`latency_ms`)} AS bin, count(latency_ms) AS completed, sum(latency_ms) AS sum_ms, max(latency_ms) AS max_ms,
      count(*) FILTER (WHERE status = 'failed') AS failed, count(*) FILTER (WHERE status = 'cancelled') AS cancelled
    FROM (
      SELECT owner, status, CASE WHEN status = 'completed'
        THEN greatest(0, date_part('epoch', completed_at - created_at) * 1000) END AS latency_ms
      FROM ${changed} WHERE status IN ('completed', 'failed', 'cancelled') OFFSET 0
    ) AS outcomes GROUP BY 1, 2
  ) AS bins, ${BUCKETS}
  GROUP BY seconds, ROLLUP (owner)
  ON CONFLICT (owner, seconds, bucket) DO UPDATE SET
    completed = total.completed + excluded.completed, failed = total.failed + excluded.failed,
    cancelled = total.cancelled + excluded.cancelled, latency_sum_ms = total.latency_sum_ms + excluded.latency_sum_ms,
    latency_max_ms = greatest(total.latency_max_ms, excluded.latency_max_ms),
    latency_histogram = total.latency_histogram + excluded.latency_histogram`;

export const isDatabaseOf = (clusterId: Sql): Sql => sql`EXISTS (SELECT FROM cluster WHERE cluster_id = ${clusterId})`;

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
  INSERT INTO task_counts (owner, circuit_digest, pool, pending, running, due_at)
  SELECT owner, circuit_digest, pool, sum(pending), sum(running), now() + interval '30 minutes' FROM taken
  GROUP BY 1, 2, 3 HAVING sum(pending) <> 0 OR sum(running) <> 0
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
  priority: number;
  expires_at: string | null;
}
type SubmissionColumns = SummaryColumns & InputColumns & { batch: BatchJson | null };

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
      UNION ALL ${givenOf('batches', matches(owner, query, { metadata: batchMetadata }))}`
    : sql`SELECT * FROM (${newestSubmissions(filter, statuses)}) AS newest WHERE ${isInRange(query)}`;
  return sql<SubmissionColumns>`
WITH page AS (SELECT * FROM (${found}) AS found WHERE ${pageOf(filter.bounds)})
SELECT task.*, (SELECT to_jsonb(batches) - 'payload' FROM batches WHERE is_batch AND id = page.id) AS batch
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
      SELECT ${SERVICES}, (SELECT max(value::float8) FROM cluster, jsonb_each_text(capacity), split_part(key, '@', 1) AS served
        WHERE served = ${capacityKey('circuit', owner)} OR (served = ${capacityKey('circuit')} AND NOT ${hasDedicatedWorkers(param(owner))})
      ) AS worker_bytes`,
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
  if (row.batch === null) return { fault: faultOf(row), ...row };
  const { id, size, completed, failed, cancelled, status, created_at, ended_at, priority, expires_at } = row.batch;
  // Items are scheduled in request order, so the first item shows whether the batch has started.
  const hasStarted = row.attempt > 0 || completed + failed + cancelled > 0;
  return {
    ...row,
    id,
    status: status === 'open' ? (hasStarted ? 'in_progress' : 'pending') : status,
    created_at: new Date(created_at),
    completed_at: ended_at === null ? null : new Date(ended_at),
    priority,
    expires_at: expires_at === null ? null : new Date(expires_at),
    progress: { size, completed, failed, cancelled },
    // These fields describe only the item.
    batch_id: null,
    position: null,
    worker_id: null,
    error_code: null,
    error_message: null,
    failures: null,
    fault: undefined,
    resubmitted_as: null,
  };
}
