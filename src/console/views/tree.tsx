/** The page of one stored tree: its root history, the path of a leaf or a key, and their proofs. */
import { Link } from 'wouter';
import { type Tree, type TreeVersion, ZkraftError } from '../../client/index.ts';
import { type Action, POLL_MS, useAccess, useReading } from '../api.ts';
import { Badge, Card, Facts, Loaded, Notice, Page, Paged, Table, Time, Value } from '../components.tsx';
import { useConfirmations } from '../confirmations.tsx';
import { contentsOf, formatBytes, formatCount, formatSize, labelOf, plural, shortId, treeName } from '../format.ts';
import { DialogButton, Form } from '../forms.tsx';
import { taskPath, tasksPath } from '../location.ts';
import { BatchForm } from './batch-form.tsx';
import { setHashedColumns } from './members.tsx';
import { canProve, PathCard } from './path.tsx';
import { TagsCard } from './tags.tsx';
import { AddForm } from './tree-import.tsx';

const VERSIONS_PER_PAGE = 10;

export function TreeView({ treeId }: { treeId: string }) {
  const reading = useReading(['tree', treeId], (client, call) => client.getTree(treeId, call), POLL_MS);
  // The page of a deleted tree keeps its name, but offers no actions.
  const current = reading.data;
  return (
    <Page
      title={reading.lastData?.name ?? `Tree ${shortId(treeId)}`}
      parent={{ label: 'Trees', path: '/trees' }}
      badge={current?.sync_base !== undefined && <Badge tone="warning">Unfinished import</Badge>}
      actions={current && <TreeActions tree={current} />}
    >
      <Loaded reading={reading}>
        {(tree) => (
          <>
            {tree.sync_base !== undefined && <Unfinished {...tree} />}
            <div className="columns with-aside">
              <div className="stack">
                <Details {...tree} />
                <TagsCard tree={tree} />
                <RootHistory {...tree} />
              </div>
              <PathCard tree={tree} />
            </div>
          </>
        )}
      </Loaded>
    </Page>
  );
}

const Unfinished = ({ sync_base: base }: Tree) => (
  <Notice tone="warning" title="An import into this tree has not finished">
    {base === 0 ? 'The tree has no usable root yet.' : `The last complete version is v${base}.`} Unless the import or
    sync is still running elsewhere, resume it with the same file, or abandon it.
  </Notice>
);

function Details(tree: Tree) {
  const isComplete = tree.sync_base === undefined;
  return (
    <Card title="Details">
      <Facts
        facts={{
          ID: <Value value={tree.tree_id} label="ID" />,
          Root: isComplete && tree.root ? <Value value={tree.root} label="root" /> : undefined,
          Kind: `${tree.kind}, depth ${tree.depth}`,
          Members: isComplete && tree.member_count !== undefined ? formatCount(tree.member_count) : undefined,
          [labelOf(contentsOf(tree.kind))]: isComplete ? describeSize(tree) : `${formatCount(tree.size)} so far`,
          'Row length': tree.row_length ? plural(tree.row_length, 'value') : undefined,
          Version: isComplete ? tree.version : `${tree.version} (partial)`,
          Cursor: tree.cursor ? <Value value={tree.cursor} label="cursor" /> : undefined,
          'Zero value': tree.zero_value === '0' ? undefined : <Value value={tree.zero_value} label="zero value" />,
          Storage: formatBytes(tree.storage_bytes),
          Created: <Time at={tree.created_at} />,
        }}
      />
    </Card>
  );
}

/** A position is empty if it has the zero value, whether that was imported or a member was removed. */
function describeSize({ size, member_count: members = size, public_leaves: isPublic }: Tree): string {
  const notes = [members < size && `${formatCount(size - members)} empty`, isPublic && 'public'].filter(Boolean);
  return `${formatCount(size)}${notes.length > 0 ? ` (${notes.join(', ')})` : ''}`;
}

