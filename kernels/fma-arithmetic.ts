/**
 * BN254 field arithmetic on f64 lanes with fused multiply-add: five 51-bit limbs, Montgomery form with R = 2^255.
 * Throughout this file, p is the field modulus.
 *
 * An element is the sum of x_i * 2^(51 * i) over its limbs x_i. Limbs are balanced integers (|x_i| <= 2^50, plus a
 * small excess from the last carry). A sum of two limb products therefore stays in one binade (see ir.ts), a Montgomery
 * quotient adds at most p / 2, and no conditional subtraction is needed. Values are non-canonical representatives;
 * LIMBS_MAX gives their bounds.
 *
 * Multiplication splits each of the 25 limb products into a high part H and a low part e: a_i * b_j = 2^51 * H + e. H
 * is added to column i + j + 1 of the product, and e to column i + j. H and e are read from the floats' bit patterns as
 * 64-bit integers. Two products of a column can accumulate their high parts in one float if the sum stays in the
 * binade.
 *
 * Reduction first divides by 2^153: it multiplies 51-bit digit i of the product, for i = 0, 1, 2, by 2^(51 * (i - 3))
 * mod p, which takes 15 independent limb products. Two Montgomery steps then divide by 2^102. The CPU is partly idle
 * during these steps, because their instructions depend on each other. Where the result may be larger, a fourth digit is
 * therefore folded in the same way, and only one step remains. In Fq, that adds at most p / 2 to the result.
 */

import { inverseModulo } from '../src/prover/bn254/prime-field.ts';
import { FIELD_CELL_STRIDE, TWIDDLE_BYTES } from '../src/prover/kernels/layout-constants.ts';
import { type Arithmetic, entry, modulo, type Representation, type Size } from './arithmetic.ts';
import {
  type Bits,
  bitsOf,
  DIGIT,
  DIGIT_BITS,
  type Float,
  HALF_DIGIT,
  type High,
  InexactError,
  type IrBuilder,
} from './ir.ts';
import { kernelFunction } from './wat.ts';

export const LIMBS = 5;
/** Size in bytes of a single element outside a pack, as stored in MSM tables and buckets. */
export const CELL_BYTES = 8 * LIMBS;
const MONTGOMERY_R = 1n << (DIGIT_BITS * BigInt(LIMBS));

/** Maximum magnitude of a stored limb other than the top limb: 2^50 plus the excess from the last carry. */
const LIMB_MAX = HALF_DIGIT + 64n;

/**
 * Limb bounds for each `Size`. The top limb determines the magnitude of the value. In units of 2^50, let T and S bound
 * the top limbs of two factors. The product's top limb is then at most T * S / 2 + 0.378, where 0.378 bounds the top
 * limb of p / 2. In the same units, the top limb bounds are:
 *   reduced   0.379: a result of `reduce`
 *   stored    0.62: a product a * b, where a is `stored` and b is `stored` or a difference of two `reduced` elements
 *   prefix    1.23: a `prefix` element times such a difference, with one Montgomery step (in Fq, 0.756 replaces 0.378)
 *   partial   1.52: a product of two `prefix` elements, with one step
 *   wide      1.6, with lower limbs of twice the usual size: the output of an NTT stage that skips the reduction
 */
const LIMBS_MAX: Readonly<Record<Size, readonly [others: bigint, top: bigint]>> = {
  reduced: [LIMB_MAX, (HALF_DIGIT * 379n) / 1000n],
  stored: [LIMB_MAX, (HALF_DIGIT * 62n) / 100n],
  prefix: [LIMB_MAX, (HALF_DIGIT * 123n) / 100n],
  partial: [LIMB_MAX, (HALF_DIGIT * 152n) / 100n],
  wide: [2n * LIMB_MAX, (HALF_DIGIT * 16n) / 10n],
};

export type Element = readonly Float[];
export type MontgomerySteps = 1 | 2;

/** Returns the representative of x in [-p/2, p/2]. */
const centered = (x: bigint, p: bigint): bigint => {
  const rest = modulo(x, p);
  return rest > p / 2n ? rest - p : rest;
};

/** Splits x into balanced 51-bit limbs. The top limb holds all remaining bits. */
function balancedLimbs(x: bigint): bigint[] {
  const limbs: bigint[] = [];
  let rest = x;
  for (let i = 0; i < LIMBS - 1; i++) {
    const digit = centered(rest, DIGIT);
    limbs.push(digit);
    rest = (rest - digit) / DIGIT;
  }
  limbs.push(rest);
  return limbs;
}

