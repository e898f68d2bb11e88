/**
 * Mutation tests for the kernel fuzzer. Each mutant drops a carry, or makes the constant operand of an addition off by
 * one. The fuzzer must detect every mutant.
 */
import assert from 'node:assert/strict';
import { before, describe, it } from 'node:test';
import binaryen from 'binaryen';
import { primeFieldKernels } from '../../../kernels/field-kernels.ts';
import { fmaRepresentation } from '../../../kernels/fma-arithmetic.ts';
import { intRepresentation } from '../../../kernels/int-arithmetic.ts';
import { ConstantPool, type Target } from '../../../kernels/wat.ts';
import { Q } from '../../../src/common/index.ts';
import type { Kernels, KernelTier } from '../../../src/prover/kernels/index.ts';
import { IS_FUSED, testKernels } from '../../support/kernels.ts';
import { scaled } from '../../support/scale.ts';
import { fuzzKernels } from './harness.ts';

const CASES = 2_000;
const ZERO = '(v128.const i64x2 0x0 0x0)';
/** The bit pattern of 2^-51, the factor that moves an f64 carry into the next limb. */
const DIGITS = '0x3cc0000000000000';
const TARGET: Target = { isOrdered: true };

const REPRESENTATIONS: Partial<Record<KernelTier, (pool: ConstantPool) => string[]>> = {
  fma2: (pool) =>
    primeFieldKernels({
      name: 'fq',
      modulus: Q,
      representation: fmaRepresentation(),
      target: TARGET,
      pool,
    }),
  int2: (pool) =>
    primeFieldKernels({ name: 'fq', modulus: Q, representation: intRepresentation, target: TARGET, pool }),
};

const KERNELS = [
  ['mul', 'multiplication'],
  ['add', 'addition'],
  ['sub', 'subtraction'],
  ['sqr', 'squaring'],
  ['mulsub', 'multiplication by a difference'],
] as const;

interface Mutant {
  readonly description: string;
  readonly lines: readonly string[];
}

/**
 * Returns variants of a WebAssembly function that each drop one carry or increase one added constant by 1. `lines` is
 * the function's text, with one instruction per line.
 */
function mutantsOf(lines: readonly string[]): Mutant[] {
  const constants = new Map<string, string>();
  for (const line of lines) {
    const found = /\(local\.set \$(v\d+) \(v128\.const i64x2 (0x[0-9a-f]+) /.exec(line);
    if (found) constants.set(found[1] as string, found[2] as string);
  }
  const changed = (i: number, line: string): string[] => lines.map((same, j) => (i === j ? line : same));
  return lines.flatMap((line, i) => {
    const mutants: Mutant[] = [];
    const carry = /\(i64x2\.shr_u \(local\.get \$v\d+\) \(i32\.const \d+\)\)/;
    if (carry.test(line))
      mutants.push({ description: `no carry: ${line}`, lines: changed(i, line.replace(carry, ZERO)) });
    for (const [, name] of line.matchAll(/\(local\.get \$(v\d+)\)/g)) {
      const bits = constants.get(name as string);
      if (bits === undefined) continue;
      const used = `(local.get $${name})`;
      if (bits === DIGITS) {
        mutants.push({ description: `no carry: ${line}`, lines: changed(i, line.replace(used, ZERO)) });
      } else if (line.includes('i64x2.add')) {
        const more = `0x${BigInt.asUintN(64, BigInt(bits) + 1n).toString(16)}`;
        const other = `(v128.const i64x2 ${more} ${more})`;
        mutants.push({ description: `constant off by one: ${line}`, lines: changed(i, line.replace(used, other)) });
      }
    }
    return mutants;
  });
}

async function instantiate(name: string, text: string, memory: WebAssembly.Memory): Promise<unknown> {
  const parsed = binaryen.parseText(
    `(module (import "env" "memory" (memory 1 65536 shared)) ${text} (export "${name}" (func $${name})))`,
  );
  parsed.setFeatures(binaryen.Features.All);
  const module = await WebAssembly.compile(parsed.emitBinary() as Uint8Array<ArrayBuffer>);
  parsed.dispose();
  const { exports } = await WebAssembly.instantiate(module, { env: { memory } });
  return exports[name];
}

for (const [module, generate] of Object.entries(REPRESENTATIONS) as [KernelTier, (pool: ConstantPool) => string[]][]) {
  describe(`mutated ${module} kernels`, {
    skip: !IS_FUSED && module !== 'int2',
  }, () => {
    let kernels: Kernels;
    let functions: readonly string[];
    before(async () => {
      kernels = await testKernels(module, 1 << 20);
      // Inline the constants, because the constant pool in memory belongs to the complete module, not to these
      // functions.
      const pool = new ConstantPool();
      functions = generate(pool).map((text) =>
        text.replace(/\(v128\.load offset=(\d+) \(i32\.const 0\)\)/g, (_, address: string) => {
          const bits = `0x${pool.bitsAt(Number(address))?.toString(16)}`;
          return `(v128.const i64x2 ${bits} ${bits})`;
        }),
      );
    });

    const isDetected = async (name: string, lines: readonly string[]): Promise<boolean> => {
      const kernel = await instantiate(name, lines.join('\n'), kernels.memory);
      const mutated = { ...kernels, exports: { ...kernels.exports, [name]: kernel } } as Kernels;
      for (let done = 0; done < CASES; done += 100) {
        if (fuzzKernels(mutated, 100, 1 + done, (wanted) => wanted === name).failures.length > 0) return true;
      }
      return false;
    };

    for (const [kernel, operation] of KERNELS.slice(0, scaled(1, KERNELS.length))) {
      it(`the fuzzer detects every dropped carry and off-by-one constant injected into the kernel for ${operation}`, async (t) => {
        const name = `fq_${kernel}`;
        const lines = functions.find((text) => text.startsWith(`(func $${name} `))?.split('\n') ?? [];
        assert.equal(await isDetected(name, lines), false, 'the unmodified kernel must pass');
        const mutants = mutantsOf(lines);
        const missed: string[] = [];
        for (const mutant of mutants) if (!(await isDetected(name, mutant.lines))) missed.push(mutant.description);
        t.diagnostic(`${kernel}: ${mutants.length} mutants`);
        assert.ok(mutants.length >= 4, `expected at least 4 mutants, got ${mutants.length}`);
        assert.deepEqual(missed, []);
      });
    }
  });
}
