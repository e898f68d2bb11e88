/**
 * The checks around the commands that name or change the members of a stored tree: a change stores no duplicate by
 * accident, and the user learns if a replaced member remains. See "Duplicates" in docs/design/trees.md.
 */
import type { ChangeOptions, Tree } from '../../../client/index.ts';
import { checkRowLength, plural, ZkraftError } from '../../../common/index.ts';
import { readMember } from '../../framework/inputs.ts';
import type { GatewayContext } from '../network/gateway-calls.ts';

/** One request costs about as much as downloading this many leaves. */
const LEAVES_PER_REQUEST = 1024;
/** After this many version conflicts, a change is sent without a version, so that it cannot starve on a busy tree. */
const CONFLICTS_MAX = 8;
const UNREACHABLE_VERSION = Number.MAX_SAFE_INTEGER;
const LISTED_MAX = 5;

export interface Update {
  readonly leaf_index: number;
  readonly leaf: bigint;
  /** The update's row in `--updates`, for errors. */
  readonly place?: string;
}

/** The version to read. What is known about it depends on the scopes of the API key. */
type Snapshot = Pick<Tree, 'tree_id'> & Partial<Pick<Tree, 'version' | 'size' | 'zero_value'>>;

/** Returns an error handler that turns errors with one code into undefined. */
const ignoring = (code: string) => (error: unknown) => {
  if (ZkraftError.from(error).code !== code) throw error;
  return undefined;
};

/**
 * Describes the current version of a tree. If the API key lacks the read scope, the path of leaf 0 supplies the version
 * and the zero value. If that request fails too, the result only names the tree.
 */
async function snapshotOf(tree: string, { client, signal }: GatewayContext): Promise<Snapshot> {
  const described = await client.getTree(tree, { signal }).catch(ignoring('forbidden'));
  return described ?? (await client.treePath(tree, 0, { signal }).catch(() => ({ tree_id: tree })));
}

export function indicesText(indices: readonly number[], listedMax = LISTED_MAX): string {
  const more = indices.length > listedMax ? ` and ${indices.length - listedMax} more` : '';
  return `${indices.length === 1 ? 'index' : 'indices'} ${indices.slice(0, listedMax).join(', ')}${more}`;
}

/**
 * Calls `use` with the leaf that `--leaf` or `--row` names. If `use` rejects with `leaf_not_found`, adds a remedy, which
 * recommends the other flag if the tree's row length suggests it.
 */
export async function withMember<T>(
  argv: Parameters<typeof readMember>[0] & { readonly tree?: string | undefined },
  context: GatewayContext,
  use: (leaf: bigint) => Promise<T>,
): Promise<T> {
  const { client, signal } = context;
  const { leaf, rowLength } = await readMember(argv, context);
  try {
    return await use(leaf);
  } catch (thrown) {
    const error = ZkraftError.from(thrown);
    if (error.code !== 'leaf_not_found') throw thrown;
    const tree =
      argv.tree === undefined ? undefined : await client.getTree(argv.tree, { signal }).catch(() => undefined);
    const expected = tree?.row_length ?? null;
    if (rowLength !== undefined) checkRowLength(expected, rowLength, '--row');
    const field = rowLength === undefined ? '--leaf' : '--row';
    if (leaf === BigInt(tree?.zero_value ?? 0)) throw error.withField(field);
    const given = rowLength === undefined ? 'value' : 'values and their order';
    let remedy = `check the ${given}, and that the member has not been removed`;
    if (expected !== null && rowLength === undefined) {
      remedy = `the tree holds hashes of rows, so give the member's ${plural(expected, 'value')} with --row`;
    } else if (tree?.row_length === null && rowLength !== undefined) {
      remedy = `if the tree's leaves are not hashes of rows, give the member with --leaf; otherwise ${remedy}`;
    }
    throw new ZkraftError(error.code, error.withField(field).problem, { field, remedy });
  }
}

/**
 * Appends a leaf or applies updates. Unless `--allow-duplicates` is set, rejects with `duplicate_leaf` if the result would
 * hold a new duplicate.
 */
