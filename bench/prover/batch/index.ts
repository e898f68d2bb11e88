/**
 * `bench batch` and `bench batch-random`: time per proof in a batch of adjacent or scattered leaves of one tree.
 *
 * Both zkraft and the baseline generate witnesses, prove and verify. The baseline proves a few of the same leaves
 * individually. Every proof has its own external hash.
 */
import type { Bench } from '../../bench.ts';

const common = {
  runs: 2,
  warmUp: 3,
  needsCircuit: true,
  cases: ({ depth, threads, batch }) => [{ depth, threads, batch }],
} satisfies Partial<Bench>;

export const batchBench: Bench = {
  ...common,
  name: 'batch',
  contender: async (side) =>
    side === 'ours' ? (await import('./ours.ts')).makeNeighbours : (await import('./snarkjs.ts')).makeSnarkjsNeighbours,
};

export const batchRandomBench: Bench = {
  ...common,
  name: 'batch-random',
  contender: async (side) =>
    side === 'ours' ? (await import('./ours.ts')).makeScattered : (await import('./snarkjs.ts')).makeSnarkjsScattered,
};
