/**
 * Tests whether PostgreSQL would store a submission now, by storing one in a transaction that is rolled back.
 *
 * The trial uses the statements and the connection pool of real submissions. It therefore meets the same locks,
 * privileges, constraints and limits, also those of the tables that triggers write.
 */
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { ZkraftError } from '../../common/index.ts';
import type { Database } from '../database.ts';
import type { Keyring } from '../encryption.ts';
import { sql } from '../sql.ts';
import { insertBatchWith } from './batches.ts';
import { claimKey } from './idempotency-keys.ts';
import type { NewBatch } from './submission-types.ts';

/** A PostgreSQL session that holds a table lock, or is ahead in the queue for it. Its query could quote private values. */
export interface BlockingSession {
  /** The process ID, or 0 for a prepared transaction. */
  readonly pid: number;
  readonly table: string;
  readonly role: string | null;
  readonly application: string | null;
  /** Age of its transaction. PostgreSQL hides that of another role's session, unless zkraft has `pg_read_all_stats`. */
  readonly ageMs: number | null;
}

/** Time after which an unfinished trial looks for the sessions that block it. */
const SLOW_MS = 1_000;

/** A batch with metadata and an idempotency key writes to every table that any submission writes to. */
const BATCH: NewBatch = {
  owner: 'trial submission',
  contentHash: new Uint8Array(32),
  circuitId: 'trial',
  circuitDigest: '0'.repeat(64),
  group: '',
  metadata: { trial: 'true' },
  priority: 0,
  requestId: 'trial',
  fresh: true,
  items: [{ payload: { kind: 'circuit', bound: '0', digest: '' }, input: new Uint8Array(1) }],
};

/** The tables that a submission reads before it writes. */
const READ = sql`SELECT FROM api_keys, circuit_versions, owners, owner_usage LIMIT 0`;

/** Finds the sessions behind which this service waits for a table, oldest first. */
const BLOCKERS = sql<BlockingSession>`
SELECT blocker AS pid, min(relation::regclass::text) AS table, min(other.usename::text) AS role,
  min(nullif(other.application_name, '')) AS application, date_part('epoch', now() - min(other.xact_start)) * 1000 AS "ageMs"
FROM pg_locks JOIN pg_stat_activity AS own USING (pid)
  CROSS JOIN unnest(pg_blocking_pids(own.pid)) AS blocker LEFT JOIN pg_stat_activity AS other ON other.pid = blocker
WHERE NOT granted AND locktype = 'relation' AND own.datname = current_database()
  AND own.application_name = current_setting('application_name')
GROUP BY blocker ORDER BY "ageMs" DESC NULLS LAST, blocker LIMIT 5`;

const ROLLED_BACK = new ZkraftError('cancelled', 'the trial submission was rolled back');

/**
 * Resolves if a submission could be stored, and otherwise rejects with the error that a submission would get.
 *
 * If the trial is slow, calls `onBlocked` with the blocking sessions, if any. They are read through `observer`, a
 * separate connection, because waiting submissions can occupy the whole pool.
 */
export async function trySubmission(
  { database, observer, keyring }: { database: Database; observer: Database; keyring: Keyring },
  onBlocked: (sessions: BlockingSession[]) => void,
): Promise<void> {
  const ended = new AbortController();
  sleep(SLOW_MS, undefined, { signal: ended.signal })
    .then(() => observer.query('looking for blocking sessions', BLOCKERS))
    .then(onBlocked)
    // The trial's own error is reported even if its cause stays unknown.
    .catch(() => {});
  try {
    await database.transaction('storing a trial submission', async (run) => {
      await run(READ);
      const dataKey = await keyring.tasksWithin(run);
      const { owner, contentHash: requestHash } = BATCH;
      // The key can name any batch, because only a commit would check the reference.
      await claimKey({ owner, key: randomUUID(), requestHash, id: randomUUID(), column: 'batch_id' }, run);
      await insertBatchWith(run, BATCH, dataKey);
      throw ROLLED_BACK;
    });
  } catch (error) {
    if (error !== ROLLED_BACK) throw error;
  } finally {
    ended.abort();
  }
}
