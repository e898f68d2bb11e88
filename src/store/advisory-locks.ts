/**
 * The keys of zkraft's database-wide advisory locks. The locks of `lockQuota` have two-part keys, which PostgreSQL keeps
 * apart from these.
 */
import { raw, type Sql } from './sql.ts';

/** A lock's position gives its key, which must be the same in all releases. Add a lock only at the end. */
const LOCKS = ['migration', 'prune', 'backup'] as const;
/** The value is arbitrary. */
const FIRST_KEY = 7_218_804_151_203;

export const advisoryLockKey = (lock: (typeof LOCKS)[number]): Sql => raw(FIRST_KEY + LOCKS.indexOf(lock));
