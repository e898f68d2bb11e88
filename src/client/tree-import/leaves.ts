/**
 * Imports leaves. Leaf i of the source belongs at index `start + i`: the leaves that the tree already has there are
 * compared, and the others are appended. leaf-sync.ts plans a sync instead.
 */
import {
  APPEND_LEAVES_MAX,
  DUPLICATES_LISTED_MAX,
  POSEIDON_INPUTS_MAX,
  parseElement,
  plural,
  ZkraftError,
} from '../../common/core/index.ts';
import {
  type Consent,
  checkRowLength,
  checkSynced,
  checkTreeKind,
  checkZeroValueKnown,
  FLAG_WORDING,
  isReader,
  type LeafReader,
  type OpenLeaves,
  type Shape,
} from '../../common/inputs/core.ts';
import type { NewTree, Tree } from '../api-types.ts';
import type { ChangeOptions, ImportOptions, ImportResult, LeafSource, TreeClient } from '../types.ts';
import { checkInteger } from '../values.ts';
import {
  differs,
  duplicateError,
  leafDiffers,
  otherImport,
  passing,
  rerunAdvice,
  statedRootError,
  syncAdvice,
  undeclaredRows,
} from './advice.ts';
import { changeCounter, PLACES_MAX } from './comparison.ts';
import { confirmImport, type Writes } from './confirmation.ts';
import { checkEmptySource, checkMode, findTree, lastComplete, shapeOf, withTree } from './destination.ts';
import { type CheckedLeaves, checkCapacity, checkLeaves, chunksOf, openArray } from './leaf-source.ts';
import { type LeafWriter, syncLeaves } from './leaf-sync.ts';
import { patientCall, runPlan, type Step, withOutcome } from './plan.ts';

const APPEND_LEAVES = 2 ** 16;

interface ImportTarget extends TreeClient {
  appendLines(tree: string, lines: readonly string[], options: ChangeOptions): Promise<Tree>;
}

/** The tree that receives the leaves. */
interface Target {
  /** The tree, unless the import will create it. */
  readonly existing: Tree | undefined;
  readonly settings: Tree | NewTree;
  readonly shape: Shape;
  /** The last complete version that the source continues. A new tree and a sync have none. */
  readonly base: Tree | undefined;
}

/** What is known of a source before the first change. A stream can be read only once, so it is not opened or checked. */
interface KnownSource {
  readonly leaves: OpenLeaves | undefined;
  readonly checked: CheckedLeaves | undefined;
  /** The row length to declare. */
  readonly rowLength: number | undefined;
}

export async function importLeaves(
  client: ImportTarget,
  destination: string | NewTree,
  source: LeafSource | LeafReader,
  options: ImportOptions,
): Promise<ImportResult> {
  const { appendLeavesMax = APPEND_LEAVES, resulting_root, wording = FLAG_WORDING } = options;
  checkInteger(appendLeavesMax, 'appendLeavesMax', 1, APPEND_LEAVES_MAX);
  if (options.rowLength !== undefined)
    checkInteger(options.rowLength, wording.option('row-length'), 1, POSEIDON_INPUTS_MAX);
  const root =
    resulting_root === undefined ? undefined : parseElement(resulting_root, 'resulting_root', 'invalid_request');

  const target = await findTarget(client, destination, options);
  const known = await checkSource(client, target, source, root, options);
  const consent = await confirmAppending(client, target, known, options);

  const { leaves, checked, rowLength } = known;
  const writer: LeafWriter = {
    appendLeavesMax,
    root: root ?? leaves?.exported.root,
    fields: { row_length: rowLength, allow_duplicates: options.allowDuplicates || undefined },
    explain: (thrown, tree) => explainRefusal(thrown, tree, target, known, options),
    // One leaf is sent as JSON, so that the resulting root, which can be that leaf, stays out of the URL.
    append: ({ tree_id }, lines, change) =>
      (lines.length === 1 ? client.appendLeaves : client.appendLines)(tree_id, lines, change),
  };
  const created = { ...(target.settings as NewTree), row_length: rowLength ?? target.settings.row_length ?? undefined };
  const result = await withTree(client, target.existing, created, options, (tree) => {
    if (checked?.list) return syncLeaves(client, tree, checked.list, writer, options);
    const chunks = chunksOf(leaves?.batches() ?? (source as LeafSource), appendLeavesMax);
    return addLeaves(
      client,
      tree,
      { chunks, leaves, consent, count: checked?.count ?? options.count },
      writer,
      options,
    );
  });

  const added = result.sync ? result.sync.added + result.sync.changed : result.appended;
  const warning = added > 0 && warningsOf(target, known, isReader(source), options).join(' Also, ');
  return warning ? { ...result, warning } : result;
}

