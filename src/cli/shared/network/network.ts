/**
 * The one rule by which commands find a network:
 *
 * 1. `--url` or `--dir`.
 * 2. ZKRAFT_URL.
 * 3. The `zkraft dev` or `zkraft cluster up` network of the working directory or its nearest parent that has one. If
 *    that network is stopped or untrusted, the search still ends there. With a saved login, the home directory does not
 *    count as a parent.
 * 4. The login that `zkraft login` saved.
 *
 * Most commands need only the gateway. The few that use the database or a coordinator directly take their settings from
 * a local network, unless the user gives database settings. No command uses both a gateway and a database.
 */
import { statSync } from 'node:fs';
import { homedir } from 'node:os';
import { resolve } from 'node:path';
import type { Argv } from 'yargs';
import {
  directoryAndParents,
  isRemote,
  shellPath,
  shellWord,
  tryReadTextFile,
  ZkraftError,
} from '../../../common/index.ts';
import { type Config, flagOf, SETTINGS, type SettingKey } from '../../../config/index.ts';
import {
  coordinatorSettings,
  encryptionKeyFile,
  isForbidden,
  type LocalNetwork,
  postgresDir,
  readLocalNetwork,
  readOwnKey,
} from '../../../dev/local-network.ts';
import { storedKind } from '../../../dev/postgres/layout.ts';
import {
  ALLOW_PLAINTEXT_OPTION,
  allowsPlaintext,
  CLUSTER_DIR,
  type PlaintextArgs,
  pathVariable,
  settingsOf,
  stringOption,
  usageError,
} from '../../framework/options.ts';
import { Terminal } from '../../framework/terminal.ts';
import { isWorkerDirectory, readLocalWorker } from './local-worker.ts';
import { readLogin } from './saved-login.ts';

export interface NetworkArgs extends PlaintextArgs {
  readonly url?: string | undefined;
  readonly dir?: string | undefined;
}

export interface GatewayAddress {
  readonly urls: readonly string[];
  readonly apiKey: string | undefined;
  /** PEM certificates of the CAs to trust instead of the usual ones. */
  readonly ca?: string | undefined;
  readonly allowPlaintext?: boolean | undefined;
  /** The directory of the local network through which the gateway was found, if any. */
  readonly dir?: string | undefined;
}

/** Adds `--dir`, for a command that uses the database or a coordinator directly. */
export const dirFlag = <T>(yargs: Argv<T>) =>
  yargs.option('dir', stringOption('Directory of a local network [default: the one in the working directory]'));

/** Adds `--url` and `--dir`, for a command that uses the gateway, and `--allow-plaintext`, which its error names. */
export const networkFlags = <T>(yargs: Argv<T>) =>
  dirFlag(
    yargs.option('url', { ...stringOption('Gateway URLs, comma-separated [env: ZKRAFT_URL]'), conflicts: 'dir' }),
  ).option('allow-plaintext', { ...ALLOW_PLAINTEXT_OPTION, hidden: true });

/** Splits a comma-separated list of URLs. The client validates them. */
export const splitUrls = (text: string): string[] => text.split(',').map((url) => url.trim());

/**
 * Finds the gateways, and names them on standard error unless a flag selected them. ZKRAFT_API_KEY takes precedence over a
 * saved key. Throws `network_not_found`, `usage` or `config_invalid`.
 */
export function findGateway(argv: NetworkArgs): GatewayAddress {
  const found = locateGateway(argv);
  const isLocal = 'dir' in found;
  const urls = isLocal ? [addressesOf(found).gatewayUrl] : found;
  const ownKey = process.env.ZKRAFT_API_KEY || undefined;
  const allowPlaintext = allowsPlaintext(argv);
  const mayNeedLogin = (url: string): boolean =>
    /^https:/i.test(url) || (allowPlaintext === undefined && URL.canParse(url) && isRemote(new URL(url).hostname));
  const login = ownKey && !urls.some(mayNeedLogin) ? undefined : readLogin();
  const others = urls.filter((url) => !login?.urls.some((saved) => isSameUrl(saved, url)));
  const dir = isLocal ? found.dir : undefined;
  const localKey = dir && readOwnKey(dir);
  if (others.length === 0) {
    const apiKey = ownKey ?? login?.api_key ?? localKey;
    return { urls, apiKey, ca: login?.ca, allowPlaintext: allowPlaintext ?? login?.allow_plaintext, dir };
  }
  // Such a list would work only until the first failover.
  if (others.length < urls.length && (login?.ca || (login?.api_key && !ownKey))) {
    const message = `the saved login applies only to ${login.urls.join()}, but the list has another URL`;
    const remedy = 'remove it, or run zkraft login with the whole list';
    throw usageError(message, 'url', remedy);
  }
  return { urls, apiKey: ownKey ?? localKey, allowPlaintext, dir };
}

