/** Default flags for `bench gpu`. Software adapters, which emulate a GPU on the CPU, get a smaller workload. */
import { GpuHost } from '../../../src/prover/backends/webgpu/index.ts';
import type { BenchFlags } from '../../options.ts';

const SOFTWARE_DEFAULTS = { depth: '2', trees: '10,12', batch: '16', runs: '2', launches: '1' } as const;

/**
 * Fills in unset flags with smaller defaults if the GPU is a software adapter. Rejects with `backend_unavailable` if
 * there is no GPU.
 */
export async function gpuBenchFlags(flags: BenchFlags): Promise<BenchFlags> {
  await using gpu = new GpuHost();
  const { software } = await gpu.run('report', null);
  if (!software) return flags;
  const given = Object.entries(flags).filter(([, value]) => value !== undefined);
  return { ...SOFTWARE_DEFAULTS, ...Object.fromEntries(given) };
}
