/**
 * Point tables for multi-scalar multiplication (MSM). The entry for a point P is an array of the multiples
 * 2^(spacingBits * j) * P for 0 <= j < `stored`. A plain table stores only P, and a precomputed table also stores the
 * multiples for j > 0.
 *
 * Points at infinity have no entry, so a separate array records the index of each entry's scalar.
 *
 * Tables are in shared kernel memory, and threads can build disjoint ranges of entries in parallel.
 */
import { invariant } from '../../common/core/index.ts';
import { BATCH, type Kernels } from '../kernels/index.ts';
import { align, batchFunctions, GROUPS, type GroupName, pointBytes, referenceTo } from './groups.ts';
import type { TableShape } from './plan.ts';
import { SCALAR_BITS } from './recode.ts';
import { kernelWorkBytes } from './slot-batch.ts';

export interface PointTable extends TableShape {
  /** Number of entries: one for each source point that is not the point at infinity. */
  readonly points: number;
  /** Address of the entries. It must be 16-byte aligned. */
  readonly at: number;
  /** Address of an array with one 32-bit scalar index per entry. In a key's table, the indices are in ascending order. */
  readonly indicesAt: number;
}

/** Returns a descriptor for the entries [from, to) of `table`. No data is copied. */
export function sliceTable({ cellBytes }: Kernels, table: PointTable, from: number, to: number): PointTable {
  const entryBytes = table.stored * pointBytes(GROUPS[table.group], cellBytes);
  return { ...table, points: to - from, at: table.at + from * entryBytes, indicesAt: table.indicesAt + 4 * from };
}

/**
 * Returns the work of a `BucketMsm` over `table`, as an equivalent number of full-size scalars. `scalarsAt` is the
 * address of the scalar array. The result is 0 only if all scalars are zero.
 */
export const countFullScalars = (
  { exports }: Kernels,
  { indicesAt, points }: Pick<PointTable, 'indicesAt' | 'points'>,
  scalarsAt: number,
): number => exports.msm_weigh(indicesAt, points, 1, scalarsAt, 0) / SCALAR_BITS;

/** Returns the size in bytes of the scratch space that `precomputeMultiples` needs. */
export const precomputeWorkBytes = (kernels: Kernels, group: GroupName): number =>
  2 * 4 * BATCH + paddingBytes(kernels, group) + kernelWorkBytes(kernels, GROUPS[group]);

const paddingBytes = ({ lanes, cellBytes }: Kernels, group: GroupName): number =>
  align(lanes * pointBytes(GROUPS[group], cellBytes));

/**
 * Fills `table` with the multiples of the points in the plain table `source`, which must have the same number of
 * entries. `workAt` is the address of `precomputeWorkBytes` bytes of scratch space.
 */
export function precomputeMultiples(kernels: Kernels, table: PointTable, source: PointTable, workAt: number): void {
  const { lanes, cellBytes, memory } = kernels;
  const { copy, double } = batchFunctions(kernels, GROUPS[table.group]);
  const step = pointBytes(GROUPS[table.group], cellBytes) / 16;
  const previous = new Uint32Array(memory.buffer, workAt, BATCH);
  const current = new Uint32Array(memory.buffer, workAt + 4 * BATCH, BATCH);
  const paddingAt = workAt + 2 * 4 * BATCH;
  const kernelWork = paddingAt + paddingBytes(kernels, table.group);
  for (let first = 0; first < table.points; first += BATCH) {
    const count = Math.min(BATCH, table.points - first);
    // Unused SIMD lanes work on scratch copies of the last point.
    const padded = Math.ceil(count / lanes) * lanes;
    for (let i = 0; i < padded; i++) previous[i] = referenceTo(source.at) + (first + Math.min(i, count - 1)) * step;
    for (let i = count; i < padded; i++) current[i] = referenceTo(paddingAt) + (i - count) * step;
    for (let j = 0; j < table.stored; j++) {
      for (let i = 0; i < count; i++) current[i] = referenceTo(table.at) + ((first + i) * table.stored + j) * step;
      copy(current.byteOffset, previous.byteOffset, padded, kernelWork);
      for (let bit = 0; j > 0 && bit < table.spacingBits; bit++) {
        invariant(double(current.byteOffset, padded, kernelWork) === 0, 'a validated point must not have order two');
      }
      previous.set(current);
    }
  }
}
