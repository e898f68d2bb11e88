/**
 * Generates a small register machine in WGSL that interprets curve formulas.
 *
 * Drivers take half a minute to compile a formula with a dozen inlined multiplications. The interpreter contains only
 * one multiplication, one load and one store. The interpreter's registers hold coordinates as packed 32-bit words
 * instead of limbs, so that the shader needs fewer hardware registers.
 *
 * Instructions are `a = b * c`, `a = b * c - d`, `a = b + c`, `a = b - c` and `a = b`. The target and first operand may
 * be a memory slot, `[n]`. A suffix `? name` runs the WGSL in `jumps[name]`, which may set `next` to a program name or
 * `END`. Otherwise, each program falls through to the next.
 *
 * All threads step through the instructions with one counter, and a thread skips those before its own `next`. Threads
 * that started in different programs, or took different jumps, therefore execute a multiplication together instead of
 * one after another. For this reason, every jump must go forward.
 */
import { each, hex } from './limbs.ts';

export interface Machine {
  readonly registers: readonly string[];
  readonly programs: Readonly<Record<string, readonly string[]>>;
  readonly jumps: Readonly<Record<string, string>>;
  /**
   * WGSL expression that reads a coordinate from memory. It may use `at`, the four values that the shader passed to
   * `run`, and `slot`, the number in the instruction's memory operand (3 for `[3]`).
   */
  readonly load: string;
  /** WGSL statement that writes the coordinate `value` to memory. It may use `at` and `slot`, as `load` does. */
  readonly store: string;
}

// Bit offsets of an instruction's four 4-bit operands. The operation flags and one bit per jump follow them.
const FIRST = 0;
const FACTOR = 4;
const TERM = 8;
const TARGET = 12;
const FLAGS = { product: 1 << 16, add: 1 << 17, subtract: 1 << 18, load: 1 << 19, store: 1 << 20 } as const;
const JUMPS = 21;
const LINE = /^(\w+|\[\d+\]) = (\w+|\[\d+\])(?: \* (\w+))?(?: ([+-]) (\w+))?(?: \? (\w+))?$/;

/**
 * Generates `struct Registers`, a constant per program, and `fn run(program, registers, at) -> Registers`. Requires the
 * `e_*` functions from curve.ts. A shader should call `run` from only one place, because drivers inline every call,
 * which adds compile time. Throws a `SyntaxError` if an instruction is invalid or can jump backward.
 */
export function machineSource({ registers, programs, jumps, load, store }: Machine): string {
  const code: number[] = [];
  const begun = new Set<string>();
  const starts = Object.entries(programs).map(([name, lines]) => {
    const start = code.length;
    begun.add(name);
    code.push(...lines.map((line) => instruction(registers, jumps, begun, line)));
    return `const ${name} = ${start}u;`;
  });
  const label = (i: number): string => (i === 0 ? 'default' : `case ${i}u`);
  const cases = (statement: (register: string) => string): string =>
    each(registers.length, (i) => `        ${label(i)}: { ${statement(`r.${registers[i]}`)}; }`, '\n');
  const chosen = (name: string, shift: number): string => `switch ((code >> ${shift}u) & 15u) {
${cases((register) => `${name} = ${register}`)}
      }`;
  const has = (flags: number): string => `(code & ${hex(flags)}) != 0u`;
  return `${starts.join('\n')}
const END = ${code.length}u;
struct Registers { ${registers.map((name) => `${name}: Coordinate`).join(', ')} }
fn instruction(i: u32) -> u32 {
  switch (i) {
${each(code.length, (i) => `    case ${i}u: { return ${hex(code[i] as number)}; }`, '\n')}
    default: { return 0u; }
  }
}
fn load(at: vec4u, slot: u32) -> Coordinate { return ${load}; }
fn store(at: vec4u, slot: u32, value: Coordinate) { ${store} }
fn run(program: u32, registers: Registers, at: vec4u) -> Registers {
  var r = registers;
  var next = program;
  for (var step = 0u; next < END; step++) {
    if (step != next) { continue; }
    let code = instruction(step);
    next++;
    var value = Coordinate();
    if (${has(FLAGS.load)}) { value = load(at, code & 15u); } else {
      ${chosen('value', FIRST)}
    }
    if (${has(FLAGS.product | FLAGS.add | FLAGS.subtract)}) {
      var result = e_unpack(value);
      var other = value;
      if (${has(FLAGS.product)}) {
      ${chosen('other', FACTOR)}
      result = e_mul(result, e_unpack(other));
      }
      if (${has(FLAGS.add | FLAGS.subtract)}) {
      ${chosen('other', TERM)}
      if (${has(FLAGS.add)}) { result = e_add(result, e_unpack(other)); } else { result = e_sub(result, e_unpack(other)); }
      }
      value = e_pack(result);
    }
    if (${has(FLAGS.store)}) { store(at, (code >> ${TARGET}u) & 15u, value); } else {
      switch ((code >> ${TARGET}u) & 15u) {
${cases((register) => `${register} = value`)}
      }
    }
${Object.values(jumps)
  .map((jump, i) => `    if (${has(1 << (JUMPS + i))}) { ${jump} }`)
  .join('\n')}
  }
  return r;
}
`;
}

/** Encodes one instruction. `begun` holds the names of the programs that start at or before it. */
function instruction(
  registers: readonly string[],
  jumps: Machine['jumps'],
  begun: ReadonlySet<string>,
  line: string,
): number {
  const [, target, first, factor, sign, term, jump] = LINE.exec(line) ?? [];
  const number = (name = registers[0] as string): number => {
    const i = name.startsWith('[') ? Number(name.slice(1, -1)) : registers.indexOf(name);
    if (i < 0 || i > 15) throw new SyntaxError(`unknown register ${name}: ${line}`);
    return i;
  };
  if (target === undefined || first === undefined) throw new SyntaxError(`invalid instruction: ${line}`);
  let code =
    (number(first) << FIRST) | (number(factor) << FACTOR) | (number(term) << TERM) | (number(target) << TARGET);
  if (first.startsWith('[')) code |= FLAGS.load;
  if (target.startsWith('[')) code |= FLAGS.store;
  if (factor !== undefined) code |= FLAGS.product;
  if (sign !== undefined) code |= sign === '+' ? FLAGS.add : FLAGS.subtract;
  if (jump === undefined) return code;
  const source = jumps[jump];
  if (source === undefined) throw new SyntaxError(`unknown jump ${jump}: ${line}`);
  const behind = source.split(/\W+/).find((word) => begun.has(word));
  if (behind !== undefined) throw new SyntaxError(`backward jump to ${behind}: ${line}`);
  return code | (1 << (JUMPS + Object.keys(jumps).indexOf(jump)));
}

/** Counts the multiplications in a list of instructions. */
export const productsIn = (lines: readonly string[]): number => lines.filter((line) => line.includes('*')).length;
