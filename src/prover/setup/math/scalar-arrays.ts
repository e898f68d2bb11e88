/** Fr arithmetic for ceremonies, on canonical 32-byte little-endian scalars. */
import { type Kernels, WORDS_BYTES } from '../../kernels/index.ts';
import { aligned } from '../../polynomials/kernel-memory.ts';
import {
  arrayBytes,
  forwardColumns,
  forwardRow,
  inverseNtt,
  layOutDomain,
  reversedBits,
  writeDomain,
} from '../../polynomials/ntt.ts';

/** Number of scratch packs, enough for an inversion and for the NTT's tables. */
const WORK_PACKS = 18;

/**
 * Writes the inverse of the scalar at address `at` to address `target`. `workAt` is the address of
 * `transformWorkBytes(kernels, 2)` bytes, which the caller must wipe if the scalar is secret.
 */
export function invertScalar(kernels: Kernels, target: number, at: number, workAt: number): void {
  const { exports: kernel, packBytes } = kernels;
  kernel.fr_read(workAt, at, 0, kernels.element('fr_plain'));
  kernel.fr_inverse(workAt + packBytes, workAt, workAt + 2 * packBytes);
  kernel.fr_write(target, 0, workAt + packBytes);
}

/** Returns the size in bytes of the scratch space that `transformScalars` needs for `size` scalars. */
export function transformWorkBytes(kernels: Kernels, size: number): number {
  const { domain, bytes } = layOutDomain(kernels, size, 0);
  return aligned((WORK_PACKS + 1) * kernels.packBytes) + bytes + arrayBytes(domain);
}

/**
 * Transforms n scalars x in place, where n is a power of two. Input and output are in natural order. With w the root
 * of unity of order n and g^2 = w, output j is:
 * - `inverse`: the sum of x_k * w^(-j k), which is not divided by n.
 * - `coset`: the sum of x_k * (g w^j)^k.
 */
export function transformScalars(
  kernels: Kernels,
  scalars: Uint8Array,
  transform: 'inverse' | 'coset',
  workAt: number,
): void {
  const { exports: kernel, memory, packBytes } = kernels;
  const size = scalars.length / WORDS_BYTES;
  const tablesAt = workAt + aligned((WORK_PACKS + 1) * packBytes);
  const { domain, bytes } = layOutDomain(kernels, size, tablesAt);
  const { rows, rowSize, rowPacks } = domain;
  const at = tablesAt + bytes;
  const bits = Math.log2(size);
  const words = new Uint32Array(scalars.buffer, scalars.byteOffset, 8 * size);
  const staging = new Uint32Array(memory.buffer, workAt, 8 * kernels.lanes);
  const indexOf = (pack: number, lane: number, isReversed: boolean): number => {
    const index = Math.floor(pack / rowPacks) * rowSize + (pack % rowPacks) + (lane % domain.lanes) * rowPacks;
    return isReversed ? reversedBits(index, bits) : index;
  };
  writeDomain(kernels, domain, workAt);
  for (let pack = 0; pack < rows * rowPacks; pack++) {
    for (let lane = 0; lane < kernels.lanes; lane++) {
      const from = 8 * indexOf(pack, lane, transform === 'coset');
      for (let i = 0; i < 8; i++) staging[8 * lane + i] = words[from + i] as number;
    }
    kernel.fr_read(at + pack * packBytes, workAt, WORDS_BYTES, kernels.element('fr_plain'));
  }
  if (transform === 'inverse') {
    inverseNtt(kernels, domain, at, workAt, { reduced: true });
  } else {
    for (let row = 0; row < rows; row++) forwardRow(kernels, domain, at, row, workAt);
    forwardColumns(kernels, domain, at, rowPacks);
  }
  for (let pack = 0; pack < rows * rowPacks; pack++) {
    kernel.fr_write(workAt, WORDS_BYTES, at + pack * packBytes);
    for (let lane = 0; lane < domain.lanes; lane++) {
      const to = 8 * indexOf(pack, lane, transform === 'inverse');
      for (let i = 0; i < 8; i++) words[to + i] = staging[8 * lane + i] as number;
    }
  }
}
