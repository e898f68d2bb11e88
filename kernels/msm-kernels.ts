/**
 * Generates the inner loops of an MSM. `KernelExports` describes their parameters. As a loop over typed arrays,
 * `msm_collect` alone took a sixth of a proof in the `avx2` tier.
 */
import { R } from '../src/common/index.ts';
import { BATCH, RECODED_WORDS, WORDS_BYTES } from '../src/prover/kernels/layout-constants.ts';
import { get, plus, step } from './control.ts';

/** An expression, the name of a variable, or a constant. */
type Operand = string | number;
const text = (x: Operand): string => (typeof x === 'number' ? `(i32.const ${x})` : x.startsWith('(') ? x : get(x));
const i32 = (code: string, ...operands: Operand[]): string => `(i32.${code} ${operands.map(text).join(' ')})`;
const set = (name: string, value: Operand): string => `(local.set $${name} ${text(value)})`;
const element = (array: string, index: Operand, bytes = 4): string => i32('add', array, i32('mul', index, bytes));

const declare = (kind: string, names: readonly string[], type = 'i32'): string =>
  names.map((name) => `(${kind} $${name} ${type})`).join(' ');

/** The variables that hold the 64-bit words of a scalar, least significant first. */
const WORDS = ['w0', 'w1', 'w2', 'w3'];
const loadWord = (word: number): string => `(i64.load offset=${8 * word} ${get('at')})`;
/** Loads the scalar at the address in the variable `at`. */
const LOAD_WORDS = WORDS.map((name, word) => set(name, loadWord(word))).join(' ');
const wordOf = (value: bigint, word: number): string => `(i64.const ${BigInt.asIntN(64, value >> BigInt(64 * word))})`;

export const msmKernels = (): string[] => [recodeKernel(), collectKernel(), linkKernel()];

/** Generates `msm_recode`, which converts scalars to signed digits. src/prover/msm/recode.ts explains the method. */
function recodeKernel(): string {
  const parameters = [
    ...['indices', 'count', 'scalars', 'reference', 'referenceStep'],
    ...['addends', 'recoded', 'references', 'lastBits', 'points'],
  ];
  const isAboveHalf = WORDS.reduce((lower, name, word) => {
    const half = wordOf(R / 2n, word);
    return `(select ${lower} (i64.gt_u ${get(name)} ${half}) (i64.eq ${get(name)} ${half}))`;
  }, text(0));
  // The highest word in which a scalar differs from 0, or from r if it is negative, bounds its magnitude.
  const measure = WORDS.map((name, word) => {
    const bits = i32('sub', 64 * (word + 1), `(i32.wrap_i64 (i64.clz ${get(name)}))`);
    return `${set(name, `(select (i64.sub ${wordOf(R, word)} ${get(name)}) ${get(name)} ${get('isNegative')})`)}
      ${set('bits', `(select ${get('bits')} ${bits} (i64.eqz ${get(name)}))`)}`;
  });
  const add = Array.from({ length: RECODED_WORDS }, (_, word) => {
    const load = (array: string): string => `(i64.load32_u offset=${4 * word} ${get(array)})`;
    const terms = word < WORDS_BYTES / 4 ? `(i64.add ${load('at')} ${load('addend')})` : load('addend');
    return `${set('sum', word === 0 ? terms : `(i64.add (i64.shr_u ${get('sum')} (i64.const 32)) ${terms})`)}
      (i64.store32 offset=${4 * word} ${get('to')} ${get('sum')})`;
  });
  return `(func $msm_recode (export "msm_recode") ${declare('param', parameters)} (result i32)
  ${declare('local', ['i', 'index', 'at', 'isNegative', 'bits', 'addend', 'to'])} ${declare('local', [...WORDS, 'sum'], 'i64')}
  (block $done (loop $scalars
    (br_if $done ${i32('eq', 'i', 'count')})
    ${set('index', i32('load', element('indices', 'i')))}
    (block $next
      (br_if $next ${i32('lt_s', 'index', 0)})
      ${set('at', element('scalars', 'index', WORDS_BYTES))}
      ${LOAD_WORDS}
      (br_if $next (i64.eqz ${WORDS.map(get).reduce((all, next) => `(i64.or ${all} ${next})`)}))
      ${set('isNegative', isAboveHalf)}
      ${set('bits', 0)}
      ${measure.join('\n      ')}
      ${set('addend', element('addends', 'isNegative', 4 * RECODED_WORDS))}
      ${set('to', element('recoded', 'points', 4 * RECODED_WORDS))}
      ${add.join('\n      ')}
      ;; Signed digits can carry into a window that starts at bit position bits or bits + 1, but no higher.
      ${i32('store8', element('lastBits', 'points', 1), plus(get('bits'), 1))}
      ${i32('store', element('references', 'points'), i32('add', 'reference', i32('mul', 'i', 'referenceStep')))}
      ${step('points', 1)})
    ${step('i', 1)}
    (br $scalars)))
  ${get('points')})`;
}

