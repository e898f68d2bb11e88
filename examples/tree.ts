/**
 * Builds a Merkle tree from a file, prints a path, then appends and removes a leaf: `npx tsx examples/tree.ts`.
 *
 * `zkraft trees path --leaves examples/leaves.json --depth 20 --index 3` computes the same path.
 */
import { fileURLToPath } from 'node:url';
import { LeafFile, MerkleTree } from 'zkraft/prover';

const leaves = new LeafFile(fileURLToPath(new URL('./leaves.json', import.meta.url)));
const tree = await MerkleTree.build({ depth: 20, leaves });
const index = 3;
const { root, siblings } = tree.path(index);
console.log(`Leaf ${index}: ${tree.leaf(index)}`);
for (const [height, sibling] of siblings.entries()) console.log(`  ${String(height).padStart(2)}  ${sibling}`);
console.log(`Root: ${root}`);

await tree.append(['0x1f']);
console.log(`With ${tree.leafCount} leaves: ${tree.root}`);

await tree.remove(index);
console.log(`Without leaf ${index}: ${tree.root}`);
