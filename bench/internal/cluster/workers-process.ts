/** The worker process: runs production workers that share one `PrecomputedProver`. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { ChannelCredentials } from '@grpc/grpc-js';
import { VERSION } from '../../../src/common/index.ts';
import { createLogger } from '../../../src/common/logging/index.ts';
import { type CircuitArtifacts, loadCircuit, openDirectoryArtifacts } from '../../../src/prover/internal.ts';
import { type Clock, startWorker, type Worker } from '../../../src/worker/index.ts';
import { notify, serve } from '../../harness/child.ts';
import { ConnectionTurns } from './connection-turns.ts';
import { PrecomputedProver } from './precomputed-prover.ts';
import type { Statement } from './statements.ts';

interface WorkerFiles extends Readonly<Record<'name' | 'certFile' | 'keyFile' | 'caFile', string>> {
  /** Directory for the worker's key and downloads. Default: it keeps no key, and reads the cluster's artifacts. */
  readonly dataDir?: string;
}

interface WorkersConfig {
  readonly dir: string;
  /** host:port of each coordinator. */
  readonly coordinators: readonly string[];
  readonly slots: number;
  /** See `PrecomputedProver`. */
  readonly proofMs?: number;
  /** Memory that each worker offers. Default: what this machine has. */
  readonly memoryBytes?: number;
  readonly workers: readonly WorkerFiles[];
  readonly statements: readonly Statement[];
}

/**
 * Interval at which this process sends its proof count to the parent. The clients use the count to limit the tasks in
 * flight. That limit is in the hundreds, so a slightly stale count does not leave the workers idle.
 */
const PROGRESS_INTERVAL_MS = 20;

let config: WorkersConfig;
let prover: PrecomputedProver;
const logger = createLogger({ level: 'error', format: 'console', output: 'stderr' });
const workers = new ConnectionTurns();
let added = 0;
/**
 * Loaded circuits by digest. The workers share this cache, because loading a circuit includes a slow validation of the
 * proving key.
 */
const circuits = new Map<string, Promise<CircuitArtifacts>>();
let progressTimer: NodeJS.Timeout | undefined;

async function start(n: number, clock: Clock): Promise<Worker> {
  const { certFile, keyFile, caFile, name, dataDir } = config.workers[n] ?? unknownWorker(n);
  const credentials = ChannelCredentials.createSsl(readFileSync(caFile), readFileSync(keyFile), readFileSync(certFile));
  return await startWorker({
    id: name,
    coordinatorAddresses: config.coordinators,
    prover,
    concurrency: config.slots,
    artifacts: await openDirectoryArtifacts(join(dataDir ?? config.dir, 'artifacts')),
    ...(dataDir && { keyDir: dataDir }),
    ...(config.memoryBytes && { memoryBytes: config.memoryBytes }),
    access: () => ({ credentials }),
    loadCircuit: (artifacts, pinned) => {
      const loading = circuits.get(pinned.digest) ?? loadCircuit(artifacts, pinned);
      circuits.set(pinned.digest, loading);
      return loading;
    },
    clock,
    softwareVersion: VERSION,
    logger: logger.child({ worker_id: name }),
  });
}

const unknownWorker = (n: number): never => {
  throw new Error(`there is no certificate for worker ${n}`);
};

const methods = {
  start(given: WorkersConfig): void {
    config = given;
    prover = new PrecomputedProver(config.statements, config.slots, config.proofMs);
  },
  addWorkers(total: number): void {
    for (; added < total; added += 1) workers.add(String(added), start.bind(undefined, added));
  },
  connections: () => workers.report(),
  proved: () => prover.proofCount,
  itemsPerAssignment: () => prover.proofCount / prover.callCount,
  reportProgress(isOn: boolean): void {
    clearInterval(progressTimer);
    if (isOn) progressTimer = setInterval(() => notify(prover.proofCount), PROGRESS_INTERVAL_MS);
  },
  close: () => workers.close(),
};
export type WorkersMethods = typeof methods;
serve(methods);
