/** Tests witnesses that were computed elsewhere, on a network with two workers. */
import assert from 'node:assert/strict';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { type Client, createClient, type TaskError } from '../../src/client/node.ts';
import { WITNESS_WIRES_MAX } from '../../src/common/index.ts';
import { contributeToKey, initCeremony } from '../../src/prover/internal.ts';
import { until } from '../scenarios/probes.ts';
import { writeR1cs } from '../support/chain-circuit.ts';
import { launchBrowser, skipWithoutBrowser } from '../support/chromium.ts';
import { circom1Circuit } from '../support/circom1.ts';
import { zkraft } from '../support/cli.ts';
import { cachedCompile, cachedSetup, SQUARE_CIRCUIT } from '../support/compiled-circuits.ts';
import { COORDINATORS, WORKERS } from '../support/network/components.ts';
import { RELAXED_TIMEOUTS, withNetwork } from '../support/network/network.ts';
import { snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { writeWtns } from '../support/wtns.ts';

const dir = temporaryDirectory('witnesses');
const at = (name: string): string => join(dir, name);
const SECRET = 987654321987n;

/** Runs the CLI in the test's directory. `command` is split at spaces. */
type Run = (command: string) => ReturnType<typeof zkraft>;
type Step = (context: { client: Client; run: Run; url: string }) => Promise<void>;

function save(files: Readonly<Record<string, Uint8Array | string>>): void {
  for (const [name, content] of Object.entries(files)) writeFileSync(at(name), content);
}

const registerCircom1: Step = async ({ client, run }) => {
  const { zkey, wasm, sym, r1cs, ptau, witness } = await circom1Circuit();
  const wtns = await witness({ a: 1, b: 2 });
  save({ 'old.zkey': zkey, 'old.wasm': wasm, 'old.sym': sym, 'old.r1cs': r1cs, 'old.wtns': wtns });
  save({ 'false.wtns': writeWtns([1n, 7776n, 1n, SECRET, 6n, 36n, 1296n]), 'input.json': '{"a": 1, "b": 2}' });
  for (const [command, error] of [
    ['circuits add old --zkey old.zkey --wasm old.wasm', /circom 1.*without --wasm.*circuit_wasm_outdated/],
    ['circuits add old --zkey old.zkey --sym old.sym', /circom 1; omit --sym/],
    ['circuits add old --zkey old.zkey --sample-input input.json', /sample_input needs the witness calculator/],
    ['circuits add old --zkey old.zkey --public-inputs a', /public_inputs needs the witness calculator/],
    ['circuits add old --zkey old.zkey --sample-wtns old.r1cs', /is actually a constraint system/],
    ['circuits add old --zkey old.zkey --sample-wtns false.wtns', /sample witness cannot be proved.*wtns_invalid/],
  ] as const) {
    assert.match((await run(command)).stderr, error);
  }
  const added = await run('circuits add old --zkey old.zkey --r1cs old.r1cs --sample-wtns old.wtns');
  assert.match(added.stdout, /takes only witnesses[\s\S]*\(measured\)/);
  assert.match((await run('circuits show old')).stdout, /\n0 +\S+ +bound\n1 +\S+ +bound\n/);
  assert.ok((await client.getCircuit('old')).cost.proof_bytes < 2 ** 25, 'no memory is reserved for a calculator');

  await initCeremony({ r1cs, ptau, out: at('0.zkey') }, { threads: 0 });
  await contributeToKey({ zkey: at('0.zkey'), out: at('1.zkey') }, { threads: 0 });
  const rotated = await client.setCircuitKey({ circuit_id: 'old', zkey: at('1.zkey'), ptau });
  const task = await client.prove({ circuit_id: 'old', witness: wtns });
  assert.deepEqual([task.circuit_version, rotated.files.wasm], [rotated.circuit_version, undefined]);
  assert.ok(await snarkjsVerify(await client.verificationKey('old'), ['7776', '1'], task.proof));
};

const rejectFalseWitnesses: Step = async ({ client }) => {
  const prove = (b: bigint) =>
    client.prove({ circuit_id: 'old', witness: writeWtns([1n, 7776n, 1n, b, 6n, 36n, 1296n]) });
  const failureOf = (b: bigint) =>
    prove(b).then(
      () => assert.fail('a false witness was proved'),
      (error: TaskError) => error.task,
    );
  // Consecutive failures would suspend the circuit or eject a worker. Concurrent ones share chunks with a true witness.
  const tasks = [];
  for (let i = 0n; i < 4n; i++) tasks.push(await failureOf(SECRET + i));
  const concurrent = Promise.all(Array.from({ length: 12 }, (_, i) => failureOf(SECRET + 4n + BigInt(i))));
  await client.prove({ circuit_id: 'old', witness: readFileSync(at('old.wtns')), fresh: true });
  for (const task of [...tasks, ...(await concurrent)]) {
    assert.ok(task.status === 'failed');
    assert.deepEqual([task.code, task.fault, task.attempt, 'proof' in task], ['wtns_invalid', 'input', 2, false]);
  }
  assert.equal((await client.getCircuit('old')).status, 'ready');
  for (const { state, bad_proofs } of (await client.workers()).workers)
    assert.deepEqual([state, bad_proofs], ['active', 0]);
};

const dropAndAddCalculator: Step = async ({ client, run }) => {
  const { r1cs, wasm, symbols } = await cachedCompile(SQUARE_CIRCUIT);
  save({
    'c.zkey': (await cachedSetup(r1cs)).zkey,
    'c.wasm': wasm,
    'c.sym': symbols,
    'c.wtns': writeWtns([1n, 9n, 3n]),
  });
  save({ 'a.json': '{"a": 3}', 'template.json': '{"input": {"a": "$row.a"}}', 'rows.csv': 'a\n1\n2\n' });
  await run('circuits add square --zkey c.zkey --wasm c.wasm');
  assert.equal((await run('submit --circuit square --wtns c.wtns')).code, 0);
  assert.equal((await run('circuits export square --out release --sample-input a.json')).code, 0);

  const { stderr } = await run('circuits add square --zkey c.zkey --sym c.sym');
  const [, undo = ''] = /now has no witness calculator.* run zkraft (.*)/.exec(stderr) ?? assert.fail(stderr);
  for (const command of [
    'submit --circuit square --input a.json',
    'submit --circuit square --template template.json --rows rows.csv --out job',
    'circuits export square --out release --sample-input a.json',
  ]) {
    const result = await run(command);
    assert.deepEqual([result.code, /takes only witnesses/.test(result.stderr)], [2, true], result.stderr);
  }
  await run('circuits export square --out release');
  assert.equal(existsSync(at('release/circuit.wasm')), false);
  const copied = await run('circuits add copy --from release --sample-wtns c.wtns');
  assert.equal(copied.code, 0, copied.stderr);
  const task = await client.prove({ circuit_id: 'copy', witness: readFileSync(at('c.wtns')) });
  assert.deepEqual(task.named_public_signals, { out: '9' });

  await run(undo);
  assert.equal((await run('submit --circuit square --input a.json')).code, 0);
};

const reachTheLimit: Step = async ({ client }) => {
  // The last wire is the square root of the output, and the wires between them are unconstrained.
  const keysOf = (wires: number) => {
    const root = [[wires - 1, 1n]] as const;
    return cachedSetup(
      writeR1cs({ wires, outputs: 1, publicInputs: 0, privateInputs: 1, rows: [[root, root, [[1, 1n]]]] }),
    );
  };
  const witnessOf = (wires: number) => writeWtns([1n, 9n, ...new Array(wires - 3).fill(SECRET), 3n]);
  await assert.rejects(client.addCircuit({ circuit_id: 'large', zkey: (await keysOf(WITNESS_WIRES_MAX + 1)).zkey }), {
    code: 'circuit_too_large',
    message: /has 62501 wires; a witness may have at most 62500 wires\. .*--wasm/,
  });
  const [{ zkey, verificationKey }, witness] = [await keysOf(WITNESS_WIRES_MAX), witnessOf(WITNESS_WIRES_MAX)];
  await client.addCircuit({ circuit_id: 'large', zkey, sample_witness: witness });
  const { proof } = await client.prove({ circuit_id: 'large', witness });
  assert.ok(await snarkjsVerify(verificationKey, ['9'], proof));
  await assert.rejects(client.prove({ circuit_id: 'large', witness: witnessOf(WITNESS_WIRES_MAX + 1) }), {
    code: 'wtns_invalid',
    message: /has 62501 wires; a witness may have at most 32768 wires by default, or up to 62500/,
  });
};

const submitInConsole: Step = async ({ url }) => {
  const browser = await launchBrowser();
  try {
    const page = await browser.newPage();
    await page.goto(`${url}/#/circuits/copy`);
    await page.getByRole('button', { name: 'Submit a witness' }).click();
    await page.getByRole('button', { name: 'Submit task' }).click();
    await page.getByText('Choose a .wtns file').waitFor();
    save({ 'console.wtns': writeWtns([1n, 1522756n, 1234n]) });
    await page.locator('input[type=file]').setInputFiles(at('console.wtns'));
    await page.getByRole('button', { name: 'Submit task' }).click();
    await page.getByText('1522756').first().waitFor();
  } finally {
    await browser.close();
  }
};

it('a network proves witnesses', async (t) => {
  const options = { coordinators: RELAXED_TIMEOUTS, gateway: { 'server-body-limit-bytes': '10000000' } };
  await withNetwork({ ...options, report: (line) => t.diagnostic(line) }, async (network) => {
    const url = network.gatewayUrl;
    const client = createClient({ url });
    const run: Run = (command) => zkraft(command.split(' '), { ZKRAFT_URL: url }, dir);
    await until('both workers are active', async () => (await client.workers()).workers.length === 2);
    for (const [title, step, skip] of [
      ['a circuit of circom 1 is registered without its calculator, and its key can be rotated', registerCircom1],
      ['a false witness fails on two workers, and counts against neither them nor the circuit', rejectFalseWitnesses],
      ['a version can drop the calculator, and can then be exported and copied', dropAndAddCalculator],
      ['the largest witness is proved, and a circuit with one more wire is rejected', reachTheLimit],
      ['the console submits a witness', submitInConsole, skipWithoutBrowser],
    ] as const) {
      await t.test(title, { skip }, () => step({ client, run, url }));
    }
    for (const name of ['gateway', ...COORDINATORS, ...WORKERS] as const)
      assert.doesNotMatch(network.log(name), /98765432/);
    return {};
  });
});
