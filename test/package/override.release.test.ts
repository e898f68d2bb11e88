/**
 * Installs the small packages with npm, and runs published libraries whose dependency on snarkjs is
 * overridden. Downloads the libraries and the key of Semaphore's ceremony from npm.
 */
import assert from 'node:assert/strict';
import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { cachedCompile, cachedSetup, SQUARE_CIRCUIT } from '../support/compiled-circuits.ts';
import { closeSnarkjs, smallPtau } from '../support/snarkjs-oracle.ts';
import { Application } from './application.ts';

after(closeSnarkjs);

for (const [name, megabytes] of [
  ['@zkraft/client', 10],
  ['@zkraft/prover', 8],
  ['@zkraft/snarkjs', 50],
] as const) {
  it(`${name} installs without warnings in at most ${megabytes} MB, and its types are right in every resolution mode`, async (t) => {
    const app = new Application({ [name]: name });
    t.after(() => app.remove());
    assert.doesNotMatch(await app.install([]), /\bwarn/i);
    await app.run('npm', ['ci', '--dry-run']);
    const bytes = 1024 * Number.parseInt(await app.run('du', ['-sk', 'node_modules']), 10);
    t.diagnostic(`${bytes} bytes on disk`);
    assert.ok(bytes <= megabytes * 1e6, `${bytes} bytes`);
    await app.checkTypes(name);
  });
}

