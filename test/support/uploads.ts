/** Uploads files directly to a store, and damages them. */
import type { Client } from 'pg';
import { fromHex, sha256Hex } from '../../src/common/index.ts';
import type { Store } from '../../src/store/index.ts';

/** Sends all missing parts of `content` and returns the digest under which the content was uploaded. */
export async function upload(
  { uploads }: Pick<Store, 'uploads'>,
  owner: string,
  content: Uint8Array,
  digest = sha256Hex(content),
): Promise<string> {
  const { id, partBytes, missingParts } = await uploads.start(owner, { digest, bytes: content.length }, Infinity);
  for (const part of missingParts) {
    const bytes = content.subarray(part * partBytes, (part + 1) * partBytes);
    await uploads.writePart(owner, id, part, bytes.length, [bytes]);
  }
  return digest;
}

/** Changes one bit of a blob that is stored in PostgreSQL. */
export async function damageBlob(database: Pick<Client, 'query'>, digest: string): Promise<void> {
  const { rowCount } = await database.query(
    `UPDATE blob_chunks SET content = set_byte(content, 2, get_byte(content, 2) # 1)
     WHERE seq = 0 AND object_id = (SELECT object_id FROM blobs WHERE digest = $1)`,
    [fromHex(digest)],
  );
  if (rowCount !== 1) throw new Error(`blob ${digest} is not in PostgreSQL`);
}
