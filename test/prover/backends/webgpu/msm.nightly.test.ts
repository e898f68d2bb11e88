import assert from 'node:assert/strict';
import { describe } from 'node:test';
import { R } from '../../../../src/common/index.ts';
import type { GroupName } from '../../../../src/prover/backends/webgpu/wgsl/curve.ts';
import { type Affine, type Curve, Fq, G1, G2 } from '../../../../src/prover/bn254/index.ts';
import { g1ToMontgomery, g2ToMontgomery } from '../../../../src/prover/formats/index.ts';
import { onEachGpuAdapter } from '../../../support/gpu-adapters.ts';
import { SeededRandom } from '../../../support/seeded-random.ts';
import type { MsmRequest, Request } from './msm-body.ts';

const BODY = new URL('./msm-body.js', import.meta.url);
const random = new SeededRandom(11);

/** A curve group whose points are specified by their discrete logarithms. Logarithm 0 denotes the point at infinity. */
class Group<T> {
  readonly name: GroupName;
  readonly curve: Curve<T>;
  readonly #bytes: (points: readonly Affine<T>[]) => Uint8Array;

  constructor(name: GroupName, curve: Curve<T>, bytes: (points: readonly Affine<T>[]) => Uint8Array) {
    this.name = name;
    this.curve = curve;
    this.#bytes = bytes;
  }

  point(log: bigint): Affine<T> {
    return this.curve.multiply(this.curve.generator, ((log % R) + R) % R);
  }

  section(logs: readonly bigint[]): Uint8Array {
    return this.#bytes(logs.map((log) => this.point(log)));
  }

  /**
   * Encodes the point with discrete logarithm `log` in XYZZ coordinates, with ZZ = z^2 and ZZZ = z^3. The point at
   * infinity has ZZ = ZZZ = 0 and arbitrary X and Y.
   */
  withDenominators(log: bigint, z: T): Uint8Array {
    const { F } = this.curve;
    const { x, y } = this.point(log) ?? { x: F.one, y: F.one };
    const zz = log === 0n ? F.zero : F.square(z);
    const zzz = F.mul(zz, z);
    const scaled = log === 0n ? { x, y } : { x: F.mul(x, zz), y: F.mul(y, zzz) };
    return this.#bytes([scaled, { x: zz, y: zzz }]);
  }
}

const groups = {
  g1: new Group('g1', G1, g1ToMontgomery),
  g2: new Group('g2', G2, g2ToMontgomery),
};

const LOGS = [1n, 1n, -1n, 0n, 2n, 5n, 5n, 7n, -3n, 0n, 12n, 1n, 9n, -9n];
/** Returns a scalar that repeats `digit` in as many `width`-bit windows as fit in 253 bits. */
const repeated = (width: number, digit: number): bigint =>
  Array.from({ length: Math.floor(253 / width) }, (_, i) => BigInt(digit) << BigInt(width * i)).reduce((a, b) => a + b);
/**
 * Two scalars for each MSM window width from 4 to 8 bits. One repeats the largest signed digit, and the other repeats
 * the smallest value that causes a carry into the next window.
 */
const BOUNDS = [4, 5, 6, 7, 8].flatMap((width) => [0, 1].map((more) => repeated(width, 2 ** (width - 1) + more)));
const PROOFS = [
  LOGS.map((_, i) => [0n, 1n, R - 1n, 2n][i % 4] as bigint),
  LOGS.map((_, i) => BOUNDS[i % BOUNDS.length] as bigint),
  LOGS.map(() => R - 2n),
  LOGS.map(() => random.bigintBelow(R)),
  LOGS.map(() => 0n),
];
const BATCHES = [1, 2, 5];
/** Index at which the points are split into two sections. */
const CUT = LOGS.length - 5;

function requestsFor<T>(group: Group<T>): MsmRequest[] {
  const msms = {
    sections: [group.section(LOGS.slice(0, CUT)), group.section(LOGS.slice(CUT))],
    scalars: [PROOFS.flatMap((proof) => proof.slice(0, CUT)), PROOFS.flatMap((proof) => proof.slice(CUT))],
    first: 3,
    batches: BATCHES,
  };
  // The first request uses the default limits. The second has low limits, which force the MSM to use several tables
  // with fewer precomputed multiples per point.
  return [msms, { ...msms, pointsMax: 5, tableBytesMax: 2 * 12 * (group.name === 'g1' ? 64 : 128) }];
}

const expectedMsms = <T>(group: Group<T>): Uint8Array =>
  group.section(PROOFS.map((proof) => LOGS.reduce((sum, log, i) => sum + log * (proof[i] as bigint), 0n)));

const TERMS = [0n, 1n, -1n, 2n, 5n];
const PAIRS = TERMS.flatMap((left) => TERMS.map((right) => [left, right] as const));

function pairsOf<T>(group: Group<T>, randomElement: () => T): Uint8Array {
  return Buffer.concat(PAIRS.flat().map((log) => group.withDenominators(log, randomElement())));
}

const randomElement = (): bigint => 1n + random.bigintBelow(Fq.modulus - 1n);

interface Result {
  readonly added: Uint8Array;
  readonly msms: readonly (readonly Uint8Array[])[];
}

function check<T>(group: Group<T>, { added, msms }: Result): void {
  const same = (found: Uint8Array, expected: Uint8Array, label: string): void =>
    assert.equal(Buffer.from(found).toString('hex'), Buffer.from(expected).toString('hex'), label);
  same(added, group.section(PAIRS.map(([left, right]) => left + right)), 'sums of two points');
  const expected = expectedMsms(group);
  for (const [i, batches] of msms.entries()) {
    for (const [j, found] of batches.entries()) {
      const proofs = BATCHES[j] as number;
      const bytes = (expected.length / PROOFS.length) * proofs;
      same(found, expected.subarray(0, bytes), `${proofs} proofs over ${i === 0 ? 'one table' : 'several tables'}`);
    }
  }
}

describe('GPU fixed-base MSM', () => {
  for (const limbBits of [13, 32] as const) {
    onEachGpuAdapter(`G1 additions and MSMs match the reference with ${limbBits}-bit limbs`, async (run) => {
      const request: Request = {
        group: 'g1',
        limbBits,
        pairs: pairsOf(groups.g1, randomElement),
        msms: requestsFor(groups.g1),
      };
      check(groups.g1, await run<Result>(BODY, request));
    });
    onEachGpuAdapter(`G2 additions and MSMs match the reference with ${limbBits}-bit limbs`, async (run) => {
      const request: Request = {
        group: 'g2',
        limbBits,
        pairs: pairsOf(groups.g2, () => ({ c0: randomElement(), c1: randomElement() })),
        msms: requestsFor(groups.g2),
      };
      check(groups.g2, await run<Result>(BODY, request));
    });
  }
});
