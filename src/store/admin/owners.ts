/**
 * The weights, quotas and usage of owners. The projection (scheduling.ts) counts each finished task in `owner_usage`,
 * in the statement that finishes the task.
 */

import type { OwnerSettings, OwnerUsage, UsageTotals } from '../../api/owners.ts';
import { type AuditContext, auditChanged } from '../audit.ts';
import type { Database } from '../database.ts';
import { onlyRow, param, type Sql, sql } from '../sql.ts';
import { type StorageColumns, storageOf, storageQuery, storedBytes } from '../storage.ts';

/** An inclusive range of UTC days, each in the form YYYY-MM-DD. */
export interface DayRange {
  readonly from: string;
  readonly to: string;
}

type Limits = Pick<OwnerSettings, 'pending_proofs_max' | 'daily_proofs_max'>;

/** The limits that apply to an owner's submissions. Null means that the gateway's default applies. */
export interface OwnerQuota extends Limits {
  /** The tasks that finished today (UTC), with any outcome, plus the unfinished tasks. 0 without a daily limit. */
  readonly daily_proofs: number;
}

type SettingsColumns = Limits & { weight: number; dedicated_workers: boolean | null };
type TotalsColumns = Record<'proofs' | 'failed' | 'cancelled' | 'proving_ms', string | null>;
type UsageColumns = { owner: string } & SettingsColumns & TotalsColumns & StorageColumns;
type QuotaColumns = Limits & { daily_proofs: string | null };

/** The UTC day to which usage is added. */
export const TODAY = sql`(now() AT TIME ZONE 'UTC')::date`;

/** Returns an SQL condition: `owner` has dedicated workers. */
export const hasDedicatedWorkers = (owner = sql`tasks.owner`): Sql =>
  sql`((SELECT dedicated_workers FROM owners WHERE owners.owner = ${owner}) IS TRUE)`;

export const isDayIn = ({ from, to }: DayRange): Sql => sql`day BETWEEN ${param(from)} AND ${param(to)}`;

/** Builds a query for the settings, storage and usage of the owners that `names` selects. */
const usageQuery = (names: Sql, isInRange: Sql) => sql<UsageColumns>`
WITH names AS (${names})
SELECT owner, coalesce(weight, 1) AS weight, dedicated_workers, pending_proofs_max, daily_proofs_max, proofs, failed,
  cancelled, proving_ms, storage.*
FROM names LEFT JOIN owners USING (owner)
LEFT JOIN (
  SELECT owner, sum(proofs) AS proofs, sum(failed) AS failed, sum(cancelled) AS cancelled, sum(proving_ms) AS proving_ms
  FROM owner_usage WHERE owner = ANY(ARRAY(TABLE names)) AND ${isInRange} GROUP BY owner
) AS totals USING (owner)
CROSS JOIN LATERAL (${storageQuery(sql`names.owner`)}) AS storage
ORDER BY names.owner`;

/** Applies `changes`, a JSON object keyed by column name. A column that is absent from it keeps its value. */
const updateOwner = ({ owner, changes, by }: { owner: Sql; changes: Sql; by: AuditContext }) => sql<SettingsColumns>`
WITH changed AS (
  INSERT INTO owners SELECT * FROM jsonb_populate_record(
    NULL::owners, jsonb_build_object('owner', ${owner}::text, 'weight', 1, 'dedicated_workers', false) || ${changes}::jsonb)
  ON CONFLICT (owner) DO UPDATE SET (weight, dedicated_workers, pending_proofs_max, daily_proofs_max) =
    (SELECT weight, dedicated_workers, pending_proofs_max, daily_proofs_max FROM jsonb_populate_record(owners, ${changes}::jsonb))
  RETURNING *
), audited AS (${auditChanged(sql`(SELECT owner AS id FROM changed) AS target`, by, 'owner.update', sql`${changes}::jsonb`)})
SELECT * FROM changed`;

