/**
 * Emits recorded IR instructions as x86-64 assembly with four lanes (AVX2 and FMA, System V calling convention).
 *
 * Each instruction of the IR becomes one machine instruction, in the same order, so the IR's bounds hold unchanged. The
 * only work is to allocate the 16 vector registers. A C compiler would reorder the instructions and spill most values.
 *
 * A kernel takes up to six pointers, and has no branch. The IR's pointer `x` addresses a quad: the five limbs of four
 * elements, 32 bytes per limb. If the kernel has the parameters `x0` and `x1` instead, these address two packs.
 */
import { type Instruction, liveness, operandsOf } from '../ir.ts';

const VECTOR_BYTES = 32;
const REGISTERS = 16;
const ARGUMENTS = ['rdi', 'rsi', 'rdx', 'rcx', 'r8', 'r9'];

const MNEMONICS: Readonly<Record<string, string>> = {
  'f64x2.add': 'vaddpd',
  'f64x2.sub': 'vsubpd',
  'f64x2.neg': 'vxorpd',
  'i64x2.add': 'vpaddq',
  'i64x2.shr_u': 'vpsrlq',
  'v128.and': 'vpand',
  'v128.or': 'vpor',
};

/** A value that needs no store before it is evicted counts as this many times more distant than its next use. */
const RELOAD_PREFERENCE = 6;

interface Value {
  /** The positions of the instructions that will still read the value, in order. */
  readonly uses: number[];
  /** A memory operand that holds the value. With `isSplat`, it holds one lane. */
  home?: string;
  readonly isSplat?: boolean;
}

/** The vector registers of one kernel, and the instructions emitted so far. */
class Registers {
  readonly lines: string[] = [];
  /** Size in bytes of the stack frame for spilled values. */
  frameBytes = 0;
  readonly #held = new Array<Value | undefined>(REGISTERS).fill(undefined);
  readonly #spilled: Value[] = [];
  #now = 0;
  #operands: readonly Value[] = [];

  /** Starts the instruction at position `now`. Its operands are not evicted. */
  begin(now: number, operands: readonly Value[]): void {
    [this.#now, this.#operands] = [now, operands];
  }

  /** Marks the operands as read, so that the result can take the register of one that has no further use. */
  release(): void {
    for (const operand of this.#operands) operand.uses.shift();
  }

  isHeld = (value: Value): boolean => this.#held.includes(value);

  /** Returns a register or a memory operand that holds `value`. */
  operand(value: Value): string {
    return this.isHeld(value) || value.isSplat ? this.register(value) : (value.home as string);
  }

  /** Returns the register that holds `value`, after loading the value if necessary. */
  register(value: Value): string {
    return this.isHeld(value) ? `ymm${this.#held.indexOf(value)}` : this.copy(value, value);
  }

  /** Returns a new register for `to`, which starts as a copy of `from`. */
  copy(from: Value, to: Value): string {
    const [isHeld, source] = this.isHeld(from) ? [true, this.register(from)] : [false, from.home];
    const register = this.take(to);
    this.lines.push(`${from.isSplat && !isHeld ? 'vbroadcastsd' : 'vmovupd'} ${register}, ${source}`);
    return register;
  }

  /** Gives the register of `from`, which has no further use, to `to`. */
  reuse(from: Value, to: Value): string {
    this.#held[this.#held.indexOf(from)] = to;
    return this.register(to);
  }

  /** Returns a register for `value`, and evicts the value that is needed last (Belady's rule). */
  take(value: Value): string {
    const distances = this.#held.map((other) => {
      const next = other?.uses[0];
      if (other === undefined || next === undefined) return Number.MAX_VALUE;
      return this.#operands.includes(other) ? -1 : (next - this.#now) * (other.home ? RELOAD_PREFERENCE : 1);
    });
    const index = distances.indexOf(Math.max(...distances));
    const evicted = this.#held[index];
    if (evicted?.uses.length && evicted.home === undefined) this.#spill(evicted, index);
    this.#held[index] = value;
    return `ymm${index}`;
  }

  #spill(value: Value, register: number): void {
    const free = this.#spilled.findIndex((other) => other.uses.length === 0 && !this.#operands.includes(other));
    const slot = free < 0 ? this.#spilled.length : free;
    this.#spilled[slot] = value;
    this.frameBytes = this.#spilled.length * VECTOR_BYTES;
    value.home = `[rsp+${slot * VECTOR_BYTES}]`;
    this.lines.push(`vmovupd ${value.home}, ymm${register}`);
  }
}

/** An assembly file, and the C declarations of its kernels. */
export class Assembly {
  readonly declarations: string[] = [];
  /** Upper bound on the stack that a call to a kernel uses, in bytes. */
  stackBytes = 0;
  readonly #functions: string[] = [];
  readonly #constants: bigint[] = [];

  get text(): string {
    return [
      // Without a name, the symbol table would contain that of a temporary file, and builds would differ.
      '.file "kernels.s"',
      '.intel_syntax noprefix',
      '.section .note.GNU-stack,"",@progbits',
      '.section .rodata',
      '.p2align 6',
      'constants:',
      ...this.#constants.map((bits) => `.quad ${bits}, ${bits}, ${bits}, ${bits}`),
      '.text',
      ...this.#functions,
      '',
    ].join('\n');
  }

