/** Converts the GPU's results to the points from which a proof is made. */
import { viewOf } from '../../../../common/core/index.ts';
import { type Affine, batchInverse, type Field, Fq, Fq2 } from '../../../bn254/index.ts';
import type { WitnessMsms } from '../../wasm/index.ts';

/**
 * Size of the results for one witness: the points A, B2 and C + H. A point is X, Y, ZZ and ZZZ, where x = X / ZZ and
 * y = Y / ZZZ, and ZZ is 0 at infinity. Each number has 32 bytes, in little-endian two's complement, and counts modulo q.
 * An element of Fq2 is c0, then c1.
 */
export const MSM_RESULT_BYTES = 512;

type Xyzz<T> = readonly [x: T, y: T, zz: T, zzz: T];

/**
 * Decodes concatenated results. An entry is undefined if it has a finite point whose ZZZ is 0. Points that are not on the
 * curve are detected later, when the proof is verified.
 */
export function readMsmResults(bytes: Uint8Array): (WitnessMsms | undefined)[] {
  const view = viewOf(bytes);
  const fq = (at: number): bigint => {
    let value = view.getBigInt64(at + 24, true);
    for (let word = 16; word >= 0; word -= 8) value = (value << 64n) + view.getBigUint64(at + word, true);
    return Fq.create(value);
  };
  const fq2 = (at: number) => ({ c0: fq(at), c1: fq(at + 32) });
  const pointAt = <T>(at: number, size: number, read: (at: number) => T): Xyzz<T> => [
    read(at),
    read(at + size),
    read(at + 2 * size),
    read(at + 3 * size),
  ];
  const starts = Array.from({ length: Math.floor(bytes.length / MSM_RESULT_BYTES) }, (_, i) => i * MSM_RESULT_BYTES);
  const inG1 = starts.flatMap((at) => [pointAt(at, 32, fq), pointAt(at + 384, 32, fq)]);
  const inG2 = starts.map((at) => pointAt(at + 128, 64, fq2));
  const g1 = toAffine(Fq, inG1).map((point) => point && { x: [point.x], y: [point.y] });
  return toAffine(Fq2, inG2).map((point, i) => {
    const [a, c] = [g1[2 * i], g1[2 * i + 1]];
    if (a === undefined || point === undefined || c === undefined) return undefined;
    return { a, b2: point && { x: [point.x.c0, point.x.c1], y: [point.y.c0, point.y.c1] }, c };
  });
}

/** Normalises points with one inversion. */
function toAffine<T>(F: Field<T>, points: readonly Xyzz<T>[]): (Affine<T> | undefined)[] {
  const denominators = points.map(([, , zz, zzz]) => F.mul(zz, zzz));
  return batchInverse(F, denominators).map((inverse, i) => {
    const [x, y, zz, zzz] = points[i] as Xyzz<T>;
    if (F.isZero(inverse)) return F.isZero(zz) ? null : undefined;
    return { x: F.mul(F.mul(x, zzz), inverse), y: F.mul(F.mul(y, zz), inverse) };
  });
}
