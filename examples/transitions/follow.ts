/**
 * Keeps a contract synchronized with a stored tree. Start a network and a development chain (see README.md), then run
 * `npx tsx examples/transitions/follow.ts`.
 */
import { createClient } from 'zkraft/client';
import { Chain } from '../chain.ts';
import { deployTransitionTree } from './contract.ts';

const client = createClient({
  url: process.env.ZKRAFT_URL ?? 'http://127.0.0.1:8080',
  apiKey: process.env.ZKRAFT_API_KEY,
});

// 1. Create a tree that proves its changes, and change it. Each request also submits a chain of proofs.
const { tree_id, depth } = await client.createTree({ depth: 4, prove_transitions: true });
await client.appendLeaves(tree_id, [11n, 22n, 33n, 44n, 55n]);
await client.removeLeaves(tree_id, [1]);

// 2. Deploy the contract with a verifier for each circuit, and restrict the tree to those circuit versions.
const circuits = (await client.circuits()).filter((each) => each.depth === depth && each.circuit_type !== 'merkle');
const verifiers: Record<string, string> = {};
for (const { circuit_id, circuit_version } of circuits) {
  verifiers[circuit_id] = await client.solidityVerifier(circuit_id, circuit_version);
}
const chain = new Chain();
const contract = await deployTransitionTree(chain, verifiers);
await client.setTreeCircuits(
  tree_id,
  circuits.map((each) => each.circuit_version),
);

/**
 * Sends the links that the contract lacks. The contract's sequence number is the only record of progress, so the
 * function can resume after a crash, even in the middle of a chain.
 */
async function catchUp(): Promise<void> {
  const applied = Number(await contract.call('sequence'));
  const tree = await client.getTree(tree_id);
  const chains: string[] = [];
  for (let number = tree.version; number >= tree.oldest_version; number--) {
    const { sequence, transition_task_id } = await client.treeVersion(tree_id, number);
    if (sequence <= applied) break;
    // A version that changes only the cursor has no chain.
    if (transition_task_id !== undefined) chains.unshift(transition_task_id);
  }
  for (const taskId of chains) {
    for await (const { link, calldata, error } of client.batchResults(taskId)) {
      if (link === undefined || calldata === undefined) throw new Error(`chain ${taskId} has no proof: ${error}`);
      if (link.sequence < applied) continue;
      await chain.transact({ to: contract.address, data: calldata });
      const change = link.type === 'append' ? link.leaves : link.updates.map((u) => `${u.leaf_index}=${u.leaf}`);
      console.log(`${link.circuit_id}: ${link.type} ${change.join(' ')}`);
    }
  }
  const isInStep = String(await contract.call('root')) === tree.root;
  console.log(`Version ${tree.version}: the contract ${isInStep ? 'has' : 'does not have'} the root of the tree`);
}

// 3. Follow the tree.
await catchUp();
await client.appendLeaves(tree_id, [66n]);
await catchUp();

await client.deleteTree(tree_id);
