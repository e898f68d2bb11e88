/** `zkraft status`: diagnoses a network and shows what the caller's API key may see of it, or shows a worker on this host. */
import { clearScreenDown, cursorTo } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { describeExit, LOCAL_RESTART, OUT_OF_SERVICE, parseDurationMs, ZkraftError } from '../../common/index.ts';
import { defineCommand } from '../framework/command.ts';
import { stringOption, usageError } from '../framework/options.ts';
import type { Terminal } from '../framework/terminal.ts';
import { clientOf, type GatewayContext, gatewayFlags } from '../shared/network/gateway-calls.ts';
import { readLocalWorker } from '../shared/network/local-worker.ts';
import { clusterControl, findGateway, findWorker, type NetworkArgs } from '../shared/network/network.ts';
import { type NetworkStatus, statusLines } from '../shared/network/status-view.ts';
import { conditionLines, healthLines } from '../shared/network/worker-view.ts';

/** The leader publishes its status once a second, so a shorter interval would show nothing new. */
const INTERVAL_MS = { min: 1_000, max: 3_600_000 };

/** The exit code for an unavailable service. */
const CANNOT_PROVE = 4;

interface Selection {
  readonly window: NetworkStatus['window'];
  readonly mine: boolean;
  readonly from: string | undefined;
  readonly to: string | undefined;
}

/** One reading of a network or a worker. */
interface Frame {
  readonly value: object;
  readonly lines: readonly string[];
  readonly canProve: boolean;
}

type Reader = () => Promise<Frame>;

export const status = defineCommand(
  'status',
  'Diagnose the network, or the worker of this directory',
  (yargs) =>
    gatewayFlags(yargs)
      .describe('dir', 'Directory of a local network or a worker [default: the working directory]')
      .option('worker', {
        type: 'boolean',
        conflicts: 'url',
        describe: "Show this directory's worker, even beside a local network; needs no API key",
      })
      .option('watch', { type: 'boolean', default: false, describe: 'Refresh until interrupted' })
      .option('interval', { ...stringOption('Time between refreshes'), default: '2s' })
      .option('window', {
        choices: ['15m', '1h', '6h', '24h'] as const,
        default: '15m' as const,
        describe: 'Period that the statistics cover',
      })
      .option('mine', { type: 'boolean', default: false, describe: 'With an admin key, count only your own tasks' })
      .option('from', stringOption('List your usage by day from this UTC day, as YYYY-MM-DD'))
      .option('to', stringOption('List your usage by day up to this UTC day [default: today]'))
      .example('$0 status', 'Name problems and remedies; exit with 4 unless the network can prove')
      .example('$0 status --watch', 'Watch the queue and the workers')
      .example('$0 status --dir /var/lib/zkraft-worker', 'Show a worker; exit with 4 if it cannot receive tasks')
      .example('$0 status --from 2026-01-01 --to 2026-01-31', 'Show your usage on each day of a month')
      .example('$0 status --window 24h --json', 'Print the time series of the last day as JSON'),
  async (argv, context) => {
    const { terminal } = context;
    const intervalMs = parseInterval(argv.interval);
    const workerDir = await findWorker(argv, context.signal);
    const read = workerDir === undefined ? await networkReader(argv, context) : workerReader(workerDir, context.signal);
    // A failure of the first reading ends the command, because it probably means a wrong key.
    let last = await read();
    const exitCode = () => (last.canProve ? 0 : CANNOT_PROVE);
    if (!argv.watch) {
      terminal.result({ success: true, ...last.value }, last.lines);
      return exitCode();
    }
    showFrame(terminal, { success: true, ...last.value }, last.lines);
    const { signal } = context;
    while (!signal.aborted && (await terminal.delivered())) {
      try {
        await sleep(intervalMs, undefined, { signal });
        last = await read();
        showFrame(terminal, { success: true, ...last.value }, last.lines);
      } catch (thrown) {
        if (signal.aborted) break;
        const error = ZkraftError.from(thrown);
        last = { ...last, canProve: false };
        showFrame(terminal, { success: false, error: error.toJSON() }, [`The status is unavailable: ${error.message}`]);
      }
    }
    return exitCode();
  },
);

