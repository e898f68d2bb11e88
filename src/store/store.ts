/** Assembles the store from its connection pools, notification listener and query classes. */

import { setTimeout as sleep } from 'node:timers/promises';
import type { ClientBase } from 'pg';
import { type Logger, ZkraftError } from '../common/index.ts';
import { silentLogger } from '../common/logging/index.ts';
import { DEFAULT_SETTINGS } from '../config/index.ts';
import type { ArtifactStore } from '../prover/internal.ts';
import { AccountStore } from './admin/accounts.ts';
import { ApiKeyStore } from './admin/api-keys.ts';
import { AuditLog } from './admin/audit-log.ts';
import { MonitoringStore } from './admin/monitoring.ts';
import { OwnerStore } from './admin/owners.ts';
import { PoolStore } from './admin/pools.ts';
import { WorkerRequestStore } from './admin/worker-requests.ts';
import { Objects, PgBlobStore, S3Bucket, type S3Options, UploadStore } from './circuits/blobs/index.ts';
import { RegistrationStore } from './circuits/registrations.ts';
import { CircuitStore } from './circuits/versions.ts';
import { databaseTime, resetFutureTimes } from './clock.ts';
import { Connector } from './connection.ts';
import { type DatabaseOptions, isEmbedded } from './connection-options.ts';
import { Database, type PoolLimits } from './database.ts';
import { Keyring } from './encryption.ts';
import { Listener } from './listener.ts';
import { assertSchemaCompatible, migrateIfEmpty } from './migrations/index.ts';
import { EventStore } from './notifications/events.ts';
import { DeliveryQueue } from './notifications/queue.ts';
import { WebhookStore } from './notifications/webhooks.ts';
import { assertWritesAllowed } from './session.ts';
import { runOn, sql } from './sql.ts';
import { BatchStore } from './tasks/batches.ts';
import { TaskControl } from './tasks/control.ts';
import { PgSchedulingStore, PROJECTION_CONNECTION, type SchedulingStore } from './tasks/scheduling.ts';
import { TaskSuccessors } from './tasks/successors.ts';
import { idsToWake, TaskStore } from './tasks/tasks.ts';
import { TerminalWaiters } from './tasks/terminal-waiters.ts';
import { type BlockingSession, trySubmission } from './tasks/trial-submission.ts';
import { TREE_POOL_LIMITS, TreeStore } from './trees/index.ts';

export interface StoreOptions extends DatabaseOptions {
  readonly logger?: Logger;
  /** Master keys, 32 bytes each. Without a key, operations on private data reject with `encryption_key_missing`. */
  readonly encryptionKeys?: readonly Uint8Array[];
  /** Name shown in `pg_stat_activity`. */
  readonly applicationName?: string;
  /**
   * Maximum connections in the pool. Default 25. Outside the pool, the store uses one connection for notifications. A
   * leader uses two more connections: one for reading ready tasks and one for writing task changes. A gateway uses up
   * to ten more connections for changing trees, and one for finding the sessions that block submissions.
   */
  readonly maxConnections?: number;
  /** Number of connections kept open when idle. Default 5. */
  readonly idleConnections?: number;
  /** A connection is replaced after this time. Default 5 minutes. */
  readonly connectionLifetimeMs?: number;
  /** Time limit for each statement, lock wait and idle period within a transaction. Default 2 s. */
  readonly statementTimeoutMs?: number;
  /** Maximum queries waiting for a connection. Further queries reject with `overloaded`. Default 1,000. */
  readonly queueMax?: number;
  /** Interval at which the store polls for finished tasks and batches, in case a notification was lost. Default 2 s. */
  readonly waitPollMs?: number;
  /** The bucket for uploaded files. If no bucket is set, new uploads are stored in PostgreSQL. */
  readonly s3?: S3Options | undefined;
  /** Time to keep retrying the initial connection. Default 10 s. */
  readonly connectTimeoutMs?: number;
  /**
   * Whether to open the store even if the database is unreachable, so that services can restart during an outage. Calls
   * then reject with `database_unavailable` until the database is reachable. A configuration error, such as a wrong
   * password, still makes `openStore` fail.
   */
  readonly startsWithoutDatabase?: boolean;
  /**
   * Whether the store creates the schema in an empty database. It does so only when it first reaches the database: one
   * that is empty later has been lost or is being restored.
   */
  readonly createsSchema?: boolean;
}

