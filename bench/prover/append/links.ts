/** The links that both sides of `bench append` prove. */
import { R, sha256Hex } from '../../../src/common/index.ts';
import { MerkleTree, type PlannedLink } from '../../../src/prover/internal.ts';
import type { ContenderSpec } from '../contender.ts';

let plans = 0;

/** Plans `links` full appends to an empty tree. The leaves are full-width values that differ between calls. */
export async function planAppends({ params }: ContenderSpec, links: number): Promise<PlannedLink[]> {
  const [depth, batch] = [Number(params.depth), Number(params.batch)];
  const seed = plans++;
  const leaves = Array.from({ length: links * batch }, (_, i) => BigInt(`0x${sha256Hex(`${seed} ${i}`)}`) % R);
  const tree = await MerkleTree.build({ depth, leaves: [], threads: 0 });
  return await tree.applyChanges([{ type: 'append', leaves }], { circuits: [`merkle-append-${depth}-${batch}`] });
}
