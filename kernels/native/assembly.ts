/**
 * Emits recorded IR instructions as x86-64 assembly with four lanes (AVX2) or eight (AVX-512), for the System V calling
 * convention.
 *
 * Each instruction of the IR becomes one machine instruction, in the same order, so the IR's bounds hold unchanged. The
 * only work is to allocate the vector registers. A C compiler would reorder the instructions and spill most values.
 *
 * A kernel takes up to six arguments, and has no branch. A pointer normally addresses whole vectors, one for each limb.
 * The prover's memory holds packs instead, which have two lanes. A kernel that works on that memory fills each vector
 * from two or four packs. A pointer then addresses the first pack, and further arguments give the offsets of the others.
 * The first pack is stored last, so it overwrites the result of any other pack whose offset is 0.
 */
import type { NativeTier } from '../../src/prover/node/addon.ts';
import { type Instruction, liveness, operandsOf } from '../ir.ts';

export interface InstructionSet {
  /** The number of doubles in a vector. */
  readonly lanes: number;
  readonly registers: number;
  /** The name of a vector register, without its number. */
  readonly prefix: string;
  /** The suffix of the instructions that insert or extract 128 bits. */
  readonly pairSuffix: string;
}

export const INSTRUCTION_SETS: Readonly<Record<NativeTier, InstructionSet>> = {
  avx2: { lanes: 4, registers: 16, prefix: 'ymm', pairSuffix: 'f128' },
  avx512: { lanes: 8, registers: 32, prefix: 'zmm', pairSuffix: 'f64x2' },
};

/** The parameters with the offsets of the second to fourth pack, in bytes. AVX2 reads only the first. */
const OFFSETS = ['offset1', 'offset2', 'offset3'];
const ARGUMENTS = ['rdi', 'rsi', 'rdx', 'rcx', 'r8', 'r9'];

const MNEMONICS: Readonly<Record<string, string>> = {
  'f64x2.add': 'vaddpd',
  'f64x2.sub': 'vsubpd',
  'f64x2.neg': 'vxorpd',
  'i64x2.add': 'vpaddq',
  'i64x2.shr_u': 'vpsrlq',
  'v128.and': 'vandpd',
  'v128.or': 'vorpd',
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
  readonly #set: InstructionSet;
  readonly #held: (Value | undefined)[];
  readonly #spilled: Value[] = [];
  #now = 0;
  #operands: readonly Value[] = [];

  constructor(set: InstructionSet) {
    this.#set = set;
    this.#held = new Array(set.registers).fill(undefined);
  }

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
    return this.isHeld(value) ? `${this.#set.prefix}${this.#held.indexOf(value)}` : this.copy(value, value);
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
    if (evicted?.uses.length && evicted.home === undefined) this.#spill(evicted);
    this.#held[index] = value;
    return this.register(value);
  }

  #spill(value: Value): void {
    const free = this.#spilled.findIndex((other) => other.uses.length === 0 && !this.#operands.includes(other));
    const slot = free < 0 ? this.#spilled.length : free;
    this.#spilled[slot] = value;
    this.frameBytes = this.#spilled.length * 8 * this.#set.lanes;
    value.home = `[rsp+${slot * 8 * this.#set.lanes}]`;
    this.lines.push(`vmovupd ${value.home}, ${this.register(value)}`);
  }
}

/** An assembly file, and the C declarations of its kernels. */
export class Assembly {
  readonly declarations: string[] = [];
  /** Upper bound on the stack that a call to a kernel uses, in bytes. */
  stackBytes = 0;
  readonly #functions: string[] = [];
  readonly #constants: bigint[] = [];
  readonly #tier: NativeTier;
  readonly #set: InstructionSet;
  readonly #vectorBytes: number;

  constructor(tier: NativeTier) {
    this.#tier = tier;
    this.#set = INSTRUCTION_SETS[tier];
    this.#vectorBytes = 8 * this.#set.lanes;
  }

  get text(): string {
    return [
      // Without a name, the symbol table would contain that of a temporary file, and builds would differ.
      `.file "${this.#tier}.s"`,
      '.intel_syntax noprefix',
      '.section .note.GNU-stack,"",@progbits',
      '.section .rodata',
      '.p2align 6',
      'constants:',
      ...this.#constants.map((bits) => `.quad ${new Array(this.#set.lanes).fill(bits).join(', ')}`),
      '.text',
      ...this.#functions,
      '',
    ].join('\n');
  }

