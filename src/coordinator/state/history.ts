/**
 * Keeps each task's event history until the projector has written it to the database.
 *
 * The records are part of the replicated state, so they survive a failover. The number of records normally stays small,
 * because the scheduler stops leasing tasks when too many changes await a database write. As a safeguard, the oldest
 * records are dropped if there are more than `historyMax`.
 */
import type { CoordinatorState, HistoryRecord, StateEvent } from './model.ts';
import { CREDIT_VERSION } from './versions.ts';

/** The limit by state version. It leaves room for three records of each task that large workers hold. */
const historyMax = ({ version }: CoordinatorState): number => (version >= CREDIT_VERSION ? 200_000 : 50_000);

/** Appends a history record for each task status change caused by the log entry at `index`. */
export function recordHistory(state: CoordinatorState, events: readonly StateEvent[], index: number): void {
  /**
   * Worker ID by task ID for the leases that this entry ended. The event that follows `lease_ended` does not
   * name the worker.
   */
  const leaseHolders = new Map<string, string>();
  for (const event of events) {
    if (event.kind === 'lease_ended') leaseHolders.set(event.lease.taskId, event.lease.workerId);
    const record = recordOf(state, event, leaseHolders, index);
    if (record !== undefined) state.history.push(record);
  }
  const excess = state.history.length - historyMax(state);
  if (excess > 0) state.history.splice(0, excess);
}

/** Removes the records up to log index `upto`, which are now in the database. */
export function pruneHistory(state: CoordinatorState, upto: number): void {
  const first = state.history.findIndex((record) => record.index > upto);
  state.history.splice(0, first === -1 ? state.history.length : first);
}

function recordOf(
  state: CoordinatorState,
  event: StateEvent,
  leaseHolders: ReadonlyMap<string, string>,
  index: number,
): HistoryRecord | undefined {
  switch (event.kind) {
    case 'completed':
      // The task's row stands for this event.
      if (state.version >= CREDIT_VERSION) return undefined;
      return record(state, event.kind, event.lease.taskId, event.lease.workerId, index);
    case 'assigned':
    case 'started':
      return record(state, event.kind, event.lease.taskId, event.lease.workerId, index);
    case 'retry_scheduled':
    case 'preempted':
    case 'failed':
    case 'cancelled':
      return record(state, event.kind, event.taskId, leaseHolders.get(event.taskId) ?? null, index);
    default:
      return undefined;
  }
}

function record(
  state: CoordinatorState,
  kind: HistoryRecord['kind'],
  taskId: string,
  workerId: string | null,
  index: number,
): HistoryRecord | undefined {
  const task = state.tasks.get(taskId);
  // Skip events that changed nothing, such as a duplicate start report.
  if (task === undefined || state.outbox.get(taskId) !== index) return undefined;
  const reason = kind === 'assigned' || kind === 'started' ? null : task.error;
  return {
    taskId,
    requestId: task.spec.requestId,
    index,
    atMs: state.nowMs,
    kind,
    // A preempted task has already been given its attempt back.
    attempt: task.attempt + Number(kind === 'preempted'),
    workerId,
    code: reason?.code ?? null,
    message: reason?.message ?? null,
  };
}
