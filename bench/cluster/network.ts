/** The system under test: the processes of `zkraft cluster up`, with the benchmark's clients and workers. */

import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { ZkraftError } from '../../src/common/index.ts';
import { writeCertificate } from '../../src/dev/certs/index.ts';
import type { RunningCluster } from '../../src/dev/cluster/index.ts';
import { BenchDatabase } from './database.ts';
import { launchBenchCluster } from './launch.ts';
import { Load } from './load.ts';
import { proveStatements } from './statements.ts';
import { DEPTH } from './tree-shape.ts';
import { type Usage, usageOf, usageWithChildren } from './usage.ts';

export interface NetworkOptions {
  readonly dir: string;
  readonly workersMax: number;
  readonly main: { readonly command: string; readonly args: readonly string[] };
  readonly signal: AbortSignal;
  readonly onStage: (stage: string) => void;
}

/** Concurrent tasks per worker. */
const SLOTS = 16;
const LEADER_MS_MAX = 30_000;
const POLL_MS = 50;
const CERTIFICATE_DAYS = 2;

export class BenchNetwork {
  readonly #cluster: RunningCluster;
  readonly database: BenchDatabase;
  readonly load: Load;
  readonly #serverPid: number | undefined;

  private constructor(cluster: RunningCluster, database: BenchDatabase, load: Load, serverPid: number | undefined) {
    this.#cluster = cluster;
    this.database = database;
    this.load = load;
    this.#serverPid = serverPid;
  }

  static async start({ dir, workersMax, main, signal, onStage }: NetworkOptions): Promise<BenchNetwork> {
    const cluster = await launchBenchCluster({
      dir,
      workers: 0,
      workerConcurrency: 1,
      depths: [DEPTH],
      main,
      signal,
      onProgress: (_, stage) => onStage(stage),
    });
    let database: BenchDatabase | undefined;
    try {
      onStage('precomputing proofs');
      const statements = await proveStatements(join(dir, 'artifacts'), signal);
      onStage('starting clients and workers');
      const certs = join(dir, 'certs', 'grpc');
      const workers = await Promise.all(
        Array.from({ length: workersMax }, async (_, i) => {
          const name = `bench-${i + 1}`;
          const issueOptions = { dir: certs, force: false, now: new Date(), days: CERTIFICATE_DAYS };
          const { certFile, keyFile } = await writeCertificate(name, ['localhost'], issueOptions);
          return { name, certFile, keyFile, caFile: join(certs, 'ca.crt') };
        }),
      );
      database = await BenchDatabase.open(cluster.databaseUrl);
      const { gatewayUrl, coordinators } = cluster;
      const load = await Load.start({ dir, gatewayUrl, coordinators, slots: SLOTS, workers, statements });
      return new BenchNetwork(cluster, database, load, await database.serverPid());
    } catch (error) {
      await database?.close();
      await cluster.close();
      throw error;
    }
  }

  /** Returns resource usage by process name. Omits processes that are down or cannot be measured. */
  usage(): ReadonlyMap<string, Usage> {
    const used = new Map<string, Usage>();
    const note = (name: string, usage: Usage | undefined): void => void (usage && used.set(name, usage));
    for (const { name } of this.#cluster.processes) note(name, usageOf(this.#cluster.pidOf(name) ?? 0));
    if (this.#serverPid !== undefined) note('postgres', usageWithChildren(this.#serverPid));
    for (const [name, pid] of Object.entries(this.load.pids)) note(name, usageOf(pid));
    return used;
  }

  /** Kills the leader with SIGKILL. The cluster supervisor restarts the process. */
  async killLeader(): Promise<void> {
    const endMs = performance.now() + LEADER_MS_MAX;
    while (performance.now() < endMs) {
      for (const { name, url, kind } of this.#cluster.processes) {
        if (kind === 'coordinator' && (await isLeader(url))) return this.#cluster.kill(name);
      }
      await sleep(POLL_MS);
    }
    throw new ZkraftError('bench_failed', `no coordinator became leader within ${LEADER_MS_MAX} ms`);
  }

  async close(): Promise<void> {
    await this.load.close();
    await this.database.close();
    await this.#cluster.close();
  }
}

async function isLeader(url: string): Promise<boolean> {
  try {
    const response = await fetch(`${url}/health`, { signal: AbortSignal.timeout(1_000) });
    const { raft } = (await response.json()) as { raft?: { is_leader?: boolean } };
    return raft?.is_leader === true;
  } catch {
    return false;
  }
}
