/**
 * Resumable uploads. Each upload writes to its own object, which becomes a blob only after its digest is verified. An
 * owner therefore cannot alter, obtain or detect another owner's file by naming its digest.
 */

import { randomUUID } from 'node:crypto';
import { join } from 'node:path';
import { formatBytes, fromHex, systemCodeOf, ZkraftError } from '../../../common/index.ts';
import {
  type BlobStore,
  type ByteChunks,
  CHUNK_BYTES,
  type ManifestFile,
  saveBlob,
  verifyBlob,
} from '../../../prover/internal.ts';
import { ago } from '../../clock.ts';
import type { Database } from '../../database.ts';
import { isDiskFull } from '../../pg-errors.ts';
import { onlyRow, param, type Run, raw, type Sql, sql } from '../../sql.ts';
import { lockQuota, storageQuotaExceeded, storedBytes } from '../../storage.ts';
import { type BlobCheck, checkSuspectBlob, needsRepair, recordCheck, showsDamage } from './damage.ts';
import { type ObjectColumns, type Objects, objectOf, type StoredObject } from './objects.ts';

/** The default and largest size of an upload's parts. */
export const UPLOAD_PART_BYTES = 8 * 2 ** 20;
const S3_PART_BYTES_MIN = 5 * 2 ** 20;
/** The limit of S3. In PostgreSQL, it bounds the rows of an upload and the list of its missing parts. */
const PARTS_MAX = 10_000;

export interface Upload {
  readonly id: string;
  /** Size of every part except the last. */
  readonly partBytes: number;
  /** The parts that are not yet stored, numbered from 0. */
  readonly missingParts: number[];
}

const OWNER_UPLOADS_MAX = 1_000;
const DELETE_ROWS_MAX = 100;
const UNUSED_RETENTION_MS = 24 * 3_600_000;
/** Maximum number of cleanup steps that `remove` runs before returning. Periodic maintenance runs the rest. */
const REMOVE_STEPS_MAX = 8;

/** Counts an owner's uploads, including the deleted ones whose objects have not been removed yet. */
const countUploads = (owner: Sql) => sql<{ uploads: number }>`
SELECT count(*)::int AS uploads FROM (
  SELECT id FROM uploads WHERE owner = ${owner}
  UNION SELECT id FROM blob_objects WHERE uploader = ${owner} AND NOT is_blob) AS objects`;

/** An object that a repair makes unused counts against no quota. The repair then needs no room, and shows in nobody's usage. */
const releaseQuota = (id: string | null): Sql => sql`UPDATE blob_objects SET uploader = NULL WHERE id = ${id}`;

interface UploadObject extends StoredObject {
  readonly isVerified: boolean;
  readonly partBytes: number;
}

/**
 * Resumable uploads of circuit files. An upload expires 24 hours after its last use. Methods reject with
 * `upload_not_found` if the owner has no such upload, and with `storage_unavailable` if S3 fails.
 */
export class UploadStore {
  readonly #database: Database;
  readonly #objects: Objects;
  readonly #blobs: Pick<BlobStore, 'write'>;
  readonly #run: Run;

  constructor(database: Database, objects: Objects, blobs: Pick<BlobStore, 'write'>) {
    this.#database = database;
    this.#objects = objects;
    this.#blobs = blobs;
    this.#run = database.runner('accessing an upload');
  }

