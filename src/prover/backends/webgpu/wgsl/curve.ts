/**
 * Point arithmetic in G1 (over Fq) and G2 (over Fq[u] / (u^2 + 1)).
 *
 * Points use XYZZ coordinates: x = X / ZZ and y = Y / ZZZ, with ZZ^3 = ZZZ^2. A point with ZZ = 0 is the point at
 * infinity, so a zeroed buffer holds points at infinity. The formulas are add-2008-s, madd-2008-s and dbl-2008-s-1 from
 * the Explicit-Formulas Database. Addition also handles equal, opposite and infinite points.
 */
import { Q } from '../../../../common/core/index.ts';
import type { Formulas } from './formulas.ts';
import { type Limbs, wordsLiteral } from './limbs.ts';

export type GroupName = 'g1' | 'g2';

/** Returns the number of Fq elements per coordinate. */
export const partsOf = (group: GroupName): 1 | 2 => (group === 'g1' ? 1 : 2);

/** The registers of the point that the formulas change, with the ranges that every point in a buffer has too. */
export const ACCUMULATOR = { ax: 2.1, ay: 1.1, azz: 1, azzz: 1 };

/** The programs that end every addition and doubling. They share their products, which keeps straight-line code short. */
export const DOUBLE_OR_SUM = {
  DOUBLE: ['bx = ay + ay', 't = ax * ax', 'by = t + t', 'by = by + t', 'mark'],
  // bx and by are the denominator and the numerator of the slope.
  SUM: [
    't = bx * bx',
    'azz = azz * t',
    'ax = ax * t',
    'bx = bx * t',
    'azzz = azzz * bx',
    'ay = ay * bx',
    'unless marked goto RESULT',
    'bx = 0',
  ],
  RESULT: ['bx = bx + ax', 'bx = bx + ax', 't = by * by - bx', 'ax = ax - t', 'ay = by * ax - ay', 'ax = t'],
};

/** Continues an addition, in which bx and by have become the differences of the coordinates over common denominators. */
const BY_SLOPE = ['if bx goto SUM', 'unless by goto DOUBLE', 'azz = 0', 'goto END'];

/** `ADD` adds the point in bx, by, bzz and bzzz to the accumulator, and `DOUBLE` doubles the accumulator. */
export const ADDITION: Formulas = {
  kept: ACCUMULATOR,
  given: { bx: ACCUMULATOR.ax, by: ACCUMULATOR.ay, bzz: ACCUMULATOR.azz, bzzz: ACCUMULATOR.azzz },
  scratch: ['t'],
  entries: ['ADD', 'DOUBLE'],
  programs: {
    ADD: ['unless bzz goto END', 'if azz goto SCALE', 'ax = bx', 'ay = by', 'azz = bzz', 'azzz = bzzz', 'goto END'],
    SCALE: [
      'ax = ax * bzz',
      'ay = ay * bzzz',
      'bx = bx * azz - ax',
      'by = by * azzz - ay',
      'azz = azz * bzz',
      'azzz = azzz * bzzz',
      ...BY_SLOPE,
    ],
    ...DOUBLE_OR_SUM,
  },
};

/** `ADD` adds the finite affine point in bx and by to the accumulator, and `SUBTRACT` subtracts it. */
export const MIXED_ADDITION: Formulas = {
  kept: ACCUMULATOR,
  given: { bx: 1, by: 1 },
  scratch: ['t'],
  entries: ['ADD', 'SUBTRACT'],
  programs: {
    SUBTRACT: ['by = 0 - by'],
    ADD: ['if azz goto SCALE', 'ax = bx', 'ay = by', 'azz = 1', 'azzz = 1', 'goto END'],
    SCALE: ['bx = bx * azz - ax', 'by = by * azzz - ay', ...BY_SLOPE],
    ...DOUBLE_OR_SUM,
  },
};

const productsOf = (first: readonly string[] = []): number =>
  [...first, ...DOUBLE_OR_SUM.SUM, ...DOUBLE_OR_SUM.RESULT].filter((line) => line.includes('*')).length;

/** Number of multiplications in the coordinate field (Fq for G1, Fq2 for G2) per point operation. */
export const PRODUCTS = {
  addition: productsOf(ADDITION.programs.SCALE),
  mixedAddition: productsOf(MIXED_ADDITION.programs.SCALE),
  doubling: productsOf(DOUBLE_OR_SUM.DOUBLE),
} as const;
/** Cost of a coordinate multiplication, in Fq multiplications. Each of G2's two sums of products costs 1.5. */
export const COORDINATE_PRODUCTS: Readonly<Record<GroupName, number>> = { g1: 1, g2: 3 };

/** Returns the WGSL for the `Coordinate` with these words in Fq. */
export const coordinateLiteral = (group: GroupName, value: bigint): string =>
  group === 'g1' ? wordsLiteral(value) : `Coordinate(${wordsLiteral(value)}, Words())`;

/** Generates `Coordinate`, the packed form of a coordinate, and its limb form `E` with the `e_*` functions. See `Limbs`. */
export function coordinateSource(group: GroupName, { factor }: Limbs): string {
  const partwise = (type: string, name: string, ...operands: string[]): string => {
    const call = (part: string): string => `${name}(${operands.map((operand) => operand + part).join(', ')})`;
    return group === 'g1' ? call('') : `${type}(${call('.c0')}, ${call('.c1')})`;
  };
  return `${group === 'g1' ? G1_SOURCE : G2_SOURCE}
const ONE = ${coordinateLiteral(group, factor % Q)};
fn e_unpack(c: Coordinate) -> E { return ${partwise('E', 'unpack', 'c')}; }
fn e_pack(a: E) -> Coordinate { return ${partwise('Coordinate', 'pack', 'a')}; }
fn e_carry(a: E) -> E { return ${partwise('E', 'carry', 'a')}; }
fn e_plus(a: E, b: E) -> E { return ${partwise('E', 'fq_plus', 'a', 'b')}; }
fn e_minus(a: E, b: E) -> E { return ${partwise('E', 'fq_minus', 'a', 'b')}; }`;
}

const G1_SOURCE = `alias E = F;
alias Coordinate = Words;
fn e_product(a: E, b: E, d: E) -> E { return fq_product(a, b, d); }
fn e_square(a: E, d: E) -> E { return fq_square(a, d); }
fn e_is_zero(a: E) -> bool { return fq_is_zero(a); }`;

const G2_SOURCE = `struct E { c0: F, c1: F }
struct Coordinate { c0: Words, c1: Words }
fn e_product(a: E, b: E, d: E) -> E {
  // c1 = a1 * b0 + a0 * b1, and then c0 = a0 * b0 + (-a1) * b1. This takes as many limb products as Karatsuba's method,
  // with fewer live values. The loop needs only one call site of fq_dot, which halves the code.
  var x = E(a.c1, a.c0);
  var c = E(d.c1, d.c0);
  for (var part = 0u; part < 2u; part++) {
    c = E(c.c1, fq_dot(x.c0, b.c0, x.c1, b.c1, c.c0));
    x = E(x.c1, fq_minus(F(), x.c0));
  }
  return E(c.c1, c.c0);
}
fn e_square(a: E, d: E) -> E { return e_product(a, a, d); }
fn e_is_zero(a: E) -> bool { return fq_is_zero(a.c0) && fq_is_zero(a.c1); }`;
