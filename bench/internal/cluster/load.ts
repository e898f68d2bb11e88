/**
 * Synthetic load for a cluster: HTTP clients, and production workers that return precomputed proofs. Clients and workers
 * are separate processes, so that they do not share an event loop.
 */
import { join } from 'node:path';
import { writeCertificate } from '../../../src/deploy/certs.ts';
import { setNiceness } from '../../../src/dev/cluster/index.ts';
import type { BenchCluster } from '../../cluster/launch.ts';
import { type Usage, usageOf } from '../../cluster/usage.ts';
import { Child } from '../../harness/child.ts';
import type { ClientsMethods } from './clients-process.ts';
import { drain } from './queries.ts';
import { proveStatements } from './statements.ts';
import type { SubmitConfig, SubmitFigures } from './submitter.ts';
import type { WorkersMethods } from './workers-process.ts';

/** Concurrent tasks per worker. */
const SLOTS = 16;
const CERTIFICATE_DAYS = 2;
const DRAIN_MS_MAX = 60_000;

/** Issues a worker's certificate from the CA of the cluster in `dir`. */
export async function issueWorker(dir: string, name: string) {
  const certs = join(dir, 'certs', 'grpc');
  const options = { dir: certs, force: true, now: new Date(), days: CERTIFICATE_DAYS };
  const { certFile, keyFile } = await writeCertificate(name, [], options);
  return { name, certFile, keyFile, caFile: join(certs, 'ca.crt') };
}

export class Load {
  readonly #cluster: BenchCluster;
  readonly #signal: AbortSignal;
  readonly #clients: Child<ClientsMethods>;
  readonly #workers: Child<WorkersMethods>;

  /** Starts the two processes. Call `prepare` next, and `close` at the end. Aborting `signal` kills both. */
  constructor(cluster: BenchCluster, signal: AbortSignal) {
    this.#cluster = cluster;
    this.#signal = signal;
    const script = (name: string) => new URL(`./${name}-process.js`, import.meta.url);
    this.#clients = new Child({ name: 'the client process', script: script('clients'), signal, showsErrors: true });
    this.#workers = new Child({
      name: 'the worker process',
      script: script('workers'),
      signal,
      showsErrors: true,
      // The clients use the workers' proof count to limit the number of tasks in flight.
      onNotification: (count) => void this.#clients.call('setProved', Number(count)).catch(() => {}),
    });
    // Lower the scheduling priority, as `cluster up` does for its workers.
    if (this.#workers.pid !== 0) void setNiceness(this.#workers.pid, 'worker');
  }

  /** Precomputes the proofs and issues certificates for `workersMax` workers. The cluster must have published `DEPTH`. */
  async prepare(workersMax: number): Promise<void> {
    const { dir, gatewayUrl, coordinators } = this.#cluster;
    const statements = await proveStatements(join(dir, 'artifacts'), this.#signal);
    const workers = await Promise.all(Array.from({ length: workersMax }, (_, i) => issueWorker(dir, `bench-${i + 1}`)));
    await this.#clients.call('start', { gatewayUrl, leaves: statements.map(({ leaves }) => leaves) });
    await this.#workers.call('start', { dir, coordinators, slots: SLOTS, workers, statements });
  }

  /** Starts workers until there are `total`, without waiting for them to register. */
  addWorkers(total: number): Promise<void> {
    return this.#workers.call('addWorkers', total);
  }

  /** See `ConnectionTurns.report`. */
  connections() {
    return this.#workers.call('connections');
  }

  async submit(config: SubmitConfig): Promise<SubmitFigures> {
    if (config.rate !== undefined) return await this.#clients.call('submit', config);
    await this.#workers.call('reportProgress', true);
    const figures = await this.#clients.call('submit', config);
    await this.#workers.call('reportProgress', false);
    return figures;
  }

  /** Waits until every accepted task has finished. */
  async drain(): Promise<void> {
    await drain(this.#cluster.database, DRAIN_MS_MAX, this.#signal);
    await this.#clients.call('resetInFlight', await this.#workers.call('proved'));
  }

  /** Returns the resource usage of the cluster's processes and of these two, by name. */
  usage(): ReadonlyMap<string, Usage> {
    const usages = this.#cluster.usage();
    for (const [name, { pid }] of Object.entries({ clients: this.#clients, workers: this.#workers })) {
      const used = usageOf(pid);
      if (used) usages.set(name, used);
    }
    return usages;
  }

  async close(): Promise<void> {
    await Promise.all([this.#clients.close(), this.#workers.close()]);
  }
}
