/**
 * Incremental proving for a sequence of similar witnesses of one circuit. See docs/design/kernels.md.
 *
 * An MSM is linear in its scalars: msm(w') = msm(w) + msm(w' - w) for consecutive witnesses w and w'. The prover caches
 * the unblinded A, B2 and C results and adds the contribution of the changed wires, unless recomputing is cheaper.
 * H depends on products of wires and is always recomputed. For the same blinding factors r and s, the proof is
 * byte-identical to that of `proveGroth16`.
 */

import { readInteger, viewOf, writeInteger } from '../../../common/core/index.ts';
import { R_WORDS, type Witness } from '../../formats/index.ts';
import { type Kernels, WORDS_BYTES } from '../../kernels/index.ts';
import { aligned } from '../../kernels/memory-regions.ts';
import {
  additionsOf,
  addPoints,
  countFullScalars,
  estimateMsm,
  type PlainPoint,
  type PointTable,
  planMsm,
} from '../../msm/index.ts';
import type { Sharing } from '../../types.ts';
import {
  computeMsm,
  computeQuotient,
  entireTable,
  type KeyPlan,
  type MsmName,
  type PreparedCircuit,
  scalarsOffset,
  type WitnessMsms,
  writeWitness,
} from './groth16/index.ts';

export interface IncrementalMsms {
  readonly msms: WitnessMsms;
  readonly sharing: Omit<Sharing, 'cpuMs'>;
}

export class IncrementalProver {
  readonly #kernels: Kernels;
  readonly #circuit: PreparedCircuit;
  readonly #at: number;
  readonly #workAt: number;
  readonly #cache: IncrementalState;
  #additions = 0;
  /** The additions for recomputing each cached result. They vary little, so the first witness stands for all. */
  #alone: Readonly<Record<CachedMsm, number>> | undefined;

  /**
   * Continues from the state at address `at`. The address must be 128-byte aligned and point to `batchAreaBytes`
   * bytes. For a new state, call `reset` first, because the memory can hold arbitrary data.
   */
  constructor(kernels: Kernels, circuit: PreparedCircuit, at: number) {
    this.#kernels = kernels;
    this.#circuit = circuit;
    this.#at = at;
    this.#workAt = at + circuit.proof.work;
    this.#cache = new IncrementalState(kernels, circuit, at);
  }

  /** Invalidates the cached results, so that the next proof is computed from scratch. */
  reset(): void {
    this.#cache.isValid = false;
  }

