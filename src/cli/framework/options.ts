/** Options shared by commands, including the flags derived from the settings table. */
import type { Argv } from 'yargs';
import { parseDurationMs, parseTime, ZkraftError } from '../../common/index.ts';
import {
  type Config,
  findPathViolation,
  flagOf,
  loadConfig,
  SETTING_KEYS,
  SETTINGS,
  type Setting,
  type SettingKey,
  sectionOf,
} from '../../config/index.ts';
import type { ServiceCommand } from '../../launch/check-settings.ts';
import type { Terminal } from './terminal.ts';

/** Returns the error for a wrong combination or value of flags. `field` names the flag at fault. */
export const usageError = (message: string | readonly string[], field?: string, remedy?: string): ZkraftError =>
  new ZkraftError('usage', message, { field, remedy });

export const JSON_OPTION = { type: 'boolean', default: false, describe: 'Print the result as JSON' } as const;

/** It has no default, so that `allowsPlaintext` can tell whether it was given. */
export const ALLOW_PLAINTEXT_OPTION = {
  type: 'boolean',
  describe: 'Send secrets without TLS beyond loopback [env: ZKRAFT_ALLOW_PLAINTEXT]',
} as const;

export interface PlaintextArgs {
  readonly 'allow-plaintext'?: boolean | undefined;
}

/** Returns the choice of `--allow-plaintext` or else of its variable, if either is given. Throws `config_invalid`. */
export function allowsPlaintext(argv: PlaintextArgs): boolean | undefined {
  const field = 'ZKRAFT_ALLOW_PLAINTEXT';
  const text = process.env[field];
  if (argv['allow-plaintext'] !== undefined || !text) return argv['allow-plaintext'];
  if (/^(true|1|false|0)$/.test(text)) return text === 'true' || text === '1';
  throw new ZkraftError('config_invalid', `${field} must be true or false`, { field });
}

/** Returns the path in an environment variable, unless it is unset or empty. Throws `config_invalid`. */
export function pathVariable(name: string, env: NodeJS.ProcessEnv = process.env): string | undefined {
  const violation = findPathViolation(env[name] ?? '');
  if (violation === undefined) return env[name] || undefined;
  throw new ZkraftError('config_invalid', `${name} ${violation}`, { field: name });
}

/** Default directory of `zkraft cluster`. */
export const CLUSTER_DIR = './.zkraft-cluster';

export const stringOption = (describe: string) => ({ type: 'string', requiresArg: true, describe }) as const;

/** Describes `--pool NAME` and `--no-pool`. `poolOf` reads them. */
export const poolOption = (describe: string) => ({ type: 'string', describe }) as const;

/** Returns the value of a `poolOption`, which is null for `--no-pool`. */
export const poolOf = ({ pool }: { pool?: string | false | undefined }): string | null | undefined =>
  pool === false ? null : pool;

export const numberOption = (describe: string) => ({ type: 'number', requiresArg: true, describe }) as const;

export const requiredOption = (describe: string) => ({ ...stringOption(describe), demandOption: true }) as const;

/** Describes a required positional argument. */
export const argument = (describe: string) => ({ type: 'string', demandOption: true, describe }) as const;

/** The `--metadata` flag of a command that submits tasks. `metadataOf` parses it. */
export const METADATA_OPTION = {
  ...stringOption('KEY=VALUE to store with the task, not encrypted; may be repeated'),
  array: true,
} as const;

/** Parses the values of `--metadata`. The gateway checks the keys and the values. */
export function metadataOf(flags: readonly string[] | undefined): Record<string, string> | undefined {
  if (flags === undefined) return undefined;
  const pairs = flags.map((flag) => /^([^=]+)=(.*)$/s.exec(flag)?.slice(1) ?? []);
  const metadata = Object.fromEntries(pairs);
  if (pairs.every(({ length }) => length > 0) && Object.keys(metadata).length === pairs.length) return metadata;
  const message = 'each --metadata must be KEY=VALUE with a different key, as in --metadata order=17';
  throw usageError(message, 'metadata');
}

/** Parses an age, a UTC date, or an ISO 8601 time with a zone. Only `--until` may be in the future. */
export function parseTimeFlag(text: string, flag: 'since' | 'until'): Date {
  if (/^\d+[a-z]+$/.test(text)) return new Date(Math.max(0, Date.now() - parseDurationMs(text, flag)));
  const time = parseTime(text);
  if (time && (flag === 'until' || time.getTime() <= Date.now())) return time;
  if (time) throw usageError(`--since is in the future: ${time.toISOString()}`, flag);
  throw usageError(
    `--${flag} must be an age such as 2h, a UTC date, or a time with its zone such as 2026-03-01T14:00Z, got "${text}"`,
    flag,
  );
}

