/**
 * Spawns, signals and cleans up the child processes of a scenario.
 *
 * After `killAll`, `ProcessRegistry` refuses to start processes, so that a pending restart cannot leave a process
 * running.
 */

import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, openSync, readdirSync, readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { parentOf } from '../../../bench/cluster/usage.ts';
import { PACKAGE_ROOT } from '../../../src/common/index.ts';

const LOG_TAIL_CHARS = 2_000;
const OUTPUT_LINES_MAX = 20;
const END_LIMIT_MS = 10_000;

export interface ExitStatus {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
}

export interface ProcessOptions {
  readonly name: string;
  /** Arguments for the Node executable. */
  readonly args: readonly string[];
  readonly env?: NodeJS.ProcessEnv;
  /** File to which standard error is appended. */
  readonly logFile: string;
}

/** A JSON object printed as one line of standard output. */
export type OutputEvent = Readonly<Record<string, unknown>>;

export class ProcessRegistry {
  readonly #running = new Set<ManagedProcess>();
  #closed = false;

  start(options: ProcessOptions): ManagedProcess {
    if (this.#closed) throw new Error(`cannot start ${options.name}: the scenario has finished`);
    const child = new ManagedProcess(options);
    this.#running.add(child);
    void child.exited.then(() => this.#running.delete(child));
    return child;
  }

  /**
   * Sends SIGKILL to all children and disables `start`. This method is synchronous, so it can run in an `exit` handler.
   */
  killAll(): void {
    this.#closed = true;
    for (const child of this.#running) child.signal('SIGKILL');
  }

  /** Kills all children and waits for them to exit. */
  async killAndWait(): Promise<void> {
    this.killAll();
    await Promise.all([...this.#running].map((child) => child.waitForExit(END_LIMIT_MS)));
  }
}

export class ManagedProcess {
  readonly name: string;
  readonly pid: number;
  readonly exited: Promise<ExitStatus>;
  readonly #child: ChildProcess;
  readonly #logFile: string;
  readonly #events: OutputEvent[] = [];
  /** The last lines of standard output. */
  readonly #outputLines: string[] = [];
  readonly #waiters = new Set<() => void>();
  #end: ExitStatus | undefined;
  /** Returns the PIDs of descendants that must receive the same signals, such as PostgreSQL's backends. */
  descendants: () => readonly number[] = () => [];

  constructor({ name, args, env = {}, logFile }: ProcessOptions) {
    this.name = name;
    this.#logFile = logFile;
    const log = openSync(logFile, 'a', 0o600);
    try {
      this.#child = spawn(process.execPath, [...args], {
        cwd: PACKAGE_ROOT,
        env: { ...process.env, ...env },
        stdio: ['pipe', 'pipe', log],
      });
    } finally {
      closeSync(log);
    }
    this.pid = this.#child.pid ?? 0;
    if (this.pid === 0) throw new Error(`${name} could not be started`);
    this.#child.stdin?.on('error', () => {});
    createInterface({ input: this.#child.stdout as NodeJS.ReadableStream }).on('line', (line) => this.#onLine(line));
    this.exited = new Promise((resolve) => {
      this.#child.once('exit', (code, signal) => {
        this.#end = { code, signal };
        resolve(this.#end);
      });
    });
  }

  get end(): ExitStatus | undefined {
    return this.#end;
  }

  /**
   * Waits for the first matching JSON line on standard output. Returns undefined if the process exits first; rejects
   * after `timeoutMs`.
   */
  async line(matches: (event: OutputEvent) => boolean, timeoutMs: number): Promise<OutputEvent | undefined> {
    const deadlineMs = performance.now() + timeoutMs;
    for (;;) {
      const found = this.#events.find(matches);
      if (found !== undefined || this.#end !== undefined) return found;
      if (performance.now() > deadlineMs)
        throw new Error(`${this.name} did not print the expected event within ${timeoutMs} ms${this.logTail()}`);
      await new Promise<void>((resolve) => {
        const wake = (): void => {
          clearTimeout(timer);
          this.#waiters.delete(wake);
          resolve();
        };
        const timer = setTimeout(wake, 250);
        this.#waiters.add(wake);
      });
    }
  }

  /** Sends a signal to the process and to the PIDs that `descendants` returns. */
  signal(signal: NodeJS.Signals): void {
    // List the descendants before signalling, because they are reparented when their parent exits.
    for (const pid of [...(this.#end === undefined ? [this.pid] : []), ...this.descendants()]) send(pid, signal);
  }

  /** Sends a signal to the process, but not to its descendants. */
  signalProcessOnly(signal: NodeJS.Signals): void {
    if (this.#end === undefined) send(this.pid, signal);
  }

  endInput(): void {
    this.#child.stdin?.end();
  }

  /** Waits for the process to exit. Rejects after `timeoutMs`. */
  async waitForExit(timeoutMs: number): Promise<ExitStatus> {
    const over = new AbortController();
    const late = sleep(timeoutMs, undefined, { signal: over.signal }).then(
      () => {
        throw new Error(`${this.name} (pid ${this.pid}) did not exit within ${timeoutMs} ms${this.logTail()}`);
      },
      () => undefined,
    );
    try {
      return (await Promise.race([this.exited, late])) as ExitStatus;
    } finally {
      over.abort();
    }
  }

  /** Returns the end of the log file as a suffix for an error message. */
  logTail(): string {
    try {
      return `; its log ends with:\n${readFileSync(this.#logFile, 'utf8').slice(-LOG_TAIL_CHARS)}`;
    } catch {
      return '; it has no log';
    }
  }

  /** Returns the end of standard output as a suffix for an error message. */
  outputTail(): string {
    return this.#outputLines.length === 0 ? '' : `; output:\n${this.#outputLines.join('\n')}`;
  }

  #onLine(line: string): void {
    this.#outputLines.push(line);
    if (this.#outputLines.length > OUTPUT_LINES_MAX) this.#outputLines.shift();
    if (!line.startsWith('{')) return;
    try {
      this.#events.push(JSON.parse(line) as OutputEvent);
    } catch {
      return; // Ignore a line that is not a complete JSON object.
    }
    for (const wake of [...this.#waiters]) wake();
  }
}

/** Sends a signal, ignoring failures. */
export function send(pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(pid, signal);
  } catch {
    // The process has already exited.
  }
}

/** Returns the PIDs of a process's direct children, or an empty list if /proc is unavailable. */
export function childrenOf(parent: number): number[] {
  return processes().filter((pid) => parentOf(pid) === parent);
}

function processes(): number[] {
  try {
    return readdirSync('/proc')
      .filter((name) => /^\d+$/.test(name))
      .map(Number);
  } catch {
    return [];
  }
}
