/** Computes the Groth16 quotient on the GPU: the scalars for a key's H points, for a batch of witnesses. */
import { ZkraftError } from '../../../../common/core/index.ts';
import { SCALAR_BYTES, type ZkeyFile } from '../../../formats/index.ts';
import { pointSource } from '../../wasm/groth16/core.ts';
import { type Gpu, type Kernel, type ScratchBuffers, type ScratchSizes, type Step, wipesOf } from '../device/index.ts';
import type { Limbs } from '../wgsl/index.ts';
import { type QuotientKind, rowsShader, scalarsShader, vectorsOf } from '../wgsl/qap.ts';
import { type SparseRows, sparseRows } from './sparse-rows.ts';
import { Transforms } from './transforms.ts';

/** `rows` is an untransformed copy of `vectors`, which only a key with `FoldedPoints` needs. */
export type QuotientScratch = 'witnesses' | 'vectors' | 'rows' | 'scalars';

type Kernels = Readonly<Record<'rows' | 'scalars', Kernel>>;

const kindOf = ({ isFolded }: ZkeyFile): QuotientKind => (isFolded ? 'folded' : 'odd');

export class GpuQuotient {
  /** Number of H scalars per proof: `FoldedPoints.rows` if the key has folded points, otherwise the NTT domain size. */
  readonly points: number;
  readonly #key: ZkeyFile;
  readonly #transforms: Transforms;
  readonly #kernels: Kernels;
  readonly #matrices: readonly GPUBuffer[];
  readonly #lines: Uint32Array;

  /**
   * Validates and uploads a key's coefficients. Rejects with `zkey_invalid`, or with `backend_unavailable` if the
   * coefficients, one witness or one proof's NTT vectors exceed the GPU's buffer binding limit.
   */
  static async create(gpu: Gpu, limbs: Limbs, key: ZkeyFile): Promise<GpuQuotient> {
    const rows = await sparseRows(key, limbs);
    const points = pointSource(key, 'h').to;
    if (rows.rowsEnd > points) {
      const reason = `cover ${points} rows, but the coefficients refer to row ${rows.rowsEnd - 1}`;
      throw new ZkraftError('zkey_invalid', `invalid .zkey file: the folded points ${reason}`, {
        field: 'folded points',
      });
    }
    const needed = Math.max(...Object.values(sizesOf(key, 1)), rows.terms.byteLength, rows.values.byteLength);
    const { bindingBytesMax } = gpu.report.limits;
    if (needed > bindingBytesMax) {
      const text = `the circuit needs a ${needed}-byte buffer binding, but this GPU allows at most ${bindingBytesMax} bytes`;
      throw new ZkraftError('backend_unavailable', text, { field: 'backend', remedy: 'use the wasm backend' });
    }
    const kernels = {
      rows: await gpu.kernel(rowsShader(limbs, kindOf(key))),
      scalars: await gpu.kernel(scalarsShader(limbs, kindOf(key))),
    };
    const transforms = await Transforms.create(gpu, limbs, key.header.domainSize, key.isFolded ? 'derivative' : 'odd');
    return new GpuQuotient(gpu, key, rows, transforms, kernels);
  }

  private constructor(gpu: Gpu, key: ZkeyFile, rows: SparseRows, transforms: Transforms, kernels: Kernels) {
    this.points = pointSource(key, 'h').to;
    this.#key = key;
    this.#transforms = transforms;
    this.#kernels = kernels;
    this.#lines = rows.lines;
    this.#matrices = [rows.values, rows.terms, rows.lines].map((content) => gpu.buffer(content));
  }

  /** Returns the sizes of the buffers that `proofs` proofs need. */
  scratchSizes(proofs: number): ScratchSizes<QuotientScratch> {
    return sizesOf(this.#key, proofs);
  }

  /**
   * Returns the steps that read `proofs` concatenated witnesses from `scratch.witnesses`, and write `points` H scalars per
   * proof to `scratch.scalars`. Both are canonical 32-byte values, which the caller must wipe.
   */
  steps(scratch: ScratchBuffers<QuotientScratch>, proofs: number): Step[] {
    const { domainBits } = this.#transforms;
    const { vectors, rows } = this.scratchSizes(proofs);
    const working = this.#key.isFolded ? [scratch.vectors, scratch.rows] : [scratch.vectors];
    return [
      {
        kernel: this.#kernels.rows,
        buffers: [scratch.witnesses, ...this.#matrices, ...working],
        threads: proofs * 2 ** domainBits,
        numbers: [proofs, this.#key.header.wires, domainBits],
        productsAt: (thread) => {
          const line = 4 * Math.floor(thread / proofs);
          return (this.#lines[line + 3] as number) - (this.#lines[line + 1] as number) + 1;
        },
      },
      ...this.#transforms.dispatches(scratch.vectors, proofs * vectorsOf(kindOf(this.#key))),
      {
        kernel: this.#kernels.scalars,
        buffers: [scratch.scalars, ...working],
        threads: proofs * this.points,
        numbers: [this.points, domainBits],
        productsAt: () => 2,
      },
      ...wipesOf(scratch, { vectors, rows }),
    ];
  }

  destroy(): void {
    this.#transforms.destroy();
    for (const buffer of this.#matrices) buffer.destroy();
  }
}

function sizesOf(key: ZkeyFile, proofs: number): ScratchSizes<QuotientScratch> {
  const bytes = proofs * SCALAR_BYTES;
  const vectors = bytes * vectorsOf(kindOf(key)) * key.header.domainSize;
  const scalars = bytes * pointSource(key, 'h').to;
  return { witnesses: bytes * key.header.wires, vectors, rows: key.isFolded ? vectors : 0, scalars };
}

/** Returns an upper bound on the GPU memory that a `GpuQuotient` keeps: its terms and their values, its rows and tables. */
export const quotientBytes = ({ header, ranges }: ZkeyFile): number =>
  ranges.coefficients.length + 64 * header.domainSize;
