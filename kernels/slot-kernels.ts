/**
 * Generates the loops that fill the lists of a `SlotBatch` and its `SlotQueue`. `KernelExports` describes their parameters.
 *
 * They run once for each point addition. As JavaScript, they would be slower, and every thread would interpret and then
 * optimize them during its first proof.
 */
import { BATCH, LAST_BIT_MAX, QUEUE_MAX, RECODED_WORDS, SLOT_STATE } from '../src/prover/kernels/layout-constants.ts';
import { declare, element, get, i32, plus, set, step, text } from './control.ts';

export const slotKernels = (): string[] => [
  scheduleKernel(),
  retryKernel(),
  collectKernel(),
  spreadKernel(),
  joinKernel(),
];

/** Generates a kernel whose `body` has the state in variables. It returns the value of the expression `result`. */
function withState(name: string, parameters: string[], locals: string[], body: string, result: string): string {
  const offsetOf = (word: (typeof SLOT_STATE)[number]): string => `offset=${4 * SLOT_STATE.indexOf(word)}`;
  const lengths = ['adds', 'copies', 'queued'] as const;
  return `(func $${name} (export "${name}") ${declare('param', ['state', ...parameters])} (result i32)
  ${declare('local', [...SLOT_STATE, 'stamp', ...locals])}
  ${SLOT_STATE.map((word) => set(word, i32(`load ${offsetOf(word)}`, 'state'))).join(' ')}
  ${body}
  ${lengths.map((word) => i32(`store ${offsetOf(word)}`, 'state', word)).join(' ')}
  ${result})`;
}

const referenceOf = (slot: string): string => i32('add', 'firstReference', i32('mul', slot, 'referenceStep'));

const append = (length: string, keys: string, values: string, key: string): string =>
  `${i32('store', element(keys, length), key)} ${i32('store', element(values, length), 'operand')} ${step(length, 1)}`;

/** Appends to one of the batch's lists and leaves the block, unless that list is full. */
const joinBatch = (length: string, targets: string, operands: string): string =>
  `(if ${i32('lt_u', length, BATCH)} (then
        ${i32('store', element('stamps', 'slot'), 'now')}
        ${append(length, targets, operands, referenceOf('slot'))}
        (br $scheduled)))`;

/** Schedules the addition of the point in the variable `operand` to the slot in `slot`. The queue must have room. */
const SCHEDULE = `(block $scheduled
    ${set('stamp', i32('load', element('stamps', 'slot')))}
    (if ${i32('ne', 'stamp', 'now')} (then (if ${get('stamp')}
      (then ${joinBatch('adds', 'targets', 'operands')})
      (else ${joinBatch('copies', 'copyTargets', 'copyOperands')}))))
    ${append('queued', 'queuedSlots', 'queuedOperands', 'slot')})`;

/** Tests whether one of the lists lacks the room for `count` more entries. */
function lacksRoom(count: string | number): string {
  const exceeds = (length: string, limit: number): string => i32('gt_u', i32('add', length, count), limit);
  return i32('or', i32('or', exceeds('adds', BATCH), exceeds('copies', BATCH)), exceeds('queued', QUEUE_MAX));
}

const scheduleKernel = (): string => withState('msm_schedule', ['slot', 'operand'], [], SCHEDULE, lacksRoom(1));

/** The queue is rewritten in place, because it grows no faster than it is read. */
function retryKernel(): string {
  const body = `${set('count', 'queued')} ${set('queued', 0)}
  (block $done (loop $next
    (br_if $done ${i32('eq', 'i', 'count')})
    ${set('slot', i32('load', element('queuedSlots', 'i')))}
    ${set('operand', i32('load', element('queuedOperands', 'i')))}
    ${SCHEDULE}
    ${step('i', 1)}
    (br $next)))`;
  return withState('msm_retry', [], ['count', 'i', 'slot', 'operand'], body, get('queued'));
}

function collectKernel(): string {
  const parameters = [
    ...['point', 'points', 'recoded', 'references', 'lastBits'],
    ...['bitOffset', 'width', 'base', 'spacingBits', 'stored'],
  ];
  const locals = ['half', 'top', 'limit', 'last', 'bit', 'reference', 'digit', 'sign', 'slot', 'operand'];
  // A digit can span two words.
  const words = `(i64.load ${element('recoded', i32('add', i32('mul', 'point', RECODED_WORDS), i32('shr_u', 'bit', 5)))})`;
  const window = `(i32.wrap_i64 (i64.shr_u ${words} (i64.extend_i32_u ${i32('and', 'bit', 31)})))`;
  const body = `${set('half', i32('shl', 1, plus(get('width'), -1)))}
  ${set('top', plus(i32('mul', 'spacingBits', 'stored'), -1))}
  ${set('limit', `(select ${get('top')} ${text(LAST_BIT_MAX)} ${i32('lt_u', 'top', LAST_BIT_MAX)})`)}
  (block $done (loop $points
    (br_if $done ${i32('or', i32('eq', 'point', 'points'), lacksRoom('stored'))})
    ${set('last', i32('load8_u', element('lastBits', 'point', 1)))}
    ${set('last', `(select ${get('last')} ${get('top')} ${i32('lt_u', 'last', 'limit')})`)}
    ${set('reference', i32('load', element('references', 'point')))}
    ${set('bit', 'bitOffset')}
    (block $next (loop $digits
      (br_if $next ${i32('gt_u', 'bit', 'last')})
      ${set('digit', i32('sub', i32('and', window, plus(i32('shl', 'half', 1), -1)), 'half'))}
      (if ${get('digit')} (then
        ;; The sign of a digit is unpredictable, so take the absolute value without a branch.
        ${set('sign', i32('shr_s', 'digit', 31))}
        ${set('slot', i32('add', 'base', i32('sub', i32('xor', 'digit', 'sign'), 'sign')))}
        ${set('operand', i32('or', 'reference', i32('shl', 'sign', 31)))}
        ${SCHEDULE}))
      ${set('bit', i32('add', 'bit', 'spacingBits'))}
      ${set('reference', i32('add', 'reference', 'referenceStep'))}
      (br $digits)))
    ${step('point', 1)}
    (br $points)))`;
  return withState('msm_collect', parameters, locals, body, get('point'));
}

function spreadKernel(): string {
  const body = `(block $done (loop $next
    (br_if $done ${i32('eq', 'slot', 'count')})
    ${set('operand', i32('load', element('list', 'slot')))}
    ${step('slot', 1)}
    ${SCHEDULE}
    (br $next)))`;
  return withState('msm_spread', ['list', 'count'], ['slot', 'operand'], body, get('count'));
}

function joinKernel(): string {
  const other = i32('add', 'slot', 'distance');
  const body = `(block $done (loop $next
    (br_if $done ${i32('or', i32('ge_u', 'slot', 'end'), lacksRoom(1))})
    (if ${i32('load', element('stamps', other))} (then ${set('operand', referenceOf(other))} ${SCHEDULE}))
    ${set('slot', i32('add', other, 'distance'))}
    (br $next)))`;
  return withState('msm_join', ['slot', 'end', 'distance'], ['operand'], body, get('slot'));
}
