/** What the forms that name members share, and the removal of a member. */
import type { Tree, TreePath } from '../../client/index.ts';
import { abbreviate, formatList, plural, treeName } from '../format.ts';
import { Dialog, Form } from '../forms.tsx';
import { load, store } from '../storage.ts';

const POSITIONS_SHOWN = 10;

const columnsKey = (treeId: string): string => `columns.${treeId}`;

/** Returns the names of the columns that this browser last hashed for a tree. The gateway never learns them. */
export const hashedColumnsOf = (treeId: string): string[] | undefined =>
  load('localStorage', columnsKey(treeId))?.split('\n');

export const setHashedColumns = (treeId: string, names: readonly string[] | undefined): void =>
  store('localStorage', columnsKey(treeId), names?.join('\n'));

/** Says which columns to hash for a tree of rows. `known` has the names that this browser knows. */
export function hashHint({ row_length: length }: Tree, known: readonly string[] | undefined): string | undefined {
  if (length === null) return undefined;
  return known
    ? `The last import in this browser hashed ${known.join(', ')}, in this order.`
    : `The tree holds hashes of ${plural(length, 'column')}. Choose those of its import, in the same order; this browser does not know them.`;
}

export function rowHint({ tree_id: treeId, row_length: length }: Tree): string {
  const values = length === null ? 'values' : plural(length, 'value');
  const names = hashedColumnsOf(treeId)?.join(', ');
  const order = `in the order of the import${names ? ` (${names})` : ''}`;
  return `A row has the ${values} whose hash is the leaf, ${order}, separated by commas, semicolons or tabs.`;
}

/** Formats positions as `index 4`, or as `3 positions: 4, 7, 9`. A long list is cut. */
export function formatPositions(indices: readonly number[]): string {
  if (indices.length === 1) return `index ${indices[0]}`;
  return `${plural(indices.length, 'position')}: ${formatList(indices, POSITIONS_SHOWN)}`;
}

interface RemovalProps {
  tree: Tree;
  path: TreePath;
  onRemoved(result: Removal): void;
  onClose(): void;
}

export type Removal = Tree & { removed_indices: readonly number[] };

/** Asks for confirmation, and removes the leaf of `path` by its value, so that no copy at another index remains. */
export const RemovalDialog = ({ tree, path: { leaf }, onRemoved, onClose }: RemovalProps) => (
  <Dialog title="Remove member" onClose={onClose}>
    <Form
      submitLabel="Remove member"
      isDestructive
      onSubmit={({ client, signal }) => client.removeMembers(tree.tree_id, [{ leaf }], { signal }).then(onRemoved)}
    >
      <p>
        This removes the leaf <code title={leaf}>{abbreviate(leaf)}</code> from every position of{' '}
        <b>{treeName(tree)}</b> that has it, and changes the root. The member can still be proved for earlier roots.
      </p>
    </Form>
  </Dialog>
);
