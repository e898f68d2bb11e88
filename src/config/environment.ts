/**
 * Names the environment variables of the settings.
 *
 * Every setting has a variable with the prefix `ZKRAFT_`. The settings listed here also have unprefixed variables,
 * which deployment scripts rely on. The list is closed, because unprefixed names collide with those of other programs.
 */
import { SETTING_KEYS, SETTINGS, type Setting, type SettingKey, sectionOf } from './table.ts';

/** Sections with the names of their settings whose variable also works without the prefix. */
const UNPREFIXED: Readonly<Record<string, string>> = {
  coordinator: 'id grpc_port http_port poll_interval heartbeat_timeout stale_task_timeout cleanup_interval',
  'coordinator.raft':
    'node_id raft_port raft_dir bootstrap peers heartbeat_timeout election_timeout commit_timeout ' +
    'max_append_entries snapshot_interval snapshot_threshold tls_enabled cert_file key_file ca_file',
  database: 'url host port database user password ssl_mode max_open_conns max_idle_conns conn_max_lifetime',
  server: 'host port read_timeout write_timeout idle_timeout',
  rate_limit: 'enabled requests_per_second burst whitelist',
  cors: 'enabled allowed_origins allowed_methods allowed_headers',
  worker: 'id coordinator_address concurrency heartbeat_interval register_retries task_timeout',
  zkp: 'curve backend compile_cache_size max_proof_size_mb merkle_tree_depth',
  logging: 'level format output',
  metrics: 'enabled port path',
};

/** Short forms, highest precedence first. */
const ALIASES: { readonly [K in SettingKey]?: readonly string[] } = {
  'coordinator.grpc_port': ['GRPC_PORT'],
  'coordinator.http_port': ['HTTP_PORT'],
  'coordinator.raft.node_id': ['RAFT_NODE_ID'],
  'coordinator.raft.raft_port': ['COORDINATOR_RAFT_PORT', 'RAFT_PORT'],
  'coordinator.raft.raft_dir': ['COORDINATOR_RAFT_DIR'],
  'coordinator.raft.bootstrap': ['RAFT_BOOTSTRAP'],
  'worker.allow_plaintext': ['ZKRAFT_ALLOW_PLAINTEXT'],
  'worker.coordinator_address': ['COORDINATOR_ADDRESS'],
  'zkp.kernel': ['ZKRAFT_KERNEL'],
};

/** Returns the environment variables that set `key`, highest precedence first. */
export function envOf(key: SettingKey): readonly string[] {
  const name = key.toUpperCase().replaceAll('.', '_');
  const dot = key.lastIndexOf('.');
  const isUnprefixed = UNPREFIXED[key.slice(0, dot)]?.split(' ').includes(key.slice(dot + 1));
  return [`ZKRAFT_${name}`, ...(isUnprefixed ? [name] : []), ...(ALIASES[key] ?? [])];
}

/**
 * Returns whether a variable is a service link, such as the `DATABASE_PORT=tcp://10.0.0.1:5432` that Kubernetes gives
 * every pod if the namespace has a service named `database`.
 */
export const isServiceLink = (name: string, value: string): boolean =>
  name.endsWith('_PORT') && /^(tcp|udp|sctp):\/\//.test(value);

/** Returns all variables that settings are read from, including those that name the file of a secret. */
export const settingVariables = (): string[] =>
  SETTING_KEYS.flatMap((key) =>
    envOf(key).flatMap((name) => ((SETTINGS[key] as Setting).secret ? [name, `${name}_FILE`] : name)),
  );

/** The other variables with which Kubernetes describes a service, such as one named `zkraft-coordinator`. */
const SERVICE_VARIABLE = /_SERVICE_(HOST|PORT)|_PORT_\d+_(TCP|UDP|SCTP)/;

/** Finds a variable that starts like the settings of a section, such as `ZKRAFT_AUTH_`, but names none of them. */
export function findUnknownVariable(env: Readonly<Record<string, string | undefined>>): string | undefined {
  const prefixes = SETTING_KEYS.map((key) => `ZKRAFT_${sectionOf(key).toUpperCase()}_`);
  const known = settingVariables();
  return Object.keys(env).find((name) => {
    const value = env[name];
    if (!value || !prefixes.some((prefix) => name.startsWith(prefix))) return false;
    return !known.includes(name) && !isServiceLink(name, value) && !SERVICE_VARIABLE.test(name);
  });
}
