/** The page of one stored tree: its root history, the path of a leaf or a key, and their proofs. */
import { useState } from 'react';
import { Link } from 'wouter';
import { type Tree, type TreeVersion, ZkraftError } from '../../client/index.ts';
import { readBatchItems } from '../../common/inputs/items.ts';
import { type ActionContext, POLL_MS, useAccess, useReading } from '../api.ts';
import { Card, Facts, Loaded, Page, Paged, Table, Time, Value } from '../components.tsx';
import { rowFileOf } from '../files.ts';
import { contentsOf, formatBytes, formatCount, formatSize, labelOf, plural, shortId, treeName } from '../format.ts';
import { DialogButton, Field, type FieldValue, FileDrop, Form, Select, TextArea } from '../forms.tsx';
import { taskPath } from '../location.ts';
import { parseRow, rowHint } from './members.tsx';
import { canProve, PathCard, PUBLIC_KEY_NOTE, RootField } from './path.tsx';
import { AddForm } from './tree-import.tsx';

const BATCH_ITEMS_MAX = 1_000;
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

function describeSize({ size, member_count: members = size, public_leaves: isPublic }: Tree): string {
  const notes = [members < size && `${formatCount(size - members)} removed`, isPublic && 'public'].filter(Boolean);
  return `${formatCount(size)}${notes.length > 0 ? ` (${notes.join(', ')})` : ''}`;
}

/** Parses leaf indices such as `0-99, 250`. */
function parseIndices(text: string): number[] {
  const indices: number[] = [];
  const invalid = (message: string, remedy?: string) => new ZkraftError('invalid_leaf_index', message, { remedy });
  for (const part of text.split(',')) {
    const [, first, last = first] = /^\s*(\d{1,10})\s*(?:-\s*(\d{1,10})\s*)?$/.exec(part) ?? [];
    const count = Number(last) - Number(first) + 1;
    if (!(count > 0)) throw invalid('write leaf indices and ascending ranges, separated by commas, such as 0-99, 250');
    if (indices.length + count > BATCH_ITEMS_MAX) {
      throw invalid(`a batch holds at most ${formatCount(BATCH_ITEMS_MAX)} leaves`, 'submit several batches');
    }
    for (let i = 0; i < count; i++) indices.push(Number(first) + i);
  }
  return indices;
}

export const ExternalHashField = () => (
  <Field
    label="External hash"
    name="external_hash"
    placeholder="0"
    hint="Optional. A public value, such as a message hash, to which each proof is bound."
  />
);

function TreeActions({ tree }: { tree: Tree }) {
  const { can } = useAccess();
  const { tree_id: treeId } = tree;
  return (
    <>
      {can('trees') && (
        <>
          <DialogButton title="Delete tree">
            {() => (
              <Form
                submitLabel="Delete tree"
                isDestructive
                onSubmit={({ client, signal }) => client.deleteTree(treeId, { signal }).then(() => '/trees')}
              >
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
          {() => <BatchForm {...tree} />}
        </DialogButton>
      )}
    </>
  );
}

function BatchForm(tree: Tree) {
  const { tree_id: treeId, kind, size } = tree;
  const canRead = useAccess().can('leaves');
  const isSparse = kind === 'sparse';
  const [by, setBy] = useState(isSparse ? 'key' : canRead && tree.row_length ? 'row' : 'index');
  const [file, setFile] = useState<File>();
  async function selectionOf(field: FieldValue) {
    const bound = { external_hash: field('external_hash') ?? '0' };
    const selected = field('selected') ?? '';
    if (by === 'index') return { leaf_indices: parseIndices(selected), ...bound };
    if (by === 'row') return { items: selected.split(/\s*\n\s*/).map((line) => ({ row: parseRow(line), ...bound })) };
    if (by !== 'file') return { items: (selected.match(/[^\s,]+/g) ?? []).map((value) => ({ [by]: value, ...bound })) };
    if (file === undefined) throw new ZkraftError('invalid_request', 'choose a file of items');
    return { items: await readBatchItems(rowFileOf(file), BATCH_ITEMS_MAX) };
  }
  async function prove({ client, signal }: ActionContext, field: FieldValue) {
    const request = { tree_id: treeId, root: field('root'), ...(await selectionOf(field)) };
    return taskPath((await client.submitMerkleBatch(request, { signal })).task_id);
  }
  const limit = `Up to ${formatCount(BATCH_ITEMS_MAX)}`;
  const ways: Record<string, string> = isSparse
    ? { key: 'Key' }
    : { index: 'Index', ...(canRead && { leaf: 'Value', row: 'Row' }) };
  const leafColumns = canRead ? 'one of leaf, leaf_index and row (a JSON array)' : 'leaf_index';
  const otherColumns = isSparse ? `key. ${PUBLIC_KEY_NOTE}` : `${leafColumns}.`;
  return (
    <Form submitLabel="Submit batch" onSubmit={prove}>
      <Select
        label="Select by"
        value={by}
        options={{ ...ways, file: 'File of items' }}
        onChange={setBy}
        hint={!canRead && 'Selecting by value or by row requires an API key with the leaves scope.'}
      />
      {by === 'index' && (
        <Field
          label="Leaf indices"
          name="selected"
          required
          defaultValue={`0-${Math.min(size, 100) - 1}`}
          hint={`${limit} leaves, as indices and ranges such as 0-99, 250.`}
        />
      )}
      {by === 'leaf' && (
        <TextArea label="Leaf values" name="selected" rows={5} required hint={`${limit} leaves, one per line.`} />
      )}
      {by === 'row' && (
        <TextArea
          label="Rows"
          name="selected"
          rows={5}
          required
          hint={`${limit} rows, one per line. ${rowHint(tree)}`}
        />
      )}
      {by === 'key' && (
        <TextArea
          label="Keys"
          name="selected"
          rows={5}
          required
          hint={`${limit} keys, one per line. ${PUBLIC_KEY_NOTE}`}
        />
      )}
      {by === 'file' ? (
        <FileDrop
          prompt="Drop or choose a file of items"
          hint={`${limit} rows of CSV or JSON, with the columns external_hash and ${otherColumns}`}
          file={file}
          onFile={setFile}
        />
      ) : (
        <ExternalHashField />
      )}
      <RootField />
    </Form>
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
