/**
 * Dimensions of the benchmark trees. They are in a separate module so that the client process does not load the prover.
 */
export const DEPTH = 8;
export const LEAVES_PER_TREE = 16;
