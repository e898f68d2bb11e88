/**
 * Recognises the directory of a `zkraft dev` or `zkraft cluster up` network, and reads how to reach that network.
 *
 * Every command that uses a network imports this module, so it loads no service.
 */
import { existsSync, lstatSync, statSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import {
  isLoopback,
  lockHolderSync,
  systemCodeOf,
  tryReadFile,
  tryReadTextFile,
  ZkraftError,
} from '../common/index.ts';
import { type Config, loadConfig, type SettingKey, type SettingValue } from '../config/index.ts';
import { LOCK_FILE, storedKind } from './postgres/layout.ts';

/** The files in which `zkraft dev` and `zkraft cluster up` record their addresses while they run. */
export const RECORD_FILES = { dev: 'dev.json', cluster: 'cluster.json' } as const;

/** The contents of dev.json. cluster.json has further fields; see cluster/control.ts. */
export interface NetworkRecord {
  /** PID of `zkraft dev` or `zkraft cluster up`. */
  readonly pid: number;
  readonly gatewayUrl: string;
  /** Absent if the database is external. */
  readonly databaseUrl?: string | undefined;
}

export interface LocalNetwork {
  readonly kind: keyof typeof RECORD_FILES;
  /** Absolute path of the network's directory. */
  readonly dir: string;
  /** The addresses of the network, or undefined if it is not running. */
  readonly running: NetworkRecord | undefined;
  /** Whether it runs in another container or on another host, where its loopback addresses and PIDs are not ours. */
  readonly isElsewhere?: boolean;
}

export const encryptionKeyFile = (dir: string): string => join(dir, 'encryption.key');
/** The file of the API key of the network's own user. It exists only while the gateway cannot recognize that user. */
export const apiKeyFile = (dir: string): string => join(dir, 'api-key');
export const devRaftDir = (dir: string): string => join(dir, 'raft');
export const postgresDir = (dir: string): string => join(dir, 'postgres');

export const settingsFile = (dir: string, name: string): string => join(dir, 'config', `${name}.yaml`);

/** Returns the paths in a network's directory that hold secrets: its database, its keys and the records of its processes. */
export const privatePaths = (dir: string): string[] => [
  postgresDir(dir),
  encryptionKeyFile(dir),
  apiKeyFile(dir),
  ...Object.values(RECORD_FILES).map((name) => join(dir, name)),
];

/** Returns the API key that the user of the network in `dir` needs, if any. */
export const readOwnKey = (dir: string): string | undefined => tryReadTextFile(apiKeyFile(dir))?.trim() || undefined;

/** Returns the settings of `zkraft dev`: `config`, with the defaults of a local network. */
export function withLocalDefaults(config: Config): Config {
  const withDefault = <K extends SettingKey>(given: Config, key: K, value: SettingValue<K>): Config =>
    given.sourceOf(key) === 'default' ? given.with(key, value) : given;
  const isPrivate = isLoopback(config.get('server.host')) && config.get('server.trust_proxy').length === 0;
  return withDefault(withDefault(config, 'auth.mode', 'local'), 'circuits.allow_single_party_keys', isPrivate);
}

/** Reads the settings of each coordinator, in order: its Raft directory, port and certificates. */
export function coordinatorSettings({ kind, dir }: LocalNetwork): [Config, ...Config[]] {
  if (kind === 'dev') return [loadConfig({ flags: { 'coordinator-raft-raft-dir': devRaftDir(dir) } })];
  const first = loadConfig({ file: settingsFile(dir, 'coordinator-1') });
  const others = first.get('coordinator.raft.peers').slice(1);
  return [first, ...others.map(({ id }) => loadConfig({ file: settingsFile(dir, id) }))];
}

/**
 * Returns the network whose data is in `path`, or undefined if there is none.
 *
 * The files in the directory decide where commands send private inputs and keys, and which database they start. This
 * function therefore throws `config_invalid` if they cannot be read, if another user may have written them, or if the
 * record names an address that is not on this machine.
 */
export function readLocalNetwork(path: string): LocalNetwork | undefined {
  if (isForbidden(path)) throw untrusted(resolve(path), 'you have no permission to read it');
  const dir = resolve(path);
  if (storedKind(postgresDir(dir)) === undefined) return undefined;
  const kind = existsSync(settingsFile(dir, 'gateway')) ? 'cluster' : 'dev';
  const file = join(dir, RECORD_FILES[kind]);
  checkOwner(dir, [
    file,
    postgresDir(dir),
    dirname(settingsFile(dir, 'gateway')),
    encryptionKeyFile(dir),
    apiKeyFile(dir),
  ]);
  const record = parseRecord(tryReadFile(file) ?? '');
  const holder = lockHolderSync(postgresDir(dir), LOCK_FILE);
  if (holder?.isLocal === false) return { kind, dir, running: undefined, isElsewhere: true };
  // A killed network leaves its record behind. The record is current only while its writer holds the database's lock.
  if (record === undefined || record.pid !== holder?.pid) return { kind, dir, running: undefined };
  const isLocal =
    URL.canParse(record.gatewayUrl) &&
    isLoopback(new URL(record.gatewayUrl).hostname) &&
    (record.databaseUrl === undefined || /^postgresql:\/\/\w+@\/\w+\?host=%2F[^&]*&port=\d+$/.test(record.databaseUrl));
  if (!isLocal) throw untrusted(dir, `${RECORD_FILES[kind]} names an address that is not a loopback address`);
  return { kind, dir, running: record };
}

/** Returns whether the user lacks the permission to look up files in `dir`. */
export function isForbidden(dir: string): boolean {
  try {
    statSync(`${dir}/.`);
    return false;
  } catch (error) {
    return systemCodeOf(error) === 'EACCES';
  }
}

/** Throws `config_invalid` if `dir` is world-writable, or if another user owns `dir` or one of `entries`. */
function checkOwner(dir: string, entries: readonly string[]): void {
  const user = process.getuid?.();
  if (user === undefined) return;
  const { uid, mode } = statSync(dir);
  if (uid !== user) throw untrusted(dir, 'it belongs to another user');
  if ((mode & 0o002) !== 0) throw untrusted(dir, 'every user may write to it (see chmod o-w)');
  const foreign = entries.find((entry) => (lstatSync(entry, { throwIfNoEntry: false })?.uid ?? user) !== user);
  if (foreign !== undefined) throw untrusted(dir, `${foreign} belongs to another user`);
}

function parseRecord(text: string): NetworkRecord | undefined {
  try {
    const record = JSON.parse(text) as NetworkRecord;
    return typeof record.pid === 'number' ? record : undefined;
  } catch {
    return undefined;
  }
}

const untrusted = (dir: string, reason: string): ZkraftError =>
  new ZkraftError('config_invalid', `cannot use the network in ${dir}: ${reason}`, {
    field: 'dir',
    remedy: 'name a gateway with --url',
  });
