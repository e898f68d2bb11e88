/**
 * Shaders for the bucket accumulation and reduction phases of Pippenger's algorithm.
 *
 * The input is a list of point references, sorted by bucket. Bucket sizes are skewed, because many witness values are
 * 1. To balance the load, each thread takes an equal slice of the list. A slice's first bucket may have started in an
 * earlier slice, so the thread stores its sum for that bucket separately. Later rounds add these partial sums to their
 * buckets. The `points` buffer holds the buckets, followed by the partial sums.
 */
import { accumulatingSource, combiningSource, type GroupName, partsOf } from './curve.ts';
import { ENTRY_PARAMETERS, threadOf } from './digits.ts';
import type { LimbBits } from './limbs.ts';
import { type Shader, shader } from './shader.ts';

const NO_BUCKET = '0xffffffffu';

/**
 * Builds the shader that adds points to their buckets. Each proof and MSM pass has its own set of buckets.
 * - `multiples`: the table of precomputed points.
 * - `entries`: references to the points to add, sorted by bucket.
 * - `points`: the output, which consists of the buckets followed by one partial sum per thread.
 * - `slices`: the number of threads per set of buckets.
 * - `length`: the maximum number of entries per thread.
 * - `parts`: the index of the first partial sum in `points`, counted in points.
 */
export const accumulateShader = (group: GroupName, limbBits: LimbBits): Shader =>
  shader({
    name: `msm-accumulate-${group}`,
    limbBits,
    fields: ['fq'],
    buffers: [
      { name: 'multiples', type: 'array<Coordinate>' },
      { name: 'entries', type: 'array<u32>' },
      { name: 'ends', type: 'array<u32>' },
      { name: 'points', type: 'array<Coordinate>', writable: true },
      { name: 'part_buckets', type: 'array<u32>', writable: true },
    ],
    numbers: ['first', 'end', 'buckets', 'entries_per_set', 'slices', 'length', 'parts'],
    body: `${accumulatingSource(group, limbBits, {
      load: 'multiples[2u * at.x + slot]',
      store: 'points[4u * at.y + slot] = value;',
    })}
@compute @workgroup_size(64) fn main(${ENTRY_PARAMETERS}) {
  let i = ${threadOf(64)};
  if (i >= numbers.end) { return; }
  let bucket_set = i / numbers.slices;
  let begin = bucket_set * numbers.buckets;
  let start = (i % numbers.slices) * numbers.length;
  let stop = min(start + numbers.length, ends[begin + numbers.buckets - 1u]);
  if (start >= stop) { part_buckets[i] = ${NO_BUCKET}; return; }
  // Binary search for the bucket that contains the slice's first entry.
  var bucket = begin;
  var above = begin + numbers.buckets - 1u;
  while (bucket < above) {
    let middle = (bucket + above) / 2u;
    if (ends[middle] > start) { above = middle; } else { bucket = middle + 1u; }
  }
  part_buckets[i] = bucket;
  var position = numbers.parts + i;
  var end = ends[bucket];
  var sum = Registers();
  for (var at = start; at < stop; at++) {
    let entry = entries[bucket_set * numbers.entries_per_set + at];
    let isLast = at + 1u == min(end, stop);
    sum = run(select(ADDITION, SUBTRACTION, (entry & 1u) == 1u), sum, vec4u(entry >> 1u, position, 0u, u32(isLast)));
    if (!isLast) { continue; }
    if (at + 1u == stop) { break; }
    while (ends[bucket] <= at + 1u) { bucket++; }
    position = bucket;
    end = ends[bucket];
    sum = Registers();
  }
}`,
  });

/** Values of the `operation` uniform of `combineShader`. */
export const COMBINE = { gather: 0, reduce: 1, multiply: 2 } as const;

/**
 * Builds a shader that combines the points of the `points` buffer in place. A thread processes `length` elements that
 * are `distance` apart. Each proof and MSM pass has its own array of buckets. A uniform selects the operation.
 *
 * `gather` merges the `count` partial sums that `accumulateShader` wrote for each bucket array. A partial sum in the
 * same bucket as the thread's first element is added to that element. Any other partial sum is added to its bucket. In
 * the last round (`slices` = 1), all partial sums are added to their buckets.
 *
 * `reduce` computes the sum of (k + 1) * bucket[k] over each bucket array. An element summarizes a range of buckets by
 * their plain sum X and their weighted sum W, in which each bucket is multiplied by its index within the range. W is
 * stored `weights` positions after X. A thread merges its elements (X_j, W_j) into
 *
 *   X = sum of X_j      W = sum of W_j + distance * (sum of j * X_j)
 *
 * and the last round (`is_last`) adds X to W.
 *
 * `multiply` sets each of `length` consecutive points, except the first, to 2^doublings times its predecessor.
 */
