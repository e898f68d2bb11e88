/** What several `zkraft trees` commands print: the description of a tree, a warning and a question. */
import type { Tree, TreeVersion } from '../../../client/index.ts';
import { readStdin } from '../../framework/stdin.ts';
import { type Terminal, table } from '../../framework/terminal.ts';
import type { GatewayContext } from '../../shared/network/gateway-calls.ts';
import { indicesText } from '../../shared/trees/members.ts';

export const rootText = (root: string | null): string => root ?? '(requires the leaves scope)';

/** Quotes a cursor, which can contain any character. */
export const cursorText = ({ cursor }: Tree | TreeVersion): string => (cursor === null ? '' : JSON.stringify(cursor));

export const transitionText = ({ transition_task_id: id, proved }: Tree | TreeVersion): string =>
  id === undefined ? '' : `${id} (${proved ? 'proved' : 'not proved'})`;

export const tagsText = ({ tags }: Tree): string =>
  Object.entries(tags)
    .map(([tag, version]) => `${tag}=${version}`)
    .join(', ');

const hasOlderTag = (tree: Tree): boolean => Object.values(tree.tags).some((version) => version < tree.oldest_version);

/** A tree, and after a removal by value the indices that the member had. */
type Changed = Tree & { readonly removed_indices?: readonly number[] };

export const treeLines = (tree: Changed): string[] =>
  table(undefined, [
    ...(tree.removed_indices ? [['Removed', indicesText(tree.removed_indices, Infinity)]] : []),
    ['Tree', tree.name === null ? tree.tree_id : `${tree.tree_id} (${tree.name})`],
    ['Kind', `${tree.kind}, depth ${tree.depth}${tree.kind === 'fixed' ? `, zero value ${tree.zero_value}` : ''}`],
    [tree.kind === 'sparse' ? 'Entries' : 'Leaves', `${tree.size} (${tree.storage_bytes} bytes stored)`],
    ...(tree.kind === 'sparse' ? [] : [['Members', tree.member_count]]),
    ...(tree.row_length ? [['Row length', tree.row_length]] : []),
    [
      'Version',
      `${tree.version} (oldest retained: ${tree.oldest_version}${hasOlderTag(tree) ? ', apart from tagged versions' : ''})`,
    ],
    ['Root', rootText(tree.root)],
    ...(tagsText(tree) ? [['Tags', tagsText(tree)]] : []),
    ...(tree.sync_base === undefined ? [] : [['Sync', `unfinished; the last complete version is ${tree.sync_base}`]]),
    ...(tree.departures === 'unknown'
      ? [['Departures', 'unknown before an upgrade, so imports of new members ask']]
      : []),
    ...(tree.cursor === null ? [] : [['Cursor', cursorText(tree)]]),
    ...(tree.prove_transitions ? [['Transition', transitionText(tree) || 'none for this version']] : []),
    ...(tree.circuit_versions ?? []).map((digest) => ['Circuit', digest]),
  ]);

export const printTree = (terminal: Terminal, tree: Tree): void => terminal.result(tree, treeLines(tree));

/** Warns if the leaves or entries of a tree cannot be proved, because the network has no keys for its depth. */
export async function warnOfMissingKeys(
  { kind, depth, zero_value: zeroValue }: Tree,
  { client, terminal }: GatewayContext,
): Promise<void> {
  // No keys would help a tree that the built-in circuits do not accept.
  if (kind === 'lean' || BigInt(zeroValue) !== 0n) return;
  const isSparse = kind === 'sparse';
  const family = isSparse ? 'merkle-sparse' : 'merkle';
  const flag = isSparse ? '--circuit merkle-sparse-' : '--depth ';
  const contents = isSparse ? 'entries' : 'leaves';
  // The command has succeeded, so skip the check if the list is unavailable, as it is without the read scope.
  const circuits = await client.circuits({ retriesMax: 0 }).catch(() => undefined);
  const depths = circuits
    ?.flatMap(({ circuit_id }) => new RegExp(`^${family}-(\\d+)$`).exec(circuit_id)?.[1] ?? [])
    .map(Number)
    // A shallower sparse tree might not separate the keys.
    .filter((other) => !isSparse || other >= depth);
  if (depths === undefined || depths.includes(depth)) return;
  if ((await client.health({ retriesMax: 0 }).catch(() => undefined))?.generates_keys) return;
  const others =
    depths.length === 0
      ? ''
      : `, or create a tree with one of these depths: ${depths.sort((a, b) => a - b).join(', ')}`;
  terminal.warn(
    `the network has no keys for depth ${depth}, so the built-in Merkle circuit cannot prove this tree's ${contents}. ` +
      `If you need that circuit, run zkraft setup ${flag}${depth} --publish (requires the admin scope)${others}.` +
      (kind === 'sparse' ? ' On zkraft dev, the first task also generates them.' : ''),
  );
}

/** Asks a question on the terminal, and returns whether the user agrees. */
export async function confirm(question: readonly string[], context: GatewayContext): Promise<boolean> {
  context.terminal.stopProgress();
  context.terminal.warn(question);
  return /^y(es)?$/i.test(await readStdin('answer (yes or no)', context));
}
