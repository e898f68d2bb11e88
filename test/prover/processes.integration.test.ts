/** Tests process-level effects of the prover: clean exit, loaded packages and native addons. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { after, before, describe, it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { type MerkleKeys, makeMerkleKeys } from '../support/merkle-circuits.ts';

describe('a process that uses the prover', () => {
  let keys: MerkleKeys;
  before(async () => {
    keys = await makeMerkleKeys(2);
  });
  after(() => keys.remove());

  /** Runs a script and returns its stdout. Rejects if the exit code is not zero. */
  const script = async (name: string, ...args: string[]): Promise<string> => {
    const file = fileURLToPath(new URL(`./scripts/${name}.js`, import.meta.url));
    return (await promisify(execFile)(process.execPath, [file, ...args])).stdout;
  };

  it('a process exits by itself after proving, whether or not the prover is closed', async () => {
    for (const closing of ['close', 'leave']) assert.equal(await script('prove-and-exit', keys.dir, closing), 'true\n');
  });

  it('importing the prover loads neither snarkjs nor the related GPL-licensed packages', async () => {
    const out = await script('loaded-packages');
    const loaded = JSON.parse(out) as string[];
    assert.ok(loaded.includes('piscina'), out);
    for (const name of ['snarkjs', 'circomlibjs', 'circomlib', 'circom2', 'ffjavascript', 'wasmcurves', 'web-worker']) {
      assert.ok(!loaded.includes(name), name);
    }
  });
});
