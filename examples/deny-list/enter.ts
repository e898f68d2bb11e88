/** Deploys Gate.sol for the tree `denied`, and tries to enter it before and after the list grows. See README.md. */
import { readFileSync } from 'node:fs';
import { createClient, toCalldata } from 'zkraft/client';
import { Chain, compile } from '../chain.ts';

const client = createClient({
  url: process.env.ZKRAFT_URL ?? 'http://127.0.0.1:8080',
  apiKey: process.env.ZKRAFT_API_KEY,
});
const chain = new Chain();
// The first account owns the contract. Mallory's address is in denied.csv.
const [, alice, mallory, bob] = await chain.accounts();

const verifier = await chain.deploy(compile(readFileSync(process.argv[2], 'utf8'), 'Groth16Verifier'));
const source = readFileSync(new URL('Gate.sol', import.meta.url), 'utf8');
const gate = await chain.deploy(compile(source, 'Gate'), verifier.address, (await client.getTree('denied')).root);

/** Proves that `address` is absent or present, whichever is true, and returns the arguments of `enter`. */
async function prove(address: string): Promise<unknown[]> {
  const { proof, public_signals: signals } = await client.prove({ tree_id: 'denied', key: address });
  return toCalldata(proof, signals).slice(0, 3);
}

async function enter(title: string, from: string, proof: unknown[]): Promise<void> {
  const outcome = await chain.transact({ from, to: gate.address, data: gate.encode('enter', ...proof) }).then(
    () => 'admitted',
    (error: Error) => error.message,
  );
  console.log(`${title}: ${outcome}`);
}

const [aliceProof, malloryProof, bobProof] = await Promise.all([alice, mallory, bob].map(prove));
await enter('Alice', alice, aliceProof);
await enter('Bob', bob, bobProof);
await enter('Mallory with her proof of presence', mallory, malloryProof);
await enter("Mallory with Alice's proof", mallory, aliceProof);

const { root } = await client.changeEntries('denied', { set: [{ key: bob, value: 1n }] });
await gate.send('setRoot', root);
console.log('Bob is now listed');
await enter('Bob with his old proof', bob, bobProof);
await enter('Alice with her old proof', alice, aliceProof);
await enter('Alice with a new proof', alice, await prove(alice));
