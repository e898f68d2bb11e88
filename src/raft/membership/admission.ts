/**
 * Checks a connecting peer against the membership record (safety rule 8 in ../README.md).
 *
 * A node that knows no leader accepts unknown peers, because the node's membership record may be stale and the peer may
 * be the new leader. This is safe: the core counts votes only from members.
 */
import { shellWord, ZkraftError } from '../../common/index.ts';
import type { PeerIdentity } from '../node/ports.ts';
import { type ConfState, NO_NODE, type NodeId } from '../types.ts';
import { idsOf, type Members } from './members.ts';

export interface AdmissionContext {
  readonly id: NodeId;
  /** Current leader, or `NO_NODE` if unknown. */
  readonly lead: NodeId;
  readonly members: Members;
  readonly confState: ConfState;
}

/**
 * Throws `peer_refused` if the peer has a member's name but a different node ID (for example, after losing its disk),
 * or if this node is a member and the peer is not. Always accepts the leader, and accepts every peer while this node
 * knows no leader.
 */
export function checkMember(peer: PeerIdentity, { id, lead, members, confState }: AdmissionContext): void {
  // Always accept the leader: it may have been added by a membership change that this node has not applied yet.
  if (lead === NO_NODE || lead === peer.nodeId) return;
  const known = members.named(peer.name);
  if (known !== undefined && known.nodeId !== peer.nodeId) {
    throw peerRefused(
      `"${peer.name}" is a member with node ID ${known.nodeId}, but connected with node ID ${peer.nodeId}: the node lost its disk or was replaced. ` +
        `Remove "${peer.name}" from the cluster, then add it again`,
    );
  }
  const ids = idsOf(confState);
  // Accept members. Also accept the peer if this node is not in its own configuration: a node that is still catching up
  // does not know the current members.
  if (ids.includes(peer.nodeId) || !ids.includes(id)) return;
  throw peerRefused(
    `"${peer.name}" is not a member of this cluster: it was removed or has not been added yet. Stop that node, or add it to the cluster ` +
      `(zkraft admin raft add-peer ${shellWord(peer.raftAddress)})`,
  );
}

export const peerRefused = (reason: string, remedy?: string): ZkraftError =>
  new ZkraftError('peer_refused', reason, { remedy });
