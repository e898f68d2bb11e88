/** The released versions, and their programs, which are built from this repository's history. */
import { execFile, spawnSync } from 'node:child_process';
import { mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { makeOnce } from '../support/fixture-cache.ts';

/** The commit of each released version. */
export const RELEASE_COMMITS: Readonly<Record<string, string>> = {
  '1.0.0-rc.3': 'bfed2f7e959cd34713c5c22562cd3c3d13972cb3',
  '1.0.0-rc.4': '9554037bc006926cb26a63ce308241f65e8531a1',
  '1.0.0-rc.5': 'ec42f8bd43daaf3518a0360142e4ca3815e688a7',
};

/** Returns the `skip` option of a test that builds `commit`. */
export function skipWithoutCommit(commit: string): string | false {
  const hasCommit = spawnSync('git', ['cat-file', '-e', commit], { cwd: PACKAGE_ROOT }).status === 0;
  return !hasCommit && 'needs Git and the history of the repository: git fetch --unshallow';
}

/** Builds `commit` with its own dependencies, unless `.cache/releases` has the build, and returns the package's root. */
export function buildCommit(commit: string): Promise<string> {
  return makeOnce(join(PACKAGE_ROOT, '.cache/releases', commit), async (root) => {
    const script = 'git archive "$1" | tar -x -C "$2" && cd "$2" && npm run build';
    await promisify(execFile)('sh', ['-c', script, 'sh', commit, root], { cwd: PACKAGE_ROOT });
    // The download of `npm run postgres` may be the only server on this machine.
    mkdirSync(join(root, '.cache'), { recursive: true });
    symlinkSync('../../../../postgresql', join(root, '.cache/postgresql'));
  });
}
