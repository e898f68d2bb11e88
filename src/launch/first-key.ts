/**
 * Stores the key of `auth.first_key_sha256` once in the life of a cluster.
 *
 * Only the database records a revocation, so an empty database must not be the reason to store the key: it may be the
 * replacement of a lost one. The coordinator that creates the Raft cluster stores it instead. The database may be
 * unavailable then, so a file in the Raft directory records that the key is still to be stored.
 */
import { existsSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { type Logger, messageOf, replaceFile, syncDirectory } from '../common/index.ts';
import type { Store } from '../store/index.ts';

const PENDING_FILE = 'first-key-pending';
const RETRY_MS = 1_000;

export interface FirstKeyOptions {
  /** The key's hexadecimal SHA-256, or the empty string for none. */
  readonly hash: string;
  readonly raftDir: string;
  readonly keys: Pick<Store['keys'], 'createFirst'>;
  readonly logger: Logger;
}

export class FirstKeyInstaller {
  readonly #options: FirstKeyOptions;
  readonly #pendingFile: string;
  #timer: NodeJS.Timeout | undefined;
  #isClosed = false;
  #lastProblem = '';

  constructor(options: FirstKeyOptions) {
    this.#options = options;
    this.#pendingFile = join(options.raftDir, PENDING_FILE);
  }

  /** Records that the key is to be stored, and continues like `resume`. Call it before creating the cluster's log. */
  async begin(): Promise<void> {
    if (this.#options.hash === '') return;
    await replaceFile(this.#pendingFile, '');
    await syncDirectory(this.#options.raftDir);
    await this.resume();
  }

  /** Makes one attempt if the key is still to be stored. After a failure, further attempts follow in the background. */
  async resume(): Promise<void> {
    const { hash, raftDir, keys, logger } = this.#options;
    if (hash === '' || this.#isClosed || !existsSync(this.#pendingFile)) return;
    try {
      await keys.createFirst(hash);
      await rm(this.#pendingFile, { force: true });
      await syncDirectory(raftDir);
    } catch (error) {
      if (this.#isClosed) return;
      const reason = messageOf(error);
      if (reason !== this.#lastProblem) logger.warn({ reason }, 'could not store the first API key; will retry');
      this.#lastProblem = reason;
      clearTimeout(this.#timer);
      this.#timer = setTimeout(() => void this.resume(), RETRY_MS);
    }
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#timer);
  }
}
