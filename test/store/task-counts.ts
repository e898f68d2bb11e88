/** A query that compares the maintained counts of unfinished tasks with a recount. It returns a row for each difference. */
export const MISCOUNTED_TASKS = `
SELECT owner, encode(circuit_digest, 'hex') AS circuit, pool, sum(pending)::int AS pending, sum(running)::int AS running FROM (
  SELECT owner, circuit_digest, pool, pending, running FROM task_counts
  UNION ALL
  SELECT owner, circuit_digest, coalesce(pool, ''), -(status = 'pending')::int, -(status IN ('assigned', 'in_progress'))::int FROM tasks
) AS both_counts GROUP BY 1, 2, 3 HAVING sum(pending) <> 0 OR sum(running) <> 0`;
