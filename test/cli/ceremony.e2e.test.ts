/** Tests `zkraft ceremony` and `zkraft setup --fold`. The tests run in order. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { gzipSync } from 'node:zlib';
import { PACKAGE_ROOT, sha256Hex, toHex } from '../../src/common/index.ts';
import { openZkey, readContainer, writeContainer } from '../../src/prover/formats/index.ts';
import {
  applyBeacon,
  contributeToKey,
  initCeremony,
  publicPtauFor,
  verifyCeremony,
} from '../../src/prover/internal.ts';
import { describeSetup } from '../../src/prover/validation/key-origin.ts';
import { validateHere } from '../prover/validation/requests.ts';
import { chainCircuit } from '../support/chain-circuit.ts';
import { callCli, MAIN, start, zkraft } from '../support/cli.ts';
import { cachedSetup } from '../support/compiled-circuits.ts';
import { closeSnarkjs, smallPtau } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

/** snarkjs 0.5.0. */
const OLD_SNARKJS = join(PACKAGE_ROOT, 'node_modules/circom_tester/node_modules/snarkjs');
const LARGE_PTAU = join(OLD_SNARKJS, 'test/plonk_circuit/powersOfTau15_final.ptau');
const ORIGIN = '--r1cs c.r1cs --ptau pot.ptau';
const dir = temporaryDirectory('ceremony');
const at = (name: string): string => join(dir, name);
const read = (name: string): Buffer => readFileSync(at(name));
const write = (name: string, bytes: Uint8Array | string): void => writeFileSync(at(name), bytes);
/** Runs the CLI in the test's directory. `command` is split at spaces. */
const run = (command: string) => callCli(command.split(' '), {}, dir);

const ptau = await smallPtau(4);
write('pot.ptau', ptau);
write('c.r1cs', chainCircuit(6).r1cs);
write('other.r1cs', chainCircuit(7).r1cs);
after(closeSnarkjs);

