/**
 * Compares two contenders over several launches. A launch starts a new process for each contender and takes samples
 * from the processes in turn.
 *
 * Taking turns exposes both contenders to the same background load, so the ratio of their times is more stable than the
 * times themselves. Several launches are needed because code and memory layout can make a process faster or slower for
 * its entire lifetime. A launch therefore counts as one sample.
 */
import { failure } from '../harness/benchmark.ts';
import { Child } from '../harness/child.ts';
import type { Row } from '../harness/report.ts';
import { mean, roundsOf, type Sample, timingOf } from '../harness/statistics.ts';
import type { ContenderMethods, ContenderRequest, ReadyContender } from './contender-server.ts';

/** A contender in its own process, after its warm-up. */
export interface RunningContender {
  readonly ready: ReadyContender;
  sample(sample: number): Promise<Sample>;
  result(): Promise<string | undefined>;
  close(): Promise<void>;
}

/** Starts a contender of `script` with the Node executable `node`. Rejects with the errors of `Child.call`. */
export async function startContender(
  request: ContenderRequest,
  node: string,
  signal: AbortSignal,
  script = new URL('./contender-process.js', import.meta.url),
): Promise<RunningContender> {
  const child = new Child<ContenderMethods>({ name: `the process of ${request.contender}`, script, node, signal });
  try {
    return {
      ready: await child.call('start', request),
      sample: (sample) => child.call('sample', sample),
      result: () => child.call('result'),
      close: () => child.close(),
    };
  } catch (error) {
    await child.close();
    throw error;
  }
}

export interface Sampling {
  readonly launches: number;
  /** Number of samples per contender in each launch. */
  readonly runs: number;
  /** Called after each round of samples. `fraction` runs from 0 to 1. */
  readonly onRound: (fraction: number) => void;
}

export interface Side {
  readonly ready: ReadyContender;
  /** One sample for each launch. */
  readonly samples: Sample[];
}

/** Collects the samples of each contender that `starts` launches. Rejects with `bench_failed` if their outputs differ. */
export async function compare(
  starts: readonly (() => Promise<RunningContender>)[],
  { launches, runs, onRound }: Sampling,
): Promise<Side[]> {
  const sides: Side[] = [];
  for (let launch = 0; launch < launches; launch++) {
    const contenders: RunningContender[] = [];
    try {
      // Start sequentially, so that the warm-ups do not compete for the CPU.
      for (const start of starts) contenders.push(await start());
      const taken = contenders.map((): Sample[] => []);
      for (let run = 0; run < runs; run++) {
        for (const [i, { sample }] of contenders.entries()) taken[i]?.push(await sample(run));
        if (run === 0) await assertSameOutput(contenders);
        onRound((launch + (run + 1) / runs) / launches);
      }
      for (const [i, { ready }] of contenders.entries()) {
        sides[i] ??= { ready, samples: [] };
        sides[i].samples.push(summaryOf(taken[i] ?? []));
      }
    } finally {
      for (const contender of contenders) await contender.close();
    }
  }
  return sides;
}

/** Returns a row for each side. The first is zkraft, and the others are its baselines. */
export const rowsOf = (sides: readonly Side[]): Row[] =>
  sides.map(({ ready, samples }, i) => ({
    name: ready.name,
    baseline: i > 0,
    figures: timingOf(samples, i === 0 ? undefined : sides[0]?.samples),
    rounds: roundsOf(samples),
  }));

/** Summarises the samples of one process as one. */
export function summaryOf(samples: readonly Sample[]): Sample {
  const cpuTimes = samples.flatMap(({ cpuMs }) => cpuMs ?? []);
  return {
    wallMs: mean(samples.map(({ wallMs }) => wallMs)),
    cpuMs: cpuTimes.length > 0 ? mean(cpuTimes) : undefined,
    peakRssMb: samples.at(-1)?.peakRssMb,
  };
}

/** Throws `bench_failed` unless all contenders that report an output report the same output. */
async function assertSameOutput(contenders: readonly RunningContender[]): Promise<void> {
  const outputs: (string | undefined)[] = [];
  for (const contender of contenders) outputs.push(await contender.result());
  if (new Set(outputs.filter((text) => text !== undefined)).size <= 1) return;
  const listed = contenders.map(({ ready }, i) => `${ready.name} ${outputs[i]?.slice(0, 40)}`);
  throw failure(`the compared implementations produced different outputs: ${listed.join(', ')}`);
}
