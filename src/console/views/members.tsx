/** What the forms that name members share, and the removal of a member. */
import type { Tree, TreePath } from '../../client/index.ts';
import { abbreviate, formatCount, plural, treeName } from '../format.ts';
import { Dialog, Form } from '../forms.tsx';

const POSITIONS_SHOWN = 10;

/** Splits a row that was typed, or pasted from a file or a spreadsheet. An empty value stays, so that it is rejected. */
export const parseRow = (text: string): string[] => text.trim().split(/\s*,\s*|\s+/);

export function rowHint({ row_length: length }: Tree): string {
  const values = length === null ? 'values' : plural(length, 'value');
  return `A row has the ${values} whose hash is the leaf, in the order of the import and separated by commas.`;
}

/** Formats positions as `index 4`, or as `3 positions: 4, 7, 9`. A long list is cut. */
export function formatPositions(indices: readonly number[]): string {
  if (indices.length === 1) return `index ${indices[0]}`;
  const hidden = indices.length - POSITIONS_SHOWN;
  const shown = indices.slice(0, POSITIONS_SHOWN).join(', ');
  return `${plural(indices.length, 'position')}: ${shown}${hidden > 0 ? ` and ${formatCount(hidden)} more` : ''}`;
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
