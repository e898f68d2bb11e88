import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { measuresOf, sampleAfterWarmUp } from '../../bench/circuits/measure.ts';
import {
  type CircuitSample,
  circuitFindings,
  circuitResult,
  type Measure,
  type ProverName,
} from '../../bench/circuits/report.ts';
import { runMeasured } from '../../bench/harness/external-process.ts';
import { parseFlags } from '../../bench/harness/flags.ts';
import { type Report, reportLines } from '../../bench/index.ts';
import { OPTIONS } from '../../bench/options.ts';
import { circuitsChart } from '../../scripts/docs/circuits-chart.ts';

it('the warm-up ends after 12 proofs or 3 s, and a proof that takes 20 s is used as a sample without a warm-up', async () => {
  const countProofs = async (wallMs: number): Promise<number> => {
    let proofs = 0;
    await sampleAfterWarmUp({
      sample: async () => {
        proofs += 1;
        return { wallMs, cpuMs: 1, peakRssMb: 1 };
      },
    });
    return proofs;
  };
  assert.deepEqual(await Promise.all([10, 1_000, 19_000, 20_000].map(countProofs)), [13, 4, 2, 1]);
});

describe('runMeasured', () => {
  it('runMeasured reports a missing executable, and the exit code and output of a failed command', async (t) => {
    await assert.rejects(runMeasured(`${process.execPath}-missing`, [], t.signal), { code: 'file_not_found' });
    const failing = runMeasured(process.execPath, ['-e', 'console.log("no key"); process.exitCode = 7'], t.signal);
    await assert.rejects(failing, { code: 'bench_failed', message: /code 7: no key$/ });
  });

  it('runMeasured stops a running command when the signal is aborted', async () => {
    const abort = new AbortController();
    const running = runMeasured(process.execPath, ['-e', 'setInterval(() => {}, 1000)'], abort.signal);
    abort.abort(new Error('interrupted'));
    await assert.rejects(running, { message: 'interrupted' });
  });
});

