import assert from 'node:assert/strict';
import { it } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { type Report, reportHtml, reportLines } from '../../bench/index.ts';
import { runBacklog } from '../../bench/worker/backlog.ts';
import { planSteps, threadCounts } from '../../bench/worker/index.ts';
import { type CircuitSteps, nameOf, workerFindings } from '../../bench/worker/report.ts';

/** Returns a circuit with the given proofs per second, by backend and threads. */
const circuit = (rates: Record<string, Record<number, number>>): CircuitSteps => ({
  params: { circuit: 'c' },
  steps: Object.entries(rates).flatMap(([backend, byThreads]) =>
    Object.entries(byThreads).map(([threads, proofs_per_s]) => ({
      backend,
      threads: Number(threads),
      figures: { proofs_per_s },
    })),
  ),
});

it('a host of any size gets at most five thread counts, from one to all', () => {
  assert.deepEqual(
    [1, 2, 6, 128].map((most) => threadCounts(most).join()),
    ['1', '1,2', '1,2,3,5,6', '1,32,64,96,128'],
  );
});

it('the default steps include a hardware GPU, but no software GPU and only one step of snarkjs', () => {
  const plan = (gpu: string, requested?: string) => {
    const described = [
      { name: 'wasm', available: true, detail: '' },
      { name: 'webgpu', available: true, detail: `${gpu}; used only on request` },
      { name: 'snarkjs', available: true, detail: '' },
      { name: 'command', available: false, detail: 'set zkp.command' },
    ] as const;
    return planSteps(described, requested, [1, 8])
      .setups.map(nameOf)
      .join('; ')
      .replaceAll(/,| threads?/g, '');
  };
  assert.equal(plan('Radeon'), 'wasm 1; wasm 8; webgpu 1; webgpu 8; snarkjs 1');
  assert.equal(plan('llvmpipe, software'), 'wasm 1; wasm 8; snarkjs 1');
  assert.equal(plan('llvmpipe, software', 'webgpu,snarkjs'), 'webgpu 1; webgpu 8; snarkjs 1; snarkjs 8');
  assert.throws(() => plan('', 'command'), { code: 'backend_unavailable', message: /set zkp.command/ });
  assert.throws(() => plan('', 'cuda'), { code: 'usage', field: 'backends' });
});

it('a backlog of short or long proofs ends with the first whole round after its duration', async (t) => {
  let nowMs = 0;
  t.mock.method(performance, 'now', () => nowMs);
  const simulate = async (atOnce: number, msOf: (proof: number) => number) => {
    nowMs = 0;
    let proofs = 0;
    const running: { endMs: number; resolve(): void }[] = [];
    const prove = () => new Promise<void>((resolve) => running.push({ endMs: nowMs + msOf(proofs++), resolve }));
    const result = runBacklog(prove, { atOnce, durationMs: 5_000 });
    while (running.length > 0) {
      const next = running.sort((a, b) => a.endMs - b.endMs).shift();
      nowMs = next?.endMs ?? 0;
      next?.resolve();
      await nextTurn();
    }
    return { proofs, ...(await result) };
  };
  assert.deepEqual(await simulate(2, () => 100), { proofs: 100, perSecond: 20, medianMs: 100 });
  assert.deepEqual(await simulate(128, () => 32_000), { proofs: 128, perSecond: 4, medianMs: 32_000 });
  assert.deepEqual(await simulate(10, (i) => (i === 0 ? 4_999 : 5_000)), { proofs: 20, perSecond: 2, medianMs: 5_000 });
});

it('the recommendation has the fewest threads near the best rate, and suits all circuits', () => {
  const flags = (...circuits: CircuitSteps[]) => workerFindings(circuits).command?.replace('zkraft worker ', '');
  assert.equal(flags(circuit({ wasm: { 1: 2, 64: 97, 96: 100, 128: 80 } })), '--threads 64 --backend wasm');
  const small = circuit({ wasm: { 1: 100, 8: 90 }, webgpu: { 1: 103, 8: 104 } });
  assert.equal(flags(small), '--threads 1 --backend webgpu');
  assert.equal(flags(small, circuit({ wasm: { 1: 0.1, 8: 0.7 } })), '--threads 8 --backend wasm');
});

it('the reports plot proofs per second against threads, and the text ends with the command', () => {
  const report: Report = {
    bench: 'worker',
    machine: { cpu: 'CPU', cores: 4, memory_gb: 8, platform: 'linux-x64' },
    node: '20.0.0',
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
});
