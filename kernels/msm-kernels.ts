/** Generates the loops that prepare the scalars of an MSM. `KernelExports` describes their parameters. */
import { R } from '../src/common/index.ts';
import { LAST_BIT_MAX, RECODED_WORDS, WORDS_BYTES } from '../src/prover/kernels/layout-constants.ts';
import { declare, element, get, i32, plus, set, step, text, wordOf } from './control.ts';

/** Even the shortest nonzero scalar needs a point addition, which is the work of about this many bits of a long one. */
const SHORT_SCALAR_BITS = 20;
/** Measured work of adding an entry to its group's sum, in the same unit. */
const GROUPED_ENTRY_BITS = 13;

/** The variables that hold the 64-bit words of a scalar, least significant first. */
const WORDS = ['w0', 'w1', 'w2', 'w3'];
const loadWord = (word: number): string => `(i64.load offset=${8 * word} ${get('at')})`;
/** Loads the scalar at the address in the variable `at`. */
const LOAD_WORDS = WORDS.map((name, word) => set(name, loadWord(word))).join(' ');

export const msmKernels = (): string[] => [recodeKernel(), weighKernel(), linkKernel()];

const IS_ZERO = `(i64.eqz ${WORDS.map(get).reduce((all, next) => `(i64.or ${all} ${next})`)})`;

/**
 * Sets `isNegative` to whether the loaded scalar s exceeds r / 2, and `bits` to an upper bound on the bit length of its
 * magnitude, the smaller of s and r - s. The bound is exact if it is 0 or 1. Overwrites the words.
 */
function measureMagnitude(): string {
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
  return [set('isNegative', isAboveHalf), set('bits', 0), ...measure].join('\n      ');
}

/** Generates `msm_weigh`, which estimates the work for a list of scalars. */
function weighKernel(): string {
  const addWork = (bits: string | number): string =>
    set('work', `(i64.add ${get('work')} (i64.extend_i32_u ${text(bits)}))`);
  const atLeastShort = `(select ${get('bits')} ${text(SHORT_SCALAR_BITS)} ${i32('gt_u', 'bits', SHORT_SCALAR_BITS)})`;
  return `(func $msm_weigh (export "msm_weigh") ${declare('param', ['indices', 'count', 'stride', 'scalars', 'links'])} (result f64)
  ${declare('local', ['i', 'at', 'link', 'isNegative', 'bits'])} ${declare('local', [...WORDS, 'work'], 'i64')}
  (block $done (loop $scalars
    (br_if $done ${i32('eq', 'i', 'count')})
    (block $next
      (if ${get('links')} (then
        ${set('link', i32('load', element('links', 'i')))}
        (if ${i32('ne', 'link', 1)} (then ${addWork(i32('mul', 'stride', GROUPED_ENTRY_BITS))}))
        (br_if $next ${i32('lt_s', 'link', 0)})))
      ${set('at', element('scalars', i32('load', element('indices', i32('mul', 'i', 'stride'))), WORDS_BYTES))}
      ${LOAD_WORDS}
      (br_if $next ${IS_ZERO})
      ${measureMagnitude()}
      ;; A group's sum is multiplied once, however many entries its samples stand for.
      ${addWork(i32('mul', atLeastShort, `(select ${text(1)} ${get('stride')} ${i32('gt_s', 'link', 1)})`))})
    ${step('i', 1)}
    (br $scalars)))
  (f64.convert_i64_u ${get('work')}))`;
}

/** Generates `msm_recode`, which converts scalars to signed digits. src/prover/msm/recode.ts explains the method. */
function recodeKernel(): string {
  const parameters = [
    ...['indices', 'count', 'scalars', 'reference', 'referenceStep'],
    ...['addends', 'recoded', 'references', 'lastBits', 'points', 'units', 'multiplesMask'],
  ];
  const reference = i32('add', 'reference', i32('mul', 'i', 'referenceStep'));
  const add = Array.from({ length: RECODED_WORDS }, (_, word) => {
    const load = (array: string): string => `(i64.load32_u offset=${4 * word} ${get(array)})`;
    const terms = word < WORDS_BYTES / 4 ? `(i64.add ${load('at')} ${load('addend')})` : load('addend');
    return `${set('sum', word === 0 ? terms : `(i64.add (i64.shr_u ${get('sum')} (i64.const 32)) ${terms})`)}
      (i64.store32 offset=${4 * word} ${get('to')} ${get('sum')})`;
  });
  return `(func $msm_recode (export "msm_recode") ${declare('param', parameters)} (result i32)
  ${declare('local', ['i', 'index', 'at', 'isNegative', 'bits', 'multiple', 'addend', 'to'])} ${declare('local', [...WORDS, 'sum'], 'i64')}
  (block $done (loop $scalars
    (br_if $done ${i32('eq', 'i', 'count')})
    ${set('index', i32('load', element('indices', 'i')))}
    (block $next
      (br_if $next ${i32('lt_s', 'index', 0)})
      ${set('at', element('scalars', 'index', WORDS_BYTES))}
      ${LOAD_WORDS}
      (br_if $next ${IS_ZERO})
      ${measureMagnitude()}
      (if ${i32('and', i32('eq', 'bits', 1), i32('ne', 'units', 0))} (then
        ${i32('store', 'units', plus(i32('load', 'units'), 1))}
        ${i32('store', element('units', i32('load', 'units')), i32('or', reference, i32('shl', 'isNegative', 31)))}
        (br $next)))
      ${set('multiple', `(select ${i32('and', i32('load', 'at'), 'multiplesMask')} ${text(0)} ${i32('gt_u', 'bits', 248)})`)}
      (if ${get('multiple')} (then ${set('bits', LAST_BIT_MAX - 1)}))
      ${set('addend', element('addends', i32('add', 'isNegative', 'multiple'), 4 * RECODED_WORDS))}
      ${set('to', element('recoded', 'points', 4 * RECODED_WORDS))}
      ${add.join('\n      ')}
      ;; Signed digits can carry into a window that starts at bit position bits or bits + 1, but no higher.
      ${i32('store8', element('lastBits', 'points', 1), plus(get('bits'), 1))}
      ${i32('store', element('references', 'points'), reference)}
      ${step('points', 1)})
    ${step('i', 1)}
    (br $scalars)))
  ${get('points')})`;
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
