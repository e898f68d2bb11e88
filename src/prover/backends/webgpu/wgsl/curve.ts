/**
 * Generates WGSL for point arithmetic in G1 (over Fq) and G2 (over Fq[u] / (u^2 + 1)).
 *
 * Points use XYZZ coordinates: x = X / ZZ and y = Y / ZZZ, with ZZ^3 = ZZZ^2. A point with ZZ = 0 is the point at
 * infinity, so a zeroed buffer holds points at infinity. The formulas are add-2008-s, madd-2008-s and dbl-2008-s-1 from
 * the Explicit-Formulas Database. Addition also handles equal, opposite and infinite points.
 *
 * `Coordinate` is the packed form of a coordinate. `E` is a coordinate's limb form, on which the `e_*` functions
 * operate.
 */
import { Q } from '../../../../common/core/index.ts';
import { literal, productSource } from './field.ts';
import { each, hex, LIMB_FORMS, type LimbBits, limbsOf } from './limbs.ts';
import { type Machine, machineSource, productsIn } from './machine.ts';

export type GroupName = 'g1' | 'g2';

/** Returns the number of Fq elements per coordinate. */
export const partsOf = (group: GroupName): 1 | 2 => (group === 'g1' ? 1 : 2);

/**
 * Program (see machine.ts) that doubles the point in the registers (ax, ay, azz, azzz) in place. The program uses bx,
 * by, bzz and t as scratch space.
 */
const DOUBLING: readonly string[] = [
  'bzz = ay + ay',
  't = bzz * bzz',
  'bx = bzz * t',
  'by = ax * t',
  'ax = ax * ax',
  'bzz = ax + ax',
  'ax = ax + bzz',
  'azz = azz * t',
  'azzz = azzz * bx',
  'ay = ay * bx',
  't = ax * ax - by',
  't = t - by',
  'by = by - t',
  'ay = ax * by - ay',
  'ax = t ? done',
];

/**
 * Final instructions shared by full and mixed addition. On entry, the registers bx and by hold the differences of the
 * two points' x and y coordinates, over common denominators. The sum replaces the first point in (ax, ay, azz, azzz).
 */
const SUM: readonly string[] = [
  't = bx * bx',
  'azz = azz * t',
  'ax = ax * t',
  'bx = bx * t',
  'azzz = azzz * bx',
  'ay = ay * bx',
  't = by * by - bx',
  't = t - ax',
  't = t - ax',
  'ax = ax - t',
  'ay = by * ax - ay',
  'ax = t ? done',
];

const FULL_ADDITION = [
  'ax = ax * bzz',
  'ay = ay * bzzz',
  'bx = bx * azz - ax',
  'by = by * azzz - ay',
  'azz = azz * bzz',
  'azzz = azzz * bzzz ? same_x',
  ...SUM,
];
const MIXED_ADDITION = ['bx = bx * azz - ax', 'by = by * azzz - ay ? same_x', ...SUM];

const STORE = ['[0] = ax', '[1] = ay', '[2] = azz', '[3] = azzz ? end'];

/**
 * WGSL for the special case of adding two points with the same x coordinate. The code jumps to `DOUBLING` if the points
 * are equal, and sets the result to infinity if they are opposite. On entry:
 * - The registers bx and by hold the differences of the points' x and y coordinates.
 * - The registers (ax, ay, azz, azzz) represent the first point, possibly rescaled.
 */
const SAME_X = `if (e_is_zero(e_unpack(r.bx))) {
      next = DOUBLING;
      if (!e_is_zero(e_unpack(r.by))) { r = Registers(); DONE }
    }`;

/** WGSL fragments that load and store coordinates. See `Machine`. */
export interface PointMemory {
  readonly load: string;
  readonly store: string;
}

/**
 * Generates programs for XYZZ points in memory. A slot is one coordinate, which `memory` maps to a buffer element.
 * `ADDITION` adds the point in slots 0-3 to the point in slots 4-7, and `DOUBLE` doubles the point in slots 0-3. Both
 * write the result to slots 0-3 through `memory.store`.
 */
export const combiningSource = (group: GroupName, bits: LimbBits, memory: PointMemory): string =>
  curveSource(group, bits, {
    registers: ['ax', 'ay', 'azz', 'azzz', 'bx', 'by', 'bzz', 'bzzz', 't'],
    programs: {
      ADDITION: [
        'ax = [0]',
        'ay = [1]',
        'azz = [2]',
        'azzz = [3]',
        'bx = [4]',
        'by = [5]',
        'bzz = [6]',
        'bzzz = [7] ? begin',
        ...FULL_ADDITION,
      ],
      DOUBLE: ['ax = [0]', 'ay = [1]', 'azz = [2]', 'azzz = [3]'],
      DOUBLING,
      SECOND: ['ax = bx', 'ay = by', 'azz = bzz', 'azzz = bzzz'],
      STORE,
    },
    jumps: {
      begin: 'if (is_all_zero(r.azz)) { next = SECOND; } else if (is_all_zero(r.bzz)) { next = STORE; }',
      same_x: SAME_X.replace('DONE', 'next = STORE;'),
      done: 'next = STORE;',
      end: 'next = END;',
    },
    ...memory,
  });

