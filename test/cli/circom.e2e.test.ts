/** Tests `zkraft circuits add --circom` and the signal names of its circuit on a real network. The tests run in order. */
import assert from 'node:assert/strict';
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { createServer, request as httpRequest } from 'node:http';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import type { Circuit, Client } from '../../src/client/node.ts';
import { sha256Hex } from '../../src/common/index.ts';
import { compile } from '../prover/witness/compilers.ts';
import { callCli, type DevProcess } from '../support/cli.ts';
import { listen } from '../support/listen.ts';
import { withoutChecks } from '../support/patched-calculators.ts';
import { until } from '../support/polling.ts';
import { scaled } from '../support/scale.ts';
import { assertSameCircuit } from '../support/worker-counts.ts';
import { AGE, AGE_FLAGS, areaKeyOfTwoParties, writeProject, writeSource } from './circom-project.ts';
import { devNetwork } from './dev-network.ts';

const { dir, run, spawn, startNetwork, stopNetwork } = devNetwork('circom');
const SECRET = '987654321';
const INPUT = {
  limit: 1,
  salt: SECRET,
  grid: [
    [1, 2],
    [3, 4],
  ],
};
let network: DevProcess;
let client: Client;
let first: Circuit;

const ADD = 'circuits add -l lib tag --circom tag.circom';

