/**
 * Field arithmetic on 11 signed limbs of 24 bits. See docs/design/prover.md#shaders.
 *
 * A column of limb products is summed twice: exactly modulo 2^32 in i32, and approximately in f32. If the approximation
 * is within 2^31 of the true sum, the two give that sum exactly. `Column` bounds the error for products that are not
 * fused, for rounding in either direction, and for any order of the terms. WGSL also allows rewrites that are exact only
 * in real numbers, so only results that are verified may depend on these limbs.
 *
 * Values are signed, and sums are not reduced. formulas.ts checks that a formula keeps to the ranges below.
 */
import { bitsAt, each, joinedDigits, type Limbs, negativeInverse } from './limbs.ts';

const BITS = 24;
const COUNT = 11;
const TOP = COUNT - 1;
const TOP_BITS = 256 - BITS * TOP;

/** The largest magnitudes of a limb: in a factor, and in any element. */
export const LIMB_MAX = { factor: 2 ** (BITS - 1), sum: 2 ** (BITS + 1) };
/** Every value is smaller in magnitude, so that it fits in `Words`. */
export const VALUE_LIMIT = 2n ** 255n;

const element = (limb: (i: number) => string): string => `F(${each(COUNT, limb, ', ')})`;
/** Returns the WGSL for the lowest limb of an i32, from -2^23 to 2^23 - 1. */
const lowLimb = (x: string): string => `((${x} << ${32 - BITS}u) >> ${32 - BITS}u)`;
const SCALE = `0x1p-${BITS}f`;

function limbsOf(value: bigint): number[] {
  let rest = value;
  return Array.from({ length: COUNT }, () => {
    const limb = BigInt.asIntN(BITS, rest);
    rest = (rest - limb) >> BigInt(BITS);
    return Number(limb);
  });
}

/** A limb that is read as a signed number lends its sign bit to the next one. */
function unpacked(i: number): string {
  const bits = i === TOP ? TOP_BITS : BITS;
  const own = `(i32(${bitsAt(BITS * i, bits)} << ${32 - bits}u) >> ${32 - bits}u)`;
  return i === 0 ? own : `${own} + i32(${bitsAt(BITS * i - 1, 1)} & 1u)`;
}

export const WIDE_LIMBS: Limbs = {
  bits: BITS,
  count: COUNT,
  factor: 1n << BigInt(BITS * COUNT),
  types: `struct F { ${each(COUNT, (i) => `l${i}: i32`, ', ')} }
fn unpack(w: Words) -> F { return ${element(unpacked)}; }
fn pack(a: F) -> Words {
  var c = 0i; ${each(COUNT, (i) => `c += a.l${i}; let d${i} = u32(c) & ${2 ** BITS - 1}u; c >>= ${BITS}u;`, ' ')}
  return ${joinedDigits(BITS, COUNT, (i) => `d${i}`)};
}
fn carry(a: F) -> F {
  var c = 0i; ${each(TOP, (i) => `c += a.l${i}; let r${i} = ${lowLimb('c')}; c = (c - r${i}) >> ${BITS}u;`, ' ')}
  return ${element((i) => (i === TOP ? `a.l${i} + c` : `r${i}`))};
}`,

  field(name, p) {
    const modulus = limbsOf(p);
    const plusMultiple = (q: string): string => element((i) => `a.l${i} + ${q} * ${modulus[i]}i`);
    const forCurves = `fn fq_square(a0: F, d: F) -> F {\n${productSource(p, 'square')}}
fn fq_dot(a0: F, b0: F, a1: F, b1: F, d: F) -> F {\n${productSource(p, 2)}}`;
    return `fn ${name}_product(a0: F, b0: F, d: F) -> F {\n${productSource(p, 1)}}
${name === 'fq' ? forCurves : ''}
fn ${name}_plus(a: F, b: F) -> F { return ${element((i) => `a.l${i} + b.l${i}`)}; }
fn ${name}_minus(a: F, b: F) -> F { return ${element((i) => `a.l${i} - b.l${i}`)}; }
fn ${name}_settle(a: F) -> F {
  let q = (${2 ** (BITS - 1)}i - a.l${TOP} * ${Math.round(2 ** BITS / (modulus[TOP] as number))}i) >> ${BITS}u;
  return carry(${plusMultiple('q')});
}
fn ${name}_canonical(given: F) -> Words {
  let a = ${name}_settle(given);
  let q = i32(pack(a).high.w >> 31u);
  return pack(${plusMultiple('q')});
}
fn ${name}_is_zero(a: F) -> bool {
  // If a = q * p, the lowest limb gives q, which is small.
  if (abs(${quotientDigit('a.l0', p)}) > ${VALUE_LIMIT / p}i) { return false; }
  let r = ${name}_settle(a);
  return (${each(COUNT, (i) => `r.l${i}`, ' | ')}) == 0i;
}`;
  },

  // Odd limbs, because products of round numbers have no rounding error.
  extremes: (p) =>
    [1, -1].flatMap((first) =>
      [1, -1].flatMap((ratio) =>
        [1, 2_731].map((offset) => {
          let value = BigInt(first * 2 * ((limbsOf(p)[TOP] as number) - 1));
          for (let i = 0; i < TOP; i++)
            value = (value << BigInt(BITS)) + BigInt(first * ratio ** i * (LIMB_MAX.factor - offset * (2 * i + 1)));
          return value;
        }),
      ),
    ),
};

/** Returns the WGSL for the limb q for which x + q * p is a multiple of 2^BITS. */
const quotientDigit = (x: string, p: bigint): string =>
  `((${x} * ${negativeInverse(p, BITS) << (32 - BITS)}i) >> ${32 - BITS}u)`;

