/** Formats the parts of a task that its owner and an operator both see. */
import type { TaskOrBatch, TaskTimings } from '../../../client/index.ts';

/** The fields of a task or batch. The JSON of `admin tasks` has null where the API omits a field. */
type TaskView = { readonly [Field in keyof TaskOrBatch]?: TaskOrBatch[Field] | null };

/** Formats a task's total time, followed by its stages. */
const timingsText = ({ total, ...stages }: TaskTimings): string =>
  `${total} ms: ${Object.entries(stages)
    .map(([stage, ms]) => `${stage} ${ms}`)
    .join(', ')}`;

export const metadataText = ({ metadata }: Pick<TaskView, 'metadata'>): string =>
  Object.entries(metadata ?? {})
    .map(([key, value]) => `${key}=${value}`)
    .join(', ');

/** Returns the fields of a task or batch by their labels, for `facts`. */
export function taskFacts(task: TaskView) {
  const isCancelling = task.cancel_requested_at && !task.completed_at;
  return {
    [task.size === undefined ? 'Task' : 'Batch']: task.task_id,
    Status: isCancelling ? `${task.status}, cancellation requested` : task.status,
    Error: task.error && `${task.error} [${task.code}${task.fault ? `, ${task.fault} fault` : ''}]`,
    Waiting: task.waiting_reason,
    Items: Object.entries(task.counts ?? {})
      .filter(([, count]) => count !== 0)
      .map(([status, count]) => `${count} ${status}`)
      .join(', '),
    Rate: task.proofs_per_second && `${task.proofs_per_second} proofs/s`,
    'Estimated end': task.estimated_completion_at,
    'Item of': task.batch_id && `${task.batch_id}, position ${task.position}`,
    Circuit: task.circuit_id,
    'Circuit version': task.circuit_version,
    Tree: (task.tree_id ? [task] : task.trees)?.map((tree) => `${tree.tree_id}, version ${tree.version}`).join('; '),
    Metadata: metadataText(task),
    Priority: task.priority || undefined,
    Pool: task.pool,
    Submitted: task.created_at,
    Deadline: task.expires_at,
    Request: task.submission_request_id,
    Trace: task.trace_id,
    Finished: task.completed_at,
    Time: task.timings_ms && timingsText(task.timings_ms),
    Usage: typeof task.proving_seconds === 'number' ? `${task.proving_seconds} s of proving` : undefined,
    'Public signals': Object.entries(task.named_public_signals ?? {})
      .map(([name, value]) => `${name} = ${value}`)
      .join(', '),
    'Resubmitted from': task.resubmitted_from,
  };
}
