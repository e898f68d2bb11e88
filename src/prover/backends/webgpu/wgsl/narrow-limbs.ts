/**
 * Field arithmetic on 20 limbs of 13 bits, with integers only. A column of limb products fits in one 32-bit word, as in
 * Mitscha-Baude's carry-free Montgomery multiplication.
 *
 * Every element is in [0, 2p) for the modulus p. The Montgomery factor exceeds 8p, so a product, and a sum of two, stays
 * in that range without a final subtraction.
 */
import { bitsAt, digitsOf, each, hex, joinedDigits, type Limbs, negativeInverse } from './limbs.ts';

const BITS = 13;
const COUNT = 20;
const MASK = 2 ** BITS - 1;

type Limb = (i: number) => string;
const limbOf =
  (name: string): Limb =>
  (i) =>
    `${name}.l${i}`;
const element = (limb: Limb): string => `F(${each(COUNT, limb, ', ')})`;
const RESULT = element((i) => `r${i}`);

export const NARROW_LIMBS: Limbs = {
  bits: BITS,
  count: COUNT,
  factor: 1n << BigInt(BITS * COUNT),
  types: `struct F { ${each(COUNT, (i) => `l${i}: u32`, ', ')} }
fn unpack(w: Words) -> F { return ${element((i) => `${bitsAt(BITS * i, BITS)} & ${hex(MASK)}`)}; }
fn pack(a: F) -> Words { return ${joinedDigits(BITS, COUNT, limbOf('a'))}; }
fn carry(a: F) -> F { return a; }`,

  field(name, p) {
    const twice = digitsOf(2n * p, BITS, COUNT).map(hex);
    const product = (terms: number): string => `${productSource(p, terms)}\n  return ${name}_minus(${RESULT}, d);`;
    const forCurves = `fn fq_square(a: F, d: F) -> F { return fq_product(a, a, d); }
fn fq_dot(a0: F, b0: F, a1: F, b1: F, d: F) -> F {\n${product(2)}\n}`;
    return `fn ${name}_product(a0: F, b0: F, d: F) -> F {\n${product(1)}\n}
${name === 'fq' ? forCurves : ''}
fn ${name}_plus(a: F, b: F) -> F {
  ${carried((i) => `a.l${i} + b.l${i}`)}
  ${lessUnlessBelow((i) => `r${i}`, 2n * p)}
}
fn ${name}_minus(a: F, b: F) -> F {
  ${subtracted(limbOf('a'), limbOf('b'))}
  let m = 0u - borrow;
  ${carried((i) => `d${i} + (${twice[i]} & m)`)}
  return ${RESULT};
}
fn ${name}_settle(a: F) -> F { return a; }
fn ${name}_reduce(a: F) -> F {\n  ${lessUnlessBelow(limbOf('a'), p)}\n}
fn ${name}_canonical(a: F) -> Words { return pack(${name}_reduce(a)); }
fn ${name}_is_zero(a: F) -> bool { let r = ${name}_reduce(a); return (${each(COUNT, limbOf('r'), ' | ')}) == 0u; }`;
  },

  extremes(p) {
    // `full` has every bit set below its highest limb. G2's product negates an operand.
    const top = BigInt(BITS * (COUNT - 1));
    const full = (((2n * p) >> top) << top) - 1n;
    return [2n * p - 1n, full, 2n * p - full];
  },
};

/**
 * Generates WGSL that declares the limbs r0, r1, ... of (a0 * b0 + a1 * b1 + ...) / factor, for `terms` products. Each row
 * propagates only the lowest column's carry. The column variables rotate roles from row to row, so that no values have
 * to be copied. Throws a `RangeError` if some operands could overflow a column.
 */
export function productSource(p: bigint, terms: number): string {
  const modulus = digitsOf(p, BITS, COUNT);
  // A column receives at most `COUNT` limb products per term, one multiple of each limb of p, and one carry.
  const columnMax = terms * COUNT * MASK * MASK + MASK * modulus.reduce((a, b) => a + b) + (0xffffffff >>> BITS);
  if (columnMax > 0xffffffff) throw new RangeError(`a column of ${terms} products can exceed 32 bits`);
  const column = (i: number, j: number): string => `t${(i + j) % COUNT}`;
  // AMD's compiler turns `t = t + a * b + q * p` into two multiply-adds, but needs a third instruction for `t += ...`.
  const withProducts = (i: number, j: number): string =>
    `${column(i, j)} = ${column(i, j)}${each(terms, (k) => ` + a${k}.l${i} * b${k}.l${j}`)}`;
  const row = (i: number): string => `  ${withProducts(i, 0)};
  q = (${column(i, 0)} * ${hex(negativeInverse(p, BITS))}) & ${hex(MASK)};
  ${column(i, 1)} += (${column(i, 0)} + q * ${hex(modulus[0] as number)}) >> ${BITS}u;
  ${each(COUNT - 1, (j) => `${withProducts(i, j + 1)} + q * ${hex(modulus[j + 1] as number)};`, ' ')}
  ${column(i, 0)} = 0u;
`;
  return `  var q = 0u; ${each(COUNT, (j) => `var t${j} = 0u;`, ' ')}
${each(COUNT, row)}  ${carried((j) => `t${j}`)}`;
}

/** Generates WGSL that propagates carries through the sums `column(i)`, and declares the limbs r0, r1, ... */
function carried(column: Limb): string {
  return `var c = 0u; ${each(COUNT, (j) => `c += ${column(j)}; let r${j} = c & ${hex(MASK)}; c >>= ${BITS}u;`, ' ')}`;
}

/** Generates WGSL that declares the limbs d0, d1, ... of a - b, and sets `borrow` to 1 if b > a. */
function subtracted(a: Limb, b: Limb): string {
  const limb: Limb = (i) =>
    `let s${i} = ${a(i)} - ${b(i)} - borrow; let d${i} = s${i} & ${hex(MASK)}; borrow = s${i} >> 31u;`;
  return `var borrow = 0u; ${each(COUNT, limb, ' ')}`;
}

/** Generates WGSL that returns x - limit if x >= limit, and x otherwise. */
function lessUnlessBelow(x: Limb, limit: bigint): string {
  const limbs = digitsOf(limit, BITS, COUNT).map(hex);
  return `${subtracted(x, (i) => limbs[i] as string)}
  let keep = borrow != 0u;
  return ${element((i) => `select(d${i}, ${x(i)}, keep)`)};`;
}