/** Returns the URLs of the gateways, or the local network to which the gateway belongs. */
function locateGateway({ url, dir }: NetworkArgs): readonly string[] | LocalNetwork {
  if (url !== undefined) return splitUrls(url);
  if (dir !== undefined) return networkAt(dir);
  if (process.env.ZKRAFT_URL) {
    const urls = splitUrls(process.env.ZKRAFT_URL);
    // Leave an invalid URL to the client's error message, and do not print credentials.
    const isValid = urls.every((text) => URL.canParse(text));
    return announce(urls, isValid && `${urls.map((text) => new URL(text).host).join()} (ZKRAFT_URL)`);
  }
  const local = preferRunning(discoverNetworks());
  if (local?.running) return announce(local, `${describe(local)} (${local.running.gatewayUrl})`);
  const login = readLogin();
  // Inputs that were meant for a local network must not go to another network just because the local one has crashed.
  if (local !== undefined)
    throw notRunning(local, login && `, or use your login with --url ${shellWord(login.urls.join())}`);
  if (login !== undefined) return announce(login.urls, `${login.urls.join()} (zkraft login)`);
  throw new ZkraftError('network_not_found', 'no network was found', {
    field: 'url',
    remedy: 'start one in this directory with zkraft dev, or name one with --url or zkraft login URL',
  });
}

/**
 * Returns the data directory of the worker that `zkraft status` shows instead of a network: the worker of `--dir` or the
 * working directory. A URL, or a local network that runs there, takes precedence unless `worker` is set. Throws `usage`
 * if `worker` is set and there is none. A saved login takes precedence over a stopped worker that no flag selects.
 */
export async function findWorker(
  { url, dir, worker }: NetworkArgs & { readonly worker?: boolean | undefined },
  signal: AbortSignal,
): Promise<string | undefined> {
  if (url !== undefined || (!worker && dir === undefined && process.env.ZKRAFT_URL)) return undefined;
  const candidates = dir === undefined ? candidatesIn('.', pathVariable('ZKRAFT_DATA_DIR')) : candidatesIn(dir);
  const found = candidates.find(isWorkerDirectory);
  if (found === undefined && worker) {
    throw usageError(
      `no worker has run in ${resolve(dir ?? '.')}, or you may not read its files`,
      'dir',
      "name the worker's data directory with --dir",
    );
  }
  if (found === undefined || (!worker && candidates.some((path) => readLocalNetwork(path)?.running))) return undefined;
  if (!worker && dir === undefined && (await hasEnded(found, signal)) && readLogin()) {
    new Terminal(false).tell(`The worker in ${found} is not running; see zkraft status --worker`);
    return undefined;
  }
  return announce(found, `the worker in ${found} (for a network, give --url)`);
}

/** Loads the functions that inspect and control the processes of a local cluster. */
export const clusterControl = () => import('../../../dev/cluster/control.ts');

const hasEnded = async (dataDir: string, signal: AbortSignal): Promise<boolean> =>
  ['stopped', 'dead'].includes((await readLocalWorker(dataDir, signal)).state);

const DATABASE_KEYS = ['url', 'host', 'port', 'database', 'user', 'password'].map(
  (name) => `database.${name}` as SettingKey,
);

/**
 * Returns whether the user selected a database through a flag, the environment or a settings file. `--url` and `--dir`
 * override the environment and the file. Throws `usage` if they are combined with a database flag.
 */
export function hasDatabaseSettings(argv: NetworkArgs): boolean {
  const config = settingsOf(argv);
  const given = DATABASE_KEYS.filter((key) => config.sourceOf(key) !== 'default');
  const named = (['url', 'dir'] as const).find((flag) => argv[flag] !== undefined);
  if (named === undefined) return given.length > 0;
  const conflict = given.find((key) => config.sourceOf(key).startsWith('flag'));
  if (conflict === undefined) return false;
  throw usageError(`--${named} and --${flagOf(conflict)} each name a network`, named, 'remove one of them');
}

