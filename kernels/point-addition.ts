/**
 * Generates fused kernels for batched affine addition, which load the points and compute in one function.
 *
 * The G1 kernels are the steps of adding an optionally negated point (x2, y2) to a target point (x1, y1). Below, x is
 * the kernel's input pack (one field element per SIMD lane), not a coordinate, and z is its output pack. `finish` takes
 * the results of `slope` and `abscissa` (x3) and overwrites the target:
 *   chain     z = x * (x2 - x1)        chain_double   z = x * 2 * y1
 *   slope     z = x * (y2 - y1)        triple_square  z = 3 * x1^2
 *   abscissa  z = x^2 - x1 - x2        finish         target = (x3, slope * (x1 - x3) - y1)
 *
 * In G2, separate kernels compute the factors, and the kernel `product` multiplies them:
 *   width   conjugate of x2 - x1       rise   y2 - y1
 *   twice   conjugate of 2 * y1        run    x1 - x3
 * The slope's denominators are conjugated because 1 / d = conjugate(d) / norm(d).
 *
 * Most products take one Montgomery step (see fma-arithmetic.ts). The generator checks the bounds within each kernel. It
 * does not check that a kernel loads each value with a size at least as large as the one with which it was stored.
 *
 * The kernel `product` uses Karatsuba multiplication, and its result must not alias its operands. The kernel calls
 * `point_scale` for two of its three Fq products instead of inlining them, so that the code of a point addition fits in
 * the L1 cache and does not run out of registers. On Node 20, this saves a fifth of an addition's time.
 */

import type { Size } from './arithmetic.ts';
import { get } from './control.ts';
import { CELL_BYTES, type Element, FmaArithmetic, LIMBS, type MontgomerySteps } from './fma-arithmetic.ts';
import type { IrBuilder } from './ir.ts';
import { type ConstantPool, kernelFunction, type Target } from './wat.ts';

/** Size in bytes of one Fq component in a pack. */
const PART_BYTES = 16 * LIMBS;

/** An element of Fq (one component) or Fq2 (two components). */
type Parts = readonly Element[];

/** Names of the address parameters: `t0` and `t1` for the two targets, `o0` and `o1` for the two operands. */
export const ADDRESSES = ['t0', 't1', 'o0', 'o1'] as const;

export interface PointKernelOptions {
  readonly modulus: bigint;
  readonly target: Target;
  readonly pool: ConstantPool;
  /** Prefix of the kernel names: g1 or g2. */
  readonly curve: string;
  readonly parts: 1 | 2;
}

/** Generates the two multiplications in Fq, z = x * y, that both groups use. */
export function pointProducts(modulus: bigint, target: Target, pool: ConstantPool): string[] {
  const product = (name: string, z: Size, x: Size, y: Size): string =>
    kernelFunction(name, ['z', 'x', 'y'], target, pool, (ir) => {
      const F = new FmaArithmetic(ir, modulus, 1);
      F.store('z', F.mul(F.load('x', x), F.load('y', y)), z);
    });
  return [product('point_mul', 'partial', 'prefix', 'prefix'), product('point_scale', 'prefix', 'partial', 'reduced')];
}

