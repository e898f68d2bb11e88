/** The page of one task or batch. */
import { useState } from 'react';
import { Link } from 'wouter';
import type {
  Batch,
  TaskHistoryEvent,
  TaskOrBatch,
  TaskStatus,
  TaskSummary,
  TransitionLink,
} from '../../client/index.ts';
import { TASK_STATUSES } from '../../common/core/index.ts';
import { FAST_POLL_MS, POLL_MS, SLOW_POLL_MS, useAccess, useCircuits, useReading } from '../api.ts';
import {
  Bar,
  Button,
  Card,
  Clipped,
  Empty,
  Facts,
  Loaded,
  Notice,
  Page,
  Paged,
  Status,
  StatusTabs,
  Table,
  TaskLink,
  Time,
  type Tone,
  Value,
} from '../components.tsx';
import {
  formatCount,
  formatDecimal,
  formatElapsed,
  formatMs,
  inLocalTime,
  labelOf,
  plural,
  shortId,
} from '../format.ts';
import { ActionButton, DialogButton, Form } from '../forms.tsx';
import { circuitPath, isRepeated, submittedPath, taskPath, tasksPath, useViewQuery } from '../location.ts';
import { BulkDialog } from './bulk.tsx';
import { BatchProofs, Proof, SignalValues, Statement } from './proof.tsx';
import { isFinished, isResubmittable, TASK_COLUMNS, useTreeLinks } from './tasks.tsx';
import { BatchTimings, Timings } from './timings.tsx';

export function TaskView({ taskId }: { taskId: string }) {
  const reading = useReading(
    ['task', taskId],
    (client, call) => client.getTask<TaskOrBatch>(taskId, call),
    (task) => (task && isFinished(task) ? SLOW_POLL_MS : FAST_POLL_MS),
  );
  const { data, lastData: named } = reading;
  // The ID of an item starts like that of its batch, so name an item by its position.
  const heading = named?.batch_id
    ? {
        title: `Item ${named.position}${named.leaf_index === undefined ? '' : ` (leaf ${named.leaf_index})`}`,
        parent: { label: `Batch ${shortId(named.batch_id)}`, path: taskPath(named.batch_id) },
      }
    : {
        title: `${named?.size === undefined ? 'Task' : 'Batch'} ${shortId(taskId)}`,
        parent: { label: 'Tasks', path: '/tasks' },
      };
  return (
    <Page
      {...heading}
      badge={
        data && (
          <span role="status">
            <Status status={reading.staleSince && !isFinished(data) ? 'unknown' : data.status} />
          </span>
        )
      }
      actions={data && <TaskActions {...data} />}
    >
      <Loaded reading={reading}>
        {(task) => (
          <>
            {isRepeated(taskId) && (
              <Notice tone="neutral" title={`This is an earlier ${task.counts ? 'batch' : 'task'}`}>
                The same request was submitted at <Time at={task.created_at} />, so the network did not repeat it. The
                times and the cost below are those of that submission.
              </Notice>
            )}
            <TaskNotice {...task} />
            {isResubmittable(task.status, task.counts) && <ReplacedVersion {...task} />}
            {task.proof && <Statement {...task} />}
            {task.timings_ms && <Timings timings={task.timings_ms} />}
            {task.counts && <BatchProgress task={task} />}
            {task.counts && isFinished(task) && <BatchTimings {...task} />}
            <div className={task.counts ? 'stack' : 'columns'}>
              <Card title="Details">
                <TaskFacts {...task} />
              </Card>
              {task.counts ? <BatchItems {...task} /> : <Timeline {...task} />}
            </div>
            {task.proof && <SignalValues {...task} />}
            {task.proof && <Proof {...task} />}
          </>
        )}
      </Loaded>
    </Page>
  );
}

function TaskActions(task: TaskOrBatch) {
  const { can } = useAccess();
  const { task_id: taskId, status, size } = task;
  if (!isFinished(task)) {
    if (!can('cancel') || task.cancel_requested_at !== undefined) return null;
    const title = size === undefined ? 'Cancel task' : 'Cancel batch';
    return (
      <DialogButton title={title}>
        {(close) => (
          <Form
            submitLabel={title}
            isDestructive
            onSubmit={({ client, signal }) => client.cancelTask(taskId, { signal }).then(close)}
          >
            <p>Work that has not finished will stop. Finished proofs are kept.</p>
          </Form>
        )}
      </DialogButton>
    );
  }
  const successor = task.resubmitted_as?.at(-1);
  if (successor)
    return (
      <Link href={taskPath(successor)} className="button">
        Open the successor
      </Link>
    );
  if (status === 'completed' || size !== undefined || !can('submit')) return null;
  if (task.fault === 'input') {
    // A resubmission has the same input, so it would fail again. A new input is for the default version.
    return (
      <Link href={circuitPath(task.circuit_id)} className="button">
        Submit another input
      </Link>
    );
  }
  const hasExpired = task.code === 'deadline_exceeded' || Date.parse(task.expires_at ?? '') <= Date.now();
  const terms = hasExpired ? { expires_at: null } : {};
  return (
    <ActionButton
      isPrimary
      action={async ({ client, signal }) => submittedPath(await client.resubmitTask(taskId, { ...terms, signal }))}
    >
      {hasExpired ? 'Resubmit without a deadline' : 'Resubmit'}
    </ActionButton>
  );
}