  /** Adds the kernel `name`. Throws if an instruction has no four-lane form. */
  add(name: string, parameters: readonly string[], instructions: readonly Instruction[]): void {
    const registers = this.#emit(parameters, instructions);
    this.declarations.push(`void ${name}(${parameters.map((parameter) => `const void *${parameter}`).join(', ')});`);
    this.stackBytes = Math.max(this.stackBytes, registers.frameBytes + 2 * VECTOR_BYTES);
    this.#functions.push(
      ...['.p2align 6', `.globl ${name}`, `.hidden ${name}`, `.type ${name}, @function`, `${name}:`],
      ...['mov rax, rsp', `sub rsp, ${registers.frameBytes}`, `and rsp, -${VECTOR_BYTES}`],
      ...registers.lines,
      ...['mov rsp, rax', 'ret', `.size ${name}, .-${name}`],
    );
  }

  #constant(bits: bigint): string {
    if (!this.#constants.includes(bits)) this.#constants.push(bits);
    return `[rip+constants+${VECTOR_BYTES * this.#constants.indexOf(bits)}]`;
  }

  #emit(parameters: readonly string[], instructions: readonly Instruction[]): Registers {
    const address = (pointer: string, offset: number): string => {
      const register = ARGUMENTS[parameters.indexOf(pointer)];
      if (register === undefined) throw new Error(`${pointer} is not one of the kernel's first six parameters`);
      return `[${register}+${offset}]`;
    };
    // The IR's offsets assume two lanes.
    const quad = (at: { pointer: string; offset: number }): string | undefined =>
      parameters.includes(at.pointer) ? address(at.pointer, 2 * at.offset) : undefined;
    const packs = ({ pointer, offset }: { pointer: string; offset: number }): string[] =>
      [0, 1].map((half) => address(`${pointer}${half}`, offset));

    // A value that has a home from the start is read where it is used. A quad that a kernel reads must therefore not
    // be overwritten before the kernel's last use of it: kernels store their results last.
    const values = instructions.map((instruction): Value => {
      if (instruction.op === 'constant') return { uses: [], home: this.#constant(instruction.bits) };
      if (instruction.op === 'splat')
        return { uses: [], home: address(instruction.pointer, instruction.offset), isSplat: true };
      const home = instruction.op === 'load' ? quad(instruction) : undefined;
      return home === undefined ? { uses: [] } : { uses: [], home };
    });
    const live = liveness(instructions);
    const steps = instructions.flatMap((instruction, node) => {
      const result = values[node] as Value;
      if (!live.has(node) || result.home !== undefined) return [];
      return { instruction, result, operands: operandsOf(instruction).map((operand) => values[operand] as Value) };
    });
    for (const [now, { operands }] of steps.entries()) for (const operand of operands) operand.uses.push(now);

    const registers = new Registers();
    const { lines } = registers;
    const low = (register: string): string => register.replace('ymm', 'xmm');
    for (const [now, { instruction, result, operands }] of steps.entries()) {
      registers.begin(now, operands);
      if (instruction.op === 'load') {
        const [to, [first, second]] = [registers.take(result), packs(instruction)];
        lines.push(`vmovupd ${low(to)}, ${first}`, `vinsertf128 ${to}, ${to}, ${second}, 1`);
      } else if (instruction.op === 'store') {
        const from = registers.register(operands[0] as Value);
        registers.release();
        const [first, second] = quad(instruction) ? [quad(instruction)] : packs(instruction);
        if (second === undefined) lines.push(`vmovupd ${first}, ${from}`);
        else lines.push(`vmovupd ${first}, ${low(from)}`, `vextractf128 ${second}, ${from}, 1`);
      } else if (instruction.op === 'apply' && instruction.code === 'f64x2.relaxed_madd') {
        multiplyAdd(registers, result, operands as [Value, Value, Value]);
      } else {
        const mnemonic = 'code' in instruction ? MNEMONICS[instruction.code] : undefined;
        if (mnemonic === undefined) throw new Error(`no AVX2 form of ${JSON.stringify(instruction)}`);
        // Only the second operand can be in memory.
        const isSwapped = mnemonic !== 'vsubpd' && !registers.isHeld(operands[0] as Value);
        const [a, b] = (isSwapped ? [...operands].reverse() : operands) as [Value, Value?];
        const first = registers.register(a);
        const second = b ? registers.operand(b) : 'by' in instruction ? instruction.by : this.#constant(1n << 63n);
        registers.release();
        const to = registers.take(result);
        lines.push(`${mnemonic} ${to}, ${first}, ${second}`);
      }
    }
    return registers;
  }
}

/** Emits result = a * b + c. The instruction overwrites an operand, so one that is still needed is copied first. */
function multiplyAdd(registers: Registers, result: Value, [x, y, c]: readonly [Value, Value, Value]): void {
  const isLastUse = (value: Value): boolean => registers.isHeld(value) && value.uses.length === 1;
  const [a, b] = isLastUse(y) || !registers.isHeld(x) ? [y, x] : [x, y];
  let text: string;
  if (isLastUse(a) && !isLastUse(c) && (registers.isHeld(b) || registers.isHeld(c))) {
    const [form, second, third] = registers.isHeld(b) ? [213, b, c] : [132, c, b];
    const sources = `${registers.register(second)}, ${registers.operand(third)}`;
    text = `vfmadd${form}pd ${registers.reuse(a, result)}, ${sources}`;
  } else {
    const factors = `${registers.register(a)}, ${registers.operand(b)}`;
    text = `vfmadd231pd ${isLastUse(c) ? registers.reuse(c, result) : registers.copy(c, result)}, ${factors}`;
  }
  registers.lines.push(text);
  registers.release();
}
