/**
 * `bench ntt`: time per NTT over the scalar field, at the domain size of the Merkle circuit. Both sides use snarkjs's
 * roots of unity.
 */
import type { Bench } from '../../bench.ts';

export const nttBench: Bench = {
  name: 'ntt',
  runs: 10,
  needsCircuit: true,
  cases: ({ depth, threads }) => [{ depth, threads }],
  contender: async (side) =>
    side === 'ours' ? (await import('../gpu/ntt-wasm.ts')).makeOurs : (await import('./ffjavascript.ts')).makeFfjavascript,
};
