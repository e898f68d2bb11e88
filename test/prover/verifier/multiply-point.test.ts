import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Q, R } from '../../../src/common/index.ts';
import { G1, type G1Point, G2 } from '../../../src/prover/bn254/index.ts';
import {
  combineG2,
  multiplyOnTwist,
  multiplyPoint,
  multiplyPointBytes,
} from '../../../src/prover/pairing/multiply-point.ts';
import { KERNEL_NAMES, TestMemory, testKernels } from '../../support/kernels.ts';
import { COFACTOR, pointOfOrder, SMALL_ORDERS } from '../../support/mutated-proofs.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { twistPointOutsideG2 } from '../../support/twist-point.ts';

const GENERATOR: G1Point = { x: 1n, y: 2n };
const random = new SeededRandom(97);
const EDGES = [0n, 1n, 2n, 3n, 15n, 16n, 17n, 31n, 32n, (R - 1n) / 2n, (R + 1n) / 2n, R - 16n, R - 2n, R - 1n];
const SCALARS = [...EDGES, ...Array.from({ length: 20 }, () => random.bigintBelow(R))];

for (const name of KERNEL_NAMES) {
  describe(`scalar multiplication with ${name} kernels`, () => {
    it('multiplyPoint matches the reference for edge and random scalars', async () => {
      const kernels = await testKernels(name, 1 << 17);
      const at = new TestMemory(kernels).allocate(multiplyPointBytes(kernels));
      const points = [GENERATOR, { x: 1n, y: Q - 2n }, G1.multiply(GENERATOR, random.bigintBelow(R))];
      for (const point of points) {
        for (const scalar of SCALARS) {
          assert.deepEqual(multiplyPoint(kernels, point, scalar, at), G1.multiply(point, scalar), `${scalar}`);
        }
      }
      assert.equal(multiplyPoint(kernels, null, 5n, at), null);
    });

    it('multiplyOnTwist matches the reference outside G2, even if the sum passes through the point at infinity', async () => {
      const kernels = await testKernels(name, 1 << 17);
      const at = new TestMemory(kernels).allocate(multiplyPointBytes(kernels));
      const [order] = SMALL_ORDERS;
      for (const point of [twistPointOutsideG2(), pointOfOrder(order)]) {
        for (const scalar of [COFACTOR, order, 8n * order + 1n, 8n * (order + 2n) + 1n]) {
          assert.deepEqual(multiplyOnTwist(kernels, point, scalar, at), G2.multiply(point, scalar));
        }
      }
    });

    it('combineG2 matches the reference, including for equal points, opposite points and the point at infinity', async () => {
      const kernels = await testKernels(name, 1 << 17);
      const at = new TestMemory(kernels).allocate(multiplyPointBytes(kernels));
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
            combineG2(
              kernels,
              [
                [p, a],
                [q, b],
              ],
              at,
            ),
            G2.add(G2.multiply(p, a), G2.multiply(q, b)),
          );
        }
      }
    });
  });
}
