import assert from 'node:assert/strict';
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { it } from 'node:test';
import { parseFlags } from '../../bench/harness/flags.ts';
import { BENCHMARKS } from '../../bench/index.ts';
import { INTERNAL_BENCHMARKS } from '../../bench/internal/index.ts';
import { INTERNAL_OPTIONS } from '../../bench/internal/options.ts';
import { OPTIONS } from '../../bench/options.ts';
import { loadConfig } from '../../src/config/index.ts';
import { callCli } from '../support/cli.ts';

it('flags are parsed as integers and comma-separated lists, and absent ones take their defaults', () => {
  const flags = { measures: 'fairness,throughput', workers: '2, 4', rate: '200' };
  const { measures, workers, rate, tasks } = parseFlags(INTERNAL_OPTIONS.cluster, flags);
  assert.deepEqual([measures, workers, rate, tasks], [['throughput', 'fairness'], [2, 4], 200, undefined]);
  const latency = parseFlags(OPTIONS.cluster, { rate: '20,0.5,20', p95: '2s' });
  assert.deepEqual([latency.rate, latency.p95], [[0.5, 20], 2_000]);
  assert.deepEqual(parseFlags(OPTIONS.circuits, {}).kernel, ['auto']);
  assert.deepEqual(parseFlags(OPTIONS.circuits, { kernel: 'fma2,fma2' }).kernel, ['fma2', 'fma2']);
});

/** Each entry is a benchmark, a flag, invalid values, and the error code if it is not `usage`. */
const INVALID: readonly (readonly [string, string, readonly string[], string?])[] = [
  ['verify', 'depth', ['0', '33', '8,16'], 'invalid_depth'],
  ['verify', 'launches', ['1001', 'many']],
  ['verify', 'node', ['']],
  ['circuits', 'threads', ['0', '257', '2.5']],
  ['circuits', 'kernel', ['fast']],
  ['circuits', 'runs', ['-1', '1e3']],
  ['circuits', 'circuits', ['sha256,dense-21', 'merkle-33']],
  ['circuits', 'measures', ['', 'later']],
  ['circuits', 'browser', ['safari']],
  ['circuits', 'contenders', ['gnark']],
  ['circuits', 'fail-if-slower', ['-5', 'ten', '1e1']],
  ['compare', 'by', ['both']],
  ['circuits', 'rapidsnark', ['/no/such/file'], 'file_not_found'],
  ['worker', 'threads', ['0', '4,2', '257']],
  ['cluster', 'circuit', ['claim']],
  ['cluster', 'rate', ['0', '-1', '1e3', '5,', 'fast', '10001', '1,2,3,4,5,6,7,8,9']],
  ['cluster', 'p95', ['2', '0s', '1.5s', '601m']],
  ['cluster', 'template', [process.execPath]],
  ['cluster', 'rows', [process.execPath]],
  ['trees', 'sizes', ['25']],
  ['trees', 'depth', ['17']],
  ['trees', 'depth', ['33', '255'], 'invalid_depth'],
  ['trees', 'measures', ['warm', 'library']],
  ['worker', 'seconds', ['0', '1.5']],
  ['worker', 'threads', ['1,,2', '1,2,3,4,5,6,7,8,9']],
];

function run(name: string, flags: Record<string, string>): Promise<unknown> {
  const onProgress = () => assert.fail('the benchmark started');
  const environment = {
    main: { command: '', args: [] },
    dataDir: '',
    config: loadConfig(),
    label: '',
    connect: () => assert.fail('the benchmark connected'),
    signal: new AbortController().signal,
    onProgress,
  };
  const benchmark =
    [...BENCHMARKS, ...INTERNAL_BENCHMARKS].find((candidate) => candidate.name === name) ?? assert.fail(name);
  return benchmark.run(flags, environment, async () => {});
}

for (const [name, field, values, code = 'usage'] of INVALID) {
  it(`bench ${name} rejects an invalid --${field} before it starts, with an error that names the flag`, async () => {
    for (const value of values) await assert.rejects(run(name, { [field]: value }), { code, field }, value);
  });
}

it('bench circuits requires --zkey, --wasm and --input together', async () => {
  const file = process.execPath;
  await assert.rejects(run('circuits', { zkey: file, input: file }), { code: 'usage', field: 'wasm' });
});

it('a gate needs both files of a baseline, one circuit and zkraft', async () => {
  const baseline = { 'baseline-zkey': process.execPath, 'baseline-wasm': process.execPath };
  for (const [flags, field] of [
    [{}, 'baseline-zkey'],
    [{ 'baseline-zkey': process.execPath }, 'baseline-wasm'],
    [{ ...baseline, circuits: 'sha256,rsa' }, 'circuits'],
    [{ ...baseline, contenders: 'snarkjs' }, 'contenders'],
    [{ ...baseline, browser: 'chromium' }, 'baseline-zkey'],
  ] as const)
    await assert.rejects(run('circuits', { 'fail-if-slower': '10', ...flags }), { code: 'usage', field });
});

it('bench trees --kind sparse rejects too many entries, a depth at which random keys may collide, and follow', async () => {
  for (const [field, value] of Object.entries({ sizes: '23', depth: '55', measures: 'follow' })) {
    await assert.rejects(run('trees', { kind: 'sparse', [field]: value }), { code: 'usage', field });
  }
});

it('bench cluster --url rejects the flags of a local cluster', async () => {
  await assert.rejects(run('cluster', { url: 'http://a', threads: '2' }), { code: 'usage', field: 'threads' });
});

for (const flag of ['out', 'html', 'markdown']) {
  it(`a benchmark does not start if --${flag} names an existing file, and leaves that file unchanged`, async (t) => {
    const directory = await mkdtemp(join(tmpdir(), 'zkraft-bench-'));
    t.after(() => rm(directory, { recursive: true }));
    const file = join(directory, 'report');
    await writeFile(file, 'an earlier report');
    const finished = await callCli(['bench', 'trees', '--measures', 'hash', '--runs', '1', `--${flag}`, file]);
    assert.notEqual(finished.code, 0);
    assert.match(finished.stderr, new RegExp(`--${flag} \\S+ already exists.*choose another.*file_exists`, 's'));
    assert.doesNotMatch(finished.stderr, /timing/);
    assert.equal(await readFile(file, 'utf8'), 'an earlier report');
  });
}
