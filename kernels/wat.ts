/**
 * Emits recorded IR instructions as WebAssembly text.
 *
 * Two optimizations reduce an fma2 multiplication from about 740 to 430 x64 instructions on Node 20:
 * - Constants are loaded from memory, because V8 needs three instructions to build a v128.const.
 * - Each result is made to depend on the previous result; see `after`.
 */
import { type Instruction, IrBuilder, liveness, operandsOf } from './ir.ts';

export interface Target {
  /** Whether to enforce the instruction order and keep frequently used constants in registers. */
  readonly isOrdered?: boolean;
}

const VECTOR_BYTES = 16;

/** Vector constants in linear memory, starting at address 0. Each constant has the same value in both lanes. */
export class ConstantPool {
  readonly #addresses = new Map<bigint, number>();
  address(bits: bigint): number {
    const known = this.#addresses.get(bits);
    if (known !== undefined) return known;
    const address = this.#addresses.size * VECTOR_BYTES;
    this.#addresses.set(bits, address);
    return address;
  }
  /** Returns the 64-bit pattern of the constant at `address`. */
  bitsAt(address: number): bigint | undefined {
    return [...this.#addresses.keys()][address / VECTOR_BYTES];
  }
  get size(): number {
    return this.#addresses.size * VECTOR_BYTES;
  }
  /** The contents of the data segment as an escaped string. */
  get data(): string {
    let text = '';
    for (const bits of this.#addresses.keys()) {
      let word = '';
      for (let i = 0n; i < 8n; i++) word += `\\${((bits >> (8n * i)) & 0xffn).toString(16).padStart(2, '0')}`;
      text += word.repeat(VECTOR_BYTES / 8);
    }
    return text;
  }
}

/** Returns the WebAssembly text of a function with i32 parameters. `body` records the function's instructions. */
export function kernelFunction(
  name: string,
  parameters: readonly string[],
  target: Target,
  pool: ConstantPool,
  body: (ir: IrBuilder) => void,
): string {
  const ir = new IrBuilder();
  body(ir);
  return render(name, parameters, ir.instructions, target, pool);
}

/**
 * A constant is loaded again if more than this many instructions have been emitted since its last use. Frequently used
 * constants therefore stay in registers, and the other constants do not occupy a register.
 */
const RELOAD_DISTANCE = 20;

/**
 * Returns an expression that equals `value` but cannot be scheduled before `previous`.
 *
 * V8's TurboFan compiler orders pure instructions by their dependencies alone. It interleaves many limb products and
 * then spills most of them to the stack. A shuffle that selects only its first operand adds a dependency that preserves
 * the generator's order, and compiles to no machine instruction.
 */
const after = (previous: string, value: string): string =>
  `(i8x16.shuffle 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 ${value} ${previous})`;

function render(
  name: string,
  parameters: readonly string[],
  instructions: readonly Instruction[],
  target: Target,
  pool: ConstantPool,
): string {
  const live = liveness(instructions);
  const locals = new Set<string>();
  const lines: string[] = [];
  const local = (node: number): string => `$v${node}`;
  const assign = (variable: string, text: string): void => {
    locals.add(`(local ${variable} v128)`);
    lines.push(`(local.set ${variable} ${text})`);
  };
  /** For each constant, the value of `emitted` at the constant's last use. */
  const lastUse = new Map<number, number>();
  let emitted = 0;
  let previous: number | undefined;

  const value = (node: number): string => {
    const instruction = instructions[node];
    if (instruction?.op === 'constant') {
      const load = `(v128.load offset=${pool.address(instruction.bits)} (i32.const 0))`;
      if (!target.isOrdered) return load;
      if (emitted - (lastUse.get(node) ?? Number.NEGATIVE_INFINITY) > RELOAD_DISTANCE) assign(local(node), load);
      lastUse.set(node, emitted);
    }
    return `(local.get ${local(node)})`;
  };

  instructions.forEach((instruction, node) => {
    if (!live.has(node) || instruction.op === 'constant') return;
    emitted += 1;
    let text = expression(instruction, value);
    if (instruction.op === 'store' || (instruction.op === 'text' && instruction.effect)) {
      lines.push(text);
      return;
    }
    if (target.isOrdered && instruction.op !== 'load') {
      if (previous !== undefined && !operandsOf(instruction).includes(previous)) text = after(value(previous), text);
      previous = node;
    }
    assign(local(node), text);
  });

  const signature = parameters.map((parameter) => `(param $${parameter} i32)`).join(' ');
  return [`(func $${name} ${signature}`, ...locals, ...lines, ')'].join('\n  ');
}

function expression(instruction: Instruction, value: (node: number) => string): string {
  switch (instruction.op) {
    case 'load':
      return `(v128.load offset=${instruction.offset} (local.get $${instruction.pointer}))`;
    case 'splat':
      return `(v128.load64_splat offset=${instruction.offset} (local.get $${instruction.pointer}))`;
    case 'store':
      return `(v128.store offset=${instruction.offset} (local.get $${instruction.pointer}) ${value(
        instruction.args[0] as number,
      )})`;
    case 'shift':
      return `(${instruction.code} ${value(instruction.args[0] as number)} (i32.const ${instruction.by}))`;
    case 'apply':
      return `(${instruction.code} ${instruction.args.map(value).join(' ')})`;
    case 'text':
      return instruction.text.replace(/\{(\d)\}/g, (_, i: string) => value(instruction.args[Number(i)] as number));
    case 'constant':
      throw new Error('a constant must be emitted as an operand, not as an instruction');
  }
}
