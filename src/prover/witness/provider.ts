/**
 * Supplies witnesses inside a proving thread. Uses the built-in generator of a built-in circuit where possible, and
 * circom's witness calculator otherwise.
 */

import { LRUCache } from 'lru-cache';
import { ZkraftError } from '../../common/core/index.ts';
import type { Witness, ZkeyFile } from '../formats/index.ts';
import type { CircuitInput, WireMap, WitnessLimits } from '../types.ts';
import type { BuiltInWitnesses, GeneratorSupport, WitnessGenerator } from './generator.ts';
import { requireSameCircuit, WitnessCalculator } from './index.ts';
import { CALCULATOR_CACHE_BYTES, withCodeBytes } from './limits.ts';
import { collectGarbage } from './node-host.ts';

/** Maximum number of witness calculators that one thread caches. */
const CALCULATORS_MAX = 8;
/** Size from which the previous witness is freed before the next is computed. A collection takes milliseconds. */
const LARGE_WITNESS_WIRES = 2 ** 19;

/** The parts of a loaded circuit that witness generation needs. */
export interface WitnessCircuit {
  readonly digest: string;
  readonly circuitId: string;
  readonly key: Pick<ZkeyFile, 'header'>;
  readonly wasm?: SharedArrayBuffer | undefined;
  readonly witnessLimits?: WitnessLimits | undefined;
  readonly wireMap?: WireMap | undefined;
}

export class WitnessProvider {
  readonly #calculators = new LRUCache<string, WitnessCalculator>({
    max: CALCULATORS_MAX,
    maxSize: CALCULATOR_CACHE_BYTES,
  });
  readonly #builtIns: BuiltInWitnesses;
  readonly #generators = new Map<GeneratorSupport['create'], WitnessGenerator>();
  readonly #rewrite: boolean;
  /**
   * The last calculator that was too large for the cache. V8 shares the code of identical modules between threads, so
   * the scheduler counts it once.
   */
  #large: { readonly cacheKey: string; readonly calculator: WitnessCalculator } | undefined;

  constructor(builtIns: BuiltInWitnesses, rewrite = true) {
    this.#rewrite = rewrite;
    this.#builtIns = builtIns;
  }

  async warm(circuit: WitnessCircuit): Promise<void> {
    // With a built-in generator, the calculator is only a fallback and is compiled on first use.
    if ((await this.#generatorFor(circuit)) === undefined && circuit.wasm) this.#calculatorFor(circuit);
  }

  /** Computes one witness, which the caller must wipe. The next call may overwrite it. */
  async create(circuit: WitnessCircuit, input: CircuitInput): Promise<Witness> {
    if (circuit.key.header.wires >= LARGE_WITNESS_WIRES) collectGarbage();
    try {
      const [create] = this.createEach(circuit, [input]) as [() => Promise<Witness>];
      return await create();
    } finally {
      this.wipe();
    }
  }

  /**
   * Returns a function for each input that computes its witness as `create` does. A built-in generator shares work
   * between the inputs, and keeps intermediate values until `wipe` is called.
   */
  createEach(circuit: WitnessCircuit, inputs: readonly CircuitInput[]): (() => Promise<Witness>)[] {
    const { circuitId, wireMap } = circuit;
    const support = this.#builtIns.supportFor(circuitId) ?? {};
    let prepared: ReturnType<WitnessGenerator['prepare']> | undefined;
    return inputs.map((input, i) => async () => {
      if (wireMap && prepared === undefined) {
        const generator = await this.#generatorFor(circuit);
        prepared = generator?.prepare(circuitId, wireMap, inputs);
      }
      // If the generator produced no witness, circom's calculator computes the witness or reports the input error.
      const witness = prepared?.[i]?.() ?? this.#calculatorFor(circuit).run(input, support);
      try {
        support.check?.(witness, input);
      } catch (error) {
        witness.values.fill(0);
        throw error;
      }
      return witness;
    });
  }

  /** Zeroes the private intermediate values that the built-in generators keep between witnesses. */
  wipe(): void {
    for (const generator of this.#generators.values()) generator.wipe();
  }

  async #generatorFor({ circuitId, wireMap }: WitnessCircuit): Promise<WitnessGenerator | undefined> {
    const { kernel } = this.#builtIns;
    const create = this.#builtIns.supportFor(circuitId)?.generator?.create;
    if (kernel === undefined || wireMap === undefined || create === undefined) return undefined;
    if (!this.#generators.has(create)) this.#generators.set(create, await create(kernel));
    return this.#generators.get(create);
  }

  #calculatorFor({ digest, wasm, key, witnessLimits }: WitnessCircuit): WitnessCalculator {
    if (wasm === undefined) {
      const message = 'the circuit has no witness calculator';
      const remedy = 'pass wasm to circuitFromFiles, or call proveWitness';
      throw new ZkraftError('circuit_wasm_invalid', message, { field: 'wasm', remedy });
    }
    const cacheKey = `${digest} ${witnessLimits?.memoryBytes} ${witnessLimits?.timeoutMs}`;
    const cached = this.#large?.cacheKey === cacheKey ? this.#large.calculator : this.#calculators.get(cacheKey);
    if (cached !== undefined) return cached;
    // Only an untrusted calculator counts with its compiled code, which is several times larger than its file.
    const size = witnessLimits ? withCodeBytes(0, wasm.byteLength) : wasm.byteLength;
    const isLarge = size > CALCULATOR_CACHE_BYTES;
    if (isLarge) {
      this.#large = undefined;
      collectGarbage();
    }
    const calculator = new WitnessCalculator(new Uint8Array(wasm), witnessLimits, { rewrite: this.#rewrite });
    requireSameCircuit(calculator, key.header);
    if (isLarge) this.#large = { cacheKey, calculator };
    else this.#calculators.set(cacheKey, calculator, { size });
    return calculator;
  }
}
