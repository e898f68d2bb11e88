/**
 * Loads the configuration. Precedence, highest first: flag, environment, file, default.
 *
 * The loader throws `config_invalid` for an unknown key in the file, an invalid value or an invalid combination of
 * values. The message names the keys, the source of the value and the allowed values. It quotes no invalid value from a
 * file, in which a mistake can put a secret under any key.
 */
import { statSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { unescape as decode } from 'node:querystring';
import {
  isWildcard,
  messageOf,
  parseDurationMs,
  readTextFile,
  SOCKET_STAT,
  systemCodeOf,
  ZkraftError,
} from '../common/index.ts';
import { checkCombinations } from './combinations.ts';
import { envOf, findUnknownVariable, isServiceLink } from './environment.ts';
import { findPathViolation, findViolation } from './schema.ts';
import {
  flagOf,
  SETTING_KEYS,
  SETTINGS,
  type Setting,
  type SettingKey,
  type Settings,
  type SettingValue,
} from './table.ts';
import { parseYaml, yaml } from './yaml.ts';

export interface ConfigSources {
  /** Parsed flags, keyed by name without the leading dashes. Undefined values are ignored. */
  readonly flags?: Readonly<Record<string, unknown>>;
  readonly env?: Readonly<Record<string, string | undefined>>;
  /** Path of a YAML file. */
  readonly file?: string | undefined;
  /** The contents of `file`, which is then only a name for messages. */
  readonly text?: string;
}

export interface Config {
  /** All values, in the form that services take. */
  readonly settings: Settings;
  get<K extends SettingKey>(key: K): SettingValue<K>;
  /**
   * Returns a setting's value, as `get` does. If the setting is a secret that was loaded through a `_FILE` environment
   * variable, reads the file again. Falls back to the startup value if the file is now unreadable or invalid.
   */
  latest<K extends SettingKey>(key: K): SettingValue<K>;
  /** Returns a copy in which `key` has this value. */
  with<K extends SettingKey>(key: K, value: SettingValue<K>): Config;
  /** Returns a copy in which `keys` have their default values. */
  without(keys: readonly SettingKey[]): Config;
  /** Returns the source of a setting's value: `flag --NAME`, `environment NAME`, `file PATH` or `default`. */
  sourceOf(key: SettingKey): string;
  /** Renders all settings for `--print-config`, with non-empty secrets replaced by `[set]`. */
  toYaml(): string;
  toJSON(): Record<string, unknown>;
}

export function loadConfig(sources: ConfigSources = {}): Config {
  const unknown = sources.env && findUnknownVariable(sources.env);
  if (unknown !== undefined) {
    const message = `the environment variable ${unknown} names no setting`;
    const remedy = 'correct its name or unset it (docs/reference/settings.md lists the variables)';
    throw new ZkraftError('config_invalid', message, { field: unknown, remedy });
  }
  const file = sources.file === undefined ? new Map<SettingKey, unknown>() : readConfigFile(sources.file, sources.text);
  const values = new Map<SettingKey, unknown>();
  const origins = new Map<SettingKey, string>();
  for (const key of SETTING_KEYS) {
    const { raw, origin } = findValue(key, sources, file);
    values.set(key, origin === 'default' ? raw : validateValue(key, raw, origin));
    origins.set(key, origin);
  }
  const latest = (key: SettingKey): unknown => {
    if (!origins.get(key)?.endsWith('_FILE')) return values.get(key);
    try {
      const { raw, origin } = findValue(key, sources, file);
      return validateValue(key, raw, origin);
    } catch {
      return values.get(key);
    }
  };
  for (const [key, value] of derivedDefaults(makeConfig(values, origins, latest))) values.set(key, value);
  const config = makeConfig(values, origins, latest);
  checkCombinations(config);
  return config;
}

function findValue(
  key: SettingKey,
  sources: ConfigSources,
  file: ReadonlyMap<SettingKey, unknown>,
): { raw: unknown; origin: string } {
  const flag = sources.flags?.[flagOf(key)];
  if (flag !== undefined) return { raw: flag, origin: `flag --${flagOf(key)}` };
  for (const name of envOf(key)) {
    const value = sources.env?.[name];
    if (value !== undefined && value !== '' && !isServiceLink(name, value))
      return { raw: value, origin: `environment ${name}` };
    const path = sources.env?.[`${name}_FILE`];
    if ((SETTINGS[key] as Setting).secret && path)
      return { raw: readSecret(path, `${name}_FILE`, '.'), origin: `environment ${name}_FILE` };
  }
  if (file.has(key)) return { raw: file.get(key), origin: `file ${sources.file}` };
  return { raw: SETTINGS[key].default, origin: 'default' };
}

/** Matches the path of the CA file in a database URL. The value `system` names no file. */
export const ROOT_CERT = /(?<=[?&]sslrootcert=)(?!system(?:&|$))[^&]+/;

/** Makes the path of the CA file in a database URL absolute, unless that would hide an initial `~` from the validation. */
export const resolveRootCert = (url: string, directory: string): string =>
  url.replace(ROOT_CERT, (path) =>
    findPathViolation(decode(path)) === undefined ? encodeURIComponent(resolve(directory, decode(path))) : path,
  );

/**
 * Reads a secret from the file that the variable or key `name` gives as `path`, relative to `directory`. If the secret is a
 * database URL, its CA file is relative to the secret's file. Errors omit the path, which may be the secret itself.
 */
function readSecret(path: string, name: string, directory: string): string {
  const field = name.replace(/_file( .*)?$/is, '');
  const violation = findPathViolation(path);
  if (violation !== undefined) throw new ZkraftError('config_invalid', `${name} ${violation}`, { field });
  try {
    const file = resolve(directory, path);
    return resolveRootCert(readSettingsFile(file).replace(/\r?\n$/, ''), dirname(file));
  } catch (cause) {
    const message = `cannot read the file named by ${name}: ${systemCodeOf(cause) ?? messageOf(cause)}`;
    const remedy = `give the path of a regular file that this user can read, absolute or relative to ${resolve(directory)}`;
    throw new ZkraftError('config_invalid', message, { field, remedy });
  }
}

/**
 * Validates a value against its schema. A string is first converted to the schema's type, because flags and environment
 * variables provide only strings.
 */
function validateValue(key: SettingKey, raw: unknown, origin: string): unknown {
  const { schema, secret, item } = SETTINGS[key] as Setting;
  const value = typeof raw === 'string' || Array.isArray(raw) ? fromText(schema, raw, item) : raw;
  const violation = findViolation(schema, value);
  if (violation === undefined) return value;
  const shown = secret || origin.startsWith('file ') ? 'the value' : JSON.stringify(raw);
  throw new ZkraftError('config_invalid', `${key}: ${shown} (from ${origin}) ${violation}`, {
    field: key,
  });
}

function fromText(
  schema: { type?: string },
  raw: string | readonly unknown[],
  item: (text: string) => unknown = (text) => text,
): unknown {
  if (schema.type === 'array') {
    const parts = (typeof raw === 'string' ? [raw] : raw).flatMap((part) =>
      typeof part === 'string' ? splitList(part) : [part],
    );
    return parts.map((part) => (typeof part === 'string' ? item(part) : part));
  }
  if (typeof raw !== 'string') return raw;
  if (schema.type === 'integer' || schema.type === 'number') return /^-?\d+(\.\d+)?$/.test(raw) ? Number(raw) : raw;
  if (schema.type === 'boolean')
    return raw === 'true' || raw === '1' ? true : raw === 'false' || raw === '0' ? false : raw;
  return raw;
}

/** Splits a comma-separated list. Text that starts with `[` or `{` is parsed as JSON instead. */
function splitList(part: string): unknown[] {
  const trimmed = part.trim();
  if (trimmed === '') return [];
  if (trimmed.startsWith('[') || trimmed.startsWith('{')) {
    try {
      const json: unknown = JSON.parse(trimmed);
      return Array.isArray(json) ? json : [json];
    } catch {
      return [part];
    }
  }
  return trimmed.split(',').map((item) => item.trim());
}

/** Reads a configuration file or the file of a secret. */
function readSettingsFile(path: string): string {
  // A command can load its settings several times. A pipe would then be empty, which selects the defaults.
  if (statSync(path, SOCKET_STAT).isFIFO())
    throw new Error('it is a pipe, which can be read only once; write its contents to a file');
  return readTextFile(path);
}

function readText(path: string): string {
  try {
    return readSettingsFile(path);
  } catch (cause) {
    throw new ZkraftError('file_not_found', `--config ${path} cannot be read: ${(cause as Error).message}`, {
      field: 'config',
      cause,
    });
  }
}

function readConfigFile(path: string, text = readText(path)): Map<SettingKey, unknown> {
  const found = new Map<SettingKey, unknown>();
  collect(parseYaml(text, path) ?? {}, '', path, found);
  return found;
}

/**
 * Adds the settings under `node` to `found`. A top-level `raft` section is an alias of `coordinator.raft`. `KEY_file` names
 * a file that holds the secret `KEY`. The path in any `_file` key is relative to the directory of the settings file.
 */
function collect(node: unknown, prefix: string, path: string, found: Map<SettingKey, unknown>): void {
  if (node === null || typeof node !== 'object' || Array.isArray(node)) {
    throw new ZkraftError(
      'config_invalid',
      `${path}: ${prefix || 'the file'} must be a mapping of setting names to values`,
      {
        field: prefix || 'config',
      },
    );
  }
  for (const [name, value] of Object.entries(node)) {
    const key = prefix ? `${prefix}.${name}` : name === 'raft' ? 'coordinator.raft' : name;
    const isPath = key.endsWith('_file') && typeof value === 'string' && value !== '';
    const secret = isPath && SETTING_KEYS.find((known) => key === `${known}_file` && 'secret' in SETTINGS[known]);
    const setting = (secret || key) as SettingKey;
    if (found.has(setting)) {
      const message = `${path}: ${setting} is set twice`;
      throw new ZkraftError('config_invalid', message, { field: setting, remedy: 'remove one of the values' });
    }
    if (Object.hasOwn(SETTINGS, setting)) {
      // Resolving would hide an initial `~` from the validation.
      const resolved = isPath && findPathViolation(value) === undefined ? resolve(dirname(path), value) : value;
      found.set(setting, secret ? readSecret(value, `${key} in ${path}`, dirname(path)) : resolved);
    } else if (SETTING_KEYS.some((known) => known.startsWith(`${key}.`))) collect(value ?? {}, key, path, found);
    else throw unknownSetting(path, prefix, name, value);
  }
}

/** Names the key only if it has the form of a setting and a value. In `{ token:abc }`, for example, the key holds the secret. */
function unknownSetting(path: string, section: string, name: string, value: unknown): ZkraftError {
  if (value !== null && /^(s3|[A-Za-z_.-])+$/.test(name)) {
    const key = section ? `${section}.${name}` : name;
    return new ZkraftError('config_invalid', `${path}: unknown setting ${key}${suggestion(key)}`, { field: key });
  }
  return new ZkraftError(
    'config_invalid',
    `${path}: ${section || 'the file'} has a key that is not the name of a setting`,
    {
      field: section || 'config',
      remedy: 'put a space after each colon, and see docs/reference/settings.md for all settings',
    },
  );
}

function suggestion(key: string): string {
  const last = key.slice(key.lastIndexOf('.') + 1);
  const similar = SETTING_KEYS.find(
    (known) => known.endsWith(`.${last}`) || known.replaceAll('_', '') === key.replaceAll('_', ''),
  );
  return similar ? `; did you mean ${similar}?` : '; see docs/reference/settings.md for all settings';
}

function makeConfig(
  values: ReadonlyMap<SettingKey, unknown>,
  origins: ReadonlyMap<SettingKey, string>,
  latest: (key: SettingKey) => unknown,
): Config {
  const nested = (): Record<string, unknown> => {
    const out: Record<string, unknown> = {};
    for (const key of SETTING_KEYS) {
      const parts = key.split('.');
      let section = out;
      for (const part of parts.slice(0, -1)) {
        section[part] ??= {};
        section = section[part] as Record<string, unknown>;
      }
      const value = values.get(key);
      const isSet = Array.isArray(value) ? value.length > 0 : value !== '';
      section[parts.at(-1) as string] = (SETTINGS[key] as Setting).secret && isSet ? '[set]' : value;
    }
    return out;
  };
  const settings = SETTING_KEYS.map((key) => {
    const value = values.get(key);
    return [key, SETTINGS[key].schema.type === 'duration' ? parseDurationMs(String(value)) : value];
  });
  return {
    settings: Object.fromEntries(settings) as Settings,
    get: <K extends SettingKey>(key: K) => values.get(key) as SettingValue<K>,
    latest: <K extends SettingKey>(key: K) => latest(key) as SettingValue<K>,
    with: (key, value) => makeConfig(new Map(values).set(key, value), origins, latest),
    without: (keys) =>
      makeConfig(
        new Map([...values, ...keys.map((key) => [key, SETTINGS[key].default] as const)]),
        new Map([...origins].filter(([key]) => !keys.includes(key))),
        latest,
      ),
    sourceOf: (key) => origins.get(key) ?? 'default',
    toYaml: () => yaml().stringify(nested(), { lineWidth: 0 }),
    toJSON: nested,
  };
}

/** Returns the values that replace the defaults of the settings table. Explicit settings take precedence over them. */
function derivedDefaults(config: Config): Map<SettingKey, string> {
  const derived = new Map<SettingKey, string>();
  const derive = (key: SettingKey, value: string): void => {
    if (config.sourceOf(key) === 'default') derived.set(key, value);
  };
  if (config.get('coordinator.private_network')) {
    derive('coordinator.grpc_host', '0.0.0.0');
    // A coordinator with a token and its own gRPC address may need the declaration only because it has no certificate.
    const isOnlyForWorkers =
      config.get('worker.token') !== '' && config.sourceOf('coordinator.grpc_host') !== 'default';
    if (!isOnlyForWorkers) derive('metrics.host', '0.0.0.0');
  }
  const name = config.get('coordinator.raft.node_id') || config.get('coordinator.id');
  const peer = config.get('coordinator.raft.peers').find(({ id }) => id === name);
  if (peer === undefined) return derived;
  const host = peer.address.replace(/:\d+$/, '');
  const grpcPort = config.get('coordinator.grpc_port');
  if (grpcPort !== 0 && isWildcard(derived.get('coordinator.grpc_host') ?? config.get('coordinator.grpc_host'))) {
    derive('coordinator.advertise_address', `${host}:${grpcPort}`);
  }
  return derived;
}

/** The default of every setting. A service uses these values for the settings that its caller omits. */
export const DEFAULT_SETTINGS: Settings = loadConfig().settings;
