/**
 * The shader that builds an MSM's table of precomputed multiples (see ../msm/table.ts). A thread doubles one base point
 * repeatedly, and makes its multiples affine with one inversion (Montgomery's trick).
 */
import { Q } from '../../../../common/core/index.ts';
import { ACCUMULATOR, coordinateLiteral, coordinateSource, DOUBLE_OR_SUM, type GroupName, partsOf } from './curve.ts';
import { compile, type Formulas } from './formulas.ts';
import type { Limbs } from './limbs.ts';
import { machineSource } from './machine.ts';
import { loadPoint, storePoint } from './msm.ts';
import { forEachThread, type Shader, shader } from './shader.ts';

/** `total` is the product of the ZZZ coordinates so far, and later its inverse. */
const TABLE: Formulas = {
  kept: { ...ACCUMULATOR, total: 1 },
  given: { before: 1 },
  scratch: ['bx', 'by', 't'],
  entries: ['ENTER', 'COLLECT', 'BEGIN_POWER', 'SQUARE', 'MULTIPLY', 'AFFINE', 'DOUBLE'],
  programs: {
    // `before` converts from the Montgomery factor of a zkey.
    ENTER: ['ax = ax * before', 'ay = ay * before', 'azz = 1', 'azzz = 1', 'total = 1', 'goto END'],
    COLLECT: ['total = total * azzz', 'goto END'],
    BEGIN_POWER: ['azzz = total', 'goto END'],
    SQUARE: ['total = total * total', 'goto END'],
    MULTIPLY: ['total = total * total', 'total = total * azzz', 'goto END'],
    // `before` is the product of the earlier ZZZ, so that t becomes 1 / ZZZ, and then (ZZ / ZZZ)^2 = 1 / ZZ.
    AFFINE: [
      't = total * before',
      'total = total * azzz',
      'ay = ay * t',
      't = t * azz',
      't = t * t',
      'ax = ax * t',
      'goto END',
    ],
    ...DOUBLE_OR_SUM,
  },
};

/** What a step does with multiple j beside its program: before that, `SAVE` or `RESTORE`, and after it, `EMIT`. */
const [SAVE, RESTORE, EMIT] = [1, 2, 4];

/** Returns the steps that every thread takes for `stored` multiples, each 2^spacing times the previous one. */
export function tableSteps(group: GroupName, stored: number, spacing: number): Uint32Array {
  const { labels } = compile(TABLE);
  const step = (program: string, actions = 0, j = 0): number =>
    (labels.get(program) as number) | (actions << 8) | (j << 16);
  const steps = [step('ENTER', EMIT)];
  for (let j = 1; j < stored; j++) steps.push(...Array(spacing).fill(step('DOUBLE')), step('COLLECT', SAVE, j));
  // Fermat's little theorem, in the field of the coordinates.
  const [, ...exponent] = (Q ** BigInt(partsOf(group)) - 2n).toString(2);
  if (stored > 1) steps.push(step('BEGIN_POWER'), ...exponent.map((bit) => step(bit === '1' ? 'MULTIPLY' : 'SQUARE')));
  for (let j = stored - 1; j > 0; j--) steps.push(step('AFFINE', RESTORE | EMIT, j));
  return Uint32Array.from(steps);
}

/**
 * Builds the shader, which always interprets its formulas, because it runs once for a key.
 * - `bases`: affine points in zkey encoding, of which the first has the index `bases_first`.
 * - `indices`: the index of each point of the table. Thread i builds the multiples of point `point_first` + i.
 * - `work`, `products`: for each multiple, its XYZZ coordinates, and the product of the earlier ZZZ.
 */
export const multiplesShader = (group: GroupName, limbs: Limbs): Shader =>
  shader({
    name: `msm-table-${group}`,
    field: ['fq', limbs],
    buffers: [
      { name: 'steps', type: 'array<u32>' },
      { name: 'bases', type: 'array<Coordinate>' },
      { name: 'indices', type: 'array<u32>' },
      { name: 'work', type: 'array<Coordinate>', writable: true },
      { name: 'products', type: 'array<Coordinate>', writable: true },
      { name: 'multiples', type: 'array<Coordinate>', writable: true },
    ],
    numbers: ['point_first', 'bases_first', 'stored', 'steps'],
    body: `${coordinateSource(group, limbs)}
${machineSource(TABLE, true)}
${forEachThread(`  let point = numbers.point_first + i;
  let base = indices[point] - numbers.bases_first;
  var r = Registers();
  r.ax = bases[2u * base];
  r.ay = bases[2u * base + 1u];
  r.before = ${coordinateLiteral(group, ((limbs.factor * limbs.factor) >> 256n) % Q)};
  for (var s = 0u; s < numbers.steps; s++) {
    let step = steps[s];
    let at = i * numbers.stored + (step >> 16u);
    if ((step & ${SAVE << 8}u) != 0u) { ${storePoint('work', '4u * at')} products[at] = r.total; }
    if ((step & ${RESTORE << 8}u) != 0u) { ${loadPoint('a', 'work', '4u * at')} r.before = products[at]; }
    r = run(step & 0xffu, r);
    if ((step & ${EMIT << 8}u) != 0u) {
      let multiple = point * numbers.stored + (step >> 16u);
      multiples[2u * multiple] = r.ax;
      multiples[2u * multiple + 1u] = r.ay;
    }
  }`)}`,
  });
