/** Starts the processes of `zkraft cluster up` on free ports for a benchmark. */
import { mkdtemp } from 'node:fs/promises';
import { join } from 'node:path';
import { Client } from 'pg';
import { isPortFree, ZkraftError } from '../../src/common/index.ts';
import { createLogger } from '../../src/common/logging/index.ts';
import { DEFAULT_SETTINGS } from '../../src/config/index.ts';
import { type ClusterOptions, launchCluster, type RunningCluster } from '../../src/dev/cluster/index.ts';
import type { BenchContext } from '../harness/benchmark.ts';
import { parentOf, type Usage, usageOf, usageWithChildren } from './usage.ts';

export interface DiskBytes {
  readonly tables: number;
  readonly wal: number;
}

export interface BenchCluster extends RunningCluster {
  /** The gRPC addresses of the coordinators. */
  readonly coordinators: readonly string[];
  /** A connection to the cluster's database. */
  readonly database: Client;
  /** Returns the size of the tables whose names begin with `prefix`, with their indexes, and the current WAL position. */
  diskBytes(prefix?: string): Promise<DiskBytes>;
  /** Returns the resource usage of the services and PostgreSQL by name. Omits processes that cannot be measured. */
  usage(): Map<string, Usage>;
}

export interface ClusterShape extends Pick<ClusterOptions, 'reusedKeysDir'> {
  /** Depths of the Merkle circuits to publish. */
  readonly depths: readonly number[];
  /** Threads of the one worker that generates real proofs. If undefined, the cluster has no worker. */
  readonly workerThreads?: number;
  readonly settings?: ClusterOptions['settings'];
  /** Called with the cluster's empty directory, before any process starts. */
  readonly prepare?: (dir: string) => Promise<void>;
}

const COORDINATORS = 3;
/** The Raft heartbeat timeout and election timeout, whose defaults are equal. */
export const RAFT_TIMEOUT_MS = DEFAULT_SETTINGS['coordinator.raft.election_timeout'];
/**
 * The benchmark looks for `block` consecutive free ports between `first` and `last`. This range is below Linux's
 * default range of ephemeral ports.
 */
const PORTS = { first: 21_000, last: 30_000, block: 60 } as const;

/** Returns the first port of a free block, which it tries at random. */
async function freePortBlock(): Promise<number> {
  const { first, last, block } = PORTS;
  for (let tries = 0; tries < 200; tries += 1) {
    const from = first + block * Math.floor((Math.random() * (last - first)) / block);
    const free = await Promise.all(Array.from({ length: block }, (_, i) => isPortFree(from + i)));
    if (free.every(Boolean)) return from;
  }
  throw new ZkraftError('port_in_use', `no block of ${block} consecutive free ports between ${first} and ${last}`);
}

/** Runs `body` on a new cluster in the work directory, and then stops the cluster. */
export async function withCluster<Result>(
  { depths, workerThreads, settings, prepare, reusedKeysDir }: ClusterShape,
  { workDir, main, signal, onProgress }: Pick<BenchContext, 'workDir' | 'main' | 'signal' | 'onProgress'>,
  body: (cluster: BenchCluster) => Promise<Result>,
): Promise<Result> {
  onProgress(0, 'starting the cluster');
  const dir = await mkdtemp(join(workDir, 'cluster-'));
  await prepare?.(dir);
  const first = await freePortBlock();
  const cluster = await launchCluster({
    dir,
    workers: workerThreads === undefined ? 0 : 1,
    workerConcurrency: workerThreads ?? 1,
    depths,
    reusedKeysDir,
    main,
    signal,
    onProgress: () => {},
    coordinators: COORDINATORS,
    ports: { gateway: first, grpc: first + 10, http: first + 20, raft: first + 30, worker: first + 40 },
    raftTimeout: `${RAFT_TIMEOUT_MS}ms`,
    // Disable rate limiting, because all requests come from one IP address and would exceed the per-client limit.
    settings: { ...settings, gateway: { rate_limit: { enabled: false }, ...settings?.gateway } },
    logger: createLogger({ level: 'warn', format: 'console', output: 'stderr' }),
  });
  const database = new Client({ connectionString: cluster.databaseUrl, application_name: 'zkraft bench' });
  // A lost connection fails the next query.
  database.on('error', () => {});
  try {
    await database.connect();
    const backend = await database.query<{ pid: number }>('SELECT pg_backend_pid() AS pid');
    const serverPid = parentOf(backend.rows[0]?.pid ?? 0);
    const diskBytes = async (prefix = ''): Promise<DiskBytes> => {
      const { rows } = await database.query<Record<keyof DiskBytes, string>>(
        `SELECT sum(pg_total_relation_size(relid)) AS tables, pg_current_wal_insert_lsn() - '0/0' AS wal
         FROM pg_stat_user_tables WHERE starts_with(relname, $1)`,
        [prefix],
      );
      return { tables: Number(rows[0]?.tables), wal: Number(rows[0]?.wal) };
    };
    const usage = (): Map<string, Usage> => {
      const all = cluster.processes.map(({ name }) => [name, usageOf(cluster.pidOf(name) ?? 0)] as const);
      all.push(['postgres', usageWithChildren(serverPid ?? 0)]);
      return new Map(all.flatMap(([name, used]) => (used ? [[name, used] as const] : [])));
    };
    const coordinators = Array.from({ length: COORDINATORS }, (_, i) => `127.0.0.1:${first + 10 + i}`);
    return await body({ ...cluster, coordinators, database, diskBytes, usage });
  } finally {
    await database.end();
    await cluster.close();
  }
}
