import assert from 'node:assert/strict';
import { it } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { type Report, reportHtml, reportLines } from '../../bench/index.ts';
import { runBacklog } from '../../bench/worker/backlog.ts';
import { planSteps, threadCounts } from '../../bench/worker/index.ts';
import { type CircuitSteps, nameOf, type Setup, withoutPaths, workerFindings } from '../../bench/worker/report.ts';

/** Returns a circuit with the given proofs per second, by backend and threads. `forced` is the GPU alone. */
const circuit = (rates: Record<string, Record<number, number>>): CircuitSteps => ({
  params: { circuit: 'c' },
  steps: Object.entries(rates).flatMap(([backend, byThreads]) =>
    Object.entries(byThreads).map(([threads, proofs_per_s]) => ({
      ...(backend === 'forced' ? { backend: 'webgpu', forceGpu: true } : { backend }),
      threads: Number(threads),
      figures: { proofs_per_s, ...(backend === 'webgpu' && { gpu_share_percent: 62.4 }) },
    })),
  ),
});

it('a host of any size gets at most five thread counts, from one to all', () => {
  assert.deepEqual(
    [1, 2, 6, 128].map((most) => threadCounts(most).join()),
    ['1', '1,2', '1,2,3,5,6', '1,32,64,96,128'],
  );
});

it('the default steps include two of a hardware GPU, but no software GPU and only one step of snarkjs', () => {
  const plan = (gpu: string, requested?: string) => {
    const described = [
      { name: 'wasm', available: true, detail: '' },
      gpu.includes('died')
        ? ({ name: 'webgpu', available: false, detail: '', code: 'prover_crashed' } as const)
        : ({ name: 'webgpu', available: true, detail: '', device: gpu } as const),
      { name: 'snarkjs', available: true, detail: '' },
      { name: 'command', available: false, detail: 'set zkp.command' },
    ] as const;
    return planSteps(described, requested, [1, 8])
      .setups.map(nameOf)
      .join('; ')
      .replaceAll(/,| threads?/g, '');
  };
  for (const gpu of ['Radeon', 'the GPU process died: SIGSEGV'])
    assert.equal(plan(gpu), 'wasm 1; wasm 8; GPU alone 8; webgpu 8; snarkjs 1');
  assert.equal(plan('llvmpipe, software'), 'wasm 1; wasm 8; snarkjs 1');
  assert.equal(plan('llvmpipe, software', 'webgpu,snarkjs'), 'wasm 8; GPU alone 8; webgpu 8; snarkjs 1; snarkjs 8');
  assert.throws(() => plan('', 'command'), { code: 'backend_unavailable', message: /set zkp.command/ });
  assert.throws(() => plan('', 'cuda'), { code: 'usage', field: 'backends' });
});

it('a backlog gives the steady rate of each backend, with short, long, merged and queued proofs', async (t) => {
  let nowMs = 0;
  t.mock.method(performance, 'now', () => nowMs);
  /** `next` gives the backend and the end of a task, from the backends of the tasks in progress. Returns the rates. */
  const simulate = async (slots: () => number, next: (busy: string[]) => [string, number]) => {
    nowMs = 0;
    const running: { backend: string; endMs: number; resolve(backend: string): void }[] = [];
    const run = () =>
      new Promise<string>((resolve) => {
        const [backend, endMs] = next(running.map((task) => task.backend));
        running.push({ backend, endMs, resolve });
      });
    const result = runBacklog({ run, slots }, { warmUpMs: 2_000, durationMs: 5_000 });
    while (running.length > 0) {
      const task = running.sort((a, b) => a.endMs - b.endMs).shift();
      nowMs = task?.endMs ?? 0;
      task?.resolve(task.backend);
      await nextTurn();
    }
    const { proofs, durationMs } = await result;
    assert.ok(durationMs >= 5_000);
    return Object.entries(proofs)
      .map(([backend, count]) => `${backend} ${Number(((1_000 * count) / durationMs).toPrecision(3))}`)
      .sort()
      .join();
  };
  const threads = (count: number, ms: number) =>
    simulate(
      () => count,
      () => ['cpu', nowMs + ms],
    );
  assert.equal(await threads(2, 100), 'cpu 20');
  assert.equal(await threads(128, 32_000), 'cpu 4');
  assert.ok(nowMs <= 3 * 32_000);

  // A device proves one task after another. Those that met the empty queue are faster, and must not count.
  const queued = (busy: string[]): [string, number] => ['gpu', nowMs + (busy.length + 1) * 10_000];
  assert.equal(await simulate(() => 4, queued), 'gpu 0.1');

  // After 1 s, the prover asks for more slots, for a GPU that ends a call every `callMs`.
  const shared = (callMs: number, merged: number) =>
    simulate(
      () => (nowMs < 1_000 ? 2 : 2 + merged),
      (busy) =>
        busy.filter((backend) => backend === 'cpu').length < 2
          ? ['cpu', nowMs + 100]
          : ['gpu', nowMs + callMs - ((nowMs - 1_000) % callMs)],
    );
  assert.equal(await shared(700, 70), 'cpu 20,gpu 100');
  assert.equal(await shared(20_000, 1), 'cpu 20,gpu 0.05');
});

it('a backlog rejects with the first error, and starts no further task', async () => {
  let started = 0;
  const run = async () => {
    const number = ++started;
    await nextTurn();
    if (number === 3) throw new Error('broken');
    return 'cpu';
  };
  await assert.rejects(runBacklog({ run, slots: () => 2 }, { warmUpMs: 0, durationMs: 1_000 }), /broken/);
  for (let turn = 0; turn < 5; turn++) await nextTurn();
  assert.equal(started, 4);
});

