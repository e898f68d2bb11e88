/**
 * A proving key in GPU memory, which computes the unblinded Groth16 MSMs for witnesses. There are three results:
 * - A and B2: the MSMs of the witness with the key's A and B2 points, respectively.
 * - C: the MSM of the witness with the C points, plus the MSM of the quotient's scalars with the H points.
 *
 * The blinding factors r and s never reach the GPU. CPU threads apply these factors and verify the resulting proofs.
 */
import { invariant } from '../../../../common/core/index.ts';
import { SCALAR_BYTES, type ZkeyFile } from '../../../formats/index.ts';
import { pointSource } from '../../wasm/groth16/core.ts';
import {
  type Gpu,
  largestOf,
  type Scratch,
  type ScratchBuffers,
  type ScratchSizes,
  type Step,
  submitBounded,
  totalOf,
  wipesOf,
} from '../device/index.ts';
import { chainsOf, GpuMsm, type MsmScratch, type PlannedMsm, planMsm } from '../msm/gpu-msm.ts';
import { affineBytes, pointBytes, tableBytes } from '../msm/plan.ts';
import { GpuQuotient, type QuotientScratch, quotientBytes } from '../quotient/gpu-quotient.ts';
import type { Form } from '../wgsl/index.ts';
import { MSM_RESULT_BYTES } from './msm-result.ts';

type ScratchName = QuotientScratch | MsmScratch | 'chains' | 'sums';
type ByMsm<T> = readonly [a: T, b2: T, c: T];

export interface PlannedKey {
  readonly key: ZkeyFile;
  readonly msms: ByMsm<PlannedMsm>;
  /** The size of the MSMs' tables, and of all that the key keeps in GPU memory. */
  readonly tableBytes: number;
  readonly bytes: number;
  /** False if the tables hold only the key's own points. */
  readonly canShrink: boolean;
}

/** Plans tables of at most `tableBytesMax`, unless the key's points alone are larger. Uses no GPU memory. */
export function planKey(gpu: Gpu, key: ZkeyFile, tableBytesMax: number): PlannedKey {
  const bytesOf = (...names: ('a' | 'b2' | 'c' | 'h')[]): number =>
    totalOf(names.map((name) => pointSource(key, name)).map(({ to, group }) => to * affineBytes(group)));
  const plan = (...names: ('a' | 'b2' | 'c' | 'h')[]): PlannedMsm =>
    planMsm(gpu, {
      group: names.includes('b2') ? 'g2' : 'g1',
      arrays: names.map((name) => pointSource(key, name)),
      workBytesMax: tableBytesMax / 4,
      tableBytesMax: (tableBytesMax * bytesOf(...names)) / bytesOf('a', 'b2', 'c', 'h'),
    });
  const msms = [plan('a'), plan('b2'), plan('c', 'h')] as const;
  const plans = msms.flatMap(({ tables }) => tables.map(({ plan }) => plan));
  // Each point also has an index of 4 bytes.
  const bytes = totalOf(plans.map((plan) => tableBytes(plan) + 4 * plan.points));
  return {
    key,
    msms,
    tableBytes: bytes,
    bytes: bytes + quotientBytes(key),
    canShrink: plans.some(({ stored }) => stored > 1),
  };
}

/** Concatenated witnesses at the start of a buffer, with one canonical 32-byte value per wire. */
export interface Witnesses {
  readonly buffer: GPUBuffer;
  /** The lengths of the runs of witnesses that belong to one batch. Each is proved by its difference from the previous. */
  readonly chains: readonly number[];
}

/** More proofs than this at a time gain nothing. */
const PROOFS_MAX = 1_024;

export class ResidentKey {
  /** Number of proofs in a round, which the GPU computes at once. It is a power of two. Lower it to save memory. */
  proofsMax = PROOFS_MAX;
  readonly #gpu: Gpu;
  readonly #wires: number;
  readonly #firstOfC: number;
  readonly #quotient: GpuQuotient;
  readonly #msms: ByMsm<GpuMsm>;

