/**
 * Builds witnesses by hand and checks them against an r1cs file, as a dishonest prover could. Nothing here uses a witness
 * calculator or zkraft's witness generators, which reject a false statement.
 */
import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';
import { PACKAGE_ROOT, R } from '../../src/common/index.ts';
import { parseR1cs, visitTerms, type Witness, witnessValue } from '../../src/prover/formats/index.ts';
import { builtInSource, requireBuiltInCircuit } from '../../src/prover/internal.ts';
import type { CompiledCircuit } from '../../src/prover/setup/index.ts';
import { cachedCompile } from './compiled-circuits.ts';

/** Values by signal name, without `main.`. */
export type Signals = Map<string, bigint>;
export type Forged = Readonly<Record<string, bigint>>;

export const mod = (value: bigint): bigint => ((value % R) + R) % R;
export const range = (length: number): number[] => Array.from({ length }, (_, i) => i);
export const at = (values: readonly bigint[], i: number): bigint => values[i] as bigint;

/** circomlib's constants for Poseidon with two and three inputs. */
const CONSTANTS = (() => {
  const main = createRequire(import.meta.url).resolve('circomlibjs');
  const all = JSON.parse(readFileSync(join(main, '../../src/poseidon_constants_opt.json'), 'utf8'));
  const vector = (values: string[]): bigint[] => values.map(BigInt);
  const matrix = (rows: string[][]): bigint[][] => rows.map(vector);
  const of = (i: number) => ({ C: vector(all.C[i]), S: vector(all.S[i]), M: matrix(all.M[i]), P: matrix(all.P[i]) });
  return { 2: { ...of(1), partialRounds: 57 }, 3: { ...of(2), partialRounds: 56 } };
})();

const traces = new Map<string, Signals>();

/** Returns the signals of circomlib's Poseidon(2) or Poseidon(3) template. */
function poseidonSignals(inputs: bigint[]): Signals {
  const known = traces.get(inputs.join());
  if (known) return known;
  const { C, S, M, P, partialRounds } = CONSTANTS[inputs.length as 2 | 3];
  const t = inputs.length + 1;
  const signals: Signals = new Map(inputs.map((input, i) => [`inputs[${i}]`, input]));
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
    range(t).map((i) => mod(xs.reduce((sum, x, j) => sum + at(matrix[j] as bigint[], i) * x, 0n)));

  let state = addConstants(0, 0, [0n, ...inputs]);
  for (const round of range(4)) {
    state = mix(round < 3 ? M : P, addConstants(round + 1, t * (round + 1), sboxes(round, state)));
  }
  for (const round of range(partialRounds)) {
    const first = sbox(`sigmaP[${round}]`, at(state, 0)) + at(C, 5 * t + round);
    const s = (i: number): bigint => at(S, (2 * t - 1) * round + i);
    const sum = state.with(0, first).reduce((total, x, i) => total + s(i) * x, 0n);
    state = vector(`mixS[${round}].out`, [sum, ...state.slice(1).map((x, i) => x + s(t + i) * first)]);
  }
  for (const round of [4, 5, 6]) {
    state = mix(M, addConstants(round + 1, partialRounds + t * (round + 1), sboxes(round, state)));
  }
  signals.set('out', at(mix(M, vector('mixLast[0].in', sboxes(7, state))), 0));
  traces.set(inputs.join(), signals);
  return signals;
}

export const poseidon = (...inputs: bigint[]): bigint => poseidonSignals(inputs).get('out') as bigint;

/** A witness under construction. Each signal is computed from the earlier ones, unless `forged` gives its value. */
export class Assignment {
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

  hash(name: string, ...inputs: bigint[]): bigint {
    for (const [signal, value] of poseidonSignals(inputs.map(mod))) this.signals.set(`${name}.${signal}`, value);
    return this.signals.get(`${name}.out`) as bigint;
  }

  finish(): Signals {
    for (const name of Object.keys(this.#forged)) assert.ok(this.signals.has(name), `${name} is not a signal`);
    return this.signals;
  }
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

  /** Checks hand-built signals, or the value of each wire. */
  accepts(witness: Signals | bigint[]): boolean {
    const wires = Array.isArray(witness) ? witness : this.wiresOf(witness);
    return this.#rows.every((row) => {
      const sums = row.map((terms) => terms.reduce((sum, [wire, factor]) => sum + factor * at(wires, wire), 0n));
      return (at(sums, 0) * at(sums, 1) - at(sums, 2)) % R === 0n;
    });
  }
}

export const valuesOf = (witness: Witness): bigint[] => range(witness.wires).map((i) => witnessValue(witness, i));

/** Returns the source files in the directory of a built-in circuit, by name. */
function sourcesOf(circuitId: string): Map<string, string> {
  const dir = join(PACKAGE_ROOT, 'circuits', dirname(requireBuiltInCircuit(circuitId, 'circuit').file));
  const names = readdirSync(dir).filter((name) => name.endsWith('.circom'));
  return new Map(names.map((name) => [name, readFileSync(join(dir, name), 'utf8')]));
}

/** A text that occurs once in a circuit's source, and the text that replaces it in the circuit without that constraint. */
export type Guard = readonly [find: string, replacement: string];

/** Compiles a built-in circuit without one constraint. Each compilation takes seconds. */
export async function without(circuitId: string, [find, replacement]: Guard): Promise<CompiledCircuit> {
  const { text = '', includePaths: _, ...options } = builtInSource(circuitId);
  const sources = sourcesOf(circuitId);
  const inline = (source: string): string =>
    source
      .replace(/^pragma .*$/m, '')
      .replace(/include "(.+)";/g, (line, name) => (sources.has(name) ? inline(sources.get(name) ?? '') : line));
  const parts = inline(text).split(find);
  assert.equal(parts.length, 2, `the source must contain "${find}" once`);
  return await cachedCompile({ ...options, text: `pragma circom 2.1.6;${parts.join(replacement)}` });
}

/** Asserts that each assertion and each product in the directory of a built-in circuit contains one of `guards`. */
export function assertAllGuarded(circuitId: string, guards: readonly Guard[]): void {
  const lines = [...sourcesOf(circuitId).values()].flatMap((source) => source.split('\n'));
  const constraints = lines.filter((line) => /===|<==.*(?<!\b\d+) \* /.test(line));
  assert.ok(constraints.length > 0);
  assert.deepEqual(
    constraints.filter((line) => !guards.some(([find]) => line.includes(find))),
    [],
  );
}
