/**
 * Generates random circom 2.0 programs that use every operator, for comparing two ways to run one calculator. They have
 * no call in a conditional expression, an index, a log or an assertion, because some releases of circom miscompile those.
 */
import type { SeededRandom } from '../../support/seeded-random.ts';
import { OPERATORS, randomElement } from './field-semantics.ts';

const UNARY = ['neg', 'bnot', 'lnot'];
const INTEGER_DIVISIONS = ['idiv', 'mod'];
const ASSIGNMENTS = ['=', '=', '=', '+=', '-=', '*=', '/=', '**=', '<<=', '>>=', '&=', '|=', '^='];
const FUNCTIONS = 3;

/** Statements that fail for some inputs. The input `trap` selects one by its position plus 1, or none with 0. */
const TRAPS: readonly ((operand: () => string) => string)[] = [
  (operand) => `assert(${operand()} & 1);`,
  (operand) => `v[0] = checked(${operand()} & 1);`,
  (operand) => `v[1] = ${operand()} \\ (${operand()} & 1);`,
  (operand) => `v[2] %= ${operand()} & 1;`,
  (operand) => `v[3] = v[(${operand()} & 1) * 50000000];`,
  (operand) => `violation = ${operand()} & 1;`,
];

export function randomInput(random: SeededRandom) {
  const trap = random.below(2) * (1 + random.below(TRAPS.length));
  return { in: Array.from({ length: 4 }, () => randomElement(random)), trap };
}

/** Returns a program whose main template accepts `randomInput`. Compile it with --O0 to keep every signal. */
export function randomCircuit(random: SeededRandom): string {
  const pick = <T>(items: readonly T[]): T => items[random.below(items.length)] as T;
  const lines = (count: number, line: (i: number) => string): string =>
    Array.from({ length: count }, (_, i) => line(i)).join('\n');
  /** The number of functions that have been defined, and can be called. */
  let defined = 0;
  let loops = 0;

  // Every expression depends on an input, so that the compiler cannot evaluate it.
  const variable = (): string => `v[${random.below(4)}]`;
  const operation = (name: string, depth: number): string => {
    const { symbol } = OPERATORS[name] ?? {};
    if (UNARY.includes(name)) return `(${symbol}${expression(depth)})`;
    const constant = `${randomElement(random) || 1n}`;
    const constantSide = random.below(4);
    const [a, b] = [0, 1].map((side) => (side === constantSide ? constant : expression(depth)));
    return `(${a} ${symbol} ${INTEGER_DIVISIONS.includes(name) ? `nonzero(${b})` : b})`;
  };
  const withoutCall = (): string => operation(pick(['add', 'sub', 'mul', 'div', 'bxor', 'neg']), 0);
  const expression = (depth: number): string => {
    if (depth === 0 || random.below(6) === 0) return variable();
    const kind = random.below(12);
    if (kind === 0) return `v[${withoutCall()} ${pick(['& 3', '% 4'])}]`;
    if (kind === 1 && defined > 0) return `f${random.below(defined)}(${expression(depth - 1)}, v)`;
    return operation(pick(Object.keys(OPERATORS)), depth - 1);
  };
  const statement = (depth: number): string => {
    const i = `i${loops++}`;
    const block = (): string => `{\n${lines(2, () => statement(depth - 1))}\n}`;
    const simple = [
      () => `${variable()} ${pick(ASSIGNMENTS)} ${expression(2)};`,
      () => `${variable()} += ${expression(3)};`,
      () => `${variable()}${pick(['++', '--'])};`,
      () => `log(${withoutCall()});`,
    ];
    const compound = [
      () => `if (${expression(2)}) ${block()} else ${block()}`,
      () => `for (var ${i} = -1; ${i} < 2; ${i}++) { v[${i} + 1] += ${i} ** 3 * (${expression(1)} >> ${i}); }`,
      () => `var ${i} = ${expression(1)} & 3; while (${i} > 0) { ${i}--; ${block()} }`,
    ];
    return pick(depth > 0 ? [...simple, ...compound] : simple)();
  };

  const functions = lines(FUNCTIONS, (k) => {
    const statements = `${lines(3, () => statement(1))}\nv[${variable()} & 3] = ${expression(2)};`;
    // circom 2.1.6 crashes while it infers the type of a function that returns f(f(a, v), v).
    const body = `${statements}\nreturn ${expression(2).replace(/^(?=f\d\(f)/, '0 + ')};`;
    defined++;
    return `function f${k}(a, given) {\nvar v[4] = given;\nv[${k}] = a;\n${body}\n}`;
  });
  const names = Object.keys(OPERATORS);
  // Each operator is applied to the inputs, to one variable on both sides, and to the results of random statements.
  const results = names.map((name, k) => {
    const same = UNARY.includes(name) ? 'v[0]' : `same ${OPERATORS[name]?.symbol} same`;
    return `for (var i = 0; i < 4; i++) v[i] = in[i];
out[${k}][0] <-- ${operation(name, 0)};
same = nonzero(${variable()});
out[${k}][1] <-- ${same};
${lines(2, () => statement(2))}
out[${k}][2] <-- ${operation(name, 2)};
out[${k}][3] <-- ${variable()} & 2 ? in[${variable()} & 3] : v[0] + v[1] + v[2] + v[3];`;
  });
  return `pragma circom 2.0.0;
function nonzero(a) { return a == 0 ? 1 : a; }
function checked(a) { assert(a); return a; }
${functions}
template Operators() {
signal input in[4];
signal input trap;
signal output out[${names.length}][4];
signal violated;
var v[4];
var same;
var violation = 0;
${results.join('\n')}
${TRAPS.map((trap, k) => `if (trap == ${k + 1}) { ${trap(withoutCall)} }`).join('\n')}
violated <-- violation;
violated === 0;
}
template Main() {
signal input in[4];
signal input trap;
signal output product;
component operators[2];
for (var k = 0; k < 2; k++) {
  operators[k] = Operators();
  operators[k].trap <== trap;
  // The second component receives computed values, which have other representations than inputs.
  for (var i = 0; i < 4; i++) operators[k].in[i] <== k == 0 ? in[i] : operators[0].out[i * 3][i];
}
product <== operators[0].out[2][2] * operators[1].out[3][0];
}
component main = Main();`;
}
