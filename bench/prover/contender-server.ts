/**
 * Runs in a contender process. It prepares and warms up the contender, then takes one sample per request.
 *
 * Unless the contender reports the usage of another process, CPU time and peak memory are those of this process. CPU
 * time includes all threads, and peak memory includes start-up and warm-up.
 */
import { serve } from '../harness/child.ts';
import { ownPeakRssMb } from '../harness/external-process.ts';
import type { Sample } from '../harness/statistics.ts';
import type { Contender, ContenderFactory, ContenderSpec } from './contender.ts';

/** Contenders by name. Each is imported on demand, so that a measured process does not load the other side's code. */
type Contenders = Readonly<Record<string, () => Promise<ContenderFactory>>>;

export interface ContenderRequest extends ContenderSpec {
  readonly contender: string;
  /** Minimum number of untimed operations. */
  readonly warmUp: number;
}

export interface ReadyContender {
  readonly name: string;
  /** Node version, without the leading `v`. */
  readonly node: string;
}

/** Target duration of a sample when the harness chooses the number of operations. Shorter samples are too noisy. */
const SAMPLE_MS = 60;

async function timed(contender: Contender, sample: number, operations: number): Promise<Sample> {
  const cpuBefore = process.cpuUsage();
  const startedMs = performance.now();
  const external = await contender.run(sample, operations);
  const wallMs = performance.now() - startedMs;
  const { user, system } = process.cpuUsage(cpuBefore);
  const cpuMs = external === undefined ? (user + system) / 1000 : external.cpuMs;
  return {
    wallMs: wallMs / operations,
    cpuMs: cpuMs === undefined ? undefined : cpuMs / operations,
    peakRssMb: external === undefined ? ownPeakRssMb() : external.peakRssMb,
  };
}

/** Returns the number of operations that take about `SAMPLE_MS`. The trial runs also warm up the contender. */
async function calibrated(contender: Contender): Promise<number> {
  const grain = contender.grain ?? 1;
  for (let operations = grain; ; operations *= 2) {
    const { wallMs } = await timed(contender, 0, operations);
    const elapsedMs = wallMs * operations;
    if (elapsedMs >= SAMPLE_MS) return operations;
    if (elapsedMs >= SAMPLE_MS / 4) return Math.ceil((operations * SAMPLE_MS) / elapsedMs / grain) * grain;
  }
}

let contender: Contender;
let operations: number;

const methodsOf = (contenders: Contenders) => ({
  async start(request: ContenderRequest): Promise<ReadyContender> {
    const make = await contenders[request.contender]?.();
    if (make === undefined) throw new Error(`there is no contender named ${request.contender}`);
    contender = await make(request);
    operations = contender.operations ?? (await calibrated(contender));
    for (let done = 0; done < request.warmUp; done += operations) await timed(contender, done, operations);
    return { name: contender.name, node: process.versions.node };
  },
  sample: (sample: number) => timed(contender, sample, operations),
  result: () => contender.result?.(),
  close: () => contender.close(),
});
export type ContenderMethods = ReturnType<typeof methodsOf>;

/** Answers the calls of the parent process, which selects one of `contenders`. */
export const serveContenders = (contenders: Contenders): void => serve(methodsOf(contenders));
