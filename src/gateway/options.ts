/** Gateway options, their defaults and the bind address check. */
import type { TlsIdentity } from '../common/http/index.ts';
import { type Logger, ZkraftError } from '../common/index.ts';
import { MERKLE_LEAVES_MAX, type TreeHasher, type validateCircuit } from '../prover/index.ts';
import type {
  BatchStore,
  CircuitQuota,
  LeafChange,
  MonitoringStore,
  NetworkArtifacts,
  NotificationStore,
  OwnerStore,
  StoreHealth,
  TaskStore,
  TreeQuota,
  TreeRetention,
  TreeStore,
  UploadStore,
} from '../store/index.ts';
import type { AuthenticationOptions } from './authentication.ts';

export interface GatewayOptions {
  readonly host: string;
  /** TCP port; 0 selects a free port. */
  readonly port: number;
  readonly tasks: TaskStore;
  readonly batches: BatchStore;
  readonly health: StoreHealth;
  readonly monitoring: MonitoringStore;
  readonly artifacts: NetworkArtifacts;
  readonly circuitLimits?: Partial<CircuitLimits>;
  /** Replacement for `validateCircuit`, for tests. */
  readonly validate?: typeof validateCircuit;
  /** Whether to accept tasks for keys from a single-party trusted setup, even if other hosts can reach the gateway. */
  readonly allowSinglePartyKeys?: boolean;
  /**
   * A function that generates and publishes keys for a transition circuit. The gateway calls it when a tree needs a
   * type of circuit that has no keys at the tree's depth. Only `zkraft dev` sets this option.
   */
  readonly provideKeys?: ((type: LeafChange['type'], depth: number) => Promise<void>) | undefined;
  readonly trees: TreeStore;
  /** Hasher for stored trees and submitted leaves. The caller must close the hasher. */
  readonly hasher: TreeHasher;
  readonly treeLimits?: Partial<TreeLimits>;
  readonly uploads: UploadStore;
  readonly uploadLimits?: Partial<UploadLimits>;
  /** Storage for events and webhooks. Without it, the gateway has neither their routes nor a webhook dispatcher. */
  readonly notifications?: NotificationStore;
  readonly notificationLimits?: Partial<NotificationLimits>;
  /** Interval between runs of the cleanup jobs, such as the removal of expired task inputs and tree versions. */
  readonly maintenanceIntervalMs?: number;
  readonly logger: Logger;
  /** Tree depth for requests that specify none. A larger depth is chosen if the request's leaves do not fit. */
  readonly defaultDepth?: number;
  readonly leavesMax?: number;
  readonly bodyLimitBytes?: number;
  /** Maximum encoded size of the input signals of one task for a registered circuit. */
  readonly inputBytesMax?: number;
  readonly rateLimit?: Partial<RateLimitOptions>;
  readonly cors?: Partial<CorsOptions>;
  /** Addresses or CIDR ranges of the proxies whose X-Forwarded-For header is trusted. */
  readonly trustProxy?: readonly string[];
  readonly readTimeoutMs?: number;
  readonly writeTimeoutMs?: number;
  readonly idleTimeoutMs?: number;
  /** Maximum duration of a long poll. Longer requested waits are reduced to this limit. */
  readonly longPollMaxMs?: number;
  readonly longPollsMax?: number;
  /** Maximum concurrent long polls per client. Default: half of `longPollsMax`, rounded up. */
  readonly longPollsPerClientMax?: number;
  /** Usage and settings of owners. Without this store, the gateway has no daily quotas and no routes for owners. */
  readonly owners?: OwnerStore;
  /** Default limit on an owner's pending tasks. */
  readonly pendingTasksMax?: number;
  /** Default limit on an owner's proofs per day, or null for no limit. */
  readonly dailyProofsMax?: number | null;
  /** Time for which a task is kept after it ends. 0 keeps tasks indefinitely. */
  readonly taskRetentionMs?: number;
  /** Time for which a task's private input is kept after the task ends. */
  readonly inputRetentionMs?: number;
  readonly authentication: AuthenticationOptions;
  /** Server certificate and private key. If set, the gateway accepts only HTTPS. */
  readonly tls?: TlsIdentity;
  /** With API keys, reading the metrics requires the bearer token `token` or a key with the `admin` scope. */
  readonly metrics?: { readonly enabled: boolean; readonly path: string; readonly token?: string };
}

export interface CircuitLimits extends CircuitQuota {
  /** Maximum number of circuit registrations that this gateway validates concurrently. */
  readonly validators: number;
  readonly validationTimeoutMs: number;
  readonly validationMemoryBytesMax: number;
  /** Maximum proving timeout that an owner can set when registering a circuit. */
  readonly proofTimeoutMsMax: number;
}

