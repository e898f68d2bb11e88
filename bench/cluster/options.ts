/** Parses and validates the flags of `zkraft bench cluster`. */
import { ZkraftError } from '../../src/common/index.ts';
import { parseCount } from '../options.ts';

/** Raw flag values from the command line. */
export interface ClusterBenchFlags {
  readonly seconds?: string | undefined;
  readonly workers?: string | undefined;
  readonly rate?: string | undefined;
  readonly history?: string | undefined;
  readonly tasks?: string | undefined;
}

export interface ClusterBenchOptions {
  /** Duration of each measured step. */
  readonly seconds: number;
  /** Worker counts to measure, in ascending order. */
  readonly workers: readonly number[];
  /** Tasks submitted per second in the latency and failover steps. Defaults to half the best measured throughput. */
  readonly rate: number | undefined;
  /**
   * Row counts of the tasks table at which to measure throughput, in ascending order. An empty list skips this step.
   */
  readonly history: readonly number[];
  /** Number of tasks in the final step, a long run that samples memory use. 0 skips that step. */
  readonly tasks: number;
}

const SECONDS = 15;
const SECONDS_MAX = 600;
const WORKERS: readonly number[] = [1, 8, 64];
const WORKERS_MAX = 64;
const RATE_MAX = 100_000;
const ROWS_MAX = 10_000_000;
const STEPS_MAX = 8;

/** Applies defaults to the flags. Throws `usage` for an invalid value. */
export function parseClusterBenchOptions(flags: ClusterBenchFlags): ClusterBenchOptions {
  return {
    seconds: parseCount('seconds', flags.seconds, SECONDS_MAX) ?? SECONDS,
    workers: flags.workers === undefined ? WORKERS : parseAscending('workers', flags.workers, WORKERS_MAX),
    rate: parseCount('rate', flags.rate, RATE_MAX),
    history: flags.history === undefined ? [] : parseAscending('history', flags.history, ROWS_MAX),
    tasks: parseCount('tasks', flags.tasks, ROWS_MAX) ?? 0,
  };
}

export function parseAscending(flag: string, text: string, max: number): number[] {
  const values = text.split(',').map((part) => parseCount(flag, part.trim(), max) as number);
  const isAscending = values.every((value, i) => i === 0 || value > (values[i - 1] ?? 0));
  if (isAscending && values.length <= STEPS_MAX) return values;
  throw new ZkraftError(
    'usage',
    `--${flag} ${text} is invalid; use up to ${STEPS_MAX} ascending, comma-separated integers`,
    {
      field: flag,
    },
  );
}
