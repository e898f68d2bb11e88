/**
 * Poseidon hashing of 1 to 16 inputs on the kernels, with one hash per SIMD lane. Each hasher has its own small memory.
 *
 * `hashWords` works on byte arrays and is the fastest interface. Pass many tuples per call where possible, because a
 * single hash costs as much as one hash in every lane.
 */
import {
  invariant,
  POSEIDON_INPUTS_MAX,
  poseidon,
  R,
  readInteger,
  writeInteger,
  ZkraftError,
} from '../../common/core/index.ts';
import { HASH_WORK_PACKS, hashParameterList, partialRounds, writePacks } from './hash-parameters.ts';
import { createKernelMemory, instantiateKernels, type KernelModule, type Kernels } from './kernels.ts';
import { RESERVED_BYTES, WORDS_BYTES } from './layout-constants.ts';

/** Maximum number of hashes per kernel call. The inputs of that many hashes fit in one page. */
const SLICE_HASHES = 128;
const PAGE_BYTES = 65_536;
/** Address of the page that holds the inputs and then the hashes. */
const WORDS_AT = RESERVED_BYTES;
/** Address of the page of scratch space. */
const WORK_AT = RESERVED_BYTES + PAGE_BYTES;

/** The known-answer test repeats these inputs to fill four tuples, two for each SIMD lane. */
const KNOWN_INPUTS = [0n, 0n, 1n, R - 1n, R - 1n, 1n << 253n, (1n << 51n) - 1n, 1n << 50n, 2n];
const knownTuples = (arity: number): bigint[][] =>
  [0, 1, 2, 3].map((tuple) =>
    Array.from({ length: arity }, (_, i) => KNOWN_INPUTS[(2 * tuple + i) % KNOWN_INPUTS.length] as bigint),
  );
const knownHashesByArity: (readonly bigint[])[] = [];

export class LaneHasher {
  readonly #kernels: Kernels;
  /** Address of the parameters of each arity that has been used. */
  readonly #parameters = new Map<number, number>();

  /** Creates a hasher. Rejects with `backend_unavailable` if its known-answer test fails. */
  static async create(module: KernelModule): Promise<LaneHasher> {
    const pages = Math.ceil((WORK_AT + HASH_WORK_PACKS * module.packBytes) / PAGE_BYTES);
    return new LaneHasher(await instantiateKernels(module, createKernelMemory(pages)));
  }

  constructor(kernels: Kernels) {
    this.#kernels = kernels;
    this.#prepare(2);
  }

  /** On the first use of an arity, writes its parameters to new pages and compares hashes with the BigInt reference. */
  #prepare(arity: number): void {
    if (this.#parameters.has(arity)) return;
    invariant(Number.isInteger(arity) && arity >= 1 && arity <= POSEIDON_INPUTS_MAX, 'Poseidon takes 1 to 16 inputs');
    const { memory, packBytes, name } = this.#kernels;
    const list = hashParameterList(arity);
    const at = PAGE_BYTES * memory.grow(Math.ceil((list.length * packBytes) / PAGE_BYTES));
    writePacks(this.#kernels, at, list);
    this.#parameters.set(arity, at);

    const tuples = knownTuples(arity);
    const expected = knownHashesByArity[arity] ?? tuples.map(poseidon);
    knownHashesByArity[arity] = expected;
    if (this.hashElements(tuples.flat(), arity).every((hash, i) => hash === expected[i])) return;
    this.#parameters.delete(arity);
    const text = `kernel module ${name} computes wrong Poseidon hashes on this machine`;
    throw new ZkraftError('backend_unavailable', text, { field: 'kernel', remedy: 'select another kernel' });
  }

  /**
   * Hashes each consecutive tuple of `arity` 32-byte little-endian field elements in `source`, and writes the hashes to
   * `target`. To hash in place, pass arrays that start at the same position of one buffer. Throws `backend_unavailable`
   * if the known-answer test of the arity fails.
   */
  hashWords(target: Uint8Array, source: Uint8Array, arity = 2): void {
    invariant(
      source.length === arity * target.length && target.length % WORDS_BYTES === 0,
      'the source buffer must have one tuple of 32-byte elements for each element of the target buffer',
    );
    this.#prepare(arity);
    const { exports, lanes, memory } = this.#kernels;
    const words = new Uint8Array(memory.buffer, WORDS_AT, PAGE_BYTES);
    const parameters = this.#parameters.get(arity) as number;
    const rounds = partialRounds(arity);
    for (let from = 0; from < target.length; from += SLICE_HASHES * WORDS_BYTES) {
      const bytes = Math.min(SLICE_HASHES * WORDS_BYTES, target.length - from);
      words.set(source.subarray(arity * from, arity * (from + bytes)));
      // If the number of hashes is not a multiple of the lane count, the spare lanes hash stale data.
      const n = Math.ceil(bytes / WORDS_BYTES / lanes);
      exports.poseidon_words(WORDS_AT, WORDS_AT, n, arity, rounds, parameters, WORK_AT);
      target.set(words.subarray(0, bytes), from);
    }
  }

  /** Returns the hash of each consecutive tuple of `arity` reduced Fr elements. */
  hashElements(elements: readonly bigint[], arity = 2): bigint[] {
    invariant(elements.length % arity === 0, 'the number of elements must be a multiple of the arity');
    const words = new Uint8Array(elements.length * WORDS_BYTES);
    const view = new DataView(words.buffer);
    for (const [i, element] of elements.entries()) writeInteger(view, i * WORDS_BYTES, element);
    this.hashWords(words.subarray(0, words.length / arity), words, arity);
    return Array.from({ length: elements.length / arity }, (_, i) => readInteger(view, i * WORDS_BYTES));
  }
}
