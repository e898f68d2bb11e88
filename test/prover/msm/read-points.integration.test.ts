/** Checks that every kernel module accepts and rejects the same proving key points as the BigInt reference. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Q, R, readInteger, viewOf, writeInteger } from '../../../src/common/index.ts';
import { Fq2, G1, G2, type G2Point } from '../../../src/prover/bn254/index.ts';
import { g2ToMontgomery, readG1Montgomery, readG2Montgomery } from '../../../src/prover/formats/index.ts';
import {
  BucketMsm,
  GROUPS,
  type GroupName,
  isTableInG2,
  msmWorkBytes,
  type PointSource,
  planMsm,
  readWorkBytes,
  subgroupWorkBytes,
} from '../../../src/prover/msm/index.ts';
import { selectKernels } from '../../../src/prover/node/index.ts';
import { multiplyOnTwist, multiplyPointBytes } from '../../../src/prover/pairing/multiply-point.ts';
import { Verifier } from '../../../src/prover/pairing/verifier.ts';
import { allKernels, TestMemory } from '../../support/kernels.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { twistPointOutsideG2 } from '../../support/twist-point.ts';
import { Bump, expectedMsm, readTable, section, sourceOf } from './fixtures.ts';

const random = new SeededRandom(5);
const sequence = (length: number): number[] => Array.from({ length }, (_, i) => 1 + (i % 101));

/** Returns a pattern for the error that BigInt arithmetic predicts for an invalid encoded point. */
function expectedError(group: GroupName, bytes: Uint8Array): RegExp {
  const point = (group === 'g1' ? readG1Montgomery : readG2Montgomery)(viewOf(bytes), 0);
  if (point === undefined) return /not below q/;
  if (point === null) return /point at infinity/;
  assert.equal((group === 'g1' ? G1 : G2).isOnCurve(point as never), false);
  return /not on the (twisted )?curve/;
}

/**
 * Returns encodings of the point at infinity, of points that are off the curve, and of points with a non-canonical
 * coordinate.
 */
function invalidPoints(group: GroupName): Uint8Array[] {
  const valid = section(group, [7]);
  const infinity = section(group, [0]);
  const points = [infinity];
  for (let at = 0; at < valid.length; at += 32) {
    const value = readInteger(viewOf(valid), at);
    for (const base of [valid, infinity]) {
      for (const replacement of [value ^ 1n, 1n << 224n, Q - 1n, Q, value + Q, 2n ** 256n - 1n]) {
        const changed = Uint8Array.from(base);
        writeInteger(viewOf(changed), at, replacement);
        points.push(changed);
      }
    }
  }
  if (group === 'g1') return points;
  // Each of these two points violates the curve equation in only one of the equation's two Fq components.
  const { x, y } = G2.generator as NonNullable<G2Point>;
  return [...points, g2ToMontgomery([{ x, y: Fq2.conjugate(y) }]), g2ToMontgomery([{ x, y: { c0: y.c1, c1: y.c0 } }])];
}

const outsideG2 = twistPointOutsideG2();
const ofOrder10069 = G2.multiply(outsideG2, ((2n * Q - R) / 10069n) * R);
const shifted = G2.add(G2.generator, ofOrder10069);
/** Two points outside G2 whose sum is in G2. */
const cancelling = [shifted, G2.add(G2.generator, G2.neg(ofOrder10069))];

/** The multiplication that key loading uses. */
const verifier = await Verifier.create((await selectKernels()).kernel);
const multiply: typeof G2.multiply = (point, scalar) =>
  verifier.withSecretScratch(multiplyPointBytes, (kernels, at) => multiplyOnTwist(kernels, point, scalar, at));

it('multiplication by r confirms that the fixtures for isTableInG2 are outside G2', () => {
  for (const point of [outsideG2, ofOrder10069, ...cancelling]) assert.notEqual(G2.multiply(point, R), null);
  assert.equal(G2.multiply(ofOrder10069, 10069n), null);
});

