/**
 * Runs an anonymous poll for a Semaphore v4 group. Start a network with `npm start`, then run `npx tsx
 * examples/semaphore/poll.ts`. The workers and the network's operator can see each voter's secret.
 *
 * This example runs only in a clone of the repository, because it uses the EVM of the tests.
 */
import { readFile } from 'node:fs/promises';
import { keccak_256 } from '@noble/hashes/sha3';
import { Identity } from '@semaphore-protocol/identity';
import { poseidon2 } from 'poseidon-lite/poseidon2';
import { createClient, toCalldata } from 'zkraft/client/node';
import { downloadSemaphore, SEMAPHORE_DEPTH } from '../../bench/circuits/semaphore.ts';
import { LocalChain } from '../../test/support/evm.ts';

const SCOPE = 2027n;
const [NO, YES] = [0n, 1n];

/** Maps a message or scope into the scalar field, like `toSignal` in Poll.sol. */
function toSignal(value: bigint): bigint {
  const digest = keccak_256(Buffer.from(value.toString(16).padStart(64, '0'), 'hex'));
  return BigInt(`0x${Buffer.from(digest).toString('hex')}`) >> 8n;
}

const client = createClient({ url: process.env.ZKRAFT_URL ?? 'http://127.0.0.1:8080' });

// 1. Register the circuit with the key from Semaphore's ceremony.
const { zkey, wasm } = await downloadSemaphore('.cache/semaphore');
const { circuit_id, circuit_version } = await client.addCircuit({ circuit_id: 'semaphore', zkey, wasm });

// 2. Store the group as a lean tree, and remove Bob.
const [alice, bob, carol] = [new Identity(), new Identity(), new Identity()];
const { tree_id } = await client.createTree({ kind: 'lean' });
await client.appendLeaves(tree_id, [alice.commitment, bob.commitment, carol.commitment]);
const pathBeforeRemoval = await client.lookupLeaf(tree_id, bob.commitment);
await client.removeLeaves(tree_id, [pathBeforeRemoval.leaf_index]);
const alicePath = await client.lookupLeaf(tree_id, alice.commitment);
const carolPath = await client.lookupLeaf(tree_id, carol.commitment);

// 3. Prove the ballots in one batch.
const ballots = [
  { title: 'Alice votes yes', voter: alice, choice: YES, path: alicePath },
  { title: 'Carol votes no', voter: carol, choice: NO, path: carolPath },
  { title: 'Alice votes again', voter: alice, choice: NO, path: alicePath },
  { title: 'Bob votes after his removal', voter: bob, choice: YES, path: pathBeforeRemoval },
];
const { task_id } = await client.submitProof({
  circuit_id,
  circuit_version,
  inputs: ballots.map(({ voter, choice, path }) => ({
    secret: voter.secretScalar,
    merkleProofLength: path.siblings.length,
    merkleProofIndex: path.index ?? 0,
    merkleProofSiblings: Array.from({ length: SEMAPHORE_DEPTH }, (_, i) => path.siblings[i] ?? 0),
    message: toSignal(choice),
    scope: toSignal(SCOPE),
  })),
  // The root and the nullifier are circuit outputs. State their expected values, so that the network rejects a proof
  // for another group or identity.
  expected_public_signals: ballots.map(({ voter, path }) => [
    path.root,
    poseidon2([toSignal(SCOPE), voter.secretScalar]),
    null,
    null,
  ]),
});

// 4. Deploy the exported verifier and the poll, and cast the ballots.
const chain = new LocalChain();
const verifier = await chain.deploy(await client.solidityVerifier(circuit_id, circuit_version), 'Groth16Verifier');
const source = await readFile(new URL('Poll.sol', import.meta.url), 'utf8');
const poll = await chain.deploy(source, 'Poll', verifier.address, alicePath.root, SCOPE);

for await (const { position, status, proof, public_signals, error } of client.batchResults(task_id)) {
  if (status !== 'completed') throw new Error(error);
  const { title, choice } = ballots[position];
  const [a, b, c, [, nullifier]] = toCalldata(proof, public_signals);
  const outcome = await poll.call('vote', choice, nullifier, a, b, c).then(
    () => 'accepted',
    (revert: Error) => `rejected (${revert.message})`,
  );
  console.log(`${title}: ${outcome}`);
}
console.log(`Result: ${await poll.call('votes', YES)} yes, ${await poll.call('votes', NO)} no`);

// 5. Erase the voters' secrets and the group from the network.
await client.deleteTask(task_id);
await client.deleteTree(tree_id);
