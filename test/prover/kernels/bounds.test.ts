/**
 * Checks that the kernel generator accepts each operation with the largest allowed operand bound, and rejects the
 * operation if that bound is increased by 1.
 */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { FmaArithmetic, LIMBS } from '../../../kernels/fma-arithmetic.ts';
import { type IntElement, intRepresentation } from '../../../kernels/int-arithmetic.ts';
import {
  type Bits,
  DIGIT,
  EXACT_MAX,
  HALF_DIGIT,
  HIGH_MAX,
  InexactError,
  IrBuilder,
  ORIGIN,
  WORD,
} from '../../../kernels/ir.ts';
import { Q, R } from '../../../src/common/index.ts';

const WORD_32 = 1n << 32n;

interface Bounded {
  readonly name: string;
  /** The largest operand bound that the generator must accept. */
  readonly bound: bigint;
  readonly emit: (ir: IrBuilder, max: bigint) => unknown;
}

const bits = (ir: IrBuilder, max: bigint): Bits => ir.loadBits('x', 0, max);
const digit = (ir: IrBuilder): Bits => ir.digit(bits(ir, WORD - 1n));

const OPERATIONS: readonly Bounded[] = [
  { name: 'a loaded limb', bound: EXACT_MAX, emit: (ir, max) => ir.load('x', 0, max) },
  {
    name: 'a sum of floats',
    bound: EXACT_MAX - 5n,
    emit: (ir, max) => ir.add(ir.load('x', 0, max), ir.load('y', 0, 5n)),
  },
  {
    name: 'a difference of floats',
    bound: EXACT_MAX - 5n,
    emit: (ir, max) => ir.sub(ir.load('x', 0, max), ir.load('y', 0, 5n)),
  },
  {
    name: 'a fused multiply-add',
    bound: (EXACT_MAX - 2n) / 3n,
    emit: (ir, max) => ir.addProduct(ir.load('x', 0, 2n), ir.constant(3n), ir.load('y', 0, max)),
  },
  {
    name: 'the high part of a product',
    bound: HIGH_MAX / HALF_DIGIT - 1n,
    emit: (ir, max) => ir.high(ir.load('x', 0, HALF_DIGIT), ir.load('y', 0, max)),
  },
  {
    name: 'two chained high parts',
    bound: HIGH_MAX / HALF_DIGIT - 3n,
    emit: (ir, max) => {
      const before = ir.high(ir.load('x', 0, HALF_DIGIT), ir.load('y', 0, 1n));
      return ir.high(ir.load('x', 8, HALF_DIGIT), ir.load('y', 8, max), before);
    },
  },
  {
    name: 'a sum of low parts',
    bound: HALF_DIGIT,
    emit: (ir, max) => {
      const [a, b] = [ir.load('x', 0, HALF_DIGIT), ir.load('y', 0, HALF_DIGIT)];
      return ir.lowPlus(ir.low(a, b, ir.high(a, b)), ir.load('y', 8, max));
    },
  },
  { name: 'a settled column', bound: WORD - 1n, emit: (ir, max) => ir.settle(bits(ir, max)) },
  {
    name: 'a column settled with a rounding offset',
    bound: WORD - (1n << 62n) - HALF_DIGIT - 1n,
    emit: (ir, max) => ir.settle(bits(ir, max), HALF_DIGIT),
  },
  { name: 'an integer-to-float conversion', bound: ORIGIN - 1n, emit: (ir, max) => ir.toFloat(bits(ir, max)) },
  {
    name: 'the digit of a Montgomery quotient',
    bound: DIGIT - 1n,
    emit: (ir, max) => ir.productModuloDigit(bits(ir, max), 3n),
  },
  {
    name: 'the factor of a Montgomery quotient',
    bound: ((1n << 103n) - HALF_DIGIT - 1n) / (ORIGIN + DIGIT - 1n),
    emit: (ir, max) => ir.productModuloDigit(digit(ir), max),
  },
  {
    name: 'a rounded quotient',
    bound: (1n << 40n) - 1n,
    emit: (ir, max) => ir.nearestQuotient(ir.load('x', 0, max), 1),
  },
  {
    name: 'an unsigned subtrahend',
    bound: 100n,
    emit: (ir, max) => ir.subtractBits(bits(ir, 1000n), ir.loadBits('y', 0, max), 100n),
  },
  { name: 'a 32-bit factor', bound: WORD_32 - 1n, emit: (ir, max) => ir.narrow(bits(ir, max)) },
  { name: 'a 32-bit constant', bound: WORD_32 - 1n, emit: (ir, max) => ir.constantNarrow(max) },
  { name: 'a masked unsigned column', bound: WORD - 1n, emit: (ir, max) => ir.mask(bits(ir, max), 29) },
  {
    name: 'a shifted unsigned column',
    bound: WORD - 1n,
    emit: (ir, max) => ir.shiftRight(bits(ir, max), 29),
  },
];

