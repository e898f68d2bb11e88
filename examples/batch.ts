/**
 * Generates a membership proof for every leaf in leaves.json, in one batch. Run it with `npx tsx examples/batch.ts`.
 *
 * The example generates development keys in a temporary directory. An application must keep its keys and give the
 * verification key to its verifiers.
 */
import { randomBytes } from 'node:crypto';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { createProver, LeafFile, loadCircuit, MerkleTree, openDirectoryArtifacts, setUpCircuit } from 'zkraft/prover';

const directory = await mkdtemp(join(tmpdir(), 'zkraft-example-'));
const artifacts = await openDirectoryArtifacts(directory);
const circuit = await loadCircuit(artifacts, await setUpCircuit({ circuitId: 'merkle-8', artifacts }));
const tree = await MerkleTree.build({
  depth: 8,
  leaves: new LeafFile(fileURLToPath(new URL('./leaves.json', import.meta.url))),
});
const prover = await createProver();

/** Yields the items lazily. Each external hash binds one proof to its own context, such as a ticket number. */
function* items() {
  for (let leafIndex = 0; leafIndex < tree.leafCount; leafIndex++) {
    // The external hash is public, so it must not reveal the leaf index.
    yield { leafIndex, externalHash: BigInt(`0x${randomBytes(16).toString('hex')}`) };
  }
}

let proved = 0;
for await (const item of prover.proveMerkleBatch(circuit, { tree, items: items() })) {
  if ('error' in item) console.log(`Leaf ${item.position}: ${item.error.message}`);
  else if (await prover.verify(circuit.verificationKey, item.result.proof, item.result.publicSignals)) proved += 1;
}
console.log(`${proved} of ${tree.leafCount} leaves proved, for the root ${tree.root}`);
await prover.close();
await rm(directory, { recursive: true });