/** Reads the finished and unfinished tasks in one snapshot, so that a task that is finishing counts exactly once. */
const quotaQuery = (owner: Sql, defaultDailyMax: number | null) => sql<QuotaColumns>`
SELECT pending_proofs_max, daily.max AS daily_proofs_max, CASE WHEN daily.max IS NOT NULL THEN
  coalesce((SELECT proofs + failed + cancelled FROM owner_usage
            WHERE owner = ${owner} AND day = ${TODAY}), 0)
    + coalesce((SELECT sum(pending + running) FROM task_counts WHERE owner = ${owner}), 0)
  END AS daily_proofs
FROM (SELECT ${owner}::text AS owner) AS given LEFT JOIN owners USING (owner)
CROSS JOIN LATERAL (SELECT coalesce(daily_proofs_max, ${defaultDailyMax}) AS max) AS daily`;

/** Settings and usage of owners. Any name is an owner, whether or not it has an API key or tasks. */
export class OwnerStore {
  readonly #database: Database;

  constructor(database: Database) {
    this.#database = database;
  }

  async usage(owner: string, days: DayRange): Promise<OwnerUsage> {
    const names = sql`SELECT ${owner}::text AS owner`;
    return usageOf(onlyRow(await this.#database.query('reading usage', usageQuery(names, isDayIn(days)))));
  }

  /** Returns the totals of each day on which a task of the owner finished, oldest first. */
  async dailyUsage(owner: string, days: DayRange) {
    const statement = sql<TotalsColumns & { day: string }>`
      SELECT to_char(day, 'YYYY-MM-DD') AS day, proofs, failed, cancelled, proving_ms FROM owner_usage
      WHERE owner = ${owner} AND ${isDayIn(days)} ORDER BY 1`;
    const rows = await this.#database.query('reading daily usage', statement);
    return rows.map((row) => ({ day: row.day, ...totalsOf(row) }));
  }

  /** Lists the owners that follow `after` by name and have an API key, settings, usage, tasks, trees or files. */
  async list(days: DayRange, after: string | undefined, limit: number): Promise<OwnerUsage[]> {
    const isInRange = isDayIn(days);
    const names = sql`
      SELECT owner FROM (
        SELECT owner FROM owners UNION SELECT name FROM api_keys UNION SELECT owner FROM trees WHERE deleted_at IS NULL
        UNION SELECT owner FROM owner_usage WHERE ${isInRange}
        UNION SELECT owner FROM uploads UNION SELECT owner FROM circuit_versions
        UNION SELECT owner FROM owner_storage GROUP BY owner HAVING sum(task_bytes) > 0
      ) AS known WHERE owner > ${after ?? ''} ORDER BY owner LIMIT ${limit}`;
    return (await this.#database.query('listing owners', usageQuery(names, isInRange))).map(usageOf);
  }

  /** Changes the given settings and writes an audit row. */
  async update(owner: string, changes: Partial<OwnerSettings>, by: AuditContext): Promise<OwnerSettings> {
    const { weight, dedicated_workers, pending_proofs_max, daily_proofs_max } = changes;
    const columns = JSON.stringify({ weight, dedicated_workers, pending_proofs_max, daily_proofs_max });
    const statement = updateOwner({ owner: param(owner), changes: param(columns), by });
    return settingsOf(onlyRow(await this.#database.query('updating an owner', statement)));
  }

  /** Returns the bytes that count against the owner's storage quota. */
  storedBytes(owner: string): Promise<number> {
    return storedBytes(this.#database.runner('measuring storage'), owner);
  }

  /** Returns the owner's limits. `defaultDailyMax` applies if the owner has no daily limit of its own. */
  async quota(owner: string, defaultDailyMax: number | null): Promise<OwnerQuota> {
    const row = onlyRow(await this.#database.query('reading a quota', quotaQuery(param(owner), defaultDailyMax)));
    return { ...row, daily_proofs: Number(row.daily_proofs) };
  }
}

const settingsOf = (row: SettingsColumns): OwnerSettings => ({
  dedicated_workers: row.dedicated_workers === true,
  weight: row.weight,
  pending_proofs_max: row.pending_proofs_max,
  daily_proofs_max: row.daily_proofs_max,
});

/** Converts sums, which are NULL if there are no rows. */
const totalsOf = (row: TotalsColumns): UsageTotals => ({
  proofs: Number(row.proofs),
  failed: Number(row.failed),
  cancelled: Number(row.cancelled),
  proving_seconds: Number(row.proving_ms) / 1_000,
});

const usageOf = (row: UsageColumns): OwnerUsage => ({
  owner: row.owner,
  ...settingsOf(row),
  ...totalsOf(row),
  ...storageOf(row),
});
