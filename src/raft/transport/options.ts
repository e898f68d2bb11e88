/** Transport limits, their defaults, and metrics hooks. */

export interface TransportLimits {
  /** Maximum number of incoming connections. A peer needs one for messages, and one while it sends a snapshot. */
  readonly connectionsMax: number;
  /** Maximum number of queued messages per peer. */
  readonly queueMessagesMax: number;
  /**
   * Maximum queued bytes per peer. The value should exceed the Raft core's limit on unacknowledged bytes, so that
   * normal replication does not fill the queue.
   */
  readonly queueBytesMax: number;
  /** Maximum size of a batch of messages. A larger single message is sent alone. */
  readonly frameBytes: number;
  /** Maximum size of one Raft message. Larger outgoing messages are dropped. */
  readonly messageBytesMax: number;
  /** Time allowed for connecting to a peer and completing the Hello handshake. */
  readonly handshakeMs: number;
  /**
   * Initial reconnect delay. The delay doubles after each failure, up to `redialMsMax`. Jitter shortens each delay by
   * up to half.
   */
  readonly redialMs: number;
  readonly redialMsMax: number;
  /**
   * Reconnect delay after a rejected handshake. Jitter lengthens the delay by up to 25%. A membership change or an
   * incoming stream from the peer ends the delay early.
   */
  readonly rejectedRedialMs: number;
  /** Interval between keepalive pings. Each ping also times out after this interval. */
  readonly keepaliveMs: number;
  /** Time without progress after which either side aborts a snapshot transfer. */
  readonly snapshotStallMs: number;
}

const MIB = 1024 * 1024;

export const TRANSPORT_LIMITS: TransportLimits = {
  connectionsMax: 128,
  queueMessagesMax: 4_096,
  queueBytesMax: 32 * MIB,
  frameBytes: MIB,
  messageBytesMax: 4 * MIB,
  handshakeMs: 5_000,
  redialMs: 50,
  // Kept short so that the leader usually reconnects to a restarted peer before that peer starts an election.
  redialMsMax: 1_000,
  rejectedRedialMs: 5_000,
  keepaliveMs: 3_000,
  snapshotStallMs: 30_000,
};

/** Maximum number of peers with an open incoming stream. */
export const INCOMING_PEERS_MAX = 64;

/** Maximum snapshot chunk size that raft.proto allows. */
export const SNAPSHOT_CHUNK_BYTES_MAX = MIB;
/**
 * Size of the snapshot chunks that this node sends. Encoding and encrypting a chunk blocks the event loop, so larger
 * chunks would delay heartbeats.
 */
export const SNAPSHOT_SEND_CHUNK_BYTES = 256 * 1024;

/**
 * Optional callbacks for transport metrics. Peers are identified by name, except that `dropped` receives the node ID of
 * an unknown recipient.
 */
export interface TransportObserver {
  /** Called for each batch of messages sent. Here and in `received`, `bytes` is an upper bound on the encoded size. */
  sent?(peer: string, messages: number, bytes: number): void;
  received?(peer: string, messages: number, bytes: number): void;
  /** Called when messages are discarded without being sent. */
  dropped?(peer: string, messages: number, detail: DropReason): void;
  connected?(peer: string): void;
  disconnected?(peer: string, detail: string): void;
  /**
   * Called when this node rejects an incoming connection, stream or snapshot. `name` is the client's claimed name or
   * network address.
   */
  refused?(name: string, detail: string): void;
  /** Called for each sent snapshot chunk. */
  snapshotSent?(peer: string, bytes: number): void;
  snapshotReceived?(peer: string, bytes: number): void;
}

/** Cause of a dropped message: a full queue, no connection, an oversized message or an unknown recipient. */
export type DropReason = 'full' | 'disconnected' | 'too-large' | 'unknown';