/**
 * Finds the local network for a command that uses the database or a coordinator directly. The network may be stopped.
 * Returns undefined if the command should use its own settings. Throws `usage` if the rule selects a remote gateway,
 * because the default settings would then reach a different network.
 */
export function findLocalNetwork(argv: NetworkArgs): LocalNetwork | undefined {
  if (hasDatabaseSettings(argv)) return undefined;
  if (argv.dir !== undefined) return networkAt(argv.dir);
  const { ZKRAFT_URL } = process.env;
  const locals = discoverNetworks();
  const local = ZKRAFT_URL
    ? locals.find(({ running }) => running && splitUrls(ZKRAFT_URL).some((url) => isSameUrl(running.gatewayUrl, url)))
    : preferRunning(locals);
  if (local !== undefined) return announce(local, describe(local));
  if (!ZKRAFT_URL && readLogin() === undefined) return undefined;
  throw usageError(
    `this command cannot use the gateway of ${ZKRAFT_URL ? 'ZKRAFT_URL' : 'zkraft login'}`,
    'dir',
    "give it that network's settings (DATABASE_URL or --config; --address for a Raft command), or name a local network with --dir",
  );
}

/**
 * Returns the settings for a command that calls a coordinator's Raft port: the user's own, or those of the local
 * network, with the Raft addresses of its coordinators. Throws `network_not_found` if that network is stopped, and
 * `usage` if it is a dev network.
 */
export function directSettings(argv: NetworkArgs): { readonly config: Config; readonly addresses?: readonly string[] } {
  const local = findLocalNetwork(argv);
  if (local?.kind === 'dev') {
    throw usageError(
      'zkraft dev has one coordinator and no Raft port; see its state with zkraft status, or start several coordinators with zkraft cluster up',
    );
  }
  if (local === undefined) return { config: settingsOf(argv) };
  const config = localSettings(argv, local, addressesOf(local).databaseUrl);
  return {
    config,
    addresses: coordinatorSettings(local).map((one) => `127.0.0.1:${one.get('coordinator.raft.raft_port')}`),
  };
}

/**
 * Runs `body` with the settings for a command that uses the database: the user's own, or those of the local network. If
 * that network is stopped, its database runs until `body` settles. Rejects with `usage` if its database is external.
 */
export async function withDatabaseSettings<T>(
  argv: NetworkArgs,
  terminal: Terminal,
  body: (config: Config, local: LocalNetwork | undefined) => Promise<T>,
): Promise<T> {
  const local = findLocalNetwork(argv);
  const own = settingsOf(argv);
  if (local === undefined) return await body(own, undefined);
  if (storedKind(postgresDir(local.dir)) === 'external') {
    throw usageError(
      `${describe(local)} does not save the URL of its database`,
      'database-url',
      `repeat this command with --database-url URL and without --dir, and set ZKRAFT_ENCRYPTION_KEY_FILE=${encryptionKeyFile(local.dir)}`,
    );
  }
  if (own.get('encryption.key') !== '') {
    const source = own.sourceOf('encryption.key');
    terminal.warn(`Ignoring ${source}: a local network's master keys must be in ${encryptionKeyFile(local.dir)}.`);
  }
  if (local.running) return await body(localSettings(argv, local, local.running.databaseUrl), local);
  const { checkDataFormat } = await import('../../../dev/data-directory.ts');
  checkDataFormat(local.dir, 'dir');
  terminal.note('The network is stopped; starting only its database.');
  const { startLocalDatabase } = await import('../../../dev/database.ts');
  const postgres = await startLocalDatabase(local.dir, 'auto');
  try {
    return await body(localSettings(argv, local, postgres.connectionString), local);
  } finally {
    await postgres.stop();
  }
}

const RAFT_KEYS = [
  'coordinator.raft.raft_port',
  'coordinator.raft.cert_file',
  'coordinator.raft.key_file',
  'coordinator.raft.ca_file',
] as const;

/** Returns the settings of a local network. They override the environment, which may describe another network. */
function localSettings(argv: NetworkArgs, local: LocalNetwork, databaseUrl: string | undefined): Config {
  const [coordinator] = coordinatorSettings(local);
  const settings = {
    'database.url': databaseUrl,
    'encryption.key': tryReadTextFile(encryptionKeyFile(local.dir)) ?? '',
    ...Object.fromEntries(RAFT_KEYS.map((key) => [key, coordinator.get(key)])),
  };
  const flags = Object.entries(settings).map(([key, value]) => [flagOf(key as SettingKey), value]);
  return settingsOf({ ...argv, ...Object.fromEntries(flags) });
}

