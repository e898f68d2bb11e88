/**
 * Imports leaves or entries into a stored tree as a resumable series of changes.
 *
 * Leaf i of the source belongs at index `start + i`. The importer compares the source with the leaves that the tree
 * already has at those indices, and appends the rest with `expected_version` and `expected_root`. The tree is
 * therefore the only record of progress: an import needs no local state, and can resume on another machine after any
 * length of time.
 *
 * A source that can be read twice is checked completely before the first change. An import that is refused after it has
 * created a tree deletes that tree again, if it is empty.
 *
 * Entries are sorted in path order and merged with the tree's own, which shows the entries that remain to be sent.
 *
 * If a proxy or the gateway refuses a change as too large, that change and all later ones are sent in halves.
 *
 * A sync also changes and removes what the tree has. See "Syncs" in docs/design/trees.md.
 */

import {
  APPEND_LEAVES_MAX,
  hashRowsInBigInt,
  parseElement,
  plural,
  TREE_LEAVES_MAX,
  UPDATES_MAX,
  ZkraftError,
} from '../../common/core/index.ts';
import {
  checkEntryCount,
  checkExportedShape,
  checkRoot,
  checkRowLength,
  checkSynced,
  checkTreeKind,
  checkZeroValueKnown,
  type EntrySource,
  FLAG_WORDING,
  ignoringStated,
  isReader,
  type LeafReader,
  type OpenLeaves,
  RootBuilder,
  type Shape,
  SortedEntries,
  SPARSE_DEPTH_DEFAULT,
  SPARSE_DEPTH_MAX,
  shapeFlags,
  shapesDiffer,
  type Wording,
} from '../../common/inputs/core.ts';
import type { NewTree, Tree } from '../api-types.ts';
import { callOptions } from '../transport/transport.ts';
import type {
  CallOptions,
  ChangeOptions,
  EntryImportOptions,
  EntryImportResult,
  ImportOptions,
  ImportResult,
  LeafSource,
  SyncChanges,
  SyncResult,
  TreeClient,
} from '../types.ts';
import { checkInteger, hexOf, leafLines } from '../values.ts';
import {
  type CompareOptions,
  type Duplicate,
  type Duplicates,
  diffEntries,
  diffLeaves,
  duplicateFinder,
} from './tree-diff.ts';

const APPEND_LEAVES = 2 ** 16;
const DEPTH_DEFAULT = 20;
const CHECKED_BATCH_LEAVES = 1024;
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

interface ImportTarget extends TreeClient {
  appendLines(tree: string, lines: readonly string[], options: ChangeOptions): Promise<Tree>;
}

/** The most rows that one request of an import may have. */
class RequestSize {
  rowsMax = Number.POSITIVE_INFINITY;

  /** Halves the size if `error` says that a request of `rows` was too large. Returns false if that cannot help. */
  shrinkAfter(error: unknown, rows: number): boolean {
    if (ZkraftError.from(error).code !== 'body_too_large' || rows <= 1) return false;
    this.rowsMax = Math.ceil(rows / 2);
    return true;
  }
}

type CreateTree = (tree: NewTree) => Promise<Tree>;

/** Runs an import. If it creates a tree and is then refused, deletes that tree unless it has any contents. */
async function leavingNoEmptyTree<Result>(
  client: TreeClient,
  options: CallOptions,
  run: (create: CreateTree) => Promise<Result>,
): Promise<Result> {
  const call = callOptions(options);
  let created: Tree | undefined;
  try {
    return await run(async (tree) => {
      created = await client.createTree(tree, call);
      return created;
    });
  } catch (thrown) {
    const { code, retryable } = ZkraftError.from(thrown);
    // After an interruption, a change may still arrive. After a conflict, another client is using the tree.
    const isRefused = !retryable && !options.signal?.aborted && code !== 'tree_version_conflict';
    const current = isRefused && created && (await client.getTree(created.tree_id, call).catch(() => undefined));
    if (current && current.size === 0)
      await client.deleteTree(current.tree_id, { ...call, expected_version: current.version }).catch(() => {});
    throw thrown;
  }
}

export const importLeaves = (
  target: ImportTarget,
  destination: string | NewTree,
  source: LeafSource | LeafReader,
  options: ImportOptions,
): Promise<ImportResult> =>
  leavingNoEmptyTree(target, options, (create) => storeLeaves(target, create, destination, source, options));

export const importEntries = (
  client: TreeClient,
  destination: string | NewTree,
  source: EntrySource,
  options: EntryImportOptions,
): Promise<EntryImportResult> =>
  leavingNoEmptyTree(client, options, (create) => storeEntries(client, create, destination, source, options));

