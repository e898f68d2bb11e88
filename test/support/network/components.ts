/**
 * The components of a test network, each of which can be started, stopped, killed and paused.
 *
 * As under a process supervisor, a start is retried if a dependency is unavailable (exit code 4). Any other unexpected
 * exit of a service fails the scenario.
 */

import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { PACKAGE_ROOT } from '../../../src/common/index.ts';
import { childrenOf, type ManagedProcess, type OutputEvent, type ProcessRegistry, send } from './process.ts';

export const COORDINATORS = ['coordinator-1', 'coordinator-2', 'coordinator-3'] as const;
export const COMPONENT_NAMES = ['worker-1', 'worker-2', ...COORDINATORS, 'gateway', 'postgres'] as const;
/** A component name. `gateway-2` exists only in networks with two gateways. */
export type ComponentName = (typeof COMPONENT_NAMES)[number] | 'gateway-2';

export interface Component {
  readonly name: ComponentName;
  /** Number of starts that were retried because a dependency was unavailable. */
  readonly startRetries: number;
  readonly isRunning: boolean;
  /** Starts the component and waits until it is ready. */
  start(): Promise<void>;
  /** Sends SIGKILL and waits for the exit. */
  kill(): Promise<void>;
  /** Sends SIGSTOP to all of the component's processes. */
  pause(): void;
  resume(): void;
  /** Stops the component gracefully. Rejects unless the process exits with code 0. */
  stop(): Promise<void>;
}

export const MAIN = join(PACKAGE_ROOT, 'dist', 'src', 'cli', 'main.js');
/** Startup timeout, which is generous to allow for a busy machine. */
const START_LIMIT_MS = 120_000;
const START_RETRY_MS = 500;
/** Shutdown timeout, long enough for a worker to finish its running tasks and report their results. */
const STOP_LIMIT_MS = 60_000;
const KILL_LIMIT_MS = 30_000;
/** CLI exit code for an unavailable dependency. */
const EXIT_UNREACHABLE = 4;

export interface ServiceComponentOptions {
  readonly name: Exclude<ComponentName, 'postgres'>;
  /** Returns the CLI arguments, starting with the command. Called on every start. */
  readonly args: () => readonly string[];
  /** Returns additional environment variables. Called on every start. */
  readonly env?: () => NodeJS.ProcessEnv;
  readonly logFile: string;
  readonly children: ProcessRegistry;
  readonly onUnexpectedExit: (error: Error) => void;
}

/** A `zkraft coordinator`, `zkraft gateway` or `zkraft worker` process. */
export class ServiceComponent implements Component {
  readonly name: ComponentName;
  readonly #options: ServiceComponentOptions;
  #child: ManagedProcess | undefined;
  #exitExpected = true;
  #startRetries = 0;
  #ready: OutputEvent = {};

  constructor(options: ServiceComponentOptions) {
    this.name = options.name;
    this.#options = options;
  }

  get startRetries(): number {
    return this.#startRetries;
  }

  get isRunning(): boolean {
    return this.#child !== undefined && this.#child.end === undefined;
  }