export const combineShader = (group: GroupName, limbBits: LimbBits): Shader =>
  shader({
    name: `msm-combine-${group}`,
    limbBits,
    fields: ['fq'],
    buffers: [
      { name: 'points', type: 'array<Coordinate>', writable: true },
      { name: 'part_buckets', type: 'array<u32>' },
    ],
    numbers: [
      'first',
      'end',
      'operation',
      'distance',
      'length',
      'doublings',
      'weights',
      'is_last',
      'parts',
      'count',
      'slices',
    ],
    body: `${combiningSource(group, limbBits, {
      load: 'points[4u * select(at.x, at.y, slot > 3u) + (slot & 3u)]',
      store: 'points[4u * at.z + slot] = value;',
    })}
struct Sum { into: u32, left: u32, right: u32, program: u32 }
const DONE = Sum(0u, 0u, 0u, END);
const NOTHING = Sum(0u, 0u, 0u, END + 1u);

fn gathered(i: u32, step: u32) -> Sum {
  let begin = (i / numbers.slices) * numbers.count;
  let start = (i % numbers.slices) * numbers.length * numbers.distance;
  let position = start + step * numbers.distance;
  if (step == numbers.length || position >= numbers.count) { return DONE; }
  let bucket = part_buckets[begin + position];
  if (bucket == ${NO_BUCKET}) { return DONE; }
  let part = numbers.parts + begin + position;
  if (numbers.slices == 1u || bucket != part_buckets[begin + start]) { return Sum(bucket, bucket, part, ADDITION); }
  if (step == 0u) { return NOTHING; }
  return Sum(numbers.parts + begin + start, numbers.parts + begin + start, part, ADDITION);
}

fn reduced(i: u32, step: u32) -> Sum {
  let distance = numbers.distance;
  let begin = i * numbers.length * distance;
  let last = begin + (numbers.length - 1u) * distance;
  let weight = begin + numbers.weights;
  let suffixes = 2u * numbers.length - 3u;
  if (step < suffixes) {
    // Alternate between extending the suffix sum and adding it to the weighted total.
    let position = last - (step / 2u + 1u) * distance;
    if (step % 2u == 0u) { return Sum(position, position, position + distance, ADDITION); }
    return Sum(last, last, position, ADDITION);
  }
  var left = step - suffixes;
  if (distance > 1u) {
    if (left < numbers.length - 1u) { return Sum(weight, weight, weight + (left + 1u) * distance, ADDITION); }
    left -= numbers.length - 1u;
    if (left < numbers.doublings) { return Sum(last, last, last, DOUBLE); }
    left -= numbers.doublings;
    if (left == 0u) { return Sum(weight, weight, last, ADDITION); }
    left--;
  }
  if (left < numbers.is_last) { return Sum(weight, weight, begin, ADDITION); }
  return DONE;
}

fn multiplied(i: u32, step: u32) -> Sum {
  if (step == (numbers.length - 1u) * numbers.doublings) { return DONE; }
  let into = i * numbers.length + step / numbers.doublings + 1u;
  let doubled = into - u32(step % numbers.doublings == 0u);
  return Sum(into, doubled, doubled, DOUBLE);
}

@compute @workgroup_size(64) fn main(${ENTRY_PARAMETERS}) {
  let i = ${threadOf(64)};
  if (i >= numbers.end) { return; }
  for (var step = 0u; ; step++) {
    var sum = DONE;
    switch (numbers.operation) {
      case ${COMBINE.gather}u: { sum = gathered(i, step); }
      case ${COMBINE.reduce}u: { sum = reduced(i, step); }
      default: { sum = multiplied(i, step); }
    }
    if (sum.program == END) { break; }
    if (sum.program > END) { continue; }
    let r = run(sum.program, Registers(), vec4u(sum.left, sum.right, sum.into, 0u));
  }
}`,
  });

/**
 * Builds the shader that copies the result of each proof and MSM pass from `points` to `sums`, converting it to the
 * Montgomery form used in a zkey. Each thread handles one field element.
 */
export const collectShader = (group: GroupName, bits: LimbBits): Shader =>
  shader({
    name: `msm-collect-${group}`,
    limbBits: bits,
    fields: ['fq'],
    buffers: [
      { name: 'points', type: 'array<Words>' },
      { name: 'sums', type: 'array<Words>', writable: true },
    ],
    numbers: ['first', 'end', 'buckets', 'position'],
    body: `@compute @workgroup_size(64) fn main(${ENTRY_PARAMETERS}) {
  let i = ${threadOf(64)};
  if (i >= numbers.end) { return; }
  let point = (i / ${4 * partsOf(group)}u) * numbers.buckets + numbers.position;
  sums[i] = fq_leave(unpack(points[point * ${4 * partsOf(group)}u + i % ${4 * partsOf(group)}u]));
}`,
  });
