/**
 * Linearizable reads with the ReadIndex protocol (Raft thesis, section 6.4).
 *
 * A new leader's commit index may be stale until the leader commits an entry in its own term, even in a single-node
 * cluster. The leader therefore defers reads until then. Before completing a read, the leader confirms its leadership
 * with a round of heartbeats, unless it is the only voter or reads are lease-based.
 */
import { NO_NODE } from '../types.ts';
import type { HeartbeatResponse, ReadOutcome } from './message.ts';
import type { Raft } from './raft.ts';
import type { IndexedRead, ReadRequest } from './read-queue.ts';
import { broadcastHeartbeat } from './replication.ts';

const hasCommittedInTerm = ({ log, term }: Raft): boolean => log.term(log.committed) === term;

export function readAsLeader(raft: Raft, request: ReadRequest): ReadOutcome {
  if (raft.reads.full) {
    raft.logEvent(
      'warn',
      () => `dropped a read: the limit of ${raft.config.maxPendingReads} pending reads was reached`,
    );
    return 'dropped';
  }
  if (hasCommittedInTerm(raft)) start(raft, request);
  else raft.reads.defer(request);
  return 'pending';
}

/** Starts the deferred reads once the leader has committed an entry in its term. */
export function startDeferredReads(raft: Raft): void {
  if (!hasCommittedInTerm(raft)) return;
  for (const request of raft.reads.takeDeferred()) start(raft, request);
}

function start(raft: Raft, request: ReadRequest): void {
  const read = { ...request, index: raft.log.committed };
  const { tracker, id, config } = raft;
  const isOnlyVoter = tracker.isSingleton && tracker.configuration.voters.has(id);
  if (isOnlyVoter || config.readOnly === 'lease-based') {
    completeRead(raft, read);
    return;
  }
  raft.reads.add(read, id);
  broadcastHeartbeat(raft);
}

/**
 * Completes the reads that a quorum has confirmed. Also called after a configuration change, because the
 * acknowledgements already received may form a quorum of the new configuration.
 */
export function completeConfirmedReads(raft: Raft): void {
  for (const read of raft.reads.takeConfirmed(raft.tracker.configuration)) completeRead(raft, read);
}

export function confirmReads(raft: Raft, { from, readRound }: HeartbeatResponse): void {
  if (readRound === 0) return;
  raft.reads.acknowledge(from, readRound);
  completeConfirmedReads(raft);
}

function completeRead(raft: Raft, { origin, context, index }: IndexedRead): void {
  if (origin === raft.id || origin === NO_NODE) raft.readStates.push({ index, context });
  else raft.send(origin, { type: 'read-index-response', index, context });
}
