/**
 * Quorum calculations for commit indexes and votes (Raft paper, sections 5.2 and 5.3).
 *
 * A joint configuration needs a majority of both the incoming and the outgoing voters (thesis, section 4.3). An empty
 * voter set always counts as having a majority, so the same code handles a configuration without outgoing voters.
 */
import type { LogIndex, NodeId } from '../types.ts';

export type Voters = ReadonlySet<NodeId>;
export type VoteResult = 'won' | 'lost' | 'pending';

/** The incoming and outgoing voter sets. `outgoing` is empty unless the configuration is joint. */
export interface JointVoters {
  readonly voters: Voters;
  readonly outgoing: Voters;
}

/** A function that returns the index that a voter has acknowledged, or `undefined` if the voter has not responded. */
export type Acknowledged = (voter: NodeId) => LogIndex | undefined;

/** Returns the highest index that a majority has acknowledged, or `Infinity` if there are no voters. */
export function majorityIndex(voters: Voters, acknowledged: Acknowledged): LogIndex {
  if (voters.size === 0) return Number.POSITIVE_INFINITY;
  const indexes = Array.from(voters, (voter) => acknowledged(voter) ?? 0).sort((a, b) => b - a);
  return indexes[Math.floor(voters.size / 2)] as LogIndex;
}

export function quorumIndex(jointVoters: JointVoters, acknowledged: Acknowledged): LogIndex {
  return Math.min(majorityIndex(jointVoters.voters, acknowledged), majorityIndex(jointVoters.outgoing, acknowledged));
}

/** Counts votes. The result is `pending` while the missing votes could still change the outcome. */
export function majorityVote(voters: Voters, votes: ReadonlyMap<NodeId, boolean>): VoteResult {
  const needed = voters.size === 0 ? 0 : Math.floor(voters.size / 2) + 1;
  let granted = 0;
  let missing = 0;
  for (const voter of voters) {
    const vote = votes.get(voter);
    if (vote === undefined) missing++;
    else if (vote) granted++;
  }
  if (granted >= needed) return 'won';
  return granted + missing >= needed ? 'pending' : 'lost';
}

export function quorumVote(jointVoters: JointVoters, votes: ReadonlyMap<NodeId, boolean>): VoteResult {
  const results = [majorityVote(jointVoters.voters, votes), majorityVote(jointVoters.outgoing, votes)];
  if (results.includes('lost')) return 'lost';
  return results.includes('pending') ? 'pending' : 'won';
}
