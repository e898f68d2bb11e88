/** Message handling in the follower and candidate roles (Raft paper, sections 5.2, 5.3 and 7). */
import { NO_NODE, type Snapshot } from '../types.ts';
import { campaign, countVote } from './election.ts';
import { restoreConfiguration } from './membership.ts';
import type { AppendMessage, HeartbeatMessage, PeerMessage, SnapshotMessage, StepOutcome } from './message.ts';
import type { Raft } from './raft.ts';

type LeaderMessage = AppendMessage | HeartbeatMessage | SnapshotMessage;

export function stepFollower(raft: Raft, message: PeerMessage): StepOutcome {
  switch (message.type) {
    case 'append':
    case 'heartbeat':
    case 'snapshot':
      raft.electionElapsed = 0;
      raft.lead = message.from;
      handleLeaderMessage(raft, message);
      break;
    case 'propose':
      if (raft.lead === NO_NODE || !raft.config.forwardProposals) return 'dropped';
      raft.send(raft.lead, { type: 'propose', origin: message.origin, entries: message.entries }, 0);
      break;
    case 'read-index':
      if (raft.lead === NO_NODE) break;
      raft.send(raft.lead, { type: 'read-index', origin: message.origin, context: message.context }, 0);
      break;
    case 'transfer-leader':
      if (raft.lead !== NO_NODE) raft.send(raft.lead, { type: 'transfer-leader', transferee: message.transferee });
      break;
    case 'read-index-response':
      raft.readStates.push({ index: message.index, context: message.context });
      break;
    case 'timeout-now':
      campaign(raft, 'transfer');
      break;
  }
  return 'handled';
}

export function stepCandidate(raft: Raft, message: PeerMessage): StepOutcome {
  switch (message.type) {
    case 'append':
    case 'heartbeat':
    case 'snapshot':
      // Another node won the election for this term.
      raft.becomeFollower(message.term, message.from);
      handleLeaderMessage(raft, message);
      break;
    case 'vote-response':
    case 'pre-vote-response':
      countVote(raft, message);
      break;
    case 'propose':
      return 'dropped';
  }
  return 'handled';
}

function handleLeaderMessage(raft: Raft, message: LeaderMessage): void {
  if (message.type === 'append') onAppend(raft, message);
  else if (message.type === 'snapshot') onSnapshot(raft, message);
  else {
    raft.log.commitTo(message.commit);
    raft.send(message.from, { type: 'heartbeat-response', readRound: message.readRound });
  }
}

function onAppend(raft: Raft, message: AppendMessage): void {
  const { from, previous } = message;
  const { log } = raft;
  if (previous.index < log.committed) {
    // The message starts before this node's commit index. Committed entries are identical on both nodes, so tell the
    // leader that the logs match up to the commit index.
    raft.send(from, { type: 'append-response', index: log.committed });
    return;
  }
  const last = log.tryAppend(message);
  if (last !== undefined) {
    raft.send(from, { type: 'append-response', index: last });
    return;
  }
  // Reject the append, and tell the leader the last local entry that could match the leader's log. The leader's entries
  // up to `previous` have terms of at most `previous.term`, so skip local entries with a higher term.
  const rejected = log.findConflictByTerm(Math.min(previous.index, log.lastIndex()), previous.term);
  raft.send(from, { type: 'append-response', index: previous.index, rejected });
}

function onSnapshot(raft: Raft, { from, snapshot }: SnapshotMessage): void {
  const restored = restore(raft, snapshot);
  raft.logEvent('info', () => `${restored ? 'restored' : 'ignored'} the snapshot at index ${snapshot.metadata.index}`);
  raft.send(from, { type: 'append-response', index: restored ? raft.log.lastIndex() : raft.log.committed });
}

/**
 * Replaces the log with a snapshot. Returns false, and keeps the log, if the snapshot's last entry is already committed
 * or present on this node, or if the snapshot's configuration does not include this node.
 */
function restore(raft: Raft, snapshot: Snapshot): boolean {
  const { index, term, confState } = snapshot.metadata;
  if (index <= raft.log.committed) return false;
  if (![...confState.voters, ...confState.learners, ...confState.votersOutgoing].includes(raft.id)) {
    raft.logEvent(
      'warn',
      () => `cannot restore the snapshot at index ${index}: its member list does not include this node`,
    );
    return false;
  }
  if (raft.log.matches({ term, index })) {
    // The log already contains the snapshot's entries, so only the commit index needs to advance.
    raft.log.commitTo(index);
    return false;
  }
  raft.log.restore(snapshot);
  raft.restoredIndex = index;
  restoreConfiguration(raft, confState);
  return true;
}
