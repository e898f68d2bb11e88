/** `zkraft bench`: one subcommand for each entry of the benchmark registry, and the timing page. */
import { resolve } from 'node:path';
import type { CommandModule } from 'yargs';
import {
  BENCHMARKS,
  type Benchmark,
  type Report,
  reportHtml,
  reportLines,
  reportMarkdown,
  timingPage,
} from '../../../bench/index.ts';
import { diskFailure, writeOutputs, ZkraftError } from '../../common/index.ts';
import { defineCommand } from '../framework/command.ts';
import {
  ALLOW_PLAINTEXT_OPTION,
  argument,
  JSON_OPTION,
  settingsFlags,
  settingsOf,
  stringOption,
} from '../framework/options.ts';
import { checkOut, jsonText, makeOutDirectory } from '../framework/outputs.ts';
import { cliCommand } from '../framework/process-info.ts';
import { type CommandContext, stopped } from '../framework/run.ts';
import { connect } from '../shared/network/gateway-calls.ts';

interface Args {
  readonly [flag: string]: unknown;
  readonly out?: string | undefined;
  readonly html?: string | undefined;
  readonly markdown?: string | undefined;
  readonly label?: string | undefined;
  readonly details?: boolean | undefined;
  readonly json: boolean;
}

/** One stage can take minutes, so its progress is repeated at this interval. */
const REMINDER_MS = 30_000;

const RENDERERS = {
  out: (report: Report) => jsonText(report, 2),
  html: reportHtml,
  markdown: reportMarkdown,
};
const OUTPUT_FLAGS = Object.keys(RENDERERS) as (keyof typeof RENDERERS)[];
const GATE_EXIT_CODES = { passed: 0, failed: 3, undecided: 4 };

export const bench: CommandModule = {
  command: 'bench',
  describe: 'Measure this machine or a network, or compare with snarkjs',
  builder: (yargs) => {
    for (const benchmark of BENCHMARKS) yargs.command(commandOf(benchmark));
    return yargs
      .command(page)
      .option('json', JSON_OPTION)
      .demandCommand(1, `name a benchmark: ${BENCHMARKS.map(({ name }) => name).join(', ')}`)
      .example(
        '$0 bench worker',
        'Find what a million Merkle proofs cost, how many hosts they need, and which kernels are fastest',
      )
      .example(
        '$0 bench circuits --zkey c.zkey --wasm c.wasm --input input.json',
        'Compare zkraft with snarkjs on your circuit',
      )
      .example('$0 bench cluster --url https://prove.example:8080', 'Measure a deployed network')
      .example('$0 bench worker --backends webgpu', 'Test a GPU (experimental), and compare it with the CPU');
  },
  handler: () => {},
};

const createDataDirectory = (directory: string): Promise<string> => makeOutDirectory(directory, 0o700, 'data-dir');

const page = defineCommand(
  'page',
  "How fast is a visitor's browser? Serves a page that times it",
  (yargs) =>
    settingsFlags(yargs, ['data'])
      .option('port', stringOption('Port on 127.0.0.1 [default: a free port]'))
      .option('out', stringOption('Write the page to this empty directory for a static host, and exit'))
      .conflicts('port', 'out')
      .option('json', JSON_OPTION),
  async (argv, { terminal, signal }) => {
    const { port, out } = argv;
    const { checkPageDirectory, serveTimingPage, siteWithSample, writeTimingPage } = await timingPage();
    if (out !== undefined) await checkPageDirectory(out);
    const cacheDir = resolve(settingsOf(argv).get('data.dir'), 'bench');
    await createDataDirectory(cacheDir);
    const progress = terminal.progress('Preparing the sample circuit', { logsStages: true });
    const onStage = (stage: string) => progress.update(0, stage);
    const site = await siteWithSample(cacheDir, { signal, onStage }).finally(() => progress.stop());
    if (out !== undefined) {
      const path = resolve(out);
      await writeTimingPage(site, path).catch((error: unknown) => {
        throw diskFailure(error, out, 'file_invalid');
      });
      return terminal.result({ path }, [`Wrote the timing page to ${path}`]);
    }
    using server = await serveTimingPage(site, port);
    terminal.event({ event: 'ready', url: server.url }, [`Open ${server.url} in a browser. Press Ctrl-C to stop.`]);
    await stopped(signal);
  },
);

