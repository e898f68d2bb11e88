import assert from 'node:assert/strict';
import { it } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { type Report, reportLines } from '../../bench/index.ts';
import { runBacklog } from '../../bench/worker/backlog.ts';
import { planSetups } from '../../bench/worker/index.ts';
import type { Turn } from '../../bench/worker/prover-process.ts';
import { type Conditions, type Setup, withoutPaths, workerFindings } from '../../bench/worker/report.ts';

const AVX2_HOST = [{ kernel: 'native', tier: 'avx2' }] as const;
const AVX512_HOST = [
  { kernel: 'native', tier: 'avx512' },
  { kernel: 'avx2', tier: 'avx2' },
] as const;

function plan(
  gpu: string,
  options: Parameters<typeof planSetups>[1] = {},
  threads = 8,
  tiers: Parameters<typeof planSetups>[3] = AVX2_HOST,
) {
  const described = [
    { name: 'wasm', available: true, detail: '' },
    gpu.includes('died')
      ? ({ name: 'webgpu', available: false, detail: '', code: 'prover_crashed' } as const)
      : ({ name: 'webgpu', available: true, detail: '', device: gpu, isSoftware: gpu === 'llvmpipe' } as const),
    { name: 'snarkjs', available: true, detail: '' },
    { name: 'command', available: false, detail: 'set zkp.command' },
  ] as const;
  return planSetups(described, options, threads, tiers).setups;
}

it('the default is compared with each native tier, half of the threads and a hardware GPU', () => {
  const names = (...args: Parameters<typeof plan>) =>
    plan(...args)
      .map(({ name }) => name)
      .join('; ');
  for (const gpu of ['Radeon', 'the GPU process died: SIGSEGV'])
    assert.equal(names(gpu), 'the default; AVX2; 4 threads; GPU alone; GPU and CPU');
  const software = 'llvmpipe';
  assert.equal(names(software, {}, 1), 'the default; AVX2');
  assert.equal(names(software, {}, 1, AVX512_HOST), 'the default; AVX-512; AVX2');
  assert.equal(
    names(software, { backends: 'wasm,webgpu,snarkjs', threads: [2, 8, 16] }),
    'the default; AVX2; 2 threads; 16 threads; GPU alone; GPU and CPU; backend snarkjs',
  );
  assert.throws(() => plan('', { backends: 'command' }), { code: 'backend_unavailable', message: /set zkp.command/ });
  assert.throws(() => plan('', { backends: 'cuda' }), { code: 'usage', field: 'backends' });
});

it('chunks count with all their proofs, from the start of the first to the end of the last', async (t) => {
  let nowMs = 0;
  t.mock.method(performance, 'now', () => nowMs);
  const run = async () => {
    await nextTurn();
    nowMs += 400;
    return ['cpu', 'cpu', 'gpu'];
  };
  assert.deepEqual(await runBacklog(run, 2, 1_000), {
    elapsedMs: 1_600,
    backends: Array(4).fill(['cpu', 'cpu', 'gpu']).flat(),
  });
});

/** The rates of random leaves in each round, by the name of the setup. Adjacent leaves are twice as fast. */
type Rates = Record<string, number[]>;

function findingsOf(circuits: Rates[], conditions: Partial<Conditions> = {}, otherLoadPercent = 0) {
  const [standard, ...others] = plan('Radeon', {}, 8, circuits[0]?.['AVX-512'] ? AVX512_HOST : AVX2_HOST);
  const setups = [standard, ...others.filter(({ name }) => circuits[0]?.[name])] as const;
  const turnOf = (rate: number, round: number): Turn => ({
    ...{ proofsPerSecond: rate, gpuSharePercent: 60, peakRssMb: 200 },
    otherLoadPercent: round === 1 ? otherLoadPercent : 0,
  });
  const measured = circuits.map((rates) => ({
    facts: { circuit: 'merkle-20' },
    series: ['random leaves', 'adjacent leaves'].flatMap((workload, i) =>
      setups.map((setup) => ({
        workload,
        setup,
        turns: (rates[setup.name] ?? []).map((rate, round) => turnOf((i + 1) * rate, round)),
      })),
    ),
  }));
  return workerFindings(measured, { setups, cores: 8, ...conditions });
}

