/** Request-response IPC between the benchmark and its child processes. Contains both the parent and the child side. */
import { type ChildProcess, type ForkOptions, fork } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { ZkraftError } from '../../src/common/index.ts';

interface IpcRequest<Request> {
  readonly id: number;
  readonly request: Request;
}

interface IpcResponse {
  readonly id: number;
  readonly value?: unknown;
  readonly error?: string;
}

/** Message ID that marks a notification: a message from the child that is not a response to a request. */
const NOTIFICATION_ID = -1;
const CLOSE_MS_MAX = 30_000;

export interface IpcProcessOptions {
  /** Name for error messages, such as "the client process". */
  readonly name: string;
  readonly script: URL;
  readonly forkOptions: ForkOptions;
  /** File through which `config` is passed to the child. */
  readonly configFile: string;
  readonly config: unknown;
  /** Called with each notification from the child. */
  readonly onNotification?: (value: unknown) => void;
  /** Called immediately after the child is spawned. */
  readonly started?: (pid: number) => void;
}

export class IpcProcess<Request> {
  readonly name: string;
  readonly #child: ChildProcess;
  readonly #waiting = new Map<number, (response: IpcResponse) => void>();
  readonly #exited: Promise<void>;
  #next = 1;

  private constructor(name: string, child: ChildProcess, onNotification: (value: unknown) => void) {
    this.name = name;
    this.#child = child;
    child.on('message', (response: IpcResponse) => {
      if (response.id === NOTIFICATION_ID) return onNotification(response.value);
      this.#waiting.get(response.id)?.(response);
      this.#waiting.delete(response.id);
    });
    this.#exited = new Promise((resolve) => {
      child.on('exit', () => {
        for (const [id, settle] of this.#waiting) settle({ id, error: `${name} exited` });
        this.#waiting.clear();
        resolve();
      });
    });
  }

  /** Starts the child and resolves once it is ready. Rejects with `bench_failed` if the child exits first. */
  static async start<Request>(options: IpcProcessOptions): Promise<IpcProcess<Request>> {
    const { name, script, forkOptions, configFile, config, onNotification = () => {}, started } = options;
    writeFileSync(configFile, JSON.stringify(config), { mode: 0o600 });
    const child = fork(script, [configFile], { stdio: ['ignore', 'ignore', 'inherit', 'ipc'], ...forkOptions });
    if (child.pid !== undefined) started?.(child.pid);
    const ipc = new IpcProcess<Request>(name, child, onNotification);
    await ipc.#awaitResponse(0);
    return ipc;
  }

  get pid(): number {
    return this.#child.pid ?? 0;
  }

  get hasExited(): boolean {
    return this.#child.exitCode !== null || this.#child.signalCode !== null;
  }

  request<T = unknown>(request: Request): Promise<T> {
    const id = this.#next++;
    const response = this.#awaitResponse(id);
    if (this.#child.connected) this.#child.send({ id, request } satisfies IpcRequest<Request>, () => {});
    else this.#waiting.get(id)?.({ id, error: `${this.name} exited` });
    return response as Promise<T>;
  }

  async kill(): Promise<void> {
    this.#child.kill('SIGKILL');
    await this.#exited;
  }

  /** Sends `last`, a request that makes the child exit, and awaits the exit. Kills the child on failure or timeout. */
  async close(last: Request): Promise<void> {
    const killTimer = setTimeout(() => this.#child.kill('SIGKILL'), CLOSE_MS_MAX);
    await this.request(last).catch(() => this.#child.kill('SIGKILL'));
    await this.#exited;
    clearTimeout(killTimer);
  }

  #awaitResponse(id: number): Promise<unknown> {
    return new Promise((resolve, reject) => {
      this.#waiting.set(id, ({ value, error }) =>
        error === undefined ? resolve(value) : reject(new ZkraftError('bench_failed', error)),
      );
    });
  }
}

/** Reads the configuration that the parent passed to this child. */
export const readConfig = <Config>(): Config => JSON.parse(readFileSync(process.argv[2] ?? '', 'utf8')) as Config;

/** Signals readiness and serves the parent's requests. The child exits when the parent disconnects. */
export function serveRequests<Request>(handle: (request: Request) => Promise<unknown>): void {
  process.on('message', ({ id, request }: IpcRequest<Request>) => {
    handle(request).then(
      (value) => process.send?.({ id, value } satisfies IpcResponse),
      (error: Error) => process.send?.({ id, error: error.message } satisfies IpcResponse),
    );
  });
  process.on('disconnect', () => process.exit());
  process.send?.({ id: 0 } satisfies IpcResponse);
}

/** Sends a notification from the child to the parent. */
export const notify = (value: unknown): void =>
  void process.send?.({ id: NOTIFICATION_ID, value } satisfies IpcResponse);

/** Closes the IPC channel after the current response has been sent. The child then exits. */
export const disconnect = (): void => void setImmediate(() => process.disconnect());
