import assert from 'node:assert/strict';
import { before, describe, it } from 'node:test';
import { R } from '../../../src/common/index.ts';
import type { Kernels } from '../../../src/prover/kernels/index.ts';
import {
  BucketMsm,
  countFullScalars,
  type GroupName,
  type MsmShape,
  msmWorkBytes,
  type PlainPoint,
  plainShape,
  planMsm,
  planTable,
  sliceTable,
  widestShape,
} from '../../../src/prover/msm/index.ts';
import { TIER_NAMES, testKernels } from '../../support/kernels.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { Bump, expectedMsm, naiveMsm, tableOf, writeScalars } from './fixtures.ts';

const LARGE_BUDGET = 1e9;
const MEMORY_BYTES = 64 << 20;

/** Builds one table and computes its MSM for each list of scalars. */
function computeMsms(
  kernels: Kernels,
  shape: MsmShape,
  logarithms: readonly number[],
  lists: readonly (readonly bigint[])[],
): (PlainPoint | null)[] {
  const bump = new Bump();
  const table = tableOf(kernels, bump, shape, logarithms);
  const { points } = table;
  const scalarsAt = bump.allocate(32 * logarithms.length);
  const msm = new BucketMsm(kernels, shape, points, bump.allocate(msmWorkBytes(kernels, shape, points)));
  return lists.map((scalars) => {
    writeScalars(kernels, scalarsAt, scalars);
    msm.clear();
    msm.add([table], scalarsAt);
    return msm.total();
  });
}

const shapesFor = (kernels: Kernels, group: GroupName, points: number): MsmShape[] => [
  planTable(kernels, group, points, LARGE_BUDGET),
  planTable(kernels, group, points, 5 * points * (group === 'g1' ? 80 : 160)),
  planTable(kernels, group, points, 1),
];

const random = new SeededRandom(71);
const randomScalars = (n: number): bigint[] => Array.from({ length: n }, () => random.bigintBelow(R));
const smallLogarithms = (n: number): number[] => Array.from({ length: n }, () => 1 + random.below(400));

for (const name of TIER_NAMES) {
  describe(`MSM with ${name} kernels`, () => {
    let kernels: Kernels;
    before(async () => {
      kernels = await testKernels(name, MEMORY_BYTES);
    });

    for (const group of ['g1', 'g2'] as const) {
      it(`a ${group} MSM of up to three points matches the naive MSM`, () => {
        for (const logarithms of [[], [0], [5], [1, -1], [3, 3], [7, 0, -9]]) {
          const lists = [
            [random.bigintBelow(R), random.bigintBelow(R), random.bigintBelow(R)],
            [1n, 1n, 1n],
            [R - 1n, R - 1n, 1n],
            [2n, R - 2n, (R - 1n) / 2n],
            [(R + 1n) / 2n, 1n << 253n, (1n << 253n) - 1n],
          ].map((list) => list.slice(0, logarithms.length));
          const expected = lists.map((list) => naiveMsm(group, logarithms, list));
          for (const shape of shapesFor(kernels, group, 40).slice(0, name === 'fma2' ? 3 : 1)) {
            assert.deepEqual(computeMsms(kernels, shape, logarithms, lists), expected, JSON.stringify(shape));
          }
        }
      });

      // The batching of point additions and the handling of a full addition queue are the same for every tier, so only
      // the fast ones get a large input.
      const n = name !== 'int2' && group === 'g1' ? 1000 : 120;
      const scalarsOf: readonly (readonly [string, (i: number) => bigint])[] = [
        ['random', () => random.bigintBelow(R)],
        ['equal', () => R / 3n],
        ['bits', () => BigInt(random.below(2))],
        ['ones and minus ones', (i) => (i % 2 === 0 ? 1n : R - 1n)],
        ['three repeating values', (i) => [R / 7n, R - 5n, 3n][i % 3] as bigint],
        ['equal in pairs', (i) => R / BigInt(2 + (i >> 1))],
        ['zero', () => 0n],
      ];
      const pointsOf: readonly (readonly [string, (i: number) => number])[] = [
        ['random points', () => random.below(401) - 200],
        ['points mixed with infinity', (i) => (i % 3 === 1 ? 0 : 1 + random.below(400))],
        ['one repeated point', () => 11],
        ['opposite points', (i) => (i % 2 === 0 ? 1 : -1) * (1 + (i >> 1))],
      ];
      for (const [description, point] of pointsOf) {
        it(`a ${group} MSM over ${description} is correct for several scalar distributions and table memory limits`, () => {
          const logarithms = Array.from({ length: n }, (_, i) => point(i));
          const lists = scalarsOf.map(([, scalar]) => logarithms.map((_, i) => scalar(i)));
          const expected = lists.map((list) => expectedMsm(group, logarithms, list));
          for (const shape of shapesFor(kernels, group, n)) {
            const results = computeMsms(kernels, shape, logarithms, lists);
            scalarsOf.forEach(([kind], i) => {
              assert.deepEqual(results[i], expected[i], `${kind}, ${JSON.stringify(shape)}`);
            });
          }
        });
      }
    }
  });
}

