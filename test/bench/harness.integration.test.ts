import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { syncBuiltinESMExports } from 'node:module';
import os from 'node:os';
import { describe, it } from 'node:test';
import { nextBacklog } from '../../bench/cluster/deployed.ts';
import { benchmark, type Environment } from '../../bench/harness/benchmark.ts';
import { comparisonText, quantile, type Sample, timingOf } from '../../bench/harness/statistics.ts';
import { compare, type RunningContender } from '../../bench/prover/compare.ts';
import { fc } from '../support/fast-check.ts';

interface Script {
  readonly result?: string;
  readonly dies?: boolean;
}

/** Creates two fake contenders that record the calls they receive. A sample takes 10 * launch + run milliseconds. */
function fakeContenders(scripts: { readonly ours?: Script; readonly baseline?: Script } = {}) {
  const calls: string[] = [];
  const starts = (['ours', 'baseline'] as const).map((name) => {
    let launches = 0;
    return async (): Promise<RunningContender> => {
      const launch = launches++;
      calls.push(`start ${name}`);
      return {
        ready: { name, node: '20.0.0' },
        sample: async (run) => {
          calls.push(`${name} ${run}`);
          if (scripts[name]?.dies) throw new Error(`${name} died`);
          return { wallMs: 10 * launch + run };
        },
        result: async () => scripts[name]?.result,
        close: async () => void calls.push(`close ${name}`),
      };
    };
  });
  return { calls, starts };
}

describe('compare', () => {
  const sampling = { launches: 2, runs: 2, onRound: () => {} };
  const closes = ['close ours', 'close baseline'];

  it('compare alternates between the contenders, and restarts each one for every launch', async () => {
    const { calls, starts } = fakeContenders();
    await compare(starts, sampling);
    const launch = ['start ours', 'start baseline', 'ours 0', 'baseline 0', 'ours 1', 'baseline 1', ...closes];
    assert.deepEqual(calls, [...launch, ...launch]);
  });

  it('compare returns the samples of all launches and reports progress after each round', async () => {
    const fractions: number[] = [];
    const [ours] = await compare(fakeContenders().starts, { ...sampling, onRound: (done) => fractions.push(done) });
    assert.deepEqual(
      ours?.samples.map(({ wallMs }) => wallMs),
      [0, 1, 10, 11],
    );
    assert.deepEqual(fractions, [0.25, 0.5, 0.75, 1]);
  });

  it('compare rejects with bench_failed if the contenders compute different outputs', async () => {
    const { calls, starts } = fakeContenders({ ours: { result: '7' }, baseline: { result: '8' } });
    await assert.rejects(compare(starts, sampling), { code: 'bench_failed', message: /ours 7, baseline 8/ });
    assert.deepEqual(calls.slice(-2), closes);
  });

  it('compare closes all contenders if one of them fails', async () => {
    const { calls, starts } = fakeContenders({ baseline: { dies: true } });
    await assert.rejects(compare(starts, sampling), /baseline died/);
    assert.deepEqual(calls.slice(-2), closes);
  });
});

describe('timingOf', () => {
  const samples = (walls: readonly number[], cpuMs: number): Sample[] =>
    walls.map((wallMs, i) => ({ wallMs, cpuMs, peakRssMb: 100 + i }));

  it("timingOf gives the median, spread and peak memory, and divides the medians by the reference's", () => {
    assert.deepEqual(timingOf(samples([900, 800, 9_000], 200), samples([90, 100, 500], 50)), {
      ...{ wall_ms: 900, min_ms: 800, q1_ms: 850, q3_ms: 4_950, max_ms: 9_000 },
      ...{ cpu_ms: 200, peak_rss_mb: 102, ratio_wall: 9, ratio_cpu: 4 },
    });
  });

  it('timingOf rounds to five significant digits, and omits a figure that any sample lacks', () => {
    const { wall_ms, cpu_ms } = timingOf([{ wallMs: 0.0000743219, cpuMs: 1 }, { wallMs: 0.0000743219 }]);
    assert.deepEqual([wall_ms, cpu_ms], [0.000074322, undefined]);
  });
});

