/**
 * `bench field`: time per multiplication in Fq and per addition in G1, on one thread.
 *
 * The inner loops run inside WebAssembly, so that the cost of calls from JavaScript does not distort the result. zkraft
 * uses batched affine addition, as in its MSM, and the measured time includes the field inversion. The baseline uses
 * mixed Jacobian-affine addition.
 */
import type { Bench } from '../../bench.ts';

export const fieldBench: Bench = {
  name: 'field',
  runs: 10,
  needsCircuit: false,
  cases: () => [
    { operation: 'fq-mul', threads: 1 },
    { operation: 'g1-add', threads: 1 },
  ],
  contender: async (side) =>
    side === 'ours' ? (await import('./ours.ts')).makeOurs : (await import('./wasmcurves.ts')).makeWasmcurves,
};
