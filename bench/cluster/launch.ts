/** Starts the processes of `zkraft cluster up` on free ports for a benchmark. */
import { mkdtemp } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { createClient } from '../../src/client/index.ts';
import { freePortBlock, ZkraftError } from '../../src/common/index.ts';
import { createLogger } from '../../src/common/logging/index.ts';
import { DEFAULT_SETTINGS } from '../../src/config/index.ts';
import { raftStates } from '../../src/dev/cluster/control.ts';
import { type ClusterOptions, launchCluster, type RunningCluster } from '../../src/dev/cluster/index.ts';
import { DEFAULT_SCOPES, newApiKey, openStore } from '../../src/store/index.ts';
import { type BenchContext, failure } from '../harness/benchmark.ts';
import { BenchDatabase } from './database.ts';
import { type Usage, usageOf, usageWithChildren } from './usage.ts';

export interface BenchCluster extends RunningCluster {
  /** The gRPC addresses of the coordinators. */
  readonly coordinators: readonly string[];
  readonly database: BenchDatabase;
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

const LEADER_MS_MAX = 60_000;
const POLL_MS = 50;

/** Runs `body` on a new cluster in the work directory, and then stops the cluster. */
export async function withCluster<Result>(
  { depths, workerThreads, settings, prepare, reusedKeysDir }: ClusterShape,
  { workDir, main, signal, onProgress }: Pick<BenchContext, 'workDir' | 'main' | 'signal' | 'onProgress'>,
  body: (cluster: BenchCluster) => Promise<Result>,
): Promise<Result> {
  onProgress(0, 'starting the cluster');
  const dir = await mkdtemp(join(workDir, 'cluster-'));
  await prepare?.(dir);
  const first = await freePortBlock(PORTS.first, PORTS.last, PORTS.block);
  if (first === undefined) {
    throw new ZkraftError(
      'port_in_use',
      `no block of ${PORTS.block} consecutive free ports between ${PORTS.first} and ${PORTS.last}`,
    );
  }
  const cluster = await launchCluster({
    dir,
    workers: workerThreads === undefined ? 0 : 1,
    workerConcurrency: workerThreads ?? 1,
    depths,
    ...(reusedKeysDir !== undefined && { reusedKeysDir }),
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
  let database: BenchDatabase | undefined;
  try {
    database = await BenchDatabase.open(cluster.databaseUrl);
    const serverPid = await database.serverPid();
    const usage = (): Map<string, Usage> => {
      const all = cluster.processes.map(({ name }) => [name, usageOf(cluster.pidOf(name) ?? 0)] as const);
      all.push(['postgres', usageWithChildren(serverPid ?? 0)]);
      return new Map(all.flatMap(([name, used]) => (used ? [[name, used] as const] : [])));
    };
    const coordinators = Array.from({ length: COORDINATORS }, (_, i) => `127.0.0.1:${first + 10 + i}`);
    return await body({ ...cluster, coordinators, database, usage });
  } finally {
    await database?.close();
    await cluster.close();
  }
}

/** Creates an owner's API key, sets its weight, and returns the key and a client. */
export async function addOwner({ databaseUrl, gatewayUrl }: BenchCluster, owner: string, weight = 1) {
  const store = await openStore({ connectionString: databaseUrl });
  try {
    const { key: apiKey, hash } = newApiKey();
    const by = { actor: 'bench', requestId: 'bench' };
    await store.keys.create({ name: owner, hash, scopes: DEFAULT_SCOPES }, by);
    await store.owners.update(owner, { weight }, by);
    return { apiKey, client: createClient({ url: gatewayUrl, apiKey }) };
  } finally {
    await store.close();
  }
}

/** Waits until one coordinator leads and the others follow, and returns the leader's name. */
export async function settledLeader({ processes }: BenchCluster, signal: AbortSignal): Promise<string> {
  const coordinators = processes.filter(({ kind }) => kind === 'coordinator');
  const endMs = performance.now() + LEADER_MS_MAX;
  while (performance.now() < endMs) {
    const states = await raftStates(coordinators.map(({ url }) => url));
    const leader = coordinators[states.indexOf('Leader')];
    if (leader && states.filter((state) => state !== 'Follower').length === 1) return leader.name;
    await sleep(POLL_MS, undefined, { signal });
  }
  throw failure(`the coordinators did not agree on a leader within ${LEADER_MS_MAX} ms`);
}