async function storeLeaves(
  target: ImportTarget,
  create: CreateTree,
  destination: string | NewTree,
  source: LeafSource | LeafReader,
  options: ImportOptions,
): Promise<ImportResult> {
  const {
    start = 0,
    appendLeavesMax = APPEND_LEAVES,
    resulting_root: given,
    onProgress,
    wording = FLAG_WORDING,
  } = options;
  checkInteger(appendLeavesMax, 'appendLeavesMax', 1, APPEND_LEAVES_MAX);
  let root = given === undefined ? undefined : parseElement(given, 'resulting_root', 'invalid_request');
  // The first request does not use `OUTAGE_RETRIES`, so that a wrong URL is reported promptly.
  const existing = await findTree(target, destination, options);
  const shape = shapeOf(existing ?? (destination as NewTree));
  checkTreeKind(shape, 'leaves');
  checkMode(existing, destination, options);
  checkInteger(start, 'start', 0, existing?.size ?? 0);
  let { count } = options;
  checkCapacity(shape, start, count ?? 0);
  const leaves = isReader(source) ? await source.open(start) : Array.isArray(source) ? openArray(source) : undefined;
  if (options.sync && !leaves) {
    const message = 'a sync reads the leaves more than once';
    throw new ZkraftError('invalid_leaves', message, { field: 'leaves', remedy: 'pass an array or a LeafFile' });
  }
  const call = { retriesMax: OUTAGE_RETRIES, ...callOptions(options) };
  const comparing = { ...call, onCompare: options.onCompare };
  const rowLength = leaves?.rowLength;
  if (rowLength !== undefined && !options.sync) {
    checkRowLength(
      (existing ?? (destination as NewTree)).row_length ?? null,
      rowLength,
      wording.option('hash-columns'),
    );
  }
  // A sync replaces the tree's leaves, so only those of the source can be duplicates.
  const base = options.sync ? undefined : existing;
  const duplicates = options.allowDuplicates
    ? undefined
    : await duplicateFinder(target, base, { leaves, start, zero: shape.zeroValue ?? 0n }, comparing);
  async function refuseDuplicates(): Promise<void> {
    if (duplicates?.found.count) throw await duplicateError(duplicates.found, base, leaves, start, wording);
  }
  const zeros = { count: 0, first: -1, next: start };
  function onBatch(batch: readonly bigint[]): Promise<void> | undefined {
    const zero = shape.zeroValue ?? 0n;
    if (zeros.count === 0) zeros.first = zeros.next + batch.indexOf(zero);
    for (const leaf of batch) if (leaf === zero) zeros.count += 1;
    zeros.next += batch.length;
    return duplicates?.add(batch, base);
  }
  if (leaves) {
    if (!existing && shape.kind === 'fixed') checkZeroValueKnown(leaves, (destination as NewTree).zero_value, wording);
    count = await checkLeaves(target, existing, shape, leaves, root, { onBatch, onEnd: refuseDuplicates }, options);
  }
  if (leaves && count === 0) checkEmptySource(source, leaves.name, existing, options);
  root ??= leaves?.exported.root;
  const declared = rowLength === undefined ? {} : { row_length: rowLength };
  let tree = existing ?? (await create({ ...(destination as NewTree), ...declared }));

  function withWarning(result: ImportResult): ImportResult {
    const { row_length: length } = result.tree;
    const added = result.sync ? result.sync.added + result.sync.changed : result.appended;
    const values = plural(length ?? 0, 'value');
    const warnings = [
      zeros.count > 0 &&
        isReader(source) &&
        `${leaves?.name} has ${plural(zeros.count, 'row')} with the tree's zero value, ${zeros.count > 1 ? 'the first ' : ''}at index ${zeros.first}. ` +
          'Such a row is an empty position, and not a member.',
      duplicates?.readsTree === false &&
        'the API key lacks the leaves scope, so only the source was checked for duplicates, and not the leaves that the tree already had.',
      existing?.row_length &&
        rowLength === undefined &&
        `the tree holds hashes of rows of ${values}, but the source was stored without hashing. ` +
          `Unless it holds such hashes, undo the import and ${passing('hash-columns', wording)}.`,
      existing?.row_length === null &&
        rowLength !== undefined &&
        start > 0 &&
        existing.member_count !== 0 &&
        'the tree had no row length, so its earlier leaves may not be hashes of rows. ' +
          `If they are not, undo the import and ${passing('column', wording)}.`,
    ].filter(Boolean);
    return added > 0 && warnings.length > 0 ? { ...result, warning: warnings.join(' Also, ') } : result;
  }

  if (options.sync && leaves)
    return withWarning(await syncLeaves(target, tree, leaves, count as number, root, options));
  onProgress?.({ imported: 0, count, tree });
  let appended = 0;
  let skipped = 0;
  const size = new RequestSize();

  async function store(chunk: readonly string[], isLast: boolean): Promise<void> {
    if (!leaves) await duplicates?.add(chunk.map(BigInt), tree);
    await refuseDuplicates();
    let lines = chunk;
    for (let conflicts = 0; ; ) {
      const offset = appended + skipped;
      const present = Math.min(lines.length, tree.size - start - offset);
      if (present < 0) {
        throw new ZkraftError(
          'tree_version_conflict',
          'the tree lost leaves during the import, through a rollback, a sync or a database restore',
          { remedy: 'run the import again' },
        );
      }
      const difference = await firstDifference(target, tree, lines.slice(0, present), start + offset, call);
      if (difference) throw await leafDiffers(tree, difference, leaves, start, wording);
      skipped += present;
      lines = lines.slice(present);
      if (lines.length === 0) break;
      const sent = lines.slice(0, size.rowsMax);
      const endsSource = isLast && sent.length === lines.length;
      try {
        const after = endsSource && !(leaves && tree.size + sent.length === 1) ? { resulting_root: root } : {};
        tree = await target.appendLines(tree.tree_id, sent, { ...call, ...unchanged(tree), ...declared, ...after });
      } catch (error) {
        if (size.shrinkAfter(error, sent.length)) continue;
        // Retry after a version conflict, because the other change may be harmless. Examples are a leaf update and the
        // last append from an interrupted run of this import.
        if (ZkraftError.from(error).code !== 'tree_version_conflict' || conflicts === CONFLICTS_MAX) throw error;
        const current = await target.getTree(tree.tree_id, call);
        // The same version with another root means that the database lost changes, perhaps those of this import.
        if (current.version === tree.version) throw error;
        checkSynced(current);
        tree = current;
        conflicts += 1;
        continue;
      }
      appended += sent.length;
      lines = lines.slice(sent.length);
      if (lines.length === 0) break;
      onProgress?.({ imported: appended + skipped, count, tree });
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
  const later = tree.size - start - appended - skipped;
  // The gateway has not checked the root if the tree already held the last leaves.
  if (root !== undefined && tree.root !== null && BigInt(tree.root) !== root) {
    const cause = later > 0 ? `has ${later} more after the source's last leaf` : 'holds the leaves of the source';
    const message = `the tree already ${cause}, and its root is not the expected one`;
    throw new ZkraftError('tree_root_mismatch', message, { field: 'resulting_root' });
  }
  if (later > 0 && !options.merge) {
    const problem = `the tree has ${plural(later, 'more leaf', 'more leaves')} after the source's last leaf`;
    const keeping = wording.canMerge && `to keep those leaves, ${wording.rerun('merge')}`;
    throw differs(problem, keeping, syncAdvice(tree, wording));
  }
  // No append has declared the length of the rows if the tree already held all leaves.
  if (rowLength !== undefined && tree.row_length === null) {
    tree = await target.updateLeaves(tree.tree_id, [], { ...call, ...declared });
  }
  return withWarning({ tree, appended, skipped });
}

/** Returns the conditions of a change. The root of a single leaf stays out of the URL: in a lean tree, it is that leaf. */
const unchanged = ({ version, size, root }: Tree): ChangeOptions => ({
  expected_version: version,
  expected_root: size === 1 || root === null ? undefined : root,
});

/** Says why a tree cannot be synced, or returns undefined if it can. */
function syncObstacle(tree: Tree | NewTree): string | undefined {
  if (tree.prove_transitions)
    return 'it proves its transitions; its leaves can only be updated, removed or appended (see zkraft trees --help)';
  const isFollowed = 'cursor' in tree && tree.cursor?.startsWith('follow:');
  return isFollowed ? 'it follows a contract; import the list into a tree with another name' : undefined;
}

/** Throws unless the tree allows the kind of import that the options select. */
function checkMode(tree: Tree | undefined, destination: string | NewTree, { sync, merge, start }: ImportOptions): void {
  if (!sync) {
    if (tree) checkSynced(tree);
    return;
  }
  const obstacle =
    merge || start
      ? 'start or merge is set; pass the complete list instead'
      : syncObstacle(tree ?? (destination as NewTree));
  if (obstacle)
    throw new ZkraftError('invalid_request', `the tree cannot be synced, because ${obstacle}`, { field: 'sync' });
}

/**
 * Throws if a source without rows is meant to be the complete list, unless it is an array. A failed download or query
 * leaves an empty file. A scheduled sync would then remove every row, and a new tree would have none.
 */
function checkEmptySource(source: unknown, name: string, tree: Tree | undefined, options: ImportOptions): void {
  const { sync, merge, start } = options;
  const isShorter = tree !== undefined && tree.size > 0 && !merge && !start && !syncObstacle(tree);
  const isNew = tree === undefined && isReader(source);
  if (Array.isArray(source) || !(sync || isShorter || isNew)) return;
  let remedy = 'check the program that wrote it';
  if (isNew) remedy += '. For an empty tree, create one without a file';
  if (tree?.size) {
    const id = tree.name ?? tree.tree_id;
    const sparse = tree.oldest_version === 0 ? `rollback ${id} --to-version 0` : `rm ${id} and create it again`;
    const command = tree.kind === 'sparse' ? sparse : `truncate ${id} --count ${tree.size}`;
    remedy += `. To empty the tree on purpose, sync an empty array in a program, or run zkraft trees ${command}`;
  }
  throw new ZkraftError('file_invalid', `${name} has no rows, so nothing was changed`, { field: 'sync', remedy });
}

const passing = (flag: string, { pass, option }: Wording): string => `${pass} ${option(flag)}`;

/** Joins sentences, each of which starts in lower case and ends with white space, to a remedy. A final command keeps its line break. */
const remedyOf = (advice: readonly (string | false | undefined)[]): string =>
  advice
    .filter((text) => typeof text === 'string')
    .map((text, i) => (i === 0 ? text : text.charAt(0).toUpperCase() + text.slice(1)))
    .join('')
    .replace(/\. $/, '');

function syncAdvice(tree: Tree, { rerun }: Wording): string {
  const obstacle = syncObstacle(tree);
  return obstacle
    ? `the tree cannot be synced, because ${obstacle}. `
    : `if the source is the complete list, and the tree should lose whatever it lacks, ${rerun('sync')}`;
}

/** Returns the error for a source that does not continue the tree. The likeliest `advice` comes first. */
const differs = (problem: string, ...advice: (string | false)[]): ZkraftError =>
  new ZkraftError('tree_version_conflict', [problem], { field: 'sync', remedy: remedyOf(advice) });

/** Names a leaf by its place in a file, or else by its position in the source. */
const nameOf = async (position: number, leaves: OpenLeaves | undefined): Promise<string> =>
  (await leaves?.locate?.(position)) ?? `leaves[${position}]`;

/** Returns the error with a line for each listed duplicate. `base` is the tree that the source continues. */
async function duplicateError(
  { listed, count }: Duplicates,
  base: Tree | undefined,
  leaves: OpenLeaves | undefined,
  start: number,
  wording: Wording,
): Promise<ZkraftError> {
  const isStored = ({ first }: Duplicate): boolean => first !== undefined && first < start;
  async function describe(duplicate: Duplicate): Promise<string> {
    const { index, first } = duplicate;
    const name = await nameOf(index - start, leaves);
    if (first === undefined) {
      return `${name} almost certainly repeats an earlier leaf of the source, which only an API key with the leaves scope can find`;
    }
    if (isStored(duplicate)) {
      return `${name} is already in the tree at index ${first}, so the import would duplicate it at index ${index}`;
    }
    // Both places start with the name of the file.
    const earlier = (await nameOf(first - start, leaves)).replace(`${leaves?.name}, `, '');
    return `${name} repeats ${earlier}, so the tree would have that leaf at index ${first} and at index ${index}`;
  }
  const lines: string[] = [];
  for (const duplicate of listed) lines.push(await describe(duplicate));
  if (count > 1) lines.push(`${count} leaves are duplicates`);

  const advice: string[] = [];
  const stored = listed.find(isStored);
  if (stored && base) {
    advice.push('to add only the new leaves, remove the rows that the tree has. ', syncAdvice(base, wording));
    // A source that has a leaf at the same position as the tree is probably the complete list.
    if (stored.first === stored.index - start) advice.reverse();
  }
  if (!listed.every(isStored)) {
    advice.push('keep one row for each member, or select other columns if these do not identify a member. ');
  }
  advice.push(`to store a leaf twice, ${passing('allow-duplicates', wording)}. `);
  const field = `leaves[${(listed[0] as Duplicate).index - start}]`;
  return new ZkraftError('duplicate_leaf', lines, { field, remedy: remedyOf(advice) });
}

/** One change of a sync. `imported` is the number of source rows that are in place afterwards. */
interface SyncStep {
  readonly imported: number;
  /** The number of rows into which the change can be divided. */
  readonly rows: number;
  /** Applies the rows from `from` up to, but not including, `to`. */
  apply(options: ChangeOptions, from: number, to: number): Promise<Tree>;
}

/** What distinguishes a sync of leaves from a sync of entries. */
interface SyncSource<Diff> {
  readonly count: number;
  readonly root: bigint | undefined;
  readonly rowLength?: number | undefined;
  compare(version: Tree, options: CompareOptions): Promise<Diff>;
  steps(diff: Diff): Iterator<SyncStep> | AsyncIterator<SyncStep>;
}

async function runSync<Diff extends { changes: SyncChanges }>(
  client: TreeClient,
  first: Tree,
  source: SyncSource<Diff>,
  options: EntryImportOptions,
): Promise<{ tree: Tree; diff: Diff; sync: SyncResult }> {
  const { count, root, rowLength } = source;
  const { tree_id: id, sync_base: baseVersion } = first;
  const call = { retriesMax: OUTAGE_RETRIES, ...callOptions(options) };
  const compare = (version: Tree) => source.compare(version, { ...call, onCompare: options.onCompare });
  // After an interruption, the user confirms the difference from the last complete list, not the remaining work.
  const base = baseVersion === undefined ? first : { ...first, ...(await client.treeVersion(id, baseVersion, call)) };
  const ofBase = base === first ? undefined : (await compare(base)).changes;
  const diff = await compare(first);
  const changes = ofBase ?? diff.changes;
  if (changes.changed + changes.moved + changes.removed > 0 && options.confirm && !(await options.confirm(changes))) {
    throw new ZkraftError('cancelled', 'the sync was not confirmed, so nothing was changed');
  }
  let tree = first;
  const steps = source.steps(diff);
  const size = new RequestSize();
  try {
    for (let step = await steps.next(); !step.done; ) {
      const { apply, rows, imported } = step.value;
      step = await steps.next();
      for (let from = 0; from < rows; ) {
        const to = Math.min(rows, from + size.rowsMax);
        const isLast = step.done === true && to === rows;
        // The client has checked the root of a single leaf, which must stay out of the URL.
        const resulting = isLast && (count > 1 || tree.kind !== 'lean') ? root : undefined;
        try {
          tree = await apply({ ...call, ...unchanged(tree), syncing: !isLast, resulting_root: resulting }, from, to);
        } catch (error) {
          if (size.shrinkAfter(error, to - from)) continue;
          throw error;
        }
        from = to;
        options.onProgress?.({ imported: Math.max(0, imported - (rows - to)), count, tree });
      }
    }
    // The tree can already have the rows of this source, but be left by an interrupted sync or lack their length.
    const lacksRowLength = rowLength !== undefined && tree.row_length !== rowLength;
    if (tree.sync_base !== undefined || lacksRowLength) {
      const ending = { ...call, ...unchanged(tree), syncing: false, resulting_root: root, row_length: rowLength };
      tree = await (tree.kind === 'sparse'
        ? client.changeEntries(id, {}, ending)
        : client.updateLeaves(id, [], ending));
    }
  } catch (thrown) {
    const { code, message, field } = ZkraftError.from(thrown);
    if (code === 'tree_version_conflict') {
      throw new ZkraftError(code, 'another client changed the tree during the sync', { remedy: 'run the sync again' });
    }
    if (tree.sync_base === undefined || code === 'tree_not_found') throw thrown;
    if (REFUSALS.includes(code)) {
      await client.rollbackTree(id, base.version, { ...call, ...unchanged(tree) });
      throw thrown;
    }
    const command = `zkraft trees rollback ${tree.name ?? id} --to-version ${base.version}`;
    const remedy = `The sync is unfinished; run it again, or undo it with ${command}`;
    throw new ZkraftError(code, `${message}. ${remedy}`, { field, cause: thrown, quotes: { remedy } });
  } finally {
    await steps.return?.();
  }
  if (root !== undefined && tree.root !== null && BigInt(tree.root) !== root) {
    const message = 'the tree already equals the source, and its root is not the expected one';
    throw new ZkraftError('tree_root_mismatch', message, { field: 'resulting_root' });
  }
  return { tree, diff, sync: { ...changes, previous_version: base.version, previous_root: base.root } };
}

/** Updates as many leaves as one change can, drops the leaves from the next difference on, and appends the rest. */
async function syncLeaves(
  target: ImportTarget,
  first: Tree,
  leaves: OpenLeaves,
  count: number,
  root: bigint | undefined,
  options: ImportOptions,
): Promise<ImportResult> {
  const { tree_id: id, size } = first;
  const { rowLength } = leaves;
  const declaring = (change: ChangeOptions): ChangeOptions => ({ ...change, row_length: rowLength });
  const compare = (version: Tree, call: CompareOptions) => diffLeaves(target, version, leaves, count, call);
  async function* leavesFrom(start: number): AsyncGenerator<bigint[]> {
    let index = 0;
    for await (const batch of leaves.batches()) {
      options.signal?.throwIfAborted();
      yield batch.slice(Math.max(0, start - index));
      index += batch.length;
    }
  }
  async function* steps({ updates, kept }: Awaited<ReturnType<typeof compare>>): AsyncGenerator<SyncStep> {
    let imported = kept;
    if (updates.length > 0) {
      yield {
        imported,
        rows: updates.length,
        apply: (change, from, to) => target.updateLeaves(id, updates.slice(from, to), declaring(change)),
      };
    }
    if (kept < size) yield { imported, rows: 1, apply: (change) => target.truncateTree(id, size - kept, change) };
    if (kept === count) return;
    for await (const { lines } of chunksOf(leavesFrom(kept), options.appendLeavesMax ?? APPEND_LEAVES)) {
      imported += lines.length;
      yield {
        imported,
        rows: lines.length,
        apply: (change, from, to) => target.appendLines(id, lines.slice(from, to), declaring(change)),
      };
    }
  }
  const { tree, diff, sync } = await runSync(target, first, { count, root, rowLength, compare, steps }, options);
  return { tree, appended: count - diff.kept, skipped: diff.kept - diff.updates.length, sync };
}

const entriesAt = (entries: SortedEntries, positions: Uint32Array) =>
  Array.from(positions, (i) => ({ key: hexOf(entries.key(i)), value: hexOf(entries.value(i)) }));

/** Deletes keys before it sets any, because a new key can collide with one that the source no longer has. */
async function syncEntries(
  client: TreeClient,
  first: Tree,
  entries: SortedEntries,
  root: bigint | undefined,
  options: EntryImportOptions,
) {
  const count = entries.size;
  const compare = (version: Tree, call: CompareOptions) => diffEntries(client, version, entries, false, call);
  function* steps({ missing, others }: Awaited<ReturnType<typeof compare>>): Generator<SyncStep> {
    for (let at = 0, sent = 0; at < others.length + missing.length; at += UPDATES_MAX) {
      const keys = others.slice(at, at + UPDATES_MAX);
      const set = entriesAt(entries, missing.subarray(sent, sent + UPDATES_MAX - keys.length));
      sent += set.length;
      yield {
        imported: count - missing.length + sent,
        rows: keys.length + set.length,
        apply(change, from, to) {
          const [setFrom, setTo] = [from, to].map((row) => Math.max(0, row - keys.length));
          const edits = { set: set.slice(setFrom, setTo), delete: keys.slice(from, to) };
          return client.changeEntries(first.tree_id, edits, change);
        },
      };
    }
  }
  const { tree, diff, sync } = await runSync(client, first, { count, root, compare, steps }, options);
  return { tree, written: diff.missing.length, skipped: count - diff.missing.length, sync };
}

async function storeEntries(
  client: TreeClient,
  create: CreateTree,
  given: string | NewTree,
  source: EntrySource,
  options: EntryImportOptions,
): Promise<EntryImportResult> {
  const { resulting_root: wanted } = options;
  const root = wanted === undefined ? undefined : parseElement(wanted, 'resulting_root', 'invalid_request');
  const destination = typeof given === 'string' ? given : { ...given, kind: given.kind ?? 'sparse' };
  const existing = await findTree(client, destination, options);
  const { kind, depth = SPARSE_DEPTH_DEFAULT } = existing ?? (destination as NewTree);
  checkTreeKind({ kind }, 'entries');
  checkInteger(depth, 'depth', 2, SPARSE_DEPTH_MAX);
  checkMode(existing, destination, options);
  const entries = await SortedEntries.read(source, depth, options.signal, options.wording);
  if (entries.size === 0)
    checkEmptySource(source, isReader(source) ? 'the file' : 'the source of the entries', existing, options);
  const stated = entries.exported.root;
  const statedRootError = (problem: string) =>
    new ZkraftError('tree_root_mismatch', problem, {
      field: 'entries',
      remedy: `if that root is of another tree or of a hash other than Poseidon, ${ignoringStated(options.wording ?? FLAG_WORDING)}`,
    });
  if ((root ?? stated) !== (stated ?? root))
    throw statedRootError(`${entries.name} states another root than the resulting root`);
  const tree = existing ?? (await create(destination as NewTree));
  const storing = (options.sync ? syncEntries : addEntries)(client, tree, entries, root ?? stated, options);
  const stored = await storing.catch((thrown: unknown) => {
    const { code, message } = ZkraftError.from(thrown);
    if (code !== 'tree_root_mismatch' || stated === undefined) throw thrown;
    throw statedRootError(`with ${entries.name}, ${message}. The expected root is the root in that file`);
  });
  const result = { ...stored, repeated: entries.repeated };
  const safeDepth = Math.min(SPARSE_DEPTH_MAX, entries.largestKey.toString(2).length + 1);
  if (depth >= safeDepth) return result;
  const warning =
    `a tree of depth ${depth} separates keys only by their low ${depth - 1} bits, and these keys are longer. Whoever chooses keys can search for two ` +
    'that the tree cannot hold together. Unless you choose all keys, use depth 161 for addresses and 254 for hashes';
  return { ...result, warning };
}

async function addEntries(
  client: TreeClient,
  first: Tree,
  entries: SortedEntries,
  root: bigint | undefined,
  options: EntryImportOptions,
) {
  const { merge, onCompare, onProgress, wording = FLAG_WORDING } = options;
  let tree = first;
  const call = { retriesMax: OUTAGE_RETRIES, ...callOptions(options) };
  const isCompared = !merge || tree.size <= DOWNLOADS_PER_ENTRY * Math.max(entries.size, UPDATES_MAX);
  const missing = await (merge ? missingEntries : newEntries)(
    client,
    isCompared ? tree : { ...tree, size: 0 },
    entries,
    { ...call, onCompare },
    wording,
  );
  const skipped = entries.size - missing.length;
  onProgress?.({ imported: skipped, count: entries.size, tree });
  const comparedVersion = tree.version;
  let changes = 0;
  /** The version before the first change. It is `tree.version - changes` unless another client has interfered. */
  let base = tree.version;
  const size = new RequestSize();
  for (let from = 0; from < missing.length; ) {
    const to = Math.min(missing.length, from + Math.min(UPDATES_MAX, size.rowsMax));
    const set = entriesAt(entries, missing.subarray(from, to));
    try {
      const resulting = to === missing.length ? { resulting_root: root } : {};
      tree = await client.changeEntries(tree.tree_id, { set }, { ...call, ...resulting });
    } catch (thrown) {
      if (size.shrinkAfter(thrown, set.length)) continue;
      const { code, message, field, ...quotes } = entries.locateIn(
        ZkraftError.from(thrown),
        (i) => missing[from + i] as number,
      );
      if (!REFUSALS.includes(code)) throw thrown;
      const undo = () => client.rollbackTree(tree.tree_id, base, { ...call, expected_version: base + changes });
      const failure = changes === 0 ? undefined : await undo().then(() => undefined, ZkraftError.from);
      let outcome = first.version === 0 ? 'No entry was stored' : 'The tree has the same entries as before the import';
      if (failure) {
        outcome = `The import's changes after version ${base} remain, because the rollback failed with ${failure.code}`;
      } else if (base !== comparedVersion) {
        // The versions in between are another client's, or a change of this import whose response was lost.
        outcome = `The tree has the entries of version ${base}, but the import began at version ${comparedVersion}`;
      }
      throw new ZkraftError(code, `${message}. ${outcome}`, { field, quotes });
    }
    if (changes === 0) base = tree.version - 1;
    changes += 1;
    from = to;
    onProgress?.({ imported: skipped + to, count: entries.size, tree });
  }
  if (changes === 0 && root !== undefined && tree.root !== String(root)) {
    const others = tree.size - skipped;
    const message = `the tree already holds the ${skipped} entries of the source and ${others} others, and its root is not the expected one`;
    throw new ZkraftError('tree_root_mismatch', message, { field: 'resulting_root' });
  }
  // The skipped entries are known to be present only in the version that was compared.
  const isDisturbed = tree.version !== (skipped > 0 ? comparedVersion : base) + changes;
  if (isDisturbed && (await missingEntries(client, tree, entries, call)).length > 0) {
    const message =
      'another client or a database restore changed the tree during the import, and entries were replaced or lost, or cannot be checked without the leaves scope';
    throw new ZkraftError('tree_version_conflict', message, { remedy: 'run the import again' });
  }
  return { tree, written: missing.length, skipped };
}

/**
 * Returns the positions of the entries that the tree lacks or has with another value: all of them, if the API key may
 * not read the tree's entries. Throws `key_collision` or `tree_full` if the tree cannot take them.
 */
async function missingEntries(client: TreeClient, tree: Tree, entries: SortedEntries, options: CompareOptions) {
  const compare = (size: number) => diffEntries(client, { ...tree, size }, entries, true, options);
  const { missing, changes } = await compare(tree.size).catch((error: unknown) => {
    if (ZkraftError.from(error).code !== 'forbidden') throw error;
    return compare(0);
  });
  checkEntryCount(entries.size + changes.removed);
  return missing;
}

/** Returns the positions of the entries that the tree lacks. Throws if the tree has any entry that the source lacks. */
async function newEntries(
  client: TreeClient,
  tree: Tree,
  entries: SortedEntries,
  options: CompareOptions,
  wording: Wording,
) {
  const { missing, changes } = await diffEntries(client, tree, entries, false, options).catch((thrown: unknown) => {
    if (ZkraftError.from(thrown).code !== 'forbidden') throw thrown;
    const remedy = `use an API key that has it${wording.canMerge ? `, or ${passing('merge', wording)}` : ''}`;
    throw new ZkraftError('forbidden', 'comparing the source with the tree requires the leaves scope', { remedy });
  });
  const { removed, changed } = changes;
  if (removed + changed === 0) return missing;
  const keys = plural(removed, 'key');
  const problem = `the tree has ${keys} that the source lacks and ${changed} with another value, so nothing was imported`;
  const merging = wording.canMerge && `to set the source's entries and keep all others, ${wording.rerun('merge')}`;
  const advice = [merging, syncAdvice(tree, wording)];
  const hasMostKeys = 2 * removed < tree.size;
  throw differs(problem, ...(hasMostKeys ? advice.toReversed() : advice));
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
  const shape = shapeFlags(shapeOf(tree), options.wording);
  const message = `the tree ${destination.name} exists with another shape (${shape})`;
  const remedy = `to import into that tree, give its shape or none. For a new tree, choose another name, or first delete this one with zkraft trees rm ${destination.name}`;
  throw new ZkraftError('invalid_request', message, { field: 'name', remedy });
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
  checks: { onBatch(batch: readonly bigint[]): Promise<void> | undefined; onEnd(): Promise<void> },
  { start = 0, ...options }: ImportOptions,
): Promise<number> {
  checkExportedShape(leaves, shape, options.wording);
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
    await checks.onBatch(batch);
    count += batch.length;
    await builder?.add(batch);
  }
  await checks.onEnd();
  checkCapacity(shape, start, count);
  if (builder)
    checkRoot(
      leaves,
      { ...shape, root: await builder.root(shape), size: start + count },
      resultingRoot,
      options.wording,
    );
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
    `${count} leaves starting at index ${start} exceed the tree's capacity of ${capacity} leaves`,
    { field: 'leaves', remedy },
  );
}

