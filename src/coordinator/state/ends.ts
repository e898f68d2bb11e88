/** Keeps the last end of each worker, and a list of deaths. The records are only displayed and counted. */
import {
  type CoordinatorState,
  type StateEvent,
  tasksOf,
  type Worker,
  type WorkerDeath,
  type WorkerEnd,
} from './model.ts';
import { DEATHS_VERSION } from './versions.ts';

/** Limit on `WorkerEnd` records, and on the list of deaths. At the limit, adding a record drops the oldest. */
export const ENDS_MAX = 1_000;
/** Time for which a death is reported by the diagnosis, `/health` and the gauges. */
export const RECENT_DEATH_MS = 3_600_000;

/**
 * Describes the end of a session. Call this before ending the worker's leases, and `countRetries` afterwards.
 *
 * A worker has stopped if it announced its shutdown and has no running proof, or if the leader was told so afterwards
 * (`hasLeft`), by an ephemeral worker or by the worker's next run. Any other worker is dead. Tasks that are only
 * assigned do not count as running, because the worker may have exited before it received them.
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
export function recordEnd(state: CoordinatorState, end: WorkerEnd): void {
  const { ends } = state;
  recordDeath(state, end);
  ends.set(end.id, end);
  const [oldestId = ''] = ends.keys();
  if (ends.size > ENDS_MAX) ends.delete(oldestId);
}

/** Adds an end to the list of deaths if it is one, and drops the oldest if there are more than `ENDS_MAX`. */
export function recordDeath({ version, deaths }: CoordinatorState, { id, state, atMs, tasksRetried }: WorkerEnd): void {
  if (version < DEATHS_VERSION || state !== 'dead') return;
  deaths.push({ id, atMs, tasksRetried });
  if (deaths.length > ENDS_MAX) deaths.shift();
}

/**
 * Moves the last end of a worker that has just registered into its registration. `before` is the registration that it
 * replaced, and `restart` is the end of that registration's process, if the worker has restarted.
 */
export function recordReturn(state: CoordinatorState, worker: Worker, before?: Worker, restart?: WorkerEnd): void {
  const end = restart ?? state.ends.get(worker.id) ?? before?.lastEnd;
  state.ends.delete(worker.id);
  if (state.version < DEATHS_VERSION || end === undefined) return;
  worker.lastEnd = { state: end.state, atMs: end.atMs, tasksRetried: end.tasksRetried };
  if (restart !== undefined) recordDeath(state, restart);
}

/** A record's time can be in the future if the clock was set back, so the comparison uses the absolute difference. */
const isRecent = ({ atMs }: WorkerDeath, nowMs: number): boolean => Math.abs(nowMs - atMs) < RECENT_DEATH_MS;

/** Returns the recent deaths of the workers that have not returned, oldest first. */
export const recentlyDead = ({ ends }: CoordinatorState, nowMs: number): WorkerDeath[] =>
  [...ends.values()].filter((end) => end.state === 'dead' && isRecent(end, nowMs));

/** Returns all recent deaths that the state knows, oldest first. */
export const recentDeaths = (state: CoordinatorState, nowMs: number): WorkerDeath[] =>
  state.version < DEATHS_VERSION ? recentlyDead(state, nowMs) : state.deaths.filter((death) => isRecent(death, nowMs));
