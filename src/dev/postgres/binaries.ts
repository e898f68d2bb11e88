/**
 * Locates the PostgreSQL binaries. Binaries downloaded by `npm run postgres` take precedence over those installed on
 * the system.
 *
 * Binaries are accepted only if the server's account can execute them with `--version`. This check excludes
 * inaccessible directories, `noexec` mounts and builds for another libc.
 */

import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { ZkraftError } from '../../common/index.ts';
import { binDirectories, installServer, MAJOR_MIN, PROBE_MS } from '../../deploy/postgres-programs.ts';
import { type Account, chooseAccount, spawnIdentity, USE_ANOTHER_DATABASE } from './account.ts';
import { chooseLayout, dataMajor, readLayoutRecord } from './layout.ts';

export interface Binaries {
  readonly bin: string;
  /** Full version, such as 18.6. */
  readonly version: string;
  readonly major: number;
}

export interface BinaryQuery {
  readonly account: Account;
  /** Major version of the existing data, which the binaries must match. */
  readonly dataMajor: number | undefined;
  /** If set, the only directory to search. */
  readonly binDir?: string | undefined;
}

/**
 * Returns the first usable binaries. Throws `postgres_missing` if there are none, or `postgres_failed` if usable
 * binaries exist but none of them has the major version of the existing data.
 */
export function findBinaries(query: BinaryQuery): Binaries {
  const { account, dataMajor, binDir } = query;
  const tried: string[] = [];
  const otherMajors = new Set<number>();
  for (const bin of binDir === undefined ? binDirectories(['postgres', 'initdb']) : [binDir]) {
    const found = probe(bin, account);
    if (typeof found === 'string') tried.push(found);
    else if (found.major < MAJOR_MIN)
      tried.push(`PostgreSQL in ${bin} is version ${found.version}, older than ${MAJOR_MIN}`);
    else if (dataMajor !== undefined && found.major !== dataMajor) otherMajors.add(found.major);
    else return found;
  }
  if (dataMajor !== undefined && otherMajors.size > 0) {
    throw new ZkraftError(
      'postgres_failed',
      `the private database was created by PostgreSQL ${dataMajor}, but only PostgreSQL ${[...otherMajors].join(', ')} is installed: install PostgreSQL ${dataMajor}, or rename the zkraft data directory to start with an empty database`,
      { field: 'data_dir' },
    );
  }
  const reasons = tried.length === 0 ? '' : ` (${tried.join('; ')})`;
  throw new ZkraftError(
    'postgres_missing',
    `this command needs a PostgreSQL server, and no usable binaries were found: ${installServer()}, or ${USE_ANOTHER_DATABASE}${reasons}`,
  );
}

/**
 * Runs `initdb --version` and `postgres --version` from `bin` as `account`. Returns the location and version of the
 * binaries, or a string that explains why they are unusable.
 */
function probe(bin: string, account: Account): Binaries | string {
  try {
    let text = '';
    for (const executable of ['initdb', 'postgres']) {
      text = execFileSync(join(bin, executable), ['--version'], {
        encoding: 'utf8',
        timeout: PROBE_MS,
        stdio: 'pipe',
        cwd: '/',
        ...spawnIdentity(account),
      });
    }
    const version = /PostgreSQL\) (\d+)(?:[.\d]*)/.exec(text);
    if (!version) return `the postgres executable in ${bin} did not report a recognizable version`;
    return { bin, version: version[0].replace('PostgreSQL) ', ''), major: Number(version[1]) };
  } catch (error) {
    const stderr = (error as { stderr?: string }).stderr?.trim().split('\n')[0];
    const reason = stderr || ((error as NodeJS.ErrnoException).code ?? 'it failed');
    return `cannot run the executables in ${bin} as user ${account.name}: ${reason}`;
  }
}

export interface PostgresBinaries {
  /** Full version, such as 18.6. */
  readonly version: string;
  /** Directory that contains the binaries. */
  readonly source: string;
}

/** Returns the binaries that `startPrivatePostgres` would use with these options, or undefined if none are usable. */
export async function describePostgresBinaries(
  options: { readonly dir?: string | undefined; readonly binDir?: string } = {},
): Promise<PostgresBinaries | undefined> {
  const { dir, binDir } = options;
  try {
    const record = dir === undefined ? undefined : readLayoutRecord(dir);
    const account = chooseAccount(record?.uid);
    const data = dir === undefined || !record ? undefined : dataMajor(chooseLayout(dir, account, record));
    const { version, bin } = findBinaries({ account, dataMajor: data, binDir });
    return { version, source: bin };
  } catch {
    return undefined;
  }
}
