/**
 * `bench verify`: time to verify one Merkle proof, after a warm-up with the same verification key.
 *
 * Both sides parse a proof in snarkjs's JSON format, validate its points and compute the pairings. zkraft verifies on
 * the calling thread.
 */
import type { Bench } from '../../bench.ts';

export const verifyBench: Bench = {
  name: 'verify',
  runs: 10,
  // Warm up for longer than the default, so that V8 has time to optimize the hot code in the background.
  warmUp: 200,
  needsCircuit: true,
  needsProofs: true,
  cases: ({ depth, threads }) => [{ depth, threads }],
  contender: async (side) =>
    side === 'ours' ? (await import('./ours.ts')).makeOurs : (await import('./snarkjs.ts')).makeSnarkjs,
};