/** A limb as an i32 and as an f32, with its largest magnitude. In a product, one of the two floats is divided by 2^BITS. */
interface Operand {
  readonly int: string;
  readonly float: string;
  readonly max: number;
}

/** The variables `lo` (i32) and `hi` (f32, divided by 2^BITS) in which a column is summed, and the bounds of their terms. */
class Column {
  readonly lo: string;
  readonly hi: string;
  /** The largest magnitudes of the products. */
  #products: number[] = [];
  /** The largest magnitude of the terms that are added only to `lo`, and therefore count as errors of `hi`. */
  #exactMax = 0;

  constructor(index: number) {
    this.lo = `lo${index}`;
    this.hi = `hi${index}`;
  }

  /** Returns whether the sum could still be recovered after further products and exact terms of these magnitudes. */
  hasRoom(products: readonly number[], exactMax = 0): boolean {
    const ulp = (x: number): number => 2 ** (Math.floor(Math.log2(x)) - 23);
    let [sum, error] = [0, 0];
    // No order or grouping of the terms has larger partial sums than the descending one.
    for (const product of [...this.#products, ...products].sort((a, b) => b - a)) {
      error += ulp(product);
      if (sum > 0) error += ulp(sum + product + error);
      sum += product;
    }
    // The conversion of `hi` to an integer drops less than 2^BITS, and the limb that is split off is half of that.
    return error + this.#exactMax + exactMax + 1.5 * 2 ** BITS < 2 ** 31;
  }

  addProduct(x: Operand, y: Operand): string {
    const sum = this.#products.length === 0 ? `${x.float} * ${y.float}` : `fma(${x.float}, ${y.float}, ${this.hi})`;
    this.#products.push(x.max * y.max);
    return `${this.lo} += ${x.int} * ${y.int}; ${this.hi} = ${sum}; `;
  }

  addExact(term: string, max: number): string {
    this.#exactMax += max;
    return `${this.lo} += ${term}; `;
  }

  /** Moves all but the lowest limb to `next`. Set `isMultiple` if that limb is known to be 0. */
  carryTo(next: Column, isMultiple = false): string {
    if (!this.hasRoom([])) throw new RangeError('the floating-point error of a column can reach 2^31');
    const carryMax = this.#products.reduce((a, b) => a + b, this.#exactMax) / 2 ** BITS + 1;
    this.#products = [];
    this.#exactMax = LIMB_MAX.factor;
    const { lo, hi } = this;
    const carry = `c + ((${lo} - r - (c << ${BITS}u)) >> ${BITS}u)`;
    return `c = i32(${hi}); r = ${isMultiple ? '0i' : lowLimb(lo)}; ${next.addExact(carry, carryMax)}${lo} = r;\n  `;
  }
}

/**
 * Generates the body of a function that returns (a0 * b0 + a1 * b1 + ...) / factor - d for `terms` products, or
 * a0 * a0 / factor - d. The result's limbs are fit for a factor. A column is carried early where it would otherwise
 * exceed the bound on its error. Throws a `RangeError` if it exceeds the bound nevertheless.
 */
function productSource(p: bigint, terms: number | 'square'): string {
  const columns = Array.from({ length: 2 * COUNT }, (_, k) => new Column(k));
  const at = (k: number): Column => columns[k] as Column;
  const limbMax = (i: number): number => (i === TOP ? 2 ** (TOP_BITS - 1) + 1 : LIMB_MAX.factor);
  const limb = (name: string, i: number): Operand => ({
    int: `${name}.l${i}`,
    float: `f32(${name}.l${i})`,
    max: limbMax(i),
  });
  const scaled = ({ int, float, max }: Operand, times = 1): Operand => ({
    int: times === 1 ? int : `(${int} * ${times}i)`,
    float: `(${float} * (${times}f * ${SCALE}))`,
    max: times * max,
  });
  /** Room for what a column still receives after its last product: a carry, and a limb of d. */
  const reserve = 2 ** (BITS + 4) + LIMB_MAX.sum;
  let source = `  var c = 0i; var r = 0i; ${columns.map(({ lo, hi }) => `var ${lo} = 0i; var ${hi} = 0f;`).join(' ')}\n  `;
  const add = (k: number, x: Operand, y: Operand): void => {
    if (!at(k).hasRoom([x.max * y.max], reserve)) source += at(k).carryTo(at(k + 1));
    source += at(k).addProduct(x, y);
  };
  for (let i = 0; i < COUNT; i++) {
    for (let j = 0; j < COUNT; j++) {
      if (terms !== 'square') for (let t = 0; t < terms; t++) add(i + j, scaled(limb(`a${t}`, i)), limb(`b${t}`, j));
      else if (j >= i) add(i + j, scaled(limb('a0', i), j > i ? 2 : 1), limb('a0', j));
    }
    source += `\n  let q${i} = ${quotientDigit(at(i).lo, p)}; `;
    const q = { int: `q${i}`, float: `f32(q${i})`, max: LIMB_MAX.factor };
    for (const [j, value] of limbsOf(p).entries())
      add(i + j, q, scaled({ int: `${value}i`, float: `${value}f`, max: Math.abs(value) }));
    source += at(i).carryTo(at(i + 1), true);
  }
  for (let i = 0; i < COUNT; i++) {
    source += at(COUNT + i).addExact(`-d.l${i}`, LIMB_MAX.sum);
    if (i < TOP) source += at(COUNT + i).carryTo(at(COUNT + i + 1));
  }
  return `${source}return ${element((i) => at(COUNT + i).lo)};\n`;
}
