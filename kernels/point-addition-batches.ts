/**
 * Generates batched affine point addition. With Montgomery's shared inversion, an addition costs five multiplications
 * and one squaring.
 *
 *   NAME_accumulate(targets, operands, n, work)   adds each operand point to its target point
 *   NAME_double(targets, n, work)                 doubles each target point
 *   NAME_copy(targets, operands, n, work)         copies each operand point to its target point
 *
 * The parameters are:
 * - `targets`: address of a list of n references to distinct points. A reference is a point's address / 16, in 32 bits.
 * - `operands`: address of a list of n references. If bit 31 of a reference is set, the negated point is used.
 * - `n`: number of points, a multiple of the lane count.
 * - `work`: address of POINT_SCRATCH_PACKS scratch packs, followed by n / lanes + 1 more packs in G1 or
 *   2 * (n / lanes + 1) in G2. A pack holds one field element per SIMD lane.
 *
 * The `accumulate` and `double` kernels return 0 on success. If the denominator of a slope is zero (equal x
 * coordinates, or y = 0), the kernels return 1 and change no point; the caller must handle such points separately.
 *
 * The forward pass stores prefix products of the denominators, and the backward pass derives each inverse from the
 * inverse of the total. The backward pass recomputes the denominators, because storing them is no faster. In G2, the
 * kernels store and invert the Fq norm of each denominator d, and then use 1 / d = conjugate(d) / norm(d). That takes
 * seven Fq products instead of nine (490 ns instead of 582 ns per addition on Node 20).
 */

import { POINT_SCRATCH_PACKS } from '../src/prover/kernels/layout-constants.ts';
import type { Sizes } from './control.ts';
import { get, i32, plus, set, step } from './control.ts';
import { ADDRESSES } from './point-addition.ts';

const CACHE_LINE_BYTES = 64;

export interface CurveOptions {
  /** Prefix of the curve kernels: g1 or g2. */
  readonly name: string;
  /** Prefix of the coordinate field's kernels: fq or fq2. */
  readonly field: string;
  /** Number of packs per coordinate. */
  readonly parts: 1 | 2;
  /** Address of a pack with 1 in every lane. */
  readonly one: number;
  /** Whether the module has the fused kernels of point-addition.ts, which load points and compute in one function. */
  readonly fused: boolean;
  readonly sizes: Sizes;
}

/**
 * Code generators for the steps of a batch. All arguments are pack addresses. For each pack of points, the batch stores
 * the product of the slope denominators so far (the prefix product). In G2, the batch multiplies the denominators'
 * norms instead, and stores the current norm after the product.
 */
interface Steps {
  /** Code that runs at the start of each loop iteration, in both the forward and the backward pass. */
  readonly begin: string;
  /**
   * Generates the forward step, which multiplies the prefix product at address `before` by the slope's denominator (in
   * G2, by the denominator's norm) and writes the result to address `after`.
   */
  multiply(after: string, before: string): string;
  /** Generates the reverse step, which turns the inverse of the product at `after` into that of the product at `before`. */
  divide(before: string, after: string): string;
  /** `inverse` holds the inverse of the denominator (in G2, of its norm), and may be overwritten. */
  slope(into: string, inverse: string): string;
  abscissa(into: string, slope: string): string;
  finish(slope: string, x3: string): string;
}

