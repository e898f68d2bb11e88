/**
 * The known-answer tests of a form. A driver can compile field arithmetic correctly and a larger shader incorrectly, so
 * they also run the MSMs and NTTs that proofs use, and compare them with BigInt results.
 */
import { ZkraftError } from '../../../../common/core/index.ts';
import { Fr, G1, G2, rootOfUnity } from '../../../bn254/index.ts';
import { g1ToMontgomery, g2ToMontgomery } from '../../../formats/index.ts';
import { g1Of, g2Of } from '../../../msm/index.ts';
import { integersOf, wordsOf } from '../device/elements.ts';
import { type Gpu, Scratch, submitBounded } from '../device/index.ts';
import { checkFields, type KnownAnswerReport, largeElements } from '../device/known-answers.ts';
import { chainsOf, type FixedPoints, GpuMsm, planMsm } from '../msm/gpu-msm.ts';
import { pointBytes } from '../msm/plan.ts';
import { Transforms } from '../quotient/transforms.ts';
import type { GroupName } from '../wgsl/curve.ts';
import { FORMS, type Form, type FormName } from '../wgsl/index.ts';
import { MSM_RESULT_BYTES, readMsmResults } from './msm-result.ts';

/** Returns the number of results. Rejects with `self_check_failed` if one is incorrect. */
export async function checkForm(gpu: Gpu, name: FormName, isBrief: boolean, signal?: AbortSignal): Promise<number> {
  const form = FORMS[name];
  const checks = Object.entries({
    'field arithmetic': () => checkFields(gpu, form.limbs),
    'the MSM in G1': () => checkMsm(gpu, form, 'g1'),
    'the MSM in G2': () => checkMsm(gpu, form, 'g2'),
    'the NTT': () => checkNtt(gpu, form),
  });
  let results = 0;
  for (const [subject, check] of isBrief ? checks.slice(0, 1) : checks) {
    signal?.throwIfAborted();
    const { checked, failures } = await check();
    if (failures.length > 0) {
      const problem = `the GPU (${gpu.report.device}) computed incorrect results in ${subject}: ${failures.join(', ')}`;
      const remedy = 'update its driver and repeat the test, or prove on the CPU with --backend wasm';
      throw new ZkraftError('self_check_failed', problem, { remedy });
    }
    results += checked;
  }
  return results;
}

/** The discrete logarithms of the MSM's points: P, P, -P, infinity and some others. */
const LOGS = [5n, 5n, Fr.modulus - 5n, 0n, ...largeElements(8, 3n)];

/**
 * The leading scalars of each MSM; the rest are 0. One shader adds the points of a bucket and another adds the buckets,
 * so each special case of the addition occurs in both.
 */
const MSM_CASES: Readonly<Record<string, readonly bigint[]>> = {
  'equal points': [1n, 1n],
  'opposite points': [1n, 0n, 1n],
  'equal buckets': [1n, 3n],
  'opposite buckets': [1n, 0n, 3n],
  'the point at infinity': [1n, 0n, 0n, 1n],
  'zero scalars': [],
  'the largest scalars': LOGS.map(() => Fr.modulus - 1n),
  'the largest magnitudes': LOGS.map((_, i) => Fr.modulus / 2n + BigInt(i % 2)),
  'arbitrary scalars': largeElements(LOGS.length, 7n),
  // This case is chained to the previous one.
  'differences of scalars': largeElements(LOGS.length, 13n),
};
const SCALARS = Object.values(MSM_CASES).map((leading) => LOGS.map((_, i) => leading[i] ?? 0n));

/** Encodes the multiples of a group's generator as in a zkey. */
export const multiplesOf = (group: GroupName, logs: readonly bigint[]): Uint8Array =>
  group === 'g1'
    ? g1ToMontgomery(logs.map((log) => G1.multiply(G1.generator, log)))
    : g2ToMontgomery(logs.map((log) => G2.multiply(G2.generator, log)));

/** Computes an MSM for each list of scalars, which spans all arrays, and encodes each result as in a zkey. */
export async function computeMsms(
  gpu: Gpu,
  form: Form,
  points: FixedPoints,
  scalars: readonly (readonly bigint[])[],
  lengths: readonly number[],
): Promise<Uint8Array[]> {
  const isG1 = points.group === 'g1';
  const proofs = scalars.length;
  const msm = await GpuMsm.create(gpu, form, planMsm(gpu, points));
  const scratch = new Scratch(gpu, 0);
  const buffers = scratch.take({ ...msm.scratchSizes(proofs), chains: 4 * proofs, sums: proofs * MSM_RESULT_BYTES });
  const buffer = gpu.buffer(wordsOf(scalars.flat()));
  gpu.write(buffers.chains, chainsOf(lengths));
  let end = 0;
  const given = points.arrays.map(({ to }) => {
    end += to;
    return { buffer, first: end - to, stride: scalars[0]?.length ?? 0 };
  });
  const round = { ...buffers, first: 0, proofs, sumsBytes: MSM_RESULT_BYTES };
  await submitBounded(gpu, msm.steps(buffers, given, round, isG1 ? 0 : pointBytes('g1')));
  const results = readMsmResults(await gpu.read(buffers.sums));
  for (const each of [buffer, msm]) each.destroy();
  scratch.clear();
  return results.map((result) => {
    if (result === undefined) return new Uint8Array();
    return isG1 ? g1ToMontgomery([g1Of(result.a)]) : g2ToMontgomery([g2Of(result.b2)]);
  });
}

async function checkMsm(gpu: Gpu, form: Form, group: GroupName): Promise<KnownAnswerReport> {
  const points = {
    group,
    arrays: [{ file: multiplesOf(group, LOGS), offset: 0, to: LOGS.length }],
    tableBytesMax: 2 ** 20,
  };
  const found = await computeMsms(gpu, form, points, SCALARS, [...SCALARS.slice(2).map(() => 1), 2]);
  const isCorrect = SCALARS.map((scalars, i) => {
    const log = Fr.create(scalars.reduce((sum, scalar, j) => sum + scalar * (LOGS[j] as bigint), 0n));
    return multiplesOf(group, [log]).join() === found[i]?.join();
  });
  return { checked: SCALARS.length, failures: Object.keys(MSM_CASES).filter((_, i) => !isCorrect[i]) };
}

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

async function checkNtt(gpu: Gpu, { limbs }: Form): Promise<KnownAnswerReport> {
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
    const transforms = await Transforms.create(gpu, limbs, NTT_SIZE, kind);
    const vector = gpu.buffer(values);
    await submitBounded(gpu, transforms.dispatches(vector, 1));
    const found = integersOf(await gpu.read(vector));
    vector.destroy();
    transforms.destroy();
    // Output i is at index -i, and is only partially reduced.
    const wrong = found.filter((value, i) => Fr.create(value) !== expected.at(-i));
    if (wrong.length > 0) failures.push(`${wrong.length} of ${NTT_SIZE} values ${name}`);
  }
  return { checked: cases.length * NTT_SIZE, failures };
}
