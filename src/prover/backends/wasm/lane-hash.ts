/**
 * Poseidon hashing on the kernels, with one hash per SIMD lane. Each hasher has its own small memory.
 *
 * `hashWords` works on byte arrays and is the fastest interface. Pass many pairs per call where possible, because a
 * single hash costs as much as one hash in every lane.
 */
import { invariant, isFullRound, poseidonParameters, R, ZkraftError } from '../../../common/index.ts';
import type { Hash2 } from '../../bn254/index.ts';
import { poseidon2Reference } from '../../bn254/index.ts';
import {
  createKernelMemory,
  HASH_WORK_PACKS,
  hashParameterBytes,
  instantiateKernels,
  type KernelModule,
  type Kernels,
  RESERVED_BYTES,
  readWords,
  writeHashParameters,
  writePacks,
  writeWords,
} from '../../kernels/index.ts';

/** Size in bytes of a canonical little-endian field element. */
export const WORDS_BYTES = 32;
/** Maximum number of input pairs per kernel call. This limit determines the size of the input and output buffers. */
const SLICE_PAIRS = 256;

/** Inputs of the known-answer test. There are four pairs, enough to test every SIMD lane of the widest kernels. */
const KNOWN_PAIRS = [0n, 0n, 1n, R - 1n, R - 1n, 1n << 253n, (1n << 51n) - 1n, 1n << 50n];
let hashes: readonly bigint[] | undefined;
function knownHashes(): readonly bigint[] {
  hashes ??= [0, 2, 4, 6].map((i) => poseidon2Reference(KNOWN_PAIRS[i] as bigint, KNOWN_PAIRS[i + 1] as bigint));
  return hashes;
}

export class LaneHasher {
  readonly #kernels: Kernels;
  readonly #parameters: number;
  readonly #work: number;
  readonly #source: number;
  readonly #target: number;

  /** Creates a hasher. Rejects with `backend_unavailable` if its known-answer test fails. */
  static async create(module: KernelModule): Promise<LaneHasher> {
    const sizes = [hashParameterBytes(module), HASH_WORK_PACKS * module.packBytes, 3 * WORDS_BYTES * SLICE_PAIRS];
    const bytes = sizes.reduce((sum, size) => sum + size, RESERVED_BYTES);
    return new LaneHasher(await instantiateKernels(module, createKernelMemory(Math.ceil(bytes / 65_536))));
  }

  constructor(kernels: Kernels) {
    this.#kernels = kernels;
    this.#parameters = RESERVED_BYTES;
    this.#work = this.#parameters + hashParameterBytes(kernels);
    this.#source = this.#work + HASH_WORK_PACKS * kernels.packBytes;
    this.#target = this.#source + 2 * WORDS_BYTES * SLICE_PAIRS;
    writeHashParameters(kernels, this.#parameters);
    this.#check();
  }

  /** Compares the kernel's hashes of KNOWN_PAIRS with the BigInt reference, and throws if any differ. */
  #check(): void {
    const expected = knownHashes();
    if (this.hashPairs(KNOWN_PAIRS).every((hash, i) => hash === expected[i])) return;
    const text = `kernel module ${this.#kernels.name} computes wrong Poseidon hashes on this machine; select another kernel`;
    throw new ZkraftError('backend_unavailable', text, { field: 'kernel' });
  }

