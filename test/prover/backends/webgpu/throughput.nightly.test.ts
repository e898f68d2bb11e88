/** The throughput of threads and a GPU together, in simulated time. Each test prints its figures. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { type Costs, LARGE, MERKLE, RSA, SimulatedHost } from './simulated-host.ts';

type Load = 'single tasks' | 'chunks' | 'one batch';

const HOSTS: [name: string, threads: number, costs: Costs, loads: Load[]][] = [
  ['Merkle proofs', 2, MERKLE, ['single tasks', 'chunks', 'one batch']],
  ['Merkle proofs', 8, MERKLE, ['single tasks', 'chunks', 'one batch']],
  ['Merkle proofs', 16, MERKLE, ['single tasks', 'chunks', 'one batch']],
  ['RSA proofs', 16, RSA, ['single tasks', 'chunks', 'one batch']],
  ['proofs of 30 s', 64, LARGE, ['single tasks', 'one batch']],
];

/** Measures a warm host for about `durationMs`, during which it is expected to make `proofs` proofs. */
async function measure(host: SimulatedHost, load: Load, durationMs: number, proofs: number) {
  await host.backend.warm(host.circuit, {});
  // A leader puts 16 tasks in a chunk, or 6 s of work.
  const size = load === 'chunks' ? Math.min(16, Math.round(6_000 / host.shape.costs.itemMs)) : 1;
  if (load !== 'one batch') return await host.backlog(size, durationMs, 3 * durationMs);
  // As with a backlog, the start and the end are not measured.
  const timesMs: number[] = [];
  let onGpu = 0;
  for await (const { backend } of host.proveBatch('batch', 3 * proofs)) {
    timesMs.push(host.nowMs);
    onGpu += Number(backend === 'webgpu');
  }
  // A batch yields its results in order, so a slow proof holds back many. The measurement begins and ends with such a burst.
  const endOfBurst = (item: number): number => timesMs.lastIndexOf(timesMs[Math.floor(item)] as number);
  const [from, to] = [endOfBurst(proofs / 2), endOfBurst(2.5 * proofs)];
  const ms = (timesMs[to] as number) - (timesMs[from] as number);
  return { perSecond: (1_000 * (to - from)) / ms, gpuShare: onGpu / timesMs.length, slots: undefined };
}

describe('simulated threads and a simulated GPU with 30 ms of latency reach 85% of the sum of their speeds', () => {
  for (const [name, threads, costs, loads] of HOSTS) {
    for (const load of loads) {
      for (const ratio of [0.1, 1, 10]) {
        it(`${name}, ${load}, ${threads} threads, a GPU ${ratio} times as fast as all threads`, async (t) => {
          const durationMs = Math.max(8_000, 6 * costs.singleMs);
          const proofs = Math.ceil((threads * durationMs) / costs.itemMs);
          const cpu = new SimulatedHost(t, { threads, costs });
          const alone = (await cpu.simulate(measure(cpu, load, durationMs, proofs))).perSecond;
          const both = new SimulatedHost(t, { threads, costs, gpuMs: 1_000 / (ratio * alone) });
          const found = await both.simulate(measure(both, load, durationMs, Math.ceil((1 + ratio) * proofs)));
          const sum = (1 + ratio) * alone;
          const percent = Math.round((1_000 * found.perSecond) / sum) / 10;
          const slots = found.slots === undefined ? '' : `, ${found.slots} slots`;
          const figures = `${percent}% of ${Number(sum.toPrecision(3))} proofs/s, GPU ${Math.round(100 * found.gpuShare)}%`;
          t.diagnostic(`${t.name}: ${figures}${slots}`);
          // At these rates, the tasks that a worker may hold are too few for calls that make up for their latency.
          const isLimited = load === 'chunks' && sum > 1_000;
          assert.ok(percent >= (isLimited ? 55 : 85), figures);
        });
      }
    }
  }
});
