/**
 * `bench gpu`: compares the GPU backend with the `wasm` backend, from field multiplication to batch proving.
 *
 * The `wasm` backend is the baseline and uses `--threads` threads for trees and proofs, and one thread otherwise. The
 * harness checks that both backends compute the same hashes, roots and MSM results. The outputs of the other cases are
 * not compared.
 */
import { ZkraftError } from '../../../src/common/index.ts';
import type { Bench } from '../../bench.ts';
import type { CaseParams, ContenderFactory, ContenderSpec, Side } from '../../harness/contender.ts';

/** Batch sizes to measure, in proofs. Sizes above `--batch` are skipped. */
const BATCHES = [1, 4, 16, 64, 256, 1000];

export const gpuBench: Bench = {
  name: 'gpu',
  runs: 3,
  warmUp: 1,
  needsCircuit: true,
  needsGpu: true,
  cases: ({ depth, threads, batch, trees }) => [
    { of: 'products' },
    { of: 'hashes' },
    ...trees.map((log2): CaseParams => ({ of: 'tree', leaves: 2 ** log2, threads })),
    { of: 'ntt', depth },
    { of: 'msm', group: 'G1', depth },
    { of: 'msm', group: 'G2', depth },
    ...BATCHES.filter((size) => size <= batch).map(
      (size): CaseParams => ({ of: 'proofs', depth, threads, batch: size }),
    ),
  ],
  contender: async (side) => async (spec) => await (await factoryOf(side, spec))(spec),
};

async function factoryOf(side: Side, { params }: ContenderSpec): Promise<ContenderFactory> {
  const isGpu = side === 'ours';
  switch (params.of) {
    case 'products': {
      if (isGpu) return (await import('./products.ts')).makeProducts;
      const { makeOurs } = await import('../field/ours.ts');
      return async (spec) => await makeOurs({ ...spec, params: { operation: 'fq-mul' } });
    }
    case 'hashes':
      return isGpu ? (await import('./hashes.ts')).makeHashes : (await import('../hash/ours.ts')).makeOurs;
    case 'tree':
      return isGpu ? (await import('./trees.ts')).makeGpuTree : (await import('./trees.ts')).makeWasmTree;
    case 'ntt':
      return isGpu ? (await import('./ntt.ts')).makeNtt : (await import('./ntt-wasm.ts')).makeOurs;
    case 'msm':
      return isGpu ? (await import('./msm.ts')).makeMsm : (await import('./msm-wasm.ts')).makeOurs;
    case 'proofs': {
      const { makeNeighbours } = await import('../batch/ours.ts');
      return async (spec) => await makeNeighbours(spec, { backend: isGpu ? 'webgpu' : 'wasm' });
    }
    default:
      throw new ZkraftError('internal', `unknown GPU benchmark case ${params.of}`);
  }
}