export function pointFunctions(options: CurveOptions): string {
  const { name, field, parts, one, sizes } = options;
  const { packBytes, cellBytes, lanes } = sizes;
  const bytes = parts * packBytes;
  const y = parts * cellBytes;
  const slot = (i: number): string => plus(get('work'), 20 * packBytes + i * bytes);
  const call = (suffix: string, ...args: readonly string[]): string => `(call $${field}_${suffix} ${args.join(' ')})`;
  const [t, slope, x3] = [slot(0), slot(1), slot(2)];
  const [x1, y1] = [slot(4), slot(5)];

  /**
   * Generates a loop that loads the listed points into the cache. WebAssembly has no prefetch instruction, but the CPU
   * overlaps the cache misses of this short loop, which it cannot do across the long steps of the forward pass. The
   * result is stored only so that the compiler keeps the loads.
   */
  const touch = (lists: readonly string[]): string => {
    const offsets = Array.from({ length: Math.ceil((2 * y) / CACHE_LINE_BYTES) }, (_, i) => i * CACHE_LINE_BYTES);
    const loads = lists.flatMap((list) => {
      const address = `(i32.shl (i32.load (i32.add ${get(list)} ${get('left')})) (i32.const 4))`;
      return offsets.map((offset) => `(i32.load offset=${offset} ${address})`);
    });
    return `(local.set $left (i32.mul ${get('n')} (i32.const ${4 * lanes})))
  (loop $touch
    ${step('left', -4)}
    (i32.store ${get('work')} ${loads.reduce((all, load) => `(i32.xor ${all} ${load})`)})
    (br_if $touch ${get('left')}))`;
  };

  /** Sets `t` to the inverse of the next denominator: the inverted product at `before` times the product that precedes it. */
  const invertNext = `(call $${options.fused ? 'point' : 'fq'}_mul ${t} ${get('before')} ${plus(get('before'), -bytes)})`;

  /**
   * Generates the forward pass, the shared inversion and the backward pass. In the backward pass, no step needs the result
   * of the step just before it, so the CPU can overlap them. The last iteration computes `t` from scratch space, and
   * does not use it.
   */
  const batch = (lists: readonly string[], steps: Steps): string => `
  (local $before i32) (local $left i32) ${ADDRESSES.map((a) => `(local $${a} i32)`).join(' ')}
  (local.set $before ${plus(get('work'), POINT_SCRATCH_PACKS * packBytes)})
  (local.set $n (i32.div_u ${get('n')} (i32.const ${lanes})))
  (if (i32.eqz ${get('n')}) (then (return (i32.const 0))))
  ${touch(lists)}
  (call $fq_copy ${get('before')} (i32.const ${one}))
  (local.set $left ${get('n')})
  (loop $forward
    ${steps.begin}
    ${steps.multiply(plus(get('before'), bytes), get('before'))}
    ${[...lists.map((list) => step(list, 4 * lanes)), step('before', bytes), step('left', -1)].join(' ')}
    (br_if $forward ${get('left')}))
  (if (call $fq_inverse_all ${get('before')} ${get('before')} ${get('work')}) (then (return (i32.const 1))))
  ${invertNext}
  (loop $backward
    ${[...lists.map((list) => step(list, -4 * lanes)), step('before', -bytes), step('n', -1)].join(' ')}
    ${steps.begin}
    ${steps.slope(slope, t)}
    ${steps.divide(get('before'), plus(get('before'), bytes))}
    ${steps.abscissa(x3, slope)}
    ${invertNext}
    ${steps.finish(slope, x3)}
    (br_if $backward ${get('n')}))
  (i32.const 0)`;

  const copyPacks = `(local.set $n (i32.div_u ${get('n')} (i32.const ${lanes})))
  (block $done (loop $next
    (br_if $done (i32.eqz ${get('n')}))
    ${call('gather', x1, get('operands'), '(i32.const 0)')}
    ${call('gather_signed', y1, get('operands'), `(i32.const ${y})`)}
    ${call('scatter', get('targets'), '(i32.const 0)', x1)}
    ${call('scatter', get('targets'), `(i32.const ${y})`, y1)}
    ${[step('targets', 4 * lanes), step('operands', 4 * lanes), step('n', -1)].join(' ')}
    (br $next)))`;

  const { adding, doubling } = options.fused ? fusedSteps(options) : composedSteps(options);
  return `(func $${name}_accumulate (export "${name}_accumulate")
  (param $targets i32) (param $operands i32) (param $n i32) (param $work i32) (result i32)
  ${batch(['targets', 'operands'], adding)})
(func $${name}_double (export "${name}_double") (param $targets i32) (param $n i32) (param $work i32) (result i32)
  ${batch(['targets'], doubling)})
(func $${name}_copy (export "${name}_copy") (param $targets i32) (param $operands i32) (param $n i32) (param $work i32)
  ${options.fused ? copyLimbs(options) : copyPacks})`;
}

