/** Lets `zkraft status` reach a worker on this host, through a record that `zkraft worker` keeps in its data directory. */
import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import {
  AbortScope,
  type DirLock,
  describeExit,
  diskFailure,
  type ErrorCode,
  formatSecond,
  lockDir,
  lockHolder,
  lockRefreshedAt,
  makePrivateDirectory,
  replaceFileSync,
  type ServiceExit,
  serviceExitOf,
  shellPath,
  tryReadFile,
  type WorkerAdvice,
  type WorkerHealth,
  workerAdvice,
  ZkraftError,
} from '../../../common/index.ts';

const RECORD_FILE = 'run.json';
const LOCK_FILE = 'run.lock';
/** The errors after which a worker needs a new join token. */
const JOIN_AGAIN: readonly ErrorCode[] = ['worker_revoked', 'join_token_rejected', 'join_ca_mismatch'];
const RESPONSE_MS_MAX = 5_000;

/** The latest phase of the latest run. Each phase replaces the previous one, so no error outlives the next start. */
type Run =
  | { readonly phase: 'starting'; readonly step: string }
  | { readonly phase: 'running'; readonly worker_id: string; readonly url: string; readonly is_stopping?: true }
  | { readonly phase: 'stopped'; readonly at: string }
  | ({ readonly phase: 'failed' } & ServiceExit);

/** Returns whether `zkraft worker` has run with this data directory. */
export const isWorkerDirectory = (dataDir: string): boolean =>
  [RECORD_FILE, 'identity.json'].some((file) => existsSync(join(dataDir, 'worker', file)));

/**
 * Writes the record of this process. The record stays after the process has ended, and still identifies the directory.
 *
 * An uncaught exception can end the process at any moment. An asynchronous write of the failure would then be lost, and a
 * pending write of an earlier phase could replace the failure. Every write is therefore synchronous.
 */
export class RunRecord {
  /** Whether the previous run ended without beginning to shut down, or undefined if its record does not tell. */
  readonly previousProcessDied: boolean | undefined;
  readonly #path: string;
  readonly #lock: DirLock;
  #run: Run = { phase: 'starting', step: '' };

  /** Rejects with `already_running` if another worker keeps the record, or with `config_invalid` if it is not writable. */
  static async open(dataDir: string, signal?: AbortSignal): Promise<RunRecord> {
    const dir = join(dataDir, 'worker');
    for (const path of [dataDir, dir]) {
      await makePrivateDirectory(path).catch((error) => {
        throw diskFailure(error, path, 'config_invalid');
      });
    }
    const lock = await lockDir(dir, { file: LOCK_FILE, field: 'data.dir', code: 'config_invalid', signal }).catch(
      (thrown) => {
        // On a full disk, the record of an earlier run can still be removed.
        const isUnwritable = ZkraftError.from(thrown).code === 'config_invalid';
        if (isUnwritable) tryRemove(join(dir, RECORD_FILE));
        throw thrown;
      },
    );
    const record = new RunRecord(join(dir, RECORD_FILE), lock, readRun(dataDir));
    record.setStep('loading its code');
    return record;
  }

  private constructor(path: string, lock: DirLock, previous: Run | undefined) {
    this.previousProcessDied = previous && hasDied(previous);
    this.#path = path;
    this.#lock = lock;
  }

