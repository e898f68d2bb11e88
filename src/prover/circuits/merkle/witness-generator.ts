/**
 * The built-in witness generator for the Merkle circuit. The generator uses the Poseidon kernels and produces the same
 * bytes as circom's witness calculator in about a tenth of the time.
 *
 * Each level of a path needs the hash of the level below, so the SIMD lanes hash two paths side by side. Each lane has a
 * value table, from which the wires are copied according to the wire map (see wire-map.ts). A level is hashed only if its
 * inputs differ from those in the tables, so neighbouring leaves share the work for their upper levels.
 */
import { invariant, R, writeInteger, ZkraftError } from '../../../common/core/index.ts';
import { sha256Hex } from '../../../common/node/index.ts';
import { poseidon2Reference } from '../../bn254/index.ts';
import type { Witness } from '../../formats/index.ts';
import {
  createKernelMemory,
  instantiateKernels,
  type KernelModule,
  type Kernels,
  POSEIDON_TRACE_PACKS,
  poseidonParameterBytes,
  RESERVED_BYTES,
  WORDS_BYTES,
  writePoseidonParameters,
} from '../../kernels/index.ts';
import type { WireMap } from '../../types.ts';
import type { WitnessGenerator } from '../../witness/generator.ts';
import type { WitnessCalculator } from '../../witness/index.ts';
import { type MerkleInputs, readMerkleInputs } from './circuit.ts';
import { LEVEL_VALUES, levelValue, VALUES, VALUES_MAX, WIRES_MAX } from './wire-map.ts';

const WORDS_U32 = WORDS_BYTES / 4;
const SOURCE_BYTES = 4;
const TABLE_BYTES = VALUES_MAX * WORDS_BYTES;
/**
 * Scratch space in packs (one field element per SIMD lane): 3 for the hash inputs and output, 6 for Poseidon and 17 for
 * an inversion.
 */
const PACKS = 3 + 6 + 17;

/** Creates a generator that parses the inputs, and hashes each path together with the next one. */
export async function createMerkleGenerator(module: KernelModule): Promise<WitnessGenerator> {
  const generator = await MerkleWitnessGenerator.create(module);
  return {
    prepare(_circuitId, map, inputs) {
      const paths = inputs.map((input) => readMerkleInputs(input, map.depth));
      return paths.map((path, i) => () => path && generator.generateNext(map, path, paths[i + 1]));
    },
    wipe: () => generator.wipe(),
  };
}

/** Returns whether a path meets the constraints that need no hash. */
const isWellFormed = ({ leaf, pathBits }: MerkleInputs): boolean =>
  leaf !== 0n && pathBits.every((bit) => bit === 0n || bit === 1n);

export class MerkleWitnessGenerator {
  readonly #kernels: Kernels;
  readonly #packsAt: number;
  readonly #valuesAt: number;
  readonly #sourcesAt: number;
  readonly #witnessAt: number;
  readonly #view: DataView;
  readonly #words: Int32Array;
  /** Wire map of the paths that are currently in the value tables. */
  #currentMap: WireMap | undefined;
  /** The path in each lane's value table. */
  #paths: readonly MerkleInputs[] = [];

  /** Creates a generator that has exclusive use of `memory` and grows it to about 1 MB. */
  static async create(module: KernelModule, memory = createKernelMemory()): Promise<MerkleWitnessGenerator> {
    const kernels = await instantiateKernels(module, memory);
    const generator = new MerkleWitnessGenerator(kernels);
    writePoseidonParameters(kernels, RESERVED_BYTES);
    return generator;
  }

  private constructor(kernels: Kernels) {
    this.#kernels = kernels;
    this.#packsAt = RESERVED_BYTES + poseidonParameterBytes(kernels);
    this.#valuesAt = this.#packsAt + (PACKS + POSEIDON_TRACE_PACKS) * kernels.packBytes;
    this.#sourcesAt = this.#valuesAt + kernels.lanes * TABLE_BYTES;
    this.#witnessAt = this.#sourcesAt + WIRES_MAX * SOURCE_BYTES;
    const missing = this.#witnessAt + WIRES_MAX * WORDS_BYTES - kernels.memory.buffer.byteLength;
    if (missing > 0) kernels.memory.grow(Math.ceil(missing / 65_536));
    this.#view = new DataView(kernels.memory.buffer);
    this.#words = new Int32Array(kernels.memory.buffer);
  }

  /**
   * Generates a witness and wipes the intermediate values. The result is a view that is valid until the next call, and
   * the caller must wipe that view. The values in `path` must be reduced modulo the field order, and the arrays in
   * `path` must have length `map.depth`.
   *
   * Returns undefined if the path does not satisfy the circuit. Run the witness calculator to obtain the error.
   */
  generate(map: WireMap, path: MerkleInputs): Witness | undefined {
    this.wipe();
    try {
      return this.generateNext(map, path);
    } finally {
      this.wipe();
    }
  }

