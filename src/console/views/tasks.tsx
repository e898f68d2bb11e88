/** The Tasks page: a live list of the owner's single tasks and batches. */
import { type ReactNode, useState } from 'react';
import { Link } from 'wouter';
import type { Submission, TaskSummary, UsedTree } from '../../client/index.ts';
import { isTerminal, SUBMISSION_STATUSES } from '../../common/core/index.ts';
import { POLL_MS, useAccess, useReading, useTreeNames } from '../api.ts';
import {
  Bar,
  Button,
  Card,
  Clipped,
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
import { abbreviate, formatCount, formatElapsed, inLocalTime, plural, shortId } from '../format.ts';
import { treePath, useViewQuery } from '../location.ts';
import { BulkDialog, type BulkRequest } from './bulk.tsx';
import { ExportDialog } from './export.tsx';
import { filterOf, isFiltered, Search, type TaskFilter, TaskFilters } from './task-filters.tsx';

export const isFinished = ({ status }: { status: string }): boolean => isTerminal(status);

/** Returns whether a task, or an item of a batch, has ended without a proof. */
export const isResubmittable = (status: string, items?: { failed: number; cancelled: number }): boolean =>
  items ? items.failed + items.cancelled > 0 : status === 'failed' || status === 'cancelled';

/** The columns that this list shares with the list of a batch's items. */
export const TASK_COLUMNS = {
  status: { title: 'Status', cell: ({ status }) => <Status status={status} /> },
  details: { title: 'Details', className: 'wide below', cell: detailsOf },
  duration: {
    title: 'Duration',
    className: 'number minor',
    cell: (task) => formatElapsed(task.created_at, task.completed_at),
  },
} satisfies Record<string, Column<TaskSummary>>;

type TreeFields = Pick<TaskSummary, 'tree_id' | 'version' | 'trees'>;

const treesOf = ({ tree_id: treeId, version = 0, trees = [] }: TreeFields): readonly UsedTree[] =>
  treeId ? [{ tree_id: treeId, version }] : trees;

/** Returns a function that names the stored trees of one of `tasks`. */
export function useTreeLinks(tasks: readonly TreeFields[]): (task: TreeFields) => ReactNode {
  const data = useTreeNames([...new Set(tasks.flatMap(treesOf).map((tree) => tree.tree_id))].sort());
  function linkOf({ tree_id: treeId, version }: UsedTree) {
    const id = <code title={treeId}>{shortId(treeId)}</code>;
    const name = data?.names[treeId];
    const isDeleted = data?.deleted.includes(treeId);
    return (
      <div key={`${treeId} ${version}`}>
        {isDeleted ? id : <Link href={treePath(treeId)}>{name ? <Clipped text={name} /> : id}</Link>}{' '}
        <span className="muted">
          v{version}
          {isDeleted && ', deleted'}
        </span>
      </div>
    );
  }
  return (task) => (treesOf(task).length > 0 ? treesOf(task).map(linkOf) : undefined);
}

/** Returns the progress of a batch, or the error and successor of a task, followed by the metadata. */
function detailsOf({ progress, error, status, metadata, resubmitted_as: successors }: Submission) {
  const successor = successors?.at(-1);
  const failure = status === 'failed' && !progress && error && inLocalTime(error);
  const pairs = Object.entries(metadata ?? {})
    .map((pair) => pair.join('='))
    .join(', ');
  if (!(progress || failure || successor || pairs)) return undefined;
  return (
    <>
      {progress && <Gauge {...progress} />}
      {failure && (
        <div className="error-text excerpt" title={failure}>
          {failure}
        </div>
      )}
      {successor && (
        <div>
          Resubmitted as <TaskLink task_id={successor} />
        </div>
      )}
      {pairs && (
        <div className="muted excerpt" title={pairs}>
          {pairs}
        </div>
      )}
    </>
  );
}

const Gauge = ({ size, completed, failed, cancelled }: NonNullable<Submission['progress']>) => (
  <span className="gauge">
    <Bar label="Finished proofs" total={size} parts={{ good: completed, bad: failed, neutral: cancelled }} />
    {formatCount(completed)} / {formatCount(size)}
    {failed > 0 && `, ${formatCount(failed)} failed`}
  </span>
);

export function TasksView() {
  const { identity } = useAccess();
  const [query, change] = useViewQuery();
  const filter = filterOf(query);
  const { status, circuit_id: circuitId, ...uncounted } = filter;
  // The gateway counts only by circuit.
  const isCounted = !isFiltered(uncounted);
  const { data, staleSince } = useReading(
    ['counts', circuitId, isCounted],
    (client, call) => client.submissionCounts({ circuit_id: circuitId, ...call }),
    isCounted && POLL_MS,
  );
  const counts = isCounted && !staleSince ? data : undefined;
  return (
    <Page title="Tasks" actions={<Search />}>
      <p className="muted">
        This page lists and counts submissions, so a batch counts once.{' '}
        {identity.authentication === 'keys' && (
          <>
            It covers only the tasks of the owner {identity.owner}. For all owners, an operator runs{' '}
            <code>zkraft admin tasks ls</code>.
          </>
        )}
      </p>
      <TaskFilters />
      <Card>
        <StatusTabs
          statuses={SUBMISSION_STATUSES}
          counts={counts?.counts}
          countMax={counts?.count_max}
          value={status ?? ''}
          onChange={(status) => change({ status })}
        />
        <Submissions key={JSON.stringify(filter)} filter={filter} />
      </Card>
    </Page>
  );
}

function Submissions({ filter }: { filter: TaskFilter }) {
  const { can } = useAccess();
  // The selection keeps its rows, because new tasks and the pager move them off the page.
  const [selected, setSelected] = useState<readonly Submission[]>([]);
  const [request, setRequest] = useState<BulkRequest>();
  const [exported, setExported] = useState<{ title: string; selected?: readonly Submission[] }>();
  const isSelected = (row: Submission): boolean => selected.some(({ task_id: taskId }) => taskId === row.task_id);
  const listsProofs = (filter.status ?? 'completed') === 'completed';

  /** Returns a box that selects `rows`. Clearing it leaves `kept` selected, which by default is every other row. */
  function checkbox(label: string, rows: readonly Submission[], kept?: readonly Submission[]) {
    const isChecked = rows.every(isSelected);
    const others = selected.filter(({ task_id: taskId }) => !rows.some((row) => row.task_id === taskId));
    const toggle = () => setSelected(isChecked ? (kept ?? others) : [...others, ...rows]);
    return <input type="checkbox" aria-label={label} checked={isChecked} onChange={toggle} />;
  }

  const header = (rows: readonly Submission[]) => (
    <div className="selection check muted">
      {checkbox('Select the page', rows, [])}
      {selected.length > 0 ? `${formatCount(selected.length)} selected` : 'Select tasks'}
      {listsProofs && <Button onClick={() => setExported({ title: 'Export all proofs' })}>Export all proofs</Button>}
    </div>
  );

  function buttons(rows: readonly Submission[]) {
    const latest = selected.map((old) => rows.find((row) => row.task_id === old.task_id) ?? old);
    function button(verb: BulkRequest['verb'], applies: (row: Submission) => boolean) {
      const targets = latest.filter(applies).map((row) => ({ ...row, isBatch: row.progress !== undefined }));
      const batches = targets.filter(({ isBatch }) => isBatch).length;
      const counts = [plural(targets.length - batches, 'task'), plural(batches, 'batch', 'batches')];
      const title = `${verb} ${counts.filter((count) => !count.startsWith('0')).join(' and ')}`;
      return targets.length > 0 && <Button onClick={() => setRequest({ verb, title, targets })}>{title}</Button>;
    }
    const cancel = can('cancel') && button('Cancel', (row) => !isFinished(row));
    const resubmit = can('submit') && button('Resubmit', (row) => isResubmittable(row.status, row.progress));
    const proofs = latest.reduce(
      (sum, row) => sum + (row.progress?.completed ?? Number(row.status === 'completed')),
      0,
    );
    const title = `Export ${plural(proofs, 'proof')}`;
    const save = proofs > 0 && <Button onClick={() => setExported({ title, selected: latest })}>{title}</Button>;
    return (
      (save || cancel || resubmit) && (
        <div className="actions bulk">
          {save}
          {cancel}
          {resubmit}
        </div>
      )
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
            {submissions.length > 0 && header(submissions)}
            <SubmissionTable
              empty={
                isFirst && !isFiltered(filter) ? (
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
            {buttons(submissions)}
          </>
        )}
      </Paged>
      {exported && <ExportDialog {...exported} filter={filter} onClose={() => setExported(undefined)} />}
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
        { title: 'Circuit', cell: ({ circuit_id: circuitId }) => <Clipped text={circuitId} /> },
        { title: 'Tree', cell: (row) => treeLinks(row) ?? rootOf(row) },
        { title: 'Submitted', className: 'moment', cell: ({ created_at: createdAt }) => <Time at={createdAt} /> },
        TASK_COLUMNS.details,
        TASK_COLUMNS.duration,
      ]}
    />
  );
}
