/**
 * Delivers proof and failure reports to the coordinator.
 *
 * The outbox resends a report, across connections and leaders and without a time limit, until the coordinator
 * acknowledges it or rejects it permanently (see `isPermanentRejection`). The outbox also writes a proof to the on-disk
 * spool if the proof is not acknowledged within `SPOOL_AFTER_MS`.
 */
import { setMaxListeners } from 'node:events';
import { type BackoffOptions, backoffMs, type Logger } from '../common/index.ts';
import { type Lease, RemoteError } from '../common/rpc/index.ts';
import { type Clock, sleep } from './clock.ts';
import type { Connection } from './connection.ts';
import { isPermanentForOtherWorker, isPermanentRejection } from './connection.ts';
import type { CompletionReport, Report } from './report.ts';
import { leaseKey, taskLogFields } from './report.ts';
import type { Spool } from './spool.ts';

/**
 * Maximum reports in flight. The limit is high enough for the leader to verify proofs in batches, and low enough that
 * resending many saved proofs does not flood a new leader.
 */
const SENDING_MAX = 32;
/**
 * Delay before an unacknowledged proof is written to the spool. Nearly all proofs are acknowledged sooner and need no
 * disk write. If the worker is killed during the delay, a proof that has not reached the leader is lost and its task is
 * assigned again.
 */
const SPOOL_AFTER_MS = 1_000;

export type Settlement = 'acknowledged' | 'stale' | 'refused';

export interface OutboxOptions {
  readonly workerId: string;
  /** Waits for a registered connection; rejects once `signal` is aborted. */
  readonly connected: (signal: AbortSignal) => Promise<Connection>;
  readonly spool: Spool | undefined;
  readonly backoff: BackoffOptions;
  readonly clock: Clock;
  readonly random: () => number;
  readonly logger: Logger;
  /** Called when a report is acknowledged or permanently rejected. `elapsedMs` is the time since the call to `add`. */
  readonly onSettled: (report: Report, settlement: Settlement, elapsedMs: number) => void;
}

export class Outbox {
  readonly #options: OutboxOptions;
  readonly #pending = new Map<string, Report>();
  /** Proofs not yet spooled, each with a function that cancels its scheduled write. */
  readonly #unwritten = new Map<CompletionReport, () => void>();
  readonly #stop = new AbortController();
  readonly #sendQueue: (() => void)[] = [];
  #sending = 0;
  #drainWaiters: (() => void)[] = [];

