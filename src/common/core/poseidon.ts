/**
 * circomlib's Poseidon over the BN254 scalar field (eprint 2019/458), in BigInt arithmetic. The hash of n inputs is the
 * first element of the permutation of (0, inputs), which has width n + 1, the S-box x^5 and 8 full rounds. The paper's
 * Grain generator (appendix F) yields the round constants and then the Cauchy matrix.
 */
import { parseTreeValue } from './checksum.ts';
import { ZkraftError } from './errors.ts';
import { R } from './field.ts';

export const POSEIDON_FULL_ROUNDS = 8;
/** circomlib's number of partial rounds for 1 to 16 inputs. */
const PARTIAL_ROUNDS = [56, 57, 56, 60, 60, 63, 64, 63, 60, 66, 60, 65, 70, 60, 64, 68];
export const POSEIDON_INPUTS_MAX = PARTIAL_ROUNDS.length;
const FIELD_BITS = 254;
const GRAIN_TAPS = [0, 13, 23, 38, 51, 62];
/** Time for which `hashRowsInBigInt` computes before it yields to the event loop. */
const SLICE_MS = 10;

export interface PoseidonParameters {
  /** One vector of constants per round. */
  readonly roundConstants: readonly (readonly bigint[])[];
  readonly matrix: readonly (readonly bigint[])[];
}

/** The Grain LFSR in self-shrinking mode: it outputs the second bit of each pair if the first bit is 1. */
class Grain {
  /** The 80 bits of the register, oldest first, in five words of 16 that start at their least significant bit. */
  readonly #words: number[];
  /** Output that has not been used yet, as binary digits. */
  #digits = '';

  constructor(width: number, partialRounds: number) {
    const fields: readonly (readonly [value: number, bits: number])[] = [
      [1, 2], // Field type: 1 denotes a prime field.
      [0, 4], // S-box type: 0 denotes a power map, here x^5.
      [FIELD_BITS, 12],
      [width, 12],
      [POSEIDON_FULL_ROUNDS, 10],
      [partialRounds, 10],
      [2 ** 30 - 1, 30],
    ];
    const state = fields.flatMap(([value, bits]) =>
      Array.from({ length: bits }, (_, i) => Math.floor(value / 2 ** (bits - 1 - i)) % 2),
    );
    const wordAt = (at: number) => state.slice(at, at + 16).reduceRight((word, bit) => 2 * word + bit);
    this.#words = [0, 16, 32, 48, 64].map(wordAt);
    for (let i = 0; i < 160; i += 16) this.#step();
  }

  /** Returns the next 16 bits. They do not depend on each other, because the last tap is 18 bits from the end. */
  #step(): number {
    const words = this.#words;
    let next = 0;
    for (const tap of GRAIN_TAPS) {
      next ^= ((words[tap >> 4] as number) | ((words[(tap >> 4) + 1] as number) << 16)) >>> (tap & 15);
    }
    words.shift();
    words.push(next & 0xffff);
    return next & 0xffff;
  }

  bits(count: number): bigint {
    let digits = this.#digits;
    while (digits.length < count) {
      for (let pairs = this.#step(); pairs !== 0; pairs >>= 2) if (pairs & 1) digits += pairs & 2 ? '1' : '0';
    }
    this.#digits = digits.slice(count);
    return BigInt(`0b${digits.slice(0, count)}`);
  }

  elementByRejection(): bigint {
    for (;;) {
      const value = this.bits(FIELD_BITS);
      if (value < R) return value;
    }
  }
}

const power = (x: bigint, exponent: bigint): bigint =>
  exponent === 1n ? x : (power((x * x) % R, exponent >> 1n) * (exponent & 1n ? x : 1n)) % R;

const parametersByInputs: PoseidonParameters[] = [];

/** Returns the parameters for 1 to 16 inputs. */
export function poseidonParameters(inputs = 2): PoseidonParameters {
  const known = parametersByInputs[inputs];
  if (known !== undefined) return known;
  const width = inputs + 1;
  const partialRounds = PARTIAL_ROUNDS[inputs - 1] as number;
  const grain = new Grain(width, partialRounds);
  const vector = (make: () => bigint): bigint[] => Array.from({ length: width }, make);
  const rounds = POSEIDON_FULL_ROUNDS + partialRounds;
  const roundConstants = Array.from({ length: rounds }, () => vector(() => grain.elementByRejection()));
  // The values that define the Cauchy matrix are reduced modulo the field order, whereas out-of-range round constants
  // are sampled again. For these parameters the values are distinct, as the matrix requires.
  const xs = vector(() => grain.bits(FIELD_BITS));
  const ys = vector(() => grain.bits(FIELD_BITS));
  const matrix = xs.map((x) => ys.map((y) => power((x + y) % R, R - 2n)));
  parametersByInputs[inputs] = { roundConstants, matrix };
  return { roundConstants, matrix };
}

