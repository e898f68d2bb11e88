/** The row lock that serializes the changes, pruning and deletion of a tree. */
import { ZkraftError } from '../../common/index.ts';
import { isTimeout } from '../pg-errors.ts';
import { type Run, raw, sql } from '../sql.ts';

/** Time for which a write waits for the lock of its tree. It is short, because the wait occupies a connection. */
const LOCK_WAIT_MS = 250;

/** Locks a tree until the transaction ends. Rejects with `tree_busy` or `tree_not_found`. */
export async function lockTree(run: Run, owner: string, id: string): Promise<void> {
  const lock = sql`SELECT FROM trees WHERE id = ${id} AND owner = ${owner} AND deleted_at IS NULL FOR UPDATE`;
  if ((await run(sql`${lock} SKIP LOCKED`)).length > 0) return;
  await run(sql`SET LOCAL lock_timeout = ${raw(LOCK_WAIT_MS)}`);
  const rows = await run(lock).catch((error) => {
    if (!isTimeout(error)) throw error;
    throw new ZkraftError('tree_busy', 'another change to the tree is still in progress', { remedy: 'retry later' });
  });
  if (rows.length === 0) throw treeNotFound();
  // A later timeout would discard the hashing. The statement timeout still applies.
  await run(sql`SET LOCAL lock_timeout = 0`);
}

export const treeNotFound = (): ZkraftError =>
  new ZkraftError('tree_not_found', 'tree not found', {
    field: 'tree_id',
    remedy: 'use the tree_id or name of one of your trees, which zkraft trees ls and GET /api/v1/trees list',
  });
