/**
 * The built-in witness generator for the transition circuits. It produces the same bytes as circom's calculator.
 *
 * As in ../merkle/witness-generator.ts, all values go to a table, and a wire map then selects the wires. The table is
 * filled in the order of signals.ts: a signal takes one entry, and a Poseidon component takes `HASH_VALUES` entries.
 */
import { R, readInteger, writeInteger, ZkraftError } from '../../../common/core/index.ts';
import { sha256Hex } from '../../../common/node/index.ts';
import type { Witness } from '../../formats/index.ts';
import {
  createKernelMemory,
  instantiateKernels,
  type KernelModule,
  type Kernels,
  POSEIDON_TRACE_PACKS,
  poseidonParameterBytes,
  RESERVED_BYTES,
  writePoseidonParameters,
} from '../../kernels/index.ts';
import type { CircuitInput, WireMap } from '../../types.ts';
import type { WitnessGenerator } from '../../witness/generator.ts';
import type { WitnessCalculator } from '../../witness/index.ts';
import { readSignals } from '../../witness/input.ts';
import { poseidonTraceNames, sharedWords } from '../merkle/wire-map.ts';
import { type TransitionCircuit, transitionCircuit } from './ids.ts';
import { type Evaluation, evaluate, type HashInput, type Inputs, inputLengths } from './signals.ts';

const VALUE_BYTES = 32;
/** Offsets of the values of one Poseidon component. */
const HASH = { left: 0, right: 1, out: 2, trace: 3 } as const;
const HASH_VALUES = HASH.trace + POSEIDON_TRACE_PACKS;
/** Scratch packs before the trace: 3 for the inputs and the output of the hash, and 6 for Poseidon. */
const PACKS = 3 + 6;

/** Maps each wire, given its name, to an entry of the value table. Returns undefined if a name is not recognized. */
export function mapTransitionWires(names: readonly string[], circuit: TransitionCircuit): WireMap | undefined {
  const signals = new Map([['one', 0]]);
  const hashes = new Map<string, number>();
  let next = 1;
  evaluate(circuit, new Map(), {
    signal: (value, name) => {
      signals.set(`main.${name}`, next);
      next += 1;
      return value;
    },
    hash: (inputs) =>
      inputs.map(({ name }) => {
        hashes.set(`main.${name}`, next);
        next += HASH_VALUES;
        return 0n;
      }),
  });
  const offsets = new Map<string, number>([
    ['inputs[0]', HASH.left],
    ['inputs[1]', HASH.right],
    ['out', HASH.out],
    ...poseidonTraceNames().map(([name, pack]) => [name, HASH.trace + pack] as const),
  ]);
  const sources: number[] = [];
  const packs = new Set<number>();
  for (const name of names) {
    const dot = name.indexOf('.', name.indexOf('.hash[') + 1);
    const first = hashes.get(name.slice(0, dot));
    const offset = offsets.get(name.slice(dot + 1));
    const source = first === undefined || offset === undefined ? signals.get(name) : first + offset;
    if (source === undefined) return undefined;
    sources.push(source);
    if (offset !== undefined && offset >= HASH.trace) packs.add(offset - HASH.trace);
  }
  const ascending = [...packs].sort((a, b) => a - b);
  return { depth: circuit.depth, sources: sharedWords(sources), packs: sharedWords(ascending) };
}

export class TransitionWitnessGenerator implements WitnessGenerator {
  readonly #kernels: Kernels;
  readonly #packsAt: number;
  readonly #valuesAt: number;
  /** Address of the next entry of the value table. */
  #nextAt = 0;
  /** End of the memory that the current witness has used. */
  #usedTo = 0;

  /** Creates a generator with its own memory, which grows to about 70 bytes per wire of the largest circuit. */
  static async create(module: KernelModule): Promise<TransitionWitnessGenerator> {
    return new TransitionWitnessGenerator(await instantiateKernels(module, createKernelMemory()));
  }

  private constructor(kernels: Kernels) {
    this.#kernels = kernels;
    this.#packsAt = RESERVED_BYTES + poseidonParameterBytes(kernels);
    this.#valuesAt = this.#packsAt + (PACKS + POSEIDON_TRACE_PACKS) * kernels.packBytes;
    this.#reserve(this.#valuesAt);
    writePoseidonParameters(kernels, RESERVED_BYTES);
  }

  prepare(circuitId: string, map: WireMap, inputs: readonly CircuitInput[]): (() => Witness | undefined)[] {
    const circuit = transitionCircuit(circuitId);
    return inputs.map((input) => () => circuit && this.generate(circuit, map, input));
  }

  /** Does nothing, because `generate` keeps no values. */
  wipe(): void {}

  /**
   * Generates a witness and wipes the intermediate values. Returns undefined if the input is malformed or does not
   * satisfy the circuit. Run the witness calculator to obtain the error.
   */
  generate(circuit: TransitionCircuit, map: WireMap, input: CircuitInput): Witness | undefined {
    const inputs = readInputs(circuit, input);
    if (inputs === undefined) return undefined;
    try {
      const { derived, isSatisfied } = this.#fill(circuit, inputs, map.packs);
      const isValid = isSatisfied && Object.entries(derived).every(([name, value]) => inputs.get(name)?.[0] === value);
      return isValid ? this.#gather(map.sources) : undefined;
    } finally {
      this.#kernels.exports.words_clear(this.#packsAt, Math.ceil((this.#usedTo - this.#packsAt) / VALUE_BYTES));
      this.#usedTo = 0;
    }
  }