function TreeActions({ tree }: { tree: Tree }) {
  const { can } = useAccess();
  const { tree_id: treeId, sync_base: base } = tree;
  return (
    <>
      <Link href={tasksPath({ tree: treeId })} className="button">
        View tasks
      </Link>
      {can('trees') && (
        <>
          <DialogButton title="Delete tree">{() => <DeleteForm tree={tree} />}</DialogButton>
          {base !== undefined && (
            <DialogButton title="Abandon import">
              {(close) => <AbandonForm {...{ tree, base }} onDone={close} />}
            </DialogButton>
          )}
          {/* One button serves both purposes, so that its dialog stays open while its own import is unfinished. */}
          <DialogButton
            title={base === undefined ? `Add ${contentsOf(tree.kind)}` : 'Resume import'}
            isPrimary={base !== undefined}
          >
            {(close) => <AddForm tree={tree} onDone={close} />}
          </DialogButton>
        </>
      )}
      {canProve(tree, can) && (
        <DialogButton title="Prove a batch" isPrimary={base === undefined}>
          {() => <BatchForm tree={tree} />}
        </DialogButton>
      )}
    </>
  );
}

function DeleteForm({ tree }: { tree: Tree }) {
  const { ask, footer } = useConfirmations();
  const remove: Action = async ({ client, signal }) => {
    await client.deleteTree(tree.tree_id, { signal }).catch((thrown: unknown) => {
      const { code, problem } = ZkraftError.from(thrown);
      if (code !== 'tree_has_tags') throw thrown;
      const remedy = 'if no verifier needs those roots, tick the box below';
      ask({ problem, remedy, answer: 'Delete the tagged versions too' });
      return client.deleteTree(tree.tree_id, { signal, delete_tagged: true });
    });
    setHashedColumns(tree.tree_id, undefined);
    return '/trees';
  };
  return (
    <Form submitLabel="Delete tree" isDestructive onSubmit={remove} footer={footer}>
      <p>
        This deletes {formatSize(tree)} and the root history of <b>{treeName(tree)}</b>. It cannot be undone.
      </p>
    </Form>
  );
}

function AbandonForm({ tree, base, onDone }: { tree: Tree; base: number; onDone(): void }) {
  const abandon: Action = ({ client, signal }) =>
    client.rollbackTree(tree.tree_id, base, { expected_version: tree.version, signal }).then(onDone);
  return (
    <Form submitLabel="Abandon import" isDestructive onSubmit={abandon}>
      <p>
        This discards what the import has stored, and{' '}
        {base === 0 ? 'leaves the tree empty' : `returns the tree to its last complete version, v${base}`}. An import
        that is still running elsewhere then stops with an error.
      </p>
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

const VersionName = ({ version, tags }: TreeVersion) => (
  <div className="tags">
    <b>v{version}</b>
    {tags.map((tag) => (
      <Badge key={tag} tone="busy">
        {tag}
      </Badge>
    ))}
  </div>
);

/** The root of a partial version is not shown, because nothing can be proved for it. */
const describeRoot = ({ root, sync_base: base }: TreeVersion) =>
  base === undefined ? root && <Value value={root} label="root" /> : <span className="muted">Partial import</span>;

function RootHistory({ tree_id: treeId, version, tags, oldest_version: oldest }: Tree) {
  const note = oldest > 0 && `versions before v${oldest} have expired, unless a tag retains them`;
  return (
    <Card title="Root history" note={note}>
      <Paged
        readKey={['versions', treeId, version, oldest, tags]}
        read={(client, call) => client.treeVersions(treeId, { limit: VERSIONS_PER_PAGE, ...call })}
        pollMs={false}
      >
        {({ versions }) => (
          <Table
            rows={versions}
            keyOf={(row) => row.version}
            columns={[
              { title: 'Version', cell: (row) => <VersionName {...row} /> },
              { title: 'Root', cell: describeRoot },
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
