/** Measures `MerkleTree.build` on the GPU and on the CPU. CPU time is not reported for the GPU side. */

import { VERSION, ZkraftError } from '../../../../src/common/index.ts';
import { GpuHost } from '../../../../src/prover/backends/webgpu/index.ts';
import { type BuildOptions, MerkleTree, selectKernels } from '../../../../src/prover/internal.ts';
import type { Contender, ContenderSpec } from '../../../prover/contender.ts';

type Build = (more: Pick<BuildOptions, 'backend' | 'gpu' | 'onFallback'>) => Promise<MerkleTree>;

function buildOf({ params, threads }: ContenderSpec): Build {
  const leaves = Array.from({ length: Number(params.leaves) }, (_, i) => BigInt(i + 1));
  return async (more) => await MerkleTree.build({ leaves, threads, ...more });
}

/**
 * Creates the GPU contender. A fallback to the CPU fails the benchmark, because the time would no longer be a GPU
 * measurement.
 */
export async function makeGpuTree(spec: ContenderSpec): Promise<Contender> {
  const build = buildOf(spec);
  const gpu = new GpuHost();
  await gpu.run('report', null);
  const onFallback = (reason: Error): never => {
    throw reason;
  };
  let root = '';
  return {
    name: `webgpu: ${gpu.device}`,
    operations: 1,
    run: async () => {
      const tree = await build({ backend: 'webgpu', gpu, onFallback });
      if (tree.backend !== 'webgpu') {
        throw new ZkraftError('usage', 'the GPU hashes blocks of 2^12 leaves', {
          field: 'trees',
          remedy: 'use --trees 12 or more',
        });
      }
      root = String(tree.root);
      return { cpuMs: undefined, peakRssMb: undefined };
    },
    result: async () => root,
    close: () => gpu.close(),
  };
}

export async function makeWasmTree(spec: ContenderSpec): Promise<Contender> {
  const build = buildOf(spec);
  const { kernel } = await selectKernels('auto');
  let root = '';
  return {
    name: `zkraft ${VERSION} (${kernel.name})`,
    operations: 1,
    run: async () => {
      root = String((await build({ backend: 'wasm' })).root);
      return undefined;
    },
    result: async () => root,
    close: async () => {},
  };
}