function workerReader(dataDir: string, signal: AbortSignal): Reader {
  return async () => {
    const value = await readLocalWorker(dataDir, signal);
    if (!('worker_id' in value)) return { value, lines: conditionLines(value), canProve: false };
    return { value, lines: healthLines(value), canProve: !OUT_OF_SERVICE.includes(value.state) };
  };
}

async function networkReader(argv: Selection & NetworkArgs, context: Omit<GatewayContext, 'client'>): Promise<Reader> {
  const gateway = findGateway(argv);
  const client = await clientOf(gateway, context.signal);
  const withDays = (argv.from ?? argv.to) !== undefined;
  return async () => {
    const read = await readStatus(argv, { ...context, client });
    const value = gateway.dir === undefined ? read : await withLocalExits(read, gateway.dir);
    return { value, lines: statusLines(value, { withDays }), canProve: value.can_prove === true };
  };
}

/**
 * Adds the exits of a local cluster's gateway and workers, which only its supervisor knows. The gateway's diagnosis has
 * those of the coordinators.
 */
async function withLocalExits(read: NetworkStatus, dir: string): Promise<NetworkStatus> {
  const { readClusterRecord } = await clusterControl();
  let problems = [...read.problems];
  let canProve = read.can_prove;
  for (const { name, kind, exit, logFile } of readClusterRecord(dir)?.processes ?? []) {
    if (exit === undefined || kind === 'coordinator') continue;
    const remedy = `Correct the cause that the error names. ${LOCAL_RESTART} Its log is ${logFile}.`;
    const known = {
      summary: `A ${kind} is not running`,
      detail: describeExit(kind === 'gateway' ? 'It' : name, exit),
      remedy,
    };
    if (kind === 'worker') problems.push({ code: 'no_worker', severity: 'warning', ...known });
    else {
      // If another program has taken the gateway's port, its response says nothing about this network.
      problems = [{ code: 'gateway_unavailable', severity: 'error', ...known }];
      canProve = null;
    }
  }
  return { ...read, can_prove: canProve, problems };
}

function parseInterval(text: string): number {
  const intervalMs = parseDurationMs(text, 'interval');
  if (intervalMs >= INTERVAL_MS.min && intervalMs <= INTERVAL_MS.max) return intervalMs;
  throw usageError(`--interval must be from 1s to 1h, got ${text}`, 'interval');
}

async function readStatus(selection: Selection, context: GatewayContext): Promise<NetworkStatus> {
  const { healthy, can_prove, problems } = await context.client.health();
  const diagnosis = { can_prove, problems, window: selection.window };
  // A lock that blocks submissions often also blocks the queries for the statistics. Skip those queries, so that the
  // diagnosis is printed at once.
  if (problems.some(({ code, severity }) => code === 'submissions_failing' && severity === 'error')) return diagnosis;
  try {
    return { ...diagnosis, ...(healthy && (await readFigures(selection, context))) };
  } catch (error) {
    if (can_prove || context.signal.aborted) throw error;
    context.terminal.warn(`The figures are unavailable: ${ZkraftError.from(error).message}`);
    return diagnosis;
  }
}

async function readFigures({ window, mine, from, to }: Selection, { client }: GatewayContext) {
  const call = { retriesMax: 1 };
  const identity = await client.identity(call);
  const canRead = identity.is_admin || identity.scopes.includes('read');
  const network = identity.is_admin && !mine;
  const [statistics, usage, cluster] = await Promise.all([
    canRead ? client.statistics({ window, network, ...call }) : undefined,
    canRead || (from ?? to) !== undefined ? client.usage({ from, to, ...call }) : undefined,
    identity.is_admin ? client.clusterStatus(call) : undefined,
  ]);
  return { identity, covers_all_owners: network, statistics, usage, cluster };
}

/** Replaces the previous frame on a terminal. Otherwise appends the frame as a JSON line or a paragraph. */
function showFrame(terminal: Terminal, value: object, lines: readonly string[]): void {
  const { stdout } = process;
  const at = new Date().toISOString();
  const isLive = stdout.isTTY && !terminal.json;
  if (isLive) {
    cursorTo(stdout, 0, 0);
    clearScreenDown(stdout);
  }
  // Leave one row for the cursor, so that the frame does not scroll.
  terminal.event({ at, ...value }, isLive ? [at, ...lines].slice(0, (stdout.rows || 24) - 1) : [at, ...lines, '']);
}
