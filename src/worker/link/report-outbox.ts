/**
 * Delivers proof and failure reports to the coordinator.
 *
 * The outbox resends a report, across connections and leaders and without a time limit, until the coordinator
 * acknowledges it or rejects it permanently (see `isPermanentRejection`). Reports wait only in memory: if the
 * worker exits first, their leases expire and the tasks are assigned again.
 *
 * Proofs of one assignment that end in quick succession share a message. Each is still acknowledged or rejected by itself.
 */
import { setMaxListeners } from 'node:events';
import { type BackoffOptions, backoffMs, ELEMENT_BYTES, type Logger } from '../../common/index.ts';
import {
  CHUNK_SIZE_MAX,
  type Lease,
  REPORT_BYTES_MAX,
  RemoteError,
  SMALL_REPORT_BYTES_MAX,
} from '../../common/rpc/index.ts';
import { meanTimings } from '../../tasks/index.ts';
import { type Clock, sleep } from '../clock.ts';
import type { Connection, ReportTimes } from './connection.ts';
import { isPermanentRejection, PROOFS_IN_FLIGHT } from './connection.ts';
import type { CompletionReport, Report } from './report.ts';
import { leaseKey, taskLogFields } from './report.ts';

/**
 * Maximum messages in flight, or one for each `PROOFS_PER_MESSAGE` that the connection allows, if that is more. The limit
 * lets the leader verify proofs in batches, but resending many waiting proofs does not flood a new leader.
 */
const SENDING_MAX = 32;
const PROOFS_PER_MESSAGE = 16;
/**
 * Maximum time for which a proof waits for the next proofs of its assignment. A chunk of two seconds thus needs one report,
 * which precedes the start report of a longer chunk.
 */
const GATHER_MS_MAX = 2_500;
/** Upper bound on the encoded size of a proof's report, without its worker ID, backend name and public signals. */
const COMPLETION_BYTES = 350;
/** Upper bound on the encoded size of a message's number and times. */
const MESSAGE_BYTES = 72;

/** One failure, or proofs of one assignment, that are sent together. */
interface Message {
  readonly reports: Report[];
  /** Its `timings` are the mean of the proofs that were gathered together, also if they need several messages. */
  readonly times?: ReportTimes | undefined;
  readonly addedMs: number;
  readonly retries: number;
}

export type Settlement = 'acknowledged' | 'stale' | 'refused';

export interface OutboxOptions {
  /** Waits for a registered connection or for `signal`. */
  readonly connected: (signal: AbortSignal) => Promise<Connection>;
  /** Returns the work done so far on the unfinished tasks of the assignment with this epoch, as a number of tasks. */
  readonly tasksAhead: (epoch: bigint) => number;
  readonly backoff: BackoffOptions;
  readonly clock: Clock;
  readonly random: () => number;
  readonly logger: Logger;
  /**
   * Receives each acknowledged or permanently rejected report. `elapsedMs` is the time since the first report of its
   * message was added.
   */
  readonly onSettled: (report: Report, settlement: Settlement, elapsedMs: number) => void;
}

export class Outbox {
  readonly #options: OutboxOptions;
  readonly #pending = new Map<string, Report>();
  readonly #stop = new AbortController();
  /** The messages that await further proofs, by lease epoch. */
  readonly #gathering = new Map<bigint, { readonly message: Message; readonly cancelTimer: () => void }>();
  readonly #queue = new Set<Message>();
  readonly #sending = { messages: 0, reports: 0 };
  /** The connection of the last message. */
  #connection: Connection | undefined;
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

