/**
 * The initial key of a ceremony, which has gamma = delta = 1 and follows from the r1cs and ptau files alone.
 *
 * The circuit hash identifies that key. It is the BLAKE2b-512 hash of the header's points and of the arrays IC, H, C, A,
 * B1 and B2, each preceded by its length. H is hashed in the monomial basis, as the differences tau^(n + k) - tau^k.
 *
 * The point at infinity is hashed as zeros. Before 0.7.0, snarkjs set its first byte to 0x40, which gives the legacy hash.
 * No coordinate starts with that byte, so neither encoding can stand for a different point in the other.
 */

import type { Hash } from 'node:crypto';
import { requireObject } from '../../../common/core/index.ts';
import { G1, G2 } from '../../bn254/index.ts';
import {
  COEFFICIENT_BYTES,
  type FileSource,
  G1_BYTES,
  G2_BYTES,
  g1ToMontgomery,
  g2ToMontgomery,
  type Matrix,
  type PtauArray,
  type PtauFile,
  type RowBlock,
  readRange,
  usedRows,
  writeContributions,
  type ZkeyHeader,
} from '../../formats/index.ts';
import { GROUPS, type GroupName, type PointSource } from '../../msm/index.ts';
import { type ProductFactor, partsOf, pointsIn, pointWorkBytes, sparseProductBytes } from '../math/index.ts';
import { SetupPool } from '../pool.ts';
import { coefficientCount, publicRows } from '../qap.ts';
import { createBlake2b, hashPoints } from './challenge.ts';
import {
  type CeremonyOptions,
  type Circuit,
  differencesOf,
  type KeyOutput,
  openCircuit,
  openPowers,
  PART_POINTS,
  ptauPoints,
  type Report,
  reportTo,
  type Section,
  sharedBytes,
  stagesOf,
  writeKey,
} from './files.ts';
import { strayDifference } from './stray-point.ts';
import type { Transcript } from './transcript.ts';

/**
 * Writes the initial key of a ceremony. The bytes equal those of `snarkjs groth16 setup`. Anyone can forge proofs for
 * this key until it has a contribution.
 *
 * Rejects with `r1cs_invalid`, `ptau_invalid`, `ptau_unsuitable`, `circuit_too_large`, `file_not_found`,
 * `file_invalid`, `file_exists`, `disk_full` or `cancelled`.
 *
 * @example
 * await initCeremony({ r1cs: 'circuit.r1cs', ptau: 'pot.ptau', out: '0.zkey' });
 */
export async function initCeremony(
  files: { readonly r1cs: FileSource; readonly ptau: FileSource; readonly out: KeyOutput },
  options: CeremonyOptions = {},
): Promise<Transcript> {
  requireObject(files, 'files', '{ r1cs, ptau, out }');
  await using pool = await SetupPool.create(options);
  const circuit = openCircuit(files.r1cs);
  const key = new InitialKey(pool, circuit, openPowers(files.ptau, circuit.domainSize), reportTo(options));
  await writeKey(pool, files.out, key.header, key.sections);
  return { circuitHash: key.circuitHash(), contributions: [] };
}

/** Adds the products of `factors` to `points`, which has one point per wire and is in shared memory. */
export async function addProducts(
  pool: SetupPool,
  blocks: readonly RowBlock[],
  factors: readonly ProductFactor[],
  points: Uint8Array,
  report: Report,
): Promise<void> {
  const sums = { points, lock: new Int32Array(new SharedArrayBuffer(4)) };
  const calls = blocks.map((block) => ({ kind: 'sparse-product', block, factors, sums }) as const);
  const workBytes = calls.reduce((most, call) => Math.max(most, sparseProductBytes(pool.kernels, call)), 0);
  await pool.all(calls, workBytes, report);
}

/** The largest domain for which snarkjs hashes n - 1 points of H. For larger domains it hashes n. */
const EXACT_H_MAX = 2 ** 14;

