/** Samples a worker's health to measure its rate, and logs each change of its state, each new note and a periodic summary. */
import { describeShares, type Logger, TUNING_NOTES, type TuningNote, type WorkerHealth } from '../../common/index.ts';

export const SAMPLE_MS = 500;
const SUMMARY_MS = 60_000;
/** Time in which a worker finds the leader after an election, or past a coordinator that is restarting. */
const RECONNECT_MS = 3_000;
/**
 * Period over which `proofsPerMinute` is averaged. In a short period, each slow proof would make the rate jump. In this
 * one, a slot finishes ten proofs even if each takes 30 s.
 */
const RATE_WINDOW_MS = 300_000;
/** Time without work after which the window starts again, so that the rate describes the current job. */
const RATE_RESET_MS = 15_000;

/** Receives each sample. `isNews` is true if the state or its reason has changed. `newNotes` have just appeared. */
export type HealthListener = (health: WorkerHealth, isNews: boolean, newNotes: readonly TuningNote[]) => void;

interface Sample {
  readonly atMs: number;
  readonly completed: number;
  readonly isBusy: boolean;
}

export class Monitor {
  readonly #logger: Logger;
  readonly #listener: HealthListener | undefined;
  /** The samples of the window, starting with the last one before any work. */
  readonly #samples: Sample[] = [];
  #announced: Pick<WorkerHealth, 'state' | 'reason'> | undefined;
  #notes: readonly TuningNote[] = [];
  #workedMs = 0;
  #disconnectedSinceMs: number | undefined;
  #summaryMs: number | undefined;

  constructor(logger: Logger, listener?: HealthListener) {
    this.#logger = logger;
    this.#listener = listener;
  }

  /** The rate since the first work in the window, so that the idle time before a job does not lower it. */
  get proofsPerMinute(): number {
    const first = this.#samples[0];
    const last = this.#samples.at(-1);
    if (first === undefined || last === undefined || first.atMs === last.atMs) return 0;
    return Number((((last.completed - first.completed) * 60_000) / (last.atMs - first.atMs)).toPrecision(3));
  }

  sample(health: WorkerHealth, nowMs: number): void {
    this.#measure({ atMs: nowMs, completed: health.proofs_completed, isBusy: health.running > 0 });
    this.#disconnectedSinceMs = health.state === 'disconnected' ? (this.#disconnectedSinceMs ?? nowMs) : undefined;
    const isNews = this.#isNews(health, nowMs);
    if (isNews) {
      const { state, reason, remedy, command } = health;
      this.#announced = health;
      const fields = { state, ...(reason && { reason }), ...(remedy && { remedy }), ...(command && { command }) };
      const word = state === 'active' && reason !== null ? 'idle' : state;
      // A drain is an administrator's choice, and not a fault.
      const needsOperator = !['active', 'drained'].includes(state) && remedy !== null;
      this.#logger[needsOperator ? 'warn' : 'info'](fields, `the worker is ${word}`);
    }
    const { notes, threads, cpus, cpu_percent } = health;
    const newNotes = notes.filter((note) => !this.#notes.includes(note));
    this.#notes = notes;
    for (const note of newNotes) {
      const { label, remedy } = TUNING_NOTES[note];
      this.#logger.info({ note, threads, cpus, cpu_percent, remedy }, `tuning note: ${label}`);
    }
    this.#listener?.(health, isNews, newNotes);
    this.#summaryMs ??= nowMs;
    if (nowMs - this.#summaryMs < SUMMARY_MS) return;
    this.#summaryMs = nowMs;
    this.summarize(health);
  }

  summarize(health: WorkerHealth): void {
    const { state, reason, threads, busy_threads, memory_used_bytes, uptime_seconds, busy_seconds } = health;
    const { proofs_completed, proofs_on_gpu, proofs_failed, proofs_per_minute } = health;
    const shares = describeShares(health);
    const proofs = { proofs_completed, ...(shares && { proofs_on_gpu, shares }), proofs_failed, proofs_per_minute };
    this.#logger.info(
      {
        state,
        ...(reason && { reason }),
        threads,
        busy_threads,
        ...proofs,
        memory_used_bytes,
        uptime_seconds,
        busy_seconds,
        ...(health.notes.length > 0 && { notes: health.notes }),
      },
      'worker summary',
    );
  }

  #measure(sample: Sample): void {
    const samples = this.#samples;
    const hasWorked = sample.isBusy || sample.completed !== samples.at(-1)?.completed;
    if (hasWorked) this.#workedMs = sample.atMs;
    if (sample.atMs - this.#workedMs >= RATE_RESET_MS) samples.length = 0;
    samples.push(sample);
    for (;;) {
      const [first, next] = samples;
      if (first === undefined || next === undefined) return;
      const wasIdle = !next.isBusy && next.completed === first.completed;
      const isInWindow = sample.atMs - first.atMs <= RATE_WINDOW_MS;
      if (!wasIdle && isInWindow) return;
      samples.shift();
    }
  }

  #isNews({ state, reason, remedy }: WorkerHealth, nowMs: number): boolean {
    // `StartSteps` announces the start.
    if (state === 'starting') return false;
    // A worker is briefly disconnected whenever the leader changes. Announce that state only when it lasts and
    // has a remedy, which shows that an attempt to reach the leader has failed.
    const isBrief = nowMs - (this.#disconnectedSinceMs ?? nowMs) < RECONNECT_MS;
    if (state === 'disconnected' && (isBrief || remedy === null)) return false;
    if (state !== this.#announced?.state) return true;
    // A lightly used worker alternates between working, with no reason, and being idle for the same reason each time.
    // Announce only a different reason, so that each task does not add two lines to the log.
    return reason !== null && reason !== this.#announced.reason;
  }
}
