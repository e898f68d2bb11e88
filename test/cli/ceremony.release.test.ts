/** Runs the commands of docs/guides/production-keys.md, exactly as written, against a new network and one that is under load. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { type Client, createClient, proveItems, type Task } from '../../src/client/node.ts';
import { PACKAGE_ROOT, sha256Hex } from '../../src/common/index.ts';
import { areaCircuit } from '../support/area-circuit.ts';
import { type DevProcess, startDev, zkraft } from '../support/cli.ts';
import { closeSnarkjs, loadSnarkjs, smallPtau, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { assertSameCircuit } from '../support/worker-counts.ts';

const CIRCUIT = 'merkle-1';
const TREE = { leaves: ['11', '22'], depth: 1 };
const dir = mkdtempSync(join(tmpdir(), 'zkraft-ceremony-'));
const PTAU = join(dir, 'pot.ptau');
const SOURCE = join(PACKAGE_ROOT, 'examples/range/range.circom');
const read = (name: string): string => readFileSync(join(dir, name), 'utf8');
const readJson = (name: string) => JSON.parse(read(name));
const guide = readFileSync(join(PACKAGE_ROOT, 'docs/guides/production-keys.md'), 'utf8');
const blocks = [...guide.matchAll(/^```sh\n([\s\S]*?)^```$/gm)].map((match) => match[1] as string);
let network: DevProcess;
let client: Client;

/**
 * Runs shell code of the guide and returns its output. In place of a download, `curl` records the URL and copies a file
 * that the test made, but fails for the first address. The shell variable NEW carries over to the next block.
 */
async function runBlock(block: string, variables: NodeJS.ProcessEnv = {}): Promise<string> {
  const script = `
    zkraft() { node "$ROOT/dist/src/cli/main.js" "$@"; }
    snarkjs() { node "$ROOT/node_modules/.bin/snarkjs" "$@"; }
    curl() { echo "$4" >> url; [[ $4 == *ppot_0080* ]] && cp download "$3"; }
    [ ! -e variables ] || . ./variables
    ${block}
    echo "NEW=$NEW" > variables`;
  const common = { PATH: process.env.PATH, ROOT: PACKAGE_ROOT, CIRCUIT, SOURCE, BEACON: '0123456789abcdef' };
  const env = { ...common, ZKRAFT_URL: network.gatewayUrl, ...variables };
  return (await promisify(execFile)('bash', ['--norc', '-ec', script], { cwd: dir, env })).stdout;
}

/** Runs a code block, and submits tasks before, during and after the run. Returns the finished tasks. */
async function runUnderLoad(block: string): Promise<Task[]> {
  const ids: string[] = [];
  const submit = async () => ids.push((await client.submitMerkleTask({ ...TREE, leaf_index: 1, fresh: true })).task_id);
  await submit();
  const finished = runBlock(block).then(() => true);
  while (!(await Promise.race([finished, sleep(100, false)]))) await submit();
  await submit();
  const tasks: Task[] = [];
  for (const id of ids) tasks.push(await client.waitForTask(id));
  return tasks;
}

