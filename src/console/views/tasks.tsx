/** The Tasks page: a live list of the owner's single tasks and batches. */
import { Link, useSearchParams } from 'wouter';
import type { Metadata, Submission, SubmissionsQuery, TaskSummary } from '../../client/index.ts';
import { type Action, POLL_MS, useAccess, useAction, useCircuits } from '../api.ts';
import { Bar, Card, type Column, Empty, Page, Paged, Status, Table, Time } from '../components.tsx';
import { formatCount, formatElapsed, shortId } from '../format.ts';
import { ActionButton, ErrorToast, Field, Select } from '../forms.tsx';
import { navigate, taskPath } from '../location.ts';

const STATUSES = {
  '': 'All',
  unfinished: 'Unfinished',
  completed: 'Completed',
  failed: 'Failed',
  cancelled: 'Cancelled',
};

/** The columns that this list shares with the list of a batch's items. */
export const TASK_COLUMNS = {
  status: { title: 'Status', cell: ({ status }) => <Status status={status} /> },
  duration: {
    title: 'Duration',
    className: 'number minor',
    cell: (task) => formatElapsed(task.created_at, task.completed_at),
  },
} satisfies Record<string, Column<TaskSummary>>;

export const ErrorSummary = ({ error }: { error: string }) => (
  <span className="error-summary" title={error}>
    {error}
  </span>
);

export function TasksView() {
  const [query] = useSearchParams();
  const status = query.get('status') ?? '';
  const circuit = query.get('circuit') ?? '';
  const metadata = query.get('metadata') ?? '';
  const circuitIds = [circuit, ...(useCircuits().data ?? []).map(({ circuit_id: circuitId }) => circuitId)];
  const circuits = { ...Object.fromEntries(['', ...circuitIds].map((id) => [id, id])), '': 'All' };
  function filter(change: object): void {
    const chosen = Object.entries({ status, circuit, metadata, ...change }).filter(([, value]) => value !== '');
    navigate(`/tasks?${new URLSearchParams(chosen)}`);
  }
  const actions = (
    <div className="filters">
      <OpenTask />
      <Select label="Status" value={status} options={STATUSES} onChange={(status) => filter({ status })} />
      <Select label="Circuit" value={circuit} options={circuits} onChange={(circuit) => filter({ circuit })} />
      <Field
        key={metadata}
        label="Metadata"
        placeholder="KEY=VALUE"
        defaultValue={metadata}
        onKeyDown={({ key, currentTarget }) => key === 'Enter' && filter({ metadata: currentTarget.value })}
      />
    </div>
  );
  return (
    <Page title="Tasks" actions={actions}>
      <Card>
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

/** Opens a task when its ID, or the beginning of its ID, is pasted or entered. */
function OpenTask() {
  const { run, dismiss, error } = useAction();
  function open(text: string): void {
    const prefix = text.trim();
    if (prefix !== '') void run(async ({ client, signal }) => taskPath(await client.resolveTaskId(prefix, { signal })));
  }
  return (
    <>
      <Field
        label="Open"
        type="search"
        placeholder="Paste a task ID"
        onPaste={({ clipboardData }) => open(clipboardData.getData('text'))}
        onKeyDown={({ key, currentTarget }) => key === 'Enter' && open(currentTarget.value)}
      />
      {error && <ErrorToast error={error} onClose={dismiss} />}
    </>
  );
}

function Submissions(filter: Pick<SubmissionsQuery, 'status' | 'circuit_id' | 'metadata'>) {
  const isFiltered = (filter.status ?? filter.circuit_id ?? filter.metadata) !== undefined;
  return (
    <Paged
      readKey={['submissions', filter]}
      read={(client, call) => client.submissions({ ...filter, ...call })}
      pollMs={POLL_MS}
    >
      {({ submissions, next_cursor: nextCursor }, isFirst) => (
        <Table<Submission>
          empty={
            isFirst && !isFiltered ? (
              <FirstTask />
            ) : (
              <Empty icon="tasks" title={nextCursor ? 'No matches on this page' : 'No matching tasks'} />
            )
          }
          rows={submissions}
          keyOf={({ task_id: taskId }) => taskId}
          columns={[
            {
              title: 'Task',
              cell: ({ task_id: taskId }) => (
                <Link href={taskPath(taskId)} title={taskId}>
                  <code>{shortId(taskId)}</code>
                </Link>
              ),
            },
            TASK_COLUMNS.status,
            { title: 'Circuit', cell: ({ circuit_id: circuitId }) => circuitId },
            { title: 'Submitted', cell: ({ created_at: createdAt }) => <Time at={createdAt} /> },
            { title: 'Progress', className: 'wide', cell: progressOf },
            TASK_COLUMNS.duration,
          ]}
        />
      )}
    </Paged>
  );
}

function progressOf({ progress, error, status }: Submission) {
  if (progress === undefined && status === 'failed' && error !== undefined) return <ErrorSummary error={error} />;
  const single = {
    size: 1,
    completed: Number(status === 'completed'),
    failed: 0,
    cancelled: Number(status === 'cancelled'),
  };
  const { size, completed, failed, cancelled } = progress ?? single;
  return (
    <span className="gauge">
      <Bar label="Finished proofs" total={size} parts={{ good: completed, bad: failed, neutral: cancelled }} />
      {formatCount(completed)} / {formatCount(size)}
      {failed > 0 && `, ${formatCount(failed)} failed`}
    </span>
  );
}

const submitExample: Action = async ({ client, signal }) =>
  taskPath((await client.submitMerkleTask({ leaves: ['1', '2', '3'], leaf_index: 1 }, { signal })).task_id);

function FirstTask() {
  const action = useAccess().can('submit') && (
    <ActionButton isPrimary action={submitExample}>
      Prove an example
    </ActionButton>
  );
  return (
    <Empty icon="tasks" title="No tasks yet" action={action}>
      Prove leaves of a <Link href="/trees">tree</Link>, submit an input to a <Link href="/circuits">circuit</Link>, or
      use the <a href="docs">HTTP API</a>. The example proves that a leaf belongs to a tree of three leaves.
    </Empty>
  );
}
