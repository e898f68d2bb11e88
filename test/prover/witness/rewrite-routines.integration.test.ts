/**
 * A differential fuzzer for the field routines of a rewritten calculator. It calls each routine of the rewritten and
 * the original module with the same memory, and compares both with BigInt.
 *
 * An element takes 40 bytes: a signed 32-bit value, a word of flags and a 256-bit value. A routine may change the
 * representation of its operands, so the fuzzer compares values.
 */
import assert from 'node:assert/strict';
import { before, describe, it } from 'node:test';
import { inspect, isDeepStrictEqual } from 'node:util';
import { R } from '../../../src/common/index.ts';
import { sha256Hex } from '../../../src/common/node/index.ts';
import { writeSections } from '../../../src/prover/witness/module.ts';
import { rewriteCalculator } from '../../../src/prover/witness/rewrite.ts';
import { SEED, scaled } from '../../support/scale.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { COMPILERS, compile } from './compilers.ts';
import { BOUNDARIES, mod, OPERATORS, power, randomElement, signed } from './field-semantics.ts';
import { functionIndexes, instantiateWith } from './modules.ts';

/** The operands that are tried in every representation. The others get a random one. */
const IN_EVERY_FORM = scaled([], BOUNDARIES);
const MONTGOMERY = mod(2n ** 256n);
const MONTGOMERY_INVERSE = power(MONTGOMERY, R - 2n);

/** The flags of each representation. A short element in Montgomery form holds its value in both parts. */
const FLAGS = { short: 0, shortMontgomery: 0x40000000, long: 0x80000000, longMontgomery: 0xc0000000 };
type Form = keyof typeof FLAGS;
const FORMS = Object.keys(FLAGS) as Form[];
const formsOf = (value: bigint): Form[] => FORMS.slice(BigInt.asIntN(32, signed(value)) === signed(value) ? 0 : 2);

/** Address ranges that circom's routines use for intermediate values. Constants lie between them. */
const SCRATCH = [
  [8, 88],
  [92, 128],
  [160, 608],
  [992, 1920],
] as const;
/** The address from which memory belongs to the circuit. */
const CIRCUIT_AT = 2032;
/** Addresses of three elements with gaps between them. As in a circuit, they are aligned to only four bytes. */
const SLOTS = [20_004, 20_084, 20_168] as const;
/** The slots of the result and of the two operands. */
const ALIASES = { none: [0, 1, 2], 'a=b': [0, 1, 1], 'r=a': [1, 1, 2], 'r=b': [2, 1, 2], 'r=a=b': [1, 1, 1] } as const;
type Alias = keyof typeof ALIASES;

/**
 * The cases in which circom's routine overwrites an operand before it has read it, and so differs from BigInt. A circuit
 * reaches `pow` with `a=b` by writing `x ** x`, so the rewritten routine must give circom's result there. No circuit
 * reaches the others, in which circom's result can depend on earlier calls, so the result of BigInt is also accepted.
 */
const CIRCOM_DEFECTS: Readonly<Record<string, readonly Alias[]>> = {
  div: ['r=a', 'r=a=b'],
  mod: ['r=b', 'r=a=b'],
  pow: ['a=b', 'r=b', 'r=a=b'],
  shl: ['r=a', 'r=a=b'],
  shr: ['r=a', 'r=a=b'],
};

interface Routine {
  /** Takes one or two operands. */
  readonly apply: (a: bigint, b: bigint) => bigint | boolean;
  /** True if the routine has no parameter for the address of a result. It returns an integer or nothing. */
  readonly isQuery?: true;
  /** The form in which the routine must leave its operand, in which case it returns nothing. */
  readonly leaves?: readonly Form[];
}

