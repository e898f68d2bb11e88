/** Runs zkraft without privileges, in a mount namespace that has only the given device files and Vulkan drivers. */
import { spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { MAIN } from '../../../support/cli.ts';

export interface VulkanHost {
  /** The `library_path` of each manifest, by the manifest's name. */
  readonly drivers?: Readonly<Record<string, string>>;
  /** The octal mode of each file in /dev. The user owns them, so `060` denies access. */
  readonly devices?: Readonly<Record<string, string>>;
  readonly env?: NodeJS.ProcessEnv;
}

/** The group of the device files. Debian calls it `video`. */
export const DEVICE_GID = 44;
const UNPRIVILEGED = `unshare --map-user=1000 --map-group=${DEVICE_GID}`;

export const WITHOUT_NAMESPACES =
  spawnSync('sh', ['-c', `unshare -rm ${UNPRIVILEGED} true`]).status !== 0 && 'needs unshare and user namespaces';

/** Runs a command in a new subdirectory of `parent`, and returns its exit code and all its output. */
export function runOnHost(parent: string, { drivers = {}, devices = {}, env }: VulkanHost, args: readonly string[]) {
  const cwd = mkdtempSync(join(parent, 'host-'));
  mkdirSync(join(cwd, 'vulkan/icd.d'), { recursive: true });
  for (const [name, library_path] of Object.entries(drivers)) {
    const manifest = { file_format_version: '1.0.0', ICD: { library_path, api_version: '1.3.0' } };
    writeFileSync(join(cwd, `vulkan/icd.d/${name}_icd.json`), JSON.stringify(manifest));
  }
  const script = [
    'mkdir -p dev/dri',
    ...['null', 'urandom'].map((name) => `touch dev/${name}; mount --bind /dev/${name} dev/${name}`),
    ...Object.entries(devices).map(([name, mode]) => `install --mode ${mode} /dev/null dev/${name}`),
    'mount --no-mtab --rbind dev /dev',
    'if [ -d /etc/vulkan ]; then mount -t tmpfs none /etc/vulkan; fi',
    `exec ${UNPRIVILEGED} "$@"`,
  ].join('\n');
  const { status, stdout, stderr } = spawnSync(
    'unshare',
    ['-rm', 'sh', '-ec', script, 'sh', process.execPath, MAIN, ...args],
    {
      cwd,
      env: { PATH: process.env.PATH, HOME: cwd, XDG_DATA_DIRS: cwd, ...env },
      encoding: 'utf8',
      timeout: 240_000,
    },
  );
  return { code: status, output: stdout + stderr };
}
