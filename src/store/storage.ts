/**
 * The storage quota: one limit on the bytes of an owner's trees, files, tasks and logs. See "Storage quota" in
 * docs/design/store.md.
 *
 * Trees and files are measured from their rows. Tasks and logs have too many rows for that, so triggers keep their
 * totals in `owner_storage`, from the `storage_bytes` column of each row.
 */
import { formatBytes, ZkraftError } from '../common/index.ts';
import { isTimeout } from './pg-errors.ts';
import { onlyRow, param, type Run, type Sql, sql } from './sql.ts';
import type { NewBatchItem, Submission } from './tasks/submission-types.ts';

/** The bytes that count against an owner's quota. */
export interface StorageUsage {
  /** Includes deleted trees until their rows have been removed. */
  readonly tree_bytes: number;
  /** Uploads and circuit files, including deleted uploads until their content has been removed. */
  readonly file_bytes: number;
  /** Tasks with their results, inputs and idempotency keys. */
  readonly task_bytes: number;
  /** Audit rows, events, webhook deliveries and circuit registrations. */
  readonly log_bytes: number;
}

/** A task's row with its proof, its event history and their index entries, without the parts whose size varies. */
const TASK_BYTES = 3_072;
/** What each tree version after the first adds to a task: its entries in the rows of the task and its batch, and in `task_trees`. */
const TREE_REFERENCE_BYTES = 384;
/** The bytes of an audit row, as in the schema. */
export const AUDIT_BYTES = 512;
/** What the row of an input adds to the input: 128 bytes as in the schema, the encryption and a remainder. */
export const INPUT_OVERHEAD_BYTES = 128 + 49 + 81;
/** A row of `metadata_index` with its index entries. */
const METADATA_PAIR_BYTES = 320;

type SizedFields = Pick<Submission, 'resultBytes' | 'metadata'>;

/** Returns a task's `storage_bytes`. They include the result, so that completing a task cannot exceed the quota. */
export const taskRowBytes = (
  { payload, link, trees = [] }: Omit<NewBatchItem, 'input'>,
  { resultBytes = 0, metadata = {} }: SizedFields,
): number =>
  Object.entries(metadata).reduce(
    (sum, [key, value]) => sum + METADATA_PAIR_BYTES + key.length + Buffer.byteLength(value),
    TASK_BYTES +
      Math.max(0, trees.length - 1) * TREE_REFERENCE_BYTES +
      resultBytes +
      JSON.stringify(payload).length +
      (link === undefined ? 0 : JSON.stringify(link).length),
  );

/** Returns the bytes that storing these tasks adds at most, without an idempotency key. */
export const submissionBytes = (items: readonly NewBatchItem[], submission: SizedFields): number =>
  items.reduce(
    (sum, item) => sum + taskRowBytes(item, submission) + INPUT_OVERHEAD_BYTES + item.input.length,
    AUDIT_BYTES,
  );

/** A condition on `blob_objects o`: neither a blob nor an upload uses the object. */
export const IS_UNUSED_OBJECT = sql`NOT is_blob AND NOT EXISTS (SELECT FROM uploads WHERE id = o.id)`;

/** Builds a query for the digest and size of each file of an owner. Identical files appear once. */
const ownerFiles = (owner: Sql): Sql => sql`
  SELECT digest, (SELECT bytes FROM blob_objects WHERE id = uploads.id) AS bytes FROM uploads WHERE uploads.owner = ${owner}
  UNION SELECT blob_digest, bytes FROM circuit_files WHERE circuit_files.owner = ${owner}
  UNION SELECT uuid_send(id), bytes FROM blob_objects o WHERE o.uploader = ${owner} AND ${IS_UNUSED_OBJECT}`;

/** Sums of bytes, which are null if there are no rows. */
export type StorageColumns = Record<keyof StorageUsage, string | null>;

