/**
 * Chooses between small and full-size fixtures. A test file that imports this module normally uses the small fixtures.
 * `npm run test:long` runs that file again with the full-size fixtures.
 */

/** True under `npm run test:long`. */
export const FULL_SIZE = process.env.ZKRAFT_FULL === '1';

export function scaled<T>(small: T, full: T): T {
  return FULL_SIZE ? full : small;
}
