/**
 * Connects a command to its process. Converts errors to a message and an exit code (see docs/reference/errors.md), and
 * converts termination signals to an AbortSignal.
 */
import { closeSync, fstatSync, openSync } from 'node:fs';
import { isatty } from 'node:tty';
import { completeWrites, diskFailure, SOCKET_STAT, ZkraftError } from '../../common/index.ts';
import { boundStandardStreams, reopenLogFiles } from '../../common/logging/outputs.ts';
import { Terminal } from './terminal.ts';

export interface CommandContext {
  readonly terminal: Terminal;
  /**
   * Aborts on the first SIGINT, SIGTERM or SIGHUP. If a SIGINT or SIGTERM arrives more than a second later, the process
   * exits immediately. For a service, see `runAsService`.
   */
  readonly signal: AbortSignal;
}

/**
 * A parsed command line: a command that resolves to its exit code, or only an exit code if the parser has already printed
 * the help or a usage error.
 */
export type Parsed = ((signal: AbortSignal) => Promise<number>) | number;

/** Time limit for a graceful shutdown. */
let stopMsMax = 60_000;

/** Adds to the time that the process may take to exit after the first signal. Call this before the signal arrives. */
export function extendShutdown(ms: number): void {
  stopMsMax += ms;
}

/** What the process runs. It is undefined if the command runs inside another program. */
let role: 'command' | 'terminal service' | 'background service' | undefined;

/**
 * Declares that the command runs until it is stopped, and has no result to print. From now on, output that cannot be
 * written is dropped, and SIGHUP reopens the log files.
 *
 * SIGHUP still stops a service that writes to a terminal. If the service also has a log file, the signal can mean a
 * rotation, so the service stops only if the terminal has closed.
 */
export function runAsService(): void {
  if (role !== 'command') return;
  role = writesToTerminal() ? 'terminal service' : 'background service';
  boundStandardStreams();
  // A service can outlive its terminal. On exit, Node 20 aborts if it cannot restore the settings of an open descriptor.
  const terminals = [0, 1, 2].filter((fd) => isatty(fd));
  process.once('exit', () => {
    for (const fd of terminals) if (!isatty(fd)) closeSync(fd);
  });
}

/** Returns whether output goes to an open terminal, directly or through a program such as `tee`. */
function writesToTerminal(): boolean {
  if (isatty(1) || isatty(2)) return true;
  const stderr = fstatSync(2, SOCKET_STAT);
  if (!stderr.isFIFO() && !stderr.isSocket()) return false;
  try {
    // Only a process with a controlling terminal can open this file.
    closeSync(openSync('/dev/tty', 'r'));
    return true;
  } catch {
    return false;
  }
}

/** Time by which the closing of a terminal can follow its SIGHUP, as when the shell exits first. */
const TERMINAL_CLOSE_MS = 2_000;

const DUPLICATE_SIGNAL_MS = 1_000;

/**
 * Delay between the end of a command and a forced exit. An open handle, such as a connection to an unresponsive server,
 * would otherwise keep the process alive.
 */
const EXIT_GRACE_MS = 5_000;

/**
 * Ignores EPIPE on the output streams (as with `| head`). Reports any other write error, such as a full disk, and sets its
 * exit code, unless the command has its own code for a failure.
 */
function handleOutputErrors(): void {
  let hasFailed = false;
  for (const stream of [process.stdout, process.stderr]) {
    completeWrites(stream);
    stream.on('error', (cause: NodeJS.ErrnoException) => {
      if (cause.code === 'EPIPE' || hasFailed) return;
      hasFailed = true;
      const error = diskFailure(
        cause,
        stream === process.stdout ? 'standard output' : 'standard error',
        'file_invalid',
      );
      process.exitCode ||= error.row.exit;
      report(new Terminal(false), error);
    });
  }
}

/** Runs a command that owns the process: signals interrupt it, and the process exits with its code. */
export async function runAsProcess(parsing: Parsed | Promise<Parsed>): Promise<void> {
  handleOutputErrors();
  const parsed = await parsing;
  if (typeof parsed === 'number') {
    process.exitCode ||= parsed;
    return;
  }
  role = 'command';
  const abort = new AbortController();
  let firstSignalMs = 0;
  const onSignal = (): void => {
    if (abort.signal.aborted) {
      // Ignore a signal that closely follows the first. Under npm, one signal can arrive twice: directly from the
      // terminal or systemd, and again from npm, which forwards signals.
      if (performance.now() - firstSignalMs > DUPLICATE_SIGNAL_MS) process.exit(130);
      return;
    }
    firstSignalMs = performance.now();
    abort.abort(new ZkraftError('cancelled', 'interrupted'));
    // Force an exit if the shutdown hangs.
    setTimeout(() => process.exit(130), stopMsMax).unref();
  };
  // A closed terminal or a lost SSH connection sends SIGHUP. Without a handler, the command would leave its child
  // processes running.
  const hangUp = (): void => {
    if (!abort.signal.aborted) onSignal();
    if (process.platform !== 'win32') process.once('exit', endByHangUp);
  };
  const hangUpIfClosed = (): void => {
    if (!writesToTerminal()) hangUp();
  };
  const onHangUp = (): void => {
    const hasLogFiles = reopenLogFiles();
    if (role === 'command' || (role === 'terminal service' && !hasLogFiles)) hangUp();
    else if (role === 'terminal service') {
      hangUpIfClosed();
      setTimeout(hangUpIfClosed, TERMINAL_CLOSE_MS).unref();
    }
  };
  process.on('SIGINT', onSignal);
  process.on('SIGTERM', onSignal);
  process.on('SIGHUP', onHangUp);
  try {
    const code = await parsed(abort.signal);
    // A failed write may already have set an exit code.
    if (code !== 0) process.exitCode = code;
  } finally {
    process.off('SIGINT', onSignal);
    process.off('SIGTERM', onSignal);
    process.off('SIGHUP', onHangUp);
    setTimeout(exitOnceWritten, EXIT_GRACE_MS).unref();
  }
}

/**
 * Ends the process by SIGHUP. On a normal exit, Node 20 would fail to restore the settings of the closed terminal, and
 * would abort. The core dump could contain private inputs.
 */
function endByHangUp(): void {
  process.removeAllListeners('SIGHUP');
  process.kill(process.pid, 'SIGHUP');
}

/** Exits once buffered output has been flushed, so that a slow reader receives all of it. */
function exitOnceWritten(): void {
  const hasBufferedOutput = [process.stdout, process.stderr].some(
    (stream) => !stream.errored && stream.writableLength > 0,
  );
  if (hasBufferedOutput) setTimeout(exitOnceWritten, 100).unref();
  else process.exit();
}

/** Prints an error and returns its exit code. `withStack` is false if a log already has the stack trace. */
export function report(terminal: Terminal, error: ZkraftError, { withStack = true } = {}): number {
  terminal.stopProgress();
  // Use one line, because the command may be one that prints JSON lines.
  if (terminal.json) terminal.event({ success: false, error: error.toJSON() }, []);
  else {
    const lines = error.lines.with(0, `zkraft: ${error.lines[0]}`);
    terminal.note(lines.with(-1, `${lines.at(-1)} [${error.code}]`));
  }
  // An internal error indicates a bug, so print the stack trace of its cause.
  if (withStack && error.code === 'internal' && error.cause instanceof Error)
    terminal.tell(String(error.cause.stack).split(/\n(?= {4}at )/));
  return error.row.exit;
}

/** Resolves when `signal` aborts. */
export function stopped(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal.aborted) resolve();
    else signal.addEventListener('abort', () => resolve(), { once: true });
  });
}
