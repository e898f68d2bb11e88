/** Point sizes and batch kernels for the BN254 groups G1 and G2. */

import { G1, type G1Point, G2, type G2Point } from '../bn254/index.ts';
import type { KernelExports, Kernels } from '../kernels/index.ts';

export type GroupName = 'g1' | 'g2';

export interface Group {
  readonly name: GroupName;
  /** Number of Fq components per coordinate. */
  readonly parts: 1 | 2;
  /** Size in bytes of a point in a zkey: x and y in snarkjs's Montgomery form, or all zeros for infinity. */
  readonly fileBytes: number;
}

export const GROUPS: Readonly<Record<GroupName, Group>> = {
  g1: { name: 'g1', parts: 1, fileBytes: 64 },
  g2: { name: 'g2', parts: 2, fileBytes: 128 },
};

/** Returns the size in bytes of a point in kernel memory. `cellBytes` is the size of one stored Fq element. */
export const pointBytes = (group: Group, cellBytes: number): number => 2 * group.parts * cellBytes;

/** An affine point. Each coordinate consists of one (G1) or two (G2) reduced Fq elements, not in Montgomery form. */
export interface PlainPoint {
  readonly x: readonly bigint[];
  readonly y: readonly bigint[];
}

export const g1Of = (point: PlainPoint | null): G1Point =>
  point && { x: point.x[0] as bigint, y: point.y[0] as bigint };

export const g2Of = (point: PlainPoint | null): G2Point =>
  point && {
    x: { c0: point.x[0] as bigint, c1: point.x[1] as bigint },
    y: { c0: point.y[0] as bigint, c1: point.y[1] as bigint },
  };

/** Adds two points of the same group with BigInt arithmetic. Null represents the point at infinity. */
export function addPoints(a: PlainPoint | null, b: PlainPoint | null): PlainPoint | null {
  if (a === null || b === null) return a ?? b;
  if (a.x.length === 1) {
    const sum = G1.add(g1Of(a), g1Of(b));
    return sum && { x: [sum.x], y: [sum.y] };
  }
  const sum = G2.add(g2Of(a), g2Of(b));
  return sum && { x: [sum.x.c0, sum.x.c1], y: [sum.y.c0, sum.y.c1] };
}

export interface BatchFunctions {
  readonly accumulate: KernelExports['g1_accumulate'];
  readonly double: KernelExports['g1_double'];
  readonly copy: KernelExports['g1_copy'];
}

export function batchFunctions({ exports }: Kernels, group: Group): BatchFunctions {
  return group.name === 'g1'
    ? { accumulate: exports.g1_accumulate, double: exports.g1_double, copy: exports.g1_copy }
    : { accumulate: exports.g2_accumulate, double: exports.g2_double, copy: exports.g2_copy };
}

/** Converts a byte address to a reference (address / 16), the form in which the kernels take lists of points. */
export const referenceTo = (address: number): number => address >>> 4;
/** The sign bit of a point reference. If this bit is set, the kernel uses the negation of the point. */
export const NEGATIVE = 0x8000_0000;

export const align = (bytes: number): number => Math.ceil(bytes / 64) * 64;
