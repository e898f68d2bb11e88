/**
 * Runs GPU calls, in order, in a supervised child process. The child holds up to three, so that the GPU waits neither
 * for a payload nor for the reading of a result.
 *
 * Drivers can crash or hang, and only SIGKILL stops a hung dispatch. If the child dies, running and queued calls reject
 * with `prover_crashed`, so that callers can fall back to the CPU. New calls are rejected during a backoff period, after
 * which the next call starts a new child. A child that ends in a compilation is replaced once, by one with the smallest
 * shaders. If one of those passes its deadline, all calls reject with `backend_unavailable`, because each new child
 * would occupy a CPU for minutes with the same shader.
 *
 * The child starts with the first call and does not keep the parent alive while idle.
 */
import { setTimeout as wait } from 'node:timers/promises';
import { type BackoffOptions, backoffMs, formatMs, ZkraftError } from '../../../../common/core/index.ts';
import { unpackError } from '../../../threads/stacks.ts';
import type { AdapterReport } from '../device/index.ts';
import type { CallShapes, FromGpuProcess, GpuCalls, GpuProcessOptions } from './protocol.ts';
import { adapterName, SupervisedProcess } from './supervised-process.ts';

export interface GpuHostOptions extends Pick<GpuProcessOptions, 'memoryBytesMax' | 'form' | 'cacheDir'> {
  /** Index or part of the name of the adapter to use. By default, WebGPU is asked for a high-performance adapter. */
  readonly adapter?: string | undefined;
  /** Options for Dawn, the WebGPU implementation, such as `backend=null`. */
  readonly dawn?: readonly string[];
  /** Maximum number of queued calls, excluding those that the child process holds. Default 64. */
  readonly queueMax?: number;
  /** Time without a message after which a busy child process is killed. Default 30 s, or 300 s on a software adapter. */
  readonly silenceMsMax?: number;
  /** Time allowed for an aborted call to stop, or for a clean shutdown, before the child is killed. Default 2 s. */
  readonly graceMs?: number;
  /**
   * Delay before the child process may restart after a failure. By default, the delay starts at 1 s and doubles with
   * each consecutive failure, up to 60 s. If no GPU was found, the default is 10 minutes.
   */
  readonly backoff?: BackoffOptions;
  /** Receives the child process's filtered standard error output and the reasons for its failures. */
  readonly onWarning?: ((message: string) => void) | undefined;
  /** Called instead of `onWarning` when the process has died or failed to restart. */
  readonly onFailure?: ((message: string) => void) | undefined;
  /** Called when a slow step begins, with a phrase such as "compiling the shader ntt". */
  readonly onStep?: ((step: string) => void) | undefined;
  /** If set, the child process times its shaders, and this function receives their milliseconds by name. */
  readonly onProfile?: ((shaderMs: Readonly<Record<string, number>>, cpuMs: number) => void) | undefined;
  /** Entry module of the child process. Tests override the default, `gpu-process.js`. */
  readonly file?: URL;
}

export interface GpuCallOptions {
  /** Bytes that the handler receives as `payload`. They are not copied, so they must not change until the call settles. */
  readonly payload?: Uint8Array | undefined;
  readonly signal?: AbortSignal | undefined;
  /** Time limit, including time in the queue. It starts again when a shader compilation begins or ends. Default 10 minutes. */
  readonly timeoutMs?: number | undefined;
}

interface Entry {
  readonly id: number;
  readonly kind: string;
  readonly args: unknown;
  readonly payload: Uint8Array | undefined;
  isCancelled: boolean;
  readonly restartTimer: () => void;
  readonly settle: (end: { readonly ok: unknown } | { readonly error: ZkraftError }) => void;
}

