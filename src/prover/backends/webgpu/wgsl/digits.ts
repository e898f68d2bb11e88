/**
 * Shaders that decompose scalars into signed digits and order the digits by bucket with a counting sort.
 *
 * A scalar is written in base 2^width, where `width` is the window size in bits, with digits of magnitude up to
 * 2^(width - 1). A non-zero digit d adds an entry to bucket |d|, or to bucket 0 if |d| is the largest. The entry is the
 * table index of the point's multiple, with the digit's sign appended as the lowest bit. Each proof has the buckets of
 * all its passes (see ../msm/plan.ts).
 */
import { R } from '../../../../common/core/index.ts';
import { each, wordOf, wordsFrom, wordsLiteral } from './limbs.ts';
import { forEachThread, type Shader, shader } from './shader.ts';

/**
 * Declares `chains`, which has for each witness of a call the number of witnesses before it in its chain, and the WGSL that
 * returns it for a proof of this round. A round begins at witness `numbers.round`, and cuts the chain there.
 */
export const CHAINS = { name: 'chains', type: 'array<u32>' };
export const predecessorsOf = (proof: string): string => `min(chains[numbers.round + ${proof}], ${proof})`;

/** The difference of two integers below 2^255, in two's complement. */
const DIFFERENCE = `fn difference(a: Words, b: Words) -> Words {
  var borrow = 0u;
  ${each(8, (k) => `let s${k} = ${wordOf('a', k)} - ${wordOf('b', k)}; let d${k} = s${k} - borrow; borrow = u32(${wordOf('a', k)} < ${wordOf('b', k)}) | u32(s${k} < borrow);`, '\n  ')}
  return ${wordsFrom((k) => `d${k}`)};
}
fn is_negative(a: Words) -> bool { return a.high.w >= 0x80000000u; }`;

/**
 * Builds the shader that splits canonical `scalars` into signed digits. From a scalar, it first subtracts that of the
 * proof's predecessor, if there is one. Of the two integers that then represent it, the one nearer to 0 is used. The
 * uniform `scatter` selects the operation:
 * - 0: counts each bucket's entries in `counts`.
 * - 1: writes the entries to `entries`, and advances `counts` from the buckets' start offsets to their end offsets.
 */
export const digitsShader = (): Shader =>
  shader({
    name: 'msm-digits',
    buffers: [
      { name: 'scalars', type: 'array<Words>' },
      { name: 'indices', type: 'array<u32>' },
      CHAINS,
      { name: 'counts', type: 'array<atomic<u32>>', writable: true },
      { name: 'entries', type: 'array<u32>', writable: true },
    ],
    numbers: [
      'round',
      'points',
      'point_first',
      'scalars_first',
      'scalars_per_proof',
      'width',
      'windows',
      'passes',
      'stored',
      'entries_per_proof',
      'scatter',
    ],
    body: `${DIFFERENCE}
${forEachThread(`  let proof = i / numbers.points;
  let point = numbers.point_first + i % numbers.points;
  let at = numbers.scalars_first + proof * numbers.scalars_per_proof + indices[point];
  var w = scalars[at];
  if (${predecessorsOf('proof')} > 0u) { w = difference(w, scalars[at - numbers.scalars_per_proof]); }
  var sign = u32(is_negative(w));
  if (sign == 1u) { w = difference(Words(), w); }
  if (is_negative(difference(${wordsLiteral(R / 2n)}, w))) { w = difference(${wordsLiteral(R)}, w); sign ^= 1u; }
  let width = numbers.width;
  let buckets = 1u << (width - 1u);
  var carry = 0u;
  for (var window = 0u; window < numbers.windows; window++) {
    if (carry == 0u && all((w.low | w.high) == vec4u())) { break; }
    var digit = (w.low.x & (2u * buckets - 1u)) + carry;
    w = ${wordsFrom((k) => `(${wordOf('w', k)} >> width)${k < 7 ? ` | (${wordOf('w', k + 1)} << (32u - width))` : ''}`)};
    carry = u32(digit > buckets);
    if (carry == 1u) { digit = 2u * buckets - digit; }
    if (digit == 0u) { continue; }
    let bucket = (proof * numbers.passes + window % numbers.passes) * buckets + (digit & (buckets - 1u));
    let position = atomicAdd(&counts[bucket], 1u);
    if (numbers.scatter == 1u) {
      let multiple = point * numbers.stored + window / numbers.passes;
      entries[proof * numbers.entries_per_proof + position] = 2u * multiple + (carry ^ sign);
    }
  }`)}`,
  });

/** The largest workgroup that every compatibility adapter allows. */
export const SCAN_THREADS = 128;

/**
 * Builds the prefix-sum shader that replaces each bucket's entry count in `counts` with the offset of that bucket's
 * first entry. One workgroup handles the buckets of one proof.
 */
export const scanShader = (): Shader =>
  shader({
    name: 'msm-scan',
    buffers: [{ name: 'counts', type: 'array<u32>', writable: true }],
    numbers: ['buckets'],
    body: `var<workgroup> sums: array<u32, ${SCAN_THREADS}>;
@compute @workgroup_size(${SCAN_THREADS}) fn main(@builtin(local_invocation_index) thread: u32,
    @builtin(workgroup_id) id: vec3u, @builtin(num_workgroups) groups: vec3u) {
  let proof = numbers.first / ${SCAN_THREADS}u + id.x + id.y * groups.x;
  let isWanted = proof < numbers.end / ${SCAN_THREADS}u;
  let share = (numbers.buckets + ${SCAN_THREADS - 1}u) / ${SCAN_THREADS}u;
  let start = min(thread * share, numbers.buckets);
  let stop = select(start, min(start + share, numbers.buckets), isWanted);
  var sum = 0u;
  for (var i = start; i < stop; i++) { sum += counts[proof * numbers.buckets + i]; }
  sums[thread] = sum;
  workgroupBarrier();
  for (var distance = 1u; distance < ${SCAN_THREADS}u; distance *= 2u) {
    var before = 0u;
    if (thread >= distance) { before = sums[thread - distance]; }
    workgroupBarrier();
    sums[thread] += before;
    workgroupBarrier();
  }
  var begin = sums[thread] - sum;
  for (var i = start; i < stop; i++) {
    let count = counts[proof * numbers.buckets + i];
    counts[proof * numbers.buckets + i] = begin;
    begin += count;
  }
}`,
  });
