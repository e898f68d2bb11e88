/**
 * Inputs of the `field` benchmark, which computes z_i = x_i * y_i in Fq or z_i = x_i + y_i in G1. Inputs and outputs are in
 * standard (non-Montgomery) form.
 */
import { sha256Hex, viewOf, writeInteger } from '../../../../src/common/index.ts';
import { type Affine, G1 } from '../../../../src/prover/bn254/index.ts';
import { SCALAR_BYTES } from '../../../../src/prover/formats/index.ts';
import { scalarBytes } from '../../../prover/scalars.ts';

/**
 * Each operand array holds `NUMBERS` field elements for `fq-mul`, or `POINTS` points for `g1-add`. Both counts are
 * multiples of every SIMD lane count. With 96 field elements each, the arrays x, y and z fit in the L1 cache.
 */
const NUMBERS = 96;
const POINTS = 1024;

export interface FieldInstance {
  readonly operation: 'fq-mul' | 'g1-add';
  readonly count: number;
  /**
   * The left operands: `count` field elements, or `count` points stored as pairs of affine coordinates. Each element or
   * coordinate is 32 bytes, little-endian and less than the base field modulus q.
   */
  readonly x: Uint8Array;
  readonly y: Uint8Array;
}

export function fieldInstance(operation: string | number | undefined): FieldInstance {
  if (operation === 'g1-add') return { operation, count: POINTS, x: multiplesFrom(2n), y: multiplesFrom(10_000n) };
  const [x, y] = [scalarBytes('field x', NUMBERS), scalarBytes('field y', NUMBERS)];
  return { operation: 'fq-mul', count: NUMBERS, x, y };
}

/**
 * Returns `POINTS` consecutive multiples of the generator G, starting at k * G. The caller chooses ranges that do not
 * overlap, so that no addition has equal or opposite operands.
 */
function multiplesFrom(k: bigint): Uint8Array {
  const out = new Uint8Array(POINTS * 2 * SCALAR_BYTES);
  const view = viewOf(out);
  let point: Affine<bigint> = G1.multiply(G1.generator, k);
  for (let i = 0; i < POINTS; i++) {
    writeInteger(view, i * 2 * SCALAR_BYTES, point?.x ?? 0n);
    writeInteger(view, (i * 2 + 1) * SCALAR_BYTES, point?.y ?? 0n);
    point = G1.add(point, G1.generator);
  }
  return out;
}

/** Returns the digest of the outputs, which must be encoded like the inputs. */
export const outputDigest = (z: Uint8Array): string => sha256Hex(z);
