/** Turns the MSM results of witnesses into zero-knowledge proofs. docs/design/kernels.md has the security argument. */
import { invariant } from '../../../../common/core/index.ts';
import { type Affine, batchInverse, type Curve, Fq2, Fr, G1, G2, g1ToJson, g2ToJson } from '../../../bn254/index.ts';
import type { Groth16Proof } from '../../../formats/index.ts';
import { g1Of, g2Of, type PlainPoint } from '../../../msm/index.ts';
import { multiplyPointBytes, PointMultiplier } from '../../../pairing/multiply-point.ts';
import { keepingComponents, splitForG2 } from '../../../pairing/split-scalars.ts';
import type { Verifier } from '../../../pairing/verifier.ts';
import { type RandomSource, sampleScalars } from '../scalars.ts';
import type { KeyPlan } from './circuit.ts';

/**
 * The MSM results of a witness before blinding, with null for the point at infinity. The field `c` is the sum of the
 * MSMs over the key's C points and H points.
 */
export interface WitnessMsms {
  readonly a: PlainPoint | null;
  readonly b2: PlainPoint | null;
  readonly c: PlainPoint | null;
}

/** The memory and randomness for blinding proofs. */
export interface BlindingContext {
  readonly curve: Pick<Verifier, 'withSecretScratch'>;
  /** Source of the blinding factors, sampled in the order r, s for each proof. Only tests replace the system CSPRNG. */
  readonly random?: RandomSource | undefined;
}

/**
 * Builds a proof from each element of `msms`, by rerandomizing the unblinded proof (A0, B0, C0) with its own fresh
 * factors r != 0 and s:
 *
 *   A0 = alpha + msms.a      B0 = beta + msms.b2        C0 = msms.c
 *   A  = r A0                B  = (B0 + s delta) / r    C  = C0 + s A0
 *
 * Alpha, beta and delta are points of the key. The result has the distribution of a conventionally blinded proof
 * (Baghery, Kohlweiss, Siim and Volkhov, eprint 2020/811), but needs no MSM over the key's B1 points. The proofs share
 * inversions and the multiples of delta, but no proof depends on the MSM results of another.
 *
 * An invalid key can make a point of the proof the point at infinity. That point is encoded as (0, 0), which the
 * verifier rejects, so that every invalid proof fails at the same step and with the same error. An MSM result that is
 * not on its curve also gives an invalid proof, and no error.
 */
export function blindAll(
  { key }: Pick<KeyPlan, 'key'>,
  msms: readonly WitnessMsms[],
  { curve, random }: BlindingContext,
): Groth16Proof[] {
  if (msms.length === 0) return [];
  const { alpha1, beta2, delta2 } = key.header;
  const scalars = sampleScalars(2 * msms.length, random);
  const factors = msms.map((_, i) => ({ r: scalars[2 * i] as bigint, s: scalars[2 * i + 1] as bigint }));
  invariant(
    factors.every(({ r }) => r !== 0n),
    'a working random source does not produce the blinding factor 0',
  );
  const inverses = batchInverse(
    Fr,
    factors.map(({ r }) => r),
  );
  const unblindedA = addPairs(
    G1,
    msms.map(({ a }) => [alpha1, g1Of(a)]),
  );
  const unblindedB = addPairs(
    G2,
    msms.map(({ b2 }) => [beta2, g2Of(b2)]),
  );
  const products = curve.withSecretScratch(multiplyPointBytes, (kernels, at) => {
    const multiplier = new PointMultiplier(kernels, at);
    const delta = multiplier.tableOf(delta2, 0, msms.length);
    return factors.map(({ r, s }, i) => {
      const inverse = inverses[i] as bigint;
      const [a, shiftOfC] = multiplier.multiplyG1(unblindedA[i] ?? null, r, s);
      // The B2 points of a malicious key can give B0 a component outside G2. If some values of r removed it, the proof
      // would verify only for those, and its r would reveal that the component was there.
      const b = multiplier.sumOnTwist(
        [multiplier.tableOf(unblindedB[i] ?? null, 1), keepingComponents(splitForG2(inverse))],
        [delta, splitForG2(Fr.mul(s, inverse))],
      );
      return { a, b, shiftOfC };
    });
  });
  const c = addPairs(
    G1,
    msms.map((each, i) => [g1Of(each.c), products[i]?.shiftOfC ?? null]),
  );
  return products.map(({ a, b }, i) => ({
    pi_a: g1ToJson(a ?? { x: 0n, y: 0n }),
    pi_b: g2ToJson(b ?? { x: Fq2.zero, y: Fq2.zero }),
    pi_c: g1ToJson(c[i] ?? { x: 0n, y: 0n }),
    protocol: 'groth16',
    curve: 'bn128',
  }));
}

/** Builds one proof as `blindAll` does. */
export const blindMsms = (circuit: KeyPlan, msms: WitnessMsms, context: BlindingContext): Groth16Proof =>
  blindAll(circuit, [msms], context)[0] as Groth16Proof;

/** Returns the sum of each pair of points. The pairs with distinct x coordinates share one inversion. */
function addPairs<T>(curve: Curve<T>, pairs: readonly (readonly [Affine<T>, Affine<T>])[]): Affine<T>[] {
  const { F } = curve;
  const inverses = batchInverse(
    F,
    pairs.map(([p, q]) => (p && q ? F.sub(q.x, p.x) : F.zero)),
  );
  return pairs.map(([p, q], i) => {
    const inverse = inverses[i] as T;
    if (p === null || q === null || F.isZero(inverse)) return curve.add(p, q);
    const slope = F.mul(F.sub(q.y, p.y), inverse);
    const x = F.sub(F.sub(F.square(slope), p.x), q.x);
    return { x, y: F.sub(F.mul(slope, F.sub(p.x, x)), p.y) };
  });
}
