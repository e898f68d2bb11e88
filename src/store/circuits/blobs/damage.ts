/**
 * Tracks the blobs whose stored copy is or may be damaged. See "Repairing a damaged file" in docs/design/circuits.md.
 *
 * A file becomes suspect when an attempt cannot obtain it, and a check finds its object intact or damaged. Neither mark
 * deletes an object or stops its readers. A mark only lets the next verified copy of the file replace the object.
 */

import { systemCodeOf, toHex } from '../../../common/index.ts';
import { verifyBlob } from '../../../prover/internal.ts';
import { ago } from '../../clock.ts';
import { param, type Run, raw, type Sql, sql } from '../../sql.ts';
import { type ObjectColumns, type Objects, objectOf } from './objects.ts';

/**
 * The time between two checks of an object is `minMs` plus its size at `bytesPerMs`. It limits the cost of false reports,
 * and keeps other gateways from repeating a check that is in progress.
 */
const CHECK_INTERVAL = { minMs: 300_000, bytesPerMs: 1_000 };
const CHECK_INTERVAL_MS = sql`(${raw(CHECK_INTERVAL.minMs)} + o.bytes / ${raw(CHECK_INTERVAL.bytesPerMs)})`;

/** Marks the files of the circuits of the tasks `ids` as suspect. The leader must not wait, so locked rows are skipped. */
export const suspectFilesOfTasks = (ids: readonly string[]) => sql`
UPDATE circuit_files SET is_suspect = true WHERE (version_digest, blob_digest) IN (
  SELECT version_digest, blob_digest FROM circuit_files
  WHERE version_digest IN (SELECT circuit_digest FROM tasks WHERE id = ANY(${ids}::uuid[])) AND NOT is_suspect
  FOR NO KEY UPDATE SKIP LOCKED)`;

const CLAIM_CHECK = sql<ObjectColumns & { digest: Buffer }>`
UPDATE blob_objects claimed SET checked_at = now() FROM blobs WHERE object_id = claimed.id AND claimed.id = (
  SELECT o.id FROM blobs b JOIN blob_objects o ON o.id = b.object_id
  WHERE b.digest IN (SELECT blob_digest FROM circuit_files WHERE is_suspect)
    AND o.checked_at NOT BETWEEN ${ago(CHECK_INTERVAL_MS)} AND clock_timestamp()
  ORDER BY o.checked_at, o.bytes LIMIT 1 FOR NO KEY UPDATE OF o SKIP LOCKED)
RETURNING claimed.*, digest`;

/**
 * Builds the condition that a blob is damaged or suspect. `digest` is a column or a `param`. If an owner can observe
 * the result, pass `owner`, so that reports about other owners' circuits do not count.
 */
export function needsRepair(digest: Sql, owner?: Sql): Sql {
  const ownerFilter = owner ? sql`AND reported.owner IN (${owner}, '')` : sql``;
  return sql`(
    EXISTS (SELECT FROM blobs stored JOIN blob_objects ON id = object_id WHERE stored.digest = ${digest} AND is_damaged)
    OR EXISTS (SELECT FROM circuit_files suspect JOIN circuit_versions reported ON reported.digest = version_digest
               WHERE suspect.blob_digest = ${digest} AND is_suspect ${ownerFilter}))`;
}

/** Returns whether an error of reading an object is about its content, and not about an outage or a setting. */
export function showsDamage(error: unknown): boolean {
  const code = systemCodeOf(error);
  return code === 'artifact_corrupt' || code === 'artifact_not_found';
}

/**
 * Records the result of reading an entire object. It affects no blob if another object has replaced this one. A damaged
 * file stays suspect, so that a later check notices if an operator has restored the object.
 */
export async function recordCheck(run: Run, objectId: string, isDamaged: boolean): Promise<void> {
  const id = param(objectId);
  const damaged = param(isDamaged);
  await run(sql`
    WITH files AS (
      UPDATE circuit_files SET is_suspect = ${damaged}
      WHERE blob_digest = (SELECT digest FROM blobs WHERE object_id = ${id}) AND is_suspect <> ${damaged})
    UPDATE blob_objects SET is_damaged = ${damaged} WHERE id = ${id} AND is_damaged <> ${damaged}`);
}

export interface BlobCheck {
  readonly digest: string;
  readonly isDamaged: boolean;
}

/** Checks one suspect blob, or returns undefined if no check is due. If the object cannot be read, rejects and records nothing. */
export async function checkSuspectBlob(run: Run, objects: Objects): Promise<BlobCheck | undefined> {
  const [row] = await run(CLAIM_CHECK);
  if (!row) return undefined;
  const object = objectOf(row);
  const digest = toHex(row.digest);
  let isDamaged = false;
  try {
    await verifyBlob({ read: () => objects.read(object) }, { digest, bytes: object.bytes });
  } catch (error) {
    if (!showsDamage(error)) throw error;
    isDamaged = true;
  }
  await recordCheck(run, object.id, isDamaged);
  return { digest, isDamaged };
}
