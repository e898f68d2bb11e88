/** `zkraft bench`: one subcommand for each entry of the benchmark registry, and the timing page. */
import { resolve } from 'node:path';
import type { CommandModule } from 'yargs';
import { BENCHMARKS, type Benchmark, type Report, reportHtml, reportLines, timingPage } from '../../../bench/index.ts';
import { diskFailure, writeOutputs, ZkraftError } from '../../common/index.ts';
import { defineCommand } from '../framework/command.ts';
import { checkOut, jsonText, makeOutDirectory } from '../framework/inputs.ts';
import { ALLOW_PLAINTEXT_OPTION, JSON_OPTION, settingsFlags, settingsOf, stringOption } from '../framework/options.ts';
import { cliCommand } from '../framework/process-info.ts';
import { type CommandContext, stopped } from '../framework/run.ts';
import { connect } from '../shared/network/gateway-calls.ts';

interface Args {
  readonly [flag: string]: unknown;
  readonly out?: string | undefined;
  readonly html?: string | undefined;
  readonly details?: boolean | undefined;
  readonly json: boolean;
}

/** One stage can take minutes, so its progress is repeated at this interval. */
const REMINDER_MS = 30_000;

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
    benchmark.name,
    benchmark.summary,
    (yargs) => {
      for (const [flag, { describe }] of Object.entries(benchmark.options)) yargs.option(flag, stringOption(describe));
      if ('url' in benchmark.options) yargs.option('allow-plaintext', { ...ALLOW_PLAINTEXT_OPTION, hidden: true });
      return settingsFlags(yargs, ['data', ...(benchmark.settings ?? [])])
        .option('details', {
          type: 'boolean',
          describe: 'Print every table and explain its terms, and not only the answer',
        })
        .option('out', stringOption('Write the JSON report to this new file'))
        .option('html', stringOption('Write a self-contained HTML report with charts to this new file'))
        .option('json', JSON_OPTION);
    },
    (argv, context) => runBenchmark(benchmark, argv, context),
  );

async function runBenchmark(benchmark: Benchmark, argv: Args, { terminal, signal }: CommandContext): Promise<number> {
  const { html } = argv;
  let { out } = argv;
  // Check the paths first, so that a mistake does not cost a whole run.
  const isStream = {
    out: await checkOut({ path: out }, terminal),
    html: await checkOut({ path: html, flag: 'html' }, terminal),
  };
  // A measurement cannot be made again, so a report replaces only a partial report of this run.
  const replaceable = new Set<string>();
  const config = settingsOf(argv);
  const dataDir = resolve(config.get('data.dir'));
  /** Writes the report to the outputs that are streams, or to those that are files. */
  const write = async (report: Report, toStreams: boolean): Promise<void> => {
    for (const [flag, path] of [
      ['out', out],
      ['html', html],
    ] as const) {
      if (path === undefined || isStream[flag] !== toStreams) continue;
      const content = flag === 'out' ? jsonText(report, 2) : reportHtml(report);
      await writeOutputs({ path, flag, content, isEarlier: replaceable.has(flag) ? () => true : undefined });
      replaceable.add(flag);
    }
  };
  const save = async (report: Report): Promise<void> => {
    // A report about a GPU is always kept, so that nobody must repeat a long run to attach it to an issue.
    if (out === undefined && report.gpu !== undefined) {
      await createDataDirectory(dataDir);
      out = resolve(dataDir, 'gpu-report.json');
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
    .run(argv, { main: cliCommand(), dataDir, config, connect: connectTo, signal, onProgress }, save)
    .finally(() => {
      clearInterval(reminder);
      progress.stop();
    });
  // A stream gets no partial reports, because it cannot take them back.
  await write(report, true);
  terminal.result(report, reportLines(report, argv.details));
  const use = report.gpu === undefined ? '' : ', which you can attach to an issue';
  if (out !== undefined) terminal.note(`JSON report${use}: ${resolve(out)}`);
  if (html !== undefined) terminal.note(`HTML report: ${resolve(html)}`);
  const [failure] = report.failures ?? [];
  if (failure === undefined) return 0;
  const error = new ZkraftError('bench_failed', failure);
  // With --json, the output must remain one document, and the report already lists the failures.
  if (terminal.json) return error.row.exit;
  throw error;
}
