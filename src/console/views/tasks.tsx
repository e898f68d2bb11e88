/** The Tasks page: a live list of the owner's single tasks and batches. */
import { type ReactNode, useState } from 'react';
import { Link, useSearchParams } from 'wouter';
import type { Metadata, Submission, SubmissionsQuery, TaskSummary, UsedTree } from '../../client/index.ts';
import { POLL_MS, useAccess, useAction, useCircuits, useReading } from '../api.ts';
import {
  Bar,
  Button,
  Card,
  type Column,
  Empty,
  Page,
  Paged,
  Status,
  StatusTabs,
  Table,
  TaskLink,
  Time,
} from '../components.tsx';
import { abbreviate, formatCount, formatElapsed, plural, shortId } from '../format.ts';
import { ErrorToast, Field, Select } from '../forms.tsx';
import { navigate, taskPath, treePath } from '../location.ts';
import { BulkDialog, type BulkRequest } from './bulk.tsx';

const STATUSES = ['unfinished', 'completed', 'failed', 'cancelled'] as const;

export const isFinished = ({ status }: { status: string }): boolean =>
  ['completed', 'failed', 'cancelled'].includes(status);

/** Returns whether a task, or an item of a batch, has ended without a proof. */
export const isResubmittable = (status: string, items?: { failed: number; cancelled: number }): boolean =>
  items ? items.failed + items.cancelled > 0 : status === 'failed' || status === 'cancelled';

/** The columns that this list shares with the list of a batch's items. */
export const TASK_COLUMNS = {
  status: { title: 'Status', cell: ({ status }) => <Status status={status} /> },
  details: { title: 'Details', className: 'wide', cell: detailsOf },
  duration: {
    title: 'Duration',
    className: 'number minor',
    cell: (task) => formatElapsed(task.created_at, task.completed_at),
  },
} satisfies Record<string, Column<TaskSummary>>;

type TreeFields = Pick<TaskSummary, 'tree_id' | 'version' | 'trees'>;

const treesOf = ({ tree_id: treeId, version = 0, trees = [] }: TreeFields): readonly UsedTree[] =>
  treeId ? [{ tree_id: treeId, version }] : trees;

/**
 * Returns a function that names the stored trees of one of `tasks`. The names come from the list of trees, which has at
 * most ten pages, and is read again only when the tasks use other trees.
 */
export function useTreeLinks(tasks: readonly TreeFields[]): (task: TreeFields) => ReactNode {
  const ids = [...new Set(tasks.flatMap(treesOf).map((tree) => tree.tree_id))].sort();
  const { data } = useReading(
    ['tree names', ids],
    async (client, call) => {
      const names: Record<string, string | null> = {};
      const unlisted = new Set(ids);
      let cursor: string | undefined;
      while (unlisted.size > 0) {
        const page = await client.trees({ limit: 100, cursor, ...call });
        for (const { tree_id: treeId, name } of page.trees) {
          names[treeId] = name;
          unlisted.delete(treeId);
        }
        cursor = page.next_cursor;
        if (cursor === undefined) break;
      }
      return { names, deleted: [...unlisted] };
    },
    false,
  );
  function linkOf({ tree_id: treeId, version }: UsedTree) {
    const id = <code title={treeId}>{shortId(treeId)}</code>;
    const isDeleted = data?.deleted.includes(treeId);
    return (
      <div key={`${treeId} ${version}`}>
        {isDeleted ? id : <Link href={treePath(treeId)}>{data?.names[treeId] ?? id}</Link>}{' '}
        <span className="muted">
          v{version}
          {isDeleted && ', deleted'}
        </span>
      </div>
    );
  }
  return (task) => (treesOf(task).length > 0 ? treesOf(task).map(linkOf) : undefined);
}

