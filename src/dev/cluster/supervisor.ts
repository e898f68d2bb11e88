/**
 * Supervises the processes of a local cluster: restarts them with backoff, rotates their logs and sets their CPU
 * priority.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { copyFile, stat, truncate } from 'node:fs/promises';
import { getPriority, setPriority } from 'node:os';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { backoffMs, type ErrorJson, type Logger, ZkraftError } from '../../common/index.ts';
import { LogFile } from '../../common/logging/outputs.ts';
import type { ProcessKind } from './plan.ts';

export interface SupervisedProcessOptions {
  readonly name: string;
  readonly command: string;
  readonly args: readonly string[];
  readonly env: NodeJS.ProcessEnv;
  /** File to which standard error is appended, and to which the process may also log. `rotateLog` bounds its size. */
  readonly logFile: string;
  readonly logger: Logger;
  /** Callback invoked after every spawn, including the first. */
  readonly onSpawn: (pid: number) => void;
  /** Receives the error of each unexpected exit, and undefined whenever the process has started. */
  readonly onFailure?: (error: ZkraftError | undefined) => void;
  /** Time between SIGTERM and SIGKILL when stopping the process. */
  readonly stopMsMax: number;
  /** Time after which SIGTERM is sent again, which makes a service exit at once. Default: it is sent once. */
  readonly drainMsMax?: number | undefined;
}

const READY_MS_MAX = 120_000;
const LOG_ROTATION_INTERVAL_MS = 60_000;
const RESTART_BACKOFF = { initialMs: 500, capMs: 10_000 };
/** Uptime after which the restart backoff is reset. */
const STABLE_UPTIME_MS = 30_000;
/** The usual causes of the signals that end a process before it can log anything. */
const SIGNAL_CAUSES: Readonly<Record<string, string>> = {
  SIGKILL: ', from a user or from a kernel that is out of memory',
  SIGABRT: ', as happens when the JavaScript heap is full',
};

interface Exit {
  /** The exit code, or null after a signal. */
  readonly code: number | null;
  readonly error: ZkraftError;
}

export class SupervisedProcess {
  #resolveReady: () => void = () => {};
  /** Resolves when the process first prints its `ready` event. */
  readonly ready = new Promise<void>((resolve) => {
    this.#resolveReady = resolve;
  });
  readonly #options: SupervisedProcessOptions;
  readonly #stop = new AbortController();
  #child: ChildProcess | undefined;
  #log: LogFile | undefined;
  /** The last child terminated by `kill()`, whose exit is expected. */
  #killed: ChildProcess | undefined;
  #exited: Promise<Exit> | undefined;
  #running: Promise<void> | undefined;

  constructor(options: SupervisedProcessOptions) {
    this.#options = options;
  }

  get pid(): number | undefined {
    return this.#child?.exitCode === null && this.#child.signalCode === null ? this.#child.pid : undefined;
  }

