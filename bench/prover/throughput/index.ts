/**
 * `bench prove-throughput`: proofs per second with every thread proving independently.
 *
 * Each sample generates several proofs per thread. Times are reported per proof.
 */
import type { Bench } from '../../bench.ts';

export const throughputBench: Bench = {
  name: 'prove-throughput',
  runs: 3,
  needsCircuit: true,
  perSecond: true,
  cases: ({ depth, threads }) => [{ depth, threads }],
  contender: async (side) => {
    const { makePooled } = await import('./pooled.ts');
    return (spec) => makePooled(spec, side === 'ours' ? 'auto' : 'snarkjs');
  },
};
