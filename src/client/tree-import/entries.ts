/** Imports entries. They are sorted in path order and merged with the tree's own, which shows those that remain to be sent. */
import { parseElement, plural, UPDATES_MAX, ZkraftError } from '../../common/core/index.ts';
import {
  checkEntryCount,
  checkTreeKind,
  type EntrySource,
  FLAG_WORDING,
  fittingDepth,
  isReader,
  SortedEntries,
  SPARSE_DEPTH_DEFAULT,
  SPARSE_DEPTH_MAX,
} from '../../common/inputs/core.ts';
import type { NewTree, Tree } from '../api-types.ts';
import type { EntryImportOptions, EntryImportResult, TreeClient } from '../types.ts';
import { checkInteger, hexOf } from '../values.ts';
import { differs, passing, rerunAdvice, statedRootError, syncAdvice } from './advice.ts';
import { syncResult } from './comparison.ts';
import { confirmImport } from './confirmation.ts';
import { checkEmptySource, checkMode, findTree, lastComplete, withTree } from './destination.ts';
import { diffEntries, isUndisturbed, storedSoFar } from './entry-diff.ts';
import { runPlan, type Step, unlessForbidden } from './plan.ts';

/** Setting an entry costs about as much as downloading this many, so a larger tree is not compared with the source. */
const DOWNLOADS_PER_ENTRY = 8;
const OTHER_ROOT = 'that root is of another tree or of a hash other than Poseidon';

type Diff = Awaited<ReturnType<typeof diffEntries>>;

export async function importEntries(
  client: TreeClient,
  given: string | NewTree,
  source: EntrySource,
  options: EntryImportOptions,
): Promise<EntryImportResult> {
  const { resulting_root: wanted, wording = FLAG_WORDING } = options;
  const root = wanted === undefined ? undefined : parseElement(wanted, 'resulting_root', 'invalid_request');
  const destination = typeof given === 'string' ? given : { ...given, kind: given.kind ?? 'sparse' };
  const existing = await findTree(client, destination, options);
  const { kind, depth = SPARSE_DEPTH_DEFAULT } = existing ?? (destination as NewTree);
  checkTreeKind({ kind }, 'entries');
  checkInteger(depth, 'depth', 2, SPARSE_DEPTH_MAX);
  checkMode(existing ?? (destination as NewTree), options);
  const entries = await SortedEntries.read(source, depth, options.signal, options.wording);
  if (entries.size === 0)
    checkEmptySource(source, isReader(source) ? 'the file' : 'the source of the entries', existing, options);
  const stated = entries.exported.root;
  if ((root ?? stated) !== (stated ?? root))
    throw statedRootError(
      `${entries.name} states another root than the resulting root`,
      'entries',
      OTHER_ROOT,
      wording,
    );
  const result = await withTree(client, existing, destination as NewTree, options, (tree) =>
    storeEntries(client, tree, entries, root ?? stated, options),
  );
  if (depth >= safeDepth(entries)) return result;
  const warning =
    `a tree of depth ${depth} separates keys only by their low ${depth - 1} bits, and these keys are longer. Whoever chooses keys can search for two ` +
    'that the tree cannot hold together. Unless you choose all keys, use depth 161 for addresses and 254 for hashes';
  return { ...result, warning };
}

/** Returns the least depth at which keys as long as those of the source cannot collide. */
const safeDepth = ({ largestKey }: SortedEntries): number =>
  Math.min(SPARSE_DEPTH_MAX, largestKey.toString(2).length + 1);

