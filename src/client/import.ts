/**
 * Imports leaves into a stored tree as a resumable series of appends.
 *
 * Leaf i of the source belongs at index `start + i`. The importer compares the source with the leaves that the tree
 * already has at those indices, and appends the rest with `expected_version` and `expected_root`. The tree is
 * therefore the only record of progress: an import needs no local state, and can resume on another machine after any
 * length of time.
 */
import { ZkraftError } from '../common/core.ts';
import type { Tree } from './api-types.ts';
import { callOptions } from './transport.ts';
import type { CallOptions, ChangeOptions, ImportOptions, ImportResult, LeafSource, TreeClient } from './types.ts';
import { checkInteger, leafLines } from './values.ts';

const APPEND_LEAVES = 2 ** 16;
const APPEND_LEAVES_MAX = 2 ** 18;
const TREE_LEAVES_MAX = 2 ** 24;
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

interface ImportTarget extends Pick<TreeClient, 'getTree' | 'treeLeaves'> {
  appendLines(tree: string, lines: readonly string[], options: ChangeOptions): Promise<Tree>;
}

export async function importLeaves(
  target: ImportTarget,
  treeIdOrName: string,
  source: LeafSource,
  options: ImportOptions,
): Promise<ImportResult> {
  const { start = 0, appendLeavesMax = APPEND_LEAVES, onProgress } = options;
  checkInteger(appendLeavesMax, 'appendLeavesMax', 1, APPEND_LEAVES_MAX);
  // The first request does not use `OUTAGE_RETRIES`, so that a wrong URL is reported promptly.
  let tree = await target.getTree(treeIdOrName, options);
  checkInteger(start, 'start', 0, tree.size);
  checkCapacity(tree, start, options.count ?? (Array.isArray(source) ? source.flat().length : 0));
  const call = { retriesMax: OUTAGE_RETRIES, ...callOptions(options) };
  let appended = 0;
  let skipped = 0;

  async function store(chunk: readonly string[]): Promise<void> {
    let lines = chunk;
    for (let conflicts = 0; ; conflicts++) {
      const offset = appended + skipped;
      const present = Math.min(lines.length, tree.size - start - offset);
      if (present < 0) {
        throw new ZkraftError(
          'tree_version_conflict',
          'the tree lost leaves during the import, which indicates a database restore; run the import again',
        );
      }
      if (present > 0) await compare(target, tree, lines.slice(0, present), start, offset, call);
      skipped += present;
      lines = lines.slice(present);
      if (lines.length === 0) break;
      try {
        // Keep the root of a single leaf out of the URL: in a lean tree, it is that leaf.
        const root = tree.size === 1 || tree.root === null ? {} : { expected_root: tree.root };
        tree = await target.appendLines(tree.tree_id, lines, { ...call, expected_version: tree.version, ...root });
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
    onProgress?.({ imported: appended + skipped, tree });
  }

  // Read the next chunk while the gateway stores the current chunk.
  let storing: Promise<void> | undefined;
  try {
    for await (const chunk of chunksOf(source, appendLeavesMax)) {
      await storing;
      storing = store(chunk);
      storing.catch(() => {});
    }
  } finally {
    await storing;
  }
  return { tree, appended, skipped };
}

function checkCapacity({ kind, depth }: Tree, start: number, count: number): void {
  const capacity = kind === 'lean' ? TREE_LEAVES_MAX : Math.min(TREE_LEAVES_MAX, 2 ** depth);
  if (start + count <= capacity) return;
  const remedy = capacity < TREE_LEAVES_MAX ? 'create a deeper tree' : 'divide the leaves among several trees';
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
  for await (const page of target.treeLeaves(tree_id, {
    ...call,
    version,
    start: start + offset,
    count: lines.length,
  })) {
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
async function* chunksOf(source: LeafSource, size: number): AsyncGenerator<string[], void> {
  if (typeof source !== 'object' || source === null) {
    throw new ZkraftError('invalid_leaves', 'leaves must be an array or another iterable object', { field: 'leaves' });
  }
  let chunk: string[] = [];
  let count = 0;
  for await (const entry of source) {
    for (const line of leafLines(Array.isArray(entry) ? entry : [entry], count)) {
      count += 1;
      if (chunk.push(line) < size) continue;
      yield chunk;
      chunk = [];
    }
  }
  if (chunk.length > 0) yield chunk;
}