const QUEUE_MAX = 64;
/** Number of calls that the child process holds: one whose result is awaited, one that is submitted, and one that arrives. */
const SENT_MAX = 3;
const GRACE_MS = 2_000;
const CRASH_BACKOFF = { initialMs: 1_000, capMs: 60_000 };
/**
 * Retry delay when no GPU is found. The delay is long because each attempt starts a process and is unlikely to succeed.
 */
const NO_GPU_BACKOFF = { initialMs: 600_000, capMs: 600_000 };
const CALL_TIMEOUT_MS = 600_000;
/**
 * Maximum wait for a killed child to exit before starting its replacement. If the wait times out, the queued calls fail
 * and no replacement starts.
 */
const EXIT_TIMEOUT_MS = 10_000;

export class GpuHost<Calls extends CallShapes<Calls> = GpuCalls> implements AsyncDisposable {
  readonly #options: GpuHostOptions;
  readonly #waiting: Entry[] = [];
  /** The calls that the child process has received. It responds to them in order. */
  readonly #sent: Entry[] = [];
  #process: SupervisedProcess | undefined;
  /** Resolves when the most recent child has exited. */
  #exited: Promise<void> = Promise.resolve();
  #isStarting = false;
  #incarnation = 0;
  #nextId = 1;
  #report: AdapterReport | undefined;
  /** The last failure and the end of its backoff period. */
  #backoff: { readonly reason: ZkraftError; readonly untilMs: number } | undefined;
  /** Number of times that the child process has died or failed to start since the last successful call. */
  #crashes = 0;
  #closing: Promise<void> | undefined;
  #form: GpuHostOptions['form'];

  constructor(options: GpuHostOptions = {}) {
    this.#options = options;
    this.#form = options.form;
  }

  get waiting(): number {
    return this.#waiting.length;
  }

  /** Number of child processes started so far. */
  get incarnation(): number {
    return this.#incarnation;
  }

  /** Human-readable name of the most recently opened adapter. */
  get device(): string | undefined {
    return this.#report && adapterName(this.#report);
  }

  get isSoftware(): boolean | undefined {
    return this.#report?.software;
  }

  /** Why the child process died or failed to start, unless a call has succeeded since. */
  get failure(): string | undefined {
    return this.#backoff?.reason.problem;
  }

  get pid(): number | undefined {
    return this.#process?.pid;
  }