function TaskNotice(task: TaskOrBatch) {
  const { status, code, error, fault, waiting_reason: waitingReason, cancel_requested_at: cancelRequestedAt } = task;
  if (status === 'failed') {
    const title = `${labelOf(code ?? status)}${fault ? ` (${fault} fault)` : ''}`;
    return (
      <Notice tone="bad" title={title}>
        {error && inLocalTime(error)}
        {fault === 'input' && <span className="line">Correct the input and submit it as a new task.</span>}
      </Notice>
    );
  }
  if (isFinished(task)) return null;
  if (cancelRequestedAt) return <Notice tone="busy" title="Cancellation requested" />;
  return (
    waitingReason && (
      <Notice tone="neutral" title="Waiting">
        {inLocalTime(waitingReason)}
      </Notice>
    )
  );
}

/** Says so if the task's version of the circuit is not the default. */
function ReplacedVersion({ circuit_id: circuitId, circuit_version: version, fault }: TaskOrBatch) {
  const usual = useCircuits().data?.find((circuit) => circuit.circuit_id === circuitId && circuit.is_default);
  if (usual === undefined || usual.circuit_version === version) return null;
  return (
    <Notice tone="neutral" title={`The default version of ${circuitId} is ${shortId(usual.circuit_version)}`}>
      This task has version {shortId(version)}.{' '}
      {fault === 'input' ? 'Another input goes to the default version.' : 'A resubmission keeps that version.'}
    </Notice>
  );
}

function describeLink(link: TransitionLink): string {
  if (link.type === 'append')
    return `Append ${plural(link.leaves.length, 'leaf', 'leaves')} at index ${formatCount(link.start)}`;
  const isRemoval = link.updates.every(({ leaf }) => leaf === '0');
  return `${isRemoval ? 'Remove' : 'Update'} ${plural(link.updates.length, 'leaf', 'leaves')}`;
}

const linkFacts = (link: TransitionLink) => ({
  Change: describeLink(link),
  'Old root': <Value value={link.old_root} label="old root" />,
  'New root': <Value value={link.new_root} label="new root" />,
});

function TaskFacts(task: TaskOrBatch) {
  const treeLinks = useTreeLinks([task]);
  return (
    <Facts
      facts={{
        ID: <Value value={task.task_id} label="ID" />,
        Circuit: <Link href={circuitPath(task.circuit_id, task.circuit_version)}>{task.circuit_id}</Link>,
        'Circuit version': <Value value={task.circuit_version} label="circuit version" />,
        Tree: treeLinks(task),
        'Leaf index': task.leaf_index,
        'Merkle root': task.merkle_root && <Value value={task.merkle_root} label="Merkle root" />,
        ...(task.link && linkFacts(task.link)),
        Metadata:
          task.metadata &&
          Object.entries(task.metadata).map(([key, value]) => (
            <div key={key}>
              <Link href={tasksPath({ metadata: `${key}=${value}` })}>{`${key}=${value}`}</Link>
            </div>
          )),
        'Resubmitted from': task.resubmitted_from && <TaskLink task_id={task.resubmitted_from} />,
        Priority: task.priority || undefined,
        Pool: task.pool,
        Worker: task.worker_id,
        Submitted: <Time at={task.created_at} />,
        Deadline: task.expires_at && <Time at={task.expires_at} />,
        'Time in queue':
          task.attempt > 1 || task.timings_ms ? undefined : formatElapsed(task.created_at, task.started_at),
        Duration: formatElapsed(task.created_at, task.completed_at),
        'Proving seconds': task.proving_seconds?.toLocaleString('en'),
        'Request ID': task.submission_request_id ? (
          <Value value={task.submission_request_id} label="request ID" />
        ) : undefined,
        'Trace ID': task.trace_id && <Value value={task.trace_id} label="trace ID" />,
      }}
    />
  );
}

const ATTEMPT_EVENTS: Partial<Record<TaskHistoryEvent['kind'], readonly [label: string, tone: Tone]>> = {
  assigned: ['assigned', 'busy'],
  started: ['started', 'busy'],
  retry_scheduled: ['ended, retry scheduled', 'neutral'],
  preempted: ['preempted', 'neutral'],
  completed: ['completed', 'good'],
  failed: ['failed', 'bad'],
};