  /** The process ID, or 0 if the service is not running. */
  get pid(): number {
    return this.isRunning ? (this.#child?.pid ?? 0) : 0;
  }

  /** The service's last `ready` event or, for a worker, `started` event, which contains its addresses. */
  get ready(): OutputEvent {
    return this.#ready;
  }

  async start(): Promise<void> {
    const { name, args, env = () => ({}), logFile, children, onUnexpectedExit } = this.#options;
    const deadlineMs = performance.now() + START_LIMIT_MS;
    for (;;) {
      const child = children.start({ name, args: [MAIN, ...args(), '--json'], env: env(), logFile });
      this.#child = child;
      const ready = await child.line((event) => ['started', 'ready'].includes(String(event.event)), START_LIMIT_MS);
      if (ready !== undefined) {
        this.#exitExpected = false;
        this.#ready = ready;
        void child.exited.then(({ code, signal }) => {
          if (this.#exitExpected || this.#child !== child) return;
          onUnexpectedExit(
            new Error(`${name} exited unexpectedly with ${signal ?? `exit code ${code}`}${child.logTail()}`),
          );
        });
        return;
      }
      const { code, signal } = await child.exited;
      if (code !== EXIT_UNREACHABLE || performance.now() > deadlineMs) {
        const how = signal ?? `exit code ${code}`;
        throw new Error(`${name} did not start: it terminated with ${how}${child.outputTail()}${child.logTail()}`);
      }
      this.#startRetries += 1;
      await sleep(START_RETRY_MS);
    }
  }

  async kill(): Promise<void> {
    this.#exitExpected = true;
    this.#child?.signal('SIGKILL');
    await this.#child?.waitForExit(KILL_LIMIT_MS);
  }

  pause(): void {
    this.#child?.signal('SIGSTOP');
  }

  resume(): void {
    this.#child?.signal('SIGCONT');
  }

  async stop(): Promise<void> {
    const child = this.#child;
    if (child === undefined || child.end !== undefined) return;
    this.#exitExpected = true;
    child.signalProcessOnly('SIGTERM');
    const { code, signal } = await child.waitForExit(STOP_LIMIT_MS);
    if (code === 0) return;
    throw new Error(
      `${this.name} did not stop cleanly: it terminated with ${signal ?? `exit code ${code}`}${child.logTail()}`,
    );
  }
}

/**
 * A private PostgreSQL server, managed by a wrapper process. Faults apply to the postmaster and all its backends. Each
 * restart uses a new wrapper.
 */
export class PostgresComponent implements Component {
  readonly name = 'postgres';
  readonly startRetries = 0;
  readonly #dir: string;
  readonly #logFile: string;
  readonly #children: ProcessRegistry;
  readonly #onUnexpectedExit: (error: Error) => void;
  #wrapper: ManagedProcess | undefined;
  #serverPid = 0;
  #connectionString = '';
  #serverDir = '';

  constructor(
    options: Pick<ServiceComponentOptions, 'logFile' | 'children' | 'onUnexpectedExit'> & { readonly dir: string },
  ) {
    this.#dir = options.dir;
    this.#logFile = options.logFile;
    this.#children = options.children;
    this.#onUnexpectedExit = options.onUnexpectedExit;
  }

  /** The connection string, which stays the same across restarts. */
  get connectionString(): string {
    return this.#connectionString;
  }

  /** The data directory. Tests may replace it while the server is stopped. */
  get dataDir(): string {
    return join(this.#serverDir, 'data');
  }

  async start(): Promise<void> {
    const wrapper = this.#children.start({
      name: 'postgres',
      args: [join(PACKAGE_ROOT, 'dist/test/support/postgres-child.js'), this.#dir],
      logFile: this.#logFile,
    });
    this.#wrapper = wrapper;
    const event: OutputEvent | undefined = await wrapper.line(() => true, START_LIMIT_MS);
    if (typeof event?.connectionString !== 'string' || typeof event.pid !== 'number') {
      throw new Error(`PostgreSQL did not start: ${JSON.stringify(event)}${wrapper.logTail()}`);
    }
    if (this.#connectionString !== '' && this.#connectionString !== event.connectionString) {
      this.#onUnexpectedExit(new Error('the PostgreSQL connection string changed after a restart'));
    }
    this.#connectionString = event.connectionString;
    this.#serverDir = String(event.serverDir);
    const serverPid = event.pid;
    this.#serverPid = serverPid;
    wrapper.descendants = () => this.#server(serverPid);
  }

  get isRunning(): boolean {
    return this.#wrapper !== undefined && this.#wrapper.end === undefined;
  }

  async kill(): Promise<void> {
    const server = this.#server(this.#serverPid);
    for (const pid of server) send(pid, 'SIGKILL');
    await this.#stopWrapper();
  }

  pause(): void {
    // Pause the postmaster first, so that it cannot fork new backends.
    send(this.#serverPid, 'SIGSTOP');
    for (const pid of childrenOf(this.#serverPid)) send(pid, 'SIGSTOP');
  }

  resume(): void {
    for (const pid of this.#server(this.#serverPid).reverse()) send(pid, 'SIGCONT');
  }

  /** Performs a fast shutdown, like `pg_ctl stop`. */
  async stop(): Promise<void> {
    if (this.#wrapper?.end !== undefined) return;
    const exited = await this.#stopWrapper();
    if (exited?.code !== 0)
      throw new Error(`the PostgreSQL wrapper process exited with ${exited?.signal ?? exited?.code}`);
  }

  async #stopWrapper() {
    this.#wrapper?.endInput();
    return this.#wrapper?.waitForExit(STOP_LIMIT_MS);
  }

  #server(serverPid: number): number[] {
    return serverPid === 0 ? [] : [serverPid, ...childrenOf(serverPid)];
  }
}

/**
 * Copies the data directory of a stopped PostgreSQL server, preserving the owner and modes that PostgreSQL requires.
 */
export function copyData(from: string, to: string): void {
  execFileSync('cp', ['-Rp', from, to]);
}