  /**
   * Queues a call and returns its result. Rejects with the call's own error, or with `prover_aborted`, `prover_timeout`,
   * `overloaded`, `prover_crashed`, `shutting_down` or `backend_unavailable`.
   */
  run<K extends keyof Calls & string>(
    kind: K,
    args: Calls[K]['args'],
    { signal, payload, timeoutMs = CALL_TIMEOUT_MS }: GpuCallOptions = {},
  ): Promise<Calls[K]['result']> {
    const rejection = this.#rejection(signal);
    if (rejection) return Promise.reject(rejection);
    return new Promise((resolve, reject) => {
      const onAbort = (): void => this.#cancel(entry, aborted());
      const onTimeout = (): void =>
        this.#cancel(
          entry,
          new ZkraftError('prover_timeout', `the GPU call ${kind} took longer than ${formatMs(timeoutMs)}`),
        );
      let timer = setTimeout(onTimeout, timeoutMs);
      signal?.addEventListener('abort', onAbort, { once: true });
      const id = this.#nextId;
      this.#nextId += 1;
      const entry: Entry = {
        id,
        kind,
        args,
        payload,
        isCancelled: false,
        restartTimer: () => {
          clearTimeout(timer);
          if (!entry.isCancelled) timer = setTimeout(onTimeout, timeoutMs);
        },
        settle: (end) => {
          clearTimeout(timer);
          signal?.removeEventListener('abort', onAbort);
          if ('error' in end) reject(end.error);
          else resolve(end.ok);
        },
      };
      this.#waiting.push(entry);
      this.#dispatch();
    });
  }

  #rejection(signal: AbortSignal | undefined): ZkraftError | undefined {
    if (this.#closing) return closed();
    if (signal?.aborted) return aborted();
    const delayMs = (this.#backoff?.untilMs ?? 0) - performance.now();
    if (delayMs === Infinity) return this.#backoff?.reason;
    if (this.#backoff && delayMs > 0) {
      const { code, message, ...quotes } = this.#backoff.reason;
      return new ZkraftError(code, `${message}; the GPU can be retried in ${Math.ceil(delayMs / 1000)} s`, { quotes });
    }
    if (this.#waiting.length < (this.#options.queueMax ?? QUEUE_MAX)) return undefined;
    return new ZkraftError('overloaded', `the GPU queue is full (${this.#waiting.length} calls)`, {
      remedy: 'retry later',
    });
  }

  /** Rejects a call immediately. If the call is running, the child is killed unless the call stops within `graceMs`. */
  #cancel(entry: Entry, error: ZkraftError): void {
    entry.settle({ error });
    const at = this.#waiting.indexOf(entry);
    if (at >= 0) this.#waiting.splice(at, 1);
    entry.isCancelled = true;
    if (this.#sent.includes(entry)) this.#process?.send({ type: 'abort', id: entry.id });
    if (entry === this.#sent[0]) this.#killUnlessStopped(entry);
    this.#dispatch();
  }

  #killUnlessStopped(entry: Entry): void {
    const kill = (): void => {
      if (this.#sent[0] !== entry) return;
      const child = this.#process;
      // Killing the child to stop a call does not count as a crash.
      this.#resendCalls();
      child?.kill(aborted());
    };
    // The timer can be unreferenced because the busy child keeps the event loop alive.
    setTimeout(kill, this.#options.graceMs ?? GRACE_MS).unref();
  }

  /** Sends the next calls to the child, starting the child if necessary. */
  #dispatch(): void {
    this.#process?.setBusy(this.#sent.length + this.#waiting.length > 0);
    if (this.#waiting.length === 0 || this.#sent.length === SENT_MAX || this.#closing) return;
    if (this.#process === undefined) {
      void this.#start();
      return;
    }
    if (!this.#process.isReady) return;
    const next = this.#waiting.shift() as Entry;
    try {
      const { id, kind, args, payload } = next;
      this.#process.send(
        { type: 'call', id, kind, args, payloadBytes: payload?.length ?? 0 },
        payload,
        () => !next.isCancelled,
      );
      this.#sent.push(next);
    } catch (thrown) {
      next.settle({ error: ZkraftError.from(thrown) });
    }
    this.#dispatch();
  }

  async #start(): Promise<void> {
    if (this.#isStarting) return;
    this.#isStarting = true;
    const isFree = await Promise.race([this.#exited.then(() => true), wait(EXIT_TIMEOUT_MS, false, { ref: false })]);
    this.#isStarting = false;
    if (this.#closing) return;
    if (!isFree) {
      this.#fail(
        new ZkraftError(
          'prover_crashed',
          'the previous GPU process was killed but has not exited; its driver may be hung',
        ),
      );
      return;
    }
    try {
      this.#launch();
    } catch (thrown) {
      // Forking can fail because of resource limits or permissions.
      this.#fail(
        new ZkraftError('prover_crashed', `cannot start the GPU process: ${ZkraftError.from(thrown).message}`),
      );
    }
  }

  #launch(): void {
    const {
      adapter,
      dawn,
      memoryBytesMax,
      cacheDir,
      onProfile,
      silenceMsMax,
      onWarning = () => undefined,
    } = this.#options;
    this.#incarnation += 1;
    const started = new SupervisedProcess({
      file: this.#options.file ?? new URL('./gpu-process.js', import.meta.url),
      selection: { adapter, dawn, memoryBytesMax, form: this.#form, cacheDir, isProfiled: onProfile !== undefined },
      silenceMsMax,
      onMessage: (message) => this.#onMessage(message),
      onEnd: (reason) => {
        if (this.#process !== started) return;
        const mayCompileSmallerShaders = started.isCompiling && this.#form === undefined && !this.isSoftware;
        if (!mayCompileSmallerShaders) return this.#fail(reason);
        this.#form = 'interpreted';
        onWarning(`using the form interpreted, because ${reason.problem}`);
        this.#resendCalls();
      },
      onWarning,
    });
    this.#process = started;
    this.#exited = started.exited;
    this.#dispatch();
  }

  #onMessage(message: FromGpuProcess): void {
    if (message.type === 'ready') this.#report = message.report;
    if (message.type === 'profile') this.#options.onProfile?.(message.shaderMs, message.cpuMs);
    if (message.type === 'compiling') {
      // One call can compile twenty shaders, each of which has a deadline of its own.
      for (const call of [...this.#sent, ...this.#waiting]) call.restartTimer();
      if (message.shader !== undefined) this.#options.onStep?.(`compiling the shader ${message.shader}`);
    }
    const [entry, next] = this.#sent;
    if (entry !== undefined && 'id' in message && message.id === entry.id) {
      this.#sent.shift();
      if (next?.isCancelled) this.#killUnlessStopped(next);
      if (message.type === 'done') {
        this.#crashes = 0;
        this.#backoff = undefined;
        entry.settle({ ok: message.result });
      } else if (message.type === 'failed') entry.settle({ error: unpackError(message.error) });
    }
    this.#dispatch();
  }

  /** Forgets the child process. Its calls continue on a new one, without backoff. */
  #resendCalls(): void {
    this.#waiting.unshift(...this.#detachProcess().filter(({ isCancelled }) => !isCancelled));
    this.#dispatch();
  }

  /** Forgets the child process, and returns the calls that it had received. */
  #detachProcess(): Entry[] {
    this.#process = undefined;
    return this.#sent.splice(0);
  }

  /** Rejects all calls and starts the backoff period after the child has died or failed to start. */
  #fail(reason: ZkraftError): void {
    const hasNoGpu = reason.code === 'backend_unavailable' && this.#report === undefined;
    const defaultBackoff = hasNoGpu ? NO_GPU_BACKOFF : CRASH_BACKOFF;
    const isPermanent = this.#process?.hasCompileTimedOut === true;
    const delayMs = isPermanent ? Infinity : backoffMs(this.#crashes, this.#options.backoff ?? defaultBackoff);
    this.#crashes += 1;
    // If the GPU has never opened, the caller fails with this error, and a warning would print it twice.
    const isNews = this.#report !== undefined && this.#backoff?.reason.message !== reason.message;
    if (isNews) (this.#options.onFailure ?? this.#options.onWarning)?.(reason.message);
    this.#backoff = { reason, untilMs: performance.now() + delayMs };
    this.#rejectAll(reason);
  }

  #rejectAll(error: ZkraftError): void {
    for (const entry of [...this.#detachProcess(), ...this.#waiting.splice(0)]) {
      entry.isCancelled = true;
      entry.settle({ error });
    }
  }

  /** Rejects all calls with `shutting_down` and stops the child process. Idempotent. */
  close(): Promise<void> {
    this.#closing ??= this.#end();
    return this.#closing;
  }

  async #end(): Promise<void> {
    const child = this.#process;
    this.#rejectAll(closed());
    if (child === undefined) return;
    child.setBusy(true);
    if (child.isReady) child.send({ type: 'close' });
    else child.kill(closed());
    const timer = setTimeout(() => child.kill(closed()), this.#options.graceMs ?? GRACE_MS);
    await child.exited;
    clearTimeout(timer);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }
}

const aborted = (): ZkraftError => new ZkraftError('prover_aborted', 'the GPU call was cancelled');
const closed = (): ZkraftError =>
  new ZkraftError('shutting_down', 'the GPU call was rejected because the GPU backend has been closed');
