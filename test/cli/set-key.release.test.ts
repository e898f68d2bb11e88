/** Tests the commands of a ceremony that involve a built-in circuit or a network: `set-key` and `--circuit`. */
import assert from 'node:assert/strict';
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { gzipSync } from 'node:zlib';
import { createClient } from '../../src/client/node.ts';
import { PACKAGE_ROOT, sha256Hex, toHex } from '../../src/common/index.ts';
import { contributeToKey, foldKey, initCeremony, parseZkey } from '../../src/prover/internal.ts';
import { startDev, zkraft } from '../support/cli.ts';
import { cachedCompile, cachedSetup, merkleSource, SQUARE_CIRCUIT } from '../support/compiled-circuits.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const PTAU = join(
  PACKAGE_ROOT,
  'node_modules/circom_tester/node_modules/snarkjs/test/plonk_circuit/powersOfTau15_final.ptau',
);
const dir = temporaryDirectory('set-key');
const at = (name: string): string => join(dir, name);
const read = (name: string): Buffer => readFileSync(at(name));
/** Runs the CLI in the test's directory. `command` is split at spaces. */
const run = (command: string, env?: NodeJS.ProcessEnv) => zkraft(command.split(' '), env, dir);

it('set-key folds the key of a built-in circuit, and for another circuit prints commands that fold it', async (t) => {
  const network = await startDev(at('network'), [], [4]);
  t.after(() => network.stop());
  const client = createClient({ url: network.gatewayUrl });
  mkdirSync(at('tmp'));
  const env = { ZKRAFT_URL: network.gatewayUrl, TMPDIR: at('tmp') };
  const keyDigest = async (id: string) => (await client.getCircuit(id)).files.zkey.digest;

  const { r1cs } = await cachedCompile(merkleSource(4));
  const [initial, zkey, out] = [at('m0.zkey'), at('m1.zkey'), at('m2.zkey')];
  await initCeremony({ r1cs, ptau: PTAU, out: initial });
  await contributeToKey({ zkey: initial, out: zkey });
  await foldKey({ zkey, r1cs, out });
  writeFileSync(at('m1.zkey.gz'), gzipSync(read('m1.zkey')));
  const builtIn = await run(`circuits set-key merkle-4 --zkey m1.zkey.gz --ptau ${PTAU}`, env);
  assert.match(builtIn.stderr, /^Folding the key/m);
  assert.deepEqual([await keyDigest('merkle-4'), readdirSync(at('tmp'))], [sha256Hex(read('m2.zkey')), []]);

  const square = await cachedCompile(SQUARE_CIRCUIT);
  await client.addCircuit({
    circuit_id: 'square',
    r1cs: square.r1cs,
    wasm: square.wasm,
    zkey: (await cachedSetup(square.r1cs)).zkey,
  });
  await initCeremony({ r1cs: square.r1cs, ptau: PTAU, out: { replace: initial } }, { threads: 0 });
  await contributeToKey({ zkey: initial, out: { replace: zkey } }, { threads: 0 });
  const foreign = await run(`circuits set-key merkle-4 --zkey m1.zkey --ptau ${PTAU}`, env);
  assert.match(foreign.stderr, /another circuit.*circuits add merkle-4 .*\[zkey_invalid\]/);
  let { stderr } = await run(`circuits set-key square --zkey m1.zkey --ptau ${PTAU}`, env);
  assert.equal(await keyDigest('square'), sha256Hex(read('m1.zkey')));
  for (const command of stderr.match(/(?<=^ {2}zkraft ).*/gm) ?? []) ({ stderr } = await run(command, env));
  assert.doesNotMatch(stderr, /not folded/);
  assert.ok(parseZkey(read('square-folded.zkey')).sections.folded);
  assert.equal(await keyDigest('square'), sha256Hex(read('square-folded.zkey')));

  await contributeToKey({ zkey, out: { replace: out } }, { threads: 0 });
  const upgrade = await run(`circuits set-key square --zkey m2.zkey --ptau ${PTAU}`, env);
  const repeated = await run(`circuits set-key square --zkey m1.zkey --ptau ${PTAU}`, env);
  assert.match(repeated.stderr, /already had this version, so new tasks still use version \w{8} \(setup: ceremony/);
  assert.equal(await keyDigest('square'), sha256Hex(read('m2.zkey')));
  const downgrade = await run(/run: zkraft (circuits activate .*)/.exec(repeated.stderr)?.[1] ?? '', env);
  assert.doesNotMatch(upgrade.stderr, /single_party_key/);
  await run(/single_party_key.*run zkraft (circuits activate .*)/.exec(downgrade.stderr)?.[1] ?? '', env);
  assert.equal(await keyDigest('square'), sha256Hex(read('m2.zkey')));
});

it('init --circuit compiles the r1cs file that a network has for that circuit', async () => {
  const { r1cs } = await cachedCompile(merkleSource(4));
  const { circuitHash } = await initCeremony({ r1cs, ptau: PTAU, out: at('expected.zkey') });
  const finished = await run(`ceremony init --circuit merkle-4 --ptau ${PTAU} --out built-in.zkey --json`);
  assert.equal(finished.json().circuit_hash, toHex(circuitHash));
});
