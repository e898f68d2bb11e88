/** Generates the loops that validate and convert the points of a key. `KernelExports` describes their parameters. */
import { Q } from '../src/common/index.ts';
import { G1, G2 } from '../src/prover/bn254/index.ts';
import { elementAddress, WORDS_BYTES } from '../src/prover/kernels/layout-constants.ts';
import { declare, element, get, i32, plus, type Sizes, set, step, text, wordOf } from './control.ts';

const WORDS = [0, 1, 2, 3];
const loadWord = (at: string, word: number): string => `(i64.load offset=${8 * word} ${at})`;

/** Tests whether the 32-byte value at address `at` is below q. */
const isCanonical = (at: string): string =>
  WORDS.reduce((lower, word) => {
    const operands = `${loadWord(at, word)} ${wordOf(Q, word)}`;
    return `(select ${lower} (i64.lt_u ${operands}) (i64.eq ${operands}))`;
  }, text(0));

const equals = (at: string, value: bigint): string =>
  all(WORDS.map((word) => `(i64.eq ${loadWord(at, word)} ${wordOf(value, word)})`));

const all = (tests: readonly string[]): string => tests.reduce((both, next) => i32('and', both, next));

export const readKernels = (sizes: Sizes): string[] => [
  readKernel('g1', 'fq', [G1.b], sizes),
  readKernel('g2', 'fq2', [G2.b.c0, G2.b.c1], sizes),
];

/** `b` has the components of the constant in the curve equation y^2 = x^3 + b. */
function readKernel(name: string, field: string, b: readonly bigint[], { packBytes, cellBytes }: Sizes): string {
  const parts = b.length;
  const cells = Array.from({ length: 2 * parts }, (_, cell) => cell);
  const pack = (i: number): string => plus(get('work'), i * packBytes);
  const [x, y, left, right, results, list] = [pack(0), pack(parts), pack(4), pack(6), pack(8), pack(10)];
  const call = (kernel: string, ...args: readonly string[]): string => `(call $${kernel} ${args.join(' ')})`;
  const lanes = [
    { entry: 'first', source: 'source0' },
    { entry: 'second', source: 'source1' },
  ];
  const locate = lanes.map(
    ({ entry, source }, lane) =>
      `${set(source, element('points', i32('load', element('indices', entry)), 2 * parts * WORDS_BYTES))}
    ${i32(`store offset=${4 * lane}`, list, i32('shr_u', element('target', entry, 2 * parts * cellBytes), 4))}`,
  );
  const factor = text(elementAddress('fq_snarkjs', packBytes));
  const convert = cells.map(
    (cell) =>
      `${call('fq_read', pack(cell), plus(get('source0'), cell * WORDS_BYTES), i32('sub', 'source1', 'source0'), factor)}
    ${call('fq_scatter', list, text(cell * cellBytes), pack(cell))}`,
  );
  const resultAt = (part: number, lane: number): string => plus(results, (2 * part + lane) * WORDS_BYTES);
  const check = lanes.map(({ entry, source }, lane) => {
    const inRange = cells.map((cell) => isCanonical(plus(get(source), cell * WORDS_BYTES)));
    const onCurve = b.map((component, part) => equals(resultAt(part, lane), component));
    return `(if (i32.eqz ${all([...inRange, ...onCurve])}) (then (return ${get(entry)})))`;
  });
  return `(func $${name}_read (export "${name}_read")
  ${declare('param', ['target', 'points', 'indices', 'count', 'work'])} (result i32)
  ${declare('local', ['first', 'second', 'source0', 'source1'])}
  (block $done (loop $next
    (br_if $done ${i32('ge_u', 'first', 'count')})
    ;; A last point without a partner fills both lanes.
    ${set('second', i32('add', 'first', i32('lt_u', plus(get('first'), 1), 'count')))}
    ${[...locate, ...convert].join('\n    ')}
    ${call(`${field}_sqr`, left, x)}
    ${call(`${field}_mul`, right, left, x)}
    ${call(`${field}_sqr`, left, y)}
    ${call(`${field}_sub`, x, left, right)}
    ${b.map((_, part) => call('fq_write', resultAt(part, 0), text(WORDS_BYTES), pack(part))).join(' ')}
    ${check.join('\n    ')}
    ${step('first', 2)}
    (br $next)))
  ${get('count')})`;
}
