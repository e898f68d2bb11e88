/**
 * Known-answer tests for `zkraft info --gpu-test`. They compare GPU arithmetic in Fr, Fq and Fq2, with both limb sizes,
 * with BigInt results, on boundary and random values.
 */
import { readInteger, secureRandomBytes, viewOf } from '../../../../common/core/index.ts';
import { Fq, Fr, type PrimeField } from '../../../bn254/index.ts';
import { coordinateSource } from '../wgsl/curve.ts';
import { type FieldName, LIMB_FORMS, type LimbBits, type Shader, shader } from '../wgsl/index.ts';
import { integersOf, wordsOf } from './elements.ts';
import type { Gpu } from './gpu.ts';

const FACTOR = 1n << 256n;

/**
 * The expected result of each operation on a and b in the field F. The shader's `operation` uniform selects an
 * operation by its index in this table.
 */
const OPERATIONS: Readonly<Record<string, (F: PrimeField, a: bigint, b: bigint) => bigint>> = {
  mul: (F, a, b) => F.mul(F.mul(a, b), F.inverse(FACTOR % F.modulus)),
  add: (F, a, b) => F.add(a, b),
  sub: (F, a, b) => F.sub(a, b),
  /** The Montgomery product (a + b) * (a - b), which tests multiplication of partially reduced operands. */
  mul_unreduced: (F, a, b) => F.mul(F.mul(F.add(a, b), F.sub(a, b)), F.inverse(FACTOR % F.modulus)),
  from_plain: (F, a) => F.mul(a, FACTOR % F.modulus),
  to_plain: (F, a) => F.mul(a, F.inverse(FACTOR % F.modulus)),
  is_zero: (F, a, b) => (F.sub(a, b) === 0n ? 1n : 0n),
};

export function knownAnswerShader(field: FieldName, limbBits: LimbBits): Shader {
  const constant = (name: string): string => `${field.toUpperCase()}_${name}`;
  return shader({
    name: `test-${field}-${limbBits}`,
    limbBits,
    fields: [field],
    buffers: [
      { name: 'left', type: 'array<Words>' },
      { name: 'right', type: 'array<Words>' },
      { name: 'results', type: 'array<Words>', writable: true },
    ],
    numbers: ['count', 'operation'],
    // The four steps (convert a, convert b, operate, convert back) run in a loop so that they share one call site of
    // the field multiplication. Drivers inline each call site, which adds compile time.
    body: `@compute @workgroup_size(64) fn main(@builtin(global_invocation_id) id: vec3u) {
  let i = id.x;
  if (i >= numbers.count) { return; }
  let operation = numbers.operation;
  var a = unpack(left[i]);
  var b = unpack(right[i]);
  for (var step = 0u; step < 4u; step++) {
    var x = a;
    var y = b;
    switch (step) {
      case 0u: { if (operation == 4u) { y = ${constant('FROM_PLAIN')}; } else { y = ${constant('ENTER')}; } }
      case 1u: { x = b; y = ${constant('ENTER')}; }
      case 2u: {
        if (operation == 1u) { a = ${field}_add(a, b); }
        if (operation == 2u) { a = ${field}_sub(a, b); }
        if (operation == 3u) { x = ${field}_add(a, b); y = ${field}_sub(a, b); }
        if (operation != 0u && operation != 3u) { continue; }
      }
      default: { if (operation == 5u) { y = ${constant('TO_PLAIN')}; } else { y = ${constant('LEAVE')}; } }
    }
    let product = ${field}_mul(x, y);
    if (step == 1u) { b = product; } else { a = product; }
  }
  if (operation == 6u) {
    let zero = ${field}_is_zero(${field}_sub(unpack(left[i]), unpack(right[i])));
    results[i] = Words(u32(zero), 0u, 0u, 0u, 0u, 0u, 0u, 0u);
  } else {
    results[i] = pack(${field}_reduce(a));
  }
}`,
  });
}

/** Builds the shader that multiplies pairs of Fq2 elements as G2's formulas do, without converting or reducing them. */
export const fq2ProductsShader = (limbBits: LimbBits): Shader =>
  shader({
    name: `test-fq2-${limbBits}`,
    limbBits,
    fields: ['fq'],
    buffers: [
      { name: 'operands', type: 'array<Coordinate>' },
      { name: 'results', type: 'array<Coordinate>', writable: true },
    ],
    numbers: ['count'],
    body: `${coordinateSource('g2', limbBits)}
@compute @workgroup_size(64) fn main(@builtin(global_invocation_id) id: vec3u) {
  let i = id.x;
  if (i >= numbers.count) { return; }
  results[i] = e_pack(e_mul(e_unpack(operands[2u * i]), e_unpack(operands[2u * i + 1u])));
}`,
  });

