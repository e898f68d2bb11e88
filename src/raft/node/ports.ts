/**
 * Interfaces between a node and its environment: clock, randomness, scheduling, network and metrics.
 *
 * Production uses `systemRuntime` and the gRPC transport in `../transport`. The simulator supplies its own
 * implementations.
 */

import { ZkraftError } from '../../common/index.ts';
import type { PeerMessage, SnapshotMessage } from '../core/index.ts';
import type { Member } from '../membership/members.ts';
import type { SnapshotStore } from '../storage/index.ts';
import type { NodeId } from '../types.ts';

export interface Runtime {
  /** Returns monotonic time in milliseconds. */
  now(): number;
  /** Returns a random number in [0, 1). */
  random(): number;
  /** Runs `work` in a later event loop iteration, after pending I/O events. */
  defer(work: () => void): void;
  /** Runs `work` once after `delayMs`. Returns a function that cancels the timer. */
  after(delayMs: number, work: () => void): () => void;
}

/**
 * Sender of Raft messages. It never blocks or throws. It drops messages that it cannot deliver, and reports unreachable
 * peers through `PeerEvents.unreachable`.
 */
export interface PeerTransport {
  send(message: PeerMessage): void;
  /**
   * Streams a snapshot from the store, separately from other messages. The peer's node receives the message once the
   * data is durable there. The result is reported through `PeerEvents.snapshotSent`.
   */
  sendSnapshot(message: SnapshotMessage): void;
  /** Updates the members and their addresses after a change, and disconnects removed members. */
  setMembers(members: readonly Member[]): void;
}

/** Events that a transport reports to its node. */
export interface PeerEvents {
  receive(message: PeerMessage): void;
  unreachable(nodeId: NodeId): void;
  /** Reports that a peer's port is closed, so its process has probably exited. Safety never depends on this hint. */
  peerExited(nodeId: NodeId): void;
  snapshotSent(nodeId: NodeId, outcome: 'arrived' | 'failed'): void;
}

/** The identity that a node presents in a handshake. With TLS, `name` must match the node's certificate. */
export interface PeerIdentity extends Member {
  /** Cluster ID, or `undefined` while the node is waiting to join. */
  readonly clusterId: string | undefined;
}

/** The interface that a node offers to its transport. */
export interface TransportHost extends PeerEvents {
  identity(): PeerIdentity;
  /**
   * Authorises a peer before any of its messages are delivered, or rejects with the reason. `to` is the node ID that
   * the peer intended to reach. A node without a log joins the peer's cluster during this call.
   */
  admit(peer: PeerIdentity, to: NodeId): Promise<void>;
  /** Returns the snapshot store, or `undefined` until the node has started with a log. */
  snapshots(): SnapshotStore | undefined;
}

/** Status of the connection to a peer. */
export interface PeerLink {
  /** Connection state. `refused` means that one side rejected the other, so an immediate retry will not help. */
  readonly state: 'connected' | 'dialling' | 'unreachable' | 'refused';
  /** Reason for the failure and its remedy. Empty if there was no failure. */
  readonly problem: string;
}

/** A peer that this node rejected or disconnected. */
export interface Refusal {
  /** The name that the peer claimed, or the peer's network address. */
  readonly peer: string;
  readonly reason: string;
  readonly count: number;
  /** Time of the latest rejection, according to `Runtime.now`. */
  readonly lastMs: number;
}

export interface NodeTransport extends PeerTransport {
  /** Requests the identity of the node at `address`. */
  identify(address: string): Promise<PeerIdentity>;
  /** Returns the identity that a peer presented in its handshake, or `undefined` if the peer is not connected. */
  identityOf?(nodeId: NodeId): PeerIdentity | undefined;
  /** Returns the status of the connection to a peer, or `undefined` if the transport does not track that peer. */
  link?(nodeId: NodeId): PeerLink | undefined;
  /** Returns a bounded list of recently rejected peers, most recent first. */
  refusals?(): readonly Refusal[];
  close(): Promise<void>;
}

/** Creates a transport. The promise resolves when the transport is ready for use. */
export type ConnectTransport = (host: TransportHost) => Promise<NodeTransport>;

/** Callbacks through which a node reports measurements, usually to `createRaftMetrics`. */
export interface NodeObserver {
  /** Called when an append to the log has become durable. */
  readonly appended?: (durationMs: number, entries: number) => void;
  /** Called after each driver iteration that applied committed entries. */
  readonly applied?: (durationMs: number, entries: number) => void;
  readonly snapshotted?: (durationMs: number, bytes: number) => void;
  /** Called with the time from `propose` to its successful result. */
  readonly committed?: (durationMs: number) => void;
  readonly leaderChanged?: () => void;
  /** Called with the time by which each tick was late. CPU-heavy work on the same thread increases this lag. */
  readonly eventLoopLag?: (lagMs: number) => void;
}

/** The production runtime, backed by Node's clock and timers. */
export const systemRuntime: Runtime = {
  now: () => performance.now(),
  random: () => Math.random(),
  // `setImmediate` runs after the poll phase, so all pending network and disk events share one driver iteration.
  defer: (work) => void setImmediate(work),
  after: (delayMs, work) => {
    const timer = setTimeout(work, delayMs);
    return () => clearTimeout(timer);
  },
};

/** Transport for a single-node cluster. It opens no port and reports every peer as unreachable. */
export const singleNodeTransport: ConnectTransport = async (host) => ({
  send: (message) => void setImmediate(() => host.unreachable(message.to)),
  sendSnapshot: (message) => void setImmediate(() => host.snapshotSent(message.to, 'failed')),
  setMembers: () => {},
  identify: async () => {
    throw new ZkraftError('membership_refused', 'this node has no Raft port', {
      remedy: 'set coordinator.raft.raft_port and restart the node before adding peers',
    });
  },
  close: async () => {},
});
