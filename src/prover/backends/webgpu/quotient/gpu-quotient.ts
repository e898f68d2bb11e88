/** Computes the Groth16 quotient on the GPU: the scalars for a key's H points, for a batch of witnesses. */
import { ZkraftError } from '../../../../common/core/index.ts';
import { checkCoefficients, foldedPointsOf, type Zkey } from '../../../formats/index.ts';
import { type Gpu, type Kernel, productsPerSubmission, runBounded, type Work } from '../device/index.ts';
import type { LimbBits } from '../wgsl/index.ts';
import { type QuotientKind, rowsShader, scalarsShader, vectorsOf } from '../wgsl/qap.ts';

import { type SparseRows, sparseRows } from './sparse-rows.ts';
import { Transforms } from './transforms.ts';

const ELEMENT_BYTES = 32;
/** Required alignment in bytes of a buffer binding's offset. */
const OFFSET_BYTES = 256;
const VECTORS_BYTES_MAX = 256 * 2 ** 20;

export interface GpuQuotientOptions {
  /** Field multiplications per second from `tune`, used to size GPU submissions. The default is conservative. */
  readonly productsPerSecond?: number;
  /**
   * GPU memory budget in bytes for the NTT vectors (default 256 MiB). A key with `FoldedPoints` uses twice this amount.
   * A batch that exceeds the budget is split into chunks of at least one proof.
   */
  readonly vectorsBytesMax?: number;
}

export interface ComputeOptions {
  /** Abort signal, checked between submissions of work to the GPU. */
  readonly signal?: AbortSignal;
}

export class GpuQuotient {
  /** Number of H scalars per proof: `FoldedPoints.rows` if the key has folded points, otherwise the NTT domain size. */
  readonly points: number;
  readonly kind: QuotientKind;
  readonly #gpu: Gpu;
  readonly #wires: number;
  readonly #transforms: Transforms;
  readonly #kernels: { readonly rows: Kernel; readonly scalars: Kernel };
  readonly #key: readonly GPUBuffer[];
  readonly #lines: Uint32Array;
  readonly #productsMax: number;
  readonly #chunkProofsMax: number;

  /**
   * Validates and uploads a key's coefficients. Rejects with `zkey_invalid`, or with `backend_unavailable` if the
   * coefficients, one witness or one proof's NTT vectors exceed the GPU's buffer binding limit. For a domain of 2^20
   * points, the vectors need 64 MiB if the key has `FoldedPoints`, and 96 MiB otherwise.
   */
  static async create(
    gpu: Gpu,
    limbBits: LimbBits,
    zkey: Zkey,
    { productsPerSecond, vectorsBytesMax = VECTORS_BYTES_MAX }: GpuQuotientOptions = {},
  ): Promise<GpuQuotient> {
    const { header, sections } = zkey;
    const entries = sections.coefficients.subarray(4);
    checkCoefficients(entries, 0, header);
    const rows = sparseRows(entries, header.domainSize, limbBits);
    const folded = foldedPointsOf(zkey);
    if (folded !== undefined && rows.rowsEnd > folded.rows) {
      const reason = `cover ${folded.rows} rows, but the coefficients refer to row ${rows.rowsEnd - 1}`;
      throw new ZkraftError('zkey_invalid', `invalid .zkey file: the folded points ${reason}`, {
        field: 'folded points',
      });
    }
    const kind = folded === undefined ? 'odd' : 'folded';
    const domainBytes = ELEMENT_BYTES * header.domainSize;
    const proofBytes = Math.max(vectorsOf(kind) * domainBytes, ELEMENT_BYTES * header.wires + OFFSET_BYTES);
    const needed = Math.max(proofBytes, rows.terms.byteLength, rows.values.byteLength);
    const { bindingBytesMax } = gpu.report.limits;
    if (needed > bindingBytesMax) {
      const text = `the circuit needs a ${needed}-byte buffer binding, but this GPU allows at most ${bindingBytesMax} bytes`;
      throw new ZkraftError('backend_unavailable', text, { field: 'backend', remedy: 'use the wasm backend' });
    }
    const productsMax = productsPerSubmission(productsPerSecond);
    const rowsKernel = await gpu.kernel(rowsShader(limbBits, kind));
    const scalarsKernel = await gpu.kernel(scalarsShader(limbBits, kind));
    const move = kind === 'odd' ? 'odd' : 'derivative';
    const transforms = await Transforms.create(gpu, limbBits, header.domainSize, move, productsMax);
    return new GpuQuotient(gpu, {
      kind,
      points: folded?.rows ?? header.domainSize,
      wires: header.wires,
      rows,
      transforms,
      kernels: { rows: rowsKernel, scalars: scalarsKernel },
      productsMax,
      portionProofs: Math.max(1, Math.floor(Math.min(vectorsBytesMax, bindingBytesMax) / proofBytes)),
    });
  }

