/** The operators of the circom language on BigInt, and the operands on which an implementation is likely to fail. */
import { R } from '../../../src/common/index.ts';
import type { SeededRandom } from '../../support/seeded-random.ts';

export const mod = (a: bigint): bigint => ((a % R) + R) % R;
/** Comparisons, shift counts and array indexes treat the upper half of the field as negative. */
export const signed = (a: bigint): bigint => (a > R / 2n ? a - R : a);
const masked = (a: bigint): bigint => BigInt.asUintN(254, a) % R;

export function power(base: bigint, exponent: bigint): bigint {
  let result = 1n;
  for (const bit of exponent.toString(2)) result = (result * result * (bit === '1' ? base : 1n)) % R;
  return result;
}

function shiftLeft(a: bigint, count: bigint): bigint {
  if (count >= 254n || count <= -254n) return 0n;
  return masked(a << count);
}

export interface Operator {
  readonly symbol: string;
  /** Takes one or two field elements. Throws a RangeError on an integer division by zero. */
  readonly apply: (a: bigint, b: bigint) => bigint | boolean;
}

/** The operators, by the name of circom's routine without its prefix `Fr_`. */
export const OPERATORS: Readonly<Record<string, Operator>> = {
  add: { symbol: '+', apply: (a, b) => mod(a + b) },
  sub: { symbol: '-', apply: (a, b) => mod(a - b) },
  mul: { symbol: '*', apply: (a, b) => mod(a * b) },
  // In a WebAssembly calculator, a field division by zero gives zero.
  div: { symbol: '/', apply: (a, b) => mod(a * power(b, R - 2n)) },
  idiv: { symbol: '\\', apply: (a, b) => a / b },
  mod: { symbol: '%', apply: (a, b) => a % b },
  pow: { symbol: '**', apply: power },
  shl: { symbol: '<<', apply: (a, b) => shiftLeft(a, signed(b)) },
  shr: { symbol: '>>', apply: (a, b) => shiftLeft(a, -signed(b)) },
  band: { symbol: '&', apply: (a, b) => masked(a & b) },
  bor: { symbol: '|', apply: (a, b) => masked(a | b) },
  bxor: { symbol: '^', apply: (a, b) => masked(a ^ b) },
  eq: { symbol: '==', apply: (a, b) => a === b },
  neq: { symbol: '!=', apply: (a, b) => a !== b },
  lt: { symbol: '<', apply: (a, b) => signed(a) < signed(b) },
  leq: { symbol: '<=', apply: (a, b) => signed(a) <= signed(b) },
  gt: { symbol: '>', apply: (a, b) => signed(a) > signed(b) },
  geq: { symbol: '>=', apply: (a, b) => signed(a) >= signed(b) },
  land: { symbol: '&&', apply: (a, b) => a !== 0n && b !== 0n },
  lor: { symbol: '||', apply: (a, b) => a !== 0n || b !== 0n },
  neg: { symbol: '-', apply: (a) => mod(-a) },
  bnot: { symbol: '~', apply: (a) => masked(~a) },
  lnot: { symbol: '!', apply: (a) => a === 0n },
};

const withNeighbors = (values: bigint[]): bigint[] => [
  ...new Set(values.flatMap((v) => [v - 1n, v, v + 1n]).flatMap((v) => [mod(v), mod(-v)])),
];
const powersOfTwo = (...exponents: number[]): bigint[] => exponents.map((exponent) => 1n << BigInt(exponent));

/** The values at which a representation, a sign or a shift changes. Every pair of them is tested. */
export const BOUNDARIES = withNeighbors([1n, 31n, 64n, 254n, R / 2n, ...powersOfTwo(31, 32, 63, 64, 253)]);

const MORE_BOUNDARIES = withNeighbors([
  ...[33n, 62n, 96n, 128n, 192n, 224n, 256n, 46_341n, 3_037_000_500n, 2n ** 254n - R],
  ...powersOfTwo(15, 16, 29, 30, 33, 62, 96, 127, 128, 160, 192, 224, 252, 254, 256),
]);

/** Returns a field element from a distribution that favors boundaries, long carries and every bit length. */
export function randomElement(random: SeededRandom): bigint {
  const pick = (values: readonly bigint[]): bigint => values[random.below(values.length)] as bigint;
  const bits = (limit: number): bigint => 1n << BigInt(random.below(limit + 1));
  const word = (): bigint =>
    pick([0n, 0n, 1n, 0x7fffffffn, 0x80000000n, 0xffffffffn, 0xffffffffn, random.u64() >> 32n]);
  const kinds = [
    () => pick(BOUNDARIES),
    () => pick(MORE_BOUNDARIES),
    () => BigInt(random.below(4)),
    () => BigInt(random.below(260)),
    () => random.bigintBelow(bits(34)),
    () => random.bigintBelow(bits(254)),
    () => random.bigintBelow(R),
    () => bits(254) - BigInt(random.below(2)),
    // Extreme words make a long division correct its estimate of a quotient digit.
    () => Array.from({ length: 1 + random.below(8) }, word).reduce((high, low) => (high << 32n) | low),
  ];
  const value = (kinds[random.below(kinds.length)] as () => bigint)();
  return mod(random.below(5) === 0 ? -value : value);
}
