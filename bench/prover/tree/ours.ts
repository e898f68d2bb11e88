/** The zkraft side of `bench tree`, which calls the public `MerkleTree.build`. */
import { VERSION } from '../../../src/common/index.ts';
import { MerkleTree, selectKernels } from '../../../src/prover/index.ts';
import type { Contender, ContenderSpec } from '../../harness/contender.ts';
import { DEPTHS, LEAVES, leavesOf } from './instance.ts';

export async function makeOurs({ threads }: ContenderSpec): Promise<Contender> {
  const { kernel } = await selectKernels('auto');
  const leaves = leavesOf('ours');
  return {
    name: `zkraft ${VERSION} (${kernel.name})`,
    tier: kernel.name,
    operations: LEAVES.ours - 1,
    run: async () => {
      await MerkleTree.build({ depth: DEPTHS.ours, leaves, threads });
      return undefined;
    },
    result: async () => {
      const tree = await MerkleTree.build({ depth: DEPTHS.ours, leaves, threads });
      // The baseline builds only the leftmost subtree. That subtree's root is a sibling on the path of the first leaf
      // after the subtree.
      return String(tree.path(LEAVES.baseline).siblings[DEPTHS.baseline]);
    },
    close: async () => {},
  };
}
