/**
 * Detects that the leader or the database limits the rate of proofs, so that more workers would add nothing. Every proof
 * passes through each of four stages, and the slowest stage is the one whose queue does not empty.
 */
import type { LeaderStage } from '../store/index.ts';
import type { Replica } from './replica.ts';

export interface SaturationMonitorOptions {
  readonly replica: Pick<Replica, 'state' | 'proposing'>;
  readonly validator: { readonly waiting: number };
  /** Returns the total time for which the main thread has not been idle. */
  readonly busyMs: () => number;
  /** Monotonic clock, in milliseconds. */
  readonly now: () => number;
}

/**
 * The load from which a stage is behind: the proofs that await a verifier thread, the commands that await their commit,
 * the tasks that await their write, and the busy fraction of the main thread. A leader that keeps up with 10,000 proofs
 * a second has shorter queues. A busy main thread delays all other stages, so it comes first.
 */
const BEHIND: Readonly<Record<LeaderStage, number>> = { thread: 0.9, verification: 512, log: 512, database: 4_096 };
/** With fewer tasks in progress, the main thread is busy with something else, such as downloads. */
const BUSY_TASKS_MIN = 32;
const STAGES = Object.keys(BEHIND) as LeaderStage[];
export const SAMPLE_INTERVAL_MS = 500;
/** The samples that are kept, and those in which some stage must be behind for saturation to begin and to continue. */
const SAMPLES = { kept: 20, begin: 15, continue: 8 };

export class SaturationMonitor {
  /** The stage that limits the rate, if any. */
  stage: LeaderStage | undefined;
  readonly #options: SaturationMonitorOptions;
  readonly #samples: (LeaderStage | undefined)[] = [];
  #last: { readonly atMs: number; readonly busyMs: number };

  constructor(options: SaturationMonitorOptions) {
    this.#options = options;
    this.#last = { atMs: options.now(), busyMs: options.busyMs() };
  }

  /** Whether a stage was behind in the last two seconds. */
  get isBehind(): boolean {
    return this.#samples.slice(-2_000 / SAMPLE_INTERVAL_MS).some((stage) => stage !== undefined);
  }

  /** Updates `stage`. The leader calls this method every `SAMPLE_INTERVAL_MS`. */
  sample(): void {
    const { replica, validator, busyMs, now } = this.#options;
    const before = this.#last;
    this.#last = { atMs: now(), busyMs: busyMs() };
    const busy = (this.#last.busyMs - before.busyMs) / (this.#last.atMs - before.atMs);
    const load = {
      thread: replica.state.tasks.size >= BUSY_TASKS_MIN ? busy : 0,
      verification: validator.waiting,
      log: replica.proposing,
      database: replica.state.outbox.size,
    };
    const firstBehind = STAGES.find((stage) => load[stage] >= BEHIND[stage]);
    this.#samples.push(firstBehind);
    if (this.#samples.length > SAMPLES.kept) this.#samples.shift();
    const behind = this.#samples.filter((stage) => stage !== undefined);
    const countOf = (stage: LeaderStage): number => behind.filter((other) => other === stage).length;
    const wasSaturated = this.stage !== undefined;
    const isSaturated = behind.length >= (wasSaturated ? SAMPLES.continue : SAMPLES.begin);
    this.stage = isSaturated ? STAGES.toSorted((a, b) => countOf(b) - countOf(a))[0] : undefined;
  }
}
