/** Instantiates the WASM kernels with their own memory, for the field, MSM and NTT benchmarks. */

import { VERSION } from '../../../src/common/index.ts';
import {
  createKernelMemory,
  instantiateKernels,
  type Kernels,
  MemoryRegions,
  RESERVED_BYTES,
} from '../../../src/prover/kernels/index.ts';
import { selectKernels } from '../../../src/prover/node/index.ts';

const BYTES_MAX = 3 * 1024 * 1024 * 1024;

export interface BenchKernels {
  readonly name: string;
  readonly kernels: Kernels;
  /** Allocates kernel memory and returns its address. */
  allocate(bytes: number): number;
}

export async function openKernels(): Promise<BenchKernels> {
  const { kernel } = await selectKernels('auto');
  const kernels = await instantiateKernels(kernel, createKernelMemory());
  const regions = new MemoryRegions(kernels.memory, RESERVED_BYTES, BYTES_MAX);
  return {
    name: `zkraft ${VERSION} (${kernel.name})`,
    kernels,
    allocate: (bytes) => regions.allocate(bytes).at,
  };
}
