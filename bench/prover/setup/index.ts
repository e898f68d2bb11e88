/**
 * `bench setup`: time for a single-party setup to generate an in-memory zkey and verification key from an R1CS.
 *
 * snarkjs is not comparable, because its setup requires a powers-of-tau file. The baseline is the BigInt reference
 * implementation with the same thread count and randomness, so both sides produce identical keys. Compilation, key
 * validation and storage are not timed.
 */
import type { Bench } from '../../bench.ts';

export const setupBench: Bench = {
  name: 'setup',
  runs: 3,
  warmUp: 1,
  needsCircuit: true,
  cases: ({ depth, threads }) => [{ depth, threads }],
  contender: async (side) =>
    side === 'ours' ? (await import('./ours.ts')).makeOurs : (await import('./reference.ts')).makeReference,
};
