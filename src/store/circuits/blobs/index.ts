/** The network's blob store, which maps digests to verified objects. See docs/design/circuits.md. */
import { randomUUID } from 'node:crypto';
import { DIGEST_HEX, fromHex, slicedSha256Hex, ZkraftError } from '../../../common/index.ts';
import {
  type BlobStore,
  type ByteChunks,
  collectChunks,
  type ManifestFile,
  uniformChunks,
  verifyChunks,
} from '../../../prover/internal.ts';
import type { Database } from '../../database.ts';
import { param, type Run, sql } from '../../sql.ts';
import { needsRepair, recordCheck, showsDamage } from './damage.ts';
import type { Objects, StoredObject } from './objects.ts';

export { Objects } from './objects.ts';
export { S3_SOCKETS_MAX, S3Bucket, type S3Options } from './s3.ts';
export { UploadStore } from './uploads.ts';

/**
 * Reads blobs from PostgreSQL or S3. `put` and `write` always store a blob permanently in PostgreSQL, even if an upload
 * has placed the same content in S3, so that manifests and verification keys never depend on S3. They replace
 * a permanent copy only if it is damaged or suspect.
 */
export class PgBlobStore implements BlobStore {
  readonly #objects: Objects;
  readonly #store: Run;
  readonly #check: Run;

  constructor(database: Database, objects: Objects) {
    this.#objects = objects;
    this.#store = database.runner('storing a blob');
    this.#check = database.runner('checking a blob');
  }

  async put(bytes: Uint8Array): Promise<string> {
    const digest = await slicedSha256Hex(bytes);
    await this.write({ digest, bytes: bytes.length }, uniformChunks([bytes]));
    return digest;
  }

  async write(file: ManifestFile, chunks: ByteChunks): Promise<void> {
    const id = randomUUID();
    const digest = param(fromHex(file.digest));
    const [created] = await this.#store(sql`
      INSERT INTO blob_objects (id, bytes, keep_until) SELECT ${id}, ${file.bytes}, now() + interval '1 day'
      WHERE NOT EXISTS (SELECT FROM blobs WHERE digest = ${digest} AND permanent) OR ${needsRepair(digest)} RETURNING id`);
    if (!created) return;
    await this.#objects.writeChunks(id, 0, verifyChunks(file, chunks));
    const objectId = param(id);
    await this.#store(sql`
      INSERT INTO blobs (digest, object_id, permanent) VALUES (${digest}, ${objectId}, true)
      ON CONFLICT (digest) DO UPDATE SET object_id = ${objectId}, permanent = true
      WHERE NOT blobs.permanent OR ${needsRepair(digest)}`);
    // The object counts against no quota, so cleanup must not keep it once a repair has replaced it.
    await this.#check(sql`UPDATE blob_objects SET keep_until = DEFAULT WHERE id = ${id}`);
    await recordCheck(this.#check, id, false);
  }

  async needsRepair(digest: string): Promise<boolean> {
    return (await this.#check(sql`SELECT WHERE ${needsRepair(param(fromHex(digest)))}`)).length > 0;
  }

  async has(digest: string): Promise<boolean> {
    return (await this.#find(digest)) !== undefined;
  }

  async size(digest: string): Promise<number> {
    return (await this.#require(digest)).bytes;
  }

  async *read(digest: string, offset = 0, owner?: string): AsyncIterable<Uint8Array> {
    const object = await this.#require(digest);
    if (!Number.isSafeInteger(offset) || offset < 0 || offset > object.bytes) {
      throw new ZkraftError(
        'invalid_request',
        `offset is ${offset}; it must be an integer from 0 to ${object.bytes}, the size of the blob in bytes`,
        { field: 'offset' },
      );
    }
    let at = offset;
    try {
      for await (const chunk of this.#objects.read(object, offset, owner)) {
        at += chunk.length;
        yield chunk;
      }
    } catch (error) {
      // A repair may have replaced the object, after which cleanup deletes it.
      const isReplaced = showsDamage(error) && (await this.#require(digest)).id !== object.id;
      if (!isReplaced) throw error;
      yield* this.read(digest, at, owner);
    }
  }

  async get(digest: string): Promise<Uint8Array> {
    const object = await this.#require(digest);
    return collectChunks({ digest, bytes: object.bytes }, this.read(digest)).catch(async (error) => {
      if (showsDamage(error)) await recordCheck(this.#check, object.id, true);
      throw error;
    });
  }

  async downloadUrl(digest: string): Promise<string | undefined> {
    const { s3Key } = await this.#require(digest);
    return s3Key === null ? undefined : this.#objects.bucket.downloadUrl(s3Key);
  }

  async #find(digest: string): Promise<StoredObject | undefined> {
    return DIGEST_HEX.test(digest) ? this.#objects.ofBlob(fromHex(digest)) : undefined;
  }

  async #require(digest: string): Promise<StoredObject> {
    const object = await this.#find(digest);
    if (!object) throw new ZkraftError('artifact_not_found', `blob ${digest} was not found in the database`);
    return object;
  }
}