describe('an application that overrides snarkjs, and also installs zkraft', () => {
  const app = new Application({ snarkjs: '@zkraft/snarkjs', zkraft: 'zkraft' });

  /** Runs the body of an async function. While `usedOriginal()` is false, only zkraft can have proved. */
  async function run(body: string): Promise<unknown> {
    const program = `const fs = require('node:fs');
      const usedOriginal = () => Object.keys(require.cache).some((path) => path.includes('snarkjs-original'));
      (async () => { ${body} })().then((result) => console.log(JSON.stringify(result)));`;
    return JSON.parse((await app.node(app.write('program.cjs', program))).split('\n').at(-1) as string);
  }

  before(async () => {
    await app.install([
      ...['group', 'identity', 'proof'].map((name) => `@semaphore-protocol/${name}@4.14.3`),
      ...['@zk-kit/semaphore-artifacts@4.13.0', '@solarity/zkit@0.3.7', 'circomkit@0.3.4'],
      ...['maci-circuits@2.5.0', 'rlnjs@3.3.0', '--legacy-peer-deps'],
    ]);
    const { r1cs, wasm } = await cachedCompile(SQUARE_CIRCUIT);
    const { zkey, verificationKey } = await cachedSetup(r1cs);
    app.write('square.circom', SQUARE_CIRCUIT.text as string);
    app.write('bn128.ptau', await smallPtau(7));
    app.write('bls12381.ptau', await smallPtau(2, 'bls12381'));
    for (const [file, contents] of Object.entries({ r1cs, wasm, zkey, vkey: JSON.stringify(verificationKey) })) {
      app.write(`square.${file}`, contents);
    }
    // The files of circomkit and zkit.
    cpSync(app.path('square.wasm'), app.path('build/square/square_js/square.wasm'));
    cpSync(app.path('square.r1cs'), app.path('build/square/square.r1cs'));
    cpSync(app.path('square.zkey'), app.path('build/square/square.groth16.zkey'));
    cpSync(app.path('square.vkey'), app.path('build/square/square.groth16.vkey.json'));
  });
  after(() => app.remove());

  it('the only copy of the original snarkjs is the one in the override', () => {
    assert.deepEqual(app.snarkjsCopies(), ['snarkjs/node_modules/snarkjs-original']);
  });

  it('zkraft/snarkjs forwards through the override', async () => {
    const result = await run(`
      const { groth16, zKey } = require('zkraft/snarkjs');
      await groth16.fullProve({ a: 6 }, 'square.wasm', 'square.zkey');
      const results = [usedOriginal(), (await zKey.exportVerificationKey('square.zkey')).nPublic, usedOriginal()];
      await globalThis.curve_bn128.terminate();
      return results;`);
    assert.deepEqual(result, [false, 1, true]);
  });

  it("Semaphore's generateProof and verifyProof run on zkraft, and the original snarkjs accepts the proof", async () => {
    const result = await run(`
      const { Group } = require('@semaphore-protocol/group');
      const { Identity } = require('@semaphore-protocol/identity');
      const { generateProof, verifyProof } = await import('@semaphore-protocol/proof');
      const artifact = 'node_modules/@zk-kit/semaphore-artifacts/semaphore-20';
      const identity = new Identity('a member');
      const group = new Group([1n, 2n, 3n, identity.commitment, 5n]);
      const proof = await generateProof(identity, group, 'a message', 'a scope', 20, { wasm: artifact + '.wasm', zkey: artifact + '.zkey' });
      const results = [await verifyProof(proof), await verifyProof({ ...proof, message: '1' }), usedOriginal()];
      require.cache[require.resolve('snarkjs')].exports = require(require.resolve('snarkjs-original', { paths: ['node_modules/snarkjs'] }));
      results.push(await require('@semaphore-protocol/proof').verifyProof(proof), usedOriginal());
      await globalThis.curve_bn128.terminate();
      return results;`);
    assert.deepEqual(result, [true, false, false, true, true]);
  });

  it('circomkit creates a key and a contract with the original snarkjs, and proves and verifies with zkraft', async () => {
    const circomkit = "const kit = new (require('circomkit').Circomkit)({ verbose: false });";
    const contract = await run(`${circomkit}
      await kit.setup('square', 'bn128.ptau');
      const path = await kit.contract('square');
      await globalThis.curve_bn128.terminate();
      return fs.readFileSync(path, 'utf8');`);
    assert.match(contract as string, /contract Groth16Verifier/);
    const result = await run(`${circomkit}
      await kit.prove('square', 'six', { a: 6 });
      const tester = await kit.ProofTester('square', 'groth16');
      const { proof, publicSignals } = await tester.prove({ a: 7 });
      await tester.expectPass(proof, publicSignals);
      await tester.expectFail(proof, ['50']);
      return [await kit.verify('square', 'six'), publicSignals, usedOriginal()];`);
    assert.deepEqual(result, [true, ['49'], false]);
  });

  it("a library's key without a phase 2 contribution is refused with a remedy that works", async () => {
    const result = await run(`
      const kit = new (require('circomkit').Circomkit)({ verbose: false, groth16numContributions: 0 });
      await kit.setup('square', 'bn128.ptau');
      const refusal = await kit.prove('square', 'six', { a: 6 }).catch((error) => error.message);
      const [, name, value] = /set (\\w+)=(\\w+)/.exec(refusal);
      process.env[name] = value;
      await kit.prove('square', 'six', { a: 6 });
      await globalThis.curve_bn128.terminate();
      return await kit.verify('square', 'six');`);
    assert.equal(result, true);
  });

  it('zkit, MACI and rlnjs find the other parts of snarkjs that they use', async () => {
    const result = await run(`
      const { CircuitZKit, Groth16Implementer } = require('@solarity/zkit');
      const config = { circuitName: 'square', circuitArtifactsPath: 'build/square', verifierDirPath: '.' };
      const circuit = new CircuitZKit(config, new Groth16Implementer());
      const proof = await circuit.generateProof({ a: 6 });
      const results = [proof.publicSignals, await circuit.verifyProof(proof)];
      results.push((await require('maci-circuits').extractVk('square.zkey')).nPublic);
      const { RLN } = require('rlnjs');
      await require('snarkjs').groth16.fullProve({ a: 6 }, 'square.wasm', 'square.zkey');
      RLN.cleanUp();
      return results;`);
    assert.deepEqual(result, [['36'], true, 1]);
  });

  for (const [protocol, curve] of [
    ['plonk', 'bn128'],
    ['fflonk', 'bn128'],
    ['groth16', 'bls12381'],
  ] as const) {
    it(`${protocol} over ${curve} is forwarded`, async () => {
      await app.node(
        join(PACKAGE_ROOT, 'node_modules/circom2/cli.js'),
        'square.circom',
        '--r1cs',
        '--wasm',
        '-p',
        curve,
        '-o',
        'build',
      );
      const result = await run(`
        const { ${protocol}: system, wtns, zKey } = require('snarkjs');
        const [key, witness] = [{ type: 'mem' }, { type: 'mem' }];
        await (system.setup ?? zKey.newZKey)('build/square.r1cs', '${curve}.ptau', key);
        await wtns.calculate({ a: 7 }, 'build/square_js/square.wasm', witness);
        const vkey = await zKey.exportVerificationKey(key);
        const results = [];
        for (const { proof, publicSignals } of [await system.fullProve({ a: 6 }, 'build/square_js/square.wasm', key), await system.prove(key, witness)]) {
          results.push(...publicSignals, await system.verify(vkey, publicSignals, proof), await system.verify(vkey, ['1'], proof));
          if (system.setup === undefined) await system.exportSolidityCallData(proof, publicSignals);
        }
        await globalThis.curve_${curve}.terminate();
        return results;`);
      assert.deepEqual(result, ['36', true, false, '49', true, false]);
    });
  }

  it("zkraft's own snarkjs backend and Solidity verifiers still use the original snarkjs", async () => {
    const result = await run(`
      const { circuitFromFiles, createProver } = require('zkraft/prover');
      const prover = await createProver({ backend: 'snarkjs', threads: 0 });
      const { publicSignals } = await prover.prove(await circuitFromFiles({ zkey: 'square.zkey', wasm: 'square.wasm' }), { a: 6 });
      const { renderVerifier } = await import('./node_modules/zkraft/dist/src/gateway/circuits/solidity-verifier.js');
      const contract = await renderVerifier(JSON.parse(fs.readFileSync('square.vkey')));
      return [publicSignals, contract.includes('Groth16Verifier'), require.resolve('snarkjs') in require.cache];`);
    assert.deepEqual(result, [['36'], true, false]);
  });
});