  /**
   * Uploads a key whose points are already validated. Rejects with `zkey_invalid` or `backend_unavailable`, and then holds
   * no GPU memory.
   */
  static create(gpu: Gpu, form: Form, { key, msms: [a, b2, c] }: PlannedKey): Promise<ResidentKey> {
    return gpu.operation(async () => {
      const quotient = await GpuQuotient.create(gpu, form.limbs, key);
      const msm = (planned: PlannedMsm): Promise<GpuMsm> => GpuMsm.create(gpu, form, planned);
      return new ResidentKey(gpu, key, quotient, [await msm(a), await msm(b2), await msm(c)]);
    });
  }

  private constructor(gpu: Gpu, { header, isFolded }: ZkeyFile, quotient: GpuQuotient, msms: ByMsm<GpuMsm>) {
    this.#gpu = gpu;
    this.#wires = header.wires;
    this.#firstOfC = isFolded ? 0 : header.publics + 1;
    this.#quotient = quotient;
    this.#msms = msms;
  }

  /**
   * Submits the work for the MSMs of some witnesses and for wiping its traces, without waiting for the GPU. The returned
   * function waits for the results, which msm-result.ts reads.
   */
  async submit(scratch: Scratch, witnesses: Witnesses, signal?: AbortSignal): Promise<() => Promise<Uint8Array>> {
    const gpu = this.#gpu;
    const chains = chainsOf(witnesses.chains);
    const sumsBytes = chains.length * MSM_RESULT_BYTES;
    invariant(
      chains.length * this.#wires * SCALAR_BYTES <= witnesses.buffer.size,
      'the buffer must hold every witness',
    );
    // Powers of two, so that the buffers seldom grow.
    const capacity = 2 ** Math.ceil(Math.log2(chains.length));
    const { bindingBytesMax } = gpu.report.limits;
    const fits = (sizes: number[]): boolean =>
      totalOf(sizes) <= scratch.bytesMax && Math.max(...sizes) <= bindingBytesMax;
    let proofs = Math.min(capacity, this.proofsMax);
    while (proofs > 1 && !fits(Object.values(this.#scratchSizes(proofs)))) proofs /= 2;
    const submitAll = async (): Promise<() => Promise<Uint8Array>> => {
      const buffers = scratch.take({
        ...this.#scratchSizes(proofs),
        chains: 4 * capacity,
        sums: capacity * MSM_RESULT_BYTES,
      });
      gpu.write(buffers.chains, chains);
      const steps: Step[] = [];
      for (let first = 0; first < chains.length; first += proofs)
        steps.push(...this.#roundSteps(buffers, witnesses.buffer, first, Math.min(proofs, chains.length - first)));
      await submitBounded(gpu, steps, signal);
      const sums = gpu.read(buffers.sums, sumsBytes);
      // If the operation fails, nobody waits for this.
      sums.catch(() => undefined);
      gpu.wipe([buffers.sums, buffers.chains]);
      return () => sums;
    };
    return await gpu.operation(submitAll, () => scratch.clear());
  }

  destroy(): void {
    for (const part of [this.#quotient, ...this.#msms]) part.destroy();
  }

  #scratchSizes(proofs: number): ScratchSizes<QuotientScratch | MsmScratch> {
    return { ...this.#quotient.scratchSizes(proofs), ...largestOf(this.#msms.map((msm) => msm.scratchSizes(proofs))) };
  }

  #roundSteps(buffers: ScratchBuffers<ScratchName>, source: GPUBuffer, first: number, proofs: number): Step[] {
    const { witnesses, scalars } = this.#quotient.scratchSizes(proofs);
    const round = { first, proofs, chains: buffers.chains, sums: buffers.sums, sumsBytes: MSM_RESULT_BYTES };
    const wires = { buffer: buffers.witnesses, first: 0, stride: this.#wires };
    const ofH = { buffer: buffers.scalars, first: 0, stride: this.#quotient.points };
    const [a, b2, c] = this.#msms;
    return [
      { target: buffers.witnesses, bytes: witnesses, source: { buffer: source, at: (first * witnesses) / proofs } },
      ...this.#quotient.steps(buffers, proofs),
      ...a.steps(buffers, [wires], round, 0),
      ...b2.steps(buffers, [wires], round, pointBytes('g1')),
      ...c.steps(buffers, [{ ...wires, first: this.#firstOfC }, ofH], round, pointBytes('g2') + pointBytes('g1')),
      ...wipesOf(buffers, { witnesses, scalars }),
    ];
  }
}
