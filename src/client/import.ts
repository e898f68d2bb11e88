/**
 * Imports leaves or entries into a stored tree as a resumable series of changes.
 *
 * Leaf i of the source belongs at index `start + i`. The importer compares the source with the leaves that the tree
 * already has at those indices, and appends the rest with `expected_version` and `expected_root`. The tree is
 * therefore the only record of progress: an import needs no local state, and can resume on another machine after any
 * length of time.
 *
 * A source that can be read twice is checked completely before the first change.
 *
 * Entries are sorted in path order and merged with the tree's own, which shows the entries that remain to be sent.
 */
import {
  checkEntryCount,
  checkExportedShape,
  checkRoot,
  checkTreeKind,
  collision,
  type EntrySource,
  hashRowsInBigInt,
  isReader,
  type LeafReader,
  type OpenLeaves,
  parseElement,
  RootBuilder,
  type Shape,
  SortedEntries,
  SPARSE_DEPTH_DEFAULT,
  SPARSE_DEPTH_MAX,
  shapeFlags,
  shapesDiffer,
  ZkraftError,
} from '../common/core.ts';
import type { NewTree, Tree } from './api-types.ts';
import { callOptions } from './transport.ts';
import type {
  CallOptions,
  ChangeOptions,
  EntryImportOptions,
  EntryImportResult,
  ImportOptions,
  ImportResult,
  LeafSource,
  TreeClient,
} from './types.ts';
import { checkInteger, hexOf, leafLines } from './values.ts';

const APPEND_LEAVES = 2 ** 16;
const APPEND_LEAVES_MAX = 2 ** 18;
const TREE_LEAVES_MAX = 2 ** 24;
const DEPTH_DEFAULT = 20;
const CHECKED_BATCH_LEAVES = 1024;
const CHANGE_ENTRIES = 4096;
/** Setting an entry costs about as much as downloading this many, so a larger tree is not compared with the source. */
const DOWNLOADS_PER_ENTRY = 8;
/** The errors of a change that a second run of the import would meet again. */
const REFUSALS = ['key_collision', 'tree_full', 'tree_root_mismatch'];
/**
 * Maximum number of times that an append is retried after a version conflict. Each conflict means that another request
 * changed the tree.
 */
const CONFLICTS_MAX = 20;
/**
 * Maximum retries per request. With the default backoff, the retries take about five minutes in total, which is enough
 * for a gateway restart.
 */
const OUTAGE_RETRIES = 80;

interface ImportTarget extends Pick<TreeClient, 'createTree' | 'getTree' | 'treeLeaves' | 'treePath'> {
  appendLines(tree: string, lines: readonly string[], options: ChangeOptions): Promise<Tree>;
}

