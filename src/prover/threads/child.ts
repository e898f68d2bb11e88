/**
 * Runs one long call, such as a compilation or a validation, in a thread or process of its own.
 *
 * The child imports a module and calls one of its functions; see child-entry.ts. Arguments, progress reports and
 * results are passed by structured clone. An abort or timeout kills the child, so the function must be safe to
 * interrupt at any point.
 */
import { type SpawnOptions, spawn } from 'node:child_process';
import type { EventEmitter } from 'node:events';
import { existsSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { Worker } from 'node:worker_threads';
import { formatMs, timerMs, ZkraftError } from '../../common/core/index.ts';
import { type PackedError, sourceMapFlags, unpackError } from './stacks.ts';

/** A function that a child can run. It may call `report` with progress for the caller's `onProgress`. */
export type ChildFunction<Args = never, Progress = never, Result = unknown> = (
  args: Args,
  report: (progress: Progress) => void,
) => Promise<Result>;

type AnyChildFunction = (args: never, report: never) => Promise<unknown>;
type ProgressOf<F> = F extends ChildFunction<never, infer Progress> ? Progress : never;

export interface ChildCall<F extends AnyChildFunction> {
  readonly moduleUrl: string;
  /** The name under which the module exports `F`. */
  readonly exportName: string;
  readonly args: Parameters<F>[0];
}

export interface ChildOptions<Progress> {
  /**
   * - `thread`: a worker thread. Byte arrays at the top level of the result are transferred instead of copied.
   * - `process`: a child process, for code that leaves threads running. An error quotes its standard error.
   * - `isolated process`: a child process for untrusted files and private values. It has an empty environment, and its
   *   output and core dumps are disabled.
   */
  readonly child: 'thread' | 'process' | 'isolated process';
  /** Names the work in error messages, such as "the compilation". */
  readonly activity: string;
  readonly timeoutMs: number;
  /** Remedy to append to the `prover_timeout` error. */
  readonly timeoutRemedy?: string;
  /** Replaces `prover_crashed` if something other than this call sends SIGKILL to the process. */
  readonly killedError?: ZkraftError;
  readonly signal?: AbortSignal | undefined;
  /** Receives the function's progress reports. If the callback throws, the call fails. */
  readonly onProgress?: ((progress: Progress) => void) | undefined;
}

export type ChildMessage =
  | { readonly kind: 'progress'; readonly progress: unknown }
  | { readonly kind: 'done'; readonly result: unknown }
  | { readonly kind: 'failed'; readonly error: PackedError };

interface Child {
  /** Emits `message` and `error`. */
  readonly events: EventEmitter;
  /** Resolves after the last message with the reason for the exit: a signal name, or `code N`. */
  readonly exited: Promise<string>;
  kill(): void;
}

const ENTRY = new URL('./child-entry.js', import.meta.url);
const STDERR_CHARS_MAX = 2_000;

/**
 * Calls the function `F` in a new child, and settles only after the child has exited. Rejects with the function's
 * `ZkraftError`, `cancelled`, `prover_timeout` or `prover_crashed`.
 */
export async function runInChild<F extends AnyChildFunction>(
  call: ChildCall<F>,
  options: ChildOptions<ProgressOf<F>>,
): Promise<Awaited<ReturnType<F>>> {
  const { activity, signal, onProgress, timeoutMs, timeoutRemedy, killedError } = options;
  const cancelled = (): ZkraftError => new ZkraftError('cancelled', `${activity} was cancelled`);
  if (signal?.aborted) throw cancelled();
  const child = options.child === 'thread' ? startThread(call) : startProcess(call, options.child !== 'process');
  let outcome: { readonly result: unknown } | ZkraftError | undefined;
  const finish = (first: NonNullable<typeof outcome>): void => {
    outcome ??= first;
    child.kill();
  };
  const onAbort = (): void => finish(cancelled());
  signal?.addEventListener('abort', onAbort, { once: true });
  const timer = setTimeout(() => {
    const message = `${activity} took longer than ${formatMs(timeoutMs)}`;
    finish(new ZkraftError('prover_timeout', message, { remedy: timeoutRemedy }));
  }, timerMs(timeoutMs));
  child.events.on('message', (message: ChildMessage) => {
    try {
      if (message.kind === 'done') finish(message);
      else if (message.kind === 'failed') finish(unpackError(message.error));
      else if (outcome === undefined) onProgress?.(message.progress as ProgressOf<F>);
    } catch (error) {
      finish(ZkraftError.from(error));
    }
  });
  child.events.on('error', (cause: Error) => {
    outcome ??= new ZkraftError('prover_crashed', `${activity} crashed: ${cause.message}`, { cause });
  });

  const reason = await child.exited;
  clearTimeout(timer);
  signal?.removeEventListener('abort', onAbort);
  if (reason === 'SIGKILL') outcome ??= killedError;
  outcome ??= new ZkraftError('prover_crashed', `the ${options.child} for ${activity} exited with ${reason}`);
  if (outcome instanceof ZkraftError) throw outcome;
  return outcome.result as Awaited<ReturnType<F>>;
}

function startThread(call: object): Child {
  const worker = new Worker(ENTRY, { workerData: call, execArgv: sourceMapFlags() });
  const exited = new Promise<string>((resolve) => worker.on('exit', (code) => resolve(`code ${code}`)));
  return { events: worker, exited, kill: () => void worker.terminate() };
}

function startProcess(call: object, isIsolated: boolean): Child {
  const args = [...sourceMapFlags(), fileURLToPath(ENTRY)];
  const options: SpawnOptions = {
    ...(isIsolated ? { env: {} } : {}),
    stdio: ['ignore', 'ignore', isIsolated ? 'ignore' : 'pipe', 'ipc'],
    serialization: 'advanced',
  };
  // Node cannot set resource limits, so a shell disables core dumps.
  const child =
    isIsolated && existsSync('/bin/sh')
      ? spawn('/bin/sh', ['-c', 'ulimit -c 0; exec "$0" "$@"', process.execPath, ...args], options)
      : spawn(process.execPath, args, options);
  let stderr = '';
  child.stderr?.on('data', (chunk: Buffer) => {
    stderr = (stderr + chunk.toString()).slice(-STDERR_CHARS_MAX);
  });
  // The arguments travel over the IPC channel, because other users can read a command line. A failure to send means
  // that the process has exited, which `exited` reports.
  child.once('spawn', () => child.send(call, () => {}));
  // The 'close' event follows all messages and output, and fires even if the process did not start.
  const exited = new Promise<string>((resolve) =>
    child.on('close', (code, signal) => resolve(`${signal ?? `code ${code}`}${stderr && `: ${stderr.trim()}`}`)),
  );
  return { events: child, exited, kill: () => void child.kill('SIGKILL') };
}
