/**
 * `npm run sim`: runs the Raft simulator.
 *
 *   npm run sim -- --seed 7 [--ticks 10000] [--trace 200]   run one seed and print the end of its trace
 *   npm run sim -- --seeds 1..1000 --ticks 10000            run many seeds; exit with 1 on a violation
 *   npm run sim -- --mutant NAME --seeds 1..50              run the seeds on a copy of the code with a deliberate bug
 *
 * A --seeds run without --mutant adds failing seeds to test/raft/simulator/failing-seeds.json, which the tests replay.
 */

import { readFileSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { join } from 'node:path';
import yargs from 'yargs';
import { hideBin } from 'yargs/helpers';
import { PACKAGE_ROOT } from '../../../src/common/index.ts';
import { MutantCheckout } from '../../mutation/checkout.ts';
import { MUTANTS } from '../../mutation/mutants.ts';
import { exitOnSignals } from '../../runner/run-file.ts';
import { COVERED, PROFILES, type ProfileName, type SearchResult, search, simulate } from './index.ts';

const FAILING_SEEDS_FILE = join(PACKAGE_ROOT, 'test/raft/simulator/failing-seeds.json');
const SHOWN_EVERY = 25;

const options = await yargs(hideBin(process.argv))
  .scriptName('npm run sim --')
  .option('seed', { type: 'number', describe: 'Run a single seed' })
  .option('seeds', { type: 'string', describe: 'Range of seeds to run, as FIRST..LAST', default: '1..100' })
  .option('ticks', {
    type: 'number',
    describe: 'Length of each run, in tenths of an election timeout',
    default: 10_000,
  })
  .option('profile', { choices: Object.keys(PROFILES) as ProfileName[], default: 'swarm' as ProfileName })
  .option('mutant', { choices: MUTANTS.map(({ id }) => id), describe: 'Run the seeds with this deliberate bug' })
  .option('processes', { type: 'number', describe: 'Number of parallel processes', default: availableParallelism() })
  .option('trace', { type: 'number', describe: 'Number of trailing trace lines to print with --seed', default: 0 })
  .check(({ ticks, seed, processes }) => {
    if (!(Number.isSafeInteger(ticks) && ticks > 0)) throw new Error('--ticks must be a positive integer');
    if (seed !== undefined && !Number.isSafeInteger(seed)) throw new Error('--seed must be an integer');
    if (!(Number.isSafeInteger(processes) && processes > 0)) throw new Error('--processes must be a positive integer');
    return true;
  })
  .strict()
  .parseAsync();

const printLine = (line: string): void => void process.stdout.write(`${line}\n`);

const mutant = MUTANTS.find(({ id }) => id === options.mutant);
if (mutant !== undefined) {
  const name = mutant.id;
  exitOnSignals();
  const checkout = new MutantCheckout();
  const workerPath = join(checkout.root, 'dist/test/raft/simulator/seed-process.js');
  const found = await checkout.withMutant(mutant, () =>
    find(seedsOf(options.seeds), { workerPath, stopAtFirstViolation: true }),
  );
  summarize(found);
  const [first] = found.violations;
  printLine(
    first === undefined ? `mutant ${name} was not caught` : `mutant ${name}: caught by ${first.violation?.invariant}`,
  );
  process.exit(first === undefined ? 0 : 1);
}

if (options.seed === undefined) {
  const found = await find(seedsOf(options.seeds), {});
  saveFailingSeeds(found);
  summarize(found);
  process.exit(found.violations.length > 0 ? 1 : 0);
}

const { seed, ticks, profile } = options;
const result = await simulate({ seed, ticks, profile, keepLines: options.trace });
for (const line of result.lines) printLine(line);
printLine(JSON.stringify(result.coverage));
printLine(
  `seed ${seed}: ${ticks} ticks, ${result.events} events, ${result.faults} faults, ${result.operations} operations, trace ${result.traceHash}`,
);
if (result.violation !== undefined) printLine(`VIOLATED ${result.violation.invariant}: ${result.violation.message}`);
process.exit(result.violation === undefined ? 0 : 1);

function seedsOf(range: string): number[] {
  const [, low, high] = /^(\d+)\.\.(\d+)$/.exec(range) ?? [];
  const from = Number(low);
  const count = Number(high) - from + 1;
  if (!(count > 0 && count <= 1_000_000)) {
    process.stderr.write(`--seeds is ${range}; use a range such as 1..100\n`);
    process.exit(2);
  }
  return Array.from({ length: count }, (_, i) => from + i);
}

function find(
  seeds: readonly number[],
  more: { workerPath?: string; stopAtFirstViolation?: boolean },
): Promise<SearchResult> {
  const { ticks, profile, processes } = options;
  return search({
    seeds,
    ticks,
    profile,
    processes,
    ...more,
    done: ({ seed, violation }, count) => {
      if (violation !== undefined) printLine(`seed ${seed}: VIOLATED ${violation.invariant}: ${violation.message}`);
      if (count % SHOWN_EVERY === 0) process.stderr.write(`${count} of ${seeds.length} seeds\n`);
    },
  });
}

function summarize({ seeds, faults, coverage, violations, operations }: SearchResult): void {
  for (const name of COVERED) printLine(`${name.padEnd(20)} ${String(coverage.count(name)).padStart(10)}`);
  const missing = coverage.missing();
  if (missing.length > 0) printLine(`not covered: ${missing.join(', ')}`);
  printLine(
    `${seeds} seeds x ${options.ticks} ticks: ${faults} faults, ${coverage.count('commits')} commits, ` +
      `${operations} operations, ${violations.length} violations`,
  );
}

function saveFailingSeeds({ violations }: SearchResult): void {
  if (violations.length === 0) return;
  const { ticks, profile } = options;
  const known = JSON.parse(readFileSync(FAILING_SEEDS_FILE, 'utf8')) as {
    seeds: { seed: number; ticks: number; profile: string }[];
  };
  const isKnown = (seed: number): boolean =>
    known.seeds.some((item) => item.seed === seed && item.ticks === ticks && item.profile === profile);
  for (const { seed, violation } of violations) {
    if (isKnown(seed)) continue;
    known.seeds.push({ seed, ticks, profile, ...{ violated: violation?.invariant } });
  }
  writeFileSync(FAILING_SEEDS_FILE, `${JSON.stringify(known, null, 2)}\n`);
}
