/**
 * Builds witnesses of the transition circuits by hand and checks them against an r1cs file, as a dishonest prover could.
 * Nothing here uses a witness calculator or zkraft's witness generator, which both reject a false statement.
 *
 * Each signal is computed from the earlier ones, unless `forged` gives its value.
 */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { R } from '../../../../src/common/index.ts';
import { parseR1cs, visitTerms } from '../../../../src/prover/formats/index.ts';

/** Values by signal name, without `main.`. */
export type Signals = Map<string, bigint>;
export type Forged = Readonly<Record<string, bigint>>;

const mod = (value: bigint): bigint => ((value % R) + R) % R;
const range = (length: number): number[] => Array.from({ length }, (_, i) => i);
const at = (values: readonly bigint[], i: number): bigint => values[i] as bigint;

/** circomlib's constants for a Poseidon state of three elements. */
const { C, S, M, P } = (() => {
  const main = createRequire(import.meta.url).resolve('circomlibjs');
  const all = JSON.parse(readFileSync(join(main, '../../src/poseidon_constants_opt.json'), 'utf8'));
  const vector = (values: string[]): bigint[] => values.map(BigInt);
  const matrix = (rows: string[][]): bigint[][] => rows.map(vector);
  return { C: vector(all.C[1]), S: vector(all.S[1]), M: matrix(all.M[1]), P: matrix(all.P[1]) };
})();

const traces = new Map<string, Signals>();

/** Returns the signals of circomlib's Poseidon(2) template. */
function poseidonSignals(left: bigint, right: bigint): Signals {
  const known = traces.get(`${left} ${right}`);
  if (known) return known;
  const signals: Signals = new Map([
    ['inputs[0]', left],
    ['inputs[1]', right],
  ]);
  const vector = (name: string, values: bigint[]): bigint[] =>
    values.map((value, i) => signals.set(`pEx.${name}[${i}]`, mod(value)) && mod(value));
  const sbox = (name: string, x: bigint): bigint => {
    signals.set(`pEx.${name}.in2`, x ** 2n % R).set(`pEx.${name}.in4`, x ** 4n % R);
    return x ** 5n % R;
  };
  const sboxes = (round: number, xs: bigint[]) => xs.map((x, i) => sbox(`sigmaF[${round}][${i}]`, x));
  const addConstants = (round: number, first: number, xs: bigint[]) =>
    vector(
      `ark[${round}].out`,
      xs.map((x, i) => x + at(C, first + i)),
    );
  const mix = (matrix: bigint[][], xs: bigint[]) =>
    range(3).map((i) => mod(xs.reduce((sum, x, j) => sum + at(matrix[j] as bigint[], i) * x, 0n)));

  let state = addConstants(0, 0, [0n, left, right]);
  for (const round of range(4)) {
    state = mix(round < 3 ? M : P, addConstants(round + 1, 3 * (round + 1), sboxes(round, state)));
  }
  for (const round of range(57)) {
    const first = sbox(`sigmaP[${round}]`, at(state, 0)) + at(C, 15 + round);
    const s = (i: number): bigint => at(S, 5 * round + i);
    const [second, third] = [at(state, 1), at(state, 2)];
    const next = [s(0) * first + s(1) * second + s(2) * third, second + s(3) * first, third + s(4) * first];
    state = vector(`mixS[${round}].out`, next);
  }
  for (const round of [4, 5, 6]) state = mix(M, addConstants(round + 1, 60 + 3 * round, sboxes(round, state)));
  signals.set('out', at(mix(M, vector('mixLast[0].in', sboxes(7, state))), 0));
  traces.set(`${left} ${right}`, signals);
  return signals;
}

class Assignment {
  readonly signals: Signals = new Map();
  readonly #forged: Forged;

  constructor(forged: Forged) {
    this.#forged = forged;
  }

