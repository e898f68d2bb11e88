/** Detects a missing or wrong encryption key. The leader needs the correct key to read private task inputs. */
import { type Logger, ZkraftError } from '../../common/index.ts';
import type { SchedulingStore } from '../../store/index.ts';

const LOG_INTERVAL_MS = 60_000;

export interface EncryptionKeyCheckOptions {
  readonly store: Pick<SchedulingStore, 'checkEncryptionKey'>;
  /** Monotonic clock, in milliseconds. */
  readonly now: () => number;
  readonly logger: Logger;
}

export const isEncryptionKeyError = ({ code }: ZkraftError): boolean =>
  code === 'encryption_key_missing' || code === 'encryption_key_wrong';

export class EncryptionKeyCheck {
  readonly #options: EncryptionKeyCheckOptions;
  #loggedMs = Number.NEGATIVE_INFINITY;

  constructor(options: EncryptionKeyCheckOptions) {
    this.#options = options;
  }

  /** Returns whether the key can decrypt task inputs. Rejects if a database error prevents the check. */
  async isUsable(): Promise<boolean> {
    try {
      await this.#options.store.checkEncryptionKey();
      return true;
    } catch (thrown) {
      const error = ZkraftError.from(thrown);
      if (!isEncryptionKeyError(error)) throw error;
      this.report(error);
      return false;
    }
  }

  /** Logs a key error, at most once per `LOG_INTERVAL_MS`. */
  report({ code, message }: ZkraftError): void {
    const { now, logger } = this.#options;
    if (now() - this.#loggedMs < LOG_INTERVAL_MS) return;
    this.#loggedMs = now();
    logger.error({ code }, `the leader assigns no tasks because it cannot decrypt their inputs: ${message}`);
  }
}
