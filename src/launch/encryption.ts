/** Reads and writes master keys in the format of the `encryption.key` setting, and checks them at startup. */
import { hideFromGit, type Logger, writeOutputs, ZkraftError } from '../common/index.ts';
import type { Config } from '../config/index.ts';
import { noMasterKey, type StoreHealth } from '../store/index.ts';

/**
 * Parses hexadecimal keys that are separated by commas or white space. Error messages name `source` as the origin of
 * `text`.
 */
export function parseMasterKeys(text: string, source: string): Buffer[] {
  return (text.match(/[^\s,]+/g) ?? []).map((key, i) => {
    if (/^[0-9a-f]{64}$/i.test(key)) return Buffer.from(key, 'hex');
    throw new ZkraftError(
      'config_invalid',
      `encryption.key: key ${i + 1} (from ${source}) must be 64 hexadecimal digits, as written by zkraft admin encryption generate`,
      { field: 'encryption.key' },
    );
  });
}

export const masterKeysOf = (config: Config): Buffer[] =>
  parseMasterKeys(config.get('encryption.key'), config.sourceOf('encryption.key'));

/** Creates a key file with mode 600, atomically and durably. Never replaces a file that has contents. */
export async function createKeyFile(path: string, key: string): Promise<void> {
  await writeOutputs({ path, isPrivate: true, content: `${key}\n` });
  await hideFromGit(path);
}

/**
 * Rejects if the database requires a master key that is not configured, or if a gateway has no key. An unreachable
 * database is not an error, because services must be able to start during an outage.
 */
export async function checkKeyAtStartup(
  service: 'gateway' | 'coordinator',
  config: Config,
  store: StoreHealth,
  logger: Logger,
): Promise<void> {
  try {
    await store.checkEncryptionKey();
  } catch (error) {
    if (ZkraftError.from(error).code !== 'database_unavailable') throw error;
  }
  if (masterKeysOf(config).length > 0) return;
  if (service === 'gateway') throw noMasterKey();
  logger.warn(
    "encryption.key is not set, so this coordinator cannot assign tasks; set ZKRAFT_ENCRYPTION_KEY_FILE to the gateways' key file and restart the coordinator",
  );
}
