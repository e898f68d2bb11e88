/**
 * Handles ticks, applies the term rules to each message (Raft paper, section 5.1) and dispatches the message according
 * to the node's role.
 */
import { type LogIndex, NO_NODE } from '../types.ts';
import { encodeConfChange, LEAVE_JOINT } from './conf-change.ts';
import { describeConfiguration } from './configuration.ts';
import { campaign, handleVoteRequest } from './election.ts';
import { sumOfEntryBytes, sumOfPayloadBytes } from './entry-size.ts';
import { invariant } from './errors.ts';
import { stepCandidate, stepFollower } from './follower.ts';
import { proposeAsLeader, stepLeader } from './leader.ts';
import type { Message, PeerMessage, StepOutcome, StorageAppendResponse, StorageApplyResponse } from './message.ts';
import type { Raft } from './raft.ts';
import { broadcastHeartbeat } from './replication.ts';

export function tick(raft: Raft): void {
  raft.electionElapsed++;
  if (raft.role === 'leader') tickLeader(raft);
  else if (raft.electionElapsed >= raft.electionTimeout && raft.promotable) {
    raft.electionElapsed = 0;
    startElection(raft);
  }
}

export function startElection(raft: Raft): void {
  campaign(raft, raft.config.preVote ? 'pre-vote' : 'vote');
}

function tickLeader(raft: Raft): void {
  raft.heartbeatElapsed++;
  if (raft.electionElapsed >= raft.config.electionTicks) {
    raft.electionElapsed = 0;
    if (raft.config.checkQuorum) checkQuorum(raft);
    raft.transferee = NO_NODE;
    if (raft.role !== 'leader') return;
  }
  if (raft.heartbeatElapsed < raft.config.heartbeatTicks) return;
  raft.heartbeatElapsed = 0;
  broadcastHeartbeat(raft);
}

/** Steps down unless a quorum has responded within the last election timeout (thesis, section 6.2). */
function checkQuorum(raft: Raft): void {
  if (!raft.tracker.quorumActive()) {
    raft.logEvent('warn', () => 'stepping down: no quorum responded within the election timeout');
    raft.becomeFollower(raft.term, NO_NODE);
  }
  for (const [id, progress] of raft.tracker.progress) if (id !== raft.id) progress.recentActive = false;
}

export function step(raft: Raft, message: Message): StepOutcome {
  if (message.type === 'storage-append-response') return onWritten(raft, message);
  if (message.type === 'storage-apply-response') return onApplied(raft, message);
  // Forwarded proposals and reads have no term. The term rules apply to all other messages, even those with term 0.
  if (message.type !== 'propose' && message.type !== 'read-index') {
    if (message.term > raft.term && !onHigherTerm(raft, message)) return 'handled';
    if (message.term < raft.term) {
      onLowerTerm(raft, message);
      return 'handled';
    }
  }
  if (message.type === 'vote' || message.type === 'pre-vote') handleVoteRequest(raft, message);
  else if (raft.role === 'leader') return stepLeader(raft, message);
  else if (raft.role === 'follower') return stepFollower(raft, message);
  else return stepCandidate(raft, message);
  return 'handled';
}

/**
 * Handles a message with a higher term, and adopts that term unless the message is a pre-vote request or a granted
 * pre-vote. Returns false if the message is a vote or pre-vote request that must be ignored because the current leader
 * is active.
 */
function onHigherTerm(raft: Raft, message: PeerMessage): boolean {
  const { type } = message;
  if (type === 'vote' || type === 'pre-vote') {
    const { config } = raft;
    const hasActiveLeader = config.checkQuorum && raft.lead !== NO_NODE && raft.electionElapsed < config.electionTicks;
    if (hasActiveLeader && !message.transfer) {
      raft.logEvent(
        'info',
        () =>
          `ignored ${type} from node ${message.from} for term ${message.term}: this node considers the current leader active`,
      );
      return false;
    }
  }
  // A pre-vote request or a granted pre-vote carries the term that the candidate would use in a real election. That
  // election has not started, so keep the current term.
  if (type === 'pre-vote' || (type === 'pre-vote-response' && message.granted)) return true;
  const isFromLeader = type === 'append' || type === 'heartbeat' || type === 'snapshot';
  raft.becomeFollower(message.term, isFromLeader ? message.from : NO_NODE);
  return true;
}

function onLowerTerm(raft: Raft, message: PeerMessage): void {
  const { type, from } = message;
  if ((type === 'heartbeat' || type === 'append') && (raft.config.checkQuorum || raft.config.preVote)) {
    // With check-quorum or pre-vote, this node's vote requests do not raise a stale leader's term. Respond, so that the
    // leader learns the higher term and steps down.
    raft.send(from, { type: 'append-response', index: 0 });
  } else if (type === 'pre-vote') {
    // Reject the request, so that the sender learns the higher term. Otherwise, elections could deadlock: this node
    // would ignore the sender for its lower term, and the sender could reject this node for having an older log.
    raft.send(from, { type: 'pre-vote-response', granted: false });
  } else {
    raft.logEvent('info', () => `ignored ${type} from ${from} with stale term ${message.term}`);
  }
}

/**
 * Handles a write acknowledgement. If the write was requested in an earlier term, its entries are not marked as
 * durable, even if they match the log in memory. Since that write, one leader may have replaced the entries and a later
 * leader may have restored the originals. The queued write of the replacements would then still remove the entries from
 * disk (the ABA problem). A written snapshot is accepted regardless of the term.
 */
function onWritten(raft: Raft, { term, last, snapshot }: StorageAppendResponse): StepOutcome {
  invariant(term <= raft.term, () => `storage acknowledged a write from term ${term} during term ${raft.term}`);
  if (last !== undefined && term === raft.term) raft.log.stableTo(last);
  if (snapshot !== undefined) {
    raft.log.snapshotStableTo(snapshot.metadata.index);
    advanceApplied(raft, snapshot.metadata.index, 0);
  }
  return 'handled';
}

function onApplied(raft: Raft, { entries }: StorageApplyResponse): StepOutcome {
  const last = entries.at(-1);
  if (last === undefined) return 'handled';
  advanceApplied(raft, last.index, sumOfEntryBytes(entries));
  raft.uncommittedBytes = Math.max(raft.uncommittedBytes - sumOfPayloadBytes(entries), 0);
  return 'handled';
}

/** Advances the applied index. A leader then proposes to leave a joint configuration that has `autoLeave` set. */
function advanceApplied(raft: Raft, index: LogIndex, bytes: number): void {
  const applied = Math.max(index, raft.log.applied);
  raft.log.appliedTo(applied, bytes);
  const { configuration } = raft.tracker;
  if (raft.role !== 'leader' || !configuration.autoLeave || applied < raft.pendingConfIndex) return;
  const { status } = proposeAsLeader(raft, [encodeConfChange(LEAVE_JOINT)]);
  raft.logEvent(
    'info',
    () => `proposal to leave joint configuration ${describeConfiguration(configuration)} was ${status}`,
  );
}
