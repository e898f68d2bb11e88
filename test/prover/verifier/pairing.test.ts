import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  BN_X,
  Fq,
  Fq2,
  type Fq2Element,
  Fq12,
  type Fq12Element,
  FROBENIUS_GAMMA,
  Fr,
  finalExponentiation,
  G1,
  type G1Point,
  G2,
  type G2Point,
  pairing,
  pairingValueToJson,
} from '../../../src/prover/bn254/index.ts';
import { LaneMemory } from '../../../src/prover/pairing/lane-memory.ts';
import {
  FIXED_LINE_PACKS,
  isInSubgroup,
  LINES,
  MILLER_WORK_PACKS,
  millerLoop,
  preparePair,
  TWIST_CONSTANT_PACKS,
  VARIABLE_PAIR_PACKS,
  variablePairAt,
  writeFixedLines,
  writeTwistConstants,
} from '../../../src/prover/pairing/miller-loop.ts';
import { isProductOne } from '../../../src/prover/pairing/product.ts';
import { putVariablePoint } from '../../../src/prover/pairing/proof-input.ts';
import { nonAdjacentForm, windowForm } from '../../../src/prover/pairing/signed-digits.ts';
import {
  FinalExponentiation,
  Fq12Lanes,
  TOWER_CONSTANT_PACKS,
  TOWER_WORK_PACKS,
  writeTowerConstants,
} from '../../../src/prover/pairing/tower.ts';
import { chainCircuit } from '../../support/chain-circuit.ts';
import { cachedSetup } from '../../support/compiled-circuits.ts';
import { FREE_AT, laneKernels } from '../../support/kernels.ts';
import { verificationKeyFromZkey } from '../../support/key-request.ts';
import { COFACTOR, finite, pointOfOrder, SMALL_ORDERS } from '../../support/mutated-proofs.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { twistPointOutsideG2 } from '../../support/twist-point.ts';

/** Reads what `LaneMemory.putFq12` writes. */
function getFq12(at: number): Fq12Element {
  const c = (i: number): Fq2Element => memory.getFq2(at + i * memory.packBytes);
  return { c0: { c0: c(0), c1: c(2), c2: c(4) }, c1: { c0: c(1), c1: c(3), c2: c(5) } };
}

const random = new SeededRandom(41);
const q = Fq.modulus;
const EDGES = [
  0n,
  1n,
  2n,
  q - 1n,
  q - 2n,
  (q - 1n) / 2n,
  (q + 1n) / 2n,
  (1n << 51n) - 1n,
  1n << 51n,
  1n << 50n,
  (1n << 204n) - 1n,
  1n << 253n,
];
const edge = () => EDGES[random.below(EDGES.length)] as bigint;
const any = () => random.bigintBelow(q);
const fq2 = (draw: () => bigint): Fq2Element => ({ c0: draw(), c1: draw() });
const fq12 = (draw: () => bigint): Fq12Element => {
  const half = () => ({ c0: fq2(draw), c1: fq2(draw), c2: fq2(draw) });
  return { c0: half(), c1: half() };
};
const scalar = () => random.bigintBelow(Fr.modulus - 1n) + 1n;
const kernels = await laneKernels(16);
const memory = new LaneMemory(kernels, FREE_AT);
const allocator = memory.allocator(FREE_AT + 64);
const constants = allocator.packs(TOWER_CONSTANT_PACKS);
writeTowerConstants(memory, constants);
const tower = new Fq12Lanes(memory, constants, allocator.packs(TOWER_WORK_PACKS));
const final = new FinalExponentiation(tower, allocator);
const twist = allocator.packs(TWIST_CONSTANT_PACKS);
writeTwistConstants(memory, twist, FROBENIUS_GAMMA);
const pairs = [0, 1].map(() => variablePairAt(memory, allocator.packs(VARIABLE_PAIR_PACKS)));
const work = allocator.packs(MILLER_WORK_PACKS);
const lines = allocator.packs(LINES * FIXED_LINE_PACKS);
const fixedPoint = allocator.packs(2);
const words = allocator.bytes(64);
const [A, B, C] = [allocator.packs(6), allocator.packs(6), allocator.packs(6)];

