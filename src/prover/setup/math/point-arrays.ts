/**
 * Operations on arrays of points, for ceremonies and folding. Points are in zkey encoding, and scalars are canonical
 * 32-byte little-endian integers. Every point that is read is validated as in `readPoints`.
 *
 * `workAt` is the 64-byte-aligned address of scratch space: `pointWorkBytes` bytes for sources of the given length.
 */
import { BATCH, type Kernels, WORDS_BYTES } from '../../kernels/index.ts';
import { BucketMsm } from '../../msm/bucket-msm.ts';
import { align, GROUPS, type GroupName, type PlainPoint } from '../../msm/groups.ts';
import { msmWorkBytes, plainShape, planMsm, widestShape } from '../../msm/plan.ts';
import { type PointSource, subgroupWorkBytes } from '../../msm/read-points.ts';
import { PointSlots, pointSlotsBytes, pointsIn } from './point-slots.ts';
import { VARIABLE_BASE_SLOTS, VariableBase, variableBaseBytes } from './variable-base.ts';

export { pointsIn };

/** Returns the size in bytes of the scratch space for any function of this module, on at most `count` points. */
export const pointWorkBytes = (kernels: Kernels, group: GroupName, count: number): number =>
  Math.max(
    variableBaseBytes(kernels, group, 2 * BATCH),
    pointSlotsBytes(kernels, group, 2 * count) +
      align(count * (WORDS_BYTES + 4)) +
      Math.max(msmWorkBytes(kernels, widestShape(group, count), count), subgroupWorkBytes(kernels, count)),
  );

const lengthOf = ({ from, to }: PointSource): number => to - from;

/** Divides a source into consecutive parts of at most `size` points. */
export const partsOf = (source: PointSource, size: number): PointSource[] =>
  Array.from({ length: Math.ceil(lengthOf(source) / size) }, (_, i) => {
    const from = source.from + i * size;
    return { ...source, from, to: Math.min(from + size, source.to) };
  });

/** Returns the scalars for the points [from, from + count) of an array. A single scalar applies to all points. */
const scalarsFor = (scalars: Uint8Array, from: number, count: number): Uint8Array =>
  scalars.length === WORDS_BYTES ? scalars : scalars.subarray(from * WORDS_BYTES, (from + count) * WORDS_BYTES);

/**
 * Multiplies each point of `source` by its scalar, or all points by a single scalar. G2 points must be in the subgroup.
 * The scratch space holds the scalars' digits afterwards.
 */
export function scalePoints(kernels: Kernels, source: PointSource, scalars: Uint8Array, workAt: number): Uint8Array {
  const multiplier = new VariableBase(kernels, source.group, 0, workAt);
  const { fileBytes } = GROUPS[source.group];
  const out = new Uint8Array(lengthOf(source) * fileBytes);
  for (const part of partsOf(source, BATCH)) {
    const done = part.from - source.from;
    const count = lengthOf(part);
    multiplier.slots.load(0, part);
    multiplier.multiply(count, scalarsFor(scalars, done, count));
    out.set(multiplier.slots.encode(0, count), done * fileBytes);
  }
  return out;
}

/**
 * Computes NTT butterflies on G1 points. Butterfly i combines point i of `source` with the point `distance` places
 * later, and writes their sum and then their difference times twiddle factor i to `out`.
 */
export function butterflies(
  kernels: Kernels,
  source: PointSource,
  distance: number,
  twiddles: Uint8Array,
  out: Uint8Array,
  workAt: number,
): void {
  const multiplier = new VariableBase(kernels, 'g1', 2 * BATCH, workAt);
  const { slots } = multiplier;
  const low = VARIABLE_BASE_SLOTS;
  const high = VARIABLE_BASE_SLOTS + BATCH;
  const { fileBytes } = GROUPS.g1;
  for (const part of partsOf(source, BATCH)) {
    const done = part.from - source.from;
    const count = lengthOf(part);
    slots.load(low, part);
    slots.load(high, { ...part, from: part.from + distance, to: part.to + distance });
    slots.copyRange(0, low, count);
    slots.addRange(0, high, count, true);
    slots.addRange(low, high, count);
    multiplier.multiply(count, scalarsFor(twiddles, done, count));
    for (const [side, first] of [low, 0].entries()) {
      const points = slots.encode(first, count);
      for (let i = 0; i < count; i++) copyPoint(out, 2 * (done + i) + side, points, i, fileBytes);
    }
  }
}

