/**
 * Validates the `coordinator.raft` settings and opens a coordinator's Raft node.
 *
 * All coordinators share one `peers` list, in which each coordinator finds its own entry by node ID. Only the first
 * listed node may bootstrap the cluster, and only if no peer reports an existing cluster. The leader then adds the
 * other nodes.
 */
import { isLoopback, isWildcard, type Logger, ZkraftError } from '../common/index.ts';
import { recordCertificateExpiry } from '../common/metrics/index.ts';
import { raftAdmin } from '../common/rpc/index.ts';
import type { Config, SettingKey } from '../config/index.ts';
import type { CoordinatorOptions, StateEvent } from '../coordinator/index.ts';
import {
  checkSecurity,
  createRaftAdminService,
  createRaftMetrics,
  grpcTransport,
  type ListedPeer,
  openRaftNode,
  type RaftNode,
  singleNodeTransport,
  type TransportSecurity,
} from '../raft/index.ts';
import { invalid, readCertificates, readTlsIdentity } from './tls.ts';

type OpenLog = CoordinatorOptions['openLog'];
type Result = readonly StateEvent[];

export const raftNodeId = (config: Config): string =>
  config.get('coordinator.raft.node_id') || config.get('coordinator.id');

export interface RaftNodeLocation {
  readonly dir: string;
  /** Override for `coordinator.raft.raft_port`. The value 0 disables the Raft listener. */
  readonly raftPort?: number;
}

/**
 * Validates the settings and returns a function that opens the Raft node. Throws `config_invalid` or
 * `bind_unauthenticated`.
 */
export function configureRaftNode(
  config: Config,
  location: RaftNodeLocation,
  onFatal: (error: ZkraftError) => void,
  beforeBootstrap?: () => Promise<void>,
): OpenLog {
  const name = raftNodeId(config);
  if (name === '') throw invalid('coordinator.id', 'must not be empty');
  const peers = listedPeers(config, name);
  const port = location.raftPort ?? config.get('coordinator.raft.raft_port');
  const security = securityOf(config);
  if (port !== 0) checkSecurity(security, name);
  const mayLeaveLoopback = security.mode === 'mutual-tls' || config.get('coordinator.private_network');
  if (peers.length > 1) checkMultiNodeSettings(peers, port, mayLeaveLoopback);
  const listedAddress = peers.find((peer) => peer.name === name)?.raftAddress;
  const host = listenHost(config);
  // Such a node may have coordinator.private_network only for its workers, and the Raft port does not ask for their token.
  const isLoneWithToken = peers.length === 1 && config.get('worker.token') !== '';
  if (isLoneWithToken && port !== 0 && security.mode === 'insecure' && !isLoopback(host)) {
    throw invalid(
      PEERS,
      'lists only this node, and coordinator.private_network would open its Raft port to hosts that lack worker.token; unset this setting, list the other coordinators, or set coordinator.raft.tls_enabled',
    );
  }
  if (
    peers.length > 1 &&
    isWildcard(config.get('coordinator.grpc_host')) &&
    !config.get('coordinator.advertise_address')
  ) {
    throw invalid(
      'coordinator.advertise_address',
      'required in a multi-node cluster when coordinator.grpc_host is a wildcard address; specify the host:port to which other coordinators should redirect workers',
    );
  }
  const raftAddress = listedAddress ?? `${host}:${port}`;
  const isFirst = peers.length === 0 || peers[0]?.name === name;

  return async ({ clientAddress, stateVersion, registry, logger }) => {
    if (peers.length > 1) warnAboutShortTimeouts(config, logger);
    if (security.mode === 'mutual-tls') recordCertificateExpiry(registry, 'raft', security.cert);
    const metrics = createRaftMetrics(registry);
    const node: RaftNode<Result> = await openRaftNode<Result>({
      dir: location.dir,
      name,
      raftAddress,
      clientAddress,
      hostVersion: stateVersion,
      bootstrap: config.get('coordinator.raft.bootstrap') && isFirst,
      beforeBootstrap,
      peers,
      connect:
        port === 0
          ? singleNodeTransport
          : grpcTransport({
              listen: `${host}:${port}`,
              security,
              otherUsersRemedy: mayLeaveLoopback ? undefined : TLS_REMEDY,
              logger,
              observer: metrics.transport,
              addServices: (server) =>
                server.addService(raftAdmin.RaftAdminServiceService, createRaftAdminService(node, security, logger)),
            }),
      heartbeatTimeoutMs: config.settings['coordinator.raft.heartbeat_timeout'],
      // Promote learners to voters after two heartbeat timeouts of uninterrupted contact, instead of the default 10 s,
      // so that the peers listed in the settings form a cluster quickly.
      ...(peers.length > 1 && { promoteAfterActiveMs: 2 * config.settings['coordinator.raft.heartbeat_timeout'] }),
      electionTimeoutMs: config.settings['coordinator.raft.election_timeout'],
      commitTimeoutMs: config.settings['coordinator.raft.commit_timeout'],
      maxAppendEntries: config.get('coordinator.raft.max_append_entries'),
      snapshotIntervalMs: config.settings['coordinator.raft.snapshot_interval'],
      snapshotThreshold: config.get('coordinator.raft.snapshot_threshold'),
      observer: metrics.node,
      logger,
      onFatal,
    });
    metrics.watch(node);
    return node;
  };
}

