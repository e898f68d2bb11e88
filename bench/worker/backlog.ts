/** Keeps operations in progress, as an endless backlog of tasks does on a worker, and measures their steady rate. */

export interface Workload {
  /** Runs one task, and returns the name of the backend that proved it. */
  run(): Promise<string>;
  /** Returns the number of tasks to keep in progress, which can change. */
  slots(): number;
}

interface Task {
  readonly backend: string;
  readonly startMs: number;
  readonly endMs: number;
}

/**
 * Keeps the slots full until `isEnough` returns true, and then waits for the tasks in progress. `isEnough` is called
 * after each task, with the time before which every task that started has also ended. Rejects with the first error.
 */
export function keepBusy(workload: Workload, isEnough: (task: Task, settledMs: number) => boolean): Promise<void> {
  return new Promise((resolve, reject) => {
    /** In order of their start. */
    const running = new Set<{ readonly startMs: number }>();
    let isStopped = false;
    const runTask = async (): Promise<void> => {
      const entry = { startMs: performance.now() };
      running.add(entry);
      const backend = await workload.run();
      running.delete(entry);
      const endMs = performance.now();
      const [oldest] = running;
      isStopped ||= isEnough({ backend, endMs, ...entry }, oldest?.startMs ?? endMs);
      if (!isStopped) fill();
      else if (oldest === undefined) resolve();
    };
    const fill = (): void => {
      for (let free = workload.slots() - running.size; free > 0; free--) {
        runTask().catch((error: unknown) => {
          isStopped = true;
          reject(error);
        });
      }
    };
    fill();
  });
}

export interface Backlog {
  /** Least time before the measurement. */
  readonly warmUpMs: number;
  /** Least duration of the measurement, which must be positive. */
  readonly durationMs: number;
}

/** An interval in which the slots were full. */
export interface Interval {
  readonly durationMs: number;
  /** The number of proofs of each backend. A task counts with the part of its time that lies in the interval. */
  readonly proofs: Readonly<Record<string, number>>;
  /** The whole times of those tasks. */
  readonly timesMs: readonly number[];
}

/**
 * Measures an interval of a backlog. It begins after the first tasks, which met an idle prover, have ended. The slots
 * stay full until all its tasks have ended, so none of them runs alone. Counting parts of tasks makes the rate
 * independent of whether the interval ends just before or just after a GPU call that completes many of them.
 */
export async function runBacklog(workload: Workload, { warmUpMs, durationMs }: Backlog): Promise<Interval> {
  const beginMs = performance.now();
  const tasks: Task[] = [];
  let [firstEndMs, fromMs, toMs] = [Number.POSITIVE_INFINITY, Number.POSITIVE_INFINITY, 0];
  await keepBusy(workload, (task, settledMs) => {
    tasks.push(task);
    firstEndMs = Math.min(firstEndMs, task.endMs);
    if (settledMs >= firstEndMs && task.endMs >= beginMs + warmUpMs) fromMs = Math.min(fromMs, task.endMs);
    toMs = settledMs;
    return toMs >= fromMs + durationMs;
  });
  const proofs: Record<string, number> = {};
  const timesMs: number[] = [];
  for (const { backend, startMs, endMs } of tasks) {
    const insideMs = Math.min(endMs, toMs) - Math.max(startMs, fromMs);
    if (insideMs <= 0) continue;
    proofs[backend] = (proofs[backend] ?? 0) + insideMs / (endMs - startMs);
    timesMs.push(endMs - startMs);
  }
  return { durationMs: toMs - fromMs, proofs, timesMs };
}
