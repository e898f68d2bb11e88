/** Words the gateway's answer to a change in the terms of the command: its flags, and the lines of `--updates`. */
import type { Tree, UpdatedTree } from '../../../client/index.ts';
import { ZkraftError } from '../../../common/index.ts';
import type { Terminal } from '../../framework/terminal.ts';
import { indicesText, LISTED_MAX } from '../../shared/trees/members.ts';
import type { EntryUpdate, Update } from './change-lists.ts';

interface RowArgs {
  readonly row?: string | undefined;
  readonly 'row-length'?: string | undefined;
}

/** Returns the error to print for a refused append or update. `rows` is the list that the request had. */
export function refusalOf(thrown: unknown, argv: RowArgs, rows: readonly (Update | EntryUpdate)[] = []): unknown {
  const error = ZkraftError.from(thrown);
  if (error.code === 'duplicate_leaf') return duplicateError(error, rows as readonly Update[]);
  if (error.field === 'row_length') {
    if (argv.row !== undefined) return error.withField('--row');
    if (argv['row-length'] !== undefined) return error.withField('--row-length');
    const remedy =
      "give the member's values with --row or, if the leaf is such a hash, declare the number of values with --row-length";
    return new ZkraftError(error.code, error.problem, { field: 'leaf', remedy, cause: error });
  }
  const [, position, column] = /^(?:updates|set)\[(\d+)\]\.(\w+)$/.exec(error.field ?? '') ?? [];
  const row = rows[Number(position)];
  if (row === undefined) return thrown;
  const flag = column === 'leaf_index' ? '--index' : `--${column}`;
  const named = error.withField(row.place === undefined ? flag : `${row.place}: column ${column}`);
  const remedy =
    error.code === 'invalid_leaf_index' ? 'count from 0, or add a leaf with zkraft trees append TREE' : error.remedy;
  const field = row.place === undefined ? flag : column;
  return new ZkraftError(error.code, named.problem, { field, remedy, cause: error });
}

function duplicateError(error: ZkraftError, updates: readonly Update[]): ZkraftError {
  const { code, problem, details } = error;
  const remedy = 'leave that leaf out or, to store it twice, pass --allow-duplicates';
  const options = { field: 'leaf', remedy, details, cause: error };
  if (details.leaf_indices === undefined) return new ZkraftError(code, problem, options);
  const [other, written] = details.leaf_indices;
  const placeOf = (index: number | undefined) => updates.findLast((update) => update.leaf_index === index)?.place;
  const subject = placeOf(written) === undefined ? 'the leaf' : `the leaf of ${placeOf(written)}`;
  const cause =
    placeOf(other) === undefined
      ? `is already in the tree at index ${other}, so the change would duplicate it at index ${written}`
      : `repeats the leaf of ${placeOf(other)}, so the tree would have it at index ${other} and at index ${written}`;
  const others = details.other_duplicates?.map(([, index]) => placeOf(index) ?? `index ${index}`).reverse();
  const more = others ? [`Also duplicates: ${others.join('; ')}`] : [];
  return new ZkraftError(code, [`${subject} ${cause}`, ...more], options);
}

/** Warns if a change with `report_replaced` has cleared an empty index, or has replaced a member that remains elsewhere. */
export function warnOfRemaining(tree: UpdatedTree, terminal: Terminal): void {
  const { empty_indices: empty = [], remaining_indices: remaining } = tree;
  if (empty.length > 0) {
    terminal.warn(
      `no member was removed at ${indicesText(empty)}, where the tree already had the zero value. To remove a member by its value, use --leaf or --row.`,
    );
  }
  if (remaining === undefined) {
    terminal.warn(
      'the gateway did not report whether a replaced member remains at another index, probably because the API key lacks the leaves scope.',
    );
  } else if (remaining.length > 0) {
    const removal = remaining.length <= LISTED_MAX ? `--index ${remaining.join(',')}` : '--leaf LEAF';
    terminal.warn([
      `what the change replaced is still a member, because the tree also has it at ${indicesText(remaining)}. To remove it there too, run:`,
      `  zkraft trees remove ${tree.name ?? tree.tree_id} ${removal}`,
    ]);
  }
}

/** Warns if a hashed row has joined members that are not known to be hashes. `before` is the tree before that change. */
export function warnOfUnhashed(before: Tree | undefined, terminal: Terminal): void {
  if (before?.row_length !== null || before.member_count === 0) return;
  terminal.warn(
    'the tree had no row length, so its other leaves may not be hashes of rows. ' +
      `If they are not, run zkraft trees rollback ${before.name ?? before.tree_id} --to-version ${before.version} --yes, and give the member with --leaf.`,
  );
}