const TIMEOUTS = ['coordinator.raft.heartbeat_timeout', 'coordinator.raft.election_timeout'] as const;
/**
 * Recommended minimum for the heartbeat and election timeouts. With shorter timeouts, a busy event loop or a slow fsync
 * can trigger an election.
 */
const TIMEOUT_MS_RECOMMENDED = 250;
const PEERS = 'coordinator.raft.peers' satisfies SettingKey;
const TLS_REMEDY =
  'set coordinator.raft.tls_enabled to true, and set cert_file, key_file and ca_file under coordinator.raft (see zkraft admin certs), ' +
  'or set coordinator.private_network to true if every host on the network is trusted';

/**
 * Returns the listen address of the Raft port. The port stays on loopback unless this node is listed among the peers
 * and they may connect from other hosts.
 */
export function listenHost(config: Config): string {
  const name = raftNodeId(config);
  const listedHost =
    config
      .get(PEERS)
      .find(({ id }) => id === name)
      ?.address.replace(/:\d+$/, '') ?? 'localhost';
  if (listedHost !== 'localhost' && isLoopback(listedHost)) return listedHost;
  const isProtected = config.get('coordinator.raft.tls_enabled') || config.get('coordinator.private_network');
  if (listedHost === 'localhost' || !isProtected) return '127.0.0.1';
  if (config.sourceOf('coordinator.grpc_host') === 'default') return '0.0.0.0';
  const host = config.get('coordinator.grpc_host');
  return host.includes(':') ? `[${host}]` : host;
}

function listedPeers(config: Config, name: string): readonly ListedPeer[] {
  const peers = config.get(PEERS).map(({ id, address }) => ({ name: id, raftAddress: address }));
  if (peers.length === 0) return [];
  const names = peers.map((peer) => peer.name);
  for (const [i, { raftAddress }] of peers.entries()) {
    const port = Number(/^[^\s]+:(\d{1,5})$/.exec(raftAddress)?.[1]);
    if (!(port >= 1 && port <= 65_535)) {
      throw invalid(PEERS, `item ${i + 1} has an invalid address; use host:port with that node's Raft port`);
    }
  }
  for (const [property, values] of [
    ['id', names],
    ['address', peers.map(({ raftAddress }) => raftAddress)],
  ] as const) {
    const duplicate = values.findIndex((value, i) => values.indexOf(value) !== i);
    if (duplicate >= 0)
      throw invalid(PEERS, `item ${duplicate + 1} repeats the ${property} of another; each ${property} must be unique`);
  }
  if (names.includes(name)) return peers;
  throw invalid(
    PEERS,
    'no item has the ID of this node; add this node to the list, or set coordinator.raft.node_id to a listed name',
  );
}

function securityOf(config: Config): TransportSecurity {
  const isEnabled = config.get('coordinator.raft.tls_enabled');
  const security = raftSecurity(config);
  if (isEnabled && security.mode === 'insecure') {
    throw invalid(
      'coordinator.raft.cert_file',
      'required when coordinator.raft.tls_enabled is true; set cert_file, key_file and ca_file under coordinator.raft',
    );
  }
  if (!isEnabled && security.mode === 'mutual-tls') {
    throw invalid(
      'coordinator.raft.tls_enabled',
      'must be true when cert_file is set; enable TLS, or unset cert_file, key_file and ca_file',
    );
  }
  return security;
}

function checkMultiNodeSettings(peers: readonly ListedPeer[], port: number, mayLeaveLoopback: boolean): void {
  if (port === 0) {
    throw invalid(
      'coordinator.raft.raft_port',
      "0 disables the Raft listener, but other peers are configured; set this node's Raft port",
    );
  }
  const remote = peers.findIndex(({ raftAddress }) => !isLoopback(raftAddress.slice(0, raftAddress.lastIndexOf(':'))));
  if (remote < 0 || mayLeaveLoopback) return;
  throw invalid(
    'coordinator.raft.tls_enabled',
    `mutual TLS is required because item ${remote + 1} of ${PEERS} has a non-loopback address; ${TLS_REMEDY}`,
  );
}

function warnAboutShortTimeouts(config: Config, logger: Logger): void {
  for (const field of TIMEOUTS) {
    const ms = config.settings[field];
    if (ms >= TIMEOUT_MS_RECOMMENDED) continue;
    logger.warn(
      { setting: field, ms },
      `${field} is ${ms}ms, so a briefly busy leader can trigger elections, which pause work but lose no data; use ${TIMEOUT_MS_RECOMMENDED}ms or more`,
    );
  }
}

// Re-exported for `zkraft admin raft`, because the CLI layer does not import src/raft.
export { inspectDirectory, operatorChannel, recoverDirectory } from '../raft/index.ts';

/**
 * Loads the TLS files for Raft connections, or selects plaintext if no TLS file is configured. Throws `config_invalid`.
 */
export function raftSecurity(config: Config): TransportSecurity {
  const identity = readTlsIdentity(config, 'coordinator.raft.cert_file', 'coordinator.raft.key_file');
  const ca = readCertificates(config, 'coordinator.raft.ca_file');
  if (identity === undefined && ca === undefined) return { mode: 'insecure' };
  if (identity === undefined || ca === undefined) {
    const missing = identity === undefined ? 'coordinator.raft.cert_file' : 'coordinator.raft.ca_file';
    throw new ZkraftError(
      'config_invalid',
      `${missing} is not set; mutual TLS on the Raft port requires cert_file, key_file and ca_file`,
      { field: missing },
    );
  }
  return { mode: 'mutual-tls', ...identity, ca };
}