describe('the production keys guide', () => {
  before(async () => {
    network = await startDev(join(dir, 'network'), ['--rate-limit-enabled', 'false'], [1]);
    client = createClient({ url: network.gatewayUrl });
    const { power } = (await client.getCircuit(CIRCUIT)).ceremony_ptau;
    writeFileSync(join(dir, 'download'), await smallPtau(power));
  });
  after(async () => {
    await network?.stop();
    await closeSnarkjs();
    rmSync(dir, { recursive: true, force: true });
  });

  it('a new network that rejects development keys accepts a task after the ceremony', async (t) => {
    const flags = ['--auth-mode', 'keys', '--server-trust-proxy', '127.0.0.1'];
    const strict = await startDev(join(dir, 'strict'), flags, [4]);
    t.after(() => strict.stop());
    const create = ['admin', 'keys', 'create', '--owner', 'operator', '--scopes', 'admin,access', '--json'];
    const created = await zkraft(create, { DATABASE_URL: strict.ready.database_url });
    assert.equal(created.code, 0, created.stdout);
    const variables = { ZKRAFT_URL: strict.gatewayUrl, ZKRAFT_API_KEY: String(created.json().key) };
    const [submit = '', fold = ''] = blocks.slice(-6);
    const [publish = '', ...ceremony] = blocks.slice(0, -6);
    await runBlock(publish, variables);
    await assert.rejects(runBlock(submit, variables), /single_party_key/);
    const output = await runBlock([...ceremony, submit, fold].join(''), variables);
    assert.match(read('url'), /\/powersOfTau28_hez_final_08\.ptau\n.*\/ppot_0080_08\.ptau$/m);
    assert.match(output, /ZKey Ok!/);
    const [task] = readdirSync(join(dir, 'proofs'));
    const [signals, proof] = ['public', 'proof'].map((name) => readJson(`proofs/${task}/${name}.json`));
    const key = await (await loadSnarkjs()).zKey.exportVerificationKey(join(dir, 'final.zkey'));
    assert.ok(await snarkjsVerify(key, signals, proof));
  });

  it('a contributor reproduces the r1cs file of a registered circuit with zkraft and with circom', async () => {
    await runBlock(`mkdir own; cd own
      zkraft circuits add range --circom "$SOURCE"
      zkraft circuits export range --out circuit
      ${blocks.at(-4)}
      cp "$SOURCE" copy.circom; mkdir circomlib; cp -r "$ROOT/node_modules/circomlib/circuits" circomlib
      node "$ROOT/node_modules/circom2/cli.js" copy.circom --r1cs --O2 -l .
      cmp copy.r1cs circuit/circuit.r1cs`);
  });

  it('a ceremony with three phase 2 contributions rotates the key, no task fails, and an interrupted job resumes', async () => {
    const [stage, activate, retire] = blocks.slice(-3) as [string, string, string];
    await runBlock('zkraft circuits show "$CIRCUIT" --json > old.json');
    const items = [1n, 2n, 3n, 4n].map((externalHash) => ({ leaf_index: 0, external_hash: externalHash }));
    const runJob = (crashAt: number) =>
      proveItems(
        client,
        { ...TREE, items, out: join(dir, 'job') },
        { batchRows: 2, batchesMax: 1, onProgress: ({ proved }) => assert.ok(proved < crashAt, 'crash') },
      );
    await assert.rejects(runJob(1), /crash/);
    const phases = [await runUnderLoad(stage), await runUnderLoad(activate)];
    const { resultsPath, proved } = await runJob(Number.POSITIVE_INFINITY);
    phases.push(await runUnderLoad(retire));

    const [oldVersion, newVersion] = ['old.json', 'new.json'].map((name) => readJson(name).circuit_version);
    assert.deepEqual(
      phases.map((tasks) => [...new Set(tasks.map((task) => task.circuit_version))]),
      [[oldVersion], [oldVersion, newVersion], [newVersion]],
    );
    const oldKey = await client.verificationKey(CIRCUIT, oldVersion);
    const newKey = await (await loadSnarkjs()).zKey.exportVerificationKey(join(dir, 'final.zkey'));
    assert.deepEqual(readJson('release/verification_key.json').vk_delta_2, newKey.vk_delta_2);
    for (const {
      status,
      error,
      attempt,
      proof,
      public_signals: publicSignals = [],
      circuit_version: circuitVersion,
    } of phases.flat()) {
      assert.deepEqual([status, error, attempt], ['completed', undefined, 1]);
      assert.ok(proof && (await snarkjsVerify(circuitVersion === oldVersion ? oldKey : newKey, publicSignals, proof)));
    }
    assert.deepEqual([proved, readJson('job/verification_key.json')], [4, oldKey]);
    for (const line of readFileSync(resultsPath, 'utf8').trimEnd().split('\n')) {
      const { proof, public_signals: signals } = JSON.parse(line);
      assert.equal(await snarkjsVerify(oldKey, signals, proof), true);
      assert.equal(await snarkjsVerify(newKey, signals, proof), false);
    }

    const {
      trusted_setup: trustedSetup,
      setup_check: setupCheck,
      contributions,
      ptau_digest: ptauDigest,
    } = await client.getCircuit(CIRCUIT);
    assert.deepEqual(
      [trustedSetup, setupCheck, contributions, ptauDigest],
      ['ceremony', 'verified', 3, sha256Hex(readFileSync(PTAU))],
    );
    const request = { ...TREE, leaf_index: 0, circuit_version: oldVersion };
    await assert.rejects(client.submitMerkleTask(request), { code: 'circuit_retired' });
  });

  it('set-key explains why it rejects a key that is for another circuit, is truncated or has no phase 2 contribution', async () => {
    const { versions } = await client.getCircuit(CIRCUIT);
    writeFileSync(join(dir, 'other.zkey'), (await areaCircuit()).zkey);
    writeFileSync(join(dir, 'short.zkey'), readFileSync(join(dir, 'final.zkey')).subarray(0, -5_000));
    for (const [name, reason] of [
      ['other.zkey', /another circuit.*\[zkey_invalid\]/],
      ['short.zkey', /truncated.*\[zkey_invalid\]/],
      ['key-0.zkey', /no phase 2 contribution.*\[key_refused\]/],
    ] as const) {
      const args = ['circuits', 'set-key', CIRCUIT, '--zkey', join(dir, name), '--ptau', PTAU];
      const { code, stderr } = await zkraft(args, { ZKRAFT_URL: network.gatewayUrl });
      assert.match(stderr, reason);
      assert.notEqual(code, 0);
    }
    assertSameCircuit((await client.getCircuit(CIRCUIT)).versions, versions);
  });
});