it('comparisonText says whether zkraft is faster or slower than the baseline', () => {
  const textOf = (ratio_wall?: number) =>
    comparisonText([
      { name: 'zkraft', figures: { wall_ms: 100 } },
      { name: 'other', figures: { ratio_wall } },
    ]);
  assert.deepEqual([9, 0.25, undefined].map(textOf), [
    '100 ms, 9 times as fast as other',
    '100 ms, 4 times as long as other',
    '100 ms with zkraft',
  ]);
});

describe('quantile', () => {
  const quartiles = (samples: readonly number[]) => [0, 0.25, 0.5, 0.75, 1].map((part) => quantile(samples, part));

  it('quantile sorts numerically, interpolates between samples and does not modify its input', () => {
    const samples = [10, 30, 20, 100];
    assert.deepEqual(quartiles(samples), [10, 17.5, 25, 47.5, 100]);
    assert.deepEqual(samples, [10, 30, 20, 100]);
    assert.deepEqual(quartiles([7]), [7, 7, 7, 7, 7]);
  });

  it('quantiles ascend, and at most half of the samples are on either side of the median', () => {
    const lists = fc.array(fc.double({ min: 0, max: 1e6, noNaN: true }), { minLength: 1, maxLength: 30 });
    fc.assert(
      fc.property(lists, (samples) => {
        assert.deepEqual(
          quartiles(samples),
          quartiles(samples).sort((a, b) => a - b),
        );
        const median = quantile(samples, 0.5);
        assert.ok(samples.filter((s) => s < median).length <= samples.length / 2);
        assert.ok(samples.filter((s) => s > median).length <= samples.length / 2);
      }),
    );
  });

  it('quantile throws for an empty list or a non-finite sample', () => {
    for (const samples of [[], [1, Number.NaN]]) assert.throws(() => quantile(samples, 0.5), { code: 'internal' });
  });
});

it('a report has the date of its run, and warns only if other processes use the CPUs', async (t) => {
  let [nowMs, busyCores] = [0, 0];
  t.mock.method(performance, 'now', () => nowMs);
  // This process keeps one of four cores busy.
  t.mock.method(process, 'cpuUsage', () => {
    nowMs += 100;
    return { user: 1_000 * nowMs, system: 0 };
  });
  const times = (core: number) => ({ user: core <= busyCores ? nowMs : 0, nice: 0, sys: 0, irq: 0 });
  t.mock.method(os, 'cpus', () => [0, 1, 2, 3].map((core) => ({ model: 'CPU', times: times(core) })));
  syncBuiltinESMExports();
  t.after(() => {
    t.mock.restoreAll();
    syncBuiltinESMExports();
  });
  const findings = { headline: { subject: '', figure: '' }, results: [], notes: [] };
  const { run } = benchmark({ name: '', summary: '', options: {}, load: async () => async () => findings });
  const report = () => run({}, { signal: t.signal } as Environment, async () => {});
  const startMs = Date.now();
  const idle = await report();
  assert.ok(Date.parse(idle.date ?? '') >= startMs);
  assert.deepEqual(idle.warnings, []);
  busyCores = 2;
  assert.match(`${(await report()).warnings}`, /other processes used 50% of its CPUs/);
});

it("the peak memory of a measured process excludes its parent's", () => {
  const ballast = Buffer.alloc(200 * 2 ** 20, 1);
  const module = new URL('../../bench/harness/external-process.js', import.meta.url);
  const script = `import('${module}').then((m) => process.stdout.write(String(m.ownPeakRssMb())))`;
  const peakMb = Number(execFileSync(process.execPath, ['-e', script]));
  assert.ok(peakMb > 10 && peakMb < ballast.length / 2 ** 20, `${peakMb}`);
});

it('the backlog on a deployed network grows until it lasts long enough, or reaches its limit', () => {
  const sizes = (perSecond: number, count = 8): number[] => {
    const next = nextBacklog(count, (1_000 * count) / perSecond, 16_000);
    return [count, ...(next === undefined ? [] : sizes(perSecond, next))];
  };
  assert.deepEqual([sizes(0.1), sizes(8), sizes(1e6)], [[8], [8, 64, 192], [8, 64, 512, 4_096, 20_000]]);
});
