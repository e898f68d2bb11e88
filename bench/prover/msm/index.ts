/**
 * `bench msm`: time per multi-scalar multiplication over proving key points, with pseudorandom 253-bit scalars.
 *
 * The G1 case uses the H section of the zkey. The G2 case uses the B2 section, in which some points are at infinity.
 * Precomputation on the points is not timed.
 */
import type { Bench } from '../../bench.ts';

export const msmBench: Bench = {
  name: 'msm',
  runs: 5,
  needsCircuit: true,
  cases: ({ depth, threads }) => [
    { group: 'G1', depth, threads },
    { group: 'G2', depth, threads },
  ],
  contender: async (side) =>
    side === 'ours' ? (await import('../gpu/msm-wasm.ts')).makeOurs : (await import('./ffjavascript.ts')).makeFfjavascript,
};
