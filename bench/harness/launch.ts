/**
 * Measures one benchmark case over several launches. A launch starts a new process for each contender and takes samples
 * from the processes in turn.
 *
 * Taking turns exposes all contenders to the same background load, so the ratio of their times is more stable than the
 * times themselves. Several launches are needed because code and memory layout can make a process faster or slower for
 * its entire lifetime.
 */
import { ZkraftError } from '../../src/common/index.ts';
import type { ContenderSpec, ReadyContender, Sample, Side } from './contender.ts';
import { ContenderChild } from './contender-child.ts';

/** The operations that `measureCase` needs from a contender process. Tests supply a fake. */
export interface ContenderHandle {
  readonly ready: ReadyContender;
  sample(sample: number): Promise<Sample>;
  result(): Promise<string | undefined>;
  end(): Promise<void>;
  kill(): void;
}

export type StartContender = (spec: ContenderSpec, node: string, signal?: AbortSignal) => Promise<ContenderHandle>;

export interface CasePlan {
  /** One specification per side, in sampling order. */
  readonly specs: readonly ContenderSpec[];
  readonly launches: number;
  /** Number of samples per side in each launch. */
  readonly runs: number;
  /** Path of the Node binary. */
  readonly node: string;
  readonly signal?: AbortSignal;
  /**
   * Called each time all contenders have taken one more sample. `fraction` is the progress of the case, from 0 to 1.
   */
  readonly onRound?: (fraction: number) => void;
}

export interface SideSamples {
  readonly side: Side;
  readonly ready: ReadyContender;
  readonly samples: readonly Sample[];
}

/**
 * Collects the samples of every contender. Rejects with the errors of `ContenderChild.start`, or with `bench_failed` if
 * the contenders' outputs differ.
 */
export async function measureCase(
  plan: CasePlan,
  start: StartContender = ContenderChild.start,
): Promise<SideSamples[]> {
  const samplesBySide = plan.specs.map(() => [] as Sample[]);
  let ready: readonly ReadyContender[] = [];
  for (let launch = 0; launch < plan.launches; launch++) {
    const contenders: ContenderHandle[] = [];
    try {
      // Start sequentially, so that the warm-ups do not compete for the CPU.
      for (const spec of plan.specs) contenders.push(await start(spec, plan.node, plan.signal));
      ready = contenders.map((contender) => contender.ready);
      for (let run = 0; run < plan.runs; run++) {
        for (const [i, contender] of contenders.entries()) samplesBySide[i]?.push(await contender.sample(run));
        if (run === 0) await assertSameOutput(plan.specs, contenders);
        plan.onRound?.((launch + (run + 1) / plan.runs) / plan.launches);
      }
      for (const contender of contenders) await contender.end();
    } finally {
      for (const contender of contenders) contender.kill();
    }
  }
  return plan.specs.map(({ side }, i) => ({
    side,
    ready: ready[i] as ReadyContender,
    samples: samplesBySide[i] ?? [],
  }));
}

/** Throws `bench_failed` unless all sides that report an output report the same output. */
async function assertSameOutput(
  specs: readonly ContenderSpec[],
  contenders: readonly ContenderHandle[],
): Promise<void> {
  const results: (string | undefined)[] = [];
  for (const contender of contenders) results.push(await contender.result());
  const outputs = results.filter((text) => text !== undefined);
  if (new Set(outputs).size <= 1) return;
  const [spec] = specs;
  throw new ZkraftError(
    'bench_failed',
    `benchmark ${spec?.bench} ${JSON.stringify(spec?.params)} produced different outputs: ` +
      contenders.map((contender, i) => `${contender.ready.name} ${results[i]?.slice(0, 40)}`).join(', '),
  );
}