describe('a ceremony', () => {
  it('init writes the initial key, and names two public files that can replace an unrecognized ptau file', async () => {
    const { code, stdout, stderr } = await run(`ceremony init ${ORIGIN} --out 0.zkey --threads 1`);
    assert.equal(code, 0, stderr);
    const { circuitHash } = await initCeremony({ r1cs: at('c.r1cs'), ptau, out: at('expected.zkey') }, { threads: 0 });
    assert.deepEqual(read('0.zkey'), read('expected.zkey'));
    assert.match(stdout, /Circuit hash:\n( ( [\da-f]{8}){4}\n){4}$/);
    assert.ok(stdout.replace(/\s/g, '').endsWith(toHex(circuitHash)));
    assert.match(stderr, /Warning: The powers-of-tau file is not one of the public .* It may still be public/);
    const { url, blake2b, alternative = assert.fail() } = publicPtauFor(8);
    for (const text of [sha256Hex(ptau), url, blake2b, alternative.url, alternative.sha256])
      assert.ok(stderr.includes(text), text);
  });

  it('verify lists the hashes that contribute and beacon printed, and warns of fewer than two secrets', async () => {
    const added: unknown[] = [];
    for (const step of [
      'beacon 0.zkey --out 1.zkey --hash 0x0012 --iterations-exp 10',
      'contribute 1.zkey --out 2.zkey --name Eve\u001b[2J\u009b\u202e\nContribution',
      'contribute 2.zkey --out 3.zkey',
    ]) {
      const finished = await run(`ceremony ${step} --threads 0 --json`);
      assert.deepEqual([finished.code, finished.stderr], [0, '']);
      added.push(finished.json().contribution);
    }
    const verify = (key: string) => run(`ceremony verify ${key} ${ORIGIN} --threads 0`);
    const [none, one, two] = await Promise.all([verify('1.zkey'), verify('2.zkey'), verify('3.zkey --json')]);
    assert.deepEqual([none.code, one.code, two.code], [0, 0, 0]);
    assert.match(none.stdout, /Beacon 0012, hashed 2\^10 times\nFolded points: none/);
    assert.match(none.stderr, /no secret contribution, so anyone can forge/);
    assert.match(one.stdout, /^Contribution 2, named "Eve\\u001b\[2J\\u009b\\u202e\\nContribution":$/m);
    assert.match(one.stderr, /only one secret contribution/);
    assert.doesNotMatch(two.stderr, /secret contribution/);
    const { valid, folded, legacy_hash, ptau_file, contributions } = two.json();
    assert.deepEqual(
      [valid, folded, legacy_hash, ptau_file, contributions],
      [true, false, false, 'unrecognized', added],
    );
  });

  it('setup --fold prints an estimate, and verify checks the folded points and names a public ptau file', async () => {
    const folding = await run('setup --fold 3.zkey --r1cs c.r1cs --out folded.zkey --threads 0');
    assert.match(
      folding.stderr,
      /^Folding takes about \d+ seconds?, and should make proofs \d.* times as fast\nNTT 1 of 3\n/,
    );
    // No public file is available offline, so this script gives the test's file the digest of one.
    const { name, blake2b } = publicPtauFor(2 ** 10);
    write(
      'public-digest.cjs',
      `const { prototype } = require('node:crypto').Hash;
      const { digest } = prototype;
      prototype.digest = function (encoding) {
        const result = digest.call(this, encoding);
        return result === '${createHash('blake2b512').update(ptau).digest('hex')}' ? '${blake2b}' : result;
      };`,
    );
    const args = `ceremony verify folded.zkey ${ORIGIN} --threads 0`.split(' ');
    const { stdout, stderr } = await zkraft(args, { NODE_OPTIONS: '--require ./public-digest.cjs' }, dir);
    assert.match(stdout, /Folded points: checked.*\nThe key verifies, with 2 secret contributions and 1 beacon/);
    assert.deepEqual([stdout.includes(name), stderr.includes('Warning')], [true, false]);
  });

  it('beacon, verify and setup --fold read compressed files', async () => {
    for (const name of ['0.zkey', '3.zkey', 'c.r1cs']) write(`${name}.gz`, gzipSync(read(name)));
    const commands = [
      'ceremony beacon 0.zkey.gz --out gz-1.zkey --hash 0x0012 --iterations-exp 10',
      'ceremony verify 3.zkey.gz --r1cs c.r1cs.gz --ptau pot.ptau',
      'setup --fold 3.zkey.gz --r1cs c.r1cs.gz --out gz-folded.zkey',
    ];
    for (const { code, stderr } of await Promise.all(commands.map((command) => run(`${command} --threads 0`)))) {
      assert.equal(code, 0, stderr);
    }
    assert.deepEqual([read('gz-1.zkey'), read('gz-folded.zkey')], [read('1.zkey'), read('folded.zkey')]);
  });

  it('a ceremony that began with snarkjs before 0.7 can be finished, and that snarkjs, verify and the validator accept it', async () => {
    // Two versions of snarkjs in one process would share their curve.
    const old = (name: string): number | null => {
      const script = `require(process.argv[1]).zKey.${name}('c.r1cs', 'pot.ptau', 'old.zkey').then((ok) => process.exit(ok ? 0 : 1))`;
      return spawnSync(process.execPath, ['-e', script, OLD_SNARKJS], { cwd: dir }).status;
    };
    assert.equal(old('newZKey'), 0);
    const step = { zkey: at('old.zkey'), out: { replace: at('old.zkey') } };
    await contributeToKey(step, { threads: 0 });
    await contributeToKey(step, { threads: 0 });
    await applyBeacon({ ...step, hash: Uint8Array.of(1), iterationsExp: 10 }, { threads: 0 });
    assert.equal(old('verifyFromR1cs'), 0);

    const { code, stdout } = await run(`ceremony verify old.zkey ${ORIGIN} --threads 0`);
    assert.match(
      stdout,
      /2 secret contributions and 1 beacon\.\nThis ceremony began with snarkjs before 0\.7, and only/,
    );
    assert.equal(code, 0);
    const { manifest } = await validateHere({ zkey: read('old.zkey'), r1cs: read('c.r1cs'), ptau });
    assert.deepEqual([manifest.trustedSetup, manifest.setupCheck], ['ceremony', 'verified']);
  });

  it("verify exits with 3 for another circuit's key", async () => {
    const finished = await run('ceremony verify 3.zkey --r1cs other.r1cs --ptau pot.ptau --threads 0 --json');
    assert.deepEqual([finished.code, finished.json().valid], [3, false]);
    assert.match(String(finished.json().reason), /^3\.zkey and other\.r1cs: .*use the r1cs file of the ceremony/);
  });

  it('contribute warns that the result cannot be verified if it starts from a development key', async () => {
    write('dev.zkey', (await cachedSetup(chainCircuit(6).r1cs)).zkey);
    await run('ceremony contribute dev.zkey --out dev-1.zkey --threads 0');
    const { stderr } = await run('ceremony contribute dev-1.zkey --out dev-2.zkey --threads 0');
    assert.match(stderr, /Warning: dev-1\.zkey does not come from a ceremony/);
    const status = async (name: string) =>
      (await describeSetup(openZkey(read(name)), 2, undefined, () => {})).trustedSetup;
    assert.deepEqual([await status('dev-2.zkey'), await status('3.zkey')], ['single-party', 'unknown']);
    // A development key in chunks has neither folded points nor contributions.
    const unfolded = await describeSetup(openZkey(read('dev-2.zkey')), 0, undefined, () => {});
    assert.equal(unfolded.trustedSetup, 'single-party');
  });

  it('of two concurrent contributions with the same output, the one that succeeds is in the file', async () => {
    const args = [MAIN, ...'ceremony contribute 0.zkey --out raced.zkey --name Bob --threads 0'.split(' ')];
    // Bob runs his whole command while Alice's key is half written.
    const onProgress = (stage: string, fraction: number): void => {
      if (stage === 'H points' && fraction < 1) assert.equal(spawnSync(process.execPath, args, { cwd: dir }).status, 0);
    };
    const [zkey, out] = [at('0.zkey'), at('raced.zkey')];
    await assert.rejects(contributeToKey({ zkey, out, name: 'Alice' }, { threads: 0, onProgress }), {
      code: 'file_exists',
    });
    const { contributions } = await verifyCeremony({ zkey: out, r1cs: at('c.r1cs'), ptau }, { threads: 0 });
    assert.deepEqual(
      contributions.map(({ name }) => name),
      ['Bob'],
    );
  });

  it("an earlier contributor's name that is not UTF-8 does not corrupt the next key", async () => {
    const name = '\u00e9'.repeat(60);
    await contributeToKey({ zkey: at('0.zkey'), out: at('named.zkey'), name }, { threads: 0 });
    const zkey = read('named.zkey').fill(0xff, read('named.zkey').length - Buffer.byteLength(name));
    await contributeToKey({ zkey, out: { replace: at('named.zkey') } }, { threads: 0 });
    const { contributions } = await verifyCeremony(
      { zkey: at('named.zkey'), r1cs: at('c.r1cs'), ptau },
      { threads: 0 },
    );
    assert.equal(contributions[0]?.name, '\uFFFD'.repeat(64));
  });

  it('bad input exits with 2, names the file and the remedy, and changes no file', async () => {
    const format = { magic: 'ptau', version: 1, sections: {}, code: 'ptau_invalid' } as const;
    const sections = Object.fromEntries(Array.from({ length: 16 }, (_, id) => [id, '']));
    const unprepared = [...readContainer(ptau, { ...format, sections })].filter(([id]) => id < 12);
    write('raw.ptau', writeContainer(format, unprepared));
    write('short.ptau', ptau.subarray(0, -100));
    write('short.zkey', read('3.zkey').subarray(0, -100));
    write('large.r1cs', chainCircuit(300).r1cs);
    const snapshot = () => readdirSync(dir).map((name) => [name, sha256Hex(read(name))]);
    const before = snapshot();
    const cases = {
      'ceremony init --r1cs c.r1cs --ptau short.ptau --out x': /: short\.ptau: .*truncated.*download/,
      'ceremony init --r1cs c.r1cs --ptau raw.ptau --out x': /: raw\.ptau: .*not prepared.*prepare phase2/,
      'ceremony init --r1cs large.r1cs --ptau pot.ptau --out x':
        /: pot\.ptau: .*hez_final_09\.ptau.* or ppot_0080_10\.ptau/,
      'ceremony init --circuit age --ptau pot.ptau --out x':
        /not a built-in circuit.*merkle-DEPTH.*circuits export.*--r1cs/,
      [`ceremony init ${ORIGIN} --out missing/x`]: /missing\/x cannot be written.*create the directory/,
      [`ceremony verify short.zkey ${ORIGIN}`]: /: short\.zkey: .*truncated.*\[zkey_invalid\]/,
      'ceremony contribute 2.zkey --out 3.zkey': /3\.zkey already exists.*\[file_exists\]/,
      'ceremony beacon 3.zkey --out x --hash 12g4 --iterations-exp 10': /--hash must be/,
      'setup --fold 3.zkey --r1cs other.r1cs --out x': /: 3\.zkey and other\.r1cs: .*another circuit/,
    };
    const checks = Object.entries(cases).map(async ([command, expected]) => {
      const { code, stderr } = await run(`${command} --threads 0`);
      assert.match(stderr, expected);
      assert.equal(code, 2, command);
    });
    await Promise.all(checks);
    assert.deepEqual(snapshot(), before);
  });

  it('a full disk is reported with the path of the key, and leaves no file', () => {
    const before = readdirSync(dir);
    const script = 'ulimit -f 1; exec "$0" "$1" ceremony contribute 3.zkey --out full.zkey --threads 0';
    const { status, stderr } = spawnSync('sh', ['-c', script, process.execPath, MAIN], { cwd: dir, encoding: 'utf8' });
    assert.match(stderr, /full\.zkey.*free some space.*\[disk_full\]/);
    assert.deepEqual([status, readdirSync(dir)], [4, before]);
  });

  it('SIGINT stops a command that has begun to write, and leaves no file', async () => {
    write('long.r1cs', chainCircuit(30_000).r1cs);
    mkdirSync(at('out'));
    const args = [
      'ceremony',
      'init',
      '--r1cs',
      'long.r1cs',
      '--ptau',
      LARGE_PTAU,
      '--out',
      'out/key',
      '--threads',
      '1',
    ];
    const command = start(args, {}, { cwd: dir });
    while (readdirSync(at('out')).length === 0 && !command.hasExited) await sleep(5);
    assert.deepEqual([await command.stop('SIGINT'), readdirSync(at('out'))], [130, []]);
  });
});
