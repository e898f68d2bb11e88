/**
 * Shaders for the steps before and after the Groth16 quotient's NTTs: multiplying the constraint matrices A and B by
 * each witness w, and computing the scalars for the key's H points.
 *
 * The uploaded coefficients are scaled so that the vectors A * w and B * w carry a factor of sqrt(F), where F is the
 * Montgomery factor. Montgomery multiplication divides by F, so the product of two such values is a plain value that
 * needs no conversion.
 */
import type { Limbs } from './limbs.ts';
import { type BufferDeclaration, forEachThread, type Shader, shader } from './shader.ts';

/**
 * The form of a key's H points. `folded` means that the key has `FoldedPoints`. `odd` is snarkjs's form: for a key with
 * domain size n, the H scalars are evaluations at the odd-indexed points of the NTT domain of size 2n.
 */
export type QuotientKind = 'folded' | 'odd';

/**
 * Returns the number of vectors to transform per proof: the products of the matrices A and B with the witness and, for
 * the `odd` kind, the pointwise product of those two vectors.
 */
export const vectorsOf = (kind: QuotientKind): number => (kind === 'folded' ? 2 : 3);

const ROWS = (kind: QuotientKind): readonly BufferDeclaration[] =>
  kind === 'folded' ? [{ name: 'rows', type: 'array<Words>', writable: true }] : [];

/**
 * Builds the shader that multiplies the matrices A and B (see `SparseRows`) by `witnesses` and writes the results to
 * `vectors`. For the `odd` kind, the shader also writes the pointwise product of the two results. For `folded`, the
 * shader saves a copy of both results in `rows`. There is one thread per row and proof, and adjacent threads handle the
 * same row to avoid divergence.
 */
export const rowsShader = (limbs: Limbs, kind: QuotientKind): Shader =>
  shader({
    name: `quotient-rows-${kind}`,
    field: ['fr', limbs],
    buffers: [
      { name: 'witnesses', type: 'array<Words>' },
      { name: 'values', type: 'array<Words>' },
      { name: 'terms', type: 'array<vec2u>' },
      { name: 'lines', type: 'array<vec4u>' },
      { name: 'vectors', type: 'array<Words>', writable: true },
      ...ROWS(kind),
    ],
    numbers: ['proofs', 'wires', 'domainBits'],
    body: forEachThread(`  let line = lines[i / numbers.proofs];
  let proof = i % numbers.proofs;
  let witness = proof * numbers.wires;
  var a = F();
  var b = a;
  var c = a;
  for (var k = line.y; k < line.w${kind === 'odd' ? ' + 1u' : ''}; k++) {
    var x = a;
    var y = b;
    if (k < line.w) {
      let term = terms[k];
      x = unpack(values[term.y]);
      y = unpack(witnesses[witness + term.x]);
    }
    let product = fr_mul(x, y);
    if (k >= line.w) { c = product; } else if (k >= line.z) { b = fr_add(b, product); } else { a = fr_add(a, product); }
  }
  let at = ((proof * ${vectorsOf(kind)}u) << numbers.domainBits) + line.x;
  let next = 1u << numbers.domainBits;
  vectors[at] = pack(a);
  vectors[at + next] = pack(b);
  ${kind === 'odd' ? 'vectors[at + 2u * next] = pack(c);' : 'rows[at] = pack(a); rows[at + next] = pack(b);'}`),
  });

/**
 * Builds the shader that computes the scalars for the key's H points.
 * - `vectors`: the transformed vectors. The NTT leaves result i at index -i modulo the domain size.
 * - `rows`: the untransformed vectors, present only for the `folded` kind.
 * - `scalars`: the output buffer.
 * - `points`: the number of scalars to write per proof.
 */
export const scalarsShader = (limbs: Limbs, kind: QuotientKind): Shader =>
  shader({
    name: `quotient-scalars-${kind}`,
    field: ['fr', limbs],
    buffers: [
      { name: 'scalars', type: 'array<Words>', writable: true },
      { name: 'vectors', type: 'array<Words>' },
      ...ROWS(kind).map(({ name, type }) => ({ name, type })),
    ],
    numbers: ['points', 'domainBits'],
    body: forEachThread(`  let next = 1u << numbers.domainBits;
  let own = i % numbers.points;
  let at = ((i / numbers.points) * ${vectorsOf(kind)}u) << numbers.domainBits;
  let moved = at + ((next - own) & (next - 1u));
${
  kind === 'odd'
    ? `  let product = fr_mul(unpack(vectors[moved]), unpack(vectors[moved + next]));
  let scalar = fr_sub(product, unpack(vectors[moved + 2u * next]));`
    : `  var scalar = F();
  for (var side = 0u; side < 2u; side++) {
    let product = fr_mul(unpack(rows[at + own + side * next]), unpack(vectors[moved + (1u - side) * next]));
    scalar = fr_add(scalar, product);
  }`
}
  scalars[i] = fr_canonical(scalar);`),
  });
