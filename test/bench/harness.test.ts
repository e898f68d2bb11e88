import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { ContenderSpec, Sample, Side } from '../../bench/harness/contender.ts';
import { measureCase, type StartContender } from '../../bench/harness/launch.ts';
import { resultOf } from '../../bench/harness/report.ts';
import { significant, spreadOf } from '../../bench/harness/statistics.ts';
import { BENCHES, type BenchFlags, duration, parseBenchOptions, reportLines } from '../../bench/index.ts';
import { fc } from '../support/fast-check.ts';

const spec = (side: Side): ContenderSpec => ({ bench: 'prove', side, params: { depth: 2 }, threads: 1 });

interface Script {
  readonly wallMs?: (launch: number, run: number) => number;
  readonly result?: string;
  readonly dies?: boolean;
}

/** Creates fake implementations (contenders) that record the calls they receive. */
function fakeContenders(scripts: Partial<Record<Side, Script>> = {}): { calls: string[]; start: StartContender } {
  const calls: string[] = [];
  const launches = new Map<Side, number>();
  const start: StartContender = async ({ side }) => {
    const launch = launches.get(side) ?? 0;
    launches.set(side, launch + 1);
    calls.push(`start ${side}`);
    let ended = false;
    return {
      ready: { name: side, standIn: false, node: '20.0.0', operations: 1 },
      sample: async (run): Promise<Sample> => {
        calls.push(`${side} ${run}`);
        if (scripts[side]?.dies) throw new Error(`${side} died`);
        return { wallMs: scripts[side]?.wallMs?.(launch, run) ?? 1, cpuMs: 2, peakRssMb: 3 };
      },
      result: async () => scripts[side]?.result,
      end: async () => {
        ended = true;
        calls.push(`end ${side}`);
      },
      kill: () => {
        if (!ended) calls.push(`kill ${side}`);
      },
    };
  };
  return { calls, start };
}

describe('measureCase', () => {
  it('measureCase alternates between the compared implementations, and restarts each one for every series of runs', async () => {
    const { calls, start } = fakeContenders();
    await measureCase({ specs: [spec('ours'), spec('baseline')], launches: 2, runs: 2, node: 'node' }, start);
    const launch = ['start ours', 'start baseline', 'ours 0', 'baseline 0', 'ours 1', 'baseline 1'];
    const ends = ['end ours', 'end baseline'];
    assert.deepEqual(calls, [...launch, ...ends, ...launch, ...ends]);
  });

  it('measureCase returns the samples of all launches and reports progress after each round', async () => {
    const { start } = fakeContenders({ ours: { wallMs: (launch, run) => 10 * launch + run } });
    const fractions: number[] = [];
    const sides = await measureCase(
      {
        specs: [spec('ours'), spec('baseline')],
        launches: 2,
        runs: 2,
        node: 'node',
        onRound: (fraction) => fractions.push(fraction),
      },
      start,
    );
    assert.deepEqual(
      sides[0]?.samples.map((s) => s.wallMs),
      [0, 1, 10, 11],
    );
    assert.deepEqual(fractions, [0.25, 0.5, 0.75, 1]);
  });

  it('measureCase rejects with bench_failed if the compared implementations compute different outputs', async () => {
    const { calls, start } = fakeContenders({ ours: { result: '7' }, baseline: { result: '8' } });
    await assert.rejects(
      measureCase({ specs: [spec('ours'), spec('baseline')], launches: 1, runs: 3, node: 'node' }, start),
      { code: 'bench_failed', message: /ours 7, baseline 8/ },
    );
    assert.deepEqual(calls.slice(-2), ['kill ours', 'kill baseline']);
  });

  it('measureCase kills the processes of all compared implementations if one of them fails', async () => {
    const { calls, start } = fakeContenders({ baseline: { dies: true } });
    await assert.rejects(
      measureCase({ specs: [spec('ours'), spec('baseline')], launches: 1, runs: 1, node: 'node' }, start),
      /baseline died/,
    );
    assert.deepEqual(calls.slice(-2), ['kill ours', 'kill baseline']);
  });
});

