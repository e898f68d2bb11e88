/**
 * `bench prove`: time for one Merkle proof on `--threads` threads, after a warm-up and with the keys in memory.
 *
 * Both zkraft and snarkjs generate the witness, prove, and verify the proof.
 */
import type { Bench } from '../../bench.ts';

export const proveBench: Bench = {
  name: 'prove',
  runs: 5,
  // Warm up for longer than the default, so that V8 has time to optimize the hot code in the background.
  warmUp: 12,
  needsCircuit: true,
  cases: ({ depth, threads }) => [{ depth, threads }],
  contender: async (side) =>
    side === 'ours' ? (await import('./ours.ts')).makeOurs : (await import('./snarkjs.ts')).makeSnarkjs,
};