export const PAGE_OPTIONS = {
  limit: { type: 'number', default: 20, describe: 'Maximum number of entries, up to 100' },
  cursor: stringOption('The cursor that the previous page printed'),
} as const;

/** Short texts for `--help`, which must fit on one screen. The reference of the settings has the full ones. */
const SUMMARIES: Partial<Record<SettingKey, string>> = {
  'worker.memory_mb': 'Memory in MiB for proving keys and running proofs, at least 64; 0 means the maximum.',
  'zkp.backend': 'Prove on the CPU (wasm, which auto selects), also on a GPU (webgpu), or with snarkjs or a command.',
  'zkp.kernel': 'Field arithmetic: auto (WebAssembly), or native (faster; for Linux on x64 with AVX2 or AVX-512).',
};

/**
 * Adds `--config` and a flag for every setting in `sections`, which can also list single keys. `--help` shows only the
 * settings that are also in `mainSettings`; `--help-all` adds the others, grouped by section.
 */
export function settingsFlags<T>(
  yargs: Argv<T>,
  sections: readonly string[],
  mainSettings: readonly SettingKey[] = ['data.dir', 'database.url'],
): Argv<T & { config?: string }> {
  yargs.showHidden('help-all', 'Show help including all settings');
  for (const key of SETTING_KEYS) {
    if (!sections.includes(sectionOf(key)) && !sections.includes(key)) continue;
    const row = SETTINGS[key] as Setting;
    const isList = Array.isArray(row.default);
    const isMain = mainSettings.includes(key);
    const text = (isMain && SUMMARIES[key]) || row.text;
    yargs.option(flagOf(key), {
      type: 'string',
      ...(isList ? { array: true } : {}),
      ...(isMain ? {} : { hidden: true, group: `Settings (${sectionOf(key)}):` }),
      describe: `${text} [default: ${row.secret ? 'none' : JSON.stringify(row.default)}]`,
      requiresArg: true,
    });
  }
  return yargs.option('config', stringOption('YAML settings file [env: ZKRAFT_CONFIG]'));
}

/** Adds `--print-config` to a long-running command. */
export function printConfigFlag<T>(yargs: Argv<T>): Argv<T & { 'print-config'?: boolean }> {
  return yargs.option('print-config', {
    type: 'boolean',
    describe: 'Check the settings and print them without secrets, then exit',
  });
}

/** Loads the settings from the flags, the environment and the file named by `--config` or ZKRAFT_CONFIG. */
export function settingsOf(argv: object, env: NodeJS.ProcessEnv = process.env): Config {
  const flags: Record<string, unknown> = { ...argv };
  const file = typeof flags.config === 'string' ? flags.config : pathVariable('ZKRAFT_CONFIG', env);
  return loadConfig({ flags, env, file: file === '' ? undefined : file });
}

/** Implements `--print-config` and returns the exit code. Rejects if start-up would reject the settings. */
export async function printConfig(command: ServiceCommand, config: Config, terminal: Terminal): Promise<number> {
  const { checkSettings } = await import('../../launch/check-settings.ts');
  checkSettings(command, config);
  terminal.document(config.toJSON(), config.toYaml());
  return 0;
}

export const ALLOW_INSECURE_KEY_OPTION = {
  type: 'boolean',
  default: false,
  describe: 'Accept a key without a phase 2 contribution (for local development only: anyone can forge proofs)',
} as const;

/** The warning that a command prints when `--allow-insecure-key` is set. */
export const INSECURE_KEY_WARNING =
  '--allow-insecure-key accepts keys for which anyone can forge proofs. Use it only for local development.';

/** Returns the option `--row`, which `readMember` reads. */
export const rowOption = (...conflicts: string[]) => ({
  ...stringOption('Values V1,V2 of the row whose hash is the leaf; - reads standard input'),
  conflicts: ['leaf', ...conflicts],
});

/** Returns the option `--key`, which `readKey` reads. */
export const keyOption = (describe: string, ...conflicts: string[]) => ({
  ...stringOption(`${describe}; - reads standard input`),
  conflicts,
});

export const SKIP_REMOVED_OPTION = {
  type: 'boolean',
  describe: 'Leave the positions of removed members out of --indices',
  implies: 'indices',
} as const;