function Timeline(task: TaskOrBatch) {
  const { task_id: taskId, status, attempt, created_at: createdAt } = task;
  const history = useReading(
    ['history', taskId, status, attempt, task.resubmitted_as],
    (client, call) => client.taskHistory(taskId, call),
    isFinished(task) ? false : POLL_MS,
  );
  return (
    <Card title="Timeline">
      <Loaded reading={history}>
        {({ events, resubmitted_as: resubmittedAs }) => (
          <ol className="timeline">
            {events.map(({ at, kind, attempt, worker_id: workerId, error }) => {
              const [label, tone = 'neutral'] = ATTEMPT_EVENTS[kind] ?? [];
              return (
                <li key={`${attempt} ${kind} ${at}`}>
                  <span className={`dot ${tone}`} />
                  <div>
                    <b>{label && attempt > 0 ? `Attempt ${attempt} ${label}` : labelOf(kind)}</b>{' '}
                    {workerId && <span className="muted">on {workerId}</span>}
                    {error && <p className={kind === 'failed' ? 'error-text' : 'muted'}>{inLocalTime(error)}</p>}
                  </div>
                  <time className="muted" dateTime={at} title={at}>
                    {kind === 'submitted' ? '' : `+${formatElapsed(createdAt, at)}`}
                  </time>
                </li>
              );
            })}
            {resubmittedAs.map((id) => (
              <li key={id}>
                <span className="dot neutral" />
                <b>
                  Resubmitted as <TaskLink task_id={id} />
                </b>
              </li>
            ))}
          </ol>
        )}
      </Loaded>
    </Card>
  );
}

function BatchProgress({ task }: { task: Batch }) {
  const { size, counts, proofs_per_second: rate, estimated_completion_at: endAt } = task;
  const { completed, failed, cancelled } = counts;
  const remaining = size - completed - failed - cancelled;
  return (
    <Card title="Progress" note={`${formatCount(completed)} of ${formatCount(size)} proved`}>
      <Bar label="Finished items" total={size} parts={{ good: completed, bad: failed, neutral: cancelled }} />
      {rate && endAt && (
        <Facts
          facts={{
            Rate: `${formatDecimal(rate)} proofs/s`,
            'Estimated end': (
              <>
                <Time at={endAt} />, in {formatMs(Math.ceil(remaining / rate) * 1_000)}
              </>
            ),
          }}
        />
      )}
      {isFinished(task) && completed > 0 && <BatchProofs {...task} />}
    </Card>
  );
}

function BatchItems(task: Batch) {
  const [query, change] = useViewQuery();
  const status = TASK_STATUSES.find((name) => name === query.get('status'));
  const [isResubmitting, setResubmitting] = useState(false);
  const title = 'Resubmit unsuccessful items';
  const actions = useAccess().can('submit') && isResubmittable(task.status, task.counts) && (
    <Button onClick={() => setResubmitting(true)}>{title}</Button>
  );
  return (
    <Card title="Items" actions={actions}>
      {isResubmitting && (
        <BulkDialog
          verb="Resubmit"
          title={title}
          targets={[{ task_id: task.task_id, isBatch: true }]}
          onClose={() => setResubmitting(false)}
        />
      )}
      <StatusTabs
        statuses={TASK_STATUSES}
        counts={task.counts}
        value={status ?? ''}
        onChange={(status) => change({ status })}
      />
      <ItemPages key={status} batch={task} status={status} />
    </Card>
  );
}

const LEAF_COLUMN = { title: 'Leaf', cell: ({ leaf_index: index }: TaskSummary) => index };

function ItemPages({ batch, status }: { batch: Batch; status: TaskStatus | undefined }) {
  return (
    <Paged
      readKey={['items', batch.task_id, batch.status, status]}
      read={(client, call) => client.tasks({ batch_id: batch.task_id, ...(status && { status }), ...call })}
      pollMs={isFinished(batch) ? false : POLL_MS}
    >
      {({ tasks }) => (
        <Table<TaskSummary>
          empty={<Empty icon="tasks" title="No matching items" />}
          rows={tasks}
          keyOf={({ task_id: taskId }) => taskId}
          columns={[
            { title: 'Item', cell: (item) => <TaskLink {...item} /> },
            ...(tasks.some((item) => item.leaf_index !== undefined) ? [LEAF_COLUMN] : []),
            TASK_COLUMNS.status,
            { title: 'Worker', cell: ({ worker_id: workerId }) => workerId && <Clipped text={workerId} /> },
            { title: 'Attempts', className: 'minor', cell: ({ attempt }) => attempt },
            ...(tasks.some(({ status }) => status === 'failed') ? [TASK_COLUMNS.details] : []),
            TASK_COLUMNS.duration,
          ]}
        />
      )}
    </Paged>
  );
}
