/**
 * Leader election: requesting, granting and counting votes (Raft paper, sections 5.2 and 5.4.1).
 *
 * With pre-vote (thesis, section 9.6), a node checks that it could win before it increments its term. In a leadership
 * transfer (thesis, section 3.10), the leader itself requested the election, so the candidate skips the pre-vote and
 * voters respond even though they have an active leader.
 */
import { NO_NODE } from '../types.ts';
import { votersOf } from './configuration.ts';
import { invariant } from './errors.ts';
import type { VoteMessage, VoteResponse } from './message.ts';
import type { Raft } from './raft.ts';
import { broadcastAppend } from './replication.ts';

export type CampaignKind = 'pre-vote' | 'vote' | 'transfer';

export function campaign(raft: Raft, kind: CampaignKind): void {
  if (raft.role === 'leader') return;
  if (!raft.promotable) {
    raft.logEvent('warn', () => 'cannot start an election: this node is not a voter or is still installing a snapshot');
    return;
  }
  if (hasUnappliedConfChange(raft)) {
    raft.logEvent('warn', () => 'cannot start an election: a committed configuration change has not been applied yet');
    return;
  }
  requestVotes(raft, kind);
}

/** Checks for a committed but unapplied configuration change, which could alter the election quorum. */
function hasUnappliedConfChange({ log }: Raft): boolean {
  for (let lo = log.applied + 1; lo <= log.committed; ) {
    const page = log.slice(lo, log.committed + 1, log.applyingBytesMax);
    invariant(
      page !== undefined && page.length > 0,
      () => `committed entry ${lo} is unapplied but missing from the log`,
    );
    if (page.some(({ type }) => type !== 'normal')) return true;
    lo += page.length;
  }
  return false;
}

function requestVotes(raft: Raft, kind: CampaignKind): void {
  if (kind === 'pre-vote') raft.becomePreCandidate();
  else raft.becomeCandidate();
  const type = kind === 'pre-vote' ? 'pre-vote' : 'vote';
  const term = kind === 'pre-vote' ? raft.term + 1 : raft.term;
  const last = raft.log.last();
  for (const id of votersOf(raft.tracker.configuration)) {
    // The candidate votes for itself by message, so that the vote counts only after it has been written to disk.
    if (id === raft.id) raft.send(id, { type: `${type}-response`, granted: true }, term);
    else raft.send(id, { type, last, transfer: kind === 'transfer' }, term);
  }
}

/**
 * Responds to a vote or pre-vote request. Learners vote too: a learner may have been promoted by an entry that it has
 * not received yet, and the cluster may need its vote to make progress.
 */
export function handleVoteRequest(raft: Raft, message: VoteMessage): void {
  const { type, from, term, last } = message;
  const canVote =
    raft.vote === from || (raft.vote === NO_NODE && raft.lead === NO_NODE) || (type === 'pre-vote' && term > raft.term);
  const granted = canVote && raft.log.isUpToDate(last);
  raft.logEvent('info', () => `${granted ? 'granted' : 'rejected'} ${type} request from ${from} for term ${term}`);
  // A response that grants the vote carries the term of the request. A rejection carries this node's own term. If a
  // rejection carried the term of a pre-vote request, the candidate would advance to that term without having won the
  // pre-vote.
  raft.send(from, { type: `${type}-response`, granted }, granted ? term : raft.term);
  if (!granted || type === 'pre-vote') return;
  raft.electionElapsed = 0;
  raft.vote = from;
}

export function countVote(raft: Raft, { type, from, granted }: VoteResponse): void {
  if (type !== (raft.role === 'pre-candidate' ? 'pre-vote-response' : 'vote-response')) return;
  const { result, ...votes } = raft.tracker.recordVote(from, granted);
  raft.logEvent('info', () => `${type} tally: ${votes.granted} granted, ${votes.rejected} rejected`);
  if (result === 'lost') raft.becomeFollower(raft.term, NO_NODE);
  if (result !== 'won') return;
  if (raft.role === 'pre-candidate') {
    requestVotes(raft, 'vote');
  } else {
    raft.becomeLeader();
    broadcastAppend(raft);
  }
}