/** Builds a query for the one row that `storageOf` converts. */
export const storageQuery = (owner: Sql) => sql<StorageColumns>`
  SELECT sum(task_bytes) AS task_bytes, sum(log_bytes) AS log_bytes,
    (SELECT sum(storage_bytes + departure_bytes) FROM trees WHERE trees.owner = ${owner}) AS tree_bytes,
    (SELECT sum(bytes) FROM (${ownerFiles(owner)}) AS files) AS file_bytes
  FROM owner_storage WHERE owner_storage.owner = ${owner}`;

export const storageOf = (row: StorageColumns): StorageUsage => ({
  tree_bytes: Number(row.tree_bytes),
  file_bytes: Number(row.file_bytes),
  task_bytes: Number(row.task_bytes),
  log_bytes: Number(row.log_bytes),
});

/** Returns the bytes that count against the owner's quota, including those that the caller's transaction has added. */
export async function storedBytes(run: Run, owner: string): Promise<number> {
  const row = onlyRow(await run(storageQuery(param(owner))));
  return Object.values(storageOf(row)).reduce((sum, bytes) => sum + bytes);
}

/** A file that an owner is about to upload. */
export interface PlannedFile {
  readonly bytes: number;
  readonly digest?: string | undefined;
}

/**
 * Rejects with `storage_quota_exceeded` unless the owner's quota has room for all `files`. A file that the owner has, or has
 * begun to upload, needs no room. Without its digest, a file is taken to be the owner's file of the same size, if there is one.
 */
export async function requireRoom(run: Run, owner: string, files: readonly PlannedFile[], bytesMax: number) {
  const sizes = files.map(({ bytes }) => bytes);
  const digests = files.map(({ digest }) => digest ?? null);
  const [row] = await run(sql<{ bytes: string | null }>`
    SELECT sum(bytes) AS bytes FROM unnest(${sizes}::bigint[], ${digests}::text[]) AS planned (bytes, digest) WHERE NOT EXISTS (
      SELECT FROM (${ownerFiles(param(owner))}) AS files
      WHERE files.bytes = planned.bytes AND files.digest = coalesce(decode(planned.digest, 'hex'), files.digest))`);
  const neededBytes = Number(row?.bytes);
  const usedBytes = await storedBytes(run, owner);
  const freeBytes = Math.max(0, bytesMax - usedBytes);
  if (neededBytes <= freeBytes) return;
  const raiseQuota = `ask the operator to raise server.storage_bytes_max above ${usedBytes + neededBytes}`;
  const freeSpace = 'delete finished tasks, trees, uploads or circuits (zkraft status shows what uses the space)';
  throw new ZkraftError(
    'storage_quota_exceeded',
    `the files need ${formatBytes(neededBytes)} of storage, but only ${formatBytes(freeBytes)} of your quota of ${formatBytes(bytesMax)} is free`,
    { field: 'files', remedy: neededBytes < bytesMax ? `${freeSpace}, or ${raiseQuota}` : raiseQuota },
  );
}

/**
 * Serializes an owner's changes to one of its quotas until the transaction ends. Take this lock after any tree lock.
 * Rejects with `rate_limited` if the wait times out, because only the owner's own requests hold the lock.
 */
export async function lockQuota(run: Run, owner: string, quota: 'storage' | 'circuits' | 'webhooks'): Promise<void> {
  const lockName = `zkraft ${quota}`;
  await run(sql`SELECT pg_advisory_xact_lock(hashtext(${lockName}), hashtext(${owner}))`).catch((error) => {
    if (!isTimeout(error)) throw error;
    throw new ZkraftError('rate_limited', `your other requests are being checked against your ${quota} quota`, {
      remedy: 'retry shortly',
    });
  });
}

/** Creates the error for a request after which an owner would store `bytes` bytes. */
export const storageQuotaExceeded = (bytes: number, bytesMax: number): ZkraftError =>
  new ZkraftError(
    'storage_quota_exceeded',
    `your data would use at least ${bytes} bytes, and the limit is ${bytesMax} (server.storage_bytes_max); ` +
      'zkraft status shows what uses the space. Delete finished tasks, trees, uploads or circuits, or wait for old data to expire',
  );
