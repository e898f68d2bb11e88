/**
 * Compares this host's clock with the database's, so that one wrong clock causes no lasting damage.
 *
 * Stored times follow the database's clock. Decisions that cannot be undone, such as deleting old rows or dating a
 * certificate, wait until both clocks agree. See "Clocks" in docs/design/operations.md.
 */
import { ZkraftError } from '../common/index.ts';
import type { Run } from './database.ts';

/** Largest difference at which two clocks agree. It exceeds the time that a query can wait, which distorts a reading. */
export const CLOCK_SKEW_MS_MAX = 300_000;
/** Time for which the database's clock is distrusted after a step. An operator can correct the clock meanwhile. */
export const CLOCK_SETTLE_MS = 3_600_000;

/** Returns the database's time, in milliseconds since the Unix epoch. */
export async function databaseTime(run: Run): Promise<number> {
  const [row] = await run(`SELECT date_part('epoch', clock_timestamp()) * 1000 AS ms`);
  return row?.ms;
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
)
UPDATE task_inputs SET ended_at = now() WHERE task_id = ANY(ARRAY(
  SELECT task_id FROM task_inputs WHERE ended_at > now() + interval '1 hour' ORDER BY ended_at LIMIT 2000 FOR UPDATE SKIP LOCKED))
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
  #steppedMs = Number.NEGATIVE_INFINITY;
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
        const offsetMs = databaseMs - this.#local.now();
        if (Math.abs(offsetMs - (this.#offsetMs ?? offsetMs)) > CLOCK_SKEW_MS_MAX) this.#steppedMs = this.#local.now();
        this.#offsetMs = offsetMs;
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

  /**
   * Like `requireAgreement`, but also rejects for `CLOCK_SETTLE_MS` after a step of the database's clock. This detects a
   * wrong clock even if this process and the database share it.
   */
  async requireSettled(): Promise<void> {
    await this.requireAgreement();
    const leftMs = this.#steppedMs + CLOCK_SETTLE_MS - this.#local.now();
    if (leftMs <= 0) return;
    throw new ZkraftError(
      'clock_skew',
      `the database's clock has jumped, so cleanup is paused for another ${Math.ceil(leftMs / 60_000)} min; check that the clock is correct`,
    );
  }
}
