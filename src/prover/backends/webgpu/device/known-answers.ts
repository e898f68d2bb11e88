/** Compares the GPU's arithmetic in Fr, Fq and Fq2 with BigInt results, on boundary, extreme and arbitrary operands. */
import { Fq, Fr, type PrimeField } from '../../../bn254/index.ts';
import { coordinateSource, type GroupName } from '../wgsl/curve.ts';
import type { Limbs, Shader } from '../wgsl/index.ts';
import { forEachThread, shader } from '../wgsl/shader.ts';
import { integersOf, wordsOf } from './elements.ts';
import type { Gpu } from './gpu.ts';

export interface KnownAnswerReport {
  readonly checked: number;
  /** Descriptions of incorrect results. Empty if all tests passed. */
  readonly failures: readonly string[];
}

/** Returns field elements that use all limbs. They are fixed, so that a failure can be repeated. */
export const largeElements = (length: number, base: bigint, F: PrimeField = Fr): bigint[] =>
  Array.from({ length }, (_, i) => F.pow(base, 1_000n * BigInt(i + 1)));

/** An element of Fq2 has two parts. */
type Element = readonly bigint[];
/** A WGSL expression of the operands a, b and d, and its value. `inverse` is that of the Montgomery factor. */
type Case = readonly [wgsl: string, expected: (a: Element, b: Element, d: Element, inverse: bigint) => Element];

const product: Case[1] = ([a0 = 0n, a1 = 0n], [b0 = 0n, b1 = 0n], d, inverse) =>
  d.map((term, part) => (part === 0 ? a0 * b0 - a1 * b1 : a0 * b1 + a1 * b0) * inverse - term);
const ZERO_TEST: Case = [
  'e_pack(E()); if (!e_is_zero(e_minus(a, b))) { results[at - 1u] = operands[3u * i]; }',
  (a, b) => (a.every((value, part) => Fq.create(value - (b[part] as bigint)) === 0n) ? a.map(() => 0n) : a),
];
const CASES: Readonly<Record<'fr' | GroupName, readonly Case[]>> = {
  fr: [
    [
      'fr_canonical(fr_add(fr_sub(fr_mul(a, b), d), fr_add(d, a)))',
      (a, b, _, inverse) =>
        product(
          a,
          b,
          a.map((x) => -x),
          inverse,
        ),
    ],
  ],
  g1: [
    ['e_pack(e_product(a, b, d))', product],
    ['e_pack(e_square(a, d))', (a, _, d, inverse) => product(a, a, d, inverse)],
    ZERO_TEST,
  ],
  g2: [['e_pack(e_product(a, b, d))', product], ZERO_TEST],
};

export function knownAnswerShader(kind: keyof typeof CASES, limbs: Limbs): Shader {
  const cases = CASES[kind];
  return shader({
    name: `test-${kind}`,
    field: [kind === 'fr' ? 'fr' : 'fq', limbs],
    buffers: [
      { name: 'operands', type: 'array<Coordinate>' },
      { name: 'results', type: 'array<Coordinate>', writable: true },
    ],
    body: `${kind === 'fr' ? 'alias Coordinate = Words; fn e_unpack(w: Words) -> F { return unpack(w); }' : coordinateSource(kind, limbs)}
${forEachThread(`  ${['a', 'b', 'd'].map((name, k) => `let ${name} = e_unpack(operands[3u * i + ${k}u]);`).join(' ')}
  var at = ${cases.length}u * i;
${cases.map(([wgsl]) => `  at++; results[at - 1u] = ${wgsl};`).join('\n')}`)}`,
  });
}

export async function checkFields(gpu: Gpu, limbs: Limbs): Promise<KnownAnswerReport> {
  const failures: string[] = [];
  let checked = 0;
  for (const kind of ['fr', 'g1', 'g2'] as const) {
    const F = kind === 'fr' ? Fr : Fq;
    const p = F.modulus;
    const extremes = limbs.extremes(p);
    const values = [0n, 1n, p - 1n, p, p + 1n, ...extremes, ...largeElements(12, 5n, F)];
    const elements: Element[] =
      kind === 'g2'
        ? [...values.map((value) => [value, 0n]), ...extremes.flatMap((c0) => extremes.slice(-4).map((c1) => [c0, c1]))]
        : values.map((value) => [value]);
    const operands = elements.flatMap((a, i) =>
      elements.map((b, j) => [a, b, elements.at(-(i + j) % elements.length)] as [Element, Element, Element]),
    );
    const inverse = F.inverse(limbs.factor % p);
    const expected = operands.flatMap((three) => CASES[kind].flatMap(([, value]) => value(...three, inverse)));
    const kernel = await gpu.kernel(knownAnswerShader(kind, limbs));
    const results = gpu.buffer(32 * expected.length);
    const buffers = [gpu.buffer(wordsOf(operands.flat(2))), results];
    await gpu.run([{ kernel, buffers, numbers: [0, operands.length] }]);
    const found = integersOf(await gpu.read(results));
    for (const buffer of buffers) buffer.destroy();
    // Only results in Fr are canonical.
    const wrong = found.filter(
      (value, i) => (kind === 'fr' ? value : F.create(value)) !== F.create(expected[i] as bigint),
    );
    if (wrong.length > 0)
      failures.push(`${wrong.length} of ${found.length} results in ${{ fr: 'Fr', g1: 'Fq', g2: 'Fq2' }[kind]}`);
    checked += found.length;
  }
  return { checked, failures };
}
