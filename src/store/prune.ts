/**
 * Deletes old finished tasks and batches with their inputs, events and results, and old task audit rows.
 *
 * The work is split into small transactions, so that pruning barely delays the services and can be interrupted safely.
 */
import type { Client } from 'pg';
import { ZkraftError } from '../common/index.ts';
import type { DatabaseOptions } from './connection.ts';
import { withSession } from './connection.ts';
import { assertSchemaCompatible } from './migrations/index.ts';
import { TERMINAL } from './task-rows.ts';

export interface PruneOptions {
  /** Cutoff time. Tasks and batches that finished earlier are deleted. */
  readonly before: Date;
  /** Actor to record in the audit log. */
  readonly actor: string;
  readonly requestId: string;
  readonly signal: AbortSignal;
  /** Called with the running totals after each transaction. */
  readonly onProgress?: (done: Pruned) => void;
}

/** Numbers of deleted records. */
export interface Pruned {
  readonly tasks: number;
  readonly batches: number;
  readonly auditRows: number;
}

const PAGE_ROWS = 2_000;
/** Advisory lock key, released when the session ends. The value is arbitrary, but must be the same in all releases. */
const LOCK_KEY = 7_218_804_151_204n;
const FIRST_ID = '00000000-0000-0000-0000-000000000000';

/**
 * Reads a page of tasks created before the cutoff time; `expired` marks those to delete. Each page starts after the
 * last row of the previous page, so earlier rows are not scanned again.
 */
const TASK_PAGE = `
SELECT id, created_at, batch_id IS NULL AND status = ANY($5) AND coalesce(completed_at, created_at) < $1 AS expired
FROM tasks WHERE created_at < $1 AND (created_at, id) > ($2, $3::uuid) ORDER BY created_at, id LIMIT $4`;
const OLD_BATCHES = `SELECT id FROM batches WHERE ended_at < $1 ORDER BY id`;
/**
 * Deletes a batch. A cascading foreign key deletes the batch's items in the same statement, so clients never see a
 * partly deleted batch.
 */
const BATCH = `DELETE FROM batches WHERE id = $1 RETURNING size`;

/**
 * Finds the first audit row at or after the cutoff time. IDs are assumed to increase with time, so the `task.*` rows
 * with lower IDs are the ones to delete.
 */
const FIRST_RETAINED_AUDIT_ROW = 'SELECT id FROM audit WHERE at >= $1 ORDER BY id LIMIT 1';
const AUDIT = `
DELETE FROM audit WHERE id IN (
  SELECT id FROM audit WHERE ($1::bigint IS NULL OR id < $1) AND action LIKE 'task.%' ORDER BY id LIMIT $2)`;
const RECORD_PRUNE = `INSERT INTO audit (actor, action, target, request_id, detail) VALUES ($1, 'task.prune', 'all', $2, $3)`;

/**
 * Deletes old records and returns the counts. Rejects with `already_running` if another prune is running. Also rejects
 * on a database error or when `signal` is aborted. Deletions made before a rejection remain committed.
 */
export function prune(target: DatabaseOptions, options: PruneOptions): Promise<Pruned> {
  return withSession(target, 'pruning old tasks', async (client) => {
    const { actor, requestId } = options;
    await assertSchemaCompatible(client);
    const { rows } = await client.query('SELECT pg_try_advisory_lock($1) AS acquired', [LOCK_KEY]);
    if (!rows[0]?.acquired)
      throw new ZkraftError('already_running', 'another prune is already running; wait for it to finish');
    const pruner = new Pruner(client, options);
    try {
      await pruner.tasks();
      await pruner.batches();
      await pruner.audit();
    } finally {
      await client.query(RECORD_PRUNE, [actor, requestId, { before: options.before, ...pruner.done }]);
    }
    return pruner.done;
  });
}

class Pruner {
  readonly #client: Client;
  readonly #options: PruneOptions;
  done: Pruned = { tasks: 0, batches: 0, auditRows: 0 };

  constructor(client: Client, options: PruneOptions) {
    this.#client = client;
    this.#options = options;
  }

  async tasks(): Promise<void> {
    const { before } = this.#options;
    let [at, id]: [Date, string] = [new Date(0), FIRST_ID];
    for (;;) {
      const { rows } = await this.#client.query(TASK_PAGE, [before, at, id, PAGE_ROWS, TERMINAL]);
      const last = rows.at(-1);
      if (last === undefined) return;
      [at, id] = [last.created_at, last.id];
      const ids = rows.filter(({ expired }) => expired).map((row) => row.id);
      await this.#delete('tasks', 'DELETE FROM tasks WHERE id = ANY($1)', [ids]);
    }
  }

  async batches(): Promise<void> {
    const { rows } = await this.#client.query(OLD_BATCHES, [this.#options.before]);
    for (const { id } of rows) {
      const { rows: deleted } = await this.#client.query(BATCH, [id]);
      for (const { size } of deleted) this.#recordProgress({ batches: 1, tasks: size });
    }
  }

  async audit(): Promise<void> {
    const { rows } = await this.#client.query(FIRST_RETAINED_AUDIT_ROW, [this.#options.before]);
    while ((await this.#delete('auditRows', AUDIT, [rows[0]?.id ?? null, PAGE_ROWS])) === PAGE_ROWS);
  }

  async #delete(kind: keyof Pruned, text: string, values: unknown[]): Promise<number> {
    const { rowCount } = await this.#client.query(text, values);
    this.#recordProgress({ [kind]: rowCount ?? 0 });
    return rowCount ?? 0;
  }

  #recordProgress(more: Partial<Pruned>): void {
    const { tasks = 0, batches = 0, auditRows = 0 } = more;
    this.done = {
      tasks: this.done.tasks + tasks,
      batches: this.done.batches + batches,
      auditRows: this.done.auditRows + auditRows,
    };
    this.#options.onProgress?.(this.done);
    this.#options.signal.throwIfAborted();
  }
}