  /**
   * Adds the kernel `name`. Its parameters are `pointers`. If some of these address packs, `toPacks` lists them, and the
   * parameters `OFFSETS` follow. Throws if an instruction has no x86-64 form.
   */
  add(
    name: string,
    pointers: readonly string[],
    toPacks: readonly string[],
    instructions: readonly Instruction[],
  ): void {
    const offsets = toPacks.length > 0 ? OFFSETS : [];
    const registers = this.#emit([...pointers, ...offsets], toPacks, instructions);
    // Both instruction sets are linked into one file, so their symbols must differ.
    const symbol = `${this.#tier}_${name}`;
    const parameters = [...pointers.map((at) => `const void *${at}`), ...offsets.map((offset) => `uint64_t ${offset}`)];
    this.declarations.push(`void ${name}(${parameters.join(', ')}) __asm__("${symbol}");`);
    this.stackBytes = Math.max(this.stackBytes, registers.frameBytes + 2 * this.#vectorBytes);
    this.#functions.push(
      ...['.p2align 6', `.globl ${symbol}`, `.hidden ${symbol}`, `.type ${symbol}, @function`, `${symbol}:`],
      ...['mov rax, rsp', `sub rsp, ${registers.frameBytes}`, `and rsp, -${this.#vectorBytes}`],
      ...registers.lines,
      ...['mov rsp, rax', 'ret', `.size ${symbol}, .-${symbol}`],
    );
  }

  #constant(bits: bigint): string {
    if (!this.#constants.includes(bits)) this.#constants.push(bits);
    return `[rip+constants+${this.#vectorBytes * this.#constants.indexOf(bits)}]`;
  }

  #emit(parameters: readonly string[], toPacks: readonly string[], instructions: readonly Instruction[]): Registers {
    const { lanes, prefix, pairSuffix } = this.#set;
    const argument = (parameter: string): string => {
      const register = ARGUMENTS[parameters.indexOf(parameter)];
      if (register === undefined) throw new Error(`${parameter} is not one of the kernel's first six parameters`);
      return register;
    };
    type Access = { readonly pointer: string; readonly offset: number };
    const address = ({ pointer, offset }: Access): string => `[${argument(pointer)}+${offset}]`;
    // The IR's offsets assume two lanes.
    const vector = ({ pointer, offset }: Access): string | undefined =>
      toPacks.includes(pointer) ? undefined : address({ pointer, offset: (offset * lanes) / 2 });
    const laterPacks = ({ pointer, offset }: Access): string[] =>
      OFFSETS.slice(0, lanes / 2 - 1).map((pack) => `[${argument(pointer)}+${argument(pack)}+${offset}]`);

    // A value that has a home from the start is read where it is used. A vector that a kernel reads must therefore not
    // be overwritten before the kernel's last use of it: kernels store their results last.
    const values = instructions.map((instruction): Value => {
      if (instruction.op === 'constant') return { uses: [], home: this.#constant(instruction.bits) };
      if (instruction.op === 'splat') return { uses: [], home: address(instruction), isSplat: true };
      const home = instruction.op === 'load' ? vector(instruction) : undefined;
      return home === undefined ? { uses: [] } : { uses: [], home };
    });
    const live = liveness(instructions);
    const steps = instructions.flatMap((instruction, node) => {
      const result = values[node] as Value;
      if (!live.has(node) || result.home !== undefined) return [];
      return { instruction, result, operands: operandsOf(instruction).map((operand) => values[operand] as Value) };
    });
    for (const [now, { operands }] of steps.entries()) for (const operand of operands) operand.uses.push(now);

    const registers = new Registers(this.#set);
    const { lines } = registers;
    const low = (register: string): string => register.replace(prefix, 'xmm');
    for (const [now, { instruction, result, operands }] of steps.entries()) {
      registers.begin(now, operands);
      if (instruction.op === 'load') {
        const to = registers.take(result);
        lines.push(`vmovupd ${low(to)}, ${address(instruction)}`);
        lines.push(...laterPacks(instruction).map((at, i) => `vinsert${pairSuffix} ${to}, ${to}, ${at}, ${i + 1}`));
      } else if (instruction.op === 'store') {
        const from = registers.register(operands[0] as Value);
        registers.release();
        const to = vector(instruction);
        if (to === undefined) {
          lines.push(...laterPacks(instruction).map((at, i) => `vextract${pairSuffix} ${at}, ${from}, ${i + 1}`));
          lines.push(`vmovupd ${address(instruction)}, ${low(from)}`);
        } else lines.push(`vmovupd ${to}, ${from}`);
      } else if (instruction.op === 'apply' && instruction.code === 'f64x2.relaxed_madd') {
        multiplyAdd(registers, result, operands as [Value, Value, Value]);
      } else {
        const mnemonic = 'code' in instruction ? MNEMONICS[instruction.code] : undefined;
        if (mnemonic === undefined) throw new Error(`no x86-64 form of ${JSON.stringify(instruction)}`);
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
