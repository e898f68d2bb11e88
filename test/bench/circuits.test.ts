import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { sampleAfterWarmUp } from '../../bench/circuits/measure.ts';
import { circuitResult, type ProofSample } from '../../bench/circuits/report.ts';
import { runMeasured } from '../../bench/harness/external-process.ts';
import type { Report } from '../../bench/index.ts';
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
  const sample = (prover: ProofSample['prover'], measures: ProofSample['measures'], wallMs: number): ProofSample => ({
    prover,
    name: prover,
    measures,
    wallMs,
    cpuMs: wallMs,
    peakRssMb: 30,
  });
  const samples = [
    ...[900, 200, 100].map((wallMs) => ({ ...sample('zkraft', ['first'], wallMs), loadMs: wallMs / 2 })),
    sample('zkraft', ['repeat'], 80),
    sample('snarkjs', ['first', 'repeat'], 400),
    sample('rapidsnark', ['first', 'repeat', 'warm'], 100),
  ];
  const reportWith = (threads: number): Report => ({
    bench: 'circuits',
    machine: { cpu: 'CPU', cores: 2, memory_gb: 8, platform: 'linux-x64' },
    node: '20.19.0',
    headline: { subject: '', figure: '' },
    results: (['first', 'repeat'] as const).map((measure) =>
      circuitResult(
        { circuit: 'a<b', constraints: 2_000, zkey_bytes: 10 * 2 ** 20, threads, runs: 3 },
        measure,
        samples,
      ),
    ),
    notes: [],
  });
  const report = reportWith(2);

  it('each measure has medians, ratios, memory use relative to the zkey size, and the load time', () => {
    assert.deepEqual(
      report.results.flatMap(({ rows }) =>
        rows.map(({ name, figures: f }) => [name, f.wall_ms, f.ratio_wall, f.memory_to_zkey, f.key_load_ms]),
      ),
      [
        ['zkraft', 200, undefined, 3, 100],
        ['snarkjs', 400, 2, 3, undefined],
        ['rapidsnark', 100, 0.5, 3, undefined],
        ['zkraft', 80, undefined, 3, undefined],
        ['snarkjs', 400, 5, 3, undefined],
        ['rapidsnark', 100, 1.25, 3, undefined],
      ],
    );
  });

  it('circuitsChart draws bars proportional to the proving times, and marks the fastest prover even if that prover is not zkraft', () => {
    const svg = circuitsChart([report]);
    const bars = [...svg.matchAll(/<rect class="(\w+)".* width="(\d+)".*\n<text class="(\w+)".*>(\d+ ms)</g)];
    assert.deepEqual(
      bars.slice(0, 3).map((match) => match.slice(1).join(' ')),
      ['zkraft 54 plain 200 ms', 'snarkjs 108 plain 400 ms', 'rapidsnark 27 bold 100 ms'],
    );
    assert.match(svg, />a&lt;b</);
    assert.match(svg, />not measured</);
  });

  it('circuitsChart rejects reports with different thread counts', () => {
    assert.throws(() => circuitsChart([report, reportWith(4)]), /same machine and thread count/);
  });
});