const isFullRound = (round: number, rounds: number): boolean =>
  round < POSEIDON_FULL_ROUNDS / 2 || round >= rounds - POSEIDON_FULL_ROUNDS / 2;

export const applyMatrix = (matrix: readonly (readonly bigint[])[], x: readonly bigint[]): bigint[] =>
  matrix.map((row) => row.reduce((sum, entry, j) => sum + entry * (x[j] as bigint), 0n) % R);

/** Hashes 1 to 16 field elements, without validating them. */
export function poseidon(inputs: readonly bigint[]): bigint {
  const { roundConstants, matrix } = poseidonParameters(inputs.length);
  let state = [0n, ...inputs];
  for (const [round, constants] of roundConstants.entries()) {
    const isFull = isFullRound(round, roundConstants.length);
    const boxed = state.map((element, i) => {
      const x = element + (constants[i] as bigint);
      if (!isFull && i > 0) return x;
      const square = (x * x) % R;
      return (square * square * x) % R;
    });
    state = applyMatrix(matrix, boxed);
  }
  return state[0] as bigint;
}

/**
 * Returns the leaf that commits to 1 to 16 values: their Poseidon hash, as circomlib's `Poseidon(n)` template and
 * `zkraft trees import --hash-columns` compute it. The order and the number of the values matter.
 *
 * Each value is an element of the BN254 scalar field: a bigint, a safe integer, or a decimal or `0x` string such as an
 * Ethereum address. Throws `invalid_leaf` for any other value, and for an address in mixed case whose EIP-55 checksum is
 * wrong. The function is not constant-time.
 *
 * @example
 * hashLeaf(['0x70997970C51812dc3A010C7d01b50e0d17dc79C8', 250n]); // Poseidon(address, amount)
 */
export function hashLeaf(values: readonly (bigint | number | string)[]): bigint {
  return poseidon(parseLeafValues(values));
}

/** Validates the argument of `hashLeaf`. */
export function parseLeafValues(values: readonly (bigint | number | string)[]): bigint[] {
  if (!Array.isArray(values) || values.length < 1 || values.length > POSEIDON_INPUTS_MAX) {
    const message = `values must be an array of 1 to ${POSEIDON_INPUTS_MAX} field elements`;
    throw new ZkraftError('invalid_leaf', message, { field: 'values' });
  }
  const textOf = (value: unknown) => (Number.isSafeInteger(value) ? String(value) : value);
  return Array.from(values, (value, i) => parseTreeValue(textOf(value), `values[${i}]`, 'invalid_leaf'));
}

/** A function that returns the Poseidon hash of each consecutive group of `arity` field elements. */
export type HashRows = (values: readonly bigint[], arity: number) => Promise<bigint[]>;

/** The time spent in `hashRowsInBigInt` since it last yielded. Calls share it, so that a series of short ones also yields. */
let spentMs = 0;

/** The `HashRows` for code that cannot load the WebAssembly kernels. */
export const hashRowsInBigInt: HashRows = async (values, arity) => {
  const hashes: bigint[] = [];
  for (let at = 0; at < values.length; at += arity) {
    if (spentMs >= SLICE_MS) {
      await nextTask();
      spentMs = 0;
    }
    const startedAtMs = Date.now();
    hashes.push(poseidon(values.slice(at, at + arity)));
    spentMs += Math.abs(Date.now() - startedAtMs);
  }
  return hashes;
};

/** Yields to the event loop. A timer is the last resort, because a hidden page delays it by a second. */
function nextTask(): Promise<void> {
  return new Promise((resolve) => {
    try {
      const { port1, port2 } = new globalThis.MessageChannel();
      Object.assign(port1, { onmessage: () => resolve(port1.close()) });
      port2.postMessage(0);
    } catch {
      // jsdom and edge runtimes have no MessageChannel.
      setTimeout(resolve);
    }
  });
}
