/** Errors shared by the components of a Raft node. */
import { ZkraftError } from '../../common/index.ts';
import type { Member } from '../membership/members.ts';
import { NO_NODE, type NodeId } from '../types.ts';

/**
 * Builds the error of a node that is not the leader or is transferring leadership. The request had no effect.
 *
 * - `lead`: the leader's node ID, or `NO_NODE` if no leader is known.
 * - `leader`: the leader's member record, or `undefined` if the record is missing or this node is the leader.
 */
export function notLeader(lead: NodeId, leader: Member | undefined): ZkraftError {
  if (lead === NO_NODE) return new ZkraftError('not_leader', 'no leader is currently known', { remedy: 'try again' });
  if (leader === undefined) return new ZkraftError('not_leader', 'leadership is changing', { remedy: 'try again' });
  return new ZkraftError('not_leader', `this node is not the leader; the leader is ${leader.name}`);
}

export const shuttingDown = (): ZkraftError =>
  new ZkraftError('shutting_down', 'this node is stopping; the request was not processed');

export const outcomeUnknown = (reason: string, cause?: unknown): ZkraftError =>
  new ZkraftError(
    'outcome_unknown',
    `${reason}; the command may or may not be applied. Check whether it took effect before retrying`,
    cause === undefined ? {} : { cause },
  );
