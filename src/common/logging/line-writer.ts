/**
 * A log destination that writes synchronously, so that no lines are left in a buffer if the process crashes.
 *
 * Pino's own destination retains lines that it fails to write and, after a `fatal` record, blocks the process until the
 * write succeeds. This writer drops such lines instead, so a full disk cannot hang the process.
 */
import { mkdirSync, openSync, writeSync } from 'node:fs';
import { dirname } from 'node:path';

/** Number of times that writing one line may fail with EAGAIN (a full pipe) before the rest of the line is dropped. */
const WAITS_MAX = 40;
const WAIT_MS = 5;

export class LineWriter {
  readonly #fd: number;
  /** Whether the previous line was only partly written. */
  #isTorn = false;
  /**
   * Whether the previous line was dropped because the pipe stayed full. If so, the next write does not wait for the
   * pipe's reader.
   */
  #isStuck = false;

  /**
   * Creates a writer that appends to `dest`, a file descriptor or a file path. Creates the file if it does not exist,
   * and throws if the file cannot be opened.
   */
  constructor(dest: number | string) {
    if (typeof dest === 'string') mkdirSync(dirname(dest), { recursive: true });
    this.#fd = typeof dest === 'string' ? openSync(dest, 'a') : dest;
  }

  write(line: string): void {
    const bytes = Buffer.from(this.#isTorn ? `\n${line}` : line);
    let offset = 0;
    const waitsMax = this.#isStuck ? 1 : WAITS_MAX;
    let waits = 0;
    while (offset < bytes.length && waits < waitsMax) {
      try {
        offset += writeSync(this.#fd, bytes, offset);
      } catch (error) {
        if ((error as NodeJS.ErrnoException).code !== 'EAGAIN') break;
        waits += 1;
        if (waits === waitsMax) break;
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, WAIT_MS);
      }
    }
    this.#isStuck = waits === waitsMax;
    if (offset > 0) this.#isTorn = offset < bytes.length;
  }
}
