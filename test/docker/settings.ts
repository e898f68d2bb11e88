/**
 * Validates container environment variables against the settings table, and generates the secret files that the
 * variables name.
 */

import { spawnSync } from 'node:child_process';
import { envOf, SETTING_KEYS, SETTINGS, type Setting, type SettingKey } from '../../src/config/index.ts';
import { MAIN } from '../support/cli.ts';

/** Environment variables that configure Node.js rather than zkraft. */
const NODE_VARIABLES = ['NODE_EXTRA_CA_CERTS', 'NODE_OPTIONS', 'TMPDIR'];
const GPU_DRIVER_VARIABLES = [
  'LD_LIBRARY_PATH',
  'NVIDIA_DRIVER_CAPABILITIES',
  'NVIDIA_VISIBLE_DEVICES',
  'VK_LOADER_DRIVERS_DISABLE',
  'XDG_CACHE_HOME',
];

const BY_NAME = new Map<string, SettingKey>(
  SETTING_KEYS.flatMap((key) => envOf(key).map((name): [string, SettingKey] => [name, key])),
);
const isSecret = (key: SettingKey): boolean => (SETTINGS[key] as Setting).secret === true;

/**
 * Returns a message for each unknown variable, and for each secret that is set directly instead of through a `*_FILE`
 * variable.
 */
export function environmentProblems(env: Readonly<Record<string, string>>): string[] {
  return Object.keys(env).flatMap((name) => {
    if ([...NODE_VARIABLES, ...GPU_DRIVER_VARIABLES, 'no_proxy'].includes(name)) return [];
    if (name.startsWith('OTEL_')) return [];
    const key = BY_NAME.get(name);
    if (key !== undefined) return isSecret(key) ? [`${name} contains a secret; use ${name}_FILE`] : [];
    const secret = name.endsWith('_FILE') ? BY_NAME.get(name.slice(0, -'_FILE'.length)) : undefined;
    return secret !== undefined && isSecret(secret) ? [] : [`${name} is not a known setting`];
  });
}

/** Returns the distinct paths in all `*_FILE` variables. */
export const filesNamed = (env: Readonly<Record<string, string>>): string[] => [
  ...new Set(
    Object.entries(env)
      .filter(([name]) => name.endsWith('_FILE'))
      // The key of the worker CA is found from the path of its certificate.
      .flatMap(([name, path]) => (name.endsWith('WORKER_CA_CERT_FILE') ? [path, path.replace(/crt$/, 'key')] : path)),
  ),
];

/** Generates the secrets as docker/README.md says, and returns the command's output. */
export function makeSecrets(secretsDir: string): string {
  const args = [MAIN, 'cluster', 'init', '--containers', '--out', secretsDir];
  const { status, stdout, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' });
  if (status !== 0) throw new Error(`cluster init exited with ${status}: ${stderr}`);
  return stdout;
}

/** Replaces container paths in `env` with the corresponding host paths. */
export function relocated(
  env: Readonly<Record<string, string>>,
  hostPaths: ReadonlyMap<string, string>,
): Record<string, string> {
  return Object.fromEntries(Object.entries(env).map(([name, value]) => [name, hostPaths.get(value) ?? value]));
}
