/** The limits that snarkjs sets on the beacon of a ceremony. */

export const BEACON_BYTES_MAX = 255;
/** A beacon is hashed 2^N times, where N is in this range. */
export const [ITERATIONS_EXP_MIN, ITERATIONS_EXP_MAX] = [10, 63];
