/** Lists and checks the S3 objects to which a database refers. A backup does not contain these objects. */
import { ZkraftError } from '../common/index.ts';
import { type Run, S3Bucket, type S3Options, sql } from '../store/index.ts';

const KEYS_SHOWN_MAX = 5;
const SKIP_REMEDY = 'or pass --skip-s3-check and add the affected circuits again';

/** Returns the keys of the S3 objects that hold files of registered circuits. */
export async function listS3Keys(run: Run): Promise<string[]> {
  const rows = await run(sql<{ s3_key: string }>`
    SELECT s3_key FROM blob_objects o JOIN blobs b ON b.object_id = o.id
    WHERE s3_key IS NOT NULL AND b.digest IN (SELECT blob_digest FROM circuit_files) ORDER BY 1`);
  return rows.map((row) => row.s3_key);
}

/** Rejects with `config_invalid`, `artifact_not_found` or `storage_unavailable` unless all objects exist. */
export async function checkS3Objects(
  keys: readonly string[],
  s3: S3Options | undefined,
  signal?: AbortSignal,
): Promise<void> {
  if (keys.length === 0) return;
  if (s3 === undefined) {
    throw new ZkraftError(
      'config_invalid',
      'nothing was restored: the backup refers to circuit files in S3, which it does not contain',
      { field: 's3.bucket', remedy: `set s3.bucket, ${SKIP_REMEDY}` },
    );
  }
  const bucket = new S3Bucket(s3);
  const missing: string[] = [];
  try {
    for (const key of keys) {
      signal?.throwIfAborted();
      if (!(await bucket.has(key))) missing.push(key);
    }
  } finally {
    bucket.close();
  }
  if (missing.length === 0) return;
  throw new ZkraftError(
    'artifact_not_found',
    `nothing was restored: bucket ${s3.bucket} lacks ${missing.length} of the ${keys.length} objects to which the backup refers, ` +
      `including ${missing.slice(0, KEYS_SHOWN_MAX).join(', ')}`,
    { field: 's3.bucket', remedy: `restore the objects, ${SKIP_REMEDY}` },
  );
}