describe('circuits reports', () => {
  const sample = (prover: ProverName, measures: Measure[], wallMs: number): CircuitSample => ({
    prover,
    name: prover,
    measures,
    wallMs,
  });
  const samples = [
    ...[900, 200, 100].map((wallMs) => ({ ...sample('zkraft', ['first'], wallMs), loadMs: wallMs / 2 })),
    sample('snarkjs', ['first', 'repeat'], 400),
    sample('zkraft', ['repeat'], 80),
    sample('zkraft', ['wtns'], 150),
    sample('rapidsnark', ['wtns'], 50),
    sample('zkraft', ['task'], 30),
    sample('snarkjs', ['task'], 300),
  ];
  const reportOf = (taken: readonly CircuitSample[]): Report => ({
    bench: 'circuits',
    machine: { cpu: 'CPU', cores: 2, memory_gb: 8, platform: 'linux-x64' },
    node: '20.19.0',
    headline: { subject: '', figure: '' },
    results: (['first', 'repeat', 'wtns', 'task'] as const).map((measure) =>
      circuitResult({ circuit: 'a<b', constraints: 2_000, zkey_bytes: 1, threads: 2 }, measure, taken),
    ),
    notes: [],
  });
  const report = reportOf(samples);

  it('each measure has medians, ratios, the load time and the number of runs, with zkraft in the first row', () => {
    assert.deepEqual(
      report.results
        .slice(0, 3)
        .flatMap(({ rows }) =>
          rows.map(({ name, figures: f }) => [name, f.wall_ms, f.ratio_wall, f.key_load_ms, f.runs]),
        ),
      [
        ['zkraft', 200, undefined, 100, 3],
        ['snarkjs', 400, 2, undefined, 1],
        ['zkraft', 80, undefined, undefined, 1],
        ['snarkjs', 400, 5, undefined, 1],
        ['zkraft', 150, undefined, undefined, 1],
        ['rapidsnark', 50, 0.3333, undefined, 1],
      ],
    );
  });

  function findingsOf(taken: readonly CircuitSample[]) {
    const measures = measuresOf(parseFlags(OPTIONS.circuits, { measures: 'first,task', rapidsnark: process.execPath }));
    const run = { circuit: 'c', constraints: 1, zkey_bytes: 1, threads: 2 };
    return circuitFindings('20.19.0', measures, [measures.map((measure) => circuitResult(run, measure, taken))]);
  }

  it('zkraft without tables follows zkraft in its colour, and the headline still compares with snarkjs', () => {
    const { results, headline } = findingsOf([...samples, sample('zkraft without tables', ['task'], 60)]);
    assert.deepEqual(
      results[1]?.rows.map(({ name, baseline, figures }) => [name, baseline, figures.ratio_wall]),
      [
        ['zkraft', false, undefined],
        ['zkraft without tables', false, 2],
        ['snarkjs', true, 10],
      ],
    );
    assert.match(headline.figure, /10 times as fast as snarkjs/);
  });

  it('the summary and the headline give the warm task, and then the first call', () => {
    const whole = { ...report, ...findingsOf(samples) };
    const lines = reportLines(whole);
    assert.deepEqual(
      [...lines.slice(4, 6), ...lines.slice(-2)],
      [
        '     Warm task  Speedup  Proofs/s  First call  Speedup',
        '  c      30 ms       10      33.3      200 ms        2',
        'Warm task of c: 30 ms, 10 times as fast as snarkjs',
        'First call of c: 200 ms, 2 times as fast as snarkjs',
      ],
    );
  });

  it('the report warns if the elapsed time far exceeds the CPU time', () => {
    const warnings = (ratio: number) => findingsOf(samples.map((s) => ({ ...s, cpuMs: s.wallMs / ratio }))).warnings;
    assert.deepEqual(warnings(1.1), []);
    assert.match(`${warnings(6)}`, /busy: elapsed time was up to 6 times the CPU time/);
  });

  it('circuitsChart compares like with like, and marks the fastest prover even if that prover is not zkraft', () => {
    const tiers = samples.flatMap((each): CircuitSample[] =>
      each.prover === 'zkraft'
        ? [
            { ...each, name: 'zkraft (fma2)' },
            { ...each, prover: 'zkraft with avx2', name: 'zkraft (avx2)', wallMs: each.wallMs / 2 },
          ]
        : [each],
    );
    const svg = circuitsChart(reportOf(tiers), ['a<b']);
    const headingAt = (x?: string) => new RegExp(`<text class="bold" x="${x}" y="22">(.*)<`).exec(svg)?.[1];
    const bars = [
      ...svg.matchAll(/<rect class="(avx2|wasm|baseline)" x="(\d+)".* width="(\d+)".*\n<text class="(\w+)".*>(.*)</g),
    ];
    assert.deepEqual(
      bars.map(([, style, x, ...rest]) => `${headingAt(x)}: ${style} ${rest.join(' ')}`),
      [
        'Warm task: avx2 5 bold zkraft AVX2 15 ms',
        'Warm task: wasm 10 plain zkraft Wasm 30 ms',
        'Warm task: baseline 100 plain snarkjs 300 ms',
        'First call: avx2 25 bold zkraft AVX2 100 ms',
        'First call: wasm 50 plain zkraft Wasm 200 ms',
        'First call: baseline 100 plain snarkjs 400 ms',
        'First call, given a witness: avx2 50 plain zkraft AVX2 75 ms',
        'First call, given a witness: wasm 100 plain zkraft Wasm 150 ms',
        'First call, given a witness: baseline 33 bold rapidsnark 50 ms',
      ],
    );
    assert.match(svg, />a&lt;b<.*Medians of 1 .* 2 threads/s);
    assert.throws(() => circuitsChart({ ...reportOf(tiers), simulated: 'No proving.' }, ['a<b']), /simulated/);
    assert.throws(() => circuitsChart(report, ['a<b']), /lacks the time of zkraft AVX2 for task on a<b/);
  });
});