const flags = (...args: Parameters<typeof workerFindings>) =>
  workerFindings(...args).command?.replace('zkraft worker ', '');

it('the recommendation has the fewest threads near the best rate, and the settings of the run', () => {
  const large = circuit({ wasm: { 1: 2, 64: 97, 96: 100, 128: 80 } });
  assert.equal(flags([large]), '--threads 64 --backend wasm');
  assert.equal(
    flags([large], { flags: { 'worker-memory-mb': 512, 'zkp-gpu-adapter': "Joe's RTX" } }),
    `--threads 64 --backend wasm --worker-memory-mb=512 --zkp-gpu-adapter='Joe'\\''s RTX'`,
  );
});

it('webgpu is recommended only if hardware gains 10% over the best CPU step, on all circuits together', () => {
  const withGpu = (rate: number) => circuit({ wasm: { 4: 100, 8: 90 }, forced: { 8: 500 }, webgpu: { 8: rate } });
  assert.equal(flags([withGpu(111)]), '--threads 8 --backend webgpu');
  assert.equal(flags([withGpu(109)]), '--threads 4 --backend wasm');
  assert.equal(flags([withGpu(200)], { isGpuEmulated: true }), '--threads 4 --backend wasm');
  assert.equal(flags([withGpu(200), circuit({ wasm: { 4: 0.4, 8: 0.7 } })]), '--threads 8 --backend wasm');
});

it('avx2 follows wasm at each number of threads, assists the GPU, and is recommended only if it is faster', () => {
  const described = (['wasm', 'webgpu', 'command'] as const).map((name) => ({ name, available: true, detail: '' }));
  const { setups } = planSteps(described, undefined, [1, 8], true);
  assert.equal(
    setups.map(({ backend, threads, kernel = '-' }) => `${backend} ${threads} ${kernel}`).join(),
    'wasm 1 -,wasm 1 avx2,wasm 8 -,wasm 8 avx2,webgpu 8 avx2,webgpu 8 avx2,command 1 -,command 8 -',
  );
  const measured = (...rates: number[]): CircuitSteps[] => [
    {
      params: { circuit: 'c' },
      steps: rates.map((proofs_per_s, i) => ({ ...(setups[i] as Setup), figures: { proofs_per_s } })),
    },
  ];
  assert.equal(flags(measured(1, 2, 8, 12)), '--threads 8 --backend wasm --zkp-kernel=avx2');
  assert.equal(flags(measured(1, 2, 8, 7.9)), '--threads 8 --backend wasm');
  assert.deepEqual(
    workerFindings(measured(1, 2, 8, 12, 6, 15)).results[0]?.rows.map(
      ({ series, figures }) => `${series} ${figures.speedup}`,
    ),
    ['wasm undefined', 'avx2 2', 'wasm undefined', 'avx2 1.5', 'GPU alone 0.5', 'webgpu 1.25'],
  );
});

it('the report compares the GPU rows with wasm at the same number of threads', () => {
  const found = workerFindings([circuit({ wasm: { 4: 10, 8: 20 }, forced: { 8: 30 }, webgpu: { 8: 45 } })]);
  assert.deepEqual(
    found.results[0]?.rows.map(({ figures }) => figures.speedup),
    [undefined, undefined, 1.5, 2.25],
  );
  assert.match(`${found.beside?.figure}`, /^2.25 times .* 62% of the proofs from the GPU and 38% from the CPU/);
});

it("a message in the report loses its paths, except the system's", () => {
  const message = `open '/data/ann/x.zkey', /srv/my keys/c.wasm, C:\\Users\\ann\\a, file:///data/ann/a.js: /dev/dri/card0 and/or /usr/lib/a.so`;
  assert.equal(
    withoutPaths(message, [undefined, '/srv/my keys']),
    "open 'PATH', PATH, PATH, PATH: /dev/dri/card0 and/or /usr/lib/a.so",
  );
});

it('the reports plot proofs per second against threads, and the text ends with the command', () => {
  const report: Report = {
    bench: 'worker',
    machine: { cpu: 'CPU', cores: 4, memory_gb: 8, platform: 'linux-x64' },
    node: '20.0.0',
    gpu: { adapter: 'Radeon', limb_bits: 13 },
    failures: ['a wrong result'],
    ...workerFindings([circuit({ wasm: { 1: 10, 4: 40 }, webgpu: { 2: 20 } })]),
  };
  const command = 'zkraft worker --threads 4 --backend wasm';
  const lines = reportLines(report);
  assert.deepEqual(
    lines.flatMap((line) => line.match(/■/g)?.length ?? []),
    [4, 16, 8],
  );
  assert.equal(lines.at(-1)?.trim(), command);
  const page = reportHtml(report);
  const series = page
    .match(/<g class="series">.*/g)
    ?.map((line) => line.match(/(?<= c[xy]=")\d+|\w+(?=<\/text)/g)?.join(' '));
  assert.deepEqual(series, ['25 75 100 0 wasm', '50 50 webgpu']);
  assert.ok(page.includes(`<pre>${command}</pre>`));
  for (const line of ['GPU: adapter Radeon, limb bits 13', 'FAILED: a wrong result'])
    assert.ok(lines.includes(line) && page.includes(line), line);
});
