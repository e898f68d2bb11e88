/** Tests `zkraft verify` with files from other tools, with insecure keys and under an address-space limit. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { zkraft } from '../support/cli.ts';
import { forge } from '../support/forged-proofs.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { simulatedKey } from '../support/simulated-proofs.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const dir = temporaryDirectory('verify');

const random = new SeededRandom(5);
const { key, prove } = simulatedKey(random, 0);
const { proof } = prove(random, []);

/**
 * Writes the verification key, proof and public signals to files, and returns the `zkraft verify` arguments. Strings
 * are written unchanged. Other values are written as JSON.
 */
function verifyArgs(changes: object = {}): string[] {
  const flags = Object.entries({ vkey: key, proof, public: [], ...changes }).flatMap(([flag, value]) => {
    writeFileSync(join(dir, flag), typeof value === 'string' ? value : JSON.stringify(value));
    return [`--${flag}`, join(dir, flag)];
  });
  return ['verify', ...flags];
}

describe('zkraft verify', () => {
  it("zkraft verify accepts rapidsnark's files, which omit the curve field, end in NUL bytes and use null for an empty list of public signals", async () => {
    const padded = `${JSON.stringify({ ...proof, curve: undefined })}\0\0`;
    const run = await zkraft(verifyArgs({ proof: padded, public: 'null\0' }));
    assert.equal(run.code, 0, run.stderr);
  });

  it('zkraft verify rejects a file that is not JSON without quoting the contents', async () => {
    const run = await zkraft(verifyArgs({ public: '[hunter2]' }));
    assert.match(run.stderr, /is not JSON/);
    assert.doesNotMatch(run.stderr, /hunter2/);
  });

  it('zkraft verify rejects a key that has no phase 2 contribution, and --allow-insecure-key turns the error into a warning', async () => {
    const vkey = { ...key, vk_delta_2: key.vk_gamma_2 };
    const args = verifyArgs({ vkey, proof: forge(vkey, [], 1) });
    assert.match((await zkraft(args)).stderr, /--allow-insecure-key.*\[key_refused\]/);
    const allowed = await zkraft([...args, '--allow-insecure-key', '--json']);
    assert.deepEqual(allowed.json(), { success: true, valid: true });
    assert.match(allowed.stderr, /^Warning: .*forge/);
  });

  const skip = process.platform !== 'linux' || process.arch !== 'x64';
  it('zkraft verify names the Node option that lets the command run under an address-space limit', { skip }, (t) => {
    const command = [process.execPath, join(PACKAGE_ROOT, 'dist/src/cli/main.js'), ...verifyArgs()];
    const runLimited = (options: string) =>
      spawnSync('sh', ['-c', 'ulimit -v 8000000 && exec "$@"', 'sh', ...command], {
        encoding: 'utf8',
        env: { ...process.env, NODE_OPTIONS: options },
      });
    const { stderr, status } = runLimited('');
    if (status === 0) return t.skip('this release of Node adapts to the limit without an option');
    assert.match(stderr, /NODE_OPTIONS=--disable-wasm-trap-handler.*\[out_of_memory\]/);
    const remedied = runLimited('--disable-wasm-trap-handler');
    assert.equal(remedied.status, 0, remedied.stderr);
  });
});
