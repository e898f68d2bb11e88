/** Tests `zkraft circuits add --circom` and the signal names of its circuit on a real network. The tests run in order. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { promisify } from 'node:util';
import { type Circuit, type Client, createClient } from '../../src/client/node.ts';
import { PACKAGE_ROOT, sha256Hex } from '../../src/common/index.ts';
import { compile } from '../prover/witness/compilers.ts';
import { AREA_SOURCE, areaCircuit } from '../support/area-circuit.ts';
import { type DevProcess, startDev } from '../support/cli.ts';
import { FULL_SIZE, scaled } from '../support/scale.ts';
import { closeSnarkjs, inMemory, loadSnarkjs } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const dir = temporaryDirectory('circom');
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

/** Starts the CLI in the test's directory, which has no node_modules. `command` is split at spaces. */
function run(command: string) {
  const url = command.startsWith('prove') ? [] : ['--url', network.gatewayUrl];
  const args = [join(PACKAGE_ROOT, 'dist/src/cli/main.js'), ...command.split(' '), ...url];
  return promisify(execFile)(process.execPath, args, { cwd: dir, env: { ...process.env, TMPDIR: join(dir, 'tmp') } });
}

const writeSource = (output: string, factor: number) =>
  writeFileSync(
    join(dir, 'tag.circom'),
    `pragma circom 2.1.0; include "circomlib/circuits/gates.circom"; include "scale.circom";
    template Tag() {
      signal input salt; signal input limit; signal input grid[2][2];
      signal product <== AND()(salt, grid[1][0]); _ <== grid;
      signal output ${output} <== Scale(${factor})(product + limit);
    }
    component main {public [limit]} = Tag();`,
  );
const ADD = 'circuits add -l lib tag --circom tag.circom';

/** A project without a main component. Each simplification level gives it other constraints. */
const AGE = `pragma circom 2.1.0;
template Bit() { signal input x; x * (x - 1) === 0; }
template Age(k) {
  signal input a, b; signal output c, d; log("b is", b);
  Bit()(b);
  signal sum <== a + k * b; c <== sum * sum;
  d <-- a * b;
}`;
const AGE_FLAGS = '--circom age.circom --main Age(3) --public-inputs a';

