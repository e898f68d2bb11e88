/**
 * Generates WGSL that runs formulas (formulas.ts), either as straight-line code or on an interpreter.
 *
 * Drivers inline every multiplication, and a software adapter takes minutes to compile a few dozen. The interpreter
 * contains only one. Its registers hold packed words instead of limbs, so that it needs fewer hardware registers.
 *
 * In both cases, all threads pass the instructions in order, and a thread skips those before its own `next`. Threads that
 * took different jumps therefore execute a multiplication together instead of one after another.
 */
import { type Compiled, compile, type Formulas, type Instruction } from './formulas.ts';
import { each, hex } from './limbs.ts';

/**
 * Generates a constant for each program, `struct Registers`, `fn run(program, registers) -> Registers`, and the functions
 * `loaded` and `stored`, which convert between a `Coordinate` and a register. Requires `coordinateSource`. Call `run`
 * from only one place, because drivers inline it.
 */
export function machineSource(formulas: Formulas, isInterpreted: boolean): string {
  const compiled = compile(formulas);
  const type = isInterpreted ? 'Coordinate' : 'E';
  return `${[...compiled.labels].map(([name, at]) => `const ${name} = ${at}u;`).join('\n')}
struct Registers { ${compiled.registers.map((name) => `${name}: ${type}`).join(', ')} }
fn loaded(c: Coordinate) -> ${type} { return ${isInterpreted ? 'c' : 'e_unpack(c)'}; }
fn stored(a: ${type}) -> Coordinate { return ${isInterpreted ? 'a' : 'e_pack(a)'}; }
fn run(program: u32, registers: Registers) -> Registers {
  var r = registers;
  var next = program;
  var marked = false;
${isInterpreted ? interpreter(compiled) : straightLine(compiled)}
  return r;
}`;
}

function straightLine({ instructions, labels }: Compiled): string {
  const operand = (name = '0'): string => ({ 0: 'E()', 1: 'e_unpack(ONE)' })[name] ?? `r.${name}`;
  const statement = (instruction: Instruction): string => {
    if (instruction.kind === 'mark') return 'marked = true;';
    if (instruction.kind === 'jump') {
      const { tested, ifZero, to } = instruction;
      const isZero = { 0: 'true', marked: '!marked' }[tested] ?? `e_is_zero(${operand(tested)})`;
      return `if (${ifZero ? isZero : `!(${isZero})`}) { next = ${to}u; }`;
    }
    const { target, first, factor, isSum, term, carried } = instruction;
    let value = operand(first);
    if (factor === first) value = `e_square(${value}, ${operand(term)})`;
    else if (factor) value = `e_product(${value}, ${operand(factor)}, ${operand(term)})`;
    else if (term) value = `e_${isSum ? 'plus' : 'minus'}(${value}, ${operand(term)})`;
    return `${carried.map((name) => `r.${name} = e_carry(r.${name}); `).join('')}r.${target} = ${value};`;
  };
  const starts = new Set(labels.values());
  const lines = instructions.map((instruction, at) => {
    const beginsBlock = starts.has(at) || instructions[at - 1]?.kind === 'jump';
    return `${beginsBlock ? `  ${at > 0 ? '} ' : ''}if (next <= ${at}u) {\n` : ''}    ${statement(instruction)}\n`;
  });
  return `${lines.join('')}  }`;
}

// Bit offsets of an instruction's four 4-bit operands, and of the target of its jump.
const [FIRST, FACTOR, TERM, TARGET, TO] = [0, 4, 8, 12, 24];
const FLAGS = { product: 16, plus: 17, minus: 18, mark: 19, jump: 20, ifZero: 21, testsMark: 22 } as const;

function interpreter({ registers, instructions }: Compiled): string {
  const operands = ['0', '1', ...registers];
  if (operands.length > 16) throw new RangeError('the interpreter has at most 14 registers');
  const operand = (name = '0'): number => Math.max(0, operands.indexOf(name));
  const flag = (name: keyof typeof FLAGS, isSet = true): number => (isSet ? 1 << FLAGS[name] : 0);
  const encoded = (instruction: Instruction): number => {
    if (instruction.kind === 'mark') return flag('mark');
    if (instruction.kind === 'jump') {
      const { tested, ifZero, to } = instruction;
      return (
        operand(tested) | flag('jump') | flag('ifZero', ifZero) | flag('testsMark', tested === 'marked') | (to << TO)
      );
    }
    const { target, first, factor, isSum, term } = instruction;
    const fields = operand(first) | (operand(factor) << FACTOR) | (operand(term) << TERM) | (operand(target) << TARGET);
    return (
      fields | flag('product', factor !== undefined) | flag(isSum ? 'plus' : 'minus', term !== undefined && !factor)
    );
  };
  const has = (name: keyof typeof FLAGS): string => `((code & ${hex(flag(name))}) != 0u)`;
  const cases = (statement: (register: string) => string): string =>
    registers.map((name) => `case ${operand(name)}u: { ${statement(`r.${name}`)}; }`).join(' ');
  const read = (name: string, shift: number): string =>
    `var ${name} = Coordinate(); switch ((code >> ${shift}u) & 15u) { default: {} case 1u: { ${name} = ONE; } ${cases((register) => `${name} = ${register}`)} }`;
  return `  for (var step = 0u; next < END; step++) {
    if (step != next) { continue; }
    next++;
    var code = 0u;
    switch (step) { default: {} ${each(instructions.length, (i) => `case ${i}u: { code = ${hex(encoded(instructions[i] as Instruction))}; }`, ' ')} }
    marked = marked || ${has('mark')};
    ${read('value', FIRST)}
    if ${has('jump')} {
      if (select(e_is_zero(e_unpack(value)), !marked, ${has('testsMark')}) == ${has('ifZero')}) { next = code >> ${TO}u; }
      continue;
    }
    ${read('term', TERM)}
    if ${has('product')} {
      ${read('factor', FACTOR)}
      value = e_pack(e_product(e_unpack(value), e_unpack(factor), e_unpack(term)));
    } else if ${has('plus')} {
      value = e_pack(e_plus(e_unpack(value), e_unpack(term)));
    } else if ${has('minus')} {
      value = e_pack(e_minus(e_unpack(value), e_unpack(term)));
    }
    switch ((code >> ${TARGET}u) & 15u) { default: {} ${cases((register) => `${register} = value`)} }
  }`;
}
