/**
 * A connection pool with limits on connections, queued callers, statement time, lock waits and idle transactions.
 *
 * An unresponsive server cannot enforce its statement timeout, so the `pg` driver applies a slightly longer timeout on
 * the client side. A connection whose query times out is discarded.
 */
import { type ClientBase, Pool, type PoolClient, Query } from 'pg';
import { invariant, type Logger, ZkraftError } from '../common/index.ts';
import type { Connection, Connector } from './connection.ts';
import { assertSchemaCompatible } from './migrations/index.ts';
import { mapPgError } from './pg-errors.ts';
import { type Run, runOn, type Sql, sql } from './sql.ts';

export interface PoolLimits {
  readonly maxConnections: number;
  readonly idleConnections: number;
  readonly connectionLifetimeMs: number;
  readonly statementTimeoutMs: number;
  /**
   * Time limit for an entire transaction. If a client stalls partway through sending a statement, only this limit
   * releases the client's locks. Ignored before PostgreSQL 17. Default: none.
   */
  readonly transactionTimeoutMs?: number;
  /** PostgreSQL planner settings for every connection, by name. */
  readonly plannerSettings?: Readonly<Record<string, string>>;
  /** Maximum number of callers waiting for a connection. */
  readonly queueMax: number;
  readonly applicationName: string;
}

const IDLE_MS = 30_000;
/** Time added to the server's statement timeout to obtain the client-side query timeout of the `pg` driver. */
const DRIVER_GRACE_MS = 1_000;
/**
 * Lifetime of a connection behind a pooler. In session mode, each open connection occupies one of the pooler's server
 * connections, of which PgBouncer has 20 by default. Processes that need more than that between them must take turns.
 */
const POOLED_LIFETIME_MS = 1_000;

const AWAIT_STANDBY = sql`SELECT zkraft_await_standby()`;
const COMMIT = sql`${AWAIT_STANDBY}; COMMIT`;

export class Database {
  readonly #pool: Pool;
  readonly #queueMax: number;
  /** The connections through a pooler that are older than `POOLED_LIFETIME_MS`. */
  readonly #expired = new WeakSet<ClientBase>();

