/**
 * Typed calls from a benchmark to a long-running child process. The child passes an object of methods to `serve`, and
 * the parent calls them through a `Child`. Arguments and results must be JSON values.
 *
 * A child leads its own POSIX session. Killing its process group therefore also stops the processes that it started.
 * Linux can also divide CPU time between POSIX sessions (autogroup scheduling), so children that shared one would each
 * get less.
 */
import { type ChildProcess, fork } from 'node:child_process';
import { type ErrorJson, ZkraftError } from '../../src/common/index.ts';
import { failure } from './benchmark.ts';

/** The methods of a child. `close` releases its resources before the parent kills it. */
type Methods = Record<string, (argument: never) => unknown> & { close(): unknown };

export interface Call {
  readonly id: number;
  readonly method: string;
  readonly argument?: unknown;
}

/** The response to a call or, without an ID, a notification. */
export interface Response {
  readonly id?: number;
  readonly value?: unknown;
  readonly error?: ErrorJson;
}

export interface ChildOptions {
  /** Name for error messages, such as "the client process". */
  readonly name: string;
  readonly script: URL;
  /** Path of the Node executable. Default: the current one. */
  readonly node?: string;
  /** Aborting the signal kills the child. */
  readonly signal: AbortSignal;
  /** Shows the child's standard error. By default, its end is reported only if the child exits unexpectedly. */
  readonly showsErrors?: boolean;
  readonly onNotification?: (value: unknown) => void;
}

const STDERR_CHARS_MAX = 2_000;
const CLOSE_MS_MAX = 30_000;

export class Child<Api extends Methods> {
  readonly #process: ChildProcess;
  readonly #closed: Promise<void>;
  readonly #waiting = new Map<number, { resolve(value: unknown): void; reject(error: unknown): void }>();
  #calls = 0;
  #failure: unknown;
  #isReaped = false;

  constructor({ name, script, node = process.execPath, signal, showsErrors, onNotification }: ChildOptions) {
    signal.throwIfAborted();
    this.#process = fork(script, {
      execPath: node,
      execArgv: [],
      stdio: ['ignore', 'ignore', showsErrors ? 'inherit' : 'pipe', 'ipc'],
      detached: true,
    });
    let stderr = '';
    this.#process.stderr?.on('data', (chunk: Buffer) => {
      stderr = (stderr + chunk.toString()).slice(-STDERR_CHARS_MAX);
    });
    this.#process.on('message', ({ id, value, error }: Response) => {
      if (id === undefined) return onNotification?.(value);
      if (error === undefined) this.#waiting.get(id)?.resolve(value);
      else this.#waiting.get(id)?.reject(ZkraftError.fromJSON(error));
      this.#waiting.delete(id);
    });
    this.#process.on('error', (cause) => {
      const message = `cannot execute the Node binary ${node}: ${cause.message}`;
      this.#fail(new ZkraftError('file_not_found', message, { field: 'node', cause }));
    });
    const stop = (): void => this.#fail(signal.reason ?? failure(`${name} was stopped`));
    process.on('exit', stop);
    signal.addEventListener('abort', stop);
    this.#closed = new Promise((resolve) => {
      this.#process.on('close', (code, killedBy) => {
        process.off('exit', stop);
        signal.removeEventListener('abort', stop);
        this.#fail(failure(`${name} exited with ${killedBy ?? `code ${code}`}${stderr && `: ${stderr.trim()}`}`));
        this.#isReaped = true;
        resolve();
      });
    });
  }

  /** The process ID, or 0 if the process could not be started. */
  get pid(): number {
    return this.#process.pid ?? 0;
  }

  /**
   * Calls a method of the child, and passes on its error. Also rejects with `file_not_found` if Node cannot be executed,
   * with `bench_failed` if the child exits, or with the reason of an aborted signal.
   */
  call<Method extends keyof Api & string>(
    method: Method,
    ...[argument]: Parameters<Api[Method]>
  ): Promise<Awaited<ReturnType<Api[Method]>>> {
    return new Promise((resolve, reject) => {
      if (this.#failure !== undefined) return reject(this.#failure);
      const id = this.#calls++;
      this.#waiting.set(id, { resolve, reject });
      // If the message cannot be sent, an `error` or `close` event follows and rejects the call.
      if (this.#process.connected) this.#process.send({ id, method, argument } satisfies Call, () => {});
    });
  }

  /** Lets the child release its resources, then kills it and waits for its exit. Never rejects. */
  async close(): Promise<void> {
    const timer = setTimeout(() => this.#kill(), CLOSE_MS_MAX);
    await (this as Child<Methods>).call('close').catch(() => {});
    this.#kill();
    await this.#closed;
    clearTimeout(timer);
  }

  #fail(error: unknown): void {
    this.#failure ??= error;
    for (const { reject } of this.#waiting.values()) reject(this.#failure);
    this.#waiting.clear();
    this.#kill();
  }

  #kill(): void {
    // Send no signal after the child has been reaped, because its PID may now belong to another process.
    if (this.pid === 0 || this.#isReaped) return;
    try {
      process.kill(-this.pid, 'SIGKILL');
    } catch {
      // The group no longer exists, or the platform has no process groups.
      this.#process.kill('SIGKILL');
    }
  }
}

const send = (response: Response): void => void process.send?.(response, undefined, {}, () => {});

/** Serves the parent's calls. The child exits if the parent does. */
export function serve(methods: Methods): void {
  process.on('message', async ({ id, method, argument }: Call) => {
    try {
      send({ id, value: await methods[method]?.(argument as never) });
    } catch (thrown) {
      send({ id, error: ZkraftError.from(thrown).toJSON() });
    }
  });
  process.on('disconnect', () => process.exit(1));
}

/** Sends a value from the child to the parent's `onNotification`. */
export const notify = (value: unknown): void => send({ value });