  private constructor(
    gpu: Gpu,
    state: {
      readonly kind: QuotientKind;
      readonly points: number;
      readonly wires: number;
      readonly rows: SparseRows;
      readonly transforms: Transforms;
      readonly kernels: { readonly rows: Kernel; readonly scalars: Kernel };
      readonly productsMax: number;
      readonly portionProofs: number;
    },
  ) {
    this.#gpu = gpu;
    this.kind = state.kind;
    this.points = state.points;
    this.#wires = state.wires;
    this.#transforms = state.transforms;
    this.#kernels = state.kernels;
    this.#productsMax = state.productsMax;
    this.#chunkProofsMax = state.portionProofs;
    this.#lines = state.rows.lines;
    this.#key = [state.rows.values, state.rows.terms, state.rows.lines].map((content) => gpu.buffer(bytesOf(content)));
  }

  /**
   * Reads `proofs` concatenated witnesses from `witnesses`, and returns a buffer with `this.points` H scalars per
   * proof. Inputs and outputs are canonical 32-byte values. The caller must wipe and destroy the returned buffer,
   * because its contents are derived from the private witnesses.
   */
  async compute(witnesses: GPUBuffer, proofs: number, { signal }: ComputeOptions = {}): Promise<GPUBuffer> {
    if (!(proofs > 0) || witnesses.size < proofs * this.#wires * ELEMENT_BYTES) {
      throw new RangeError(`a ${witnesses.size}-byte buffer cannot hold ${proofs} witnesses of ${this.#wires} wires`);
    }
    const chunkSize = Math.min(proofs, this.#chunkProofsMax);
    const vectorBytes = chunkSize * vectorsOf(this.kind) * ELEMENT_BYTES * 2 ** this.#transforms.domainBits;
    const scalars = this.#gpu.buffer(proofs * this.points * ELEMENT_BYTES);
    const vectors = this.#gpu.buffer(vectorBytes);
    const secret = this.kind === 'folded' ? [vectors, this.#gpu.buffer(vectorBytes)] : [vectors];
    let done = false;
    try {
      for (let first = 0; first < proofs; first += chunkSize) {
        const chunk = { witnesses, scalars, vectors: secret, first, count: Math.min(chunkSize, proofs - first) };
        await runBounded(this.#gpu, this.#works(chunk), this.#productsMax, signal);
      }
      done = true;
      return scalars;
    } finally {
      const toRelease = done ? secret : [...secret, scalars];
      this.#gpu.wipe(toRelease);
      for (const buffer of toRelease) buffer.destroy();
    }
  }

  destroy(): void {
    this.#transforms.destroy();
    for (const buffer of this.#key) buffer.destroy();
  }

  #works({ witnesses, scalars, vectors, first, count }: Chunk): Work[] {
    const { domainBits } = this.#transforms;
    const [moved] = vectors as [GPUBuffer];
    const witness = boundFrom(witnesses, first * this.#wires, count * this.#wires);
    const scalar = boundFrom(scalars, first * this.points, count * this.points);
    return [
      {
        kernel: this.#kernels.rows,
        buffers: [witness.binding, ...this.#key, ...vectors],
        threads: count * 2 ** domainBits,
        numbers: [count, witness.at, this.#wires, domainBits],
        productsAt: (thread) => {
          const line = 4 * Math.floor(thread / count);
          return (this.#lines[line + 3] as number) - (this.#lines[line + 1] as number) + 1;
        },
      },
      ...this.#transforms.dispatches(moved, count * vectorsOf(this.kind)),
      {
        kernel: this.#kernels.scalars,
        buffers: [scalar.binding, ...vectors],
        threads: count * this.points,
        numbers: [scalar.at, this.points, domainBits],
        productsAt: () => 2,
      },
    ];
  }
}

interface Chunk {
  readonly witnesses: GPUBuffer;
  readonly scalars: GPUBuffer;
  /** The buffer of vectors to transform and, if the key has `FoldedPoints`, a buffer for an untransformed copy. */
  readonly vectors: readonly GPUBuffer[];
  readonly first: number;
  readonly count: number;
}

/**
 * Returns a binding that covers `count` field elements of `buffer`, starting at element `first`. The binding may start
 * earlier for alignment, so `at` gives the index of element `first` within the binding.
 */
function boundFrom(buffer: GPUBuffer, first: number, count: number): { binding: GPUBufferBinding; at: number } {
  const at = first % (OFFSET_BYTES / ELEMENT_BYTES);
  const offset = (first - at) * ELEMENT_BYTES;
  return { binding: { buffer, offset, size: (at + count) * ELEMENT_BYTES }, at };
}

const bytesOf = ({ buffer, byteOffset, byteLength }: Uint8Array | Uint32Array): Uint8Array =>
  new Uint8Array(buffer, byteOffset, byteLength);
