/**
 * Generates the single field inversion that a batch of affine additions shares.
 *
 * The algorithm is divsteps (Bernstein and Yang, "Fast constant-time gcd computation and modular inversion", 2019) in
 * the variable-time form of libsecp256k1's modinv32. To invert x modulo p, the algorithm computes the gcd of f = p and
 * g = x, while maintaining d and e such that d * x = f and e * x = g modulo p. Each iteration runs 30 steps on the low
 * bits of f and g to build a transition matrix, then applies the matrix to (f, g) and (d, e). Signed 30-bit limbs in
 * i64 keep the products from overflowing. The running time depends on x, which is the product of a batch's
 * denominators.
 *
 * An inversion takes 2 to 3 microseconds, compared with about 15 microseconds for computing x^(p - 2).
 */

import { inverseModulo } from '../src/prover/bn254/prime-field.ts';
import { get } from './control.ts';

const LIMB_BITS = 30;
const LIMBS = 9;
const MASK = (1n << BigInt(LIMB_BITS)) - 1n;

const set = (name: string, value: string): string => `(local.set $${name} ${value})`;
const i64 = (value: bigint | number): string => `(i64.const ${value})`;
const add = (...terms: readonly string[]): string => terms.reduce((a, b) => `(i64.add ${a} ${b})`);
const mul = (a: string, b: string): string => `(i64.mul ${a} ${b})`;
const and = (a: string, b: string): string => `(i64.and ${a} ${b})`;
const low = (a: string): string => and(a, i64(MASK));
const shiftDown = (a: string): string => `(i64.shr_s ${a} ${i64(LIMB_BITS)})`;
const negative = (a: string): string => `(i64.sub ${i64(0)} ${a})`;
const limbs = (value: bigint): bigint[] =>
  Array.from({ length: LIMBS }, (_, i) => (value >> BigInt(LIMB_BITS * i)) & MASK);
const each = (f: (i: number) => string): string => Array.from({ length: LIMBS }, (_, i) => f(i)).join('\n    ');

/**
 * Generates `NAME_invert_words(at)`, which replaces the canonical 32-byte value at address `at` with its inverse modulo
 * p (a value below 2p) and returns 0. If the value is zero, the kernel leaves it unchanged and returns 1.
 */
