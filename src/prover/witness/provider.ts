/**
 * Supplies witnesses inside a proving thread. Uses the built-in generator of a built-in circuit where possible, and
 * circom's witness calculator otherwise.
 */

import { LRUCache } from 'lru-cache';
import { invariant, R, ZkraftError } from '../../common/index.ts';
import { requireWasmThread, type WasmThread } from '../backends/wasm/index.ts';
import { type BuiltInCircuit, builtInCircuit } from '../circuits/built-in.ts';
import {
  explainMerkleFailure,
  type Hash2,
  indexBits,
  type MerklePathValues,
  merkleInput,
  merkleWires,
  nodesOnPath,
  readMerkleInputs,
} from '../circuits/merkle/index.ts';
import { type Witness, witnessValue } from '../formats/index.ts';
import type { SharedCircuit } from '../threads/tasks.ts';
import type { BackendName, CircuitInput, MerklePath, MerkleWireMap, PathStatement } from '../types.ts';
import { type RunOptions, requireSameCircuit, WitnessCalculator } from './index.ts';

/** Maximum number of witness calculators that one thread caches. */
const CALCULATORS_MAX = 8;
/**
 * Limit on the total .wasm size of cached calculators. The compiled code is several times larger. A calculator that
 * exceeds the limit by itself is still cached, but evicts all others.
 */
const CALCULATOR_BYTES_MAX = 64 * 1024 * 1024;

/** The inputs of one witness, and a check to run on the result. */
export interface WitnessRequest {
  /** Returns the input for the witness calculator. */
  readonly input: () => CircuitInput;
  readonly options: RunOptions;
  /** Returns the input for the built-in generator, or undefined if the generator cannot handle this request. */
  readonly path: (depth: number, hash: Hash2) => MerklePathValues | undefined;
  readonly check: (witness: Witness) => void;
  /** Leaf index of a Merkle request, which `check` compares with the witness. */
  readonly leafIndex?: number;
}

export class WitnessProvider {
  readonly #calculators = new LRUCache<string, WitnessCalculator>({
    max: CALCULATORS_MAX,
    maxSize: CALCULATOR_BYTES_MAX,
  });
  readonly #wasm: WasmThread | undefined;
  #hasUsedGenerator = false;

  constructor(wasm: WasmThread | undefined) {
    this.#wasm = wasm;
  }

  async warm(backend: BackendName, circuit: SharedCircuit): Promise<void> {
    // With the built-in generator, the calculator is only a fallback and is compiled on first use.
    if (usesGenerator(backend, circuit)) {
      const thread = requireWasmThread(this.#wasm);
      await (transitionCircuit(circuit) ? thread.transitionWitnessGenerator() : thread.merkleWitnessGenerator());
    } else if (circuit.wasm) this.#calculatorFor(circuit);
  }

  /**
   * Computes a witness and runs `request.check` on it. The next call may overwrite the returned witness. With
   * `isBatchItem`, the built-in generator keeps intermediate values for later items of the batch until `wipe` is
   * called.
   */
  async create(
    backend: BackendName,
    circuit: SharedCircuit,
    request: WitnessRequest,
    isBatchItem = false,
  ): Promise<Witness> {
    const generated = usesGenerator(backend, circuit) ? await this.#generate(circuit, request, isBatchItem) : undefined;
    // If the built-in generator produced no witness, circom's calculator computes the witness or reports the input
    // error.
    const witness = generated ?? this.#calculatorFor(circuit).run(request.input(), request.options);
    try {
      request.check(witness);
    } catch (error) {
      witness.values.fill(0);
      throw error;
    }
    return witness;
  }

  /** Zeroes the private intermediate values that the built-in generator keeps between batch items. */
  async wipe(): Promise<void> {
    if (this.#hasUsedGenerator) (await requireWasmThread(this.#wasm).merkleWitnessGenerator()).wipe();
  }

  #calculatorFor({ digest, wasm, key, witnessLimits }: SharedCircuit): WitnessCalculator {
    if (wasm === undefined) {
      const message = 'the circuit has no witness calculator; pass wasm to circuitFromFiles, or call proveWitness';
      throw new ZkraftError('circuit_wasm_invalid', message, { field: 'wasm' });
    }
    const cacheKey = `${digest} ${witnessLimits?.memoryBytes} ${witnessLimits?.timeoutMs}`;
    let calculator = this.#calculators.get(cacheKey);
    if (calculator === undefined) {
      calculator = new WitnessCalculator(new Uint8Array(wasm), witnessLimits);
      requireSameCircuit(calculator, key.header);
      // Cap the reported size. Otherwise, the cache would reject a calculator larger than CALCULATOR_BYTES_MAX, and
      // every proof would then compile the calculator again.
      this.#calculators.set(cacheKey, calculator, { size: Math.min(wasm.byteLength, CALCULATOR_BYTES_MAX) });
    }
    return calculator;
  }

  async #generate(circuit: MappedCircuit, request: WitnessRequest, isBatchItem: boolean): Promise<Witness | undefined> {
    const thread = requireWasmThread(this.#wasm);
    const wires = circuit.merkleWires;
    const transition = transitionCircuit(circuit);
    if (transition) return (await thread.transitionWitnessGenerator()).generate(transition, wires, request.input());
    const path = request.path(wires.depth, await thread.hash2());
    const generator = await thread.merkleWitnessGenerator();
    this.#hasUsedGenerator = true;
    return path && (isBatchItem ? generator.generateNext(wires, path) : generator.generate(wires, path));
  }
}

