/** The limits that settings, flags and messages are checked against without loading the prover or a service. */

/** Maximum number of threads of a prover. */
export const THREADS_MAX = 256;
/** Maximum number of slots of a worker. One with a GPU has more slots than threads. */
export const SLOTS_MAX = 512;
/**
 * Time per proof below which the network's messages are a large part of a proof's cost. A worker reports such proofs of a
 * chunk together, and the leader can group them in chunks although slots are free.
 */
export const QUICK_PROOF_MS = 200;

/** Maximum length of a ceremony's beacon, as in snarkjs. */
export const BEACON_BYTES_MAX = 255;
/** A beacon is hashed 2^N times, where N is in this range. */
export const ITERATIONS_EXP_MIN = 10;
export const ITERATIONS_EXP_MAX = 63;

/** Maximum number of items in a batch. */
export const BATCH_SIZE_MAX = 1_000;
/** Maximum number of leaves that `duplicate_leaf` lists. Each costs lookups while the tree is locked. */
export const DUPLICATES_LISTED_MAX = 100;
