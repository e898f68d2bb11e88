/**
 * Shaders that decompose scalars into signed digits and order the digits by bucket with a counting sort.
 *
 * A scalar is written in base 2^width, where `width` is the window size in bits, with digits from 1 - 2^(width - 1) to
 * 2^(width - 1). A non-zero digit d adds an entry to bucket |d| - 1. The entry is the table index of the point's
 * multiple, with the digit's sign appended as the lowest bit. There is one set of buckets per proof and pass (see
 * ../msm/plan.ts).
 */
import type { LimbBits } from './limbs.ts';
import { type Shader, shader } from './shader.ts';

/**
 * Returns a WGSL expression for a thread's linear index. The expression adds `numbers.first`, the index of the
 * dispatch's first thread, because work may be split into several dispatches.
 */
export const threadOf = (workgroupSize: number): string => `numbers.first + id.x + id.y * groups.x * ${workgroupSize}u`;
export const ENTRY_PARAMETERS = '@builtin(global_invocation_id) id: vec3u, @builtin(num_workgroups) groups: vec3u';

/** An arbitrary limb size, since these shaders do no field arithmetic. */
const LIMBS: LimbBits = 32;

/**
 * Builds the shader that splits `scalars` into signed digits. The uniform `scatter` selects the operation:
 * - 0: counts each bucket's entries in `counts`.
 * - 1: writes the entries to `entries`, and advances `counts` from the buckets' start offsets to their end offsets.
 */
export const digitsShader = (): Shader =>
  shader({
    name: 'msm-digits',
    limbBits: LIMBS,
    fields: [],
    buffers: [
      { name: 'scalars', type: 'array<Words>' },
      { name: 'indices', type: 'array<u32>' },
      { name: 'counts', type: 'array<atomic<u32>>', writable: true },
      { name: 'entries', type: 'array<u32>', writable: true },
    ],
    numbers: [
      'first',
      'end',
      'points',
      'point_first',
      'scalars_first',
      'scalars_per_proof',
      'width',
      'windows',
      'passes',
      'stored',
      'buckets',
      'entries_per_set',
      'scatter',
    ],
    body: `@compute @workgroup_size(64) fn main(${ENTRY_PARAMETERS}) {
  let i = ${threadOf(64)};
  if (i >= numbers.end) { return; }
  let proof = i / numbers.points;
  let point = numbers.point_first + i % numbers.points;
  let scalar = numbers.scalars_first + proof * numbers.scalars_per_proof + indices[point];
  let width = numbers.width;
  let half = 1u << (width - 1u);
  var carry = 0u;
  for (var window = 0u; window < numbers.windows; window++) {
    let word = (window * width) >> 5u;
    let shift = (window * width) & 31u;
    var digit = scalars[scalar][word] >> shift;
    if (shift + width > 32u && word < 7u) { digit |= scalars[scalar][word + 1u] << (32u - shift); }
    digit = (digit & (2u * half - 1u)) + carry;
    carry = u32(digit > half);
    if (carry == 1u) { digit = 2u * half - digit; }
    if (digit == 0u) { continue; }
    let bucket_set = proof * numbers.passes + window % numbers.passes;
    let position = atomicAdd(&counts[bucket_set * numbers.buckets + digit - 1u], 1u);
    if (numbers.scatter == 1u) {
      let multiple = point * numbers.stored + window / numbers.passes;
      entries[bucket_set * numbers.entries_per_set + position] = 2u * multiple + carry;
    }
  }
}`,
  });

/** The largest workgroup that every compatibility adapter allows. */
export const SCAN_THREADS = 128;

/**
 * Builds the prefix-sum shader that replaces each bucket's entry count in `counts` with the offset of that bucket's
 * first entry. One workgroup handles the buckets of one proof and MSM pass.
 */
export const scanShader = (): Shader =>
  shader({
    name: 'msm-scan',
    limbBits: LIMBS,
    fields: [],
    buffers: [{ name: 'counts', type: 'array<u32>', writable: true }],
    numbers: ['first', 'end', 'buckets'],
    body: `var<workgroup> sums: array<u32, ${SCAN_THREADS}>;
@compute @workgroup_size(${SCAN_THREADS}) fn main(@builtin(local_invocation_index) thread: u32,
    @builtin(workgroup_id) id: vec3u, @builtin(num_workgroups) groups: vec3u) {
  let bucket_set = numbers.first / ${SCAN_THREADS}u + id.x + id.y * groups.x;
  let isWanted = bucket_set < numbers.end / ${SCAN_THREADS}u;
  let share = (numbers.buckets + ${SCAN_THREADS - 1}u) / ${SCAN_THREADS}u;
  let start = min(thread * share, numbers.buckets);
  let stop = select(start, min(start + share, numbers.buckets), isWanted);
  var sum = 0u;
  for (var i = start; i < stop; i++) { sum += counts[bucket_set * numbers.buckets + i]; }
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
    let count = counts[bucket_set * numbers.buckets + i];
    counts[bucket_set * numbers.buckets + i] = begin;
    begin += count;
  }
}`,
  });
