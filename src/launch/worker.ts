/** Starts a worker agent from settings. */
import { randomBytes } from 'node:crypto';
import { hostname } from 'node:os';
import { join, resolve } from 'node:path';
import { listenHttp } from '../common/http/index.ts';
import {
  checkBindAddress,
  diskFailure,
  isJoinToken,
  isLoopback,
  type Logger,
  makePrivateDirectory,
  parseJoinToken,
  VERSION,
  type WorkerHealth,
  workerIdPrefix,
  ZkraftError,
} from '../common/index.ts';
import { silentLogger } from '../common/logging/index.ts';
import type { Config } from '../config/index.ts';
import {
  canUseAddon,
  createProver,
  openDirectoryArtifacts,
  type Prover,
  type ProverConfig,
  requireDeadlines,
} from '../prover/internal.ts';
import {
  checkOptions,
  checkPlaintext,
  createStartingHttp,
  JoinedIdentity,
  limitWarnings,
  offeredMemoryBytes,
  readBudget,
  readCpuUse,
  requireAddressSpace,
  requireMemory,
  runTestProof,
  type StartSteps,
  startWorker,
  type WorkerAccess,
  type WorkerOptions,
} from '../worker/index.ts';
import { credentialsOf } from './credentials.ts';
import type { RunningService } from './lifecycle.ts';
import { commonNameOf, readTlsIdentity } from './tls.ts';

export { StartSteps, THREAD_FILES } from '../worker/index.ts';

/** Time allowed for the worker to stop after `worker.drain_timeout`. It covers the reports of the aborted tasks. */
const CLOSE_MARGIN_MS = 15_000;
/** Circuits whose keys a worker loads before it is ready: enough for the usual ones, without delaying start-up much. */
const PRELOAD_CIRCUITS = 3;
/** A worker that has any of these settings is meant to run without joining. */
const NETWORK_SETTINGS = ['worker.coordinator_address', 'worker.token', 'tls.cert_file'] as const;

export async function launchWorker(
  config: Config,
  dependencies: {
    prover: Prover;
    logger: Logger;
    /** The addresses of coordinators in this process, which need no TLS whichever address they listen on. */
    coordinatorAddresses?: readonly string[];
    /** Suffix of the default worker ID. Default: random. */
    idSuffix?: string;
    /** The result of `openJoinedIdentity`. It replaces the settings for the ID, the addresses and the credentials. */
    joined?: JoinedIdentity | undefined;
    previousProcessDied?: boolean | undefined;
    /** Overrides for the worker's shutdown timeouts. */
    limits?: Pick<WorkerOptions, 'worker.drain_timeout' | 'flushMs'>;
    display?: Pick<WorkerOptions, 'steps' | 'onHealth' | 'healthLogger'> | undefined;
  },
): Promise<RunningService & { readonly done: Promise<void>; health(): WorkerHealth }> {
  const { joined } = dependencies;
  const identity = readTlsIdentity(config);
  const id =
    joined?.workerId ||
    config.get('worker.id') ||
    defaultWorkerId((identity && commonNameOf(identity.cert)) ?? hostname(), dependencies.idSuffix);
  checkListener(config, joined !== undefined);
  const access = joined === undefined ? accessLoader(config) : () => joined.access();
  const dir = await workerDirectory(config);
  const { device, isSoftware } = dependencies.prover;
  if (isSoftware)
    dependencies.logger.warn(`the adapter (${device}) only emulates a GPU, so the CPU threads make all proofs`);
  const kernel = config.get('zkp.kernel');
  const hasNetwork =
    (joined ?? dependencies.coordinatorAddresses) !== undefined ||
    NETWORK_SETTINGS.some((key) => config.sourceOf(key) !== 'default');
  const worker = await startWorker({
    ...config.settings,
    ...(dependencies.coordinatorAddresses && { 'worker.allow_plaintext': true }),
    id,
    coordinatorAddresses: [
      ...(dependencies.coordinatorAddresses ?? joined?.addresses ?? config.get('worker.coordinator_address')),
    ],
    concurrency: dependencies.prover.threads,
    memoryBytes: memoryBytesOf(config),
    // The addon builds on fma2. An operator who has chosen a tier needs no advice.
    hasUnusedNative: kernel === 'auto' && dependencies.prover.kernel === 'fma2' && canUseAddon(),
    readCpuUse,
    prover: dependencies.prover,
    // Test without the GPU. The threads take over when it fails, so it cannot be the cause of a failed task.
    testBackend: (signal) => runTestProof(testConfigOf(config, dependencies.logger, false), signal),
    artifacts: await openDirectoryArtifacts(join(dir, 'artifacts')),
    preloadCircuits: PRELOAD_CIRCUITS,
    keyDir: dir,
    access,
    rejoin: joined && ((address, signal) => joined.rejoin(address, signal)),
    previousProcessDied: dependencies.previousProcessDied,
    httpPort: config.get('metrics.port'),
    mayMoveHttpPort: mayMoveHttpPort(config),
    unjoinedDir: hasNetwork ? undefined : resolve(config.get('data.dir')),
    ...dependencies.display,
    ...dependencies.limits,
    softwareVersion: VERSION,
    logger: dependencies.logger.child({ service: 'worker', worker_id: id }),
  });
  joined?.startRenewing((certificate) => worker.recordCertificate(certificate));
  return {
    name: 'worker',
    addresses: { http: worker.httpUrl ?? '' },
    done: worker.done,
    ready: worker.ready,
    readyText: () => (worker.state().state === 'drained' ? 'has loaded its keys, but is drained' : undefined),
    health: () => worker.state(),
    closeMsMax: config.settings['worker.drain_timeout'] + CLOSE_MARGIN_MS,
    close: () => worker.close(),
  };
}

