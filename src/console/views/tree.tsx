/** The page of one stored tree: its root history, the path of a leaf or a key, and their proofs. */
import { Link } from 'wouter';
import type { Tree, TreeVersion } from '../../client/index.ts';
import { type Action, POLL_MS, useAccess, useReading } from '../api.ts';
import { Card, Facts, Loaded, Page, Paged, Table, Time, Value } from '../components.tsx';
import { contentsOf, formatBytes, formatCount, formatSize, labelOf, plural, shortId, treeName } from '../format.ts';
import { DialogButton, Form } from '../forms.tsx';
import { taskPath } from '../location.ts';
import { BatchForm } from './batch-form.tsx';
import { setHashedColumns } from './members.tsx';
import { canProve, PathCard } from './path.tsx';
import { AddForm } from './tree-import.tsx';

const VERSIONS_PER_PAGE = 10;

export function TreeView({ treeId }: { treeId: string }) {
  const reading = useReading(['tree', treeId], (client, call) => client.getTree(treeId, call), POLL_MS);
  const { data } = reading;
  return (
    <Page
      title={data?.name ?? `Tree ${shortId(treeId)}`}
      parent={{ label: 'Trees', path: '/trees' }}
      actions={data && <TreeActions tree={data} />}
    >
      <Loaded reading={reading}>
        {(tree) => (
          <div className="columns with-aside">
            <div className="stack">
              <Card title="Details">
                <Facts
                  facts={{
                    ID: <Value value={tree.tree_id} label="ID" />,
                    Root: tree.root ? <Value value={tree.root} label="root" /> : undefined,
                    Kind: `${tree.kind}, depth ${tree.depth}`,
                    Members: tree.member_count === undefined ? undefined : formatCount(tree.member_count),
                    [labelOf(contentsOf(tree.kind))]: describeSize(tree),
                    'Row length': tree.row_length ? plural(tree.row_length, 'value') : undefined,
                    Version: tree.sync_base === undefined ? tree.version : `${tree.version} (partly synced)`,
                    Cursor: tree.cursor ? <Value value={tree.cursor} label="cursor" /> : undefined,
                    'Zero value':
                      tree.zero_value === '0' ? undefined : <Value value={tree.zero_value} label="zero value" />,
                    Storage: formatBytes(tree.storage_bytes),
                    Created: <Time at={tree.created_at} />,
                  }}
                />
              </Card>
              <RootHistory {...tree} />
            </div>
            <PathCard tree={tree} />
          </div>
        )}
      </Loaded>
    </Page>
  );
}

/** A position is empty if it has the zero value, whether that was imported or a member was removed. */
function describeSize({ size, member_count: members = size, public_leaves: isPublic }: Tree): string {
  const notes = [members < size && `${formatCount(size - members)} empty`, isPublic && 'public'].filter(Boolean);
  return `${formatCount(size)}${notes.length > 0 ? ` (${notes.join(', ')})` : ''}`;
}

function TreeActions({ tree }: { tree: Tree }) {
  const { can } = useAccess();
  const { tree_id: treeId } = tree;
  const remove: Action = async ({ client, signal }) => {
    await client.deleteTree(treeId, { signal });
    setHashedColumns(treeId, undefined);
    return '/trees';
  };
  return (
    <>
      {can('trees') && (
        <>
          <DialogButton title="Delete tree">
            {() => (
              <Form submitLabel="Delete tree" isDestructive onSubmit={remove}>
                <p>
                  This deletes {formatSize(tree)} and the root history of <b>{treeName(tree)}</b>. It cannot be undone.
                </p>
              </Form>
            )}
          </DialogButton>
          <DialogButton title={`Add ${contentsOf(tree.kind)}`}>
            {(close) => <AddForm tree={tree} onDone={close} />}
          </DialogButton>
        </>
      )}
      {canProve(tree, can) && (
        <DialogButton title="Prove a batch" isPrimary>
          {() => <BatchForm tree={tree} />}
        </DialogButton>
      )}
    </>
  );
}

/** Describes the change that created a version, as a link to its transition chain if it has one. */
function describeChange({ change, row_length: rowLength, transition_task_id: transitionTaskId }: TreeVersion) {
  if (change.type === 'create') return 'Created';
  if (change.type === 'rollback') return `Rolled back to v${change.to_version}`;
  // Such a version sets the cursor or the row length.
  if (change.count === 0) return rowLength === null ? 'Moved the cursor' : 'Changed no leaf';
  if (change.type === 'truncate') return `Dropped the last ${formatCount(change.count)}`;
  if (change.type === 'entries') return `Set or deleted ${plural(change.count, 'key')}`;
  const verb = change.type === 'append' ? 'Appended' : change.removed === undefined ? 'Updated' : 'Removed';
  const text = `${verb} ${formatCount(change.removed ?? change.count)}`;
  return transitionTaskId ? <Link href={taskPath(transitionTaskId)}>{text}</Link> : text;
}

const CURSOR_COLUMN = {
  title: 'Cursor',
  cell: ({ cursor }: TreeVersion) => cursor && <Value value={cursor} label="cursor" />,
};

function RootHistory({ tree_id: treeId, version }: Tree) {
  return (
    <Card title="Root history">
      <Paged
        readKey={['versions', treeId, version]}
        read={(client, call) => client.treeVersions(treeId, { limit: VERSIONS_PER_PAGE, ...call })}
        pollMs={false}
      >
        {({ versions }) => (
          <Table
            rows={versions}
            keyOf={(row) => row.version}
            columns={[
              { title: 'Version', cell: (row) => <b>v{row.version}</b> },
              { title: 'Root', cell: ({ root }) => root && <Value value={root} label="root" /> },
              { title: 'Change', cell: describeChange },
              ...(versions.some((row) => row.cursor) ? [CURSOR_COLUMN] : []),
              { title: 'Time', className: 'number', cell: ({ created_at: createdAt }) => <Time at={createdAt} /> },
            ]}
          />
        )}
      </Paged>
    </Card>
  );
}
