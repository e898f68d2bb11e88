/**
 * The one way in which tests run a long-lived child process: they wait for its events, read its output, call its
 * methods and send it signals. Every wait has a time limit, and every child is killed when the test process exits.
 */
import { type ChildProcess, type SpawnOptions, spawn } from 'node:child_process';
import { closeSync, openSync, readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import type { Call, Response } from '../../../bench/harness/child.ts';
import { withTimeout, ZkraftError } from '../../../src/common/index.ts';

/** Time after which a process that has not started, responded or stopped is assumed to hang. */
export const HANG_TIMEOUT_MS = 120_000;
/** Size at which the older half of a stream's recorded output is dropped. */
const OUTPUT_CHARS_MAX = 2 ** 26;
const TAIL_CHARS = 4_000;

export interface ProcessOptions extends Pick<SpawnOptions, 'cwd' | 'env' | 'uid' | 'gid'> {
  /** The executable. Default: the current Node binary. */
  readonly command?: string;
  /** File to which standard error is appended. By default, it is recorded in `stderr`. */
  readonly logFile?: string;
  /** Opens the IPC channel that `call` needs. */
  readonly ipc?: boolean;
}

/** A JSON object that a command prints as one line of standard output, such as `{"event": "ready", ...}`. */
export type OutputEvent = Readonly<Record<string, string>>;

const running = new Set<TestProcess>();
process.on('exit', () => {
  for (const child of running) child.signal('SIGKILL');
});

export class TestProcess {
  readonly name: string;
  readonly child: ChildProcess;
  /** Resolves with the exit code, or with null if a signal ended the process or it could not be started. */
  readonly exited: Promise<number | null>;
  /** Like `exited`, but also waits for the last output. */
  readonly closed: Promise<number | null>;
  stdout = '';
  stderr = '';
  /** The event that `untilReady` waited for. It includes the addresses on which a service listens. */
  ready: OutputEvent = {};
  readonly #logFile: string | undefined;
  readonly #calls = new Map<number, (response: Response | undefined) => void>();
  #nextCall = 0;

  /** Starts the process. `name` appears in error messages. */
  constructor(name: string, args: readonly string[], options: ProcessOptions = {}) {
    const { command = process.execPath, logFile, ipc, ...spawnOptions } = options;
    this.name = name;
    this.#logFile = logFile;
    const log = logFile === undefined ? 'pipe' : openSync(logFile, 'a', 0o600);
    const stdio: SpawnOptions['stdio'] = ipc ? ['ignore', 'pipe', log, 'ipc'] : ['ignore', 'pipe', log];
    const child = spawn(command, args, { ...spawnOptions, stdio, serialization: 'advanced' });
    if (log !== 'pipe') closeSync(log);
    this.child = child;
    running.add(this);
    for (const stream of ['stdout', 'stderr'] as const) {
      child[stream]?.setEncoding('utf8').on('data', (text: string) => {
        this[stream] += text;
        if (this[stream].length > OUTPUT_CHARS_MAX) this[stream] = this[stream].slice(-OUTPUT_CHARS_MAX / 2);
      });
    }
    child.on('error', (error) => {
      this.stderr += error.message;
    });
    child.on('message', (response: Response) => this.#calls.get(response.id ?? -1)?.(response));
    this.closed = new Promise((resolve) => child.once('close', resolve));
    // A process that could not be started emits only 'close'.
    this.exited = Promise.race([new Promise<number | null>((resolve) => child.once('exit', resolve)), this.closed]);
    void this.exited.then(() => {
      running.delete(this);
      for (const settle of this.#calls.values()) settle(undefined);
    });
  }

  get pid(): number {
    return this.child.pid ?? 0;
  }

  get hasExited(): boolean {
    return this.child.exitCode !== null || this.child.signalCode !== null;
  }

  /**
   * Waits until the process prints one of `events`, and stores that event in `ready`. Call this method directly after
   * the constructor. If the process exits or hangs, rejects with its output and leaves no process running.
   */
  async untilReady(events: readonly string[] = ['ready']): Promise<this> {
    const printed = new Promise<OutputEvent>((resolve, reject) => {
      createInterface({ input: this.child.stdout as NodeJS.ReadableStream }).on('line', (line) => {
        if (events.some((event) => line.includes(`"event":"${event}"`))) resolve(JSON.parse(line));
      });
      void this.closed.then(() => reject(this.failure('did not start')));
    });
    this.ready = await this.#orKill(printed, 'become ready');
    return this;
  }

  /**
   * Calls a method that the child passed to `serve` (bench/harness/child.ts), and passes on its error. The call waits
   * for a child that is still starting. It rejects if the child exits, in which case the method may have run.
   */
  call<Result>(method: string, argument?: unknown): Promise<Result> {
    const id = this.#nextCall++;
    const result = new Promise<Result>((resolve, reject) => {
      const settle = (response: Response | undefined): void => {
        this.#calls.delete(id);
        if (response === undefined) reject(this.failure(`did not respond to ${method}`));
        else if (response.error === undefined) resolve(response.value as Result);
        else reject(ZkraftError.fromJSON(response.error));
      };
      this.#calls.set(id, settle);
      this.child.send({ id, method, argument } satisfies Call, (error) => error && settle(undefined));
    });
    return this.#orKill(result, `respond to ${method}`);
  }

  /** Sends a signal, unless the process has exited. */
  signal(signal: NodeJS.Signals): void {
    this.child.kill(signal);
  }

  /** Sends a signal and returns the exit code. Kills the process and rejects if it hangs. */
  stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<number | null> {
    this.signal(signal);
    return this.waitForExit();
  }

  async kill(): Promise<void> {
    await this.stop('SIGKILL');
  }

  /** Returns the exit code. Kills the process and rejects if it is still running after `timeoutMs`. */
  waitForExit(timeoutMs = HANG_TIMEOUT_MS): Promise<number | null> {
    return this.#orKill(this.exited, 'exit', timeoutMs);
  }

  /** Returns the end of the process's output and log, for an error message. */
  tail(): string {
    const log = this.#logFile === undefined ? this.stderr : readFileSync(this.#logFile, 'utf8');
    return `${this.stdout.slice(-TAIL_CHARS)}${log.slice(-TAIL_CHARS)}`;
  }

  /** Returns an error that states `problem`, how the process ended and its last output. */
  failure(problem: string): Error {
    const end = this.hasExited ? ` (${this.child.signalCode ?? `exit code ${this.child.exitCode}`})` : '';
    return new Error(`${this.name} ${problem}${end}; its output ends with:\n${this.tail()}`);
  }

  #orKill<T>(awaited: Promise<T>, action: string, timeoutMs = HANG_TIMEOUT_MS): Promise<T> {
    return withTimeout(awaited, timeoutMs, () => {
      this.signal('SIGKILL');
      return this.failure(`did not ${action} within ${timeoutMs} ms`);
    });
  }
}

/** Sends a signal to a process that is not a child of this one, and ignores a process that has exited. */
export function send(pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(pid, signal);
  } catch {
    // The process has already exited.
  }
}
