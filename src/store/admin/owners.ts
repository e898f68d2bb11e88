/**
 * The weights, quotas and usage of owners. The projection (scheduling.ts) counts each finished task in `owner_usage`,
 * in the statement that finishes the task.
 */

import type { AuditContext } from '../audit.ts';
import type { Database, Row } from '../database.ts';
import { raw } from '../sql.ts';
import { type StorageColumns, type StorageUsage, storageOf, storageQuery, storedBytes } from '../storage.ts';

/** The operator's settings for one owner. A limit of null means that the gateway's default applies. */
export interface OwnerSettings {
  /** The owner's share of proving time relative to other owners, from 1 to 1,000. */
  readonly weight: number;
  readonly pendingProofsMax: number | null;
  readonly dailyProofsMax: number | null;
  /** Whether the owner's tasks go only to workers whose invitation names the owner. */
  readonly dedicatedWorkers: boolean;
}

/** Settings to change. A setting that is absent or undefined keeps its value. */
export type OwnerChanges = { readonly [Name in keyof OwnerSettings]?: OwnerSettings[Name] | undefined };

export interface UsageTotals {
  /** Number of accepted proofs. */
  readonly proofs: number;
  /** Number of failed tasks. */
  readonly failed: number;
  /** Number of cancelled tasks. */
  readonly cancelled: number;
  /** Time that workers spent on the accepted proofs. */
  readonly provingMs: number;
}

/** An inclusive range of UTC days, each in the form YYYY-MM-DD. */
export interface DayRange {
  readonly from: string;
  readonly to: string;
}

/** An owner's settings, its usage in a range of days, and its current storage. */
export interface OwnerUsage extends OwnerSettings, UsageTotals, StorageUsage {
  readonly owner: string;
}

/** The limits that apply to an owner's submissions. */
export interface OwnerQuota extends Omit<OwnerSettings, 'weight' | 'dedicatedWorkers'> {
  /** The tasks that finished today (UTC), with any outcome, plus the unfinished tasks. 0 if `dailyProofsMax` is null. */
  readonly dailyProofs: number;
}

/** Builds a query for the settings, storage and usage from day $1 to day $2 of the owners that `names` selects. */
const usageQuery = (names: string): string => `
WITH names AS (${names})
SELECT owner, coalesce(weight, 1) AS weight, dedicated_workers, pending_proofs_max, daily_proofs_max, proofs, failed,
  cancelled, proving_ms, storage.*
FROM names LEFT JOIN owners USING (owner)
LEFT JOIN (
  SELECT owner, sum(proofs) AS proofs, sum(failed) AS failed, sum(cancelled) AS cancelled, sum(proving_ms) AS proving_ms
  FROM owner_usage WHERE owner = ANY(ARRAY(TABLE names)) AND day BETWEEN $1 AND $2 GROUP BY owner
) AS totals USING (owner)
CROSS JOIN LATERAL (${storageQuery(raw('names.owner'))}) AS storage
ORDER BY names.owner`;

const USAGE = usageQuery('SELECT $3::text AS owner');

const LIST = usageQuery(`
  SELECT owner FROM (
    SELECT owner FROM owners UNION SELECT name FROM api_keys UNION SELECT owner FROM trees WHERE deleted_at IS NULL
    UNION SELECT owner FROM owner_usage WHERE day BETWEEN $1 AND $2
    UNION SELECT owner FROM uploads UNION SELECT owner FROM circuit_versions
    UNION SELECT owner FROM owner_storage GROUP BY owner HAVING sum(task_bytes) > 0
  ) AS known WHERE owner > $3 ORDER BY owner LIMIT $4`);

const DAILY = `
SELECT to_char(day, 'YYYY-MM-DD') AS day, proofs, failed, cancelled, proving_ms FROM owner_usage
WHERE owner = $3 AND day BETWEEN $1 AND $2 ORDER BY 1`;

/** Applies the changes in $2, a JSON object keyed by column name. A column that is absent from it keeps its value. */
const UPDATE = `
WITH changed AS (
  INSERT INTO owners
  SELECT * FROM jsonb_populate_record(NULL::owners, jsonb_build_object('owner', $1::text, 'weight', 1, 'dedicated_workers', false) || $2::jsonb)
  ON CONFLICT (owner) DO UPDATE SET (weight, dedicated_workers, pending_proofs_max, daily_proofs_max) =
    (SELECT weight, dedicated_workers, pending_proofs_max, daily_proofs_max FROM jsonb_populate_record(owners, $2::jsonb))
  RETURNING *
), audited AS (
  INSERT INTO audit (actor, action, target, request_id, detail) VALUES ($3, 'owner.update', $1, $4, $2::jsonb)
)
SELECT * FROM changed`;

