/** What the commands share that name the members of a stored tree, by value or by index. */
import { checkRowLength, plural, ZkraftError } from '../../../common/index.ts';
import type { GatewayContext } from '../network/gateway-calls.ts';
import { readMember } from './member-flags.ts';

/** Number of indices that a message lists. */
export const LISTED_MAX = 5;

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
  const { client } = context;
  const { leaf, rowLength } = await readMember(argv, context);
  try {
    return await use(leaf);
  } catch (thrown) {
    const error = ZkraftError.from(thrown);
    if (error.code !== 'leaf_not_found') throw thrown;
    const tree = argv.tree === undefined ? undefined : await client.getTree(argv.tree).catch(() => undefined);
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
    throw new ZkraftError(error.code, error.withField(field).problem, { field, remedy, cause: error });
  }
}

/** Returns the error of a batch whose `--indices` has positions without a member. */
export const removedIndicesError = (indices: readonly number[], isAll: boolean): ZkraftError =>
  new ZkraftError(
    'invalid_leaf',
    `the tree has no member at ${indicesText(indices)}, because a leaf of 0 marks a removed one`,
    {
      field: 'indices',
      remedy: isAll ? 'select other indices' : 'to prove the other leaves of --indices, add --skip-removed',
    },
  );
