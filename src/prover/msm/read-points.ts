/**
 * Reads the points of a zkey section into a plain MSM table (one without precomputed multiples), and validates the
 * points on the kernels.
 */

import { viewOf } from '../../common/core/index.ts';
import { G2, isInG2 } from '../bn254/index.ts';
import {
  type BinaryFile,
  fileChanged,
  isBelow,
  Q_WORDS,
  readChunks,
  readInto,
  rejectPoint,
  rejectPtau,
  SCALAR_BYTES,
} from '../formats/index.ts';
import type { KernelSizes, Kernels } from '../kernels/index.ts';
import { BucketMsm } from './bucket-msm.ts';
import { align, GROUPS, type GroupName, g2Of, pointBytes } from './groups.ts';
import { type MsmShape, msmWorkBytes, plainShape, tableBytes } from './plan.ts';
import type { PointTable } from './table.ts';

/** The points [from, to) of an array of points in a zkey or ptau file. */
export interface PointSource {
  readonly file: BinaryFile;
  /** Byte offset of point 0 in the file. */
  readonly offset: number;
  readonly from: number;
  readonly to: number;
  readonly group: GroupName;
  /** Name of the array in error messages. */
  readonly name: string;
  readonly allowsInfinity: boolean;
  /** Whether an invalid point is reported as `ptau_invalid` instead of `key_refused`. */
  readonly isPtau?: boolean;
}

/** Number of bytes per read from the file. A chunk of this size stays in the CPU's cache during conversion. */
const CHUNK_BYTES = 256 * 1024;
/** Number of scratch packs that `g1_read` and `g2_read` need. */
const WORK_PACKS = 11;

function isZero(words: Uint32Array, from: number, count: number): boolean {
  for (let i = 0; i < count; i++) if (words[from + i] !== 0) return false;
  return true;
}

/** Returns the number of points in `source` that are not the point at infinity, or that `readPoints` requires not to be. */
export function countFinitePoints({ file, offset, from, to, group, allowsInfinity }: PointSource): number {
  if (!allowsInfinity) return to - from;
  const { fileBytes } = GROUPS[group];
  const pointWords = fileBytes >> 2;
  let count = 0;
  for (const chunk of readChunks(
    file,
    { offset: offset + from * fileBytes, length: (to - from) * fileBytes },
    CHUNK_BYTES,
  )) {
    const words = new Uint32Array(chunk.buffer, 0, chunk.length / 4);
    for (let at = 0; at < words.length; at += pointWords) if (!isZero(words, at, pointWords)) count++;
  }
  return count;
}

/** Returns the size in bytes of the scratch space that `readPoints` needs. */
export const readWorkBytes = ({ packBytes }: KernelSizes): number => align(CHUNK_BYTES + WORK_PACKS * packBytes);

/**
 * Fills the plain table `table` with the finite points of `source`, and records each point's position in the source
 * array as its scalar index. `table.points` must equal `countFinitePoints(source)`. `workAt` is the address of
 * `readWorkBytes` bytes of scratch space.
 *
 * Throws `key_refused` if a coordinate is not canonical, a point is not on its curve, or a point is at infinity
 * although `source.allowsInfinity` is false. This function does not check subgroup membership; use `isTableInG2` for
 * that.
 */
export function readPoints(kernels: Kernels, source: PointSource, table: PointTable, workAt: number): void {
  const { buffer } = kernels.memory;
  const { fileBytes } = GROUPS[source.group];
  const entryBytes = pointBytes(GROUPS[source.group], kernels.cellBytes);
  const indices = new Uint32Array(buffer, table.indicesAt, table.points);
  const read = kernels.exports[`${source.group}_read`];
  let entries = 0;
  for (let first = source.from; first < source.to; first += CHUNK_BYTES / fileBytes) {
    const chunk = new Uint8Array(buffer, workAt, Math.min(CHUNK_BYTES, (source.to - first) * fileBytes));
    readInto(source.file, source.offset + first * fileBytes, chunk);
    const count = listFinitePoints(source, chunk, first, indices.subarray(entries));
    const target = table.at + entries * entryBytes;
    const valid = read(target, workAt - first * fileBytes, table.indicesAt + 4 * entries, count, workAt + CHUNK_BYTES);
    if (valid < count) {
      const index = indices[entries + valid] as number;
      reject(source, index, faultOf(source.group, chunk.subarray((index - first) * fileBytes)));
    }
    entries += count;
  }
  if (entries !== table.points) throw fileChanged('zkey');
}