  /**
   * Creates an upload, or returns the owner's upload with the same digest. Can reject with `storage_quota_exceeded`.
   * The parts of a new upload are as close to `preferredPartBytes` as the storage allows. If that is smaller than the
   * parts of an unfinished upload, the new upload replaces it.
   */
  async start(
    owner: string,
    file: ManifestFile,
    ownerBytesMax: number,
    preferredPartBytes = UPLOAD_PART_BYTES,
  ): Promise<Upload> {
    const partBytes = partBytesOf(file.bytes, preferredPartBytes, this.#objects.usesS3);
    const earlier = await touch(this.#run, owner, 'digest', fromHex(file.digest));
    const mustReplace = async (other: UploadObject): Promise<boolean> =>
      other.bytes === file.bytes && other.partBytes > partBytes && (await this.#partsOf(other)).missing.length > 0;
    if (earlier && (await mustReplace(earlier))) {
      await this.#discard(earlier.id);
      await this.#removeObject(earlier.id);
    }
    if (earlier?.isVerified) await this.#discardForRepair(owner, earlier);
    const upload = await this.#database.transaction('starting an upload', (run) =>
      this.#findOrCreate(run, owner, file, partBytes, ownerBytesMax),
    );
    // A simultaneous request of the same owner has created it. Each repetition needs another such request.
    if (await mustReplace(upload)) return await this.start(owner, file, ownerBytesMax, preferredPartBytes);
    if (upload.bytes !== file.bytes) {
      throw new ZkraftError('invalid_request', `upload ${upload.id} has the same digest but ${upload.bytes} bytes`, {
        field: 'bytes',
        remedy: 'correct the size or delete that upload',
      });
    }
    if (upload.s3Key !== null && upload.s3UploadId === null) {
      const s3UploadId = await this.#objects.bucket.startUpload(upload.s3Key);
      const [recorded] = await this.#run(sql`
        UPDATE blob_objects SET s3_upload_id = ${s3UploadId} WHERE id = ${upload.id} AND s3_upload_id IS NULL RETURNING id`);
      if (!recorded) await this.#objects.bucket.abortUpload(upload.s3Key, s3UploadId);
    }
    return { id: upload.id, partBytes: upload.partBytes, missingParts: (await this.#partsOf(upload)).missing };
  }

  async #findOrCreate(
    run: Run,
    owner: string,
    file: ManifestFile,
    partBytes: number,
    ownerBytesMax: number,
  ): Promise<UploadObject> {
    const digest = fromHex(file.digest);
    await lockQuota(run, owner, 'storage');
    const existing = await touch(run, owner, 'digest', digest);
    if (existing) return existing;
    const { uploads } = onlyRow(await run(countUploads(param(owner))));
    if (uploads >= OWNER_UPLOADS_MAX) {
      throw new ZkraftError(
        'storage_quota_exceeded',
        `the limit of ${OWNER_UPLOADS_MAX} uploads per owner is reached`,
        { remedy: 'delete an upload, or wait until one has been unused for 24 hours' },
      );
    }
    const id = randomUUID();
    const s3Key = this.#objects.s3KeyOf(id);
    await run(sql`
      INSERT INTO blob_objects (id, bytes, s3_key, uploader) VALUES (${id}, ${file.bytes}, ${s3Key}, ${owner})`);
    await run(sql`
      INSERT INTO uploads (id, owner, digest, part_bytes) VALUES (${id}, ${owner}, ${digest}, ${partBytes})`);
    // Measure after the insert, because a file that one of the owner's circuits already has counts only once.
    const bytes = await storedBytes(run, owner);
    if (bytes > ownerBytesMax) throw storageQuotaExceeded(bytes, ownerBytesMax);
    return { id, bytes: file.bytes, s3Key, s3UploadId: null, isVerified: false, partBytes };
  }

  /** Stores a part, unless it is already stored. `chunks` must yield exactly `bytes` bytes, or throw. */
  async writePart(owner: string, id: string, part: number, bytes: number, chunks: ByteChunks): Promise<void> {
    const upload = await touch(this.#run, owner, 'id', id);
    if (!upload) throw notFound(id);
    checkPart(upload, part, bytes);
    const [stored] = await this.#run(sql`SELECT FROM upload_parts WHERE upload_id = ${id} AND part = ${part}`);
    if (stored) {
      for await (const _ of chunks);
      return;
    }
    const { s3Key, s3UploadId } = upload;
    let etag: string | null = null;
    if (s3Key === null) {
      await this.#objects.writeChunks(id, part * upload.partBytes, chunks).catch(async (error) => {
        throw isDiskFull(error) ? databaseFull(upload, (await this.#partsOf(upload)).missing.length) : error;
      });
    } else if (s3UploadId === null) throw notFound(id);
    else {
      etag = await this.#objects.bucket.writePart(s3Key, s3UploadId, part, bytes, chunks).catch(async (error) => {
        if (systemCodeOf(error) !== 'artifact_not_found') throw error;
        // S3 also reports a multipart upload as missing after a concurrent request has completed it, so discard the
        // upload only if some parts were never stored.
        if ((await this.#partsOf(upload)).missing.length > 0) await this.#discard(id);
        return null;
      });
    }
    const [found] = await this.#run(sql`
      WITH upload AS (SELECT id FROM uploads WHERE id = ${id} FOR KEY SHARE),
      added AS (INSERT INTO upload_parts (upload_id, part, etag) SELECT id, ${part}, ${etag} FROM upload ON CONFLICT DO NOTHING)
      SELECT id FROM upload`);
    if (!found) throw notFound(id);
  }

  async remove(owner: string, id: string): Promise<void> {
    const [row] = await this.#run(sql`DELETE FROM uploads WHERE owner = ${owner} AND id = ${id} RETURNING id`);
    if (!row) throw notFound(id);
    await this.#removeObject(id);
  }

  /** Removes the object of a deleted upload, which counts against the quota. Periodic maintenance repeats a step that fails. */
  async #removeObject(id: string): Promise<void> {
    for (let step = 0; step < REMOVE_STEPS_MAX; step++) {
      if (!(await this.#objects.removeUnused(id).catch(() => false))) break;
    }
  }

  /**
   * Returns an upload's digest and size. Rejects with `upload_incomplete` if a part is missing. `field` is the request
   * field to report in an error.
   */
  async requireComplete(owner: string, digest: string, field?: string): Promise<ManifestFile> {
    return { digest, bytes: (await this.#findComplete(owner, digest, field)).bytes };
  }

  /**
   * Verifies the digest of an upload, and then makes the upload a blob. This method is idempotent. The blob exists as
   * long as the upload or a row of `circuit_files` refers to the blob. If the digest is wrong, discards the upload and
   * rejects with `upload_digest_mismatch`.
   *
   * With `directory`, the verification also writes a copy there, or completes an unfinished one. Returns the upload's ID,
   * which is the name of that copy.
   */
  async commit(owner: string, digest: string, directory?: string, signal?: AbortSignal): Promise<string> {
    const upload = await this.#findComplete(owner, digest);
    const { id, bytes, s3Key, s3UploadId, etags } = upload;
    try {
      if (s3Key !== null && s3UploadId !== null) await this.#objects.bucket.completeUpload(s3Key, s3UploadId, etags);
      const source = { read: (_: string, offset?: number) => this.#objects.read(upload, offset, owner) };
      if (directory === undefined) await verifyBlob(source, { digest, bytes });
      // Name the copy after the upload's ID, not its digest. `saveBlob` does not read again what the copy already has. An owner
      // could otherwise replace an upload by other content with the same digest, and the earlier copy would pass the check.
      else await saveBlob(source, { digest, bytes }, join(directory, id), signal);
    } catch (error) {
      if (!showsDamage(error)) throw error;
      // An earlier commit may have made this object the blob.
      await recordCheck(this.#run, id, true);
      if (!(await this.#discard(id)) || systemCodeOf(error) === 'artifact_not_found') throw notFound(digest);
      const message = upload.isVerified
        ? `the earlier upload of the file with the SHA-256 digest ${digest} was damaged in storage, and was discarded`
        : `the uploaded content does not have the SHA-256 digest ${digest} and was discarded`;
      throw new ZkraftError('upload_digest_mismatch', message, { remedy: 'upload the file again' });
    }
    // Keep the object of an existing blob, unless it is damaged, suspect or has disappeared from S3. Never read it here,
    // because the duration would show that another owner has the file.
    const blobDigest = param(fromHex(digest));
    const [row] = await this.#run(sql<ObjectColumns & { permanent: boolean; needs_repair: boolean }>`
      SELECT o.*, permanent, ${needsRepair(blobDigest)} AS needs_repair
      FROM blobs JOIN blob_objects o ON o.id = object_id WHERE digest = ${blobDigest}`);
    // For the same reason, ask S3 about the upload if there is no blob.
    const isLost = await this.#objects.isLost(row ? objectOf(row) : upload);
    const replacedId = row && (isLost || row.needs_repair) ? row.id : null;
    // A permanent blob must stay in PostgreSQL, so it gets a copy of the upload.
    if (replacedId && row?.permanent) await this.#blobs.write({ digest, bytes }, this.#objects.read(upload, 0, owner));
    await this.#database.transaction('committing an upload', async (run) => {
      if (!(await touch(run, owner, 'id', id))) throw notFound(digest);
      const objectId = param(id);
      await run(sql`
        INSERT INTO blobs (digest, object_id) VALUES (${blobDigest}, ${objectId})
        ON CONFLICT (digest) DO UPDATE SET object_id = ${objectId} WHERE blobs.object_id = ${replacedId} AND NOT blobs.permanent`);
      await run(sql`${releaseQuota(replacedId)} AND NOT is_blob`);
      await recordCheck(run, id, false);
      await run(sql`UPDATE uploads SET blob_digest = digest WHERE id = ${id}`);
    });
    return id;
  }

  checkSuspectBlob(): Promise<BlobCheck | undefined> {
    return checkSuspectBlob(this.#database.runner('checking a blob'), this.#objects);
  }

  /** Deletes some expired uploads and unreferenced blobs. Returns whether more may remain. */
  async removeUnused(): Promise<boolean> {
    const uploads = await this.#run(sql`
      DELETE FROM uploads WHERE id IN (
        SELECT id FROM uploads WHERE used_at <= ${ago(UNUSED_RETENTION_MS)}
        LIMIT ${DELETE_ROWS_MAX} FOR UPDATE SKIP LOCKED) RETURNING 1`);
    // If a reference is added concurrently, its foreign key makes this statement fail and the blob remains.
    const blobs = await this.#run(sql`
      DELETE FROM blobs WHERE digest IN (
        SELECT digest FROM blobs b WHERE NOT permanent
          AND NOT EXISTS (SELECT FROM circuit_files WHERE blob_digest = b.digest)
          AND NOT EXISTS (SELECT FROM uploads WHERE blob_digest = b.digest)
        LIMIT ${DELETE_ROWS_MAX} FOR UPDATE SKIP LOCKED) RETURNING 1`);
    return (await this.#objects.removeUnused()) || uploads.length + blobs.length > 0;
  }

  async #findComplete(owner: string, digest: string, field = 'digest'): Promise<UploadObject & { etags: string[] }> {
    const upload = await touch(this.#run, owner, 'digest', fromHex(digest));
    if (!upload) throw notFound(digest, field);
    const { missing, etags } = await this.#partsOf(upload);
    if (missing.length === 0) return { ...upload, etags };
    throw new ZkraftError(
      'upload_incomplete',
      `upload ${digest} lacks ${missing.length} of ${partCountOf(upload)} parts; POST /api/v1/uploads lists the parts to send`,
      { field },
    );
  }

  async #partsOf(upload: UploadObject): Promise<{ missing: number[]; etags: string[] }> {
    const rows = await this.#run(sql<{ part: number; etag: string | null }>`
      SELECT part, etag FROM upload_parts WHERE upload_id = ${upload.id} ORDER BY part`);
    const stored = new Set(rows.map(({ part }) => part));
    const missing = [...Array(partCountOf(upload)).keys()].filter((part) => !stored.has(part));
    // Only the parts in S3 have an ETag, and only S3 needs them.
    return { missing, etags: rows.map(({ etag }) => etag as string) };
  }

  /**
   * Deletes a verified upload if the owner must send the file again. The decision ignores whether the upload's object is
   * the blob, because that shows whether another owner had the file first.
   */
  async #discardForRepair(owner: string, upload: StoredObject): Promise<void> {
    const [inDoubt] = await this.#run(sql`
      SELECT FROM uploads u JOIN blob_objects o USING (id)
      WHERE id = ${upload.id} AND (o.is_damaged OR ${needsRepair(sql`u.digest`, param(owner))})`);
    if (!inDoubt && !(await this.#objects.isLost(upload))) return;
    await this.#run(releaseQuota(upload.id));
    await this.#discard(upload.id);
  }

  /** Deletes an upload and returns whether it existed. */
  async #discard(id: string): Promise<boolean> {
    return (await this.#run(sql`DELETE FROM uploads WHERE id = ${id} RETURNING id`)).length > 0;
  }
}

/** Finds one of an owner's uploads and postpones its expiry. */
async function touch(run: Run, owner: string, by: 'id' | 'digest', value: unknown): Promise<UploadObject | undefined> {
  const [row] = await run(sql<ObjectColumns & { blob_digest: Buffer | null; part_bytes: number }>`
    UPDATE uploads u SET used_at = now() FROM blob_objects o
    WHERE o.id = u.id AND u.owner = ${owner} AND u.${raw(by)} = ${value} RETURNING o.*, u.blob_digest, u.part_bytes`);
  return row && { ...objectOf(row), isVerified: row.blob_digest !== null, partBytes: row.part_bytes };
}

/** Chooses the size of the parts of a new upload. Each part starts at a chunk, so the size is a whole number of chunks. */
function partBytesOf(fileBytes: number, preferredBytes: number, usesS3: boolean): number {
  const bytesMin = Math.max(usesS3 ? S3_PART_BYTES_MIN : CHUNK_BYTES, fileBytes / PARTS_MAX);
  const preferredChunks = Math.floor(Math.min(preferredBytes, UPLOAD_PART_BYTES) / CHUNK_BYTES);
  return Math.max(preferredChunks, Math.ceil(bytesMin / CHUNK_BYTES)) * CHUNK_BYTES;
}

const partCountOf = ({ bytes, partBytes }: UploadObject): number => Math.ceil(bytes / partBytes);

function checkPart(upload: UploadObject, part: number, bytes: number): void {
  if (part >= partCountOf(upload)) {
    const message = `part is ${part}; it must be from 0 to ${partCountOf(upload) - 1}`;
    throw new ZkraftError('invalid_request', message, { field: 'part' });
  }
  const expected = Math.min(upload.partBytes, upload.bytes - part * upload.partBytes);
  if (bytes !== expected) {
    const message = `part ${part} must be sent with a Content-Length of ${expected} bytes`;
    throw new ZkraftError('invalid_request', message, { field: 'Content-Length' });
  }
}

function databaseFull({ bytes, partBytes }: UploadObject, missingParts: number): ZkraftError {
  const needed = formatBytes(Math.min(bytes, missingParts * partBytes));
  return new ZkraftError(
    'database_unavailable',
    `PostgreSQL's disk has no space left, and this file of ${formatBytes(bytes)} needs about ${needed} more`,
    { remedy: 'ask the operator to enlarge that disk, and upload the file again; the stored parts are kept' },
  );
}

const notFound = (name: string, field?: string): ZkraftError =>
  new ZkraftError(
    'upload_not_found',
    `upload ${name} does not exist or has expired; upload the file with POST /api/v1/uploads`,
    field === undefined ? {} : { field },
  );
