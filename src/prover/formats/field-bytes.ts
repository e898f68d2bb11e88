/**
 * Encodes and decodes field elements and points in iden3's binary files. Each element is 32 bytes, little-endian.
 *
 * Let q be the base field modulus and r the scalar field modulus.
 * - A coordinate x is stored in Montgomery form, as x * 2^256 mod q.
 * - A zkey coefficient v is stored as v * 2^512 mod r, because snarkjs applies the Montgomery factor twice.
 * - Values in .r1cs and .wtns files are plain integers.
 *
 * A point is stored as x followed by y. A G2 coordinate has two components, stored as c0 followed by c1. The point at
 * infinity is stored as all zeros, which is unambiguous because (0, 0) is in neither G1 nor G2.
 */

import { Q, R, readInteger, viewOf, writeInteger } from '../../common/core/index.ts';
import type { G1Point, G2Point } from '../bn254/bn254.ts';
import { Fq, Fr } from '../bn254/prime-field.ts';

export const SCALAR_BYTES = 32;
export const G1_BYTES = 64;
export const G2_BYTES = 128;
/** Size in bytes of a zkey coefficient entry: the matrix, row and wire indices (u32 each), then the value. */
export const COEFFICIENT_BYTES = 12 + SCALAR_BYTES;

const MONTGOMERY = 1n << 256n;
const Q_FACTOR = MONTGOMERY % Q;
const Q_FACTOR_INVERSE = Fq.inverse(Q_FACTOR);
const R_FACTOR_SQUARED = (MONTGOMERY * MONTGOMERY) % R;

/** Splits a non-negative integer below 2^256 into eight 32-bit words, least significant first. */
export const toWords = (value: bigint): Uint32Array =>
  Uint32Array.from({ length: 8 }, (_, i) => Number((value >> BigInt(32 * i)) & 0xffff_ffffn));

export const Q_WORDS = toWords(Q);
export const R_WORDS = toWords(R);

/** Returns whether the 256-bit little-endian integer at byte offset `at` is less than `bound` (see `toWords`). */
export function isBelow(view: DataView, at: number, bound: Uint32Array): boolean {
  for (let i = 7; i >= 0; i--) {
    const word = view.getUint32(at + 4 * i, true);
    if (word !== bound[i]) return word < (bound[i] as number);
  }
  return false;
}

/** Converts a coefficient to its zkey representation, value * 2^512 mod r. */
export function coefficientToStored(value: bigint): bigint {
  return Fr.mul(value, R_FACTOR_SQUARED);
}

/** Decodes a Montgomery-form coordinate. Returns undefined if the stored value is not below the field modulus q. */
function readCoordinate(view: DataView, at: number): bigint | undefined {
  const stored = readInteger(view, at);
  return stored < Q ? Fq.mul(stored, Q_FACTOR_INVERSE) : undefined;
}

function writeCoordinate(view: DataView, at: number, value: bigint): void {
  writeInteger(view, at, Fq.mul(value, Q_FACTOR));
}

/**
 * Decodes the G1 point at byte offset `at`, without checking that it is on the curve. Returns null for the point at
 * infinity, or undefined if a stored coordinate is not below the field modulus.
 */
export function readG1Montgomery(view: DataView, at: number): G1Point | undefined {
  const x = readCoordinate(view, at);
  const y = readCoordinate(view, at + 32);
  if (x === undefined || y === undefined) return undefined;
  return x === 0n && y === 0n ? null : { x, y };
}

/**
 * Decodes the G2 point at byte offset `at`, without checking that it is on the curve. Returns null for the point at
 * infinity, or undefined if a stored coordinate is not below the field modulus.
 */
export function readG2Montgomery(view: DataView, at: number): G2Point | undefined {
  const x0 = readCoordinate(view, at);
  const x1 = readCoordinate(view, at + 32);
  const y0 = readCoordinate(view, at + 64);
  const y1 = readCoordinate(view, at + 96);
  if (x0 === undefined || x1 === undefined || y0 === undefined || y1 === undefined) return undefined;
  if (x0 === 0n && x1 === 0n && y0 === 0n && y1 === 0n) return null;
  return { x: { c0: x0, c1: x1 }, y: { c0: y0, c1: y1 } };
}

export function g1ToMontgomery(points: readonly G1Point[]): Uint8Array {
  const bytes = new Uint8Array(points.length * G1_BYTES);
  const view = viewOf(bytes);
  points.forEach((p, i) => {
    if (p === null) return;
    writeCoordinate(view, i * G1_BYTES, p.x);
    writeCoordinate(view, i * G1_BYTES + 32, p.y);
  });
  return bytes;
}

export function g2ToMontgomery(points: readonly G2Point[]): Uint8Array {
  const bytes = new Uint8Array(points.length * G2_BYTES);
  const view = viewOf(bytes);
  points.forEach((p, i) => {
    if (p === null) return;
    [p.x.c0, p.x.c1, p.y.c0, p.y.c1].forEach((c, k) => {
      writeCoordinate(view, i * G2_BYTES + 32 * k, c);
    });
  });
  return bytes;
}
