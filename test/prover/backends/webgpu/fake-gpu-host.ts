/** An in-process fake of `GpuHost` that hashes trees on the CPU and can simulate a crash or incorrect results. */
import { closeSync, openSync } from 'node:fs';
import { ZkraftError } from '../../../../src/common/index.ts';
import type { GpuHost } from '../../../../src/prover/backends/webgpu/host/index.ts';
import { levelAt, readNodes, writeNodes } from '../../../../src/prover/backends/webgpu/tree/exchange-file.ts';
import type { HashBlocksArgs } from '../../../../src/prover/backends/webgpu/tree/tree-hasher.ts';
import { selectKernels } from '../../../../src/prover/internal.ts';
import { LaneHasher } from '../../../../src/prover/kernels/index.ts';

export interface FakeGpuHost {
  readonly host: GpuHost;
  /** Number of leaves in each received call. */
  readonly calls: number[];
}

export async function createFakeGpuHost(options: { readonly fails?: 'crash' | 'wrong' } = {}): Promise<FakeGpuHost> {
  const { fails } = options;
  const hasher = await LaneHasher.create((await selectKernels()).kernel);
  const calls: number[] = [];
  const hashBlocks = (args: HashBlocksArgs): void => {
    const { path, count, heights } = args;
    calls.push(count);
    if (fails === 'crash') {
      throw new ZkraftError('prover_crashed', 'the GPU process ended');
    }
    const nodes = new Uint8Array(2 * count * 32);
    const file = openSync(path, 'r+');
    readNodes(file, nodes.subarray(0, count * 32), 0);
    const level = (height: number) => nodes.subarray(levelAt(count, height) * 32, levelAt(count, height + 1) * 32);
    for (let height = 1; height <= heights; height++) hasher.hashWords(level(height), level(height - 1));
    // Corrupt all subtree roots, so that the CPU's check of the result fails whichever leaf it samples.
    if (fails === 'wrong') nodes.fill(1, levelAt(count, heights) * 32);
    writeNodes(file, nodes.subarray(count * 32), count);
    closeSync(file);
  };
  const run = async (kind: string, args: unknown): Promise<unknown> =>
    kind === 'report' ? {} : hashBlocks(args as HashBlocksArgs);
  return { host: { run } as unknown as GpuHost, calls };
}