export async function changeLeaves(
  argv: { readonly tree: string; readonly 'allow-duplicates'?: boolean | undefined },
  change: { readonly append: bigint } | { readonly updates: readonly Update[] },
  options: ChangeOptions,
  context: GatewayContext,
): Promise<Tree> {
  const { client, terminal, signal } = context;
  const send = (version = options.expected_version) =>
    'append' in change
      ? client.appendLeaves(argv.tree, [change.append], { ...options, expected_version: version })
      : client.updateLeaves(
          argv.tree,
          change.updates.map(({ leaf_index, leaf }) => ({ leaf_index, leaf })),
          { ...options, expected_version: version },
        );
  const updatesFor = (size = Number.POSITIVE_INFINITY) =>
    'append' in change ? [{ leaf_index: size, leaf: change.append }] : change.updates;

  /**
   * Whether an earlier change has the idempotency key, so that sending this one cannot change the tree. The gateway
   * compares a request with the earlier one before it checks `expected_version`, so this probe changes nothing. It succeeds
   * if the earlier request cannot be compared.
   */
  async function isKeyUsed(): Promise<boolean> {
    if (options.idempotencyKey === undefined) return false;
    const outcome = await send(UNREACHABLE_VERSION).catch((error: unknown) => ZkraftError.from(error));
    if (outcome instanceof ZkraftError && outcome.retryable) throw outcome;
    return !(outcome instanceof ZkraftError) || outcome.code === 'idempotency_conflict';
  }

  async function sendChecked(conflicts: number): Promise<Tree> {
    const before = await snapshotOf(argv.tree, context);
    let readsTree: boolean;
    try {
      if ('updates' in change) checkIndices(before, change.updates);
      readsTree = await checkDuplicates(before, updatesFor(before.size), context);
    } catch (error) {
      if (await isKeyUsed()) return await send();
      throw error;
    }
    // The version makes the check and the change atomic. With an idempotency key, it would make a repeated request differ.
    const isUnconditional = (options.expected_version ?? options.expected_root ?? options.idempotencyKey) === undefined;
    if (readsTree && isUnconditional && conflicts < CONFLICTS_MAX) {
      return (
        (await send(before.version).catch(ignoring('tree_version_conflict'))) ?? (await sendChecked(conflicts + 1))
      );
    }
    const changed = await send();
    if (!readsTree)
      terminal.warn(
        'the API key lacks the leaves scope, so the tree was not checked for duplicates of the new leaves.',
      );
    return changed;
  }

  const previous =
    options.row_length === undefined
      ? undefined
      : await client.getTree(argv.tree, { signal }).catch(ignoring('forbidden'));
  const tree = await (argv['allow-duplicates'] ? send() : sendChecked(0)).catch((thrown: unknown) => {
    const error = ZkraftError.from(thrown);
    throw error.field === 'row_length' ? error.withField('--row') : thrown;
  });
  const addsLeaf = updatesFor().some(({ leaf }) => leaf !== BigInt(tree.zero_value));
  if (tree.row_length && options.row_length === undefined && addsLeaf) {
    terminal.warn(
      `the tree holds hashes of rows of ${plural(tree.row_length, 'value')}, but the change stored a leaf without hashing. ` +
        `Unless that leaf is such a hash, remove it with zkraft trees remove ${argv.tree} --leaf LEAF, and give its row with --row.`,
    );
  }
  if (previous?.row_length === null && previous.member_count !== 0) {
    terminal.warn(
      'the tree had no row length, so its other leaves may not be hashes of rows. ' +
        `If they are not, run zkraft trees rollback ${argv.tree} --to-version ${previous.version}, and give the member with --leaf.`,
    );
  }
  return tree;
}

/** Throws for an index beyond the tree, which would otherwise be reported as the place of a duplicate. */
function checkIndices({ size = Number.POSITIVE_INFINITY }: Snapshot, updates: readonly Update[]): void {
  const position = updates.findIndex(({ leaf_index: index }) => index >= size);
  if (position < 0) return;
  const field = updates.length === 1 ? 'index' : `updates[${position}].leaf_index`;
  const place = updates[position]?.place;
  const message = `${place ? `${place}: column leaf_index` : field} is out of range, because the tree has ${plural(size, 'leaf', 'leaves')}`;
  throw new ZkraftError('invalid_leaf_index', message, {
    field,
    remedy: 'count from 0, or add a leaf with zkraft trees append TREE',
  });
}

/** Returns the leaf that each index has after the updates, which apply in order. */
const resultOf = (updates: readonly Update[]) => new Map(updates.map(({ leaf_index: index, leaf }) => [index, leaf]));

/**
 * Throws if the updates give a member a second index, or more indices than it had. Returns false if the API key may not
 * read leaves, so that the updates were compared only with each other.
 */
async function checkDuplicates(tree: Snapshot, updates: readonly Update[], context: GatewayContext): Promise<boolean> {
  const result = resultOf(updates);
  const written = new Map<bigint, number[]>();
  for (const [index, leaf] of result) {
    if (!written.has(leaf)) written.set(leaf, []);
    written.get(leaf)?.push(index);
  }
  written.delete(BigInt(tree.zero_value ?? 0));
  const stored = await findLeaves(tree, [...written.keys()], context).catch(ignoring('forbidden'));
  for (const [leaf, indices] of written) {
    const before = stored?.get(leaf) ?? [];
    const kept = before.filter((index) => (result.get(index) ?? leaf) === leaf);
    const after = [...new Set([...kept, ...indices])];
    if (after.length <= Math.max(1, before.length)) continue;
    const first = after[0] as number;
    const second = after.at(-1) as number;
    function nameOf(index: number): string {
      const row = updates.findLast((update) => update.leaf_index === index)?.place;
      return row ? `the leaf of ${row}` : 'the leaf';
    }
    const place = Number.isFinite(second) ? `index ${second}` : 'the end of the tree';
    const problem =
      kept.length > 0
        ? `${nameOf(second)} is already in the tree at index ${first}, so the change would duplicate it at ${place}`
        : `${nameOf(second)} repeats ${nameOf(first)}, so the tree would have that leaf at index ${first} and at ${place}`;
    const remedy = 'leave that leaf out or, to store it twice, pass --allow-duplicates';
    throw new ZkraftError('duplicate_leaf', problem, { field: 'leaf', remedy });
  }
  return stored !== undefined;
}