async function storeEntries(
  client: TreeClient,
  first: Tree,
  entries: SortedEntries,
  root: bigint | undefined,
  options: EntryImportOptions,
): Promise<EntryImportResult> {
  const { sync, merge, wording = FLAG_WORDING } = options;
  const compare = (version: Tree) => diffEntries(client, version, entries, false, options);
  const base = await lastComplete(client, first, options);
  const isStored = sync ? undefined : await storedSoFar(client, first, entries, options);
  // After an interruption, the user confirms the difference from the last complete version, not the remaining work.
  const diff = await (sync ? compare(base) : (merge ? mergedEntries : newEntries)(client, base, entries, options));
  const entriesAt = (positions: Uint32Array) =>
    Array.from(positions, (i) => ({ key: hexOf(entries.key(i)), value: hexOf(entries.value(i)) }));
  const slice = (from: number, to: number) => ({ set: entriesAt(diff.missing.subarray(from, to)) });
  const rows = diff.missing.length;
  const difference = { changes: diff.changes, hasNewMembers: rows > 0, writes: [{ rows, slice }] };
  const { changes, consent } = await confirmImport(client, base, difference, options);
  const remaining = sync && base !== first ? await compare(first) : diff;
  const missing = remaining.missing.filter((position) => !isStored?.[position]);
  const count = entries.size;
  const skipped = count - missing.length;

  /** Says in terms of the source why the gateway has refused a change. `positions` are those of the change's `set`. */
  function locate(thrown: unknown, positions: Uint32Array): ZkraftError {
    const error = entries.locateIn(ZkraftError.from(thrown), (i) => positions[i] as number);
    if (error.code !== 'key_collision' || safeDepth(entries) <= first.depth) return error;
    const remedy = `for a new tree that fits all keys of the source, ${passing('depth', wording)} ${fittingDepth(entries.largestKey.toString(2).length)} (161 fits all addresses, and 254 all hashes)`;
    return new ZkraftError(error.code, error.problem, { field: error.field, remedy, cause: thrown });
  }
  function explain(thrown: unknown): unknown {
    const { code, problem } = ZkraftError.from(thrown);
    if (code !== 'tree_root_mismatch' || entries.exported.root === undefined) return thrown;
    return statedRootError(
      `with ${entries.name}, ${problem}. The expected root is the root in that file`,
      'entries',
      OTHER_ROOT,
      wording,
    );
  }
  // Keys are deleted before any is set, because a new key can collide with one that the source no longer has.
  function* steps(): Generator<Step> {
    for (let at = 0, sent = 0; at < remaining.others.length + missing.length; at += UPDATES_MAX) {
      const keys = remaining.others.slice(at, at + UPDATES_MAX);
      const positions = missing.subarray(sent, sent + UPDATES_MAX - keys.length);
      sent += positions.length;
      yield {
        rows: keys.length + positions.length,
        imported: skipped + sent,
        apply({ tree_id }, change, from, to) {
          const part = positions.subarray(Math.max(0, from - keys.length), Math.max(0, to - keys.length));
          return client
            .changeEntries(
              tree_id,
              { set: entriesAt(part), delete: keys.slice(from, to) },
              { ...change, protect_values: true },
            )
            .catch((thrown: unknown) => Promise.reject(locate(thrown, part)));
        },
      };
    }
  }
  const canContinue = async (before: Tree, after: Tree) =>
    !sync && (await isUndisturbed(client, before, after, entries, options));
  options.onProgress?.({ imported: skipped, count, tree: first });
  const tree = await runPlan(client, first, { count, root, consent, steps: steps(), canContinue, explain }, options);
  return {
    tree,
    written: missing.length,
    skipped,
    repeated: entries.repeated,
    ...(sync && { sync: syncResult(changes, base) }),
  };
}

/**
 * Finds the entries that the tree lacks or has with another value: all of them, if the tree is much larger than the source
 * or the API key may not read it. Throws `key_collision` or `tree_full` if the tree cannot take them.
 */
async function mergedEntries(
  client: TreeClient,
  tree: Tree,
  entries: SortedEntries,
  options: EntryImportOptions,
): Promise<Diff> {
  const compare = (size: number) => diffEntries(client, { ...tree, size }, entries, true, options);
  const isCompared = tree.size <= DOWNLOADS_PER_ENTRY * Math.max(entries.size, UPDATES_MAX);
  const diff = (await compare(isCompared ? tree.size : 0).catch(unlessForbidden(undefined))) ?? (await compare(0));
  checkEntryCount(entries.size + diff.changes.removed);
  return { ...diff, changes: { ...diff.changes, removed: 0 } };
}

/** Finds the entries that the tree lacks. Throws if the tree has any entry that the source lacks. */
async function newEntries(
  client: TreeClient,
  tree: Tree,
  entries: SortedEntries,
  options: EntryImportOptions,
): Promise<Diff> {
  const { wording = FLAG_WORDING } = options;
  const diff = await diffEntries(client, tree, entries, false, options).catch(unlessForbidden(undefined));
  if (!diff) {
    const remedy = `use an API key that has it${wording.rerun({ mode: 'merge' }) ? `, or ${passing('merge', wording)}` : ''}`;
    throw new ZkraftError('forbidden', 'comparing the source with the tree requires the leaves scope', { remedy });
  }
  const { removed, changed } = diff.changes;
  if (removed + changed === 0) return diff;
  const keys = plural(removed, 'key');
  const problem = `the tree has ${keys} that the source lacks and ${changed} with another value, so nothing was imported`;
  const merging = rerunAdvice("to set the source's entries and keep all others", { mode: 'merge' }, wording);
  const advice = [merging, syncAdvice(tree, wording)];
  const hasMostKeys = 2 * removed < tree.size;
  throw differs(problem, ...(hasMostKeys ? advice.toReversed() : advice));
}
