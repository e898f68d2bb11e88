/**
 * Generates NTT butterflies over Fr, and loops that run a complete stage in one call. The kernels operate on
 * packs, which hold one field element per SIMD lane.
 *
 * Each precomputed twiddle factor occupies TWIDDLE_BYTES bytes. To speed up multiplication, the floating-point modules
 * store five copies of the factor, each scaled by a different power of two. The integer module stores only the factor.
 *
 * A butterfly updates two elements x and y in place, using a twiddle factor W:
 *   decimation in frequency (DIF, Gentleman-Sande)   (x, y) -> (x + y, (x - y) * W)
 *   decimation in time      (DIT, Cooley-Tukey)      (x, y) -> (x + y * W, x - y * W)
 * Sums only need reducing at every other stage, so each butterfly has two forms: `loose` maps reduced elements to wide
 * ones, and `tight` maps wide elements to reduced ones. A wide element is an unreduced sum or difference.
 *
 * The data is split into rows of M elements, and the two lanes of a pack hold elements whose indices differ by M / 2.
 * In one stage, x and y are therefore lanes of the same pack; that stage transposes tiles of two packs and uses one
 * twiddle factor per lane. All other stages use one twiddle factor for both lanes.
 */

import { TWIDDLE_BYTES, TWIDDLE_ROWS } from '../src/prover/kernels/layout-constants.ts';
import type { Arithmetic, Size } from './arithmetic.ts';
import { get, plus, type Sizes, step } from './control.ts';
import type { FieldOptions } from './field-kernels.ts';
import { stridedAddress } from './field-kernels.ts';
import type { IrBuilder } from './ir.ts';
import { kernelFunction } from './wat.ts';

export interface NttOptions<E> extends FieldOptions<E> {
  readonly sizes: Sizes;
}

export function nttKernels<E>(options: NttOptions<E>): string[] {
  return [...butterflies(options), ...tables(options), ...loops(options.sizes)];
}

/**
 * The variant of a butterfly. `tight` always reduces its outputs. `loose` requires reduced inputs, and in the
 * floating-point modules it leaves its outputs unreduced.
 */
type Form = 'loose' | 'tight';
const INPUT_SIZE: Readonly<Record<Form, Size>> = { loose: 'reduced', tight: 'wide' };
export const FORMS = ['loose', 'tight'] as const;

function store<E>(F: Arithmetic<E>, form: Form, pointer: string, value: E): void {
  if (form === 'loose') F.store(pointer, F.loosen(value), 'wide');
  else F.store(pointer, F.reduce(value), 'reduced');
}

/** Emits a DIF butterfly on the packs at the addresses `x` and `y`, with the twiddle factor at address `w`. */
export function difButterfly<E>(F: Arithmetic<E>, form: Form, twiddle: 'shared' | 'perLane'): void {
  const [x, y] = [F.load('x', INPUT_SIZE[form]), F.load('y', INPUT_SIZE[form])];
  const difference = F.carry(F.lazySub(x, y));
  store(F, form, 'x', F.lazyAdd(x, y));
  store(F, form, 'y', F.mulByTwiddle(difference, 'w', twiddle));
}

/** Like `difButterfly`, for a DIT butterfly. */
export function ditButterfly<E>(F: Arithmetic<E>, form: Form, twiddle: 'shared' | 'perLane'): void {
  const y = F.load('y', INPUT_SIZE[form]);
  const product = F.mulByTwiddle(form === 'loose' ? y : F.carry(y), 'w', twiddle);
  const x = F.load('x', INPUT_SIZE[form]);
  store(F, form, 'x', F.lazyAdd(x, product));
  store(F, form, 'y', F.lazySub(x, product));
}

/** Emits the butterfly for a twiddle factor of 1, with which DIF and DIT are identical. */
export function sumButterfly<E>(F: Arithmetic<E>, form: Form): void {
  const [x, y] = [F.load('x', INPUT_SIZE[form]), F.load('y', INPUT_SIZE[form])];
  store(F, form, 'x', F.lazyAdd(x, y));
  store(F, form, 'y', F.lazySub(x, y));
}