/** Changes each point at infinity from the hash encoding to that of the legacy hash. Returns `bytes`. */
function markInfinity(bytes: Uint8Array, pointBytes: number): Uint8Array {
  for (let at = 0; at < bytes.length; at += pointBytes) {
    let zeros = 0;
    while (zeros < pointBytes && bytes[at + zeros] === 0) zeros++;
    if (zeros === pointBytes) bytes[at] = 0x40;
  }
  return bytes;
}

/** Computes the sections of an initial key while they are consumed. Only one array of points is in memory at a time. */
export class InitialKey {
  readonly header: ZkeyHeader;
  /** The sections in the order of snarkjs's file, in which they must be consumed. Each array of sums is one chunk. */
  readonly sections: readonly Section[];
  readonly #pool: SetupPool;
  readonly #ptau: PtauFile;
  readonly #blocks: readonly RowBlock[];
  readonly #hash: Hash;
  readonly #legacyHash: Hash | undefined;
  readonly #sums: Uint8Array;

  constructor(pool: SetupPool, circuit: Circuit, ptau: PtauFile, report: Report, { withLegacyHash = false } = {}) {
    const { wires, publics, domainSize, terms } = circuit;
    const { alpha1, beta1, beta2 } = ptau;
    const gamma2 = G2.generator;
    const delta1 = G1.generator;
    const delta2 = G2.generator;
    this.header = { wires, publics, domainSize, alpha1, beta1, beta2, gamma2, delta1, delta2 };
    this.#pool = pool;
    this.#ptau = ptau;
    this.#blocks = [...circuit.blocks, publicRows(circuit)];
    this.#sums = sharedBytes(wires * G2_BYTES);
    const g1 = [alpha1, beta1].map((point) => g1ToMontgomery([point]));
    const g2 = [beta2, gamma2].map((point) => g2ToMontgomery([point]));
    this.#hash = hashPoints(createBlake2b(), ...g1, ...g2, g1ToMontgomery([delta1]), g2ToMontgomery([delta2]));
    this.#legacyHash = withLegacyHash ? this.#hash.copy() : undefined;

    const [a, b, c] = terms.map((count) => count + usedRows(circuit)) as [number, number, number];
    const stages = stagesOf(report, {
      coefficients: (a + b) / 4,
      'C points': a + b + c,
      'H points': domainSize,
      'A points': a,
      'B1 points': b,
      'B2 points': 2.5 * b,
    });
    const factor = (matrix: Matrix, name: PtauArray): ProductFactor => ({
      matrix,
      points: ptauPoints(ptau, name, domainSize - 1, domainSize),
    });
    const column = (name: 'a' | 'b1' | 'b2', only: ProductFactor, stage: Report): Section => {
      const length = wires * GROUPS[only.points.group].fileBytes;
      return { name, length, chunks: this.#hashed(0, length, only.points.group, [only], stage) };
    };
    const combined = [factor(0, 'betaLagrangeG1'), factor(1, 'alphaLagrangeG1'), factor(2, 'lagrangeG1')];
    const icEnd = (publics + 1) * G1_BYTES;
    const cEnd = wires * G1_BYTES;
    this.sections = [
      {
        name: 'coefficients',
        length: 4 + (terms[0] + terms[1] + publics + 1) * COEFFICIENT_BYTES,
        chunks: this.#coefficients(circuit, stages.coefficients),
      },
      // IC and C are the two parts of one array.
      { name: 'ic', length: icEnd, chunks: this.#hashed(0, icEnd, 'g1', combined, stages['C points']) },
      { name: 'h', length: domainSize * G1_BYTES, chunks: this.#hPoints(stages['H points']) },
      { name: 'c', length: cEnd - icEnd, chunks: this.#hashed(icEnd, cEnd, 'g1') },
      column('a', factor(0, 'lagrangeG1'), stages['A points']),
      column('b1', factor(1, 'lagrangeG1'), stages['B1 points']),
      column('b2', factor(1, 'lagrangeG2'), stages['B2 points']),
      { name: 'contributions', length: 64 + 4, chunks: this.#contributions() },
    ];
  }

  /** Returns the circuit hash, once the sections of points have been consumed. */
  circuitHash(): Uint8Array {
    return this.#hash.copy().digest();
  }

  /** Like `circuitHash`. Returns undefined without `withLegacyHash`, or if the two hashes are equal. */
  legacyHash(): Uint8Array | undefined {
    const digest = this.#legacyHash?.copy().digest();
    return digest?.equals(this.circuitHash()) ? undefined : digest;
  }

  async *#coefficients(circuit: Circuit, report: Report): AsyncGenerator<Uint8Array> {
    yield coefficientCount(circuit);
    yield* this.#pool.stream(
      this.#blocks.map((block) => ({ kind: 'coefficients', block }) as const),
      0,
      report,
    );
  }

  /** Hashes and yields the bytes [from, to) of the sums. With `factors`, first replaces the sums with their products. */
  async *#hashed(
    from: number,
    to: number,
    group: GroupName,
    factors?: readonly ProductFactor[],
    report: Report = () => {},
  ): AsyncGenerator<Uint8Array> {
    const sums = this.#sums.subarray(0, this.header.wires * GROUPS[group].fileBytes);
    if (factors) await addProducts(this.#pool, this.#blocks, factors, sums.fill(0), report);
    const source = pointsIn(sums.subarray(from, to), group);
    await this.#hashArray(source.to, source);
    yield sums.subarray(from, to);
  }

  /** Yields the odd-numbered points of the Lagrange basis of size 2n. */
  async *#hPoints(report: Report): AsyncGenerator<Uint8Array> {
    const pool = this.#pool;
    const ptau = this.#ptau;
    const n = this.header.domainSize;
    const parts = partsOf(ptauPoints(ptau, 'lagrangeG1', 2 * n - 1, 2 * n), PART_POINTS);
    const calls = parts.map((source) => ({ kind: 'odd-points', source }) as const);
    yield* pool.stream(calls, pointWorkBytes(pool.kernels, 'g1', PART_POINTS), report);

    const hasStray = n > EXACT_H_MAX && ptau.powers < 2 * n;
    const count = n > EXACT_H_MAX && !hasStray ? n : n - 1;
    await this.#hashArray(n - 1, ptauPoints(ptau, 'tauG1', n, count), ptauPoints(ptau, 'tauG1', 0, count));
    if (!hasStray) return;
    const power = (k: number): Uint8Array => {
      const bytes = new Uint8Array(G1_BYTES);
      const offset = ptau.offsets.tauG1 + k * G1_BYTES;
      bytes.set(readRange(ptau.file, { offset, length: Math.min(G1_BYTES, ptau.file.length - offset) }));
      return bytes;
    };
    const stray = strayDifference(power(2 * n - 1), power(n - 1));
    for (const hash of [this.#hash, this.#legacyHash]) if (hash) hashPoints(hash, stray);
  }

  async #hashArray(length: number, source: PointSource, minus?: PointSource): Promise<void> {
    for (const hash of [this.#hash, this.#legacyHash]) hash?.update(length.toString(16).padStart(8, '0'), 'hex');
    const calls = differencesOf(source, minus, PART_POINTS).map(
      (terms) => ({ kind: 'hash-encoding', ...terms }) as const,
    );
    const workBytes = pointWorkBytes(this.#pool.kernels, source.group, PART_POINTS);
    for await (const bytes of this.#pool.stream(calls, workBytes)) {
      this.#hash.update(bytes);
      this.#legacyHash?.update(markInfinity(bytes, GROUPS[source.group].fileBytes));
    }
  }

  *#contributions(): Generator<Uint8Array> {
    yield writeContributions({ circuitHash: this.circuitHash(), records: [] });
  }
}
