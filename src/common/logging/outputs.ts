/**
 * The outputs of a service: its log file, and its standard output and standard error. No write waits for a reader, so a
 * stopped terminal, a full pipe or a full disk cannot stop the service. See "Output" in docs/design/operations.md.
 *
 * Writes are synchronous as long as the destination takes them, so that no line is left in a buffer if the process
 * crashes. Pino's own destination would instead block the process after a `fatal` record until the write succeeds.
 */
import { type BigIntStats, closeSync, constants, fstatSync, mkdirSync, openSync, statSync, writeSync } from 'node:fs';
import { Socket } from 'node:net';
import { dirname } from 'node:path';
import { messageOf, plural, systemCodeOf } from '../core/index.ts';
import { SOCKET_STAT } from '../node/processes.ts';

/** Size of the output that may wait for a terminal or a pipe. */
const BACKLOG_BYTES_MAX = 256 * 1024;
const RETRY_MS = 20;
/** Time for which an exiting process waits for a reader to take the backlog. */
const EXIT_WAIT_MS = 1_000;
const NEWLINE = 0x0a;

let warn = (message: string): void => void process.stderr.write(`Warning: ${message}\n`);

/** Sets the function that reports dropped lines and failures to reopen a file. By default, they go to standard error. */
export function reportOutputProblemsTo(report: (message: string) => void): void {
  warn = report;
}

/** Writes lines in order. Keeps a bounded backlog while the destination is busy, and counts the lines that it drops. */
export class LineWriter {
  readonly #name: string;
  readonly #writeSome: (bytes: Buffer) => number;
  readonly #backlog: Buffer[] = [];
  #backlogBytes = 0;
  #dropped = 0;
  /** Whether the first text of the backlog is partly written. */
  #isTorn = false;
  #retry: NodeJS.Timeout | undefined;

  /**
   * - `name`: the destination, for the warning about dropped lines.
   * - `writeSome`: returns the number of bytes that it wrote. Throws EAGAIN if the destination is busy.
   */
  constructor(name: string, writeSome: (bytes: Buffer) => number) {
    this.#name = name;
    this.#writeSome = writeSome;
  }

  /** Writes `text`, which is either complete lines or a terminal's status line without a newline. Never throws. */
  write(text: string | Uint8Array): void {
    const bytes = Buffer.from(text);
    this.flush();
    // After the first drop, keep dropping until the backlog is written, so that the output has only one gap.
    const isFull = this.#backlogBytes >= BACKLOG_BYTES_MAX || (this.#dropped > 0 && this.#backlog.length > 0);
    if (isFull) {
      this.#dropped += countLines(bytes);
      return;
    }
    const last = this.#backlog.length > 1 ? this.#backlog.at(-1) : undefined;
    const replacesStatusLine = last !== undefined && !last.includes(NEWLINE) && !bytes.includes(NEWLINE);
    if (replacesStatusLine) {
      this.#backlog.pop();
      this.#backlogBytes -= last.length;
    }
    this.#backlog.push(bytes);
    this.#backlogBytes += bytes.length;
    this.flush();
  }

  /** Writes as much of the backlog as the destination takes now. Returns whether the backlog is empty. */
  flush(): boolean {
    if (this.#backlog.length === 0) return true;
    try {
      while (this.#backlog.length > 0) this.#writeFirst();
    } catch (error) {
      if (systemCodeOf(error) === 'EAGAIN') this.#flushLater();
      else this.#dropBacklog();
      return this.#backlog.length === 0;
    }
    const dropped = this.#dropped;
    this.#dropped = 0;
    if (dropped > 0) warn(`dropped ${plural(dropped, 'line')} while ${this.#name} took no output`);
    return true;
  }

  #writeFirst(): void {
    const first = this.#backlog[0] as Buffer;
    const count = this.#writeSome(first);
    this.#backlogBytes -= count;
    this.#isTorn = count < first.length;
    if (this.#isTorn) this.#backlog[0] = first.subarray(count);
    else this.#backlog.shift();
  }

  #flushLater(): void {
    this.#retry ??= setTimeout(() => {
      this.#retry = undefined;
      this.flush();
    }, RETRY_MS).unref();
  }

  /** Keeps only the rest of a partly written text, which the next write completes. */
  #dropBacklog(): void {
    for (const bytes of this.#backlog.splice(this.#isTorn ? 1 : 0)) {
      this.#dropped += countLines(bytes);
      this.#backlogBytes -= bytes.length;
    }
  }
}

function countLines(bytes: Buffer): number {
  let count = 0;
  for (let at = bytes.indexOf(NEWLINE); at !== -1; at = bytes.indexOf(NEWLINE, at + 1)) count += 1;
  return count;
}

