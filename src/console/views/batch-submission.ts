/** Submits a batch of a stored tree's members, and names those that the gateway rejects as the user entered them. */
import { type MerkleBatchRequest, ZkraftError } from '../../client/index.ts';
import type { ActionContext } from '../api.ts';
import type { Confirmations } from '../confirmations.tsx';
import { formatList, plural } from '../format.ts';
import type { SelectedVersion } from './version-fields.tsx';

export type Item = NonNullable<MerkleBatchRequest['items']>[number];

/** An item of a batch, and its name in errors, such as `line 3`. */
export interface NamedItem {
  readonly item: Item;
  readonly name: string;
}

const NAMES_SHOWN = 50;

/** Returns the ID of the batch. If some indices are empty positions, asks whether to skip them. */
export async function submitBatch(
  { client, signal }: ActionContext,
  treeId: string,
  { version, root, tag }: SelectedVersion,
  members: readonly NamedItem[],
  ask: Confirmations['ask'],
): Promise<string> {
  // Both submissions must use one version, although the tree may change or the tag may move between them.
  const at = root ? { root } : { version: version ?? (await client.getTree(treeId, { tag, signal })).version };
  async function submit(batch: readonly NamedItem[]): Promise<string> {
    const request = { tree_id: treeId, ...at, items: batch.map(({ item }) => item) };
    return (await client.submitMerkleBatch(request, { signal })).task_id;
  }
  try {
    return await submit(members);
  } catch (thrown) {
    const error = ZkraftError.from(thrown);
    const rejected = (error.details.rejected_items ?? []).map(({ position, code }, i) => {
      const member = members[position] as NamedItem;
      const isEmpty = code === 'invalid_leaf' && member.item.leaf_index !== undefined;
      return { member, code, isEmpty, message: error.details.item_errors?.[i] ?? error.message };
    });
    if (rejected.length === 0) throw error;
    const [first, ...others] = rejected.filter(({ isEmpty }) => !isEmpty);
    if (first) {
      const lines = [first.message.replace(/^items\[\d+\][\w.]*/, first.member.name)];
      const names = others.map(({ member }) => member.name);
      if (names.length > 0) lines.push(`Also rejected: ${formatList(names, NAMES_SHOWN)}`);
      throw new ZkraftError(first.code, lines);
    }
    const empty = new Set(rejected.map(({ member }) => member));
    const indices = [...new Set([...empty].map(({ item }) => item.leaf_index))];
    const subject = indices.length === 1 ? `leaf ${indices} was` : `leaves ${formatList(indices, NAMES_SHOWN)} were`;
    const problem = `${subject} removed or imported as zero, and cannot be proved`;
    const rest = members.filter((member) => !empty.has(member));
    if (rest.length === 0) throw new ZkraftError('invalid_leaf', problem, { remedy: 'select other leaves' });
    const answer = `Skip ${plural(empty.size, 'empty position')}, and prove ${plural(rest.length, 'leaf', 'leaves')}`;
    ask({ problem, remedy: 'to prove the others, tick the box below', answer });
    return await submit(rest);
  }
}