/** Finds the tree, and checks that it can take the import. */
async function findTarget(client: TreeClient, destination: string | NewTree, options: ImportOptions): Promise<Target> {
  const { start = 0 } = options;
  const existing = await findTree(client, destination, options);
  const settings = existing ?? (destination as NewTree);
  const shape = shapeOf(settings);
  checkTreeKind(shape, 'leaves');
  checkMode(settings, options);
  const base = existing && !options.sync ? await baseOf(client, existing, options) : undefined;
  checkInteger(start, 'start', 0, existing?.size ?? 0);
  checkCapacity(shape, start, options.count ?? 0);
  return { existing, settings, shape, base };
}

/** Validates an array or a file as a whole. `root` is the root that the caller requires. */
async function checkSource(
  client: TreeClient,
  { existing, settings, shape, base }: Target,
  source: LeafSource | LeafReader,
  root: bigint | undefined,
  options: ImportOptions,
): Promise<KnownSource> {
  const { sync, keepPositions, start = 0, wording = FLAG_WORDING } = options;
  const leaves = isReader(source)
    ? await source.open(start, shape.zeroValue)
    : Array.isArray(source)
      ? openArray(source)
      : undefined;
  if (sync && !leaves) {
    const message = 'a sync needs a source that can be validated before the first change';
    throw new ZkraftError('invalid_leaves', message, { field: 'leaves', remedy: 'pass an array or a LeafFile' });
  }
  const rowLength = rowLengthOf(leaves, sync ? null : (settings.row_length ?? null), options);
  if (!leaves) return { leaves, checked: undefined, rowLength };
  if (!existing && shape.kind === 'fixed') checkZeroValueKnown(leaves, settings.zero_value, wording);
  // If the tree keeps its positions, the source alone does not determine the root, so the gateway checks it.
  const rootOfSource = keepPositions && leaves.exported.root === undefined ? undefined : root;
  const checked = await checkLeaves(client, base, shape, leaves, rootOfSource, options);
  if (checked.count === 0) checkEmptySource(source, leaves.name, existing, options);
  return { leaves, checked, rowLength };
}

/** Returns the consent for the leaves that extend the last complete version. A stream cannot be previewed. */
async function confirmAppending(
  client: TreeClient,
  { base }: Target,
  { leaves, checked }: KnownSource,
  options: ImportOptions,
): Promise<Consent> {
  const { start = 0, restore_members, reuse_positions } = options;
  const total = checked?.count ?? options.count;
  const addsNothing = base && total !== undefined && start + total <= base.size;
  if (!base || base.departures === 'none' || addsNothing) return { restore_members, reuse_positions };
  const { size } = base;
  const { changes, count } = changeCounter();
  for (let index = size; index < start + (total ?? 0); index++) count('added', () => `index ${index}`);
  async function* writes(): AsyncGenerator<Writes> {
    let end = start;
    for await (const chunk of chunksOf(leaves?.batches() ?? [], APPEND_LEAVES)) {
      options.signal?.throwIfAborted();
      const lines = chunk.slice(Math.max(0, size - end));
      end += chunk.length;
      const first = end - lines.length;
      yield { rows: lines.length, slice: (from, to) => ({ leaves: lines.slice(from, to), start: first + from }) };
    }
  }
  return (await confirmImport(client, base, { changes, hasNewMembers: true, writes: writes() }, options)).consent;
}

