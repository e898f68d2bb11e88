/** Measures steps of `zkraft bench worker`. A step is one circuit and one setup, in a new process. */
import { checkProofs } from '../circuits/measure.ts';
import { type BenchContext, partOf } from '../harness/benchmark.ts';
import { Child } from '../harness/child.ts';
import { median, significant } from '../harness/statistics.ts';
import type { Interval } from './backlog.ts';
import type { ProverMethods, ProverRequest } from './prover-process.ts';
import { nameOf, type Setup, type Step } from './report.ts';

/** Duration of the warm-up, and of the single tasks, as a part of `--seconds`. */
const SHORT_PHASE = 0.4;
/** Number of turns of each setup in a comparison. It is even, so that no setup goes first more often. */
const ROUNDS = 4;
/** Interval of the progress messages while a key loads, which can take minutes on a GPU. */
const PROGRESS_MS = 30_000;

interface Side {
  readonly setup: Setup;
  readonly child: Child<ProverMethods>;
  readonly intervals: Interval[];
}

export interface StepRequest extends ProverRequest {
  readonly durationMs: number;
  /** Receives the warnings of the provers. */
  readonly onWarning: (message: string) => void;
}

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);
const measuredMs = ({ intervals }: Side): number => sum(intervals.map(({ durationMs }) => durationMs));

/**
 * Returns a step for each setup. Several setups stay loaded together and take turns, so that a change in background
 * load affects them alike. Rejects if a prover or its GPU fails, or if snarkjs rejects a proof.
 */
export async function measureSteps(
  setups: readonly Setup[],
  { durationMs, onWarning, ...request }: StepRequest,
  context: BenchContext,
): Promise<Step[]> {
  const { signal, onProgress, workDir } = context;
  const script = new URL('./prover-process.js', import.meta.url);
  const onNotification = (message: unknown): void => onWarning(String(message));
  const sides: Side[] = [];
  try {
    for (const setup of setups) {
      const { backend, threads, kernel, forceGpu = false } = setup;
      const child = new Child<ProverMethods>({ name: "the prover's process", script, signal, onNotification });
      sides.push({ setup, child, intervals: [] });
      const stage = `${nameOf(setup)}, loading the key${backend === 'webgpu' ? ' and compiling shaders' : ''}`;
      let ticks = 0;
      onProgress(0, stage);
      const timer = setInterval(() => onProgress(0, `${stage} (${(++ticks * PROGRESS_MS) / 1_000} s)`), PROGRESS_MS);
      const flags = {
        ...request.flags,
        ...(kernel && { 'zkp-kernel': kernel }),
        'zkp-backend': backend,
        'worker-concurrency': threads,
        'data-dir': workDir,
      };
      await child.call('start', { ...request, flags, forceGpu }).finally(() => clearInterval(timer));
    }
    const rounds = sides.length > 1 ? ROUNDS : 1;
    // Long proofs make the intervals longer than requested, so they need fewer rounds.
    for (let round = 0; sides.some((side) => measuredMs(side) < rounds * durationMs); round++) {
      for (const { setup, child, intervals } of round % 2 === 0 ? sides : sides.toReversed()) {
        partOf(context, 1, 3).onProgress(
          round / rounds,
          `${nameOf(setup)}, backlog${rounds > 1 ? ` ${round + 1}` : ''}`,
        );
        intervals.push(await child.call('backlog', { warmUpMs: SHORT_PHASE * durationMs, durationMs }));
      }
    }
    const steps: Step[] = [];
    for (const side of sides) {
      const { setup, child, intervals } = side;
      const name = nameOf(setup);
      const { slots } = await child.call('state');
      const loadedMs = intervals.flatMap(({ timesMs }) => timesMs);
      if (slots > 1) onProgress(0.8, `${name}, single tasks`);
      const aloneMs = slots > 1 ? await child.call('alone', SHORT_PHASE * durationMs) : loadedMs;
      const { peakRssMb, results } = await child.call('state');
      await checkProofs(
        request.paths,
        results.map((result) => ({ name: `backend ${result.backend}`, ...result })),
      );
      const proofs = sum(intervals.flatMap((interval) => Object.values(interval.proofs)));
      const gpuProofs = sum(intervals.map((interval) => interval.proofs.webgpu ?? 0));
      const figures = {
        proofs_per_s: significant((1_000 * proofs) / measuredMs(side)),
        ...(setup.backend === 'webgpu' && { gpu_share_percent: significant((100 * gpuProofs) / proofs, 3), slots }),
        loaded_ms: significant(median(loadedMs)),
        alone_ms: significant(median(aloneMs)),
        peak_rss_mb: Math.round(peakRssMb),
      };
      steps.push({ ...setup, figures });
    }
    return steps;
  } finally {
    for (const { child } of sides) await child.close();
  }
}
