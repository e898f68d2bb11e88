/** Decides which tuning notes apply to a worker. docs/design/worker.md#tuning-notes gives the reasons for the rules. */
import { availableParallelism } from 'node:os';
import { TUNING_NOTE_CODES, type TuningNote, type WorkerFigures } from '../../common/index.ts';
import { allowedThreads } from '../../prover/internal.ts';
import type { CpuUse } from './cpu-use.ts';

/** Working time over which CPU time and memory are averaged. */
const WINDOW_MS = 15_000;
/** Time for which a measurement is shown. A note therefore stays through a short pause or improvement. */
const HOLD_MS = 60_000;
/** A worker is short of CPU below this part of the CPU time that it needs. Beside an equal load, it gets 50%. */
const CPU_PERCENT_MIN = 60;
/** A worker that needs fewer CPUs than this on average mostly waits for something else, such as a GPU or a download. */
const NEEDED_CPUS_MIN = 0.5;
const MEMORY_FRACTION_MAX = 0.8;

const SYSTEM = { allowedThreads, availableParallelism };

export interface TuningOptions {
  readonly threads: number;
  readonly offeredBytes: number;
  readonly hasUnusedNative: boolean;
  readonly readCpuUse: (() => CpuUse | undefined) | undefined;
}

export interface TuningSample {
  readonly atMs: number;
  /** Total time in which the worker has had a running task. */
  readonly busyMs: number;
  /** Memory of the running proofs and their keys. */
  readonly provingBytes: number;
}

const emptyWindow = () => ({ ms: 0, cpuMs: 0, neededCpuMs: 0, memorySamples: 0, bytes: 0 });

export class Tuning {
  readonly #options: TuningOptions;
  readonly #system: typeof SYSTEM;
  #cpus: number;
  #last: (TuningSample & { readonly cpu: CpuUse | undefined }) | undefined;
  #window = emptyWindow();
  /** The results of the windows that ended within `HOLD_MS`. */
  #results: { readonly atMs: number; readonly cpuPercent: number | undefined; readonly provingBytes: number }[] = [];

  constructor(options: TuningOptions, system = SYSTEM) {
    this.#options = options;
    this.#system = system;
    this.#cpus = system.allowedThreads();
  }

  get figures(): Pick<WorkerFigures, 'cpus' | 'cpu_percent' | 'notes'> {
    const { threads, offeredBytes, hasUnusedNative } = this.#options;
    const percents = this.#results.flatMap(({ cpuPercent }) => cpuPercent ?? []);
    const applies: Record<TuningNote, boolean> = {
      excess_threads: threads > this.#cpus,
      short_of_cpu: percents.some((percent) => percent < CPU_PERCENT_MIN),
      memory_near_offer: this.#results.some(({ provingBytes }) => provingBytes > MEMORY_FRACTION_MAX * offeredBytes),
      unused_native: hasUnusedNative,
    };
    return {
      cpus: this.#cpus,
      ...(percents.length > 0 && { cpu_percent: Math.min(...percents) }),
      notes: TUNING_NOTE_CODES.filter((code) => applies[code]),
    };
  }

  sample(sample: TuningSample): void {
    const last = this.#last ?? { ...sample, cpu: undefined };
    const ms = sample.atMs - last.atMs;
    const busyMs = sample.busyMs - last.busyMs;
    const cpu = busyMs > 0 ? this.#options.readCpuUse?.() : undefined;
    this.#last = { ...sample, cpu };
    this.#results = this.#results.filter(({ atMs }) => sample.atMs - atMs < HOLD_MS);
    const window = this.#window;
    window.ms += busyMs;
    if (busyMs > 0 && sample.provingBytes > 0) {
      window.memorySamples += 1;
      window.bytes += sample.provingBytes;
    }
    const hasWorkedThroughout = busyMs > 0.9 * ms;
    if (hasWorkedThroughout && cpu && last.cpu) {
      // Further threads would only wait for each other.
      const cpusMax = Math.min(this.#options.threads, this.#system.availableParallelism());
      // The lower of two consecutive counts keeps a short burst from counting as demand for the whole interval.
      window.neededCpuMs += ms * Math.min(cpusMax, cpu.runnableThreads, last.cpu.runnableThreads);
      // The total falls when a descendant loses its parent.
      window.cpuMs += Math.max(0, cpu.cpuMs - last.cpu.cpuMs);
    }
    if (window.ms >= WINDOW_MS) this.#endWindow(sample.atMs);
  }

  #endWindow(atMs: number): void {
    const { ms, cpuMs, neededCpuMs, memorySamples, bytes } = this.#window;
    const isCpuBound = neededCpuMs >= NEEDED_CPUS_MIN * ms;
    const cpuPercent = isCpuBound ? Math.min(100, Math.round((100 * cpuMs) / neededCpuMs)) : undefined;
    this.#results.push({ atMs, cpuPercent, provingBytes: bytes / Math.max(1, memorySamples) });
    this.#window = emptyWindow();
    // The affinity and the quota can change while the worker runs.
    this.#cpus = this.#system.allowedThreads();
  }
}