  /**
   * Generates a witness like `generate`, but reuses the hashes of levels that are unchanged from earlier paths. The path
   * `following` is hashed in the spare lane, so a next call for that same object only copies the wires. Intermediate
   * values remain in memory until `wipe` is called.
   */
  generateNext(map: WireMap, path: MerkleInputs, following = path): Witness | undefined {
    if (!isWellFormed(path)) return undefined;
    if (this.#currentMap !== map) this.#switchMap(map);
    try {
      if (!this.#paths.includes(path)) this.#computeTables(map, [path, isWellFormed(following) ? following : path]);
    } catch (error) {
      // Wipe the value tables, because they may hold new inputs with stale hashes that the next call would reuse.
      this.wipe();
      throw error;
    }
    const lane = this.#paths.indexOf(path);
    const top = levelValue(map.depth - 1, LEVEL_VALUES.parent);
    if (!this.#areEqual(lane, top, VALUES.root)) return undefined;
    const { memory, exports } = this.#kernels;
    const wires = map.sources.length;
    exports.words_gather(this.#witnessAt, this.#at(0, lane), this.#sourcesAt, wires);
    return { wires, values: new Uint8Array(memory.buffer, this.#witnessAt, wires * WORDS_BYTES) };
  }

  /** Zeroes the intermediate values of the last paths, but not the returned witness. */
  wipe(): void {
    if (this.#currentMap === undefined) return;
    const { lanes, exports } = this.#kernels;
    const values = levelValue(this.#currentMap.depth, 0);
    exports.words_clear(this.#packsAt, Math.ceil((this.#valuesAt - this.#packsAt) / WORDS_BYTES));
    for (let lane = 0; lane < lanes; lane++) exports.words_clear(this.#at(0, lane), values);
    this.#currentMap = undefined;
    this.#paths = [];
  }

  #switchMap(map: WireMap): void {
    const { sources, packs } = map;
    invariant(
      sources.length <= WIRES_MAX && packs.every((pack) => pack < POSEIDON_TRACE_PACKS),
      'the wire map must not exceed the capacity of the witness generator',
    );
    this.wipe();
    new Uint32Array(this.#kernels.memory.buffer, this.#sourcesAt, sources.length).set(sources);
    this.#currentMap = map;
  }

  #at(value: number, lane = 0): number {
    return this.#valuesAt + lane * TABLE_BYTES + value * WORDS_BYTES;
  }

  #pack(index: number): number {
    return this.#packsAt + index * this.#kernels.packBytes;
  }

  /** Fills the value table of each lane for one of `paths`. */
  #computeTables({ depth, packs }: WireMap, paths: readonly MerkleInputs[]): void {
    for (const [lane, path] of paths.entries()) this.#writeInputs(lane, path, depth);
    this.#computeGlobals();
    for (let level = 0; level < depth; level++) {
      const changed = paths.map(({ pathBits }, lane) => this.#orderChildren(lane, level, pathBits[level] === 1n));
      if (changed.includes(true)) this.#hashLevel(level, packs);
    }
    this.#paths = paths;
  }

  #writeInputs(lane: number, { root, externalHash, leaf, siblings, pathBits }: MerkleInputs, depth: number): void {
    invariant(siblings.length === depth && pathBits.length === depth, 'the path length must equal the circuit depth');
    const put = (value: number, element: bigint): void => {
      invariant(
        element >= 0n && element < R,
        'Merkle path elements must be canonical (non-negative and below the field modulus)',
      );
      writeInteger(this.#view, this.#at(value, lane), element);
    };
    put(VALUES.one, 1n);
    put(VALUES.root, root);
    put(VALUES.externalHash, externalHash);
    put(VALUES.leaf, leaf);
    for (let level = 0; level < depth; level++) {
      put(levelValue(level, LEVEL_VALUES.sibling), siblings[level] as bigint);
      // The other words of a bit are always zero.
      this.#view.setUint8(this.#at(levelValue(level, LEVEL_VALUES.pathBit), lane), pathBits[level] === 1n ? 1 : 0);
    }
  }

  /**
   * Writes a level's node and its two hash inputs, and returns whether the inputs changed. Wiped memory holds zeros and
   * no node is zero, so every level counts as changed after a wipe.
   */
  #orderChildren(lane: number, level: number, isRightChild: boolean): boolean {
    const node = levelValue(level, LEVEL_VALUES.node);
    const sibling = levelValue(level, LEVEL_VALUES.sibling);
    this.#update(lane, node, level === 0 ? VALUES.leaf : levelValue(level - 1, LEVEL_VALUES.parent));
    const hasNewLeft = this.#update(lane, levelValue(level, LEVEL_VALUES.left), isRightChild ? sibling : node);
    const hasNewRight = this.#update(lane, levelValue(level, LEVEL_VALUES.right), isRightChild ? node : sibling);
    return hasNewLeft || hasNewRight;
  }

  /** Copies the value `source` to the value `target`, and returns whether that changed it. */
  #update(lane: number, target: number, source: number): boolean {
    if (this.#areEqual(lane, target, source)) return false;
    const to = this.#at(target, lane) >> 2;
    const from = this.#at(source, lane) >> 2;
    for (let i = 0; i < WORDS_U32; i++) this.#words[to + i] = this.#words[from + i] as number;
    return true;
  }

  #areEqual(lane: number, a: number, b: number): boolean {
    const first = this.#at(a, lane) >> 2;
    const second = this.#at(b, lane) >> 2;
    for (let i = 0; i < WORDS_U32; i++) if (this.#words[first + i] !== this.#words[second + i]) return false;
    return true;
  }

  /** Computes the inverse of the leaf and the square of the external hash, in each lane. */
  #computeGlobals(): void {
    const { exports, element } = this.#kernels;
    const x = this.#pack(0);
    const z = this.#pack(1);
    const work = this.#pack(PACKS - 17);
    exports.fr_read(x, this.#at(VALUES.leaf), TABLE_BYTES, element('fr_plain'));
    exports.fr_inverse(z, x, work);
    exports.fr_write(this.#at(VALUES.leafInverse), TABLE_BYTES, z);
    exports.fr_read(x, this.#at(VALUES.externalHash), TABLE_BYTES, element('fr_plain'));
    exports.fr_sqr(z, x);
    exports.fr_write(this.#at(VALUES.externalHashSquared), TABLE_BYTES, z);
  }

  /** Hashes a level in each lane. Stores the hash, and the intermediate values whose indices are in `packs`. */
  #hashLevel(level: number, packs: Uint32Array): void {
    const { exports, element, packBytes } = this.#kernels;
    const left = this.#pack(0);
    const right = this.#pack(1);
    const hash = this.#pack(2);
    const work = this.#pack(3);
    const trace = this.#pack(PACKS);
    const plain = element('fr_plain');
    const valueAt = (value: number): number => this.#at(levelValue(level, value));
    exports.fr_read(left, valueAt(LEVEL_VALUES.left), TABLE_BYTES, plain);
    exports.fr_read(right, valueAt(LEVEL_VALUES.right), TABLE_BYTES, plain);
    // Generated by `poseidonKernels` in kernels/poseidon-kernels.ts.
    exports.poseidon2_trace(hash, trace, left, right, RESERVED_BYTES, work);
    exports.fr_write(valueAt(LEVEL_VALUES.parent), TABLE_BYTES, hash);
    const traceAt = valueAt(LEVEL_VALUES.trace);
    for (let i = 0; i < packs.length; i++) {
      const pack = packs[i] as number;
      exports.fr_write(traceAt + pack * WORDS_BYTES, TABLE_BYTES, trace + pack * packBytes);
    }
  }
}

/**
 * Tests a wire map by comparing the witnesses of this generator and of circom's calculator for two sample paths.
 *
 * At each level, one path goes left and the other goes right. Both paths are needed because some wires have equal
 * values on one of the paths: for example, a node equals the left hash input if it is a left child. A map that swaps
 * such wires produces a wrong witness only for the other path. Throws `artifact_corrupt` if the calculator rejects a
 * valid path, or `circuit_wasm_invalid` if the calculator malfunctions.
 */
export async function matchesCalculator(
  map: WireMap,
  calculator: Pick<WitnessCalculator, 'run'>,
  module: KernelModule,
): Promise<boolean> {
  const generator = await MerkleWitnessGenerator.create(module);
  return [0, 1].every((variant) => {
    const path = samplePath(map.depth, variant);
    const expected = witnessOf(calculator, path);
    const generated = generator.generate(map, path);
    return generated !== undefined && Buffer.compare(generated.values, expected.values) === 0;
  });
}

function witnessOf(calculator: Pick<WitnessCalculator, 'run'>, path: MerkleInputs): Witness {
  try {
    return calculator.run({
      root: path.root.toString(),
      externalHash: path.externalHash.toString(),
      leaf: path.leaf.toString(),
      siblings: path.siblings.map(String),
      pathBits: path.pathBits.map(String),
    });
  } catch (cause) {
    const { code, message } = ZkraftError.from(cause);
    if (code === 'circuit_wasm_invalid') throw cause;
    const text = `the witness calculator does not implement the Merkle circuit described by the wire names: ${message}`;
    throw new ZkraftError('artifact_corrupt', text, { field: 'wasm', cause });
  }
}

function samplePath(depth: number, variant: number): MerkleInputs {
  const element = (name: string): bigint => BigInt(`0x${sha256Hex(`zkraft trial ${variant} ${name}`)}`) % R;
  const levels = Array.from({ length: depth }, (_, level) => level);
  const leaf = element('leaf');
  const siblings = levels.map((level) => element(`sibling ${level}`));
  const pathBits = levels.map((level) => BigInt((level + variant) % 2));
  const root = siblings.reduce(
    (node, sibling, level) =>
      pathBits[level] === 1n ? poseidon2Reference(sibling, node) : poseidon2Reference(node, sibling),
    leaf,
  );
  return { root, externalHash: element('externalHash'), leaf, siblings, pathBits };
}
