/**
 * Controls the client and worker processes, which are separate so that they do not share an event loop. When maximum
 * throughput is measured, `Load` forwards the workers' proof count to the client process, which uses the count to limit
 * the number of tasks in flight.
 */
import { join } from 'node:path';
import { setNiceness } from '../../src/dev/cluster/index.ts';
import { IpcProcess } from '../harness/child.ts';
import type { Statement } from './statements.ts';
import type { SubmitConfig, SubmitFigures } from './submitter.ts';

/**
 * Starts a child in its own session, like every other process of the cluster. Linux can divide CPU time between
 * sessions (autogroup scheduling), so processes that shared a session would each get less CPU time.
 */
const OWN_SESSION = { detached: true };

export interface ClientsConfig {
  readonly gatewayUrl: string;
  /** Leaves of each tree, as decimal strings. */
  readonly leaves: readonly (readonly string[])[];
}

export interface WorkersConfig {
  readonly dir: string;
  /** host:port of each coordinator. */
  readonly coordinators: readonly string[];
  readonly slots: number;
  readonly workers: readonly {
    readonly name: string;
    readonly certFile: string;
    readonly keyFile: string;
    readonly caFile: string;
  }[];
  readonly statements: readonly Statement[];
}

export type ClientsRequest =
  | { readonly kind: 'submit'; readonly config: SubmitConfig }
  | { readonly kind: 'proved'; readonly count: number }
  | { readonly kind: 'reset-in-flight'; readonly proved: number }
  | { readonly kind: 'close' };

export type WorkersRequest =
  | { readonly kind: 'workers'; readonly count: number }
  | { readonly kind: 'report-progress'; readonly on: boolean }
  | { readonly kind: 'proved' | 'close' };

export class Load {
  readonly #clients: IpcProcess<ClientsRequest>;
  readonly #workers: IpcProcess<WorkersRequest>;

  private constructor(clients: IpcProcess<ClientsRequest>, workers: IpcProcess<WorkersRequest>) {
    this.#clients = clients;
    this.#workers = workers;
  }

  static async start({ gatewayUrl, ...config }: WorkersConfig & { readonly gatewayUrl: string }): Promise<Load> {
    const leaves = config.statements.map((statement) => statement.leaves);
    const clients = await IpcProcess.start<ClientsRequest>({
      name: 'the client process',
      script: new URL('./clients-process.js', import.meta.url),
      forkOptions: OWN_SESSION,
      configFile: join(config.dir, 'clients.json'),
      config: { gatewayUrl, leaves } satisfies ClientsConfig,
    });
    try {
      const workers = await IpcProcess.start<WorkersRequest>({
        name: 'the worker process',
        script: new URL('./workers-process.js', import.meta.url),
        forkOptions: OWN_SESSION,
        configFile: join(config.dir, 'workers.json'),
        config: config satisfies WorkersConfig,
        onNotification: (count) => void clients.request({ kind: 'proved', count: Number(count) }).catch(() => {}),
        // Lower the scheduling priority, as `cluster up` does for its workers.
        started: (pid) => void setNiceness(pid, 'worker'),
      });
      return new Load(clients, workers);
    } catch (error) {
      await clients.close({ kind: 'close' });
      throw error;
    }
  }

  get pids(): { readonly clients: number; readonly workers: number } {
    return { clients: this.#clients.pid, workers: this.#workers.pid };
  }

  /** Starts workers until there are at least `count`, and returns the total number of workers. */
  async workers(count: number): Promise<number> {
    return Number(await this.#workers.request({ kind: 'workers', count }));
  }

  async submit(config: SubmitConfig): Promise<SubmitFigures> {
    if (config.rate !== undefined) return (await this.#clients.request({ kind: 'submit', config })) as SubmitFigures;
    await this.#workers.request({ kind: 'report-progress', on: true });
    const figures = (await this.#clients.request({ kind: 'submit', config })) as SubmitFigures;
    await this.#workers.request({ kind: 'report-progress', on: false });
    return figures;
  }

  /** Resets the clients' count of tasks in flight. Call this method when all submitted tasks have finished. */
  async resetInFlight(): Promise<void> {
    const proved = Number(await this.#workers.request({ kind: 'proved' }));
    await this.#clients.request({ kind: 'reset-in-flight', proved });
  }

  async close(): Promise<void> {
    await Promise.all([this.#clients.close({ kind: 'close' }), this.#workers.close({ kind: 'close' })]);
  }
}