/** Reads the finished and unfinished tasks in one snapshot, so that a task that is finishing counts exactly once. */
const QUOTA = `
SELECT pending_proofs_max, daily.max AS daily_proofs_max, CASE WHEN daily.max IS NOT NULL THEN
  coalesce((SELECT proofs + failed + cancelled FROM owner_usage
            WHERE owner = $1 AND day = (now() AT TIME ZONE 'UTC')::date), 0)
    + coalesce((SELECT sum(pending + running) FROM task_counts WHERE owner = $1), 0)
  END AS daily_proofs
FROM (SELECT $1::text AS owner) AS given LEFT JOIN owners USING (owner)
CROSS JOIN LATERAL (SELECT coalesce(daily_proofs_max, $2) AS max) AS daily`;

/** Settings and usage of owners. Any name is an owner, whether or not it has an API key or tasks. */
export class OwnerStore {
  readonly #database: Database;

  constructor(database: Database) {
    this.#database = database;
  }

  async usage(owner: string, { from, to }: DayRange): Promise<OwnerUsage> {
    const [row] = await this.#database.query('reading usage', USAGE, [from, to, owner]);
    return usageOf(row as Row);
  }

  /** Returns the totals of each day on which a task of the owner finished, oldest first. */
  async dailyUsage(owner: string, { from, to }: DayRange) {
    const rows = await this.#database.query('reading daily usage', DAILY, [from, to, owner]);
    return rows.map((row) => ({ day: row.day as string, ...totalsOf(row) }));
  }

  /** Lists the owners that follow `after` by name and have an API key, settings, usage, tasks, trees or files. */
  async list({ from, to }: DayRange, after: string | undefined, limit: number): Promise<readonly OwnerUsage[]> {
    return (await this.#database.query('listing owners', LIST, [from, to, after ?? '', limit])).map(usageOf);
  }

  /** Changes the given settings and writes an audit row. */
  async update(owner: string, changes: OwnerChanges, by: AuditContext): Promise<OwnerSettings> {
    const { weight, pendingProofsMax, dailyProofsMax, dedicatedWorkers } = changes;
    const columns = JSON.stringify({
      weight,
      dedicated_workers: dedicatedWorkers,
      pending_proofs_max: pendingProofsMax,
      daily_proofs_max: dailyProofsMax,
    });
    const [row] = await this.#database.query('updating an owner', UPDATE, [owner, columns, by.actor, by.requestId]);
    return settingsOf(row as Row);
  }

  /** Returns the bytes that count against the owner's storage quota. */
  storedBytes(owner: string): Promise<number> {
    return storedBytes(this.#database.runner('measuring storage'), owner);
  }

  /** Returns the owner's limits. `defaultDailyMax` applies if the owner has no daily limit of its own. */
  async quota(owner: string, defaultDailyMax: number | null): Promise<OwnerQuota> {
    const [row] = await this.#database.query('reading a quota', QUOTA, [owner, defaultDailyMax]);
    return { ...limitsOf(row as Row), dailyProofs: Number(row?.daily_proofs) };
  }
}

const limitsOf = (row: Row) => ({
  pendingProofsMax: row.pending_proofs_max as number | null,
  dailyProofsMax: row.daily_proofs_max as number | null,
});

const settingsOf = (row: Row): OwnerSettings => ({
  weight: row.weight as number,
  dedicatedWorkers: row.dedicated_workers === true,
  ...limitsOf(row),
});

/** Converts sums, which are NULL if there are no rows. */
const totalsOf = (row: Row): UsageTotals => ({
  proofs: Number(row.proofs),
  failed: Number(row.failed),
  cancelled: Number(row.cancelled),
  provingMs: Number(row.proving_ms),
});

const usageOf = (row: Row): OwnerUsage => ({
  owner: row.owner as string,
  ...settingsOf(row),
  ...totalsOf(row),
  ...storageOf(row as StorageColumns),
});
