/**
 * Generates the bulk Poseidon kernel `poseidon2_words(target, source, n, parameters, work)`:
 * - `target`: address at which the kernel writes the 32-byte hashes.
 * - `source`: address of the consecutive 64-byte input pairs.
 * - `n`: number of input pairs divided by the number of SIMD lanes.
 * - `parameters`: address of the Poseidon constants, one pack each, in order of use.
 * - `work`: address of HASH_WORK_PACKS scratch packs.
 *
 * A pack holds one field element per SIMD lane. See src/prover/kernels/hash-parameters.ts for the constants and for
 * the recurrence that computes the partial rounds.
 *
 * Round constants are added after the matrix multiplication, so the state is always the input of the next S-boxes. The
 * first round skips the S-box of the capacity element, because that S-box has a constant output. The last round
 * computes only the state element that becomes the hash.
 */

import {
  POSEIDON_FULL_ROUNDS,
  POSEIDON_PARTIAL_ROUNDS,
  POSEIDON_WIDTH as WIDTH,
} from '../../src/prover/bn254/poseidon.ts';
import { elementAddress } from '../../src/prover/kernels/layout-constants.ts';
import { get, plus, type Sizes, step } from './control.ts';
import type { FieldOptions } from './field-kernels.ts';
import { kernelFunction } from './wat.ts';

export interface HashOptions<E> extends FieldOptions<E> {
  readonly sizes: Sizes;
}

const FIFTH = 'fr_hash_fifth';
const FIRST = 'fr_hash_first';
const ROW = 'fr_hash_row';
const PLAIN_ROW = 'fr_hash_plain_row';
const RECOVER_STATE = 'fr_hash_leave';
const PARTIAL_ROUND = 'fr_hash_link';

export function hashKernels<E>({ modulus, representation, target, pool, sizes }: HashOptions<E>): string[] {
  const { pairBytes } = representation;
  const kernel = (name: string, parameters: readonly string[], body: (F: ReturnType<typeof arithmetic>) => void) =>
    kernelFunction(name, parameters, target, pool, (ir) => body(representation.arithmetic(ir, modulus)));
  type Arithmetic = ReturnType<typeof arithmetic>;
  function arithmetic(ir: Parameters<typeof representation.arithmetic>[0]) {
    return representation.arithmetic(ir, modulus);
  }
  const fifth = (F: Arithmetic, x: E): E => F.mul(F.square(F.square(x)), x);

  return [
    kernel(FIFTH, ['z', 'x'], (F) => F.store('z', fifth(F, F.load('x', 'reduced')), 'stored')),
    // Computes z = (x + k)^5 for a hash input x and its round constant k. The carries of the sum are propagated first:
    // squaring doubles one factor, and the limb products would otherwise be too large to compute exactly.
    kernel(FIRST, ['z', 'x', 'k'], (F) =>
      F.store('z', fifth(F, F.carry(F.lazyAdd(F.load('x', 'reduced'), F.load('k', 'reduced')))), 'stored'),
    ),
    // Computes one element of the next state: z = x[0] + m[0] * x[1] + m[1] * x[2] + m[2]. The operands are addresses:
    // - x: the three S-box outputs.
    // - m: the last two entries of a matrix row that is scaled to start with 1, followed by the round constant.
    kernel(ROW, ['z', 'x', 'm'], (F) => {
      const sum = F.sumOfProducts(
        [0, 1].map((i) => [F.load('x', 'stored', (i + 1) * pairBytes), F.load('m', 'reduced', i * pairBytes)] as const),
      );
      const rest = F.lazyAdd(F.load('x', 'stored'), F.load('m', 'reduced', 2 * pairBytes));
      F.store('z', F.reduce(F.lazyAdd(sum, rest)), 'reduced');
    }),
    // Computes z as the dot product of the three S-box outputs at address x and the matrix row at address m.
    kernel(PLAIN_ROW, ['z', 'x', 'm'], (F) => {
      const products = Array.from(
        { length: WIDTH },
        (_, i) => [F.load('x', 'stored', i * pairBytes), F.load('m', 'reduced', i * pairBytes)] as const,
      );
      F.store('z', F.reduce(F.sumOfProducts(products)), 'reduced');
    }),
    // Recovers state element 1 or 2 after the last partial round: z = x + m[0] * y + m[1] * y1 + m[2] * x1 + m[3]. The
    // operands are addresses:
    // - y, y1: the two latest S-box inputs.
    // - x, x1: the two latest S-box outputs.
    // - m: four constants.
    kernel(RECOVER_STATE, ['z', 'y', 'y1', 'x', 'x1', 'm'], (F) => {
      const m = (i: number): E => F.load('m', 'reduced', i * pairBytes);
      const sum = F.sumOfProducts([
        [F.load('y', 'reduced'), m(0)],
        [F.load('y1', 'reduced'), m(1)],
        [F.load('x1', 'stored'), m(2)],
      ]);
      F.store('z', F.reduce(F.lazyAdd(F.lazyAdd(F.load('x', 'stored'), sum), m(3))), 'reduced');
    }),
    // Completes a partial round by overwriting y1 with the next S-box input:
    // x + m[0] * y + m[1] * y1 + m[2] * x1 + m[3] * x2 + m[4]. The operands are addresses:
    // - y, y1: the current and previous S-box inputs.
    // - x, x1, x2: the current and two previous S-box outputs.
    // - m: five constants.
    kernel(PARTIAL_ROUND, ['y', 'y1', 'x', 'x1', 'x2', 'm'], (F) => {
      const m = (i: number): E => F.load('m', 'reduced', i * pairBytes);
      const sum = F.sumOfProducts([
        [F.load('y', 'reduced'), m(0)],
        [F.load('y1', 'reduced'), m(1)],
        [F.load('x1', 'stored'), m(2)],
        [F.load('x2', 'stored'), m(3)],
      ]);
      F.store('y1', F.reduce(F.lazyAdd(F.lazyAdd(F.load('x', 'stored'), sum), m(4))), 'reduced');
    }),
    hashes(sizes),
  ];
}

