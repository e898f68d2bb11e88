/**
 * Prometheus metrics of a Raft node. Their entries in docs/reference/metrics.md are generated from `RAFT_METRICS`.
 *
 * `createRaftMetrics` returns one observer for the node and one for its transport. The application installs both, and
 * then passes the node to `watch`. Label values are bounded: `peer` is a member name or `other`, and `reason` is a
 * `DropReason`. Text from a rejected peer never becomes a label.
 */
import type { Gauge, Registry } from 'prom-client';
import { type MetricRow, registerMetrics } from '../../common/metrics/index.ts';
import type { DropReason, TransportObserver } from '../transport/options.ts';
import type { NodeObserver } from './ports.ts';
import type { NodeGauges } from './status.ts';

const DISK_SECONDS = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1, 5];
const LAG_SECONDS = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 5];
const ENTRIES = [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1_024, 4_096];

export const RAFT_METRICS = {
  raft_state: { type: 'gauge', help: 'Raft role: 0 follower or learner, 1 candidate, 2 leader, -1 shut down.' },
  raft_term: { type: 'gauge', help: 'Current Raft term.' },
  raft_commit_index: { type: 'gauge', help: 'Highest log index known to be committed.' },
  raft_applied_index: { type: 'gauge', help: 'Highest log index applied on this node.' },
  raft_num_peers: { type: 'gauge', help: 'Number of cluster members, including this node.' },
  raft_leader: { type: 'gauge', help: '1 if this node is the leader, otherwise 0.' },
  raft_leader_changes_total: {
    type: 'counter',
    help: 'Leader changes seen by this node, including elections that this node won.',
  },
  raft_commit_seconds: {
    type: 'histogram',
    help: 'Seconds from proposing a command on the leader until the leader has committed and applied it.',
    buckets: DISK_SECONDS,
  },
  raft_append_fsync_seconds: {
    type: 'histogram',
    help: 'Seconds taken to write and sync one append to the Raft log, including waits for earlier appends and for the event loop.',
    buckets: DISK_SECONDS,
  },
  raft_append_entries: { type: 'histogram', help: 'Entries per non-empty append to the Raft log.', buckets: ENTRIES },
  raft_apply_seconds: {
    type: 'histogram',
    help: 'Seconds taken to apply one batch of committed entries to the state machine.',
    buckets: DISK_SECONDS,
  },
  raft_apply_entries_total: { type: 'counter', help: 'Log entries applied on this node.' },
  raft_snapshot_seconds: {
    type: 'histogram',
    help: 'Seconds taken to create a snapshot, sync it and compact the log.',
    buckets: DISK_SECONDS,
  },
  raft_snapshot_bytes: { type: 'gauge', help: 'Size in bytes of the latest snapshot created by this node.' },
  raft_peer_lag_entries: {
    type: 'gauge',
    help: 'Log entries by which a peer lags behind the leader. Reported only by the leader.',
    labels: ['peer'],
  },
  raft_proposals_in_flight: {
    type: 'gauge',
    help: 'Commands proposed on this node that are waiting to be committed to the Raft log and applied.',
  },
  raft_messages_dropped: {
    type: 'gauge',
    help: 'Incoming Raft messages dropped since startup because the receive queue of this node was full.',
  },
  raft_event_loop_lag_seconds: {
    type: 'histogram',
    help: 'Seconds by which the timer for Raft heartbeats and elections fired late.',
    buckets: LAG_SECONDS,
  },
  raft_transport_sent_messages_total: { type: 'counter', help: 'Raft messages sent to a peer.', labels: ['peer'] },
  raft_transport_sent_bytes_total: {
    type: 'counter',
    help: 'Estimated bytes of Raft messages sent to a peer (upper bound, excluding snapshots).',
    labels: ['peer'],
  },
  raft_transport_received_messages_total: {
    type: 'counter',
    help: 'Raft messages received from a peer.',
    labels: ['peer'],
  },
  raft_transport_received_bytes_total: {
    type: 'counter',
    help: 'Estimated bytes of Raft messages received from a peer (upper bound, excluding snapshots).',
    labels: ['peer'],
  },
  raft_transport_dropped_messages_total: {
    type: 'counter',
    help: 'Outgoing Raft messages dropped before sending, by peer and reason.',
    labels: ['peer', 'reason'],
  },
  raft_transport_connects_total: { type: 'counter', help: 'Raft streams opened to a peer.', labels: ['peer'] },
  raft_transport_disconnects_total: {
    type: 'counter',
    help: 'Times this node lost its Raft stream to a peer.',
    labels: ['peer'],
  },
  raft_transport_refused_total: {
    type: 'counter',
    help: 'Incoming TLS handshakes, message streams and snapshot transfers on the Raft port that were rejected or failed.',
  },
  raft_transport_snapshot_sent_bytes_total: {
    type: 'counter',
    help: 'Snapshot bytes sent to a peer.',
    labels: ['peer'],
  },
  raft_transport_snapshot_received_bytes_total: {
    type: 'counter',
    help: 'Snapshot bytes received from a peer.',
    labels: ['peer'],
  },
} as const satisfies Readonly<Record<string, MetricRow>>;

