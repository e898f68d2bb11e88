/** Gateway options, the limits that are not settings, and the bind address check. */

import type { TlsIdentity } from '../common/http/index.ts';
import { isLoopback, type Logger, ZkraftError } from '../common/index.ts';
import { DEFAULT_SETTINGS, type Settings } from '../config/index.ts';
import { MERKLE_LEAVES_MAX, type TreeHasher, type validateCircuit } from '../prover/internal.ts';
import type {
  AccountStore,
  ApiKeyStore,
  AuditLog,
  BatchStore,
  MonitoringStore,
  NetworkArtifacts,
  NotificationStore,
  OwnerStore,
  PoolStore,
  Store,
  StoreClock,
  StoreHealth,
  TaskStore,
  TreeQuota,
  TreeRetention,
  TreeStore,
  UploadStore,
  WorkerRequestStore,
} from '../store/index.ts';
import type { AuthenticationOptions } from './authentication.ts';
import type { KeyProvider } from './circuits/key-provider.ts';

/** The gateway's dependencies and settings. The limits have defaults, which only tests override. */
export interface GatewayOptions extends Partial<Settings>, Partial<typeof LIMITS> {
  readonly tasks: TaskStore;
  readonly batches: BatchStore;
  readonly health: StoreHealth & StoreClock & Pick<Store, 'isEmbedded' | 'trySubmission'>;
  readonly monitoring: MonitoringStore;
  readonly accounts: AccountStore;
  readonly pools: PoolStore;
  readonly keys: ApiKeyStore;
  readonly audit: AuditLog;
  readonly workerRequests: WorkerRequestStore;
  readonly artifacts: NetworkArtifacts;
  readonly circuitLimits?: Partial<CircuitLimits>;
  /** Replacement for `validateCircuit`, for tests. */
  readonly validate?: typeof validateCircuit;
  /** The source of keys for built-in circuits that have none. Only `zkraft dev` sets this option. */
  readonly keyProvider?: KeyProvider | undefined;
  /** The directory of the `zkraft cluster up` that runs this gateway, if one does. */
  readonly clusterDir?: string | undefined;
  readonly trees: TreeStore;
  /** Hasher for stored trees and submitted leaves. The caller must close the hasher. */
  readonly hasher: TreeHasher;
  readonly treeLimits?: Partial<TreeLimits>;
  readonly uploads: UploadStore;
  /** Storage for events and webhooks. Without it, the gateway has neither their routes nor a webhook dispatcher. */
  readonly notifications?: NotificationStore;
  readonly notificationLimits?: Partial<NotificationLimits>;
  readonly logger: Logger;
  /** Usage and settings of owners. Without this store, the gateway has no daily quotas and no routes for owners. */
  readonly owners?: OwnerStore;
  readonly authentication: AuthenticationOptions;
  /** Server certificate and private key. If set, the gateway accepts only HTTPS. */
  readonly tls?: TlsIdentity;
  /** The connections for which the process has file descriptors. The limits on requests are reduced to fit. */
  readonly connectionsMax?: number;
}

const HOUR_MS = 3_600_000;
/**
 * Connections for each request that may be in progress. An owner at its share of the requests then leaves connections
 * for other clients at its address, and for health probes.
 */
const CONNECTIONS_PER_REQUEST = 2;

const LIMITS = {
  leavesMax: MERKLE_LEAVES_MAX,
  /** Longer waits are reduced to this time, which is below the 60 s after which common proxies close a request. */
  longPollMaxMs: 30_000,
  /** Maximum concurrent long polls and event streams. Each holds a connection; more clients need more gateways. */
  longPollsMax: 1_000,
  /** Maximum requests in progress, including long polls and event streams. */
  requestsMax: 2_048,
  /** Memory for the bodies of requests and responses. */
  memoryBytesMax: 256 * 2 ** 20,
  /** Maximum cached trees of inline leaves. Each takes up to about 100 KiB. */
  inlineTreesMax: 512,
  /** Longest wait for a slot or for the lock of a tree. It is below the SDK's default request timeout. */
  admissionWaitMs: 20_000,
  /** Time without data after which an upload that has outlasted server.read_timeout is closed. */
  uploadIdleMs: 10_000,
  /** Interval between runs of the cleanup operations. It is short, so that each run has few rows to delete. */
  maintenanceIntervalMs: 10_000,
};

