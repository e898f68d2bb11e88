/**
 * The language of the curve formulas, from which machine.ts generates WGSL, and the check of their ranges.
 *
 * A line is one of these, where an operand is a register, `0` or `1`:
 * - `a = b`, `a = b + c`, `a = b - c`, `a = b * c` and `a = b * c - d`.
 * - `mark`, which sets a flag until the end of the run.
 * - `goto LABEL`, which may follow `if a` (a is not 0), `unless a` or `unless marked`. A jump must go forward, to a
 *   program or to `END`. Without one, a program continues with the next.
 */
import { Q } from '../../../../common/core/index.ts';
import { LIMB_MAX, VALUE_LIMIT, WIDE_LIMBS } from './wide-limbs.ts';

export interface Formulas {
  /** The registers that pass from one run to the next, each with its largest magnitude in multiples of the modulus. */
  readonly kept: Readonly<Record<string, number>>;
  /** Likewise, the registers that a shader sets before a run. */
  readonly given: Readonly<Record<string, number>>;
  readonly scratch: readonly string[];
  readonly programs: Readonly<Record<string, readonly string[]>>;
  /** The programs with which a run may begin. */
  readonly entries: readonly string[];
}

export type Instruction =
  | {
      readonly kind: 'assign';
      readonly target: string;
      readonly first: string;
      readonly factor: string | undefined;
      readonly isSum: boolean;
      readonly term: string | undefined;
      /** The factors that are sums, and must be carried first. */
      carried: readonly string[];
    }
  | { readonly kind: 'mark' }
  /** Jumps if `tested`, an operand or `marked`, is zero or is not, as `ifZero` says. */
  | { readonly kind: 'jump'; readonly tested: string; readonly ifZero: boolean; readonly to: number };

export interface Compiled {
  readonly registers: readonly string[];
  readonly instructions: readonly Instruction[];
  /** The index of each program's first instruction, and of `END`. */
  readonly labels: ReadonlyMap<string, number>;
}

const ASSIGNMENT = /^(\w+) = (\w+)(?: \* (\w+)(?! \+))?(?: ([+-]) (\w+))?$/;
const JUMP = /^(?:(if|unless) (\w+) )?goto (\w+)$/;

/** Throws a `SyntaxError` for an invalid line, and a `RangeError` for one that can exceed the ranges of wide limbs. */
export function compile(formulas: Formulas): Compiled {
  const labels = new Map<string, number>();
  const lines: string[] = [];
  for (const [name, program] of Object.entries({ ...formulas.programs, END: [] })) {
    labels.set(name, lines.length);
    lines.push(...program);
  }
  const instructions = lines.map((line, at): Instruction => {
    if (line === 'mark') return { kind: 'mark' };
    const [, target, first, factor, sign, term] = ASSIGNMENT.exec(line) ?? [];
    if (target && first) return { kind: 'assign', target, first, factor, isSum: sign === '+', term, carried: [] };
    const [, condition, tested = '0', label = ''] = JUMP.exec(line) ?? [];
    const to = labels.get(label) ?? -1;
    if (to <= at) throw new SyntaxError(`neither an assignment nor a forward jump: ${line}`);
    return { kind: 'jump', tested, ifZero: condition !== 'if', to };
  });
  const registers = [...Object.keys(formulas.kept), ...Object.keys(formulas.given), ...formulas.scratch];
  const compiled = { registers, instructions, labels };
  trackRanges(formulas, compiled, lines);
  return compiled;
}

/** The largest magnitudes of an element's limbs, and of its value in multiples of the modulus. */
interface Range {
  readonly limb: number;
  readonly value: number;
}
type Ranges = ReadonlyMap<string, Range>;

const VALUE_MAX = Number(VALUE_LIMIT) / Number(Q);
const factorRange = (value: number): Range => ({ limb: LIMB_MAX.factor, value });

/** A register that only one of two paths has set stays unset. */
function joined(a: Ranges | undefined, b: Ranges): Ranges {
  const both = new Map<string, Range>();
  for (const [name, { limb, value }] of b) {
    const other = (a ?? b).get(name);
    if (other) both.set(name, { limb: Math.max(limb, other.limb), value: Math.max(value, other.value) });
  }
  return both;
}

/** Follows the ranges of the registers along every path, and fills in `carried`. Narrow limbs reduce each result instead. */
function trackRanges({ kept, given, entries }: Formulas, { instructions, labels }: Compiled, lines: string[]): void {
  const declared = Object.entries({ 1: 1, ...kept, ...given });
  const initial = new Map(declared.map(([name, value]) => [name, factorRange(value)]));
  initial.set('0', { limb: 0, value: 0 });
  const before = new Map<number | undefined, Ranges>(entries.map((name) => [labels.get(name), initial]));
  const reach = (at: number, ranges: Ranges): unknown => before.set(at, joined(before.get(at), ranges));
  for (const [at, instruction] of instructions.entries()) {
    const ranges = new Map(before.get(at));
    const rangeOf = (name = '0'): Range => {
      const range = ranges.get(name);
      if (range === undefined) throw new SyntaxError(`${name} may be unset: ${lines[at]}`);
      return range;
    };
    if (instruction.kind === 'assign') {
      const { target, first, factor, term } = instruction;
      let result = { limb: rangeOf(first).limb + rangeOf(term).limb, value: rangeOf(first).value };
      if (factor !== undefined) {
        instruction.carried = [...new Set([first, factor])].filter((name) => rangeOf(name).limb > LIMB_MAX.factor);
        for (const name of instruction.carried) ranges.set(name, factorRange(rangeOf(name).value));
        // A product in G2 is a sum of two. The reduction adds a little more than half of the modulus.
        const product = (2 * result.value * rangeOf(factor).value * Number(Q)) / Number(WIDE_LIMBS.factor);
        result = factorRange(product + 0.501);
      }
      result = { ...result, value: result.value + rangeOf(term).value };
      if (result.limb > LIMB_MAX.sum) throw new RangeError(`a limb can exceed the bound on columns: ${lines[at]}`);
      if (result.value >= VALUE_MAX) throw new RangeError(`a value can exceed 256 bits: ${lines[at]}`);
      ranges.set(target, result);
    }
    if (instruction.kind === 'jump') reach(instruction.to, ranges);
    const alwaysJumps = instruction.kind === 'jump' && instruction.tested === '0';
    if (!alwaysJumps) reach(at + 1, ranges);
  }
  for (const [name, valueMax] of Object.entries(kept)) {
    const { limb, value } = (before.get(instructions.length) as Ranges).get(name) as Range;
    if (limb > LIMB_MAX.factor || value > valueMax) throw new RangeError(`${name} can end outside its range`);
  }
}
