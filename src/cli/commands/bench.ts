/** `zkraft bench`: runs benchmarks of the prover, of Raft or of a whole cluster on this machine. */
import { access, constants, writeFile } from 'node:fs/promises';
import { dirname, resolve } from 'node:path';
import type { Argv, CommandModule } from 'yargs';
import { writeJson, writeOut } from '../inputs.ts';
import { JSON_OPTION, settingsFlags, settingsOf, stringOption } from '../options.ts';
import { cliCommand } from '../process-info.ts';
import { run } from '../run.ts';
import type { Terminal } from '../terminal.ts';

interface Args {
  readonly name: string;
  readonly depth?: string;
  readonly threads?: string;
  readonly batch?: string;
  readonly trees?: string;
  readonly kernel?: string;
  readonly runs?: string;
  readonly launches?: string;
  readonly node?: string;
  readonly circuits?: string;
  readonly zkey?: string;
  readonly wasm?: string;
  readonly input?: string;
  readonly measures?: string;
  readonly contenders?: string;
  readonly rapidsnark?: string;
  readonly 'cache-dir'?: string;
  readonly seconds?: string;
  readonly workers?: string;
  readonly rate?: string;
  readonly history?: string;
  readonly tasks?: string;
  readonly sizes?: string;
  readonly out?: string;
  readonly html?: string;
  readonly json: boolean;
}

/**
 * Benchmark names for the help text. The names are repeated here so that printing help does not load the benchmarks.
 */
const NAMES =
  'prove, batch, verify, verify-batch, hash, field, all (all of the above), append, circuits, gpu, cluster, failover, fairness, or trees';

/** Declares an option that `--help-all` shows and `--help` omits. */
const advancedOption = (describe: string) => ({ ...stringOption(describe), hidden: true });

export const bench: CommandModule<object, Args> = {
  command: 'bench <name>',
  describe: 'Benchmark this machine against a baseline such as snarkjs',
  builder: (yargs) =>
    (settingsFlags(yargs, ['data']) as Argv<object>)
      .positional('name', { type: 'string', demandOption: true, describe: NAMES })
      .option('depth', stringOption('Depth of the Merkle circuit, 1 to 32 [default: 20]'))
      .option('threads', stringOption('Threads for each benchmarked implementation [default: all cores]'))
      .option('batch', stringOption('Proofs or appended leaves per batch [default: 256; trees: 200; network: 100]'))
      .option('trees', advancedOption('gpu: tree sizes, as log2 of the leaf count [default: 16,18,20,22,24]'))
      .option('kernel', advancedOption('WebAssembly kernel: auto, fma2, fma4 or int2 [default: auto]'))
      .option(
        'runs',
        stringOption(
          'Samples per process [default: 2 to 10]; circuits, network, trees: samples [default: 3]; raft, failover: faults [default: 50, 10]',
        ),
      )
      .option('launches', advancedOption('Number of fresh processes in which each implementation is run [default: 3]'))
      .option('node', stringOption('Comma-separated Node.js binaries to benchmark [default: the current one]'))
      .option(
        'circuits',
        stringOption(
          'circuits: list of merkle-20, semaphore-20, sha256 and dense-16 to dense-20 [default: merkle-20,semaphore-20,sha256,dense-16]',
        ),
      )
      .option('zkey', stringOption('circuits, network: proving key of your own circuit'))
      .option('wasm', stringOption('circuits, network: witness calculator of your own circuit'))
      .option('input', stringOption('circuits: JSON input for your own circuit; network: array of inputs'))
      .option(
        'measures',
        advancedOption(
          'circuits: timings to take [default: first,repeat,warm]; trees: measures to take [default: local,path,update,task,queue]',
        ),
      )
      .option('contenders', advancedOption('circuits: JavaScript provers to measure [default: zkraft,snarkjs]'))
      .option('rapidsnark', stringOption('circuits: also measure the rapidsnark executable at this path'))
      .option(
        'cache-dir',
        advancedOption('circuits, network: directory for the built-in circuits [default: ZKRAFT_DATA_DIR/bench]'),
      )
      .option(
        'seconds',
        stringOption(
          'cluster: duration of each measurement, in seconds [default: 15]; fairness: time over which shares are measured [default: 60]',
        ),
      )
      .option('workers', stringOption('cluster: numbers of workers to measure throughput with [default: 1,8,64]'))
      .option('rate', advancedOption('cluster: tasks/s in latency and failover tests [default: half the peak rate]'))
      .option('history', advancedOption('cluster: numbers of stored tasks to test with, such as 1000,5000'))
      .option(
        'tasks',
        advancedOption(
          'cluster: task count of an extra long run that records memory use; fairness: size of each backlog [default: 20000]',
        ),
      )
      .option(
        'sizes',
        advancedOption('trees: sizes of the stored trees, as log2 of the leaf count [default: 10,15,20]'),
      )
      .option('out', stringOption('Write the JSON result to this file'))
      .option('html', stringOption('Write a self-contained HTML report with charts to this file'))
      .option('json', JSON_OPTION)
      .example('$0 bench circuits', 'Compare CLI and in-process proving with snarkjs')
      .example('$0 bench batch --batch 256', 'Compare batch proving with snarkjs')
      .example('$0 bench cluster', 'Measure end-to-end task throughput'),
  handler: (argv) =>
    run(argv.json, async ({ terminal, signal }) => {
      // Check the directories first, so that a mistyped path does not cost a whole run.
      for (const flag of ['out', 'html'] as const) {
        if (argv[flag] !== undefined) await writeOut(argv[flag], (path) => access(dirname(path), constants.W_OK), flag);
      }
      if (argv.name === 'circuits') return await runCircuits(argv, terminal, signal);
      if (argv.name === 'cluster') return await runCluster(argv, terminal, signal);
      if (argv.name === 'failover') return await runFailover(argv, terminal, signal);
      if (argv.name === 'fairness') return await runFairness(argv, terminal, signal);
      if (argv.name === 'trees') return await runTrees(argv, terminal, signal);
      const { gpuBenchFlags, parseBenchOptions, reportLines, runBenches } = await import('../../../bench/index.ts');
      const options = parseBenchOptions(argv.name, argv.name === 'gpu' ? await gpuBenchFlags(argv) : argv);
      const dataDir = settingsOf(argv as unknown as Record<string, unknown>).get('data.dir');
      const progress = terminal.progress(`Bench ${argv.name}`);
      try {
        const reports = await runBenches(options, {
          artifactsDir: resolve(dataDir, 'artifacts'),
          signal,
          onProgress: (fraction, stage) => progress.update(fraction, stage),
        });
        progress.stop();
        const result = reports.length === 1 ? reports[0] : reports;
        const lines = reports.flatMap(reportLines);
        await saveReport(argv, result, lines);
        terminal.result(result, lines);
        return 0;
      } finally {
        progress.stop();
      }
    }),
};

