/** Starts a gateway from settings. */
import { createHttpServer } from '../common/http/index.ts';
import { type Logger, ZkraftError } from '../common/index.ts';
import { silentLogger } from '../common/logging/index.ts';
import type { Config } from '../config/index.ts';
import { addressMatcher, checkBind, type GatewayOptions, startGateway } from '../gateway/index.ts';
import { allowedThreads, TreeHasher } from '../prover/index.ts';
import type { Store } from '../store/index.ts';
import { ANONYMOUS_OWNER } from '../store/index.ts';
import type { RunningService } from './lifecycle.ts';
import { readTlsIdentity } from './tls.ts';

export async function launchGateway(
  config: Config,
  dependencies: { store: Store; logger: Logger } & Pick<GatewayOptions, 'provideKeys'>,
): Promise<RunningService> {
  const tls = readTlsIdentity(config, 'server.tls_cert_file', 'server.tls_key_file');
  // The hasher starts threads on demand, so a failed start leaves nothing to close.
  const hasher = await TreeHasher.create({
    threads: Math.min(allowedThreads(), config.get('trees.hash_threads_max')),
    kernel: config.get('zkp.kernel'),
  });
  const gateway = await startGateway({
    host: config.get('server.host'),
    port: config.get('server.port'),
    ...(tls ? { tls } : {}),
    tasks: dependencies.store.tasks,
    batches: dependencies.store.batches,
    health: dependencies.store,
    monitoring: dependencies.store.monitoring,
    artifacts: dependencies.store.artifacts,
    provideKeys: dependencies.provideKeys,
    trees: dependencies.store.trees,
    owners: dependencies.store.owners,
    hasher,
    treeLimits: {
      ownerBytesMax: config.get('trees.owner_bytes_max'),
      ownerTreesMax: config.get('trees.owner_trees_max'),
      versionsKept: config.get('trees.versions_kept'),
      versionRetentionMs: config.ms('trees.version_retention'),
      uploadTimeoutMs: config.ms('trees.upload_timeout'),
    },
    uploads: dependencies.store.uploads,
    uploadLimits: {
      ownerBytesMax: config.get('uploads.owner_bytes_max'),
      partTimeoutMs: config.ms('uploads.part_timeout'),
    },
    notifications: dependencies.store.notifications,
    notificationLimits: {
      eventRetentionMs: config.ms('events.retention'),
      ownerWebhooksMax: config.get('webhooks.owner_webhooks_max'),
      allowedPrivateAddresses: config.get('webhooks.allowed_private_addresses'),
      concurrency: config.get('webhooks.concurrency'),
      timeoutMs: Math.min(3_600_000, config.ms('webhooks.timeout')),
      retryDelayMs: Math.max(100, config.ms('webhooks.retry_delay')),
      retryPeriodMs: Math.max(60_000, config.ms('webhooks.retry_period')),
      logRetentionMs: config.ms('webhooks.log_retention'),
    },
    circuitLimits: {
      ownerCircuitsMax: config.get('circuits.owner_circuits_max'),
      ownerVersionsMax: config.get('circuits.owner_versions_max'),
      ownerRegistrationsMax: config.get('circuits.owner_registrations_max'),
      validators: config.get('circuits.validators'),
      validationTimeoutMs: config.ms('circuits.validation_timeout'),
      validationMemoryBytesMax: config.get('circuits.validation_memory_bytes_max'),
      proofTimeoutMsMax: Math.min(24 * 3_600_000, config.ms('circuits.proof_timeout_max')),
    },
    allowSinglePartyKeys: config.get('circuits.allow_single_party_keys'),
    maintenanceIntervalMs: Math.max(100, config.ms('server.maintenance_interval')),
    defaultDepth: config.get('zkp.merkle_tree_depth'),
    bodyLimitBytes: config.get('server.body_limit_bytes'),
    inputBytesMax: config.get('server.task_input_bytes_max'),
    rateLimit: {
      enabled: config.get('rate_limit.enabled'),
      requestsPerSecond: config.get('rate_limit.requests_per_second'),
      burst: config.get('rate_limit.burst'),
      whitelist: config.get('rate_limit.whitelist'),
    },
    cors: {
      enabled: config.get('cors.enabled'),
      allowedOrigins: config.get('cors.allowed_origins'),
      allowedMethods: config.get('cors.allowed_methods'),
      allowedHeaders: config.get('cors.allowed_headers'),
    },
    trustProxy: config.get('server.trust_proxy'),
    readTimeoutMs: config.ms('server.read_timeout'),
    writeTimeoutMs: config.ms('server.write_timeout'),
    idleTimeoutMs: config.ms('server.idle_timeout'),
    longPollMaxMs: config.ms('server.long_poll_max'),
    longPollsMax: config.get('server.long_polls_max'),
    pendingTasksMax: config.get('server.pending_tasks_max'),
    dailyProofsMax: config.get('server.daily_proofs_max') || null,
    taskRetentionMs: config.ms('server.task_retention'),
    inputRetentionMs: config.ms('server.task_input_retention'),
    authentication: authenticationOf(config, dependencies.store),
    metrics: {
      enabled: config.get('metrics.enabled'),
      path: config.get('metrics.path'),
      token: config.get('metrics.token'),
    },
    logger: dependencies.logger.child({ service: 'gateway' }),
  });
  return {
    name: 'gateway',
    addresses: { http: gateway.url },
    close: () => gateway.close().finally(() => hasher.close()),
  };
}

