import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { sampleAfterWarmUp } from '../../bench/circuits/measure.ts';
import { type CircuitsFlags, parseCircuitsOptions } from '../../bench/circuits/options.ts';
import {
  type CircuitsReport,
  circuitResult,
  circuitsReportLines,
  type ProofSample,
} from '../../bench/circuits/report.ts';
import { runMeasured } from '../../bench/harness/external-process.ts';
import { circuitsChart } from '../../scripts/docs/circuits-chart.ts';

describe('parseCircuitsOptions', () => {
  const file = process.execPath;

  it('a circuit given with --zkey replaces the default circuits, but is added to an explicit --circuits list', () => {
    const own = { zkey: file, wasm: file, input: file };
    assert.deepEqual(parseCircuitsOptions({}).circuits, ['merkle-20', 'semaphore-20', 'sha256', 'dense-16']);
    assert.deepEqual(parseCircuitsOptions(own).circuits, [own]);
    assert.deepEqual(parseCircuitsOptions({ ...own, circuits: 'dense-17' }).circuits, ['dense-17', own]);
  });

  it('parseCircuitsOptions rejects an invalid flag with an error that names the flag', () => {
    const cases: [CircuitsFlags, string, string][] = [
      [{ circuits: 'sha256,dense-21' }, 'usage', 'circuits'],
      [{ measures: '' }, 'usage', 'measures'],
      [{ contenders: 'gnark' }, 'usage', 'contenders'],
      [{ zkey: file, input: file }, 'usage', 'wasm'],
      [{ launches: '2' }, 'usage', 'launches'],
      [{ node: 'a,b' }, 'usage', 'node'],
      [{ rapidsnark: `${file}-missing` }, 'file_not_found', 'rapidsnark'],
    ];
    for (const [flags, code, field] of cases) assert.throws(() => parseCircuitsOptions(flags), { code, field });
  });
});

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
  const result = circuitResult(
    { circuit: 'a<b', constraints: 2_000, zkey_bytes: 10 * 2 ** 20 },
    ['first', 'repeat'],
    [
      ...[900, 200, 100].map((wallMs) => ({ ...sample('zkraft', ['first'], wallMs), loadMs: wallMs / 2 })),
      sample('zkraft', ['repeat'], 80),
      sample('snarkjs', ['first', 'repeat'], 400),
      sample('rapidsnark', ['first', 'repeat', 'warm'], 100),
    ],
  );
  const machine = { cpu: 'CPU', cores: 2, memory_gb: 8, platform: 'linux-x64' };
  const report: CircuitsReport = { machine, node: '20.19.0', threads: 2, runs: 3, results: [result] };

  it('the text report gives medians, ratios, memory use relative to the zkey size, and load time for the requested measurements', () => {
    assert.deepEqual(
      circuitsReportLines(report)
        .slice(4, -3)
        .map((line) => line.trim().replaceAll(/ {2,}/g, '|')),
      [
        'First call|zkraft|200 ms|100 ms - 900 ms|30 MiB (3 x zkey)|50 us/constraint',
        'snarkjs|400 ms|400 ms - 400 ms|2|30 MiB (3 x zkey)',
        'rapidsnark|100 ms|100 ms - 100 ms|0.5|30 MiB (3 x zkey)',
        'Repeat call|zkraft|80 ms|80 ms - 80 ms|30 MiB (3 x zkey)',
        'snarkjs|400 ms|400 ms - 400 ms|5|30 MiB (3 x zkey)',
        'rapidsnark|100 ms|100 ms - 100 ms|1.25|30 MiB (3 x zkey)',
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
    assert.throws(() => circuitsChart([report, { ...report, threads: 4 }]), /same machine and thread count/);
  });
});
