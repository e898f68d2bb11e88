/** The test runner behind `npm test` and the scripts of the other tiers. See test/README.md. */
import { randomInt } from 'node:crypto';
import { existsSync, mkdtempSync, readFileSync, realpathSync, rmSync } from 'node:fs';
import { availableParallelism, tmpdir } from 'node:os';
import { join, relative, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import yargs from 'yargs/yargs';
import { ensurePostgres } from '../../scripts/setup/postgres.ts';
import { describePostgresBinaries } from '../../src/dev/postgres/binaries.ts';
import { estimateMinutes, readDurations, recordDuration, slowestFirst } from './durations.ts';
import { NO_REASON, type TestResult } from './reporter.ts';
import { exitOnSignals, type FileResult, listTestFiles, runFile } from './run-file.ts';
import { withSourcePositions } from './source-maps.ts';
import {
  CI_TIERS,
  CPU_BUDGET_SECONDS,
  isIncluded,
  runsAlone,
  shareProcesses,
  TIERS,
  type Tier,
  tierOf,
} from './tiers.ts';
import { watchTests } from './watch.ts';

const FILE_TIMEOUT_MS = 15 * 60_000;
/** Longer than the deadlines within the release files, so that a missed deadline is reported with its own error. */
const RELEASE_FILE_TIMEOUT_MS = 40 * 60_000;
const NIGHTLY_FILE_TIMEOUT_MS = 120 * 60_000;
/** Leaves room below 2^31 for searches that use consecutive seeds. */
const SEED_MAX = 1_000_000_000;
const SLOWEST_FILES_SHOWN = 10;
/** Lines of each error that the summary repeats, because a CI service may keep only the end of the output. */
const ERROR_LINES_SHOWN = 8;

const options = await yargs(process.argv.slice(2))
  .scriptName('npm test --')
  .usage('$0 [PATH | WORD...]\n\nRuns the given test files and directories, and the files whose path contains a word.')
  .option('tier', {
    type: 'string',
    describe: `Comma-separated tiers: ${TIERS.join(', ')}`,
    defaultDescription: 'fast; with a PATH or WORD, the first three; release or nightly if only its files are given',
  })
  .option('size', {
    choices: ['small', 'full'] as const,
    describe: 'The size of the tests that have two',
    defaultDescription: 'full in a nightly run, otherwise small',
  })
  .option('seed', {
    type: 'number',
    describe: 'The seed of the randomized tests',
    defaultDescription: 'a new one in a nightly run, otherwise 1',
  })
  .option('exclude', { type: 'string', describe: 'Omit the files whose path matches this regular expression' })
  .option('shard', { type: 'string', describe: 'Run only one part of the selected files, such as 2/6' })
  .option('grep', { type: 'string', describe: 'Run only the tests whose title matches this regular expression' })
  .option('database', {
    choices: ['embedded', 'server'] as const,
    describe: 'The kind of database. A server is downloaded if necessary; without one, some tests are skipped',
    defaultDescription: 'server, except for the fast tier where none is installed',
  })
  .option('jobs', { type: 'number', describe: 'Number of files to run concurrently' })
  .option('share', {
    type: 'boolean',
    describe: 'Run several fast or integration files of a subsystem in one process',
    defaultDescription: 'true if whole tiers run at the small size',
  })
  .option('list', {
    type: 'boolean',
    describe: 'List the selected files without running them; for release and nightly, with their durations',
  })
  .option('record', {
    type: 'boolean',
    describe: 'Save the durations of the files that pass, so that the slowest start first',
  })
  .option('skip', {
    type: 'boolean',
    describe: 'Skip a test whose tool is missing. With --no-skip, such a test fails',
    defaultDescription: 'true, except for release and nightly tests that a WORD selects',
  })
  .option('verbose', { type: 'boolean', describe: 'Print every test with its duration, and all output' })
  .option('watch', { type: 'boolean', conflicts: 'record', describe: 'Build and run again after every edit' })
  .option('inspect', { type: 'boolean', conflicts: 'record', describe: 'Run one file, which waits for a debugger' })
  .option('inspect-port', { type: 'string', default: '9229', describe: 'The [HOST:]PORT for --inspect' })
  .parserConfiguration({ 'duplicate-arguments-array': false })
  .version(false)
  .strictOptions()
  .parseAsync();

const words = options._.map(String);
const paths = new Map(words.map((word) => [word, testPathOf(word)]));
const tiers = (options.tier?.split(',') as Tier[] | undefined) ?? defaultTiers();
const isNightly = tiers.includes('nightly');
const size = options.size ?? (isNightly ? 'full' : 'small');
const seed = options.seed ?? (isNightly ? randomInt(2, SEED_MAX) : 1);
const isSlow = size === 'full' || tiers.some((tier) => !CI_TIERS.includes(tier));
// Many tests spend time waiting, so one more file runs than there are cores. A slow file often uses several cores.
const jobs = options.jobs ?? (isSlow ? 2 : Math.min(availableParallelism() + 1, 8));
const maySkip = options.skip ?? !(isSlow && words.length > 0);
const [shard = 0, shards = 0] =
  /^(\d+)\/(\d+)$/
    .exec(options.shard ?? '1/1')
    ?.slice(1)
    .map(Number) ?? [];
if (!tiers.every((tier) => TIERS.includes(tier))) usageError(`--tier must be a list of ${TIERS.join(', ')}.`);
if (options.record && options.grep) usageError('--record requires whole files. Omit --grep.');
if (options.share && (options.record || options.grep)) usageError('Omit --share with --record or --grep.');
if (!Number.isInteger(jobs) || jobs < 1) usageError('--jobs must be a positive integer.');
if (!Number.isInteger(seed) || seed < 1 || seed > SEED_MAX)
  usageError(`--seed must be an integer from 1 to ${SEED_MAX}.`);
if (shard < 1 || shard > shards) usageError('--shard must be PART/PARTS, such as 2/6.');

const mayDownload = (path: string): boolean => isSlow || readFileSync(path, 'utf8').includes('/support/foreign-');
const seconds = (ms: number): string => `${(ms / 1000).toFixed(1).padStart(6)} s`;
const indent = (text: string): string => withSourcePositions(text).trimEnd().replaceAll(/^/gm, '    ');

const files = selectFiles();
// --record needs the duration of each file, and --grep would match the file names in a shared process.
const isShared = !options.record && !options.grep && (options.share ?? (words.length === 0 && !isSlow));
const processes = isShared ? shareProcesses(files) : files.map((path) => [path]);
if (options.inspect && files.length > 1) usageError(`--inspect requires one file. Choose from:\n${files.join('\n')}`);
/** Whether each test is printed as it ends, so that an interrupted file has still shown its results. */
const isLive = (options.verbose || options.inspect) && Math.min(jobs, files.length) === 1;
const reported = new Set<TestResult>();
if (options.list) console.log((isSlow ? listWithDurations() : files).join('\n'));
else if (options.watch) await watchTests([...process.argv.slice(2), '--no-watch']);
else summarize(await runAll());

function usageError(message: string): never {
  console.error(message);
  process.exit(2);
}

/**
 * Returns the file or directory in `test/` that an argument names, if any. The argument can be absolute, or relative to
 * the directory in which npm was called or to the root. It can name the compiled form, and end with `:LINE[:COLUMN]`.
 */
function testPathOf(argument: string): string | undefined {
  const given = argument.startsWith('file://') ? fileURLToPath(argument) : argument;
  return [process.env.INIT_CWD ?? '.', '.']
    .map((base) => resolve(base, given.replace(/(:\d+){1,2}$/, '')))
    .filter((path) => existsSync(path))
    .map(
      (path) =>
        relative('.', realpathSync(path))
          .replace(/^dist\//, '')
          .replace(/\.js$/, '.ts') || 'test',
    )
    .find((path) => `${path}/`.startsWith('test/'));
}

function selects(word: string, file: string): boolean {
  const path = paths.get(word);
  return path === undefined ? file.includes(word) : `${file}/`.startsWith(`${path}/`);
}

function defaultTiers(): readonly Tier[] {
  if (words.length === 0) return ['fast'];
  const hasEveryFile = (tier: Tier): boolean => words.every((word) => tierOf(paths.get(word) ?? word) === tier);
  const tier = (['release', 'nightly'] as const).find(hasEveryFile);
  return tier === undefined ? CI_TIERS : [tier];
}

/** Returns the files to run, in alphabetical order. Exits if a word selects none. */
function selectFiles(): string[] {
  const all = listTestFiles('.');
  const matching = all
    .filter((path) => words.length === 0 || words.some((word) => selects(word, path)))
    .filter((path) => tiers.some((tier) => isIncluded(path, tier)));
  const unmatched = words.find((word) => !matching.some((path) => selects(word, path)));
  if (unmatched !== undefined) {
    const others = new Set(all.filter((path) => selects(unmatched, path)).map(tierOf));
    const remedy = others.size > 0 ? ` Add --tier ${[...others].join()}.` : '';
    usageError(`No test file matches "${unmatched}" in these tiers: ${tiers.join(', ')}.${remedy}`);
  }
  const kept = matching.filter((path) => !(options.exclude && path.match(options.exclude)));
  // Dealing the files in order of duration gives the shards similar durations.
  const selected = slowestFirst(size, kept).filter((_, i) => i % shards === shard - 1);
  if (selected.length === 0) usageError('No test file is selected. Check --tier, --exclude and --shard.');
  return selected.sort();
}

function listWithDurations(): string[] {
  const durations = readDurations(size);
  const lines = files.map((path) => `${(path in durations ? `${durations[path]} s` : 'unknown').padStart(9)}  ${path}`);
  const unrecorded = files.filter((path) => !(path in durations)).length;
  const total = `${files.length} files, about ${estimateMinutes(size, files, jobs)} min with --jobs ${jobs}`;
  return [...lines, '', unrecorded > 0 ? `${total}, without ${unrecorded} unrecorded` : total];
}

/** Returns whether a run shows how long its file takes. In a slow file, a skipped test can be most of that time. */
function isRepresentative(result: FileResult): boolean {
  return (isSlow ? failSkipped(result) : result).tests.every(({ status }) => status !== 'failed');
}

function fileTimeoutMs(): number {
  if (isNightly || size === 'full') return NIGHTLY_FILE_TIMEOUT_MS;
  return isSlow ? RELEASE_FILE_TIMEOUT_MS : FILE_TIMEOUT_MS;
}

function printSeed(): void {
  if (seed !== 1) console.log(`Seed ${seed}. To repeat the same random cases, add --seed ${seed} --size ${size}.`);
}

/** Turns skipped tests into failures. A test that is skipped without a reason is for another platform, and stays so. */
function failSkipped(result: FileResult): FileResult {
  const tests = result.tests.map((test) =>
    test.status === 'skipped' && test.detail !== NO_REASON
      ? { ...test, status: 'failed' as const, detail: `The test was requested, but cannot run: ${test.detail}` }
      : test,
  );
  return { ...result, tests };
}

async function runAll(): Promise<FileResult[]> {
  exitOnSignals();
  const prefersServer = files.some((path) => isSlow || tierOf(path) !== 'fast') || (await describePostgresBinaries());
  const isEmbedded = options.database === undefined ? !prefersServer : options.database === 'embedded';
  if (isEmbedded)
    console.log('Using the embedded database. The summary lists the tests that need a PostgreSQL server.');
  // Holds the embedded databases, and the tarballs that the files of this run share.
  const runDir = mkdtempSync(join(tmpdir(), 'zkraft-test-'));
  process.on('exit', () => rmSync(runDir, { recursive: true, force: true, maxRetries: 3 }));
  // Start one PostgreSQL server for all files to share. If only one file is selected, that file starts its own server
  // on demand. If PostgreSQL is unavailable, only the tests that need a database fail.
  const postgres = isEmbedded
    ? undefined
    : await ensurePostgres()
        .then(async () =>
          files.length > 1
            ? (await import('../support/postgres.ts')).startSharedPostgres({ hasSlowTests: isSlow })
            : undefined,
        )
        .catch((error: Error) => void console.error(error.message));
  const server = isEmbedded ? undefined : await describePostgresBinaries();
  const database = server ? `PostgreSQL ${server.version} from ${server.source}` : 'no PostgreSQL server';
  console.log(`Node ${process.version} on ${process.platform}-${process.arch}, ${database}`);
  if (processes.length > 1) {
    console.log(`Running ${files.length} files in ${processes.length} processes. Each process reports when it ends.`);
  }
  printSeed();
  const run = {
    root: process.cwd(),
    timeoutMs: fileTimeoutMs(),
    inspect: options.inspect ? options.inspectPort : undefined,
    titlePattern: options.grep,
    env: {
      ZKRAFT_TEST_RUN_DIR: runDir,
      ZKRAFT_TEST_EMBEDDED: isEmbedded ? runDir : undefined,
      ZKRAFT_TEST_POSTGRES: postgres?.connectionString(),
      ZKRAFT_TEST_SIZE: size,
      ZKRAFT_TEST_SEED: String(seed),
    },
  };
  const results: FileResult[] = [];
  const runQueue = async (queue: string[][], job: number): Promise<void> => {
    while (queue.length > 0) {
      // Odd-numbered jobs leave end-to-end files for last, so that fewer multi-process clusters run at the same time.
      const next = job % 2 === 0 ? 0 : queue.findIndex(([path = '']) => tierOf(path) !== 'e2e');
      const [path = '', ...others] = queue.splice(Math.max(next, 0), 1).flat();
      // Node parses the extra CA certificates whenever a process starts, and the tests start hundreds of processes.
      const env = [path, ...others].some(mayDownload) ? run.env : { ...run.env, NODE_EXTRA_CA_CERTS: undefined };
      const outcome = await runFile(path, {
        ...run,
        env,
        others,
        onTest: isLive ? reportTest : undefined,
      });
      const result = maySkip ? outcome : failSkipped(outcome);
      if (options.record && isRepresentative(result)) recordDuration(size, path, result.durationMs);
      results.push(result);
      report(result, results.length);
    }
  };
  const concurrent = slowestFirst(size, processes).filter((paths) => !paths.some(runsAlone));
  const alone = processes.filter((paths) => paths.some(runsAlone));
  try {
    await Promise.all(Array.from({ length: jobs }, (_, job) => runQueue(concurrent, job)));
    await runQueue(alone, 0);
  } finally {
    await postgres?.stop();
  }
  return results;
}

function describeProcess(firstPath: string): string {
  const [, ...others] = processes.find(([path]) => path === firstPath) ?? [];
  return others.length === 0 ? firstPath : `${firstPath} and ${others.length} more`;
}

function reportTest(test: TestResult): void {
  reported.add(test);
  console.log(`  ${test.status} ${seconds(test.durationMs)}  ${test.title}`);
  if (test.status === 'failed') console.log(indent(test.detail ?? ''));
}

function report({ path, durationMs, cpuMs, tests, output }: FileResult, finished: number): void {
  const hasFailed = tests.some(({ status }) => status === 'failed');
  const progress = `${finished}/${processes.length}`.padStart(7);
  const cpu = cpuMs === undefined ? '' : ` ${seconds(cpuMs)} CPU`;
  console.log(`${progress} ${hasFailed ? 'FAIL' : 'ok  '} ${seconds(durationMs)}${cpu}  ${describeProcess(path)}`);
  for (const test of tests) {
    if (!reported.has(test) && (options.verbose || test.status === 'failed')) reportTest(test);
  }
  if (output !== '' && (hasFailed || isSlow || options.verbose)) console.log(indent(output));
}

/** Returns a line with the CPU time of a tier and its budget, if both are known. */
function describeCpuTime(tier: Tier, results: readonly FileResult[]): string[] {
  const cpuMs = results.filter(({ path }) => tierOf(path) === tier).reduce((sum, { cpuMs = 0 }) => sum + cpuMs, 0);
  const budgetSeconds = CPU_BUDGET_SECONDS[tier];
  if (cpuMs === 0 || budgetSeconds === undefined) return [];
  const verdict = cpuMs > budgetSeconds * 1000 ? 'OVER' : 'within';
  return [`${seconds(cpuMs)}  ${tier}, ${verdict} its budget of ${budgetSeconds} s`];
}

function summarize(results: readonly FileResult[]): void {
  const section = (heading: string, lines: readonly string[]): void => {
    if (lines.length > 0) console.log(`\n${heading}:\n${indent([...new Set(lines)].join('\n'))}`);
  };
  const tests = results.flatMap(({ path, tests }) => tests.map((test) => ({ path, ...test })));
  const withStatus = (status: string) => tests.filter((test) => test.status === status);
  const [passed, failed, skipped] = [withStatus('passed'), withStatus('failed'), withStatus('skipped')];
  if (results.length > SLOWEST_FILES_SHOWN) {
    const slowest = results.toSorted((a, b) => b.durationMs - a.durationMs).slice(0, SLOWEST_FILES_SHOWN);
    section(
      'Slowest files',
      slowest.map(({ path, durationMs }) => `${seconds(durationMs)}  ${describeProcess(path)}`),
    );
  }
  if (words.length === 0 && !isSlow)
    section(
      'CPU time',
      tiers.flatMap((tier) => describeCpuTime(tier, results)),
    );
  for (const reason of new Set(skipped.map(({ detail }) => detail))) {
    section(
      `Skipped (${reason})`,
      skipped.flatMap(({ path, title, detail }) => (detail === reason ? `${path}: ${title}` : [])),
    );
  }
  section(
    'Failed',
    failed.map(({ path, title, detail = '' }) =>
      [`${path}: ${title}`, ...detail.split('\n', ERROR_LINES_SHOWN)].join('\n    '),
    ),
  );
  console.log(`\nFinished in ${seconds(performance.now()).trim()}`);
  printSeed();
  console.log(`${passed.length} passed, ${failed.length} failed, ${skipped.length} skipped`);
  if (tests.length === 0) console.error('No test ran. Check the --grep pattern.');
  if (failed.length > 0 || tests.length === 0) process.exitCode = 1;
}
