/**
 * Generates the bulk Poseidon kernel `poseidon_words`, whose number of inputs is an argument. See `KernelExports` for
 * its parameters, and src/prover/kernels/hash-parameters.ts for the constants and for the recurrence that computes the
 * partial rounds. A pack holds one field element per SIMD lane.
 *
 * Round constants are added after the matrix multiplication, so the state is always the input of the next S-boxes. The
 * first round skips the S-box of the capacity element, because that S-box has a constant output. The last round
 * computes only the state element that becomes the hash.
 *
 * No bound depends on the number of inputs. All arithmetic is in straight-line functions, whose bounds the generator
 * checks for any `stored` operands and `reduced` constants. A row with more than PRODUCTS_MAX products calls several of
 * these functions, and each reduces its result before the next one adds to it.
 */

import { POSEIDON_FULL_ROUNDS } from '../src/prover/bn254/poseidon.ts';
import { HASH_WORK_PACKS } from '../src/prover/kernels/hash-parameters.ts';
import { type ElementName, elementAddress } from '../src/prover/kernels/layout-constants.ts';
import type { Arithmetic } from './arithmetic.ts';
import { get, plus, type Sizes, step } from './control.ts';
import type { FieldOptions } from './field-kernels.ts';
import { kernelFunction } from './wat.ts';

export interface HashOptions<E> extends FieldOptions<E> {
  readonly sizes: Sizes;
}

const FIFTH = 'fr_hash_fifth';
const FIRST = 'fr_hash_first';
const ROW = 'fr_hash_row';
/** Maximum number of products that share one reduction. A partial round of three inputs has this many. */
const PRODUCTS_MAX = 6;
const COUNTS = Array.from({ length: PRODUCTS_MAX }, (_, i) => i + 1);

export function hashKernels<E>({ modulus, representation, target, pool, sizes }: HashOptions<E>): string[] {
  const { packBytes } = representation;
  const kernel = (name: string, parameters: readonly string[], body: (F: Arithmetic<E>) => void) =>
    kernelFunction(name, parameters, target, pool, (ir) => body(representation.arithmetic(ir, modulus)));
  const fifth = (F: Arithmetic<E>, x: E): E => F.mul(F.square(F.square(x)), x);

  return [
    kernel(FIFTH, ['z', 'x'], (F) => F.store('z', fifth(F, F.load('x', 'reduced')), 'stored')),
    // Computes z = (x + k)^5 for a hash input x and its round constant k. The carries of the sum are propagated first:
    // squaring doubles one factor, and the limb products would otherwise be too large to compute exactly.
    kernel(FIRST, ['z', 'x', 'k'], (F) =>
      F.store('z', fifth(F, F.carry(F.lazyAdd(F.load('x', 'reduced'), F.load('k', 'reduced')))), 'stored'),
    ),
    // Computes z = a + x[0] * m[0] + ... + x[count - 1] * m[count - 1] + k.
    ...COUNTS.map((count) =>
      kernel(`${ROW}${count}`, ['z', 'a', 'x', 'm', 'k'], (F) => {
        const products = Array.from(
          { length: count },
          (_, i) => [F.load('x', 'stored', i * packBytes), F.load('m', 'reduced', i * packBytes)] as const,
        );
        const sum = F.sumOfProducts(products);
        F.store('z', F.reduce(F.lazyAdd(F.lazyAdd(F.load('a', 'stored'), sum), F.load('k', 'reduced'))), 'reduced');
      }),
    ),
    ...hashes(sizes),
  ];
}

const int = (value: number): string => `(i32.const ${value})`;
const times = (x: string, n: number): string => `(i32.mul ${x} ${int(n)})`;
const set = (name: string, value: string): string => `(local.set $${name} ${value})`;
const call = (name: string, ...args: readonly string[]): string => `(call $${name} ${args.join(' ')})`;
const declare = (kind: 'param' | 'local', names: readonly string[]): string =>
  names.map((name) => `(${kind} $${name} i32)`).join(' ');

/** Generates a loop in which the local `name` runs from `first` to `last` inclusive. */
const each = (name: string, first: number, last: string, ...body: readonly string[]): string =>
  `${set(name, int(first))}
  (block (loop
    (br_if 1 (i32.gt_u ${get(name)} ${last}))
    ${body.join('\n    ')}
    ${step(name, 1)}
    (br 0)))`;