/**
 * Answers health probes on the worker's port while `prepare` runs. Joining can wait indefinitely for a place, and a
 * supervisor would restart a process that does not respond. Rejects at once if a configured port is unusable.
 */
export async function whileStarting<Result>(config: Config, prepare: () => Promise<Result>): Promise<Result> {
  const host = config.get('metrics.host');
  const http = createStartingHttp({ logger: silentLogger, isLocal: isLoopback(host) });
  await listenHttp(http, { host, port: config.get('metrics.port'), portSetting: 'metrics.port' }).catch((thrown) => {
    const willMove = mayMoveHttpPort(config) && ZkraftError.from(thrown).code === 'port_in_use';
    if (!willMove) throw thrown;
  });
  try {
    return await prepare();
  } finally {
    await http.close();
  }
}

/**
 * Joins the cluster if `worker.token` is a new join token, and returns the identity from this or an earlier join.
 * Returns undefined if the worker has never joined, or if it has a certificate from another CA in its settings.
 */
export async function openJoinedIdentity(
  config: Config,
  logger: Logger,
  signal: AbortSignal,
  steps?: StartSteps,
): Promise<JoinedIdentity | undefined> {
  const token = joinTokenOf(config);
  if (config.get('tls.cert_file') !== '') return undefined;
  const hasAddresses = config.sourceOf('worker.coordinator_address') !== 'default';
  return await JoinedIdentity.open({
    dir: await workerDirectory(config),
    token,
    latestToken: () => config.latest('worker.token'),
    name: config.get('worker.id') || hostname(),
    addresses: hasAddresses ? config.get('worker.coordinator_address') : undefined,
    logger,
    steps,
    signal,
  });
}

/** Stores and removes a file. A full disk is only a warning, because the worker can prove small and cached circuits. */
export async function testCircuitCache(config: Config, logger: Logger): Promise<void> {
  const dir = join(await workerDirectory(config), 'artifacts');
  try {
    const { blobs } = await openDirectoryArtifacts(dir);
    await blobs.remove(await blobs.put(randomBytes(32)));
  } catch (cause) {
    const { code, message, problem } = diskFailure(cause, dir, 'storage_unavailable');
    if (code === 'disk_full') return logger.warn({ code }, message);
    const remedy = "let the worker's user write to that directory and its contents, or choose another data.dir";
    throw new ZkraftError(code, `the worker cannot store circuits: ${problem}`, { field: 'data.dir', cause, remedy });
  }
}

/** Creates the directory of the worker's keys and circuits. The code that uses it reports if that has failed. */
async function workerDirectory(config: Config): Promise<string> {
  const dir = join(config.get('data.dir'), 'worker');
  for (const path of [config.get('data.dir'), dir]) await makePrivateDirectory(path).catch(() => {});
  return dir;
}

/** Returns `worker.token` if it is a join token, and otherwise the empty string. */
function joinTokenOf(config: Config): string {
  const token = config.get('worker.token');
  if (!isJoinToken(token)) return '';
  if (config.get('tls.cert_file') === '') return token;
  throw new ZkraftError(
    'config_invalid',
    'a worker that joins with a token gets its certificate from the coordinator',
    { field: 'tls.cert_file', remedy: 'unset tls.cert_file or omit the token' },
  );
}

/** Returns whether the worker will join with a token, or has done so. */
export function usesJoinedIdentity(config: Config): boolean {
  if (config.get('tls.cert_file') !== '') return false;
  return isJoinToken(config.get('worker.token')) || JoinedIdentity.exists(join(config.get('data.dir'), 'worker'));
}

/** Throws the error with which `launchWorker` would reject the settings, without opening anything. */
export function checkWorkerSettings(config: Config): void {
  const token = joinTokenOf(config);
  if (token !== '') parseJoinToken(token);
  const isJoined = usesJoinedIdentity(config);
  checkListener(config, isJoined);
  const access = isJoined ? undefined : accessLoader(config)();
  requireMemory(config.get('worker.memory_mb') * 2 ** 20, threadsOf(config));
  const coordinatorAddresses = config.get('worker.coordinator_address');
  checkOptions({ id: config.get('worker.id') || 'worker', coordinatorAddresses });
  if (access === undefined) return;
  for (const address of coordinatorAddresses) checkPlaintext(address, access, config.get('worker.allow_plaintext'));
}

