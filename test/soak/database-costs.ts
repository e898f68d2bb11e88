/**
 * Measures the cost of the coordinator's SQL statements with `pg_stat_statements`.
 *
 * The cost is counted in page accesses. They do not depend on machine load as time does, and reveal a missing or bloated
 * index much earlier.
 */
import { appendFile } from 'node:fs/promises';
import { join } from 'node:path';
import { Client } from 'pg';
import { startPrivatePostgres } from '../../src/dev/postgres/index.ts';

/** A LIKE pattern that uniquely identifies each measured statement. */
const STATEMENTS = {
  /** The scheduler's query for ready tasks. */
  ready: '%AS level (priority%',
  /** The statement with which the leader writes committed state changes to the database. */
  project: 'WITH moved AS (%',
} as const;

type StatementName = keyof typeof STATEMENTS;

export interface StatementCost {
  readonly calls: number;
  /** Total rows returned. */
  readonly rows: number;
  /** Total 8 KiB page accesses, both cache hits and reads. */
  readonly pages: number;
}

export type Costs = Readonly<Record<StatementName, StatementCost>>;

/** Creates a private PostgreSQL in `dir` that loads `pg_stat_statements` when it is next started. */
export async function countStatements(dir: string): Promise<void> {
  const postgres = await startPrivatePostgres({ dir });
  await postgres.stop();
  const settings = "shared_preload_libraries = 'pg_stat_statements'\npg_stat_statements.track_planning = on\n";
  await appendFile(join(postgres.serverDir, 'data', 'postgresql.auto.conf'), settings);
}

export class DatabaseCosts {
  readonly #client: Client;

  private constructor(client: Client) {
    this.#client = client;
  }

  static async open(connectionString: string): Promise<DatabaseCosts> {
    const client = new Client({ connectionString, application_name: 'soak-costs' });
    await client.connect();
    await client.query('CREATE EXTENSION IF NOT EXISTS pg_stat_statements');
    await client.query('CREATE EXTENSION IF NOT EXISTS pageinspect');
    return new DatabaseCosts(client);
  }

  /** Returns the costs since the previous call and resets the counters. */
  async take(): Promise<Costs> {
    const costs = { ready: await this.#costOf('ready'), project: await this.#costOf('project') };
    await this.#client.query('SELECT pg_stat_statements_reset()');
    return costs;
  }

  /** Returns the mean height of the B-tree indexes that cover every row of `tasks` or `task_events`. */
  async indexHeight(): Promise<number> {
    const { rows } = await this.#client.query<{ height: string }>(
      `SELECT avg((bt_metap(indexrelid::regclass::text)).level + 1) AS height
       FROM pg_index WHERE indrelid IN ('tasks'::regclass, 'task_events'::regclass) AND indpred IS NULL`,
    );
    return Number(rows[0]?.height);
  }

  /**
   * Returns the task counts by status, the highest attempt number and the number of task events. `started` events are
   * not counted, because a task that finishes at once may have none.
   */
  async totals(): Promise<{ byStatus: Record<string, number>; attemptsMax: number; events: number }> {
    const { rows } = await this.#client.query<{ status: string; tasks: string; attempts: number }>(
      'SELECT status, count(*) AS tasks, max(attempt) AS attempts FROM tasks GROUP BY status',
    );
    const { rows: eventRows } = await this.#client.query<{ events: string }>(
      `SELECT count(*) AS events FROM task_history WHERE kind <> 'started'`,
    );
    return {
      byStatus: Object.fromEntries(rows.map(({ status, tasks }) => [status, Number(tasks)])),
      attemptsMax: Math.max(0, ...rows.map(({ attempts }) => attempts)),
      events: Number(eventRows[0]?.events ?? 0),
    };
  }

  async #costOf(name: StatementName): Promise<StatementCost> {
    const { rows } = await this.#client.query<Record<'calls' | 'rows' | 'pages', string | null>>(
      `SELECT sum(calls) AS calls, sum(rows) AS rows, sum(shared_blks_hit + shared_blks_read) AS pages
       FROM pg_stat_statements JOIN pg_database ON pg_database.oid = dbid
       WHERE datname = current_database() AND query LIKE $1`,
      [STATEMENTS[name]],
    );
    const [row] = rows;
    return { calls: Number(row?.calls), rows: Number(row?.rows), pages: Number(row?.pages) };
  }

  async close(): Promise<void> {
    await this.#client.end();
  }
}
