/** Finds the directories of PostgreSQL's programs, and says how to install them. */

import { execFileSync } from 'node:child_process';
import { existsSync, readdirSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { PACKAGE_ROOT, tryReadFile } from '../common/index.ts';

/**
 * System-wide directory for the server's data or binaries, used if the server's account cannot reach their usual
 * location.
 */
export const SYSTEM_ROOT = '/var/lib/zkraft';
/** Oldest supported major version of PostgreSQL. */
export const MAJOR_MIN = 14;
export const PROBE_MS = 10_000;
/**
 * Paths at which `npm run postgres` may have linked its download. The first path is inside the zkraft package. The
 * second is a system-wide path that every account can reach.
 */
export const FETCHED = [join(PACKAGE_ROOT, '.cache'), SYSTEM_ROOT].map((directory) => join(directory, 'postgresql'));

/** The commands that install a server, by platform or by a distribution's ID in /etc/os-release. */
const INSTALL_COMMANDS: readonly (readonly [RegExp, string])[] = [
  [/^darwin$/, 'brew install postgresql@18'],
  [/^ID.*\b(debian|ubuntu)\b/m, 'sudo apt-get install postgresql'],
  [/^ID.*\b(fedora|rhel)\b/m, 'sudo dnf install postgresql-server'],
  [/^ID.*\bsuse\b/m, 'sudo zypper install postgresql-server'],
  [/^ID.*\barch\b/m, 'sudo pacman -S postgresql'],
  [/^ID.*\balpine\b/m, 'sudo apk add postgresql'],
];

/** Returns the advice to install a server. `system` is the text of /etc/os-release, or else Node's name of the platform. */
export function installServer(system = tryReadFile('/etc/os-release') ?? process.platform): string {
  const command = INSTALL_COMMANDS.find(([pattern]) => pattern.test(system))?.[1];
  return `install PostgreSQL ${MAJOR_MIN} or later (${command ?? 'see https://www.postgresql.org/download/'})`;
}

/** Lists the directories that contain all the given executables, in order of preference. */
export function binDirectories(executables: readonly string[]): string[] {
  const directories = FETCHED.map((home) => join(home, 'bin'));
  try {
    directories.push(
      execFileSync('pg_config', ['--bindir'], { encoding: 'utf8', timeout: PROBE_MS, stdio: 'pipe' }).trim(),
    );
  } catch {
    // pg_config is not installed, but the directories below may still contain the binaries.
  }
  for (const root of ['/usr/lib/postgresql', '/usr/local/opt', '/opt/homebrew/opt', '/usr']) {
    for (const entry of newestFirst(root)) directories.push(join(root, entry, 'bin'));
  }
  directories.push(...(process.env.PATH ?? '').split(delimiter).filter((directory) => directory.startsWith('/')));
  return [...new Set(directories)].filter((bin) =>
    executables.every((executable) => existsSync(join(bin, executable))),
  );
}

function newestFirst(root: string): string[] {
  try {
    return readdirSync(root)
      .filter((entry) => /^(\d+|postgresql(@\d+)?|pgsql-\d+)$/.test(entry))
      .sort((a, b) => Number(/\d+/.exec(b)?.[0] ?? 0) - Number(/\d+/.exec(a)?.[0] ?? 0));
  } catch {
    return [];
  }
}