export function wordInversion(name: string, p: bigint): string {
  const modulus = limbs(p);
  const inverse = inverseModulo(p, 1n << BigInt(LIMB_BITS));
  const names = ['d', 'e', 'f', 'g'].flatMap((x) => Array.from({ length: LIMBS }, (_, i) => `${x}${i}`));
  const others = ['u', 'v', 'q', 'r', 'fs', 'gs', 'i', 'eta', 'zeros', 't', 'limit', 'cd', 'ce', 'md', 'me'];
  const word = (w: number): string => `(i64.load offset=${8 * w} ${get('at')})`;

  const bitsFromWords = (i: number): string => {
    const [first, bit] = [Math.floor((LIMB_BITS * i) / 64), (LIMB_BITS * i) % 64];
    const lower = `(i64.shr_u ${word(first)} ${i64(bit)})`;
    const upper = bit + LIMB_BITS > 64 && first < 3 ? `(i64.shl ${word(first + 1)} ${i64(64 - bit)})` : i64(0);
    return low(`(i64.or ${lower} ${upper})`);
  };
  const wordFromLimbs = (w: number): string => {
    const parts: string[] = [];
    for (let i = 0; i < LIMBS; i++) {
      const shift = LIMB_BITS * i - 64 * w;
      if (shift <= -LIMB_BITS || shift >= 64) continue;
      parts.push(shift >= 0 ? `(i64.shl ${get(`d${i}`)} ${i64(shift)})` : `(i64.shr_u ${get(`d${i}`)} ${i64(-shift)})`);
    }
    return parts.reduce((a, b) => `(i64.or ${a} ${b})`);
  };
  /**
   * Code that propagates the carries of the result d: afterwards, the lower limbs are in [0, 2^30) and the top limb is
   * signed.
   */
  const settle = Array.from(
    { length: LIMBS - 1 },
    (_, i) => `${set(`d${i + 1}`, add(get(`d${i + 1}`), shiftDown(get(`d${i}`))))} ${set(`d${i}`, low(get(`d${i}`)))}`,
  ).join('\n  ');
  const addWhereNegative = `${set('t', `(i64.shr_s ${get(`d${LIMBS - 1}`)} ${i64(63)})`)}
  ${each((i) => set(`d${i}`, add(get(`d${i}`), and(i64(modulus[i] as bigint), get('t')))))}
  ${settle}`;

  /**
   * Generates code that multiplies the pair of integers named `x` and `y` by the transition matrix and divides both by
   * 2^30, in place. If `modular` is true, the code first adds to each result the multiple of p that makes the division
   * exact.
   */
  const apply = (x: string, y: string, modular: boolean): string =>
    each((i) => {
      const row = (into: string, a: string, b: string, m: string): string => {
        const products = add(mul(get(a), get(`${x}${i}`)), mul(get(b), get(`${y}${i}`)));
        const sum = i === 0 ? products : add(get(into), products);
        const factor = modulus[i] as bigint;
        if (!modular) return set(into, sum);
        if (i > 0) return set(into, factor === 0n ? sum : add(sum, mul(i64(factor), get(m))));
        // Choose the multiple of p that clears the lowest limb.
        return `${set(into, sum)}
    ${set(m, `(i64.sub ${get(m)} ${low(add(mul(i64(inverse), get(into)), get(m)))})`)}
    ${set(into, add(get(into), mul(i64(factor), get(m))))}`;
      };
      const rows = `${row('cd', 'u', 'v', 'md')} ${row('ce', 'q', 'r', 'me')}`;
      const out = (value: string, from: string): string =>
        i === 0 ? '' : set(`${value}${i - 1}`, i === LIMBS ? get(from) : low(get(from)));
      const carry = `${set('cd', shiftDown(get('cd')))} ${set('ce', shiftDown(get('ce')))}`;
      const top = i === LIMBS - 1 ? `${set(`${x}${i}`, get('cd'))} ${set(`${y}${i}`, get('ce'))}` : '';
      return `${rows} ${out(x, 'cd')} ${out(y, 'ce')} ${carry} ${top}`;
    });
  const signOf = (x: string): string => `(i64.shr_s ${get(`${x}${LIMBS - 1}`)} ${i64(63)})`;
  const startMultiple = (a: string, b: string): string => add(and(get(a), signOf('d')), and(get(b), signOf('e')));

  return `(func $${name}_invert_words (export "${name}_invert_words") (param $at i32) (result i32)
  ${[...names, ...others].map((x) => `(local $${x} i64)`).join(' ')}
  ${each((i) => set(`g${i}`, bitsFromWords(i)))}
  (if (i64.eqz ${names
    .slice(-LIMBS)
    .map(get)
    .reduce((a, b) => `(i64.or ${a} ${b})`)}) (then (return (i32.const 1))))
  ${each((i) => set(`f${i}`, i64(modulus[i] as bigint)))}
  ${set('e0', i64(1))}
  ${set('eta', i64(-1))}
  (loop $batch
    ${set('u', i64(1))} ${set('v', i64(0))} ${set('q', i64(0))} ${set('r', i64(1))}
    ${set('fs', get('f0'))} ${set('gs', get('g0'))} ${set('i', i64(LIMB_BITS))}
    (block $cut (loop $steps
      ${set('zeros', `(i64.ctz (i64.or ${get('gs')} (i64.shl ${i64(-1)} ${get('i')})))`)}
      ${set('gs', `(i64.shr_s ${get('gs')} ${get('zeros')})`)}
      ${['u', 'v'].map((x) => set(x, `(i64.shl ${get(x)} ${get('zeros')})`)).join(' ')}
      ${['eta', 'i'].map((x) => set(x, `(i64.sub ${get(x)} ${get('zeros')})`)).join(' ')}
      (br_if $cut (i64.eqz ${get('i')}))
      (if (i64.lt_s ${get('eta')} ${i64(0)}) (then
        ${set('eta', negative(get('eta')))}
        ${[
          ['fs', 'gs'],
          ['u', 'q'],
          ['v', 'r'],
        ]
          .map(([a, b]) =>
            [set('t', get(a as string)), set(a as string, get(b as string)), set(b as string, negative(get('t')))].join(
              ' ',
            ),
          )
          .join(' ')}))
      ;; Cancel up to min(remaining steps, eta + 1, 6) low bits of g. The multiplier t is -g / f only modulo 2^6.
      ${set('limit', add(get('eta'), i64(1)))}
      ${set('limit', `(select ${get('i')} ${get('limit')} (i64.gt_s ${get('limit')} ${get('i')}))`)}
      ${set('limit', `(select ${i64(6)} ${get('limit')} (i64.gt_s ${get('limit')} ${i64(6)}))`)}
      ${set(
        't',
        and(
          mul(mul(get('fs'), get('gs')), `(i64.sub ${mul(get('fs'), get('fs'))} ${i64(2)})`),
          `(i64.sub (i64.shl ${i64(1)} ${get('limit')}) ${i64(1)})`,
        ),
      )}
      ${[
        ['gs', 'fs'],
        ['q', 'u'],
        ['r', 'v'],
      ]
        .map(([a, b]) => set(a as string, add(get(a as string), mul(get(b as string), get('t')))))
        .join(' ')}
      (br $steps)))
    ${set('md', startMultiple('u', 'v'))}
    ${set('me', startMultiple('q', 'r'))}
    ${apply('d', 'e', true)}
    ${apply('f', 'g', false)}
    (br_if $batch (i64.ne ${names
      .slice(-LIMBS)
      .map(get)
      .reduce((a, b) => `(i64.or ${a} ${b})`)} ${i64(0)})))
  ;; Now f is 1 or -1, and f * d is the inverse, in the range (-2p, 2p).
  ${set('t', signOf('f'))}
  ${each((i) => set(`d${i}`, `(i64.sub (i64.xor ${get(`d${i}`)} ${get('t')}) ${get('t')})`))}
  ${settle}
  ${addWhereNegative}
  ${addWhereNegative}
  ${[0, 1, 2, 3].map((w) => `(i64.store offset=${8 * w} ${get('at')} ${wordFromLimbs(w)})`).join('\n  ')}
  (i32.const 0))`;
}

