/**
 * The parent's handle on a contender process. The handle starts the process with a given Node executable, requests
 * samples and stops the process.
 *
 * The child leads its own process group. Killing the group also stops any processes that the child started.
 */
import { type ChildProcess, fork } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { ZkraftError } from '../../src/common/index.ts';
import type { ContenderSpec, FromContender, ReadyContender, Sample, ToContender } from './contender.ts';

/** If the child exits unexpectedly, at most this many characters from the end of its standard error are reported. */
const STDERR_CHARS_MAX = 2_000;
/** Time allowed for a clean exit before the child is killed. */
const END_MS_MAX = 5_000;

export class ContenderChild {
  readonly ready: ReadyContender;
  readonly #process: ContenderProcess;

  private constructor(ready: ReadyContender, process: ContenderProcess) {
    this.ready = ready;
    this.#process = process;
  }

  /**
   * Starts a contender and resolves after its warm-up. Passes on any error that the contender reports. Also rejects
   * with `file_not_found` if `node` cannot be executed, `bench_failed` if the child exits, or `cancelled` if `signal`
   * is aborted. The child is killed on rejection.
   */
  static async start(spec: ContenderSpec, node: string, signal?: AbortSignal): Promise<ContenderChild> {
    const process = new ContenderProcess(spec, node, signal);
    try {
      return new ContenderChild(await process.next('ready'), process);
    } catch (error) {
      process.kill();
      throw error;
    }
  }

  async sample(sample: number): Promise<Sample> {
    return await this.#process.request({ kind: 'run', sample }, 'sample');
  }

  async result(): Promise<string | undefined> {
    return (await this.#process.request({ kind: 'result' }, 'result')).text;
  }

  async end(): Promise<void> {
    await this.#process.end();
  }

  kill(): void {
    this.#process.kill();
  }
}

type ResponseOf<K extends FromContender['kind']> = Extract<FromContender, { kind: K }>;

class ContenderProcess {
  readonly #child: ChildProcess;
  readonly #closed: Promise<void>;
  readonly #onExit = (): void => this.kill();
  #waiting: { resolve: (message: FromContender) => void; reject: (error: ZkraftError) => void } | undefined;
  #buffered: FromContender | undefined;
  #failure: ZkraftError | undefined;
  #reaped = false;
  #stderr = '';

  constructor(spec: ContenderSpec, node: string, signal: AbortSignal | undefined) {
    const file = new URL('./contender-process.js', import.meta.url);
    const label = `${spec.bench} (${spec.side})`;
    this.#child = fork(fileURLToPath(file), [JSON.stringify(spec)], {
      execPath: node,
      execArgv: [],
      stdio: ['ignore', 'ignore', 'pipe', 'ipc'],
      detached: true,
    });
    const onAbort = (): void => {
      this.#fail(new ZkraftError('cancelled', 'the benchmark was cancelled'));
      this.kill();
    };
    this.#child.stderr?.on('data', (chunk: Buffer) => {
      this.#stderr = (this.#stderr + chunk.toString()).slice(-STDERR_CHARS_MAX);
    });
    this.#child.on('message', (message: FromContender) => {
      if (message.kind === 'failed') this.#fail(ZkraftError.fromJSON(message.error));
      else if (this.#waiting === undefined) this.#buffered = message;
      else {
        const { resolve } = this.#waiting;
        this.#waiting = undefined;
        resolve(message);
      }
    });
    this.#child.on('error', (cause) => {
      this.#fail(
        new ZkraftError('file_not_found', `cannot execute the Node binary ${node}: ${cause.message}`, {
          field: 'node',
          cause,
        }),
      );
    });
    this.#closed = new Promise((resolve) => {
      this.#child.on('close', (code, killedBy) => {
        signal?.removeEventListener('abort', onAbort);
        process.off('exit', this.#onExit);
        this.kill();
        this.#reaped = true;
        const exitStatus = killedBy === null ? `code ${code}` : killedBy;
        const stderr = this.#stderr.trim();
        this.#fail(
          new ZkraftError(
            'bench_failed',
            `benchmark process ${label} (${node}) exited with ${exitStatus}${stderr && `: ${stderr}`}`,
          ),
        );
        resolve();
      });
    });
    process.on('exit', this.#onExit);
    if (signal?.aborted) onAbort();
    else signal?.addEventListener('abort', onAbort, { once: true });
  }

  async request<K extends FromContender['kind']>(message: ToContender, kind: K): Promise<ResponseOf<K>> {
    if (this.#child.connected) this.#child.send(message, () => {});
    return await this.next(kind);
  }

  async next<K extends FromContender['kind']>(kind: K): Promise<ResponseOf<K>> {
    const message = await new Promise<FromContender>((resolve, reject) => {
      if (this.#buffered !== undefined) resolve(this.#buffered);
      else if (this.#failure !== undefined) reject(this.#failure);
      else this.#waiting = { resolve, reject };
      this.#buffered = undefined;
    });
    if (message.kind === kind) return message as ResponseOf<K>;
    throw new ZkraftError(
      'internal',
      `expected a ${kind} message from the benchmark process, received ${message.kind}`,
    );
  }

  #fail(error: ZkraftError): void {
    this.#failure ??= error;
    this.#waiting?.reject(this.#failure);
    this.#waiting = undefined;
  }

  async end(): Promise<void> {
    if (this.#child.connected) this.#child.send({ kind: 'end' } satisfies ToContender, () => {});
    const timer = setTimeout(() => this.kill(), END_MS_MAX);
    await this.#closed;
    clearTimeout(timer);
  }

  /** Kills the child's process group. */
  kill(): void {
    const { pid } = this.#child;
    // Send no signal after the child has been reaped, because its PID may now belong to another process.
    if (pid === undefined || this.#reaped) return;
    try {
      process.kill(-pid, 'SIGKILL');
    } catch {
      // The group no longer exists, or the platform has no process groups.
      this.#child.kill('SIGKILL');
    }
  }
}
