/**
 * Starts one GPU process, relays its messages and warnings, and kills it if its heartbeats stop or a shader
 * compilation does not end.
 *
 * `onEnd` is called once, as soon as the process becomes unusable. `exited` resolves when the process has actually
 * exited. A GPU driver can delay the exit even after SIGKILL.
 */
import { type ChildProcess, fork } from 'node:child_process';
import type { Socket } from 'node:net';
import { fileURLToPath } from 'node:url';
import { ZkraftError } from '../../../../common/core/index.ts';
import { sourceMapFlags, unpackError } from '../../../threads/stacks.ts';
import { COMPILE_MS_MAX, compileTimeoutError } from '../device/compile-deadline.ts';
import type { AdapterReport } from '../device/index.ts';
import { LANE_FDS, LaneWriter } from './payloads.ts';
import type { FromGpuProcess, GpuProcessOptions, ToGpuProcess } from './protocol.ts';

/** Startup timeout. Opening a device normally takes less than a second; the rest is a margin for loaded machines. */
const START_MS_MAX = 60_000;
/**
 * Time without a message after which a busy process is considered hung. A software adapter needs seconds of CPU time for
 * the smallest possible submission, and many times as long on a loaded machine. For example, SwiftShader took 4.6 s for
 * one workgroup of a G2 table, which cannot be split.
 */
const SILENCE_MS_MAX = { hardware: 30_000, software: 300_000 };
const TIMEOUT_REMEDY =
  'start again with less load on the machine or with a newer GPU driver, or prove on the CPU with --backend wasm';

export interface SupervisedOptions {
  /** Entry module of the process. */
  readonly file: URL;
  readonly selection: GpuProcessOptions;
  /** Replaces `SILENCE_MS_MAX`. */
  readonly silenceMsMax: number | undefined;
  readonly onMessage: (message: FromGpuProcess) => void;
  readonly onEnd: (reason: ZkraftError) => void;
  readonly onWarning: (message: string) => void;
}

export class SupervisedProcess {
  readonly exited: Promise<void>;
  readonly #child: ChildProcess;
  readonly #sockets: readonly Socket[];
  readonly #lanes: readonly LaneWriter[];
  readonly #options: SupervisedOptions;
  readonly #stderr: StderrFilter;
  #watchdog: NodeJS.Timeout | undefined;
  /** The fatal error that the process reported, if any. */
  #broken: ZkraftError | undefined;
  /** The adapter, once the process has opened it. */
  #report: AdapterReport | undefined;
  /** The shader that the process is compiling. */
  #shader: string | undefined;
  #hasCompileTimedOut = false;
  #isBusy = false;
  #hasEnded = false;