/** The smallest, the largest and a random integer of each bit length up to 253. */
const MAGNITUDES = Array.from({ length: 253 }, (_, i) => 1n << BigInt(i)).flatMap((low) => [
  low,
  2n * low - 1n,
  low + random.bigintBelow(low),
]);

it('the work of a scalar is that of at least 20 bits, and at most four bits too high for magnitudes below 2^200', async () => {
  const kernels = await testKernels('int2', MEMORY_BYTES);
  const bump = new Bump();
  const [indicesAt, scalarsAt] = [bump.allocate(4), bump.allocate(32)];
  new Uint32Array(kernels.memory.buffer, indicesAt, 1).fill(0);
  const bitsOf = (scalar: bigint): number => {
    writeScalars(kernels, scalarsAt, [scalar]);
    return Math.round(254 * countFullScalars(kernels, { indicesAt, points: 1 }, scalarsAt));
  };
  assert.equal(bitsOf(0n), 0);
  // Subtracting these values from r borrows across a word boundary, or would do so if the value were larger by 1.
  const borrowing = [1, 2, 3, 4, 5, 6, 7].flatMap((words) => [0n, 1n].map((k) => BigInt.asUintN(32 * words, R) + k));
  for (const magnitude of [...MAGNITUDES, ...borrowing, R / 2n].filter((value) => value <= R / 2n)) {
    for (const scalar of [magnitude, R - magnitude]) {
      const excess = bitsOf(scalar) - Math.max(20, magnitude.toString(2).length);
      assert.ok(excess >= 0 && (excess <= 4 || magnitude >= 2n ** 200n), `${excess} extra bits for ${scalar}`);
    }
  }
});

