/**
 * `bench batch`: time per proof in a batch of adjacent leaves of one tree.
 *
 * Both zkraft and the baseline generate witnesses, prove and verify. The baseline proves a few of the same leaves
 * individually. Every proof has its own external hash.
 */
import type { Bench } from '../../bench.ts';

export const batchBench: Bench = {
  name: 'batch',
  runs: 2,
  warmUp: 3,
  needsCircuit: true,
  cases: ({ depth, threads, batch }) => [{ depth, threads, batch }],
  contender: async (side) =>
    side === 'ours' ? (await import('./ours.ts')).makeNeighbours : (await import('./snarkjs.ts')).makeSnarkjsNeighbours,
};