/** Says in terms of the source why the gateway has refused a change. */
async function explainRefusal(
  thrown: unknown,
  tree: Tree,
  { base }: Target,
  { leaves, rowLength }: KnownSource,
  { sync, keepPositions, start = 0, wording = FLAG_WORDING }: ImportOptions,
): Promise<unknown> {
  const { code, field, problem, details } = ZkraftError.from(thrown);
  if (code === 'invalid_leaf' && field === 'row_length' && rowLength === undefined && tree.row_length !== null) {
    return undeclaredRows(tree.row_length, leaves?.name ?? 'these leaves', wording);
  }
  if (code === 'tree_root_mismatch' && keepPositions && leaves?.exported.root !== undefined) {
    const message = `with its members at their indices, the tree would not have the root that ${leaves.name} states`;
    return statedRootError(message, 'leaves', 'the tree may have another root than the file', wording);
  }
  if (code !== 'duplicate_leaf') return thrown;
  const pairs = details.leaf_indices ? [details.leaf_indices, ...(details.other_duplicates ?? [])] : [];
  const duplicates = pairs
    .map((pair) => ({ first: Math.min(...pair), index: Math.max(...pair) }))
    .filter(({ index }) => index >= start)
    .sort((a, b) => a.index - b.index);
  if (!sync && duplicates.length > 0) {
    const error = await duplicateError(
      duplicates.slice(0, PLACES_MAX),
      duplicates.length,
      base,
      leaves,
      start,
      wording,
    );
    const isCut = pairs.length === DUPLICATES_LISTED_MAX;
    return isCut ? withOutcome(error, 'The search ended there, so earlier rows may be duplicates too') : error;
  }
  const remedy = `remove the rows that the tree has (the error names one if the API key has the leaves scope) or, to store a leaf twice, ${passing('allow-duplicates', wording)}`;
  return new ZkraftError(code, problem, { field: 'leaves', remedy, cause: thrown });
}

/** Returns the warnings for an import that has added leaves. */
function warningsOf(
  { base }: Target,
  { leaves, checked, rowLength }: KnownSource,
  isFile: boolean,
  { keepPositions, start = 0, wording = FLAG_WORDING }: ImportOptions,
): string[] {
  const warnings: string[] = [];
  if (checked?.zeros.count && isFile && !keepPositions) warnings.push(zeroWarning(checked, leaves?.name, start));
  const followsOtherLeaves = base?.row_length === null && base.member_count !== 0 && start > 0;
  if (followsOtherLeaves && rowLength !== undefined) {
    const remedy = `If they are not, undo the import and ${passing('column', wording)}.`;
    warnings.push(`the tree had no row length, so its earlier leaves may not be hashes of rows. ${remedy}`);
  }
  return warnings;
}

/** Returns the row length to declare, which must be `required` unless that is null. */
function rowLengthOf(
  leaves: OpenLeaves | undefined,
  required: number | null,
  options: ImportOptions,
): number | undefined {
  const { rowLength: given, wording: { option } = FLAG_WORDING } = options;
  const length = leaves?.rowLength ?? given;
  if (length === undefined) return undefined;
  if (length !== (given ?? length)) {
    const problem = `${option('row-length')} is ${given}, but ${option('hash-columns')} selects ${plural(length, 'column')}`;
    throw new ZkraftError('invalid_request', problem, { field: 'row_length', remedy: `omit ${option('row-length')}` });
  }
  checkRowLength(required, length, option(given === undefined ? 'hash-columns' : 'row-length'));
  return length;
}

function zeroWarning({ zeros }: CheckedLeaves, name: string | undefined, start: number): string {
  const place = `${zeros.count > 1 ? 'the first ' : ''}at index ${start + zeros.first}`;
  return `${name} has ${plural(zeros.count, 'row')} with the tree's zero value, ${place}. Such a row is an empty position, and not a member.`;
}

