/**
 * The built-in witness generator for the Merkle circuit. The generator uses the Poseidon kernels and produces the same
 * bytes as circom's witness calculator in about a tenth of the time.
 *
 * The caller supplies the nodes on the path, so the levels can be hashed in parallel SIMD lanes. The generator then
 * checks that each level's hash equals the next node on the path. All results are written to a value table and then
 * copied to the wires according to the wire map (see wire-map.ts).
 */
import { invariant, R, readInteger, writeInteger, ZkraftError } from '../../../common/core/index.ts';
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
import { createLaneHash } from '../../kernels/lane-hash.ts';
import type { WireMap } from '../../types.ts';
import type { WitnessGenerator } from '../../witness/generator.ts';
import type { WitnessCalculator } from '../../witness/index.ts';
import { type MerklePathValues, nodesOnPaths, readMerkleInputs } from './circuit.ts';
import { LEVEL_VALUES, levelValue, VALUES, VALUES_MAX, VALUES_PER_LEVEL, WIRES_MAX } from './wire-map.ts';

const WORDS_U32 = WORDS_BYTES / 4;
const SOURCE_BYTES = 4;
const LEVEL_BYTES = VALUES_PER_LEVEL * WORDS_BYTES;
/**
 * Scratch space in packs (one field element per SIMD lane): 3 for the hash inputs and output, 6 for Poseidon and 17 for
 * an inversion.
 */
const PACKS = 3 + 6 + 17;

/** Combines a `MerkleWitnessGenerator` with a hasher that computes the nodes on the paths. */
export async function createMerkleGenerator(module: KernelModule): Promise<WitnessGenerator> {
  const hash = await createLaneHash(module);
  const generator = await MerkleWitnessGenerator.create(module);
  return {
    prepare(_circuitId, map, inputs) {
      const paths = inputs.map((input) => readMerkleInputs(input, map.depth));
      const wellFormed = paths.filter((path) => path !== undefined);
      let nodes: bigint[][] | undefined;
      return paths.map((path) => () => {
        nodes ??= nodesOnPaths(hash, wellFormed);
        if (path === undefined) return undefined;
        return generator.generateNext(map, { ...path, nodes: nodes[wellFormed.indexOf(path)] as bigint[] });
      });
    },
    wipe: () => generator.wipe(),
  };
}

