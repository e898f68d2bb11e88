/** Starts a coordinator and its Raft node from settings. */
import type { TlsIdentity } from '../common/http/index.ts';
import { checkBindAddress, type Logger, ZkraftError } from '../common/index.ts';
import type { Config } from '../config/index.ts';
import { type CoordinatorOptions, checkTokens, startCoordinator, WorkerCa } from '../coordinator/index.ts';
import type { Prover } from '../prover/index.ts';
import type { Store } from '../store/index.ts';
import type { RunningService } from './lifecycle.ts';
import { configureRaftNode, type RaftNodeLocation } from './raft.ts';
import { readCertificates, readTlsIdentity } from './tls.ts';

export async function launchCoordinator(
  config: Config,
  dependencies: { store: Store; verifier: Prover; logger: Logger; log?: RaftNodeLocation },
): Promise<RunningService> {
  const token = config.get('coordinator.worker_token');
  checkListeners(config);
  if (config.get('coordinator.private_network')) {
    dependencies.logger.warn(
      'coordinator.private_network is set: every host that can reach this coordinator is trusted',
    );
  }
  const advertised = config.get('coordinator.advertise_address');
  const grpcTls = grpcTlsOf(config);
  const { promise: done, reject: fail } = withRejection();
  const coordinator = await startCoordinator({
    id: config.get('coordinator.id'),
    store: dependencies.store.scheduling,
    artifacts: dependencies.store.artifacts,
    verifier: dependencies.verifier,
    verifyWaitMs: config.ms('coordinator.verify_wait'),
    openLog: configureRaftNode(config, dependencies.log ?? { dir: config.get('coordinator.raft.raft_dir') }, fail),
    grpcHost: config.get('coordinator.grpc_host'),
    grpcPort: config.get('coordinator.grpc_port'),
    ...(advertised === '' ? {} : { advertisedGrpcAddress: advertised }),
    ...(grpcTls ? { grpcTls } : {}),
    workerCa: workerCaOf(config),
    httpHost: config.get('coordinator.http_host'),
    httpPort: config.get('coordinator.http_port'),
    pollIntervalMs: config.ms('coordinator.poll_interval'),
    heartbeatIntervalMs: config.ms('coordinator.heartbeat_interval'),
    heartbeatTimeoutMs: config.ms('coordinator.heartbeat_timeout'),
    reassignTimeoutMs: config.ms('coordinator.reassign_timeout'),
    staleTaskTimeoutMs: config.ms('coordinator.stale_task_timeout'),
    cleanupIntervalMs: config.ms('coordinator.cleanup_interval'),
    taskTimeoutMs: config.ms('coordinator.task_timeout'),
    maxAttempts: config.get('coordinator.max_attempts'),
    ...(token === '' ? {} : { workerToken: token }),
    adminToken: config.get('coordinator.admin_token'),
    minWorkerVersion: config.get('coordinator.min_worker_version'),
    reflection: config.get('coordinator.grpc_reflection'),
    metrics: { enabled: config.get('metrics.enabled'), path: config.get('metrics.path') },
    messageBytesMax: config.get('zkp.max_proof_size_mb') * 1024 * 1024,
    onFatal: fail,
    logger: dependencies.logger.child({ service: 'coordinator' }),
  });
  const { grpcPort, httpPort } = coordinator;
  return {
    name: 'coordinator',
    addresses: {
      grpc: `${config.get('coordinator.grpc_host')}:${grpcPort}`,
      http: `http://${config.get('coordinator.http_host')}:${httpPort}`,
    },
    done,
    close: () => coordinator.close(),
  };
}

/** Throws the error with which `launchCoordinator` would reject the settings, without opening anything. */
export function checkCoordinatorSettings(config: Config, log: RaftNodeLocation = { dir: '' }): void {
  checkListeners(config);
  const [tls, workerCa] = [grpcTlsOf(config), workerCaOf(config)];
  if (workerCa !== undefined) new WorkerCa(workerCa, tls);
  configureRaftNode(config, log, () => {});
  checkTokens({
    workerToken: config.get('coordinator.worker_token'),
    adminToken: config.get('coordinator.admin_token'),
  });
}

function checkListeners(config: Config): void {
  const isAllowed = config.get('coordinator.worker_token') !== '' || config.get('coordinator.private_network');
  const remedy =
    'set coordinator.worker_token, or set coordinator.private_network if every host on the network is trusted';
  for (const key of ['coordinator.grpc_host', 'coordinator.http_host'] as const) {
    checkBindAddress(config.get(key), key, isAllowed, remedy);
  }
}

/** Returns a promise that never resolves, and a function that rejects the promise. */
function withRejection(): { promise: Promise<void>; reject: (error: Error) => void } {
  let reject: (error: Error) => void = () => {};
  const promise = new Promise<void>((_, fail) => {
    reject = fail;
  });
  // Avoid an unhandled rejection if the coordinator fails before the caller awaits the promise.
  promise.catch(() => {});
  return { promise, reject };
}

function workerCaOf(config: Config): CoordinatorOptions['workerCa'] {
  const pair = readTlsIdentity(config, 'coordinator.worker_ca_cert_file', 'coordinator.worker_ca_key_file');
  if (pair === undefined) return undefined;
  const lifetimeMs = Math.max(60_000, config.ms('coordinator.worker_certificate_lifetime'));
  return { ...pair, lifetimeMs, raftCa: readCertificates(config, 'coordinator.raft.ca_file') };
}

function grpcTlsOf(config: Config): (TlsIdentity & { clientCa?: string }) | undefined {
  const identity = readTlsIdentity(config, 'coordinator.tls_cert_file', 'coordinator.tls_key_file');
  const clientCa = readCertificates(config, 'coordinator.tls_client_ca_file');
  if (identity === undefined && clientCa !== undefined) {
    throw new ZkraftError(
      'config_invalid',
      'coordinator.tls_client_ca_file requires TLS; also set coordinator.tls_cert_file and coordinator.tls_key_file',
      { field: 'coordinator.tls_cert_file' },
    );
  }
  return identity && { ...identity, ...(clientCa === undefined ? {} : { clientCa }) };
}
