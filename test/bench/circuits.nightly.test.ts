import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { before, describe, it } from 'node:test';
import { pathsIn } from '../../bench/circuits/files.ts';
import { deriveFiles } from '../../bench/circuits/fixtures.ts';
import { measureCircuit } from '../../bench/circuits/measure.ts';
import { parseFlags } from '../../bench/harness/flags.ts';
import type { Report } from '../../bench/index.ts';
import { OPTIONS } from '../../bench/options.ts';
import { zkraft } from '../support/cli.ts';
import { cachedCompile, cachedSetup, SQUARE_CIRCUIT } from '../support/compiled-circuits.ts';
import { AVX2_SKIP } from '../support/kernels.ts';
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

  /**
   * Measures a fake `zkraft prove`. In place of a load time, the fake reports how many calls have used the data
   * directory.
   */
  function measureFake(flags: Record<string, string | undefined>) {
    const script = `const fs = require('node:fs');
      const flag = (name) => process.argv[process.argv.indexOf(name) + 1];
      fs.mkdirSync(flag('--data-dir'), { recursive: true });
      fs.mkdtempSync(flag('--data-dir') + '/call');
      fs.writeFileSync(flag('--out') + '/proof.json', '${proofs.get(9)}');
      fs.writeFileSync(flag('--out') + '/public.json', '["9"]');
      const loadMs = fs.readdirSync(flag('--data-dir')).length;
      console.log(JSON.stringify({ kernel: flag('--zkp-kernel'), timings_ms: { loadMs } }));`;
    const options = parseFlags(OPTIONS.circuits, { contenders: 'zkraft', measures: 'first', runs: '1', ...flags });
    return measureCircuit(paths, options, {
      main: { command: process.execPath, args: ['-e', script] },
      workDir: directory,
      signal,
      onProgress: () => {},
    });
  }

  const worker = ['worker', '--zkey', paths.zkey, '--wasm', paths.wasm, '--input', paths.input, '--seconds', '1'];

  it('bench worker measures the rate, latency and memory with real proofs, and recommends a measured setup', async () => {
    const report = await benchReport(...worker, '--threads', '2', '--backends', 'wasm');
    const rows = rowsOf(report, /worker that proves circuit/);
    for (const key of ['proofs_per_s', 'loaded_ms', 'alone_ms', 'peak_rss_mb']) assertAbove(rows, key, 0);
    assert.deepEqual(
      rows.map(({ series }) => series),
      AVX2_SKIP ? ['wasm'] : ['wasm', 'avx2'],
    );
    assert.match(`${report.command}`, /^zkraft worker --threads 2 --backend wasm( --zkp-kernel=avx2)?$/);
  });

  it("bench worker counts the calculator's memory limit against the worker's, and names the step that fails", async () => {
    const { code, stderr } = await zkraft(['bench', ...worker, '--threads', '1', '--worker-memory-mb', '64']);
    assert.notEqual(code, 0);
    assert.match(stderr, /circuit failed with wasm, 1 thread: .*memory/);
  });

  it('bench worker reports a backend that writes wrong proofs as a failure, without its path', async () => {
    const command = `${fakeRapidsnark(writesProof(16))},{zkey},{wtns},{proof},{public}`;
    const args = ['bench', ...worker, '--threads', '1', '--zkp-command', command, '--json'];
    const { code, stdout } = await zkraft(args);
    const report: Report = JSON.parse(stdout);
    assert.equal(code, 1);
    assert.match(`${report.failures}`, /failed with command, 1 thread/);
    assert.ok(!stdout.includes(directory));
    assert.deepEqual(
      rowsOf(report, /worker/).filter(({ series }) => series === 'command'),
      [],
    );
    assert.equal((await zkraft([...args, '--backends', 'command'])).json().success, false);
  });

  it('bench circuits reports every measurement of every prover for a circuit given with --zkey, --wasm and --input', async () => {
    const out = join(directory, 'report.json');
    const report = await benchReport(
      ...['circuits', '--zkey', paths.zkey, '--wasm', paths.wasm, '--input', paths.input, '--runs', '1'],
      ...['--threads', '1', '--rapidsnark', fakeRapidsnark(writesProof(9)), '--out', out],
    );
    assert.deepEqual(JSON.parse(readFileSync(out, 'utf8')), report);
    assert.deepEqual(
      report.results
        .slice(1)
        .map(({ params, rows }) => [params.measure, ...rows.map(({ name }) => name.replace(/ \d.*/, ''))]),
      [
        ['task', 'zkraft', 'zkraft without tables', 'snarkjs'],
        ['first', 'zkraft', 'snarkjs'],
        ['repeat', 'zkraft', 'snarkjs'],
        ['witness', 'zkraft', 'original calculator'],
        ['warm', 'zkraft', 'snarkjs'],
        ['wtns', 'zkraft', 'rapidsnark'],
      ],
    );
    for (const { params } of report.results.slice(1))
      assert.deepEqual([params.constraints, params.zkey_bytes], [1, readFileSync(paths.zkey).length]);
    const ourTasks = rowsOf(report, /task/).filter(({ name }) => !name.startsWith('snarkjs'));
    for (const key of ['ready_ms', 'peak_rss_mb']) assertAbove(ourTasks, key, 0);
    const first = rowsOf(report, /first/);
    if (process.platform === 'linux')
      for (const key of ['cpu_ms', 'peak_rss_mb']) assertAbove(first.slice(0, 2), key, 0);
    assert.equal(typeof first[0]?.figures.key_load_ms, 'number');
  });

  it('further kernel tiers take turns with the first, in whole processes and in warm ones', async () => {
    const samples = await measureFake({ measures: 'first,task', kernel: 'int2,auto', runs: '2', threads: '1' });
    assert.match(
      samples.map(({ name }) => name).join(),
      /^(zkraft \S+ \(int2\),zkraft \S+ \(auto\),zkraft \S+ \(int2\),zkraft \S+ \(fma2\),zkraft without tables,?){2}$/,
    );
  });

  it('the benchmark alternates between provers, and gives each first call an empty data directory that the repeat call reuses', async () => {
    const order = async (flags: Record<string, string>) =>
      (await measureFake(flags)).map(({ prover, loadMs }) => loadMs ?? prover);
    const rapidsnark = fakeRapidsnark(writesProof(9));
    const round = [1, 2, 1, 'rapidsnark'];
    assert.deepEqual(await order({ measures: 'first,repeat', runs: '2', rapidsnark }), [...round, ...round]);
    assert.deepEqual(await order({ measures: 'repeat' }), [2]);
  });

  it('a sample that takes 20 s is repeated only if --runs is set', async (t) => {
    assert.equal((await measureFake({ runs: undefined })).length, 3);
    let nowMs = 0;
    t.mock.method(performance, 'now', () => (nowMs += 20_000));
    assert.equal((await measureFake({ runs: undefined })).length, 1);
    assert.equal((await measureFake({ runs: '2' })).length, 2);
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

  it('deriveFiles rejects an invalid circuit input without quoting the input', async () => {
    const input = join(directory, 'invalid.json');
    writeFileSync(input, '{"a": "private value"}');
    await assert.rejects(deriveFiles({ ...paths, input }, { signal, onStage: () => {} }), {
      field: 'input',
      message: /^(?!.*private value)/s,
    });
  });
});
