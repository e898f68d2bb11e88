/** Queries the progress and the timings of tasks from a cluster's database. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Client } from 'pg';
import { ZkraftError } from '../../../src/common/index.ts';

/** Latency percentiles in milliseconds. */
export interface Percentiles {
  readonly p50: number;
  readonly p99: number;
  readonly max: number;
}

export interface CompletionStats {
  readonly completed: number;
  /** Time from the creation of a task until the task is first assigned to a worker. */
  readonly assign: Percentiles;
  /** Latency from task creation to the acceptance of its proof. */
  readonly total: Percentiles;
  /** The longest interval between two consecutive task completions. */
  readonly longestGapMs: number;
}

const POLL_MS = 20;

/** Throws `bench_failed` if any task failed or was cancelled. */
export async function assertNoFailures(database: Client): Promise<void> {
  const { rows } = await database.query<{ total: string }>(
    `SELECT count(*) AS total FROM tasks WHERE status IN ('failed', 'cancelled')`,
  );
  const total = Number(rows[0]?.total);
  if (total > 0) throw new ZkraftError('bench_failed', `${total} tasks failed or were cancelled`);
}

/** Waits until every task has finished. */
export async function drain(database: Client, timeoutMs: number, signal: AbortSignal): Promise<void> {
  const endMs = performance.now() + timeoutMs;
  while ((await unfinished(database)) > 0) {
    signal.throwIfAborted();
    if (performance.now() > endMs)
      throw new ZkraftError('bench_failed', `tasks are still unfinished ${timeoutMs} ms after the last submission`);
    await sleep(POLL_MS);
  }
}

/** Counts tasks that are pending, assigned or in progress. */
async function unfinished(database: Client): Promise<number> {
  const { rows } = await database.query<{ open: string }>(
    `SELECT count(*) AS open FROM tasks WHERE status IN ('pending', 'assigned', 'in_progress')`,
  );
  return Number(rows[0]?.open);
}

export async function completionStats(database: Client, from: Date, to: Date): Promise<CompletionStats> {
  const { rows } = await database.query<Record<string, string | null>>(
    `WITH done AS (
       SELECT created_at, completed_at, completed_at - lag(completed_at) OVER (ORDER BY completed_at) AS gap,
         (SELECT min(at) FROM task_history e WHERE e.task_id = tasks.id AND e.kind = 'assigned') AS assigned_at
       FROM tasks WHERE status = 'completed' AND completed_at >= $1 AND completed_at < $2
     ), ms AS (
       SELECT 1000 * extract(epoch FROM assigned_at - created_at) AS assign,
         1000 * extract(epoch FROM completed_at - created_at) AS total, 1000 * extract(epoch FROM gap) AS gap FROM done
     )
     SELECT count(*) AS completed, max(gap) AS gap,
       percentile_disc(0.5) WITHIN GROUP (ORDER BY assign) AS assign_p50,
       percentile_disc(0.99) WITHIN GROUP (ORDER BY assign) AS assign_p99, max(assign) AS assign_max,
       percentile_disc(0.5) WITHIN GROUP (ORDER BY total) AS total_p50,
       percentile_disc(0.99) WITHIN GROUP (ORDER BY total) AS total_p99, max(total) AS total_max
     FROM ms`,
    [from, to],
  );
  const row = rows[0] ?? {};
  const percentiles = (name: string): Percentiles => ({
    p50: Number(row[`${name}_p50`]),
    p99: Number(row[`${name}_p99`]),
    max: Number(row[`${name}_max`]),
  });
  return {
    completed: Number(row.completed),
    assign: percentiles('assign'),
    total: percentiles('total'),
    longestGapMs: Number(row.gap),
  };
}

/** Counts the owners that have pending tasks. */
export async function backloggedOwners(database: Client): Promise<number> {
  const { rowCount } = await database.query(`SELECT DISTINCT owner FROM tasks WHERE status = 'pending'`);
  return rowCount ?? 0;
}

/** Returns the time for which each assignment occupied a slot, in Unix milliseconds. A running one ends now. */
export async function assignments(database: Client): Promise<{ owner: string; startedMs: number; endedMs: number }[]> {
  const { rows } = await database.query<{ owner: string; started: Date; ended: Date }>(
    `SELECT owner, min(at) AS started, max(coalesce(completed_at, now())) AS ended
     FROM task_history JOIN tasks ON tasks.id = task_id WHERE kind = 'assigned' GROUP BY owner, log_index`,
  );
  return rows.map(({ owner, started, ended }) => ({ owner, startedMs: started.getTime(), endedMs: ended.getTime() }));
}
