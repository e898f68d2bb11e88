import assert from 'node:assert/strict';
import { before, describe, it } from 'node:test';
import { R, readInteger, viewOf, writeInteger } from '../../../../src/common/index.ts';
import {
  computeHScalars,
  planWorkBytes,
  QUOTIENT_STAGES,
  QuotientBuilder,
  runQuotientStage,
  SHARES_MAX,
} from '../../../../src/prover/backends/wasm/index.ts';
import { Fr, rootOfUnity } from '../../../../src/prover/bn254/index.ts';
import {
  COEFFICIENT_BYTES,
  coefficientToStored,
  parseR1cs,
  parseWtns,
  parseZkey,
} from '../../../../src/prover/formats/index.ts';
import type { Kernels } from '../../../../src/prover/kernels/index.ts';
import { coefficientSection, domainSizeOf } from '../../../../src/prover/setup/qap.ts';
import { chainCircuit } from '../../../support/chain-circuit.ts';
import { isCodedError } from '../../../support/coded-errors.ts';
import { allKernels, TestMemory, TIER_NAMES } from '../../../support/kernels.ts';
import { lagrangeAt } from '../../../support/lagrange.ts';
import { merkleCase } from '../../../support/proof-cases.ts';
import { SEED, scaled } from '../../../support/scale.ts';
import { SeededRandom } from '../../../support/seeded-random.ts';

let modules: readonly Kernels[];
before(async () => {
  modules = await allKernels(TIER_NAMES);
});

type Coefficient = readonly [matrix: number, row: number, wire: number, value: bigint];

function section(coefficients: readonly Coefficient[]): Uint8Array {
  const bytes = new Uint8Array(4 + COEFFICIENT_BYTES * coefficients.length);
  const view = viewOf(bytes);
  view.setUint32(0, coefficients.length, true);
  coefficients.forEach(([matrix, row, wire, value], i) => {
    const at = 4 + COEFFICIENT_BYTES * i;
    [matrix, row, wire].forEach((word, k) => {
      view.setUint32(at + 4 * k, word, true);
    });
    writeInteger(view, at + 12, coefficientToStored(value));
  });
  return bytes;
}

/**
 * Multiplies the R1CS matrices A and B by the witness. `coefficients` is the zkey section that holds the matrices. The
 * section stores each value v as v * 2^512 in the scalar field.
 */
function rowsOf(coefficients: Uint8Array, size: number, witness: readonly bigint[]): [bigint[], bigint[]] {
  const rows: [bigint[], bigint[]] = [new Array<bigint>(size).fill(0n), new Array<bigint>(size).fill(0n)];
  const view = viewOf(coefficients);
  const unstored = Fr.inverse(Fr.pow(2n, 512n));
  for (let i = 0; i < view.getUint32(0, true); i++) {
    const at = 4 + COEFFICIENT_BYTES * i;
    const matrix = rows[view.getUint32(at, true) as 0 | 1];
    const row = view.getUint32(at + 4, true);
    const value = Fr.mul(readInteger(view, at + 12), unstored);
    matrix[row] = Fr.create((matrix[row] as bigint) + value * (witness[view.getUint32(at + 8, true)] as bigint));
  }
  return rows;
}

/** Evaluates at x the polynomial that takes these values on the domain. */
function evaluate(values: readonly bigint[], x: bigint): bigint {
  return lagrangeAt(values.length, x).reduce((sum, l, i) => Fr.create(sum + l * (values[i] as bigint)), 0n);
}

/**
 * Evaluates a(X) * b(X) - c(X) on the domain of twice the size, at index 2i + 1 for each i in `points`. The polynomials
 * a(X), b(X) and c(X) interpolate `a`, `b` and their pointwise product, respectively.
 */
function oracle(a: readonly bigint[], b: readonly bigint[], points: readonly number[]): bigint[] {
  const c = a.map((value, i) => Fr.mul(value, b[i] as bigint));
  const root = rootOfUnity(2 * a.length);
  return points.map((i) => {
    const x = Fr.pow(root, BigInt(2 * i + 1));
    return Fr.sub(Fr.mul(evaluate(a, x), evaluate(b, x)), evaluate(c, x));
  });
}