describe('a circuit that is registered from its source', () => {
  before(async () => {
    for (const name of ['lib', 'tmp']) mkdirSync(join(dir, name));
    const scale = 'pragma circom 2.1.0; template Scale(k) { signal input x; signal output y <== k * x; }';
    writeFileSync(join(dir, 'lib/scale.circom'), scale);
    writeFileSync(join(dir, 'input.json'), JSON.stringify(INPUT));
    writeFileSync(join(dir, 'age.circom'), AGE);
    writeSource('tag', 1);
    network = await startDev(join(dir, 'network'), ['--rate-limit-enabled', 'false'], [4]);
    client = createClient({ url: network.gatewayUrl });
  });
  after(() => network?.stop());

  it('an interrupted circuits add --circom registers nothing and leaves no files', async () => {
    const running = run(ADD);
    running.child.stderr?.on('data', (text) => String(text).includes('Compiling') && running.child.kill('SIGINT'));
    await assert.rejects(running, { stderr: /\[cancelled\]/ });
    await assert.rejects(client.getCircuit('tag'), { code: 'circuit_not_found' });
    assert.deepEqual(readdirSync(join(dir, 'tmp')), []);
  });

  it('circuits add --circom needs no sample input, lists the signals and warns about its keys', async () => {
    const { stdout, stderr } = await run(ADD);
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
    assert.deepEqual(await client.getCircuit('tag'), first);

    writeSource('label', 1);
    await run(ADD);
    const renamed = await client.getCircuit('tag');
    assert.deepEqual(
      [renamed.public_signals, renamed.verification_key_id],
      [['label', 'limit'], first.verification_key_id],
    );
    assert.notEqual(renamed.circuit_version, first.circuit_version);

    writeSource('label', 2);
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
    writeFileSync(join(dir, 'area.circom'), AREA_SOURCE);
    assert.match((await run('circuits add tag --circom area.circom')).stderr, /nothing was changed/);
    if (FULL_SIZE) {
      await assert.rejects(run('circuits add tag --circom area.circom --proof-timeout 9s'), {
        stderr: /pass that key/,
      });
    }
    assert.deepEqual(await client.getCircuit('tag'), registered);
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

  if (FULL_SIZE) {
    it('errors name the compiler option to correct', async () => {
      for (const [flags, stderr] of [
        [`${AGE_FLAGS} --zkey O1/circuit.zkey`, /key for another circuit.*--O0, --O1 and --O2/],
        [`${AGE_FLAGS} --O1 --O2`, /mutually exclusive/],
        [`${AGE_FLAGS},nothing`, /generated from --main and --public-inputs/],
        ['--circom age.circom --main Other(1)', /generated from --main/],
        ['--circom age.circom --main Age', /--main must be a template with its arguments/],
        ['--circom tag.circom -l lib --main Tag()', /Omit --main/],
      ] as const) {
        await assert.rejects(run(`circuits add age ${flags}`), { stderr });
      }
    });

    it('each input of the compilation gives another key, and a kept key does not hide the warnings', async () => {
      const write = (name: string, text: string) => writeFileSync(join(dir, name), text);
      const keys: string[] = [];
      const add = async (flags: string) => {
        assert.match((await run(`circuits add each --circom each.circom ${flags}`)).stderr, /signal d does not appear/);
        keys.push((await client.getCircuit('each')).verification_key_id);
      };
      mkdirSync(join(dir, 'lib2'));
      write('each.circom', AGE.replace(';', '; include "f.circom";').replace('k * b', 'k * f() * b'));
      write('lib/f.circom', 'function f() { return 2; }');
      write('lib2/f.circom', 'function f() { return 3; }');
      for (const library of ['lib', 'lib', 'lib2']) await add(`-l ${library} --main Age(1)`);
      write('lib2/f.circom', 'function f() { return 5; }');
      for (const main of ['Age(1)', 'Age(2)', 'Age(2) --O1', 'Age(2) --O1 --public-inputs a'])
        await add(`-l lib2 --main ${main}`);
      assert.deepEqual(
        keys.map((key) => keys.indexOf(key)),
        [0, 0, 2, 3, 4, 5, 6],
      );
    });

    it('an export keeps the names of arrays and buses, and those of a built-in circuit', async () => {
      writeFileSync(
        join(dir, 'bus.circom'),
        `pragma circom 2.2.0; bus P() { signal x, y[2]; }
        template T() { input P() p[2], q; signal input one[1]; signal output o[1][2] <== [[p[1].x * q.x, one[0]]]; }`,
      );
      await run('circuits add bus --circom bus.circom --main T() --public-inputs p,one --proof-timeout 9s');
      for (const id of ['bus', 'merkle-4']) {
        await run(`circuits export ${id} --out names`);
        await run('circuits add copy --from names');
        const [original, copy] = [await client.getCircuit(id), await client.getCircuit('copy')];
        assert.deepEqual(
          [copy.public_signals, copy.trusted_setup, copy.timeout_ms],
          [original.public_signals, 'single-party', original.timeout_ms],
        );
        if (original.inputs) assert.deepEqual(copy.inputs, original.inputs);
      }
    });

    it('a renamed output is not reported as unchanged when the key is not a development key', async () => {
      const { zkey, wasm } = await areaKeyOfTwoParties();
      await client.addCircuit({ circuit_id: 'renamed', zkey, wasm, signal_declarations: ['formerName'] });
      await assert.rejects(run('circuits add renamed --circom area.circom'), { stderr: /names.*pass that key/ });
    });
  }
});

async function areaKeyOfTwoParties() {
  const { zkey, wasm } = await areaCircuit();
  const contributed = inMemory();
  await (await loadSnarkjs()).zKey.contribute(inMemory(zkey), contributed, 'second', 'more entropy');
  await closeSnarkjs();
  return { zkey: contributed.data as Uint8Array, wasm };
}