function putPair(i: number, p: G1Point, point: G2Point): void {
  const pair = pairs[i] as (typeof pairs)[number];
  memory.putFq2(pair.q, finite(point).x);
  memory.putFq2(pair.q + memory.packBytes, finite(point).y);
  preparePair(memory, pair, twist);
  memory.putWords(words, finite(p).x);
  memory.putWords(words + 32, finite(p).y);
  putVariablePoint(memory, pair.point, words, words + 32);
}

function variablePairing(...of: readonly (readonly [G1Point, G2Point])[]): Fq12Element {
  of.forEach(([p, point], i) => {
    putPair(i, p, point);
  });
  millerLoop(tower, pairs.slice(0, of.length), [], twist, A, B, work);
  final.compute(C, A);
  return getFq12(C);
}

function fixedPairing(p: G1Point, point: G2Point): Fq12Element {
  putPair(0, p, point);
  writeFixedLines(tower, lines, pairs[0] as (typeof pairs)[number], work);
  const { x, y } = finite(p);
  memory.putFq(fixedPoint, Fq.mul(x, Fq.inverse(y)));
  memory.putFq(fixedPoint + memory.packBytes, Fq.inverse(y));
  millerLoop(tower, [], [{ lines, point: fixedPoint }], twist, A, B, work);
  final.compute(C, A);
  return getFq12(C);
}

describe('two-lane Fq2 kernels', () => {
  const k = kernels.exports;
  const cases: readonly (readonly [
    string,
    (z: number, x: number, y: number) => void,
    (a: Fq2Element, b: Fq2Element) => Fq2Element,
  ])[] = [
    ['product', k.f2_mul, Fq2.mul],
    ['square', (z, x) => k.f2_sqr(z, x), (a) => Fq2.square(a)],
    ['sum', k.f2_add, Fq2.add],
    ['difference', k.f2_sub, Fq2.sub],
    ['negative', (z, x) => k.f2_neg(z, x), (a) => Fq2.neg(a)],
    ['double', (z, x) => k.f2_double(z, x), (a) => Fq2.add(a, a)],
    ['conjugate', (z, x) => k.f2_conjugate(z, x), (a) => Fq2.conjugate(a)],
    ['product by xi', (z, x) => k.f2_xi(z, x), (a) => Fq2.mulByXi(a)],
    [
      'norm',
      (z, x) => k.f2_norm(z, x),
      (a) => {
        const { c0 } = Fq2.mul(a, Fq2.conjugate(a));
        return { c0, c1: c0 };
      },
    ],
    ['inverse', (z, x) => tower.inverseFq2(z, x), (a) => (Fq2.isZero(a) ? a : Fq2.inverse(a))],
  ];
  for (const [name, kernel, oracle] of cases) {
    it(`the kernel for the Fq2 ${name} matches the reference on random and edge values, even if its output overwrites an input`, () => {
      for (let i = 0; i < 60; i++) {
        const [a, b] = i % 2 === 0 ? [fq2(any), fq2(any)] : [fq2(edge), fq2(edge)];
        memory.putFq2(A, a);
        memory.putFq2(B, b);
        kernel(C, A, B);
        assert.deepEqual(memory.getFq2(C), oracle(a, b));
        kernel(A, A, B);
        assert.deepEqual(memory.getFq2(A), oracle(a, b));
      }
    });
  }
});

