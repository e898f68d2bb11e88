/** MSM fixtures: tables of points with known discrete logarithms, and the expected results of MSMs over them. */
import { R } from '../../../src/common/index.ts';
import { G1, type G1Point, G2, type G2Point } from '../../../src/prover/bn254/index.ts';
import { g1ToMontgomery, g2ToMontgomery } from '../../../src/prover/formats/field-bytes.ts';
import type { Kernels } from '../../../src/prover/kernels/index.ts';
import { RESERVED_BYTES } from '../../../src/prover/kernels/index.ts';
import {
  countFinitePoints,
  GROUPS,
  type GroupName,
  type PlainPoint,
  type PointSource,
  type PointTable,
  plainShape,
  precomputeMultiples,
  precomputeWorkBytes,
  readPoints,
  readWorkBytes,
  sliceTable,
  type TableShape,
  tableBytes,
} from '../../../src/prover/msm/index.ts';

/** Small positive and negative multiples of a generator, computed on demand by repeated addition. */
class Multiples<P> {
  readonly #known: P[];
  readonly #add: (p: P) => P;
  readonly #neg: (p: P) => P;
  constructor(infinity: P, add: (p: P) => P, neg: (p: P) => P) {
    this.#known = [infinity];
    this.#add = add;
    this.#neg = neg;
  }
  of(k: number): P {
    while (this.#known.length <= Math.abs(k)) this.#known.push(this.#add(this.#known.at(-1) as P));
    const point = this.#known[Math.abs(k)] as P;
    return k < 0 ? this.#neg(point) : point;
  }
}

const multiples = {
  g1: new Multiples<G1Point>(null, (p) => G1.add(p, G1.generator), G1.neg),
  g2: new Multiples<G2Point>(null, (p) => G2.add(p, G2.generator), G2.neg),
};

/** Encodes the points with these discrete logarithms as a zkey section. Logarithm 0 denotes the point at infinity. */
export function section(group: GroupName, logarithms: readonly number[]): Uint8Array {
  return group === 'g1'
    ? g1ToMontgomery(logarithms.map((k) => multiples.g1.of(k)))
    : g2ToMontgomery(logarithms.map((k) => multiples.g2.of(k)));
}

const g1Plain = (p: G1Point): PlainPoint | null => (p === null ? null : { x: [p.x], y: [p.y] });
const g2Plain = (p: G2Point): PlainPoint | null => (p === null ? null : { x: [p.x.c0, p.x.c1], y: [p.y.c0, p.y.c1] });

/** Computes an MSM from the discrete logarithms, with a single reference multiplication. */
export function expectedMsm(
  group: GroupName,
  logarithms: readonly number[],
  scalars: readonly bigint[],
): PlainPoint | null {
  const sum = logarithms.reduce((total, k, i) => total + BigInt(k) * (scalars[i] as bigint), 0n);
  const log = ((sum % R) + R) % R;
  return group === 'g1' ? g1Plain(G1.multiply(G1.generator, log)) : g2Plain(G2.multiply(G2.generator, log));
}

/** Computes an MSM by definition, with one multiplication per point. */
export function naiveMsm(
  group: GroupName,
  logarithms: readonly number[],
  scalars: readonly bigint[],
): PlainPoint | null {
  return group === 'g1'
    ? g1Plain(
        G1.msm(
          logarithms.map((k) => multiples.g1.of(k)),
          scalars,
        ),
      )
    : g2Plain(
        G2.msm(
          logarithms.map((k) => multiples.g2.of(k)),
          scalars,
        ),
      );
}

/** A bump allocator for addresses in kernel memory. */
export class Bump {
  next = RESERVED_BYTES;
  allocate(bytes: number): number {
    const address = this.next;
    this.next += Math.ceil(bytes / 64) * 64;
    return address;
  }
}

export function writeScalars(kernels: Kernels, at: number, scalars: readonly bigint[]): void {
  const view = new DataView(kernels.memory.buffer);
  scalars.forEach((scalar, i) => {
    for (let word = 0; word < 4; word++) {
      view.setBigUint64(at + 32 * i + 8 * word, BigInt.asUintN(64, scalar >> BigInt(64 * word)), true);
    }
  });
}

/**
 * Describes `file`, which must consist only of points, as a `PointSource` named P in which the point at infinity is
 * allowed.
 */
export const sourceOf = (group: GroupName, file: Uint8Array): PointSource => ({
  file,
  offset: 0,
  from: 0,
  to: file.length / GROUPS[group].fileBytes,
  group,
  name: 'P',
  allowsInfinity: true,
});

/** Reads `source` into a new table that has `points` entries and no precomputed multiples. */
export function readTable(
  kernels: Kernels,
  memory: Pick<Bump, 'allocate'>,
  source: PointSource,
  points = countFinitePoints(source),
): PointTable {
  const shape = plainShape(source.group);
  // Allocate in this order, so that a write beyond the scratch space or the table corrupts the result.
  const workAt = memory.allocate(readWorkBytes(kernels));
  const at = memory.allocate(tableBytes(kernels, shape, points));
  const table = { ...shape, points, at, indicesAt: memory.allocate(4 * points) };
  readPoints(kernels, source, table, workAt);
  return table;
}

/** Builds the MSM table of the points with these discrete logarithms, in `slices` calls of `precomputeMultiples`. */
export function tableOf(
  kernels: Kernels,
  bump: Bump,
  shape: TableShape,
  logarithms: readonly number[],
  slices = 1,
): PointTable {
  const plain = readTable(kernels, bump, sourceOf(shape.group, section(shape.group, logarithms)));
  const work = bump.allocate(precomputeWorkBytes(kernels, shape.group));
  const table = { ...plain, ...shape, at: bump.allocate(tableBytes(kernels, shape, plain.points)) };
  for (let s = slices - 1; s >= 0; s--) {
    const [from, to] = [s, s + 1].map((part) => Math.floor((part * table.points) / slices)) as [number, number];
    precomputeMultiples(kernels, sliceTable(kernels, table, from, to), sliceTable(kernels, plain, from, to), work);
  }
  return table;
}