interface Case {
  readonly domainSize: number;
  readonly coefficients: Uint8Array;
  readonly witness: readonly bigint[];
}

/** Provides the entries of a coefficients section, which follow the entry count, as one aligned chunk. */
const coefficientEntries = (coefficients: Uint8Array) => () => [new Uint8Array(coefficients.subarray(4))];

/**
 * Computes the H scalars, and checks that splitting the work of each stage into several shares gives the same result.
 */
function hScalars(
  kernels: Kernels,
  { domainSize, coefficients, witness }: Case,
  rowMax?: number,
  folded = false,
): bigint[] {
  const memory = new TestMemory(kernels);
  const header = { domainSize, wires: witness.length };
  const options = { folded, ...(rowMax === undefined ? {} : { rowMax }) };
  const builder = new QuotientBuilder(kernels, header, coefficientEntries(coefficients), options);
  const planWork = memory.allocate(planWorkBytes(kernels));
  const plan = structuredClone(builder.write(kernels, memory.allocate(builder.planBytes), planWork));
  const work = memory.allocate(plan.workBytes);
  const guard = memory.put([0x1234n]);
  const words = memory.put(witness);
  computeHScalars(kernels, plan, words, work);
  const first = memory.words(work, domainSize);
  computeHScalars(kernels, plan, words, work);
  assert.deepEqual(memory.words(work, domainSize), first, 'a second run with the same plan must give the same scalars');
  const bytesAt = (at: number, length: number): Buffer => Buffer.from(kernels.memory.buffer, at, length);
  const expected = Buffer.from(bytesAt(work, 32 * domainSize));
  for (const count of [2, 3, 4 + random.below(SHARES_MAX - 4), SHARES_MAX]) {
    bytesAt(work, plan.workBytes).fill(0xa5);
    for (const stage of QUOTIENT_STAGES) {
      // To check that the shares of a stage do not depend on each other, run them in reverse if `count` is even.
      for (let i = 0; i < count; i++) {
        const index = count % 2 === 0 ? count - 1 - i : i;
        runQuotientStage(kernels, plan, stage, { index, count }, { witness: words, work });
      }
    }
    assert.ok(
      bytesAt(work, expected.length).equals(expected),
      `${kernels.name} gives other scalars with ${count} shares`,
    );
  }
  assert.deepEqual(memory.words(guard, 1), [0x1234n]);
  return first;
}

/**
 * Computes the H scalars for a key with folded points: a_i * D(b)_i + b_i * D(a)_i. On the n-point domain with
 * generator w, the scaled derivative D follows from the derivatives of the Lagrange basis:
 *
 * D(a)_i = a_i * (n - 1) / (2 * n) + sum over j != i of a_j * w^j / (n * (w^i - w^j))
 */
function foldedOracle(a: readonly bigint[], b: readonly bigint[], points: readonly number[]): bigint[] {
  const n = BigInt(a.length);
  const root = rootOfUnity(a.length);
  const powers = a.map((_, i) => Fr.pow(root, BigInt(i)));
  const diagonal = Fr.mul(n - 1n, Fr.inverse(2n * n));
  return points.map((i) => {
    const x = powers[i] as bigint;
    const weights = powers.map((w, j) => (i === j ? diagonal : Fr.mul(w, Fr.inverse(Fr.mul(n, Fr.sub(x, w))))));
    const at = (values: readonly bigint[]): bigint =>
      values.reduce((sum, value, j) => Fr.create(sum + value * (weights[j] as bigint)), 0n);
    return Fr.create((a[i] as bigint) * at(b) + (b[i] as bigint) * at(a));
  });
}

