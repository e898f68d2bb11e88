/** The test runner behind `npm test`, `npm run test:integration` and `npm run test:long`. See test/README.md. */
import { existsSync, mkdtempSync, readFileSync, realpathSync, rmSync } from 'node:fs';
import { availableParallelism, tmpdir } from 'node:os';
import { join, relative, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import yargs from 'yargs';
import { ensurePostgres } from '../../scripts/setup/postgres.ts';
import { describePostgresBinaries } from '../../src/dev/postgres/binaries.ts';
import { readDurations, recordDuration, slowestFirst } from './durations.ts';
import { GROUPS, groupOf, listLongFiles, minutesOf } from './groups.ts';
import { NO_REASON, type TestResult } from './reporter.ts';
import { exitOnSignals, type FileResult, listTestFiles, runFile } from './run-file.ts';
import { withSourcePositions } from './source-maps.ts';
import { watchTests } from './watch.ts';

const TIERS = ['long', 'e2e', 'integration', 'fast'];
const FILE_TIMEOUT_MS = 10 * 60_000;
const LONG_FILE_TIMEOUT_MS = 120 * 60_000;
const SLOWEST_FILES_SHOWN = 10;
/** Lines of each error that the summary repeats, because a CI service may keep only the end of the output. */
const ERROR_LINES_SHOWN = 8;

const options = await yargs(process.argv.slice(2))
  .scriptName('npm test --')
  .usage('$0 [PATH | WORD...]\n\nRuns the given test files and directories, and the files whose path contains a word.')
  .option('tier', {
    type: 'string',
    describe: `Comma-separated tiers: ${TIERS.join(', ')}`,
    defaultDescription: 'fast; with a PATH or WORD, all except long; long if only long files are given',
  })
  .option('group', {
    type: 'string',
    choices: GROUPS.map(({ name }) => name),
    describe: 'Run only this group of the long tier',
  })
  .option('grep', { type: 'string', describe: 'Run only the tests whose title matches this regular expression' })
  .option('database', {
    choices: ['embedded', 'server'] as const,
    describe: 'The kind of database. A server is downloaded if necessary; without one, some tests are skipped',
    defaultDescription: 'server, except for the fast tier where none is installed',
  })
  .option('jobs', { type: 'number', describe: 'Number of files to run concurrently' })
  .option('list', {
    type: 'boolean',
    describe: 'List the selected files without running them; long ones by group, with durations',
  })
  .option('record', {
    type: 'boolean',
    describe: 'Save the durations of the files that pass, so that the slowest start first',
  })
  .option('skip', {
    type: 'boolean',
    describe: 'Skip a test whose tool is missing. With --no-skip, such a test fails',
    defaultDescription: 'true, except for long tests that a WORD or --group selects',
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
const namesLongFiles = words.every((word) => paths.get(word)?.endsWith('.long.test.ts'));
const selectedTiers = namesLongFiles ? 'long' : 'fast,integration,e2e';
const tiers = (options.tier ?? (words.length > 0 ? selectedTiers : 'fast')).split(',');
const isLong = tiers.includes('long');
const group = GROUPS.find(({ name }) => name === options.group);
// By default, the number of concurrent files is the number of cores plus one, up to 8, because many tests spend time
// waiting. Most long tests run one file at a time, because a single file can use every core.
const jobs = options.jobs ?? (isLong ? (group?.jobs ?? 1) : Math.min(availableParallelism() + 1, 8));
const maySkip = options.skip ?? !(isLong && (words.length > 0 || group !== undefined));
if (!tiers.every((tier) => TIERS.includes(tier))) usageError(`--tier must be a list of ${TIERS.join(', ')}.`);
if (group !== undefined && !isLong)
  usageError('Groups belong to the long tier. Use npm run test:long -- --group NAME.');
if (options.record && options.grep) usageError('--record requires whole files. Omit --grep.');
if (!Number.isInteger(jobs) || jobs < 1) usageError('--jobs must be a positive integer.');

const tierOf = (path: string): string => TIERS.find((tier) => path.endsWith(`.${tier}.test.ts`)) ?? 'fast';
const mayDownload = (path: string): boolean => isLong || readFileSync(path, 'utf8').includes('/support/foreign-');
const seconds = (ms: number): string => `${(ms / 1000).toFixed(1).padStart(6)} s`;
const indent = (text: string): string => withSourcePositions(text).trimEnd().replaceAll(/^/gm, '    ');

const longFiles = isLong ? listLongFiles() : [];
const files = listTestFiles('.')
  .filter((path) => words.length === 0 || words.some((word) => selects(word, path)))
  .filter((path) => tiers.includes(tierOf(path)) || longFiles.includes(path))
  .filter((path) => group === undefined || groupOf(path) === group);
const unmatched = words.filter((word) => !files.some((path) => selects(word, path)));
if (files.length === 0 || unmatched.length > 0) {
  usageError(
    `No test file matches "${unmatched.join(' ')}" in ${group ? `the group ${group.name}` : `these tiers: ${tiers.join(', ')}. For long tests, use npm run test:long`}.`,
  );
}
if (options.inspect && files.length > 1) usageError(`--inspect requires one file. Choose from:\n${files.join('\n')}`);
/** Whether each test is printed as it ends, so that an interrupted file has still shown its results. */
const isLive = (options.verbose || options.inspect) && Math.min(jobs, files.length) === 1;
const reported = new Set<TestResult>();
if (options.list) console.log((isLong ? listGroups() : files).join('\n'));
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

function listGroups(): string[] {
  const durations = readDurations(true);
  const lines: string[] = [];
  const headings: string[] = [];
  for (const each of GROUPS) {
    const paths = files.filter((path) => groupOf(path) === each);
    if (paths.length === 0) continue;
    const needs = each.needs.length > 0 ? `; needs ${each.needs.join(', ')}` : '';
    const unknown = paths.filter((path) => !(path in durations)).length;
    const time = `about ${minutesOf(paths, each.jobs)} min${unknown > 0 ? ` without ${unknown} unrecorded` : ''}`;
    headings.push(`${each.name}: ${paths.length} files, ${time}${needs}`);
    lines.push(
      each.name,
      ...paths.map((path) => `${(path in durations ? `${durations[path]} s` : 'unknown').padStart(9)}  ${path}`),
    );
  }
  return [...lines, '', ...headings];
}

/** Returns whether a run shows how long its file takes. In the long tier, a skipped test can be most of that time. */
function isRepresentative(result: FileResult): boolean {
  return (isLong ? failSkipped(result) : result).tests.every(({ status }) => status !== 'failed');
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
  const prefersServer = files.some((path) => isLong || tierOf(path) !== 'fast') || (await describePostgresBinaries());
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
          files.length > 1 ? (await import('../support/postgres.ts')).startDedicatedPostgres() : undefined,
        )
        .catch((error: Error) => void console.error(error.message));
  const server = isEmbedded ? undefined : await describePostgresBinaries();
  const database = server ? `PostgreSQL ${server.version} from ${server.source}` : 'no PostgreSQL server';
  console.log(`Node ${process.version} on ${process.platform}-${process.arch}, ${database}`);
  const run = {
    root: process.cwd(),
    timeoutMs: isLong ? LONG_FILE_TIMEOUT_MS : FILE_TIMEOUT_MS,
    inspect: options.inspect ? options.inspectPort : undefined,
    titlePattern: options.grep,
    env: {
      ZKRAFT_TEST_RUN_DIR: runDir,
      ZKRAFT_TEST_EMBEDDED: isEmbedded ? runDir : undefined,
      ZKRAFT_TEST_POSTGRES: postgres?.connectionString(),
      ZKRAFT_FULL: isLong ? '1' : undefined,
    },
  };
  const queue = slowestFirst(isLong, files);
  const results: FileResult[] = [];
  const runQueue = async (job: number): Promise<void> => {
    while (queue.length > 0) {
      // Odd-numbered jobs leave end-to-end files for last, so that fewer multi-process clusters run at the same time.
      const next = job % 2 === 0 || isLong ? 0 : queue.findIndex((path) => tierOf(path) !== 'e2e');
      const [path] = queue.splice(Math.max(next, 0), 1) as [string];
      // Node parses the extra CA certificates whenever a process starts, and the tests start hundreds of processes.
      const env = mayDownload(path) ? run.env : { ...run.env, NODE_EXTRA_CA_CERTS: undefined };
      const outcome = await runFile(path, { ...run, env, onTest: isLive ? reportTest : undefined });
      const result = maySkip ? outcome : failSkipped(outcome);
      if (options.record && isRepresentative(result)) recordDuration(isLong, path, result.durationMs);
      results.push(result);
      report(result, results.length);
    }
  };
  try {
    await Promise.all(Array.from({ length: jobs }, (_, job) => runQueue(job)));
  } finally {
    await postgres?.stop();
  }
  return results;
}

function reportTest(test: TestResult): void {
  reported.add(test);
  console.log(`  ${test.status} ${seconds(test.durationMs)}  ${test.title}`);
  if (test.status === 'failed') console.log(indent(test.detail ?? ''));
}

function report({ path, durationMs, tests, output }: FileResult, finished: number): void {
  const hasFailed = tests.some(({ status }) => status === 'failed');
  const progress = `${finished}/${files.length}`.padStart(7);
  console.log(`${progress} ${hasFailed ? 'FAIL' : 'ok  '} ${seconds(durationMs)}  ${path}`);
  for (const test of tests) {
    if (!reported.has(test) && (options.verbose || test.status === 'failed')) reportTest(test);
  }
  if (output !== '' && (hasFailed || isLong || options.verbose)) console.log(indent(output));
}

function summarize(results: readonly FileResult[]): void {
  const section = (heading: string, lines: readonly string[]): void => {
    if (lines.length > 0) console.log(`\n${heading}:\n${indent([...new Set(lines)].join('\n'))}`);
  };
  const tests = results.flatMap(({ path, tests }) => tests.map((test) => ({ ...test, path })));
  const withStatus = (status: string) => tests.filter((test) => test.status === status);
  const [passed, failed, skipped] = [withStatus('passed'), withStatus('failed'), withStatus('skipped')];
  if (results.length > SLOWEST_FILES_SHOWN) {
    const slowest = results.toSorted((a, b) => b.durationMs - a.durationMs).slice(0, SLOWEST_FILES_SHOWN);
    section(
      'Slowest files',
      slowest.map(({ path, durationMs }) => `${seconds(durationMs)}  ${path}`),
    );
  }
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
  console.log(`${passed.length} passed, ${failed.length} failed, ${skipped.length} skipped`);
  if (tests.length === 0) console.error('No test ran. Check the --grep pattern.');
  if (failed.length > 0 || tests.length === 0) process.exitCode = 1;
}