describe('benchmark results', () => {
  const label = { bench: 'prove', params: { depth: 2 }, launches: 1, runs: 3, perSecond: false };
  const side = (name: Side, samples: readonly Sample[], standIn = false) => ({
    side: name,
    ready: { name, standIn, node: '20.0.0', operations: 1 },
    samples,
  });
  const samples = (walls: readonly number[], cpuMs: number | undefined): Sample[] =>
    walls.map((wallMs, i) => ({ wallMs, cpuMs, peakRssMb: 100 + i }));

  it('each ratio is the median time of the baseline divided by the median time of zkraft', () => {
    const result = resultOf(label, [
      side('ours', samples([90, 100, 500], 50)),
      side('baseline', samples([800, 900, 9000], 200)),
    ]);
    assert.equal(result.ours.wall_ms, 100);
    assert.equal(result.baseline.wall_ms, 900);
    assert.equal(result.ratio_wall, 9);
    assert.equal(result.ratio_cpu, 4);
    assert.deepEqual(result.ours.spread.wall_ms, { min: 90, q1: 95, q3: 300, max: 500 });
    assert.equal(result.ours.peak_rss_mb, 102);
  });

  it('a throughput result gives operations per second, and sets stand_in if the baseline ran in place of zkraft', () => {
    const result = resultOf({ ...label, perSecond: true }, [
      side('ours', samples([50], 50), true),
      side('baseline', samples([100], 50)),
    ]);
    assert.equal(result.ours.per_s, 20);
    assert.equal(result.ours.stand_in, true);
    assert.ok(!('stand_in' in result.baseline));
  });

  it('the text report shows medians, ranges and ratios', () => {
    const sides = [side('ours', samples([90, 100, 110], 50)), side('baseline', samples([800, 900, 1200], 200))];
    const machine = { cpu: 'CPU', cores: 2, memory_gb: 8, platform: 'linux-x64' };
    const lines = reportLines({ machine, node: '20.0.0', tier: 'fma', results: [resultOf(label, sides)] });
    assert.match(lines.slice(6).join(' '), /exclude startup and key loading.*standard keys/);
    assert.deepEqual(lines.slice(0, 6), [
      'CPU, 2 cores, linux-x64, Node 20.0.0, kernels: fma',
      '',
      'prove, depth 2  (median and range of 3 samples from 1 process per side)',
      '  ours       100 ms [90 ms - 110 ms]  CPU 50 ms  102 MiB  (ours)',
      '  baseline   900 ms [800 ms - 1.2 s]  CPU 200 ms  102 MiB  (baseline)',
      '  baseline takes 9.00 times as long as zkraft, 4.00 times the CPU time',
    ]);
  });

  it('the text report omits the speed ratio if the baseline ran in place of zkraft', () => {
    const sides = [side('ours', samples([50], 50), true), side('baseline', samples([100], 50))];
    const machine = { cpu: 'CPU', cores: 2, memory_gb: 8, platform: 'linux-x64' };
    const lines = reportLines({ machine, node: '20.0.0', tier: 'none', results: [resultOf(label, sides)] });
    assert.match(lines[5] ?? '', /no ratio/);
  });
});

