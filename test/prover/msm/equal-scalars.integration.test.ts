import assert from 'node:assert/strict';
import { beforeEach, describe, it, mock } from 'node:test';
import { R } from '../../../src/common/index.ts';
import { computeMsm, type MsmTables, partWorkBytes } from '../../../src/prover/backends/wasm/index.ts';
import type { Kernels } from '../../../src/prover/kernels/index.ts';
import { PROBES_MAX, SUMS_MAX } from '../../../src/prover/msm/equal-scalars.ts';
import { estimateMsm, plainShape, planTable, sampleWorkBytes, type TableShape } from '../../../src/prover/msm/index.ts';
import { TIER_NAMES, testKernels } from '../../support/kernels.ts';
import { SEED } from '../../support/scale.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { Bump, expectedMsm, tableOf, writeScalars } from './fixtures.ts';

const MEMORY_BYTES = 64 << 20;
const GUARD_BYTES = 4096;
const GARBAGE = 0xa5;

const random = new SeededRandom(SEED);
const listOf = <T>(length: number, item: (i: number) => T): T[] => Array.from({ length }, (_, i) => item(i));
const randomScalars = (count: number): bigint[] => listOf(count, () => random.bigintBelow(R));
const randomLogarithms = (count: number): number[] => listOf(count, () => 1 + random.below(400));
const repeat = (values: readonly bigint[], length: number): bigint[] =>
  listOf(length, (i) => values[i % values.length] as bigint);

/** The source of the hash function's keys. They are seeded, so that the rare scalar that finds no cell is repeatable. */
let keyByte: () => number;
beforeEach(() => {
  keyByte = () => random.below(256);
});
mock.method(crypto, 'getRandomValues', (bytes: Uint8Array) => bytes.set(bytes.map(() => keyByte())));

/** Makes all scalars collide, with a key of zeros. */
function breakHashFunction(): void {
  keyByte = () => 0;
}

/**
 * Builds a table, and returns a function that computes its MSM as a proof does. The function checks the result and the
 * end of the scratch space. It returns the number of additions, and the use that the MSM has recorded for the table.
 */
function msmOver(kernels: Kernels, shape: TableShape, logarithms: readonly number[]) {
  const bump = new Bump();
  const table = tableOf(kernels, bump, shape, logarithms);
  const usage = new BigUint64Array(4);
  const circuit = { tables: { b2: table }, isStreamed: false, partPoints: 2 ** 20, usage } as MsmTables;
  const scalarsAt = bump.allocate(32 * logarithms.length);
  const workBytes = partWorkBytes(kernels, circuit, table);
  const work = Buffer.from(kernels.memory.buffer, bump.allocate(workBytes + GUARD_BYTES), workBytes + GUARD_BYTES);
  return (scalars: readonly bigint[]) => {
    writeScalars(kernels, scalarsAt, scalars);
    work.fill(GARBAGE);
    usage.fill(0n);
    const part = { name: 'b2', from: 0, to: table.points } as const;
    const { point, additions } = computeMsm(kernels, circuit, part, scalarsAt, work.byteOffset);
    assert.deepEqual(point, expectedMsm(shape.group, logarithms, scalars));
    assert.ok(work.subarray(workBytes).every((byte) => byte === GARBAGE));
    return { additions, usage: Number(usage[0]) };
  };
}

for (const name of TIER_NAMES) {
  describe(`equal scalars with ${name} kernels`, () => {
    const n = 720;
    // Entry i belongs to the group i % 3, as its member number i / 3.
    const pointsOf: readonly (readonly [string, (member: number) => number])[] = [
      ['random points', () => 1 + random.below(400)],
      ['equal points', () => 11],
      ['opposite points', (member) => (member % 2 === 0 ? 1 : -1) * (1 + (member >> 1))],
      ['points whose sum is infinity only at the end', (member) => (member === 0 ? 1 - n / 3 : 1)],
    ];
    for (const group of ['g1', 'g2'] as const) {
      it(`${group} groups of any points take few additions and give the right result, with and without precomputed multiples`, async () => {
        const kernels = await testKernels(name, MEMORY_BYTES);
        // The last ten scalars are distinct, so that there are terms beside the groups.
        const scalars = [...repeat([R - (1n << 200n), ...randomScalars(2)], n), ...randomScalars(10)];
        const shapes = [plainShape(group), { group, spacingBits: 127, stored: 2 }];
        for (const [i, [description, logarithm]] of pointsOf.entries()) {
          const logarithms = listOf(scalars.length, (entry) => logarithm(Math.floor(entry / 3)));
          for (const shape of name === 'int2' ? shapes.slice(i % 2, (i % 2) + 1) : shapes) {
            const { additions } = msmOver(kernels, shape, logarithms)(scalars);
            assert.ok(additions < 4 * n, `${description}: ${additions} additions`);
          }
        }
      });
    }
  });
}

