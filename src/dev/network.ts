/**
 * Runs `zkraft dev`: a gateway, a coordinator and a worker in one process, with their own database.
 *
 * The services run the same code as in production and communicate over real SQL, gRPC and HTTP connections. Data is
 * stored under `data.dir`.
 */
import { rm } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { SERVICE_CONNECTIONS_MAX } from '../common/http/index.ts';
import { isPortFree, type Logger, replaceFile, sha256Hex, ZkraftError } from '../common/index.ts';
import { type Config, flagOf, type SettingKey } from '../config/index.ts';
import { COORDINATOR_FILES, launchCoordinator } from '../launch/coordinator.ts';
import { GATEWAY_FILES, launchGateway } from '../launch/gateway.ts';
import { ServiceStack, waitForWorkers } from '../launch/lifecycle.ts';
import { createLightProver } from '../launch/light-prover.ts';
import { fitConnections } from '../launch/open-files.ts';
import { s3OptionsOf } from '../launch/s3.ts';
import { devClusterConfig } from '../launch/tls.ts';
import { createWorkerProver, launchWorker, THREAD_FILES } from '../launch/worker.ts';
import type { Store } from '../store/index.ts';
import { checkDataFormat, checkDirectoryUnused, createDataDirectory, startDatabase } from './data-directory.ts';
import type { DatabaseChoice, LocalDatabase } from './database.ts';
import { ensureOwnKey, withWorkerToken } from './local-access.ts';
import { devRaftDir, type NetworkRecord, postgresDir, RECORD_FILES } from './local-network.ts';
import { OnDemandKeys } from './on-demand-keys.ts';
import { storedKind } from './postgres/layout.ts';

/**
 * Short worker shutdown timeouts, so that `zkraft dev` exits soon after Ctrl-C. Unfinished tasks are retried after the
 * next start.
 */
const CLOSE_LIMITS = { 'worker.drain_timeout': 1_000, flushMs: 1_000 };

const PUBLICATION_MS_MAX = 10_000;
/** The files and sockets of the embedded database, which runs in this process. */
const DATABASE_FILES = 160;

export interface DevOptions {
  readonly config: Config;
  readonly logger: Logger;
  readonly database: DatabaseChoice;
  /** The only Merkle tree depths that get keys, during startup. If undefined, any depth gets them on first use. */
  readonly depths: readonly number[] | undefined;
  readonly signal?: AbortSignal;
  readonly onProgress?: (fraction: number, stage: string) => void;
}

export interface DevNetwork {
  readonly gatewayUrl: string;
  /** The key of the network's own user, if that user needs one. */
  readonly apiKey: string | undefined;
  readonly coordinatorUrl: string;
  readonly coordinatorGrpc: string;
  readonly workerUrl: string;
  readonly dataDir: string;
  readonly database: Pick<LocalDatabase, 'kind' | 'serverDir'>;
  /** Undefined for an external database, whose URL may contain a password. */
  readonly databaseUrl: string | undefined;
  /** A promise that rejects when the coordinator, the worker or the database fails. */
  readonly done: Promise<void>;
  close(): Promise<void>;
}

const PORT_KEYS = ['server.port', 'coordinator.grpc_port', 'coordinator.http_port', 'metrics.port'] as const;

/**
 * Checks the directory, the gateway's port and the ports that the user chose, so that the usual mistakes are reported
 * before any slow step. Rejects with `already_running` or `port_in_use`.
 */
export async function checkAvailable(config: Config, signal?: AbortSignal): Promise<void> {
  await checkDirectoryUnused(resolve(config.get('data.dir')), 'data.dir', signal);
  for (const key of PORT_KEYS) {
    if (mayMove(config, key) || (await isPortFree(config.get(key)))) continue;
    const remedy = `free it, or choose another port with --${flagOf(key)}`;
    throw new ZkraftError('port_in_use', `port ${config.get(key)} is in use`, { field: key, remedy });
  }
}

/** Returns whether a listener takes any free port if its own is in use. */
const mayMove = (config: Config, key: SettingKey): boolean =>
  key !== 'server.port' && config.sourceOf(key) === 'default';

/** Launches a service again, with port 0 for each listener that may move and could not bind its port. */
async function withFreePorts<T>(config: Config, launch: (config: Config) => Promise<T>): Promise<T> {
  try {
    return await launch(config);
  } catch (thrown) {
    const { code, field } = ZkraftError.from(thrown);
    const key = PORT_KEYS.find((name) => name === field);
    if (code !== 'port_in_use' || key === undefined || !mayMove(config, key) || config.get(key) === 0) throw thrown;
    return await withFreePorts(config.with(key, 0), launch);
  }
}

/**
 * Waits until the gateway's diagnosis knows of the leader and of the worker, which the leader publishes separately and in
 * any order. The wait is limited, because a drained worker never appears there.
 */
async function untilPublished(store: Store, signal: AbortSignal | undefined): Promise<void> {
  const deadlineMs = performance.now() + PUBLICATION_MS_MAX;
  while (performance.now() < deadlineMs && !signal?.aborted) {
    const { hasLeader, capacity } = await store.monitoring.healthFacts(false, true);
    if (hasLeader && capacity.length > 0) return;
    await sleep(10);
  }
}

