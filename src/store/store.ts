/** Assembles the store from its connection pools, notification listener and query classes. */
import { setTimeout as sleep } from 'node:timers/promises';
import { type Logger, ZkraftError } from '../common/index.ts';
import { silentLogger } from '../common/logging/index.ts';
import { PgApiKeyStore } from './admin/api-keys.ts';
import { PgMonitoringStore } from './admin/monitoring.ts';
import { PgOwnerStore } from './admin/owners.ts';
import { pruneStep } from './admin/prune.ts';
import { Objects, PgBlobStore, PgUploadStore, S3Bucket, type S3Options } from './circuits/blobs/index.ts';
import { PgRegistrationStore } from './circuits/registrations.ts';
import { PgCircuitStore } from './circuits/versions.ts';
import type { DatabaseOptions } from './connection.ts';
import { Database, type PoolLimits, type Run } from './database.ts';
import { Keyring } from './encryption.ts';
import { Listener } from './listener.ts';
import { PgEventStore } from './notifications/events.ts';
import { DeliveryQueue } from './notifications/queue.ts';
import { PgWebhookStore } from './notifications/webhooks.ts';
import { PgBatchStore } from './tasks/batches.ts';
import { PgTaskControl, PgTaskHistory } from './tasks/control.ts';
import { PgTaskInputs } from './tasks/inputs.ts';
import { PgSchedulingStore, PROJECTION_SESSION } from './tasks/scheduling.ts';
import { idsToWake, PgTaskStore } from './tasks/tasks.ts';
import { TerminalWaiters } from './tasks/terminal-waiters.ts';
import { PgTreeStore, TREE_POOL_LIMITS } from './trees/index.ts';
import type {
  ApiKeyStore,
  BatchStore,
  MonitoringStore,
  NetworkArtifacts,
  NotificationStore,
  OperatorStore,
  OwnerStore,
  SchedulingStore,
  StoreHealth,
  TaskStore,
  TreeStore,
  UploadStore,
} from './types.ts';

export interface StoreOptions extends DatabaseOptions {
  readonly logger?: Logger;
  /** Master keys, 32 bytes each. Without a key, operations on private data reject with `encryption_key_missing`. */
  readonly encryptionKeys?: readonly Uint8Array[];
  /** Name shown in `pg_stat_activity`. */
  readonly applicationName?: string;
  /**
   * Maximum connections in the pool. Default 25. Outside the pool, the store uses one connection for notifications. A
   * leader uses two more connections: one for reading ready tasks and one for writing task changes. A gateway uses up
   * to five more connections for changing trees, and up to four for the webhook queue.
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
  /** Maximum concurrent waits for tasks and batches. Further waits reject with `overloaded`. Default 10,000. */
  readonly waitersMax?: number;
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
}

export interface Store extends TaskStore, BatchStore, SchedulingStore, OperatorStore, StoreHealth {
  readonly artifacts: NetworkArtifacts;
  readonly trees: TreeStore;
  readonly keys: ApiKeyStore;
  readonly owners: OwnerStore;
  readonly uploads: UploadStore;
  readonly notifications: NotificationStore;
  readonly monitoring: MonitoringStore;
  readonly encryption: Pick<Keyring, 'status' | 'rotate'>;
  /** Rejects pending waits with `shutting_down` and closes all connections. Idempotent. */
  close(): Promise<void>;
}

const CONNECT_RETRY_MS = 250;
const PING = `SELECT current_setting('transaction_read_only')::boolean AS is_read_only`;

/**
 * Opens the store. Rejects with `schema_outdated` if the schema is incompatible with this build, `config_invalid` if
 * the connection options are invalid, or `database_unavailable` if no connection succeeds within `connectTimeoutMs`.
 * With `startsWithoutDatabase`, an unreachable database is not an error.
 */