/** The artifact store of a network. Extends `ArtifactStore` with circuit owners, versions and registrations. */
export interface NetworkArtifacts extends ArtifactStore {
  readonly circuits: CircuitStore;
  readonly registrations: RegistrationStore;
}

export interface NotificationStore {
  readonly events: EventStore;
  readonly webhooks: WebhookStore;
  readonly queue: DeliveryQueue;
}

export interface Store {
  readonly tasks: TaskStore;
  readonly batches: BatchStore;
  /** Operations on the tasks of any owner. */
  readonly control: TaskControl;
  readonly successors: TaskSuccessors;
  readonly scheduling: SchedulingStore & Pick<PgSchedulingStore, 'releaseCluster' | 'onTraced'>;
  readonly artifacts: NetworkArtifacts;
  readonly trees: TreeStore;
  readonly keys: ApiKeyStore;
  readonly audit: AuditLog;
  readonly owners: OwnerStore;
  readonly accounts: AccountStore;
  readonly pools: PoolStore;
  readonly uploads: UploadStore;
  readonly notifications: NotificationStore;
  readonly monitoring: MonitoringStore;
  readonly workerRequests: WorkerRequestStore;
  readonly encryption: Pick<Keyring, 'status' | 'rotate'>;
  /** Whether the database is the embedded one, which runs one transaction at a time. */
  readonly isEmbedded: boolean;
  /** Rejects with `database_unavailable` if the database is unreachable or read-only. */
  ping(): Promise<void>;
  /** Rejects if a submission could not be stored now. */
  trySubmission(onBlocked: (sessions: BlockingSession[]) => void): Promise<void>;
  /** Returns the database's time, in milliseconds since the Unix epoch. */
  time(): Promise<number>;
  /** Brings back some deadlines that a fast database clock put far in the future. Returns whether more may remain. */
  resetFutureTimes(): Promise<boolean>;
  /**
   * Rejects with `encryption_key_missing` or `encryption_key_wrong` if the database uses a master key that this process
   * does not have. A successful result is cached for up to 2 s.
   */
  checkEncryptionKey(): Promise<void>;
  /** Rejects pending waits with `shutting_down` and closes all connections. Idempotent. */
  close(): Promise<void>;
}

export type StoreHealth = Pick<Store, 'ping' | 'checkEncryptionKey'>;
export type StoreClock = Pick<Store, 'time' | 'resetFutureTimes'>;

const CONNECT_RETRY_MS = 250;

/**
 * Opens the store. Rejects with `schema_outdated` if the schema is incompatible with this build, `config_invalid` if
 * the connection options are invalid, or `database_unavailable` if no connection succeeds within `connectTimeoutMs`.
 * With `startsWithoutDatabase`, an unreachable database is not an error.
 */
