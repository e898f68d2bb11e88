/** The errors for a source that does not fit its tree, with remedies in the caller's wording. */
import { plural, ZkraftError } from '../../common/core/index.ts';
import {
  type Advice,
  ignoringStated,
  type OpenLeaves,
  type Rerun,
  rollbackCommand,
  type Wording,
} from '../../common/inputs/core.ts';
import type { NewTree, Tree } from '../api-types.ts';

/** Says why a tree cannot be synced, or returns undefined if it can. */
export function syncObstacle(tree: Tree | NewTree): string | undefined {
  if (tree.prove_transitions)
    return 'it proves its transitions; its leaves can only be updated, removed or appended (see zkraft trees --help)';
  const isFollowed = 'cursor' in tree && tree.cursor?.startsWith('follow:');
  return isFollowed ? 'it follows a contract; import the list into a tree with another name' : undefined;
}

export const passing = (flag: string, { pass, option }: Wording): string => `${pass} ${option(flag)}`;

/** Returns the advice to repeat an import with other options, or undefined if the user's interface lacks them. */
export function rerunAdvice(purpose: string, options: Rerun, { rerun }: Wording): Advice | undefined {
  const advice = rerun(options);
  return advice && { ...advice, text: `${purpose}, ${advice.text}` };
}

/** Joins advice to a remedy, as sentences. A command stands on a line of its own. */
export function remedyOf(...advice: (Advice | undefined)[]): string {
  const given = advice.filter((one) => one !== undefined);
  const sentences = given.map(({ text, command }, i) => {
    const sentence = i === 0 ? text : text.charAt(0).toUpperCase() + text.slice(1);
    if (command !== undefined) return `${sentence}:\n  ${command}\n`;
    return i < given.length - 1 ? `${sentence}. ` : sentence;
  });
  return sentences.join('');
}

export function syncAdvice(tree: Tree, wording: Wording): Advice | undefined {
  const obstacle = syncObstacle(tree);
  if (obstacle) return { text: `the tree cannot be synced, because ${obstacle}` };
  const hasRemoved = (tree.member_count ?? tree.size) < tree.size;
  const purpose = 'if the source is the complete list, and the tree should lose whatever it lacks';
  return rerunAdvice(purpose, { mode: 'sync', positions: hasRemoved ? 'keep-positions' : undefined }, wording);
}

/** Returns the error for a source that does not continue the tree. The likeliest `advice` comes first. */
export const differs = (problem: string, ...advice: (Advice | undefined)[]): ZkraftError =>
  new ZkraftError('tree_version_conflict', [problem], { field: 'sync', remedy: remedyOf(...advice) });

/** Names a leaf by its place in a file, or else by its position in the source. */
const nameOf = async (position: number, leaves: OpenLeaves | undefined): Promise<string> =>
  (await leaves?.locate?.(position)) ?? `leaves[${position}]`;

/** Returns the error for a source that lacks something which an unfinished import or sync has stored. */
export const otherImport = (tree: Tree, problem: string): ZkraftError =>
  new ZkraftError(
    'tree_syncing',
    `the tree has an unfinished import or sync that this one does not continue: ${problem}`,
    {
      remedy: `resume that one with its own file and options, or abandon it with ${rollbackCommand(tree, tree.sync_base as number)}`,
    },
  );

/** Returns the error for a sync that would move members, unless the user chooses how it treats their indices. */
export function movesMembers(
  counts: Record<'added' | 'changed' | 'moved' | 'removed', number>,
  wording: Wording,
): ZkraftError {
  const { added, changed, moved, removed } = counts;
  const problem =
    `the order of the source would move ${plural(moved, 'member')} to another index (besides ${added} added, ${changed} changed and ${removed} removed), ` +
    'so nothing was changed. If a nullifier depends on the index, a member that moves can claim again';
  const remedy = remedyOf(
    rerunAdvice('to keep the index of every member that stays', { mode: 'sync', positions: 'keep-positions' }, wording),
    rerunAdvice('to give the tree the order of the source', { mode: 'sync', positions: 'move-members' }, wording),
  );
  return new ZkraftError('invalid_request', [problem], { field: 'keepPositions', remedy });
}

/** Returns the error for leaves that the gateway has refused, because they are not declared as hashes of rows. */
export function undeclaredRows(rowLength: number, name: string, wording: Wording): ZkraftError {
  const problem = `the tree holds hashes of rows of ${plural(rowLength, 'value')}, but ${name} would be stored without hashing`;
  const remedy = `${passing('hash-columns', wording)} or, if the leaves are already such hashes, ${passing('row-length', wording)} ${rowLength}`;
  return new ZkraftError('invalid_leaf', problem, { field: 'row_length', remedy });
}

/** Returns the error for a result without the root that the file states. */
export const statedRootError = (problem: string, field: string, cause: string, wording: Wording): ZkraftError =>
  new ZkraftError('tree_root_mismatch', problem, { field, remedy: `if ${cause}, ${ignoringStated(wording)}` });

/** A leaf at `index` that the tree, or the source, also has at the lower index `first`. */
export interface Duplicate {
  readonly index: number;
  readonly first: number;
}

/** Returns the error with a line for each `listed` one of `count` duplicates. `base` is the tree that the source continues. */
export async function duplicateError(
  listed: readonly Duplicate[],
  count: number,
  base: Tree | undefined,
  leaves: OpenLeaves | undefined,
  start: number,
  wording: Wording,
): Promise<ZkraftError> {
  const isStored = ({ first }: Duplicate): boolean => first < start;
  async function describe(duplicate: Duplicate): Promise<string> {
    const { index, first } = duplicate;
    const name = await nameOf(index - start, leaves);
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

  const advice: (Advice | undefined)[] = [];
  const stored = listed.find(isStored);
  if (stored && base) {
    advice.push({ text: 'to add only the new leaves, remove the rows that the tree has' }, syncAdvice(base, wording));
    // A source that has a leaf at the same position as the tree is probably the complete list.
    if (stored.first === stored.index - start) advice.reverse();
  }
  if (!listed.every(isStored)) {
    advice.push({ text: 'keep one row for each member, or select other columns if these do not identify a member' });
  }
  advice.push({ text: `to store a leaf twice, ${passing('allow-duplicates', wording)}` });
  const field = `leaves[${(listed[0] as Duplicate).index - start}]`;
  return new ZkraftError('duplicate_leaf', lines, { field, remedy: remedyOf(...advice) });
}

/** Returns the error for a source that has another leaf at `index` than the `stored` one. */
export async function leafDiffers(
  tree: Tree,
  { index, stored }: { index: number; stored: string },
  leaves: OpenLeaves | undefined,
  start: number,
  wording: Wording,
): Promise<ZkraftError> {
  const position = index - start;
  const name = await nameOf(position, leaves);
  if (tree.sync_base !== undefined) return otherImport(tree, `${name} differs from the leaf at index ${index}`);
  const isRemoved = stored === tree.zero_value;
  const problem = isRemoved
    ? `${name} belongs at index ${index}, whose member was removed from the tree, so the import stopped`
    : `${name} differs from the leaf that the tree already has at index ${index}, so the import stopped`;
  const syncing = syncAdvice(tree, wording);
  const appending =
    position === 0
      ? rerunAdvice('to append a source of only new leaves', { mode: 'start', start: tree.size }, wording)
      : {
          text: `to add only new leaves, put them in a source of their own and ${passing('start', wording)} ${tree.size}`,
        };
  const looksLikeCorrection = position > 0 && !isRemoved;
  return looksLikeCorrection ? differs(problem, syncing, appending) : differs(problem, appending, syncing);
}
