/**
 * Samples the trapdoor of a single-party setup (tau, alpha, beta, gamma and delta), and the secret of a contribution.
 *
 * The trapdoor allows forging proofs, so it is sampled and compared as bytes in one buffer that is wiped afterwards.
 * It is never converted to BigInts, which cannot be wiped. It can still reach the disk through swap space or a core dump.
 *
 * The scalar gamma is random, as in the paper (eprint 2016/260, section 3.2), so that the published security proof
 * applies. Keys from snarkjs have gamma = 1. Verifiers read the point for gamma from the key, so they accept both kinds
 * of key.
 */
import { invariant, R, viewOf, writeInteger } from '../../common/core/index.ts';
import { SCALAR_BYTES } from '../formats/index.ts';
import { TRAPDOOR_FIELDS } from './math/index.ts';

/** A source of random bytes. It must return a new buffer each time, because the setup zeroes the buffer after use. */
export type RandomBytes = (count: number) => Uint8Array;

export const TRAPDOOR_BYTES = TRAPDOOR_FIELDS.length * SCALAR_BYTES;

/**
 * Maximum attempts to sample one scalar. Sampling takes 1.3 attempts on average, so only a broken random generator
 * reaches the limit.
 */
const DRAWS_MAX = 256;
/**
 * Mask for the most significant byte of a sample. A masked sample has 254 bits, the length of the scalar field modulus
 * r.
 */
const TOP_BITS = 0x3f;

const bytesOf = (value: bigint): Uint8Array => {
  const bytes = new Uint8Array(SCALAR_BYTES);
  writeInteger(viewOf(bytes), 0, value);
  return bytes;
};
const ZERO = bytesOf(0n);
const ONE = bytesOf(1n);
const MINUS_ONE = bytesOf(R - 1n);
const MODULUS = bytesOf(R);

const isEqual = (a: Uint8Array, b: Uint8Array): boolean => a.every((byte, i) => byte === b[i]);

function isBelow(a: Uint8Array, b: Uint8Array): boolean {
  for (let i = SCALAR_BYTES - 1; i >= 0; i--) {
    if (a[i] !== b[i]) return (a[i] as number) < (b[i] as number);
  }
  return false;
}

/** Returns whether a = -b modulo the group order r. `a` and `b` are 32-byte little-endian integers from 1 to r - 1. */
function isNegation(a: Uint8Array, b: Uint8Array): boolean {
  let carry = 0;
  for (let i = 0; i < SCALAR_BYTES; i++) {
    const sum = (a[i] as number) + (b[i] as number) + carry;
    if ((sum & 0xff) !== MODULUS[i]) return false;
    carry = sum >> 8;
  }
  return true;
}

const isNontrivial = (value: Uint8Array): boolean => ![ZERO, ONE, MINUS_ONE].some((other) => isEqual(value, other));

/**
 * Writes random 254-bit integers to `into` until one is below the modulus of Fr and `accept` returns true. Throws after
 * DRAWS_MAX attempts.
 */
function draw(into: Uint8Array, randomBytes: RandomBytes, accept: () => boolean): void {
  for (let i = 0; i < DRAWS_MAX; i++) {
    const bytes = randomBytes(SCALAR_BYTES);
    invariant(bytes.length === SCALAR_BYTES, 'the random generator must return the requested number of bytes');
    bytes[SCALAR_BYTES - 1] = (bytes[SCALAR_BYTES - 1] ?? 0) & TOP_BITS;
    into.set(bytes);
    bytes.fill(0);
    if (isBelow(into, MODULUS) && accept()) return;
  }
  invariant(false, `the random generator returned ${DRAWS_MAX} unusable values in a row`);
}

/** Samples a scalar other than 0, 1 and -1 into a buffer of 32 bytes, as a little-endian integer. */
export const drawScalar = (into: Uint8Array, randomBytes: RandomBytes): void =>
  draw(into, randomBytes, () => isNontrivial(into));

/**
 * Samples a trapdoor into a buffer of `TRAPDOOR_BYTES`. `hasTwoPowerOrder` must test whether the multiplicative order
 * of the first scalar in the buffer (tau) divides 2^28.
 *
 * Any scalar that is 0, 1 or -1 is sampled again. Tau is also sampled again if its order is a power of two, because tau
 * could then be a point of the evaluation domain. Delta is sampled again if it equals gamma or -gamma, which would
 * allow forged proofs.
 */
export function drawTrapdoor(into: Uint8Array, randomBytes: RandomBytes, hasTwoPowerOrder: () => boolean): void {
  invariant(into.length === TRAPDOOR_BYTES, `the trapdoor buffer must have ${TRAPDOOR_BYTES} bytes`);
  const of = (field: (typeof TRAPDOOR_FIELDS)[number]): Uint8Array => {
    const at = TRAPDOOR_FIELDS.indexOf(field) * SCALAR_BYTES;
    return into.subarray(at, at + SCALAR_BYTES);
  };
  const tau = of('tau');
  const gamma = of('gamma');
  const delta = of('delta');
  draw(tau, randomBytes, () => isNontrivial(tau) && !hasTwoPowerOrder());
  for (const field of ['alpha', 'beta', 'gamma'] as const) drawScalar(of(field), randomBytes);
  draw(delta, randomBytes, () => isNontrivial(delta) && !isEqual(delta, gamma) && !isNegation(delta, gamma));
}