/** Copies point `from` of `source` to point `to` of `target`. A point has `bytes` bytes. */
export function copyPoint(target: Uint8Array, to: number, source: Uint8Array, from: number, bytes: number): void {
  for (let i = 0, a = to * bytes, b = from * bytes; i < bytes; i++) target[a + i] = source[b + i] as number;
}

/** The points of `source`, or with `minus` their differences from the corresponding points of that source. */
export interface PointTerms {
  readonly source: PointSource;
  readonly minus?: PointSource | undefined;
}

function loadTerms(kernels: Kernels, { source, minus }: PointTerms, workAt: number): PointSlots {
  const count = lengthOf(source);
  const slots = new PointSlots(kernels, source.group, 2 * count, workAt);
  slots.load(0, source);
  if (minus) {
    slots.load(count, minus);
    slots.addRange(0, count, count, true);
  }
  return slots;
}

/** Returns the terms in zkey encoding. */
export const readTerms = (kernels: Kernels, terms: PointTerms, workAt: number): Uint8Array =>
  loadTerms(kernels, terms, workAt).encode(0, lengthOf(terms.source));

/** Returns the sum of the terms, each multiplied by its scalar. */
export function weightedSum(
  kernels: Kernels,
  terms: PointTerms,
  scalars: Uint8Array,
  workAt: number,
): PlainPoint | null {
  const { buffer } = kernels.memory;
  const group = terms.source.group;
  const count = lengthOf(terms.source);
  const slots = loadTerms(kernels, terms, workAt);
  const scalarsAt = workAt + pointSlotsBytes(kernels, group, 2 * count);
  const weights = new Uint8Array(buffer, scalarsAt, count * WORDS_BYTES);
  const indices = new Uint32Array(buffer, scalarsAt + weights.length, count);
  weights.set(scalars);
  for (let i = 0; i < count; i++) {
    indices[i] = i;
    // The MSM does not read a point whose scalar is zero.
    if (slots.isEmpty(i)) weights.fill(0, i * WORDS_BYTES, (i + 1) * WORDS_BYTES);
  }
  const table = { ...plainShape(group), points: count, at: 16 * slots.reference(0), indicesAt: indices.byteOffset };
  const msm = new BucketMsm(kernels, planMsm(table, count), count, scalarsAt + align(count * (WORDS_BYTES + 4)));
  msm.add([table], scalarsAt);
  return msm.total();
}

/**
 * Converts points, without validating them, to the encoding that ceremonies hash: x and then y, each as a big-endian
 * integer that is not in Montgomery form. In G2, the imaginary part of a coordinate comes first.
 */
export function toHashEncoding(kernels: Kernels, points: Uint8Array, group: GroupName, workAt: number): Uint8Array {
  const { exports: kernel, lanes, packBytes, memory } = kernels;
  const at = workAt + packBytes;
  const factor = kernels.element('fq_snarkjs');
  new Uint8Array(memory.buffer, at, points.length).set(points);
  for (let offset = 0; offset < points.length; offset += lanes * WORDS_BYTES) {
    kernel.fq_read(workAt, at + offset, WORDS_BYTES, factor);
    kernel.fq_write(at + offset, WORDS_BYTES, workAt);
  }
  const words = new Uint32Array(memory.buffer, at, points.length / 4);
  const out = new Uint8Array(points.length);
  const view = new DataView(out.buffer);
  // A coordinate has a power of two of words, so the exclusive or reverses their order.
  const last = 8 * GROUPS[group].parts - 1;
  for (let i = 0; i < words.length; i++) view.setUint32(4 * i, words[i ^ last] as number);
  return out;
}
