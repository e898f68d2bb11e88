/** The Trees page: the owner's stored trees, and the creation of a tree from a file. */
import { type ReactNode, useState } from 'react';
import { Link } from 'wouter';
import type { Tree } from '../../client/index.ts';
import { SLOW_POLL_MS, useAccess } from '../api.ts';
import { Badge, Button, Card, Empty, Page, Paged, Table, Time, Value } from '../components.tsx';
import { formatBytes, formatSize, plural, treeName } from '../format.ts';
import { Dialog, FileDrop } from '../forms.tsx';
import { treePath } from '../location.ts';
import { FILE_FORMATS } from './file-picker.tsx';
import { NewTreeForm } from './tree-import.tsx';

function describeContents(tree: Tree): ReactNode {
  if (tree.sync_base !== undefined) return <Badge tone="warning">Unfinished import</Badge>;
  return tree.member_count === undefined ? formatSize(tree) : plural(tree.member_count, 'member');
}

export function TreesView() {
  const canCreate = useAccess().can('trees');
  const [draft, setDraft] = useState<{ file?: File }>();
  const actions = canCreate && (
    <Button isPrimary onClick={() => setDraft({})}>
      New tree
    </Button>
  );
  return (
    <Page title="Trees" actions={actions}>
      <Card>
        <Paged readKey={['trees']} read={(client, call) => client.trees(call)} pollMs={SLOW_POLL_MS}>
          {({ trees }, isFirst) => (
            <Table
              empty={
                <Empty icon="trees" title={isFirst ? 'No trees yet' : 'No more trees'}>
                  A stored tree keeps your leaves or entries encrypted, so that a task needs only an index or a key.
                </Empty>
              }
              rows={trees}
              keyOf={({ tree_id: treeId }) => treeId}
              columns={[
                {
                  title: 'Tree',
                  className: 'name',
                  cell: (tree) => <Link href={treePath(tree.tree_id)}>{treeName(tree)}</Link>,
                },
                {
                  title: 'Kind',
                  cell: ({ kind, depth, row_length: length }) =>
                    `${kind}, depth ${depth}${length ? `, rows of ${length}` : ''}`,
                },
                {
                  title: 'Root',
                  className: 'minor',
                  cell: ({ root, sync_base: base }) =>
                    root && base === undefined ? <Value value={root} label="root" /> : undefined,
                },
                {
                  title: 'Contents',
                  className: 'number',
                  cell: describeContents,
                },
                { title: 'Version', className: 'number', cell: ({ version }) => version },
                {
                  title: 'Storage',
                  className: 'number minor',
                  cell: ({ storage_bytes: storageBytes }) => formatBytes(storageBytes),
                },
                {
                  title: 'Created',
                  className: 'number minor',
                  cell: ({ created_at: createdAt }) => <Time at={createdAt} />,
                },
              ]}
            />
          )}
        </Paged>
      </Card>
      {canCreate && (
        <FileDrop prompt="Drop a file to create a tree" hint={FILE_FORMATS} onFile={(file) => setDraft({ file })} />
      )}
      {draft && (
        <Dialog title="New tree" onClose={() => setDraft(undefined)}>
          <NewTreeForm dropped={draft.file} />
        </Dialog>
      )}
    </Page>
  );
}
