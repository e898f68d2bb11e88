/** The status that a node reports to the application, operators and metrics. */

import { commonHostVersion, idsOf, type Member, type MemberRole, type Members } from '../membership/members.ts';
import type { LogStatus } from '../replicated-log.ts';
import type { ConfState, NodeId } from '../types.ts';
import type { PeerLink } from './ports.ts';

export interface NodeStatus extends Required<LogStatus> {
  /**
   * Generation of the cluster: 1 for a new cluster, incremented by each forced recovery. The value is 0 while the node
   * is waiting to join. An external store can compare `(generation, log index)` pairs to reject outdated writes.
   */
  readonly generation: number;
  /** Numeric Raft ID of this node. A node that loses its data directory gets a new ID. */
  readonly incarnation: NodeId;
}

export interface PeerStatus extends Member {
  readonly role: MemberRole;
  readonly isSelf: boolean;
  readonly isLeader: boolean;
  /** Connection from this node to the peer. Absent if `isSelf` is true or the transport does not track connections. */
  readonly link?: PeerLink;
  /** Replication progress, reported only by the leader. */
  readonly progress?: {
    readonly matchIndex: number;
    readonly lagEntries: number;
    readonly state: string;
    /** True if the peer sent a message within the heartbeat timeout. */
    readonly isActive: boolean;
    readonly silentMs: number | undefined;
  };
}

export interface SnapshotInfo {
  readonly index: number;
  readonly term: number;
  readonly confState: ConfState;
}

/** Values of the `raft_*` gauges. */
export interface NodeGauges {
  /** The node's role: 0 for a follower or learner, 1 for a candidate, 2 for the leader, and -1 after shutdown. */
  readonly state: number;
  readonly term: number;
  readonly commitIndex: number;
  readonly appliedIndex: number;
  readonly peers: number;
  readonly isLeader: boolean;
  readonly proposalsInFlight: number;
  readonly messagesDropped: number;
  /** Replication lag by peer name. Empty unless this node is the leader. */
  readonly peerLagEntries: ReadonlyMap<string, number>;
}

type MemberSummary = Pick<NodeStatus, 'peers' | 'hostVersion' | 'clientAddresses'>;

/**
 * Caches the member count, the members' addresses and the command version that all members support, because request
 * handlers call `status` often. The values are recomputed after a membership change.
 */
export class MemberSummaryCache {
  #confState: ConfState | undefined;
  #members: Members | undefined;
  #summary: MemberSummary = { peers: 0, hostVersion: 0, clientAddresses: [] };

  of(state: { readonly confState: ConfState; readonly members: Members } | undefined): MemberSummary {
    if (state === undefined) return { peers: 0, hostVersion: 0, clientAddresses: [] };
    const { confState, members } = state;
    if (this.#confState !== confState || this.#members !== members) {
      const current = idsOf(confState).map((id) => members.get(id));
      this.#summary = {
        peers: current.length,
        hostVersion: commonHostVersion(current),
        clientAddresses: current.flatMap((member) => member?.clientAddress || []),
      };
      this.#confState = confState;
      this.#members = members;
    }
    return this.#summary;
  }
}
