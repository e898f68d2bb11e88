/** The tests of compilation and key generation that take several seconds each. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { PACKAGE_ROOT } from '../../../src/common/index.ts';
import { parseZkey } from '../../../src/prover/formats/index.ts';
import { narrowPoseidon } from '../../../src/prover/setup/compile.ts';
import { compileCircuit, singlePartySetup } from '../../../src/prover/setup/index.ts';
import { chainCircuit } from '../../support/chain-circuit.ts';
import { cachedCompile, merkleSource } from '../../support/compiled-circuits.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

const DEPTH = 2;

describe('compileCircuit', () => {
  it('compileCircuit produces the same constraints whether or not unused Poseidon constants are removed from circomlib', async () => {
    const { poseidonInputs, ...full } = merkleSource(DEPTH);
    assert.equal(poseidonInputs, 2);
    const [narrow, wide] = [await cachedCompile(merkleSource(DEPTH)), await cachedCompile(full)];
    assert.deepEqual(Buffer.from(narrow.r1cs), Buffer.from(wide.r1cs));
    assert.equal(narrow.symbols, wide.symbols);
    assert.ok(narrow.wasm.length < wide.wasm.length / 3, 'the calculator must omit the unused constants');
    assert.equal(narrowPoseidon('/nonexistent', 2).size, 0);
  });

  it('the example circuits compile without warnings', async () => {
    for (const example of ['allocation/claim.circom', 'range/range.circom']) {
      const { warnings } = await compileCircuit({ file: join(PACKAGE_ROOT, 'examples', example) }, { inspect: true });
      assert.deepEqual(warnings, []);
    }
  });
});

describe('circuit setup', () => {
  it('two processes that set up the same circuit in one directory concurrently get the same manifest', async () => {
    const shared = temporaryDirectory('artifacts');
    const run = (): Promise<{ created: boolean; digest: string }> =>
      new Promise((resolve, reject) => {
        const script = fileURLToPath(new URL('../scripts/set-up.js', import.meta.url));
        const child = spawn(process.execPath, [script, shared], {
          stdio: ['ignore', 'pipe', 'inherit'],
        });
        let out = '';
        child.stdout.on('data', (chunk: Buffer) => {
          out += chunk.toString();
        });
        child.on('error', reject);
        child.on('close', (code) => (code === 0 ? resolve(JSON.parse(out)) : reject(new Error(`exit code ${code}`))));
      });
    const results = await Promise.all([run(), run()]);
    assert.equal(results[0].digest, results[1].digest);
    assert.equal(results.filter(({ created }) => created).length, 1);
  });
});

describe('a circuit as large as the depth-20 Merkle circuit', () => {
  it('singlePartySetup uses a domain of 2^13 points for a circuit as large as the depth-20 Merkle circuit', async () => {
    const { zkey } = await singlePartySetup(chainCircuit(4860).r1cs);
    assert.equal(parseZkey(zkey, { level: 'header' }).header.domainSize, 2 ** 13);
  });
});
