/**
 * Chooses the operating system account that runs the private PostgreSQL server.
 *
 * PostgreSQL refuses to run as root. If zkraft runs as root, the server therefore runs as the owner of the existing
 * data. For a new database, the server runs as `postgres`, or as `nobody` if there is no `postgres` account. If zkraft
 * does not run as root, the server runs under zkraft's own account. If the account cannot reach the data directory (for
 * example, below a home directory with mode 0700), layout.ts stores the data elsewhere.
 */
import { realpathSync, statSync } from 'node:fs';
import { dirname } from 'node:path';
import { tryReadFile, ZkraftError } from '../../common/index.ts';

/** Advice appended to error messages when the private PostgreSQL server cannot run. */
export const USE_ANOTHER_DATABASE = 'use zkraft dev with --database embedded or --database-url URL';

export interface Account {
  readonly name: string;
  readonly uid: number;
  readonly gid: number;
  /** Whether this account differs from the current process's account. If so, child processes must switch user. */
  readonly switchesUser: boolean;
}

/**
 * Returns the `spawn` options that run a child as `account`. When Node switches user, it also drops the child's
 * supplementary groups.
 */
export function spawnIdentity(account: Account): { uid?: number; gid?: number } {
  return account.switchesUser ? { uid: account.uid, gid: account.gid } : {};
}

/** Returns the account of this process. */
export function ownAccount(): Account {
  const uid = process.getuid?.() ?? 0;
  return { name: `uid ${uid}`, uid, gid: process.getgid?.() ?? 0, switchesUser: false };
}

/**
 * Returns the account under which the server runs. `ownerUid` is the owner of the existing data, if any. Throws
 * `postgres_failed` if no suitable account is available.
 */
export function chooseAccount(ownerUid: number | undefined): Account {
  const uid = process.getuid?.() ?? 0;
  if (uid !== 0) {
    if (ownerUid !== undefined && ownerUid !== uid) {
      throw new ZkraftError(
        'postgres_failed',
        `the private database belongs to the account with uid ${ownerUid}, and this process has uid ${uid}: run zkraft as that account or as root, or choose another data directory`,
        { field: 'data_dir' },
      );
    }
    return ownAccount();
  }
  const accounts = readAccounts();
  if (ownerUid !== undefined && ownerUid !== 0) {
    const owner = accounts.find((entry) => entry.uid === ownerUid);
    return { name: owner?.name ?? `uid ${ownerUid}`, uid: ownerUid, gid: owner?.gid ?? ownerUid, switchesUser: true };
  }
  for (const name of ['postgres', 'nobody']) {
    const entry = accounts.find((candidate) => candidate.name === name && candidate.uid > 0);
    if (entry) return { ...entry, switchesUser: true };
  }
  throw new ZkraftError(
    'postgres_failed',
    `PostgreSQL does not run as root, and /etc/passwd has neither a postgres nor a nobody account: run zkraft as an ordinary user, add an account named postgres, or ${USE_ANOTHER_DATABASE}`,
  );
}

function readAccounts(): { name: string; uid: number; gid: number }[] {
  return (tryReadFile('/etc/passwd') ?? '')
    .split('\n')
    .map((line) => line.split(':'))
    .filter((fields) => fields.length >= 7 && /^\d+$/.test(fields[2] ?? '') && /^\d+$/.test(fields[3] ?? ''))
    .map((fields) => ({ name: fields[0] ?? '', uid: Number(fields[2]), gid: Number(fields[3]) }));
}

/**
 * Returns whether `account` has search (execute) permission on `directory` and all its ancestors. Only the mode bits
 * are checked, so access granted by an ACL or a supplementary group is not detected.
 */
export function canEnter(account: Account, directory: string): boolean {
  let at: string;
  try {
    at = realpathSync(directory);
  } catch {
    return false;
  }
  for (;;) {
    const { mode, uid, gid } = statSync(at);
    const bit = uid === account.uid ? 0o100 : gid === account.gid ? 0o010 : 0o001;
    if ((mode & bit) === 0) return false;
    const parent = dirname(at);
    if (parent === at) return true;
    at = parent;
  }
}
