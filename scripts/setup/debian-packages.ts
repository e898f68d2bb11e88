/** Extracts Debian packages without root privileges and without changing the system's apt state. */
import { spawnSync } from 'node:child_process';
import { mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { userInfo } from 'node:os';
import { join } from 'node:path';

const TIMEOUT_MS = 240_000;

interface PackageSelection {
  /** Packages to download, together with the dependencies that this system lacks. */
  readonly install: readonly string[];
  /** Also extract the dependencies that are already installed on this system, except the C library. */
  readonly includeInstalled?: boolean;
  /** Packages to download without their dependencies. */
  readonly only?: readonly string[];
  /** Package sources in deb822 format. Defaults to the system's sources. */
  readonly sources?: string;
  /** Debian's name of another architecture for the packages, such as `arm64`. Extracts every dependency and the C library. */
  readonly architecture?: string;
}

/** Returns the `sources` for suites of Debian's main archive, such as `bookworm`. */
export const debianSources = (...suites: string[]): string => `Types: deb
URIs: http://deb.debian.org/debian
Suites: ${suites.join(' ')}
Components: main
Signed-By: /usr/share/keyrings/debian-archive-keyring.gpg
`;

/** Downloads packages, extracts them into `scratch/root` and returns that path. */
export function unpackPackages(
  scratch: string,
  { install, includeInstalled = false, only = [], sources, architecture }: PackageSelection,
): string {
  const directories = {
    sources: join(scratch, 'sources'),
    lists: join(scratch, 'lists'),
    debs: join(scratch, 'debs'),
    root: join(scratch, 'root'),
  };
  for (const directory of Object.values(directories)) mkdirSync(join(directory, 'partial'), { recursive: true });
  if (sources) writeFileSync(join(directories.sources, 'debian.sources'), sources);
  const options = [
    ...(sources
      ? [
          ['Dir::Etc::sourcelist', '/dev/null'],
          ['Dir::Etc::sourceparts', directories.sources],
          ['APT::Update::Error-Mode', 'any'],
        ]
      : []),
    ...(includeInstalled || architecture ? [['Dir::State::status', '/dev/null']] : []),
    ...(architecture
      ? [
          ['APT::Architecture', architecture],
          ['APT::Architectures', architecture],
        ]
      : []),
    ['Dir::State::Lists', directories.lists],
    ['Dir::Cache', scratch],
    ['Dir::Cache::Archives', directories.debs],
    ['APT::Sandbox::User', userInfo().username],
    ['APT::Keep-Downloaded-Packages', 'true'],
    ['Acquire::Languages', 'none'],
    ['Acquire::Retries', '3'],
    ['Acquire::http::Timeout', '20'],
    // Disable apt's system-wide locks, which require root. This is safe because no system state changes.
    ['Debug::NoLocking', 'true'],
  ].map(([name, value]) => `-o${name}=${value}`);
  const apt = (...args: string[]): void => run('apt-get', ['-qq', ...options, ...args], directories.debs);
  apt('update');
  if (install.length > 0) apt('install', '--yes', '--download-only', '--no-install-recommends', ...install);
  if (only.length > 0) apt('download', ...only);
  for (const name of readdirSync(directories.debs)) {
    if (name.endsWith('.deb') && (architecture || !name.startsWith('libc6_')))
      run('dpkg-deb', ['--extract', join(directories.debs, name), directories.root], scratch);
  }
  return directories.root;
}

/** Runs a command, and throws if it cannot start, times out or exits with an error. */
export function run(command: string, args: readonly string[], cwd: string): void {
  const { status, signal, error, stderr } = spawnSync(command, args, {
    cwd,
    env: { ...process.env, DEBIAN_FRONTEND: 'noninteractive', LC_ALL: 'C' },
    encoding: 'utf8',
    timeout: TIMEOUT_MS,
    stdio: ['ignore', 'ignore', 'pipe'],
  });
  if (status === 0) return;
  const reason = signal ? `timed out after ${TIMEOUT_MS / 1000} s` : error?.message || stderr.trim();
  throw new Error(
    `${command} ${args.find((arg) => !arg.startsWith('-'))} failed: ${reason}\nCheck the network connection.`,
  );
}