describe('Fq12 kernels', () => {
  const cyclotomic = (f: Fq12Element): Fq12Element => {
    const easy = Fq12.mul(Fq12.conjugate(f), Fq12.inverse(f));
    return Fq12.mul(Fq12.frobenius(Fq12.frobenius(easy)), easy);
  };
  const frobenius = (f: Fq12Element, e: number): Fq12Element => (e === 0 ? f : frobenius(Fq12.frobenius(f), e - 1));

  it('Fq12 multiplication, squaring, conjugation, inversion and Frobenius maps match the reference', () => {
    for (let i = 0; i < 40; i++) {
      const [x, y] = i % 2 === 0 ? [fq12(any), fq12(any)] : [fq12(edge), fq12(edge)];
      memory.putFq12(A, x);
      memory.putFq12(B, y);
      assert.deepEqual(getFq12(A), x);
      tower.mul(C, A, B);
      assert.deepEqual(getFq12(C), Fq12.mul(x, y));
      tower.square(C, A);
      assert.deepEqual(getFq12(C), Fq12.square(x));
      tower.conjugate(C, A);
      assert.deepEqual(getFq12(C), Fq12.conjugate(x));
      tower.inverse(C, A);
      assert.deepEqual(getFq12(C), Fq12.inverse(x));
      for (const e of [1, 2, 3] as const) {
        tower.frobenius(C, A, e);
        assert.deepEqual(getFq12(C), frobenius(x, e));
      }
    }
  });

  it('cyclotomic squaring matches general squaring in the cyclotomic subgroup', () => {
    for (let i = 0; i < 10; i++) {
      const g = i === 0 ? Fq12.one : cyclotomic(fq12(any));
      memory.putFq12(A, g);
      tower.cyclotomicSquare(C, A);
      assert.deepEqual(getFq12(C), Fq12.square(g));
    }
  });

  it('the final exponentiation matches the reference exactly', () => {
    const f = fq12(any);
    memory.putFq12(A, f);
    final.compute(C, A);
    assert.deepEqual(getFq12(C), finalExponentiation(f));
  });
});

describe('kernel pairing', () => {
  const [P, R] = [G1.multiply(G1.generator, scalar()), G1.multiply(G1.generator, scalar())];
  const [Q, S] = [G2.multiply(G2.generator, scalar()), G2.multiply(G2.generator, scalar())];

  it('the kernel pairing matches the reference for variable and precomputed G2 points', () => {
    assert.deepEqual(variablePairing([P, Q]), pairing(P, Q));
    assert.deepEqual(fixedPairing(P, Q), pairing(P, Q));
    assert.deepEqual(variablePairing([G1.generator, G2.generator]), pairing(G1.generator, G2.generator));
  });

  it('the kernel pairing is bilinear', () => {
    const [a, b] = [scalar(), scalar()];
    const both = variablePairing([G1.multiply(P, a), G2.multiply(Q, b)]);
    assert.deepEqual(both, variablePairing([G1.multiply(P, Fr.mul(a, b)), Q]));
    assert.deepEqual(both, fixedPairing(P, G2.multiply(Q, Fr.mul(a, b))));
    assert.deepEqual(variablePairing([G1.add(P, R), Q]), variablePairing([P, Q], [R, Q]));
    assert.deepEqual(variablePairing([P, G2.add(Q, S)]), variablePairing([P, Q], [P, S]));
    assert.deepEqual(variablePairing([P, Q], [G1.neg(P), Q]), Fq12.one);
  });

  it("the kernel pairing of a verification key's alpha and beta points equals the key's vk_alphabeta_12", async () => {
    const { zkey } = await cachedSetup(chainCircuit(3).r1cs);
    const key = verificationKeyFromZkey(zkey);
    const { x, y } = { x: key.vk_alpha_1[0], y: key.vk_alpha_1[1] };
    const [[x0, x1], [y0, y1]] = key.vk_beta_2;
    const value = variablePairing([
      { x: BigInt(x), y: BigInt(y) },
      { x: { c0: BigInt(x0), c1: BigInt(x1) }, y: { c0: BigInt(y0), c1: BigInt(y1) } },
    ]);
    assert.deepEqual(pairingValueToJson(value), key.vk_alphabeta_12);
  });
});