const randomBelow = (limit: bigint): bigint => readInteger(viewOf(secureRandomBytes(32)), 0) % limit;

/** Returns all pairs of boundary values, followed by `random` pairs of random field elements. */
function pairs({ modulus: p }: PrimeField, random: number): [bigint, bigint][] {
  const edges = [0n, 1n, 2n, p - 1n, p - 2n, p >> 1n, (1n << 253n) - 1n, 0x1fffn, 0xffffffffn, 1n << 128n, FACTOR % p];
  return [
    ...edges.flatMap((a) => edges.map((b): [bigint, bigint] => [a, b])),
    ...Array.from({ length: random }, (): [bigint, bigint] => [randomBelow(p), randomBelow(p)]),
  ];
}

export interface KnownAnswerReport {
  readonly checked: number;
  /** Descriptions of up to 12 incorrect results. Empty if all tests passed. */
  readonly failures: readonly string[];
}

export async function checkFields(gpu: Gpu, random = 200): Promise<KnownAnswerReport> {
  const failures: string[] = [];
  let checked = 0;
  for (const [field, F] of [['fr', Fr] as const, ['fq', Fq] as const]) {
    const operands = pairs(F, random);
    const left = gpu.buffer(wordsOf(operands.map(([a]) => a)));
    const right = gpu.buffer(wordsOf(operands.map(([, b]) => b)));
    const results = gpu.buffer(32 * operands.length);
    for (const { bits } of Object.values(LIMB_FORMS)) {
      const kernel = await gpu.kernel(knownAnswerShader(field, bits));
      for (const [operation, [name, expected]] of Object.entries(OPERATIONS).entries()) {
        const buffers = [left, right, results];
        await gpu.run([{ kernel, buffers, threads: operands.length, numbers: [operands.length, operation] }]);
        const found = integersOf(await gpu.read(results));
        checked += operands.length;
        for (const [i, [a, b]] of operands.entries()) {
          if (found[i] === expected(F, a, b)) continue;
          failures.push(`${field} with ${bits}-bit limbs: ${name}(${a}, ${b}) returned ${found[i]}`);
        }
      }
    }
    for (const buffer of [left, right, results]) buffer?.destroy();
  }
  const operands = fq2Operands(random);
  for (const { bits } of Object.values(LIMB_FORMS)) {
    failures.push(...(await wrongFq2Products(gpu, bits, operands)));
    checked += operands.length;
  }
  return { checked, failures: failures.slice(0, 12) };
}

/** The operands of the Fq2 product (a0 + a1 * u) * (b0 + b1 * u). */
type Fq2Operands = readonly [a0: bigint, a1: bigint, b0: bigint, b1: bigint];

/** Returns all combinations of boundary values, followed by `random` random operands. All are partially reduced. */
function fq2Operands(random: number): Fq2Operands[] {
  const limit = 2n * Fq.modulus;
  // 2p - 1 gives the largest results. `full` has every bit set below its highest 13-bit limb, which gives the largest
  // column sums. The shader negates a1, so the list also has the negatives of these two.
  const full = ((limit >> 247n) << 247n) - 1n;
  const edges = [0n, limit - 1n, 1n, full, limit - full];
  const elements = edges.flatMap((c0) => edges.map((c1) => [c0, c1] as const));
  const some = (): bigint => randomBelow(limit);
  return [
    ...elements.flatMap((a) => elements.map((b): Fq2Operands => [...a, ...b])),
    ...Array.from({ length: random }, (): Fq2Operands => [some(), some(), some(), some()]),
  ];
}

/** Describes each product that is incorrect, or is not partially reduced. */
async function wrongFq2Products(gpu: Gpu, bits: LimbBits, operands: readonly Fq2Operands[]): Promise<string[]> {
  const kernel = await gpu.kernel(fq2ProductsShader(bits));
  const given = gpu.buffer(wordsOf(operands.flat()));
  const results = gpu.buffer(64 * operands.length);
  await gpu.run([{ kernel, buffers: [given, results], threads: operands.length, numbers: [operands.length] }]);
  const found = integersOf(await gpu.read(results));
  for (const buffer of [given, results]) buffer.destroy();
  const p = Fq.modulus;
  const inverse = Fq.inverse(LIMB_FORMS[bits].factor % p);
  return operands.flatMap(([a0, a1, b0, b1], i) => {
    const expected = [a0 * b0 - a1 * b1, a0 * b1 + a1 * b0].map((sum) => Fq.create(sum * inverse));
    const product = found.slice(2 * i, 2 * i + 2);
    if (product.every((value, part) => value < 2n * p && value % p === expected[part])) return [];
    return [`fq2 with ${bits}-bit limbs: mul((${a0}, ${a1}), (${b0}, ${b1})) returned (${product.join(', ')})`];
  });
}
