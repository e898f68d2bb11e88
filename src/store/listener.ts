/**
 * Receives PostgreSQL notifications on a dedicated connection.
 *
 * The connection opens with the first subscription, is probed periodically, and is reopened with backoff after a
 * failure. Notifications sent while the connection is down are lost, so each subscriber's `resync` is called whenever
 * the connection opens.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Client } from 'pg';
import { backoffMs, type Logger, ZkraftError } from '../common/index.ts';
import type { Connector } from './connection.ts';
import { mapPgError } from './pg-errors.ts';

export interface Subscription {
  readonly notified: (payload: string) => void;
  readonly resync: () => void;
}

const RECONNECT_BACKOFF = { initialMs: 50, capMs: 2_000 };
const PROBE_MS = 10_000;
const QUERY_TIMEOUT_MS = 5_000;
const CLOSE_TIMEOUT_MS = 1_000;

export class Listener {
  readonly #Client: new () => Client;
  readonly #logger: Logger;
  readonly #channels = new Map<string, Set<Subscription>>();
  #client: Client | undefined;
  #opening: Client | undefined;
  #timer: NodeJS.Timeout | undefined;
  #failures = 0;
  #closed = false;

  constructor(connector: Connector, applicationName: string, logger: Logger) {
    this.#Client = connector.clientClass(`${applicationName}-listen`, {}, QUERY_TIMEOUT_MS);
    this.#logger = logger;
  }

  /** Subscribes to `channel`, which must be a plain SQL identifier. Returns a function that unsubscribes. */
  subscribe(channel: string, subscription: Subscription): () => void {
    if (this.#closed) throw new ZkraftError('shutting_down', 'the database client is closed');
    const others = this.#channels.get(channel);
    if (others) others.add(subscription);
    else this.#channels.set(channel, new Set([subscription]));
    const client = this.#client;
    const isOpeningOrScheduled = this.#opening !== undefined || this.#timer !== undefined;
    if (client) {
      client
        .query(`LISTEN ${channel}`)
        .then(() => subscription.resync())
        .catch(() => this.#drop(client));
    } else if (!isOpeningOrScheduled) {
      this.#open();
    }
    return () => {
      this.#channels.get(channel)?.delete(subscription);
    };
  }

  async close(): Promise<void> {
    this.#closed = true;
    clearTimeout(this.#timer);
    const client = this.#client ?? this.#opening;
    this.#client = undefined;
    // Limit the wait, because `end` may never resolve if the server is unresponsive.
    await Promise.race([client?.end().catch(() => {}), sleep(CLOSE_TIMEOUT_MS, undefined, { ref: false })]);
  }

  #open(): void {
    const client = new this.#Client();
    this.#opening = client;
    client.on('error', () => this.#drop(client));
    client.on('end', () => this.#drop(client));
    client.on('notification', ({ channel, payload }) => {
      // A new task continues with the subscribers of `PgSchedulingStore.onInserted` in src/store/tasks/scheduling.ts.
      // A finished task continues in `TerminalWaiters.#wake` in src/store/tasks/terminal-waiters.ts.
      for (const { notified } of this.#channels.get(channel) ?? []) notified(payload ?? '');
    });
    this.#listen(client).catch((error: unknown) => {
      this.#opening = undefined;
      this.#failures += 1;
      if (this.#failures === 1 && !this.#closed) {
        this.#logger.warn(
          { reason: mapPgError(error, 'listening').message },
          'could not listen for database notifications; retrying',
        );
      }
      void client.end().catch(() => {});
      this.#reopenLater();
    });
  }

  async #listen(client: Client): Promise<void> {
    await client.connect();
    // The iterator of a Map also visits the channels that are added while a LISTEN statement is running.
    for (const channel of this.#channels.keys()) await client.query(`LISTEN ${channel}`);
    this.#opening = undefined;
    if (this.#closed) {
      await client.end();
      return;
    }
    this.#client = client;
    if (this.#failures > 0) this.#logger.info('the database notification connection is restored');
    this.#failures = 0;
    this.#probeLater(client);
    for (const subscriptions of this.#channels.values()) {
      for (const { resync } of subscriptions) resync();
    }
  }

  /** Schedules a query that detects a server that disappeared without closing the connection. */
  #probeLater(client: Client): void {
    this.#timer = setTimeout(() => {
      client
        .query('SELECT 1')
        .then(() => {
          if (this.#client === client) this.#probeLater(client);
        })
        .catch(() => this.#drop(client));
    }, PROBE_MS);
    this.#timer.unref();
  }

  #drop(client: Client): void {
    if (this.#client !== client) return;
    this.#client = undefined;
    this.#failures += 1;
    this.#logger.warn('the database notification connection was lost; reconnecting');
    void client.end().catch(() => {});
    this.#reopenLater();
  }

  #reopenLater(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    if (this.#closed) return;
    this.#timer = setTimeout(
      () => {
        this.#timer = undefined;
        this.#open();
      },
      backoffMs(this.#failures, RECONNECT_BACKOFF, Math.random()),
    );
    this.#timer.unref();
  }
}
