/**
 * The daily accounts by worker, pool and circuit. The projection (scheduling.ts) adds to them in the statement that adds
 * to the owners' usage, so all have the same totals. See "Accounts" in docs/design/store.md.
 */
import type { UsageGroup, UsageRow } from '../../api/accounts.ts';
import { plainArray, textArray, unnest } from '../arrays.ts';
import type { Database } from '../database.ts';
import { joinSql, raw, type Sql, sql } from '../sql.ts';
import { type DayRange, isDayIn, TODAY } from './owners.ts';

/** The time for which a worker was connected to the leader. */
export interface Presence {
  readonly workerId: string;
  readonly pool?: string | undefined;
  readonly connectedMs: number;
}

// No worker, pool or circuit has parentheses in its name. The migration that added the accounts wrote `(earlier)`.
const MERGED = raw(`'(merged)'`);
const NO_POOL = raw(`'(none)'`);
/** The number of workers that keep their own rows for a day after they have left. */
export const DAILY_WORKERS_MAX = 500;
/** The number of groups that a report names, which is the number of workers that a cluster can have. */
const NAMED_ROWS_MAX = 10_000;
/** Limit on the rows that one statement merges, which keeps it well within its timeout. */
const MERGE_ROWS_MAX = 10_000;

const COUNTS = ['proofs', 'failed_attempts', 'proving_ms'];
const WORKER_COUNTS = [...COUNTS, 'connected_ms'];
const sumsOf = (columns: readonly string[]): Sql => raw(columns.map((name) => `sum(${name}) AS ${name}`).join(', '));

/** Returns a statement that adds the rows of a query, whose columns are `keys` and then `counts`. */
const addTo = (table: string, keys: string, counts: readonly string[], rows: Sql): Sql => sql`
  INSERT INTO ${raw(table)} AS total (${raw(keys)}, ${raw(counts.join(', '))}) ${rows}
  ON CONFLICT (${raw(keys)}) DO UPDATE SET ${joinSql(
    counts.map((name) => raw(`${name} = total.${name} + excluded.${name}`)),
    ', ',
  )}`;

const addToWorkers = (counts: readonly string[], rows: Sql): Sql =>
  addTo('worker_usage', 'day, worker_id, pool', counts, rows);

/**
 * Returns the entries of a WITH clause that account for ended leases. The relation `ended` must have the columns `status`,
 * `circuit_id`, `circuit_digest`, `holder_id`, `holder_pool`, `has_failed` and `proving_ms`.
 */
export const countLeases = (ended: Sql): Sql => sql`
leases AS (
  SELECT holder_id, holder_pool, circuit_id, circuit_digest, count(*) FILTER (WHERE status = 'completed') AS proofs,
    count(*) FILTER (WHERE has_failed) AS failed_attempts, sum(proving_ms) AS proving_ms
  FROM ${ended} WHERE status = 'completed' OR has_failed OR proving_ms > 0 GROUP BY 1, 2, 3, 4
), by_worker AS (${addToWorkers(
  COUNTS,
  sql`SELECT ${TODAY}, coalesce(holder_id, ${MERGED}), coalesce(holder_pool, ${NO_POOL}), ${sumsOf(COUNTS)} FROM leases GROUP BY 2, 3`,
)}
), by_circuit AS (${addTo(
  'circuit_usage',
  'day, circuit',
  COUNTS,
  sql`SELECT ${TODAY}, concat_ws('/', (SELECT nullif(owner, '') FROM circuit_versions WHERE digest = circuit_digest), circuit_id),
    ${sumsOf(COUNTS)} FROM leases GROUP BY 2`,
)})`;

/** Returns a statement that adds to the workers' connected time, if `condition` holds. */
export function countPresence(presences: readonly Presence[], condition: Sql): Sql {
  const given = unnest('given', {
    worker_id: sql`${textArray(presences.map(({ workerId }) => workerId))}::text[]`,
    pool: sql`${textArray(presences.map(({ pool }) => pool))}::text[]`,
    connected_ms: sql`${plainArray(presences.map(({ connectedMs }) => Math.round(connectedMs)))}::bigint[]`,
  });
  const rows = sql`SELECT ${TODAY}, worker_id, coalesce(pool, ${NO_POOL}), connected_ms FROM ${given} WHERE ${condition}`;
  return addToWorkers(['connected_ms'], rows);
}

/** Returns a statement that merges the least busy absent workers of today and yesterday into one row for each pool. */
export const mergeWorkers = (presentIds: readonly string[]): Sql => sql`
WITH merged AS (
  DELETE FROM worker_usage WHERE ctid = ANY(ARRAY(
    SELECT place FROM (
      SELECT ctid AS place, row_number() OVER (PARTITION BY day ORDER BY proving_ms DESC, connected_ms DESC) AS rank
      FROM worker_usage
      WHERE day >= ${TODAY} - 1 AND worker_id NOT LIKE '(%' AND worker_id NOT IN (SELECT unnest(${textArray(presentIds)}::text[]))
    ) AS absent WHERE rank > ${raw(DAILY_WORKERS_MAX)} LIMIT ${raw(MERGE_ROWS_MAX)}))
  RETURNING *
) ${addToWorkers(WORKER_COUNTS, sql`SELECT day, ${MERGED}, pool, ${sumsOf(WORKER_COUNTS)} FROM merged GROUP BY day, pool`)}`;

const GROUPS: Readonly<Record<UsageGroup, { table: string; key: string; counts: readonly string[] }>> = {
  worker: { table: 'worker_usage', key: 'worker_id', counts: WORKER_COUNTS },
  pool: { table: 'worker_usage', key: 'pool', counts: WORKER_COUNTS },
  circuit: { table: 'circuit_usage', key: 'circuit', counts: COUNTS },
};

type TotalColumns = Record<'name' | 'proofs' | 'failed_attempts' | 'proving_ms', string> & { connected_ms?: string };

export class AccountStore {
  readonly #database: Database;

  constructor(database: Database) {
    this.#database = database;
  }

  /** Returns the totals of a period, most proving time first. The groups after the first `NAMED_ROWS_MAX` are merged into one row. */
  async totals(group: UsageGroup, days: DayRange): Promise<UsageRow[]> {
    const { table, key, counts } = GROUPS[group];
    const read = sql<TotalColumns>`
      SELECT CASE WHEN rank <= ${raw(NAMED_ROWS_MAX)} OR name LIKE '(%' THEN name ELSE ${MERGED} END AS name, ${sumsOf(counts)} FROM (
        SELECT ${raw(key)} AS name, ${sumsOf(counts)},
          row_number() OVER (ORDER BY ${raw(key)} LIKE '(%', sum(proving_ms) DESC, ${raw(key)}) AS rank
        FROM ${raw(table)} WHERE ${isDayIn(days)} GROUP BY 1
      ) AS totals GROUP BY 1 ORDER BY proving_ms DESC, name`;
    return (await this.#database.query('reading the accounts', read)).map((row) => ({
      name: row.name,
      proofs: Number(row.proofs),
      failed_attempts: Number(row.failed_attempts),
      proving_seconds: Number(row.proving_ms) / 1_000,
      ...('connected_ms' in row && { connected_seconds: Number(row.connected_ms) / 1_000 }),
    }));
  }
}
