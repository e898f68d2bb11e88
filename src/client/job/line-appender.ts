/** Appends lines to a file in a locked directory. Lines that arrive together share one write and one check of the lock. */
import { appendFileSync, closeSync, fsyncSync, openSync } from 'node:fs';
import { type DirLock, diskFailure } from '../../common/node/index.ts';

/** Length of the waiting text at which it is written at once. */
const PENDING_CHARS_MAX = 64 * 1024;

/** After a failed write, every method but `close` throws its error, so that the file has no gap. */
export class LineAppender {
  readonly #path: string;
  readonly #lock: DirLock;
  readonly #mode: number;
  #file: number | undefined;
  #pending = '';
  #failure: unknown;

  /** The file is opened at the first write, because until then `path` can belong to the job that a restart replaces. */
  constructor(path: string, lock: DirLock, mode: number) {
    this.#path = path;
    this.#lock = lock;
    this.#mode = mode;
  }

  /** Adds a line, which is written before the event loop continues. */
  append(line: string): void {
    if (this.#failure !== undefined) throw this.#failure;
    if (this.#pending === '') process.nextTick(() => this.#tryFlush());
    this.#pending += `${line}\n`;
    if (this.#pending.length >= PENDING_CHARS_MAX) this.flush();
  }

  flush(): void {
    const text = this.#pending;
    this.#pending = '';
    this.#write((file) => appendFileSync(file, text));
  }

  /** Makes the file and all its lines durable. */
  sync(): void {
    this.flush();
    this.#write(fsyncSync);
  }

  /** Writes the waiting lines if possible, and closes the file. */
  close(): void {
    this.#tryFlush();
    if (this.#file !== undefined) closeSync(this.#file);
  }

  #tryFlush(): void {
    try {
      if (this.#pending !== '') this.flush();
    } catch {
      // `#write` has kept the error for the next call.
    }
  }

  #write(action: (file: number) => void): void {
    if (this.#failure !== undefined) throw this.#failure;
    try {
      this.#lock.check();
      this.#file ??= openSync(this.#path, 'a', this.#mode);
      action(this.#file);
    } catch (error) {
      this.#failure = diskFailure(error, this.#path, 'file_invalid');
      throw this.#failure;
    }
  }
}
