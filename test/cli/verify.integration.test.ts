/** Tests `zkraft verify` with files from other tools and with insecure keys. */
import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, it } from 'node:test';
import { callCli } from '../support/cli.ts';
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

/** Writes a directory of JSON files, or of JSON Lines for such a name, and verifies `path` in it. */
function verifyDirectory(name: string, files: Record<string, unknown>, path = '', ...flags: string[]) {
  for (const [file, value] of Object.entries({ 'verification_key.json': key, ...files })) {
    const lines = /\.(jsonl|ndjson)$/.test(file) ? [value].flat() : [value];
    mkdirSync(dirname(join(dir, name, file)), { recursive: true });
    writeFileSync(join(dir, name, file), lines.map((line) => `${JSON.stringify(line)}\n`).join(''));
  }
  return callCli(['verify', join(dir, name, path), ...flags]);
}

describe('zkraft verify DIRECTORY', () => {
  const [good, bad] = [proof, { ...proof, pi_a: proof.pi_c }].map((each) => ({ proof: each, public_signals: [] }));

  it("the command names the directory's key, and --vkey replaces it", async () => {
    const files = { 'proof.json': proof, 'public.json': [], 'other.json': simulatedKey(random, 0).key };
    const own = await verifyDirectory('one', files);
    assert.equal(own.stdout, 'The proof verifies.\n');
    assert.match(own.stderr, /key in \S+one.verification_key\.json.*--vkey/);
    assert.equal((await verifyDirectory('one', files, '', '--vkey', join(dir, 'one/other.json'))).code, 3);
  });

  it("every item of a batch is verified, and one item with the batch's key", async () => {
    const files = { '2/proof.json': proof, '2/public.json': [], '10/proof.json': bad?.proof, '10/public.json': [] };
    const whole = await verifyDirectory('batch', files);
    assert.deepEqual([whole.code, whole.stdout], [3, `The proof in ${join(dir, 'batch/10')} does NOT verify.\n`]);
    assert.equal((await verifyDirectory('batch', files, '2')).code, 0);
  });

  it('every result in a file is verified, and a directory without a proof is an error', async () => {
    const failed = { error: 'no such leaf' };
    for (const [i, [files, code, output]] of (
      [
        [{ 'results.jsonl': [failed, ...Array(70).fill(good)] }, 1, /Verified 70 proofs.*1 result without a proof/s],
        [{ 'results.jsonl': [good], 'job.json': { row_count: 3 } }, 1, /Verified 1 proof, .* incomplete.* 2 of 3/],
        [{ '1/proof.json': proof, '1/public.json': [] }, 1, /Verified 1 proof, .* incomplete.* 1 of 2/],
        [{ 'proofs.ndjson': [good, bad, ...Array(70).fill(good)] }, 3, /line 2 of .* does NOT/],
        [{ 'proofs.json': { proofs: [good, bad] } }, 3, /proofs\[1\] of .* does NOT/],
        [{ 'results.jsonl': [{ ...good, calldata: [] }] }, 2, /calldata in line 1 .* differs/],
        [{ 'proof.json': proof, '2/proof.json': bad?.proof }, 2, /proof.json and numbered directories/],
        [{ 'results.jsonl': [failed] }, 2, /no result in .* has a proof/],
        [{ 'task/proof.json': proof }, 2, /holds no proof.*one task/s],
      ] as const
    ).entries()) {
      const run = await verifyDirectory(`many-${i}`, files);
      assert.match(run.stdout + run.stderr, output);
      assert.equal(run.code, code);
    }
  });

  it('--json reports success for valid proofs only if none is missing', async () => {
    for (const [rows, code, success] of [
      [1, 0, true],
      [2, 1, false],
    ]) {
      const files = { 'results.jsonl': [good], 'job.json': { row_count: rows } };
      const run = await verifyDirectory(`rows-${rows}`, files, '', '--json');
      const result = JSON.parse(run.stdout);
      assert.deepEqual([run.code, result.success, result.valid], [code, success, true]);
    }
  });
});

describe('zkraft verify', () => {
  it("zkraft verify accepts rapidsnark's files, which omit the curve field, end in NUL bytes and use null for an empty list of public signals", async () => {
    const padded = `${JSON.stringify({ ...proof, curve: undefined })}\0\0`;
    const run = await callCli(verifyArgs({ proof: padded, public: 'null\0' }));
    assert.equal(run.code, 0, run.stderr);
  });

  it('zkraft verify rejects a file that is not JSON without quoting the contents', async () => {
    const run = await callCli(verifyArgs({ public: '[hunter2]' }));
    assert.match(run.stderr, /is not JSON/);
    assert.doesNotMatch(run.stderr, /hunter2/);
  });

  it('zkraft verify rejects a key that has no phase 2 contribution, and --allow-insecure-key turns the error into a warning', async () => {
    const vkey = { ...key, vk_delta_2: key.vk_gamma_2 };
    const args = verifyArgs({ vkey, proof: forge(vkey, [], 1) });
    assert.match((await callCli(args)).stderr, /--allow-insecure-key.*\[key_refused\]/);
    const allowed = await callCli([...args, '--allow-insecure-key', '--json']);
    assert.deepEqual(allowed.json(), { success: true, valid: true });
    assert.match(allowed.stderr, /^Warning: .*forge/);
  });
});

it('a command that runs through main leaves the signals and the exit to the calling process', async (t) => {
  const on = t.mock.method(process, 'on');
  const { exitCode } = process;
  assert.equal((await callCli(verifyArgs({ proof: { ...proof, pi_a: proof.pi_c } }))).code, 3);
  const signals = on.mock.calls.map((call) => String(call.arguments[0])).filter((event) => event.startsWith('SIG'));
  assert.deepEqual([signals, process.exitCode], [[], exitCode]);
});
