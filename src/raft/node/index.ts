/** A Raft node: runs the core with storage, a transport and a state machine. See README.md. */

export type { ListedPeer } from '../membership/bootstrap.ts';
export { MEMBERSHIP_RULES, type MembershipRules } from '../membership/changes.ts';
export type { Member } from '../membership/members.ts';
export { type SnapshotPolicy, TRAILING_ENTRIES } from '../snapshot/snapshotter.ts';
export type { RaftNodeOptions } from './lifecycle.ts';
export { type NodeTuning, type OpenNodeOptions, openRaftNode } from './open-node.ts';
export type { ConnectTransport, NodeObserver, NodeTransport, PeerIdentity, Runtime, TransportHost } from './ports.ts';
export { singleNodeTransport, systemRuntime } from './ports.ts';
export { PROPOSAL_LIMITS } from './proposals.ts';
export { RaftNode } from './raft-node.ts';
export type { NodeStatus, PeerStatus } from './status.ts';
