/**
 * Opens every connection to PostgreSQL: finds the primary among the configured hosts, rejects a pooler that does not
 * keep sessions, and applies the session's settings.
 */
import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client, type ClientConfig } from 'pg';
import { type Logger, ZkraftError } from '../common/index.ts';
import { silentLogger } from '../common/logging/index.ts';
import {
  type DatabaseOptions,
  EMBEDDED_WAIT_MS,
  type Host,
  isEmbedded,
  parseDatabaseOptions,
  type Target,
} from './connection-options.ts';
import { protect } from './connection-tls.ts';
import { ConnectionFailure, mapPgError, noPrimaryError } from './pg-errors.ts';
import { SERVER_STATE, type ServerColumns, type Settings, selectWithoutSession, startSession } from './session.ts';
import { type Run, runOn, sql } from './sql.ts';

const CONNECT_MS = 5_000;
/** Time limit for probing a host. It is below `CONNECT_MS`, so that a pool reports the probe's error, not its own. */
const PROBE_MS = 4_000;
/** Time for which a search waits for the remaining hosts after it has found a primary. */
const OTHER_HOSTS_MS = 1_000;
/** Interval between searches while connections are open. A frozen or unreachable primary does not close them. */
const SEARCH_INTERVAL_MS = 5_000;
/** Time for which a connection must be idle to show that a pooler delivers no notifications. */
const NOTIFICATION_MS = 2_000;

/** A WAL file's name starts with the timeline, in eight hexadecimal digits. Each promotion increases the timeline. */
const TIMELINE = sql<{ timeline: string }>`SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8) AS timeline`;
const PROBE = sql<ServerColumns & { standby: boolean }>`SELECT ${SERVER_STATE}, pg_is_in_recovery() AS standby`;

/** The `application_name` of the short connections that look for the primary. */
export const PROBE_CONNECTION = 'zkraft-probe';

const READ_ONLY = 'the server is a standby or is read-only (default_transaction_read_only)';

export interface Connection extends Client {
  /** Whether the connection leads through a pooler such as PgBouncer. Set by `connect`. */
  readonly isPooled: boolean;
}

interface Primary {
  readonly host: Host;
  /** The server's timeline, or 0 if only one host is configured. */
  readonly timeline: number;
}

/** Chooses the host for all connections of a store, and closes them when another host becomes the primary. */
export class Connector {
  /** Time limit for opening a connection, or for obtaining one from a pool. */
  readonly connectMs: number;
  /** Time that is added to each limit, because a statement may have to wait for unrelated transactions. */
  readonly #waitMs: number;
  readonly #target: Target;
  readonly #logger: Logger;
  readonly #open = new Set<Client>();
  /** Hosts that are known not to share a server connection between clients. */
  readonly #keepsSessions = new Set<Host>();
  #primary: Primary | undefined;
  /** Whether a connection has failed since the last successful search. */
  #inDoubt = false;
  #searching: Promise<Host> | undefined;
  #timer: NodeJS.Timeout | undefined;

  /** Throws `config_invalid` if the options are invalid. */
  constructor(options: DatabaseOptions, logger: Logger = silentLogger) {
    this.#target = parseDatabaseOptions(options);
    this.#logger = logger;
    this.#waitMs = isEmbedded(options) ? EMBEDDED_WAIT_MS : 0;
    this.connectMs = CONNECT_MS + this.#waitMs;
  }

  /**
   * Returns a `pg` client class, for direct use or for a pool, whose instances connect to the primary and apply
   * `settings`. Their `connect` rejects with `config_invalid` behind a pooler in transaction or statement mode, and
   * for a setting that `startSession` refuses.
   */
  clientClass(applicationName: string, settings: Settings, queryTimeoutMs = 0): new () => Connection {
    const connector = this;
    const config = { ...this.#config(applicationName), query_timeout: queryTimeoutMs && queryTimeoutMs + this.#waitMs };
    return class extends Client {
      isPooled = false;

      constructor() {
        super(config);
      }

      override connect(): Promise<Client>;
      override connect(callback: (error: Error) => void): void;
      override connect(callback?: (error: Error) => void): Promise<Client> | undefined {
        // A leader and a restore find connections by their name, which the URL or a pooler may have replaced.
        const connected = connector.#connect(this, { ...settings, application_name: applicationName });
        if (callback === undefined) return connected;
        connected.then(() => (callback as () => void)(), callback);
        return undefined;
      }
    };
  }

  #config(applicationName: string): ClientConfig {
    return {
      ...this.#target.config,
      application_name: applicationName,
      connectionTimeoutMillis: this.connectMs,
      keepAlive: true,
      keepAliveInitialDelayMillis: 10_000,
    };
  }

