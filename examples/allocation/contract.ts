/** Deploys and calls Allocation.sol on a development chain, from the chain's first account. See README.md. */
import { readFileSync } from 'node:fs';
import { text } from 'node:stream/consumers';
import { createClient } from 'zkraft/client';
import { Chain, Contract, compile } from '../chain.ts';

const FUNDS_WEI = 10n * 10n ** 18n;

const [command, target, tag] = process.argv.slice(2);
const chain = new Chain();
const compiled = compile(readFileSync(new URL('Allocation.sol', import.meta.url), 'utf8'), 'Allocation');

if (command === 'deploy' && tag) {
  const verifier = await chain.deploy(compile(readFileSync(target, 'utf8'), 'Groth16Verifier'));
  const { address } = await chain.deploy(compiled, verifier.address, await rootOf(tag));
  await chain.transact({ to: address, value: FUNDS_WEI });
  console.log(address);
} else if (command === 'set-root' && tag) {
  await new Contract(chain, target, compiled.abi).send('setRoot', await rootOf(tag));
} else if (command === 'claim' && target) {
  // Each line is a response of the backend or a result of a job.
  for (const line of (await text(process.stdin)).trim().split('\n')) {
    const { calldata, error } = JSON.parse(line);
    console.log(error ?? (await claim(calldata)));
  }
} else {
  throw new Error('usage: contract.ts deploy VERIFIER_FILE TAG | set-root CONTRACT TAG | claim CONTRACT < CLAIMS');
}

async function rootOf(tag: string) {
  const { ZKRAFT_URL = 'http://127.0.0.1:8080', ZKRAFT_API_KEY } = process.env;
  return (await createClient({ url: ZKRAFT_URL, apiKey: ZKRAFT_API_KEY }).getTree('allocation', { tag })).root;
}

function claim(calldata: [unknown, unknown, unknown, string[]]): Promise<string> {
  const [, , amount] = calldata[3];
  return new Contract(chain, target, compiled.abi).send('claim', ...calldata).then(
    () => `paid ${BigInt(amount)} wei`,
    (error: Error) => error.message,
  );
}
