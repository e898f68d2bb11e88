/**
 * Stored objects: the bytes of a blob or upload, kept either as chunks in PostgreSQL or in S3.
 *
 * An object has a random ID, and its bytes never change once they are written. A verified upload can therefore become a
 * blob without being copied, and deleting an object cannot affect a later upload of the same content.
 */
import { escapeLiteral } from 'pg';
import { SharedResource, ZkraftError } from '../../../common/index.ts';
import { type ByteChunks, CHUNK_BYTES, uniformChunks } from '../../../prover/internal.ts';
import type { Database } from '../../database.ts';
import { param, sql } from '../../sql.ts';
import { IS_UNUSED_OBJECT } from '../../storage.ts';
import type { S3Bucket } from './s3.ts';

export interface StoredObject {
  readonly id: string;
  readonly bytes: number;
  /** Null if the object is in PostgreSQL. */
  readonly s3Key: string | null;
  readonly s3UploadId: string | null;
}

/** The columns of `blob_objects` that `objectOf` reads. */
export interface ObjectColumns {
  id: string;
  bytes: string;
  s3_key: string | null;
  s3_upload_id: string | null;
}

export const objectOf = (row: ObjectColumns): StoredObject => ({
  id: row.id,
  bytes: Number(row.bytes),
  s3Key: row.s3_key,
  s3UploadId: row.s3_upload_id,
});

const DELETE_CHUNKS_MAX = 64;
/** Chunks that one statement reads. It bounds a reader's memory, and the time for which a reader has a connection. */
const STATEMENT_CHUNKS_MAX = 4;
/** Connections that read large objects at the same time. One owner gets at most half of them. */
const READS_MAX = 4;
const READ_WAIT_MS = 30_000;
/** The share of the reads that the network makes for itself. No owner has an empty name. */
const NO_OWNER = '';

function tooBusy(): never {
  throw new ZkraftError('overloaded', 'too many files are being read from the database', { remedy: 'retry later' });
}

export class Objects {
  readonly #database: Database;
  readonly #bucket: S3Bucket | undefined;
  readonly #reads = new SharedResource({ total: READS_MAX, unit: 'reads of stored files' });

  constructor(database: Database, bucket: S3Bucket | undefined) {
    this.#database = database;
    this.#bucket = bucket;
  }

  get bucket(): S3Bucket {
    if (this.#bucket) return this.#bucket;
    throw new ZkraftError('storage_unavailable', 'the file is stored in S3, but s3.bucket is not set', {
      field: 's3.bucket',
      remedy: 'use the same s3 settings on every gateway and coordinator',
    });
  }

  /** Whether new objects are stored in S3. */
  get usesS3(): boolean {
    return this.#bucket !== undefined;
  }

  /** Returns the S3 key for a new object, or null if S3 is not configured. */
  s3KeyOf(id: string): string | null {
    return this.#bucket?.keyOf(id) ?? null;
  }

  /** Returns the object that holds a blob. */
  async ofBlob(digest: Uint8Array): Promise<StoredObject | undefined> {
    const [row] = await this.#database.query(
      'looking for a blob',
      sql<ObjectColumns>`SELECT o.* FROM blobs b JOIN blob_objects o ON o.id = b.object_id WHERE b.digest = ${digest}`,
    );
    return row && objectOf(row);
  }

  /** Returns whether a completed object has disappeared from S3. */
  async isLost({ s3Key }: StoredObject): Promise<boolean> {
    return s3Key !== null && !(await this.bucket.has(s3Key));
  }

