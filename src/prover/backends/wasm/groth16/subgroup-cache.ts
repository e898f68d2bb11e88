/**
 * Records on disk which G2 points have passed the subgroup check. The other key checks are not cached, because they are
 * no slower than hashing the points for a cache lookup.
 *
 * An entry is an empty file named after the digest of a range of points, so there are no contents that could be
 * corrupt. A forged entry makes the prover skip the check, but the prover still verifies every proof.
 */
import { existsSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { makeDirectory } from '../../../../common/node/index.ts';

export interface CacheEntry {
  readonly dir: string;
  /** Hex digest of the points as they are stored in the zkey. */
  readonly digest: string;
}

/** When the directory has this many entries, the older half is deleted. */
const ENTRIES_MAX = 2048;
const SUFFIX = '.in-g2';

export const hasPassedSubgroupCheck = ({ dir, digest }: CacheEntry): boolean => existsSync(join(dir, digest + SUFFIX));

/** Adds an entry. The cache is optional, so a failure is returned as a warning message instead of being thrown. */
export async function recordSubgroupCheck({ dir, digest }: CacheEntry): Promise<string | undefined> {
  try {
    await makeDirectory(dir, 0o700);
    const paths = readdirSync(dir)
      .filter((name) => name.endsWith(SUFFIX))
      .map((name) => join(dir, name));
    if (paths.length >= ENTRIES_MAX) {
      const newestFirst = paths
        .map((path) => ({ path, modifiedMs: statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0 }))
        .sort((a, b) => b.modifiedMs - a.modifiedMs);
      for (const { path } of newestFirst.slice(ENTRIES_MAX / 2)) rmSync(path, { force: true });
    }
    writeFileSync(join(dir, digest + SUFFIX), '', { flag: 'a' });
    return undefined;
  } catch (error) {
    return `cannot write to the cache directory ${dir}, so the next load will check the proving key again: ${(error as Error).message}`;
  }
}
