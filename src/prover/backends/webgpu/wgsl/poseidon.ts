/**
 * A shader for two-input Poseidon, with one hash per thread and canonical inputs and outputs.
 *
 * The shader uses the parameters of the WebAssembly kernels (see `hashParameterList`), which express the partial rounds
 * as a recurrence with four multiplications per round in addition to the S-box. Conversion to and from Montgomery form
 * is folded into the first and last matrices.
 *
 * Each round loops over its S-boxes and then its matrix rows, with one reduction per row. State elements stay packed as
 * eight words until they are needed, because a GPU can run more threads at once if each uses fewer registers.
 */

import { Fr, POSEIDON_FULL_ROUNDS, POSEIDON_PARTIAL_ROUNDS } from '../../../bn254/index.ts';
import { hashParameterList } from '../../../kernels/hash-parameters.ts';
import { LIMB_FORMS, type LimbBits } from './limbs.ts';
import { type Shader, shader } from './shader.ts';
import { sumsOfProductsSource } from './sums-of-products.ts';

const HALF = POSEIDON_FULL_ROUNDS / 2;
/**
 * Round numbers in the shader:
 * - `INTO`: the last full round before the partial rounds.
 * - `LEAVE`: an extra round, without S-boxes, that restores the ordinary Poseidon state after the partial rounds.
 * - `LAST`: the final round.
 */
const INTO = HALF - 1;
const LEAVE = HALF + POSEIDON_PARTIAL_ROUNDS;
const LAST = LEAVE + HALF;

/** Returns the contents of the shader's `parameters` buffer: Poseidon's constants, scaled for `bits`-bit limbs. */
export function hashParameters(bits: LimbBits): bigint[] {
  const factor = LIMB_FORMS[bits].factor % Fr.modulus;
  const inverseFactor = Fr.inverse(factor);
  const remaining = hashParameterList(2);
  const take = (count: number): bigint[] => remaining.splice(0, count);
  /** Removes a matrix row [a, b, c] and its constant k from `remaining`, and returns [b, c, a, k]. */
  const plainRow = (): bigint[] => {
    const [first, second, third, constant] = take(4) as [bigint, bigint, bigint, bigint];
    return [second, third, first, constant];
  };
  const fullRounds = (count: number): bigint[] => take(9 * count);

  const [capacity, ...inputs] = take(3) as [bigint, bigint, bigint];
  const rows = [
    ...fullRounds(1).map((x, i) => (i % 3 === 2 ? x : Fr.mul(x, Fr.pow(factor, 5n)))),
    ...fullRounds(INTO - 1),
    ...take(6),
    ...plainRow(),
    ...take(5 * POSEIDON_PARTIAL_ROUNDS + 2 * 4),
    ...fullRounds(HALF - 1),
    ...plainRow().map((x) => Fr.mul(x, inverseFactor)),
  ];
  return [capacity, ...inputs.map((x) => Fr.mul(x, inverseFactor)), ...rows].map((x) => Fr.mul(x, factor));
}

/**
 * Builds the shader that hashes `count` pairs of nodes. It reads the pairs starting at `nodes[below]` and writes the
 * hashes starting at `nodes[above]`. The two ranges must not overlap.
 */
export const hashesShader = (limbBits: LimbBits): Shader =>
  shader({
    name: 'poseidon',
    limbBits,
    fields: ['fr'],
    buffers: [
      { name: 'parameters', type: 'array<Words>' },
      { name: 'nodes', type: 'array<Words>', writable: true },
    ],
    numbers: ['count', 'below', 'above'],
    body: `${sumsOfProductsSource(limbBits)}
const ZERO = F();
const NONE = Words();

fn fifth(x: F) -> F {
  var z = x;
  for (var n = 0u; n < 3u; n++) {
    var s = fr_sum_of(ZERO, ZERO);
    if (n < 2u) { s = fr_sum_add_square(s, z); } else { s = fr_sum_add(s, z, x); }
    z = fr_sum_reduce(s);
  }
  return z;
}

fn poseidon2(left: Words, right: Words) -> Words {
  // In full rounds, the state is (a, b, c). In partial rounds, a, c and e hold the last three S-box outputs, and b and
  // d hold the last two S-box inputs.
  var a = pack(fr_add(unpack(left), unpack(parameters[1])));
  var b = pack(fr_add(unpack(right), unpack(parameters[2])));
  var c = parameters[0];
  var d = NONE;
  var e = NONE;
  var at = 3u;
  for (var round = 0u; round <= ${LAST}u; round++) {
    let is_partial = round > ${INTO}u && round < ${LEAVE}u;
    var boxes = 3u;
    var rows = 3u;
    var factors = 2u;
    if (round == 0u) { boxes = 2u; }
    if (is_partial) { boxes = 1u; rows = 1u; factors = 4u; }
    // An S-box input is below 3.15p, so the results of this round are below 5.22p and fit in eight words.
    if (round == ${LEAVE}u) { boxes = 0u; rows = 2u; factors = 3u; a = b; b = c; c = d; d = e; }
    if (round == ${LAST}u) { rows = 1u; }

    for (var box = 0u; box < boxes; box++) {
      var x = a;
      if (is_partial) { x = b; }
      x = pack(fifth(unpack(x)));
      if (is_partial) { a = x; } else { a = b; b = c; c = x; }
    }

    var r0 = NONE;
    var r1 = NONE;
    var r2 = NONE;
    for (var row = 0u; row < rows; row++) {
      // Most matrix rows are scaled so that the variable a has the coefficient 1 and is simply added. These two rows
      // are not, so move a to d, which is multiplied by a coefficient.
      if (round == ${LAST}u || (round == ${INTO}u && row == 2u)) { factors = 3u; d = a; a = NONE; }
      var s = fr_sum_of(unpack(a), unpack(parameters[at + factors]));
      for (var n = 0u; n < factors; n++) {
        var x = b;
        if (n == 1u) { x = c; }
        if (n == 2u) { x = d; s = fr_sum_carry(s); }
        if (n == 3u) { x = e; }
        s = fr_sum_add(s, unpack(x), unpack(parameters[at + n]));
      }
      r0 = r1;
      r1 = r2;
      r2 = pack(fr_sum_settle(fr_sum_reduce(s)));
      at += factors + 1u;
    }
    if (is_partial) { e = c; c = a; d = b; b = r2; }
    else if (round == ${INTO}u) { b = r0; c = r1; d = NONE; e = r2; }
    else if (round == ${LEAVE}u) { b = r1; c = r2; }
    else { a = r0; b = r1; c = r2; }
  }
  return pack(fr_reduce(unpack(c)));
}

@compute @workgroup_size(64) fn main(@builtin(global_invocation_id) id: vec3u, @builtin(num_workgroups) groups: vec3u) {
  let i = id.x + id.y * groups.x * 64u;
  if (i >= numbers.count) { return; }
  let pair = numbers.below + 2u * i;
  nodes[numbers.above + i] = poseidon2(nodes[pair], nodes[pair + 1u]);
}`,
  });
