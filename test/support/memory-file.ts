import type { RowFile } from '../../src/common/index.ts';

/** Returns a file of rows that is read from memory, in chunks of `chunkBytes`. */
export function memoryFile(content: string | Uint8Array, name = 'f', chunkBytes = 2 ** 16): RowFile {
  const bytes = Buffer.from(content);
  async function* chunks(): AsyncGenerator<Uint8Array> {
    for (let at = 0; at < bytes.length; at += chunkBytes) yield bytes.subarray(at, at + chunkBytes);
  }
  return { name, path: name, field: 'leaves', bytes: bytes.length, chunks };
}
