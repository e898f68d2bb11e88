/**
 * Creates and stores the secret key with which a worker proves its identity to the coordinators.
 *
 * The key is stored on disk, so that a worker that restarts with the same ID can replace its previous registration. If
 * the key cannot be stored, each process generates a new one, and may have to wait for that registration to expire.
 */
import { randomBytes } from 'node:crypto';
import { link, mkdir, readFile, rename, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { hideFromGit, type Logger, syncDirectory } from '../common/index.ts';
import { WORKER_KEY } from '../common/rpc/index.ts';

const FILE = 'worker.key';

/**
 * Returns the worker key (64 hex digits) stored in `dir`, creating the key if necessary. Returns a temporary key if
 * `dir` is undefined or the key cannot be stored. Never rejects.
 */
export async function openWorkerKey(dir: string | undefined, logger: Logger): Promise<string> {
  const fresh = randomBytes(32).toString('hex');
  if (dir === undefined) return fresh;
  try {
    const stored = await loadOrStore(dir, fresh);
    if (WORKER_KEY.test(stored)) return stored;
    // Replace a corrupt file. Otherwise, the worker would have a different identity after every restart.
    logger.warn({ file: join(dir, FILE) }, 'the worker key file is corrupt; generating a new key');
    await removeCorrupt(dir, fresh);
    return await loadOrStore(dir, fresh);
  } catch (error) {
    logger.warn(
      { err: error },
      'could not read or store the worker key; using a temporary key for this process. Check that data.dir is readable and writable',
    );
    return fresh;
  }
}

/**
 * Stores `fresh` unless a key exists, and returns the stored key. If several workers do this concurrently, all of them
 * get the key of the worker whose link(2) call succeeds.
 */
async function loadOrStore(dir: string, fresh: string): Promise<string> {
  const path = join(dir, FILE);
  // Read before writing, so that an existing key can be loaded even if the disk is full.
  const existing = await readFile(path, 'utf8').catch(() => undefined);
  if (existing !== undefined) return existing.trim();
  await mkdir(dir, { recursive: true, mode: 0o700 });
  await hideFromGit(path);
  const tempPath = `${path}.${fresh.slice(0, 8)}.tmp`;
  await writeFile(tempPath, fresh, { mode: 0o600, flush: true });
  try {
    await link(tempPath, path);
    await syncDirectory(dir);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EEXIST') throw error;
  } finally {
    await rm(tempPath, { force: true });
  }
  return (await readFile(path, 'utf8')).trim();
}

/** Removes a corrupt key file. If another worker has just stored a valid key in that file, restores the file. */
async function removeCorrupt(dir: string, fresh: string): Promise<void> {
  const path = join(dir, FILE);
  const claimedPath = `${path}.${fresh.slice(0, 8)}.taken`;
  await rename(path, claimedPath).catch(() => undefined);
  const text = await readFile(claimedPath, 'utf8').catch(() => '');
  if (WORKER_KEY.test(text.trim())) await link(claimedPath, path).catch(() => undefined);
  await rm(claimedPath, { force: true });
}
