/** Tests the commands for registered circuits with large circuits and many compilations. */
import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { type Client, proveRows, ref, rowRef } from '../../src/client/node.ts';
import { R } from '../../src/common/index.ts';
import { cachedCompile, cachedSetup } from '../support/compiled-circuits.ts';
import { closeSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { assertSameCircuit } from '../support/worker-counts.ts';
import { AGE, AGE_FLAGS, areaKeyOfTwoParties, writeProject } from './circom-project.ts';
import { devNetwork } from './dev-network.ts';

const { dir, file, call, run, cli, resultsOf, startNetwork, stopNetwork } = devNetwork('circuits');
let client: Client;

before(async () => {
  ({ client } = await startNetwork([4]));
  writeProject(dir);
});
after(stopNetwork);
after(closeSnarkjs);

describe('registered circuits', () => {
  it('a circuit with 4,096 full-size public signals and long names is proved alone and in a job', async () => {
    const names = Array.from({ length: 4095 }, (_, i) => `s${i}`.padEnd(100, '_'));
    const { r1cs, wasm, symbols } = await cachedCompile({
      text: `pragma circom 2.2.0;
        template Wide() { signal input ${names}, a, b; signal output out <== a * b; }
        component main {public [${names}]} = Wide();`,
    });
    const { zkey, verificationKey } = await cachedSetup(r1cs);
    await client.addCircuit({ circuit_id: 'wide', zkey, wasm, sym: Buffer.from(symbols) });
    const signals = Array.from({ length: 4096 }, (_, i) => `${R - 1n - BigInt(i)}`);
    const input = { ...Object.fromEntries(names.map((name, i) => [name, signals[i + 1] as string])), a: -1, b: 1 };
    const task = await client.prove({ circuit_id: 'wide', input, expected_public_signals: signals });
    assert.deepEqual(task.public_signals, signals);
    assert.deepEqual(Object.keys(task.named_public_signals), ['out', ...names]);
    assert.ok(await snarkjsVerify(verificationKey, signals, task.proof as never));
    assert.equal((await cli(`calldata --task ${task.task_id}`)).arguments[3].length, 4096);

    // Five results need two pages. The second run reads the results file of the first.
    const template = { input: { ...input, b: rowRef('b') } };
    const rows = [1, 2, 3, 4, 5].map((b) => ({ b }));
    const job = () => proveRows(client, { circuit_id: 'wide', template, rows, out: join(dir, 'wide') });
    assert.deepEqual([(await job()).proved, (await job()).proved], [5, 5]);
    await client.deleteCircuit('wide');
  });
});

describe('a circuit that is registered from its source', () => {
  it('errors name the compiler option to correct', async () => {
    await run(`setup ${AGE_FLAGS} --O1 --out O1`);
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
    const keys: string[] = [];
    const add = async (flags: string) => {
      assert.match((await run(`circuits add each --circom each.circom ${flags}`)).stderr, /signal d does not appear/);
      keys.push((await client.getCircuit('each')).verification_key_id);
    };
    mkdirSync(join(dir, 'lib2'));
    file('each.circom', AGE.replace(';', '; include "f.circom";').replace('k * b', 'k * f() * b'));
    file('lib/f.circom', 'function f() { return 2; }');
    file('lib2/f.circom', 'function f() { return 3; }');
    for (const library of ['lib', 'lib', 'lib2']) await add(`-l ${library} --main Age(1)`);
    file('lib2/f.circom', 'function f() { return 5; }');
    for (const main of ['Age(1)', 'Age(2)', 'Age(2) --O1', 'Age(2) --O1 --public-inputs a'])
      await add(`-l lib2 --main ${main}`);
    assert.deepEqual(
      keys.map((key) => keys.indexOf(key)),
      [0, 0, 2, 3, 4, 5, 6],
    );
    // Repeating the first command neither generates a key nor replaces the default.
    const latest = await client.getCircuit('each');
    await add('-l lib --main Age(1)');
    assertSameCircuit(await client.getCircuit('each'), latest);
  });

  it('an export keeps the names of arrays and buses, and those of a built-in circuit', async () => {
    writeFileSync(
      join(dir, 'bus.circom'),
      `pragma circom 2.2.0; bus P() { signal x, y[2]; }
      template T() { input P() p[2], q; signal input one[1]; signal output o[1][2] <== [[p[1].x * q.x, one[0]]]; }`,
    );
    await run('circuits add bus --circom bus.circom --main T() --public-inputs p,one --proof-timeout 9s');
    for (const id of ['bus', 'merkle-4']) {
      await run(`circuits export ${id} --out names-${id}`);
      await run(`circuits add copy --from names-${id}`);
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

  it('a new proof timeout does not replace a key that is not a development key', async () => {
    const registered = await client.addCircuit({ circuit_id: 'timed', ...(await areaKeyOfTwoParties()) });
    await assert.rejects(run('circuits add timed --circom area.circom --proof-timeout 9s'), {
      stderr: /pass that key/,
    });
    assertSameCircuit(await client.getCircuit('timed'), registered);
  });
});

describe('templates and jobs', () => {
  it("circomlib's unmodified SMTVerifier proves presence and both forms of absence through references", async () => {
    const text = `pragma circom 2.1.6;
      include "circomlib/circuits/smt/smtverifier.circom";
      component main {public [enabled, root, isOld0, key, value, fnc]} = SMTVerifier(4);`;
    const { r1cs, wasm } = await cachedCompile({ text });
    await client.addCircuit({ circuit_id: 'smt', wasm, zkey: (await cachedSetup(r1cs)).zkey });
    await client.createTree({ name: 'keys', kind: 'sparse' });
    // The paths of 2 and 6 have three siblings. Those of 3 and 11 have four, which leaves no room for the final 0.
    const tree = await client.changeEntries('keys', {
      set: [2n, 6n, 3n, 11n].map((key) => ({ key, value: 10n * key })),
    });
    const fields = { oldKey: 'old_key', oldValue: 'old_value', isOld0: 'is_old0' } as const;
    const template = {
      paths: { p: { tree_id: 'keys', key: rowRef('key') } },
      input: {
        enabled: 1,
        ...Object.fromEntries(
          (['root', 'siblings', 'key', 'value', 'fnc'] as const).map((name) => [name, ref('p', name)]),
        ),
        ...Object.fromEntries(Object.entries(fields).map(([signal, name]) => [signal, ref('p', name)])),
      },
    };
    const files = `--template ${file('smt.json', JSON.stringify(template))} --rows ${file('keys.csv', 'key\n2\n0xa\n4\n3\n')}`;
    assert.equal((await call(`submit --circuit smt ${files} --out smt`)).code, 1);
    const results = resultsOf('smt');
    assert.match(results.pop().error, /has 4 values, too few for the siblings of paths.p and a final 0/);
    assert.deepEqual(
      results.map(({ public_signals }) => public_signals.join()),
      // Key 2 is present. The path of 10 ends at the entry of 2, and that of 4 at an empty subtree.
      ['0,2,20,0', '0,10,0,1', '1,4,0,1'].map((signals) => `1,${tree.root},${signals}`),
    );
    const key = await client.verificationKey('smt');
    for (const { public_signals, proof } of results)
      assert.ok(await snarkjsVerify(key as never, public_signals, proof));
  });
});