describe('parseBenchOptions', () => {
  it('the default options are Merkle depth 20, three process launches and the current Node executable', () => {
    const options = parseBenchOptions('prove', {});
    assert.deepEqual(options.names, ['prove']);
    assert.equal(options.depth, 20);
    assert.equal(options.launches, 3);
    assert.deepEqual(options.nodes, [process.execPath]);
    assert.equal(options.runs, undefined);
    assert.ok(options.threads >= 1);
  });

  it('parseBenchOptions parses explicit flags and expands "all" to the CPU benchmarks', () => {
    const options = parseBenchOptions('all', { depth: '4', threads: '3', runs: '7', launches: '1', node: 'a, b' });
    assert.deepEqual(options.names, ['prove', 'batch', 'verify', 'verify-batch', 'hash', 'field']);
    assert.deepEqual([options.depth, options.threads, options.runs, options.launches], [4, 3, 7, 1]);
    assert.deepEqual(options.nodes, ['a', 'b']);
  });

  it('--trees and --batch select the cases of the GPU benchmark', () => {
    const { trees, batch } = parseBenchOptions('gpu', { trees: '16,20', batch: '64' });
    assert.deepEqual([trees, batch], [[16, 20], 64]);
    const sizes = BENCHES.gpu
      .cases({ depth: 2, threads: 1, batch, trees })
      .flatMap(({ of, leaves, batch }) => (of === 'tree' ? [leaves] : of === 'proofs' ? [batch] : []));
    assert.deepEqual(sizes, [2 ** 16, 2 ** 20, 1, 4, 16, 64]);
  });

  const invalid: readonly (readonly [BenchFlags, string, string])[] = [
    [{ trees: '25' }, 'usage', 'trees'],
    [{ trees: '16,' }, 'usage', 'trees'],
    [{ depth: '0' }, 'invalid_depth', 'depth'],
    [{ depth: '33' }, 'invalid_depth', 'depth'],
    [{ depth: '8,16' }, 'invalid_depth', 'depth'],
    [{ threads: '0' }, 'usage', 'threads'],
    [{ threads: '65' }, 'usage', 'threads'],
    [{ threads: '2.5' }, 'usage', 'threads'],
    [{ batch: '0' }, 'usage', 'batch'],
    [{ kernel: 'fast' }, 'usage', 'kernel'],
    [{ runs: '-1' }, 'usage', 'runs'],
    [{ runs: '1e3' }, 'usage', 'runs'],
    [{ launches: '1001' }, 'usage', 'launches'],
    [{ launches: 'many' }, 'usage', 'launches'],
    [{ node: 'a,,b' }, 'usage', 'node'],
  ];
  for (const [flags, code, field] of invalid) {
    it(`parseBenchOptions rejects ${JSON.stringify(flags)} with an error that names the flag`, () => {
      assert.throws(() => parseBenchOptions('prove', flags), { code, field });
    });
  }

  it('parseBenchOptions rejects an unknown benchmark name with an error that lists valid names', () => {
    assert.throws(() => parseBenchOptions('speed', {}), { code: 'usage', field: 'name', message: /append/ });
    assert.throws(() => parseBenchOptions('toString', {}), { code: 'usage' });
  });
});

describe('spreadOf', () => {
  it('spreadOf returns the minimum, quartiles and maximum of unsorted samples', () => {
    assert.deepEqual(spreadOf([5, 1, 4, 2, 3]), { min: 1, q1: 2, median: 3, q3: 4, max: 5 });
    assert.deepEqual(spreadOf([7]), { min: 7, q1: 7, median: 7, q3: 7, max: 7 });
  });

  it('spreadOf interpolates quantiles that fall between two samples', () => {
    assert.deepEqual(spreadOf([10, 30, 20, 40]), { min: 10, q1: 17.5, median: 25, q3: 32.5, max: 40 });
  });

  it('spreadOf sorts numerically and does not modify its input', () => {
    const samples = [100, 9, 20];
    assert.equal(spreadOf(samples).median, 20);
    assert.deepEqual(samples, [100, 9, 20]);
  });

  it('spreadOf returns ascending quantiles, with at most half of the samples on either side of the median', () => {
    fc.assert(
      fc.property(
        fc.array(fc.double({ min: 0, max: 1e6, noNaN: true }), { minLength: 1, maxLength: 30 }),
        (samples) => {
          const { min, q1, median, q3, max } = spreadOf(samples);
          assert.deepEqual(
            [min, q1, median, q3, max],
            [min, q1, median, q3, max].sort((a, b) => a - b),
          );
          const half = samples.length / 2;
          assert.ok(samples.filter((s) => s < median).length <= half);
          assert.ok(samples.filter((s) => s > median).length <= half);
        },
      ),
    );
  });

  it('spreadOf throws for an empty list or a non-finite sample', () => {
    assert.throws(() => spreadOf([]), { code: 'internal' });
    assert.throws(() => spreadOf([1, Number.NaN]), { code: 'internal' });
  });
});

describe('rounding', () => {
  it('significant() rounds both small and large values to five significant digits', () => {
    assert.equal(significant(0.0000743219), 0.000074322);
    assert.equal(significant(123456.789), 123460);
  });

  it('duration() selects a unit from nanoseconds to seconds', () => {
    assert.deepEqual([0.0000743219, 0.0123, 1, 951.2, 12_345].map(duration), [
      '74.3 ns',
      '12.3 us',
      '1 ms',
      '951 ms',
      '12.3 s',
    ]);
  });
});
