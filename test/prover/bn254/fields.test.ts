import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  batchInverse,
  type Field,
  Fq,
  Fq2,
  type Fq2Element,
  Fq6,
  type Fq6Element,
  Fq12,
  type Fq12Element,
  Fr,
  power,
  rootOfUnity,
} from '../../../src/prover/bn254/index.ts';
import { lagrangeAt } from '../../support/lagrange.ts';
import { SeededRandom } from '../../support/seeded-random.ts';

const random = new SeededRandom(1);
const fq = () => random.bigintBelow(Fq.modulus);
const fq2 = (): Fq2Element => ({ c0: fq(), c1: fq() });
const fq6 = (): Fq6Element => ({ c0: fq2(), c1: fq2(), c2: fq2() });
const fq12 = (): Fq12Element => ({ c0: fq6(), c1: fq6() });
const edge = (p: bigint) => [0n, 1n, 2n, p - 1n, p - 2n, (p - 1n) / 2n, (p + 1n) / 2n, (1n << 128n) - 1n, 1n << 253n];

function assertFieldAxioms<T>(F: Field<T>, samples: readonly T[]): void {
  for (const a of samples) {
    assert.ok(F.equals(F.add(a, F.neg(a)), F.zero), 'a + (-a) = 0');
    assert.ok(F.equals(F.square(a), F.mul(a, a)), 'square is a product with itself');
    assert.ok(F.equals(F.mul(a, F.one), a), 'one is neutral');
    if (F.isZero(a)) assert.throws(() => F.inverse(a), RangeError);
    else assert.ok(F.equals(F.mul(a, F.inverse(a)), F.one), 'a times its inverse is one');
    for (const b of samples) {
      assert.ok(F.equals(F.mul(a, b), F.mul(b, a)), 'products commute');
      assert.ok(F.equals(F.sub(a, b), F.add(a, F.neg(b))), 'subtraction adds the negative');
      const c = samples[0] as T;
      assert.ok(F.equals(F.mul(F.add(a, b), c), F.add(F.mul(a, c), F.mul(b, c))), 'products distribute');
      assert.ok(F.equals(F.mul(F.mul(a, b), c), F.mul(a, F.mul(b, c))), 'products associate');
    }
  }
}

describe('reference field arithmetic', () => {
  it('Fq and Fr satisfy the field axioms on edge cases and random values', () => {
    for (const F of [Fq, Fr]) {
      const samples = [random.bigintBelow(F.modulus), ...edge(F.modulus), random.bigintBelow(F.modulus)];
      assertFieldAxioms(F, samples);
      for (const a of samples) {
        for (const b of samples) assert.equal(F.mul(a, b), F.create(a * b));
        if (a !== 0n) assert.equal(F.inverse(a), F.pow(a, F.modulus - 2n), 'Euclid agrees with Fermat');
      }
      assert.equal(F.pow(3n, -5n), F.inverse(F.pow(3n, 5n)));
      assert.equal(F.pow(0n, 0n), 1n);
    }
  });

  it('Fq2, Fq6 and Fq12 satisfy the field axioms', () => {
    assertFieldAxioms(Fq2, [
      fq2(),
      fq2(),
      Fq2.zero,
      Fq2.one,
      { c0: 0n, c1: 1n },
      { c0: Fq.modulus - 1n, c1: Fq.modulus - 1n },
    ]);
    assertFieldAxioms(Fq6, [fq6(), fq6(), Fq6.zero, Fq6.one]);
    assertFieldAxioms(Fq12, [fq12(), fq12(), Fq12.zero, Fq12.one]);
  });

  it('the Frobenius maps of Fq2 and Fq12 raise an element to the power of the base field modulus', () => {
    const a = fq12();
    assert.ok(Fq12.equals(Fq12.frobenius(a), power(Fq12, a, Fq.modulus)));
    const b = fq2();
    assert.ok(Fq2.equals(Fq2.conjugate(b), power(Fq2, b, Fq.modulus)));
    let sixth = a;
    for (let i = 0; i < 6; i++) sixth = Fq12.frobenius(sixth);
    assert.ok(Fq12.equals(sixth, Fq12.conjugate(a)), 'conjugation is the sixth power of Frobenius');
  });

  it('inversion is correct if the Euclidean algorithm has large quotients, or only the quotient 1', () => {
    const fibonacci = [1n, 1n];
    while (fibonacci.length < 360) fibonacci.push((fibonacci.at(-1) as bigint) + (fibonacci.at(-2) as bigint));
    const powers = Array.from({ length: 254 }, (_, bit) => 1n << BigInt(bit));
    for (const F of [Fq, Fr]) {
      const golden = (F.modulus * (fibonacci[358] as bigint)) / (fibonacci[359] as bigint);
      for (const a of [golden, ...powers.flatMap((power) => [power, F.modulus - power, F.modulus / (power + 1n)])]) {
        assert.equal(F.inverse(a), F.pow(a, F.modulus - 2n), String(a));
      }
    }
  });

  it('batchInverse matches individual inversion and maps zero to zero', () => {
    const values = [0n, ...Array.from({ length: 20 }, fq), 0n, 1n, Fq.modulus - 1n, 0n];
    const inverses = batchInverse(Fq, values);
    values.forEach((value, i) => {
      assert.equal(inverses[i], value === 0n ? 0n : Fq.inverse(value));
    });
    assert.deepEqual(batchInverse(Fq, []), []);
  });
});

describe('Lagrange polynomials', () => {
  it('interpolation with lagrangeAt gives the value of a random polynomial at a random point', () => {
    for (const size of [2, 4, 16]) {
      const coefficients = Array.from({ length: size }, () => random.bigintBelow(Fr.modulus));
      const evaluate = (x: bigint) => coefficients.reduceRight((sum, c) => Fr.add(Fr.mul(sum, x), c), 0n);
      const tau = random.bigintBelow(Fr.modulus);
      const w = rootOfUnity(size);
      const sum = lagrangeAt(size, tau).reduce((s, l, i) => Fr.add(s, Fr.mul(l, evaluate(Fr.pow(w, BigInt(i))))), 0n);
      assert.equal(sum, evaluate(tau));
    }
  });

  it('lagrangeAt rejects a point that belongs to the interpolation domain', () => {
    assert.throws(() => lagrangeAt(8, Fr.pow(rootOfUnity(8), 3n)), /must not be in the domain/);
  });

  it('rootOfUnity returns a primitive root and rejects unsupported sizes', () => {
    for (const bits of [1, 2, 13, 28]) {
      const w = rootOfUnity(2 ** bits);
      assert.equal(Fr.pow(w, 2n ** BigInt(bits - 1)), Fr.modulus - 1n);
    }
    for (const size of [0, 3, 2 ** 29, 1.5]) assert.throws(() => rootOfUnity(size), RangeError);
  });
});
