/**
 * Maps the wires of the Merkle circuit to the value table of the witness generator.
 *
 * The table holds every value that a wire can need, 32 bytes each: first the values in `VALUES`, then the values of
 * each tree level from the leaf up. circom's optimizer decides which signals keep a wire, so the map is derived from
 * the signal names in merkle-inclusion.circom and circomlib's poseidon.circom.
 */

import { POSEIDON_FULL_ROUNDS, POSEIDON_PARTIAL_ROUNDS, POSEIDON_WIDTH } from '../../bn254/index.ts';
import { fullSboxPack, POSEIDON_TRACE_PACKS, partialSboxPack, sboxOutputPack } from '../../kernels/index.ts';
import { MERKLE_DEPTH_MAX } from '../../trees/shape.ts';
import type { WireMap } from '../../types.ts';
import { merkleWires } from './circuit.ts';

export const VALUES = { one: 0, root: 1, externalHash: 2, leaf: 3, leafInverse: 4, externalHashSquared: 5 } as const;
const LEVELS_AT = 6;

/** Offsets of one tree level's values in the value table. Poseidon's intermediate values (`trace`) come last. */
export const LEVEL_VALUES = { sibling: 0, pathBit: 1, node: 2, left: 3, right: 4, parent: 5, trace: 6 } as const;
const VALUES_PER_LEVEL = LEVEL_VALUES.trace + POSEIDON_TRACE_PACKS;

export const levelValue = (level: number, value: number): number => LEVELS_AT + level * VALUES_PER_LEVEL + value;

/** Number of field elements in the value table of the deepest circuit. */
export const VALUES_MAX = levelValue(MERKLE_DEPTH_MAX, 0);
/** Upper bound on the wire count. The circuit has fewer wires than the value table has entries. */
export const WIRES_MAX = VALUES_MAX;

/**
 * Maps each wire, given its signal name in `names`, to an index in the value table. The map is in shared memory.
 * Returns undefined if a name is unrecognized or an input is on the wrong wire.
 */
export function mapMerkleWires(names: readonly string[], depth: number): WireMap | undefined {
  const known = namedValues(depth);
  const sources: number[] = [];
  for (const name of names) {
    const source = known.get(stripInstanceSuffix(name));
    if (source === undefined) return undefined;
    sources.push(source);
  }
  if (!hasInputsInPlace(sources, depth)) return undefined;
  const trace = sources
    .filter((source) => source >= levelValue(0, 0))
    .map((source) => ((source - levelValue(0, 0)) % VALUES_PER_LEVEL) - LEVEL_VALUES.trace)
    .filter((pack) => pack >= 0);
  const packs = [...new Set(trace)].sort((a, b) => a - b);
  return { depth, sources: sharedWords(sources), packs: sharedWords(packs) };
}

/** Strips the suffix that circom adds to anonymous components: `PathStep_87_3607[0]` becomes `PathStep[0]`. */
const stripInstanceSuffix = (name: string): string => name.replace(/_\d+_\d+(?=[.[])/g, '');

function hasInputsInPlace(sources: readonly number[], depth: number): boolean {
  const wires = merkleWires(depth);
  const allMapTo = (indices: readonly number[], value: number): boolean =>
    indices.every((wire, level) => sources[wire] === levelValue(level, value));
  return (
    sources[wires.root] === VALUES.root &&
    sources[wires.externalHash] === VALUES.externalHash &&
    sources[wires.leaf] === VALUES.leaf &&
    allMapTo(wires.siblings, LEVEL_VALUES.sibling) &&
    allMapTo(wires.pathBits, LEVEL_VALUES.pathBit)
  );
}

export function sharedWords(values: readonly number[]): Uint32Array {
  const array = new Uint32Array(new SharedArrayBuffer(4 * values.length));
  array.set(values);
  return array;
}

function namedValues(depth: number): ReadonlyMap<string, number> {
  const values = new Map<string, number>([
    ['one', VALUES.one],
    ['main.root', VALUES.root],
    ['main.externalHash', VALUES.externalHash],
    ['main.leaf', VALUES.leaf],
    ['main.externalHashSquared', VALUES.externalHashSquared],
    ['main.NonZero.inverse', VALUES.leafInverse],
    [`main.node[${depth}]`, VALUES.root],
  ]);
  const ofLevel = levelNames();
  for (let level = 0; level < depth; level++) {
    values.set(`main.siblings[${level}]`, levelValue(level, LEVEL_VALUES.sibling));
    values.set(`main.pathBits[${level}]`, levelValue(level, LEVEL_VALUES.pathBit));
    values.set(`main.node[${level}]`, levelValue(level, LEVEL_VALUES.node));
    for (const [name, value] of ofLevel) values.set(`main.PathStep[${level}].${name}`, levelValue(level, value));
  }
  return values;
}

/**
 * Lists the signal names of one tree level (the circom template PathStep and its Poseidon instance), each with its
 * offset in that level's part of the value table.
 */
function levelNames(): [name: string, value: number][] {
  return [
    ['left', LEVEL_VALUES.left],
    ['right', LEVEL_VALUES.right],
    ['parent', LEVEL_VALUES.parent],
    ...poseidonTraceNames().map(([name, pack]): [string, number] => [`Poseidon.${name}`, LEVEL_VALUES.trace + pack]),
  ];
}

/** Lists the signals inside circomlib's Poseidon(2) that can keep a wire, each with its pack in the kernel's trace. */
export function poseidonTraceNames(): [name: string, pack: number][] {
  const names: [string, number][] = [];
  const poseidon = (name: string, pack: number): void => {
    names.push([`pEx.${name}`, pack]);
  };
  for (let round = 0; round < POSEIDON_FULL_ROUNDS; round++) {
    for (let i = 0; i < POSEIDON_WIDTH; i++) {
      poseidon(`sigmaF[${round}][${i}].in2`, fullSboxPack(round, i, 2));
      poseidon(`sigmaF[${round}][${i}].in4`, fullSboxPack(round, i, 4));
      // In circomlib, the `ark` components add the round constants between the S-boxes and the matrix multiplication.
      // ark[0] precedes the first round, and the last round adds no constants.
      const isLast = round === POSEIDON_FULL_ROUNDS - 1;
      poseidon(isLast ? `mixLast[0].in[${i}]` : `ark[${round + 1}].out[${i}]`, sboxOutputPack(round, i));
    }
  }
  for (let round = 0; round < POSEIDON_PARTIAL_ROUNDS; round++) {
    poseidon(`sigmaP[${round}].in2`, partialSboxPack(round, 2));
    poseidon(`sigmaP[${round}].in4`, partialSboxPack(round, 4));
    // The first output of a partial round is the input of the next S-box.
    const isLast = round === POSEIDON_PARTIAL_ROUNDS - 1;
    const next = isLast ? fullSboxPack(POSEIDON_FULL_ROUNDS / 2, 0, 1) : partialSboxPack(round + 1, 1);
    poseidon(`mixS[${round}].out[0]`, next);
  }
  return names;
}