/** Generates `msm_collect`, which turns the digits of scalars into a batch of additions. */
function collectKernel(): string {
  const parameters = [
    ...['point', 'points', 'recoded', 'references', 'lastBits', 'bitOffset', 'width', 'spacingBits', 'stored'],
    ...['stamps', 'now', 'targets', 'operands', 'adds', 'firstReference', 'referenceStep', 'output'],
  ];
  const locals = ['deferred', 'half', 'top', 'last', 'bit', 'reference', 'digit', 'sign', 'slot', 'operand', 'at'];
  const mayOverflow = (count: string): string => i32('gt_u', i32('add', count, 'stored'), BATCH);
  // A digit can span two words.
  const words = `(i64.load ${element('recoded', i32('add', i32('mul', 'point', RECODED_WORDS), i32('shr_u', 'bit', 5)))})`;
  const window = `(i32.wrap_i64 (i64.shr_u ${words} (i64.extend_i32_u ${i32('and', 'bit', 31)})))`;
  return `(func $msm_collect (export "msm_collect") ${declare('param', parameters)} (result i32) ${declare('local', locals)}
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
  ${get('point')})`;
}

/** 2^64 divided by the golden ratio, the multiplier of Knuth's multiplicative hashing. */
const GOLDEN_RATIO = 0x9e37_79b9_7f4a_7c15n;

/** Generates `msm_link`, which finds repeated scalars with a hash table. */
function linkKernel(): string {
  const parameters = ['indices', 'count', 'stride', 'scalars', 'links', 'key', 'cells', 'cellBits', 'probesMax'];
  const locals = ['i', 'at', 'hash', 'probe', 'cell', 'first', 'repeats'];
  const scalarAt = (position: string): string =>
    element('scalars', i32('load', element('indices', i32('mul', position, 'stride'))), WORDS_BYTES);
  /** Tests whether the words from `from` upwards equal the values that `other` gives. */
  const wordsAre = (from: number, other: (word: number) => string): string => {
    const differences = WORDS.map((name, word) => `(i64.xor ${get(name)} ${other(word)})`).slice(from);
    return `(i64.eqz ${differences.reduce((all, next) => `(i64.or ${all} ${next})`)})`;
  };
  const isNear = (value: bigint): string => wordsAre(1, (word) => wordOf(value, word));
  // Thorup's vector multiply-shift: the sum of the 32-bit words, each multiplied by a 64-bit word of the key.
  const sum = Array.from({ length: WORDS_BYTES / 4 }, (_, word) => {
    return `(i64.mul (i64.load32_u offset=${4 * word} ${get('at')}) (i64.load offset=${8 * word} ${get('key')}))`;
  }).reduce((all, next) => `(i64.add ${all} ${next})`);
  // The sum is linear, so with some keys, consecutive scalars would get neighbouring cells. This step scatters them.
  const hash = `(i64.mul (i64.xor ${get('sum')} (i64.shr_u ${get('sum')} (i64.const 32))) ${wordOf(GOLDEN_RATIO, 0)})`;
  const home = i32('shr_u', 'hash', i32('sub', 32, 'cellBits'));
  const cellMask = plus(i32('shl', 1, 'cellBits'), -1);
  return `(func $msm_link (export "msm_link") ${declare('param', parameters)} (result i32)
  ${declare('local', locals)} ${declare('local', [...WORDS, 'sum'], 'i64')}
  (block $done (loop $scalars
    (br_if $done ${i32('eq', 'i', 'count')})
    ${i32('store', element('links', 'i'), 1)}
    ${set('at', scalarAt('i'))}
    ${LOAD_WORDS}
    (block $next
      (br_if $next ${i32('or', isNear(0n), isNear(R))})
      ${set('sum', sum)}
      ${set('hash', `(i32.wrap_i64 (i64.shr_u ${hash} (i64.const 32)))`)}
      ${set('probe', 0)}
      (loop $probes
        ;; A cell has a scalar's hash and 1 + its position, or zeros.
        ${set('cell', element('cells', i32('and', i32('add', home, 'probe'), cellMask), 8))}
        ${set('first', plus(i32('load offset=4', 'cell'), -1))}
        (if ${i32('lt_s', 'first', 0)} (then
          ${i32('store', 'cell', 'hash')}
          ${i32('store offset=4', 'cell', plus(get('i'), 1))}
          (br $next)))
        (if ${i32('eq', i32('load', 'cell'), 'hash')} (then
          ${set('at', scalarAt('first'))}
          (if ${wordsAre(0, loadWord)} (then
            ${i32('store', element('links', 'i'), i32('xor', 'first', -1))}
            ${i32('store', element('links', 'first'), plus(i32('load', element('links', 'first')), 1))}
            ${step('repeats', 1)}
            (br $next)))))
        ${step('probe', 1)}
        (br_if $probes ${i32('lt_u', 'probe', 'probesMax')})))
    ${step('i', 1)}
    (br $scalars)))
  ${get('repeats')})`;
}
