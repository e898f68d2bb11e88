/**
 * Runs long, infrequent jobs, such as compilation and key generation, in dedicated threads.
 *
 * A job is an exported async function that takes (args, context). Arguments and results are passed by structured clone,
 * and top-level byte arrays in the result are transferred. An abort or timeout terminates the thread, so a job must be
 * safe to interrupt at any point.
 */
import { Worker } from 'node:worker_threads';
import { type ErrorJson, ZkraftError } from '../../common/index.ts';

export interface JobContext {
  /** Sends a report to the caller's `onProgress` callback. */
  progress(report: unknown): void;
}

export interface JobOptions {
  readonly signal?: AbortSignal | undefined;
  readonly timeoutMs?: number;
  /** Receives the job's progress reports. If the callback throws, the job fails. */
  readonly onProgress?: (report: unknown) => void;
}

export type JobMessage =
  | { readonly kind: 'progress'; readonly report: unknown }
  | { readonly kind: 'done'; readonly result: unknown }
  | { readonly kind: 'failed'; readonly error: ErrorJson };

export interface JobRequest {
  readonly moduleUrl: string;
  readonly exportName: string;
  readonly args: unknown;
}

/** Default timeout, after which a job is assumed to be stuck. */
const JOB_TIMEOUT_MS = 3_600_000;

/**
 * Runs a job in a new thread and converts its result with `parse`. Rejects with the job's `ZkraftError`, `cancelled`,
 * `prover_timeout` or `prover_crashed`.
 */
export function runInThread<Result>(
  request: JobRequest,
  parse: (result: unknown) => Result,
  options: JobOptions = {},
): Promise<Result> {
  const { signal, onProgress, timeoutMs = JOB_TIMEOUT_MS } = options;
  return new Promise<Result>((resolve, reject) => {
    if (signal?.aborted) {
      reject(new ZkraftError('cancelled', `${request.exportName} was cancelled before it started`));
      return;
    }
    const file = new URL('./child-entry.js', import.meta.url);
    const worker = new Worker(file, { workerData: request, execArgv: [] });
    let settled = false;
    const settle = (finish: () => void): void => {
      if (settled) return;
      settled = true;
      clearTimeout(timer);
      signal?.removeEventListener('abort', onAbort);
      // Settle only after the thread has exited, so that it never outlives the call.
      worker.terminate().then(finish, finish);
    };
    const fail = (error: ZkraftError): void => settle(() => reject(error));
    const onAbort = (): void => fail(new ZkraftError('cancelled', `${request.exportName} was cancelled`));
    const timer = setTimeout(
      () => fail(new ZkraftError('prover_timeout', `${request.exportName} took longer than ${timeoutMs} ms`)),
      timeoutMs,
    );
    signal?.addEventListener('abort', onAbort, { once: true });
    worker.on('message', (message: JobMessage) => {
      if (settled) return;
      if (message.kind === 'progress') {
        try {
          onProgress?.(message.report);
        } catch (error) {
          fail(ZkraftError.from(error));
        }
      } else if (message.kind === 'failed') fail(ZkraftError.fromJSON(message.error));
      else
        settle(() => {
          try {
            resolve(parse(message.result));
          } catch (error) {
            reject(ZkraftError.from(error));
          }
        });
    });
    worker.on('error', (error: Error) =>
      fail(new ZkraftError('prover_crashed', `the thread running ${request.exportName} crashed: ${error.message}`)),
    );
    worker.on('exit', (code) =>
      fail(new ZkraftError('prover_crashed', `the thread running ${request.exportName} exited with code ${code}`)),
    );
  });
}
