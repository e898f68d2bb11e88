import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Q, R } from '../../../src/common/index.ts';
import {
  COFACTOR_PRIMES,
  G1,
  type G1Point,
  G2,
  type G2Point,
  isInG2,
  twistFrobenius,
} from '../../../src/prover/bn254/index.ts';
import { multiplyOnTwist, multiplyPointBytes, PointMultiplier } from '../../../src/prover/pairing/multiply-point.ts';
import { factorOutsideG2, keepingComponents, splitForG2 } from '../../../src/prover/pairing/split-scalars.ts';
import { KERNEL_NAMES, TestMemory, testKernels } from '../../support/kernels.ts';
import { COFACTOR, pointOfOrder, SMALL_ORDERS } from '../../support/mutated-proofs.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { twistPointOutsideG2 } from '../../support/twist-point.ts';

const GENERATOR: G1Point = { x: 1n, y: 2n };
const random = new SeededRandom(97);
const EDGES = [0n, 1n, 2n, 3n, 15n, 16n, 17n, 31n, 32n, (R - 1n) / 2n, (R + 1n) / 2n, R - 16n, R - 2n, R - 1n];
const SCALARS = [...EDGES, ...Array.from({ length: 20 }, () => random.bigintBelow(R))];

/** Returns the sum of parts[i] * psi^i(point). */
function applyParts(point: G2Point, parts: readonly bigint[]): G2Point {
  let sum: G2Point = null;
  let image = point;
  for (const part of parts) {
    sum = G2.add(sum, part < 0n ? G2.multiply(G2.neg(image), -part) : G2.multiply(image, part));
    image = twistFrobenius(image);
  }
  return sum;
}

describe('splitting a scalar for G2', () => {
  it('the parts have at most 66 bits', () => {
    for (const part of SCALARS.flatMap(splitForG2)) assert.ok(part < 1n << 66n && -part < 1n << 66n, `${part}`);
  });

  it('factorOutsideG2 gives the effect of the parts on a point of each prime order of the cofactor', () => {
    const parts = splitForG2(random.bigintBelow(R));
    for (const prime of COFACTOR_PRIMES) {
      const point = G2.multiply(twistPointOutsideG2(), (R * COFACTOR) / prime);
      assert.notEqual(point, null);
      assert.deepEqual(applyParts(point, parts), applyParts(point, [factorOutsideG2(parts)]));
    }
  });

  it('keepingComponents keeps a component that the parts remove, also if the next candidate removes another', () => {
    const [first, second] = SMALL_ORDERS;
    const step = factorOutsideG2(keepingComponents([0n, 0n, 0n, 0n]));
    let twice = second - (step % second);
    while (twice % first !== 0n) twice += second;
    for (const scalar of [...COFACTOR_PRIMES, twice]) {
      const parts = keepingComponents([scalar, 0n, 0n, 0n]);
      assert.deepEqual(applyParts(G2.generator, parts), G2.multiply(G2.generator, scalar));
      assert.ok(COFACTOR_PRIMES.every((prime) => factorOutsideG2(parts) % prime !== 0n));
      assert.equal(isInG2(applyParts(pointOfOrder(second), parts)), false);
    }
  });
});

for (const name of KERNEL_NAMES) {
  describe(`scalar multiplication with ${name} kernels`, () => {
    const createMultiplier = async (): Promise<PointMultiplier> => {
      const kernels = await testKernels(name, 1 << 18);
      return new PointMultiplier(kernels, new TestMemory(kernels).allocate(multiplyPointBytes(kernels)));
    };

    it('multiplyG1 matches the reference for edge and random scalars', async () => {
      const multiplier = await createMultiplier();
      const points = [GENERATOR, { x: 1n, y: Q - 2n }, G1.multiply(GENERATOR, random.bigintBelow(R)), null];
      for (const point of points) {
        const products = SCALARS.map((scalar) => G1.multiply(point, scalar));
        SCALARS.forEach((scalar, i) => {
          const actual = multiplier.multiplyG1(point, scalar, SCALARS.at(i - 1) as bigint);
          assert.deepEqual(actual, [products[i], products.at(i - 1)], `${scalar}`);
        });
      }
    });

    it('the kernels compute the products for random scalars without the reference, with tables of every size', async (t) => {
      const multiplier = await createMultiplier();
      const [x, y] = [random.bigintBelow(R), random.bigintBelow(R)];
      const outside = twistPointOutsideG2();
      const inG1 = [G1.multiply(GENERATOR, x), G1.multiply(GENERATOR, y)];
      const onTwist = G2.add(G2.multiply(G2.generator, x), applyParts(outside, splitForG2(y)));
      t.mock.method(G1, 'multiply', () => assert.fail('used the reference'));
      t.mock.method(G2, 'multiply', () => assert.fail('used the reference'));
      for (const uses of [1, 4, 16, 32, 1024]) {
        const tables = [multiplier.tableOf(G2.generator, 0, uses), multiplier.tableOf(outside, 1, uses)] as const;
        assert.deepEqual(multiplier.multiplyG1(GENERATOR, x, y), inG1);
        assert.deepEqual(multiplier.sumOnTwist([tables[0], splitForG2(x)], [tables[1], splitForG2(y)]), onTwist);
      }
    });

    it('multiplyOnTwist matches the reference outside G2, even if the sum passes through the point at infinity', async () => {
      const kernels = await testKernels(name, 1 << 18);
      const at = new TestMemory(kernels).allocate(multiplyPointBytes(kernels));
      const [order] = SMALL_ORDERS;
      for (const point of [twistPointOutsideG2(), pointOfOrder(order)]) {
        for (const scalar of [COFACTOR, order, 8n * order + 1n, 8n * (order + 2n) + 1n]) {
          assert.deepEqual(multiplyOnTwist(kernels, point, scalar, at), G2.multiply(point, scalar));
        }
      }
    });

    it('sumOnTwist matches the reference, including for equal points, opposite points and the point at infinity', async () => {
      const multiplier = await createMultiplier();
      const p = G2.multiply(G2.generator, random.bigintBelow(R));
      const [x, y] = [random.bigintBelow(R), random.bigintBelow(R)];
      for (const q of [G2.generator, p, G2.neg(p), null]) {
        for (const [a, b] of [
          [0n, 0n],
          [0n, 3n],
          [1n, 1n],
          [5n, 5n],
          [R - 1n, 2n],
          [x, y],
        ] as const) {
          assert.deepEqual(
            multiplier.sumOnTwist([multiplier.tableOf(p, 0), splitForG2(a)], [multiplier.tableOf(q, 1), splitForG2(b)]),
            G2.add(G2.multiply(p, a), G2.multiply(q, b)),
          );
        }
      }
    });
  });
}
