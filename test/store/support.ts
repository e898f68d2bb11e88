/** Helpers shared by the store tests. */
import { setTimeout as sleep } from 'node:timers/promises';
import { openStore, type Store, type StoreOptions } from '../../src/store/index.ts';
import { encryptionKeys } from '../support/encryption.ts';

/** A timeout that never expires during a test. */
export const HOUR_MS = 3_600_000;

/** Opens a store whose statements do not time out on a busy machine. */
export const openTestStore = (options: StoreOptions): Promise<Store> =>
  openStore({ encryptionKeys, statementTimeoutMs: HOUR_MS, ...options });

/** Retries `attempt` until it stops throwing. After one minute, gives up and rethrows the last error. */
export async function eventually(attempt: () => unknown): Promise<void> {
  for (const deadline = Date.now() + 60_000; ; await sleep(10)) {
    try {
      await attempt();
      return;
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}
