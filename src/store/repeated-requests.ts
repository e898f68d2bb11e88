/** The rule by which submissions, changes of trees and creations recognize a request that repeats an idempotency key. */

/**
 * Returns whether a request repeats the one that first used its key. `storedHash` is null if that request cannot be
 * compared, because an earlier release hashed it in another way. The key alone then decides.
 */
export const isSameRequest = (storedHash: Buffer | null, requestHash: Uint8Array): boolean =>
  storedHash === null || storedHash.equals(requestHash);