/** Writes a report to the files that `--out` and `--html` name. */
async function saveReport({ name, out, html }: Args, report: unknown, lines: readonly string[]): Promise<void> {
  if (out !== undefined) await writeOut(out, (path) => writeJson(path, report, 2));
  if (html === undefined) return;
  const { reportHtml } = await import('../../../bench/index.ts');
  await writeOut(html, (path) => writeFile(path, reportHtml(name, report, lines)), 'html');
}

function cacheDirOf(argv: Args): string {
  const dataDir = settingsOf(argv as unknown as Record<string, unknown>).get('data.dir');
  return resolve(argv['cache-dir'] ?? resolve(dataDir, 'bench'));
}

async function runCircuits(argv: Args, terminal: Terminal, signal: AbortSignal): Promise<number> {
  const { circuitsReportLines, parseCircuitsOptions, runCircuitsBench } = await import(
    '../../../bench/circuits/index.ts'
  );
  const options = parseCircuitsOptions(argv);
  const progress = terminal.progress('Bench circuits');
  let lastStage = '';
  try {
    const report = await runCircuitsBench(options, {
      cliArgs: cliCommand().args,
      cacheDir: cacheDirOf(argv),
      signal,
      onProgress: (fraction, stage) => {
        progress.update(fraction, stage);
        // The progress bar appears only on a terminal, so print each stage when standard error is redirected.
        if (!process.stderr.isTTY && stage !== lastStage) terminal.note(stage);
        lastStage = stage;
      },
      onReport: (partial) => saveReport(argv, partial, circuitsReportLines(partial)),
    });
    progress.stop();
    terminal.result(report, circuitsReportLines(report));
    return 0;
  } finally {
    progress.stop();
  }
}

async function runCluster(argv: Args, terminal: Terminal, signal: AbortSignal): Promise<number> {
  const { clusterReportLines, parseClusterBenchOptions, runClusterBench } = await import(
    '../../../bench/cluster/throughput.ts'
  );
  const options = parseClusterBenchOptions(argv);
  return await runAndReport(argv, terminal, clusterReportLines, (onProgress) =>
    runClusterBench(options, { main: cliCommand(), signal, onProgress }),
  );
}

async function runFailover(argv: Args, terminal: Terminal, signal: AbortSignal): Promise<number> {
  const { failoverReportLines, parseRuns, runFailoverBench } = await import('../../../bench/cluster/failover.ts');
  const runs = parseRuns(argv.runs);
  return await runAndReport(argv, terminal, failoverReportLines, (onProgress) =>
    runFailoverBench(runs, { main: cliCommand(), signal, onProgress }),
  );
}

async function runFairness(argv: Args, terminal: Terminal, signal: AbortSignal): Promise<number> {
  const { fairnessReportLines, runFairnessBench } = await import('../../../bench/cluster/fairness.ts');
  return await runAndReport(argv, terminal, fairnessReportLines, (onProgress) =>
    runFairnessBench(argv, { main: cliCommand(), signal, onProgress }),
  );
}

async function runTrees(argv: Args, terminal: Terminal, signal: AbortSignal): Promise<number> {
  const { parseTreesOptions, runTreesBench, treesReportLines } = await import('../../../bench/trees/index.ts');
  const options = parseTreesOptions(argv);
  return await runAndReport(argv, terminal, treesReportLines, (onProgress) =>
    runTreesBench(options, { main: cliCommand(), signal, onProgress }),
  );
}

/** Runs a benchmark with a progress bar, and saves and prints the report. */
async function runAndReport<Report>(
  argv: Args,
  terminal: Terminal,
  linesOf: (report: Report) => string[],
  measure: (onProgress: (fraction: number, stage: string) => void) => Promise<Report>,
): Promise<number> {
  const progress = terminal.progress(`Bench ${argv.name}`);
  const report = await measure((fraction, stage) => progress.update(fraction, stage)).finally(() => progress.stop());
  await saveReport(argv, report, linesOf(report));
  terminal.result(report, linesOf(report));
  return 0;
}