function hashes({ packBytes, lanes }: Sizes): string[] {
  const element = (name: ElementName): string => int(elementAddress(name, packBytes));
  /** Returns the address of pack `index` of the array to which the local `name` points. */
  const pack = (name: string, index: string | number): string =>
    plus(get(name), typeof index === 'number' ? index * packBytes : times(index, packBytes));
  const [i, arity, zero] = [get('i'), get('arity'), element('fr_zero')];
  const products = (count: number, k: string): string => call(`${ROW}${count}`, ...['z', 'a', 'x', 'm'].map(get), k);

  // Computes z = a + x[0] * m[0] + ... + x[count - 1] * m[count - 1] + m[count], and returns the address after
  // m[count]. The result must not overlap x.
  const anyRow = `(func $${ROW} ${declare('param', ['z', 'a', 'x', 'm', 'count'])} (result i32)
  (loop $rest
    ${COUNTS.map(
      (count) => `(if (i32.eq ${get('count')} ${int(count)})
      (then ${products(count, pack('m', count))} (return ${pack('m', count + 1)})))`,
    ).join('\n    ')}
    ${products(PRODUCTS_MAX, zero)}
    ${set('a', get('z'))} ${set('x', pack('x', PRODUCTS_MAX))} ${set('m', pack('m', PRODUCTS_MAX))}
    ${step('count', -PRODUCTS_MAX)}
    (br $rest)))`;

  /** Applies the next row of parameters to the `count` + 1 packs at the local `from`. Its first coefficient is 1. */
  const row = (z: string, from: string, count: string): string =>
    set('at', call(ROW, z, get(from), pack(from, 1), get('at'), count));
  /** Applies the next row of parameters, which has a coefficient for every S-box output. */
  const plainRow = (z: string): string => set('at', call(ROW, z, zero, get('boxed'), get('at'), plus(arity, 1)));
  const sboxes = each('i', 0, arity, call(FIFTH, pack('boxed', i), pack('state', i)));
  const mix = each('i', 0, arity, row(pack('state', i), 'boxed', arity));
  const fullRounds = each('round', 2, int(POSEIDON_FULL_ROUNDS / 2), mix, sboxes);
  const windowPacks = times(arity, 2);

  // `work` holds the state and the S-box outputs. The window of the recurrence starts at the end of `work`, and moves
  // down by two packs in each partial round.
  const words = `(func $poseidon_words (export "poseidon_words")
  ${declare('param', ['target', 'source', 'n', 'arity', 'partialRounds', 'parameters', 'state'])}
  ${declare('local', ['boxed', 'window', 'input', 'at', 'round', 'i', 'pack'])}
  ${set('boxed', pack('state', plus(arity, 1)))}
  ${each(
    'pack',
    1,
    get('n'),
    call('fr_copy', get('boxed'), get('parameters')),
    each(
      'i',
      1,
      arity,
      call('fr_read', get('state'), plus(get('source'), times(plus(i, -1), 32)), times(arity, 32), element('fr_plain')),
      call(FIRST, pack('boxed', i), get('state'), pack('parameters', i)),
    ),
    set('at', pack('parameters', plus(arity, 1))),
    fullRounds,

    set('window', pack('state', `(i32.sub ${int(HASH_WORK_PACKS)} ${windowPacks})`)),
    `(memory.fill ${get('window')} ${int(0)} ${times(windowPacks, packBytes)})`,
    row(pack('window', 0), 'boxed', arity),
    row(pack('window', 1), 'boxed', arity),
    each('i', 2, arity, plainRow(pack('window', plus(times(i, 2), -1)))),
    each(
      'round',
      1,
      get('partialRounds'),
      set('input', pack('window', -1)),
      call(FIFTH, get('input'), get('window')),
      set('window', pack('window', -2)),
      row(get('window'), 'input', windowPacks),
    ),
    call('fr_copy', get('state'), get('window')),
    each('i', 1, arity, row(pack('state', i), 'window', plus(windowPacks, -1))),

    sboxes,
    fullRounds,
    plainRow(get('state')),
    call('fr_write', get('target'), int(32), get('state')),
    set('source', plus(get('source'), times(arity, 32 * lanes))),
    step('target', 32 * lanes),
  )})`;
  return [anyRow, words];
}