/** Returns the subcommand that runs a benchmark and writes its reports. */
export const commandOf = (benchmark: Benchmark): CommandModule =>
  defineCommand(
    [benchmark.name, ...Object.keys(benchmark.positionals ?? {}).map((name) => `<${name}>`)].join(' '),
    benchmark.summary,
    (yargs) => {
      for (const [flag, { describe }] of Object.entries(benchmark.options)) yargs.option(flag, stringOption(describe));
      for (const flag of benchmark.rareFlags ?? []) yargs.hide(flag);
      for (const [name, describe] of Object.entries(benchmark.positionals ?? {}))
        yargs.positional(name, argument(describe));
      if ('url' in benchmark.options) yargs.option('allow-plaintext', { ...ALLOW_PLAINTEXT_OPTION, hidden: true });
      return settingsFlags(yargs, ['data', ...(benchmark.settings ?? [])])
        .option('details', {
          type: 'boolean',
          describe: 'Print every table and explain its terms, and not only the answer',
        })
        .option('label', stringOption('Name of this run in the report, such as a commit'))
        .option('out', stringOption('Write the JSON report to this new file'))
        .option('html', stringOption('Write an HTML report with charts to this new file'))
        .option('markdown', stringOption('Write a Markdown report to this new file'))
        .option('json', JSON_OPTION);
    },
    (argv, context) => runBenchmark(benchmark, argv, context),
  );

async function runBenchmark(benchmark: Benchmark, argv: Args, { terminal, signal }: CommandContext): Promise<number> {
  const { label = '' } = argv;
  const paths = { out: argv.out, html: argv.html, markdown: argv.markdown };
  // Check the paths first, so that a mistake does not cost a whole run.
  const streams = new Set<string>();
  for (const flag of OUTPUT_FLAGS) if (await checkOut({ path: paths[flag], flag }, terminal)) streams.add(flag);
  // A measurement cannot be made again, so a report replaces only a partial report of this run.
  const replaceable = new Set<string>();
  const config = settingsOf(argv);
  const dataDir = resolve(config.get('data.dir'));
  /** Writes the report to the outputs that are streams, or to those that are files. */
  const write = async (report: Report, toStreams: boolean): Promise<void> => {
    for (const flag of OUTPUT_FLAGS) {
      const path = paths[flag];
      if (path === undefined || streams.has(flag) !== toStreams) continue;
      const content = RENDERERS[flag](report);
      await writeOutputs({ path, flag, content, isEarlier: replaceable.has(flag) ? () => true : undefined });
      replaceable.add(flag);
    }
  };
  const save = async (report: Report): Promise<void> => {
    // A report about a GPU is always kept, so that nobody must repeat a long run to attach it to an issue.
    if (paths.out === undefined && report.gpu !== undefined) {
      await createDataDirectory(dataDir);
      paths.out = resolve(dataDir, 'gpu-report.json');
      replaceable.add('out');
    }
    await write(report, false);
  };
  const progress = terminal.progress(`Bench ${benchmark.name}`, { logsStages: true });
  let reminder: NodeJS.Timeout | undefined;
  const onProgress = (fraction: number, stage: string): void => {
    progress.update(fraction, stage);
    clearInterval(reminder);
    reminder = setInterval(() => progress.update(fraction, stage), REMINDER_MS);
  };
  const allowPlaintext = argv['allow-plaintext'] as boolean | undefined;
  const connectTo = (url: string) => connect({ url, 'allow-plaintext': allowPlaintext }, signal);
  const report = await benchmark
    .run(argv, { main: cliCommand(), dataDir, config, label, connect: connectTo, signal, onProgress }, save)
    .finally(() => {
      clearInterval(reminder);
      progress.stop();
    });
  // A stream gets no partial reports, because it cannot take them back.
  await write(report, true);
  terminal.result(report, reportLines(report, argv.details));
  const use = report.gpu === undefined ? '' : ', which you can attach to an issue';
  if (paths.out !== undefined) terminal.note(`JSON report${use}: ${resolve(paths.out)}`);
  if (paths.html !== undefined) terminal.note(`HTML report: ${resolve(paths.html)}`);
  if (paths.markdown !== undefined) terminal.note(`Markdown report: ${resolve(paths.markdown)}`);
  const [failure] = report.failures ?? [];
  if (failure === undefined) return GATE_EXIT_CODES[report.gate?.verdict ?? 'passed'];
  const error = new ZkraftError('bench_failed', failure);
  // With --json, the output must remain one document, and the report already lists the failures.
  if (terminal.json) return error.row.exit;
  throw error;
}