export interface TreeLimits extends TreeQuota, TreeRetention {
  /** Maximum time to receive the body of a text/plain append. If `readTimeoutMs` is longer, that timeout applies. */
  readonly uploadTimeoutMs: number;
}

export interface UploadLimits {
  readonly ownerBytesMax: number;
  /** Maximum time to receive one part of an upload. If `readTimeoutMs` is longer, that timeout applies. */
  readonly partTimeoutMs: number;
}

export interface NotificationLimits {
  readonly eventRetentionMs: number;
  readonly ownerWebhooksMax: number;
  /** Addresses or CIDR ranges that webhooks may reach although they are private or reserved. */
  readonly allowedPrivateAddresses: readonly string[];
  /** Maximum concurrent webhook requests from this gateway. */
  readonly concurrency: number;
  /** Time limit for one webhook request. */
  readonly timeoutMs: number;
  /** Maximum delay before a delivery's first retry. The delay doubles with each retry. */
  readonly retryDelayMs: number;
  /** Time after which a delivery that has not succeeded fails. */
  readonly retryPeriodMs: number;
  /** Time for which a finished delivery stays in the log. */
  readonly logRetentionMs: number;
}

export interface RateLimitOptions {
  readonly enabled: boolean;
  readonly requestsPerSecond: number;
  readonly burst: number;
  /** Addresses or CIDR ranges exempt from the limit. */
  readonly whitelist: readonly string[];
}

export interface CorsOptions {
  readonly enabled: boolean;
  /** Origins that may send cross-origin requests, such as https://app.example. The entry `*` allows all origins. */
  readonly allowedOrigins: readonly string[];
  readonly allowedMethods: readonly string[];
  readonly allowedHeaders: readonly string[];
}

export const DEFAULTS = {
  defaultDepth: 8,
  leavesMax: MERKLE_LEAVES_MAX,
  bodyLimitBytes: 5 * 1024 * 1024,
  inputBytesMax: 1024 * 1024,
  treeLimits: {
    ownerBytesMax: 8 * 2 ** 30,
    ownerTreesMax: 1_000,
    versionsKept: 100,
    versionRetentionMs: 86_400_000,
    uploadTimeoutMs: 300_000,
  },
  uploadLimits: { ownerBytesMax: 16 * 2 ** 30, partTimeoutMs: 300_000 },
  notificationLimits: {
    eventRetentionMs: 86_400_000,
    ownerWebhooksMax: 10,
    allowedPrivateAddresses: [],
    concurrency: 16,
    timeoutMs: 15_000,
    retryDelayMs: 5_000,
    retryPeriodMs: 72 * 3_600_000,
    logRetentionMs: 168 * 3_600_000,
  },
  circuitLimits: {
    ownerCircuitsMax: 100,
    ownerVersionsMax: 1_000,
    ownerRegistrationsMax: 10,
    validators: 1,
    validationTimeoutMs: 3_600_000,
    validationMemoryBytesMax: 4 * 2 ** 30,
    proofTimeoutMsMax: 600_000,
  },
  allowSinglePartyKeys: false,
  maintenanceIntervalMs: 10_000,
  rateLimit: { enabled: true, requestsPerSecond: 10, burst: 20, whitelist: [] },
  cors: {
    enabled: false,
    allowedOrigins: [],
    allowedMethods: ['GET', 'POST', 'PUT', 'PATCH', 'DELETE'],
    allowedHeaders: ['Content-Type', 'Authorization', 'Idempotency-Key', 'Last-Event-ID', 'X-Request-ID'],
  },
  readTimeoutMs: 30_000,
  writeTimeoutMs: 30_000,
  idleTimeoutMs: 120_000,
  longPollMaxMs: 30_000,
  longPollsMax: 1_000,
  pendingTasksMax: 1_000_000,
  dailyProofsMax: null,
  taskRetentionMs: 30 * 86_400_000,
  inputRetentionMs: 86_400_000,
  metrics: { enabled: true, path: '/metrics', token: '' },
} as const;

/** Throws `bind_unauthenticated` if authentication is disabled and `host` is not a loopback address. */
export function checkBind(host: string, mode: AuthenticationOptions['mode']): void {
  if (mode !== 'none' || isPlainLoopback(host)) return;
  throw new ZkraftError(
    'bind_unauthenticated',
    `server.host is ${host || 'empty'}, which is not a recognized loopback address, and auth.mode is none; ` +
      'set auth.mode to keys and create API keys (zkraft admin keys create), or set server.host to 127.0.0.1',
    { field: 'server.host' },
  );
}

/**
 * Returns whether `host` is `localhost`, `::1` or 127.x.x.x. Unlike `isLoopback` in src/common, this function returns
 * false for IPv4-mapped IPv6 addresses.
 */
export function isPlainLoopback(host: string): boolean {
  return host === 'localhost' || host === '::1' || /^127\.\d{1,3}\.\d{1,3}\.\d{1,3}$/.test(host);
}