/** Returns the progress of a batch, the error and successor of a task, or else the metadata. */
function detailsOf({ progress, error, status, metadata, resubmitted_as: successors }: Submission) {
  const successor = successors?.at(-1);
  const failure = status === 'failed' && <span className="error-text">{error}</span>;
  if (successor)
    return (
      <>
        {failure} Resubmitted as <TaskLink task_id={successor} />
      </>
    );
  if (progress === undefined) {
    if (failure) return failure;
    const pairs = Object.entries(metadata ?? {}).map((pair) => pair.join('='));
    return metadata && <span className="muted">{pairs.join(', ')}</span>;
  }
  const { size, completed, failed, cancelled } = progress;
  return (
    <span className="gauge">
      <Bar label="Finished proofs" total={size} parts={{ good: completed, bad: failed, neutral: cancelled }} />
      {formatCount(completed)} / {formatCount(size)}
      {failed > 0 && `, ${formatCount(failed)} failed`}
    </span>
  );
}

export function TasksView() {
  const { identity } = useAccess();
  const [query] = useSearchParams();
  const status = query.get('status') ?? '';
  const circuit = query.get('circuit') ?? '';
  const metadata = query.get('metadata') ?? '';
  const circuitIds = [circuit, ...(useCircuits().data ?? []).map(({ circuit_id: circuitId }) => circuitId)];
  const circuits = { ...Object.fromEntries(['', ...circuitIds].map((id) => [id, id])), '': 'All' };
  const { data, staleSince } = useReading(
    ['counts', circuit],
    (client, call) => client.submissionCounts({ circuit_id: circuit || undefined, ...call }),
    POLL_MS,
  );
  // The gateway does not count the matches of a metadata filter.
  const counts = metadata || staleSince ? undefined : data;
  function filter(change: object): void {
    const chosen = Object.entries({ status, circuit, metadata, ...change }).filter(([, value]) => value !== '');
    navigate(`/tasks?${new URLSearchParams(chosen)}`);
  }
  const actions = (
    <div className="filters">
      <Search key={metadata} metadata={metadata} onMetadata={(metadata) => filter({ metadata })} />
      <Select label="Circuit" value={circuit} options={circuits} onChange={(circuit) => filter({ circuit })} />
    </div>
  );
  return (
    <Page title="Tasks" actions={actions}>
      {identity.authentication === 'keys' && (
        <p className="muted">
          This page covers only the tasks of the owner {identity.owner}. For all owners, an operator runs{' '}
          <code>zkraft admin tasks ls</code>.
        </p>
      )}
      <Card>
        <StatusTabs
          statuses={STATUSES}
          counts={counts?.counts}
          countMax={counts?.count_max}
          value={status}
          onChange={(status) => filter({ status })}
        />
        <Submissions
          key={String(query)}
          status={(status || undefined) as SubmissionsQuery['status']}
          circuit_id={circuit || undefined}
          metadata={metadata ? pairOf(metadata) : undefined}
        />
      </Card>
    </Page>
  );
}

function pairOf(text: string): Metadata {
  const [key = '', ...value] = text.split('=');
  return { [key.trim()]: value.join('=') };
}

/** Filters the list by KEY=VALUE, or opens the task whose ID starts with the text. */
function Search({ metadata, onMetadata }: { metadata: string; onMetadata(pair: string): void }) {
  const { run, dismiss, error } = useAction();
  function search(text: string): void {
    dismiss();
    if (text === '' || text.includes('=')) onMetadata(text);
    else void run(async ({ client, signal }) => taskPath(await client.resolveTaskId(text.trim(), { signal })));
  }
  return (
    <>
      <Field
        label="Search"
        type="search"
        size={28}
        placeholder="Task ID or KEY=VALUE"
        title="The start of a task ID, or KEY=VALUE of the metadata"
        defaultValue={metadata}
        onChange={({ target }) => target.value === '' && search('')}
        onKeyDown={({ key, currentTarget }) => key === 'Enter' && search(currentTarget.value)}
      />
      {error && <ErrorToast error={error} onClose={dismiss} />}
    </>
  );
}