export async function openStore(options: StoreOptions): Promise<Store> {
  const logger = options.logger ?? silentLogger;
  const applicationName = options.applicationName ?? 'zkraft';
  const limits: PoolLimits = {
    maxConnections: options.maxConnections ?? 25,
    idleConnections: options.idleConnections ?? 5,
    connectionLifetimeMs: options.connectionLifetimeMs ?? 300_000,
    statementTimeoutMs: options.statementTimeoutMs ?? 2_000,
    queueMax: options.queueMax ?? 1_000,
    applicationName,
  };
  const database = new Database(options, limits, logger);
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
  const listener = new Listener(options, applicationName, logger);
  const waiters = new TerminalWaiters({
    listener,
    idsToWake: (ids) => idsToWake(database, ids),
    pollMs: options.waitPollMs ?? 2_000,
    waitersMax: options.waitersMax ?? 10_000,
    logger,
  });
  const control = new PgTaskControl(database, keyring);
  const tasks = new PgTaskStore(database, keyring, waiters, control);
  const batches = new PgBatchStore(database, keyring, waiters);
  const inputs = new PgTaskInputs(database, keyring);
  const history = new PgTaskHistory(database);
  const monitoring = new PgMonitoringStore(database, keyring);
  const singleSession = { ...limits, maxConnections: 1, idleConnections: 0, queueMax: 16 };
  // A leader writes task changes in a dedicated session, which opens on first use. The next leader can find that
  // session by name and terminate it.
  const projection = new Database(
    options,
    {
      ...singleSession,
      transactionTimeoutMs: limits.statementTimeoutMs,
      // Replan the prepared statement on every execution, because a cached generic plan ignores table growth.
      plannerSettings: { plan_cache_mode: 'force_custom_plan' },
      applicationName: PROJECTION_SESSION,
    },
    logger,
  );
  const queue = new Database(options, { ...singleSession, plannerSettings: { enable_sort: 'off' } }, logger);
  const scheduling = new PgSchedulingStore({ database, projection, queue, listener, logger });
  const bucket = options.s3 && new S3Bucket(options.s3);
  const objects = new Objects(database, bucket);
  const blobs = new PgBlobStore(database, objects);
  const treeWriter = new Database(options, { ...limits, ...TREE_POOL_LIMITS }, logger);
  const circuits = new PgCircuitStore(database, blobs);
  const deliveryQueue = new DeliveryQueue(database, options, logger);
  let closing: Promise<void> | undefined;
  return {
    insert: (task) => tasks.insert(task),
    list: (owner, query) => tasks.list(owner, query),
    countPendingOf: (owner, atMost) => tasks.countPendingOf(owner, atMost),
    find: (owner, id) => tasks.find(owner, id),
    waitTerminal: (owner, id, timeoutMs, signal) => tasks.waitTerminal(owner, id, timeoutMs, signal),
    requestCancel: (owner, id, requestId) => tasks.requestCancel(owner, id, requestId),
    resubmit: (owner, id, requestId, options) => tasks.resubmit(owner, id, requestId, options),
    deleteFinished: (owner, id, requestId, keyId) => control.deleteFinished(owner, id, requestId, keyId),
    eraseInputs: (retentionMs) => inputs.erase(retentionMs),
    pruneFinished: async (retentionMs) => {
      const run: Run = (text, values) => database.query('pruning old tasks', text, values);
      return (await pruneStep(run, new Date(Date.now() - retentionMs))) !== undefined;
    },
    findByIdempotencyKey: (owner, key, requestHash) => tasks.findByIdempotencyKey(owner, key, requestHash),
    findSameTask: (task) => tasks.findSameTask(task),
    findSameBatch: (batch) => batches.findSameBatch(batch),
    insertBatch: (batch) => batches.insertBatch(batch),
    findBatch: (owner, id) => batches.findBatch(owner, id),
    waitBatch: (owner, id, timeoutMs, signal) => batches.waitBatch(owner, id, timeoutMs, signal),
    batchResults: (owner, id, query, signal) => batches.batchResults(owner, id, query, signal),
    cancelBatch: (owner, id, requestId) => batches.cancelBatch(owner, id, requestId),
    listTasks: (filter) => history.listTasks(filter),
    taskHistory: (id) => history.taskHistory(id),
    cancelAny: (id, by, requestId) => control.requestCancel({ id, owner: undefined, by, requestId }),
    cancelAnyBatch: (id, by, requestId) => batches.requestCancel({ id, owner: undefined, by, requestId }),
    resubmitAny: (id, by, requestId) => control.resubmit({ id, owner: undefined, by, requestId }),
    readyTasks: (after, limit, options) => scheduling.readyTasks(after, limit, options),
    readyOwners: () => scheduling.readyOwners(),
    leasedTasks: (afterId, limit) => scheduling.leasedTasks(afterId, limit),
    inputs: (taskIds) => inputs.read(taskIds),
    onInserted: (callback) => scheduling.onInserted(callback),
    cancelRequests: (afterId, limit) => scheduling.cancelRequests(afterId, limit),
    onCancelRequested: (callback) => scheduling.onCancelRequested(callback),
    claimCluster: (clusterId, predecessors) => scheduling.claimCluster(clusterId, predecessors),
    project: (cluster, expectedCursor, cursor, rows, events) =>
      scheduling.project(cluster, expectedCursor, cursor, rows, events),
    circuitVersions: (digests) => circuits.byDigests(digests),
    suspendCircuit: (digest, reason) => circuits.suspendVersion(digest, reason),
    publishCapacity: (clusterId, capacity) => scheduling.publishCapacity(clusterId, capacity),
    countPendingByCircuit: () => scheduling.countPendingByCircuit(),
    checkEncryptionKey: () => keyring.check(),
    encryption: keyring,
    ping: async () => {
      const [row] = await database.query('checking database health', PING);
      if (row?.is_read_only !== true) return;
      throw new ZkraftError(
        'database_unavailable',
        'PostgreSQL is read-only: it may be a replica or low on disk space',
      );
    },
    artifacts: { blobs, circuits, registrations: new PgRegistrationStore(database, keyring) },
    trees: new PgTreeStore(database, treeWriter, keyring),
    keys: new PgApiKeyStore(database),
    owners: new PgOwnerStore(database),
    uploads: new PgUploadStore(database, objects),
    notifications: {
      events: new PgEventStore(database, listener),
      webhooks: new PgWebhookStore(database, keyring, deliveryQueue),
    },
    monitoring,
    leaderStatus: monitoring,
    close: () => {
      closing ??= (async () => {
        waiters.close();
        bucket?.close();
        await listener.close();
        await deliveryQueue.close();
        await treeWriter.close();
        await queue.close();
        await projection.close();
        await database.close();
      })();
      return closing;
    },
  };
}

async function waitForDatabase(database: Database, timeoutMs: number): Promise<void> {
  const end = performance.now() + timeoutMs;
  for (;;) {
    try {
      await database.query('connecting', 'SELECT 1');
      return;
    } catch (error) {
      const mapped = ZkraftError.from(error);
      if (mapped.code !== 'database_unavailable' || performance.now() >= end) throw mapped;
      await sleep(CONNECT_RETRY_MS);
    }
  }
}
