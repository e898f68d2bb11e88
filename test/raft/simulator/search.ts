/** Runs many seeds in parallel child processes and aggregates the results. */
import { type ChildProcess, fork } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { Coverage } from './coverage.ts';
import type { ProfileName } from './profile.ts';
import type { SimulationResult } from './run.ts';

export interface SearchOptions {
  readonly seeds: readonly number[];
  readonly ticks: number;
  readonly profile: ProfileName;
  readonly processes: number;
  /** Whether to start no further seeds after the first violation. Seeds that are already running still finish. */
  readonly stopAtFirstViolation?: boolean;
  /** Path of the child script, for running a mutated copy of the code. */
  readonly workerPath?: string;
  readonly done?: (result: SimulationResult, count: number) => void;
}

export interface SearchResult {
  readonly seeds: number;
  readonly events: number;
  readonly faults: number;
  readonly operations: number;
  readonly coverage: Coverage;
  readonly violations: readonly SimulationResult[];
  readonly traceHashes: ReadonlyMap<number, string>;
}

const WORKER = fileURLToPath(new URL('./seed-process.js', import.meta.url));
/** Real time after which the simulation of one seed is assumed to be stuck. */
const SEED_LIMIT_MS = 180_000;

export async function search(options: SearchOptions): Promise<SearchResult> {
  const coverage = new Coverage();
  const violations: SimulationResult[] = [];
  const traceHashes = new Map<number, string>();
  const sums = { events: 0, faults: 0, operations: 0 };
  const waiting = [...options.seeds];
  const take = (): number | undefined =>
    options.stopAtFirstViolation === true && violations.length > 0 ? undefined : waiting.shift();
  const add = (result: SimulationResult): void => {
    coverage.merge(result.coverage);
    traceHashes.set(result.seed, result.traceHash);
    sums.events += result.events;
    sums.faults += result.faults;
    sums.operations += result.operations;
    if (result.violation !== undefined) violations.push(result);
    options.done?.(result, traceHashes.size);
  };
  const searches = Array.from({ length: Math.min(options.processes, waiting.length) }, () =>
    searchInTurn(options, take, add),
  );
  await Promise.all(searches);
  return { seeds: traceHashes.size, ...sums, coverage, violations, traceHashes };
}

/** Runs seeds sequentially in one child process, and starts a new process after a crash or hang. */
async function searchInTurn(
  { ticks, profile, workerPath = WORKER }: SearchOptions,
  take: () => number | undefined,
  add: (result: SimulationResult) => void,
): Promise<void> {
  let child: ChildProcess | undefined;
  try {
    for (let seed = take(); seed !== undefined; seed = take()) {
      child ??= fork(workerPath, { execArgv: [], stdio: ['ignore', 'inherit', 'inherit', 'ipc'] });
      const result = await runSeed(child, { seed, ticks, profile });
      if (result === undefined) {
        child.kill('SIGKILL');
        child = undefined;
      }
      add(result ?? crashResult(seed, ticks));
    }
  } finally {
    child?.kill();
  }
}

/** Runs one seed in the child. Resolves to `undefined` if the child exits or times out. */
function runSeed(child: ChildProcess, request: object): Promise<SimulationResult | undefined> {
  return new Promise((resolve) => {
    const settle = (result: SimulationResult | undefined): void => {
      clearTimeout(timer);
      child.removeAllListeners();
      resolve(result);
    };
    const timer = setTimeout(settle, SEED_LIMIT_MS, undefined);
    child.once('message', (result) => settle(result as SimulationResult));
    child.once('exit', () => settle(undefined));
    child.once('error', () => settle(undefined));
    child.send(request);
  });
}

const crashResult = (seed: number, ticks: number): SimulationResult => ({
  seed,
  ticks,
  traceHash: '',
  events: 0,
  faults: 0,
  operations: 0,
  coverage: new Coverage().toJSON(),
  violation: { invariant: 'no-fault', message: `the simulation crashed or exceeded ${SEED_LIMIT_MS / 1_000} s` },
  lines: [],
});
