/**
 * Runs in the child process of an `onEachGpuAdapter` test. Builds and extends a `MerkleTree` on the GPU, and compares
 * every path with that of a tree built on the CPU.
 */
import { GpuHost } from '../../../../src/prover/backends/webgpu/host/index.ts';
import { MerkleTree } from '../../../../src/prover/index.ts';

export interface TreeResult {
  readonly backends: readonly string[];
  readonly roots: readonly bigint[];
  /** Indexes of the leaves whose paths differ. */
  readonly wrong: readonly number[];
}

export default async (counts: readonly number[]): Promise<TreeResult> => {
  await using gpu = new GpuHost();
  const leaves = Array.from({ length: Math.max(...counts) }, (_, i) => BigInt(i + 1) ** 17n);
  const [first = 1, ...later] = counts;
  const tree = await MerkleTree.build({ depth: 14, leaves: leaves.slice(0, first), backend: 'webgpu', gpu });
  const right = await MerkleTree.build({ depth: 14, leaves: leaves.slice(0, first), threads: 0 });
  const [backends, roots, wrong] = [[tree.backend] as string[], [tree.root], [] as number[]];
  for (let at = first; ; at = later.shift() as number) {
    for (let index = 0; index < at; index++) {
      if (String(tree.path(index).siblings) !== String(right.path(index).siblings)) wrong.push(index);
    }
    const next = later[0];
    if (next === undefined) return { backends, roots, wrong };
    await tree.append(leaves.slice(at, next), { backend: 'webgpu', gpu });
    await right.append(leaves.slice(at, next), { threads: 0 });
    backends.push(tree.backend);
    roots.push(tree.root);
  }
};