describe('a circuit that is registered from its source', () => {
  before(async () => {
    writeProject(dir);
    writeFileSync(join(dir, 'input.json'), JSON.stringify(INPUT));
    ({ network, client } = await startNetwork([]));
  });
  after(stopNetwork);

  it('an interrupted circuits add --circom registers nothing and leaves no files', async () => {
    mkdirSync(join(dir, 'tmp'));
    const running = spawn(ADD, { TMPDIR: join(dir, 'tmp') });
    running.child.stderr?.on('data', (text) => String(text).includes('Compiling') && running.child.kill('SIGINT'));
    assert.equal(await running.closed, 130);
    assert.match(running.stderr, /\[cancelled\]/);
    await assert.rejects(client.getCircuit('tag'), { code: 'circuit_not_found' });
    assert.deepEqual(readdirSync(join(dir, 'tmp')), []);
  });

  it('circuits add --circom needs no sample input, prints a summary and warns about its keys', async () => {
    const { stdout: summary, stderr } = await run(ADD);
    assert.match(
      summary,
      /^Circuit +tag \(ready\)\nVersion .*\nConstraints .*\nSetup .*\nUnbound +1 public signal,.*\n$/,
    );
    const { stdout } = await run(/run: zkraft (.*)/.exec(stderr)?.[1] ?? '');
    assert.match(stdout, /\nlimit +1 +public\nsalt +1 +private\ngrid\[2\]\[2\] +4 +private\n/);
    assert.match(stdout, /\n0 +tag +unbound\n1 +limit +bound\n/);
    assert.match(stderr, /Warning: these keys are for development only/);
    assert.doesNotMatch(stderr, /the compiler gave/);
    first = await client.getCircuit('tag');
  });

  it('the gateway rejects a misspelt, missing or short signal by name, without a value', async () => {
    const { salt, ...withoutSalt } = INPUT;
    for (const [input, field, message] of [
      [{ ...withoutSalt, slat: salt }, '.slat', /slat is not an input of this circuit; did you mean salt\?/],
      [withoutSalt, '.salt', /salt is missing/],
      [{ ...INPUT, grid: [salt, salt] }, '.grid', /grid has 2 values; the circuit expects 4$/],
      [{ ...INPUT, grid: [1, 2, `${salt}x`, 4] }, '.grid[2]', /is not an integer/],
    ] as const) {
      for (const [request, prefix] of [
        [{ input }, 'input'],
        [{ inputs: [INPUT, input] }, 'inputs[1]'],
      ] as const) {
        const error = await client.submitProof({ circuit_id: 'tag', ...request }).then(
          () => assert.fail(field),
          (e) => e,
        );
        assert.deepEqual([error.code, error.field], ['invalid_input', prefix + field]);
        assert.match(error.message, message);
        assert.ok(!error.message.includes(SECRET));
      }
    }
    assert.deepEqual((await client.submissions({})).submissions, []);
  });

  it('tasks, batch results and the CLI name the public signals', async () => {
    const named = { tag: '2962962964', limit: '1' };
    const task = await client.prove({ circuit_id: 'tag', input: INPUT });
    assert.deepEqual([task.named_public_signals, task.public_signals], [named, Object.values(named)]);
    const batch = await client.submitProof({ circuit_id: 'tag', inputs: [{ ...INPUT, limit: 2 }] });
    const results = [];
    for await (const result of client.batchResults(batch.task_id)) results.push(result.named_public_signals);
    assert.deepEqual(results, [{ tag: '2962962965', limit: '2' }]);
    assert.match(
      (await run('submit --circuit tag --input input.json')).stdout,
      /\n {2}tag = 2962962964\n {2}limit = 1\n/,
    );
    assert.match((await run(`tasks show ${task.task_id}`)).stdout, /tag = 2962962964, limit = 1/);
  });

  it('a bad input logs one warning, and tasks show names the version that rejected it', async () => {
    const [outAt, errAt] = [network.stdout.length, network.stderr.length];
    const { task_id } = await client.submitProof({
      circuit_id: 'tag',
      input: INPUT,
      expected_public_signals: ['1', '1'],
    });
    const { fault, circuit_version } = await client.waitForTask(task_id);
    assert.equal(fault, 'input');
    const { stdout } = await run(`tasks show ${task_id}`);
    const lines = `${network.stdout.slice(outAt)}${network.stderr.slice(errAt)}`.split('\n');
    assert.deepEqual(
      lines.filter((line) => line.includes(task_id)).map((line) => /warn|error/.exec(line.toLowerCase())?.[0]),
      ['warn'],
    );
    assert.match(stdout, new RegExp(`^Circuit version +${circuit_version}$`, 'm'));
  });

  it('the key changes only if the constraints change [mutant:source-rotates-key]', async () => {
    // The mutation runner runs this test alone.
    first ??= await run(ADD).then(() => client.getCircuit('tag'));
    await run(ADD);
    assertSameCircuit(await client.getCircuit('tag'), first);

    writeSource(dir, 'label', 1);
    await run(ADD);
    const renamed = await client.getCircuit('tag');
    assert.deepEqual(
      [renamed.public_signals, renamed.verification_key_id],
      [['label', 'limit'], first.verification_key_id],
    );
    assert.notEqual(renamed.circuit_version, first.circuit_version);

    writeSource(dir, 'label', 2);
    assert.deepEqual((await run(ADD)).stderr.match(/Warning: .*another key/g), ['Warning: new tasks use another key']);
    assert.notEqual((await client.getCircuit('tag')).verification_key_id, first.verification_key_id);
  });

  it('circuits add names the signals from the .sym file beside the calculator, or from --sym', async () => {
    await run('setup --circom tag.circom -l lib --out keys');
    await assert.rejects(run('setup --circom tag.circom -l lib --out keys'), {
      stderr: /circuit\.zkey already exists/,
    });
    const files = { circuit_id: 'bare', zkey: join(dir, 'keys/circuit.zkey'), wasm: join(dir, 'keys/circuit.wasm') };
    const bare = await client.addCircuit(files);
    assert.deepEqual(
      bare.inputs?.map(({ name, length }) => name ?? length),
      [1, 1, 4],
    );
    await assert.rejects(client.submitProof({ circuit_id: 'bare', input: { ...INPUT, slat: 1 } }), {
      field: 'input.slat',
    });
    const add = 'circuits add bare --zkey keys/circuit.zkey --wasm keys/circuit.wasm';
    await assert.rejects(run(`${add} --sym tag.circom`), { stderr: /line 1 of the sym file/ });
    await run(add);
    const named = await client.getCircuit('bare');
    assert.deepEqual([named.inputs, named.verification_key_id], [first.inputs, bare.verification_key_id]);
    assert.match(named.public_signals.join(), /^(tag|label),limit$/);
  });

  it('circuits add --circom does not register a damaged download of the key that it keeps', async (t) => {
    const proxy = createServer((request, response) => {
      if (request.url?.includes('/files/zkey')) return void response.end('damaged');
      const { method, headers } = request;
      const forward = httpRequest(`${network.gatewayUrl}${request.url}`, { method, headers }, (answer) =>
        answer.pipe(response.writeHead(answer.statusCode as number, answer.headers)),
      );
      request.pipe(forward);
    });
    const { url } = await listen(proxy);
    t.after(() => proxy.close());
    const { stderr } = await callCli([...ADD.split(' '), '--url', url], {}, dir);
    assert.match(stderr, /--zkey FILE.*circuits rm tag.*\[artifact_corrupt\]/s);
  });

  it('circuits add --from takes the directory of setup --circom, and names the flags for any other', async () => {
    assert.match((await run('circuits add built --from keys')).stderr, /for development only/);
    const [built, bare] = await Promise.all([client.getCircuit('built'), client.getCircuit('bare')]);
    assert.deepEqual([built.inputs, built.verification_key_id], [first.inputs, bare.verification_key_id]);
    assert.equal(built.files.r1cs?.digest, sha256Hex(readFileSync(join(dir, 'keys/circuit.r1cs'))));
    await assert.rejects(run('circuits add built --from lib'), { stderr: /nor circuit\.zkey.*--zkey and --wasm/s });
  });

  it('circuits add --circom does not replace a key that is not a development key', async () => {
    const { zkey, wasm } = await areaKeyOfTwoParties();
    const registered = await client.addCircuit({ circuit_id: 'tag', zkey, wasm });
    await assert.rejects(run(ADD), {
      stderr: /--O0, --O1 or --O2.*add --stage.*--zkey FILE --ptau FILE \[already_set_up\]/,
    });
    assert.match((await run('circuits add tag --circom area.circom')).stderr, /nothing was changed/);
    assertSameCircuit(await client.getCircuit('tag'), registered);
  });

  it("--main, --public-inputs and --O give the compiler's own files, with warnings about unconstrained signals", async () => {
    for (const level of scaled(['O1'], ['O0', 'O1', 'O2'])) {
      const { stderr } = await run(`setup ${AGE_FLAGS} --${level} --out ${level}`);
      assert.match(stderr, /Warning: age\.circom:7: .*<--.*\nWarning: age\.circom:3: In template Age: .*signal d /);
      const own = await compile('circom2', `${AGE}\ncomponent main {public [a]} = Age(3);`, `--${level}`);
      for (const name of ['r1cs', 'wasm'] as const) {
        assert.equal(sha256Hex(readFileSync(join(dir, level, `circuit.${name}`))), sha256Hex(own[name]), name);
      }
    }
    await assert.rejects(run('circuits add age --circom age.circom'), { stderr: /with --main 'Template/ });
    await run(`circuits add age ${AGE_FLAGS} --O1 --zkey O1/circuit.zkey`);
    assert.equal(
      (await client.getCircuit('age')).files.zkey.digest,
      sha256Hex(readFileSync(join(dir, 'O1/circuit.zkey'))),
    );
  });

  it('a failed constraint names its callers, and only prove --debug shows the log() output', async () => {
    const input = { a: 1, b: SECRET };
    const { task_id } = await client.submitProof({ circuit_id: 'age', input });
    assert.equal(
      (await client.waitForTask(task_id)).error,
      'The inputs do not satisfy the circuit. Location: template Bit, line 2 (called from Age, line 5).',
    );
    writeFileSync(join(dir, 'bad.json'), JSON.stringify(input));
    const prove = 'prove --zkey O1/circuit.zkey --wasm O1/circuit.wasm --input bad.json --out proof --threads 0';
    const { stderr } = await run(prove).catch((failure) => failure);
    assert.match(stderr, /template Bit, line 2, fails \(called from Age, line 5\)/);
    assert.ok(!stderr.includes(SECRET));
    await assert.rejects(run(`${prove} --debug`), { stderr: `b is ${SECRET}\n${stderr}` });
  });

  it('bad inputs for a calculator without checks suspend only a version that has given no valid proof', async () => {
    const read = (name: string) => readFileSync(join(dir, 'O1', name));
    const files = { zkey: read('circuit.zkey'), wasm: withoutChecks(read('circuit.wasm')) };
    const good = { a: 1, b: 1 };
    const outcome = async (circuit_id: string, input: typeof good) => {
      const task = await client.waitForTask((await client.submitProof({ circuit_id, input })).task_id);
      return task.fault ?? task.status;
    };
    await client.addCircuit({ circuit_id: 'sampled', ...files, sample_input: good });
    for (const circuit_id of ['used', 'unused']) await client.addCircuit({ circuit_id, ...files });
    assert.equal(await outcome('used', good), 'completed');
    for (const [id, fault] of Object.entries({ sampled: 'input', used: 'input', unused: 'circuit' })) {
      for (const b of [2, 3, 4]) assert.equal(await outcome(id, { a: 1, b }), fault, id);
      const expected = fault === 'input' ? 'ready' : 'suspended';
      await until(async () => (await client.getCircuit(id)).status === expected);
    }
    writeFileSync(join(dir, 'unchecked.wasm'), files.wasm);
    await assert.rejects(run('prove --zkey O1/circuit.zkey --wasm unchecked.wasm --input bad.json --out proof'), {
      stderr: /the input violates a constraint.*--sanity_check 0.*\[self_check_failed\]/s,
    });
  });

  it("circuits add --from keeps the names and uses the sample, but does not believe the export's setup status", async () => {
    await run(`circuits export tag --circuit-version ${first.circuit_version} --sample-input input.json --out export`);
    assert.equal(statSync(join(dir, 'export/sample_input.json')).mode & 0o077, 0);
    await assert.rejects(run('circuits add tag --from export'), { stderr: /would replace it with a development key/ });
    await assert.rejects(run('circuits add tag --from keys'), { stderr: /would replace it with a development key/ });
    const description = join(dir, 'export/circuit.json');
    writeFileSync(description, readFileSync(description, 'utf8').replace('single-party', 'ceremony'));
    assert.match((await run('circuits add copy --from export')).stderr, /this network has not verified it/);
    const copy = await client.getCircuit('copy');
    for (const field of ['inputs', 'signals', 'files', 'verification_key_id'] as const) {
      assert.deepEqual(copy[field], first[field]);
    }
    assert.deepEqual([copy.trusted_setup, copy.cost.measured], ['single-party', true]);
  });
});
