/**
 * The calls of ceremonies and folding. A byte array in a call is in shared memory unless it is small. Points are in zkey
 * encoding, and scalars are canonical 32-byte little-endian integers.
 */

import { hash } from 'node:crypto';
import { readInteger, viewOf, writeInteger } from '../../../common/core/index.ts';
import { Fr, G1, type G1Point, type G2Point, isInG2 } from '../../bn254/index.ts';
import { G1_BYTES, type RowBlock, readRange, SCALAR_BYTES, visitTerms } from '../../formats/index.ts';
import type { Kernels } from '../../kernels/index.ts';
import { GROUPS, isSourceInSubgroup, type PointSource } from '../../msm/index.ts';
import { multiplyOnTwist, multiplyPointBytes } from '../../pairing/multiply-point.ts';
import { isProductOne, productWorkBytes } from '../../pairing/product.ts';
import {
  addSparseProduct,
  butterflies,
  copyPoint,
  type PointTerms,
  readTerms,
  type SparseProduct,
  scalePoints,
  toHashEncoding,
  transformScalars,
  weightedSum,
} from '../math/index.ts';
import { coefficientEntries } from '../qap.ts';
import { Sampler } from './challenge.ts';

export type WithScratch = {
  /** Address of the call's scratch space. */
  readonly workAt: number;
};
type OnPoints = WithScratch & { readonly source: PointSource };

/** Returns the size in bytes of the scratch space of the calls `same-ratio` and `check-contribution`. */
export const ratioWorkBytes = (kernels: Kernels): number =>
  Math.max(productWorkBytes(kernels, 2), multiplyPointBytes(kernels));

export type Ratios = { readonly g1: readonly [G1Point, G1Point]; readonly g2: readonly [G2Point, G2Point] };

/** Returns whether the two G1 points differ by the same factor as the two G2 points. No point may be at infinity. */
function haveSameRatio(kernels: Kernels, { g1: [a, ax], g2: [b, bx] }: Ratios, workAt: number): boolean {
  if (!a || !ax || !b || !bx) return false;
  return isProductOne(
    kernels,
    [
      [a, bx],
      [G1.neg(ax), b],
    ],
    workAt,
  );
}

/** Encodes `count` scalars. `next` is called for each index in turn. */
function scalarsOf(count: number, next: (index: number) => bigint): Uint8Array {
  const scalars = new Uint8Array(count * SCALAR_BYTES);
  const view = viewOf(scalars);
  for (let i = 0; i < count; i++) writeInteger(view, i * SCALAR_BYTES, next(i));
  return scalars;
}