/**
 * Starts the worker's prover, and a separate one for the gateway and the coordinator, so that their hashing and verification
 * calls do not queue behind the worker's proofs.
 */
async function startProvers(services: ServiceStack, { config, logger, signal }: DevOptions) {
  const light = await createLightProver(config);
  services.addClosable('light prover', () => light.close());
  const prover = await createWorkerProver(config, logger, signal);
  services.addClosable('prover', () => prover.close());
  return { light, prover };
}

export async function launchDev(options: DevOptions): Promise<DevNetwork> {
  const { config, logger, signal } = options;
  const dataDir = resolve(config.get('data.dir'));
  const services = new ServiceStack(logger);
  const step = (fraction: number, stage: string): void => {
    signal?.throwIfAborted();
    options.onProgress?.(fraction, stage);
  };
  await checkAvailable(config, signal);
  checkDataFormat(dataDir, 'data.dir');
  try {
    await createDataDirectory(dataDir, 'data.dir');
    const isNew = storedKind(postgresDir(dataDir)) === undefined;
    const database = startDatabase(services, {
      ...options,
      dir: dataDir,
      depths: options.depths ?? [],
      store: { maxConnections: config.get('database.max_open_conns'), s3: s3OptionsOf(config) },
      onProgress: (fraction, stage) => step(0.85 * fraction, stage),
    });
    // The provers start beside the database, unless it is new: V8 optimizes no WebAssembly that is compiled meanwhile.
    // See `withoutOptimizing` in src/dev/postgres/embedded.ts.
    if (isNew) await database;
    const provers = startProvers(services, options);
    // Wait for both even if one fails, so that `services` has all that must be closed.
    const afterDatabase = database.then(() => step(0.87, 'starting the prover'));
    await Promise.allSettled([afterDatabase, provers]);
    const { postgres, store, failed } = await database;
    const { light, prover } = await provers;
    const workerFiles = SERVICE_CONNECTIONS_MAX + THREAD_FILES * prover.threads;
    const otherFiles = workerFiles + THREAD_FILES * light.threads + (postgres.kind === 'embedded' ? DATABASE_FILES : 0);
    const connectionsMax = fitConnections([GATEWAY_FILES, COORDINATOR_FILES], config, logger, { otherFiles });

    // The gateway blocks the event loop while it compiles its schemas, which would time out the coordinator's queries.
    step(0.9, 'starting the gateway');
    const hasAllDepths = options.depths === undefined;
    const keyProvider = new OnDemandKeys({ dir: join(dataDir, 'artifacts'), store, logger, hasAllDepths });
    const gateway = services.add(await launchGateway(config, { store, logger, keyProvider, connectionsMax }));
    // This closes before the gateway, which would otherwise wait for the requests that wait for keys.
    services.addClosable('on-demand keys', () => keyProvider.close());
    step(0.94, 'starting the coordinator');
    const clusterConfig = await withWorkerToken(devClusterConfig(config));
    const coordinator = services.add(
      await withFreePorts(clusterConfig, (settings) =>
        launchCoordinator(settings, {
          store,
          verifier: light,
          logger,
          log: { dir: devRaftDir(dataDir), raftPort: 0 },
          connectionsMax,
        }),
      ),
    );
    step(0.97, 'starting the worker');
    const grpc = coordinator.addresses.grpc as string;
    const worker = services.add(
      await launchWorker(clusterConfig, {
        prover,
        logger,
        coordinatorAddresses: [grpc],
        limits: CLOSE_LIMITS,
        // Keep the ID across runs, so that a restart after a crash need not wait for the old ID's leases to expire.
        idSuffix: sha256Hex(dataDir).slice(0, 8),
      }),
    );
    step(0.98, 'loading the proving keys');
    await waitForWorkers(Promise.race([worker.ready, worker.done]), logger, signal);
    await untilPublished(store, signal);
    // Wait with the key until the coordinator has claimed the database. The next start refuses an unclaimed database with a key.
    const apiKey = await ensureOwnKey(dataDir, store, config);
    const gatewayUrl = gateway.addresses.http as string;
    const databaseUrl = postgres.kind === 'external' ? undefined : postgres.connectionString;
    const record: NetworkRecord = {
      pid: process.pid,
      gatewayUrl: gatewayUrl.replace(/\/\/(0\.0\.0\.0|\[?::\]?):/, '//127.0.0.1:'),
      databaseUrl,
    };
    const recordFile = join(dataDir, RECORD_FILES.dev);
    await replaceFile(recordFile, `${JSON.stringify(record, null, 2)}\n`);
    services.addClosable('record', () => rm(recordFile, { force: true }));
    step(1, 'ready');
    return {
      gatewayUrl,
      apiKey,
      coordinatorUrl: coordinator.addresses.http as string,
      coordinatorGrpc: grpc,
      workerUrl: worker.addresses.http as string,
      dataDir,
      database: postgres,
      databaseUrl,
      done: Promise.race([coordinator.done, worker.done, failed].filter((done) => done !== undefined)),
      close: () => services.close(),
    };
  } catch (error) {
    await services.close();
    throw error;
  }
}