  /** Has no effect once the worker serves HTTP, because `zkraft status` then asks the worker. */
  setStep(step: string): void {
    if (this.#run.phase === 'starting') this.#write({ phase: 'starting', step });
  }

  setRunning(workerId: string, httpUrl: string): void {
    const url = httpUrl.replace(/\/\/(0\.0\.0\.0|\[::\]):/, '//127.0.0.1:');
    this.#write({ phase: 'running', worker_id: workerId, url });
  }

  /** Records the start of a shutdown, which a second signal can end before `close`. */
  setStopping(): void {
    if (this.#run.phase === 'running') this.#write({ ...this.#run, is_stopping: true });
  }

  setFailed(error: ZkraftError): void {
    this.#write({ phase: 'failed', ...serviceExitOf(error, new Date()) });
  }

  /** Records a clean stop, unless the worker has failed. A record that stays in an earlier phase means a kill. */
  close(): void {
    if (this.#run.phase !== 'failed') this.#write({ phase: 'stopped', at: new Date().toISOString() });
    this.#lock.release();
  }

  /** Never throws. If the disk is full, removes the record, which would otherwise describe an earlier phase. */
  #write(run: Run): void {
    this.#run = run;
    try {
      replaceFileSync(this.#path, `${JSON.stringify(run)}\n`);
    } catch {
      tryRemove(this.#path);
    }
  }
}

/** A run that ended during its start, or with an expected error, may never have registered. */
function hasDied(run: Run): boolean | undefined {
  if (run.phase === 'stopped') return false;
  if (run.phase === 'running') return !run.is_stopping;
  return run.phase === 'failed' && run.code === 'internal' ? true : undefined;
}

function tryRemove(path: string): void {
  try {
    rmSync(path);
  } catch {
    // The file is missing, or the directory is read-only. Neither must stop the worker.
  }
}

/** What is known about a worker that does not respond over HTTP. */
type LocalCondition = WorkerAdvice & { readonly state: 'starting' | 'stopped' | 'dead' | 'unknown' };

/** Returns the state of the worker that last started in `dataDir`. Rejects only if `signal` is aborted. */
export async function readLocalWorker(dataDir: string, signal: AbortSignal): Promise<WorkerHealth | LocalCondition> {
  const run = readRun(dataDir);
  if (run?.phase !== 'starting' && run?.phase !== 'running') return describeEnd(dataDir, run);
  // Read the record again, because the worker may have stopped cleanly in the meantime.
  if ((await lockHolder(join(dataDir, 'worker'), LOCK_FILE)) === undefined)
    return describeEnd(dataDir, readRun(dataDir));
  if (run.phase === 'starting') return { state: 'starting', ...workerAdvice(`The worker is ${run.step}.`) };
  const timeout = new AbortScope(signal, RESPONSE_MS_MAX);
  try {
    const response = await fetch(`${run.url}/health`, { signal: timeout.signal });
    const health = (await response.json()) as WorkerHealth;
    // Another worker may have taken the port since.
    if (health.worker_id === run.worker_id) return health;
  } catch {
    signal.throwIfAborted();
  } finally {
    timeout.release();
  }
  if (!timeout.isTimedOut) {
    const reason = `The worker in ${dataDir} runs, but does not respond at ${run.url}.`;
    return {
      state: 'unknown',
      ...workerAdvice(reason, 'It may be shutting down. If it runs in a container, run this command there.'),
    };
  }
  const reason = `The worker in ${dataDir} did not respond within ${RESPONSE_MS_MAX / 1_000} s.`;
  return {
    state: 'unknown',
    ...workerAdvice(reason, 'Check whether its process is suspended, or the host is out of memory.'),
  };
}

function readRun(dataDir: string): Run | undefined {
  try {
    return JSON.parse(tryReadFile(join(dataDir, 'worker', RECORD_FILE)) ?? '');
  } catch {
    return undefined;
  }
}

function describeEnd(dataDir: string, run: Run | undefined): LocalCondition {
  const state = 'stopped';
  const worker = `The worker in ${dataDir}`;
  const start = `zkraft worker --data-dir ${shellPath(dataDir)}`;
  const restart = 'start its service, or run this command with your usual options:';
  if (run === undefined)
    return { state, ...workerAdvice(`${worker} is not running.`, `Read its log. Then ${restart}`, start) };
  if (run.phase === 'stopped')
    return {
      state,
      ...workerAdvice(`${worker} was shut down at ${formatSecond(run.at)}.`, `To use it again, ${restart}`, start),
    };
  if (run.phase !== 'failed') {
    const aliveAt = lockRefreshedAt(join(dataDir, 'worker'), LOCK_FILE);
    const when = aliveAt === undefined ? '' : ` at about ${formatSecond(aliveAt.toISOString())}`;
    const step = run.phase === 'starting' ? `, while it was ${run.step}` : '';
    const reason = `${worker} ended without shutting down${when}${step}. It was killed, or its host went down.`;
    const remedy = `Look for a lack of memory in its log and in the kernel's (dmesg). Then ${restart}`;
    return { state: 'dead', ...workerAdvice(reason, remedy, start) };
  }
  const reason = describeExit(worker, run);
  if (!JOIN_AGAIN.includes(run.code))
    return { state, ...workerAdvice(reason, `When the cause is corrected, ${restart}`, start) };
  const remedy =
    'It must join again. Get a new token from zkraft admin workers invite --out join-token, and give it to its service, or run this command with your usual options:';
  return { state, ...workerAdvice(reason, remedy, `${start} --join-file join-token`) };
}