  /** `prepare` runs on each new connection, before the schema is checked. */
  constructor(
    connector: Connector,
    limits: PoolLimits,
    logger: Logger,
    prepare?: (client: ClientBase) => Promise<void>,
  ) {
    const { statementTimeoutMs, transactionTimeoutMs } = limits;
    const settings = {
      statement_timeout: statementTimeoutMs,
      lock_timeout: statementTimeoutMs,
      idle_in_transaction_session_timeout: statementTimeoutMs,
      ...(transactionTimeoutMs !== undefined && { transaction_timeout: transactionTimeoutMs }),
      ...limits.plannerSettings,
    };
    this.#queueMax = limits.queueMax;
    this.#pool = new Pool({
      Client: connector.clientClass(limits.applicationName, settings, statementTimeoutMs + DRIVER_GRACE_MS),
      connectionTimeoutMillis: connector.connectMs,
      max: limits.maxConnections,
      min: Math.min(limits.idleConnections, limits.maxConnections),
      idleTimeoutMillis: IDLE_MS,
      maxLifetimeSeconds: Math.ceil(limits.connectionLifetimeMs / 1_000),
      onConnect: async (client) => {
        await prepare?.(client);
        // Check the schema on every new connection: the database may have been unavailable at startup, or replaced
        // since.
        await assertSchemaCompatible(runOn(client));
        // The pool's own lifetime is fixed before any connection shows whether there is a pooler.
        if ((client as Connection).isPooled) setTimeout(() => void this.#expire(client), POOLED_LIFETIME_MS).unref();
      },
    });
    // The pool emits this event when an idle connection fails. The pool also discards that connection, so logging is
    // enough. `end` does not wait until the connections have closed, so a failure after `end` is of no interest.
    // Nor is this a warning, because each new leader ends the connections of the previous one.
    this.#pool.on('error', (error) => {
      if (this.#pool.ending) return;
      logger.info({ reason: mapPgError(error, 'idle').message }, 'an idle database connection failed');
    });
  }

  /**
   * Runs one statement.
   *
   * - `operation`: completes the phrase "while ..." in error messages.
   * - `name`: if given, the statement is prepared under this name, and PostgreSQL may cache its plan. Unless
   *   `plannerSettings` forces custom plans, pass a name only if the best plan does not depend on table sizes.
   */
  query<Row extends object>(operation: string, statement: Sql<Row>, name?: string): Promise<Row[]> {
    return this.#withClient(operation, (client) => runOn(client)(statement, name));
  }

  /**
   * Runs a `SELECT` of one `bytea` column that is never null, and returns the values. `query` would receive them as
   * hexadecimal text, which takes several times as long. `COPY` has no parameters, so the caller must escape any value.
   */
  async queryBytes(operation: string, select: string): Promise<Buffer[]> {
    const copy = await this.#withClient(operation, (client) => runCopy(client, select));
    // Missing rows would otherwise look like a corrupt file, which the caller may delete.
    invariant(copy.isComplete, 'the driver must pass all data of a COPY to the query');
    return copy.rowValues;
  }

  /** Returns a function that runs each statement with `query`, outside any transaction. */
  runner(operation: string): Run {
    return (statement, name) => this.query(operation, statement, name);
  }

  /**
   * Waits until the synchronous standby, if there is one, has everything that this process has read. Call it before
   * acknowledging a request that changed nothing because an earlier request had the same effect. The earlier commit is
   * visible but not replicated if its wait for the standby was interrupted, for example by a restart of the primary.
   */
  async awaitStandby(): Promise<void> {
    await this.query('waiting for the synchronous standby', AWAIT_STANDBY);
  }

  /**
   * Runs `work` in a transaction. Commits if `work` resolves, and rolls back if `work` rejects. Unless the transaction
   * is declared read-only, its commit includes `awaitStandby`.
   *
   * `work` must not wait for another connection or for a client. The embedded database runs nothing else meanwhile, and
   * a server's pool may have no connection left.
   */
  async transaction<T>(operation: string, work: (run: Run) => Promise<T>): Promise<T> {
    const client = await this.#acquire(operation);
    const run = runOn(client);
    let broken = false;
    try {
      await run(sql`BEGIN`);
      const result = await work(run);
      await run(COMMIT);
      return result;
    } catch (error) {
      await run(sql`ROLLBACK`).catch(() => {
        broken = true;
      });
      const mapped = mapPgError(error, operation);
      broken ||= mapped.code === 'database_unavailable';
      throw mapped;
    } finally {
      this.#release(client, broken);
    }
  }

  /** Rejects with `database_unavailable` if the database is unreachable or read-only. */
  async ping(): Promise<void> {
    const [row] = await this.query(
      'checking database health',
      sql<{ read_only: string }>`SELECT current_setting('transaction_read_only') AS read_only`,
    );
    if (row?.read_only !== 'on') return;
    throw new ZkraftError(
      'database_unavailable',
      'PostgreSQL is read-only: it may be a replica, low on disk space, or have default_transaction_read_only set',
    );
  }

  /** Closes all connections. Running statements can finish; new ones reject with `shutting_down`. */
  async close(): Promise<void> {
    if (!this.#pool.ending) await this.#pool.end();
  }

  /** Runs one statement. A failure discards the connection, which may still be running the statement. */
  async #withClient<T>(operation: string, statement: (client: PoolClient) => Promise<T>): Promise<T> {
    const client = await this.#acquire(operation);
    let broken = false;
    try {
      return await statement(client);
    } catch (error) {
      broken = true;
      throw mapPgError(error, operation);
    } finally {
      this.#release(client, broken);
    }
  }

  async #acquire(operation: string): Promise<PoolClient> {
    this.#assertQueue();
    try {
      return await this.#pool.connect();
    } catch (error) {
      throw mapPgError(error, operation);
    }
  }

  #release(client: PoolClient, broken: boolean): void {
    const mustClose = broken || this.#expired.has(client);
    client.release(mustClose);
  }

  /** Closes a connection now if it is idle, and otherwise when it is released. */
  async #expire(client: ClientBase): Promise<void> {
    this.#expired.add(client);
    // A caller cannot ask the pool for a particular connection, so take and release all the idle ones.
    const idle = await Promise.allSettled(Array.from({ length: this.#pool.idleCount }, () => this.#pool.connect()));
    for (const result of idle) {
      if (result.status === 'fulfilled') this.#release(result.value, false);
    }
  }

  #assertQueue(): void {
    if (this.#pool.waitingCount < this.#queueMax) return;
    throw new ZkraftError('overloaded', `${this.#queueMax} queries are already waiting for a database connection`, {
      remedy: 'retry later',
    });
  }
}

/** Collects the output of a binary `COPY` of one column. See "Binary Format" on the PostgreSQL manual's page for `COPY`. */
class BinaryCopy extends Query {
  readonly rowValues: Buffer[] = [];
  isComplete = false;
  #isFirst = true;

  /** Receives one row, or the trailer. The first message also has the header. The driver reuses the buffer. */
  handleCopyData({ chunk }: { readonly chunk: Buffer }): void {
    // The header has a signature and flags (15 bytes), and then an extension with its length.
    const row = this.#isFirst ? chunk.subarray(19 + chunk.readInt32BE(15)) : chunk;
    this.#isFirst = false;
    // A row has the number of fields (2 bytes), and then the field's length (4 bytes). The trailer has -1 fields.
    if (row.readInt16BE(0) === 1) this.rowValues.push(Buffer.from(row.subarray(6)));
    else this.isComplete = true;
  }
}

function runCopy(client: ClientBase, select: string): Promise<BinaryCopy> {
  return new Promise((resolve, reject) => {
    const copy: BinaryCopy = new BinaryCopy(`COPY (${select}) TO STDOUT (FORMAT binary)`, (error) => {
      if (error) reject(error);
      else resolve(copy);
    });
    client.query(copy);
  });
}