describe('BucketMsm', () => {
  let kernels: Kernels;
  before(async () => {
    kernels = await testKernels('fma2', MEMORY_BYTES);
  });

  it('an MSM is correct for positive and negative scalars of every bit length, with narrow, wide and unequal windows', () => {
    // These scalars differ from r / 2 or from r in one 64-bit word, or borrow from one when they are subtracted from r.
    const boundaries = [0n, 64n, 128n, 192n].flatMap((bit) => [
      R / 2n + (1n << bit),
      R / 2n - (1n << bit),
      BigInt.asUintN(Number(bit), R) + 1n,
    ]);
    // The largest magnitude meets every multiple of r.
    const magnitudes = [...MAGNITUDES, ...boundaries, ...Array<bigint>(16).fill(R / 2n)];
    const logarithms = smallLogarithms(magnitudes.length);
    const lists = [magnitudes, magnitudes.map((magnitude) => R - magnitude)];
    const expected = lists.map((list) => expectedMsm('g1', logarithms, list));
    const shapes: MsmShape[] = [
      ...[16, 23, 32, 84].map((passes) => ({ ...plainShape('g1'), passes })),
      { group: 'g1', spacingBits: 13, stored: 20, passes: 1 },
      { group: 'g1', spacingBits: 32, stored: 8, passes: 5 },
      // With 3 to 10 spare bits, multiples of r are subtracted. The narrowest digits have the smallest range.
      { group: 'g1', spacingBits: 257, stored: 1, passes: 85 },
      { group: 'g1', spacingBits: 6, stored: 43, passes: 2 },
      { group: 'g1', spacingBits: 12, stored: 22, passes: 4 },
      // The last round of passes that run side by side is shorter than the others.
      { ...plainShape('g1'), passes: 32, sets: 7 },
      { group: 'g1', spacingBits: 32, stored: 8, passes: 5, sets: 3 },
    ];
    for (const shape of shapes)
      assert.deepEqual(computeMsms(kernels, shape, logarithms, lists), expected, JSON.stringify(shape));
  });

  it('an MSM is correct for any number of the scalars 1 and -1, whose points repeat and cancel', () => {
    for (const count of [1, 2, 3, 1_023, 1_025, 5_000]) {
      const logarithms = Array.from({ length: count }, () => 1 + random.below(3));
      const bits = logarithms.map(() => [1n, R - 1n, 1n, 0n][random.below(4)] as bigint);
      const lists = [bits, bits.with(0, R - 2n), bits.map(() => 1n)];
      const expected = lists.map((list) => expectedMsm('g1', logarithms, list));
      for (const passes of [20, 84])
        assert.deepEqual(computeMsms(kernels, { ...plainShape('g1'), passes }, logarithms, lists), expected);
    }
  });

  it('the scratch space for widestShape suffices for the shapes that planMsm chooses, for any table size and budget', () => {
    for (let points = 1; points < 2 ** 23; points *= 3) {
      const available = msmWorkBytes(kernels, widestShape('g1', points), points);
      for (const table of shapesFor(kernels, 'g1', points)) {
        for (const scalars of [0.1, points / 10, points]) {
          assert.ok(
            msmWorkBytes(kernels, planMsm({ ...table, points }, scalars), points) <= available,
            `${points} points`,
          );
        }
      }
    }
  });

  it('BucketMsm computes one MSM over several point tables that were precomputed with the same parameters', () => {
    const lists = [smallLogarithms(200), smallLogarithms(70), smallLogarithms(1)];
    const shape = planTable(kernels, 'g1', 271, LARGE_BUDGET);
    const bump = new Bump();
    const scalars = lists.map((list) => randomScalars(list.length));
    const terms = lists.map((list, i) => {
      const scalarsAt = bump.allocate(32 * list.length);
      writeScalars(kernels, scalarsAt, scalars[i] as bigint[]);
      return { table: tableOf(kernels, bump, shape, list), scalarsAt };
    });
    const msm = new BucketMsm(kernels, shape, 271, bump.allocate(msmWorkBytes(kernels, shape, 271)));
    for (let again = 0; again < 2; again++) {
      msm.clear();
      for (const { table, scalarsAt } of terms) msm.add([table], scalarsAt);
      assert.deepEqual(msm.total(), expectedMsm('g1', lists.flat(), scalars.flat()));
    }
    for (const { table, scalarsAt } of terms) msm.add([table], scalarsAt);
    assert.deepEqual(
      msm.total(),
      expectedMsm('g1', [...lists.flat(), ...lists.flat()], [...scalars.flat(), ...scalars.flat()]),
      'a second add must accumulate into the total',
    );
  });

  it('an MSM is correct if its table is built in parts and its entries are added in several ranges', () => {
    for (const group of ['g1', 'g2'] as const) {
      const logarithms = Array.from({ length: 99 }, (_, i) => (i % 10 === 0 ? 0 : i));
      const scalars = randomScalars(99);
      const shape = planTable(kernels, group, 89, LARGE_BUDGET);
      const bump = new Bump();
      const table = tableOf(kernels, bump, shape, logarithms, 3);
      const scalarsAt = bump.allocate(32 * 99);
      writeScalars(kernels, scalarsAt, scalars);
      const msm = new BucketMsm(kernels, shape, 60, bump.allocate(msmWorkBytes(kernels, shape, 60)));
      msm.add([sliceTable(kernels, table, 0, 31)], scalarsAt);
      msm.add([sliceTable(kernels, table, 31, 31)], scalarsAt);
      msm.add([sliceTable(kernels, table, 31, table.points)], scalarsAt);
      assert.deepEqual(msm.total(), expectedMsm(group, logarithms, scalars));
    }
  });

  it('planMsm uses more passes for an MSM with 10 terms than for one with 20,000 terms, and the result is still correct', () => {
    const logarithms = smallLogarithms(500);
    const scalars = logarithms.map((_, i) => (i % 50 === 0 ? random.bigintBelow(R) : 0n));
    const wide = planTable(kernels, 'g1', 20_000, LARGE_BUDGET);
    const narrow = planMsm({ ...wide, points: 20_000 }, 10);
    assert.ok(narrow.passes > wide.passes);
    assert.deepEqual(computeMsms(kernels, narrow, logarithms, [scalars]), [expectedMsm('g1', logarithms, scalars)]);
  });

  it('BucketMsm.add rejects a table whose parameters differ from those of the MSM, or that has more points than the MSM can hold', () => {
    const shape = planTable(kernels, 'g1', 10, LARGE_BUDGET);
    const bump = new Bump();
    const table = tableOf(kernels, bump, shape, smallLogarithms(10));
    const scalarsAt = bump.allocate(320);
    const msm = new BucketMsm(kernels, shape, 5, bump.allocate(msmWorkBytes(kernels, shape, 5)));
    assert.throws(() => msm.add([sliceTable(kernels, table, 0, 6)], scalarsAt), RangeError);
    assert.throws(() => msm.add([{ ...table, stored: 1, points: 1 }], scalarsAt), RangeError);
  });

  it('an MSM with identical scalars needs fewer than 1.2 times as many point additions as an MSM with random scalars', () => {
    const shape = planTable(kernels, 'g1', 1000, LARGE_BUDGET);
    const additions = (logarithms: readonly number[], scalars: readonly bigint[]): number => {
      const bump = new Bump();
      const table = tableOf(kernels, bump, shape, logarithms);
      const scalarsAt = bump.allocate(32 * 1000);
      writeScalars(kernels, scalarsAt, scalars);
      const msm = new BucketMsm(kernels, shape, 1000, bump.allocate(msmWorkBytes(kernels, shape, 1000)));
      msm.add([table], scalarsAt);
      return msm.additions;
    };
    const usual = additions(smallLogarithms(1000), randomScalars(1000));
    const equal = additions(smallLogarithms(1000), Array(1000).fill(R / 3n));
    assert.ok(equal < 1.2 * usual, `${equal} additions for equal scalars, ${usual} for random scalars`);
  });
});
