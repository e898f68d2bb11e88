/** The `follow` measure of `bench trees`: the time in which `trees follow` applies the history of a simulated contract. */
import { randomBytes } from 'node:crypto';
import { createClient } from '../../src/client/index.ts';
import { fromBytesBE, packElements, unpackElements } from '../../src/common/index.ts';
import { TreeHasher } from '../../src/prover/internal.ts';
import { withCluster } from '../cluster/launch.ts';
import { type BenchContext, failure } from '../harness/benchmark.ts';
import { runMeasured } from '../harness/external-process.ts';
import { asSimulated, type Findings, formatNumber } from '../harness/report.ts';
import { interleave } from '../harness/statistics.ts';
import { comparedRows, timeText } from './report.ts';
import { CONTRACT, type SimulatedEvent, serveNode, simulatedNode } from './simulated-chain.ts';

const EVENT = 'Added(uint256 index, uint256 leaf, uint256 root)';
const EVENTS_PER_BLOCK = 4;
/** The default of `--confirmations`. */
const CONFIRMATIONS = 12;
const ROOT_FLAGS = { 'without roots': ['--root-call', 'root()'], 'with roots': ['--root-arg', 'root'] };

/** Runs on a cluster of its own, because the gateway must have the default rate limit. */
export async function measureFollowing(
  { events: count, depth, runs }: { readonly events: number; readonly depth: number; readonly runs: number },
  context: BenchContext,
): Promise<Findings> {
  const { main, signal, onProgress } = context;
  const onTurn = (fraction: number): void => onProgress(fraction, 'following a contract');
  onTurn(0);
  const chain = await appendHistory(count, depth, signal);
  const node = await serveNode(simulatedNode(chain));
  const shape = { depths: [], settings: { gateway: { rate_limit: { enabled: true } } } };
  const samples = await withCluster(shape, { ...context, onProgress: () => {} }, ({ gatewayUrl }) => {
    const client = createClient({ url: gatewayUrl });
    const follow = async (rootFlags: readonly string[]) => {
      const { tree_id: treeId } = await client.createTree({ depth }, { signal });
      const flags = `--url ${gatewayUrl} --rpc-url ${node.url} --address ${CONTRACT} --leaf-arg leaf --index-arg index`;
      const args = ['trees', 'follow', treeId, '--once', '--event', EVENT, ...flags.split(' '), ...rootFlags];
      const sample = await runMeasured(main.command, [...main.args, ...args], signal);
      const { root } = await client.getTree(treeId, { signal });
      if (root !== String(chain.events.at(-1)?.root))
        throw failure("the followed tree does not have the contract's root");
      return sample;
    };
    return interleave(
      Object.values(ROOT_FLAGS).map((flags) => () => follow(flags)),
      0,
      runs,
      onTurn,
    );
  }).finally(node.close);
  const series = samples.map((own) => own.map(({ value }) => value));
  const rows = comparedRows(Object.keys(ROOT_FLAGS), series);
  const title = `following ${formatNumber(count)} events of a chain`;
  return asSimulated(
    "a follower read from a simulated chain node on loopback, within the gateway's default rate limit.",
    {
      answers: [{ subject: title, figure: rows.map((row) => `${timeText(row)} ${row.name}`).join(', ') }],
      results: [{ title, params: { depth, runs }, rows }],
      notes: [],
    },
  );
}

/** Returns a chain whose events append `count` random leaves to a fixed tree. All of them are confirmed. */
export async function appendHistory(count: number, depth: number, signal: AbortSignal) {
  const leaves = Array.from({ length: count }, () => fromBytesBE(randomBytes(32)) >> 3n);
  const hasher = await TreeHasher.create();
  // At each height, element i is the ancestor of leaf i at the time when that leaf is the last one.
  let nodes = leaves;
  try {
    const zeros = await hasher.zeroRoots({ kind: 'fixed', depth, zeroValue: 0n });
    for (let height = 0; height < depth; height++) {
      signal.throwIfAborted();
      const width = 2 ** height;
      const pairs = nodes.flatMap((node, i) =>
        Math.floor(i / width) % 2 === 1 ? [nodes[i - (i % width) - 1], node] : [node, zeros[height]],
      );
      // The hasher's elements are little-endian. Reversing both the list and its bytes converts them.
      const hashes = await hasher.hashWords(packElements((pairs as bigint[]).reverse()).reverse(), 2);
      nodes = unpackElements(hashes.reverse(), 'nodes').reverse();
    }
  } finally {
    await hasher.close();
  }
  const events = leaves.map((leaf, i): SimulatedEvent => {
    const [block, root] = [1 + Math.floor(i / EVENTS_PER_BLOCK), nodes[i] as bigint];
    return { block, signature: 'Added(uint256,uint256,uint256)', words: [BigInt(i), leaf, root], root };
  });
  return { events, head: (events.at(-1)?.block ?? 0) + CONFIRMATIONS };
}
