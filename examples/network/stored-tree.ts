/**
 * Stores a tree on a network and proves two of its leaves while the tree changes. Start a network with `zkraft dev`,
 * then run `npx tsx examples/network/stored-tree.ts`.
 */
import { readFile } from 'node:fs/promises';
import { createClient } from 'zkraft/client';

const client = createClient({
  url: process.env.ZKRAFT_URL ?? 'http://127.0.0.1:8080',
  apiKey: process.env.ZKRAFT_API_KEY,
});
const leaves: string[] = JSON.parse(await readFile(new URL('../leaves.json', import.meta.url), 'utf8'));

const { tree_id } = await client.createTree({ depth: 8 });
await client.importLeaves(tree_id, leaves);

const items = [
  { leaf_index: 3, external_hash: 1001n },
  { leaf_index: 7, external_hash: 1002n },
];
const { task_id } = await client.submitMerkleBatch({ tree_id, items });
// The batch uses the tree version that was current at submission, so this removal does not affect the proofs.
await client.removeLeaves(tree_id, [3]);
for await (const { leaf_index, status, public_signals } of client.batchResults(task_id)) {
  console.log(`Leaf ${leaf_index} ${status}: ${public_signals}`);
}

await client.deleteTree(tree_id);