/**
 * Returns the last complete version. Rejects with `tree_syncing` unless the later ones have only appended leaves, all of
 * which the import will compare with its source. The result is then the same as if it had begun at that version.
 */
async function baseOf(client: TreeClient, tree: Tree, options: ImportOptions): Promise<Tree> {
  const base = await lastComplete(client, tree, options);
  const hasOnlyAppended = tree.sequence - base.sequence === tree.size - base.size;
  const keepsRowLength = (base.row_length ?? tree.row_length) === tree.row_length;
  if (!hasOnlyAppended || !keepsRowLength || (options.start ?? 0) > base.size) checkSynced(tree);
  return base;
}

interface Source {
  readonly chunks: Iterable<string[]> | AsyncIterable<string[]>;
  readonly leaves: OpenLeaves | undefined;
  readonly count: number | undefined;
  readonly consent: Consent;
}

async function addLeaves(
  client: TreeClient,
  first: Tree,
  source: Source,
  writer: LeafWriter,
  options: ImportOptions,
): Promise<ImportResult> {
  const { chunks, leaves, count, consent } = source;
  const { start = 0, merge, wording = FLAG_WORDING } = options;
  const read = ({ tree_id, version }: Tree, from: number, to: number) =>
    from < to ? client.treeLeaves(tree_id, { ...patientCall(options), version, start: from, count: to - from }) : [];
  let appended = 0;
  let total = 0;

  /** Compares `lines` with the leaves from the index `from`. Returns the first difference, if there is one. */
  async function compare(tree: Tree, lines: readonly string[], from: number) {
    let i = 0;
    for await (const page of read(tree, from, Math.min(tree.size, from + lines.length))) {
      for (const stored of page) {
        if (BigInt(stored) !== BigInt(lines[i] as string)) return { index: from + i, stored };
        i += 1;
      }
    }
    return undefined;
  }

  async function store(tree: Tree, lines: readonly string[], from: number, change: ChangeOptions): Promise<Tree> {
    const difference = await compare(tree, lines, from);
    if (difference) throw await leafDiffers(tree, difference, leaves, start, wording);
    const missing = lines.slice(tree.size - from);
    if (missing.length === 0) return tree;
    const longer = await writer.append(tree, missing, change);
    appended += missing.length;
    return longer;
  }

  async function* steps(): AsyncGenerator<Step> {
    for await (const lines of chunks) {
      const at = start + total;
      total += lines.length;
      yield {
        rows: lines.length,
        imported: total,
        apply: (tree, change, from, to) => store(tree, lines.slice(from, to), at + from, change),
      };
    }
  }

  /** An update of an earlier leaf is harmless, and so is the last append of an interrupted run of this import. */
  async function canContinue(before: Tree, after: Tree): Promise<boolean> {
    if (after.size < before.size) return false;
    await baseOf(client, after, options);
    rowLengthOf(leaves, after.row_length, options);
    let from = start;
    for await (const page of read(before, start, before.size)) {
      if (await compare(after, page, from)) return false;
      from += page.length;
    }
    return true;
  }

  function checkEnd(tree: Tree): void {
    const later = tree.size - start - total;
    if (later === 0) return;
    const problem = `the tree has ${plural(later, 'more leaf', 'more leaves')} after the source's last leaf`;
    if (tree.sync_base !== undefined) throw otherImport(tree, problem);
    const keeping = rerunAdvice('to keep those leaves', { mode: 'merge' }, wording);
    if (!merge) throw differs(problem, keeping, syncAdvice(tree, wording));
  }

  options.onProgress?.({ imported: 0, count, tree: first });
  const tree = await runPlan(
    client,
    first,
    { ...writer, count, consent, steps: steps(), canContinue, checkEnd },
    options,
  );
  return { tree, appended, skipped: total - appended };
}