  /**
   * Hashes each consecutive pair of 32-byte little-endian field elements in `source`, and writes the hashes to
   * `target`, which must be half as long as `source`. To hash in place, pass arrays that start at the same position of
   * one buffer.
   */
  hashWords(target: Uint8Array, source: Uint8Array): void {
    invariant(
      source.length === 2 * target.length && target.length % WORDS_BYTES === 0,
      'the source buffer must have two 32-byte elements for each element of the target buffer',
    );
    const memory = new Uint8Array(this.#kernels.memory.buffer);
    const pairs = target.length / WORDS_BYTES;
    for (let from = 0; from < pairs; from += SLICE_PAIRS) {
      const count = Math.min(SLICE_PAIRS, pairs - from);
      memory.set(source.subarray(2 * from * WORDS_BYTES, 2 * (from + count) * WORDS_BYTES), this.#source);
      this.#run(count);
      target.set(memory.subarray(this.#target, this.#target + count * WORDS_BYTES), from * WORDS_BYTES);
    }
  }

  /**
   * Hashes `pairs` input pairs from address `#source` and writes the hashes to address `#target`. If `pairs` is not a
   * multiple of the SIMD lane count, the spare lanes hash stale data, and callers ignore the output of those lanes.
   */
  #run(pairs: number): void {
    const { exports, lanes } = this.#kernels;
    exports.poseidon2_words(this.#target, this.#source, Math.ceil(pairs / lanes), this.#parameters, this.#work);
  }

  /** Returns the hash of each consecutive pair in `nodes`, which must hold an even number of reduced Fr elements. */
  hashPairs(nodes: readonly bigint[]): bigint[] {
    invariant(nodes.length % 2 === 0, 'the number of tree nodes to hash in pairs must be even');
    const view = new DataView(this.#kernels.memory.buffer);
    const hashes: bigint[] = [];
    for (let from = 0; from < nodes.length; from += 2 * SLICE_PAIRS) {
      const chunk = nodes.slice(from, from + 2 * SLICE_PAIRS);
      chunk.forEach((node, i) => {
        writeWords(view, this.#source + i * WORDS_BYTES, node);
      });
      this.#run(chunk.length / 2);
      for (let i = 0; i < chunk.length / 2; i++) hashes.push(readWords(view, this.#target + i * WORDS_BYTES));
    }
    return hashes;
  }
}

/** Creates a BigInt hash function whose `pairs` method hashes a complete tree level in bulk. */
export async function createLaneHash(module: KernelModule): Promise<Hash2> {
  const hasher = await LaneHasher.create(module);
  const hash = (left: bigint, right: bigint): bigint => hasher.hashPairs([left, right])[0] as bigint;
  return Object.assign(hash, { pairs: (nodes: readonly bigint[]) => hasher.hashPairs(nodes) });
}

/** Creates a function that hashes each consecutive group of `arity` field elements, where `arity` is 1 to 16. */
export async function createRowHash(
  module: KernelModule,
  arity: number,
): Promise<(values: readonly bigint[]) => bigint[]> {
  if (arity === 2) {
    const hasher = await LaneHasher.create(module);
    return (values) => hasher.hashPairs(values);
  }
  // No kernel computes the whole permutation for other widths, so call the field operations one at a time.
  const { roundConstants, matrix } = poseidonParameters(arity);
  const { lanes, packBytes } = module;
  const width = arity + 1;
  const vectorBytes = width * packBytes;
  const matrixAt = RESERVED_BYTES;
  const constantsAt = matrixAt + width * vectorBytes;
  const state = constantsAt + roundConstants.length * vectorBytes;
  const [boxed, products, words] = [1, 2, 3].map((i) => state + i * vectorBytes) as [number, number, number];
  const memory = createKernelMemory(Math.ceil((words + lanes * WORDS_BYTES) / 65_536));
  const kernels = await instantiateKernels(module, memory);
  writePacks(kernels, matrixAt, [...matrix.flat(), ...roundConstants.flat()]);
  const { fr_add, fr_mul, fr_mul_n, fr_read, fr_sqr, fr_write } = kernels.exports;
  const view = new DataView(memory.buffer);

  function permute(): void {
    for (let round = 0; round < roundConstants.length; round++) {
      const isFull = isFullRound(round, roundConstants.length);
      for (let at = 0; at < vectorBytes; at += packBytes) {
        fr_add(boxed + at, state + at, constantsAt + round * vectorBytes + at);
        if (at > 0 && !isFull) continue;
        fr_sqr(products, boxed + at);
        fr_sqr(products, products);
        fr_mul(boxed + at, boxed + at, products);
      }
      for (let i = 0; i < width; i++) {
        const sum = state + i * packBytes;
        fr_mul_n(products, matrixAt + i * vectorBytes, boxed, width);
        fr_add(sum, products, products + packBytes);
        for (let j = 2; j < width; j++) fr_add(sum, sum, products + j * packBytes);
      }
    }
  }
  return (values) => {
    const hashes: bigint[] = [];
    for (let from = 0; from < values.length; from += lanes * arity) {
      for (let i = 0; i < width; i++) {
        for (let lane = 0; lane < lanes; lane++) {
          writeWords(view, words + lane * WORDS_BYTES, i === 0 ? 0n : (values[from + lane * arity + i - 1] ?? 0n));
        }
        fr_read(state + i * packBytes, words, WORDS_BYTES, kernels.element('fr_plain'));
      }
      permute();
      fr_write(words, WORDS_BYTES, state);
      for (let lane = 0; lane < lanes; lane++) hashes.push(readWords(view, words + lane * WORDS_BYTES));
    }
    return hashes.slice(0, values.length / arity);
  };
}
