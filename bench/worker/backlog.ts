/** Keeps a prover's slots full, as a backlog of tasks does on a worker, and measures their rate. */

/** Runs a task or a chunk of tasks, and returns the name of the backend that made each proof. */
export type Run = () => Promise<readonly string[]>;

/**
 * Repeats `run` in each slot until `durationMs` have passed. All runs do equal work, so the slots stay full almost until
 * the end. Returns the time until the last run ended, and the backend of each proof. Rejects with the first error.
 */
export async function runBacklog(run: Run, slots: number, durationMs: number) {
  const beginMs = performance.now();
  const backends: string[] = [];
  const keepBusy = async (): Promise<void> => {
    do backends.push(...(await run()));
    while (performance.now() < beginMs + durationMs);
  };
  await Promise.all(Array.from({ length: slots }, keepBusy));
  return { elapsedMs: performance.now() - beginMs, backends };
}
