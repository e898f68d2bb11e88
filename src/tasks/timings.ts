/** Divides the time of a completed task into stages. See "Timings" in docs/design/coordinator.md. */

/** The stages that a worker measures, in the order in which they happen. */
export const WORKER_STAGES = ['queue', 'download', 'load', 'witness', 'proof', 'verification'] as const;
export const STAGES = [...WORKER_STAGES, 'other'] as const;

/** Milliseconds by stage. The worker's `queue` begins when it receives the assignment. */
export type WorkerTimings = Readonly<Record<(typeof WORKER_STAGES)[number], number>>;
/** Whole milliseconds by stage, and their sum. */
export type Timings = Readonly<Record<(typeof STAGES)[number] | 'total', number>>;
/** The stored form of `Timings`: the milliseconds of each stage after `queue`, which takes the rest of a task's time. */
export type StagesMs = readonly number[];

/** A stage is stored as a PostgreSQL integer. Only a step of the leader's clock makes an attempt this long. */
const MS_MAX = 2 ** 30 - 1;
const wholeMs = (ms: number): number => Math.min(MS_MAX, Math.max(0, Math.round(ms)));

/** Returns the mean of each stage, in whole milliseconds. */
export function meanTimings(proofs: readonly WorkerTimings[]): WorkerTimings {
  const meanOf = (stage: keyof WorkerTimings) => proofs.reduce((sum, proof) => sum + proof[stage], 0) / proofs.length;
  return Object.fromEntries(WORKER_STAGES.map((stage) => [stage, wholeMs(meanOf(stage))])) as WorkerTimings;
}

/**
 * Combines a worker's figures, if it sent any, with the leader's: `heldMs` from the assignment to the report, and
 * `verifyingMs` from then until the proofs were verified. Figures that exceed `heldMs` together are scaled down to it.
 */
export function boundStages(reported: WorkerTimings | undefined, heldMs: number, verifyingMs: number): StagesMs {
  const limitMs = wholeMs(heldMs);
  const claimed = WORKER_STAGES.map((stage) => reported?.[stage] ?? 0);
  const scale = Math.min(1, limitMs / Math.max(1, sumOf(claimed)));
  const bounded = claimed.map((ms) => Math.floor(ms * scale));
  const [, download = 0, load = 0, witness = 0, proof = 0, verification = 0] = bounded;
  return [download, load, witness, proof, verification + wholeMs(verifyingMs), limitMs - sumOf(bounded)];
}

/**
 * Expands stored stages. `elapsedMs` is the time from submission to completion. Those two times come from different
 * clocks, so it can be less than the stages, which are then the total.
 */
export function timingsOf(stagesMs: StagesMs, elapsedMs: number): Timings {
  const [download = 0, load = 0, witness = 0, proof = 0, verification = 0, other = 0] = stagesMs;
  const attemptMs = sumOf(stagesMs);
  const total = Math.max(elapsedMs, attemptMs);
  return { queue: total - attemptMs, download, load, witness, proof, verification, other, total };
}

const sumOf = (values: readonly number[]): number => values.reduce((sum, value) => sum + value, 0);