/** Limit on distinct `peer` labels, which accumulate as members are replaced. Further peers are labelled `other`. */
const PEER_LABELS_MAX = 64;

export interface RaftMetrics {
  readonly node: NodeObserver;
  readonly transport: TransportObserver;
  /** Sets the node that the gauges query on each scrape. The gauges report 0 until this method is called. */
  watch(node: { measure(): Promise<NodeGauges> }): void;
}

export function createRaftMetrics(registry: Registry): RaftMetrics {
  let watched: { measure(): Promise<NodeGauges> } | undefined;
  const { set, add, observe, time } = registerMetrics(registry, RAFT_METRICS, refresh);
  const lags = registry.getSingleMetric('raft_peer_lag_entries') as Gauge;

  async function refresh(): Promise<void> {
    const sample = await watched?.measure();
    if (sample === undefined) return;
    set('raft_state', sample.state);
    set('raft_term', sample.term);
    set('raft_commit_index', sample.commitIndex);
    set('raft_applied_index', sample.appliedIndex);
    set('raft_num_peers', sample.peers);
    set('raft_leader', sample.isLeader ? 1 : 0);
    set('raft_proposals_in_flight', sample.proposalsInFlight);
    set('raft_messages_dropped', sample.messagesDropped);
    // Clear all lag series, so that former members disappear and a former leader reports no lag values.
    lags.reset();
    for (const [peer, entries] of sample.peerLagEntries) lags.set({ peer }, entries);
  }

  const peers = new Set<string>();
  const peerLabel = (peer: string): string => {
    if (!peers.has(peer) && peers.size >= PEER_LABELS_MAX) return 'other';
    peers.add(peer);
    return peer;
  };
  const addForPeer = (name: Parameters<typeof add>[0], peer: string, value: number): void =>
    add(name, { peer: peerLabel(peer) }, value);

  return {
    node: {
      appended: (durationMs, entries) => {
        time('raft_append_fsync_seconds', durationMs);
        if (entries > 0) observe('raft_append_entries', entries);
      },
      applied: (durationMs, entries) => {
        time('raft_apply_seconds', durationMs);
        add('raft_apply_entries_total', {}, entries);
      },
      snapshotted: (durationMs, bytes) => {
        time('raft_snapshot_seconds', durationMs);
        set('raft_snapshot_bytes', bytes);
      },
      committed: (durationMs) => time('raft_commit_seconds', durationMs),
      leaderChanged: () => add('raft_leader_changes_total'),
      eventLoopLag: (lagMs) => time('raft_event_loop_lag_seconds', lagMs),
    },
    transport: {
      sent: (peer, messages, bytes) => {
        addForPeer('raft_transport_sent_messages_total', peer, messages);
        addForPeer('raft_transport_sent_bytes_total', peer, bytes);
      },
      received: (peer, messages, bytes) => {
        addForPeer('raft_transport_received_messages_total', peer, messages);
        addForPeer('raft_transport_received_bytes_total', peer, bytes);
      },
      dropped: (peer, messages, reason: DropReason) => {
        // Use the label `other` for a recipient whose address is unknown. The transport reports such a recipient by
        // numeric ID, and those IDs would count against `PEER_LABELS_MAX`.
        const label = reason === 'unknown' ? 'other' : peerLabel(peer);
        add('raft_transport_dropped_messages_total', { peer: label, reason }, messages);
      },
      connected: (peer) => addForPeer('raft_transport_connects_total', peer, 1),
      disconnected: (peer) => addForPeer('raft_transport_disconnects_total', peer, 1),
      refused: () => add('raft_transport_refused_total'),
      snapshotSent: (peer, bytes) => addForPeer('raft_transport_snapshot_sent_bytes_total', peer, bytes),
      snapshotReceived: (peer, bytes) => addForPeer('raft_transport_snapshot_received_bytes_total', peer, bytes),
    },
    watch: (node) => {
      watched = node;
    },
  };
}