export const ceremonyCalls = (kernels: Kernels) => ({
  coefficients: ({ block }: { readonly block: RowBlock }) => coefficientEntries(block),

  'sparse-product': (call: WithScratch & SparseProduct) => addSparseProduct(kernels, call, call.workAt),

  /** Validates the G1 points of `source`, and returns every second one. */
  'odd-points'({ source, workAt }: OnPoints): Uint8Array {
    const points = readTerms(kernels, { source }, workAt);
    const odd = new Uint8Array(points.length / 2);
    for (let i = 0; i < odd.length / G1_BYTES; i++) copyPoint(odd, i, points, 2 * i + 1, G1_BYTES);
    return odd;
  },

  /** Returns the terms in the encoding that the circuit hash covers. */
  'hash-encoding'({ source, minus, workAt }: WithScratch & PointTerms): Uint8Array {
    const { fileBytes } = GROUPS[source.group];
    const range = { offset: source.offset + source.from * fileBytes, length: (source.to - source.from) * fileBytes };
    const points = minus ? readTerms(kernels, { source, minus }, workAt) : readRange(source.file, range);
    return toHashEncoding(kernels, points, source.group, workAt);
  },

  /** Multiplies all points by the scalar at the address `scalarAt`, which may be secret. */
  scale: ({ source, scalarAt, workAt }: OnPoints & { readonly scalarAt: number }) =>
    scalePoints(kernels, source, new Uint8Array(kernels.memory.buffer, scalarAt, SCALAR_BYTES), workAt),

  /** Multiplies point k by `factor` * `ratio`^k, or without a ratio by `factor` * k. */
  'scale-each'({ source, factor, ratio, workAt }: OnPoints & { readonly factor: bigint; readonly ratio?: bigint }) {
    let power = Fr.mul(factor, Fr.pow(ratio ?? 1n, BigInt(source.from - 1)));
    const scalars = scalarsOf(source.to - source.from, (i) => {
      if (ratio === undefined) return Fr.mul(factor, BigInt(source.from + i));
      power = Fr.mul(power, ratio);
      return power;
    });
    return scalePoints(kernels, source, scalars, workAt);
  },

  /**
   * Runs a part of one stage of an NTT with Pease's constant geometry: in every stage, butterfly i reads the points i
   * and i + n / 2, and writes the points 2i and 2i + 1 of `out`. Its twiddle factor is root^floor(i / span).
   */
  butterflies({
    source,
    out,
    root,
    span,
    workAt,
  }: OnPoints & { readonly out: Uint8Array; readonly root: bigint; readonly span: number }): void {
    let twiddle = Fr.pow(root, BigInt(Math.floor(source.from / span)));
    const twiddles = scalarsOf(source.to - source.from, (i) => {
      if (i > 0 && (source.from + i) % span === 0) twiddle = Fr.mul(twiddle, root);
      return twiddle;
    });
    butterflies(kernels, source, out.length / G1_BYTES / 2, twiddles, out.subarray(2 * source.from * G1_BYTES), workAt);
  },

  /** Returns the weighted sum of the terms. `weights` has one scalar for each term. */
  'weighted-sum': (call: WithScratch & PointTerms & { readonly weights: Uint8Array }) =>
    weightedSum(kernels, call, call.weights, call.workAt),

  'check-subgroup': ({ source, workAt }: OnPoints) => isSourceInSubgroup(kernels, source, workAt),

  transform: ({
    scalars,
    transform,
    workAt,
  }: WithScratch & { readonly scalars: Uint8Array; readonly transform: 'inverse' | 'coset' }) =>
    transformScalars(kernels, scalars, transform, workAt),

  /** Multiplies a block of the matrix C by one scalar per wire, and writes the results to its rows of `out`. */
  'row-sums'({
    block,
    wires,
    out,
  }: {
    readonly block: RowBlock;
    readonly wires: Uint8Array;
    readonly out: Uint8Array;
  }): void {
    const view = viewOf(wires);
    const sums = new Array<bigint>(block.constraints).fill(0n);
    visitTerms(block, (matrix, row, wire, coefficient) => {
      if (matrix === 2) (sums[row - block.firstRow] as bigint) += coefficient * readInteger(view, wire * SCALAR_BYTES);
    });
    out.set(
      scalarsOf(sums.length, (i) => Fr.create(sums[i] as bigint)),
      block.firstRow * SCALAR_BYTES,
    );
  },

  /** Replaces each of the n scalars a_k with n * a_k - k * b_k, for the check of folded points in fold.ts. */
  'subtract-ramp'({ a, b }: { readonly a: Uint8Array; readonly b: Uint8Array }): void {
    const first = viewOf(a);
    const second = viewOf(b);
    const n = BigInt(a.length / SCALAR_BYTES);
    for (let k = 0n, at = 0; k < n; k++, at += SCALAR_BYTES) {
      writeInteger(first, at, Fr.create(n * readInteger(first, at) - k * readInteger(second, at)));
    }
  },

  'same-ratio': (call: WithScratch & Ratios) => haveSameRatio(kernels, call, call.workAt),

  /** Checks the points of a contribution (see `ContributionRecord`), and returns the problem if there is one. */
  'check-contribution'(
    call: WithScratch &
      Readonly<Record<'before' | 'delta' | 's' | 'sd', G1Point | undefined>> & {
        readonly rd: G2Point | undefined;
        readonly challenge: Uint8Array;
      },
  ): string | undefined {
    const { before = null, delta, s, sd, rd, workAt } = call;
    const multiply = (point: G2Point, scalar: bigint) => multiplyOnTwist(kernels, point, scalar, workAt);
    if (!delta || !s || !sd || ![delta, s, sd].every((point) => G1.isOnCurve(point)))
      return 'has a point that is not in G1';
    if (!rd || !isInG2(rd, multiply)) return 'has a point that is not in G2';
    const g2 = [new Sampler(call.challenge).g2(multiply), rd] as const;
    const hasFactor = (from: G1Point, to: G1Point) => haveSameRatio(kernels, { g1: [from, to], g2 }, workAt);
    if (!hasFactor(s, sd)) return 'does not prove that its contributor knew the secret';
    if (!hasFactor(before, delta)) return 'did not multiply the previous delta by its secret';
    return undefined;
  },

  /** Applies SHA-256 `count` times. */
  'iterate-hash'({ value, count }: { readonly value: Uint8Array; readonly count: number }): Uint8Array {
    let digest = value;
    for (let i = 0; i < count; i++) digest = hash('sha256', digest, 'buffer');
    return digest;
  },
});
