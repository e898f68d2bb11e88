/**
 * Tests the batched point additions of the f64 tiers with limbs at their bounds. Such coordinates are not on a curve,
 * but the formulas of affine addition do not depend on the curve's equation.
 */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Q } from '../../../src/common/index.ts';
import { Fq } from '../../../src/prover/bn254/index.ts';
import { Fq2 } from '../../../src/prover/bn254/tower.ts';
import { type Kernels, POINT_SCRATCH_PACKS, RESERVED_BYTES } from '../../../src/prover/kernels/index.ts';
import { TIER_NAMES, testKernels } from '../../support/kernels.ts';
import { SEED, scaled } from '../../support/scale.ts';
import { adversarialLimbs, floatOf, inverseOfR, isWithinBounds } from './field-cases.ts';
import { mulberry32 } from './harness.ts';

const at = (page: number): number => RESERVED_BYTES + 4096 * page;
const [TARGETS, OPERANDS, POINTS, WORK] = [at(0), at(1), at(2), at(16)];
const GARBAGE = 0xa5;

const random = mulberry32(SEED);

/** A batch of `n` additions. Point 2 * i is the target of addition i, and the next point is its operand. */
function batchOf(kernels: Kernels, group: 'g1' | 'g2', n: number) {
  const parts = group === 'g1' ? 1 : 2;
  const [pointLimbs, inverseR] = [10 * parts, inverseOfR(kernels, Q)];
  const limbs = new BigUint64Array(kernels.memory.buffer, POINTS, 2 * n * pointLimbs);
  const draw = (cell: number) => limbs.set(adversarialLimbs(kernels, Q, 'reduced', random).patterns, 5 * cell);
  for (let cell = 0; cell < limbs.length / 5; cell++) draw(cell);
  const list = (address: number) => new Int32Array(kernels.memory.buffer, address, n);
  const isNegated = Array.from({ length: n }, () => random(2) === 1);
  for (let i = 0; i < n; i++) {
    list(TARGETS)[i] = POINTS / 16 + i * pointLimbs;
    list(OPERANDS)[i] = (POINTS / 16 + i * pointLimbs + pointLimbs / 2) | (Number(isNegated[i]) << 31);
  }
  const component = (cell: number): bigint => {
    const patterns = [...limbs.subarray(5 * cell, 5 * cell + 5)];
    assert.ok(isWithinBounds(kernels, Q, 'reduced', patterns));
    return Fq.create(patterns.reduceRight((sum, bits) => (sum << 51n) + BigInt(floatOf(bits)), 0n) * inverseR);
  };
  /** Returns a coordinate as an element of Fq2, which contains Fq. */
  const coordinate = (i: number) => ({ c0: component(parts * i), c1: parts === 2 ? component(2 * i + 1) : 0n });
  const point = (i: number) => ({ x: coordinate(2 * i), y: coordinate(2 * i + 1) });
  // Extreme limbs have few values, so two points can have the same x. The kernel would refuse such a batch.
  for (let target = 0; target < 2 * n; target += 2) {
    const [targetX, operandX] = [2 * parts * target, 2 * parts * (target + 1)];
    while (component(operandX) === component(targetX)) draw(operandX);
  }
  const workEnd = WORK + (POINT_SCRATCH_PACKS + parts * (n / 2 + 1)) * kernels.packBytes;
  const accumulate = (): number => {
    const bytes = Buffer.from(kernels.memory.buffer, WORK - 64, workEnd - WORK + 4096).fill(GARBAGE);
    const status = kernels.exports[`${group}_accumulate`](TARGETS, OPERANDS, n, WORK);
    const around = [...bytes.subarray(0, 64), ...bytes.subarray(64 + workEnd - WORK)];
    assert.deepEqual(new Set(around), new Set([GARBAGE]), 'the kernel wrote outside its scratch space');
    return status;
  };
  return { limbs, pointLimbs, isNegated, point, accumulate };
}

const tiers = TIER_NAMES.filter((name) => name !== 'int2');
if (tiers.length === 0) it.skip('this CPU has only the int2 tier');
for (const tier of tiers) {
  const kernels = await testKernels(tier, 1 << 20);
  for (const group of ['g1', 'g2'] as const) {
    describe(`${group}_accumulate of ${tier}`, () => {
      it('batches of 2 to 38 additions match BigInt when the limbs of the coordinates have extreme values', () => {
        for (let round = 0; round < scaled(19, 2000); round++) {
          const n = 2 + 2 * (round % 19);
          const { isNegated, point, accumulate } = batchOf(kernels, group, n);
          const expected = isNegated.flatMap((negated, i) => {
            const [p, q] = [point(2 * i), point(2 * i + 1)];
            const slope = Fq2.mul(Fq2.sub(negated ? Fq2.neg(q.y) : q.y, p.y), Fq2.inverse(Fq2.sub(q.x, p.x)));
            const x = Fq2.sub(Fq2.sub(Fq2.mul(slope, slope), p.x), q.x);
            return [{ x, y: Fq2.sub(Fq2.mul(slope, Fq2.sub(p.x, x)), p.y) }, q];
          });
          assert.equal(accumulate(), 0);
          assert.deepEqual(
            expected.map((_, i) => point(i)),
            expected,
          );
        }
      });

      it('a batch is refused and no point changes if any one addition has equal or opposite points', () => {
        const n = 22;
        for (let i = 0; i < 2 * n; i++) {
          const { limbs, pointLimbs, accumulate } = batchOf(kernels, group, n);
          const target = 2 * (i % n) * pointLimbs;
          limbs.copyWithin(target + pointLimbs, target, target + pointLimbs);
          const before = limbs.slice();
          assert.equal(accumulate(), 1);
          assert.deepEqual(limbs.slice(), before);
        }
      });
    });
  }
}
