/** Durable file operations. Unlike `syncDirectory` in `common`, they reject if a directory cannot be synced. */
import { open } from 'node:fs/promises';
import { dirname } from 'node:path';
import { replaceFile } from '../../common/index.ts';

export async function writeFileDurably(path: string, bytes: Uint8Array): Promise<void> {
  await replaceFile(path, bytes);
  await syncDir(dirname(path));
}

export async function syncDir(dir: string): Promise<void> {
  const handle = await open(dir, 'r');
  try {
    await handle.sync();
  } finally {
    await handle.close();
  }
}