/** The accumulator for one column of a schoolbook product. */
class Column {
  sum: Bits | undefined;
  readonly #ir: IrBuilder;
  constructor(ir: IrBuilder) {
    this.#ir = ir;
  }
  add(term: Bits): void {
    this.sum = this.sum === undefined ? term : this.#ir.addBits(this.sum, term);
  }
  get total(): Bits {
    if (this.sum === undefined)
      throw new InexactError('cannot read the sum of a product column to which no term was added');
    return this.sum;
  }
}

export class FmaArithmetic implements Arithmetic<Element> {
  readonly modulus: bigint;
  readonly #ir: IrBuilder;
  readonly #modulusLimbs: readonly bigint[];
  readonly #quotientFactor: bigint;
  readonly #foldLimbs: readonly (readonly bigint[])[];

  /** `steps` is the number of Montgomery steps in a product. With 1, no product fits the size `stored`. */
  constructor(ir: IrBuilder, modulus: bigint, steps: MontgomerySteps = 2) {
    const folded = LIMBS - steps;
    this.#ir = ir;
    this.modulus = modulus;
    this.#modulusLimbs = balancedLimbs(modulus);
    this.#quotientFactor = centered(-inverseModulo(modulus, DIGIT), DIGIT);
    this.#foldLimbs = Array.from({ length: folded }, (_, i) =>
      balancedLimbs(centered(inverseModulo(DIGIT ** BigInt(folded - i), modulus), modulus)),
    );
  }

  /** Returns the maximum magnitude of limb i in an element of the given `Size`. */
  limbMax(i: number, size: Size): bigint {
    return LIMBS_MAX[size][i < LIMBS - 1 ? 0 : 1];
  }

  load(pointer: string, size: Size, offset = 0): Element {
    return Array.from({ length: LIMBS }, (_, i) => this.#ir.load(pointer, offset + 16 * i, this.limbMax(i, size)));
  }

  store(pointer: string, element: Element, size: Size, offset = 0): void {
    this.require(element, size).forEach((limb, i) => {
      this.#ir.store(pointer, offset + 16 * i, limb);
    });
  }

  /** Throws InexactError if the element can exceed the bounds that `load` assumes for `size`. */
  require(element: Element, size: Size): Element {
    element.forEach((limb, i) => {
      const bound = this.limbMax(i, size);
      if (limb.max > bound)
        throw new InexactError(`limb ${i} may reach ${limb.max}, but the bound for ${size} elements is ${bound}`);
    });
    return element;
  }

  /** Returns a + b, added limb by limb without carrying. The sum may exceed the `stored` bounds. */
  lazyAdd(a: Element, b: Element): Element {
    return a.map((limb, i) => this.#ir.add(limb, entry(b, i)));
  }

  lazySub(a: Element, b: Element): Element {
    return a.map((limb, i) => this.#ir.sub(limb, entry(b, i)));
  }

  neg(a: Element): Element {
    return a.map((limb) => this.#ir.neg(limb));
  }

  /** Rebalances the limbs by moving each limb's nearest multiple of 2^51 into the next limb. */
  carry(a: Element): Element {
    const out: Float[] = [];
    let carried: Float | undefined;
    for (let i = 0; i < LIMBS; i++) {
      const limb = entry(a, i);
      if (i === LIMBS - 1) {
        out.push(carried ? this.#ir.addCarry(limb, carried) : limb);
        break;
      }
      const rounded = this.#ir.roundToDigit(limb);
      const rest = this.#ir.roundingRemainder(limb, rounded);
      out.push(carried ? this.#ir.addCarry(rest, carried) : rest);
      carried = rounded;
    }
    return out;
  }

  /**
   * Reduces `a` to within +-0.51 * p by subtracting k * p, where k is the rounded ratio of the top limbs of `a` and p.
   */
  reduce(a: Element): Element {
    const top = entry(a, LIMBS - 1);
    const ratio = Number(this.modulus) / 2 ** 204;
    const k = this.#ir.nearestQuotient(top, ratio);
    const reduced = a.map((limb, i) => this.#ir.addProduct(limb, k, this.#ir.constant(-entry(this.#modulusLimbs, i))));
    // The new top limb is at most `bound`: |top - k * ratio| <= (1/2 + 2^-12) * ratio, and the top limb of the modulus
    // differs from `ratio` by at most 1/2.
    const bound = BigInt(Math.ceil(ratio * (0.5 + 2 ** -12))) + k.max;
    reduced[LIMBS - 1] = this.#ir.assumeBound(entry(reduced, LIMBS - 1), bound, 'k is the nearest integer');
    return this.carry(reduced);
  }

  mul(a: Element, b: Element): Element {
    return this.sumOfProducts([[a, b]]);
  }

  sumOfProducts(pairs: readonly (readonly [Element, Element])[]): Element {
    const columns = this.#columns();
    for (let k = 0; k <= 2 * (LIMBS - 1); k++) {
      const products: [Float, Float][] = [];
      for (const [a, b] of pairs) {
        for (let i = Math.max(0, k - LIMBS + 1); i <= Math.min(LIMBS - 1, k); i++)
          products.push([entry(a, i), entry(b, k - i)]);
      }
      this.#accumulate(products, columns, k);
    }
    return this.#montgomery(columns);
  }

  square(a: Element): Element {
    return this.sumOfSquares([a]);
  }

  /**
   * Returns the sum of the squares of `roots`, using one Montgomery reduction. A square takes 15 limb products instead
   * of 25, because each product of two different limbs occurs twice.
   */
  sumOfSquares(roots: readonly Element[]): Element {
    const columns = this.#columns();
    const doubled = roots.map((a) => a.map((limb) => this.#ir.add(limb, limb)));
    for (let k = 0; k <= 2 * (LIMBS - 1); k++) {
      for (const [side, a] of roots.entries()) {
        const products: [Float, Float][] = [];
        for (let i = Math.max(0, k - LIMBS + 1); 2 * i < k; i++) {
          products.push([entry(entry(doubled, side), i), entry(a, k - i)]);
        }
        if (k % 2 === 0) products.splice(1, 0, [entry(a, k / 2), entry(a, k / 2)]);
        this.#accumulate(products, columns, k);
      }
    }
    return this.#montgomery(columns);
  }

  /**
   * Returns a * w for a precomputed factor w. `row(i, j)` loads limb j of row i. Row i is w * 2^(51 * (i + 1)) mod p.
   *
   * Multiplying each limb i of `a` by row i and summing gives a * w * 2^51 modulo p, so only one Montgomery step
   * remains. This takes 30 limb products instead of the 50 of `mul`, but w needs five times the storage. If `a` has
   * balanced limbs, the magnitude of the result is at most about 1.75 * p: five terms of up to p / 4, plus p / 2 from
   * the Montgomery step.
   */
  #mulByRows(a: Element, row: (i: number, j: number) => Float): Element {
    const columns = this.#columns();
    // Take two rows at a time, so that their products can accumulate their high parts in one float (see `#accumulate`).
    const rowsPerStep = 2;
    for (let i = 0; i < LIMBS; i += rowsPerStep) {
      const limbs = a.slice(i, i + rowsPerStep);
      for (let j = 0; j < LIMBS; j++) {
        const products = limbs.map((limb, k): [Float, Float] => [limb, row(i + k, j)]);
        this.#accumulate(products, columns, j);
      }
    }
    this.#montgomeryStep(columns, 0);
    return this.#balance(columns.slice(1, LIMBS + 1));
  }

  mulByTwiddle(a: Element, pointer: string, lanes: 'shared' | 'perLane'): Element {
    return this.#mulByRows(a, (i, j) => {
      const [offset, max] = [8 * (LIMBS * i + j), this.limbMax(j, 'reduced')];
      return lanes === 'shared'
        ? this.#ir.loadSplat(pointer, offset, max)
        : this.#ir.loadStrided(pointer, offset, TWIDDLE_BYTES, max);
    });
  }

  storeTwiddleRow(a: Element, address: (lane: 0 | 1) => string): void {
    this.require(a, 'reduced').forEach((limb, i) => {
      for (const lane of [0, 1] as const) {
        this.#ir.effect(`(v128.store64_lane offset=${8 * i} ${lane} ${address(lane)} {0})`, limb);
      }
    });
  }

  loosen(a: Element): Element {
    return a;
  }

  shuffle(lanes: readonly [number, number], a: Element, b: Element): Element {
    return a.map((limb, i) => this.#ir.shuffleFloats(lanes, limb, entry(b, i)));
  }

  times(k: bigint, a: Element): Element {
    const zero = this.#ir.constant(0n);
    return this.plusTimes(
      a.map(() => zero),
      k,
      a,
    );
  }

  plusTimes(a: Element, k: bigint, b: Element): Element {
    const factor = this.#ir.constant(k);
    return a.map((limb, i) => this.#ir.addProduct(limb, factor, entry(b, i)));
  }

  #columns(): Column[] {
    return Array.from({ length: 2 * LIMBS + 1 }, () => new Column(this.#ir));
  }

  /**
   * Adds the low parts of the limb products to column k and the high parts to column k + 1. To save operations,
   * two products accumulate their high parts in one float if `IrBuilder.highFits` allows it.
   */
  #accumulate(products: readonly (readonly [Float, Float])[], columns: readonly Column[], k: number): void {
    const ir = this.#ir;
    for (let i = 0; i < products.length; ) {
      const [a, b] = entry(products, i);
      const high = ir.high(a, b);
      const low = ir.low(a, b, high);
      const next = products[i + 1];
      let last: High = high;
      let lows = low;
      if (next !== undefined && ir.highFits(next[0], next[1], high)) {
        last = ir.high(next[0], next[1], high);
        lows = ir.lowPlus(low, ir.chainedLow(next[0], next[1], high, last));
        i++;
      }
      entry(columns, k).add(ir.lowBits(lows));
      entry(columns, k + 1).add(ir.highBits(last));
      i++;
    }
  }

  #montgomery(columns: Column[]): Element {
    const ir = this.#ir;
    const folded = this.#foldLimbs.length;
    // Before a single step, balanced digits halve what the folding adds to the result. Two steps divide that away.
    const { digits, carry } = this.#digits(columns.slice(0, folded), folded === LIMBS - 1 ? HALF_DIGIT : 0n);
    entry(columns, folded).add(carry);
    for (let j = 0; j < LIMBS; j++) {
      const products = digits.map((digit, i): [Float, Float] => [
        digit,
        ir.constant(entry(entry(this.#foldLimbs, i), j)),
      ]);
      this.#accumulate(products, columns, folded + j);
    }
    for (let step = folded; step < LIMBS; step++) this.#montgomeryStep(columns, step);
    return this.#balance(columns.slice(LIMBS, 2 * LIMBS));
  }

  /** Adds the multiple of p that clears the low 51 bits of column `step`, then carries into the next column. */
  #montgomeryStep(columns: readonly Column[], step: number): void {
    const ir = this.#ir;
    const column = entry(columns, step);
    const settled = ir.settle(column.total);
    const quotient = ir.productModuloDigit(ir.digit(settled), this.#quotientFactor);
    // Adding quotient * p makes this column a multiple of 2^51, so only the column's carry is needed afterwards.
    column.sum = settled;
    for (let j = 0; j < LIMBS; j++) {
      this.#accumulate([[quotient, ir.constant(entry(this.#modulusLimbs, j))]], columns, step + j);
    }
    entry(columns, step + 1).add(ir.carry(ir.settle(column.total)));
  }

  /** Converts five columns to an element with balanced (signed) limbs. */
  #balance(columns: readonly Column[]): Element {
    const { digits, carry } = this.#digits(columns.slice(0, LIMBS - 1), HALF_DIGIT);
    return [...digits, this.#ir.toFloat(this.#ir.addBits(entry(columns, LIMBS - 1).total, carry))];
  }

  /**
   * Converts columns to digits and a final carry. `offset` is added to each column before its low 51 bits are taken, and
   * subtracted afterwards, so 2^50 gives balanced digits.
   */
  #digits(columns: readonly Column[], offset: bigint): { digits: Float[]; carry: Bits } {
    const ir = this.#ir;
    const carries: Bits[] = [];
    const digits = columns.map((column) => {
      const raised = ir.settle(column.total, offset);
      const carry = carries.at(-1);
      const digit = ir.digit(raised);
      const float = ir.toFloat(carry ? ir.addBits(digit, carry) : digit, offset);
      carries.push(ir.carry(raised));
      return float;
    });
    return { digits, carry: entry(carries, columns.length - 1) };
  }

  // ---- Conversion from and to four little-endian 64-bit words

  /** Splits the value in four little-endian 64-bit `words` into five unsigned 51-bit limbs. Bit 255 is ignored. */
  fromWords(words: readonly Bits[]): Element {
    return Array.from({ length: LIMBS }, (_, i) => this.#ir.toFloat(this.#ir.field(words, 51 * i, 51)));
  }

  toWords(a: Element): Bits[] {
    return this.productToWords(
      this.mul(
        a,
        [1n, 0n, 0n, 0n, 0n].map((limb) => this.#ir.constant(limb)),
      ),
    );
  }

  /**
   * Returns the canonical value of `product`, which must be in (-p, p), as four 64-bit words. The code adds the modulus
   * p, then subtracts p again unless the result would be negative.
   */
  productToWords(product: Element): Bits[] {
    const ir = this.#ir;
    const raised = product.map((limb, i) => {
      const above = ir.add(limb, ir.constant(3n << 51n));
      const bits: Bits = { kind: 'bits', node: above.node, bias: 0x4338_0000_0000_0000n, lo: -limb.max, hi: limb.max };
      return ir.addToPayload(bits, entry(this.#modulusLimbs, i));
    });
    const positive = this.#unsigned(raised);
    const plain = positive.map((limb, i) => ir.addToPayload(limb, -((this.modulus >> BigInt(51 * i)) & this.#mask(i))));
    const reduced = this.#unsigned(plain);
    const negative = ir.negativeMask(entry(reduced, LIMBS - 1));
    const canonical = positive.map((limb, i) => ir.select(limb, entry(reduced, i), negative));
    const top: Bits = { ...entry(canonical, LIMBS - 1), lo: 0n, hi: (1n << 52n) - 1n };
    const limbs = [...canonical.slice(0, LIMBS - 1), top];
    return Array.from({ length: 4 }, (_, word) => {
      const first = Math.floor((64 * word) / 51);
      let bits = ir.shiftRight(entry(limbs, first), 64 * word - 51 * first);
      for (let i = first + 1; i < LIMBS && 51 * i < 64 * (word + 1); i++) {
        bits = ir.or(bits, ir.shiftLeft(entry(limbs, i), 51 * i - 64 * word));
      }
      return bits;
    });
  }

  #mask(i: number): bigint {
    return i === LIMBS - 1 ? (1n << 64n) - 1n : DIGIT - 1n;
  }

  /** Propagates carries so that the lower limbs are in [0, 2^51) and the top limb holds the sign. */
  #unsigned(limbs: readonly Bits[]): Bits[] {
    const ir = this.#ir;
    let carry: Bits | undefined;
    return limbs.map((limb, i) => {
      const sum = carry ? ir.addBits(limb, carry) : limb;
      if (i === LIMBS - 1) return ir.rebias(sum, 0n);
      const settled = ir.settle(sum);
      carry = ir.carry(settled);
      return ir.digit(settled);
    });
  }
}

export function fmaRepresentation(): Representation<Element> {
  return {
    packBytes: 16 * LIMBS,
    cellBytes: CELL_BYTES,
    montgomeryR: MONTGOMERY_R,
    twiddleRows: 'powers',
    arithmetic: (ir, modulus) => new FmaArithmetic(ir, modulus),
    pattern: (value, modulus) => balancedLimbs(centered(value, modulus)).map((limb) => bitsOf(Number(limb))),

    /** Generates the gather, scatter and spread kernels. A cell is five f64 limbs, so negation only flips sign bits. */
    cellKernels(name, _modulus, target, pool) {
      const reference = (side: 0 | 1): string => `(i32.load (i32.add (local.get $list) (i32.const ${side * 4})))`;
      const address = (side: 0 | 1): string =>
        `(i32.add (i32.shl ${reference(side)} (i32.const 4)) (local.get $offset))`;
      const sign = (side: 0 | 1): string =>
        `(i64.shl (i64.extend_i32_u (i32.shr_u ${reference(side)} (i32.const 31))) (i64.const 63))`;
      const gather = (ir: IrBuilder, i: number): Bits =>
        ir.word(`(v128.load64_lane offset=${8 * i} 1 ${address(1)} (v128.load64_zero offset=${8 * i} ${address(0)}))`);
      return [
        kernelFunction(`${name}_gather`, ['z', 'list', 'offset'], target, pool, (ir) => {
          for (let i = 0; i < LIMBS; i++) ir.storeWord('z', 16 * i, gather(ir, i));
        }),
        kernelFunction(`${name}_gather_signed`, ['z', 'list', 'offset'], target, pool, (ir) => {
          const mask = ir.word(`(i64x2.replace_lane 1 (i64x2.splat ${sign(0)}) ${sign(1)})`);
          for (let i = 0; i < LIMBS; i++) {
            ir.storeWord('z', 16 * i, ir.word('(v128.xor {0} {1})', gather(ir, i), mask));
          }
        }),
        kernelFunction(`${name}_scatter`, ['list', 'offset', 'x'], target, pool, (ir) => {
          for (let i = 0; i < LIMBS; i++) {
            const limb = ir.loadWord('x', 16 * i);
            for (const side of [0, 1] as const) {
              ir.effect(`(v128.store64_lane offset=${8 * i} ${side} ${address(side)} {0})`, limb);
            }
          }
        }),
        kernelFunction(`${name}_spread`, ['z', 'x'], target, pool, (ir) => {
          for (let i = 0; i < LIMBS; i++) {
            const limb = ir.loadWord('x', 16 * i);
            for (const side of [0, 1] as const) {
              const cell = `(i32.add (local.get $z) (i32.const ${side * FIELD_CELL_STRIDE}))`;
              ir.effect(`(v128.store64_lane offset=${8 * i} ${side} ${cell} {0})`, limb);
            }
          }
        }),
      ];
    },
  };
}