const commandOf = (...args: Parameters<typeof findingsOf>) => findingsOf(...args).command;
const DEFAULT = { 'the default': [10, 10.2, 9.8] };

it('the recommendation departs from the default only if the whole interval shows a gain', () => {
  assert.equal(commandOf([{ ...DEFAULT, '4 threads': [10, 30, 12] }]), 'zkraft worker');
  assert.equal(commandOf([{ ...DEFAULT, '4 threads': [10.4, 10.6, 10.2] }]), 'zkraft worker');
  assert.equal(commandOf([{ 'the default': [10], '4 threads': [30] }]), 'zkraft worker');
  assert.equal(commandOf([{ ...DEFAULT, '4 threads': [11, 11.2, 10.8] }]), 'zkraft worker --threads=4');
  const both = { ...DEFAULT, AVX2: [15, 15, 15], '4 threads': [11, 11.2, 10.8] };
  assert.equal(commandOf([both]), 'zkraft worker --zkp-kernel=native');
  assert.equal(commandOf([both, { ...both, AVX2: [5, 5, 5] }]), 'zkraft worker --threads=4');
});

it('where both native tiers run, they are compared, and avx2 is recommended only if it is clearly faster', () => {
  const withAvx512 = (rate: number) => [{ ...DEFAULT, 'AVX-512': [rate, rate, rate], AVX2: [15, 15, 15] }];
  assert.deepEqual(
    [18, 14.5, 14, 10].map((rate) => commandOf(withAvx512(rate))?.split('=')[1]),
    ['native', 'native', 'avx2', 'avx2'],
  );
  const unsteady = { ...DEFAULT, 'AVX-512': [16, 13, 14], AVX2: [15, 15, 15], '4 threads': [11.5, 11.7, 11.3] };
  assert.equal(commandOf([unsteady]), 'zkraft worker --zkp-kernel=native');
  const { answers } = findingsOf(withAvx512(18));
  assert.deepEqual(
    answers.slice(2).map(({ subject, figure }) => `${subject}: ${figure}`.replace(/ \(.*?\)/, '')),
    [
      'AVX-512: 1.80 times as fast as the default',
      'AVX-512: 1.20 times as fast as AVX2',
      'AVX2: 1.50 times as fast as the default',
    ],
  );
});

it('after one disturbed round, the recommendation is the default, with the settings of the run', () => {
  const flags = { 'worker-memory-mb': 512, 'zkp-gpu-adapter': "Joe's RTX" };
  const { command, warnings, otherLoadPercent } = findingsOf(
    [{ ...DEFAULT, '4 threads': [20, 20, 20] }],
    { flags },
    40,
  );
  assert.equal(command, `zkraft worker --worker-memory-mb=512 --zkp-gpu-adapter='Joe'\\''s RTX'`);
  assert.match(`${otherLoadPercent} ${warnings}`, /^40 the run was disturbed/);
});

it('other load in a single turn disturbs the run only if it reaches 15% of the whole round', () => {
  const [standard, native = assert.fail()] = plan('Radeon');
  const findingsWith = (loadInOneTurn: number) => {
    const seriesOf = (setup: Setup, proofsPerSecond: number, loads: number[]) => ({
      workload: 'tasks',
      setup,
      turns: loads.map((otherLoadPercent) => ({ proofsPerSecond, otherLoadPercent, gpuSharePercent: 0, peakRssMb: 1 })),
    });
    const series = [seriesOf(standard, 10, [0, loadInOneTurn, 0]), seriesOf(native, 15, [0, 0, 0])];
    return workerFindings([{ facts: { circuit: 'c' }, series }], { setups: [standard, native], cores: 8 });
  };
  assert.deepEqual(
    [28, 30].map((load) => findingsWith(load).command),
    ['zkraft worker --zkp-kernel=native', 'zkraft worker'],
  );
});