function butterflies<E>({ modulus, representation, target, pool }: NttOptions<E>): string[] {
  const kernel = (name: string, parameters: readonly string[], body: (F: Arithmetic<E>) => void): string =>
    kernelFunction(`fr_ntt_${name}`, parameters, target, pool, (ir) => body(representation.arithmetic(ir, modulus)));
  return FORMS.flatMap((form) => [
    kernel(`dif_${form}`, ['x', 'y', 'w'], (F) => difButterfly(F, form, 'shared')),
    kernel(`dit_${form}`, ['x', 'y', 'w'], (F) => ditButterfly(F, form, 'shared')),
    kernel(`sum_${form}`, ['x', 'y'], (F) => sumButterfly(F, form)),
  ]).concat([
    kernel('dif_per_lane', ['x', 'y', 'w'], (F) => difButterfly(F, 'tight', 'perLane')),
    kernel('dit_per_lane', ['x', 'y', 'w'], (F) => ditButterfly(F, 'tight', 'perLane')),
    // Sets x = x * t, then t = t * r, so t steps through a geometric progression. Each parameter is a pack address.
    kernel('scale', ['x', 't', 'r'], (F) => {
      const t = F.load('t', 'stored');
      F.store('x', F.mul(F.load('x', 'wide'), t), 'wide');
      F.store('t', F.mul(t, F.load('r', 'reduced')), 'stored');
    }),
  ]);
}

function tables<E>({ modulus, representation, target, pool }: NttOptions<E>): string[] {
  const arithmetic = (ir: IrBuilder): Arithmetic<E> => representation.arithmetic(ir, modulus);
  return [
    // Writes one row of a precomputed twiddle factor for each lane i of the pack x, to address `at + i * stride`. The
    // row is x * k, where the pack k holds the row's power of two. The integer representation ignores k and writes x.
    kernelFunction('fr_ntt_row', ['at', 'stride', 'x', 'k'], target, pool, (ir) => {
      const F = arithmetic(ir);
      const x = F.load('x', 'stored');
      const row = representation.twiddleRows === 'powers' ? F.mul(x, F.load('k', 'reduced')) : x;
      F.storeTwiddleRow(F.reduce(row), (side) => stridedAddress('at', side));
    }),
    // Computes (ab - c * scale) * k, the scalars that multiply the proving key's H points. The parameters are:
    // - at, stride: lane i of the result is written as a 32-byte integer to address `at + i * stride`.
    // - ab, c: addresses of packs of evaluations of the polynomials A * B and C.
    // - scale, k: addresses of constant factors.
    kernelFunction('fr_ntt_join', ['at', 'stride', 'ab', 'c', 'scale', 'k'], target, pool, (ir) => {
      const F = arithmetic(ir);
      const load = (pointer: string): E => F.load(pointer, 'reduced');
      const difference = F.carry(F.lazySub(F.load('ab', 'stored'), F.mul(load('c'), load('scale'))));
      F.productToWords(F.mul(difference, load('k'))).forEach((bits, word) => {
        for (const side of [0, 1] as const) {
          ir.effect(`(v128.store64_lane offset=${8 * word} ${side} ${stridedAddress('at', side)} {0})`, bits);
        }
      });
    }),
  ];
}

const call = (name: string, ...args: readonly string[]): string => `(call $fr_ntt_${name} ${args.join(' ')})`;

function exported(name: string, parameters: readonly string[], locals: readonly string[], body: string): string {
  const list = (kind: string, names: readonly string[]): string => names.map((n) => `(${kind} $${n} i32)`).join(' ');
  return `(func $fr_ntt_${name} (export "fr_ntt_${name}") ${list('param', parameters)} ${list('local', locals)}
  ${body})`;
}

/** Generates a loop that runs `body` and decrements `counter` until the counter is zero. */
const repeat = (
  label: string,
  counter: string,
  body: readonly string[],
): string => `(block $${label}_done (loop $${label}
    (br_if $${label}_done (i32.eqz ${get(counter)}))
    ${body.join('\n    ')}
    ${step(counter, -1)}
    (br $${label})))`;

