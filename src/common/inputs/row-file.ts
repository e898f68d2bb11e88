/** Gives rows.ts access to a file on disk. */
import { createReadStream, type Stats } from 'node:fs';
import { stat } from 'node:fs/promises';
import { messageOf, ZkraftError } from '../core/errors.ts';
import type { RowFile } from './rows.ts';

/**
 * Returns a regular file for `readRows`. Throws `file_not_found` if it cannot be read. Reading throws `file_invalid` if
 * the file has changed since this call, so every pass over the file sees the same rows.
 */
export async function openRowFile(path: string, field: string, name = path): Promise<RowFile> {
  function unreadable(cause: unknown): never {
    if (cause instanceof ZkraftError) throw cause;
    throw new ZkraftError('file_not_found', `${name} cannot be read: ${messageOf(cause)}`, { field, cause });
  }
  const stateOf = ({ ino, size, mtimeMs }: Stats): string => `${ino} ${size} ${mtimeMs}`;
  const opened = await stat(path).catch(unreadable);
  if (!opened.isFile()) throw new ZkraftError('file_invalid', `${name} is not a regular file`, { field });
  async function checkUnchanged(): Promise<void> {
    if (stateOf(await stat(path)) === stateOf(opened)) return;
    const message = `${name} changed while it was being read`;
    const remedy = 'try again when the file is complete';
    throw new ZkraftError('file_invalid', message, { field, remedy });
  }
  async function* chunks(): AsyncGenerator<Uint8Array, void> {
    try {
      for await (const chunk of createReadStream(path)) {
        await checkUnchanged();
        yield chunk;
      }
      await checkUnchanged();
    } catch (cause) {
      unreadable(cause);
    }
  }
  return { name, path, field, bytes: opened.size, chunks };
}