export async function openStore(options: StoreOptions): Promise<Store> {
  const logger = options.logger ?? silentLogger;
  const applicationName = options.applicationName ?? 'zkraft';
  const limits: PoolLimits = {
    maxConnections: options.maxConnections ?? DEFAULT_SETTINGS['database.max_open_conns'],
    idleConnections: options.idleConnections ?? DEFAULT_SETTINGS['database.max_idle_conns'],
    connectionLifetimeMs: options.connectionLifetimeMs ?? DEFAULT_SETTINGS['database.conn_max_lifetime'],
    statementTimeoutMs: options.statementTimeoutMs ?? 2_000,
    queueMax: options.queueMax ?? 1_000,
    applicationName,
  };
  const connector = new Connector(options, logger);
  const initialize = initializer(options, logger);
  const openPool = (own: PoolLimits): Database => new Database(connector, own, logger, initialize);
  const database = openPool(limits);
  try {
    await waitForDatabase(database, options.startsWithoutDatabase ? 0 : (options.connectTimeoutMs ?? 10_000));
  } catch (thrown) {
    const error = ZkraftError.from(thrown);
    if (!options.startsWithoutDatabase || error.code !== 'database_unavailable' || error.field !== undefined) {
      await database.close();
      throw error;
    }
    logger.warn({ reason: error.message }, 'the database is unavailable; starting without it and retrying');
  }
  const keyring = new Keyring(database, options.encryptionKeys);
  const listener = new Listener(connector, applicationName, logger);
  const waiters = new TerminalWaiters({
    listener,
    idsToWake: (ids) => idsToWake(database, ids),
    pollMs: options.waitPollMs ?? 2_000,
    logger,
  });
  const control = new TaskControl(database);
  const successors = new TaskSuccessors(database, keyring);
  const monitoring = new MonitoringStore(database, keyring);
  const pools = new PoolStore(database);
  const workerRequests = new WorkerRequestStore(database, listener);
  const singleConnection = { ...limits, maxConnections: 1, idleConnections: 0, queueMax: 16 };
  // A leader writes task changes in a dedicated connection, which opens on first use. The next leader can find that
  // connection by name and terminate it.
  const projection = openPool({
    ...singleConnection,
    transactionTimeoutMs: limits.statementTimeoutMs,
    // Replan the prepared statement on every execution, because a cached generic plan ignores table growth. The planner
    // underestimates a scan of all tasks, most of whose rows are dead versions.
    plannerSettings: { plan_cache_mode: 'force_custom_plan', enable_hashjoin: 'off', enable_mergejoin: 'off' },
    applicationName: PROJECTION_CONNECTION,
  });
  // Planning the query for ready tasks would take longer than running it. These settings leave only one plan.
  const queue = openPool({
    ...singleConnection,
    plannerSettings: { enable_sort: 'off', enable_seqscan: 'off', plan_cache_mode: 'force_generic_plan' },
  });
  const observer = openPool(singleConnection);
  const bucket = options.s3 && new S3Bucket(options.s3);
  const objects = new Objects(database, bucket);
  const blobs = new PgBlobStore(database, objects);
  const treeWriter = openPool({ ...limits, ...TREE_POOL_LIMITS });
  const circuits = new CircuitStore(database, blobs);
  let closing: Promise<void> | undefined;
  return {
    tasks: new TaskStore(database, keyring, waiters, control, successors),
    batches: new BatchStore(database, keyring, waiters),
    control,
    successors,
    scheduling: new PgSchedulingStore({
      database,
      projection,
      queue,
      keyring,
      circuits,
      monitoring,
      pools,
      workerRequests,
      listener,
      logger,
    }),
    checkEncryptionKey: () => keyring.check(),
    encryption: keyring,
    isEmbedded: isEmbedded(options),
    ping: () => database.ping(),
    trySubmission: (onBlocked) => trySubmission({ database, observer, keyring }, onBlocked),
    time: () => databaseTime(database.runner("reading the database's clock")),
    resetFutureTimes: () => resetFutureTimes(database.runner('resetting times in the future')),
    artifacts: { blobs, circuits, registrations: new RegistrationStore(database, keyring) },
    trees: new TreeStore(database, treeWriter, keyring),
    keys: new ApiKeyStore(database),
    audit: new AuditLog(database),
    owners: new OwnerStore(database),
    accounts: new AccountStore(database),
    pools,
    uploads: new UploadStore(database, objects, blobs),
    notifications: {
      events: new EventStore(database, listener),
      webhooks: new WebhookStore(database, keyring),
      queue: new DeliveryQueue(database, listener),
    },
    monitoring,
    workerRequests,
    close: () => {
      closing ??= (async () => {
        waiters.close();
        bucket?.close();
        await listener.close();
        await treeWriter.close();
        await queue.close();
        await observer.close();
        await projection.close();
        await database.close();
      })();
      return closing;
    },
  };
}

/** Returns the function that implements `createsSchema`. Concurrent calls share one attempt, and a failed one is repeated. */
function initializer(options: StoreOptions, logger: Logger): (client: ClientBase) => Promise<void> {
  let attempt: Promise<void> | undefined;
  const initialize = async (client: ClientBase): Promise<void> => {
    if (!options.createsSchema) return;
    const run = runOn(client);
    await assertWritesAllowed(run);
    if (await migrateIfEmpty(run, options)) logger.info('created the schema in the empty database');
    await assertSchemaCompatible(run);
  };
  return (client) => {
    attempt ??= initialize(client).catch((error: unknown) => {
      attempt = undefined;
      throw error;
    });
    return attempt;
  };
}

async function waitForDatabase(database: Database, timeoutMs: number): Promise<void> {
  const end = performance.now() + timeoutMs;
  for (;;) {
    try {
      await database.query('connecting', sql`SELECT 1`);
      return;
    } catch (error) {
      const mapped = ZkraftError.from(error);
      if (mapped.code !== 'database_unavailable' || performance.now() >= end) throw mapped;
      await sleep(CONNECT_RETRY_MS);
    }
  }
}
