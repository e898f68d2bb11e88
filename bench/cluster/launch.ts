/** Starts the processes of `zkraft cluster up` on free ports for a benchmark. */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { freePortBlock, ZkraftError } from '../../src/common/index.ts';
import { createLogger } from '../../src/common/logging/index.ts';
import { type ClusterOptions, launchCluster, type RunningCluster } from '../../src/dev/cluster/index.ts';
import { BenchDatabase } from './database.ts';

export interface BenchCluster extends RunningCluster {
  /** The gRPC addresses of the coordinators. */
  readonly coordinators: readonly string[];
}

const COORDINATORS = 3;
/** The Raft heartbeat timeout and election timeout. */
export const RAFT_TIMEOUT_MS = 1_000;
/**
 * The benchmark looks for `block` consecutive free ports between `first` and `last`. This range is below Linux's
 * default range of ephemeral ports.
 */
const PORTS = { first: 21_000, last: 30_000, block: 60 } as const;

export async function launchBenchCluster(
  options: Pick<ClusterOptions, 'dir' | 'workers' | 'workerConcurrency' | 'depths' | 'main' | 'signal' | 'onProgress'>,
  requiresKeys = false,
): Promise<BenchCluster> {
  const first = await freePortBlock(PORTS.first, PORTS.last, PORTS.block);
  if (first === undefined) {
    throw new ZkraftError(
      'port_in_use',
      `no block of ${PORTS.block} consecutive free ports between ${PORTS.first} and ${PORTS.last}`,
    );
  }
  const cluster = await launchCluster({
    ...options,
    coordinators: COORDINATORS,
    ports: { gateway: first, grpc: first + 10, http: first + 20, raft: first + 30, worker: first + 40 },
    raftTimeout: `${RAFT_TIMEOUT_MS}ms`,
    // Disable rate limiting, because all requests come from one IP address and would exceed the per-client limit.
    settings: { gateway: { rate_limit: { enabled: false }, ...(requiresKeys && { auth: { mode: 'keys' } }) } },
    logger: createLogger({ level: 'warn', format: 'console', output: 'stderr' }),
  });
  return { ...cluster, coordinators: Array.from({ length: COORDINATORS }, (_, i) => `127.0.0.1:${first + 10 + i}`) };
}

/** Runs `body` on a temporary cluster with one worker that generates real proofs, and then removes the cluster. */
export async function withProvingCluster<Result>(
  { threads, depths, requiresKeys }: { threads: number; depths: readonly number[]; requiresKeys?: boolean },
  context: Pick<ClusterOptions, 'main' | 'signal'> & Partial<Pick<ClusterOptions, 'onProgress'>>,
  body: (cluster: BenchCluster, database: BenchDatabase) => Promise<Result>,
): Promise<Result> {
  const { main, signal } = context;
  const dir = await mkdtemp(join(tmpdir(), 'zkraft-bench-'));
  let cluster: BenchCluster | undefined;
  let database: BenchDatabase | undefined;
  try {
    cluster = await launchBenchCluster(
      {
        dir,
        workers: 1,
        workerConcurrency: threads,
        depths,
        main,
        signal,
        onProgress: (_, stage) => context.onProgress?.(0, stage),
      },
      requiresKeys,
    );
    database = await BenchDatabase.open(cluster.databaseUrl);
    return await body(cluster, database);
  } catch (error) {
    throw signal?.aborted ? new ZkraftError('cancelled', 'the benchmark was cancelled') : error;
  } finally {
    await database?.close();
    await cluster?.close();
    await rm(dir, { recursive: true, force: true, maxRetries: 3 });
  }
}
