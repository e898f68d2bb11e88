/**
 * Uses snarkjs to compute the proof that zkraft must produce for given blinding factors r and s.
 *
 * snarkjs samples two blinding factors with `Fr.random()` of the curve in `globalThis.curve_bn128`. This module
 * temporarily installs a single-threaded curve whose `random` returns first 0 and then s. After proving, this module
 * multiplies the proof's point A by r and divides the point B by r.
 */
import type { Groth16Proof } from '../../src/prover/formats/index.ts';
import { inMemory, loadSnarkjs, type SnarkjsCurve } from './snarkjs-oracle.ts';

/** The single-threaded curve, cached because building it takes over a second. */
let curve: SnarkjsCurve | undefined;

interface ScalarField {
  e(value: bigint): Uint8Array;
  inv(value: Uint8Array): Uint8Array;
  random(): Uint8Array;
}

interface Group {
  fromObject(coordinates: unknown): Uint8Array;
  timesFr(point: Uint8Array, scalar: Uint8Array): Uint8Array;
  toAffine(point: Uint8Array): Uint8Array;
  toObject(point: Uint8Array): unknown;
}

const mapNested = (value: unknown, convert: (value: string) => unknown): unknown =>
  Array.isArray(value) ? value.map((each) => mapNested(each, convert)) : convert(value as string);

/** Multiplies a point, given as decimal coordinates, by a scalar. */
function multiply<Point>(group: Group, point: Point, scalar: Uint8Array): Point {
  const product = group.timesFr(group.fromObject(mapNested(point, BigInt)), scalar);
  return mapNested(group.toObject(group.toAffine(product)), String) as Point;
}

export async function snarkjsProveWith(
  zkey: Uint8Array,
  wtns: Uint8Array,
  blinding: { readonly r: bigint; readonly s: bigint },
): Promise<{ proof: Groth16Proof; publicSignals: string[] }> {
  const { groth16, curves } = await loadSnarkjs();
  const globals = globalThis as { curve_bn128?: unknown };
  const before = globals.curve_bn128;
  globals.curve_bn128 = undefined;
  curve ??= await curves.getCurveFromName('bn128', { singleThread: true });
  const Fr = curve.Fr as unknown as ScalarField;
  const random = Fr.random;
  const draws = [Fr.e(0n), Fr.e(blinding.s)];
  Fr.random = () => {
    const drawn = draws.shift();
    if (drawn === undefined) throw new Error('snarkjs sampled more than two random values');
    return drawn;
  };
  globals.curve_bn128 = curve;
  try {
    // Do not pass singleThread: snarkjs would then build a new curve and ignore the global one.
    const { proof, publicSignals } = await groth16.prove(inMemory(zkey), inMemory(wtns));
    if (draws.length !== 0) throw new Error('snarkjs did not sample both r and s from the installed curve');
    const { G1, G2 } = curve as unknown as Record<'G1' | 'G2', Group>;
    const r = Fr.e(blinding.r);
    return {
      proof: { ...proof, pi_a: multiply(G1, proof.pi_a, r), pi_b: multiply(G2, proof.pi_b, Fr.inv(r)) },
      publicSignals,
    };
  } finally {
    Fr.random = random;
    globals.curve_bn128 = before;
  }
}
