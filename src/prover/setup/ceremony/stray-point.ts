/**
 * The extra H point in the circuit hash of a domain that fills its ptau file.
 *
 * Above 2^14 rows, snarkjs hashes n differences tau^(n + k) - tau^k instead of n - 1. If the file has only 2n - 1
 * powers, the last minuend is the 64 bytes that follow them in the file. Those bytes are neither a point nor even field
 * elements, and the 256-bit arithmetic overflows on them. Every such ceremony has the result in its circuit hash, so this
 * module reproduces the overflows. The value is only hashed, and no key contains it.
 */
import { Q, readInteger, viewOf } from '../../../common/core/index.ts';
import { Fq } from '../../bn254/index.ts';
import { g1ToMontgomery, SCALAR_BYTES } from '../../formats/index.ts';

const wrap = (value: bigint): bigint => BigInt.asUintN(256, value);
const RADIX_INVERSE = Fq.inverse((1n << 256n) % Q);
/** The value -1 / q modulo 2^256, for Montgomery reduction. */
const REDUCER = ((RADIX_INVERSE << 256n) - 1n) / Q;

// These operations correct a result by q at most once, which is enough only for operands below q.
const reduceOnce = (value: bigint): bigint => wrap(value >= Q ? value - Q : value);
const subtract = (a: bigint, b: bigint): bigint => wrap(a < b ? a - b + Q : a - b);
const twice = (a: bigint): bigint => reduceOnce(a + a);
const multiply = (a: bigint, b: bigint): bigint => reduceOnce((a * b + wrap(a * b * REDUCER) * Q) >> 256n);

/**
 * Returns `stray` minus `point`, all in zkey encoding. The formula is mmadd-2007-bl of the Explicit-Formulas Database,
 * whose order of operations determines where the overflows occur.
 */
export function strayDifference(stray: Uint8Array, point: Uint8Array): Uint8Array {
  const x1 = readInteger(viewOf(stray), 0);
  const y1 = readInteger(viewOf(stray), SCALAR_BYTES);
  const x2 = readInteger(viewOf(point), 0);
  const y2 = Fq.neg(readInteger(viewOf(point), SCALAR_BYTES));
  const h = subtract(x2, x1);
  const i = twice(twice(multiply(h, h)));
  const j = multiply(h, i);
  const v = multiply(x1, i);
  const r = twice(subtract(y2, y1));
  const x = subtract(subtract(multiply(r, r), j), twice(v));
  const y = subtract(multiply(subtract(v, x), r), twice(multiply(y1, j)));
  const plain = (value: bigint): bigint => Fq.mul(value, RADIX_INVERSE);
  const inverse = Fq.pow(plain(twice(h)), Q - 2n);
  return g1ToMontgomery([{ x: Fq.mul(plain(x), inverse ** 2n), y: Fq.mul(plain(y), inverse ** 3n) }]);
}
