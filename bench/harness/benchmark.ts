/** The interface of a benchmark, and the work that all benchmarks share: flags, clean-up, cancellation and the report. */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Client } from '../../src/client/index.ts';
import { VERSION, ZkraftError } from '../../src/common/index.ts';
import type { Config, SettingKey } from '../../src/config/index.ts';
import { type OptionTable, parseFlags, type ValuesOf } from './flags.ts';
import { describeMachine, disturbanceWarnings, probeOtherLoad } from './machine.ts';
import { type Findings, REPORT_VERSION, type Report } from './report.ts';
import { mean, sum } from './statistics.ts';

export interface Environment {
  /** The command that starts another `zkraft` process. */
  readonly main: { readonly command: string; readonly args: readonly string[] };
  /** Directory in which keys and circuits are kept between runs. */
  readonly dataDir: string;
  readonly config: Config;
  /** The user's name for the run, or the empty string. */
  readonly label: string;
  /** Creates a client for a gateway, with the user's API key and CA. */
  readonly connect: (url: string) => Promise<Client>;
  readonly signal: AbortSignal;
  /** `fraction` runs from 0 to 1. `stage` tells a person what is happening, as in "starting the cluster". */
  readonly onProgress: (fraction: number, stage: string) => void;
}

export interface BenchContext extends Environment {
  /** Temporary directory, which the harness removes after the run. */
  readonly workDir: string;
  /**
   * Saves the findings so far, so that an interrupted run keeps them. It also samples the machine's load, so none of
   * the benchmark's processes may be running.
   */
  readonly save: (findings: Findings) => Promise<void>;
}

export interface Benchmark {
  readonly name: string;
  readonly summary: string;
  /** The descriptions of the positional arguments, by name. */
  readonly positionals?: Readonly<Record<string, string>>;
  readonly options: OptionTable;
  /** The flags that only `--help-all` shows. */
  readonly rareFlags?: readonly string[];
  /** The settings that the benchmark reads, besides the data directory. Each gets its usual flag. */
  readonly settings?: readonly SettingKey[];
  /**
   * Runs the benchmark. Calls `onReport` with any partial reports, and then with the whole report. Rejects with `usage`
   * for an invalid flag, `cancelled` after the signal aborts, and `bench_failed` if a process fails or a result is wrong,
   * unless the report can list that among its `failures`.
   */
  run(
    flags: Readonly<Record<string, unknown>>,
    environment: Environment,
    onReport: (report: Report) => Promise<void>,
  ): Promise<Report>;
}

interface Definition<Table extends OptionTable> extends Pick<Benchmark, 'name' | 'summary' | 'settings' | 'rareFlags'> {
  readonly options: Table;
  /** Imports the function that takes the measurements. */
  load(): Promise<(options: ValuesOf<Table>, context: BenchContext) => Promise<Findings>>;
}

export function benchmark<Table extends OptionTable>({ load, ...definition }: Definition<Table>): Benchmark {
  return {
    ...definition,
    async run(flags, environment, onReport) {
      const options = parseFlags(definition.options, flags);
      const measure = await load();
      const date = new Date().toISOString();
      const probes = [await probeOtherLoad()];
      const reportOf = async ({ otherLoadPercent, ...findings }: Findings): Promise<Report> => {
        if (otherLoadPercent === undefined) probes.push(await probeOtherLoad());
        const other_load_percent = otherLoadPercent ?? Math.round(mean(probes));
        const disturbingLoad = findings.isRemote ? 0 : other_load_percent;
        return {
          report_version: REPORT_VERSION,
          bench: definition.name,
          label: environment.label,
          version: VERSION,
          date,
          machine: { ...describeMachine(), other_load_percent },
          node: process.versions.node,
          ...findings,
          warnings: [...disturbanceWarnings(disturbingLoad, findings.results[0]), ...(findings.warnings ?? [])],
        };
      };
      const workDir = await mkdtemp(join(tmpdir(), 'zkraft-bench-'));
      try {
        const save = async (findings: Findings) => onReport(await reportOf(findings));
        const report = await reportOf(await measure(options, { ...environment, workDir, save }));
        await onReport(report);
        return report;
      } catch (error) {
        const isCancelled = environment.signal.aborted && !(error instanceof CleanUpError);
        throw isCancelled ? new ZkraftError('cancelled', 'the benchmark was cancelled') : error;
      } finally {
        await rm(workDir, { recursive: true, force: true, maxRetries: 3 });
      }
    },
  };
}

/** Returns the context for part `index` of a run. `parts` is the number of equal parts, or the duration of each. */
export function partOf(context: BenchContext, index: number, parts: number | readonly number[]): BenchContext {
  const durations = typeof parts === 'number' ? new Array<number>(parts).fill(1) : parts;
  const [before, own = 0, total] = [sum(durations.slice(0, index)), durations[index], sum(durations)];
  return { ...context, onProgress: (fraction, stage) => context.onProgress((before + fraction * own) / total, stage) };
}

/** Says what a benchmark has left behind. It is reported also after a cancellation. */
export class CleanUpError extends ZkraftError {}

export const failure = (message: string): ZkraftError => new ZkraftError('bench_failed', message);