export class MerkleWitnessGenerator {
  readonly #kernels: Kernels;
  readonly #packsAt: number;
  readonly #valuesAt: number;
  readonly #sourcesAt: number;
  readonly #witnessAt: number;
  /** Wire map of the path that is currently in the value table. */
  #currentMap: WireMap | undefined;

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
    this.#sourcesAt = this.#valuesAt + VALUES_MAX * WORDS_BYTES;
    this.#witnessAt = this.#sourcesAt + WIRES_MAX * SOURCE_BYTES;
    const missing = this.#witnessAt + WIRES_MAX * WORDS_BYTES - kernels.memory.buffer.byteLength;
    if (missing > 0) kernels.memory.grow(Math.ceil(missing / 65_536));
  }

  /**
   * Generates a witness and wipes the intermediate values. The result is a view that is valid until the next call, and
   * the caller must wipe that view. The values in `path` must be reduced modulo the field order, and the arrays in
   * `path` must have length `map.depth`.
   *
   * Returns undefined if the path does not satisfy the circuit. Run the witness calculator to obtain the error.
   */
  generate(map: WireMap, path: MerklePathValues): Witness | undefined {
    this.wipe();
    try {
      return this.generateNext(map, path);
    } finally {
      this.wipe();
    }
  }

  /**
   * Generates a witness like `generate`, but reuses the hashes of levels that are unchanged from the previous path.
   * Intermediate values remain in memory until `wipe` is called.
   */
  generateNext(map: WireMap, path: MerklePathValues): Witness | undefined {
    const { depth, sources, packs } = map;
    invariant(
      [path.siblings, path.pathBits, path.nodes].every(({ length }) => length === depth),
      'the path length must equal the circuit depth',
    );
    invariant(
      sources.length <= WIRES_MAX && packs.every((pack) => pack < POSEIDON_TRACE_PACKS),
      'the wire map must not exceed the capacity of the witness generator',
    );
    if (path.leaf === 0n || path.pathBits.some((bit) => bit !== 0n && bit !== 1n)) return undefined;
    const { lanes } = this.#kernels;
    if (this.#currentMap !== map) this.wipe();
    this.#currentMap = map;
    try {
      const changed = this.#writeInputs(path);
      this.#computeGlobals();
      for (let level = 0; level < depth; level += lanes) {
        const hasChangedLevel = changed.subarray(level, level + lanes).includes(1);
        if (hasChangedLevel) this.#hashLevels(level, packs);
      }
      return this.#leadsToRoot(depth) ? this.#gather(sources) : undefined;
    } catch (error) {
      // Wipe the value table, because it may hold new inputs with stale hashes that the next call would reuse.
      this.wipe();
      throw error;
    }
  }

  /** Zeroes the intermediate values of the last path, but not the returned witness. */
  wipe(): void {
    if (this.#currentMap === undefined) return;
    const { lanes, exports } = this.#kernels;
    const end = this.#at(levelValue(Math.ceil(this.#currentMap.depth / lanes) * lanes, 0));
    exports.words_clear(this.#packsAt, Math.ceil((end - this.#packsAt) / WORDS_BYTES));
    this.#currentMap = undefined;
  }

  #at(value: number): number {
    return this.#valuesAt + value * WORDS_BYTES;
  }

  #pack(index: number): number {
    return this.#packsAt + index * this.#kernels.packBytes;
  }

  /** Writes the inputs to the value table. Returns one flag per level, set to 1 if that level's hash inputs changed. */
  #writeInputs({ root, externalHash, leaf, siblings, pathBits, nodes }: MerklePathValues): Uint8Array {
    const view = new DataView(this.#kernels.memory.buffer);
    const changed = new Uint8Array(nodes.length);
    const put = (value: number, element: bigint): void => {
      invariant(
        element >= 0n && element < R,
        'Merkle path elements must be canonical (non-negative and below the field modulus)',
      );
      writeInteger(view, this.#at(value), element);
    };
    put(VALUES.one, 1n);
    put(VALUES.root, root);
    put(VALUES.externalHash, externalHash);
    put(VALUES.leaf, leaf);
    nodes.forEach((node, level) => {
      const sibling = siblings[level] as bigint;
      const bit = pathBits[level] as bigint;
      const left = bit === 0n ? node : sibling;
      const right = bit === 0n ? sibling : node;
      const has = (value: number, element: bigint): boolean =>
        readInteger(view, this.#at(levelValue(level, value))) === element;
      // Wiped memory holds zeros and no path node is zero, so every level counts as changed after a wipe.
      if (!has(LEVEL_VALUES.left, left) || !has(LEVEL_VALUES.right, right)) changed[level] = 1;
      put(levelValue(level, LEVEL_VALUES.sibling), sibling);
      put(levelValue(level, LEVEL_VALUES.pathBit), bit);
      put(levelValue(level, LEVEL_VALUES.node), node);
      put(levelValue(level, LEVEL_VALUES.left), left);
      put(levelValue(level, LEVEL_VALUES.right), right);
    });
    return changed;
  }

  /** Computes the inverse of the leaf and the square of the external hash. */
  #computeGlobals(): void {
    const { exports, element } = this.#kernels;
    const x = this.#pack(0);
    const z = this.#pack(1);
    const work = this.#pack(PACKS - 17);
    exports.fr_read(x, this.#at(VALUES.leaf), 0, element('fr_plain'));
    exports.fr_inverse(z, x, work);
    exports.fr_write(this.#at(VALUES.leafInverse), 0, z);
    exports.fr_read(x, this.#at(VALUES.externalHash), 0, element('fr_plain'));
    exports.fr_sqr(z, x);
    exports.fr_write(this.#at(VALUES.externalHashSquared), 0, z);
  }

  /**
   * Hashes one tree level per SIMD lane, starting at `level`. Stores each hash in the value table, together with the
   * intermediate values whose indices are in `packs`. Lanes beyond the tree depth hash zeros and are ignored.
   */
  #hashLevels(level: number, packs: Uint32Array): void {
    const { exports, element, packBytes } = this.#kernels;
    const left = this.#pack(0);
    const right = this.#pack(1);
    const hash = this.#pack(2);
    const work = this.#pack(3);
    const trace = this.#pack(PACKS);
    const plain = element('fr_plain');
    const valueAt = (value: number): number => this.#at(levelValue(level, value));
    exports.fr_read(left, valueAt(LEVEL_VALUES.left), LEVEL_BYTES, plain);
    exports.fr_read(right, valueAt(LEVEL_VALUES.right), LEVEL_BYTES, plain);
    // Generated by `poseidonKernels` in kernels/poseidon-kernels.ts.
    exports.poseidon2_trace(hash, trace, left, right, RESERVED_BYTES, work);
    exports.fr_write(valueAt(LEVEL_VALUES.parent), LEVEL_BYTES, hash);
    const traceAt = valueAt(LEVEL_VALUES.trace);
    for (const pack of packs) {
      exports.fr_write(traceAt + pack * WORDS_BYTES, LEVEL_BYTES, trace + pack * packBytes);
    }
  }

  #leadsToRoot(depth: number): boolean {
    const words = new Uint32Array(this.#kernels.memory.buffer);
    const areEqual = (a: number, b: number): boolean => {
      const first = this.#at(a) / 4;
      const second = this.#at(b) / 4;
      for (let i = 0; i < WORDS_U32; i++) if (words[first + i] !== words[second + i]) return false;
      return true;
    };
    for (let level = 0; level < depth; level++) {
      const above = level + 1 < depth ? levelValue(level + 1, LEVEL_VALUES.node) : VALUES.root;
      if (!areEqual(levelValue(level, LEVEL_VALUES.parent), above)) return false;
    }
    return areEqual(levelValue(0, LEVEL_VALUES.node), VALUES.leaf);
  }

  #gather(sources: Uint32Array): Witness {
    const { memory, exports } = this.#kernels;
    const wires = sources.length;
    new Uint32Array(memory.buffer, this.#sourcesAt, wires).set(sources);
    exports.words_gather(this.#witnessAt, this.#valuesAt, this.#sourcesAt, wires);
    return { wires, values: new Uint8Array(memory.buffer, this.#witnessAt, wires * WORDS_BYTES) };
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

function witnessOf(calculator: Pick<WitnessCalculator, 'run'>, path: MerklePathValues): Witness {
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

function samplePath(depth: number, variant: number): MerklePathValues {
  const element = (name: string): bigint => BigInt(`0x${sha256Hex(`zkraft trial ${variant} ${name}`)}`) % R;
  const levels = Array.from({ length: depth }, (_, level) => level);
  const inputs = {
    root: 0n,
    externalHash: element('externalHash'),
    leaf: element('leaf'),
    siblings: levels.map((level) => element(`sibling ${level}`)),
    pathBits: levels.map((level) => BigInt((level + variant) % 2)),
  };
  const nodes = nodesOnPaths(poseidon2Reference, [inputs])[0] as bigint[];
  const node = nodes.at(-1) as bigint;
  const sibling = inputs.siblings.at(-1) as bigint;
  const root = inputs.pathBits.at(-1) === 1n ? poseidon2Reference(sibling, node) : poseidon2Reference(node, sibling);
  return { ...inputs, root, nodes };
}
