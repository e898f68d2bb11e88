/** Starts a coordinator and its Raft node from settings. */
import { SERVICE_CONNECTIONS_MAX, type TlsIdentity } from '../common/http/index.ts';
import { checkBindAddress, isLoopback, type Logger, plaintextRefused, ZkraftError } from '../common/index.ts';
import { expiriesOf } from '../common/x509/index.ts';
import type { Config } from '../config/index.ts';
import { type CoordinatorOptions, checkWorkerToken, startCoordinator, WorkerCa } from '../coordinator/index.ts';
import type { Prover } from '../prover/internal.ts';
import { TRANSPORT_LIMITS } from '../raft/index.ts';
import type { Store } from '../store/index.ts';
import { FirstKeyInstaller } from './first-key.ts';
import type { RunningService } from './lifecycle.ts';
import { fitConnections, type ServiceFiles } from './open-files.ts';
import { configureRaftNode, type RaftNodeLocation } from './raft.ts';
import { readCertificates, readKeyPair, readTlsIdentity } from './tls.ts';
import { startSpanExport } from './tracing.ts';

/** Validity of a joined worker's certificate. Workers renew after a third of it, so they can be offline for 60 days. */
const WORKER_CERTIFICATE_MS = 90 * 86_400_000;

const CERTIFICATE_SETTINGS = [
  'tls.cert_file',
  'tls.ca_file',
  'coordinator.raft.cert_file',
  'coordinator.raft.ca_file',
  'coordinator.worker_ca_cert_file',
] as const;

/** The Raft log, snapshots and connections to peers; the Raft port; and the port for health and metrics. */
export const COORDINATOR_FILES: ServiceFiles = {
  name: 'coordinator',
  files: 64 + TRANSPORT_LIMITS.connectionsMax + SERVICE_CONNECTIONS_MAX,
};
/** A generous estimate of the descriptors of a verifier thread's event loop. */
const VERIFIER_THREAD_FILES = 8;

export async function launchCoordinator(
  config: Config,
  dependencies: { store: Store; verifier: Prover; logger: Logger; log?: RaftNodeLocation; connectionsMax?: number },
): Promise<RunningService> {
  checkListeners(config);
  const grpcTls = grpcTlsOf(config);
  const otherFiles = VERIFIER_THREAD_FILES * dependencies.verifier.threads;
  const connectionsMax =
    dependencies.connectionsMax ?? fitConnections([COORDINATOR_FILES], config, dependencies.logger, { otherFiles });
  warnAboutOpenAccess(config, dependencies.logger);
  const { promise: done, reject } = withRejection();
  let fatalError: Error | undefined;
  const fail = (error: Error): void => {
    // Keep the last error. After a failed write, the first says only that the log has stopped, and the second says why.
    fatalError = error;
    setImmediate(() => reject(fatalError ?? error));
  };
  const logger = dependencies.logger.child({ service: 'coordinator' });
  const spans = await startSpanExport(logger);
  dependencies.store.scheduling.onTraced = spans?.add;
  const location = dependencies.log ?? { dir: config.get('coordinator.raft.raft_dir') };
  const firstKey = new FirstKeyInstaller({
    hash: config.get('auth.first_key_sha256'),
    raftDir: location.dir,
    keys: dependencies.store.keys,
    logger,
  });
  const coordinator = await startCoordinator({
    ...config.settings,
    connectionsMax,
    store: dependencies.store.scheduling,
    artifacts: dependencies.store.artifacts,
    verifier: dependencies.verifier,
    openLog: configureRaftNode(config, location, fail, () => firstKey.begin()),
    ...(grpcTls ? { grpcTls } : {}),
    workerCa: workerCaOf(config),
    certificates: CERTIFICATE_SETTINGS.flatMap((setting) => expiriesOf(setting, readCertificates(config, setting))),
    onFatal: fail,
    logger,
  }).catch(async (error: unknown) => {
    firstKey.close();
    await spans?.close();
    throw fatalError ?? error;
  });
  void firstKey.resume();
  const { grpcPort, httpPort } = coordinator;
  return {
    name: 'coordinator',
    addresses: {
      grpc: `${config.get('coordinator.grpc_host')}:${grpcPort}`,
      http: `http://${config.get('metrics.host')}:${httpPort}`,
    },
    done,
    close: () => {
      firstKey.close();
      return coordinator.close().finally(() => spans?.close());
    },
  };
}

/** Throws the error with which `launchCoordinator` would reject the settings, without opening anything. */
export function checkCoordinatorSettings(config: Config, log: RaftNodeLocation = { dir: '' }): void {
  checkListeners(config);
  const tls = grpcTlsOf(config);
  const workerCa = workerCaOf(config);
  if (workerCa !== undefined) new WorkerCa(workerCa, tls);
  configureRaftNode(config, log, () => {});
  checkWorkerToken(config.settings);
}

/** The HTTP port takes no token and serves no secret, so only the gRPC port needs TLS. */
function checkListeners(config: Config): void {
  if (config.get('coordinator.private_network')) return;
  const remedy = 'set worker.token, or set coordinator.private_network if every host on the network is trusted';
  for (const key of ['coordinator.grpc_host', 'metrics.host'] as const) {
    checkBindAddress(config.get(key), key, config.get('worker.token') !== '', remedy);
  }
  if (isLoopback(config.get('coordinator.grpc_host')) || config.get('tls.cert_file') !== '') return;
  throw plaintextRefused({
    field: 'coordinator.grpc_host',
    exposure: 'worker.token and private inputs would pass through coordinator.grpc_host',
    secure: 'set tls.cert_file, tls.key_file and tls.ca_file (see zkraft admin certs)',
    allow: 'set coordinator.private_network, and give the workers --allow-plaintext',
  });
}

/** Names the protections that `coordinator.private_network` has made optional and that this coordinator lacks. */
function warnAboutOpenAccess(config: Config, logger: Logger): void {
  if (isLoopback(config.get('coordinator.grpc_host'))) return;
  const missing = (['worker.token', 'tls.cert_file'] as const).filter((key) => config.get(key) === '');
  if (missing.length === 0) return;
  logger.warn(
    `coordinator.private_network is set without ${missing.join(' and ')}, so other hosts on the network can read private inputs`,
  );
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

/** Reads the CA for workers that join with a token. Returns undefined if none is configured. */
export function workerCaOf(config: Config): CoordinatorOptions['workerCa'] {
  const setting = 'coordinator.worker_ca_cert_file';
  const file = config.get(setting);
  if (file === '') return undefined;
  const pair = readKeyPair({ setting, file }, { setting, file: file.replace(/crt$/, 'key') });
  return { ...pair, lifetimeMs: WORKER_CERTIFICATE_MS, raftCa: readCertificates(config, 'coordinator.raft.ca_file') };
}

function grpcTlsOf(config: Config): (TlsIdentity & { clientCa?: string }) | undefined {
  const identity = readTlsIdentity(config);
  const clientCa = readCertificates(config, 'tls.ca_file');
  if (identity === undefined && clientCa !== undefined) {
    throw new ZkraftError('config_invalid', 'tls.ca_file requires TLS; also set tls.cert_file and tls.key_file', {
      field: 'tls.cert_file',
    });
  }
  return identity && { ...identity, ...(clientCa === undefined ? {} : { clientCa }) };
}