  async #connect(client: Client & { isPooled: boolean }, settings: Settings): Promise<Client> {
    // Without a listener, an error event would crash the process. The affected query reports the failure.
    client.on('error', () => {
      this.#inDoubt = true;
    });
    // If a commit's wait for the synchronous standby is cancelled, PostgreSQL sends a warning and reports success.
    client.on('notice', ({ routine }) => {
      if (routine !== 'SyncRepWaitForLSN') return;
      client.connection.emit('error', new ConnectionFailure('the synchronous standby has not confirmed the commit'));
    });
    const known = this.#inDoubt && this.#target.hosts.length > 1 ? undefined : this.#primary?.host;
    const host = known ?? (await this.#search());
    this.#open.add(client);
    client.once('end', () => this.#open.delete(client));
    this.#searchLater();
    try {
      await this.#connectTo(client, host);
      // A pooler makes the first query wait until a server connection is free.
      const state = await startSession(client, settings, this.connectMs);
      if (state.read_only && this.#target.needsPrimary) throw new ConnectionFailure(READ_ONLY);
      client.isPooled = isPooled(client, state.pid);
      return client;
    } catch (error) {
      this.#inDoubt = true;
      client.connection.stream.destroy();
      throw error;
    }
  }

  /** Connects to `host`, whatever host the client was created with. TLS verifies the certificate against that host. */
  #connectTo(client: Client, host: Host): Promise<unknown> {
    protect(client, host.host, this.#target.tls);
    return (Client.prototype.connect as () => Promise<unknown>).call(Object.assign(client, host));
  }

  #searchLater(): void {
    if (this.#timer !== undefined || this.#target.hosts.length === 1) return;
    this.#timer = setTimeout(async () => {
      // A failed search changes nothing. The connections report their own failures.
      if (this.#open.size > 0) await this.#search().catch(() => {});
      this.#timer = undefined;
      if (this.#open.size > 0) this.#searchLater();
    }, SEARCH_INTERVAL_MS).unref();
  }

  /** Finds the primary and adopts it. Concurrent callers share one search. */
  #search(): Promise<Host> {
    this.#searching ??= this.#findPrimary()
      .then((primary) => {
        if (this.#primary !== undefined && primary.host !== this.#primary.host) {
          this.#logger.warn({ host: primary.host.host, port: primary.host.port }, 'the database has a new primary');
          for (const { connection } of this.#open) {
            connection.stream.destroy(new ConnectionFailure('another server has become the primary'));
          }
        }
        this.#primary = primary;
        this.#inDoubt = false;
        return primary.host;
      })
      .finally(() => {
        this.#searching = undefined;
      });
    return this.#searching;
  }

  /**
   * Probes all hosts at once, so that a host that does not respond cannot hide the others. A former primary that was
   * not shut down still accepts writes, so the highest timeline wins. Ties go to the current host, then to the first.
   */
  async #findPrimary(): Promise<Primary> {
    const { hosts } = this.#target;
    const current = this.#primary;
    const done = new AbortController();
    const timers = [setTimeout(() => done.abort(), PROBE_MS + this.#waitMs)];
    const results = await Promise.allSettled(
      hosts.map(async (host): Promise<Primary> => {
        const timeline = await this.#probe(host, done.signal);
        if (current === undefined || host === current.host || timeline > current.timeline) {
          timers.push(setTimeout(() => done.abort(), OTHER_HOSTS_MS));
        } else if (timeline < current.timeline) {
          throw new ConnectionFailure(
            `the server is a former primary (timeline ${timeline}, but ${current.timeline} has been seen); if it is meant to be the primary again, restart this process`,
          );
        }
        return { host, timeline };
      }),
    );
    for (const timer of timers) clearTimeout(timer);
    const isCurrent = ({ host }: Primary): number => Number(host === current?.host);
    const [best] = results
      .flatMap((result) => (result.status === 'fulfilled' ? [result.value] : []))
      .sort((a, b) => b.timeline - a.timeline || isCurrent(b) - isCurrent(a));
    if (best !== undefined) return best;
    const failures = results.map((result) => (result as PromiseRejectedResult).reason);
    throw hosts.length === 1 ? failures[0] : noPrimaryError(failures);
  }

  /** Returns the timeline of a usable host, and rejects for any other host. */
  async #probe(host: Host, signal: AbortSignal): Promise<number> {
    const clients: Client[] = [];
    const open = async (): Promise<Client> => {
      if (signal.aborted) throw new ConnectionFailure('the server did not respond in time');
      const client = new Client(this.#config(PROBE_CONNECTION)).on('error', () => {});
      clients.push(client);
      await this.#connectTo(client, host);
      return client;
    };
    signal.addEventListener('abort', () => {
      const failure = new ConnectionFailure('the server did not respond in time');
      for (const { connection } of clients) connection.stream.destroy(failure);
    });
    try {
      const client = await open();
      const state = await selectWithoutSession(client, PROBE);
      if (state.read_only && this.#target.needsPrimary) throw new ConnectionFailure(READ_ONLY);
      // A standby supports no notifications, so the check is impossible there.
      if (isPooled(client, state.pid) && !state.standby && !this.#keepsSessions.has(host)) {
        await assertSessionPooling(client, await open());
        this.#keepsSessions.add(host);
      }
      if (this.#target.hosts.length === 1) return 0;
      return Number.parseInt((await selectWithoutSession(client, TIMELINE)).timeline, 16);
    } finally {
      await Promise.all(clients.map((client) => client.end()));
    }
  }
}

/** A pooler announces a process ID of its own invention, because it must route cancellation requests. */
const isPooled = (client: Client, backendPid: number): boolean =>
  (client as Client & { processID?: number }).processID !== backendPid;

/**
 * Throws `config_invalid` unless a notification reaches an idle connection. Outside session mode, an idle client has no
 * server connection and so cannot receive one. Comparing process IDs would not be reliable, because a pooler may
 * happen to give each client the same server connection every time.
 */
async function assertSessionPooling(listener: Client, sender: Client): Promise<void> {
  const channel = `zkraft_probe_${randomBytes(8).toString('hex')}`;
  const received = new AbortController();
  listener.on('notification', (notification) => {
    if (notification.channel === channel) received.abort();
  });
  await listener.query(`LISTEN ${channel}`);
  await sender.query(`NOTIFY ${channel}`);
  await sleep(NOTIFICATION_MS, undefined, { signal: received.signal }).catch(() => {});
  // A slow server sends a pending notification before it answers, so slowness cannot cause a rejection.
  await selectWithoutSession(listener, sql`SELECT 1`);
  if (received.signal.aborted) return;
  throw new ZkraftError(
    'config_invalid',
    'the database is behind a pooler in transaction or statement mode, which breaks notifications, prepared statements and timeouts: set pool_mode = session for this database in PgBouncer, or connect to PostgreSQL directly',
    { field: 'database.url' },
  );
}

/** The `application_name` that distinguishes maintenance connections from those of coordinators and gateways. */
export const MAINTENANCE_CONNECTION = 'zkraft-dump';

/**
 * Runs `work` on a new connection that has no statement or transaction timeout. Errors are converted by `mapPgError`;
 * `operation` completes the phrase "while ..." in the error messages.
 */
export async function withConnection<T>(
  options: DatabaseOptions,
  operation: string,
  work: (run: Run, client: Client) => Promise<T>,
  applicationName = MAINTENANCE_CONNECTION,
): Promise<T> {
  const client = new (new Connector(options).clientClass(applicationName, {}))();
  try {
    await client.connect();
    return await work(runOn(client), client);
  } catch (error) {
    throw mapPgError(error, operation);
  } finally {
    await client.end().catch(() => {});
  }
}
