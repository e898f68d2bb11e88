/**
 * Keeps a wrong clock from causing lasting damage. Stored times follow the database's clock. `ClockHistory` records what
 * that clock has shown, and `expiryBounds` derives from the record which rows are really old. `DatabaseClock` compares
 * the leader's clock with the database's. See "Clocks" in docs/design/operations.md.
 */
import { ZkraftError } from '../common/index.ts';
import type { Run } from './database.ts';

/** Largest difference at which two clocks agree. It exceeds the time that a query can wait, which distorts a reading. */
const CLOCK_SKEW_MS_MAX = 300_000;

/** Returns the database's time, in milliseconds since the Unix epoch. */
export async function databaseTime(run: Run): Promise<number> {
  const [row] = await run(`SELECT date_part('epoch', clock_timestamp()) * 1000 AS ms`);
  return row?.ms;
}

/**
 * Records a reading. $1 is the caller's steady time in milliseconds, or null if the caller has just started. Offsets are
 * rounded, so that the delay of a query rarely adds a row.
 */
const RECORD = `
WITH reading AS (
  SELECT coalesce(greatest(to_timestamp($1::float8 / 1000), max(steady_at)), now()) AS steady_at FROM clock_history
), forgotten AS (
  DELETE FROM clock_history WHERE steady_at < (SELECT steady_at FROM reading) - interval '10 years'
)
INSERT INTO clock_history AS stored (offset_s, steady_at)
SELECT round(date_part('epoch', now() - steady_at) / 10) * 10, steady_at FROM reading
ON CONFLICT (offset_s) DO UPDATE SET steady_at = greatest(stored.steady_at, excluded.steady_at)
RETURNING date_part('epoch', steady_at) * 1000 AS steady_ms, date_part('epoch', now()) * 1000 AS database_ms`;

/**
 * Writes the table `clock_history`. Its steady time advances with the monotonic clocks of the processes that record, and
 * stands still while none does. Each process continues from the largest value, so concurrent ones count no time twice.
 */
export class ClockHistory {
  readonly #run: Run;
  readonly #now: () => number;
  /** The steady time minus the monotonic time. */
  #baseMs: number | undefined;

  constructor(run: Run, now = () => performance.now()) {
    this.#run = run;
    this.#now = now;
  }

  /** Records a reading of the database's clock, and returns it in milliseconds since the Unix epoch. */
  async record(): Promise<number> {
    const [row] = await this.#run(RECORD, [this.#baseMs === undefined ? null : this.#baseMs + this.#now()]);
    this.#baseMs = Math.max(this.#baseMs ?? Number.NEGATIVE_INFINITY, row?.steady_ms - this.#now());
    return row?.database_ms;
  }
}

const intervalOf = (ms: string): string => `${ms}::float8 * interval '1 millisecond'`;
/** The present by the `min` or `max` of the offsets that the clock has had in the last `ms` of steady time. Null if none. */
const presentBy = (extreme: 'min' | 'max', ms: string): string => `(
  SELECT max(steady_at) + ${extreme}(offset_s) * interval '1 second' FROM clock_history
  WHERE steady_at > (SELECT max(steady_at) FROM clock_history) - ${intervalOf(ms)})`;

/**
 * Returns an SQL expression for the present that ignores the forward steps of the last `ms` milliseconds (an SQL
 * expression). It equals `now()` if there was no step: the added minute exceeds the time between two readings.
 */
export const earliestPresent = (ms: string): string => `least(now(), ${presentBy('min', ms)} + interval '1 minute')`;

/** The margins exceed `CLOCK_SKEW_MS_MAX`, by which a time that the leader has written can be ahead. */
const EXPIRY_BOUNDS = `
SELECT to_json(ARRAY[
  ${earliestPresent('$1')} - ${intervalOf('$1')},
  greatest(now(), ${presentBy('max', '$1')}) + interval '10 minutes',
  (SELECT max(steady_at + offset_s * interval '1 second') FROM clock_history) + interval '10 minutes']) AS bounds`;

/** ISO 8601 times. A stored time has expired if it is at most `before`, or after `aheadFrom` and at most `aheadUntil`. */
export type ExpiryBounds = readonly [before: string, aheadFrom: string, aheadUntil: string | null];

/**
 * Returns the times that the database's clock has not shown in the last `retentionMs`, so that a row with such a time is
 * at least that old. The second range holds the times that the clock showed while it was ahead, and is normally empty.
 */
export async function expiryBounds(run: Run, retentionMs: number): Promise<ExpiryBounds> {
  const [row] = await run(EXPIRY_BOUNDS, [retentionMs]);
  return row?.bounds;
}

/**
 * Returns an SQL condition for each range of the `ExpiryBounds` in the parameter `bounds`. A query that reads an index in
 * order needs them separately.
 */
