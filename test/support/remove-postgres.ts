/** Cleans up after a private PostgreSQL server. */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { lockDir } from '../../src/common/index.ts';
import { chooseAccount } from '../../src/dev/postgres/account.ts';
import { chooseLayout, closeSocketDir, LOCK, openDir, readLayoutRecord } from '../../src/dev/postgres/layout.ts';
import { stopOrphanedServer } from '../../src/dev/postgres/orphans.ts';

/**
 * Deletes the private database of `dir`, even if the database files are outside `dir`. Rejects with `already_running`
 * if another caller holds the lock on `dir`.
 */
export async function removePrivatePostgres(dir: string): Promise<void> {
  const directory = openDir(dir);
  const lock = await lockDir(directory, LOCK);
  try {
    const record = readLayoutRecord(directory);
    if (!record) return;
    const layout = chooseLayout(directory, chooseAccount(record.uid), record);
    await stopOrphanedServer(layout.data);
    if (record.socket_dir !== undefined) closeSocketDir(record.socket_dir);
    rmSync(layout.serverDir, { recursive: true, force: true });
    for (const file of ['postgres.json', 'postgres.log', 'postgres.log.1'])
      rmSync(join(directory, file), { force: true });
  } finally {
    lock.release();
  }
}