  constructor(options: OutboxOptions) {
    this.#options = options;
    // Every waiting report adds an abort listener, and all reports wait while there is no leader, so disable Node's
    // warning about too many listeners.
    setMaxListeners(0, this.#stop.signal);
  }

  get size(): number {
    return this.#pending.size;
  }

  has(key: string): boolean {
    return this.#pending.has(key);
  }

  leases(): Lease[] {
    return [...this.#pending.values()].map(({ lease }) => lease);
  }

  /** Starts delivering a report. `spooled` is true if the report is already saved on disk. */
  add(report: Report, spooled = false): void {
    const key = leaseKey(report.lease);
    if (this.#pending.has(key)) return;
    this.#pending.set(key, report);
    void this.#deliver(key, report, spooled);
  }

  /** Resolves when every report has been acknowledged or permanently rejected, or when `signal` is aborted. */
  async drained(signal: AbortSignal): Promise<void> {
    while (this.#pending.size > 0 && !signal.aborted) {
      await new Promise<void>((resolve) => {
        this.#drainWaiters.push(resolve);
        signal.addEventListener('abort', () => resolve(), { once: true });
      });
    }
  }

  /** Stops sending. If there is a spool, starts writing the remaining proofs to it, to be reported after a restart. */
  close(): void {
    this.#stop.abort();
    for (const report of [...this.#unwritten.keys()]) this.#write(report);
    for (const resume of this.#sendQueue.splice(0)) resume();
  }

  async #deliver(key: string, report: Report, spooled: boolean): Promise<void> {
    const { clock, onSettled } = this.#options;
    const startMs = clock.nowMs();
    if (report.kind === 'completion' && !spooled) this.#writeLater(report);
    const settlement = await this.#send(report);
    if (settlement === undefined) return;
    if (report.kind === 'completion') this.#forget(report);
    this.#pending.delete(key);
    onSettled(report, settlement, clock.nowMs() - startMs);
    if (this.#pending.size === 0) for (const resolve of this.#drainWaiters.splice(0)) resolve();
  }

  /** Sends a report until it is acknowledged or permanently rejected. Returns undefined if the outbox closes first. */
  async #send(report: Report): Promise<Settlement | undefined> {
    const { backoff, clock, random, connected, logger } = this.#options;
    const signal = this.#stop.signal;
    for (let retries = 0; !signal.aborted; retries++) {
      const release = await this.#acquireSendSlot();
      try {
        const connection = await connected(signal);
        await (report.kind === 'completion' ? sendCompletion(connection, report) : sendFailure(connection, report));
        logger.info({ ...taskLogFields(report), report: report.kind }, 'the coordinator acknowledged the task result');
        return 'acknowledged';
      } catch (thrown) {
        if (signal.aborted) return undefined;
        const code = thrown instanceof RemoteError ? thrown.code : 'internal';
        const fields = { ...taskLogFields(report), report: report.kind };
        const foreign = report.lease.workerId !== this.#options.workerId;
        if (isPermanentRejection(thrown) || (foreign && isPermanentForOtherWorker(thrown))) {
          logger.warn(
            { ...fields, code },
            'the coordinator permanently rejected the task result; discarding the result',
          );
          return code === 'stale_lease' ? 'stale' : 'refused';
        }
        logger.warn(
          { ...fields, code, tries: retries + 1 },
          'the coordinator did not acknowledge the task result; sending the result again',
        );
      } finally {
        release();
      }
      await sleep(clock, backoffMs(retries, backoff, random()), signal);
    }
    return undefined;
  }

  async #acquireSendSlot(): Promise<() => void> {
    if (this.#sending >= SENDING_MAX) await new Promise<void>((resolve) => this.#sendQueue.push(resolve));
    else this.#sending += 1;
    return () => {
      const next = this.#sendQueue.shift();
      if (next === undefined) this.#sending -= 1;
      else next();
    };
  }

  #writeLater(report: CompletionReport): void {
    const { spool, clock } = this.#options;
    if (spool === undefined) return;
    if (this.#stop.signal.aborted) {
      this.#write(report);
      return;
    }
    this.#unwritten.set(
      report,
      clock.after(SPOOL_AFTER_MS, () => this.#write(report)),
    );
  }

  /** Saves a proof to the on-disk spool in the background, so that a stalled disk does not delay reports. */
  #write(report: CompletionReport): void {
    this.#unwritten.get(report)?.();
    this.#unwritten.delete(report);
    this.#options.spool?.put(report).catch((error) => {
      const fields = { ...taskLogFields(report), err: error };
      this.#options.logger.error(fields, 'could not save the proof to disk; keeping it in memory until acknowledged');
    });
  }

  #forget(report: CompletionReport): void {
    this.#unwritten.get(report)?.();
    if (!this.#unwritten.delete(report)) this.#options.spool?.remove(report);
  }
}

function sendCompletion(connection: Connection, report: CompletionReport): Promise<void> {
  const { lease, proof, publicSignals, backend, timings } = report;
  const roundedMs = (ms: number): bigint => BigInt(Math.max(0, Math.round(ms)));
  return connection.reportCompletion({
    lease,
    proof,
    publicSignals: [...publicSignals],
    backend,
    timings: {
      queueMs: roundedMs(timings.queueMs),
      witnessMs: roundedMs(timings.witnessMs),
      proveMs: roundedMs(timings.proveMs),
      verifyMs: roundedMs(timings.verifyMs),
    },
  });
}

function sendFailure(connection: Connection, report: Report & { kind: 'failure' }): Promise<void> {
  const { lease, code, location } = report;
  return connection.reportFailure({ lease, code, location });
}
