/** Contents of trees for the tests of `zkraft trees`. */
import type { Client } from '../../src/client/node.ts';
import { ReferenceTree } from '../support/reference-trees.ts';

export const LEAVES = Array.from({ length: 10 }, (_, i) => String(1000 + i));
/** Entries for three changes. */
export const ENTRIES = Array.from({ length: 8200 }, (_, i) => ({ key: BigInt(i) }));
export const OTHER_ENTRY = { key: 2n ** 40n, value: 3n };

export async function leavesOf(client: Client, tree: string): Promise<string[]> {
  let leaves: string[] = [];
  for await (const page of client.treeLeaves(tree)) leaves = leaves.concat(page);
  return leaves;
}

export async function referenceRoot(leaves: readonly string[], depth = 4): Promise<string> {
  const tree = await ReferenceTree.create({ kind: 'fixed', depth, zeroValue: 0n });
  tree.append(leaves.map(BigInt));
  return String(tree.root);
}