function reject({ name, isPtau }: PointSource, index: number, reason: string): never {
  if (isPtau) rejectPtau(`is damaged: its point ${name}[${index}] ${reason}; download it again`);
  return rejectPoint(`${name}[${index}]`, reason, 'key_refused');
}

/** Writes the indices of the finite points in `chunk` to `indices`, counting from `first`, and returns their number. */
function listFinitePoints(source: PointSource, chunk: Uint8Array, first: number, indices: Uint32Array): number {
  const words = new Uint32Array(chunk.buffer, chunk.byteOffset, chunk.length / 4);
  const pointWords = GROUPS[source.group].fileBytes >> 2;
  let count = 0;
  for (let at = 0, index = first; at < words.length; at += pointWords, index++) {
    if (isZero(words, at, pointWords)) {
      if (!source.allowsInfinity) reject(source, index, 'is the point at infinity');
      continue;
    }
    if (count === indices.length) throw fileChanged('zkey');
    indices[count] = index;
    count += 1;
  }
  return count;
}

/** Describes what is wrong with the invalid point at the start of `bytes`. */
function faultOf(group: GroupName, bytes: Uint8Array): string {
  for (let at = 0; at < GROUPS[group].fileBytes; at += SCALAR_BYTES) {
    if (!isBelow(viewOf(bytes), at, Q_WORDS)) return 'has a coordinate that is not below q, the base field modulus';
  }
  return group === 'g1' ? 'is not on the curve' : 'is not on the twisted curve';
}

/** A table with a point outside G2 passes `isTableInG2` with probability at most 2^-SECURITY_BITS. */
const SECURITY_BITS = 128;

/**
 * Returns the MSM shape for one round of `isTableInG2`. Each point's random weight must have fewer possible values than
 * 10069, the smallest prime factor of G2's cofactor, so a weight has at most 13 bits. Smaller tables use fewer buckets
 * and more rounds.
 */
const subgroupShape = (points: number): MsmShape => ({
  group: 'g2',
  spacingBits: points < 2 ** 14 ? 11 : 13,
  stored: 1,
  passes: 1,
});

export const subgroupWorkBytes = (kernels: KernelSizes, points: number): number =>
  msmWorkBytes(kernels, subgroupShape(points), points);

/**
 * Returns whether all points of a plain table are in the subgroup G2. The points must be on the twisted curve. The
 * function tests random linear combinations of the points; bn254/subgroup.ts explains the method. `workAt` is
 * the address of `subgroupWorkBytes` bytes of scratch space. `multiply` is passed to `isInG2`.
 */
export function isTableInG2(kernels: Kernels, table: PointTable, workAt: number, multiply = G2.multiply): boolean {
  const shape = subgroupShape(table.points);
  const msm = new BucketMsm(kernels, shape, table.points, workAt);
  for (let bits = 0; bits < SECURITY_BITS; bits += shape.spacingBits) {
    msm.clear();
    msm.addRandomCombination(table);
    if (!isInG2(g2Of(msm.total()), multiply)) return false;
  }
  return true;
}

/** Returns the size in bytes of the scratch space that `isSourceInSubgroup` needs for at most `points` points. */
export const sourceCheckBytes = (kernels: KernelSizes, group: GroupName, points: number): number =>
  readWorkBytes(kernels) +
  tableBytes(kernels, plainShape(group), points) +
  align(4 * points) +
  (group === 'g2' ? subgroupWorkBytes(kernels, points) : 0);

/**
 * Validates the points of `source` as `readPoints` does, without keeping them, and returns whether they are all in the
 * subgroup of order r. `workAt` is the address of `sourceCheckBytes` bytes of scratch space.
 */
export function isSourceInSubgroup(
  kernels: Kernels,
  source: PointSource,
  workAt: number,
  multiply = G2.multiply,
): boolean {
  const shape = plainShape(source.group);
  const points = countFinitePoints(source);
  const at = workAt + readWorkBytes(kernels);
  const table = { ...shape, points, at, indicesAt: at + tableBytes(kernels, shape, points) };
  readPoints(kernels, source, table, workAt);
  // G1 is its whole curve.
  return source.group === 'g1' || isTableInG2(kernels, table, table.indicesAt + align(4 * points), multiply);
}