/** Returns the directories in which a network that was started in `dir` keeps its data, and `dir` itself. */
const candidatesIn = (dir: string, dataDir: string = SETTINGS['data.dir'].default): string[] => [
  ...new Set(['.', dataDir, CLUSTER_DIR].map((path) => resolve(dir, path))),
];

/**
 * Returns the networks of the working directory, or else of the nearest parent that has any. Throws `config_invalid` if
 * one of them cannot be trusted.
 */
function discoverNetworks(): LocalNetwork[] {
  for (const [level, dir] of directoryAndParents(process.cwd()).entries()) {
    // A directory such as /tmp is not part of the project, and any user could block commands by adding a network to it.
    if (level > 0 && (isForbidden(dir) || (statSync(dir).mode & SHARED_MODE) === SHARED_MODE)) break;
    if (level > 0 && dir === resolve(homedir()) && readLogin() !== undefined) break;
    const candidates = candidatesIn(dir, pathVariable('ZKRAFT_DATA_DIR'));
    // After sudo -u, the working directory itself may be forbidden, which is no sign of a network.
    const networks = candidates
      .filter((path) => !(isForbidden(dir) && path.startsWith(dir)))
      .flatMap((candidate) => readLocalNetwork(candidate) ?? []);
    if (networks.length > 0) return networks;
  }
  return [];
}

/** The mode bits of a directory that all users share: sticky and world-writable. */
const SHARED_MODE = 0o1002;

/** Returns the network that `--dir` names. */
function networkAt(dir: string): LocalNetwork {
  const network = onlyOne(candidatesIn(dir).flatMap((candidate) => readLocalNetwork(candidate) ?? []));
  if (network !== undefined) return network;
  throw new ZkraftError('network_not_found', `--dir ${dir} is not the directory of a zkraft dev or cluster network`, {
    field: 'dir',
  });
}

function preferRunning(networks: readonly LocalNetwork[]): LocalNetwork | undefined {
  return onlyOne(networks.filter(({ running }) => running)) ?? onlyOne(networks);
}

function onlyOne(networks: readonly LocalNetwork[]): LocalNetwork | undefined {
  if (networks.length < 2) return networks[0];
  const choices = networks.map(({ dir }) => `--dir ${shellPath(dir)}`).join(' or ');
  throw usageError('there are several local networks', 'dir', `choose one with ${choices}`);
}

function addressesOf(network: LocalNetwork): NonNullable<LocalNetwork['running']> {
  if (network.running === undefined) throw notRunning(network);
  return network.running;
}

function notRunning(network: LocalNetwork, alternative = ''): ZkraftError {
  if (network.isElsewhere) {
    return new ZkraftError(
      'network_not_found',
      `${describe(network)} runs in another container or on another host, or was killed there in the last 30 s`,
      {
        field: 'dir',
        remedy: `run this command there, or name its gateway with --url${alternative}`,
      },
    );
  }
  const start = network.kind === 'dev' ? 'zkraft dev --data-dir' : 'zkraft cluster up --dir';
  const message = `${describe(network)} is not running, or is still starting`;
  const remedy = `start it with ${start} ${shellPath(network.dir)} and your usual options, and wait until it is ready${alternative}`;
  return new ZkraftError('network_not_found', message, { field: 'dir', remedy });
}

const describe = ({ kind, dir }: LocalNetwork): string => `the ${kind === 'dev' ? 'dev network' : 'cluster'} in ${dir}`;

let hasAnnounced = false;

/** Makes the next command of this process name its network again. */
export function resetAnnouncement(): void {
  hasAnnounced = false;
}

/** Prints which network was chosen to standard error, once per command and even with `--json`. Returns `choice`. */
function announce<T>(choice: T, name: string | false): T {
  if (name && !hasAnnounced) new Terminal(false).tell(`Using ${name}`);
  hasAnnounced = true;
  return choice;
}

function isSameUrl(a: string, b: string): boolean {
  const normalize = (url: string): string => (URL.canParse(url) ? new URL(url).href.replace(/\/$/, '') : url);
  return normalize(a) === normalize(b);
}