/**
 * Cases that store an element with f64 limbs. Limb i has the bound under test, and the other limbs have their usual
 * bounds.
 */
const STORES: readonly Bounded[] = (['reduced', 'stored', 'prefix', 'partial', 'wide'] as const).flatMap((size) =>
  Array.from({ length: LIMBS }, (_, i): Bounded => {
    const limbMax = (j: number): bigint => new FmaArithmetic(new IrBuilder(), Q).limbMax(j, size);
    return {
      name: `limb ${i} of a ${size} element on f64 lanes`,
      bound: limbMax(i),
      emit: (ir, max) => {
        const limbs = Array.from({ length: LIMBS }, (_limb, j) => ir.load('x', 16 * j, i === j ? max : limbMax(j)));
        new FmaArithmetic(ir, Q).store('z', limbs, size);
      },
    };
  }),
);

const INT_LIMBS = 9;
const topOf = (p: bigint): bigint => (2n * p) >> 232n;
const intElement = (ir: IrBuilder, p: bigint, change: { at?: number; limb?: bigint; max?: bigint }): IntElement => ({
  limbs: Array.from({ length: INT_LIMBS }, (_, i) => {
    const bound = i === INT_LIMBS - 1 ? topOf(p) : (1n << 29n) - 1n;
    return ir.loadBits('x', 16 * i, i === change.at ? (change.limb ?? bound) : bound);
  }),
  max: change.max ?? 2n * p,
});
const INT_STORES: readonly Bounded[] = [Q, R].flatMap((p) => [
  {
    name: 'the value of an element on integer lanes',
    bound: 2n * p,
    emit: (ir: IrBuilder, max: bigint) =>
      intRepresentation.arithmetic(ir, p).store('z', intElement(ir, p, { max }), 'stored'),
  },
  ...[0, 7, 8].map((at) => ({
    name: `limb ${at} of an element on integer lanes`,
    bound: at === 8 ? topOf(p) : (1n << 29n) - 1n,
    emit: (ir: IrBuilder, limb: bigint) =>
      intRepresentation.arithmetic(ir, p).store('z', intElement(ir, p, { at, limb }), 'stored'),
  })),
]);

describe('kernel generator bounds', () => {
  for (const { name, bound, emit } of [...OPERATIONS, ...STORES, ...INT_STORES]) {
    it(`the kernel generator accepts ${name} with the largest safe operand bound, and throws InexactError if that bound is raised by 1`, () => {
      emit(new IrBuilder(), bound);
      assert.throws(() => emit(new IrBuilder(), bound + 1n), InexactError);
    });
  }
});

describe('column bounds', () => {
  it('IrBuilder.carry accepts a column sum that fits in 64 bits and rejects a sum that could overflow [mutant:carry-bound-off-by-one]', () => {
    const ir = new IrBuilder();
    assert.equal(ir.carry(bits(ir, WORD - 1n)).hi, WORD / DIGIT - 1n);
    assert.throws(() => ir.carry(bits(ir, WORD)), InexactError);
  });

  it('IrBuilder.digit and IrBuilder.carry compute the expected result bounds for positive and negative column sums', () => {
    for (const [lo, hi] of [
      [0n, DIGIT - 1n],
      [0n, DIGIT],
      [-1n, DIGIT],
      [-DIGIT, 3n * DIGIT - 1n],
      [-DIGIT - 1n, (1n << 61n) + 5n],
    ] as const) {
      const ir = new IrBuilder();
      const column = ir.settle(ir.addToPayload(bits(ir, hi - lo), lo));
      const floor = (x: bigint): bigint => (x - (((x % DIGIT) + DIGIT) % DIGIT)) / DIGIT;
      const carry = ir.carry(column);
      assert.deepEqual([carry.lo, carry.hi], [floor(lo), floor(hi)], `${lo} to ${hi}`);
      const rest = ir.digit(column);
      assert.deepEqual([rest.lo, rest.hi], [0n, DIGIT - 1n]);
    }
  });

  it('toFloat bounds its result by the largest magnitude that the converted integer can have', () => {
    const ir = new IrBuilder();
    assert.equal(ir.toFloat(ir.addToPayload(bits(ir, 30n), -10n)).max, 20n);
    assert.equal(ir.toFloat(ir.addToPayload(bits(ir, 30n), -25n)).max, 25n);
    assert.equal(ir.toFloat(bits(ir, DIGIT - 1n), HALF_DIGIT).max, HALF_DIGIT);
  });
});
