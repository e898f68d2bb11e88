import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { syncBuiltinESMExports } from 'node:module';
import os from 'node:os';
import { describe, it } from 'node:test';
import { benchmark, type Environment } from '../../bench/harness/benchmark.ts';
import { allowedCpus } from '../../bench/harness/machine.ts';
import type { Findings } from '../../bench/harness/report.ts';
import { compare, type RunningContender } from '../../bench/prover/compare.ts';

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

  it('compare returns one sample for each launch, and reports progress after each round', async () => {
    const fractions: number[] = [];
    const [ours] = await compare(fakeContenders().starts, { ...sampling, onRound: (done) => fractions.push(done) });
    assert.deepEqual(
      ours?.samples.map(({ wallMs }) => wallMs),
      [0.5, 10.5],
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

it('a report has the date of its run, and warns only if other processes use the CPUs or the samples vary widely', async (t) => {
  let [nowMs, otherShare] = [0, 0];
  t.mock.method(performance, 'now', () => nowMs);
  // This process uses a quarter of each CPU.
  t.mock.method(process, 'cpuUsage', () => {
    nowMs += 250;
    return { user: 250 * nowMs * cores, system: 0 };
  });
  const times = () => ({ user: (0.25 + otherShare) * nowMs, nice: 0, sys: 0, irq: 0 });
  t.mock.method(os, 'cpus', () => Array.from({ length: 1_024 }, (_, i) => ({ model: `${i}`, times: times() })));
  syncBuiltinESMExports();
  t.after(() => {
    t.mock.restoreAll();
    syncBuiltinESMExports();
  });
  const cores = allowedCpus().length;
  const container = allowedCpus('Cpus_allowed:\tff\nCpus_allowed_list:\t2-3,70\n');
  assert.equal(container.map(({ model }) => model).join(), '2,3,70');
  let findings: Findings = { answers: [], results: [], notes: [] };
  const { run } = benchmark({ name: '', summary: '', options: {}, load: async () => async () => findings });
  const report = () => run({}, { signal: t.signal } as Environment, async () => {});
  const startMs = Date.now();
  const idle = await report();
  assert.ok(Date.parse(idle.date ?? '') >= startMs);
  assert.deepEqual(idle.warnings, []);
  otherShare = 0.5;
  assert.match(`${(await report()).warnings}`, /other processes used up to 50% of the CPUs/);
  // A load that was measured during the samples replaces that of the moments around them.
  findings = { ...findings, otherLoadPercent: 3 };
  assert.deepEqual((await report()).warnings, []);
  const rows = [{ name: '', figures: { wall_ms: 10, wall_ms_low: 6, wall_ms_high: 16 } }];
  findings = { ...findings, results: [{ title: '', params: {}, rows }] };
  assert.match(`${(await report()).warnings}`, /samples vary widely/);
});

it("the peak memory of a measured process excludes its parent's", () => {
  const ballast = Buffer.alloc(200 * 2 ** 20, 1);
  const module = new URL('../../bench/harness/external-process.js', import.meta.url);
  const script = `import('${module}').then((m) => process.stdout.write(String(m.ownPeakRssMb())))`;
  const peakMb = Number(execFileSync(process.execPath, ['-e', script]));
  assert.ok(peakMb > 10 && peakMb < ballast.length / 2 ** 20, `${peakMb}`);
});
