/** Proves keys of a sparse tree with the CLI, on a development network and locally. */
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { type Client, createClient } from '../../src/client/node.ts';
import { R } from '../../src/common/index.ts';
import { type DevProcess, startDev, zkraft } from '../support/cli.ts';
import { scaled } from '../support/scale.ts';
import { closeSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const DEPTH = scaled(4, 254);
const CIRCUIT = `merkle-sparse-${DEPTH}`;
/** Key 0 and this key are at the deepest level. */
const DEEP = 2n ** BigInt(DEPTH - 2);
/** A key, whether it exists and its value. Key 2 ends at an empty subtree, and the other absent keys at an entry. */
const ANSWERS = [
  [0n, 1, 0n],
  [DEEP, 1, R - 1n],
  [2n, 0, 0n],
  [2n * DEEP, 0, 0n],
  [3n, 0, 0n],
] as const;

const dir = temporaryDirectory('key-proofs');
const read = (...path: string[]): string => readFileSync(join(dir, ...path), 'utf8');
let network: DevProcess;
let client: Client;
let root: string;

async function run(command: string): Promise<string> {
  const { code, stdout, stderr } = await zkraft(command.split(' '), { ZKRAFT_URL: network.gatewayUrl }, dir);
  assert.equal(code, 0, stderr);
  return stdout;
}

describe('proofs of keys', () => {
  before(async () => {
    network = await startDev(join(dir, 'network'), ['--rate-limit-enabled', 'false'], [4]);
    client = createClient({ url: network.gatewayUrl });
    await client.createTree({ name: 'denied', kind: 'sparse', depth: DEPTH });
    const set = [...ANSWERS.slice(0, 2).map(([key, , value]) => ({ key, value })), { key: 1n, value: 10n }];
    root = (await client.changeEntries('denied', { set })).root as string;
  });
  after(async () => {
    await network?.stop();
    await closeSnarkjs();
  });

  it('submit --key makes zkraft dev generate the keys, and prints the public signals', async () => {
    const stdout = await run('submit --tree denied --tree-version 0 --key 0x1f --external-hash 7');
    assert.match(stdout, /root = 0\n {2}key = 31\n {2}exists = 0\n {2}value = 0\n {2}externalHash = 7\n1 of 1 proved/);
    assert.match(await run('circuits ls'), new RegExp(`${CIRCUIT} +ready`));
  });

  it('a job proves presence and both forms of absence, and snarkjs accepts the proofs with the exported key', async () => {
    writeFileSync(
      join(dir, 'items.csv'),
      ['key,external_hash', ...ANSWERS.map(([key], i) => `${key},${i}`)].join('\n'),
    );
    await run('submit --tree denied --items items.csv --out job');
    await run(`circuits export ${CIRCUIT} --out circuit`);
    assert.match(read('circuit', 'Verifier.sol'), /uint\[5\] calldata _pubSignals/);
    const lines = read('job', 'results.jsonl').trimEnd().split('\n');
    const results = lines.map((line) => JSON.parse(line)).sort((a, b) => a.row - b.row);
    assert.deepEqual(
      results.map((result) => result.public_signals),
      ANSWERS.map((answer, i) => [root, ...answer, i].map(String)),
    );
    const key = JSON.parse(read('circuit', 'verification_key.json'));
    for (const { proof, public_signals: signals } of results) assert.ok(await snarkjsVerify(key, signals, proof));
  });

  it('submit --path and prove --path prove a saved lookup, and prove rejects one that was edited', async () => {
    const lookup = await client.lookupKey('denied', DEEP);
    writeFileSync(join(dir, 'lookup.json'), JSON.stringify(lookup));
    const signals = `root = ${root}\n  key = ${DEEP}\n  exists = 1\n  value = ${R - 1n}\n  externalHash = 8\n1 of 1`;
    assert.ok((await run('submit --path lookup.json --external-hash 8')).includes(signals));
    const prove = 'prove --path lookup.json --external-hash 9 --data-dir network --out proof';
    await run(prove);
    assert.deepEqual(JSON.parse(read('proof', 'public.json')), [root, ...ANSWERS[1], 9].map(String));
    await run('verify --vkey circuit/verification_key.json --proof proof/proof.json --public proof/public.json');
    writeFileSync(join(dir, 'lookup.json'), JSON.stringify({ ...lookup, exists: false, value: '0', is_old0: 1 }));
    assert.match((await zkraft(prove.split(' '), {}, dir)).stderr, /unsatisfied_constraint/);
  });
});
