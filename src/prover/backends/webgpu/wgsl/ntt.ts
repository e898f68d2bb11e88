/**
 * Shaders for batched number-theoretic transforms (NTTs) over Fr.
 *
 * The pipeline is an NTT, a pointwise multiplication by a table, and a second NTT. Both NTTs use the same root of
 * unity, which saves a twiddle table but leaves result i at index -i modulo the domain size. The first NTT uses
 * decimation in frequency (Gentleman-Sande) and the second uses decimation in time (Cooley-Tukey). The pointwise table
 * is in bit-reversed order, so no permutation is needed.
 *
 * A workgroup runs several stages on a tile of 2^8 elements in workgroup memory. A pass (one `TransformPass`) combines
 * elements whose indexes differ only in a given range of bits, and fills the rest of the tile with adjacent elements to
 * coalesce memory access. The pass for the lowest bits serves both NTTs, and performs the pointwise multiplication in
 * the stages whose twiddle factors are all 1.
 */
import { each, type Limbs, wordOf, wordsFrom } from './limbs.ts';
import { forEachThread, type Shader, shader } from './shader.ts';

const TILE_BITS = 8;
const TILE = 2 ** TILE_BITS;
const THREADS = TILE / 2;

/**
 * Builds the shader for one in-place NTT pass over the first `count` elements of `vectors`.
 * - `between`: the pointwise factors that are applied between the two NTTs.
 * - `low`, `bits`: the range of index bits that the pass covers (see `TransformPass`).
 * - `firstStep`, `endStep`: the range of steps to execute, excluding `endStep`. The first `bits` steps are decimation
 *   in frequency, and the next `bits` steps are decimation in time.
 * - `columnBits`: the number of low bits of an index within a tile that select elements adjacent in memory.
 */
export const transformShader = (limbs: Limbs): Shader =>
  shader({
    name: 'ntt',
    field: ['fr', limbs],
    buffers: [
      { name: 'vectors', type: 'array<Words>', writable: true },
      // The powers w^j of the domain's root of unity w, for j below half the domain size.
      { name: 'twiddles', type: 'array<Words>' },
      { name: 'between', type: 'array<Words>' },
    ],
    numbers: ['count', 'domainBits', 'low', 'bits', 'columnBits', 'firstStep', 'endStep'],
    body: `var<workgroup> tile: array<u32, ${8 * TILE}>;
fn get_element(e: u32) -> Words { return ${wordsFrom((k) => `tile[e + ${TILE * k}u]`)}; }
fn set_element(e: u32, w: Words) { ${each(8, (k) => `tile[e + ${TILE * k}u] = ${wordOf('w', k)};`, ' ')} }

// Returns the index in the vectors buffer of element e of a workgroup's tile. The low bits of e select adjacent
// elements, and the next bits of e become the index bits that this pass covers. The workgroup number and the remaining
// bits of e supply the other index bits.
fn position(group: u32, e: u32) -> u32 {
  let columns = numbers.columnBits;
  let between_bits = numbers.low - columns;
  let above_bits = ${TILE_BITS}u - numbers.bits - columns;
  let above = ((group >> between_bits) << above_bits) | (e >> (columns + numbers.bits));
  let joined = (e >> columns) & ((1u << numbers.bits) - 1u);
  let within = group & ((1u << between_bits) - 1u);
  return (((above << numbers.bits) | joined) << numbers.low) | (within << columns) | (e & ((1u << columns) - 1u));
}

@compute @workgroup_size(${THREADS}) fn main(@builtin(local_invocation_index) thread: u32, @builtin(workgroup_id) id: vec3u, @builtin(num_workgroups) groups: vec3u) {
  let group = numbers.first / ${THREADS}u + id.x + id.y * groups.x;
  if (group * ${THREADS}u >= numbers.end) { return; }
  for (var e = thread; e < ${TILE}u; e += ${THREADS}u) {
    let from_position = position(group, e);
    if (from_position < numbers.count) { set_element(e, vectors[from_position]); }
  }
  for (var step = numbers.firstStep; step < numbers.endStep; step++) {
    workgroupBarrier();
    let in_frequency = step < numbers.bits;
    let bit = select(step - numbers.bits, numbers.bits - 1u - step, in_frequency);
    let at_turn = numbers.low + bit == 0u;
    let tile_bit = numbers.columnBits + bit;
    let e = ((thread >> tile_bit) << (tile_bit + 1u)) | (thread & ((1u << tile_bit) - 1u));
    let f = e | (1u << tile_bit);
    let index = position(group, e);
    var multiplier = Words();
    if (at_turn) {
      multiplier = between[(index + select(1u, 0u, in_frequency)) & ((1u << numbers.domainBits) - 1u)];
    } else {
      let half_bits = numbers.low + bit;
      multiplier = twiddles[(index & ((1u << half_bits) - 1u)) << (numbers.domainBits - 1u - half_bits)];
    }
    var x = unpack(get_element(e));
    var y = unpack(get_element(f));
    // A decimation-in-frequency butterfly adds and then multiplies, and a decimation-in-time butterfly does the
    // reverse. The loop lets both use one call site of fr_mul.
    for (var half = 0u; half < 2u; half++) {
      if ((half == 0u) == in_frequency) {
        let sum = fr_add(x, y);
        y = fr_sub(x, y);
        x = sum;
      } else {
        let of_first = at_turn && in_frequency;
        var factor = y;
        if (of_first) { factor = x; }
        let product = fr_mul(factor, unpack(multiplier));
        if (of_first) { x = product; } else { y = product; }
      }
    }
    set_element(e, pack(x));
    set_element(f, pack(y));
  }
  workgroupBarrier();
  for (var e = thread; e < ${TILE}u; e += ${THREADS}u) {
    let to_position = position(group, e);
    if (to_position < numbers.count) { vectors[to_position] = get_element(e); }
  }
}`,
  });