  set(name: string, honest: bigint | number | boolean): bigint {
    const value = mod(this.#forged[name] ?? BigInt(honest));
    this.signals.set(name, value);
    return value;
  }

  array(name: string, values: readonly (bigint | number | boolean)[]): bigint[] {
    return values.map((value, i) => this.set(`${name}[${i}]`, value));
  }

  bits(name: string, value: bigint, width: number): bigint[] {
    const input = this.set(`${name}.in`, value);
    return range(width).map((i) => this.set(`${name}.bits[${i}]`, (input >> BigInt(i)) & 1n));
  }

  hash(name: string, left: bigint, right: bigint): bigint {
    for (const [signal, value] of poseidonSignals(mod(left), mod(right))) this.signals.set(`${name}.${signal}`, value);
    return this.signals.get(`${name}.out`) as bigint;
  }

  /** Assigns a ReplaceNode component and returns its old and new root. */
  replace(name: string, nodes: bigint[], siblings: bigint[], pathBits: bigint[]): bigint[] {
    this.array(`${name}.pathBits`, pathBits);
    return nodes.map((first, tree) => {
      this.set(`${name}.${tree === 0 ? 'oldNode' : 'newNode'}`, first);
      const top = siblings.reduce((below, sibling, level) => {
        const node = this.set(`${name}.node[${tree}][${level}]`, below);
        const left = this.set(`${name}.left[${tree}][${level}]`, node + at(pathBits, level) * (sibling - node));
        return this.hash(`${name}.hash[${tree}][${level}]`, left, node + sibling - left);
      }, first);
      return this.set(`${name}.${tree === 0 ? 'oldRoot' : 'newRoot'}`, top);
    });
  }

  finish(): Signals {
    for (const name of Object.keys(this.#forged)) assert.ok(this.signals.has(name), `${name} is not a signal`);
    return this.signals;
  }
}

export interface AppendWitness {
  readonly start: number;
  readonly count: number;
  readonly challenge: bigint;
  /** All leaves of the new subtree. */
  readonly leaves: readonly bigint[];
  readonly siblings: readonly bigint[];
}

export function appendSignals(witness: AppendWitness, forged: Forged = {}): Signals {
  const a = new Assignment(forged);
  const [leaves, siblings] = [a.array('leaves', witness.leaves), a.array('siblings', witness.siblings)];
  const [n, height] = [leaves.length, Math.log2(leaves.length)];
  const [count, challenge] = [a.set('count', witness.count), a.set('challenge', witness.challenge)];
  const startBits = a.bits('startBits', a.set('start', witness.start), height + siblings.length);
  a.bits('countBits', count - 1n, height);
  const offset = startBits.slice(0, height).reduceRight((high, bit) => 2n * high + bit, 0n);
  const mask = (name: string, honest: bigint): bigint[] => {
    const length = a.set(`${name}.length`, honest);
    return range(n).map((i) => a.set(`${name}.mask[${i}]`, i < length));
  };
  const [isOld, isUsed] = [mask('isOld', offset), mask('isUsed', offset + count)];
  let sum = a.set('sum[0]', 0);
  for (const [i, leaf] of leaves.entries()) {
    const horner = a.set(`horner[${i}]`, sum * challenge + leaf);
    sum = a.set(`sum[${i + 1}]`, sum + (at(isUsed, i) - at(isOld, i)) * (horner - sum));
  }
  a.set('evaluation', sum);
  const subtree = (name: string, values: bigint[]): bigint => {
    const nodes = a.array(`${name}.node`, values);
    for (const i of range(n - 1)) {
      nodes.push(a.set(`${name}.node[${n + i}]`, a.hash(`${name}.hash[${i}]`, at(nodes, 2 * i), at(nodes, 2 * i + 1))));
    }
    return a.set(`${name}.root`, at(nodes, 2 * n - 2));
  };
  const oldLeaves = leaves.map((leaf, i) => a.set(`oldLeaves[${i}]`, leaf * at(isOld, i)));
  const subtrees = [subtree('oldSubtree', oldLeaves), subtree('newSubtree', leaves)];
  const roots = a.replace('replace', subtrees, siblings, startBits.slice(height));
  a.set('oldRoot', at(roots, 0));
  a.set('newRoot', at(roots, 1));
  return a.finish();
}

export interface UpdateWitness {
  readonly index: number;
  readonly oldLeaf: bigint;
  readonly newLeaf: bigint;
  readonly siblings: readonly bigint[];
}

export function updateSignals(updates: readonly UpdateWitness[], forged: Forged = {}): Signals {
  const a = new Assignment(forged);
  for (const [i, { index, oldLeaf, newLeaf, siblings }] of updates.entries()) {
    const pathBits = a.bits(`indexBits[${i}]`, a.set(`indices[${i}]`, index), siblings.length);
    const leaves = [a.set(`oldLeaves[${i}]`, oldLeaf), a.set(`newLeaves[${i}]`, newLeaf)];
    const roots = a.replace(`replace[${i}]`, leaves, a.array(`siblings[${i}]`, siblings), pathBits);
    if (i === 0) a.set('oldRoot', at(roots, 0));
    a.set('newRoot', at(roots, 1));
  }
  return a.finish();
}

/** The constraints of a compiled circuit. */
export class Constraints {
  readonly #names: readonly (string | undefined)[];
  /** For each row, the terms of A, B and C. */
  readonly #rows: [wire: number, coefficient: bigint][][][];

  /** `names` lists the full signal name of each wire. */
  constructor(r1cs: Uint8Array, names: readonly (string | undefined)[]) {
    const parsed = parseR1cs(r1cs);
    this.#names = names;
    this.#rows = range(parsed.constraints).map(() => [[], [], []]);
    visitTerms(parsed, (matrix, row, wire, coefficient) => this.#rows[row]?.[matrix]?.push([wire, coefficient]));
  }

  wiresOf(signals: Signals): bigint[] {
    return Array.from(this.#names, (name, wire) => {
      const value = wire === 0 ? 1n : signals.get(name?.replace(/^main\./, '') ?? '');
      return value ?? assert.fail(`the hand-built witness lacks ${name}`);
    });
  }

  accepts(signals: Signals): boolean {
    const wires = this.wiresOf(signals);
    return this.#rows.every((row) => {
      const sums = row.map((terms) => terms.reduce((sum, [wire, factor]) => sum + factor * at(wires, wire), 0n));
      return (at(sums, 0) * at(sums, 1) - at(sums, 2)) % R === 0n;
    });
  }
}

export const poseidon = (left: bigint, right: bigint): bigint => poseidonSignals(left, right).get('out') as bigint;
