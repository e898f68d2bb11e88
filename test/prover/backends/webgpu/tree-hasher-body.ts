/** Runs in the child process of an `onEachGpuAdapter` test. Computes inner tree nodes with `GpuTreeHasher`. */
import { openDawn } from '../../../../src/prover/backends/webgpu/device/adapter.ts';
import { GpuTreeHasher, type LevelsSpec } from '../../../../src/prover/backends/webgpu/tree/tree-hasher.ts';
import type { LimbBits } from '../../../../src/prover/backends/webgpu/wgsl/index.ts';

export interface TreesRequest {
  readonly limbBits: LimbBits;
  readonly trees: readonly { readonly leaves: Uint8Array; readonly spec: LevelsSpec }[];
}

export default async ({ limbBits, trees }: TreesRequest): Promise<Uint8Array[]> => {
  const hasher = await GpuTreeHasher.create(await openDawn(), limbBits);
  const above: Uint8Array[] = [];
  for (const { leaves, spec } of trees) above.push(await hasher.levels(leaves, spec));
  return above;
};