/** A leaf that the tree has at an index for which the source has another. */
interface Difference {
  readonly index: number;
  readonly stored: string;
}

/** Compares the tree's leaves from the index `start` with `lines`. */
async function firstDifference(
  target: ImportTarget,
  { tree_id, version }: Tree,
  lines: readonly string[],
  start: number,
  call: CallOptions,
): Promise<Difference | undefined> {
  if (lines.length === 0) return undefined;
  let i = 0;
  for await (const page of target.treeLeaves(tree_id, { ...call, version, start, count: lines.length })) {
    for (const stored of page) {
      if (BigInt(stored) !== BigInt(lines[i] as string)) return { index: start + i, stored };
      i += 1;
    }
  }
  return undefined;
}

async function leafDiffers(
  tree: Tree,
  { index, stored }: Difference,
  leaves: OpenLeaves | undefined,
  start: number,
  wording: Wording,
): Promise<ZkraftError> {
  const position = index - start;
  const name = await nameOf(position, leaves);
  const isRemoved = stored === tree.zero_value;
  const problem = isRemoved
    ? `${name} belongs at index ${index}, whose member was removed from the tree, so the import stopped. A sync would fill that index again`
    : `${name} differs from the leaf that the tree already has at index ${index}, so the import stopped`;
  const syncing = syncAdvice(tree, wording);
  const appending =
    position === 0
      ? `to append a source of only new leaves, ${wording.rerun(`start ${tree.size}`)}`
      : `to add only new leaves, put them in a source of their own and ${passing('start', wording)} ${tree.size}. `;
  const looksLikeCorrection = position > 0 && !isRemoved;
  return looksLikeCorrection ? differs(problem, syncing, appending) : differs(problem, appending, syncing);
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
