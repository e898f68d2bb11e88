/**
 * Delivers proof and failure reports to the coordinator.
 *
 * The outbox resends a report, across connections and leaders and without a time limit, until the coordinator
 * acknowledges it or rejects it permanently (see `isPermanentRejection`). Reports wait only in memory: if the
 * worker exits first, their leases expire and the tasks are assigned again.
 */
import { setMaxListeners } from 'node:events';
import { type BackoffOptions, backoffMs, type Logger } from '../common/index.ts';
import { type Lease, RemoteError } from '../common/rpc/index.ts';
import { type Clock, sleep } from './clock.ts';
import type { Connection } from './connection.ts';
import { isPermanentRejection } from './connection.ts';
import type { CompletionReport, Report } from './report.ts';
import { leaseKey, taskLogFields } from './report.ts';

/**
 * Maximum reports in flight. The limit is high enough for the leader to verify proofs in batches, and low enough that
 * resending many waiting proofs does not flood a new leader.
 */
const SENDING_MAX = 32;

export type Settlement = 'acknowledged' | 'stale' | 'refused';

export interface OutboxOptions {
  /** Waits for a registered connection; rejects once `signal` is aborted. */
  readonly connected: (signal: AbortSignal) => Promise<Connection>;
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

  get hasProofs(): boolean {
    return [...this.#pending.values()].some(({ kind }) => kind === 'completion');
  }

  has(key: string): boolean {
    return this.#pending.has(key);
  }

  leases(): Lease[] {
    return [...this.#pending.values()].map(({ lease }) => lease);
  }

  /** Starts delivering a report. */
  add(report: Report): void {
    const key = leaseKey(report.lease);
    if (this.#pending.has(key)) return;
    this.#pending.set(key, report);
    void this.#deliver(key, report);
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

  /** Stops sending. */
  close(): void {
    this.#stop.abort();
    for (const resume of this.#sendQueue.splice(0)) resume();
  }

  async #deliver(key: string, report: Report): Promise<void> {
    const { clock, onSettled } = this.#options;
    const startMs = clock.nowMs();
    const settlement = await this.#send(report);
    if (settlement === undefined) return;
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
        logger.debug({ report: report.kind, ...taskLogFields(report) }, 'the coordinator acknowledged the task result');
        return 'acknowledged';
      } catch (thrown) {
        if (signal.aborted) return undefined;
        const code = thrown instanceof RemoteError ? thrown.code : 'internal';
        const fields = { report: report.kind, ...taskLogFields(report) };
        if (isPermanentRejection(thrown)) {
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
}

function sendCompletion(connection: Connection, report: CompletionReport): Promise<void> {
  const { lease, proof, publicSignals, backend } = report;
  return connection.reportCompletion({ lease, proof, publicSignals: [...publicSignals], backend });
}

function sendFailure(connection: Connection, report: Report & { kind: 'failure' }): Promise<void> {
  const { lease, code, location, cacheSpace } = report;
  return connection.reportFailure({ lease, code, cacheSpace, location: location && { callers: [], ...location } });
}
