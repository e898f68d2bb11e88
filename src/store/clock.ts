/**
 * Limits the damage of a wrong clock. Stored times and retention periods follow the database's clock, and
 * `DatabaseClock` checks it before a decision that cannot be undone. See "Clocks" in docs/design/operations.md.
 */
import { ZkraftError } from '../common/index.ts';
import { onlyRow, type Run, raw, type Sql, sql } from './sql.ts';

/** Largest difference at which two clocks agree. It exceeds the time that a query can wait, which distorts a reading. */
const CLOCK_SKEW_MS_MAX = 300_000;
/**
 * Monotonic time for which cleanup pauses after the wall clock has jumped. A host that wakes from sleep sees the same
 * jump, so a longer pause would keep private inputs on a laptop.
 */
const JUMP_PAUSE_MS = 900_000;

/** Returns the database's time, in milliseconds since the Unix epoch. */
export async function databaseTime(run: Run): Promise<number> {
  return onlyRow(await run(sql<{ ms: number }>`SELECT date_part('epoch', clock_timestamp()) * 1000 AS ms`)).ms;
}

/** Returns the time `retentionMs` ago by the database's clock. */
export const cutoffTime = async (run: Run, retentionMs: number): Promise<Date> =>
  new Date((await databaseTime(run)) - retentionMs);

/** Returns an SQL expression for the time `ms` milliseconds ago. */
export const ago = (ms: number | Sql): Sql => sql`now() - ${ms}::float8 * interval '1 millisecond'`;

/**
 * Returns an SQL condition that selects and locks up to `limit` rows of `table` whose `time` is at least `ageMs`
 * ago. It needs an index on `time`. The order makes the planner use that index, even if it expects many expired rows.
 */
export const oldestExpired = (table: string, time: string, ageMs: number, limit: number): Sql => sql`ctid = ANY(ARRAY(
  SELECT ctid FROM ${raw(table)} WHERE ${raw(time)} <= ${ago(ageMs)}
  ORDER BY ${raw(time)} LIMIT (SELECT ${raw(limit)}) FOR UPDATE SKIP LOCKED))`;

/**
 * Brings back the deadlines that were written while the database's clock was ahead, and would otherwise hold up work for
 * as long as that clock was wrong. Each bound exceeds the longest delay that zkraft writes to the column.
 */
const RESET_FUTURE_TIMES = sql`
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

/** Compares this host's wall clock with the database's clock and with the monotonic clock. */
export class DatabaseClock {
  readonly #read: () => Promise<number>;
  readonly #local: LocalClocks;
  /** The database's time minus the monotonic time, at the last reading. */
  #offsetMs: number | undefined;
  #reading: Promise<void> | undefined;
  /** This host's wall time minus the monotonic time, at the last check for a jump. */
  #wallOffsetMs: number;
  #jump: { readonly byMs: number; readonly pausedUntilMs: number } | undefined;

  constructor(read: () => Promise<number>, local = SYSTEM_CLOCKS) {
    this.#read = read;
    this.#local = local;
    this.#wallOffsetMs = local.wallNow() - local.now();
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
    const offset = `${secondsOf(skewMs)} ${skewMs > 0 ? 'ahead of' : 'behind'}`;
    const message = `the clock of a zkraft process is ${offset} the database's clock (limit ${secondsOf(CLOCK_SKEW_MS_MAX)})`;
    throw new ZkraftError('clock_skew', message, { remedy: 'correct the wrong clock, then retry' });
  }

  /**
   * Like `requireAgreement`, but also rejects for `JUMP_PAUSE_MS` after this host's clock has jumped, because the database
   * may share that clock. A further jump does not extend the pause, so that a host that often sleeps still cleans up.
   */
  async requireSettled(): Promise<void> {
    await this.requireAgreement();
    const nowMs = this.#local.now();
    const byMs = this.#local.wallNow() - nowMs - this.#wallOffsetMs;
    this.#wallOffsetMs += byMs;
    if (this.#jump && nowMs >= this.#jump.pausedUntilMs) this.#jump = undefined;
    if (Math.abs(byMs) > CLOCK_SKEW_MS_MAX) this.#jump ??= { byMs, pausedUntilMs: nowMs + JUMP_PAUSE_MS };
    if (this.#jump === undefined) return;
    const { byMs: jumpMs, pausedUntilMs } = this.#jump;
    const direction = jumpMs > 0 ? 'forward' : 'back';
    const pauseMinutes = Math.ceil((pausedUntilMs - nowMs) / 60_000);
    const message = `this host's clock has jumped ${direction} by ${secondsOf(jumpMs)}, because it was set or the host slept`;
    const remedy = `if it is wrong, correct it or stop the gateways before cleanup resumes in ${pauseMinutes} min`;
    throw new ZkraftError('clock_skew', message, { remedy });
  }
}

const secondsOf = (ms: number): string => `${Math.round(Math.abs(ms) / 1_000)} s`;
