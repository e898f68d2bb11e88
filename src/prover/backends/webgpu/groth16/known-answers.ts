/**
 * Handlers for the `check-msm` and `check-ntt` calls of `zkraft info --gpu-test`. A driver can compile field arithmetic
 * correctly and a larger shader incorrectly, so they run the code that proofs use, and compare it with BigInt results.
 */
import { type Affine, type Curve, Fr, G1, G2, rootOfUnity } from '../../../bn254/index.ts';
import { g1ToMontgomery, g2ToMontgomery } from '../../../formats/index.ts';
import { integersOf, wordsOf } from '../device/elements.ts';
import { productsPerSubmission, runBounded } from '../device/index.ts';
import type { CallHandler, GpuCalls } from '../host/protocol.ts';
import { GpuMsm } from '../msm/gpu-msm.ts';
import { Transforms } from '../quotient/transforms.ts';

/** Returns elements of Fr that use all limbs. They are fixed, so that a failure can be repeated. */
const largeElements = (length: number, base: bigint): bigint[] =>
  Array.from({ length }, (_, i) => Fr.pow(base, 1_000n * BigInt(i + 1)));

/** The discrete logarithms of the MSM's points: P, P, -P, infinity and some others. */
const LOGS = [5n, 5n, Fr.modulus - 5n, 0n, ...largeElements(8, 3n)];

/**
 * The leading scalars of each MSM; the rest are 0. One shader adds the points of a bucket and another adds the buckets,
 * so each special case of the addition occurs in both.
 */
const MSM_CASES: Readonly<Record<string, readonly bigint[]>> = {
  'equal points': [1n, 1n],
  'opposite points': [1n, 0n, 1n],
  'equal buckets': [1n, 2n],
  'opposite buckets': [1n, 0n, 2n],
  'the point at infinity': [1n, 0n, 0n, 1n],
  'zero scalars': [],
  'the largest scalars': LOGS.map(() => Fr.modulus - 1n),
  'arbitrary scalars': largeElements(LOGS.length, 7n),
};
const SCALARS = Object.values(MSM_CASES).map((leading) => LOGS.map((_, i) => leading[i] ?? 0n));

/** Returns the points and the result of each case, in zkey encoding. */
function msmsOnCpu<T>(curve: Curve<T>, encode: (points: readonly Affine<T>[]) => Uint8Array) {
  const points = LOGS.map((log) => curve.multiply(curve.generator, log));
  return { points: encode(points), sums: SCALARS.map((scalars) => encode([curve.msm(points, scalars)])) };
}

export const checkMsm: CallHandler<GpuCalls['check-msm']> = async (args, { gpu, signal }) => {
  const { group, limbBits, productsPerSecond } = args;
  const { points, sums } = group === 'g1' ? msmsOnCpu(G1, g1ToMontgomery) : msmsOnCpu(G2, g2ToMontgomery);
  const msm = await GpuMsm.create(gpu, limbBits, { group, sections: [points], productsPerSecond });
  const buffer = gpu.buffer(wordsOf(SCALARS.flat()));
  const found = await msm.compute([{ buffer, stride: LOGS.length }], SCALARS.length, signal);
  buffer.destroy();
  msm.destroy();
  const isCorrect = sums.map((sum, i) => sum.every((byte, at) => byte === found[i * sum.length + at]));
  return { checked: sums.length, failures: Object.keys(MSM_CASES).filter((_, i) => !isCorrect[i]) };
};

/** The smallest domain that needs every phase of `transformPasses`. */
const NTT_SIZE = 512;

/** Evaluates a polynomial at each point of the domain, multiplied by `shift`, by Horner's rule. */
function evaluations(coefficients: readonly bigint[], shift = 1n): bigint[] {
  const root = rootOfUnity(NTT_SIZE);
  return coefficients.map((_, i) => {
    const x = Fr.mul(shift, Fr.pow(root, BigInt(i)));
    return coefficients.reduceRight((sum, coefficient) => Fr.add(Fr.mul(sum, x), coefficient));
  });
}

export const checkNtt: CallHandler<GpuCalls['check-ntt']> = async (tuning, { gpu, signal }) => {
  const productsMax = productsPerSubmission(tuning.productsPerSecond);
  const coefficients = largeElements(NTT_SIZE, 11n);
  const inverseSize = Fr.inverse(BigInt(NTT_SIZE));
  const derivative = coefficients.map((coefficient, k) => Fr.mul(coefficient, Fr.mul(BigInt(k), inverseSize)));
  const cases = [
    { kind: 'odd', name: 'on a coset', expected: evaluations(coefficients, rootOfUnity(2 * NTT_SIZE)) },
    { kind: 'derivative', name: 'of a derivative', expected: evaluations(derivative) },
  ] as const;
  // The transforms are linear, so the values need no conversion to Montgomery form.
  const values = wordsOf(evaluations(coefficients));
  const failures: string[] = [];
  for (const { kind, name, expected } of cases) {
    const transforms = await Transforms.create(gpu, tuning.limbBits, NTT_SIZE, kind, productsMax);
    const vector = gpu.buffer(values);
    await runBounded(gpu, transforms.dispatches(vector, 1), productsMax, signal);
    const found = integersOf(await gpu.read(vector));
    vector.destroy();
    transforms.destroy();
    // Output i is at index -i, and is only partially reduced.
    const wrong = found.filter((value, i) => value % Fr.modulus !== expected.at(-i));
    if (wrong.length > 0) failures.push(`${wrong.length} of ${NTT_SIZE} values ${name}`);
  }
  return { checked: cases.length * NTT_SIZE, failures };
};
