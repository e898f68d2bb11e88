/** Defaults that depend on other settings. */
import { isLoopback, isWildcard } from '../common/index.ts';
import type { Config } from './load.ts';
import type { SettingKey } from './table.ts';

const ALL_INTERFACES = '0.0.0.0';

/** Returns the values that replace the defaults of the settings table. Explicit settings take precedence over them. */
export function derivedDefaults(config: Config): Map<SettingKey, string> {
  const derived = new Map<SettingKey, string>();
  const derive = (key: SettingKey, value: string): void => {
    if (config.sourceOf(key) === 'default') derived.set(key, value);
  };
  if (config.get('coordinator.private_network')) {
    derive('coordinator.grpc_host', ALL_INTERFACES);
    derive('coordinator.http_host', ALL_INTERFACES);
    derive('coordinator.raft.raft_host', ALL_INTERFACES);
  }
  const name = config.get('coordinator.raft.node_id') || config.get('coordinator.id');
  const peer = config.get('coordinator.raft.peers').find(({ id }) => id === name);
  if (peer === undefined) return derived;
  const host = peer.address.replace(/:\d+$/, '');
  if (config.get('coordinator.raft.tls_enabled') && !isLoopback(host))
    derive('coordinator.raft.raft_host', ALL_INTERFACES);
  const grpcPort = config.get('coordinator.grpc_port');
  if (grpcPort !== 0 && isWildcard(derived.get('coordinator.grpc_host') ?? config.get('coordinator.grpc_host'))) {
    derive('coordinator.advertise_address', `${host}:${grpcPort}`);
  }
  return derived;
}
