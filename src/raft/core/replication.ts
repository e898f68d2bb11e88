/** Sends the leader's entries, snapshots and heartbeats (Raft paper, sections 5.3 and 7; thesis, section 10.2). */
import type { LogIndex, NodeId } from '../types.ts';
import { sumOfPayloadBytes } from './entry-size.ts';
import { invariant } from './errors.ts';
import type { Progress } from './progress.ts';
import type { Raft } from './raft.ts';

/** Iterates over all members except this node, in order of node ID. */
export function* peersOf(raft: Raft): Generator<[NodeId, Progress]> {
  for (const [id, progress] of raft.tracker.progress) if (id !== raft.id) yield [id, progress];
}

/** Sends each peer its next entries, or an empty append with the commit index, if flow control allows it. */
export function broadcastAppend(raft: Raft): void {
  for (const [id] of peersOf(raft)) sendAppend(raft, id, 'even-if-empty');
}

/**
 * Sends one append message if flow control allows it, or a snapshot if the required entries are compacted. Returns
 * false if nothing was sent.
 */
export function sendAppend(raft: Raft, to: NodeId, when: 'even-if-empty' | 'only-entries'): boolean {
  const progress = raft.tracker.progress.get(to);
  if (progress === undefined || progress.blocked) return false;
  const index = progress.next - 1;
  const term = raft.log.term(index);
  if (term === undefined) return sendSnapshot(raft, to, progress);
  const open = progress.state !== 'replicate' || !progress.inflights.full;
  const isWithheld = open && !raft.log.isLoaded(progress.next);
  const { maxMessageBytes, maxMessageEntries } = raft.config;
  const entries = open && !isWithheld ? raft.log.entriesFrom(progress.next, maxMessageBytes, maxMessageEntries) : [];
  if (entries === undefined) return when === 'even-if-empty' && sendSnapshot(raft, to, progress);
  if (entries.length === 0 && when === 'only-entries') return false;
  const commit = raft.log.committed;
  raft.send(to, { type: 'append', previous: { term, index }, entries, commit });
  progress.sentAppend(entries.length, sumOfPayloadBytes(entries), commit);
  if (isWithheld) progress.sentWithoutEntries();
  return true;
}

/** Sends each peer as many of its missing entries as flow control allows. */
export function sendPendingEntries(raft: Raft): void {
  for (const [id] of peersOf(raft)) while (sendAppend(raft, id, 'only-entries')) {}
}

/** Sends the commit index to each peer that needs it, unless flow control blocks that peer. */
export function broadcastCommit(raft: Raft): void {
  for (const [id, progress] of peersOf(raft)) {
    if (progress.needsCommit(raft.log.committed)) sendAppend(raft, id, 'even-if-empty');
  }
}

export function holdsCommit(raft: Raft): boolean {
  for (const [, progress] of peersOf(raft)) {
    if (!progress.blocked && progress.needsCommit(raft.log.committed)) return true;
  }
  return false;
}

function sendSnapshot(raft: Raft, to: NodeId, progress: Progress): boolean {
  // Skip a peer that has not responded recently: it may be down, and snapshots are expensive to send.
  if (!progress.recentActive) return false;
  const snapshot = raft.log.snapshot();
  if (snapshot === undefined) {
    raft.logEvent('debug', () => `no snapshot is available yet to send to node ${to}`);
    return false;
  }
  const { index } = snapshot.metadata;
  invariant(index > 0, () => `entries up to ${raft.log.firstIndex() - 1} are compacted, but no snapshot covers them`);
  raft.logEvent('debug', () => `sending the snapshot at index ${index} to node ${to}`);
  progress.becomeSnapshot(index);
  raft.send(to, { type: 'snapshot', snapshot });
  return true;
}

export function broadcastHeartbeat(raft: Raft): void {
  const readRound = raft.reads.round;
  for (const [id, progress] of peersOf(raft)) {
    // Cap the commit index at `match`, because the follower's later entries may differ from the leader's.
    const commit: LogIndex = Math.min(progress.match, raft.log.committed);
    raft.send(id, { type: 'heartbeat', commit, readRound });
    progress.sentHeartbeat(commit);
  }
}