  /** Returns the MSM results of a witness, which the caller must blind. */
  computeMsms(witness: Witness): IncrementalMsms {
    const kernels = this.#kernels;
    const circuit = this.#circuit;
    const at = this.#at;
    const cache = this.#cache;
    this.#additions = 0;
    writeWitness(kernels, circuit, witness, at);
    this.#alone ??= { a: this.#estimate('a', at), b2: this.#estimate('b2', at), c: this.#estimate('c', at) };
    const wiresChanged = this.#updateMsms(this.#alone);
    computeQuotient(kernels, circuit, at);
    const c = addPoints(cache.read('c'), this.#msm('h', at));
    const msms = { a: cache.read('a'), b2: cache.read('b2'), c };
    const { h } = circuit.tables;
    const additionsAlone = Object.values(this.#alone).reduce((sum, each) => sum + each, plannedAdditions(h, h.points));
    return {
      msms,
      sharing: { wiresChanged, wires: circuit.wires, additions: this.#additions, additionsAlone },
    };
  }

  /**
   * Updates the cached MSM results for the newly written witness, and returns the number of changed wires. If there is
   * no valid cached witness, all wires count as changed. `alone` has the additions for recomputing each result.
   */
  #updateMsms(alone: Readonly<Record<CachedMsm, number>>): number {
    const { wires } = this.#circuit;
    const at = this.#at;
    const cache = this.#cache;
    const { buffer } = this.#kernels.memory;
    const wasValid = cache.isValid;
    // Mark the cache invalid during the update, so that a failure cannot leave inconsistent results.
    cache.isValid = false;
    // The differences between the two witnesses temporarily replace the cached witness.
    const differencesAt = cache.witnessAt;
    const changed = wasValid ? replaceWithDifferences(buffer, differencesAt, at, wires) : wires;
    for (const name of CACHED_MSMS) {
      const isIncremental = wasValid && this.#isCheaper(name, differencesAt, alone[name]);
      cache.write(
        name,
        isIncremental ? addPoints(cache.read(name), this.#msm(name, differencesAt)) : this.#msm(name, at),
      );
    }
    new Uint8Array(buffer).copyWithin(cache.witnessAt, at, at + wires * WORDS_BYTES);
    cache.isValid = true;
    return changed;
  }

  /** Returns whether an MSM takes fewer than `additions`. Searches for equal scalars only if that depends on them. */
  #isCheaper(name: CachedMsm, valuesAt: number, additions: number): boolean {
    const table = this.#circuit.tables[name];
    const scalars = countFullScalars(this.#kernels, table, valuesAt + scalarsOffset(this.#circuit, name));
    return plannedAdditions(table, scalars) < additions || this.#estimate(name, valuesAt) < additions;
  }

  /** Estimates the number of additions in an MSM. `valuesAt` is as in `#msm`. */
  #estimate(name: CachedMsm, valuesAt: number): number {
    const circuit = this.#circuit;
    const scalarsAt = valuesAt + scalarsOffset(circuit, name);
    const workAt = this.#at + circuit.proof.sample;
    const { table, scalars } = estimateMsm(this.#kernels, circuit.tables[name], scalarsAt, workAt);
    return plannedAdditions(table, scalars);
  }

  /** Computes a complete MSM. `valuesAt` is the address of the proof area, or of the differences between witnesses. */
  #msm(name: MsmName, valuesAt: number): PlainPoint | null {
    const circuit = this.#circuit;
    const scalarsAt = valuesAt + scalarsOffset(circuit, name);
    const { point, additions } = computeMsm(
      this.#kernels,
      circuit,
      entireTable(circuit, name),
      scalarsAt,
      this.#workAt,
    );
    this.#additions += additions;
    return point;
  }
}

const plannedAdditions = (table: PointTable, scalars: number): number =>
  Math.round(additionsOf(planMsm(table, scalars), scalars));

/** The MSMs that are linear in the witness and can be updated. The H MSM is recomputed for every proof. */
const CACHED_MSMS = ['a', 'b2', 'c'] as const;
export type CachedMsm = (typeof CACHED_MSMS)[number];

/**
 * Size in bytes of a cached MSM result: a flag that is set if the point is finite, and up to four coordinate values.
 */
const RESULT_BYTES = 5 * WORDS_BYTES;
const HEADER_BYTES = WORDS_BYTES;

const RESULTS_BYTES = HEADER_BYTES + CACHED_MSMS.length * RESULT_BYTES;

/**
 * Returns the size in bytes of the area that a batch proves in. For incremental proving, that is one proof's working
 * memory, the cached MSM results and the previous witness. A streamed key is large, so its proofs keep no such state.
 */
export const batchAreaBytes = ({ proof, wires, isStreamed }: KeyPlan): number =>
  isStreamed ? proof.bytes : aligned(proof.bytes) + aligned(RESULTS_BYTES) + aligned(wires * WORDS_BYTES);

/**
 * The state of an incremental prover in kernel memory: the previous witness and its three unblinded MSM results. Any thread can
 * continue from the address of this state. The state is as secret as the witness.
 */
export class IncrementalState {
  readonly #kernels: Kernels;
  readonly #at: number;
  /** Address of the witness that the cached results belong to. */
  readonly witnessAt: number;

  constructor(kernels: Kernels, circuit: PreparedCircuit, at: number) {
    this.#kernels = kernels;
    this.#at = at + aligned(circuit.proof.bytes);
    this.witnessAt = this.#at + aligned(RESULTS_BYTES);
  }

  /** Whether the cached witness and MSM results are valid. */
  get isValid(): boolean {
    return this.#word(this.#at) === 1;
  }

  set isValid(value: boolean) {
    this.#setWord(this.#at, value ? 1 : 0);
  }

  /** Returns a cached MSM result, or null for the point at infinity. */
  read(name: CachedMsm): PlainPoint | null {
    const at = this.#resultAt(name);
    if (this.#word(at) === 0) return null;
    const view = viewOf(new Uint8Array(this.#kernels.memory.buffer, at + WORDS_BYTES, 4 * WORDS_BYTES));
    const parts = name === 'b2' ? 2 : 1;
    const coordinate = (first: number): bigint[] =>
      Array.from({ length: parts }, (_, i) => readInteger(view, (first + i) * WORDS_BYTES));
    return { x: coordinate(0), y: coordinate(parts) };
  }

  write(name: CachedMsm, point: PlainPoint | null): void {
    const at = this.#resultAt(name);
    this.#setWord(at, point === null ? 0 : 1);
    if (point === null) return;
    const view = viewOf(new Uint8Array(this.#kernels.memory.buffer, at + WORDS_BYTES, 4 * WORDS_BYTES));
    [...point.x, ...point.y].forEach((value, i) => {
      writeInteger(view, i * WORDS_BYTES, value);
    });
  }

  #resultAt(name: CachedMsm): number {
    return this.#at + HEADER_BYTES + CACHED_MSMS.indexOf(name) * RESULT_BYTES;
  }

  #word(at: number): number {
    return new Int32Array(this.#kernels.memory.buffer, at, 1)[0] as number;
  }

  #setWord(at: number, value: number): void {
    new Int32Array(this.#kernels.memory.buffer, at, 1)[0] = value;
  }
}

const WORDS = 8;

/**
 * Replaces each of the `count` canonical 32-byte scalars at address `previous` with (current - previous) in the field
 * Fr, where `current` is the address of a second such array. Returns the number of nonzero differences.
 */
function replaceWithDifferences(buffer: ArrayBufferLike, previous: number, current: number, count: number): number {
  const to = new Uint32Array(buffer, previous, count * WORDS);
  const minuend = new Uint32Array(buffer, current, count * WORDS);
  let changed = 0;
  for (let first = 0; first < to.length; first += WORDS) {
    let bits = 0;
    let borrow = 0;
    for (let i = first; i < first + WORDS; i++) {
      const difference = (minuend[i] as number) - (to[i] as number) - borrow;
      borrow = difference < 0 ? 1 : 0;
      to[i] = difference;
      bits |= difference;
    }
    if (bits !== 0) changed++;
    if (borrow === 0) continue;
    for (let i = 0, carry = 0; i < WORDS; i++) {
      const sum = (to[first + i] as number) + (R_WORDS[i] as number) + carry;
      carry = sum > 0xffff_ffff ? 1 : 0;
      to[first + i] = sum;
    }
  }
  return changed;
}