/**
 * Generates `NAME_inverse_all(z, x, work)`, which inverts every lane of a pack by using one inversion of the lanes'
 * product. The kernel returns 0 on success, or 1 without writing z if a lane is zero. All parameters are addresses:
 * - `z`: the result pack.
 * - `x`: the input pack, which may have the size `prefix`.
 * - `work`: 3 scratch packs.
 *
 * The generator's argument `plain` is the address of the factor with which `NAME_read` converts a plain value to
 * Montgomery form.
 */
export function inverseOfAllLanes(name: string, plain: number, packBytes: number): string {
  const pack = (i: number): string => `(i32.add ${get('work')} (i32.const ${i * packBytes}))`;
  const [swapped, product, words] = [pack(0), pack(1), pack(2)];
  return `(func $${name}_inverse_all (export "${name}_inverse_all") (param $z i32) (param $x i32) (param $work i32) (result i32)
  (call $${name}_reduce ${product} ${get('x')})
  (call $${name}_swap0 ${swapped} ${product})
  (call $${name}_mul ${product} ${product} ${swapped})
  (call $${name}_write ${words} (i32.const 0) ${product})
  (if (call $${name}_invert_words ${words}) (then (return (i32.const 1))))
  (call $${name}_read ${product} ${words} (i32.const 0) (i32.const ${plain}))
  (call $${name}_mul ${get('z')} ${product} ${swapped})
  (i32.const 0))`;
}

/** Generates `NAME_swap0(z, x)`, which copies the pack at address x to address z with its lanes swapped. */
export function laneSwap(name: string, packBytes: number): string {
  const limbs = Array.from({ length: packBytes / 16 }, (_, i) => {
    const limb = `(v128.load offset=${16 * i} ${get('x')})`;
    const swapped = `(i8x16.shuffle 8 9 10 11 12 13 14 15 0 1 2 3 4 5 6 7 ${limb} ${limb})`;
    return `(v128.store offset=${16 * i} ${get('z')} ${swapped})`;
  });
  return `(func $${name}_swap0 (param $z i32) (param $x i32) ${limbs.join('\n  ')})`;
}
