/**
 * `zkraft bench scheduler`: the cost of one scheduling decision in a small and in a large simulated network.
 *
 * A decision is one pass that chooses an owner, a task and a worker, together with the scheduler's handling of one
 * completed task. The time excludes the simulated database and the state machine. Each owner has its own circuit.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { ZkraftError } from '../../src/common/index.ts';
import type { ClusterBenchContext } from '../cluster/index.ts';
import { describeMachine, type Machine } from '../harness/machine.ts';
import { table } from '../harness/report-text.ts';
import { significant, spreadOf } from '../harness/statistics.ts';
import { parseRuns } from '../options.ts';
import { Simulation } from '../../test/coordinator/scheduler-simulation.ts';

const SIZES = [
  { workers: 100, owners: 10 },
  { workers: 10_000, owners: 1_000 },
] as const;
/** In `saturated`, every owner has a backlog and one slot is free. In `half idle`, one task waits for half the slots. */
const LOADS = ['saturated', 'half idle'] as const;
const SLOTS = 2;
const DECISIONS = 2_000;
const RUNS = 7;

export interface SchedulerReport {
  readonly bench: 'scheduler';
  readonly machine: Machine;
  readonly node: string;
  readonly runs: number;
  readonly loads: readonly {
    readonly load: (typeof LOADS)[number];
    /** Median microseconds per decision, for each size. */
    readonly sizes: readonly { readonly workers: number; readonly owners: number; readonly decision_us: number }[];
    /** The time in the large network divided by the time in the small one. */
    readonly ratio: number;
  }[];
}

/** Runs the benchmark. Rejects with `usage`, `bench_failed` or `cancelled`. */
export async function runSchedulerBench(
  flags: { readonly runs?: string | undefined },
  { signal, onProgress }: Omit<ClusterBenchContext, 'main'>,
): Promise<SchedulerReport> {
  const runs = parseRuns(flags.runs) ?? RUNS;
  const loads: SchedulerReport['loads'][number][] = [];
  for (const load of LOADS) {
    const sides = [];
    for (const size of SIZES) sides.push({ measure: await prepare(load, size), samples: [] as number[] });
    // The sizes alternate, so that both see the same machine load. The first round is a warm-up.
    for (let round = 0; round <= runs; round++) {
      onProgress?.((loads.length + round / (runs + 1)) / LOADS.length, load);
      await nextTurn();
      if (signal.aborted) throw new ZkraftError('cancelled', 'the benchmark was cancelled');
      for (const { measure, samples } of sides) samples.push(await measure());
    }
    const medians = sides.map(({ samples }) => spreadOf(samples.slice(1)).median);
    const [small = 0, large = 0] = medians;
    const sizes = SIZES.map((size, i) => ({ ...size, decision_us: significant(medians[i] ?? 0) }));
    loads.push({ load, sizes, ratio: significant(large / small) });
  }
  return { bench: 'scheduler', machine: describeMachine(), node: process.versions.node, runs, loads };
}

/** Brings a simulation to a steady state, and returns a function that measures the microseconds per decision. */
async function prepare(load: (typeof LOADS)[number], size: (typeof SIZES)[number]): Promise<() => Promise<number>> {
  const owners = Array.from({ length: size.owners }, (_, i) => {
    const proofMs = 100 + ((i * 37) % 900);
    return { name: `owner-${i}`, weight: 1 + (i % 3), priority: i % 10, proofMs, claimedMs: proofMs, proofBytes: 100 };
  });
  const simulation = new Simulation(owners, { count: size.workers, slots: SLOTS, chunkMax: 1 });
  const tasksEach = load === 'saturated' ? 1e9 : (size.workers * SLOTS) / 2 / size.owners;
  for (const { name } of owners) simulation.submit(name, tasksEach);
  while ((await simulation.schedule()) > 0);
  let submitted = 0;
  return async () => {
    const startedMs = performance.now() - simulation.outsideMs;
    for (let i = 0; i < DECISIONS; i++) {
      simulation.finishNext();
      if (load === 'half idle') simulation.submit(`owner-${submitted++ % size.owners}`, 1);
      const leased = await simulation.schedule();
      if (leased !== 1) throw new ZkraftError('bench_failed', `a scheduling pass leased ${leased} tasks instead of 1`);
    }
    return (1_000 * (performance.now() - simulation.outsideMs - startedMs)) / DECISIONS;
  };
}

export function schedulerReportLines({ machine, node, runs, loads }: SchedulerReport): string[] {
  return [
    `${machine.cpu}, ${machine.cores} cores, ${machine.platform}, Node ${node}`,
    `Time per scheduling decision by workers / owners; median of ${runs} runs of ${DECISIONS} decisions`,
    '',
    ...table([
      ['load', ...SIZES.map(({ workers, owners }) => `${workers} / ${owners}`), 'ratio'],
      ...loads.map(({ load, sizes, ratio }) => [
        load,
        ...sizes.map(({ decision_us }) => `${decision_us.toFixed(1)} µs`),
        ratio.toFixed(2),
      ]),
    ]),
  ];
}