/**
 * Generates the `ADDITION` and `SUBTRACTION` programs, which read an affine point through `memory.load` and add it to,
 * or subtract it from, the accumulator in the registers (ax, ay, azz, azzz). If the shader calls `run` with 1 as the
 * last component of the `at` argument, both programs also write the accumulator through `memory.store`.
 */
export const accumulatingSource = (group: GroupName, bits: LimbBits, memory: PointMemory): string => {
  const done = 'next = select(END, STORE, at.w == 1u);';
  return curveSource(group, bits, {
    registers: ['ax', 'ay', 'azz', 'azzz', 'bx', 'by', 'bzz', 't'],
    programs: {
      SUBTRACTION: ['by = [1]', 't = by - by', 'by = t - by ? begin'],
      ADDITION: ['by = [1]'],
      BEGIN: ['bx = [0] ? first', ...MIXED_ADDITION],
      DOUBLING,
      STORE,
    },
    jumps: {
      begin: 'next = BEGIN;',
      first: `if (is_all_zero(r.azz)) { r = Registers(r.bx, r.by, one(), one(), r.bx, r.by, r.bzz, r.t); ${done} }`,
      same_x: SAME_X.replace('DONE', done),
      done,
      end: 'next = END;',
    },
    ...memory,
  });
};

/** Number of multiplications in the coordinate field (Fq for G1, Fq2 for G2) per point operation. */
export const PRODUCTS = {
  addition: productsIn(FULL_ADDITION),
  /** Addition of an affine point (ZZ = ZZZ = 1). */
  mixedAddition: productsIn(MIXED_ADDITION),
  doubling: productsIn(DOUBLING),
} as const;
/** Cost of a coordinate multiplication, in Fq multiplications. Each of G2's two sums of products costs 1.5. */
export const COORDINATE_PRODUCTS: Readonly<Record<GroupName, number>> = { g1: 1, g2: 3 };

const curveSource = (group: GroupName, bits: LimbBits, machine: Machine): string =>
  `${coordinateSource(group, bits)}\n${machineSource(machine)}`;

/** Generates the coordinate types and their arithmetic. */
export function coordinateSource(group: GroupName, bits: LimbBits): string {
  const words = (value: string): string => each(8, (i) => `${value}[${i}]`, ' | ');
  const one = literal('fq', bits, 1n);
  if (group === 'g1') {
    return `alias E = F;
alias Coordinate = Words;
fn one() -> Coordinate { return pack(${one}); }
fn is_all_zero(c: Coordinate) -> bool { return (${words('c')}) == 0u; }
fn e_unpack(c: Coordinate) -> E { return unpack(c); }
fn e_pack(a: E) -> Coordinate { return pack(a); }
fn e_add(a: E, b: E) -> E { return fq_add(a, b); }
fn e_sub(a: E, b: E) -> E { return fq_sub(a, b); }
fn e_mul(a: E, b: E) -> E { return fq_mul(a, b); }
fn e_is_zero(a: E) -> bool { return fq_is_zero(a); }
fn e_conjugate(a: E) -> E { return a; }`;
  }
  return `struct E { c0: F, c1: F }
struct Coordinate { c0: Words, c1: Words }
fn one() -> Coordinate { return Coordinate(pack(${one}), Words()); }
fn is_all_zero(c: Coordinate) -> bool { return (${words('c.c0')} | ${words('c.c1')}) == 0u; }
fn e_unpack(c: Coordinate) -> E { return E(unpack(c.c0), unpack(c.c1)); }
fn e_pack(a: E) -> Coordinate { return Coordinate(pack(a.c0), pack(a.c1)); }
fn e_add(a: E, b: E) -> E { return E(fq_add(a.c0, b.c0), fq_add(a.c1, b.c1)); }
fn e_sub(a: E, b: E) -> E { return E(fq_sub(a.c0, b.c0), fq_sub(a.c1, b.c1)); }
${productSource('fq_dot', 'fq', bits, 2)}
fn e_mul(a: E, b: E) -> E {
  // c1 = a1 * b0 + a0 * b1, and then c0 = a0 * b0 + (-a1) * b1. This takes as many limb products as Karatsuba's method,
  // with fewer live values. The loop needs only one call site of fq_dot, which keeps the compile time low.
  var x = E(a.c1, a.c0);
  var c = E();
  for (var part = 0u; ; part++) {
    c.c0 = fq_dot(x.c0, b.c0, x.c1, b.c1);
    if (part == 1u) { break; }
    c.c1 = c.c0;
    x = E(x.c1, fq_sub(F(), x.c0));
  }
  return c;
}
fn e_is_zero(a: E) -> bool { return fq_is_zero(a.c0) && fq_is_zero(a.c1); }
fn e_conjugate(a: E) -> E { return E(a.c0, fq_sub(F(), a.c1)); }`;
}

/** Bit length of Q - 2, the exponent that inverts an Fq element by Fermat's little theorem. Q is the modulus of Fq. */
export const EXPONENT_BITS = (Q - 2n).toString(2).length;
/** Generates `exponent_word(i)`, which returns little-endian 32-bit word i of the Fq inversion exponent Q - 2. */
export function exponentSource(): string {
  const words = limbsOf(LIMB_FORMS[32], Q - 2n).map(hex);
  return `fn exponent_word(i: u32) -> u32 {
  switch (i) {
${each(7, (i) => `    case ${i}u: { return ${words[i]}; }`, '\n')}
    default: { return ${words[7]}; }
  }
}
`;
}