function loops({ packBytes, cellBytes, lanes }: Sizes): string[] {
  const both = [step('x', packBytes), step('y', packBytes)];
  const run = (kernel: string, twiddle: boolean): string =>
    repeat('next', 'n', [call(kernel, get('x'), get('y'), ...(twiddle ? [get('w')] : [])), ...both]);
  const other = `(local.set $y (i32.add ${get('x')} (i32.mul ${get('half')} (i32.const ${packBytes}))))`;

  const transpose = (z: string, x: string): string => {
    const offsetOf = (pack: number, limb: number, lane: number): number => pack * packBytes + 8 * (limb * lanes + lane);
    const moves: string[] = [];
    for (let i = 0; i < packBytes / (8 * lanes); i++) {
      for (let a = 0; a < lanes; a++) {
        for (let b = 0; b < lanes; b++) {
          const loaded = `(i64.load offset=${offsetOf(b, i, a)} ${get(x)})`;
          moves.push(`(i64.store offset=${offsetOf(a, i, b)} ${get(z)} ${loaded})`);
        }
      }
    }
    return moves.join('\n    ');
  };
  /**
   * Generates a loop that applies the butterfly `kernel` across lanes. The loop processes n tiles at address x, where a
   * tile is two consecutive packs.
   */
  const acrossLanes = (kernel: string): string =>
    repeat('next', 'n', [
      transpose('work', 'x'),
      call(kernel, get('work'), plus(get('work'), packBytes), get('w')),
      transpose('x', 'work'),
      step('x', lanes * packBytes),
      step('w', lanes * TWIDDLE_BYTES),
    ]);

  const perForm = FORMS.flatMap((form) => [
    exported(`dif_row_${form}`, ['x', 'y', 'w', 'n'], [], run(`dif_${form}`, true)),
    exported(`dit_row_${form}`, ['x', 'y', 'w', 'n'], [], run(`dit_${form}`, true)),
    exported(`sum_row_${form}`, ['x', 'y', 'n'], [], run(`sum_${form}`, false)),
    exported(
      `dif_stage_${form}`,
      ['x', 'w', 'half', 'blocks'],
      ['y', 'at', 'n'],
      repeat('block', 'blocks', [
        other,
        call(`sum_${form}`, get('x'), get('y')),
        ...both,
        `(local.set $at ${plus(get('w'), TWIDDLE_BYTES)})`,
        `(local.set $n ${plus(get('half'), -1)})`,
        repeat('next', 'n', [call(`dif_${form}`, get('x'), get('y'), get('at')), ...both, step('at', TWIDDLE_BYTES)]),
        `(local.set $x ${get('y')})`,
      ]),
    ),
    exported(
      `dit_stage_${form}`,
      ['x', 'w', 'half', 'blocks'],
      ['y', 'at', 'n'],
      repeat('block', 'blocks', [
        other,
        `(local.set $at ${get('w')})`,
        `(local.set $n ${get('half')})`,
        repeat('next', 'n', [call(`dit_${form}`, get('x'), get('y'), get('at')), ...both, step('at', TWIDDLE_BYTES)]),
        `(local.set $x ${get('y')})`,
      ]),
    ),
  ]);
  const crossing = ['x', 'w', 'n', 'work'];
  return [
    ...perForm,
    // The stage whose butterflies combine the two lanes has only the `tight` form, which reduces its outputs.
    exported('dif_cross', crossing, [], acrossLanes('dif_per_lane')),
    exported('dit_cross', crossing, [], acrossLanes('dit_per_lane')),
    exported(
      'scale_row',
      ['x', 't', 'r', 'n'],
      [],
      repeat('next', 'n', [call('scale', get('x'), get('t'), get('r')), step('x', packBytes)]),
    ),
    exported(
      'twiddles',
      ['at', 'stride', 't', 'r', 'powers', 'n'],
      [],
      repeat('next', 'n', [
        ...Array.from({ length: TWIDDLE_ROWS }, (_, i) =>
          call('row', plus(get('at'), i * cellBytes), get('stride'), get('t'), plus(get('powers'), i * packBytes)),
        ),
        `(call $fr_mul ${get('t')} ${get('t')} ${get('r')})`,
        step('at', TWIDDLE_BYTES),
      ]),
    ),
    exported(
      'join_row',
      ['at', 'stride', 'ab', 'c', 'scale', 'k', 'n'],
      [],
      repeat('next', 'n', [
        call('join', ...['at', 'stride', 'ab', 'c', 'scale', 'k'].map(get)),
        step('at', 32),
        ...['ab', 'c'].map((x) => step(x, packBytes)),
      ]),
    ),
  ];
}
