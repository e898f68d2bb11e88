/** Opens the GPU directly in the contender process, so that the microbenchmarks exclude inter-process communication. */

import { invariant } from '../../../../src/common/index.ts';
import { type Gpu, openDawn, type Tuning, tune } from '../../../../src/prover/backends/webgpu/index.ts';

export interface BenchDevice extends Tuning {
  readonly gpu: Gpu;
  /** Device name, as shown in the report. */
  readonly name: string;
}

/** Target duration of a sample, in seconds. */
const SAMPLE_S = 0.2;

export async function openDevice(): Promise<BenchDevice> {
  const gpu = await openDawn();
  const { description, device } = gpu.report;
  return { gpu, name: `webgpu: ${description || device}`, ...(await tune(gpu)) };
}

/**
 * Returns the number of operations that take about `SAMPLE_S` at the rate `perSecond`, rounded to a power of two and
 * clamped to the range from `min` to `max`.
 */
export function countFor(perSecond: number, min: number, max: number): number {
  invariant(perSecond > 0, 'the GPU throughput must be positive');
  const wanted = 2 ** Math.round(Math.log2(perSecond * SAMPLE_S));
  return Math.min(max, Math.max(min, wanted));
}
