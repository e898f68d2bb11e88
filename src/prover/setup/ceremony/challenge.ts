/**
 * The hashes of a contribution, and the derivation of points and scalars from a hash. Bowe, Gabizon and Miers (eprint
 * 2017/1050) leave these to the implementation, so this module follows the conventions of snarkjs's files.
 */
import { createCipheriv, createHash, type Hash } from 'node:crypto';
import { Q, R, readInteger, viewOf } from '../../../common/core/index.ts';
import {
  Fq,
  Fq2,
  type Fq2Element,
  Fr,
  G1,
  type G1Point,
  G2,
  type G2Point,
  type PrimeField,
} from '../../bn254/index.ts';
import { type ContributionRecord, type ContributionsSection, G1_BYTES, SCALAR_BYTES } from '../../formats/index.ts';

const RADIX = 1n << 256n;
const FROM_MONTGOMERY = Fq.inverse(RADIX % Q);

export const createBlake2b = (): Hash => createHash('blake2b512');

/** Adds single points in zkey encoding to a hash. This is the BigInt counterpart of `toHashEncoding`. */
export function hashPoints(hash: Hash, ...points: readonly Uint8Array[]): Hash {
  for (const point of points) {
    for (const element of point.length === G1_BYTES ? [0, 1] : [1, 0, 3, 2]) {
      const value = Fq.mul(readInteger(viewOf(point), element * SCALAR_BYTES), FROM_MONTGOMERY);
      hash.update(value.toString(16).padStart(2 * SCALAR_BYTES, '0'), 'hex');
    }
  }
  return hash;
}

const hashRecord = (hash: Hash, { delta, s, sd, rd, challenge }: ContributionRecord): Hash =>
  hashPoints(hash, delta, s, sd, rd).update(challenge);

/** Returns the 64-byte hash by which contributors recognize their contribution. */
export const contributionHash = (record: ContributionRecord): Uint8Array =>
  hashRecord(createBlake2b(), record).digest();

/** The hash of a ceremony so far, which binds each contribution to the circuit and to all earlier contributions. */
export class History {
  readonly #hash: Hash;

  constructor({ circuitHash, records }: ContributionsSection) {
    this.#hash = records.reduce(hashRecord, createBlake2b().update(circuitHash));
  }

  /** Returns the challenge for the next contribution. */
  challengeFor({ s, sd }: Pick<ContributionRecord, 's' | 'sd'>): Uint8Array {
    return hashPoints(this.#hash.copy(), s, sd).digest();
  }

  add(record: ContributionRecord): void {
    hashRecord(this.#hash, record);
  }
}

/** Returns a square root in Fq, or undefined. The modulus is 3 modulo 4. */
function squareRoot(a: bigint): bigint | undefined {
  const root = Fq.pow(a, (Q + 1n) / 4n);
  return Fq.square(root) === a ? root : undefined;
}

/** Returns a square root x + y u of c0 + c1 u, or undefined. Here x^2 = (c0 +- sqrt(norm)) / 2, and 2 x y = c1. */
function squareRoot2({ c0, c1 }: Fq2Element): Fq2Element | undefined {
  const modulus = squareRoot(Fq.add(Fq.square(c0), Fq.square(c1)));
  if (modulus === undefined) return undefined;
  const half = (Q + 1n) / 2n;
  const x = squareRoot(Fq.mul(c0 + modulus, half)) || squareRoot(Fq.mul(c0 + Q - modulus, half));
  return x ? { c0: x, c1: Fq.mul(c1, Fq.inverse(Fq.add(x, x))) } : { c0: 0n, c1: squareRoot(Fq.neg(c0)) ?? 0n };
}

/** Derives public values from a seed with ChaCha20 and rejection sampling. Do not use it for secrets. */
export class Sampler {
  readonly #nextWord: () => number;

  /** The first 32 bytes of `seed` are the key, as eight big-endian words. */
  constructor(seed: Uint8Array) {
    const cipher = createCipheriv('chacha20', Buffer.from(seed.subarray(0, 32)).swap32(), new Uint8Array(16));
    this.#nextWord = () => cipher.update(new Uint8Array(4)).readUInt32LE();
  }

  scalar(): bigint {
    return this.#element(Fr);
  }

  g1(): G1Point {
    for (;;) {
      const x = this.#element(Fq);
      const isUpper = this.#bit();
      const y = squareRoot(Fq.create(x ** 3n + G1.b));
      if (y !== undefined) return { x, y: y > Q / 2n === isUpper ? y : Fq.neg(y) };
    }
  }

  /** `multiply` must be correct for every point of the twisted curve. */
  g2(multiply = G2.multiply): G2Point {
    for (;;) {
      const x = { c0: this.#element(Fq), c1: this.#element(Fq) };
      const isUpper = this.#bit();
      const y = squareRoot2(Fq2.add(Fq2.mul(Fq2.square(x), x), G2.b));
      // The multiplication by the cofactor maps the point into the subgroup.
      if (y) return multiply({ x, y: (y.c1 || y.c0) > Q / 2n === isUpper ? y : Fq2.neg(y) }, 2n * Q - R);
    }
  }

  #bit(): boolean {
    return (this.#nextWord() & 1) === 1;
  }

  /** Samples the Montgomery form of an element. Its 64-bit limbs ascend, and each starts with its upper half. */
  #element(field: PrimeField): bigint {
    for (;;) {
      let value = 0n;
      for (let word = 0; word < 8; word++) value |= BigInt(this.#nextWord()) << BigInt(32 * (word ^ 1));
      value = BigInt.asUintN(254, value);
      if (value < field.modulus) return field.mul(value, field.inverse(RADIX % field.modulus));
    }
  }
}