type MappedCircuit = SharedCircuit & { readonly merkleWires: MerkleWireMap };

function transitionCircuit({ circuitId }: SharedCircuit): BuiltInCircuit | undefined {
  const circuit = builtInCircuit(circuitId);
  return circuit?.type === 'merkle' ? undefined : circuit;
}

/** Returns true if the built-in generator supports this backend and circuit. */
function usesGenerator(backend: BackendName, circuit: SharedCircuit): circuit is MappedCircuit {
  return backend === 'wasm' && circuit.merkleWires !== undefined;
}

/** Creates a request from raw circuit inputs. */
export function inputRequest(input: CircuitInput): WitnessRequest {
  const path = (depth: number, hash: Hash2): MerklePathValues | undefined => {
    const inputs = readMerkleInputs(input, depth);
    return inputs && { ...inputs, nodes: nodesOnPath(hash, inputs) };
  };
  return { input: () => input, options: {}, path, check: () => {} };
}

/** Creates one request per statement. All paths must have the same depth. */
export function merkleRequests(circuitId: string, statements: readonly PathStatement[]): WitnessRequest[] {
  const paths = statements.map(({ path }) => path);
  let nodes: bigint[][] | undefined;
  return statements.map((statement, i) =>
    merkleRequest(circuitId, statement, (hash) => {
      nodes ??= nodesOnPaths(hash, paths);
      return nodes[i] as bigint[];
    }),
  );
}

/**
 * Returns the leaf and its ancestors, excluding the root, for each path. The nodes of one level are hashed together to
 * fill the SIMD lanes, and consecutive paths share the hashes of their common ancestors.
 */
function nodesOnPaths(hash: Hash2, paths: readonly MerklePath[]): bigint[][] {
  const nodes = paths.map(({ leaf }) => [leaf]);
  const depth = paths[0]?.siblings.length ?? 0;
  for (let level = 0; level < depth - 1; level++) {
    const pairs: [bigint, bigint][] = [];
    const pairOfPath = paths.map(({ leafIndex, siblings }, i) => {
      const [node, sibling] = [nodes[i]?.[level] as bigint, siblings[level] as bigint];
      const [left, right] = (leafIndex >>> level) & 1 ? [sibling, node] : [node, sibling];
      const last = pairs.at(-1);
      if (last?.[0] !== left || last[1] !== right) pairs.push([left, right]);
      return pairs.length - 1;
    });
    const parents = hash.pairs?.(pairs.flat()) ?? pairs.map((pair) => hash(...pair));
    for (const [i, pair] of pairOfPath.entries()) nodes[i]?.push(parents[pair] as bigint);
  }
  return nodes;
}

function merkleRequest(
  circuitId: string,
  { path, externalHash }: PathStatement,
  nodesOf: (hash: Hash2) => readonly bigint[],
): WitnessRequest {
  const { root, leaf, leafIndex, siblings } = path;
  const depth = siblings.length;
  // Check that the witness contains the requested leaf, leaf index, root and external hash. Verifying the proof is not
  // enough: the leaf is private, so a proof for any other leaf of the tree would also verify.
  const check = (witness: Witness): void => {
    const wires = merkleWires(depth);
    const actual = {
      root: witnessValue(witness, wires.root),
      externalHash: witnessValue(witness, wires.externalHash),
      leaf: witnessValue(witness, wires.leaf),
      leafIndex: wires.pathBits.reduce((index, wire, bit) => index + Number(witnessValue(witness, wire)) * 2 ** bit, 0),
    };
    invariant(leaf > 0n && leaf < R, 'the leaf must be a non-zero field element');
    invariant(
      actual.root === root &&
        actual.externalHash === externalHash &&
        actual.leaf === leaf &&
        actual.leafIndex === leafIndex,
      `the witness computed for ${circuitId} must match the requested statement`,
    );
  };
  return {
    input: () => merkleInput({ leaf, leafIndex, externalHash, path }),
    options: { explain: explainMerkleFailure },
    path: (circuitDepth, hash) =>
      circuitDepth === depth
        ? {
            root,
            externalHash,
            leaf,
            siblings,
            pathBits: indexBits(leafIndex, depth).map(BigInt),
            nodes: nodesOf(hash),
          }
        : undefined,
    check,
    leafIndex,
  };
}
