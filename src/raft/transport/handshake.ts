/**
 * Builds and validates the Hello message that starts each stream.
 *
 * The transport checks the protocol version, certificate name, intended recipient and cluster ID. The Raft node checks
 * membership in `TransportHost.admit`. Mismatch errors include a remedy, because operators read them when a cluster
 * fails to form.
 */
import { shellWord, ZkraftError } from '../../common/index.ts';
import type { raftPeer } from '../../common/rpc/index.ts';
import { peerRefused } from '../membership/admission.ts';
import type { Member } from '../membership/members.ts';
import type { PeerIdentity } from '../node/ports.ts';
import { id } from './codec.ts';

/**
 * Version of the peer protocol. Nodes of different versions refuse each other, so it must stay the same wherever a rolling
 * upgrade is promised. A newer peer of the same version may send unknown protobuf fields, which are ignored, and a higher
 * `hostVersion`. It may send a new kind of message or entry only to nodes whose `hostVersion` shows that they know it.
 */
export const PROTOCOL_VERSION = 2;

const TEXT_CHARS_MAX = 255;

export const encodeIdentity = ({
  nodeId,
  clusterId,
  hostVersion = 0,
  ...texts
}: PeerIdentity): raftPeer.NodeIdentity => ({
  nodeId: BigInt(nodeId),
  name: texts.name,
  incarnationId: texts.incarnationId,
  clusterId: clusterId ?? '',
  raftAddress: texts.raftAddress,
  clientAddress: texts.clientAddress,
  hostVersion,
});

/** Decodes a node identity. Throws `invalid_request` if the identity is missing or has an invalid field. */
export function decodeIdentity(wire: raftPeer.NodeIdentity | undefined): PeerIdentity {
  if (wire === undefined)
    throw new ZkraftError('invalid_request', 'the handshake is missing the node identity', { field: 'from' });
  const { name, incarnationId, clusterId, raftAddress, clientAddress } = wire;
  for (const [field, text] of Object.entries({ name, incarnationId, clusterId, raftAddress, clientAddress })) {
    if (text.length > TEXT_CHARS_MAX) {
      throw new ZkraftError('invalid_request', `handshake field ${field} exceeds ${TEXT_CHARS_MAX} characters`, {
        field,
      });
    }
  }
  const nodeId = id(wire.nodeId, 'from.node_id');
  return {
    nodeId,
    name,
    incarnationId,
    raftAddress,
    clientAddress,
    ...(wire.hostVersion > 0 && { hostVersion: wire.hostVersion }),
    clusterId: clusterId || undefined,
  };
}

export const helloTo = (self: PeerIdentity, to: Pick<Member, 'nodeId' | 'name'>): raftPeer.Hello => ({
  protocolVersion: PROTOCOL_VERSION,
  from: encodeIdentity(self),
  toNodeId: BigInt(to.nodeId),
  toName: to.name,
});

/** The peer's name as authenticated by TLS. */
export type AuthenticatedName =
  /** The common name of the peer's certificate. */
  | { readonly kind: 'certificate'; readonly name: string }
  /** Insecure mode, in which the name that the peer claims is trusted. */
  | { readonly kind: 'none' };

/**
 * Validates a Hello message and returns the sender's identity. Throws `invalid_request` if the message is malformed, or
 * `peer_refused` if the protocol version, a name, a node ID or the cluster ID is not acceptable.
 */
export function checkHello(hello: raftPeer.Hello, presented: AuthenticatedName, self: PeerIdentity): PeerIdentity {
  // Check the version first, because other versions may interpret the remaining fields differently.
  checkVersion(hello.protocolVersion, self.name);
  const from = decodeIdentity(hello.from);
  checkName(from.name, presented);
  if (hello.toName !== '' && hello.toName !== self.name) {
    throw peerRefused(
      `"${from.name}" expected "${hello.toName}" but reached "${self.name}": the member list of "${from.name}" has the wrong address. ` +
        `Correct the Raft address of "${hello.toName}" (see zkraft admin raft list-peers)`,
    );
  }
  if (hello.toNodeId !== BigInt(self.nodeId)) {
    throw peerRefused(
      `"${from.name}" expected "${self.name}" to have node ID ${hello.toNodeId}, but the actual ID is ${self.nodeId}: that node's Raft ` +
        `directory was lost or replaced. Remove "${self.name}" from the cluster, then add it again`,
    );
  }
  if (from.nodeId === self.nodeId) {
    throw peerRefused(
      `"${from.name}" has the same node ID as this node (${self.nodeId}), so one Raft directory is a copy of the other. Restart the node that uses the copy with an ` +
        'empty directory',
    );
  }
  if (from.clusterId === undefined) {
    throw peerRefused(`"${from.name}" does not belong to a cluster`, 'add it to the cluster first');
  }
  if (self.clusterId !== undefined && self.clusterId !== from.clusterId) {
    throw peerRefused(
      `"${from.name}" belongs to cluster ${from.clusterId}, but "${self.name}" belongs to cluster ${self.clusterId}; clusters ` +
        'cannot be merged. If one cluster was bootstrapped by mistake, restart its nodes with empty Raft directories and add them to the other cluster',
    );
  }
  return from;
}

/** Throws `peer_refused` if the peer uses a different protocol version. `name` is the local node's name. */
export function checkVersion(version: number, name: string): void {
  if (version === PROTOCOL_VERSION) return;
  throw peerRefused(
    `the peer uses Raft protocol version ${version}, but "${name}" uses version ${PROTOCOL_VERSION}`,
    'install the same zkraft release on both nodes',
  );
}

/** Throws `peer_refused` if `name` differs from the common name of the peer's certificate. */
export function checkName(name: string, presented: AuthenticatedName): void {
  if (presented.kind === 'none' || presented.name === name) return;
  throw peerRefused(
    `node name "${name}" does not match the certificate common name "${presented.name}"`,
    `issue a matching certificate with zkraft admin certs issue ${shellWord(name)} --role coordinator, or change the node name`,
  );
}