const fileIdOf = ({ dev, ino }: BigIntStats): string => `${dev}:${ino}`;
const statOf = (fd: number): BigIntStats => fstatSync(fd, SOCKET_STAT);

/** The path can also name a terminal or a pipe, such as /dev/stdout. */
const APPEND = constants.O_WRONLY | constants.O_APPEND | constants.O_CREAT | constants.O_NONBLOCK | constants.O_NOCTTY;

const logFiles = new Set<LogFile>();

/** A file to which lines are appended. If the file is renamed and another takes its path, later lines go to the new one. */
export class LogFile {
  readonly #path: string;
  readonly #writer: LineWriter;
  #fd: number;
  #fileId: string;

  /** Creates the file and its directory if necessary. Throws if the file cannot be opened. */
  constructor(path: string, mode = 0o666) {
    mkdirSync(dirname(path), { recursive: true });
    this.#path = path;
    this.#fd = openSync(path, APPEND, mode);
    this.#fileId = fileIdOf(statOf(this.#fd));
    this.#writer = new LineWriter(path, (bytes) => writeSync(this.#fd, bytes));
    logFiles.add(this);
  }

  write(text: string | Uint8Array): void {
    try {
      // Do not create a missing file here, because logrotate may be about to create it.
      const current = statSync(this.#path, { ...SOCKET_STAT, throwIfNoEntry: false });
      if (current !== undefined && fileIdOf(current) !== this.#fileId) this.#open();
    } catch {
      // The new file may not have its final owner yet. The next write tries again.
    }
    this.#writer.write(text);
  }

  /** Opens the path again, and creates the file with the previous mode if necessary. After a failure, keeps the old file. */
  reopen(): void {
    try {
      this.#open();
    } catch (error) {
      warn(`cannot reopen ${this.#path}, so the log continues in the previous file: ${messageOf(error)}`);
    }
  }

  close(): void {
    if (logFiles.delete(this)) closeSync(this.#fd);
  }

  #open(): void {
    const previous = this.#fd;
    this.#fd = openSync(this.#path, APPEND, Number(statOf(previous).mode) & 0o777);
    this.#fileId = fileIdOf(statOf(this.#fd));
    closeSync(previous);
  }
}

/** Reopens the log files of this process. Returns whether it has any. */
export function reopenLogFiles(): boolean {
  for (const file of logFiles) file.reopen();
  return logFiles.size > 0;
}

const standardWriters = new Map<string, LineWriter>();

/** Returns the writer of a standard stream. Streams with one destination share a writer, which keeps their order. */
export function standardWriter(name: 'stdout' | 'stderr'): LineWriter {
  // When Node.js creates the stream of a pipe, it puts the pipe into non-blocking mode.
  const stream = process[name];
  const fd = name === 'stdout' ? 1 : 2;
  const id = process.platform === 'win32' ? name : fileIdOf(statOf(fd));
  const known = standardWriters.get(id);
  if (known !== undefined) return known;
  const writer = stream.isTTY
    ? new LineWriter('the terminal', (bytes) => writeToTerminal(stream, fd, bytes))
    : new LineWriter(name, (bytes) => writeSync(fd, bytes));
  standardWriters.set(id, writer);
  process.once('exit', () => {
    const endMs = performance.now() + EXIT_WAIT_MS;
    while (!writer.flush() && performance.now() < endMs)
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, RETRY_MS);
  });
  return writer;
}

/**
 * Writes to a terminal without waiting. Node.js has no public way to do that. It opens the terminal again for this process
 * if it can, but after `su` or in a container the mode can be shared with a shell. The mode is therefore restored at once.
 */
function writeToTerminal(stream: NodeJS.WriteStream, fd: number, bytes: Buffer): number {
  const { _handle: handle } = stream as { _handle?: { setBlocking?(isBlocking: boolean): void } };
  handle?.setBlocking?.(false);
  try {
    return writeSync(fd, bytes);
  } finally {
    handle?.setBlocking?.(true);
  }
}

/**
 * Sends everything that is written to `process.stdout` and `process.stderr`, such as the warnings of Node.js, through
 * `standardWriter`. The streams themselves wait for a terminal, and buffer without limit for a pipe.
 */
export function boundStandardStreams(): void {
  // On Windows, only the stream converts text for the console.
  if (process.platform === 'win32') return;
  for (const name of ['stdout', 'stderr'] as const) {
    const stream = process[name];
    const isFile = !(stream instanceof Socket);
    if (isFile) continue;
    const writer = standardWriter(name);
    stream._writev = undefined;
    stream._write = (chunk: string | Uint8Array, _encoding, done) => {
      writer.write(chunk);
      done();
    };
  }
}
