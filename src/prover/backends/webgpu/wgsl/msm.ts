/**
 * Shaders for the bucket accumulation and reduction phases of Pippenger's algorithm.
 *
 * The input is a list of point references, sorted by bucket. Bucket sizes are skewed, because many witness values are
 * 1. To balance the load, each thread takes an equal slice of the list. A slice's first bucket may have started in an
 * earlier slice, so the thread stores its sum for that bucket separately, as a *part*.
 *
 * In the `points` buffer, each proof has `region` points, which begin with its buckets. The parts follow from `parts` on.
 */
import { ADDITION, coordinateSource, type GroupName, MIXED_ADDITION } from './curve.ts';
import { CHAINS, predecessorsOf } from './digits.ts';
import type { Form } from './forms.ts';
import { machineSource } from './machine.ts';
import { forEachThread, type Shader, shader } from './shader.ts';

const COORDINATES = ['x', 'y', 'zz', 'zzz'];
/** Returns the WGSL that loads the registers of the point `a` or `b` from a buffer's coordinates from `first` on. */
export const loadPoint = (point: 'a' | 'b', buffer: string, first: string): string =>
  COORDINATES.map((name, k) => `r.${point}${name} = loaded(${buffer}[${first} + ${k}u]);`).join(' ');
/** Returns the WGSL that stores the accumulator in a buffer's coordinates from `first` on. */
export const storePoint = (buffer: string, first: string): string =>
  COORDINATES.map((name, k) => `${buffer}[${first} + ${k}u] = stored(r.a${name});`).join(' ');

/**
 * Builds the shader that adds points to their buckets.
 * - `multiples`: the table of precomputed points.
 * - `entries`: references to the points to add, sorted by bucket, and `ends`: the end of each bucket among them.
 * - `part_buckets`: receives the index in `points` of each part's bucket, plus 1. It stays 0 for an empty slice.
 * - `slices`, `length`: the number of threads per proof, and the number of entries per thread.
 */
export const accumulateShader = (group: GroupName, { limbs, isInterpreted }: Form): Shader =>
  shader({
    name: `msm-accumulate-${group}`,
    field: ['fq', limbs],
    buffers: [
      { name: 'multiples', type: 'array<Coordinate>' },
      { name: 'entries', type: 'array<u32>' },
      { name: 'ends', type: 'array<u32>' },
      { name: 'points', type: 'array<Coordinate>', writable: true },
      { name: 'part_buckets', type: 'array<u32>', writable: true },
    ],
    numbers: ['buckets', 'entries_per_proof', 'region', 'parts', 'slices', 'length'],
    body: `${coordinateSource(group, limbs)}
${machineSource(MIXED_ADDITION, isInterpreted)}
// Returns the bucket of a proof's entry. It is usually the lowest candidate, and is otherwise found by binary search.
fn bucket_of(proof: u32, entry: u32, lowest: u32) -> u32 {
  var low = lowest;
  var high = numbers.buckets - 1u;
  for (var middle = low; low < high; middle = (low + high) / 2u) {
    if (ends[proof * numbers.buckets + middle] > entry) { high = middle; } else { low = middle + 1u; }
  }
  return low;
}
${forEachThread(`  let proof = i / numbers.slices;
  var at = (i % numbers.slices) * numbers.length;
  let stop = min(at + numbers.length, ends[(proof + 1u) * numbers.buckets - 1u]);
  if (at >= stop) { return; }
  var bucket = bucket_of(proof, at, 0u);
  part_buckets[i] = proof * numbers.region + bucket + 1u;
  var position = numbers.parts + i;
  var r = Registers();
  while (at < stop) {
    let entry = entries[proof * numbers.entries_per_proof + at];
    r.bx = loaded(multiples[entry & ~1u]);
    r.by = loaded(multiples[entry | 1u]);
    r = run(select(ADD, SUBTRACT, (entry & 1u) == 1u), r);
    at++;
    if (at == min(stop, ends[proof * numbers.buckets + bucket])) {
      ${storePoint('points', '4u * position')}
      r.azz = loaded(Coordinate());
      if (at < stop) { bucket = bucket_of(proof, at, bucket + 1u); }
      position = proof * numbers.region + bucket;
    }
  }`)}`,
  });

/** Values of the `operation` uniform of `combineShader`. */
export const COMBINE = { merge: 0, gather: 1, reduce: 2, finish: 3 } as const;
/** Number of parts, or of blocks of parts, that form a block. */
export const MERGE_FAN_IN = 4;

