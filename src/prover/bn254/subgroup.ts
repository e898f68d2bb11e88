/**
 * A batched G2 subgroup check. It needs only 16 full scalar multiplications in total, plus 16 additions per point.
 *
 * The check tests whether random linear combinations of the points are in G2. An invalid point has a component outside
 * G2. The order of that component can be as small as 10069 (the cofactor's smallest prime factor). One combination is
 * not enough, because it cancels such a component with probability 1/10069.
 *
 * The check therefore runs 16 rounds, each with a random 8-bit weight per point. Because 256 < 10069, at most one of
 * the 256 possible weights cancels a given component. An invalid point passes all rounds with probability at most
 * 2^-128.
 */
import { G2, type G2Point, isInG2 } from './bn254.ts';
import type { Fq2Element } from './tower.ts';
import type { Jacobian } from './weierstrass.ts';

const ROUNDS = 16;
/** Up to this number of points, checking each point individually is cheaper than the batched check. */
const INDIVIDUAL_CHECKS_MAX = 32;

/** Returns whether all points are in G2. The supplier of the points must not be able to predict `randomBytes`. */
export function areAllInG2(points: readonly G2Point[], randomBytes: (count: number) => Uint8Array): boolean {
  if (points.length <= INDIVIDUAL_CHECKS_MAX) return points.every((p) => isInG2(p));
  if (!points.every((p) => G2.isOnCurve(p))) return false;
  for (let round = 0; round < ROUNDS; round++) {
    const weights = randomBytes(points.length);
    if (!isInG2(G2.toAffine(weightedSum(points, weights)))) return false;
  }
  return true;
}

/** Returns the sum of weights[i] * points[i], using one bucket per weight. */
function weightedSum(points: readonly G2Point[], weights: Uint8Array): Jacobian<Fq2Element> {
  const buckets: Jacobian<Fq2Element>[] = new Array(256).fill(G2.infinity);
  points.forEach((point, i) => {
    const weight = weights[i] as number;
    buckets[weight] = G2.addMixed(buckets[weight] as Jacobian<Fq2Element>, point);
  });
  let running = G2.infinity;
  let sum = G2.infinity;
  for (let weight = 255; weight > 0; weight--) {
    running = G2.addJacobian(running, buckets[weight] as Jacobian<Fq2Element>);
    sum = G2.addJacobian(sum, running);
  }
  return sum;
}