  /**
   * Writes an object's content to PostgreSQL, with one statement per chunk. `offset` is the position of the first byte
   * and must be a multiple of `CHUNK_BYTES`. Keeps existing chunks, and writes nothing if the object was deleted.
   */
  async writeChunks(id: string, offset: number, chunks: ByteChunks): Promise<void> {
    let seq = offset / CHUNK_BYTES;
    for await (const chunk of uniformChunks(chunks)) {
      await this.#database.query(
        'storing a blob',
        sql`INSERT INTO blob_chunks (object_id, seq, content)
            SELECT id, ${seq}, ${chunk} FROM blob_objects WHERE id = ${id} FOR KEY SHARE ON CONFLICT DO NOTHING`,
      );
      seq += 1;
    }
  }

  /**
   * Yields chunks of at most `CHUNK_BYTES`, within the share of `owner`. Holds no database connection while the caller
   * processes a chunk.
   */
  async *read(object: StoredObject, offset = 0, owner = NO_OWNER): AsyncGenerator<Uint8Array> {
    const { id, bytes, s3Key } = object;
    if (s3Key !== null && offset < bytes) return yield* uniformChunks(this.bucket.read(s3Key, offset));
    for (let at = offset; at < bytes; ) {
      const first = Math.floor(at / CHUNK_BYTES);
      const chunks = await this.#readChunks(owner, object, first);
      for (let seq = first; seq < first + STATEMENT_CHUNKS_MAX && at < bytes; seq++) {
        const chunk = chunks.shift();
        if (chunk?.length !== Math.min(CHUNK_BYTES, bytes - seq * CHUNK_BYTES)) {
          const message = `chunk ${seq} of object ${id} is missing or truncated in the database`;
          throw new ZkraftError('artifact_corrupt', message);
        }
        yield chunk.subarray(at - seq * CHUNK_BYTES);
        at = seq * CHUNK_BYTES + chunk.length;
      }
    }
  }

  /** Returns `STATEMENT_CHUNKS_MAX` consecutive chunks. One that does not exist is empty. */
  async #readChunks(owner: string, { id, bytes }: StoredObject, first: number): Promise<Buffer[]> {
    // Scheduling and submissions read manifests and verification keys, which must not wait behind downloads.
    const isLarge = bytes > STATEMENT_CHUNKS_MAX * CHUNK_BYTES;
    const turn = isLarge ? await this.#reads.wait(owner, READ_WAIT_MS).catch(tooBusy) : undefined;
    try {
      // Unlike a sorted range of rows, one lookup for each chunk has the same plan whatever the table's statistics are.
      return await this.#database.queryBytes(
        'reading a blob',
        `SELECT coalesce((SELECT content FROM blob_chunks WHERE object_id = ${escapeLiteral(id)} AND seq = n), '')
         FROM generate_series(${first}, ${first + STATEMENT_CHUNKS_MAX - 1}) AS n ORDER BY n`,
      );
    } finally {
      turn?.release();
    }
  }

  /**
   * Deletes all or part of one object that no blob or upload uses: the object `onlyId`, or one of a random uploader, so
   * that owners take turns. Returns whether there was such an object.
   */
  async removeUnused(onlyId?: string): Promise<boolean> {
    const run = this.#database.runner('deleting an unused file');
    const only = param(onlyId);
    // Postpone the next attempt on an S3 object, so that an object that cannot be deleted does not block the others.
    const [row] = await run(sql<ObjectColumns>`
      UPDATE blob_objects SET keep_until = CASE WHEN s3_key IS NULL THEN keep_until ELSE now() + interval '5 minutes' END
      WHERE id = (
        SELECT id FROM blob_objects o WHERE keep_until <= now() AND (s3_key IS NULL OR ${this.usesS3})
          AND (${only}::uuid IS NULL OR id = ${only}) AND ${IS_UNUSED_OBJECT}
        ORDER BY md5(uploader || now()), keep_until LIMIT 1 FOR UPDATE SKIP LOCKED)
      RETURNING *`);
    if (!row) return false;
    const { s3Key, s3UploadId } = objectOf(row);
    if (s3Key !== null && s3UploadId !== null) {
      await this.bucket.abortUpload(s3Key, s3UploadId);
      await this.bucket.remove(s3Key);
    }
    const id = param(row.id);
    await run(sql`
      DELETE FROM blob_chunks WHERE object_id = ${id}
      AND seq IN (SELECT seq FROM blob_chunks WHERE object_id = ${id} LIMIT ${DELETE_CHUNKS_MAX} FOR UPDATE SKIP LOCKED)`);
    await run(sql`
      DELETE FROM blob_objects WHERE id = ${id} AND NOT EXISTS (SELECT FROM blob_chunks WHERE object_id = ${id})`);
    return true;
  }
}