function check(testCase: Case, rowMax?: number): void {
  const [a, b] = rowsOf(testCase.coefficients, testCase.domainSize, testCase.witness);
  const points =
    testCase.domainSize <= 64 ? a.map((_, i) => i) : [0, 1, 2, testCase.domainSize / 2, testCase.domainSize - 1];
  for (const folded of [false, true]) {
    const expected = (folded ? foldedOracle : oracle)(a, b, points);
    for (const kernels of modules) {
      const scalars = hScalars(kernels, testCase, rowMax, folded);
      assert.deepEqual(
        points.map((i) => scalars[i]),
        expected,
        `${kernels.name}, ${folded ? 'folded' : 'odd'} points`,
      );
    }
  }
}

const random = new SeededRandom(SEED);
const randomWitness = (wires: number): bigint[] =>
  Array.from({ length: wires }, (_, wire) => (wire === 0 ? 1n : random.bigintBelow(R)));

describe('computeHScalars', () => {
  it('computeHScalars matches Lagrange interpolation at sampled points for a Merkle circuit', async () => {
    for (const depth of scaled([2], [2, 4])) {
      const { zkey, wtns } = await merkleCase(depth);
      const { header, sections } = parseZkey(zkey, { level: 'coefficients' });
      const view = viewOf(parseWtns(wtns).values);
      const witness = Array.from({ length: header.wires }, (_, wire) => readInteger(view, 32 * wire));
      check({ domainSize: header.domainSize, coefficients: sections.coefficients, witness });
    }
  });

  it('computeHScalars matches Lagrange interpolation for small circuits, whether or not the NTT is split into rows', () => {
    for (const steps of [1, 2, 3, 5, 11, 29, 60]) {
      const chain = chainCircuit(steps);
      const r1cs = parseR1cs(chain.r1cs);
      const testCase = {
        domainSize: domainSizeOf(r1cs),
        coefficients: coefficientSection(r1cs),
        witness: chain.witness(R - 2n, 3n),
      };
      check(testCase);
      if (testCase.domainSize >= 32) check(testCase, testCase.domainSize / 4);
    }
  });

  it('computeHScalars gives the same scalars for a domain of 16,384 points with 1, 2 or 128 NTT rows', () => {
    const domainSize = 2 ** 14;
    const terms = Array.from(
      { length: 3000 },
      (_, i): Coefficient => [i % 2, random.below(domainSize), i % 13, BigInt(i)],
    );
    const testCase = { domainSize, coefficients: section(terms), witness: randomWitness(13) };
    for (const kernels of scaled(modules.slice(-2), modules)) {
      for (const folded of [false, true]) {
        const expected = hScalars(kernels, testCase, domainSize, folded).join();
        for (const rows of [2, 128])
          assert.ok(
            hScalars(kernels, testCase, domainSize / rows, folded).join() === expected,
            `${kernels.name}, ${rows} rows`,
          );
      }
    }
  });

  it('computeHScalars writes only zeros if the constraint matrices are empty', () => {
    for (const domainSize of [2, 4, 8, 64]) {
      for (const kernels of modules) {
        for (const folded of [false, true]) {
          const testCase = { domainSize, coefficients: section([]), witness: [1n] };
          assert.deepEqual(hScalars(kernels, testCase, undefined, folded), new Array(domainSize).fill(0n));
        }
      }
    }
  });

  it('computeHScalars is correct for matrices with empty rows, unsorted or repeated terms, and coefficients of 0, 1 and -1', () => {
    const wires = 13;
    const witness = randomWitness(wires);
    witness[5] = 0n;
    witness[6] = R - 1n;
    const values = [1n, R - 1n, 0n, 2n, R - 2n, 1n << 253n, (R - 1n) / 2n];
    for (const domainSize of [2, 8, 32]) {
      const mixed: Coefficient[] = [];
      for (let i = 0; i < 150; i++) {
        const value = i % 3 === 0 ? random.bigintBelow(R) : (values[random.below(values.length)] as bigint);
        // Leave the upper half of the rows empty, except for the last row.
        const row = i % 10 === 0 ? domainSize - 1 : random.below(domainSize / 2);
        mixed.push([random.below(2), row, random.below(wires), value]);
      }
      check({ domainSize, coefficients: section(mixed), witness });
      check({
        domainSize,
        coefficients: section([
          [0, 1, 12, 1n],
          [1, 1, 12, R - 1n],
        ]),
        witness,
      });
    }
  });

  it('computeHScalars is correct for rows of 2^15 units beside rows with one product', () => {
    const terms: Coefficient[] = [0, 1, 2, 3].map((row) => [1, row, 0, 1n]);
    for (const row of [0, 1]) terms.push([0, row, 1, 5n]);
    for (let i = 0; i < 2 ** 16; i++) terms.push([0, 2 + (i % 2), i % 3, 1n]);
    check({ domainSize: 4, coefficients: section(terms), witness: randomWitness(3) });
  });

  it('computeHScalars is correct for extreme witness values and coefficients', () => {
    const domainSize = 64;
    for (const value of [R - 1n, (R - 1n) / 2n, (1n << 253n) - 1n]) {
      const all: Coefficient[] = [];
      for (let row = 0; row < domainSize; row++) {
        for (let wire = 0; wire < 6; wire++) all.push([row % 2, row, wire, value], [1 - (row % 2), row, wire, R - 1n]);
      }
      check({ domainSize, coefficients: section(all), witness: [1n, value, value, value, value, R - 1n] });
    }
  });

  it('QuotientBuilder writes the same bytes whether it reads the coefficients at once or in chunks', () => {
    const chain = chainCircuit(20);
    const r1cs = parseR1cs(chain.r1cs);
    const coefficients = coefficientSection(r1cs);
    const header = { domainSize: domainSizeOf(r1cs), wires: r1cs.wires };
    const [kernels] = modules as [Kernels];
    const plans = [
      coefficientEntries(coefficients),
      function* portions() {
        for (let at = 4; at < coefficients.length; at += 3 * COEFFICIENT_BYTES) {
          yield coefficients.slice(at, at + 3 * COEFFICIENT_BYTES);
        }
      },
    ].map((chunks) => {
      const memory = new TestMemory(kernels);
      const builder = new QuotientBuilder(kernels, header, chunks);
      const at = memory.allocate(builder.planBytes);
      builder.write(kernels, at, memory.allocate(planWorkBytes(kernels)));
      return Buffer.from(new Uint8Array(kernels.memory.buffer, at, builder.planBytes));
    });
    assert.ok(plans[0]?.equals(plans[1] as Buffer));
  });

  it('QuotientBuilder needs the same memory however long rows of products and of units are ordered', () => {
    const [kernels] = modules as [Kernels];
    const [grouped, alternating] = [
      [5n, 5n, 1n, 1n],
      [5n, 1n, 5n, 1n],
    ].map((values) => {
      const terms = values.flatMap((value, row) => new Array<Coefficient>(2 ** 15).fill([0, row, 0, value]));
      return new QuotientBuilder(kernels, { domainSize: 4, wires: 1 }, coefficientEntries(section(terms))).planBytes;
    });
    assert.equal(alternating, grouped);
  });

  it('QuotientBuilder rejects a coefficient whose matrix, row or wire index is out of range', () => {
    const [kernels] = modules as [Kernels];
    for (const wrong of [
      [2, 0, 0, 1n],
      [0, 4, 0, 1n],
      [1, 0, 3, 1n],
    ] as const) {
      assert.throws(
        () => new QuotientBuilder(kernels, { domainSize: 4, wires: 3 }, coefficientEntries(section([wrong]))),
        isCodedError('zkey_invalid'),
      );
    }
  });

  it('QuotientBuilder accepts a stored coefficient below r, and names the entry of any other', () => {
    const [kernels] = modules as [Kernels];
    const build = (stored: bigint) => () => {
      const coefficients = section([
        [0, 0, 0, 1n],
        [1, 0, 0, 1n],
      ]);
      writeInteger(viewOf(coefficients), coefficients.length - 32, stored);
      return new QuotientBuilder(kernels, { domainSize: 4, wires: 3 }, coefficientEntries(coefficients));
    };
    assert.doesNotThrow(build(R - 1n));
    for (const stored of [R, 2n ** 255n]) assert.throws(build(stored), /not below r.* in entry 1/);
  });
});