describe('grouping', async () => {
  const kernels = await testKernels('fma2', MEMORY_BYTES);
  const plain = plainShape('g1');

  it('different scalars with the same hash form different groups', () => {
    breakHashFunction();
    // Each scalar differs from the others in only one or two of its 32-bit words.
    const scalars = listOf(PROBES_MAX, (i) => R / 3n + (1n << BigInt(16 * i)));
    const { additions } = msmOver(kernels, plain, randomLogarithms(2000))(repeat(scalars, 2000));
    assert.ok(additions < 2 * 2000, `${additions} additions`);
  });

  it('colliding scalars end the search after a fixed number of cells, and only the key makes scalars collide [mutant:grouping-search-unbounded] [mutant:grouping-hash-predictable]', () => {
    const msm = msmOver(kernels, plain, randomLogarithms(2000));
    const distinct = listOf(PROBES_MAX + 1, (i) => R / 3n + (BigInt(i) << 200n));
    const additionsFor = (repeated: number): number =>
      msm([...distinct, ...repeat([distinct[repeated] as bigint], 2000 - distinct.length)]).additions;
    assert.ok(additionsFor(PROBES_MAX) < 2 * 2000);
    breakHashFunction();
    assert.ok(additionsFor(PROBES_MAX - 1) < 2 * 2000);
    assert.ok(additionsFor(PROBES_MAX) > 10 * 2000);
  });

  it('if there are more groups than sums, the largest groups get the sums', () => {
    const pairs = repeat(randomScalars(SUMS_MAX + 50), 2 * (SUMS_MAX + 50));
    const msm = msmOver(kernels, plain, randomLogarithms(pairs.length + 8000));
    const { additions: ofPairs } = msm([...pairs, ...repeat([0n], 8000)]);
    const { additions } = msm([...pairs, ...repeat(randomScalars(100), 8000)]);
    assert.ok(additions < ofPairs + 2 * 8000, `${additions} additions, of which ${ofPairs} are for the pairs`);
  });

  it('an MSM is correct if all its scalars are pairs', () => {
    const msm = msmOver(kernels, plain, randomLogarithms(2 * SUMS_MAX));
    const distinct = msm(randomScalars(2 * SUMS_MAX));
    assert.ok(msm(repeat(randomScalars(SUMS_MAX), 2 * SUMS_MAX)).additions < 0.65 * distinct.additions);
  });

  it('an MSM uses the precomputed multiples if there are few repeats, and groups if there are many', () => {
    const msm = msmOver(kernels, planTable(kernels, 'g1', 2000, 1e9), randomLogarithms(2000));
    const [none, few, many] = [2000, 1900, 200].map((distinct) => msm(repeat(randomScalars(distinct), 2000)).additions);
    assert.ok(Math.abs((few as number) / (none as number) - 1) < 0.03, `${few} and ${none} additions`);
    assert.ok((many as number) < (none as number) / 3, `${many} and ${none} additions`);
  });

  it('an MSM counts as use of a plain table only if precomputed multiples would save more than its groups', () => {
    const msm = msmOver(kernels, plain, randomLogarithms(2000));
    const usageOf = (distinct: number): number => msm(repeat(randomScalars(distinct), 2000)).usage;
    assert.ok(usageOf(1960) > 0.9 * usageOf(2000));
    assert.equal(usageOf(1000), 0);
  });

  it('estimateMsm counts each group once and each repeat as one addition, also from a sample of a large table', () => {
    for (const points of [20_000, 200_000]) {
      const bump = new Bump();
      const table = { ...plain, points, at: 0, indicesAt: bump.allocate(4 * points) };
      new Int32Array(kernels.memory.buffer, table.indicesAt, points).set(listOf(points, (i) => i));
      const scalarsAt = bump.allocate(32 * points);
      const workAt = bump.allocate(sampleWorkBytes(points));
      const half = points / 2;
      const scalars = listOf(points, (i) => (1n << 252n) + BigInt(i < half ? i : half + (i % 241)));
      writeScalars(kernels, scalarsAt, scalars);
      const estimates = estimateMsm(kernels, table, scalarsAt, workAt, half).blocks;
      for (const [i, expected] of [half, 241 + half / 20].entries())
        assert.ok(Math.abs((estimates[i] as number) / expected - 1) < 0.08, `${estimates} for ${points} points`);
    }
  });
});
