/** Submits a batch of a stored tree's members, and names those that the gateway rejects as the user entered them. */
import { type MerkleBatchRequest, type SubmittedTask, ZkraftError } from '../../client/index.ts';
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

/** Says that the members are not in the tree. */
function describeMissing(missing: readonly NamedItem[]): string {
  const isByIndex = missing.every(({ item }) => item.leaf_index !== undefined);
  if (!isByIndex) {
    const names = formatList(
      missing.map(({ name }) => name),
      NAMES_SHOWN,
    );
    return `the selected version of the tree lacks ${plural(missing.length, 'member')}, removed or never added: ${names}`;
  }
  const indices = [...new Set(missing.map(({ item }) => item.leaf_index))];
  const subject = indices.length === 1 ? `leaf ${indices} was` : `leaves ${formatList(indices, NAMES_SHOWN)} were`;
  return `${subject} removed or imported as zero, and cannot be proved`;
}

/** Submits the batch. If the tree lacks some of the members, asks whether to skip them. */
export async function submitBatch(
  { client, signal }: ActionContext,
  treeId: string,
  { version, root, tag }: SelectedVersion,
  members: readonly NamedItem[],
  ask: Confirmations['ask'],
): Promise<SubmittedTask> {
  // Both submissions must use one version, although the tree may change or the tag may move between them.
  const at = root ? { root } : { version: version ?? (await client.getTree(treeId, { tag, signal })).version };
  async function submit(batch: readonly NamedItem[]): Promise<SubmittedTask> {
    const request = { tree_id: treeId, ...at, items: batch.map(({ item }) => item) };
    return await client.submitMerkleBatch(request, { signal });
  }
  try {
    return await submit(members);
  } catch (thrown) {
    const error = ZkraftError.from(thrown);
    const listed = error.details.rejected_items ?? [];
    const rejected = listed.map(({ position, code }, i) => {
      const member = members[position] as NamedItem;
      const isEmpty = code === 'invalid_leaf' && member.item.leaf_index !== undefined;
      // If no member is found, the cause is more likely a wrong column, which the gateway's error explains.
      const isAbsent = code === 'leaf_not_found' && listed.length < members.length;
      return { member, code, isMissing: isEmpty || isAbsent, message: error.details.item_errors?.[i] ?? error.message };
    });
    if (rejected.length === 0) throw error;
    const [first, ...others] = rejected.filter(({ isMissing }) => !isMissing);
    if (first) {
      const lines = [first.message.replace(/^items\[\d+\][\w.]*/, first.member.name)];
      const names = others.map(({ member }) => member.name);
      if (names.length > 0) lines.push(`Also rejected: ${formatList(names, NAMES_SHOWN)}`);
      throw new ZkraftError(first.code, lines);
    }
    const missing = rejected.map(({ member }) => member);
    const problem = describeMissing(missing);
    const rest = members.filter((member) => !missing.includes(member));
    if (rest.length === 0) throw new ZkraftError('invalid_leaf', problem, { remedy: 'select other leaves' });
    const noun = rest[0]?.item.leaf_index === undefined ? 'missing member' : 'empty position';
    const answer = `Skip ${plural(missing.length, noun)}, and prove ${plural(rest.length, 'leaf', 'leaves')}`;
    ask({ problem, remedy: 'to prove the others, tick the box below', answer });
    return await submit(rest);
  }
}