function Submissions(filter: Pick<SubmissionsQuery, 'status' | 'circuit_id' | 'metadata'>) {
  const { can } = useAccess();
  const isFiltered = (filter.status ?? filter.circuit_id ?? filter.metadata) !== undefined;
  // The selection keeps its rows, because new tasks and the pager move them off the page.
  const [selected, setSelected] = useState<readonly Submission[]>([]);
  const [request, setRequest] = useState<BulkRequest>();
  const isSelected = (row: Submission): boolean => selected.some(({ task_id: taskId }) => taskId === row.task_id);
  const mayChange = can('cancel') || can('submit');

  /** Returns a box that selects `rows`. Clearing it leaves `kept` selected, which by default is every other row. */
  function checkbox(label: string, rows: readonly Submission[], kept?: readonly Submission[]) {
    const isChecked = rows.every(isSelected);
    const others = selected.filter(({ task_id: taskId }) => !rows.some((row) => row.task_id === taskId));
    const toggle = () => setSelected(isChecked ? (kept ?? others) : [...others, ...rows]);
    return mayChange && <input type="checkbox" aria-label={label} checked={isChecked} onChange={toggle} />;
  }

  function toolbar(rows: readonly Submission[]) {
    const latest = selected.map((old) => rows.find((row) => row.task_id === old.task_id) ?? old);
    function button(verb: BulkRequest['verb'], applies: (row: Submission) => boolean) {
      const targets = latest.filter(applies).map((row) => ({ ...row, isBatch: row.progress !== undefined }));
      const batches = targets.filter(({ isBatch }) => isBatch).length;
      const counts = [plural(targets.length - batches, 'task'), plural(batches, 'batch', 'batches')];
      const title = `${verb} ${counts.filter((count) => !count.startsWith('0')).join(' and ')}`;
      return targets.length > 0 && <Button onClick={() => setRequest({ verb, title, targets })}>{title}</Button>;
    }
    return (
      <div className="actions selection">
        <span className="check muted">
          {checkbox('Select the page', rows, [])}
          {selected.length > 0 ? `${formatCount(selected.length)} selected` : 'Select tasks to cancel or resubmit'}
        </span>
        <div className="actions">
          {can('cancel') && button('Cancel', (row) => !isFinished(row))}
          {can('submit') && button('Resubmit', (row) => isResubmittable(row.status, row.progress))}
        </div>
      </div>
    );
  }

  function close(): void {
    setRequest(undefined);
    setSelected([]);
  }
  return (
    <>
      <Paged
        readKey={['submissions', filter]}
        read={(client, call) => client.submissions({ ...filter, ...call })}
        pollMs={POLL_MS}
      >
        {({ submissions, next_cursor: nextCursor }, isFirst) => (
          <>
            {mayChange && submissions.length > 0 && toolbar(submissions)}
            <SubmissionTable
              empty={
                isFirst && !isFiltered ? (
                  <Empty icon="tasks" title="No tasks yet">
                    Prove leaves of a <Link href="/trees">tree</Link>, submit an input to a{' '}
                    <Link href="/circuits">circuit</Link>, or use the <a href="docs">HTTP API</a>.
                  </Empty>
                ) : (
                  <Empty icon="tasks" title={nextCursor ? 'No matches on this page' : 'No matching tasks'} />
                )
              }
              rows={submissions}
              checkboxOf={(row) => checkbox(`Select ${row.task_id}`, [row])}
            />
          </>
        )}
      </Paged>
      {request && <BulkDialog {...request} onClose={close} />}
    </>
  );
}

function SubmissionTable(props: {
  rows: readonly Submission[];
  empty: ReactNode;
  checkboxOf(row: Submission): ReactNode;
}) {
  const { rows, empty, checkboxOf } = props;
  const treeLinks = useTreeLinks(rows);
  // A task that brought its own leaves or path has only a root.
  const rootOf = ({ merkle_root: root }: Submission) =>
    root && <code title={`Root ${root}`}>{abbreviate(root, 4)}</code>;
  return (
    <Table
      {...{ rows, empty }}
      keyOf={({ task_id: taskId }) => taskId}
      columns={[
        {
          title: 'Task',
          cell: (row) => (
            <span className="check">
              {checkboxOf(row)}
              <TaskLink task_id={row.task_id} />
            </span>
          ),
        },
        TASK_COLUMNS.status,
        { title: 'Circuit', cell: ({ circuit_id: circuitId }) => circuitId },
        { title: 'Tree', cell: (row) => treeLinks(row) ?? rootOf(row) },
        { title: 'Submitted', cell: ({ created_at: createdAt }) => <Time at={createdAt} /> },
        TASK_COLUMNS.details,
        TASK_COLUMNS.duration,
      ]}
    />
  );
}