export const CIRCUIT_LIMITS = {
  // These counts bound an owner's rows. Retired versions count, because their verification keys are kept.
  ownerCircuitsMax: 100,
  ownerVersionsMax: 10_000,
  ownerRegistrationsMax: 10,
  /** Registrations that a gateway validates at once. An owner runs only one, so the second is free for other owners. */
  validators: 2,
  validationTimeoutMs: HOUR_MS,
  /** Longest proving timeout that an owner can register. An endless witness calculator holds a slot for this time. */
  proofTimeoutMsMax: 600_000,
};

const TREE_LIMITS = {
  ownerTreesMax: 1_000,
  /** Newest versions that are retained regardless of age, so that a tree that rarely changes keeps its history. */
  versionsKept: 100,
  /** Time to receive a text/plain append, unless server.read_timeout is longer. It allows for a slow link. */
  uploadTimeoutMs: 300_000,
};

/** Gateways share the events and the delivery queue, so they must all use the same limits. */
export const NOTIFICATION_LIMITS = {
  /** Time within which an event stream can resume. */
  eventRetentionMs: 24 * HOUR_MS,
  ownerWebhooksMax: 10,
  /** Maximum concurrent webhook requests from one gateway. */
  concurrency: 16,
  /** Time limit for one webhook request. */
  timeoutMs: 15_000,
  /** Maximum delay before a delivery's first retry. The delay doubles with each retry. */
  retryDelayMs: 5_000,
  /** Time after which a delivery that has not succeeded fails. It covers an outage over a weekend. */
  retryPeriodMs: 72 * HOUR_MS,
  /** Time for which a finished delivery stays in the log. */
  logRetentionMs: 168 * HOUR_MS,
};

export type CircuitLimits = Readonly<typeof CIRCUIT_LIMITS>;
export type TreeLimits = Readonly<typeof TREE_LIMITS> & TreeQuota & TreeRetention;
export type NotificationLimits = Readonly<typeof NOTIFICATION_LIMITS> & {
  readonly allowedPrivateAddresses: readonly string[];
};

/** Completes the options with the default settings and limits. */
export function withDefaults(given: GatewayOptions) {
  const options = { ...DEFAULT_SETTINGS, ...LIMITS, ...given, 'auth.mode': given.authentication.mode };
  const fittingRequests = Math.floor((given.connectionsMax ?? Number.POSITIVE_INFINITY) / CONNECTIONS_PER_REQUEST);
  const requestsMax = Math.min(options.requestsMax, fittingRequests);
  return {
    ...options,
    connectionsMax: CONNECTIONS_PER_REQUEST * requestsMax,
    requestsMax,
    // Long polls count as requests, and must leave room for others.
    longPollsMax: Math.min(options.longPollsMax, Math.floor(fittingRequests / 2)),
    circuitLimits: { ...CIRCUIT_LIMITS, ...given.circuitLimits },
    treeLimits: {
      ...TREE_LIMITS,
      ownerBytesMax: options['server.storage_bytes_max'],
      versionRetentionMs: options['trees.version_retention'],
      ...given.treeLimits,
    },
    notificationLimits: {
      ...NOTIFICATION_LIMITS,
      allowedPrivateAddresses: options['webhooks.allowed_private_addresses'],
      ...given.notificationLimits,
    },
  };
}

/** Throws `bind_unauthenticated` or `plaintext_refused` if the gateway may not listen on `server.host`. */
export function checkBind(settings: Settings, hasTls: boolean): void {
  const host = settings['server.host'];
  if (isLoopback(host)) return;
  const problem = `server.host is ${host || 'empty'}, which is not a recognized loopback address`;
  if (settings['auth.mode'] === 'none') {
    throw new ZkraftError('bind_unauthenticated', `${problem}, and auth.mode is none`, {
      field: 'server.host',
      remedy: 'set auth.mode to keys and create API keys (zkraft admin keys create), or set server.host to 127.0.0.1',
    });
  }
  if (hasTls || settings['server.private_network'] || settings['server.trust_proxy'].length > 0) return;
  throw new ZkraftError('plaintext_refused', `${problem}, and without TLS, API keys would arrive in plaintext`, {
    field: 'server.host',
    remedy:
      'set tls.cert_file and tls.key_file, name a proxy that ends TLS in server.trust_proxy, or set server.private_network if you trust the network',
  });
}
