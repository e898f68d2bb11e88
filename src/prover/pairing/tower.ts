/**
 * Arithmetic in the field Fq12 = Fq2[w] / (w^6 - xi) in kernel memory, and the pairing's final exponentiation. Here xi
 * is the constant XI of ../../../bn254/tower.ts, and q denotes the modulus of Fq. Infrequent operations have no kernel
 * of their own and are composed here from Fq2 kernels.
 *
 * An element is passed as the address of six packs, its Fq2 coefficients of w^0 to w^5. In an `Fq12Element`, `c0` holds
 * the coefficients of the even powers of w, and `c1` those of the odd powers.
 */
import { BN_X, Fq2, type Fq2Element, Fq12, FROBENIUS_GAMMA } from '../bn254/core.ts';
import type { BumpAllocator, LaneMemory } from './lane-memory.ts';
import { windowForm } from './signed-digits.ts';

const SIX = [0, 1, 2, 3, 4, 5] as const;
const gamma = (k: number): Fq2Element => FROBENIUS_GAMMA[k % 6] as Fq2Element;

/** Returns the Fq2 factor by which the Frobenius map, applied `e` times, multiplies the basis element w^k of Fq12. */
function frobeniusFactor(e: 1 | 2 | 3, k: number): Fq2Element {
  const once = gamma(k);
  const twice = Fq2.mul(Fq2.conjugate(once), once);
  if (e === 1) return once;
  return e === 2 ? twice : Fq2.mul(Fq2.conjugate(twice), once);
}

export const TOWER_CONSTANT_PACKS = 18;
export const TOWER_WORK_PACKS = 33;

export class Fq12Lanes {
  readonly memory: LaneMemory;
  readonly #factors: number;
  readonly #work: number;
  readonly #bytes: number;

  /**
   * Creates the Fq12 operations on `memory`. `constants` is the address of the output of `writeTowerConstants`, and
   * `work` is the address of TOWER_WORK_PACKS scratch packs.
   */
  constructor(memory: LaneMemory, constants: number, work: number) {
    this.memory = memory;
    this.#factors = constants;
    this.#work = work;
    this.#bytes = memory.packBytes;
  }

  setOne(z: number): void {
    this.memory.putFq12(z, Fq12.one);
  }

  copy(z: number, x: number): void {
    this.memory.copy(z, x, 6);
  }

