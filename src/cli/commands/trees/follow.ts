/** `zkraft trees follow`: keeps a stored tree equal to the tree of a contract. */
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import type { FollowOptions, FollowProgress, Mapping } from '../../../client/node.ts';
import { messageOf, parseDurationMs, plural } from '../../../common/index.ts';
import { allowsPlaintext, argument, requiredOption, stringOption, usageError } from '../../framework/options.ts';
import { runAsService } from '../../framework/run.ts';
import type { Progress, Terminal } from '../../framework/terminal.ts';
import { gatewayCommand, gatewayFlags, integerFlag } from '../../shared/network/gateway-calls.ts';

/** Minimum time between two lines of progress. */
const REPORT_MS = 5_000;
/** Time between two lines of progress while the tree has caught up and does not change. */
const IDLE_REPORT_MS = 60_000;

const STATES = { caught_up: 'caught up', matches_event: 'matches the last event', unchecked: 'root not compared' };

const argumentOption = (describe: string) => ({ ...stringOption(describe), implies: 'event' });

export const follow = gatewayCommand(
  'follow <tree>',
  "Keep a tree equal to a contract's tree, by reading its events",
  (yargs) =>
    gatewayFlags(yargs)
      .positional('tree', argument('Tree ID or name'))
      .option('rpc-url', stringOption('URL of a JSON-RPC node [env: ETH_RPC_URL]'))
      .option('address', requiredOption('Address of the contract'))
      .option('from-block', stringOption('First block to read, unless the tree already follows it [default: 0]'))
      .option('confirmations', stringOption('Blocks that must follow an event before it is applied [default: 12]'))
      .option('once', { type: 'boolean', describe: 'Exit when the tree has all confirmed events' })
      .option('poll-interval', stringOption('Time between checks for a new block [default: 1s]'))
      .option('block-range', stringOption("Most blocks in one request for logs [default: the provider's limit]"))
      .option('mapping', stringOption('JavaScript module that maps events to changes (experimental)'))
      .option('preset', { choices: ['semaphore'] as const, implies: 'group', describe: 'A known contract' })
      .option('group', { ...stringOption('ID of the Semaphore group'), implies: 'preset' })
      .option('event', { ...stringOption('Solidity declaration of the event that adds leaves'), implies: 'leaf-arg' })
      .option('leaf-arg', argumentOption('Argument with the leaf, or with an array of leaves'))
      .option('index-arg', argumentOption("Argument with the index of the event's first leaf"))
      .option('root-arg', argumentOption('Argument with the root after the event'))
      .option('first-index', {
        ...stringOption("The contract's first index, 0 or 1 [default: 0]"),
        implies: 'index-arg',
      })
      .option('root-call', stringOption("Function that returns the contract's root, such as 'getRoot()'"))
      .option('root-check', {
        type: 'boolean',
        default: true,
        describe: 'Compare roots; --no-root-check skips it',
      })
      .option('metrics-port', stringOption('Port on which to serve /metrics and /livez [default: none]'))
      .option('metrics-host', {
        ...stringOption('Address on which to serve them [default: 127.0.0.1]'),
        implies: 'metrics-port',
      })
      .hide('poll-interval')
      .hide('first-index')
      .hide('metrics-host')
      .showHidden('help-all', 'Show help including advanced options')
      .check((argv) => {
        if (argv['root-call'] !== undefined && !argv['root-check']) {
          throw usageError('specify either --root-call or --no-root-check');
        }
        if ([argv.mapping, argv.preset, argv.event].filter((given) => given !== undefined).length === 1) return true;
        throw usageError('specify one of --mapping, --preset and --event (see zkraft trees follow --help)');
      })
      .example('$0 trees follow pool --address 0x... --mapping pool.mjs', 'Follow any contract')
      .example('$0 trees follow group --address 0x... --preset semaphore --group 0', 'Follow a Semaphore group')
      .example(
        '$0 trees follow pool --address 0x... --event "Added(uint256 leaf)" --leaf-arg leaf --root-call "root()"',
        'Follow a contract whose only event appends leaves',
      ),
  async (argv, { client, terminal, signal }) => {
    if (!argv.once) runAsService();
    const { followTree } = await import('../../../client/node.ts');
    const { proxiedFetch } = await import('../../../common/proxy.ts');
    const rpcUrl = argv['rpc-url'] ?? process.env.ETH_RPC_URL;
    if (!rpcUrl) throw usageError('specify --rpc-url, or set ETH_RPC_URL', 'rpc-url');
    const { address, once, preset, group = '', event = '', 'leaf-arg': leafArg = '' } = argv;
    const indexArg = argv['index-arg'];
    const rootArg = argv['root-arg'];
    const firstIndex = integerFlag(argv, 'first-index');
    const source =
      argv.mapping === undefined
        ? preset
          ? { preset, group }
          : { event, leafArg, indexArg, rootArg, firstIndex }
        : await loadMapping(argv.mapping);
    const port = integerFlag(argv, 'metrics-port');
    if (port !== undefined && port > 65_535) throw usageError('--metrics-port must be at most 65535', 'metrics-port');
    const metrics =
      port === undefined
        ? undefined
        : await (await import('./follow-metrics.ts')).serveMetrics(
            argv.tree,
            argv['metrics-host'] ?? '127.0.0.1',
            port,
          );
    if (metrics) terminal.event({ event: 'metrics', url: metrics.url }, [`Serving metrics at ${metrics.url}`]);
    const report = progressReporter(terminal, once === true);
    const options: FollowOptions = {
      ...source,
      rootCall: argv['root-call'],
      rootCheck: argv['root-check'],
      blockRange: integerFlag(argv, 'block-range'),
      rpcUrl,
      allowPlaintext: allowsPlaintext(argv),
      fetch: proxiedFetch(undefined, { prefersBuiltIn: true }),
      address,
      fromBlock: integerFlag(argv, 'from-block'),
      confirmations: integerFlag(argv, 'confirmations'),
      once,
      pollMs: parseDurationMs(argv['poll-interval'] ?? '1s', 'poll-interval'),
      signal,
      onProgress: (progress) => {
        metrics?.record(progress);
        report(progress);
      },
      onRollback: (toVersion, { version, size, root }) =>
        terminal.event({ event: 'rollback', to_version: toVersion, version, size, root }, [
          `The chain was reorganized. Version ${version} restores version ${toVersion}.`,
        ]),
      onRetry: ({ message }) => terminal.warn(`${message}. Retrying.`),
    };
    try {
      const progress = await followTree(client, argv.tree, options);
      terminal.stopProgress();
      printProgress(terminal, 'done', progress);
      if (progress.tree.cursor !== null) return;
      terminal.warn('the confirmed blocks have no matching event; check the event, --from-block and --confirmations');
    } catch (error) {
      // A signal is the normal way to stop a follower that runs as a service.
      if (once || !signal.aborted) throw error;
    } finally {
      await metrics?.close();
    }
  },
);

