/**
 * Idempotency keys. An owner's key identifies one task or batch, and reusing the key with a different request is an
 * error.
 *
 * The key is claimed first, in the transaction that inserts the task or batch. Concurrent requests with the same key
 * are therefore serialized and cannot deadlock.
 */
import { ZkraftError } from '../../common/index.ts';
import type { DataKey, Keyring } from '../encryption.ts';
import { isSameRequest } from '../repeated-requests.ts';
import { param, type Run, raw, sql } from '../sql.ts';

export interface KeyClaim {
  readonly owner: string;
  readonly key: string;
  /** Keyed hash of the request. A task and a batch never have the same hash. */
  readonly requestHash: Uint8Array;
  /** ID of the task or batch to bind the key to. */
  readonly id: string;
  readonly column: 'task_id' | 'batch_id';
}

/**
 * Binds an unused idempotency key to `claim.id` and returns undefined. If an identical request already used the key,
 * returns that request's task or batch ID. Rejects with `idempotency_conflict` if a different request used the key.
 */
export async function claimKey(claim: KeyClaim, run: Run): Promise<string | undefined> {
  const { owner, key, requestHash, id, column } = claim;
  const [inserted] = await run(sql`
    INSERT INTO idempotency_keys (owner, key, body_hash, ${raw(column)}) VALUES (${owner}, ${key}, ${requestHash}, ${id})
    ON CONFLICT (owner, key) DO NOTHING RETURNING key`);
  if (inserted) return undefined;
  const earlier = await findKey(claim, run);
  if (earlier === undefined) {
    throw new ZkraftError('database_unavailable', 'the idempotency key was deleted concurrently', {
      remedy: 'retry the request',
    });
  }
  return earlier;
}

/**
 * Returns the task or batch ID bound to the key, if any. Rejects with `idempotency_conflict` if the key was used for a
 * different request.
 */
export async function findKey(
  { owner, key, requestHash, column }: Pick<KeyClaim, 'owner' | 'key' | 'requestHash'> & Partial<KeyClaim>,
  run: Run,
): Promise<string | undefined> {
  const [earlier] = await run(sql<{ body_hash: Buffer | null } & Record<KeyClaim['column'], string | null>>`
    SELECT body_hash, task_id, batch_id FROM idempotency_keys WHERE owner = ${owner} AND key = ${key}`);
  if (!earlier) return undefined;
  // A batch cannot be the answer to a request for one task, or the reverse.
  const id = column === undefined ? (earlier.task_id ?? earlier.batch_id) : earlier[column];
  if (id !== null && isSameRequest(earlier.body_hash, requestHash)) return id;
  throw new ZkraftError('idempotency_conflict', 'this Idempotency-Key was already used with a different request body', {
    field: 'Idempotency-Key',
    remedy: 'use a new key or resend the original body',
  });
}

/**
 * Rethrows `error`, but turns an `idempotency_conflict` into `database_unavailable` if the request was hashed with the
 * task key of a database that has since been replaced. Call this function outside transactions.
 */
export async function rethrowConfirmed(error: unknown, keyring: Keyring, taskKey: DataKey): Promise<never> {
  if (ZkraftError.from(error).code === 'idempotency_conflict') await keyring.confirm(taskKey);
  throw error;
}

/** Binds a claimed key to `id`, the existing task or batch that the request turned out to duplicate. */
export async function rebindKey({ owner, key, column }: KeyClaim, id: string, run: Run): Promise<void> {
  const table = column === 'task_id' ? sql`tasks` : sql`batches`;
  const newId = param(id);
  const [bound] = await run(sql`
    UPDATE idempotency_keys SET ${raw(column)} = ${newId} WHERE owner = ${owner} AND key = ${key}
      AND EXISTS (SELECT FROM ${table} WHERE id = ${newId} FOR KEY SHARE) RETURNING key`);
  if (bound) return;
  throw new ZkraftError('database_unavailable', 'an identical task was deleted concurrently', {
    remedy: 'retry the request',
  });
}
