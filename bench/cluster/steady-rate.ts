/**
 * Finds the rate at which a network would prove a long job, from the tasks of a short backlog.
 *
 * The duration of a backlog includes its submission, and an end in which slots are idle. A long job hardly notices
 * either. The rate is therefore taken only over the time in which tasks were queued: from the last submission until the
 * last chunk started. Proofs are reported in bursts, so each chunk counts by the part of its duration within that time.
 */
import type { TaskSummary } from '../../src/client/index.ts';
import { sum } from '../harness/statistics.ts';

export type TaskTimes = Pick<TaskSummary, 'worker_id' | 'created_at' | 'started_at' | 'completed_at'>;

export interface Pace {
  readonly tasks: number;
  readonly perSecond: number;
  /** Time from the first start to the last proof. */
  readonly elapsedMs: number;
  /** The part of that time in which every slot had work. */
  readonly steadyMs: number;
  /** False if that part is too short to give a rate. `perSecond` is then the mean over `elapsedMs`, which is too low. */
  readonly isSteady: boolean;
}

const STEADY_SHARE_MIN = 0.25;
/** A backlog is planned to last this many times as long as its start and end, which leaves a margin above that share. */
const UNSTEADY_MULTIPLE = 2;
const GROWTH_MAX = 8;
export const BACKLOG_MAX = 100_000;

export function paceOf(tasks: readonly TaskTimes[]): Pace {
  const chunks = new Map<string, { startMs: number; endMs: number; size: number }>();
  let [submittedMs, firstStartMs, lastStartMs, lastEndMs] = [0, Number.POSITIVE_INFINITY, 0, 0];
  for (const { worker_id, created_at, started_at = created_at, completed_at = started_at } of tasks) {
    const startMs = Date.parse(started_at);
    const endMs = Math.max(startMs + 1, Date.parse(completed_at));
    // The tasks of a chunk start together.
    const key = `${worker_id} ${started_at}`;
    const chunk = chunks.get(key);
    chunks.set(key, { startMs, endMs: Math.max(endMs, chunk?.endMs ?? 0), size: (chunk?.size ?? 0) + 1 });
    submittedMs = Math.max(submittedMs, Date.parse(created_at));
    firstStartMs = Math.min(firstStartMs, startMs);
    lastStartMs = Math.max(lastStartMs, startMs);
    lastEndMs = Math.max(lastEndMs, endMs);
  }
  const fromMs = Math.max(submittedMs, firstStartMs);
  const steadyMs = Math.max(0, lastStartMs - fromMs);
  const elapsedMs = lastEndMs - firstStartMs;
  const isSteady = steadyMs >= STEADY_SHARE_MIN * elapsedMs;
  const steadyProofs = [...chunks.values()].map(({ startMs, endMs, size }) => {
    const overlapMs = Math.min(endMs, lastStartMs) - Math.max(startMs, fromMs);
    return (size * Math.max(0, overlapMs)) / (endMs - startMs);
  });
  const perMs = isSteady ? sum(steadyProofs) / steadyMs : tasks.length / elapsedMs;
  return { tasks: tasks.length, perSecond: 1_000 * perMs, elapsedMs, steadyMs, isSteady };
}

/** Returns the size of a backlog that should be steady, and last about `targetMs` if that suffices. */
export function nextBacklog({ tasks, elapsedMs, steadyMs, isSteady }: Pace, targetMs: number): number {
  const wantedMs = Math.max(targetMs, UNSTEADY_MULTIPLE * (isSteady ? elapsedMs - steadyMs : elapsedMs));
  return Math.min(BACKLOG_MAX, Math.ceil(tasks * Math.min(GROWTH_MAX, wantedMs / elapsedMs)));
}
