import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { before, describe, it } from 'node:test';
import { pathsIn } from '../../bench/circuits/files.ts';
import { copyInput, deriveFiles } from '../../bench/circuits/fixtures.ts';
import { measureCircuit } from '../../bench/circuits/measure.ts';
import { parseFlags } from '../../bench/harness/flags.ts';
import type { Report } from '../../bench/index.ts';
import { OPTIONS } from '../../bench/options.ts';
import { zkraft } from '../support/cli.ts';
import { cachedCompile, cachedSetup, SQUARE_CIRCUIT } from '../support/compiled-circuits.ts';
import { NATIVE_SKIP, NATIVE_TIER_NAMES } from '../support/kernels.ts';
import { closeSnarkjs, snarkjsProve } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { writeWtns } from '../support/wtns.ts';
import { assertAbove, benchReport, rowsOf } from './reports.ts';

const directory = temporaryDirectory('bench-circuits');
const paths = pathsIn(directory);
const { signal } = new AbortController();

/** Writes an executable that takes rapidsnark's arguments and runs a shell script. */
function fakeRapidsnark(script: string): string {
  const path = join(directory, 'prover');
  writeFileSync(path, `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  return path;
}

describe('bench circuits and bench worker', { skip: process.platform === 'win32' }, () => {
  /** JSON proofs for the squaring circuit, keyed by the value of the public signal. */
  const proofs = new Map<number, string>();
  /** Returns a script that pads the proof with NUL bytes, as some releases of rapidsnark do. */
  const writesProof = (square: number, claimed = square): string =>
    `printf '%s\\0\\0' '${proofs.get(square)}' > "$3"; echo '["${claimed}"]' > "$4"`;

  before(async () => {
    const { r1cs, wasm } = await cachedCompile(SQUARE_CIRCUIT);
    const { zkey, verificationKey } = await cachedSetup(r1cs);
    writeFileSync(paths.zkey, zkey);
    writeFileSync(paths.wasm, wasm);
    writeFileSync(paths.input, '{"a": "3"}');
    writeFileSync(paths.verificationKey, JSON.stringify(verificationKey));
    for (const a of [3n, 4n])
      proofs.set(Number(a * a), JSON.stringify((await snarkjsProve(zkey, writeWtns([1n, a * a, a]))).proof));
    await closeSnarkjs();
  });

  /** Measures a fake `zkraft prove`. */
  function measureFake(flags: Record<string, string | undefined>) {
    const script = `const fs = require('node:fs');
      const flag = (name) => process.argv[process.argv.indexOf(name) + 1];
      fs.writeFileSync(flag('--out') + '/proof.json', '${proofs.get(9)}');
      fs.writeFileSync(flag('--out') + '/public.json', '["9"]');
      console.log(JSON.stringify({ kernel: flag('--zkp-kernel'), timings_ms: { loadMs: 1 } }));`;
    const options = parseFlags(OPTIONS.circuits, { contenders: 'zkraft', measures: 'first', runs: '1', ...flags });
    return measureCircuit({ current: paths }, options, {
      main: { command: process.execPath, args: ['-e', script] },
      workDir: directory,
      signal,
      onProgress: () => {},
    });
  }

  const worker = [
    'worker',
    '--zkey',
    paths.zkey,
    '--wasm',
    paths.wasm,
    '--input',
    paths.input,
    '--seconds',
    '1',
    '--runs',
    '1',
  ];

  it("bench worker gives the cost of the user's circuit with real proofs, and compares the settings", async () => {
    const report = await benchReport(...worker, '--threads', '3');
    assertAbove(rowsOf(report, /this host/), 'core_hours_per_million', 0);
    const rows = rowsOf(report, /worker that proves circuit/);
    for (const key of ['tasks_per_s', 'peak_rss_mb']) assertAbove(rows, key, 0);
    assert.equal(rows.filter(({ name }) => name.startsWith('AVX')).length, NATIVE_TIER_NAMES.length);
    assert.equal(report.command, 'zkraft worker');
  });

  it('bench worker keeps the kernel of the run if it shows no faster setup', { skip: NATIVE_SKIP }, async () => {
    // One round gives no interval.
    const { command } = await benchReport(...worker, '--threads', '1', '--zkp-kernel', 'native');
    assert.equal(command, 'zkraft worker --zkp-kernel=native');
  });

  it('bench worker proves Merkle tasks for random and for adjacent leaves', async () => {
    const flags = ['--circuits', 'merkle-3', '--cache-dir', directory, '--zkp-kernel', 'fma2', '--seconds', '1'];
    const rows = rowsOf(await benchReport('worker', ...flags, '--runs', '2'), /this host/);
    assert.deepEqual(
      rows.slice(0, 2).map(({ name }) => name),
      ['random leaves', 'adjacent leaves'],
    );
    assertAbove(rows, 'core_hours_per_million_low', 0);
  });

  it("bench worker counts the calculator's memory limit against the worker's, and names the step that fails", async () => {
    const { code, stderr } = await zkraft(['bench', ...worker, '--threads', '1', '--worker-memory-mb', '64']);
    assert.notEqual(code, 0);
    assert.match(stderr, /circuit failed with the default: .*memory/);
  });

  it('bench worker reports a backend that writes wrong proofs as a failure, without its path', async () => {
    const command = `${fakeRapidsnark(writesProof(16))},{zkey},{wtns},{proof},{public}`;
    const args = ['bench', ...worker, '--threads', '1', '--zkp-command', command, '--json'];
    const { code, stdout } = await zkraft(args);
    const report: Report = JSON.parse(stdout);
    assert.equal(code, 1);
    assert.match(`${report.failures}`, /failed with backend command/);
    assert.ok(!stdout.includes(directory));
    assert.deepEqual(
      rowsOf(report, /worker/).filter(({ name }) => name === 'backend command'),
      [],
    );
  });

  it('bench circuits reports every measurement of every prover for a circuit given with --zkey, --wasm and --input', async () => {
    const out = join(directory, 'report.json');
    const report = await benchReport(
      ...['circuits', '--zkey', paths.zkey, '--wasm', paths.wasm, '--input', paths.input, '--runs', '1'],
      ...['--measures', 'task,first,witness'],
      ...['--threads', '1', '--rapidsnark', fakeRapidsnark(writesProof(9)), '--out', out],
    );
    assert.deepEqual(JSON.parse(readFileSync(out, 'utf8')), report);
    assert.deepEqual(
      report.results
        .slice(1)
        .map(({ params, rows }) => [params.measure, ...rows.map(({ name }) => name.replace(/ \d.*/, ''))]),
      [
        ['task', 'zkraft', 'snarkjs'],
        ['first', 'zkraft', 'snarkjs'],
        ['witness', 'zkraft', 'original calculator'],
        ['wtns', 'zkraft', 'rapidsnark'],
      ],
    );
    for (const { params } of report.results.slice(1))
      assert.deepEqual([params.constraints, params.zkey_bytes], [1, readFileSync(paths.zkey).length]);
    const ourTasks = rowsOf(report, /warm task/).filter(({ name }) => !name.startsWith('snarkjs'));
    for (const key of ['ready_ms', 'peak_rss_mb']) assertAbove(ourTasks, key, 0);
    const first = rowsOf(report, /first call/);
    if (process.platform === 'linux')
      for (const key of ['cpu_ms', 'peak_rss_mb']) assertAbove(first.slice(0, 2), key, 0);
    assert.equal(typeof first[0]?.figures.key_load_ms, 'number');
  });

  it('further kernel tiers take turns with the first, in whole processes and in warm ones', async () => {
    const samples = await measureFake({ measures: 'first,task', kernel: 'int2,auto', runs: '2', threads: '1' });
    assert.deepEqual(
      samples.map(({ name }) => /\((.*)\)/.exec(name)?.[1]),
      // The warm processes reverse their order in the second round.
      ['int2', 'int2', 'auto', 'auto', 'int2', 'fma2', 'fma2', 'int2'],
    );
  });

  it('the benchmark rejects measures that none of the selected provers has', async () => {
    await assert.rejects(measureFake({ contenders: 'snarkjs', measures: 'witness' }), { field: 'contenders' });
  });

  it('the benchmark fails if a prover writes no proof, an invalid proof or a proof of another statement', async () => {
    for (const [script, message] of [
      ['true', /rapidsnark did not write/],
      [writesProof(16, 9), /rapidsnark generated an invalid proof/],
      [writesProof(16), /different public signals/],
    ] as const) {
      await assert.rejects(measureFake({ rapidsnark: fakeRapidsnark(script) }), { code: 'bench_failed', message });
    }
  });

  it('the witness measure compares both calculators with the witness from snarkjs', async () => {
    writeFileSync(paths.wtns, writeWtns([1n, 9n, 3n]));
    const names = (await measureFake({ measures: 'witness' })).map(({ name }) => name);
    assert.match(names.join(), /^zkraft .*rewritten\),original calculator$/);
    writeFileSync(paths.wtns, writeWtns([1n, 9n, 4n]));
    await assert.rejects(measureFake({ measures: 'witness' }), {
      code: 'bench_failed',
      message: /different witnesses/,
    });
  });

  it('copyInput and deriveFiles say what is wrong with a circuit input, without quoting it', async () => {
    const input = join(directory, 'invalid.json');
    for (const [content, code, problem] of [
      ['{"a": "private value"}', 'invalid_input', /\ba\b.* integer/],
      ['{"a": "3", "b": "4"}', 'invalid_input', /\bb\b/],
      ['private value', 'usage', /--input must be a file with a JSON object/],
    ] as const) {
      writeFileSync(input, content);
      const derived = copyInput(input, input).then(() => deriveFiles({ ...paths, input }, { signal, onStage() {} }));
      await assert.rejects(derived, { code, message: problem });
      await assert.rejects(derived, { message: /^(?!.*private value)/s });
    }
  });
});