const set = (name: string, value: string): string => `(local.set $${name} ${value})`;
const call = (name: string, ...args: readonly string[]): string => `(call $${name} ${args.join(' ')})`;

function hashes({ packBytes, lanes }: Sizes): string {
  const scratch = (i: number): string => plus(get('work'), i * packBytes);
  const state = (i: number): string => scratch(i);
  const sboxOutput = (i: number): string => scratch(WIDTH + i);
  /** Returns the address of first-round S-box output i. Output 0 is constant and is reused for every hash. */
  const first = (i: number): string => scratch(2 * WIDTH + i);
  const other = scratch(3 * WIDTH);
  const parameter = (i: number): string => plus(get('at'), i * packBytes);
  const plain = `(i32.const ${elementAddress('fr_plain', packBytes)})`;
  const elements = [0, 1, 2];

  /**
   * Generates code that computes the next state from the three S-box outputs at address `from`. Each matrix row
   * consumes three parameters: two factors and a round constant.
   */
  const mix = (from: string): string[] => [
    ...elements.map((i) => call(ROW, state(i), from, parameter(3 * i))),
    step('at', 3 * WIDTH * packBytes),
  ];
  const sboxes = elements.map((i) => call(FIFTH, sboxOutput(i), state(i)));
  const repeated = (label: string, times: number, body: readonly string[]): string =>
    `(local.set $rounds (i32.const ${times}))
    (loop $${label}
      ${[...body, step('rounds', -1)].join('\n      ')}
      (br_if $${label} ${get('rounds')}))`;
  /**
   * The body of a partial round. The locals x, x1 and x2 point to the three latest S-box outputs. The round rotates
   * these pointers, so that the next output overwrites the oldest one.
   */
  const partialRound = [
    call(FIFTH, get('x'), get('y')),
    call(PARTIAL_ROUND, ...['y', 'y1', 'x', 'x1', 'x2', 'at'].map(get)),
    `(local.set $swap ${get('y')}) (local.set $y ${get('y1')}) (local.set $y1 ${get('swap')})`,
    `(local.set $swap ${get('x2')}) (local.set $x2 ${get('x1')}) (local.set $x1 ${get('x')}) (local.set $x ${get('swap')})`,
    step('at', 5 * packBytes),
  ];
  const half = POSEIDON_FULL_ROUNDS / 2;

  return `(func $poseidon2_words (export "poseidon2_words")
  (param $target i32) (param $source i32) (param $n i32) (param $parameters i32) (param $work i32)
  ${['at', 'rounds', 'y', 'y1', 'x', 'x1', 'x2', 'swap'].map((name) => `(local $${name} i32)`).join(' ')}
  ${call('fr_copy', first(0), get('parameters'))}
  (block $done (loop $hash
    (br_if $done (i32.eqz ${get('n')}))
    (local.set $at ${plus(get('parameters'), packBytes)})
    ${[0, 1]
      .flatMap((side) => [
        call('fr_read', state(1), plus(get('source'), 32 * side), '(i32.const 64)', plain),
        call(FIRST, first(1 + side), state(1), parameter(side)),
      ])
      .join('\n    ')}
    ${step('at', 2 * packBytes)}
    ${mix(first(0)).join('\n    ')}
    ${repeated('opening', half - 2, [...sboxes, ...mix(sboxOutput(0))])}
    ${sboxes.join('\n    ')}
    ;; Initialize the partial-round recurrence: compute y, x1 and x2, and set y1 to zero.
    ${[ROW, ROW, PLAIN_ROW].map((row, i) => call(row, state(i), sboxOutput(0), parameter(3 * i))).join('\n    ')}
    ${step('at', 3 * WIDTH * packBytes)}
    (memory.fill ${other} (i32.const 0) (i32.const ${packBytes}))
    ${set('y', state(0))} ${set('y1', other)} ${set('x1', state(1))} ${set('x2', state(2))} ${set('x', sboxOutput(0))}
    ${repeated('chain', POSEIDON_PARTIAL_ROUNDS, partialRound)}
    ${[1, 2].map((i) => call(RECOVER_STATE, sboxOutput(i), ...['y', 'y1', 'x1', 'x2'].map(get), parameter(4 * (i - 1)))).join('\n    ')}
    ${step('at', 8 * packBytes)}
    ${elements.map((i) => call(FIFTH, sboxOutput(i), i === 0 ? get('y') : sboxOutput(i))).join('\n    ')}
    ${mix(sboxOutput(0)).join('\n    ')}
    ${repeated('closing', half - 2, [...sboxes, ...mix(sboxOutput(0))])}
    ${sboxes.join('\n    ')}
    ${call(PLAIN_ROW, state(0), sboxOutput(0), parameter(0))}
    ${call('fr_write', get('target'), '(i32.const 32)', state(0))}
    ${step('source', 64 * lanes)} ${step('target', 32 * lanes)} ${step('n', -1)}
    (br $hash))))`;
}
