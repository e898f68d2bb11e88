/** Sends the proofs of a job to Semaphore's `validateProof`, and then sends the first proof again. See README.md. */
import { readFileSync } from 'node:fs';
import { Chain, Contract, compileSemaphore } from '../chain.ts';

const GROUP = 0;
/** The depth of the circuit, by which the contract selects its verification key. */
const DEPTH = 20;

const [address, resultsPath] = process.argv.slice(2);
const linesOf = (path: string) => readFileSync(path, 'utf8').trim().split('\n');
const [, ...votes] = linesOf('votes.csv').map((line) => line.split(','));
const results = linesOf(resultsPath).map((line) => JSON.parse(line));
const semaphore = new Contract(new Chain(), address, compileSemaphore('interfaces/ISemaphore').abi);

for (const row of [...votes.keys(), 0]) {
  const [name, , , message, , scope] = votes[row];
  const [a, b, c, [merkleTreeRoot, nullifier]] = results[row].calldata;
  const proof = { merkleTreeDepth: DEPTH, merkleTreeRoot, nullifier, message, scope, points: [a, b, c].flat(2) };
  const outcome = await semaphore.send('validateProof', GROUP, proof).then(
    () => 'accepted',
    (error: Error) => error.message,
  );
  console.log(`${name} votes ${message}: ${outcome}`);
}
