/**
 * Divides an array of points among the shards. Wires of one kind are neighbours, and the cost of a point depends on its
 * wire, so each shard gets every Nth stripe instead of one range.
 */

/** Limits what a shard reads from the key at a time. */
const STRIPE_POINTS_MAX = 4096;
const STRIPES_PER_SHARD_MIN = 4;

/** The points [from, to). `at` is the number of points in the shard's earlier stripes. */
export interface Stripe {
  readonly from: number;
  readonly to: number;
  readonly at: number;
}

/** Returns the stripes of one of `shards` shards in an array of `points` points, and their total number of points. */
export function stripesOf(points: number, shard: number, shards: number): { stripes: Stripe[]; total: number } {
  const rounds = Math.max(STRIPES_PER_SHARD_MIN, Math.ceil(points / shards / STRIPE_POINTS_MAX));
  const size = Math.ceil(points / shards / rounds);
  const stripes: Stripe[] = [];
  let total = 0;
  for (let from = shard * size; from < points; from += shards * size) {
    const to = Math.min(points, from + size);
    stripes.push({ from, to, at: total });
    total += to - from;
  }
  return { stripes, total };
}
