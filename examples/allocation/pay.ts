/** Deploys and funds Allocation.sol, sends every claim of a job, and tries three false claims. See README.md. */
import { readFileSync } from 'node:fs';
import { Chain, compile } from '../chain.ts';

const [verifierPath, resultsPath] = process.argv.slice(2);
const lines = readFileSync(resultsPath, 'utf8').trim().split('\n');
const claims: [unknown, unknown, unknown, string[]][] = lines.map((line) => JSON.parse(line).calldata);
const [a, b, c, [root, nullifier, recipient, amount]] = claims[0];

const chain = new Chain();
const verifier = await chain.deploy(compile(readFileSync(verifierPath, 'utf8'), 'Groth16Verifier'));
const source = readFileSync(new URL('Allocation.sol', import.meta.url), 'utf8');
const allocation = await chain.deploy(compile(source, 'Allocation'), verifier.address, root);
const total = claims.reduce((sum, [, , , signals]) => sum + BigInt(signals[3]), 0n);
await chain.transact({ to: allocation.address, value: total });

async function attempt(title: string, signals: unknown[]): Promise<void> {
  const outcome = await allocation.send('claim', a, b, c, signals).then(
    () => 'paid',
    (error: Error) => error.message,
  );
  console.log(`${title}: ${outcome}`);
}

const [thief] = await chain.accounts();
await attempt('Twice the amount', [root, nullifier, recipient, 2n * BigInt(amount)]);
await attempt('Another recipient', [root, nullifier, thief, amount]);
for (const claim of claims) await allocation.send('claim', ...claim);
const balance = BigInt(await chain.rpc('eth_getBalance', allocation.address, 'latest'));
console.log(`Paid ${claims.length} rows; ${balance} wei remain`);
await attempt('The first row again', [root, nullifier, recipient, amount]);