export async function importLeaves(
  target: ImportTarget,
  destination: string | NewTree,
  source: LeafSource | LeafReader,
  options: ImportOptions,
): Promise<ImportResult> {
  const { start = 0, appendLeavesMax = APPEND_LEAVES, resulting_root: given, onProgress } = options;
  checkInteger(appendLeavesMax, 'appendLeavesMax', 1, APPEND_LEAVES_MAX);
  let root = given === undefined ? undefined : parseElement(given, 'resulting_root', 'invalid_request');
  // The first request does not use `OUTAGE_RETRIES`, so that a wrong URL is reported promptly.
  const existing = await findTree(target, destination, options);
  const shape = shapeOf(existing ?? (destination as NewTree));
  checkTreeKind(shape, 'leaves');
  checkInteger(start, 'start', 0, existing?.size ?? 0);
  let { count } = options;
  checkCapacity(shape, start, count ?? 0);
  const leaves = isReader(source) ? await source.open(start) : Array.isArray(source) ? openArray(source) : undefined;
  if (leaves) count = await checkLeaves(target, existing, shape, leaves, root, options);
  root ??= leaves?.exported.root;
  let tree = existing ?? (await target.createTree(destination as NewTree, callOptions(options)));
  onProgress?.({ imported: 0, count, tree });
  const call = { retriesMax: OUTAGE_RETRIES, ...callOptions(options) };
  let appended = 0;
  let skipped = 0;

  async function store(chunk: readonly string[], isLast: boolean): Promise<void> {
    let lines = chunk;
    for (let conflicts = 0; ; conflicts++) {
      const offset = appended + skipped;
      const present = Math.min(lines.length, tree.size - start - offset);
      if (present < 0) {
        throw new ZkraftError(
          'tree_version_conflict',
          'the tree lost leaves during the import, through a rollback or a database restore; run the import again',
        );
      }
      if (present > 0) await compare(target, tree, lines.slice(0, present), start, offset, call);
      skipped += present;
      lines = lines.slice(present);
      if (lines.length === 0) break;
      try {
        // Keep the root of a single leaf out of the URL: in a lean tree, it is that leaf.
        const before = tree.size === 1 || tree.root === null ? {} : { expected_root: tree.root };
        const after = isLast && !(leaves && tree.size + lines.length === 1) ? { resulting_root: root } : {};
        const conditions = { expected_version: tree.version, ...before, ...after };
        tree = await target.appendLines(tree.tree_id, lines, { ...call, ...conditions });
        appended += lines.length;
        break;
      } catch (error) {
        // Retry after a version conflict, because the other change may be harmless. Examples are a leaf update and the
        // last append from an interrupted run of this import.
        if (ZkraftError.from(error).code !== 'tree_version_conflict' || conflicts === CONFLICTS_MAX) throw error;
        const current = await target.getTree(tree.tree_id, call);
        // The same version with another root means that the database lost changes, perhaps those of this import.
        if (current.version === tree.version) throw error;
        tree = current;
      }
    }
    onProgress?.({ imported: appended + skipped, count, tree });
  }

  // Read the next chunk while the gateway stores the current chunk.
  let storing: Promise<void> | undefined;
  try {
    for await (const { lines, isLast } of chunksOf(leaves?.batches() ?? (source as LeafSource), appendLeavesMax)) {
      await storing;
      storing = store(lines, isLast);
      storing.catch(() => {});
    }
  } finally {
    await storing;
  }
  // The gateway has not checked the root if the tree already held the last leaves.
  if (root !== undefined && tree.root !== null && BigInt(tree.root) !== root) {
    const later = tree.size - start - appended - skipped;
    const cause = later > 0 ? `has ${later} more after the source's last leaf` : 'holds the leaves of the source';
    const message = `the tree already ${cause}, and its root is not the expected one`;
    throw new ZkraftError('tree_root_mismatch', message, { field: 'resulting_root' });
  }
  return { tree, appended, skipped };
}

export async function importEntries(
  client: TreeClient,
  given: string | NewTree,
  source: EntrySource,
  options: EntryImportOptions,
): Promise<EntryImportResult> {
  const { resulting_root: wanted, onProgress } = options;
  const root = wanted === undefined ? undefined : parseElement(wanted, 'resulting_root', 'invalid_request');
  const destination = typeof given === 'string' ? given : { ...given, kind: given.kind ?? 'sparse' };
  const existing = await findTree(client, destination, options);
  const { kind, depth = SPARSE_DEPTH_DEFAULT } = existing ?? (destination as NewTree);
  checkTreeKind({ kind }, 'entries');
  checkInteger(depth, 'depth', 2, SPARSE_DEPTH_MAX);
  const entries = await SortedEntries.read(source, depth, options.signal);
  let tree = existing ?? (await client.createTree(destination as NewTree, callOptions(options)));
  const call = { retriesMax: OUTAGE_RETRIES, ...callOptions(options) };
  const isCompared = tree.size <= DOWNLOADS_PER_ENTRY * Math.max(entries.size, CHANGE_ENTRIES);
  const missing = await missingEntries(client, isCompared ? tree : { ...tree, size: 0 }, entries, call);
  const skipped = entries.size - missing.length;
  onProgress?.({ imported: skipped, count: entries.size, tree });
  const comparedVersion = tree.version;
  let changes = 0;
  /** The version before the first change. It is `tree.version - changes` unless another client has interfered. */
  let base = tree.version;
  for (let from = 0; from < missing.length; from += CHANGE_ENTRIES) {
    const to = Math.min(missing.length, from + CHANGE_ENTRIES);
    const set = Array.from(missing.subarray(from, to), (i) => ({
      key: hexOf(entries.key(i)),
      value: hexOf(entries.value(i)),
    }));
    try {
      const resulting = to === missing.length ? { resulting_root: root } : {};
      tree = await client.changeEntries(tree.tree_id, { set }, { ...call, ...resulting });
    } catch (thrown) {
      const { code, message, field } = entries.locateIn(ZkraftError.from(thrown), (i) => missing[from + i] as number);
      if (!REFUSALS.includes(code)) throw thrown;
      const undo = () => client.rollbackTree(tree.tree_id, base, { ...call, expected_version: base + changes });
      const failure = changes === 0 ? undefined : await undo().then(() => undefined, ZkraftError.from);
      const outcome = failure
        ? `The import's changes after version ${base} remain, because the rollback failed with ${failure.code}`
        : 'The tree has the same entries as before the import';
      throw new ZkraftError(code, `${message}. ${outcome}`, { field });
    }
    if (changes++ === 0) base = tree.version - 1;
    onProgress?.({ imported: skipped + to, count: entries.size, tree });
  }
  if (changes === 0 && root !== undefined && tree.root !== String(root)) {
    const message = `the tree already holds the ${skipped} entries of the source and ${tree.size - skipped} others, and its root is not the expected one`;
    throw new ZkraftError('tree_root_mismatch', message, { field: 'resulting_root' });
  }
  // The skipped entries are known to be present only in the version that was compared.
  const isDisturbed = tree.version !== (skipped > 0 ? comparedVersion : base) + changes;
  if (isDisturbed && (await missingEntries(client, tree, entries, call)).length > 0) {
    const message =
      'another client or a database restore changed the tree during the import, and entries were replaced or lost, or cannot be checked without the leaves scope; run the import again';
    throw new ZkraftError('tree_version_conflict', message);
  }
  const result = { tree, written: missing.length, skipped, repeated: entries.repeated };
  const safeDepth = Math.min(SPARSE_DEPTH_MAX, entries.largestKey.toString(2).length + 1);
  if (depth >= safeDepth) return result;
  const warning =
    `a tree of depth ${depth} separates keys only by their low ${depth - 1} bits, and these keys are longer. Whoever chooses keys can search for two ` +
    'that the tree cannot hold together. Unless you choose all keys, use depth 161 for addresses and 254 for hashes';
  return { ...result, warning };
}

