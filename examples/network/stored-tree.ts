/**
 * Stores a tree on a network and proves two of its leaves while the tree changes. Start a network with `npm start`,
 * then run `npx tsx examples/network/stored-tree.ts`.
 */
import { readFile } from 'node:fs/promises';
import { createClient } from 'zkraft/client';

const client = createClient({ url: process.env.ZKRAFT_URL ?? 'http://127.0.0.1:8080' });
const leaves: string[] = JSON.parse(await readFile(new URL('../leaves.json', import.meta.url), 'utf8'));

const { treeId } = await client.createTree({ depth: 8 });
await client.importLeaves(treeId, leaves);

const items = [
  { leafIndex: 3, externalHash: 1001n },
  { leafIndex: 7, externalHash: 1002n },
];
const { taskId } = await client.submitMerkleBatch({ treeId, items });
// The batch uses the tree version that was current at submission, so this removal does not affect the proofs.
await client.removeLeaves(treeId, [3]);
for await (const { leafIndex, status, publicSignals } of client.batchResults(taskId)) {
  console.log(`Leaf ${leafIndex} ${status}: ${publicSignals}`);
}

await client.deleteTree(treeId);