/** Copies points of floating-point limbs one at a time. Negating such a point only flips the sign bits of y. */
function copyLimbs({ parts, sizes: { cellBytes } }: CurveOptions): string {
  const y = parts * cellBytes;
  const moves = Array.from({ length: (2 * y) / 8 }, (_, limb) => {
    const value = `(i64.load offset=${8 * limb} ${get('from')})`;
    return `(i64.store offset=${8 * limb} ${get('to')} ${8 * limb < y ? value : `(i64.xor ${value} ${get('sign')})`})`;
  });
  return `(local $from i32) (local $to i32) (local $sign i64)
  (block $done (loop $next
    (br_if $done (i32.eqz ${get('n')}))
    ${set('to', i32('shl', i32('load', 'targets'), 4))}
    ${set('from', i32('shl', i32('load', 'operands'), 4))}
    ${set('sign', `(i64.shl (i64.extend_i32_u ${i32('shr_u', i32('load', 'operands'), 31)}) (i64.const 63))`)}
    ${moves.join('\n    ')}
    ${[step('targets', 4), step('operands', 4), step('n', -1)].join(' ')}
    (br $next)))`;
}

type Division = Pick<Steps, 'multiply' | 'divide' | 'slope'>;

interface BatchSteps {
  readonly adding: Steps;
  readonly doubling: Steps;
}

/** Builds the batch steps from the fused kernels of point-addition.ts, which need no separate gather step. */
function fusedSteps({ name, parts, sizes: { packBytes } }: CurveOptions): BatchSteps {
  const address = (list: string, lane: number): string =>
    `(i32.shl (i32.load offset=${4 * lane} ${get(list)}) (i32.const 4))`;
  const take = (side: string, list: string): string =>
    [0, 1].map((lane) => `(local.set $${side}${lane} ${address(list, lane)})`).join(' ');
  const [t, o] = ['(local.get $t0) (local.get $t1)', '(local.get $o0) (local.get $o1)'];
  const slot = (i: number): string => plus(get('work'), (20 + i * parts) * packBytes);
  const [factor, scratch, slopeTimesRun] = [slot(3), slot(4), slot(5)];
  const call = (suffix: string, ...args: readonly string[]): string => `(call $${name}_${suffix} ${args.join(' ')})`;
  const scale = (into: string, a: string, reduced: string): string => `(call $point_scale ${into} ${a} ${reduced})`;
  const begin = { adding: `${take('t', 'targets')} ${take('o', 'operands')}`, doubling: take('t', 'targets') };

  if (parts === 1) {
    const chained = (chain: string, points: readonly string[]): Pick<Steps, 'multiply' | 'divide'> => ({
      multiply: (after, before) => call(chain, after, before, ...points),
      divide: (before, after) => call(chain, before, after, ...points),
    });
    const finish = (slope: string, x3: string): string => call('finish', slope, x3, t);
    return {
      adding: {
        begin: begin.adding,
        ...chained('chain', [t, o]),
        slope: (into, inverse) => call('slope', into, inverse, t, o, get('operands')),
        abscissa: (into, slope) => call('abscissa', into, slope, t, o),
        finish,
      },
      doubling: {
        begin: begin.doubling,
        ...chained('chain_double', [t]),
        slope: (into, inverse) => `${call('triple_square', factor, t)} ${scale(into, inverse, factor)}`,
        abscissa: (into, slope) => call('abscissa', into, slope, t, t),
        finish,
      },
    };
  }
  const product = (into: string, a: string, b: string): string => call('product', into, a, b, scratch);
  /** `numerator` is code that writes the slope's numerator to `factor`. */
  const normed = (norm: string, conjugate: string, points: readonly string[], numerator: string): Division => ({
    multiply: (after, before) => {
      const normAt = plus(after, packBytes);
      return `${call(norm, normAt, ...points)} ${scale(after, before, normAt)}`;
    },
    divide: (before, after) => scale(before, after, plus(after, packBytes)),
    slope: (into, inverse) =>
      [
        call(conjugate, factor, ...points),
        scale(plus(inverse, packBytes), inverse, plus(factor, packBytes)),
        scale(inverse, inverse, factor),
        numerator,
        product(into, factor, inverse),
      ].join(' '),
  });
  const finish = (slope: string, x3: string): string =>
    `${call('run', factor, x3, t)} ${product(slopeTimesRun, factor, slope)} ${call('finish', slopeTimesRun, x3, t)}`;
  return {
    adding: {
      begin: begin.adding,
      ...normed('norm', 'width', [t, o], call('rise', factor, t, o, get('operands'))),
      abscissa: (into, slope) => call('abscissa', into, slope, t, o),
      finish,
    },
    doubling: {
      begin: begin.doubling,
      ...normed('norm_twice', 'twice', [t], call('triple_square', factor, t)),
      abscissa: (into, slope) => call('abscissa', into, slope, t, t),
      finish,
    },
  };
}