for (const kernels of await allKernels()) {
  kernels.memory.grow(256);
  const read = (source: PointSource, points?: number) => readTable(kernels, new Bump(), source, points);

  for (const group of ['g1', 'g2'] as const) {
    const { fileBytes } = GROUPS[group];
    /** Number of points per read from the file. The read buffer takes up nearly all of the scratch space. */
    const chunk = 2 ** Math.floor(Math.log2(readWorkBytes(kernels) / fileBytes));

    describe(`readPoints for ${group} with ${kernels.name} kernels`, () => {
      it('readPoints stores exactly the finite points of a range with their indices, across chunk boundaries', () => {
        for (const inRange of [
          ...[0, 1, 2, 3, 4, 5, chunk, chunk + 1].map(sequence),
          sequence(2 * chunk + 3).map((k) => (k % 3 === 0 ? 0 : k)),
          sequence(chunk + 3).fill(0, 0, chunk),
        ]) {
          // Three bytes of padding and two points precede the range, and one point follows it.
          const file = Buffer.concat([Buffer.alloc(3), section(group, [8, 9, ...inRange, 10])]);
          const logarithms = [0, 0, ...inRange];
          const memory = new TestMemory(kernels);
          const table = readTable(kernels, memory, {
            ...sourceOf(group, file),
            offset: 3,
            from: 2,
            to: logarithms.length,
          });
          assert.deepEqual(
            [...new Uint32Array(kernels.memory.buffer, table.indicesAt, table.points)],
            [...logarithms.keys()].filter((i) => logarithms[i] !== 0),
          );
          const scalars = logarithms.map(() => BigInt(1 + random.below(1000)));
          const [scalarsAt, shape] = [memory.put(scalars), planMsm(table, table.points)];
          const msm = new BucketMsm(
            kernels,
            shape,
            table.points,
            memory.allocate(msmWorkBytes(kernels, shape, table.points)),
          );
          msm.add([table], scalarsAt);
          assert.deepEqual(msm.total(), expectedMsm(group, logarithms, scalars), `${inRange.length} points`);
        }
      });

      const assertRejected = (valid: Uint8Array, index: number, point: Uint8Array, allowsInfinity: boolean): void => {
        const file = new Uint8Array(valid);
        file.set(point, index * fileBytes);
        assert.throws(() => read({ ...sourceOf(group, file), allowsInfinity }), {
          code: 'key_refused',
          field: `P[${index}]`,
          message: expectedError(group, point),
        });
      };

      it('readPoints identifies each kind of invalid point in every SIMD lane and among the final points that do not fill all lanes', () => {
        const valid = section(group, sequence(7));
        for (const point of invalidPoints(group))
          for (let index = 0; index < 7; index++) assertRejected(valid, index, point, false);
      });

      it('readPoints reports the source index of an invalid point near a chunk boundary, after skipping points at infinity', () => {
        const valid = section(
          group,
          sequence(chunk + 7)
            .with(1, 0)
            .with(chunk + 1, 0),
        );
        for (const byte of [0x01, 0xff]) {
          for (const index of [2, chunk - 1, chunk, chunk + 2, chunk + 6])
            assertRejected(valid, index, Buffer.alloc(fileBytes, byte), true);
        }
      });

      it('readPoints reports a changed file if the number of finite points differs from the size of the table', () => {
        for (const points of [2, 4])
          assert.throws(() => read(sourceOf(group, section(group, [1, 0, 2, 3])), points), { code: 'file_invalid' });
      });
    });
  }

  describe(`isTableInG2 with ${kernels.name} kernels`, () => {
    const passes = (...sections: Uint8Array[]): boolean => {
      const memory = new TestMemory(kernels);
      const table = readTable(kernels, memory, sourceOf('g2', Buffer.concat(sections)));
      return isTableInG2(kernels, table, memory.allocate(subgroupWorkBytes(kernels, table.points)), multiply);
    };
    const valid = section('g2', [...sequence(60), 0, 5, -5]);

    it('isTableInG2 accepts an empty table and a table of G2 points that includes equal and opposite points', () => {
      assert.equal(passes(), true);
      assert.equal(passes(valid), true);
    });

    it('isTableInG2 rejects points outside G2, even if their components outside G2 have order 10069 or cancel in a sum', () => {
      for (const points of [[outsideG2], [ofOrder10069], [shifted], cancelling]) {
        const bad = g2ToMontgomery(points);
        assert.deepEqual([passes(bad), passes(bad, valid), passes(valid, bad)], [false, false, false]);
      }
    });

    it('isTableInG2 rejects a table of 20,000 valid points followed by two points outside G2 whose sum is in G2', () => {
      assert.equal(
        passes(Buffer.alloc(20_000 * GROUPS.g2.fileBytes, section('g2', sequence(101))), g2ToMontgomery(cancelling)),
        false,
      );
    });
  });
}