  /**
   * Tests a wire map by comparing this generator with circom's calculator on a sample input, whose path turns both
   * ways. Returns false if the witnesses differ or the calculator rejects the sample.
   */
  matchesCalculator(circuit: TransitionCircuit, map: WireMap, calculator: Pick<WitnessCalculator, 'run'>): boolean {
    const sample = sampleInput(circuit);
    const input = { ...sample, ...this.#fill(circuit, readSignals(sample), map.packs).derived };
    const generated = this.generate(circuit, map, input);
    try {
      return generated !== undefined && Buffer.compare(generated.values, calculator.run(input).values) === 0;
    } catch (error) {
      if (['invalid_input', 'unsatisfied_constraint'].includes(ZkraftError.from(error).code)) return false;
      throw error;
    }
  }

  #fill(circuit: TransitionCircuit, inputs: Inputs, packs: Uint32Array): Evaluation {
    this.#nextAt = this.#valuesAt;
    const signal = (value: bigint): bigint => {
      writeInteger(this.#reserve(this.#nextAt + VALUE_BYTES), this.#nextAt, value);
      this.#nextAt += VALUE_BYTES;
      return value;
    };
    signal(1n);
    return evaluate(circuit, inputs, { signal, hash: (hashes) => this.#hash(hashes, packs) });
  }

  /** Hashes one input per SIMD lane. Surplus lanes write beyond the last entry, where later entries overwrite them. */
  #hash(inputs: readonly HashInput[], packs: Uint32Array): bigint[] {
    const { exports, element, lanes, packBytes } = this.#kernels;
    const stride = HASH_VALUES * VALUE_BYTES;
    const firstAt = this.#nextAt;
    const at = (i: number, offset: number): number => firstAt + i * stride + offset * VALUE_BYTES;
    const pack = (index: number): number => this.#packsAt + index * packBytes;
    const view = this.#reserve(at(inputs.length + lanes, 0));
    for (const [i, { left, right }] of inputs.entries()) {
      writeInteger(view, at(i, HASH.left), left);
      writeInteger(view, at(i, HASH.right), right);
    }
    for (let i = 0; i < inputs.length; i += lanes) {
      exports.fr_read(pack(0), at(i, HASH.left), stride, element('fr_plain'));
      exports.fr_read(pack(1), at(i, HASH.right), stride, element('fr_plain'));
      exports.poseidon2_trace(pack(2), pack(PACKS), pack(0), pack(1), RESERVED_BYTES, pack(3));
      exports.fr_write(at(i, HASH.out), stride, pack(2));
      for (const index of packs) exports.fr_write(at(i, HASH.trace + index), stride, pack(PACKS + index));
    }
    this.#nextAt = at(inputs.length, 0);
    return inputs.map((_, i) => readInteger(view, at(i, HASH.out)));
  }

  #gather(sources: Uint32Array): Witness {
    const wires = sources.length;
    const witnessAt = this.#nextAt;
    const sourcesAt = this.#nextAt + wires * VALUE_BYTES;
    const { buffer } = this.#reserve(sourcesAt + sources.byteLength);
    new Uint32Array(buffer, sourcesAt, wires).set(sources);
    this.#kernels.exports.words_gather(witnessAt, this.#valuesAt, sourcesAt, wires);
    return { wires, values: new Uint8Array(buffer).slice(witnessAt, sourcesAt) };
  }

  /** Grows the memory to at least `end` bytes and returns a view of it. */
  #reserve(end: number): DataView {
    const { memory } = this.#kernels;
    this.#usedTo = Math.max(this.#usedTo, end);
    const missing = end - memory.buffer.byteLength;
    if (missing > 0) memory.grow(Math.ceil(missing / 65_536));
    return new DataView(memory.buffer);
  }
}

/** Returns the values of the input, or undefined unless it has exactly the signals of the circuit. */
function readInputs(circuit: TransitionCircuit, input: CircuitInput): Inputs | undefined {
  const lengths = Object.entries(inputLengths(circuit));
  try {
    const inputs = readSignals(input);
    const isComplete = lengths.every(([name, length]) => inputs.get(name)?.length === length);
    return isComplete && inputs.size === lengths.length ? inputs : undefined;
  } catch (error) {
    if (error instanceof ZkraftError) return undefined;
    throw error;
  }
}

/** Returns an input that is valid except for the public inputs that `evaluate` derives. */
function sampleInput(circuit: TransitionCircuit): CircuitInput {
  const { type, depth, capacity: n } = circuit;
  const elements = (name: string, length: number): bigint[] =>
    Array.from({ length }, (_, i) => BigInt(`0x${sha256Hex(`zkraft trial ${name} ${i}`)}`) % R);
  const position = 0x5555_5555 % 2 ** depth;
  const leaves = elements('leaf', n + 1);
  if (type === 'update') {
    // All updates replace the same leaf, so they have the same siblings.
    const indices = Array(n).fill(position);
    const siblings = Array(n).fill(elements('sibling', depth));
    return { indices, siblings, oldLeaves: leaves.slice(0, n), newLeaves: leaves.slice(1) };
  }
  const offset = position % n;
  const count = Math.ceil((n - offset) / 2);
  return {
    start: position,
    count,
    challenge: leaves[n] as bigint,
    leaves: leaves.slice(0, n).fill(0n, offset + count),
    siblings: elements('sibling', depth - Math.log2(n)),
  };
}
