/** Publishes, exports and rotates the key of a transition circuit, and uses the local commands with both keys. */
import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, it } from 'node:test';
import { createClient } from '../../src/client/node.ts';
import { circuitFromFiles, createProver, MerkleTree, proveTransition } from '../../src/prover/index.ts';
import { startDev, zkraft } from '../support/cli.ts';
import { closeSnarkjs, inMemory, loadSnarkjs, smallPtau } from '../support/snarkjs-oracle.ts';

const CIRCUIT = 'merkle-append-1-1';
const dir = mkdtempSync(join(tmpdir(), 'zkraft-transition-'));
const at = (name: string): string => join(dir, name);
const network = await startDev(at('network'), [], [1]);
after(async () => {
  await network.stop();
  await closeSnarkjs();
  rmSync(dir, { recursive: true, force: true });
});

/** Runs a command, checks its exit code and returns its output. */
async function run(code: number, ...args: string[]): Promise<string> {
  const env = { ZKRAFT_URL: network.gatewayUrl, DATABASE_URL: network.ready.database_url, ZKRAFT_DATA_DIR: at('data') };
  const finished = await zkraft(args, env);
  assert.equal(finished.code, code, finished.stdout + finished.stderr);
  return finished.stdout + finished.stderr;
}
const vkeyIn = (directory: string): string[] => ['--vkey', `${CIRCUIT}=${at(directory)}/verification_key.json`];

it('a chain that is proved in two runs verifies with the published key, but only in order', async () => {
  writeFileSync(at('first.txt'), '5\n');
  writeFileSync(at('second.txt'), '6\n');
  const first = ['trees', 'prove', '--depth', '1', '--append', at('first.txt'), '--out', at('first.jsonl')];
  assert.match(await run(2, ...first), /zkraft setup --circuit merkle-append-1-/);
  assert.match(await run(2, 'setup', '--circuit', 'merkle-append-1-3'), /a power of two/);
  await run(0, 'setup', '--circuit', CIRCUIT, '--publish');
  await run(0, 'circuits', 'export', CIRCUIT, '--out', at('old'));
  await run(0, ...first);
  const second = ['--leaves', at('first.txt'), '--append', at('second.txt'), '--out', at('second.jsonl')];
  await run(0, 'trees', 'prove', '--depth', '1', ...second);

  const withoutKey = ['trees', 'verify', '--data-dir', at('empty'), '--depth', '1', '--chain', at('first.jsonl')];
  assert.match(await run(2, ...withoutKey), /no verification key for merkle-append-1-.*zkraft circuits vkey/);
  const verify = ['trees', 'verify', ...vkeyIn('old'), '--chain'];
  assert.match(await run(3, ...verify, at('second.jsonl'), '--depth', '1'), /sequence is 1 instead of 0/);
  await run(0, ...verify, at('first.jsonl'), '--depth', '1', '--out', at('state.json'));
  assert.match(
    await run(0, ...verify, at('second.jsonl'), '--state', at('state.json')),
    /Size 2, next sequence number 2/,
  );
});

it('set-key installs a ceremony key, which accepts new proofs and rejects those of the development key', async () => {
  const { zKey } = await loadSnarkjs();
  const ptau = await smallPtau(9);
  let key = inMemory();
  await zKey.newZKey(inMemory(readFileSync(at('old/circuit.r1cs'))), inMemory(ptau), key);
  for (const name of ['first', 'second']) {
    const next = inMemory();
    await zKey.contribute(inMemory(key.data), next, name, `entropy ${name}`);
    key = next;
  }
  writeFileSync(at('pot.ptau'), ptau);
  writeFileSync(at('final.zkey'), key.data as Uint8Array);
  await run(0, 'circuits', 'set-key', CIRCUIT, '--zkey', at('final.zkey'), '--ptau', at('pot.ptau'));
  const { circuit_type: circuitType, trusted_setup: trustedSetup } = await createClient({
    url: network.gatewayUrl,
  }).getCircuit(CIRCUIT);
  assert.deepEqual([circuitType, trustedSetup], ['merkle-append', 'ceremony']);

  await run(0, 'circuits', 'export', CIRCUIT, '--out', at('new'));
  const circuit = await circuitFromFiles({ zkey: at('new/circuit.zkey'), wasm: at('new/circuit.wasm') });
  const tree = await MerkleTree.build({ depth: 1, leaves: [] });
  const planned = await tree.applyChanges([{ type: 'append', leaves: [5n] }], { circuits: [CIRCUIT] });
  const prover = await createProver({ threads: 0 });
  for await (const proved of proveTransition(prover, planned, () => circuit)) {
    writeFileSync(at('rotated.jsonl'), JSON.stringify(proved));
  }
  await prover.close();
  const verify = ['trees', 'verify', ...vkeyIn('new'), '--depth', '1', '--chain'];
  await run(0, ...verify, at('rotated.jsonl'));
  assert.match(await run(3, ...verify, at('first.jsonl')), /does not verify/);
});
