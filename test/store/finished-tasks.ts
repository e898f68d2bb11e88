/** Inserts many tasks by SQL, for the tests of filters and exports. They have just finished, so no gateway prunes them. */
import type { Client } from 'pg';
import { sampleTask } from '../support/store-samples.ts';

export const FIRST_TIME_MS = Date.UTC(2026, 0, 1);

/** SQL expressions. They can use `first`, the number of the first task of the submission. `status` can also use `n`. */
const DEFAULTS = {
  owner: `'anonymous'`,
  circuit_id: `'merkle-8'`,
  circuit_digest: `sha256('')`,
  tree_id: 'NULL',
  metadata: 'NULL',
  status: `'completed'`,
  payload: `'${JSON.stringify(sampleTask('').payload)}'`,
  proof: `decode(repeat('00', 256), 'hex')`,
  public_signals: `decode(repeat('00', 64), 'hex')`,
  /** The creation time, in milliseconds after `FIRST_TIME_MS`. */
  ms: 'first',
};

/** Inserts the tasks numbered `from` to `to - 1`. Runs of `run` single tasks alternate with batches of that size. */
export async function addFinishedTasks(
  pg: Client,
  { from = 0, to, run = 100 }: { from?: number; to: number; run?: number },
  columns: Partial<typeof DEFAULTS> = {},
): Promise<void> {
  const given = { ...DEFAULTS, ...columns };
  const shared = 'owner, content_hash, fresh, circuit_id, circuit_digest, priority, request_id, created_at, trees';
  await pg.query(`
CREATE TEMP VIEW plan AS
SELECT n, first, CASE WHEN is_item THEN md5('batch' || first)::uuid END AS batch_id, ${given.owner}::text AS owner,
  sha256('') AS content_hash, true AS fresh, ${given.circuit_id}::text AS circuit_id, ${given.circuit_digest} AS circuit_digest,
  0 AS priority, 'request-' || first AS request_id, ${given.status}::text AS status,
  to_timestamp(${FIRST_TIME_MS / 1_000}) + (${given.ms}) * interval '1 ms' AS created_at,
  ('[{"version":0,"id":"' || ${given.tree_id} || '"}]')::jsonb AS trees, ${given.metadata}::jsonb AS metadata
FROM (SELECT n, n / ${run} % 2 = 1 AS is_item, n - n / ${run} % 2 * (n % ${run}) AS first
      FROM generate_series(${from}, ${to - 1}) AS n) AS numbered;
INSERT INTO batches (id, ${shared}, size, completed, ended_at)
SELECT batch_id, ${shared}, ${run}, ${run}, now() FROM plan WHERE batch_id IS NOT NULL AND n = first;
INSERT INTO tasks (id, ${shared}, payload, group_key, batch_id, position, metadata, status, completed_at, proof,
  public_signals, error_code, proving_ms, stages_ms)
SELECT md5(n::text)::uuid, ${shared}, ${given.payload}, sha256(''), batch_id, CASE WHEN batch_id IS NOT NULL THEN n - first END,
  metadata, status, now(), CASE WHEN status = 'completed' THEN ${given.proof} END,
  CASE WHEN status = 'completed' THEN ${given.public_signals} END, CASE WHEN status = 'failed' THEN 'attempts_exhausted' END,
  125, CASE WHEN status = 'completed' THEN '{0,0,25,100,5,1}'::int[] END FROM plan;
DROP VIEW plan`);
}
