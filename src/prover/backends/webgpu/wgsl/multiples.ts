/**
 * Shaders that build an MSM's table of precomputed multiples of each base point (see ../msm/table.ts). `combineShader`
 * computes the multiples in XYZZ coordinates, and Montgomery's batch inversion then makes the multiples affine with one
 * inversion per base point.
 */
import { coordinateSource, EXPONENT_BITS, exponentSource, type GroupName, partsOf } from './curve.ts';
import { ENTRY_PARAMETERS, threadOf } from './digits.ts';
import type { LimbBits } from './limbs.ts';
import { machineSource } from './machine.ts';
import { type BufferDeclaration, type Shader, shader } from './shader.ts';

const tableShader = (
  limbBits: LimbBits,
  parts: {
    readonly name: string;
    readonly buffers: readonly BufferDeclaration[];
    readonly numbers?: readonly string[];
    readonly functions: string;
    readonly body: string;
  },
): Shader =>
  shader({
    name: parts.name,
    limbBits,
    fields: ['fq'],
    buffers: parts.buffers,
    numbers: ['first', 'end', ...(parts.numbers ?? [])],
    body: `${parts.functions}
@compute @workgroup_size(64) fn main(${ENTRY_PARAMETERS}) {
  let i = ${threadOf(64)};
  if (i >= numbers.end) { return; }
${parts.body}
}`,
  });

/**
 * Builds the shader that converts each base point from the zkey's Montgomery form to the shaders' form, and stores the
 * result as the point's first multiple. Each thread handles one field element.
 */
export const enterShader = (group: GroupName, bits: LimbBits): Shader =>
  tableShader(bits, {
    name: `table-enter-${group}`,
    functions: '',
    buffers: [
      { name: 'elements', type: 'array<Words>' },
      { name: 'points', type: 'array<Words>', writable: true },
    ],
    numbers: ['stored'],
    body: `  let point = i / ${4 * partsOf(group)}u;
  points[point * numbers.stored * ${4 * partsOf(group)}u + i % ${4 * partsOf(group)}u] = pack(fq_enter(elements[i]));`,
  });

/**
 * Builds the first step of batch inversion. For each base point, the shader multiplies the ZZZ coordinates of that
 * point's multiples in `points`, and writes the prefix products to `before` and the total to `products`.
 */
export const denominatorsShader = (group: GroupName, bits: LimbBits): Shader =>
  tableShader(bits, {
    name: `table-denominators-${group}`,
    functions: coordinateSource(group, bits),
    buffers: [
      { name: 'points', type: 'array<Coordinate>' },
      { name: 'before', type: 'array<Coordinate>', writable: true },
      { name: 'products', type: 'array<Coordinate>', writable: true },
    ],
    numbers: ['stored'],
    body: `  var product = one();
  for (var j = i * numbers.stored; j < (i + 1u) * numbers.stored; j++) {
    before[j] = product;
    product = e_pack(e_mul(e_unpack(product), e_unpack(points[4u * j + 3u])));
  }
  products[i] = product;`,
  });

/**
 * Builds the shader that replaces each value a in `elements` with its inverse, conjugate(a) / (a * conjugate(a)). The
 * denominator is in Fq, and is inverted by Fermat's little theorem. For G1, a is in Fq and is its own conjugate.
 */
export const inversesShader = (group: GroupName, bits: LimbBits): Shader =>
  tableShader(bits, {
    name: `table-inverses-${group}`,
    buffers: [{ name: 'elements', type: 'array<Coordinate>', writable: true }],
    functions: `${coordinateSource(group, bits)}\n${exponentSource()}`,
    body: `  let a = e_unpack(elements[i]);
  let conjugate = e_conjugate(a);
  var norm = a;
  var power = a;
  // Step 0 computes the norm a * conjugate(a). The following steps invert the norm by square-and-multiply, with two
  // steps for each exponent bit after the highest. The last step multiplies by conjugate(a).
  const LAST = ${2 * EXPONENT_BITS - 1}u;
  for (var step = 0u; step <= LAST; step++) {
    var y = power;
    if (step == 0u || step == LAST) {
      y = conjugate;
    } else if (step % 2u == 0u) {
      let bit = ${EXPONENT_BITS - 1}u - step / 2u;
      if (((exponent_word(bit >> 5u) >> (bit & 31u)) & 1u) == 0u) { continue; }
      y = norm;
    }
    power = e_mul(power, y);
    if (step == 0u) { norm = power; }
  }
  elements[i] = e_pack(power);`,
  });

/**
 * Program (see machine.ts) that converts one multiple from XYZZ to affine coordinates. Let P be the product of the ZZZ
 * coordinates of the preceding multiples of the same base point.
 * - Input slots 0-3 hold the point (X, Y, ZZ, ZZZ).
 * - Input slot 4 holds P.
 * - Output slots 0-1 receive the affine point.
 * - The register `inverse` holds 1 / (P * ZZZ) on entry and 1 / P on exit.
 */
const AFFINE = [
  'before = [4]',
  'before = inverse * before',
  'zzz = [3]',
  'inverse = inverse * zzz',
  'zz = [2]',
  'zz = zz * before',
  'zz = zz * zz',
  '[0] = [0] * zz',
  '[1] = [1] * before',
];

/**
 * Builds the shader that converts the XYZZ multiples in `points` to affine points in `multiples`. `before` holds the
 * prefix products from `denominatorsShader`, and `inverses` holds the inverse of each base point's total product.
 */
export const affineShader = (group: GroupName, bits: LimbBits): Shader =>
  tableShader(bits, {
    name: `table-affine-${group}`,
    functions: `${coordinateSource(group, bits)}
${machineSource({
  registers: ['inverse', 'before', 'zz', 'zzz'],
  programs: { AFFINE },
  jumps: {},
  load: 'select_load(at.x, slot)',
  store: 'multiples[2u * at.y + slot] = value;',
})}
fn select_load(position: u32, slot: u32) -> Coordinate {
  if (slot == 4u) { return before[position]; }
  return points[4u * position + slot];
}`,
    buffers: [
      { name: 'points', type: 'array<Coordinate>' },
      { name: 'before', type: 'array<Coordinate>' },
      { name: 'inverses', type: 'array<Coordinate>' },
      { name: 'multiples', type: 'array<Coordinate>', writable: true },
    ],
    numbers: ['stored', 'multiples_first'],
    body: `  var r = Registers();
  r.inverse = inverses[i];
  for (var left = numbers.stored; left > 0u; left--) {
    let position = i * numbers.stored + left - 1u;
    r = run(AFFINE, r, vec4u(position, numbers.multiples_first + position, 0u, 0u));
  }`,
  });