/** The routines that circuit code calls, and the routines on elements that those call. */
const ROUTINES: Readonly<Record<string, Routine>> = {
  ...OPERATORS,
  copy: { apply: (a) => a },
  inv: { apply: (a) => power(a, R - 2n) },
  isTrue: { isQuery: true, apply: (a) => a !== 0n },
  isNegative: { isQuery: true, apply: (a) => signed(a) < 0n },
  toInt: { isQuery: true, apply: (a) => BigInt.asIntN(32, signed(a)) },
  eqR: { isQuery: true, apply: (a, b) => a === b },
  gtR: { isQuery: true, apply: (a, b) => signed(a) > signed(b) },
  toLongNormal: { isQuery: true, apply: (_) => 0n, leaves: ['long'] },
  toNormal: { isQuery: true, apply: (_) => 0n, leaves: ['short', 'shortMontgomery', 'long'] },
  toMontgomery: { isQuery: true, apply: (_) => 0n, leaves: ['shortMontgomery', 'longMontgomery'] },
};
/** Routines that take about a millisecond in circom's module or with BigInt, and are given fewer cases. */
const SLOW = ['div', 'inv', 'pow'];

interface Operand {
  readonly value: bigint;
  readonly form: Form;
}

/** Writes an element. The parts that its form does not use keep their previous bytes. */
function write(memory: Buffer, at: number, { value, form }: Operand): void {
  memory.writeUInt32LE(FLAGS[form], at + 4);
  if (form.startsWith('short')) memory.writeInt32LE(Number(signed(value)), at);
  if (form === 'short') return;
  const long = form === 'long' ? value : mod(value * MONTGOMERY);
  memory.set(Buffer.from(long.toString(16).padStart(64, '0'), 'hex').reverse(), at + 8);
}

const formAt = (memory: Buffer, at: number) => FORMS.find((form) => FLAGS[form] === memory.readUInt32LE(at + 4));

/** Returns the value of an element, or the reason why the other routines could not use the element. */
function read(memory: Buffer, at: number): bigint | string {
  const [form, short] = [formAt(memory, at), mod(BigInt(memory.readInt32LE(at)))];
  if (form === undefined) return 'unknown flags';
  if (form === 'short') return short;
  const long = BigInt(
    `0x${Buffer.from(memory.subarray(at + 8, at + 40))
      .reverse()
      .toString('hex')}`,
  );
  if (long >= R) return 'not reduced';
  const value = form === 'long' ? long : mod(long * MONTGOMERY_INVERSE);
  return form === 'shortMontgomery' && value !== short ? 'the two parts differ' : value;
}

/** Returns the result and the two operands after a call, or the trap, according to BigInt. */
function expectedOf(name: string, apply: Routine['apply'], alias: Alias, a: bigint, b: bigint): bigint[] | string {
  if (b === 0n && ['idiv', 'mod'].includes(name)) return 'RuntimeError: divide by zero';
  const [result, [resultSlot, aSlot, bSlot]] = [BigInt(apply(a, b)), ALIASES[alias]];
  return [result, aSlot === resultSlot ? result : a, bSlot === resultSlot ? result : b];
}

type Instance = ReturnType<typeof instantiateWith>;

/** Returns a copy of the memory without the scratch ranges and the slots. */
function memoryOutside({ memory }: Instance): Buffer {
  const copy = Buffer.from(memory);
  for (const [from, to] of [...SCRATCH, ...SLOTS.map((at) => [at, at + 40])]) copy.fill(0, from, to);
  return copy;
}

/** Yields every pair of boundary values or a sample of them, and then random pairs. */
function* operandPairs(random: SeededRandom, oneIn: number): Generator<[bigint, bigint]> {
  // Some elements have a boundary value as their Montgomery form.
  const element = (): bigint => mod(randomElement(random) * (random.below(8) === 0 ? MONTGOMERY_INVERSE : 1n));
  for (const a of BOUNDARIES) for (const b of BOUNDARIES) if (random.below(oneIn) === 0) yield [a, b];
  for (let i = 0; i < scaled(1_500, 15_000) / oneIn; i++) {
    const [a, b] = [element(), element()];
    // Related operands give equal values, exact quotients and extreme remainders.
    const related = [a, -a, a * b, a * b - 1n, a * BigInt.asUintN(32, b) + a - 1n][random.below(20)];
    yield related === undefined ? [a, b] : [mod(related), a];
  }
}