  /** Lists the newest reports first. A heartbeat may omit the last ones, which the leader has most likely settled. */
  leases(): Lease[] {
    return [...this.#pending.values()].map(({ lease }) => lease).reverse();
  }

  /** Starts delivering a report. A proof waits until `flush` is called for its assignment, or for `GATHER_MS_MAX`. */
  add(report: Report): void {
    const { clock } = this.#options;
    const { lease } = report;
    const key = leaseKey(lease);
    if (this.#pending.has(key)) return;
    this.#pending.set(key, report);
    const message = { reports: [report], addedMs: clock.nowMs(), retries: 0 };
    if (report.kind === 'failure') {
      this.#enqueue(message);
      return;
    }
    const gathering = this.#gathering.get(lease.epoch);
    if (gathering !== undefined) {
      gathering.message.reports.push(report);
      return;
    }
    const cancelTimer = clock.after(GATHER_MS_MAX, () => this.flush(lease));
    this.#gathering.set(lease.epoch, { message, cancelTimer });
  }

  /** Sends the waiting proofs of the assignment to which a lease belongs. */
  flush({ epoch }: Lease): void {
    const gathering = this.#gathering.get(epoch);
    if (gathering === undefined) return;
    this.#gathering.delete(epoch);
    gathering.cancelTimer();
    const { reports } = gathering.message;
    const timings = meanTimings(proofsOf(reports).map((proof) => proof.timings));
    const waitedMs = proofsOf(reports).reduce((sum, proof) => sum + proof.othersWaitedMs, 0);
    const times = { timings, tasksAhead: this.#options.tasksAhead(epoch), othersWaitedMs: Math.round(waitedMs) };
    this.#enqueue({ times, ...gathering.message });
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
    for (const { cancelTimer } of this.#gathering.values()) cancelTimer();
  }

  #enqueue(message: Message): void {
    this.#queue.add(message);
    this.#sendQueued();
  }

  #sendQueued(): void {
    const sending = this.#sending;
    const proofsMax = this.#connection?.isClosed === false ? this.#connection.proofsInFlightMax : PROOFS_IN_FLIGHT.min;
    const messagesMax = Math.max(SENDING_MAX, proofsMax / PROOFS_PER_MESSAGE);
    for (const message of this.#queue) {
      if (sending.messages >= messagesMax || this.#stop.signal.aborted) return;
      // A single report, perhaps another owner's, can overtake the messages of several proofs.
      const isSingleReport = message.reports.length === 1;
      if (sending.reports >= proofsMax && !isSingleReport) continue;
      this.#queue.delete(message);
      void this.#send(message);
    }
  }

  async #send(message: Message): Promise<void> {
    const { reports } = message;
    const sending = this.#sending;
    sending.messages += 1;
    sending.reports += reports.length;
    let errors: ReadonlyMap<number, unknown>;
    try {
      const connection = await this.#options.connected(this.#stop.signal);
      this.#connection = connection;
      // The size limit is known only now, because a message can outlast a leader.
      const parts = split(message, connection.takesChunks ? REPORT_BYTES_MAX : SMALL_REPORT_BYTES_MAX);
      if (parts.length > 1) {
        for (const part of parts) this.#queue.add(part);
        return;
      }
      errors = await sendMessage(connection, message);
    } catch (thrown) {
      errors = new Map(reports.map((_, position) => [position, thrown]));
    } finally {
      sending.messages -= 1;
      sending.reports -= reports.length;
      this.#sendQueued();
    }
    if (!this.#stop.signal.aborted) await this.#settleOrRetry(message, errors);
  }

  async #settleOrRetry(
    { reports, times, addedMs, retries }: Message,
    errors: ReadonlyMap<number, unknown>,
  ): Promise<void> {
    const { backoff, clock, random, logger, onSettled } = this.#options;
    const unsettled: Report[] = [];
    for (const [position, report] of reports.entries()) {
      const error = errors.get(position);
      const code = error instanceof RemoteError ? error.code : 'internal';
      const fields = { report: report.kind, ...taskLogFields(report) };
      let settlement: Settlement = 'acknowledged';
      if (!errors.has(position)) logger.debug(fields, 'the coordinator acknowledged the task result');
      else if (isPermanentRejection(error)) {
        logger.warn({ code, ...fields }, 'the coordinator permanently rejected the task result; discarding the result');
        settlement = code === 'stale_lease' ? 'stale' : 'refused';
      } else {
        const warning = 'the coordinator did not acknowledge the task result; sending the result again';
        // One warning stands for all the reports of a message.
        if (unsettled.length === 0) logger.warn({ code, tries: retries + 1, ...fields }, warning);
        unsettled.push(report);
        continue;
      }
      this.#pending.delete(leaseKey(report.lease));
      onSettled(report, settlement, clock.nowMs() - addedMs);
    }
    if (this.#pending.size === 0) {
      for (const resolve of this.#drainWaiters) resolve();
      this.#drainWaiters = [];
    }
    if (unsettled.length === 0) return;
    await sleep(clock, backoffMs(retries, backoff, random()), this.#stop.signal);
    this.#enqueue({ reports: unsettled, times, addedMs, retries: retries + 1 });
  }
}

/** Divides proofs into messages of at most `bytesMax`. A single proof has no size limit. */
function split(message: Message, bytesMax: number): Message[] {
  const { reports, times } = message;
  if (reports.length === 1 || times === undefined) return [message];
  const sizes = proofsOf(reports).map(
    ({ lease, backend, publicSignals }) =>
      COMPLETION_BYTES + lease.workerId.length + backend.length + (ELEMENT_BYTES + 2) * publicSignals.length,
  );
  const size = Math.max(1, Math.min(CHUNK_SIZE_MAX, Math.floor((bytesMax - MESSAGE_BYTES) / Math.max(...sizes))));
  const parts: Message[] = [];
  for (let at = 0; at < reports.length; at += size) {
    const tasksAhead = (times.tasksAhead ?? 0) + Math.max(0, reports.length - at - size);
    const partTimes = { timings: times.timings, tasksAhead, othersWaitedMs: at === 0 ? times.othersWaitedMs : 0 };
    parts.push({ ...message, times: partTimes, reports: reports.slice(at, at + size) });
  }
  return parts;
}

const proofsOf = (reports: readonly Report[]): CompletionReport[] =>
  reports.filter((report) => report.kind === 'completion');

/** Resolves with the errors of individual proofs by position, and rejects with an error of the whole message. */
async function sendMessage(connection: Connection, { reports, times }: Message): Promise<ReadonlyMap<number, unknown>> {
  const [first] = reports as [Report];
  if (first.kind === 'completion') return await connection.reportCompletion(proofsOf(reports), times);
  const location = first.location && { callers: [], ...first.location };
  await connection.reportFailure({ ...first, location });
  return new Map();
}
