/**
 * `bench hash`: time per two-input Poseidon hash on one thread.
 *
 * zkraft hashes several pairs at once in SIMD lanes, and its time includes decoding the inputs and encoding the
 * outputs. The baseline hashes one pair at a time and keeps elements in its internal representation.
 */
import type { Bench } from '../../bench.ts';

export const hashBench: Bench = {
  name: 'hash',
  runs: 10,
  needsCircuit: false,
  cases: () => [{ hash: 'poseidon2', threads: 1 }],
  contender: async (side) =>
    side === 'ours' ? (await import('./ours.ts')).makeOurs : (await import('./baseline.ts')).makeBaseline,
};