/**
 * Returns the positions of the entries that the tree lacks or has with another value: all of them, if the API key may
 * not read the tree's entries. Throws `key_collision` or `tree_full` if the tree cannot take them.
 */
async function missingEntries(
  client: TreeClient,
  { tree_id, version, depth, size }: Tree,
  entries: SortedEntries,
  call: CallOptions,
): Promise<Uint32Array> {
  const missing = new Uint32Array(entries.size);
  let [next, count, total] = [0, 0, entries.size];
  async function* pages() {
    try {
      if (size > 0) yield* client.treeEntries(tree_id, { ...call, version });
    } catch (error) {
      if (ZkraftError.from(error).code !== 'forbidden') throw error;
    }
  }
  for await (const page of pages()) {
    total += page.length;
    for (const stored of page) {
      const key = BigInt(stored.key);
      for (; next < entries.size; next++) {
        const difference = key ^ entries.key(next);
        const lowest = difference & -difference;
        if (lowest >> BigInt(depth - 1) > 0n) {
          throw collision(`${entries.locate(next)} and of a stored entry`, lowest.toString(2).length - 1, depth);
        }
        // The stored key comes first if it has a 0 in the lowest bit that differs.
        if (difference !== 0n && (key & lowest) === 0n) break;
        if (difference === 0n) total -= 1;
        if (difference !== 0n || entries.value(next) !== BigInt(stored.value)) missing[count++] = next;
      }
    }
  }
  while (next < entries.size) missing[count++] = next++;
  checkEntryCount(total);
  return missing.subarray(0, count);
}

function shapeOf({ kind = 'fixed', depth, zero_value = 0n }: NewTree | Tree): Shape {
  if (kind !== 'fixed') return kind === 'lean' ? { kind } : { kind, depth };
  return { kind, depth: depth ?? DEPTH_DEFAULT, zeroValue: parseElement(zero_value, 'zero_value', 'invalid_request') };
}

/** Returns the tree to import into, or undefined if `destination` describes a tree that does not exist yet. */
async function findTree(target: Pick<TreeClient, 'getTree'>, destination: string | NewTree, options: ImportOptions) {
  if (typeof destination === 'string') return await target.getTree(destination, options);
  if (destination.name === undefined || options.mustCreate) return undefined;
  const tree = await target.getTree(destination.name, options).catch((error: unknown) => {
    if (ZkraftError.from(error).code !== 'tree_not_found') throw error;
  });
  if (!tree || !shapesDiffer(shapeOf(tree), shapeOf(destination))) return tree ?? undefined;
  const message = `the tree ${destination.name} exists with another shape (${shapeFlags(shapeOf(tree))}); choose another name, or delete the tree`;
  throw new ZkraftError('invalid_request', message, { field: 'name' });
}