it('the recommendation is the default if the rates vary widely, and a gain within 5% is not called clear', () => {
  assert.equal(commandOf([{ 'the default': [5, 10, 20], AVX2: [10, 20, 40] }]), 'zkraft worker');
  assert.equal(commandOf([{ 'the default': [14, 16, 18], AVX2: [20, 25, 29] }]), 'zkraft worker');
  const { answers } = findingsOf([{ ...DEFAULT, AVX2: DEFAULT['the default'].map((rate) => 1.03 * rate) }]);
  assert.match(`${answers.at(-1)?.figure}`, /^1.03 .*the default \(may differ by less than 5%\)$/);
});

it('the number of hosts is a range if the interval of the rate leaves it open', () => {
  const { answers } = findingsOf([{ 'the default': [2, 4, 8] }]);
  assert.equal(answers[0]?.figure, '4 (0.7 to 23) proofs/s; a million a day need 1 to 17 such hosts');
});

it('a GPU is recommended only if it is hardware, and gains 10% over the best setup without it', () => {
  const withGpu = (rate: number) => [
    { ...DEFAULT, AVX2: [20, 20, 20], 'GPU alone': [90, 90, 90], 'GPU and CPU': [rate, rate, rate] },
  ];
  assert.equal(commandOf(withGpu(22.2)), 'zkraft worker --backend=webgpu --zkp-kernel=native');
  assert.equal(commandOf(withGpu(21.8)), 'zkraft worker --zkp-kernel=native');
  assert.equal(commandOf(withGpu(40), { isGpuEmulated: true }), 'zkraft worker --zkp-kernel=native');
});

it('a GPU is compared with the setup that has the same kernels, so it gets no credit for their gain', () => {
  const { answers } = findingsOf([
    { ...DEFAULT, AVX2: [20, 20, 20], 'GPU alone': [5, 5, 5], 'GPU and CPU': [24, 24, 24] },
  ]);
  assert.deepEqual(
    answers.slice(-2).map(({ subject, figure }) => `${subject}: ${figure}`.replace(/ \(.*?\)/, '')),
    ['GPU alone: 4.00 times as slow as AVX2', 'GPU and CPU: 1.20 times as fast as AVX2'],
  );
});

it('the default output gives the cost of a million proofs, the comparisons and the command', () => {
  const found = findingsOf([{ ...DEFAULT, AVX2: [15, 15.6, 14.4], '4 threads': [5, 5.2, 4.8] }]);
  const machine = { cpu: 'CPU', cores: 8, memory_gb: 8, platform: 'linux-x64' };
  const report: Report = { bench: 'worker', machine, node: '20.0.0', ...found };
  assert.deepEqual(reportLines(report).slice(0, 12), [
    'Random leaves of merkle-20: 10.0 (9.5 to 10.6) proofs/s; a million a day need 2 such hosts',
    'Adjacent leaves of merkle-20: 20.0 (19.0 to 21.1) proofs/s; a million a day need 1 such host',
    'AVX2: 1.50 (1.42 to 1.58) times as fast as the default',
    '4 threads: 2.00 (1.90 to 2.11) times as slow as the default',
    'Recommended: zkraft worker --zkp-kernel=native',
    '',
    'This host, by default with 8 threads of WebAssembly',
    '                                    Proofs/s  Core-hours per million    Hours per million',
    '  random leaves           10.0 (9.5 to 10.6)        220 (210 to 240)        28 (26 to 30)',
    '  adjacent leaves        20.0 (19.0 to 21.1)        111 (105 to 117)  13.9 (13.2 to 14.6)',
    '  random leaves, AVX2          15 (13 to 17)        150 (130 to 170)        19 (16 to 21)',
    '  adjacent leaves, AVX2        30 (27 to 34)           74 (67 to 82)    9.3 (8.3 to 10.3)',
  ]);
  // A million proofs at 10 per second take 27.8 hours on each of 8 cores.
  assert.equal(Math.round(found.results[0]?.rows[0]?.figures.core_hours_per_million ?? 0), 222);
});

it("a message in the report loses its paths, except the system's", () => {
  const message = `open '/data/ann/x.zkey', /srv/my keys/c.wasm, C:\\Users\\ann\\a, file:///data/ann/a.js: /dev/dri/card0 and/or /usr/lib/a.so`;
  assert.equal(
    withoutPaths(message, [undefined, '/srv/my keys']),
    "open 'PATH', PATH, PATH, PATH: /dev/dri/card0 and/or /usr/lib/a.so",
  );
});
