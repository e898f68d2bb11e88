/** Copies the circuit files that are in S3 to a backup, and puts them back into the bucket. */
import { createReadStream } from 'node:fs';
import { open } from 'node:fs/promises';
import { join } from 'node:path';
import { digestChunks, makeDirectory, plural, systemCodeOf, ZkraftError } from '../common/index.ts';
import { syncDir } from '../raft/index.ts';
import { type Run, S3Bucket, type S3Options, sql, UPLOAD_PART_BYTES } from '../store/index.ts';
import { type BackupFile, FILES_DIRECTORY, type Manifest } from './manifest.ts';

const KEYS_SHOWN_MAX = 5;
const WITHOUT_FILES = 'or leave the circuit files out with --without-files';
const SKIP_REMEDY = 'or pass --skip-s3-check and add the affected circuits again';

/** An object in the bucket, and the entry of its copy in a backup. */
export interface S3File {
  readonly key: string;
  readonly file: BackupFile;
}

export interface TransferOptions {
  readonly s3: S3Options;
  readonly signal?: AbortSignal | undefined;
  readonly onProgress: (doneBytes: number, totalBytes: number) => void;
}

/** Lists the S3 objects that hold files of registered circuits. */
export async function listS3Files(run: Run): Promise<S3File[]> {
  const rows = await run(sql<{ s3_key: string; sha256: string; bytes: string }>`
    SELECT s3_key, encode(digest, 'hex') AS sha256, bytes FROM blob_objects o JOIN blobs b ON b.object_id = o.id
    WHERE s3_key IS NOT NULL AND b.digest IN (SELECT blob_digest FROM circuit_files) ORDER BY 1`);
  return rows.map(({ s3_key: key, sha256, bytes }) => ({
    key,
    file: { path: `${FILES_DIRECTORY}/${sha256}`, bytes: Number(bytes), sha256 },
  }));
}

/** Returns the settings with which a backup reads its files. Throws `config_invalid` if there are none. */
export function requireBucket(s3: S3Options | undefined): S3Options {
  if (s3 !== undefined) return s3;
  throw new ZkraftError('config_invalid', 'the network has circuit files in S3, but s3.bucket is not set', {
    field: 's3.bucket',
    remedy: `give this command the gateways' s3 settings and credentials, ${WITHOUT_FILES}`,
  });
}

/**
 * Copies objects into the backup in `dir`, and makes the copies durable. Rejects with `backup_failed` if an object is
 * missing or does not match its digest, with `storage_unavailable`, or with an error of the file system.
 */
export async function saveS3Files(dir: string, files: readonly S3File[], options: TransferOptions): Promise<void> {
  const count = byteCounter(files, options);
  await makeDirectory(join(dir, FILES_DIRECTORY), 0o700);
  await withBucket(options, async (bucket) => {
    for (const { key, file } of files) {
      const unusable = (problem: string): ZkraftError =>
        new ZkraftError('backup_failed', `S3 object ${key}, which holds the circuit file ${file.sha256}, ${problem}`, {
          remedy: `retry if a circuit was removed during the backup. Otherwise add the file's circuit again, ${WITHOUT_FILES}`,
        });
      const copy = await open(join(dir, file.path), 'wx', 0o600);
      try {
        const { sha256 } = await digestChunks(bucket.read(key, 0), (chunk) => {
          count(chunk.length);
          return copy.writeFile(chunk);
        });
        if (sha256 !== file.sha256) throw unusable('does not match its digest');
        await copy.sync();
      } catch (error) {
        throw systemCodeOf(error) === 'artifact_not_found' ? unusable('is missing') : error;
      } finally {
        await copy.close();
      }
    }
  });
  await syncDir(join(dir, FILES_DIRECTORY));
}

/**
 * Returns the objects to which a backup's database refers, but which the bucket lacks. Rejects with `artifact_not_found`
 * if the backup has no copy of one of them, or with `config_invalid` or `storage_unavailable`.
 */
export async function findMissingS3Files(
  { database, files }: Manifest,
  s3: S3Options | undefined,
  signal?: AbortSignal,
): Promise<S3File[]> {
  const keys = database?.s3_keys ?? [];
  if (keys.length === 0) return [];
  if (s3 === undefined) {
    throw new ZkraftError('config_invalid', 'nothing was restored: the backup refers to circuit files in S3', {
      field: 's3.bucket',
      remedy: `set s3.bucket, ${SKIP_REMEDY}`,
    });
  }
  const filesByPath = new Map(files.map((file) => [file.path, file]));
  const missing: S3File[] = [];
  const lost: string[] = [];
  await withBucket({ s3, signal }, async (bucket) => {
    for (const key of keys) {
      signal?.throwIfAborted();
      if (await bucket.has(key)) continue;
      const file = filesByPath.get(database?.s3_copies?.[key] ?? '');
      if (file === undefined) lost.push(key);
      else missing.push({ key, file });
    }
  });
  if (lost.length === 0) return missing;
  throw new ZkraftError(
    'artifact_not_found',
    `nothing was restored: bucket ${s3.bucket} lacks ${lost.length} of the ${plural(keys.length, 'object')} to which the backup refers, ` +
      `including ${lost.slice(0, KEYS_SHOWN_MAX).join(', ')}, and the backup has no copies`,
    { field: 's3.bucket', remedy: `restore the objects, ${SKIP_REMEDY}` },
  );
}

/** Uploads files of the verified backup in `dir`. An object appears only when it is complete. */
export async function restoreS3Files(dir: string, files: readonly S3File[], options: TransferOptions): Promise<void> {
  const count = byteCounter(files, options);
  await withBucket(options, async (bucket) => {
    for (const { key, file } of files) {
      const uploadId = await bucket.startUpload(key);
      try {
        const etags: string[] = [];
        for (let start = 0; start < file.bytes; start += UPLOAD_PART_BYTES) {
          const bytes = Math.min(UPLOAD_PART_BYTES, file.bytes - start);
          const chunks = createReadStream(join(dir, file.path), { start, end: start + bytes - 1 });
          etags.push(await bucket.writePart(key, uploadId, etags.length, bytes, chunks));
          count(bytes);
        }
        await bucket.completeUpload(key, uploadId, etags);
      } catch (error) {
        await bucket.abortUpload(key, uploadId).catch(() => {});
        throw error;
      }
    }
  });
}

/** Returns a function that reports further transferred bytes of `files`, and throws after a cancellation. */
function byteCounter(files: readonly S3File[], { signal, onProgress }: TransferOptions): (bytes: number) => void {
  const totalBytes = files.reduce((sum, { file }) => sum + file.bytes, 0);
  let doneBytes = 0;
  return (bytes) => {
    doneBytes += bytes;
    onProgress(doneBytes, totalBytes);
    signal?.throwIfAborted();
  };
}

/** Runs `work` with a client whose connections a cancellation closes, so that a stalled transfer ends too. */
async function withBucket(
  { s3, signal }: Pick<TransferOptions, 's3' | 'signal'>,
  work: (bucket: S3Bucket) => Promise<void>,
): Promise<void> {
  const bucket = new S3Bucket(s3);
  const close = (): void => bucket.close();
  signal?.addEventListener('abort', close);
  try {
    await work(bucket);
  } catch (error) {
    signal?.throwIfAborted();
    throw error;
  } finally {
    signal?.removeEventListener('abort', close);
    close();
  }
}
