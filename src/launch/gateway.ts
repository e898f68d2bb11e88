/** Starts a gateway from settings. */
import { createHttpServer } from '../common/http/index.ts';
import { addressMatcher, availableMemoryBytes, type Logger, ZkraftError } from '../common/index.ts';
import { silentLogger } from '../common/logging/index.ts';
import type { Config } from '../config/index.ts';
import { CIRCUIT_LIMITS, checkBind, type GatewayOptions, startGateway } from '../gateway/index.ts';
import { allowedThreads, TreeHasher } from '../prover/internal.ts';
import type { Store } from '../store/index.ts';
import type { RunningService } from './lifecycle.ts';
import { fitConnections, type ServiceFiles } from './open-files.ts';
import { readTlsIdentity } from './tls.ts';

export { admitsOwnUser, gatewayName, type KeyProvider } from '../gateway/index.ts';

/** Threads with which a gateway hashes trees. The bound leaves CPUs for requests on a large machine. */
const HASH_THREADS_MAX = 4;

/** The descriptors that a gateway reserves for webhook requests, and for the pipes and files of validators. */
export const GATEWAY_FILES: ServiceFiles = { name: 'gateway', files: 64 };

export async function launchGateway(
  config: Config,
  dependencies: { store: Store; logger: Logger } & Pick<
    GatewayOptions,
    'keyProvider' | 'connectionsMax' | 'clusterDir'
  >,
): Promise<RunningService> {
  const connectionsMax = dependencies.connectionsMax ?? fitConnections([GATEWAY_FILES], config, dependencies.logger);
  const tls = readTlsIdentity(config);
  // The hasher starts threads on demand, so a failed start leaves nothing to close.
  const hasher = await TreeHasher.create({
    threads: Math.min(allowedThreads(), HASH_THREADS_MAX),
    kernel: config.get('zkp.kernel'),
  });
  const gateway = await startGateway({
    ...config.settings,
    connectionsMax,
    'circuits.validation_memory_bytes_max': validationMemoryBytes(config),
    ...(tls ? { tls } : {}),
    tasks: dependencies.store.tasks,
    batches: dependencies.store.batches,
    health: dependencies.store,
    monitoring: dependencies.store.monitoring,
    keys: dependencies.store.keys,
    audit: dependencies.store.audit,
    accounts: dependencies.store.accounts,
    pools: dependencies.store.pools,
    workerRequests: dependencies.store.workerRequests,
    artifacts: dependencies.store.artifacts,
    keyProvider: dependencies.keyProvider,
    clusterDir: dependencies.clusterDir,
    trees: dependencies.store.trees,
    owners: dependencies.store.owners,
    hasher,
    uploads: dependencies.store.uploads,
    notifications: dependencies.store.notifications,
    authentication: authenticationOf(config, dependencies.store),
    logger: dependencies.logger.child({ service: 'gateway' }),
  });
  return {
    name: 'gateway',
    addresses: { http: gateway.url },
    close: () => gateway.close().finally(() => hasher.close()),
  };
}

/** Memory that a gateway keeps for itself. */
const GATEWAY_BYTES = 2 ** 30;

/**
 * Returns the memory limit of each validator. An operator's value is used as it is. The default is reduced so that all
 * validators fit in `memoryBytes`, the memory of the container or machine.
 */
export function validationMemoryBytes(config: Config, memoryBytes = availableMemoryBytes()): number {
  const key = 'circuits.validation_memory_bytes_max';
  if (config.sourceOf(key) !== 'default') return config.get(key);
  const sharedBytes = Math.max(memoryBytes - GATEWAY_BYTES, memoryBytes / 2);
  return Math.min(config.get(key), Math.floor(sharedBytes / CIRCUIT_LIMITS.validators));
}

/** Throws the error with which `launchGateway` would reject the settings, without opening anything. */
export function checkGatewaySettings(config: Config): void {
  authenticationOf(config);
  checkBind(config.settings, readTlsIdentity(config) !== undefined);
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
  const mode = config.get('auth.mode');
  if (mode === 'none') return { mode };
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
    const sha256 = match[2].toLowerCase();
    if (sha256 === EMPTY_SHA256) {
      throw new ZkraftError('config_invalid', `auth.keys[${i}] is the hash of an empty key`, {
        field: 'auth.keys',
        remedy: 'check that the hash command received the key as input',
      });
    }
    return { name: match[1], sha256 };
  });
  return { mode, keys, ...(store && { lookup: store.keys }) };
}
