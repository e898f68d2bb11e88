import assert from 'node:assert/strict';
import { before, describe, it } from 'node:test';
import { R, viewOf, writeInteger } from '../../../src/common/index.ts';
import { BN_X, Fr, G1, G2, rootOfUnity } from '../../../src/prover/bn254/index.ts';
import { g1ToMontgomery, g2ToMontgomery, openR1cs } from '../../../src/prover/formats/index.ts';
import type { Kernels } from '../../../src/prover/kernels/index.ts';
import { GROUPS, type GroupName } from '../../../src/prover/msm/index.ts';
import {
  addSparseProduct,
  pointsIn,
  pointWorkBytes,
  scalePoints,
  sparseProductBytes,
  transformScalars,
  transformWorkBytes,
} from '../../../src/prover/setup/math/index.ts';
import { type Row, writeR1cs } from '../../support/chain-circuit.ts';
import { allKernels, TestMemory } from '../../support/kernels.ts';
import { SeededRandom } from '../../support/seeded-random.ts';

let modules: readonly Kernels[];
before(async () => {
  modules = await allKernels();
});

const random = new SeededRandom(54);
const scalar = (): bigint => random.bigintBelow(R);

/** Returns the generator multiplied by each scalar, computed in BigInt. */
const pointsOf = (group: GroupName, scalars: readonly bigint[]): Uint8Array =>
  group === 'g1'
    ? g1ToMontgomery(scalars.map((k) => G1.multiply(G1.generator, Fr.create(k))))
    : g2ToMontgomery(scalars.map((k) => G2.multiply(G2.generator, Fr.create(k))));

function encode(scalars: readonly bigint[]): Uint8Array {
  const bytes = new Uint8Array(32 * scalars.length);
  for (const [i, value] of scalars.entries()) writeInteger(viewOf(bytes), 32 * i, value);
  return bytes;
}

describe('variable-base multiplication on the kernels', () => {
  const lambda = Fr.mul(2n * BN_X + 1n, Fr.inverse(6n * BN_X * BN_X + 2n * BN_X));
  // With lambda and its neighbours, the two halves add equal or opposite points.
  const edges = [
    0n,
    1n,
    2n,
    8n,
    9n,
    R - 1n,
    R / 2n,
    R / 2n + 1n,
    2n ** 127n,
    2n ** 253n,
    lambda,
    lambda + 1n,
    R - lambda,
  ];

  for (const group of ['g1', 'g2'] as const) {
    it(`equals BigInt in ${group}, for edge scalars and points at infinity`, () => {
      const scalars = [...edges, ...Array.from({ length: 6 }, scalar)];
      const logarithms = scalars.map((_, i) => BigInt(i === 14 || i === 15 ? 0 : i + 1));
      const source = pointsIn(pointsOf(group, logarithms), group);
      const expected = pointsOf(
        group,
        scalars.map((k, i) => k * (logarithms[i] as bigint)),
      );
      for (const kernels of modules) {
        const workAt = new TestMemory(kernels).allocate(pointWorkBytes(kernels, group, 1));
        assert.deepEqual(scalePoints(kernels, source, encode(scalars), workAt), expected, kernels.name);
      }
    });
  }

  it('is undone by the inverse scalars, over several batches', () => {
    const scalars = Array.from({ length: 2051 }, scalar);
    const points = Uint8Array.from(Buffer.alloc(64 * scalars.length, pointsOf('g1', [5n, 0n, 7n])));
    for (const kernels of modules) {
      const workAt = new TestMemory(kernels).allocate(pointWorkBytes(kernels, 'g1', 1));
      const products = scalePoints(kernels, pointsIn(points), encode(scalars), workAt);
      assert.deepEqual(products.subarray(-64), pointsOf('g1', [0n]));
      assert.deepEqual(products.subarray(-128, -64), pointsOf('g1', [5n * (scalars[2049] as bigint)]));
      assert.deepEqual(
        scalePoints(kernels, pointsIn(products), encode(scalars.map(Fr.inverse)), workAt),
        points,
        kernels.name,
      );
    }
  });
});

describe('sparse products on the kernels', () => {
  const coefficients = [
    0n,
    1n,
    2n,
    3n,
    31n,
    2n ** 32n,
    2n ** 32n - 1n,
    2n ** 96n - 1n,
    2n ** 252n,
    R / 2n,
    R / 2n + 1n,
  ];
  const signed = [...coefficients, ...coefficients.map(Fr.neg), scalar(), scalar()];
  const wires = 6;
  // Rows 0 to 2 have equal or opposite points, and row 3 has the point at infinity.
  const logarithms = signed.map((_, row) => [1n, 1n, -1n, 0n][row] ?? BigInt(row));
  const rows = signed.map((value, row): Row => {
    const other = signed[(row * 7) % signed.length] as bigint;
    return [
      [
        [0, 1n],
        [1, value],
        [1, other],
        [2, scalar()],
      ],
      [],
      [
        [3, value],
        [3, Fr.neg(value)],
        [4, other],
      ],
    ];
  });

  for (const group of ['g1', 'g2'] as const) {
    it(`adds each wire's terms to its earlier sum in ${group}`, () => {
      const earlier = [0n, 3n, 0n, 0n, 9n, 4n];
      const totals = [...earlier];
      for (const [row, matrices] of rows.entries()) {
        for (const [wire, value] of matrices.flat()) (totals[wire] as bigint) += value * (logarithms[row] as bigint);
      }
      const [block] = openR1cs(writeR1cs({ wires, outputs: 0, publicInputs: 0, privateInputs: 0, rows })).blocks;
      assert.ok(block);
      const points = pointsIn(pointsOf(group, logarithms), group);
      const [start, expected] = [pointsOf(group, earlier), pointsOf(group, totals)];
      assert.equal(start.length, wires * GROUPS[group].fileBytes);
      for (const kernels of modules) {
        const sums = { points: start.slice(), lock: new Int32Array(new SharedArrayBuffer(4)) };
        const product = { block, factors: ([0, 1, 2] as const).map((matrix) => ({ matrix, points })), sums };
        addSparseProduct(kernels, product, new TestMemory(kernels).allocate(sparseProductBytes(kernels, product)));
        assert.deepEqual(sums.points, expected, kernels.name);
      }
    });
  }
});

describe('transforms of scalars in natural order', () => {
  for (const size of [2, 8, 32, 2 ** 14]) {
    it(`equal the sums that define them, for ${size} scalars`, () => {
      const input = Array.from({ length: size }, scalar);
      const valueAt = (x: bigint): bigint => input.reduceRight((sum, value) => Fr.add(Fr.mul(sum, x), value));
      const [w, g] = [rootOfUnity(size), rootOfUnity(2 * size)];
      for (const transform of ['inverse', 'coset'] as const) {
        const indices = [0, 1, size / 2, size - 1];
        const expected = indices.map((j) =>
          valueAt(transform === 'coset' ? Fr.mul(g, Fr.pow(w, BigInt(j))) : Fr.pow(w, BigInt(-j))),
        );
        for (const kernels of modules) {
          const scalars = encode(input);
          transformScalars(
            kernels,
            scalars,
            transform,
            new TestMemory(kernels).allocate(transformWorkBytes(kernels, size)),
          );
          assert.deepEqual(
            indices.map((j) => scalars.slice(32 * j, 32 * j + 32)),
            expected.map((value) => encode([value])),
            kernels.name,
          );
        }
      }
    });
  }
});
