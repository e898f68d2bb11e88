/**
 * The size and the seed of a run. A test file that imports this module runs in its own tier at a small size with a fixed
 * seed. `npm run test:nightly` runs it again at full size with a new seed.
 */

const FULL_SIZE = process.env.ZKRAFT_TEST_SIZE === 'full';

/** The seed from which a search derives its cases: 1, unless the runner has printed another. At most 10^9. */
export const SEED = Number(process.env.ZKRAFT_TEST_SEED ?? 1);

/** Chooses a count, a depth or a list of samples. A whole test that is too slow belongs in a file of a later tier. */
export function scaled<T>(small: T, full: T): T {
  return FULL_SIZE ? full : small;
}
