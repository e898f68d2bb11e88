/**
 * Decides which requests share a task or batch. Any request can reuse finished proofs. An unfinished task can still be
 * cancelled or expire, so only requests without an idempotency key, and with the same deadline and pool, share one.
 */
import type { DataKey } from '../encryption.ts';
import { param, raw, type Sql, sql } from '../sql.ts';
import type { Submission } from './submission-types.ts';

/** What a submission stores for later requests, and what it looks for. All hashes are keyed, and cover the owner. */
export interface Sharing {
  /** The hash under which a request joins the row, unless that `isFresh`. */
  readonly contentHash: Buffer;
  readonly isFresh: boolean;
  /** The hash of the statements. Null if the request asks for new proofs. */
  readonly reuseHash: Buffer | null;
  /** `reuseHash`, if later requests would not find the proofs by `contentHash`. */
  readonly proofHash: Buffer | null;
}

export function sharingOf(key: DataKey, submission: Submission): Sharing {
  const { owner, contentHash, fresh, idempotencyKey, expiresAt, pool } = submission;
  const terms = [expiresAt?.toISOString(), pool && `pool ${pool}`].filter((term) => term !== undefined);
  const hashOf = (...more: string[]): Buffer => key.mac('task content', owner, contentHash, ...more);
  const statements = hashOf();
  const reuseHash = fresh ? null : statements;
  const isFresh = fresh || idempotencyKey !== undefined;
  return {
    contentHash: terms.length === 0 ? statements : hashOf(...terms),
    isFresh,
    reuseHash,
    proofHash: isFresh || terms.length > 0 ? reuseHash : null,
  };
}

/** Returns an expression for the ID of the task or batch that a submission duplicates, which is NULL if there is none. */
export function duplicateId(table: 'tasks' | 'batches', owner: string, sharing: Sharing): Sql {
  const name = param(owner);
  return sql`coalesce(zkraft_proved_in_${raw(table)}(${name}, ${sharing.reuseHash}), (
    SELECT id FROM ${raw(table)} WHERE owner = ${name} AND content_hash = ${sharing.isFresh ? null : sharing.contentHash}
      AND status NOT IN ('failed', 'cancelled') AND NOT fresh))`;
}

/** The assignments that keep later requests from joining a task or batch, but let them reuse its proofs. */
export const UNSHARE = sql`fresh = true, proof_hash = coalesce(proof_hash, CASE WHEN NOT fresh THEN content_hash END)`;