/** Throws the error with which `launchGateway` would reject the settings, without opening anything. */
export function checkGatewaySettings(config: Config): void {
  readTlsIdentity(config, 'server.tls_cert_file', 'server.tls_key_file');
  authenticationOf(config);
  checkBind(config.get('server.host'), config.get('auth.mode'));
  // Fastify validates the proxy addresses. A server that never listens needs no closing.
  createHttpServer({ logger: silentLogger, service: 'gateway', trustProxy: config.get('server.trust_proxy') });
  for (const key of ['rate_limit.whitelist', 'webhooks.allowed_private_addresses'] as const)
    addressMatcher(config.get(key), key);
}

/** SHA-256 of the empty string, which `printf %s "$API_KEY" | sha256sum` prints if API_KEY is unset. */
const EMPTY_SHA256 = 'e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855';

const KEY_ENTRY = /^([A-Za-z0-9._-]{1,64}):([0-9a-fA-F]{64})$/;

/** Configures authentication with the static keys in `auth.keys` and the keys in the database. */
function authenticationOf(config: Config, store?: Store): GatewayOptions['authentication'] {
  if (config.get('auth.mode') === 'none') return { mode: 'none' };
  const keys = config.get('auth.keys').map((entry, i) => {
    const match = KEY_ENTRY.exec(entry);
    if (!match?.[1] || !match[2]) {
      throw new ZkraftError(
        'config_invalid',
        `auth.keys[${i}] must have the form name:sha256, where name is 1 to 64 characters from [A-Za-z0-9._-] and sha256 is the SHA-256 hash of the API key as 64 hex digits`,
        {
          field: 'auth.keys',
        },
      );
    }
    if (match[1] === ANONYMOUS_OWNER) {
      const message = `auth.keys[${i}] uses the name ${ANONYMOUS_OWNER}, which owns everything submitted without authentication; choose another name`;
      throw new ZkraftError('config_invalid', message, { field: 'auth.keys' });
    }
    const sha256 = match[2].toLowerCase();
    if (sha256 === EMPTY_SHA256) {
      throw new ZkraftError(
        'config_invalid',
        `auth.keys[${i}] is the hash of an empty key; check that the hash command received the key as input`,
        {
          field: 'auth.keys',
        },
      );
    }
    return { name: match[1], sha256 };
  });
  return { mode: 'keys', keys, ...(store && { lookup: store.keys }) };
}