  /**
   * Starts the process and waits until it prints its `started` or `ready` event. Rejects with `cluster_failed` if the
   * process exits first, the wait times out or `stop()` is called. It is then restarted only after `keepRunning()`.
   */
  async start(): Promise<void> {
    const { name, logFile } = this.#options;
    const rotationTimer = setInterval(() => void rotateLog(logFile), LOG_ROTATION_INTERVAL_MS);
    rotationTimer.unref();
    this.#stop.signal.addEventListener('abort', () => clearInterval(rotationTimer), { once: true });
    const { started, exited } = this.#spawn();
    const stopped = new Promise<false>((resolve) => {
      this.#stop.signal.addEventListener('abort', () => resolve(false), { once: true });
    });
    const outcome = await Promise.race([started.then(() => true), exited, stopped, timeout(READY_MS_MAX)]);
    if (outcome === true) return this.keepRunning();
    if (!this.#stop.signal.aborted) this.#child?.kill('SIGKILL');
    const problem = typeof outcome === 'object' ? `could not start: ${outcome.error.message}` : 'did not become ready';
    throw new ZkraftError('cluster_failed', `${name} ${problem}`, { remedy: `see ${logFile}` });
  }

  /**
   * Restarts the process whenever it exits, whatever its error. A cluster has no command that starts one process, so this
   * is how the process returns once the operator has freed its port or replaced its Raft directory. Idempotent.
   */
  keepRunning(): void {
    this.#running ??= this.#restartAfterExits().catch((error: unknown) => {
      this.#options.logger.error(
        { process: this.#options.name, err: error },
        'failed to restart a cluster process; it stays down until the cluster is restarted',
      );
    });
  }

  /**
   * Sends SIGTERM and waits for the process to exit. Sends SIGKILL if the process is still running after `stopMsMax`.
   */
  async stop(): Promise<void> {
    this.#stop.abort();
    this.#child?.kill('SIGTERM');
    const timer = setTimeout(() => this.#child?.kill('SIGKILL'), this.#options.stopMsMax);
    const { drainMsMax } = this.#options;
    const again = drainMsMax && setTimeout(() => this.#child?.kill('SIGTERM'), drainMsMax);
    await Promise.all([this.#running, this.#exited]);
    clearTimeout(again);
    clearTimeout(timer);
    this.#log?.close();
  }

  /** Simulates a crash with SIGKILL. The process is then restarted. */
  kill(): void {
    this.#killed = this.#child;
    this.#child?.kill('SIGKILL');
  }

  async #restartAfterExits(): Promise<void> {
    const { name, logger, onFailure } = this.#options;
    let retry = 0;
    let startedMs = performance.now();
    for (;;) {
      const exit = await this.#exited;
      if (exit === undefined || this.#stop.signal.aborted) return;
      retry = performance.now() - startedMs > STABLE_UPTIME_MS ? 0 : retry + 1;
      const delayMs = backoffMs(retry, RESTART_BACKOFF);
      const fields = { process: name, exit_code: exit.code, code: exit.error.code, restart_in_ms: delayMs };
      if (this.#killed === this.#child)
        logger.info(fields, 'process was killed on request to simulate a crash, and will be restarted');
      else logger.warn(fields, `${name} exited and will be restarted: ${exit.error.message}`);
      onFailure?.(exit.error);
      await sleep(delayMs, undefined, { signal: this.#stop.signal }).catch(() => {});
      if (this.#stop.signal.aborted) return;
      startedMs = performance.now();
      this.#spawn();
    }
  }

  #spawn(): { readonly started: Promise<void>; readonly exited: Promise<Exit> } {
    const { command, args, env, logFile, onFailure } = this.#options;
    // Standard error goes through this process, because a child cannot reopen it after the file has been renamed.
    this.#log ??= new LogFile(logFile, 0o600);
    const log = this.#log;
    log.reopen();
    // Use a separate process group, so that Ctrl-C reaches only the supervisor, which then stops the child.
    this.#child = spawn(command, [...args], { env, detached: true, stdio: ['ignore', 'pipe', 'pipe'] });
    const child = this.#child;
    child.stderr?.on('data', (bytes: Buffer) => log.write(bytes));
    let printed: ZkraftError | undefined;
    const exited = new Promise<Exit>((resolve) => {
      let spawnError: Error | undefined;
      child.on('error', (error) => {
        spawnError = error;
      });
      // Unlike 'exit', this event follows the last line of output, and also fires if the process did not start.
      child.once('close', (code, signal) =>
        resolve({ code, error: printed ?? this.#logSilentExit(code, signal, spawnError) }),
      );
    });
    const started = new Promise<void>((resolve) => {
      if (!child.stdout) return;
      createInterface({ input: child.stdout }).on('line', (line) => {
        const { event, error } = parseEvent(line);
        if (error !== undefined) printed = ZkraftError.fromJSON(error);
        if (event === 'ready') this.#resolveReady();
        if (event !== 'started' && event !== 'ready') return;
        resolve();
        onFailure?.(undefined);
      });
    });
    this.#exited = exited;
    if (child.pid !== undefined) this.#options.onSpawn(child.pid);
    return { started, exited };
  }

  /** Describes an exit for which the process printed no error, and adds it to the process's log unless it was clean. */
  #logSilentExit(code: number | null, signal: string | null, spawnError: Error | undefined): ZkraftError {
    const ending =
      signal === null ? `ended with exit code ${code}` : `was ended by ${signal}${SIGNAL_CAUSES[signal] ?? ''}`;
    const error = new ZkraftError(
      'cluster_failed',
      `the process ${spawnError ? `failed (${spawnError.message})` : ending}`,
    );
    const wasRequested = code === 0 || (this.#stop.signal.aborted && signal !== 'SIGKILL');
    if (wasRequested) return error;
    const entry = { level: 'fatal', time: new Date().toISOString(), code: error.code, msg: error.message };
    this.#log?.write(`${JSON.stringify(entry)}\n`);
    return error;
  }
}

/** Parses a line that a service prints under `--json`. Any other line has no fields. */
function parseEvent(line: string): { readonly event?: string; readonly error?: ErrorJson } {
  try {
    return JSON.parse(line) ?? {};
  } catch {
    return {};
  }
}

const timeout = (ms: number): Promise<undefined> => sleep(ms, undefined, { ref: false });

const LOG_BYTES_MAX = 64 * 1024 * 1024;

/**
 * If `file` is larger than `bytesMax`, copies it to `<file>.1` and truncates the original, so that the writer need not
 * reopen the file. Lines written between the two steps are lost. The original is truncated even if the copy fails, for
 * example on a full disk. Never rejects.
 */
export async function rotateLog(file: string, bytesMax = LOG_BYTES_MAX): Promise<void> {
  try {
    if ((await stat(file)).size <= bytesMax) return;
    await copyFile(file, `${file}.1`).catch(() => {});
    await truncate(file);
  } catch {
    // The log file does not exist yet or cannot be truncated. The next rotation tries again.
  }
}

/**
 * Amounts added to each process's nice value, so that the gateway has the highest CPU priority, followed by the
 * coordinators and then the workers. Each increment of 1 reduces the process's scheduling weight by about 20%.
 *
 * At 200 tasks/s on two cores, these values cut p99 submit latency from 27 ms to 22 ms without reducing peak
 * throughput. Increments of 3 for coordinators and 10 for workers reduced peak throughput by 8%.
 */
const NICE_INCREMENTS: Readonly<Record<ProcessKind, number>> = { gateway: 0, coordinator: 2, worker: 5 };

const NICE_MAX = 19;
/**
 * Delay before retrying a write to /proc/PID/autogroup. Linux allows unprivileged users ten such writes per second,
 * system-wide.
 */
const AUTOGROUP_RETRY_MS = 120;
const AUTOGROUP_ATTEMPTS_MAX = 100;

/**
 * Sets the CPU priority of a process that has just started in its own POSIX session. Threads that it creates later
 * inherit the priority. Failures are ignored, because they affect only latency.
 */
export async function setNiceness(pid: number, kind: ProcessKind): Promise<void> {
  const niceness = Math.min(NICE_MAX, getPriority() + NICE_INCREMENTS[kind]);
  try {
    setPriority(pid, niceness);
  } catch {
    return;
  }
  for (let tries = 0; tries < AUTOGROUP_ATTEMPTS_MAX; tries++) {
    try {
      // With Linux autogroup scheduling, a process's nice value applies only within its POSIX session, so also set the
      // nice value of that session's autogroup. See sched(7).
      writeFileSync(`/proc/${pid}/autogroup`, String(niceness), { flag: 'r+' });
      return;
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'EAGAIN') return;
    }
    await sleep(AUTOGROUP_RETRY_MS, undefined, { ref: false });
  }
}