describe('the G2 subgroup check in the Miller loop', () => {
  const x = BN_X;

  it('the order of G2 is the GCD of the order of the twist curve and the norm of the endomorphism in the subgroup check', () => {
    const trace = q + 1n - Fr.modulus;
    assert.equal(trace, 6n * x * x + 1n);
    // The subgroup check uses the endomorphism psi^3 - psi^2 + psi + (6x + 2). Reduce it to u + v * psi by Horner's
    // rule, using psi^2 = trace * psi - q. The norm of the endomorphism is then u^2 + u * v * trace + v^2 * q.
    const [u, v] = [1n, -1n, 1n, 6n * x + 2n].reduce<[bigint, bigint]>(
      ([a, b], c) => [c - q * b, a + trace * b],
      [0n, 0n],
    );
    const norm = u * u + u * v * trace + v * v * q;
    const gcd = (a: bigint, b: bigint): bigint => (b === 0n ? a : gcd(b, a % b));
    assert.equal(gcd(norm, Fr.modulus * COFACTOR), Fr.modulus);
  });

  const inSubgroup = (point: G2Point): boolean => {
    putPair(0, G1.generator, point);
    millerLoop(tower, pairs.slice(0, 1), [], twist, A, B, work);
    return isInSubgroup(memory, pairs[0] as (typeof pairs)[number], work);
  };

  it('isInSubgroup accepts multiples of the generator', () => {
    for (const k of [1n, 2n, 3n, x, 6n * x + 2n, Fr.modulus - 1n, scalar(), scalar()]) {
      assert.ok(inSubgroup(G2.multiply(G2.generator, k)), `${k}`);
    }
  });

  it('isInSubgroup rejects twist curve points outside G2, including sums of a small-order point and a G2 point', () => {
    const outsideG2 = twistPointOutsideG2();
    const small = SMALL_ORDERS.map(pointOfOrder);
    SMALL_ORDERS.forEach((order, i) => {
      assert.equal(G2.multiply(small[i] as G2Point, order), null);
    });
    const outside = [outsideG2, G2.multiply(outsideG2, Fr.modulus), ...small, ...small.map((p) => G2.multiply(p, 2n))];
    for (const point of outside) {
      assert.ok(!inSubgroup(point));
      assert.ok(!inSubgroup(G2.add(point, G2.multiply(G2.generator, scalar()))));
    }
  });
});

describe('pairing equations', () => {
  it('isProductOne is true exactly if the exponents cancel, and ignores pairs with a point at infinity', () => {
    const [a, b, c] = [scalar(), scalar(), scalar()];
    const pair = (p: bigint, q: bigint) => [G1.multiply(G1.generator, p), G2.multiply(G2.generator, q)] as const;
    const [first, second, last] = [pair(a, b), pair(c, 1n), pair(1n, Fr.neg(Fr.create(a * b + c)))];
    const isOne = (...factors: (readonly [G1Point, G2Point])[]) => isProductOne(kernels, factors, allocator.end);
    assert.deepEqual(
      [isOne(), isOne(first, second, last), isOne(pair(0n, a), first, pair(a, 0n), second, last)],
      [true, true, true],
    );
    assert.deepEqual([isOne(first), isOne(first, last), isOne(first, second, second, last)], [false, false, false]);
  });
});

describe('signed digits', () => {
  it('nonAdjacentForm and windowForm return digits that represent the input, and nonzero digits are odd, bounded and spaced apart', () => {
    for (let i = 0; i < 50; i++) {
      const n = random.u64();
      for (const [digits, width] of [
        [nonAdjacentForm(n), 2],
        [windowForm(n, 4), 4],
      ] as const) {
        assert.equal(
          digits.reduceRight((sum, digit) => 2n * sum + BigInt(digit), 0n),
          n,
        );
        digits.forEach((digit, at) => {
          if (digit === 0) return;
          assert.ok(digit % 2 !== 0 && Math.abs(digit) < 2 ** (width - 1));
          assert.ok(digits.slice(at + 1, at + width).every((next) => next === 0));
        });
      }
    }
  });
});
