/**
 * The components of a test network, each of which can be started, stopped, killed and paused.
 *
 * A start is retried if a dependency is unavailable (exit code 4). Nothing else is restarted automatically: any other
 * unexpected exit of a service fails the test.
 */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { childrenOf } from '../../../bench/cluster/usage.ts';
import { type PrivatePostgres, startPrivatePostgres } from '../../../src/dev/postgres/index.ts';
import { removePrivatePostgres } from '../remove-postgres.ts';
import { HANG_TIMEOUT_MS, type OutputEvent, send, type TestProcess } from './process.ts';

export const COORDINATORS = ['coordinator-1', 'coordinator-2', 'coordinator-3'] as const;
export const WORKERS = ['worker-1', 'worker-2'] as const;
export const COMPONENT_NAMES = [...WORKERS, ...COORDINATORS, 'gateway', 'postgres'] as const;
/** A component name. `gateway-2` and `gateway-3` exist only in networks with that many gateways. */
export type ComponentName = (typeof COMPONENT_NAMES)[number] | 'gateway-2' | 'gateway-3';

export interface Component {
  readonly name: ComponentName;
  /** Number of starts that were retried because a dependency was unavailable. */
  readonly startRetries: number;
  readonly isRunning: boolean;
  /** Starts the component and waits until it is ready. */
  start(): Promise<void>;
  /** Sends SIGKILL at once, and then waits for the exit. */
  kill(): Promise<void>;
  /** Sends SIGSTOP to all of the component's processes. */
  pause(): void;
  resume(): void;
  /** Stops the component gracefully. Rejects unless a service exits with code 0. */
  stop(): Promise<void>;
}

const START_RETRY_MS = 500;
/** CLI exit code for an unavailable dependency. */
export const EXIT_UNREACHABLE = 4;

/** A `zkraft coordinator`, `zkraft gateway` or `zkraft worker` process. */
export class ServiceComponent implements Component {
  readonly name: ComponentName;
  startRetries = 0;
  readonly #spawn: () => TestProcess;
  readonly #onUnexpectedExit: (error: Error) => void;
  #process: TestProcess | undefined;
  #exitExpected = true;

  constructor(name: ComponentName, spawn: () => TestProcess, onUnexpectedExit: (error: Error) => void) {
    this.name = name;
    this.#spawn = spawn;
    this.#onUnexpectedExit = onUnexpectedExit;
  }

  get isRunning(): boolean {
    return this.#process?.hasExited === false;
  }

  /** The process ID, or 0 if the service is not running. */
  get pid(): number {
    return this.#process?.hasExited === false ? this.#process.pid : 0;
  }

  /** The service's last `ready` event or, for a worker, `started` event, which contains its addresses. */
  get ready(): OutputEvent {
    return this.#process?.ready ?? {};
  }

  async start(): Promise<void> {
    const deadlineMs = performance.now() + HANG_TIMEOUT_MS;
    for (;;) {
      const service = this.#spawn();
      this.#process = service;
      try {
        await service.untilReady(['started', 'ready']);
        this.#exitExpected = false;
        void service.exited.then(() => {
          if (!this.#exitExpected) this.#onUnexpectedExit(service.failure(`exited unexpectedly as ${this.name}`));
        });
        return;
      } catch (error) {
        if ((await service.exited) !== EXIT_UNREACHABLE || performance.now() > deadlineMs) throw error;
      }
      this.startRetries += 1;
      await sleep(START_RETRY_MS);
    }
  }

  async kill(): Promise<void> {
    this.#exitExpected = true;
    await this.#process?.kill();
  }

  pause(): void {
    this.#process?.signal('SIGSTOP');
  }

  resume(): void {
    this.#process?.signal('SIGCONT');
  }

  async stop(): Promise<void> {
    const service = this.#process;
    if (service === undefined || service.hasExited) return;
    this.#exitExpected = true;
    if ((await service.stop()) !== 0) throw service.failure(`did not stop cleanly as ${this.name}`);
  }
}

/** A private PostgreSQL server. Faults apply to the postmaster and all its backends. */
export class PostgresComponent implements Component {
  readonly name = 'postgres';
  readonly startRetries = 0;
  /** The connection string, which stays the same across restarts. */
  connectionString = '';
  /** The data directory. Tests may replace it while the server is stopped. */
  dataDir = '';
  readonly #dir: string;
  readonly #closed: AbortSignal;
  #server: PrivatePostgres | undefined;
  #starting: Promise<unknown> = Promise.resolve();

  /** Aborting `closed` cancels a start that is in progress, and prevents later ones. */
  constructor(dir: string, closed: AbortSignal) {
    this.#dir = dir;
    this.#closed = closed;
  }

  get isRunning(): boolean {
    return this.#server !== undefined;
  }

  async start(): Promise<void> {
    const starting = startPrivatePostgres({ dir: this.#dir, durable: false, signal: this.#closed });
    this.#starting = starting.catch(() => {});
    this.#server = await starting;
    this.dataDir = join(this.#server.serverDir, 'data');
    this.connectionString ||= this.#server.connectionString;
    assert.equal(this.#server.connectionString, this.connectionString, 'a restart changed the connection string');
  }

  async kill(): Promise<void> {
    this.#signal('SIGKILL');
    await this.stop();
  }

  pause(): void {
    this.#signal('SIGSTOP');
  }

  resume(): void {
    this.#signal('SIGCONT');
  }

  /** Performs a fast shutdown, like `pg_ctl stop`. */
  async stop(): Promise<void> {
    await this.#starting;
    await this.#server?.stop();
    this.#server = undefined;
  }

  /** Deletes the data of the stopped server. */
  async remove(): Promise<void> {
    await removePrivatePostgres(this.#dir);
  }

  #signal(signal: NodeJS.Signals): void {
    if (this.#server === undefined) return;
    const { pid } = this.#server;
    // Pause the postmaster first, so that it cannot fork new backends, and signal it last, so that it keeps its children.
    send(pid, 'SIGSTOP');
    for (const target of [...childrenOf(pid), pid]) send(target, signal);
  }
}

/**
 * Copies the data directory of a stopped PostgreSQL server, preserving the owner and modes that PostgreSQL requires.
 */
export function copyData(from: string, to: string): void {
  execFileSync('cp', ['-Rp', from, to]);
}