function openArray(source: LeafSource): OpenLeaves {
  async function* batches(): AsyncGenerator<bigint[], void> {
    for await (const { lines } of chunksOf(source, CHECKED_BATCH_LEAVES)) yield lines.map(BigInt);
  }
  return { name: 'these leaves', exported: {}, hashRows: hashRowsInBigInt, batches };
}

/** Validates all leaves, and the capacity and the resulting root of the tree. Returns the number of leaves. */
async function checkLeaves(
  target: ImportTarget,
  tree: Tree | undefined,
  shape: Shape,
  leaves: OpenLeaves,
  resultingRoot: bigint | undefined,
  { start = 0, ...options }: ImportOptions,
): Promise<number> {
  checkExportedShape(leaves, shape);
  let builder = (resultingRoot ?? leaves.exported.root) === undefined ? undefined : new RootBuilder(leaves.hashRows);
  if (builder && tree && start > 0) {
    // The left siblings of the preceding leaf stand for all leaves before it.
    const path = await target.treePath(tree.tree_id, start - 1, { ...callOptions(options), version: tree.version });
    const lefts = path.siblings.filter((_, i) => path.path_indices[i] === 1).map(BigInt);
    builder = new RootBuilder(leaves.hashRows, start - 1, lefts);
    await builder.add([BigInt(path.leaf)]);
  }
  let count = 0;
  for await (const batch of leaves.batches()) {
    options.signal?.throwIfAborted();
    count += batch.length;
    await builder?.add(batch);
  }
  checkCapacity(shape, start, count);
  if (builder) checkRoot(leaves, { ...shape, root: await builder.root(shape), size: start + count }, resultingRoot);
  return count;
}

function checkCapacity({ depth = Number.POSITIVE_INFINITY }: Shape, start: number, count: number): void {
  const capacity = Math.min(TREE_LEAVES_MAX, 2 ** depth);
  if (start + count <= capacity) return;
  const remedy =
    capacity < TREE_LEAVES_MAX
      ? `use a tree with a depth of at least ${Math.ceil(Math.log2(start + count))}`
      : 'divide the leaves among several trees';
  throw new ZkraftError(
    'tree_full',
    `${count} leaves starting at index ${start} exceed the tree's capacity of ${capacity} leaves; ${remedy}`,
    { field: 'leaves' },
  );
}

/** Throws unless the tree's leaves, starting at index `start + offset`, match `lines`. */
async function compare(
  target: ImportTarget,
  { tree_id, version, size }: Tree,
  lines: readonly string[],
  start: number,
  offset: number,
  call: CallOptions,
): Promise<void> {
  let i = 0;
  const range = { version, start: start + offset, count: lines.length };
  for await (const page of target.treeLeaves(tree_id, { ...call, ...range })) {
    for (const leaf of page) {
      if (BigInt(leaf) !== BigInt(lines[i] as string)) {
        throw new ZkraftError(
          'tree_version_conflict',
          `leaves[${offset + i}] differs from the leaf that the tree already has at index ${start + offset + i}, so the import stopped. ` +
            `If the source holds only new leaves, set start (--start) to ${size}, which appends the entire source. ` +
            'If part of the source was imported earlier, then the source or the tree has changed; import only the missing leaves, from a separate source',
          { field: 'start' },
        );
      }
      i += 1;
    }
  }
}

/** Validates and formats the leaves of `source`, and yields them in arrays of `size`. The last array may be shorter. */
async function* chunksOf(source: LeafSource, size: number): AsyncGenerator<{ lines: string[]; isLast: boolean }> {
  if (typeof source !== 'object' || source === null) {
    throw new ZkraftError('invalid_leaves', 'leaves must be an array or another iterable object', { field: 'leaves' });
  }
  const chunk: string[] = [];
  let count = 0;
  for await (const entry of source) {
    for (const line of leafLines(Array.isArray(entry) ? entry : [entry], count)) {
      count += 1;
      if (chunk.length === size) yield { lines: chunk.splice(0), isLast: false };
      chunk.push(line);
    }
  }
  if (chunk.length > 0) yield { lines: chunk, isLast: true };
}
