import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { measuresOf, warmUp } from '../../bench/circuits/measure.ts';
import {
  type CircuitSample,
  circuitFindings,
  type Measure,
  measurementOf,
  type ProverName,
} from '../../bench/circuits/report.ts';
import { resultOf } from '../../bench/harness/comparison.ts';
import { runMeasured } from '../../bench/harness/external-process.ts';
import { parseFlags } from '../../bench/harness/flags.ts';
import { type Report, reportLines } from '../../bench/index.ts';
import { OPTIONS } from '../../bench/options.ts';
import { circuitsChart } from '../../scripts/docs/circuits-chart.ts';

it('the warm-up ends after 12 proofs or 3 s, and a proof that takes 20 s is used as a sample without a warm-up', async () => {
  const countProofs = async (wallMs: number): Promise<string> => {
    let proofs = 0;
    const kept = await warmUp({
      sample: async () => {
        proofs += 1;
        return { wallMs, cpuMs: 1, peakRssMb: 1 };
      },
    });
    return `${proofs} ${kept.length}`;
  };
  assert.deepEqual(await Promise.all([10, 1_000, 19_000, 20_000].map(countProofs)), ['12 0', '3 0', '1 0', '1 1']);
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
  const sample = (prover: ProverName, measure: Measure, wallMs: number): CircuitSample => ({
    prover,
    name: prover,
    measure,
    wallMs,
  });
  const samples = [
    ...[200, 400, 100].map((wallMs) => ({ ...sample('zkraft', 'first', wallMs), loadMs: wallMs / 2 })),
    sample('snarkjs', 'first', 400),
    sample('zkraft', 'wtns', 150),
    sample('rapidsnark', 'wtns', 50),
    sample('zkraft', 'task', 30),
    sample('snarkjs', 'task', 300),
  ];
  const escapedRun = { circuit: 'a<b', constraints: 2_000, zkey_bytes: 1, threads: 2 };
  const reportOf = (taken: readonly CircuitSample[]): Report => ({
    bench: 'circuits',
    machine: { cpu: 'CPU', cores: 2, memory_gb: 8, platform: 'linux-x64' },
    node: '20.19.0',
    answers: [],
    results: (['first', 'wtns', 'task'] as const).map((measure) =>
      resultOf(measurementOf({ run: escapedRun, samples: taken }, measure)),
    ),
    notes: [],
  });
  const report = reportOf(samples);

  it('each measure has times, ratios, the load time and the number of runs, with zkraft in the first row', () => {
    assert.deepEqual(
      report.results
        .slice(0, 2)
        .flatMap(({ rows }) =>
          rows.map(({ name, figures: f }) => [name, f.wall_ms, f.ratio_wall, f.key_load_ms, f.runs]),
        ),
      [
        ['zkraft', 200, undefined, 100, 3],
        ['snarkjs', 400, 2, undefined, 1],
        ['zkraft', 150, undefined, undefined, 1],
        ['rapidsnark', 50, 0.33333, undefined, 1],
      ],
    );
  });

  const run = { circuit: 'c', constraints: 1, zkey_bytes: 1, threads: 2 };
  const rounds = (prover: ProverName, measure: Measure, timesMs: number[]) =>
    timesMs.map((wallMs) => sample(prover, measure, wallMs));
  const compared = [
    ...rounds('zkraft', 'task', [100, 120, 110]),
    ...rounds('snarkjs', 'task', [1_000, 1_250, 1_050]),
    ...rounds('zkraft with avx2', 'task', [66, 80, 75]),
    ...rounds('zkraft', 'first', [900, 1_000, 1_100]),
    ...rounds('snarkjs', 'first', [1_100, 1_000, 1_000]),
  ];
  const linesOf = (taken: readonly CircuitSample[]) => {
    const measures = measuresOf(parseFlags(OPTIONS.circuits, {}));
    return reportLines({ ...report, ...circuitFindings('20.19.0', measures, [{ run, samples: taken }]) });
  };

  it('a gate times only the warm task, unless other measures are named', () => {
    const gate = { ...parseFlags(OPTIONS.circuits, {}), 'fail-if-slower': 10 };
    assert.deepEqual(measuresOf(gate), ['task']);
    assert.deepEqual(measuresOf({ ...gate, measures: ['first'] }), ['first']);
  });

  it('the default output compares each prover with zkraft, and has one row for each', () => {
    assert.deepEqual(linesOf(compared).slice(0, 9), [
      'Warm task of c: zkraft with avx2 is 1.49 (1.43 to 1.56) times as fast as zkraft',
      'Warm task of c: zkraft is 10 (8 to 12) times as fast as snarkjs',
      'First call of c: zkraft is 1.0 (0.7 to 1.6) times as fast as snarkjs (inconclusive)',
      '',
      'Times for c (constraints 1, threads 2)',
      '                             Warm task          First call',
      '  zkraft            110 ms (80 to 140)  1.0 s (0.7 to 1.3)',
      '  zkraft with avx2   70 ms (50 to 100)',
      '  snarkjs           1.1 s (0.8 to 1.5)  1.0 s (0.9 to 1.2)',
    ]);
  });

  it('zkraft beside itself keeps a row for each side', () => {
    const same = compared.filter(({ prover }) => prover !== 'snarkjs').map((each) => ({ ...each, name: 'zkraft' }));
    assert.match(linesOf(same).join('\n'), /^ {2}zkraft {2,}110 ms.*\n {2}zkraft again {2,}70 ms/m);
  });

  it('without another prover, the answers are the times', () => {
    assert.deepEqual(linesOf(compared.filter(({ prover }) => prover === 'zkraft')).slice(0, 2), [
      'Warm task of c: 110 ms (80 to 140) with zkraft',
      'First call of c: 1.0 s (0.7 to 1.3) with zkraft',
    ]);
  });

  it('the findings give the highest load of other processes in any round', () => {
    const loaded = compared.map((each, i) => ({ ...each, otherLoadPercent: i === 4 ? 40 : 1 }));
    assert.equal(circuitFindings('', ['task'], [{ run, samples: loaded }]).otherLoadPercent, 40);
  });

  it('circuitsChart compares like with like, draws intervals, and marks the fastest prover even if that prover is not zkraft', () => {
    const tiers = samples.flatMap((each): CircuitSample[] =>
      each.prover === 'zkraft'
        ? [
            { ...each, name: 'zkraft (fma2)' },
            { ...each, prover: 'zkraft with avx2', name: 'zkraft (avx2)', wallMs: each.wallMs / 2 },
          ]
        : [each],
    );
    // These factors give a confidence interval from 0.79 to 1.27 times the mean. The intervals of zkraft's first calls are
    // wider, because their samples already differ.
    const rounds = [1 / 1.1, 1, 1.1].flatMap((factor) =>
      tiers.map((each) => ({ ...each, wallMs: each.wallMs * factor })),
    );
    const svg = circuitsChart(reportOf(rounds), ['a<b']);
    const headingAt = (x?: string) => new RegExp(`<text class="bold" x="${x}" y="22">(.*)<`).exec(svg)?.[1];
    const bar =
      /"(native|wasm|baseline)" x="(\d+)".* width="(\d+)".*\n.*"interval" x="(\d+)".* width="(\d+)".*\n<text class="(\w+)".*>(.*)</g;
    const bars = [...svg.matchAll(bar)].map(([, style, x, width, intervalX, intervalWidth, weight, label]) => {
      const low = Number(intervalX) - Number(x);
      return `${headingAt(x)}: ${style} ${width} (${low} + ${intervalWidth}) ${weight} ${label}`;
    });
    assert.deepEqual(bars, [
      'Warm task: native 4 (3 + 2) bold zkraft native 15 ms',
      'Warm task: wasm 8 (6 + 4) plain zkraft Wasm 30 ms',
      'Warm task: baseline 79 (62 + 38) plain snarkjs 300 ms',
      'First call: native 20 (12 + 19) bold zkraft native 100 ms',
      'First call: wasm 39 (25 + 38) plain zkraft Wasm 200 ms',
      'First call: baseline 79 (62 + 38) plain snarkjs 400 ms',
      'First call, given a witness: native 39 (31 + 19) plain zkraft native 75 ms',
      'First call, given a witness: wasm 79 (62 + 38) plain zkraft Wasm 150 ms',
      'First call, given a witness: baseline 26 (21 + 13) bold rapidsnark 50 ms',
    ]);
    assert.match(svg, />a&lt;b<.*of 3 interleaved.* used AVX2\..* 2 threads/s);
    assert.throws(() => circuitsChart({ ...reportOf(rounds), simulated: 'No proving.' }, ['a<b']), /simulated/);
    assert.throws(() => circuitsChart(report, ['a<b']), /lacks the time .* of zkraft native for task on a<b/);
    assert.throws(() => circuitsChart(reportOf(tiers), ['a<b']), /lacks .* the interval/);
  });
});
