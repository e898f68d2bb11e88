/** The dialog that cancels or resubmits several tasks, with one request for each, and lists the outcomes. */
import { useState } from 'react';
import { type Client, type TaskSummary, ZkraftError } from '../../client/index.ts';
import type { ActionContext } from '../api.ts';
import { Badge, Table, TaskLink, type Tone } from '../components.tsx';
import { consoleError } from '../errors.ts';
import { formatCount, shortId } from '../format.ts';
import { Dialog, Form } from '../forms.tsx';

export interface BulkTarget extends Pick<TaskSummary, 'task_id' | 'batch_id' | 'position' | 'fault'> {
  readonly isBatch?: boolean;
}

export interface BulkRequest {
  readonly verb: keyof typeof NOTES;
  readonly title: string;
  readonly targets: readonly BulkTarget[];
}

const NOTES = {
  Cancel: 'Work that has not finished will stop. Finished proofs are kept.',
  Resubmit:
    'Each failed or cancelled task or batch item becomes a new task with the same input and circuit version, and its batch reopens. Tasks with an input fault are skipped.',
};

/** The outcomes, in the order in which the dialog lists them. */
const TONES = { Rejected: 'bad', Skipped: 'warning', Accepted: 'good' } as const satisfies Record<string, Tone>;
const OUTCOMES_SHOWN = 100;

interface Outcome {
  readonly target: BulkTarget;
  readonly kind: keyof typeof TONES;
  readonly message?: string;
  readonly newId?: string;
}

async function* unsuccessfulItems({ client, signal }: ActionContext, batchId: string): AsyncGenerator<BulkTarget> {
  for (const status of ['failed', 'cancelled'] as const) {
    let cursor: string | undefined;
    do {
      const page = await client.tasks({ batch_id: batchId, status, limit: 100, cursor, signal });
      yield* page.tasks;
      cursor = page.next_cursor;
    } while (cursor !== undefined);
  }
}

/** Rejects only if the next task would fail too, as in an outage, at a full backlog or at a quota. */
async function apply(client: Client, verb: string, target: BulkTarget, signal: AbortSignal): Promise<Outcome> {
  const { task_id: taskId, fault } = target;
  if (verb === 'Resubmit' && fault === 'input') {
    return { target, kind: 'Skipped', message: 'the same input would fail again' };
  }
  try {
    if (verb === 'Cancel') return { target, kind: 'Accepted', ...(await client.cancelTask(taskId, { signal })) };
    const { task_id: newId, created } = await client.resubmitTask(taskId, { signal });
    return { target, kind: 'Accepted', message: created ? 'new task' : 'existing task', newId };
  } catch (thrown) {
    const error = ZkraftError.from(thrown);
    if (signal.aborted || error.retryable || error.row.http === 429) throw error;
    return { target, kind: 'Rejected', message: consoleError(error).message };
  }
}

export function BulkDialog({ verb, title, targets, onClose }: BulkRequest & { onClose(): void }) {
  // Submitting the form again continues after the tasks that have an outcome.
  const [outcomes] = useState(() => new Map<string, Outcome>());
  const [count, setCount] = useState(0);
  const [isDone, setDone] = useState(false);

  async function run(context: ActionContext): Promise<void> {
    const { client, signal, report } = context;
    const tasks: BulkTarget[] = [];
    report({ text: 'Listing the tasks' });
    for (const target of targets) {
      if (verb === 'Cancel' || !target.isBatch) tasks.push(target);
      else for await (const item of unsuccessfulItems(context, target.task_id)) tasks.push(item);
    }
    for (const [i, task] of tasks.entries()) {
      if (outcomes.has(task.task_id)) continue;
      signal.throwIfAborted();
      report({ text: `${formatCount(i)} of ${formatCount(tasks.length)}`, fraction: i / tasks.length });
      outcomes.set(task.task_id, await apply(client, verb, task, signal));
      setCount(outcomes.size);
    }
    setDone(true);
  }

  const byKind = Object.keys(TONES).map((name) => [...outcomes.values()].filter(({ kind }) => kind === name));
  const totals = byKind.filter((same) => same.length > 0).map((same) => `${formatCount(same.length)} ${same[0]?.kind}`);
  return (
    <Dialog title={title} onClose={onClose}>
      <div className="stack">
        {!isDone && (
          <Form submitLabel={count > 0 ? 'Continue' : verb} isDestructive={verb === 'Cancel'} onSubmit={run}>
            <p>{NOTES[verb]}</p>
          </Form>
        )}
        {(isDone || count > 0) && (
          <p role="status">
            <strong>{totals.join(', ').toLowerCase() || 'No task had failed or was cancelled'}</strong>
            {count > OUTCOMES_SHOWN && <span className="muted"> ({OUTCOMES_SHOWN} shown)</span>}
          </p>
        )}
        {count > 0 && (
          <Table
            rows={byKind.flat().slice(0, OUTCOMES_SHOWN)}
            keyOf={({ target }) => target.task_id}
            columns={[
              {
                title: 'Task',
                cell: ({ target }) => (
                  <>
                    <TaskLink {...target} />
                    {target.batch_id && <small>of {shortId(target.batch_id)}</small>}
                  </>
                ),
              },
              { title: 'Outcome', cell: ({ kind }) => <Badge tone={TONES[kind]}>{kind}</Badge> },
              {
                title: 'Details',
                className: 'wide',
                cell: ({ message, newId }) => (
                  <>
                    {message} {newId && <TaskLink task_id={newId} />}
                  </>
                ),
              },
            ]}
          />
        )}
      </div>
    </Dialog>
  );
}