export function fusedPointKernels(options: PointKernelOptions): string[] {
  const { curve, parts, modulus, target, pool } = options;

  /** Loads `coordinate` of the points at addresses a and b into lanes 0 and 1. `signs` marks the lanes to negate. */
  const gather = (
    F: FmaArithmetic,
    ir: IrBuilder,
    [a, b]: readonly [string, string],
    coordinate: 'x' | 'y',
    signs?: ReturnType<IrBuilder['word']>,
  ): Parts =>
    Array.from({ length: parts }, (_, part) =>
      Array.from({ length: LIMBS }, (_, i) => {
        const offset = ((coordinate === 'x' ? 0 : parts) + part) * CELL_BYTES + 8 * i;
        const both = ir.word(
          `(v128.load64_lane offset=${offset} 1 ${get(b)} (v128.load64_zero offset=${offset} ${get(a)}))`,
        );
        const limb = signs ? ir.word('(v128.xor {0} {1})', both, signs) : both;
        return ir.limb(limb, F.limbMax(i, 'reduced'));
      }),
    );
  const load = (F: FmaArithmetic, pointer: string, size: Size): Parts =>
    Array.from({ length: parts }, (_, part) => F.load(pointer, size, part * PART_BYTES));
  const zip = (a: Parts, b: Parts, f: (x: Element, y: Element) => Element): Parts =>
    a.map((x, i) => f(x, b[i] as Element));
  const square = (F: FmaArithmetic, a: Parts): Parts => {
    const [a0, a1] = a as [Element, Element | undefined];
    if (a1 === undefined) return [F.square(a0)];
    return [F.mul(F.lazyAdd(a0, a1), F.carry(F.lazySub(a0, a1))), F.mul(F.lazyAdd(a0, a0), a1)];
  };
  const kernel = (
    suffix: string,
    parameters: readonly string[],
    body: (F: FmaArithmetic, ir: IrBuilder) => void,
    steps: MontgomerySteps = 1,
  ): string =>
    kernelFunction(`${curve}_${suffix}`, parameters, target, pool, (ir) => {
      body(new FmaArithmetic(ir, modulus, steps), ir);
    });
  const store = (F: FmaArithmetic, ir: IrBuilder, element: Element, size: Size, part = 0): void => {
    F.require(size === 'reduced' ? F.reduce(element) : element, size).forEach((limb, i) => {
      ir.store('z', 16 * i + part * PART_BYTES, limb);
    });
  };
  /** Generates a kernel that stores the result of `body` at the address in its first parameter, z. */
  const into = (
    suffix: string,
    parameters: readonly string[],
    size: Size,
    body: (F: FmaArithmetic, ir: IrBuilder) => Parts,
  ): string =>
    kernel(suffix, ['z', ...parameters], (F, ir) => {
      body(F, ir).forEach((element, part) => {
        store(F, ir, element, size, part);
      });
    });
  /**
   * Generates a kernel that squares the result of `root`, applies `finish` to the square, and stores the result at
   * address z. In Fq2, each component gets a separate function.
   */
  const squareOf = (
    suffix: string,
    parameters: readonly string[],
    root: (F: FmaArithmetic, ir: IrBuilder) => Parts,
    finish: (F: FmaArithmetic, ir: IrBuilder, square: Element, part: number) => Element,
    steps?: MontgomerySteps,
  ): string[] => {
    const all = ['z', ...parameters];
    const name = (part: number): string => (parts === 1 ? suffix : `${suffix}_${part}`);
    const functions = Array.from({ length: parts }, (_, part) =>
      kernel(
        name(part),
        all,
        (F, ir) => {
          store(F, ir, finish(F, ir, square(F, root(F, ir))[part] as Element, part), 'reduced', part);
        },
        steps,
      ),
    );
    if (parts === 1) return functions;
    const signature = all.map((parameter) => `(param $${parameter} i32)`).join(' ');
    const calls = [0, 1].map((part) => `(call $${curve}_${name(part)} ${all.map(get).join(' ')})`);
    return [...functions, `(func $${curve}_${suffix} ${signature} ${calls.join(' ')})`];
  };
  const targets = ['t0', 't1'] as const;
  const operands = ['o0', 'o1'] as const;
  const sub = (F: FmaArithmetic, a: Parts, b: Parts): Parts => zip(a, b, (x, y) => F.lazySub(x, y));

  const storePoint = (F: FmaArithmetic, ir: IrBuilder, x3: Parts, y3: Parts): void => {
    const reducedY = y3.map((y) => F.require(F.reduce(y), 'reduced'));
    [...x3, ...reducedY].forEach((element, cell) => {
      element.forEach((limb, i) => {
        for (const lane of [0, 1] as const) {
          ir.effect(`(v128.store64_lane offset=${cell * CELL_BYTES + 8 * i} ${lane} ${get(`t${lane}`)} {0})`, limb);
        }
      });
    });
  };
  /** Computes the operand's x minus the target's x. In G2, returns the conjugate of that difference. */
  const width = (F: FmaArithmetic, ir: IrBuilder): Parts => {
    const [x1, x2] = [gather(F, ir, targets, 'x'), gather(F, ir, operands, 'x')];
    return x2.map((x, part) => (part === 0 ? F.lazySub(x, x1[part] as Element) : F.lazySub(x1[part] as Element, x)));
  };
  const rise = (F: FmaArithmetic, ir: IrBuilder): Parts => {
    const references = `(i64x2.shr_u (v128.load32x2_u ${get('signs')}) (i32.const 31))`;
    const mask = ir.word(`(i64x2.shl ${references} (i32.const 63))`);
    return sub(F, gather(F, ir, operands, 'y', mask), gather(F, ir, targets, 'y'));
  };
  const twice = (F: FmaArithmetic, ir: IrBuilder): Parts => {
    return gather(F, ir, targets, 'y').map((y, part) => (part === 0 ? F.lazyAdd(y, y) : F.neg(F.lazyAdd(y, y))));
  };
  const run = (F: FmaArithmetic, ir: IrBuilder): Parts => sub(F, gather(F, ir, targets, 'x'), load(F, 'x3', 'reduced'));
  const x = (F: FmaArithmetic): Parts => load(F, 'x', parts === 1 ? 'partial' : 'reduced');
  /**
   * Returns the norm of the Fq2 `element`: the sum of the squares of its two components. Carries are propagated first,
   * because the limb products would otherwise be too large to compute exactly.
   */
  const norm = (F: FmaArithmetic, element: Parts): Parts => [F.sumOfSquares(element.map((part) => F.carry(part)))];

  const squares = [
    ...squareOf(
      'triple_square',
      ['t0', 't1'],
      (F, ir) => gather(F, ir, targets, 'x'),
      (F, _, squared) => F.lazyAdd(F.lazyAdd(squared, squared), squared),
      // After one step, the triple would be too large to reduce exactly.
      2,
    ),
    ...squareOf('abscissa', ['x', ...ADDRESSES], x, (F, ir, squared, part) => {
      const [x1, x2] = [targets, operands].map((points) => gather(F, ir, points, 'x')[part] as Element);
      return F.lazySub(F.lazySub(squared, x1 as Element), x2 as Element);
    }),
  ];
  if (parts === 1) {
    const times = (F: FmaArithmetic, a: Parts, b: Parts): Parts => zip(a, b, (left, right) => F.mul(left, right));
    return [
      ...squares,
      into('chain', ['x', ...ADDRESSES], 'prefix', (F, ir) => times(F, load(F, 'x', 'prefix'), width(F, ir))),
      into('chain_double', ['x', 't0', 't1'], 'prefix', (F, ir) => times(F, load(F, 'x', 'prefix'), twice(F, ir))),
      into('slope', ['x', ...ADDRESSES, 'signs'], 'partial', (F, ir) => times(F, x(F), rise(F, ir))),
      kernel('finish', ['slope', 'x3', 't0', 't1'], (F, ir) => {
        const slopeTimesRun = times(F, load(F, 'slope', 'partial'), run(F, ir));
        storePoint(F, ir, load(F, 'x3', 'reduced'), sub(F, slopeTimesRun, gather(F, ir, targets, 'y')));
      }),
    ];
  }
  const partProduct = (part: 0 | 1): string => {
    const [at, a, b] = ['scratch', 'x', 'y'].map((p) => `(i32.add ${get(p)} (i32.const ${part * PART_BYTES}))`);
    return `(call $point_scale ${at} ${b} ${a})`;
  };
  return [
    ...squares,
    into('norm', ADDRESSES, 'reduced', (F, ir) => norm(F, width(F, ir))),
    into('norm_twice', ['t0', 't1'], 'reduced', (F, ir) => norm(F, twice(F, ir))),
    into('width', ADDRESSES, 'reduced', width),
    into('rise', [...ADDRESSES, 'signs'], 'reduced', rise),
    into('twice', ['t0', 't1'], 'reduced', twice),
    into('run', ['x3', 't0', 't1'], 'reduced', run),
    into('cross', ['x', 'y', 'scratch'], 'reduced', (F) => {
      const [a0, a1] = x(F) as readonly [Element, Element];
      const [b0, b1] = load(F, 'y', 'prefix') as readonly [Element, Element];
      const [real, imaginary] = load(F, 'scratch', 'prefix') as readonly [Element, Element];
      // Propagate the carries of one sum, or the limb products would be too large to compute exactly.
      const sums = F.mul(F.carry(F.lazyAdd(a0, a1)), F.lazyAdd(b0, b1));
      return [F.lazySub(real, imaginary), F.lazySub(F.lazySub(sums, real), imaginary)];
    }),
    `(func $${curve}_product (param $z i32) (param $x i32) (param $y i32) (param $scratch i32)
  ${partProduct(0)} ${partProduct(1)} (call $${curve}_cross ${['z', 'x', 'y', 'scratch'].map(get).join(' ')}))`,
    kernel('finish', ['fallen', 'x3', 't0', 't1'], (F, ir) => {
      storePoint(F, ir, load(F, 'x3', 'reduced'), sub(F, load(F, 'fallen', 'reduced'), gather(F, ir, targets, 'y')));
    }),
  ];
}
