/** The reserve with which an owner can remove leaves and roll back beyond its quotas. See "Removals" in docs/design/trees.md. */
import { ZkraftError } from '../../common/index.ts';
import { param, type Run, sql } from '../sql.ts';

/** The reserve of bytes: a share of the storage quota, and a minimum for small quotas. */
const BYTES = { share: 1 / 16, min: 2 ** 20 };
/** The reserve of proofs for one UTC day. It covers the largest update, with a circuit that proves four leaves. */
const DAILY_PROOFS = 1_024;

const TODAY = sql`(now() AT TIME ZONE 'UTC')::date`;

export const reserveBytes = (quotaBytes: number): number => Math.floor(Math.max(BYTES.min, quotaBytes * BYTES.share));

export interface Removal {
  /** What the owner stored before the removal. */
  readonly storedBytes: number;
  /** What the removal adds, or 0 if it fits the storage quota. */
  readonly bytes: number;
  /** The proofs of the removal's chain, or 0 if they fit the quotas on proofs. */
  readonly proofs: number;
}

/**
 * Charges a removal to the owner's reserve, or rejects with `storage_quota_exceeded` or `proof_quota_exceeded`. The
 * caller must hold the lock of the owner's storage quota.
 */
export async function drawReserve(run: Run, owner: string, removal: Removal, quotaBytes: number): Promise<void> {
  const { storedBytes, bytes, proofs } = removal;
  const [reserve] = await run(sql<{ base_bytes: string; bytes: string; proofs: number }>`
    SELECT base_bytes, bytes, proofs * (day = ${TODAY})::int AS proofs FROM removal_reserves WHERE owner = ${owner}`);
  const row = reserve ?? { base_bytes: Infinity, bytes: 0, proofs: 0 };
  // The base is above the quota if the operator has lowered the quota.
  const baseBytes = Math.max(quotaBytes, Math.min(Number(row.base_bytes), storedBytes));
  // Only bytes that are gone pay the reserve back, and only removals use it.
  const usedBytes = Math.min(Number(row.bytes), Math.max(0, storedBytes - baseBytes));
  const bytesMax = reserveBytes(quotaBytes);
  if (usedBytes + bytes > bytesMax) {
    throw new ZkraftError(
      'storage_quota_exceeded',
      `your storage quota is full (server.storage_bytes_max), and this removal or rollback needs ${bytes} bytes of a reserve of ${bytesMax}, of which ${usedBytes} are used`,
      { remedy: 'remove fewer leaves, delete other data, or wait for old versions to expire' },
    );
  }
  if (row.proofs + proofs > DAILY_PROOFS) {
    throw new ZkraftError(
      'proof_quota_exceeded',
      `your daily or pending quota on proofs is full, and this removal needs ${proofs} of a daily reserve of ${DAILY_PROOFS} proofs, of which ${row.proofs} are used`,
      {
        remedy:
          'remove fewer leaves, retry after midnight UTC, or ask the operator to raise the limit (zkraft admin owners set)',
      },
    );
  }
  const next = { baseBytes: param(baseBytes), bytes: param(usedBytes + bytes), proofs: param(row.proofs + proofs) };
  await run(sql`
    INSERT INTO removal_reserves (owner, base_bytes, bytes, proofs, day)
    VALUES (${owner}, ${next.baseBytes}, ${next.bytes}, ${next.proofs}, ${TODAY})
    ON CONFLICT (owner) DO UPDATE
    SET base_bytes = ${next.baseBytes}, bytes = ${next.bytes}, proofs = ${next.proofs}, day = excluded.day`);
}