/** Builds the batch steps from separate gather kernels and generic field kernels. */
function composedSteps({ field, parts, sizes }: CurveOptions): BatchSteps {
  const { packBytes, cellBytes } = sizes;
  const bytes = parts * packBytes;
  const y = `(i32.const ${parts * cellBytes})`;
  const x = '(i32.const 0)';
  const slot = (i: number): string => plus(get('work'), 20 * packBytes + i * bytes);
  const [scratch, x1, y1, x2, y2] = [slot(3), slot(4), slot(5), slot(6), slot(7)];
  const [y3, divisor] = [slot(8), slot(9)];
  const call = (suffix: string, ...args: readonly string[]): string => `(call $${field}_${suffix} ${args.join(' ')})`;
  const fq = (suffix: string, ...args: readonly string[]): string => `(call $fq_${suffix} ${args.join(' ')})`;
  const [targets, operands] = [get('targets'), get('operands')];

  /**
   * `computeDivisor` is code that writes the slope's denominator to `divisor`, and `slope` multiplies the numerator by the
   * denominator's inverse.
   */
  const divided = (computeDivisor: string, slope: Steps['slope']): Division => {
    if (parts === 1) {
      return {
        multiply: (after, before) => `${computeDivisor} ${fq('mul', after, before, divisor)}`,
        divide: (before, after) => `${computeDivisor} ${fq('mul', before, after, divisor)}`,
        slope,
      };
    }
    const [real, imaginary] = [divisor, plus(divisor, packBytes)];
    return {
      multiply: (after, before) => {
        const norm = plus(after, packBytes);
        return [
          computeDivisor,
          fq('sqr', norm, real),
          fq('sqr', scratch, imaginary),
          fq('add', norm, norm, scratch),
          fq('mul', after, before, norm),
        ].join(' ');
      },
      divide: (before, after) => fq('mul', before, after, plus(after, packBytes)),
      slope: (into, inverse) =>
        [
          computeDivisor,
          fq('neg', scratch, inverse),
          fq('mul', plus(inverse, packBytes), imaginary, scratch),
          fq('mul', inverse, real, inverse),
          // Reduce both components of the inverse, because the Fq2 kernels require reduced operands.
          fq('reduce', inverse, inverse),
          fq('reduce', plus(inverse, packBytes), plus(inverse, packBytes)),
          slope(into, inverse),
        ].join(' '),
    };
  };
  const finish = (slope: string, x3: string): string =>
    [call('mulsubsub', y3, slope, x1, x3, y1), call('scatter', targets, x, x3), call('scatter', targets, y, y3)].join(
      '\n    ',
    );
  return {
    adding: {
      begin: `${call('gather', x1, targets, x)} ${call('gather', x2, operands, x)}`,
      ...divided(call('sub', divisor, x2, x1), (into, inverse) =>
        [
          call('gather', y1, targets, y),
          call('gather_signed', y2, operands, y),
          call('mulsub', into, inverse, y2, y1),
        ].join('\n    '),
      ),
      abscissa: (into, slope) => call('sqrsub2', into, slope, x1, x2),
      finish,
    },
    doubling: {
      begin: call('gather', y1, targets, y),
      ...divided(call('add', divisor, y1, y1), (into, inverse) =>
        [
          call('gather', x1, targets, x),
          call('sqr', scratch, x1),
          call('triple', scratch, scratch),
          call('mul', into, scratch, inverse),
        ].join('\n    '),
      ),
      abscissa: (into, slope) => call('sqrsub2', into, slope, x1, x1),
      finish,
    },
  };
}
