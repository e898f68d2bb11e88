/** `zkraft trees follow`: keeps a stored tree equal to the tree of a contract. */
import type { FollowOptions, FollowProgress } from '../client/node.ts';
import { parseDurationMs, plural } from '../common/index.ts';
import { gatewayCommand, gatewayFlags, integerFlag } from './gateway-calls.ts';
import { argument, requiredOption, stringOption, usageError } from './options.ts';
import type { Progress, Terminal } from './terminal.ts';

/** Minimum time between two lines of progress. */
const REPORT_MS = 5_000;
/** Time between two lines of progress while the tree has caught up and does not change. */
const IDLE_REPORT_MS = 60_000;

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
      .option('preset', { choices: ['semaphore'] as const, implies: 'group', describe: 'A known contract' })
      .option('group', { ...stringOption('ID of the Semaphore group'), implies: 'preset' })
      .option('event', { ...stringOption('Solidity declaration of the event that adds leaves'), implies: 'leaf-arg' })
      .option('leaf-arg', argumentOption('Argument with the leaf, or with an array of leaves'))
      .option('index-arg', argumentOption("Argument with the index of the event's first leaf"))
      .option('root-arg', argumentOption('Argument with the root after the event; each event is then one request'))
      .option('first-index', {
        ...stringOption("The contract's first index, 0 or 1 [default: 0]"),
        implies: 'index-arg',
      })
      .check(({ preset, event }) => {
        if ((preset === undefined) !== (event === undefined)) return true;
        throw usageError('specify either --preset or --event (see zkraft trees follow --help)');
      })
      .example('$0 trees follow group --address 0x... --preset semaphore --group 0', 'Follow a Semaphore group')
      .example(
        '$0 trees follow pool --address 0x... --event "Added(uint256 leaf, uint256 i)" --leaf-arg leaf --index-arg i',
        'Follow any contract that emits its leaves',
      ),
  async (argv, { client, terminal, signal }) => {
    const { followTree } = await import('../client/node.ts');
    const { proxiedFetch } = await import('../common/proxy.ts');
    const rpcUrl = argv['rpc-url'] ?? process.env.ETH_RPC_URL;
    if (!rpcUrl) throw usageError('specify --rpc-url, or set ETH_RPC_URL', 'rpc-url');
    const { address, once, preset, group = '', event = '', 'leaf-arg': leafArg = '' } = argv;
    const [indexArg, rootArg, firstIndex] = [argv['index-arg'], argv['root-arg'], integerFlag(argv, 'first-index')];
    const options: FollowOptions = {
      ...(preset ? { preset, group } : { event, leafArg, indexArg, rootArg, firstIndex }),
      rpcUrl,
      fetch: proxiedFetch(),
      address,
      fromBlock: integerFlag(argv, 'from-block'),
      confirmations: integerFlag(argv, 'confirmations'),
      once,
      pollMs: parseDurationMs(argv['poll-interval'] ?? '1s', 'poll-interval'),
      signal,
      onProgress: progressReporter(terminal, once === true),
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
    }
  },
);

/** Shows a bar while the tree catches up, and prints a line at intervals and whenever it has caught up with a change. */
function progressReporter(terminal: Terminal, once: boolean): (progress: FollowProgress) => void {
  let bar: { readonly display: Progress; readonly firstBlock: number; readonly sinceMs: number } | undefined;
  let printed = { atMs: Number.NEGATIVE_INFINITY, version: -1, lag: 0 };
  return (progress) => {
    const { tree, block, lag } = progress;
    if (lag > 0) {
      bar ??= { display: terminal.progress('Following'), firstBlock: block, sinceMs: performance.now() };
      bar.display.count(Math.max(0, block - bar.firstBlock), block + lag - bar.firstBlock, 'blocks');
      // Each new block causes a brief lag, which is not worth a line.
      if (printed.version >= 0 && performance.now() - bar.sinceMs < REPORT_MS) return;
    } else {
      bar?.display.stop();
      bar = undefined;
    }
    const isNews = tree.version !== printed.version || printed.lag > 0;
    const intervalMs = lag > 0 ? REPORT_MS : isNews ? 0 : IDLE_REPORT_MS;
    if ((once && lag === 0) || performance.now() - printed.atMs < intervalMs) return;
    printed = { atMs: performance.now(), version: tree.version, lag };
    printProgress(terminal, 'progress', progress);
  };
}

function printProgress(terminal: Terminal, event: string, { tree, block, head, lag }: FollowProgress): void {
  const { version, size, root } = tree;
  const state = `version ${version}, ${plural(size, 'leaf', 'leaves')}${root === null ? '' : `, root ${root}`}`;
  terminal.event({ event, block, head, lag, version, size, root }, [
    `Block ${Math.max(0, block)} of ${head} (${lag === 0 ? 'caught up' : `${plural(lag, 'block')} behind`}): ${state}`,
  ]);
}
