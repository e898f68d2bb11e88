/** Keeps the last end of each worker that has not registered since. The records are only displayed and counted. */
import type { CoordinatorState, StateEvent, Worker, WorkerEnd } from './model.ts';

/** Limit on `WorkerEnd` records. At the limit, adding a record drops the oldest. */
export const ENDS_MAX = 1_000;
/** Time for which a death is reported by the diagnosis, `/health` and `coordinator_workers_dead`. */
export const RECENT_DEATH_MS = 3_600_000;

/**
 * Describes the end of a session. `events` are those with which the worker's remaining leases ended.
 *
 * A worker has stopped if it announced its shutdown and then finished or returned all its tasks, or if it said that it
 * has left. Any other worker is dead.
 */
export function describeEnd(
  state: CoordinatorState,
  worker: Worker,
  events: readonly StateEvent[],
  hasLeft = false,
): WorkerEnd {
  const { id, host, softwareVersion, backends, kernel, slots, draining, tasksReturned = 0 } = worker;
  const hasLostTasks = events.some(({ kind }) => kind === 'lease_ended');
  const hasStopped = hasLeft || (draining && !hasLostTasks);
  return {
    id,
    state: hasStopped ? 'stopped' : 'dead',
    ...(draining && !hasStopped && { wasStopping: true }),
    atMs: state.nowMs,
    tasksRetried: tasksReturned + events.filter(({ kind }) => kind === 'retry_scheduled').length,
    host,
    softwareVersion,
    backends,
    ...(kernel && { kernel }),
    slots,
  };
}

/** Stores the end of a worker that was registered until now, and therefore has no record. */
export function recordEnd({ ends }: CoordinatorState, end: WorkerEnd): void {
  ends.set(end.id, end);
  const [oldestId = ''] = ends.keys();
  if (ends.size > ENDS_MAX) ends.delete(oldestId);
}

/** Returns the recent deaths of workers that have not returned, newest first. A death may predate a step of the clock. */
export const recentDeaths = ({ ends }: CoordinatorState, nowMs: number): WorkerEnd[] =>
  [...ends.values()]
    .filter(({ state, atMs }) => state === 'dead' && Math.abs(nowMs - atMs) < RECENT_DEATH_MS)
    .reverse();
