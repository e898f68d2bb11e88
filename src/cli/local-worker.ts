/** Lets `zkraft status` reach a worker on this host, through a record that `zkraft worker` leaves in its data directory. */
import { existsSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import {
  AbortScope,
  type ErrorCode,
  makePrivateDirectory,
  replaceFile,
  tryReadFile,
  type WorkerAdvice,
  type WorkerHealth,
  workerAdvice,
} from '../common/index.ts';

const RECORD_FILE = 'endpoint.json';
const FAILURE_FILE = 'failure.json';
/** The errors after which a worker needs a new join token. */
const JOIN_AGAIN: readonly ErrorCode[] = ['worker_revoked', 'join_token_rejected', 'join_ca_mismatch'];
const RESPONSE_MS_MAX = 5_000;

/** Returns whether `zkraft worker` has run with this data directory, or has begun to join with it. */
export const isWorkerDirectory = (dataDir: string): boolean =>
  [RECORD_FILE, FAILURE_FILE, 'joining.key', 'identity.json'].some((file) => existsSync(join(dataDir, 'worker', file)));

/** Records where a worker serves HTTP. The record stays after the worker has stopped, and still identifies the directory. */
export function recordWorker(dataDir: string, workerId: string, httpUrl: string): Promise<void> {
  const url = httpUrl.replace(/\/\/(0\.0\.0\.0|\[::\]):/, '//127.0.0.1:');
  return replaceFile(join(dataDir, 'worker', RECORD_FILE), `${JSON.stringify({ worker_id: workerId, url })}\n`);
}

interface Failure {
  readonly code: ErrorCode;
  readonly message: string;
}

/** Records the error with which a worker exits, or with undefined, removes it. Never rejects, because the log has it too. */
export async function recordFailure(dataDir: string, failure: Failure | undefined): Promise<void> {
  const dir = join(dataDir, 'worker');
  if (failure === undefined) return await rm(join(dir, FAILURE_FILE)).catch(() => {});
  for (const path of [dataDir, dir]) await makePrivateDirectory(path).catch(() => {});
  const record = { at: new Date(), code: failure.code, message: failure.message };
  await replaceFile(join(dir, FAILURE_FILE), `${JSON.stringify(record)}\n`).catch(() => {});
}

function readFailure(dataDir: string): (Failure & { readonly at: string }) | undefined {
  try {
    return JSON.parse(tryReadFile(join(dataDir, 'worker', FAILURE_FILE)) ?? '');
  } catch {
    return undefined;
  }
}

/** Asks the worker that last started in `dataDir` for its health. Rejects only if `signal` is aborted. */
export async function readLocalWorker(
  dataDir: string,
  signal: AbortSignal,
): Promise<WorkerHealth | (WorkerAdvice & { readonly state: 'stopped' | 'unknown' })> {
  const timeout = new AbortScope(signal, RESPONSE_MS_MAX);
  try {
    const record = JSON.parse(tryReadFile(join(dataDir, 'worker', RECORD_FILE)) ?? '');
    const response = await fetch(`${record.url}/health`, { signal: timeout.signal });
    const health = (await response.json()) as WorkerHealth;
    // Another worker may have taken the port since.
    if (health.worker_id === record.worker_id) return health;
  } catch {
    signal.throwIfAborted();
  } finally {
    timeout.release();
  }
  if (timeout.isTimedOut) {
    const reason = `The worker in ${dataDir} did not respond within ${RESPONSE_MS_MAX / 1_000} s.`;
    return {
      state: 'unknown',
      ...workerAdvice(reason, 'Check whether its process is suspended, or the host is out of memory.'),
    };
  }
  const failure = readFailure(dataDir);
  const reason = failure
    ? `The worker in ${dataDir} stopped at ${failure.at}: ${failure.message}`
    : `The worker in ${dataDir} is not running, or is still starting, joining or waiting for a place.`;
  const start = `zkraft worker --data-dir ${/^[\w./-]+$/.test(dataDir) ? dataDir : JSON.stringify(dataDir)}`;
  if (failure && JOIN_AGAIN.includes(failure.code)) {
    const remedy =
      'It must join again. Get a new token from zkraft admin workers invite, and give it to its service, or run this command with your usual options:';
    return { state: 'stopped', ...workerAdvice(reason, remedy, `${start} --join TOKEN`) };
  }
  const remedy = `${failure ? 'Correct that' : 'Read its log'}. Start its service, or run this command with your usual options:`;
  return { state: 'stopped', ...workerAdvice(reason, remedy, start) };
}
