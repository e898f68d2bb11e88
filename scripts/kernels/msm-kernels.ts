/**
 * Generates `msm_collect`, the inner loop of `BucketMsm`, which turns the digits of scalars into a batch of additions.
 * `KernelExports` describes its parameters. The same loop over typed arrays needs about 170 machine instructions for
 * each digit, and took a sixth of a proof in the `avx2` tier.
 */
import { BATCH, RECODED_WORDS } from '../../src/prover/kernels/layout-constants.ts';
import { get, plus, step } from './control.ts';

const PARAMETERS = [
  ...['point', 'points', 'recoded', 'references', 'lastBits', 'bitOffset', 'width', 'spacingBits', 'stored'],
  ...['stamps', 'now', 'targets', 'operands', 'adds', 'firstReference', 'referenceStep', 'output'],
];
const LOCALS = ['deferred', 'half', 'top', 'last', 'bit', 'reference', 'digit', 'sign', 'slot', 'operand', 'at'];

/** An expression, the name of a variable, or a constant. */
type Operand = string | number;
const text = (x: Operand): string => (typeof x === 'number' ? `(i32.const ${x})` : x.startsWith('(') ? x : get(x));
const i32 = (code: string, ...operands: Operand[]): string => `(i32.${code} ${operands.map(text).join(' ')})`;
const set = (name: string, value: Operand): string => `(local.set $${name} ${text(value)})`;
const element = (array: string, index: Operand, bytes = 4): string => i32('add', array, i32('mul', index, bytes));

export function msmKernels(): string[] {
  const mayOverflow = (count: string): string => i32('gt_u', i32('add', count, 'stored'), BATCH);
  // A digit can span two words.
  const words = `(i64.load ${element('recoded', i32('add', i32('mul', 'point', RECODED_WORDS), i32('shr_u', 'bit', 5)))})`;
  const window = `(i32.wrap_i64 (i64.shr_u ${words} (i64.extend_i32_u ${i32('and', 'bit', 31)})))`;
  const declare = (kind: string, names: readonly string[]): string => names.map((n) => `(${kind} $${n} i32)`).join(' ');
  return [
    `(func $msm_collect (export "msm_collect") ${declare('param', PARAMETERS)} (result i32) ${declare('local', LOCALS)}
  ${set('half', i32('shl', 1, plus(get('width'), -1)))}
  ${set('top', plus(i32('mul', 'spacingBits', 'stored'), -1))}
  (block $done (loop $points
    (br_if $done ${i32('or', i32('eq', 'point', 'points'), i32('or', mayOverflow('adds'), mayOverflow('deferred')))})
    ${set('last', i32('load8_u', element('lastBits', 'point', 1)))}
    ${set('last', `(select ${get('last')} ${get('top')} ${i32('lt_u', 'last', 'top')})`)}
    ${set('reference', i32('load', element('references', 'point')))}
    ${set('bit', 'bitOffset')}
    (block $next (loop $digits
      (br_if $next ${i32('gt_u', 'bit', 'last')})
      ${set('digit', i32('sub', i32('and', window, plus(i32('shl', 'half', 1), -1)), 'half'))}
      (if ${get('digit')} (then
        ;; The sign of a digit is unpredictable, so take the absolute value without a branch.
        ${set('sign', i32('shr_s', 'digit', 31))}
        ${set('slot', i32('sub', i32('xor', 'digit', 'sign'), 'sign'))}
        ${set('operand', i32('or', 'reference', i32('shl', 'sign', 31)))}
        ${set('at', element('stamps', 'slot'))}
        (if ${i32('or', i32('eqz', i32('load', 'at')), i32('eq', i32('load', 'at'), 'now'))}
          (then
            ${step('deferred', 1)}
            ${i32('store', element('output', 'deferred', 8), 'slot')}
            ${i32('store offset=4', element('output', 'deferred', 8), 'operand')})
          (else
            ${i32('store', 'at', 'now')}
            ${i32('store', element('targets', 'adds'), i32('add', 'firstReference', i32('mul', 'slot', 'referenceStep')))}
            ${i32('store', element('operands', 'adds'), 'operand')}
            ${step('adds', 1)}))))
      ${set('bit', i32('add', 'bit', 'spacingBits'))}
      ${set('reference', i32('add', 'reference', 'referenceStep'))}
      (br $digits)))
    ${step('point', 1)}
    (br $points)))
  ${i32('store', 'output', 'adds')}
  ${i32('store offset=4', 'output', 'deferred')}
  ${get('point')})`,
  ];
}