/**
 * Warns if the updates that created the version `tree` have cleared an empty index, or have replaced a member that
 * remains at another index.
 */
export async function warnOfRemaining(tree: Tree, updates: readonly Update[], context: GatewayContext): Promise<void> {
  const { terminal } = context;
  const zero = BigInt(tree.zero_value);
  const result = resultOf(updates);
  const written = new Set([zero, ...result.values()]);
  try {
    const old = await readLeaves({ ...tree, version: tree.version - 1 }, [...result.keys()], context);
    const empty = [...old]
      .filter(([index, leaf]) => leaf === zero && result.get(index) === zero)
      .map(([index]) => index);
    if (empty.length > 0) {
      terminal.warn(
        `no member was removed at ${indicesText(empty)}, where the tree already had the zero value. To remove a member by its value, use --leaf or --row.`,
      );
    }
    const replaced = new Set([...old.values()].filter((leaf) => !written.has(leaf)));
    const remaining = await findLeaves(tree, [...replaced], context);
    if (remaining.size === 0) return;
    const former = [...old].filter(([, leaf]) => remaining.has(leaf)).map(([index]) => index);
    const indices = [...remaining.values()].flat();
    const removal = indices.length <= LISTED_MAX ? `--index ${indices.join(',')}` : '--leaf LEAF';
    terminal.warn([
      `what was at ${indicesText(former)} is still a member, because the tree also has it at ${indicesText(indices)}. ` +
        'To remove it there too, run:',
      `  zkraft trees remove ${tree.name ?? tree.tree_id} ${removal}`,
    ]);
  } catch (error) {
    // The change has succeeded, so the command must not fail.
    const { code, problem } = ZkraftError.from(error);
    const reason = code === 'forbidden' ? 'the API key lacks the leaves or the read scope' : problem;
    terminal.warn(`the command did not check whether a member was replaced, or remains at another index: ${reason}.`);
  }
}

/** Whether downloading the tree is cheaper than a number of requests. One request never costs more in a larger tree. */
const prefersDownload = ({ size }: Snapshot, requests: number): boolean =>
  size !== undefined && requests > 1 && size < requests * LEAVES_PER_REQUEST;

/** Calls `visit` for every leaf of a version. */
async function scan(
  { tree_id: id, version, size = 0 }: Snapshot,
  { client, terminal, signal }: GatewayContext,
  visit: (leaf: bigint, index: number) => void,
): Promise<void> {
  const progress = terminal.progress('Comparing');
  let done = 0;
  try {
    for await (const page of client.treeLeaves(id, { version, signal })) {
      for (const [i, leaf] of page.entries()) visit(BigInt(leaf), done + i);
      done += page.length;
      progress.count(done, size, 'leaves');
    }
  } finally {
    progress.stop();
  }
}

/** Returns the indices of each of `leaves` that is a member. */
async function findLeaves(tree: Snapshot, leaves: readonly bigint[], context: GatewayContext) {
  const { client, signal } = context;
  const found = new Map<bigint, number[]>(leaves.map((leaf) => [leaf, []]));
  if (prefersDownload(tree, leaves.length)) {
    await scan(tree, context, (leaf, index) => found.get(leaf)?.push(index));
  } else {
    for (const leaf of leaves) {
      const lookup = client.lookupLeaf(tree.tree_id, leaf, { version: tree.version, signal });
      found.set(leaf, [...((await lookup.catch(ignoring('leaf_not_found')))?.leaf_indices ?? [])]);
    }
  }
  return new Map([...found].filter(([, indices]) => indices.length > 0));
}

/** Returns the leaf at each of `indices`. */
async function readLeaves(tree: Tree, indices: readonly number[], context: GatewayContext) {
  const { client, signal } = context;
  const leaves = new Map(indices.map((index) => [index, 0n]));
  if (prefersDownload(tree, indices.length)) {
    await scan(tree, context, (leaf, index) => leaves.has(index) && leaves.set(index, leaf));
  } else {
    for (const index of indices) {
      const { leaf } = await client.treePath(tree.tree_id, index, { version: tree.version, signal });
      leaves.set(index, BigInt(leaf));
    }
  }
  return leaves;
}
