/** Keeps the last end of each worker that has not registered since. The records are only displayed and counted. */
import { type CoordinatorState, type StateEvent, tasksOf, type Worker, type WorkerEnd } from './model.ts';

/** Limit on `WorkerEnd` records. At the limit, adding a record drops the oldest. */
export const ENDS_MAX = 1_000;
/** Time for which a death is reported by the diagnosis, `/health` and `coordinator_workers_dead`. */
export const RECENT_DEATH_MS = 3_600_000;

/**
 * Describes the end of a session. Call this before ending the worker's leases, and `countRetries` afterwards.
 *
 * A worker has stopped if it announced its shutdown and has no running proof, or if it is ephemeral and has told the
 * leader that it left (`hasLeft`). Any other worker is dead. Tasks that are only assigned do not count as running,
 * because the worker may have exited before it received them.
 */
export function describeEnd(state: CoordinatorState, worker: Worker, hasLeft = false): WorkerEnd {
  const { id, host, softwareVersion, backends, kernel, slots, draining, tasksReturned = 0 } = worker;
  const wasProving = tasksOf(state, id).some(({ phase }) => phase === 'in_progress');
  const hasStopped = hasLeft || (draining && !wasProving);
  return {
    id,
    state: hasStopped ? 'stopped' : 'dead',
    ...(draining && !hasStopped && { wasStopping: true }),
    atMs: state.nowMs,
    tasksRetried: tasksReturned,
    host,
    softwareVersion,
    backends,
    ...(kernel && { kernel }),
    slots,
  };
}

/** Adds the retried tasks to a record. `events` are the result of ending the worker's remaining leases. */
export const countRetries = (end: WorkerEnd, events: readonly StateEvent[]): WorkerEnd => ({
  ...end,
  tasksRetried: end.tasksRetried + events.filter(({ kind }) => kind === 'retry_scheduled').length,
});

/**
 * Stores how a worker ended, and drops the oldest record if there are more than `ENDS_MAX`. A worker's earlier record
 * is deleted when it registers, so the new record is always the last in the map.
 */
export function recordEnd({ ends }: CoordinatorState, end: WorkerEnd): void {
  ends.set(end.id, end);
  const [oldestId = ''] = ends.keys();
  if (ends.size > ENDS_MAX) ends.delete(oldestId);
}

/**
 * Returns the recent deaths of workers that have not returned, newest first. A record's time can be in the future if the
 * clock was set back, so the comparison uses the absolute difference.
 */
export const recentDeaths = ({ ends }: CoordinatorState, nowMs: number): WorkerEnd[] =>
  [...ends.values()]
    .filter(({ state, atMs }) => state === 'dead' && Math.abs(nowMs - atMs) < RECENT_DEATH_MS)
    .reverse();
