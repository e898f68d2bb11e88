import assert from 'node:assert/strict';
import { it } from 'node:test';
import { parseFlags } from '../../bench/harness/flags.ts';
import { BENCHMARKS } from '../../bench/index.ts';
import { KERNEL_BENCHMARKS } from '../../bench/kernels/index.ts';
import { OPTIONS } from '../../bench/options.ts';
import { loadConfig } from '../../src/config/index.ts';

it('absent flags take their defaults', () => {
  const { threads, ...prove } = parseFlags(OPTIONS.prove, {});
  assert.deepEqual(prove, { depth: 20, kernel: ['auto'], runs: 5, launches: 3, node: undefined });
  assert.ok(threads >= 1);
  const { measures, batch, history, tasks } = parseFlags(OPTIONS.cluster, {});
  assert.deepEqual([measures, batch, history, tasks], [['throughput'], 100, undefined, undefined]);
});

it('flags are parsed as integers and comma-separated lists', () => {
  const flags = { measures: 'fairness,throughput', workers: '2, 4', rate: '200', history: '1000,1000000' };
  const { measures, workers, rate, history } = parseFlags(OPTIONS.cluster, flags);
  assert.deepEqual([measures, workers, rate, history], [['throughput', 'fairness'], [2, 4], 200, [1_000, 1_000_000]]);
  assert.deepEqual(parseFlags(OPTIONS.prove, { node: 'a, b' }).node, ['a', 'b']);
});

/** Each entry is a benchmark, a flag, invalid values, and the error code if it is not `usage`. */
const INVALID: readonly (readonly [string, string, readonly string[], string?])[] = [
  ['prove', 'depth', ['0', '33', '8,16'], 'invalid_depth'],
  ['prove', 'threads', ['0', '257', '2.5']],
  ['prove', 'kernel', ['fast']],
  ['prove', 'runs', ['-1', '1e3']],
  ['prove', 'launches', ['1001', 'many']],
  ['prove', 'node', ['a,,b']],
  ['batch', 'batch', ['0']],
  ['append', 'batch', ['3']],
  ['gpu', 'trees', ['25', '16,']],
  ['circuits', 'circuits', ['sha256,dense-21']],
  ['circuits', 'measures', ['', 'later']],
  ['circuits', 'browser', ['safari']],
  ['circuits', 'contenders', ['gnark']],
  ['circuits', 'rapidsnark', ['/no/such/file'], 'file_not_found'],
  ['worker', 'threads', ['0', '4,2', '257']],
  ['cluster', 'circuit', ['claim']],
  ['trees', 'sizes', ['25']],
  ['trees', 'depth', ['19']],
  ['trees', 'depth', ['33', '255'], 'invalid_depth'],
  ['trees', 'measures', ['warm', 'library']],
  ['cluster', 'seconds', ['0', '1.5']],
  ['cluster', 'workers', ['4,2', '1,,2', '2001', '1,2,3,4,5,6,7,8,9']],
  ['cluster', 'history', ['99999999']],
];

function run(name: string, flags: Record<string, string>): Promise<unknown> {
  const onProgress = () => assert.fail('the benchmark started');
  const environment = {
    main: { command: '', args: [] },
    dataDir: '',
    config: loadConfig(),
    connect: () => assert.fail('the benchmark connected'),
    signal: new AbortController().signal,
    onProgress,
  };
  const benchmark =
    [...BENCHMARKS, ...KERNEL_BENCHMARKS].find((candidate) => candidate.name === name) ?? assert.fail(name);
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

it('bench trees --kind sparse rejects too many entries, a depth at which random keys may collide, and references', async () => {
  for (const [field, value] of Object.entries({ sizes: '23', depth: '59', measures: 'references' })) {
    await assert.rejects(run('trees', { kind: 'sparse', [field]: value }), { code: 'usage', field });
  }
});

it('bench cluster --url rejects the measures of a local cluster', async () => {
  await assert.rejects(run('cluster', { url: 'http://a', measures: 'failover' }), { code: 'usage', field: 'measures' });
});