async function loadMapping(file: string) {
  const module: { default?: Mapping } = await import(pathToFileURL(resolve(file)).href).catch((error) => {
    throw usageError(`--mapping ${file} cannot be loaded as a JavaScript module: ${messageOf(error)}`, 'mapping');
  });
  if (module.default === undefined) {
    throw usageError(`--mapping ${file} has no default export`, 'mapping', 'write export default { events, map }');
  }
  const { createLeafHash } = await import('../../../prover/internal.ts');
  return { mapping: module.default, hashLeaf: await createLeafHash() };
}

/** Shows a bar while the tree catches up, and prints a line at intervals and whenever it has caught up with a change. */
function progressReporter(terminal: Terminal, once: boolean): (progress: FollowProgress) => void {
  let bar: { readonly display: Progress; readonly firstBlock: number; readonly sinceMs: number } | undefined;
  let printed = { atMs: Number.NEGATIVE_INFINITY, version: -1, isReading: false };
  return (progress) => {
    const { tree, block, lag, state } = progress;
    const isReading = state === 'reading';
    if (isReading) {
      bar ??= { display: terminal.progress('Following'), firstBlock: block, sinceMs: performance.now() };
      // Without a terminal, the lines below already show the progress.
      if (lag > 0 && terminal.hasBars)
        bar.display.count(Math.max(0, block - bar.firstBlock), block + lag - bar.firstBlock, 'blocks');
      // Each new block causes a brief lag, which is not worth a line.
      if (printed.version >= 0 && performance.now() - bar.sinceMs < REPORT_MS) return;
    } else {
      bar?.display.stop();
      bar = undefined;
    }
    const isNews = tree.version !== printed.version || printed.isReading;
    const intervalMs = isReading ? REPORT_MS : isNews ? 0 : IDLE_REPORT_MS;
    if ((once && !isReading) || performance.now() - printed.atMs < intervalMs) return;
    printed = { atMs: performance.now(), version: tree.version, isReading };
    printProgress(terminal, 'progress', progress);
  };
}

function printProgress(terminal: Terminal, event: string, { tree, block, head, lag, state }: FollowProgress): void {
  const { version, size, root } = tree;
  const contents = tree.kind === 'sparse' ? plural(size, 'entry', 'entries') : plural(size, 'leaf', 'leaves');
  const status = state !== 'reading' ? STATES[state] : lag > 0 ? `${plural(lag, 'block')} behind` : 'applying events';
  const rootNote = root === null ? '' : `, root ${root}`;
  terminal.event({ event, state, block, head, lag, version, size, root }, [
    `Block ${Math.max(0, block)} of ${head} (${status}): version ${version}, ${contents}${rootNote}`,
  ]);
}
