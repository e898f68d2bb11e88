/** Validates the flags of `zkraft bench`. */
import { availableParallelism } from 'node:os';
import { ZkraftError } from '../src/common/index.ts';
import { KERNEL_CHOICES, type KernelChoice } from '../src/prover/index.ts';
import { BENCHES, type BenchName } from './registry.ts';

/** Unparsed flag values. */
export interface BenchFlags {
  readonly depth?: string | undefined;
  readonly threads?: string | undefined;
  readonly batch?: string | undefined;
  readonly trees?: string | undefined;
  readonly kernel?: string | undefined;
  readonly runs?: string | undefined;
  readonly launches?: string | undefined;
  readonly node?: string | undefined;
}

export interface BenchOptions {
  /** Benchmarks to run, in the order in which `BENCHES` lists them. */
  readonly names: readonly BenchName[];
  readonly depth: number;
  readonly threads: number;
  /** Number of proofs per batch, or of leaves per proof for `bench append`. */
  readonly batch: number;
  /** Tree sizes for `bench gpu`, as base-2 logarithms of the leaf count. */
  readonly trees: readonly number[];
  /** Kernel tier that zkraft uses for proving. */
  readonly kernel: KernelChoice;
  /** Samples per contender each time its process is launched. Undefined selects each benchmark's default. */
  readonly runs: number | undefined;
  readonly launches: number;
  /** Paths of Node executables. The benchmarks run once per executable, and each run produces a report. */
  readonly nodes: readonly string[];
}

/** Default depth of the Merkle tree (`--depth`). */
const DEPTH = 20;
export const DEPTH_MAX = 32;
/** Maximum for `--threads`, equal to the prover's thread limit. */
const THREADS_MAX = 64;
/**
 * Default number of times that each contender process is started. With three launches, one process with an unfavourable
 * memory layout does not determine the median.
 */
const LAUNCHES = 3;
const COUNT_MAX = 1_000;
const BATCH = 256;
const TREES = '16,18,20,22,24';
const TREES_MAX = 24;

/** Parses the benchmark name and flags. Throws `invalid_depth` for a bad `--depth`, and `usage` for other errors. */
export function parseBenchOptions(name: string, flags: BenchFlags): BenchOptions {
  const names = namesOf(name);
  return {
    names,
    depth: parseCount('depth', flags.depth, DEPTH_MAX, 'invalid_depth') ?? DEPTH,
    threads: parseThreads(flags.threads),
    batch: parseCount('batch', flags.batch, COUNT_MAX) ?? BATCH,
    trees: (flags.trees ?? TREES).split(',').map((text) => parseCount('trees', text, TREES_MAX) as number),
    kernel: kernelOf(flags.kernel),
    runs: parseRuns(flags.runs),
    launches: parseCount('launches', flags.launches, COUNT_MAX) ?? LAUNCHES,
    nodes: nodesOf(flags.node),
  };
}

export const parseThreads = (text: string | undefined): number =>
  parseCount('threads', text, THREADS_MAX) ?? Math.min(THREADS_MAX, availableParallelism());

export const parseRuns = (text: string | undefined): number | undefined => parseCount('runs', text, COUNT_MAX);

function namesOf(name: string): readonly BenchName[] {
  const all = Object.keys(BENCHES) as BenchName[];
  if (name === 'all') return all.filter((known) => !BENCHES[known].needsGpu && !BENCHES[known].circuitId);
  const found = all.find((known) => known === name);
  if (found) return [found];
  throw new ZkraftError(
    'usage',
    `unknown benchmark ${name}; choose one of ${all.join(', ')}, all, circuits, cluster or trees`,
    {
      field: 'name',
    },
  );
}

function kernelOf(text = 'auto'): KernelChoice {
  const found = KERNEL_CHOICES.find((choice) => choice === text);
  if (found) return found;
  throw new ZkraftError('usage', `--kernel must be one of ${KERNEL_CHOICES.join(', ')}; received ${text}`, {
    field: 'kernel',
  });
}

function nodesOf(text: string | undefined): readonly string[] {
  if (text === undefined) return [process.execPath];
  const paths = text.split(',').map((path) => path.trim());
  if (paths.every((path) => path !== '')) return paths;
  throw new ZkraftError('usage', '--node must be a comma-separated list of paths to Node executables', {
    field: 'node',
  });
}

export function parseCount(
  flag: string,
  text: string | undefined,
  max: number,
  code: 'usage' | 'invalid_depth' = 'usage',
): number | undefined {
  if (text === undefined) return undefined;
  const value = /^[1-9]\d{0,7}$/.test(text) ? Number(text) : 0;
  if (value >= 1 && value <= max) return value;
  throw new ZkraftError(code, `--${flag} must be an integer from 1 to ${max}; received ${text}`, { field: flag });
}

export const usage = (flag: string, reason: string): ZkraftError =>
  new ZkraftError('usage', `--${flag} ${reason}`, { field: flag });

/** Parses a comma-separated list of names, and returns the names in the order of `allowed`. */
export function parseNames<Name extends string>(
  flag: string,
  text: string | undefined,
  allowed: readonly Name[],
  defaults = allowed,
): readonly Name[] {
  if (text === undefined) return defaults;
  const names = new Set(text.split(',').map((name) => name.trim()));
  const selected = allowed.filter((name) => names.has(name));
  if (selected.length === names.size) return selected;
  throw usage(flag, `must be a comma-separated list of ${allowed.join(', ')}; received ${text}`);
}