  constructor(options: SupervisedOptions) {
    const { file, selection } = options;
    this.#options = options;
    // Standard error lines are reported as warnings only once the process is ready. If it crashes, the last line
    // that `StderrFilter` accepted is added to the error.
    this.#stderr = new StderrFilter((line) => {
      if (this.isReady) options.onWarning(line);
    });
    this.#child = fork(fileURLToPath(file), [JSON.stringify(selection)], {
      execArgv: sourceMapFlags(),
      stdio: ['ignore', 'ignore', 'pipe', 'ipc', ...LANE_FDS.map(() => 'pipe' as const)],
      // With fewer threads than lanes, each process could wait on a different lane.
      env: { ...process.env, UV_THREADPOOL_SIZE: '4' },
      serialization: 'advanced',
      // A terminal's Ctrl-C would otherwise end the child before it can ignore the signal, which would look like a crash.
      detached: true,
    });
    this.#child.stderr?.setEncoding('utf8').on('data', (text: string) => this.#stderr.write(text));
    // There are no sockets if the process could not be started.
    this.#sockets = (this.#child.stdio?.slice(LANE_FDS[0]).filter(Boolean) ?? []) as Socket[];
    this.#lanes = this.#sockets.map((socket, lane) => new LaneWriter(socket, lane));
    this.#child.on('message', (message: FromGpuProcess) => this.#onMessage(message));
    // This event covers spawn and IPC failures. The 'close' event reports an exit.
    this.#child.on('error', (cause) => this.#end(crashed(`spawn or IPC error: ${cause.message}`)));
    // Wait for 'close' instead of 'exit', so that all output has been read and the error can include it.
    this.exited = new Promise((resolve) => {
      this.#child.on('close', (code, signal) => {
        this.#stderr.end();
        this.#end(this.#exitError(signal ?? `code ${code}`));
        resolve();
      });
    });
    this.#resetWatchdog();
    this.setBusy(false);
  }

  get pid(): number | undefined {
    return this.#child.pid;
  }

  get isReady(): boolean {
    return this.#report !== undefined;
  }

  get isCompiling(): boolean {
    return this.#shader !== undefined;
  }

  /** Whether the process was killed because a shader compilation passed its deadline. */
  get hasCompileTimedOut(): boolean {
    return this.#hasCompileTimedOut;
  }

  /**
   * Sends a message, or drops it if the process has ended or disconnected. Throws if the message cannot be serialized.
   * The process discards the payload unless `isIntact` still returns true after the payload has been written.
   */
  send(message: ToGpuProcess, payload?: Uint8Array, isIntact = (): boolean => true): void {
    if (this.#hasEnded || !this.#child.connected) return;
    this.#child.send(message, () => undefined);
    if (!payload?.length) return;
    // An exiting process waits for its thread pool, in which a write blocks for as long as a hung child lives.
    const kill = (): boolean => this.#child.kill('SIGKILL');
    process.on('exit', kill);
    void Promise.all(this.#lanes.map((lane) => lane.write(payload, isIntact))).then(() => process.off('exit', kill));
  }

  /** Marks the process as busy or idle. A busy process must send heartbeats and prevents the parent from exiting. */
  setBusy(isBusy: boolean): void {
    const { stderr, channel } = this.#child;
    for (const handle of [this.#child, channel, ...this.#sockets, stderr as Partial<NodeJS.RefCounted> | null]) {
      if (isBusy) handle?.ref?.();
      else handle?.unref?.();
    }
    if (isBusy === this.#isBusy) return;
    this.#isBusy = isBusy;
    this.#noteActivity();
  }

  /** Sends SIGKILL, and calls `onEnd` synchronously with `reason` unless `onEnd` has already been called. */
  kill(reason: ZkraftError): void {
    this.#child.kill('SIGKILL');
    this.#end(reason);
  }

  #onMessage(message: FromGpuProcess): void {
    if (this.#hasEnded) return;
    if (message.type === 'broken') {
      // Defer `onEnd` to the 'close' event, so that the error can include the driver's last output.
      this.#broken = unpackError(message.error);
      this.#child.kill('SIGKILL');
      return;
    }
    if (message.type === 'ready') this.#report = message.report;
    if (message.type === 'compiling') {
      this.#shader = message.shader;
      this.#resetWatchdog();
    } else this.#noteActivity();
    this.#options.onMessage(message);
  }

  #exitError(status: string): ZkraftError {
    const reason = this.#broken ?? crashed(`it exited with ${status}`);
    const isDiagnosed = reason.code === 'backend_unavailable';
    if (isDiagnosed) return reason;
    const compiling = this.#shader === undefined ? '' : `, compiling the shader ${this.#shader}`;
    const context = this.#report === undefined ? '' : ` (${adapterName(this.#report)}${compiling})`;
    const lastOutput = this.#stderr.last === undefined ? '' : `; last output: "${this.#stderr.last}"`;
    const remedy = 'if this repeats, update the GPU driver, or prove on the CPU with --backend wasm';
    return new ZkraftError(reason.code, reason.message + context + lastOutput, { remedy });
  }

  /** Postpones the watchdog, except during a compilation, because heartbeats can continue beside one that is stuck. */
  #noteActivity(): void {
    if (this.#shader === undefined) this.#resetWatchdog();
  }

  /** Returns the time limit of what the process is doing, and the error for exceeding it. An idle process has none. */
  #limit(): { readonly ms: number; readonly error: () => ZkraftError } | undefined {
    const report = this.#report;
    const shader = this.#shader;
    const killed = (detail: string) => crashed(`it was killed ${detail}`, TIMEOUT_REMEDY);
    if (report === undefined)
      return {
        ms: START_MS_MAX,
        error: () => killed(`because it had not opened a GPU after ${START_MS_MAX / 1000} s`),
      };
    if (shader !== undefined)
      return { ms: COMPILE_MS_MAX, error: () => compileTimeoutError(shader, adapterName(report), TIMEOUT_REMEDY) };
    if (!this.#isBusy) return undefined;
    const ms = this.#options.silenceMsMax ?? SILENCE_MS_MAX[report.software ? 'software' : 'hardware'];
    return { ms, error: () => killed(`because the GPU (${adapterName(report)}) completed no work for ${ms / 1000} s`) };
  }

  /**
   * Restarts the watchdog with the current time limit. The watchdog kills the process
   * after four timer ticks, each a quarter of the timeout. A single timer would be unreliable: if the parent was
   * blocked or suspended, the timer could fire before the parent had read the pending heartbeats.
   */
  #resetWatchdog(): void {
    clearInterval(this.#watchdog);
    const limit = this.#limit();
    if (this.#hasEnded || limit === undefined) return;
    let quarters = 0;
    const check = (): void => {
      quarters += 1;
      if (quarters < 4) return;
      this.#hasCompileTimedOut = this.#shader !== undefined;
      this.kill(limit.error());
    };
    this.#watchdog = setInterval(check, limit.ms / 4).unref();
  }

  #end(reason: ZkraftError): void {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    clearInterval(this.#watchdog);
    // This fails the blocked writes even if a driver delays the exit.
    for (const socket of this.#sockets) socket.end();
    this.#options.onEnd(reason);
  }
}

/** Returns the human-readable name of an adapter. */
export function adapterName({ device, description, software }: AdapterReport): string {
  // Trim trailing hyphens, which appear because Dawn replaces non-alphanumeric characters in the name with hyphens.
  const name = [device.replace(/-+$/, ''), description].filter(Boolean).join(', ');
  return software ? `${name}, software` : name;
}

const crashed = (detail: string, remedy?: string): ZkraftError =>
  new ZkraftError('prover_crashed', `the GPU process died: ${detail}`, { remedy });

const LINES_MAX = 8;
const LINE_CHARS_MAX = 300;
/** Maximum number of characters buffered for a standard error line whose newline has not arrived yet. */
const PART_CHARS_MAX = 4_096;

/**
 * Patterns of standard error lines to ignore because they also appear on healthy machines: blank lines, source
 * locations, Dawn's notices that it lowered a limit, and Mesa's search for a display.
 */
const HARMLESS = [/artificially reduced/, /XDG_RUNTIME_DIR/, /^\s*at .*:\d+\)?$/, /^\s*$/];

/** Turns the repetitive standard error output of Dawn and drivers into a few short, distinct warnings. */
class StderrFilter {
  readonly #onWarning: (message: string) => void;
  readonly #reported = new Set<string>();
  #part = '';

  constructor(onWarning: (message: string) => void) {
    this.#onWarning = onWarning;
  }

  /** The most recent line that passed the filter, if any. At most `LINES_MAX` distinct lines pass. */
  get last(): string | undefined {
    return [...this.#reported].at(-1);
  }

  write(text: string): void {
    const lines = (this.#part + text).split('\n');
    this.#part = (lines.pop() ?? '').slice(-PART_CHARS_MAX);
    for (const line of lines) this.#report(line);
  }

  /** Flushes a final line that has no terminator. */
  end(): void {
    this.#report(this.#part);
    this.#part = '';
  }

  #report(line: string): void {
    if (HARMLESS.some((pattern) => pattern.test(line))) return;
    const short = line.trim().slice(0, LINE_CHARS_MAX);
    if (this.#reported.has(short) || this.#reported.size === LINES_MAX) return;
    this.#reported.add(short);
    this.#onWarning(`GPU process: ${short}`);
  }
}