function checkListener(config: Config, isJoined: boolean): void {
  checkBindAddress(
    config.get('metrics.host'),
    'metrics.host',
    config.get('worker.token') !== '' || isJoined,
    'set worker.token',
  );
}

const mayMoveHttpPort = (config: Config): boolean => config.sourceOf('metrics.port') === 'default';

export const threadsOf = (config: Config): number => config.get('worker.concurrency') || readBudget().concurrency;

export const memoryBytesOf = (config: Config): number =>
  offeredMemoryBytes(config.get('worker.memory_mb') * 2 ** 20, threadsOf(config));

/** Returns a function that reloads the worker's TLS files and token, so that they can be rotated without a restart. */
function accessLoader(config: Config): () => WorkerAccess {
  const read = (): WorkerAccess => {
    const identity = readTlsIdentity(config);
    return { credentials: credentialsOf(config, identity), certificate: identity?.cert };
  };
  let lastValid = read();
  return () => {
    try {
      lastValid = read();
    } catch {
      // The files are unreadable or only partly replaced. Keep the last valid credentials.
    }
    const token = config.latest('worker.token');
    return token === '' ? lastValid : { ...lastValid, workerToken: token };
  };
}

/**
 * Creates a worker's prover. If `worker.concurrency` is 0, the thread count is derived from available CPUs and memory.
 * Rejects with `backend_unavailable` if the backend fails a test proof. A caller that gives `gpu` tests the GPU itself.
 */
export async function createWorkerProver(
  config: Config,
  logger: Logger,
  signal: AbortSignal = new AbortController().signal,
  { gpu, steps }: { gpu?: { forceGpu?: boolean; onGpuFailure?: (message: string) => void }; steps?: StartSteps } = {},
): Promise<Prover> {
  requireDeadlines();
  const configuredMb = config.get('worker.memory_mb');
  requireMemory(configuredMb * 2 ** 20, threadsOf(config));
  requireAddressSpace(threadsOf(config), memoryBytesOf(config));
  for (const warning of limitWarnings(threadsOf(config), memoryBytesOf(config))) logger.warn(warning);
  const offeredMb = Math.floor(memoryBytesOf(config) / 2 ** 20);
  if (offeredMb < configuredMb) {
    logger.warn(
      `worker.memory_mb is ${configuredMb}, but the worker offers only the ${offeredMb} MiB that its container or machine has room for; lower the setting or add memory`,
    );
  }
  // Create the directory with its .gitignore before the test proof stores a file in it.
  await makePrivateDirectory(config.get('data.dir')).catch(() => {});
  // Both provers have the same backend and GPU, and would give the same warnings about them.
  const testWarnings = new Set<string>();
  const onWarning = (message: string): void => {
    testWarnings.add(message);
    logger.warn(message);
  };
  await runTestProof({ ...testConfigOf(config, logger, gpu === undefined), onWarning }, signal, steps);
  steps?.begin('creating the prover');
  return await createProver({
    ...backendConfigOf(config, logger),
    ...gpu,
    gpuOpenSignal: signal,
    onWarning: (message) => {
      if (!testWarnings.has(message)) logger.warn(message);
    },
    circuitsMax: config.get('zkp.compile_cache_size'),
    threads: threadsOf(config),
    hasSpareThread: config.get('zkp.backend') !== 'command',
    memoryBytesMax: memoryBytesOf(config),
    cacheDir: cacheDirOf(config),
  });
}

const cacheDirOf = (config: Config): string => join(config.get('data.dir'), 'prover-cache');

const backendConfigOf = (config: Config, logger: Logger): ProverConfig => ({
  backend: config.get('zkp.backend'),
  kernel: config.get('zkp.kernel'),
  rewriteCalculators: config.get('zkp.rewrite_calculators'),
  gpuAdapter: config.get('zkp.gpu_adapter'),
  gpuMemoryBytesMax: config.get('zkp.gpu_memory_mb') * 2 ** 20,
  command: config.get('zkp.command'),
  onWarning: (message) => logger.warn(message),
});

const testConfigOf = (config: Config, logger: Logger, withGpu: boolean): ProverConfig => ({
  ...backendConfigOf(config, logger),
  ...(config.get('zkp.backend') === 'webgpu' && !withGpu && { backend: 'wasm' }),
  // A resident prover keeps keys by path, so the path must be stable. In its own directory, the key evicts no other.
  cacheDir: join(cacheDirOf(config), config.get('zkp.backend') === 'command' ? 'test' : ''),
});

/**
 * Appends a random suffix to the certificate name or host name, so that workers with the same certificate or host get
 * distinct IDs.
 */
function defaultWorkerId(name: string, suffix = randomBytes(4).toString('hex')): string {
  return `${workerIdPrefix(name) || 'worker'}-${suffix}`;
}
