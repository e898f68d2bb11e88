/**
 * Computes a Groth16 proof from a prepared circuit and a witness. One thread can run every step, or several threads
 * can share the work of computing the quotient and the MSMs.
 *
 * The proof area and all scratch space contain secrets, so callers that run the steps individually must wipe that
 * memory.
 */
import { invariant } from '../../../../common/core/index.ts';
import { type Groth16Proof, type Witness, witnessValue } from '../../../formats/index.ts';
import { type Kernels, WORDS_BYTES } from '../../../kernels/core.ts';
import { aligned, wipeMemory } from '../../../kernels/memory-regions.ts';
import {
  addPoints,
  BucketMsm,
  countFullScalars,
  groupEqualScalars,
  groupingWork,
  type PlainPoint,
  planMsm,
  plannedCost,
  readPoints,
  sliceTable,
  tableBytes,
  withoutMultiples,
} from '../../../msm/index.ts';
import { computeHScalars } from '../quotient.ts';
import { type BlindingContext, blindMsms, type WitnessMsms } from './blind.ts';
import {
  type KeyPlan,
  MSM_NAMES,
  type MsmName,
  type PreparedCircuit,
  pointSource,
  scalarsOffset,
  TABLE_SAVING,
} from './circuit.ts';

/** A part of an MSM: the entries [from, to) of its table. */
export interface MsmPart {
  readonly name: MsmName;
  readonly from: number;
  readonly to: number;
}

/** What an MSM needs of a loaded key. */
export type MsmTables = Pick<PreparedCircuit, 'key' | 'tables' | 'isStreamed' | 'partPoints' | 'usage'>;

export const entireTable = ({ tables }: MsmTables, name: MsmName): MsmPart => ({
  name,
  from: 0,
  to: tables[name].points,
});

/** Copies the witness to the start of the proof area at address `at`. */
export function writeWitness(kernels: Kernels, { wires }: Pick<KeyPlan, 'wires'>, witness: Witness, at: number): void {
  invariant(witness.values.length === wires * WORDS_BYTES, 'the witness must have one value per wire of the key');
  new Uint8Array(kernels.memory.buffer).set(witness.values, at);
}

export function publicSignalsOf({ publics }: Pick<KeyPlan, 'publics'>, witness: Witness): string[] {
  return Array.from({ length: publics }, (_, i) => witnessValue(witness, i + 1).toString());
}

/** Computes the H scalars from the witness, within the proof area at address `at`. */
export function computeQuotient(
  kernels: Kernels,
  { proof, quotient }: Pick<PreparedCircuit, 'proof' | 'quotient'>,
  at: number,
): void {
  computeHScalars(kernels, quotient, at, at + proof.quotient);
}

/**
 * Computes a part of an MSM. Returns the result (null for the point at infinity) and the number of point additions
 * used. `scalarsAt` is the address of the MSM's scalar array, and `workAt` is the address of `partWorkBytes` bytes of
 * scratch space.
 */
export function computeMsm(
  kernels: Kernels,
  circuit: MsmTables,
  { name, from, to }: MsmPart,
  scalarsAt: number,
  workAt: number,
): { readonly point: PlainPoint | null; readonly additions: number } {
  const table = circuit.tables[name];
  const chunks = Math.ceil((to - from) / circuit.partPoints);
  const chunkPoints = Math.ceil((to - from) / chunks);
  let point: PlainPoint | null = null;
  let additions = 0;
  for (let first = from; first < to; first += chunkPoints) {
    let chunk = sliceTable(kernels, table, first, Math.min(to, first + chunkPoints));
    const scalars = countFullScalars(kernels, chunk, scalarsAt);
    if (scalars === 0) continue;
    let freeAt = workAt;
    if (circuit.isStreamed) {
      const indices = new Uint32Array(kernels.memory.buffer, chunk.indicesAt, chunk.points);
      const source = {
        ...pointSource(circuit.key, name),
        from: indices[0] as number,
        to: (indices.at(-1) as number) + 1,
      };
      chunk = { ...chunk, at: workAt, indicesAt: workAt + tableBytes(kernels, chunk, chunk.points) };
      freeAt = chunk.indicesAt + aligned(4 * chunk.points);
      readPoints(kernels, source, chunk, freeAt);
    }
    // The scalars of H are values of a polynomial, which do not repeat.
    const grouped = name === 'h' ? undefined : groupEqualScalars(kernels, chunk, scalarsAt, scalars, freeAt);
    const terms = grouped ?? { tables: [chunk], fullScalars: scalars, additions: 0 };
    const used = grouped ? withoutMultiples(table) : table;
    const { resultBytes, sumsMax } = groupingWork(kernels, table.group, chunk.points);
    const msm = new BucketMsm(kernels, planMsm(used, terms.fullScalars), chunk.points + sumsMax, freeAt + resultBytes);
    msm.add(terms.tables, scalarsAt);
    point = addPoints(point, msm.total());
    additions += terms.additions + msm.additions;
    // An MSM uses either groups or precomputed multiples. It counts as use of the table only as far as the multiples
    // would have saved more than the groups did.
    const groupSaving = 1 - terms.fullScalars / scalars;
    const use = Math.max(0, 1 - groupSaving / TABLE_SAVING) * plannedCost(table, scalars);
    Atomics.add(circuit.usage, MSM_NAMES.indexOf(name), BigInt(Math.ceil(use)));
  }
  return { point, additions };
}

export interface PartResult {
  readonly name: MsmName;
  readonly point: PlainPoint | null;
}

/** Adds up the results of all parts of a proof's MSMs. */
export function sumParts(parts: readonly PartResult[]): WitnessMsms {
  const sum = (...names: MsmName[]): PlainPoint | null =>
    parts
      .filter(({ name }) => names.includes(name))
      .map(({ point }) => point)
      .reduce(addPoints, null);
  return { a: sum('a'), b2: sum('b2'), c: sum('c', 'h') };
}

/** Computes a complete, unverified proof on the calling thread, then wipes the proof area at address `at`. */
export function proveGroth16(
  kernels: Kernels,
  circuit: PreparedCircuit,
  witness: Witness,
  at: number,
  blinding: BlindingContext,
): Groth16Proof {
  const workAt = at + circuit.proof.work;
  try {
    writeWitness(kernels, circuit, witness, at);
    computeQuotient(kernels, circuit, at);
    const parts = MSM_NAMES.map((name) => ({
      name,
      point: computeMsm(kernels, circuit, entireTable(circuit, name), at + scalarsOffset(circuit, name), workAt).point,
    }));
    return blindMsms(circuit, sumParts(parts), blinding);
  } finally {
    wipeMemory(kernels.memory, at, circuit.proof.bytes);
  }
}