/** One dispatch, which covers the NTT stages for index bits [low, low + bits). */
export interface TransformPass {
  readonly low: number;
  readonly bits: number;
  /**
   * The position of the pass in the pipeline:
   * - `down`: part of the first NTT.
   * - `turn`: ends the first NTT, applies the pointwise factors and starts the second NTT.
   * - `up`: part of the second NTT.
   */
  readonly phase: 'down' | 'turn' | 'up';
}

/** Returns the passes, in execution order, for vectors of 2^domainBits elements. */
export function transformPasses(domainBits: number): TransformPass[] {
  const levels = Math.ceil(domainBits / TILE_BITS);
  const above: { readonly low: number; readonly bits: number }[] = [];
  let low = Math.ceil(domainBits / levels);
  const turn: TransformPass = { low: 0, bits: low, phase: 'turn' };
  for (let left = levels - 1; left > 0; left--) {
    const bits = Math.ceil((domainBits - low) / left);
    above.push({ low, bits });
    low += bits;
  }
  return [
    ...above.toReversed().map((pass): TransformPass => ({ ...pass, phase: 'down' })),
    turn,
    ...above.map((pass): TransformPass => ({ ...pass, phase: 'up' })),
  ];
}

/**
 * Returns the uniform values, thread count and step count for a pass over `count` elements. The uniform values omit
 * `first` and `end`, which `submitBounded` prepends.
 */
export function passNumbers(
  { low, bits, phase }: TransformPass,
  domainBits: number,
  count: number,
): { readonly numbers: readonly number[]; readonly threads: number; readonly steps: number } {
  const columnBits = Math.min(TILE_BITS - bits, low);
  const firstStep = phase === 'up' ? bits : 0;
  const endStep = phase === 'down' ? bits : 2 * bits;
  // Each span of 2^spanBits elements is covered by 2^(low - columnBits) tiles.
  const spanBits = low + TILE_BITS - columnBits;
  const groups = Math.ceil(count / 2 ** spanBits) * 2 ** (low - columnBits);
  return {
    numbers: [count, domainBits, low, bits, columnBits, firstStep, endStep],
    threads: groups * THREADS,
    steps: endStep - firstStep,
  };
}

/**
 * Builds the shader that fills `elements` with an NTT table. Entry i depends on an integer e. If `reversed` is 0,
 * e = i. Otherwise, e is the negated bit reversal of i, modulo the domain size.
 *
 * If `linear` is 1, the entry is e * constants[0]. Otherwise it is constants[domainBits] * base^e, where the caller
 * supplies the base as constants[k] = base^(2^k) for each k below `domainBits`.
 */
export const tableShader = (limbs: Limbs): Shader =>
  shader({
    name: 'ntt-tables',
    field: ['fr', limbs],
    buffers: [
      { name: 'constants', type: 'array<Words>' },
      { name: 'elements', type: 'array<Words>', writable: true },
    ],
    numbers: ['domainBits', 'reversed', 'linear'],
    body: forEachThread(`  var exponent = i;
  if (numbers.reversed != 0u) {
    exponent = (0u - (reverseBits(i) >> (32u - numbers.domainBits))) & ((1u << numbers.domainBits) - 1u);
  }
  var x = unpack(constants[numbers.domainBits]);
  if (numbers.linear != 0u) {
    x = unpack(Words(vec4u(exponent, 0u, 0u, 0u), vec4u()));
    exponent = 1u;
  }
  for (var k = 0u; k < numbers.domainBits; k++) {
    if (((exponent >> k) & 1u) != 0u) { x = fr_mul(x, unpack(constants[k])); }
  }
  elements[i] = pack(x);`),
  });
