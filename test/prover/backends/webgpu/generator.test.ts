/** The checks of the shader generator, and the plan of the bucket reduction. Neither needs a GPU. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Q, R } from '../../../../src/common/index.ts';
import { planReduction } from '../../../../src/prover/backends/webgpu/msm/reduction.ts';
import { ADDITION, MIXED_ADDITION } from '../../../../src/prover/backends/webgpu/wgsl/curve.ts';
import { compile } from '../../../../src/prover/backends/webgpu/wgsl/formulas.ts';
import { productSource } from '../../../../src/prover/backends/webgpu/wgsl/narrow-limbs.ts';
import { WIDE_LIMBS } from '../../../../src/prover/backends/webgpu/wgsl/wide-limbs.ts';
import { SEED } from '../../../support/scale.ts';
import { SeededRandom } from '../../../support/seeded-random.ts';

/** Compiles one program, in which `a` is at most the modulus on entry and on exit, and `b` is a hundredth of it. */
const compiled = (...lines: string[]) =>
  compile({ kept: { a: 1 }, given: { b: 0.01 }, scratch: ['t'], entries: ['MAIN'], programs: { MAIN: lines } });

type LimbsByName = Record<string, number>;

/** Translates a product of wide limbs to JavaScript, on a GPU that fuses nothing and always rounds floats in one direction. */
function emulated(name: string, direction: 1 | -1): (...operands: LimbsByName[]) => number[] {
  const [, parameters = '', body = ''] =
    new RegExp(`fn ${name}\\((.*?)\\) -> F \\{(.*?)\\}`, 's').exec(WIDE_LIMBS.field('fq', Q)) ?? [];
  const code = body
    .replaceAll('0x1p-24f', '(2 ** -24)')
    .replace(/\b(\d+)[iuf]\b/g, '$1')
    .replace(/\((lo\d+) \* (-?\d+)\)/g, 'Math.imul($1, $2)')
    .replace(/(lo\d+) \+= (.*?);/g, '$1 = ($1 + ($2)) | 0;')
    .replace(/(hi\d+) = (.*?);/g, '$1 = round($2);');
  const round = (x: number): number => {
    const ulp = 2 ** (Math.floor(Math.log2(Math.abs(x))) - 23);
    return x && direction * Math.ceil((direction * x) / ulp) * ulp;
  };
  const builtIns = {
    round,
    fma: (a: number, b: number, c: number) => round(a * b) + c,
    f32: Number,
    i32: Math.trunc,
    F: Array.of,
  };
  const run = new Function(...Object.keys(builtIns), parameters.replaceAll(': F', ''), code);
  return (...operands) => run(...Object.values(builtIns), ...operands);
}

function limbsOf(value: bigint): LimbsByName {
  const half = ((2n ** 264n - 1n) / (2n ** 24n - 1n)) << 23n;
  return Object.fromEntries(
    Array.from({ length: 11 }, (_, i) => [
      `l${i}`,
      Number(BigInt.asUintN(24, (value + half) >> BigInt(24 * i))) - 2 ** 23,
    ]),
  );
}

describe('wide limbs', () => {
  for (const direction of [1, -1] as const) {
    it(`give exact products of extreme operands if every float is rounded ${direction > 0 ? 'up' : 'down'}`, () => {
      const [product, square, dot] = [
        emulated('fq_product', direction),
        emulated('fq_square', direction),
        emulated('fq_dot', direction),
      ];
      const check = (limbs: number[], products: bigint, d: bigint): void => {
        const value = limbs.reduceRight((sum, limb) => (sum << 24n) + BigInt(limb), 0n);
        assert.equal(((value + d) * WIDE_LIMBS.factor - products) % Q, 0n);
      };
      for (const a of WIDE_LIMBS.extremes(Q)) {
        for (const b of WIDE_LIMBS.extremes(Q)) {
          const [x, y] = [limbsOf(a), limbsOf(b)];
          check(product(x, y, x), a * b, a);
          check(square(x, y), a * a, b);
          check(dot(x, y, y, x, y), 2n * a * b, b);
        }
      }
    });
  }
});

describe('the shader generator', () => {
  it('keeps every column of wide limbs within the floating-point bound [mutant:gpu-column-unbounded]', () => {
    assert.doesNotThrow(() => [WIDE_LIMBS.field('fq', Q), WIDE_LIMBS.field('fr', R)]);
  });

  it('accepts the formulas of the curve [mutant:gpu-formula-unbounded]', () => {
    assert.doesNotThrow(() => [compile(ADDITION), compile(MIXED_ADDITION)]);
  });

  it('carries a sum before it is multiplied, also if only one path computes that sum', () => {
    const { instructions } = compile({
      kept: { a: 1 },
      given: { b: 1 },
      scratch: [],
      entries: ['SUM'],
      programs: { SUM: ['if a goto PRODUCTS', 'b = b + b'], PRODUCTS: ['a = a * b', 'a = a * b'] },
    });
    assert.deepEqual(
      instructions.slice(2).map((instruction) => instruction.kind === 'assign' && instruction.carried),
      [['b'], []],
    );
  });

  for (const [what, lines, expected] of [
    ['a limb that outgrows its column', ['t = b + b', 't = t + t', 't = t + b'], /bound on columns: t = t \+ b/],
    ['a value that outgrows 256 bits', ['t = a + a', 't = t + a'], /256 bits: t = t \+ a/],
    ['a result that is too large for the next run', ['a = a * a - a'], /a can end outside its range/],
    ['a result that is not carried', ['a = b + b'], /a can end outside its range/],
    ['a register that may be unset', ['a = t * a'], /t may be unset/],
    ['a backward jump', ['a = a * a', 'if a goto MAIN'], /forward jump: if a goto MAIN/],
    ['a sum after a product', ['a = a * a + b'], /neither an assignment/],
  ] as const) {
    it(`refuses a formula with ${what}`, () => assert.throws(() => compiled(...lines), expected));
  }

  it('refuses a sum of three products on narrow limbs', () => {
    assert.throws(() => productSource(Q, 3), /a column of 3 products can exceed 32 bits/);
  });
});

describe('the bucket reduction', () => {
  it('gives each bucket its weight for every width, and no task reads what its own round writes', () => {
    const random = new SeededRandom(SEED);
    for (let width = 2; width <= 13; width++) {
      for (const passes of [1, 3]) {
        const buckets = 2 ** (width - 1);
        const { rounds, region } = planReduction({ width, passes, buckets });
        const points = Array.from({ length: passes * buckets }, () => random.bigintBelow(2n ** 64n));
        const weightOf = (i: number): bigint =>
          BigInt(i % buckets || buckets) << BigInt(width * Math.floor(i / buckets));
        const expected = points.reduce((sum, point, i) => sum + point * weightOf(i), 0n);
        for (const tasks of rounds) {
          const sums = tasks.map(({ source, stride, count, doublings }) =>
            Array.from({ length: count }, (_, j) => points[source + j * stride] as bigint).reduce(
              (sum, term) => (sum << BigInt(doublings)) + term,
              0n,
            ),
          );
          for (const [i, { target }] of tasks.entries()) points[target] = sums[i] as bigint;
        }
        assert.deepEqual([points.length, points.at(-1)], [region, expected], `width ${width}, ${passes} passes`);
      }
    }
  });
});