for (const [release, compiler] of Object.entries(COMPILERS)) {
  describe(`the rewritten field routines of circom ${release}`, () => {
    const random = new SeededRandom(SEED + release.length + compiler.length);
    const pick = <T>(items: readonly T[]): T => items[random.below(items.length)] as T;
    const noise = random.bytes(4_096).fill(0, 0, 1_024);
    let instances: readonly Instance[];
    before(async () => {
      const { wasm } = await compile(compiler, 'template T() { signal input a; } component main = T();');
      const routines = new Map([...functionIndexes(wasm)].filter(([name]) => name.startsWith('Fr_')));
      const rewritten = rewriteCalculator(wasm, sha256Hex) ?? assert.fail('the calculator is not recognized');
      instances = [wasm, writeSections(rewritten)].map((module) => instantiateWith(module, routines));
      for (const { memory } of instances) memory.fill(noise, CIRCUIT_AT);
    });

    function compare(name: string, { apply, isQuery, leaves }: Routine, alias: Alias, a: Operand, b: Operand): void {
      const [resultAt, aAt, bAt] = ALIASES[alias].map((slot) => SLOTS[slot]) as [number, number, number];
      const noiseAt = random.below(noise.length - 120);
      const [original, rewritten] = instances.map(({ memory, call }) => {
        SLOTS.forEach((at, i) => void memory.set(noise.subarray(noiseAt + 40 * i, noiseAt + 40 * i + 40), at));
        write(memory, bAt, b);
        write(memory, aAt, a);
        try {
          const returned = call(`Fr_${name}`, ...(isQuery ? [] : [resultAt]), aAt, bAt);
          const result = isQuery ? BigInt(returned ?? 0) : read(memory, resultAt);
          if (leaves && !leaves.includes(formAt(memory, aAt) as Form)) return 'the operand has the wrong form';
          return [result, read(memory, aAt), read(memory, bAt)];
        } catch (error) {
          return String(error);
        }
      });
      const expected = expectedOf(name, apply, alias, a.value, b.value);
      const acceptable = !CIRCOM_DEFECTS[name]?.includes(alias)
        ? [[expected, expected]]
        : [[original, original], ...(alias === 'a=b' ? [] : [[original, expected]])];
      if (acceptable.some((outcomes) => isDeepStrictEqual([original, rewritten], outcomes))) return;
      assert.fail(inspect({ seed: SEED, name, alias, a, b, expected, original, rewritten }));
    }

    for (const [name, routine] of Object.entries(ROUTINES)) {
      it(`Fr_${name} agrees with circom's routine and with BigInt, and changes no other memory`, () => {
        const untouched = instances.map(memoryOutside);
        const aliases: Alias[] = routine.isQuery ? ['a=b'] : ['a=b', 'r=a', 'r=b', 'r=a=b'];
        const oneIn = (SLOW.includes(name) ? 10 : 1) * (routine.apply.length === 1 ? 4 : 1);
        const someForms = (value: bigint): Form[] =>
          IN_EVERY_FORM.includes(value) ? formsOf(value) : [pick(formsOf(value))];
        for (const [x, y] of operandPairs(random, scaled(4, 1) * oneIn)) {
          for (const a of someForms(x).map((form) => ({ value: x, form }))) {
            for (const b of someForms(y).map((form) => ({ value: y, form }))) {
              compare(name, routine, 'none', a, b);
              const alias = pick(aliases);
              compare(name, routine, alias, a, alias.endsWith('a=b') ? a : b);
            }
          }
        }
        assert.ok(instances.every((instance, i) => untouched[i]?.equals(memoryOutside(instance))));
      });
    }

    it("Fr_copyn copies the same bytes as circom's routine, also between overlapping arrays", () => {
      for (let i = 0; i < 200; i++) {
        const [to, from, count] = [random.below(8), random.below(8), random.below(6)];
        const [original, rewritten] = instances.map(({ memory, call }) => {
          memory.fill(noise, 30_000, 31_000);
          call('Fr_copyn', 30_044 + 40 * to, 30_044 + 40 * from, count);
          return memory.subarray(30_000, 31_000);
        });
        assert.deepEqual(rewritten, original, `${count} elements from ${from} to ${to}`);
      }
    });
  });
}
