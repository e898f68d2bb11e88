/** Finds or creates the tree of an import, and checks that it allows the kind of import that the options select. */
import { parseElement, ZkraftError } from '../../common/core/index.ts';
import { isReader, rollbackCommand, type Shape, shapeFlags, shapesDiffer } from '../../common/inputs/core.ts';
import type { NewTree, Tree } from '../api-types.ts';
import { callOptions } from '../transport/transport.ts';
import type { CallOptions, ImportOptions, TreeClient } from '../types.ts';
import { syncObstacle } from './advice.ts';
import { isRefusal, patientCall, unlessForbidden } from './plan.ts';

const DEPTH_DEFAULT = 20;

export function shapeOf({ kind = 'fixed', depth, zero_value = 0n }: NewTree | Tree): Shape {
  if (kind !== 'fixed') return kind === 'lean' ? { kind } : { kind, depth };
  return { kind, depth: depth ?? DEPTH_DEFAULT, zeroValue: parseElement(zero_value, 'zero_value', 'invalid_request') };
}

/** Returns the tree to import into, or undefined if `destination` describes a tree that does not exist yet. */
export async function findTree(
  target: Pick<TreeClient, 'getTree'>,
  destination: string | NewTree,
  options: ImportOptions,
) {
  if (typeof destination === 'string') return await target.getTree(destination, options);
  if (destination.name === undefined || options.mustCreate) return undefined;
  const tree = await target.getTree(destination.name, options).catch((error: unknown) => {
    if (ZkraftError.from(error).code !== 'tree_not_found') throw error;
  });
  if (!tree || !shapesDiffer(shapeOf(tree), shapeOf(destination))) return tree ?? undefined;
  const shape = shapeFlags(shapeOf(tree), options.wording);
  const message = `the tree ${destination.name} exists with another shape (${shape})`;
  const remedy = `to import into that tree, give its shape or none. For a new tree, choose another name, or first delete this one with zkraft trees rm ${destination.name}`;
  throw new ZkraftError('invalid_request', message, { field: 'name', remedy });
}

/** Returns the tree at its last complete version. */
export async function lastComplete(client: TreeClient, tree: Tree, options: CallOptions): Promise<Tree> {
  const { tree_id: id, sync_base: version } = tree;
  if (version === undefined) return tree;
  const base = await client.treeVersion(id, version, patientCall(options)).catch(unlessForbidden(undefined));
  if (base) return { ...tree, ...base, tags: tree.tags, sync_base: undefined };
  throw new ZkraftError(
    'tree_syncing',
    'the tree has an unfinished import or sync, and resuming it requires the leaves scope',
    {
      remedy: `use an API key that has that scope, or import the file again after you abandon the unfinished one with ${rollbackCommand(tree, version)}`,
    },
  );
}

/** Runs an import into `existing`, or into a new tree. If the import is refused, deletes the new tree unless it has contents. */
export async function withTree<Result>(
  client: TreeClient,
  existing: Tree | undefined,
  destination: NewTree,
  options: CallOptions,
  run: (tree: Tree) => Promise<Result>,
): Promise<Result> {
  if (existing) return await run(existing);
  const call = callOptions(options);
  const created = await client.createTree(destination, call);
  try {
    return await run(created);
  } catch (thrown) {
    const current = isRefusal(thrown, options) && (await client.getTree(created.tree_id, call).catch(() => undefined));
    if (current && current.size === 0)
      await client.deleteTree(current.tree_id, { ...call, expected_version: current.version }).catch(() => {});
    throw thrown;
  }
}

export function checkMode(tree: Tree | NewTree, options: ImportOptions): void {
  const { sync, merge, start, keepPositions, moveMembers } = options;
  if (keepPositions ? moveMembers || !sync : moveMembers && !sync) {
    throw new ZkraftError('invalid_request', 'keepPositions and moveMembers are the two kinds of sync', {
      field: 'sync',
      remedy: 'set one of them, together with sync',
    });
  }
  const obstacle = merge || start ? 'start or merge is set; pass the complete list instead' : syncObstacle(tree);
  if (sync && obstacle)
    throw new ZkraftError('invalid_request', `the tree cannot be synced, because ${obstacle}`, { field: 'sync' });
}

/**
 * Throws if a source without rows is meant to be the complete list, unless it is an array. A failed download or query
 * leaves an empty file. A scheduled sync would then remove every row, and a new tree would have none.
 */
export function checkEmptySource(source: unknown, name: string, tree: Tree | undefined, options: ImportOptions): void {
  const { sync, merge, start } = options;
  const isShorter = tree !== undefined && tree.size > 0 && !merge && !start && !syncObstacle(tree);
  const isNew = tree === undefined && isReader(source);
  if (Array.isArray(source) || !(sync || isShorter || isNew)) return;
  let remedy = 'check the program that wrote it';
  if (isNew) remedy += '. For an empty tree, create one without a file';
  if (tree?.size) {
    const id = tree.name ?? tree.tree_id;
    const sparse = tree.oldest_version === 0 ? `rollback ${id} --to-version 0 --yes` : `rm ${id} and create it again`;
    const command = tree.kind === 'sparse' ? sparse : `truncate ${id} --count ${tree.size}`;
    remedy += `. To empty the tree on purpose, sync an empty array in a program, or run zkraft trees ${command}`;
  }
  throw new ZkraftError('file_invalid', `${name} has no rows, so nothing was changed`, { field: 'sync', remedy });
}
