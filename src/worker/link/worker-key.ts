/**
 * Creates and stores the secret key with which a worker proves its identity to the coordinators.
 *
 * The key is stored on disk, so that a worker that restarts with the same ID can replace its previous registration. If
 * the key cannot be stored, each process generates a new one, and may have to wait for that registration to expire.
 */
import { randomBytes } from 'node:crypto';
import { mkdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { exclusively, hideFromGit, type Logger, replaceFile, syncDirectory, systemCodeOf } from '../../common/index.ts';
import { WORKER_KEY } from '../../common/rpc/index.ts';

const FILE = 'worker.key';

/**
 * Returns the worker key (64 hex digits) stored in `dir`, creating the key if necessary. Returns a temporary key if
 * `dir` is undefined or the key cannot be stored. Never rejects.
 */
export async function openWorkerKey(dir: string | undefined, logger: Logger): Promise<string> {
  const fresh = randomBytes(32).toString('hex');
  if (dir === undefined) return fresh;
  try {
    return await loadOrStore(dir, fresh, logger);
  } catch (error) {
    logger.warn(
      { err: error },
      'could not read or store the worker key; using a temporary key for this process. Check that data.dir is readable and writable',
    );
    return fresh;
  }
}

/** Stores `fresh` unless a valid key exists, and returns the stored key. Concurrent callers all get the same key. */
async function loadOrStore(dir: string, fresh: string, logger: Logger): Promise<string> {
  const path = join(dir, FILE);
  const read = () =>
    readFile(path, 'utf8').then(
      (text) => text.trim(),
      (error: unknown) => (systemCodeOf(error) === 'ENOENT' ? undefined : Promise.reject(error)),
    );
  // Read before locking, so that an existing key can be loaded even if the disk is full.
  const existing = await read();
  if (existing !== undefined && WORKER_KEY.test(existing)) return existing;
  await mkdir(dir, { recursive: true, mode: 0o700 });
  await hideFromGit(path);
  return await exclusively(path, 'data.dir', async () => {
    const stored = await read();
    if (stored !== undefined && WORKER_KEY.test(stored)) return stored;
    // Replace a corrupt file. Otherwise, the worker would have a different identity after every restart.
    if (stored !== undefined) logger.warn({ file: path }, 'the worker key file is corrupt; generating a new key');
    await replaceFile(path, fresh);
    await syncDirectory(dir);
    return fresh;
  });
}
