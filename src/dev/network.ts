/**
 * Runs `zkraft dev`: a gateway, a coordinator and a worker in one process, with a private PostgreSQL server.
 *
 * The services run the same code as in production and communicate over real SQL, gRPC and HTTP connections. Data is
 * stored under `data.dir`.
 */
import { join, resolve } from 'node:path';
import { type Logger, makeDirectory, sha256Hex, ZkraftError } from '../common/index.ts';
import type { Config } from '../config/index.ts';
import { launchCoordinator } from '../launch/coordinator.ts';
import { launchGateway } from '../launch/gateway.ts';
import { ServiceGroup, waitForWorkers } from '../launch/lifecycle.ts';
import { createLightProver } from '../launch/light-prover.ts';
import { s3OptionsOf } from '../launch/s3.ts';
import { createWorkerProver, launchWorker } from '../launch/worker.ts';
import { migrate } from '../store/index.ts';
import { checkDataFormat, openStoreWithKeyFile, publishKeys } from './data-directory.ts';
import { startPrivatePostgres } from './postgres/index.ts';
import { TransitionKeys } from './transition-keys.ts';

/**
 * Short worker shutdown timeouts, so that `zkraft dev` exits soon after Ctrl-C. Unfinished tasks are retried after the
 * next start.
 */
const CLOSE_LIMITS = { drainMs: 1_000, flushMs: 1_000 };

export interface DevOptions {
  readonly config: Config;
  readonly logger: Logger;
  /** Merkle tree depths for which keys are published during startup. */
  readonly depths: readonly number[];
  readonly signal?: AbortSignal;
  readonly onProgress?: (fraction: number, stage: string) => void;
}

export interface DevNetwork {
  readonly gatewayUrl: string;
  readonly coordinatorUrl: string;
  readonly coordinatorGrpc: string;
  readonly workerUrl: string;
  readonly dataDir: string;
  readonly databaseUrl: string;
  /** A promise that rejects when the coordinator or the worker fails, or PostgreSQL cannot be restarted. */
  readonly done: Promise<void>;
  close(): Promise<void>;
}

export async function launchDev(options: DevOptions): Promise<DevNetwork> {
  const { config, logger, signal } = options;
  const dataDir = resolve(config.get('data.dir'));
  checkDataFormat(dataDir, 'raft', 'data-dir');
  const group = new ServiceGroup(logger);
  const step = (fraction: number, stage: string): void => {
    signal?.throwIfAborted();
    options.onProgress?.(fraction, stage);
  };
  try {
    await createDataDirectory(dataDir);
    step(0, 'starting PostgreSQL');
    const abortable = signal === undefined ? {} : { signal };
    const postgres = await startPrivatePostgres({
      dir: join(dataDir, 'postgres'),
      restart: true,
      logger,
      ...abortable,
    });
    group.addClosable('postgres', () => postgres.stop());
    const postgresExited = postgres.exited.then((): never => {
      throw new ZkraftError(
        'postgres_failed',
        `the private PostgreSQL server in ${dataDir} keeps exiting; see postgres/postgres.log there`,
      );
    });
    // Prevent an unhandled rejection: the promise also rejects during a normal shutdown, when it may have no handler.
    postgresExited.catch(() => {});
    step(0.05, 'migrating the database');
    await migrate(postgres.connectionString, 'up');
    const store = await openStoreWithKeyFile(dataDir, {
      connectionString: postgres.connectionString,
      maxConnections: config.get('database.max_open_conns'),
      s3: s3OptionsOf(config),
      logger,
    });
    group.addClosable('store', () => store.close());

    await publishKeys({
      dir: join(dataDir, 'artifacts'),
      store,
      depths: options.depths,
      onProgress: (fraction, stage) => options.onProgress?.(0.1 + 0.75 * fraction, stage),
      ...abortable,
    });
    step(0.87, 'starting the prover');
    // The gateway and the coordinator share a separate prover, so that their hashing and verification jobs do not queue
    // behind the worker's proofs.
    const light = await createLightProver(config);
    group.addClosable('light prover', () => light.close());
    const prover = await createWorkerProver(config, logger);
    group.addClosable('prover', () => prover.close());

    step(0.9, 'starting the coordinator');
    const coordinator = group.add(
      await launchCoordinator(config, {
        store,
        verifier: light,
        logger,
        log: { dir: join(dataDir, 'raft'), raftPort: 0 },
      }),
    );
    step(0.94, 'starting the gateway');
    const transitionKeys = new TransitionKeys(join(dataDir, 'artifacts'), store, logger);
    group.addClosable('transition keys', () => transitionKeys.close());
    const gateway = group.add(await launchGateway(config, { store, logger, provideKeys: transitionKeys.provide }));
    step(0.97, 'starting the worker');
    const grpc = coordinator.addresses.grpc as string;
    const worker = group.add(
      await launchWorker(config, {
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
    step(1, 'ready');
    return {
      gatewayUrl: gateway.addresses.http as string,
      coordinatorUrl: coordinator.addresses.http as string,
      coordinatorGrpc: grpc,
      workerUrl: worker.addresses.http as string,
      dataDir,
      databaseUrl: postgres.connectionString,
      done: Promise.race([coordinator.done, worker.done, postgresExited].filter((done) => done !== undefined)),
      close: () => group.close(),
    };
  } catch (error) {
    await group.close();
    throw error;
  }
}

async function createDataDirectory(dir: string): Promise<void> {
  try {
    await makeDirectory(dir, 0o700);
  } catch (cause) {
    throw new ZkraftError('config_invalid', `cannot create data.dir ${dir}: ${(cause as Error).message}`, {
      field: 'data.dir',
      cause,
    });
  }
}
