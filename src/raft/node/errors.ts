/** Errors shared by the components of a Raft node. */
import { ZkraftError } from '../../common/index.ts';
import type { Member } from '../membership/members.ts';
import { NO_NODE, type NodeId } from '../types.ts';

/**
 * Error from a node that is not the leader or is transferring leadership. The request had no effect. The error names
 * the leader if another node is known to lead.
 */
export class NotLeaderError extends ZkraftError {
  /** Node name of the leader. */
  readonly leaderId: string | undefined;
  /** Client address of the leader, as host:port. */
  readonly leaderAddress: string | undefined;

  constructor(message: string, leader: { readonly name: string; readonly clientAddress: string } | undefined) {
    super('not_leader', message);
    this.leaderId = leader?.name;
    this.leaderAddress = leader?.clientAddress;
  }
}

/**
 * Builds a `not_leader` error.
 *
 * - `lead`: the leader's node ID, or `NO_NODE` if no leader is known.
 * - `leader`: the leader's member record, or `undefined` if the record is missing or this node is the leader.
 */
export function notLeader(lead: NodeId, leader: Member | undefined): NotLeaderError {
  if (lead === NO_NODE) return new NotLeaderError('no leader is currently known; try again', undefined);
  if (leader === undefined) return new NotLeaderError('leadership is changing; try again', undefined);
  return new NotLeaderError(`this node is not the leader; the leader is ${leader.name}`, leader);
}

export const shuttingDown = (): ZkraftError =>
  new ZkraftError('shutting_down', 'this node is stopping; the request was not processed');

export const outcomeUnknown = (reason: string, cause?: unknown): ZkraftError =>
  new ZkraftError(
    'outcome_unknown',
    `${reason}; the command may or may not be applied. Check whether it took effect before retrying`,
    cause === undefined ? {} : { cause },
  );