  /** Returns whether the Fq12 elements at addresses `x` and `y` are equal. Overwrites `x`. */
  isEqual(x: number, y: number): boolean {
    return SIX.every((i) => {
      const c = x + i * this.#bytes;
      this.memory.exports.f2_sub(c, c, y + i * this.#bytes);
      return this.memory.isZero(c);
    });
  }

  /** Writes the product of the Fq12 elements at addresses `x` and `y` to address `z`, which must differ from both. */
  mul(z: number, x: number, y: number): void {
    this.memory.exports.f12_mul(z, x, y, this.#work);
  }

  /** Writes the square of the Fq12 element at address `x` to address `z`, which must differ from `x`. */
  square(z: number, x: number): void {
    this.memory.exports.f12_sqr(z, x, this.#work);
  }

  /** Like `square`, but faster and only valid if the element at address `x` is in the cyclotomic subgroup. */
  cyclotomicSquare(z: number, x: number): void {
    this.memory.exports.f12_cyclotomic(z, x, this.#work);
  }

  /**
   * Writes the conjugate over Fq6 of the element at address `x` to address `z`, which may equal `x`. In the cyclotomic
   * subgroup, the conjugate is the inverse.
   */
  conjugate(z: number, x: number): void {
    for (const k of SIX) {
      if (k % 2 === 1) this.memory.exports.f2_neg(z + k * this.#bytes, x + k * this.#bytes);
      else if (z !== x) this.memory.copy(z + k * this.#bytes, x + k * this.#bytes, 1);
    }
  }

  /**
   * Raises the element at address `x` to the power q^e, where q is the modulus of Fq. Writes the result to address `z`,
   * which may equal `x`.
   */
  frobenius(z: number, x: number, e: 1 | 2 | 3): void {
    const { f2_conjugate, f2_mul } = this.memory.exports;
    for (const k of SIX) {
      const to = z + k * this.#bytes;
      const from = x + k * this.#bytes;
      const factor = this.#factors + (6 * (e - 1) + k) * this.#bytes;
      if (e === 2) {
        f2_mul(to, from, factor);
      } else {
        f2_conjugate(to, from);
        f2_mul(to, to, factor);
      }
    }
  }

  /**
   * Writes the inverse of the element at address `x` to address `z`, which must differ from `x`. Zero maps to zero. The
   * inverse is the conjugate divided by the norm (the element times its conjugate). The norm lies in Fq6.
   */
  inverse(z: number, x: number): void {
    const { exports: k } = this.memory;
    const at = (i: number): number => this.#work + i * this.#bytes;
    // Compute the norm x * conjugate(x). The norm lies in Fq6, so its coefficients of odd powers of w are zero.
    const conjugate = z;
    const norm = at(18);
    this.conjugate(conjugate, x);
    this.mul(norm, x, conjugate);
    const n0 = norm;
    const n1 = norm + 2 * this.#bytes;
    const n2 = norm + 4 * this.#bytes;
    // Invert the norm (n0, n1, n2) as the BigInt `Fq6.inverse` does: the inverse is (d0, d1, d2) divided by t.
    const d0 = at(24);
    const d1 = at(26);
    const d2 = at(28);
    const t = at(30);
    const s = at(31);
    k.f2_sqr(d0, n0);
    k.f2_mul(t, n1, n2);
    k.f2_xi(t, t);
    k.f2_sub(d0, d0, t);
    k.f2_sqr(d1, n2);
    k.f2_xi(d1, d1);
    k.f2_mul(t, n0, n1);
    k.f2_sub(d1, d1, t);
    k.f2_sqr(d2, n1);
    k.f2_mul(t, n0, n2);
    k.f2_sub(d2, d2, t);
    k.f2_mul(t, n2, d1);
    k.f2_mul(s, n1, d2);
    k.f2_add(t, t, s);
    k.f2_xi(t, t);
    k.f2_mul(s, n0, d0);
    k.f2_add(t, t, s);
    this.inverseFq2(s, t);
    // Embed the inverse norm in Fq12, setting the coefficients of the odd powers of w to 0.
    const zero = at(32);
    k.f2_sub(zero, s, s);
    for (const [i, d] of [d0, d1, d2].entries()) {
      k.f2_mul(d, d, s);
      this.memory.copy(at(24 + 2 * i + 1), zero, 1);
    }
    const scale = at(18);
    this.memory.copy(scale, at(24), 6);
    const product = at(24);
    this.mul(product, conjugate, scale);
    this.copy(z, product);
  }

  /**
   * Writes the inverse of the Fq2 element at address `x` to address `z`, which may equal `x`. Overwrites the first 7
   * scratch packs.
   */
  inverseFq2(z: number, x: number): void {
    const { exports: k, packBytes } = this.memory;
    const norm = this.#work;
    const work = this.#work + packBytes;
    k.f2_norm(norm, x);
    // If the norm is zero, the kernel leaves it unchanged.
    k.fq_inverse_all(norm, norm, work);
    // Multiply the conjugate by the inverted norm. Use `fq_mul`, because `f2_scale` needs a reduced factor and
    // the inversion does not reduce its output. Then add zero, which applies modular reduction to the product.
    k.f2_conjugate(z, x);
    k.fq_mul(z, z, norm);
    k.fq_sub(norm, norm, norm);
    k.fq_add(z, z, norm);
  }
}

export function writeTowerConstants(memory: LaneMemory, at: number): void {
  for (const e of [1, 2, 3] as const) {
    for (const k of SIX) memory.putFq2(at + (6 * (e - 1) + k) * memory.packBytes, frobeniusFactor(e, k));
  }
}

/** The signed digits (width-4 non-adjacent form) of the curve parameter BN_X, most significant first. */
const X_DIGITS = windowForm(BN_X, 4).reverse();
const ODD = 4;

/** Size of the final exponentiation's scratch space, in Fq12 elements. */
const FINAL_WORK_ELEMENTS = 30;

/**
 * The pairing's final exponentiation, which raises a Miller loop result to the power m * (q^12 - 1) / r. Here q is the
 * modulus of Fq, r the group order, and m = 2x * (6x^2 + 3x + 1) with x = BN_X (Fuentes-Castaneda, Knapp and
 * Rodriguez-Henriquez, SAC 2011). The BigInt reference and snarkjs use the same exponent.
 *
 * After `#easyPart`, all values are in the cyclotomic subgroup, where inversion is conjugation and squaring is cheaper.
 */
export class FinalExponentiation {
  readonly #tower: Fq12Lanes;
  readonly #elements: readonly number[];
  /** Addresses at which `#powerOfMinusX` stores its input raised to the powers 1, 3, 5 and 7. */
  readonly #odd: readonly number[];
  readonly #spare: readonly [number, number];
  #next = 0;

  constructor(tower: Fq12Lanes, allocator: BumpAllocator) {
    this.#tower = tower;
    const elements = Array.from({ length: FINAL_WORK_ELEMENTS }, () => allocator.packs(6));
    this.#odd = elements.slice(0, ODD);
    this.#spare = [elements[ODD] as number, elements[ODD + 1] as number];
    this.#elements = elements.slice(ODD + 2);
  }

  #element(): number {
    const at = this.#elements[this.#next];
    if (at === undefined) throw new RangeError('the final exponentiation ran out of scratch space');
    this.#next += 1;
    return at;
  }

  #product(x: number, y: number): number {
    const z = this.#element();
    this.#tower.mul(z, x, y);
    return z;
  }

  #square(x: number): number {
    const z = this.#element();
    this.#tower.cyclotomicSquare(z, x);
    return z;
  }

  /**
   * Raises the element at address `base` to the power -BN_X, and returns the address of the result. The element must be
   * in the cyclotomic subgroup, where inversion is conjugation.
   */
  #powerOfMinusX(base: number): number {
    const tower = this.#tower;
    const [first, ...others] = this.#odd as [number, ...number[]];
    let [current, other] = this.#spare;
    tower.copy(first, base);
    tower.cyclotomicSquare(current, base);
    others.reduce((before, odd) => {
      tower.mul(odd, before, current);
      return odd;
    }, first);
    let started = false;
    for (const digit of X_DIGITS) {
      if (started) {
        tower.cyclotomicSquare(other, current);
        [current, other] = [other, current];
      }
      if (digit === 0) continue;
      const odd = this.#odd[(Math.abs(digit) - 1) / 2] as number;
      if (!started) {
        tower.copy(current, odd);
        started = true;
        continue;
      }
      // For a negative digit, divide by the element at `odd`: invert the accumulator by conjugation, multiply, and
      // invert the product.
      if (digit < 0) tower.conjugate(current, current);
      tower.mul(other, current, odd);
      if (digit < 0) tower.conjugate(other, other);
      [current, other] = [other, current];
    }
    const result = this.#element();
    tower.conjugate(result, current);
    return result;
  }

  /**
   * Raises the element at address `f` to the power (q^6 - 1) * (q^2 + 1), where q is the modulus of Fq. Returns the
   * address of the result.
   */
  #easyPart(f: number): number {
    const tower = this.#tower;
    const inverse = this.#element();
    const conjugate = this.#element();
    tower.inverse(inverse, f);
    tower.conjugate(conjugate, f);
    const once = this.#product(conjugate, inverse);
    tower.frobenius(conjugate, once, 2);
    return this.#product(conjugate, once);
  }

  /** Writes the final exponentiation of the Fq12 element at address `f` to address `z`, which may equal `f`. */
  compute(z: number, f: number): void {
    const tower = this.#tower;
    this.#next = 0;
    const g = this.#easyPart(f);
    const y1 = this.#square(this.#powerOfMinusX(g));
    const y3 = this.#product(this.#square(y1), y1);
    const y4 = this.#powerOfMinusX(y3);
    const y6 = this.#powerOfMinusX(this.#square(y4));
    tower.conjugate(y3, y3);
    tower.conjugate(y6, y6);
    const y8 = this.#product(this.#product(y6, y4), y3);
    const y9 = this.#product(y8, y1);
    const l0 = this.#product(this.#product(y8, y4), g);
    tower.conjugate(g, g);
    const l3 = this.#product(g, y9);
    // The result is l0 * y9^q * y8^(q^2) * l3^(q^3), where q is the modulus of Fq.
    tower.frobenius(y9, y9, 1);
    tower.frobenius(y8, y8, 2);
    tower.frobenius(l3, l3, 3);
    tower.mul(z, this.#product(y9, l0), this.#product(y8, l3));
  }
}