/**
 * Builds the shader in which each thread sums a list of points in its registers, and stores only the result. A uniform
 * selects the lists:
 * - `merge`: if an aligned block of parts, which are `count` apart, belongs to one bucket, sums it into its first part.
 * - `gather`: adds each bucket's parts to it, taking the largest merged blocks.
 * - `reduce`: runs the `count` tasks (../msm/reduction.ts) from `start` on, for each proof.
 * - `finish`: adds the points `start` of a proof's region and of its predecessors' to its sum, which begins at
 *   coordinate `count` of its `sums_per_proof` in `sums`.
 */
export const combineShader = (group: GroupName, { limbs, isInterpreted }: Form): Shader =>
  shader({
    name: `msm-combine-${group}`,
    field: ['fq', limbs],
    buffers: [
      { name: 'points', type: 'array<Coordinate>', writable: true },
      { name: 'part_buckets', type: 'array<u32>' },
      { name: 'tasks', type: 'array<vec4u>' },
      CHAINS,
      { name: 'sums', type: 'array<Coordinate>', writable: true },
    ],
    numbers: ['round', 'region', 'parts', 'parts_count', 'sums_per_proof', 'operation', 'start', 'count'],
    body: `${coordinateSource(group, limbs)}
${machineSource(ADDITION, isInterpreted)}
// The sum is doubled between its terms. The list of a bucket's parts has no stride, and finds its own end.
struct List { into: u32, at: u32, end: u32, stride: u32, doublings: u32 }
fn bucket_at(part: u32) -> u32 { return select(0u, part_buckets[part], part < numbers.parts_count); }
fn list_of(i: u32) -> List {
  let count = numbers.count;
  switch (numbers.operation) {
    case ${COMBINE.merge}u: {
      let size = ${MERGE_FAN_IN}u * count;
      if (bucket_at(i * size) == 0u || bucket_at(i * size) != bucket_at(i * size + size - 1u)) { return List(); }
      let first = numbers.parts + i * size;
      return List(first, first, first + size, count, 0u);
    }
    case ${COMBINE.gather}u: {
      if (bucket_at(i) == 0u || bucket_at(i) == bucket_at(i - 1u)) { return List(); }
      let bucket = bucket_at(i) - 1u;
      return List(bucket, bucket, numbers.parts + numbers.parts_count, 0u, 0u);
    }
    case ${COMBINE.reduce}u: {
      let task = tasks[numbers.start + i % count];
      let begin = (i / count) * numbers.region;
      return List(begin + task.x, begin + task.y, begin + task.y + task.z * (task.w & 0xffffu), task.z, task.w >> 16u);
    }
    default: {
      let own = i * numbers.region + numbers.start;
      let into = (numbers.round + i) * numbers.sums_per_proof + count;
      return List(into, own - ${predecessorsOf('i')} * numbers.region, own + 1u, numbers.region, 0u);
    }
  }
}
// Returns the position that follows a bucket, or a block of its parts, in the list of the thread.
fn gathered_after(i: u32, position: u32) -> u32 {
  if (position < numbers.parts) { return numbers.parts + i; }
  let part = position - numbers.parts;
  var size = 1u;
  while (part % (${MERGE_FAN_IN}u * size) == 0u && bucket_at(part + ${MERGE_FAN_IN}u * size - 1u) == bucket_at(i)) { size *= ${MERGE_FAN_IN}u; }
  return select(0xffffffffu, position + size, bucket_at(part + size) == bucket_at(i));
}
${forEachThread(`  var list = list_of(i);
  if (list.end == 0u) { return; }
  let isFinish = numbers.operation == ${COMBINE.finish}u;
  var r = Registers();
  if (isFinish) { ${loadPoint('a', 'sums', 'list.into')} }
  var doublings = 0u;
  while (list.at < list.end) {
    ${loadPoint('b', 'points', '4u * list.at')}
    r = run(select(ADD, DOUBLE, doublings > 0u), r);
    if (doublings > 0u) { doublings--; continue; }
    doublings = list.doublings;
    if (list.stride == 0u) { list.at = gathered_after(i, list.at); } else { list.at += list.stride; }
  }
  if (isFinish) { ${storePoint('sums', 'list.into')} } else { ${storePoint('points', '4u * list.into')} }`)}`,
  });
