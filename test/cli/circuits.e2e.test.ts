/** Tests `zkraft circuits`, `zkraft submit --circuit` and `zkraft calldata` on a real network. The tests run in order. */
import assert from 'node:assert/strict';
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { gzipSync } from 'node:zlib';
import { Terminal } from '../../src/cli/framework/terminal.ts';
import { ProofCollector } from '../../src/cli/shared/proofs/proof-collector.ts';
import { type Client, createClient, exportCircuit, proveRows, readExport, rowRef } from '../../src/client/node.ts';
import { PACKAGE_ROOT, sha256Hex } from '../../src/common/index.ts';
import { forDevelopmentChains } from '../../src/gateway/circuits/solidity-verifier.ts';
import { contributeToKey, initCeremony, singlePartySetup } from '../../src/prover/internal.ts';
import { areaCircuit } from '../support/area-circuit.ts';
import { writeR1cs } from '../support/chain-circuit.ts';
import { circom1Circuit } from '../support/circom1.ts';
import { callCli, type DevProcess, succeeded, zkraft } from '../support/cli.ts';
import { cachedSetup } from '../support/compiled-circuits.ts';
import { BENIGN_INPUT, hostileCircuit, UNSATISFIABLE_INPUT } from '../support/hostile-calculators.ts';
import { writeChunks } from '../support/packed-keys.ts';
import { until } from '../support/polling.ts';
import { closeSnarkjs, loadSnarkjs, smallPtau, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { devNetwork } from './dev-network.ts';

const { dir, run, cli, spawn, startNetwork, stopNetwork } = devNetwork('circuits');
const read = (name: string): Buffer => readFileSync(join(dir, name));
const readJson = (name: string) => JSON.parse(read(name).toString());
const writeJson = (name: string, value: unknown) => writeFileSync(join(dir, name), JSON.stringify(value));
let network: DevProcess;
let client: Client;
let files: Awaited<ReturnType<typeof hostileCircuit>>;
let firstVersion: string;
let taskId: string;

const runLocally = (command: string) => callCli(command.split(' '), {}, dir).then(succeeded);

describe('registered circuits', () => {
  before(async () => {
    files = await hostileCircuit('honest');
    for (const name of ['zkey', 'wasm', 'r1cs'] as const) writeFileSync(join(dir, `circuit.${name}`), files[name]);
    writeJson('input.json', BENIGN_INPUT);
    ({ network, client } = await startNetwork([4]));
  });
  after(async () => {
    await stopNetwork();
    await closeSnarkjs();
  });

  it('circuits add reports progress, then prints the trusted setup and cost of the circuit', async () => {
    const { stdout, stderr } = await run(
      'circuits add product --zkey circuit.zkey --wasm circuit.wasm --r1cs circuit.r1cs --sample-input input.json',
    );
    assert.match(stdout, /Setup +single-party[\s\S]*\(measured\)/);
    const { stdout: shown } = await run('circuits show product');
    assert.match(shown, /\n0 +\S+ +unbound\n1 +a +bound\n[\s\S]*ready, default/);
    assert.match(shown, /^Calculator +runs with zkraft's field routines, except/m);
    const id = /Uploading the files\nValidating \(registration (\S+)\)\nwaiting for a validator\n/.exec(stderr)?.[1];
    firstVersion = (await cli(`circuits registration ${id}`)).circuit_version;
    assert.ok(stdout.includes(firstVersion));
    assert.equal((await cli(`circuits registration ${id} --cancel`)).error.code, 'task_ended');
  });

  it('circuits add registers compressed chunks as the same files as the plain key', async () => {
    const { zkey, wasm } = await areaCircuit();
    writeChunks(zkey, join(dir, 'area.zkey'), '.gz', gzipSync);
    writeFileSync(join(dir, 'wasm.gz'), gzipSync(wasm));
    const { stderr } = await run('circuits add packed --zkey area.zkeyb.gz --wasm wasm.gz');
    assert.match(stderr, /^Unpacking wasm.gz\nUnpacking area.zkeyb.gz\nUploading the files/);
    const { files: stored } = await client.getCircuit('packed');
    assert.deepEqual([stored.zkey.digest, stored.wasm?.digest], [sha256Hex(zkey), sha256Hex(wasm)]);
    await client.deleteCircuit('packed');
  });

  it('submit --circuit saves the verification key of the requested version after the default version has changed', async () => {
    const { zkey } = await singlePartySetup(files.r1cs, { threads: 0 });
    const staged = await client.addCircuit({ circuit_id: 'product', zkey, wasm: files.wasm, stage: true });
    assert.equal(staged.is_default, false);
    assert.equal((await cli(`circuits activate product ${staged.circuit_version.slice(0, 8)}`)).is_default, true);
    const { tasks } = await cli(
      `submit --circuit product --circuit-version ${firstVersion.slice(0, 8)} --input input.json --out .`,
    );
    taskId = tasks[0].task_id;
    const key = readJson(`${taskId}/verification_key.json`);
    assert.deepEqual([key.IC, readJson(`${taskId}/public.json`)], [files.verificationKey.IC, ['42', '6']]);
    assert.ok(await snarkjsVerify(key, ['42', '6'], readJson(`${taskId}/proof.json`)));
  });

  it('activate --wait returns when the worker has loaded the version, which it has never proved', async () => {
    const { circuit_version: current } = await client.getCircuit('product');
    const { zkey } = await singlePartySetup(files.r1cs, { threads: 0 });
    const { circuit_version: staged } = await client.addCircuit({
      circuit_id: 'product',
      zkey,
      wasm: files.wasm,
      stage: true,
    });
    const { stdout } = await run(`circuits activate product ${staged} --wait`);
    assert.match(stdout, new RegExp(`${staged} +ready, default +1 loaded`));
    await client.activateCircuitVersion('product', current);
  });

  it('submit says that it reused a task, and without --out names a command that prints the proof', async () => {
    const { stdout } = await run(`submit --circuit product --circuit-version ${firstVersion} --input input.json`);
    assert.match(stdout, /reused 1 identical earlier task/);
    const shown = await run(/add --out DIR.* run zkraft (.*)/.exec(stdout)?.[1] ?? '');
    assert.deepEqual(JSON.parse(shown.stdout).proof, readJson(`${taskId}/proof.json`));
  });

  it('submit does not save a proof that is invalid or lacks the expected public signals', async () => {
    const task = await client.getTask(taskId);
    const out = join(dir, 'rejected');
    for (const [publicSignals, message] of [
      [['48', '6'], /does not verify/],
      [['42', '6'], /expected public signal at position 0/],
    ] as const) {
      const dishonest = { ...client, waitForTask: async () => ({ ...task, public_signals: publicSignals }) as never };
      const context = { client: dishonest, terminal: new Terminal(true), signal: new AbortController().signal };
      const collector = new ProofCollector(context, { wait: true, timeoutMs: 0, out });
      const submitted = { ...task, message: '', created: false };
      await assert.rejects(collector.collectTasks([submitted], [{ expected: ['48', null] }]), { message });
    }
    assert.equal(existsSync(out), false);
  });

  it('submit --inputs saves the proved items and reports the failed items, and a failed item has no calldata', async () => {
    writeJson('inputs.json', [UNSATISFIABLE_INPUT, { a: '9007199254740993', b: 1 }, BENIGN_INPUT]);
    writeJson(
      'expected.json',
      [null, '0x20000000000001', '43'].map((out) => [out, null]),
    );
    const batch = await cli(
      'submit --circuit product --inputs inputs.json --expected-public-signals expected.json --out .',
    );
    assert.deepEqual(
      batch.results.map(({ code, status }: Record<string, string>) => code ?? status),
      ['unsatisfied_constraint', 'completed', 'public_signals_mismatch'],
    );
    assert.deepEqual([batch.success, batch.results[0].fault], [false, 'input']);
    assert.deepEqual(readdirSync(join(dir, batch.task_id)), ['1', 'verification_key.json']);
    assert.equal(readJson(`${batch.task_id}/1/public.json`)[1], '9007199254740993');
    await assert.rejects(client.taskCalldata(batch.results[0].task_id), { code: 'task_not_completed' });
    await assert.rejects(client.taskCalldata(batch.task_id), { code: 'invalid_request' });
  });

  it('calldata from files and from the gateway equals the calldata of snarkjs', async () => {
    const { groth16 } = await loadSnarkjs();
    const expected = await groth16.exportSolidityCallData(readJson(`${taskId}/proof.json`), ['42', '6']);
    const args = ['calldata', '--proof', 'proof.json', '--public', 'public.json'];
    const { stdout } = succeeded(await zkraft(args, {}, join(dir, taskId)));
    assert.equal(stdout, `${expected}\n`);
    assert.equal((await runLocally(`calldata ${taskId}`)).stdout, `${expected}\n`);
    assert.deepEqual((await cli(`calldata --task ${taskId}`)).arguments, JSON.parse(`[${expected}]`));
  });

  it("verify does not take a registered circuit's first signal for a root", async () => {
    for (const keys of ['--saved-keys', '--circuit product']) {
      assert.match((await cli(`verify ${taskId} ${keys} --root 42`)).error.message, /named root/);
    }
  });

  it('verify finds the names of the signals on the network, and in the files of submit', async () => {
    writeJson('named.json', { a: '6' });
    for (const keys of ['--saved-keys', '--circuit product']) {
      await run(`verify ${taskId} ${keys} --expected-public-signals named.json`);
    }
  });

  it("a tree's name stands for its circuit, but only in commands that change nothing", async () => {
    for (const name of ['allow', 'product', 'merkle-5']) await client.createTree({ name, depth: 4 });
    await client.createTree({ name: 'group', kind: 'lean' });
    for (const command of ['show', 'verifier', 'export --out allow']) {
      assert.equal((await cli(`circuits ${command} allow`)).circuit_id, 'merkle-4');
    }
    assert.equal((await run('circuits vkey allow')).stdout, (await run('circuits vkey merkle-4')).stdout);
    assert.equal((await cli('circuits show product')).circuit_id, 'product');
    const version = (await cli('circuits show allow')).circuit_version;
    for (const args of ['suspend allow', 'show group', 'show merkle-5', `show product --circuit-version ${version}`]) {
      const { stderr } = await callCli(['circuits', ...args.split(' '), '--url', network.gatewayUrl]);
      assert.match(stderr, /\[circuit_not_found\]/, args);
    }
  });

  it('circuits export writes the registered files and the Solidity verifier that snarkjs generates, with a check of the chain', async () => {
    const { stderr } = await run(`circuits export product --circuit-version ${firstVersion.slice(0, 8)} --out first`);
    assert.match(stderr, /Warning: version \w{8} of product has single-party keys/);
    const binaries = ['circuit.r1cs', 'circuit.wasm', 'circuit.zkey'];
    assert.deepEqual(readdirSync(join(dir, 'first')).sort(), [
      'Verifier.sol',
      'circuit.json',
      ...binaries,
      'verification_key.json',
    ]);
    for (const name of binaries) assert.deepEqual(read(`first/${name}`), read(name));
    const groth16 = readFileSync(join(PACKAGE_ROOT, 'node_modules/snarkjs/templates/verifier_groth16.sol.ejs'), 'utf8');
    const expected = await (await loadSnarkjs()).zKey.exportSolidityVerifier(join(dir, 'circuit.zkey'), { groth16 });
    const lines = read('first/Verifier.sol').toString().split('\n');
    const header = lines.splice(1, 5);
    assert.deepEqual(header.slice(0, 3), [
      '// Circuit: product',
      `// Version: ${firstVersion}`,
      '// Setup status: single-party',
    ]);
    assert.match(header[3] ?? '', /^\/\/ WARNING: For development only/);
    assert.equal(lines.join('\n'), forDevelopmentChains(expected).replace(') public view', ') external view'));
  });

  it('an export removes the downloads of an earlier export, and warns of other files that look like its own', async () => {
    const request = { circuit_id: 'product', out: join(dir, 'reused') };
    await exportCircuit(client, { ...request, circuit_version: firstVersion, sample_input: BENIGN_INPUT });
    assert.deepEqual((await readExport(request.out)).fields.signal_declarations, ['public[1]', 'a', 'b']);
    writeFileSync(join(request.out, 'circuit.sym'), '');
    const exported = await exportCircuit(client, request);
    assert.deepEqual(readdirSync(request.out).sort(), [...exported.files, 'circuit.sym', 'sample_input.json'].sort());
    assert.match(exported.warnings.join(), /sample_input\.json is not part.*circuit\.sym is not part of the export/);
    writeFileSync(join(request.out, 'circuit.zkey'), files.zkey);
    await assert.rejects(readExport(request.out), { code: 'file_invalid', message: /circuit\.zkey has changed/ });
    await assert.rejects(readExport(dir), { code: 'file_not_found', field: 'from' });
  });

  it('no command replaces a key, a secret, an input or a file that was not named as output', async () => {
    const [mine, secret] = ['mine\n', `${'5e'.repeat(32)}\n`];
    const otherKey = JSON.stringify({ ...files.verificationKey, IC: [] });
    writeFileSync(join(dir, 'leaves.txt'), '1\n2\n');
    writeFileSync(join(dir, 'items.csv'), 'leaf_index,external_hash\n0,1\n');
    writeFileSync(
      join(dir, 'one.circom'),
      'pragma circom 2.0.0; template T() { signal input a; signal output b <== a * a; } component main = T();',
    );
    await client.importLeaves({ name: 'kept', depth: 4 }, [1n]);
    const url = `--url ${network.gatewayUrl}`;
    const prove = 'prove --zkey circuit.zkey --wasm circuit.wasm --input input.json --threads 0 --data-dir network';
    const leaves = '--leaves leaves.txt --depth 4 --data-dir network';
    const exported = [
      'circuit.zkey',
      'circuit.wasm',
      'circuit.json',
      'Verifier.sol',
      'verification_key.json',
      'sample_input.json',
    ];
    const cases: [command: string, existing: Record<string, string | Uint8Array>][] = [
      [
        `circuits export merkle-4 ${url} --sample-input input.json --out DIR`,
        Object.fromEntries(exported.map((name) => [name, mine])),
      ],
      [
        `${prove} --out DIR`,
        { 'verification_key.json': otherKey, 'proof.json': '{"pi_a":[]}', 'public.json': '["1"]' },
      ],
      [`prove ${leaves} --indices all --out DIR`, { 'proofs.ndjson': mine }],
      [`prove ${leaves} --indices all --bundle --out DIR`, { 'proofs.json': mine }],
      [`prove ${leaves} --items items.csv --out DIR`, { 'verification_key.json': otherKey }],
      ['setup --r1cs circuit.r1cs --out DIR', { 'verification_key.json': otherKey }],
      ['setup --circom one.circom --out DIR', { 'circuit.r1cs': mine, 'circuit.wasm': mine, 'circuit.sym': mine }],
      ['admin certs init --dir DIR', { 'internal-ca.crt': mine }],
      ['trees root --leaves DIR/list --out ./DIR/list', { list: '1\n' }],
      ['trees path --leaves leaves.txt --index 0 --out DIR/final', { final: files.zkey }],
      [`trees lookup kept ${url} --leaf 1 --out DIR/master`, { master: secret }],
      [`trees export kept ${url} --out DIR/env`, { env: `ZKRAFT_API_KEY=zkr_${'a'.repeat(43)}\n` }],
      ['trees prove --depth 4 --append DIR/new --out DIR/new', { new: '1\n' }],
      ['trees verify --depth 4 --chain DIR/chain --out DIR/chain', { chain: mine }],
      ['bench trees --html DIR/tls', { tls: '-----BEGIN PRIVATE KEY-----\n' }],
    ];
    for (const [i, [command, existing]] of cases.entries()) {
      mkdirSync(join(dir, `kept-${i}`));
      for (const [name, content] of Object.entries(existing)) writeFileSync(join(dir, `kept-${i}`, name), content);
      await assert.rejects(
        runLocally(command.replaceAll('DIR', `kept-${i}`)),
        ({ stderr }: { stderr: string }) => {
          for (const part of ['[file_exists]', ...Object.keys(existing)])
            assert.ok(stderr.includes(part), `${command}: ${stderr}`);
          return true;
        },
        command,
      );
      assert.deepEqual(readdirSync(join(dir, `kept-${i}`)).sort(), Object.keys(existing).sort(), command);
      for (const [name, content] of Object.entries(existing))
        assert.ok(read(`kept-${i}/${name}`).equals(Buffer.from(content)), command);
    }
    await runLocally(`${prove} --out again`);
    assert.match((await runLocally(`${prove} --out again`)).stderr, /Replacing the earlier proof\.json/);
  });

  it('an export can be repeated, but replaces no key that the network could not export again', async () => {
    const request = {
      circuit_id: 'product',
      circuit_version: firstVersion,
      out: join(dir, 'only'),
      sample_input: BENIGN_INPUT,
    };
    for (const _ of [1, 2]) await exportCircuit(client, request);
    const description = readJson('only/circuit.json');
    writeJson('only/circuit.json', { ...description, circuit_version: 'f'.repeat(64) });
    const refusal = { code: 'file_exists', message: /circuit\.zkey/ };
    await assert.rejects(exportCircuit(client, { circuit_id: 'merkle-4', out: request.out }), refusal);
    writeJson('only/circuit.json', description);
    writeFileSync(join(request.out, 'circuit.zkey'), 'the result of a ceremony');
    await assert.rejects(exportCircuit(client, request), refusal);
  });

  it('a job that names its version by a prefix repeats its first batch when it resumes', async () => {
    const template = { input: { a: 6, b: rowRef('b') } };
    const request = { circuit_id: 'product', template, rows: [{ b: 1 }], out: join(dir, 'prefix') };
    const prefixed = { ...request, circuit_version: firstVersion.slice(0, 8) };
    const crashing = { ...client, batchResults: () => assert.fail('crash') };
    await assert.rejects(proveRows(crashing, prefixed), /crash/);
    assert.equal((await proveRows(client, prefixed)).proved, 1);
    assert.deepEqual(readJson('prefix/verification_key.json').IC, files.verificationKey.IC);
    const other = (await client.getCircuit('product')).circuit_version.slice(0, 8);
    await assert.rejects(proveRows(client, { ...request, circuit_version: other }), { code: 'file_exists' });
  });

  it('exportCircuit omits an r1cs file that was not registered, and leaves no file after a corrupt or interrupted download', async () => {
    const request = { circuit_id: 'product', out: join(dir, 'second') };
    for (const [body, code] of [
      [files.zkey.slice(), 'artifact_corrupt'],
      [new ReadableStream({ pull: (controller) => controller.error(new Error('reset')) }), 'gateway_unavailable'],
    ] as const) {
      const faulty = createClient({
        url: network.gatewayUrl,
        fetch: async (url, init) => (String(url).includes('/files/zkey') ? new Response(body) : await fetch(url, init)),
      });
      await assert.rejects(exportCircuit(faulty, request), { code });
      assert.deepEqual(readdirSync(request.out), []);
    }
    const exported = await exportCircuit(client, request);
    assert.deepEqual(exported.files, [
      'circuit.wasm',
      'circuit.zkey',
      'verification_key.json',
      'Verifier.sol',
      'circuit.json',
    ]);
  });

  it('a witness from circom 1 is proved for a circuit without a calculator, and snarkjs verifies the proof', async () => {
    const { zkey, verificationKey, witness } = await circom1Circuit();
    writeFileSync(join(dir, 'old.zkey'), zkey);
    writeFileSync(join(dir, 'old.wtns'), await witness({ a: 1, b: 2 }));
    await run('circuits add old --zkey old.zkey');
    const [{ task_id: id }] = (await cli('submit --circuit old --wtns old.wtns --out .')).tasks;
    assert.ok(await snarkjsVerify(verificationKey, ['7776', '1'], readJson(`${id}/proof.json`)));
    await client.deleteCircuit('old');
  });

  it('a circuit with 4,097 public signals is refused', async () => {
    const { zkey } = await cachedSetup(
      writeR1cs({ wires: 4098, outputs: 0, publicInputs: 4097, privateInputs: 0, rows: [] }),
    );
    await assert.rejects(client.addCircuit({ circuit_id: 'wider', zkey, wasm: files.wasm }), {
      code: 'circuit_too_large',
      message: /4097 public signals, and the limit is 4096/,
    });
  });

  it('a ceremony key from an unrecognized ptau file is marked wherever its setup status appears', async () => {
    const [ptau, zkey] = [join(dir, 'own.ptau'), join(dir, 'ceremony.zkey')];
    writeFileSync(ptau, await smallPtau(4));
    await initCeremony({ r1cs: files.r1cs, ptau, out: zkey }, { threads: 0 });
    for (const name of ['first', 'second'])
      await contributeToKey({ zkey, out: { replace: zkey }, name }, { threads: 0 });
    const circuit = await client.addCircuit({ circuit_id: 'own', zkey, ptau, wasm: files.wasm, r1cs: files.r1cs });
    writeJson('own-template.json', { input: { a: 6, b: rowRef('b') } });
    writeJson('own-rows.json', [{ b: 7 }]);
    const [show, ls, exported, job] = await Promise.all([
      run('circuits show own'),
      run('circuits ls'),
      run('circuits export own --out own'),
      run('submit --circuit own --template own-template.json --rows own-rows.json --out own-job'),
    ]);
    const verifier = read('own/Verifier.sol').toString();
    for (const text of [show.stdout, ls.stdout, exported.stdout, job.stdout, verifier]) {
      assert.match(text, /ceremony with unrecognized ptau/);
      assert.doesNotMatch(text, /ceremony(?! with unrecognized ptau)/);
    }
    for (const text of [exported.stderr, job.stderr, verifier])
      assert.match(text, /not one of the public .*can forge proofs/);
    assert.match(show.stdout, /2\^\d powers of tau, as in (powersOfTau28_hez_final_08\.ptau)\n.*https:\S+\1\n/);
    assert.match(
      show.stdout,
      /BLAKE2b-512 +d6a8fb3a\w{120}\n.*https:\S+ppot_0080_08\.ptau\n.*SHA-256 +5c411c13\w{56}\n/,
    );

    const { task_id: id } = await client.prove({ circuit_id: 'own', input: BENIGN_INPUT });
    const saved = ['own/circuit.json', 'own-job/results.jsonl'].map(readJson);
    for (const json of [circuit, circuit.versions[0], await client.getTask(id), ...saved]) {
      assert.deepEqual([json.trusted_setup, json.ptau_file], ['ceremony', 'unrecognized']);
    }
    for (const name of ['verification-key', 'verifier.sol']) {
      const { headers } = await fetch(`${network.gatewayUrl}/api/v1/circuits/own/${name}`);
      assert.deepEqual([headers.get('x-trusted-setup'), headers.get('x-ptau-file')], ['ceremony', 'unrecognized']);
    }
    await client.deleteCircuit('own');
  });

  it('an interrupted submit names the task that continues, and the command that cancels it', async (t) => {
    const workerId = (await client.workers()).workers[0]?.worker_id ?? '';
    await client.drainWorker(workerId);
    t.after(() => client.releaseWorker(workerId));
    writeJson('pair.json', [BENIGN_INPUT, BENIGN_INPUT]);
    for (const flags of ['--input input.json', '--inputs pair.json --timeout 1s']) {
      const command = spawn(`submit --circuit product --fresh ${flags}`);
      const isInterrupted = !flags.includes('--timeout');
      t.after(() => command.kill());
      if (isInterrupted) await until(() => command.stderr.includes('Waiting: '));
      assert.equal(await (isInterrupted ? command.stop('SIGINT') : command.closed), isInterrupted ? 130 : 4);
      const [, id = '', cancel = ''] =
        /but task (\S+) continues.* run zkraft (tasks cancel \S+)/.exec(command.stderr) ?? [];
      assert.equal((await client.getTask(id)).status, 'pending');
      await run(cancel);
      assert.equal((await client.waitForTask(id)).status, 'cancelled');
    }
  });

  it('a circuit can be suspended, resumed and removed, and its verification keys remain available', async () => {
    assert.equal((await cli('circuits suspend product --reason audit')).suspended_reason, 'audit');
    assert.match((await run('circuits ls')).stdout, /merkle-4 +ready.*\nproduct +suspended/);
    assert.equal((await client.resumeCircuit('product')).status, 'ready');
    assert.equal((await client.retireCircuitVersion('product', firstVersion.slice(0, 8))).status, 'retired');
    await run('circuits rm product');
    await assert.rejects(client.getCircuit('product'), { code: 'circuit_not_found' });
    const { stdout } = await run(`circuits vkey product --circuit-version ${firstVersion}`);
    assert.equal(stdout, read('first/verification_key.json').toString());
    const verifier = await run(`circuits verifier product --circuit-version ${firstVersion.slice(0, 8)}`);
    assert.equal(verifier.stdout.trim(), read('first/Verifier.sol').toString().trim());
    assert.match(verifier.stderr, /development key.*\nWarning: .* is retired/);
  });
});