export function expiredRanges(time: string, bounds = '$1'): readonly [past: string, ahead: string] {
  const bound = (position: number): string => `(${bounds}::timestamptz[])[${position}]`;
  return [`${time} <= ${bound(1)}`, `${time} > ${bound(2)} AND ${time} <= ${bound(3)}`];
}

/** Returns an SQL condition for both ranges of `expiredRanges`. */
export const isExpired = (time: string, bounds = '$1'): string => `(${expiredRanges(time, bounds).join(' OR ')})`;

/**
 * Returns an SQL condition that selects and locks the oldest expired rows of `table`, up to `limit` in each range. It
 * needs an index on `time`. The order makes the planner use that index, even if it expects many expired rows.
 */
export function oldestExpired(table: string, time: string, limit: number, bounds = '$1'): string {
  const ranges = expiredRanges(time, bounds).map(
    (isOld) =>
      `ARRAY(SELECT ctid FROM ${table} WHERE ${isOld} ORDER BY ${time} LIMIT (SELECT ${limit}) FOR UPDATE SKIP LOCKED)`,
  );
  return `ctid = ANY(${ranges.join(' || ')})`;
}

/**
 * Brings back the deadlines that were written while the database's clock was ahead, and would otherwise hold up work for
 * as long as that clock was wrong. Each bound exceeds the longest delay that zkraft writes to the column.
 */
const RESET_FUTURE_TIMES = `
WITH deliveries AS (
  UPDATE webhook_deliveries SET next_attempt_at = now(), lease_expires_at = NULL, queued_at = least(queued_at, now())
  WHERE next_attempt_at IS NOT NULL
    AND (next_attempt_at > now() + interval '7 hours' OR greatest(lease_expires_at, queued_at) > now() + interval '1 hour')
), registrations AS (
  UPDATE circuit_registrations SET lease_expires_at = now()
  WHERE finished_at IS NULL AND lease_expires_at > now() + interval '1 hour'
), objects AS (
  UPDATE blob_objects SET keep_until = now() + interval '1 day' WHERE NOT is_blob AND keep_until > now() + interval '2 days'
), requests AS (
  DELETE FROM worker_requests WHERE expires_at > now() + interval '1 hour'
)
UPDATE task_inputs SET ended_at = now() WHERE task_id = ANY(ARRAY(
  SELECT task_id FROM task_inputs WHERE ended_at > now() + interval '1 hour' ORDER BY ended_at LIMIT 250 FOR UPDATE SKIP LOCKED))
RETURNING 1`;

/** Runs one step of `RESET_FUTURE_TIMES`, and returns whether more work may remain. */
export const resetFutureTimes = async (run: Run): Promise<boolean> => (await run(RESET_FUTURE_TIMES)).length > 0;

export interface LocalClocks {
  /** Monotonic time, in milliseconds. */
  now(): number;
  /** Milliseconds since the Unix epoch. */
  wallNow(): number;
}

const SYSTEM_CLOCKS: LocalClocks = { now: () => performance.now(), wallNow: () => Date.now() };

export class DatabaseClock {
  readonly #read: () => Promise<number>;
  readonly #local: LocalClocks;
  /** The database's time minus the monotonic time, at the last reading. */
  #offsetMs: number | undefined;
  #reading: Promise<void> | undefined;

  constructor(read: () => Promise<number>, local = SYSTEM_CLOCKS) {
    this.#read = read;
    this.#local = local;
  }

  /** Time by which this host's clock is ahead of the database's. 0 before the first reading. */
  get skewMs(): number {
    return this.#offsetMs === undefined ? 0 : this.#local.wallNow() - this.#local.now() - this.#offsetMs;
  }

  /** Returns this host's time if the clocks agree, and otherwise the database's, in milliseconds since the Unix epoch. */
  wallNow(): number {
    const { skewMs } = this;
    return this.#local.wallNow() - (Math.abs(skewMs) > CLOCK_SKEW_MS_MAX ? Math.round(skewMs) : 0);
  }

  /** Reads the database's clock. Concurrent callers share a query. */
  refresh(): Promise<void> {
    this.#reading ??= this.#read()
      .then((databaseMs) => {
        this.#offsetMs = databaseMs - this.#local.now();
      })
      .finally(() => {
        this.#reading = undefined;
      });
    return this.#reading;
  }

  /** Rejects with `clock_skew` unless the clocks agree now, or with the database's error. */
  async requireAgreement(): Promise<void> {
    await this.refresh();
    const { skewMs } = this;
    if (Math.abs(skewMs) <= CLOCK_SKEW_MS_MAX) return;
    throw new ZkraftError(
      'clock_skew',
      `the clock of a zkraft process is ${Math.round(Math.abs(skewMs) / 1_000)} s ${skewMs > 0 ? 'ahead of' : 'behind'} the database's clock (limit ${CLOCK_SKEW_MS_MAX / 1_000} s); correct the wrong clock, then retry`,
    );
  }
}
