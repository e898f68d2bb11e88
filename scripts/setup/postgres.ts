/**
 * Downloads PostgreSQL for `zkraft dev`, `zkraft cluster up`, the demo and the tests if the system has no usable
 * installation. `npm run postgres` downloads PostgreSQL even if it is already installed.
 *
 * The binaries come from conda-forge if micromamba, mamba or conda is available. Otherwise, or if that download fails,
 * they come from Debian packages. Nothing is installed system-wide. zkraft finds the binaries through a symbolic link
 * that is created last, so an interrupted download is never used.
 */
import { spawnSync } from 'node:child_process';
import {
  chmodSync,
  existsSync,
  lstatSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  realpathSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { FETCHED } from '../../src/deploy/postgres-programs.ts';
import { canEnter, chooseAccount } from '../../src/dev/postgres/account.ts';
import { describePostgresBinaries } from '../../src/dev/postgres/binaries.ts';
import { openSystemRoot } from '../../src/dev/postgres/layout.ts';
import { run, unpackPackages } from './debian-packages.ts';

const CONDA_PACKAGE = 'postgresql=18';
/** Age at which a download directory is deleted as abandoned. The directory currently in use is never deleted. */
const ABANDONED_MS = 3_600_000;
/**
 * A shell script that runs the PostgreSQL executable that has the same name as the script, using the extracted
 * libraries.
 */
const WRAPPER = `#!/bin/sh
root=$(dirname "$(dirname "$(readlink -f "$0")")")
for directory in "$root"/usr/lib/*-linux-gnu "$root"/lib/*-linux-gnu; do
  LD_LIBRARY_PATH="$LD_LIBRARY_PATH\${LD_LIBRARY_PATH:+:}$directory"
done
export LD_LIBRARY_PATH
exec "$root"/usr/lib/postgresql/*/bin/"$(basename "$0")" "$@"
`;

/** Returns the path at which to install PostgreSQL, which the server's account can access. */
function downloadPath(): string {
  const [here = '', shared = ''] = FETCHED;
  const account = chooseAccount(undefined);
  mkdirSync(dirname(here), { recursive: true });
  if (!account.switchesUser || canEnter(account, dirname(here))) return here;
  openSystemRoot();
  return shared;
}

/** Downloads PostgreSQL unless usable binaries exist. Data already in `dir` may require a particular major version. */
export async function ensurePostgres(dir?: string): Promise<void> {
  if ((await describePostgresBinaries({ dir })) === undefined) await fetchPostgres(console.error);
}

/**
 * Downloads PostgreSQL unless the symbolic link `link` already points to usable binaries, and returns the `bin`
 * directory. `conda` names the conda executable; null selects Debian packages.
 */
export async function fetchPostgres(
  log: (line: string) => void,
  options: { link?: string; conda?: string | null } = {},
): Promise<string> {
  const { link = downloadPath(), conda = ['micromamba', 'mamba', 'conda'].find(isInstalled) } = options;
  removeAbandoned(link);
  if (await describePostgresBinaries({ binDir: join(link, 'bin') })) return join(link, 'bin');
  const failures = [];
  for (const [from, fetchInto] of [
    ['from conda-forge', conda && ((directory: string) => makeEnvironment(conda, directory))],
    ['from the system package repository', isInstalled('apt-get') && unpack],
  ] as const) {
    if (!fetchInto) continue;
    log(`Fetching PostgreSQL ${from} (a one-time download of up to 90 MB)...`);
    const directory = mkdtempSync(`${link}-`);
    // Make the files world-readable, because PostgreSQL runs as another user when root starts zkraft.
    const umask = process.umask(0o022);
    try {
      chmodSync(directory, 0o755);
      fetchInto(directory);
      const binDir = join(directory, 'bin');
      if (!(await describePostgresBinaries({ binDir })))
        throw new Error('The downloaded PostgreSQL is too old or cannot run on this system.');
      symlinkSync(directory, `${directory}.link`);
      renameSync(`${directory}.link`, link);
      return join(link, 'bin');
    } catch (error) {
      for (const path of [directory, `${directory}.link`]) rmSync(path, { recursive: true, force: true });
      failures.push(`${from}: ${(error as Error).message}`);
    } finally {
      process.umask(umask);
    }
  }
  throw new Error(
    [
      'Could not download PostgreSQL. Install PostgreSQL 14 or newer, or install micromamba and retry.',
      ...failures,
    ].join('\n'),
  );
}

function makeEnvironment(conda: string, directory: string): void {
  const channel = ['--override-channels', '--channel', 'conda-forge'];
  run(conda, ['create', '--yes', '--quiet', '--prefix', directory, ...channel, CONDA_PACKAGE], dirname(directory));
}

/** Extracts the Debian packages into `directory`, and adds wrapper scripts that set the library search path. */
function unpack(directory: string): void {
  const scratch = join(directory, 'scratch');
  const unpacked = unpackPackages(scratch, { install: ['postgresql'], includeInstalled: true });
  for (const name of readdirSync(unpacked)) {
    if (['usr', 'lib'].includes(name)) renameSync(join(unpacked, name), join(directory, name));
  }
  rmSync(scratch, { recursive: true });
  const [version = ''] = readdirSync(join(directory, 'usr/lib/postgresql'));
  mkdirSync(join(directory, 'bin'));
  for (const name of readdirSync(join(directory, 'usr/lib/postgresql', version, 'bin'))) {
    writeFileSync(join(directory, 'bin', name), WRAPPER, { mode: 0o755 });
  }
}

function removeAbandoned(link: string): void {
  const linked = existsSync(link) ? realpathSync(link) : undefined;
  for (const name of readdirSync(dirname(link))) {
    const path = join(dirname(link), name);
    if (!name.startsWith(`${basename(link)}-`) || path === linked) continue;
    if (Date.now() - lstatSync(path).mtimeMs > ABANDONED_MS) rmSync(path, { recursive: true, force: true });
  }
}

function isInstalled(command: string): boolean {
  return spawnSync(command, ['--version'], { stdio: 'ignore' }).status === 0;
}

if (process.argv[1] && realpathSync(process.argv[1]) === fileURLToPath(import.meta.url)) {
  try {
    console.log(await fetchPostgres(console.error));
  } catch (error) {
    console.error((error as Error).message);
    process.exitCode = 1;
  }
}
