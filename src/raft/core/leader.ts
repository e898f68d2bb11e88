/** Proposal and response handling in the leader role (Raft paper, sections 5.3 and 5.4; thesis, 3.10 and chapter 4). */
import { type LogIndex, NO_NODE, type NodeId } from '../types.ts';
import { decodeConfChange, pathOf, stepsOf } from './conf-change.ts';
import { isJoint } from './configuration.ts';
import { RaftConfigError } from './errors.ts';
import { validateChange } from './membership.ts';
import type {
  AppendResponse,
  HeartbeatResponse,
  PeerMessage,
  ProposalOutcome,
  ProposedEntry,
  StepOutcome,
} from './message.ts';
import type { Progress } from './progress.ts';
import type { Raft } from './raft.ts';
import { confirmReads, readAsLeader, startDeferredReads } from './reads.ts';
import { broadcastAppend, sendAppend, sendPendingEntries } from './replication.ts';

export function stepLeader(raft: Raft, message: PeerMessage): StepOutcome {
  switch (message.type) {
    case 'propose':
      return proposeAsLeader(raft, message.entries).status === 'dropped' ? 'dropped' : 'handled';
    case 'read-index':
      readAsLeader(raft, message);
      return 'handled';
    case 'transfer-leader':
      transferTo(raft, message.transferee);
      return 'handled';
  }
  const progress = raft.tracker.progress.get(message.from);
  if (progress === undefined) return 'handled';
  if (message.type === 'append-response') onAppendResponse(raft, message, progress);
  else if (message.type === 'heartbeat-response') onHeartbeatResponse(raft, message, progress);
  return 'handled';
}

// Proposals.

export function proposeAsLeader(raft: Raft, entries: readonly ProposedEntry[]): ProposalOutcome {
  if (!raft.tracker.progress.has(raft.id)) return { status: 'dropped', reason: 'not-a-member' };
  if (raft.transferee !== NO_NODE) return { status: 'dropped', reason: 'transferring' };
  const first = raft.log.lastIndex() + 1;
  let changeRejection: string | undefined;
  const accepted = entries.map((entry, i) => {
    const rejection = changeRejectionReason(raft, entry);
    if (rejection === undefined) {
      if (entry.type !== 'normal') raft.pendingConfIndex = first + i;
      return entry;
    }
    changeRejection = rejection;
    raft.logEvent('info', () => `replaced a rejected configuration change with an empty entry: ${rejection}`);
    return { type: 'normal', data: new Uint8Array(0) } as const;
  });
  if (!raft.append(accepted)) return { status: 'dropped', reason: 'too-much-uncommitted' };
  broadcastAppend(raft);
  if (entries.length > raft.config.maxMessageEntries) sendPendingEntries(raft);
  const appended = { status: 'appended', term: raft.term, index: raft.log.lastIndex() } as const;
  return changeRejection === undefined ? appended : { ...appended, changeRejection };
}

/**
 * Returns the reason to reject a configuration change, or `undefined` if the entry may be appended. A change must be
 * valid, and only one change may be in progress (thesis, section 4.1).
 */
function changeRejectionReason(raft: Raft, entry: ProposedEntry): string | undefined {
  const change = tryDecodeChange(entry);
  if (typeof change === 'string') return change;
  if (change === undefined || raft.config.disableConfChangeValidation) return undefined;
  const joint = isJoint(raft.tracker.configuration);
  if (raft.pendingConfIndex > raft.log.applied)
    return `an earlier configuration change may still be pending: the leader must first apply entry ${raft.pendingConfIndex} (applied index ${raft.log.applied})`;
  if (joint && pathOf(change) !== 'leave-joint')
    return 'an earlier membership change is unfinished: the cluster is still in a joint configuration';
  if (!joint && stepsOf(change).length === 0) return 'there is no joint configuration to leave';
  // Validating against the current configuration is sufficient, because no earlier change is still waiting to be
  // applied.
  return validateChange(raft, change);
}

/**
 * Decodes a configuration change, or returns the error message if the change is malformed. No node could apply a
 * malformed change, so the leader must not append it.
 */
function tryDecodeChange(entry: ProposedEntry): ReturnType<typeof decodeConfChange> | string {
  try {
    return decodeConfChange(entry);
  } catch (error) {
    if (error instanceof RaftConfigError) return error.message;
    throw error;
  }
}

// Responses.

function onAppendResponse(raft: Raft, message: AppendResponse, progress: Progress): void {
  progress.recentActive = true;
  if (message.rejected !== undefined) onRejection(raft, message, progress);
  else onAcknowledgement(raft, message, progress);
}

/**
 * Handles a rejected append. The rejection names the follower's last entry that could match. The leader uses that
 * entry's term and index to skip whole terms, instead of single entries, while searching backwards for the point where
 * the logs agree (Raft paper, end of section 5.3).
 */
function onRejection(raft: Raft, { from, index, rejected }: AppendResponse, progress: Progress): void {
  if (rejected === undefined) return;
  const hint = rejected.term > 0 ? raft.log.findConflictByTerm(rejected.index, rejected.term).index : rejected.index;
  if (!progress.reject(index, hint)) return;
  if (progress.state === 'replicate') progress.becomeProbe();
  sendAppend(raft, from, 'even-if-empty');
}

function onAcknowledgement(raft: Raft, { from, index }: AppendResponse, progress: Progress): void {
  const advanced = progress.acknowledge(index);
  if (!advanced && !(progress.match === index && progress.state === 'probe')) return;
  if (progress.state === 'probe') {
    progress.becomeReplicate();
  } else if (progress.state === 'replicate') {
    progress.inflights.freeUpTo(index);
  } else if (progress.match + 1 >= raft.log.firstIndex()) {
    // The leader's log still has the next entry that the follower needs, so resume sending entries without waiting for
    // the result of the snapshot transfer.
    progress.becomeProbe();
    progress.becomeReplicate();
  }

  const before = raft.log.committed;
  if (raft.tryCommit()) {
    startDeferredReads(raft);
    if (!canDeferCommit(raft, before)) broadcastAppend(raft);
  } else if (from !== raft.id && progress.needsCommit(raft.log.committed) && !raft.config.holdCommits) {
    sendAppend(raft, from, 'even-if-empty');
  }
  if (from === raft.id) return;
  // The acknowledgement may have freed room for several messages in the in-flight window.
  while (sendAppend(raft, from, 'only-entries')) {}
  if (from === raft.transferee && progress.match === raft.log.lastIndex()) raft.send(from, { type: 'timeout-now' });
}

/**
 * Checks whether the leader may defer broadcasting its new commit index. The broadcast is never deferred if a
 * configuration change has just committed: after applying a removal, the leader stops sending to the removed member,
 * which would then never learn that it was removed.
 */
function canDeferCommit(raft: Raft, before: LogIndex): boolean {
  const { pendingConfIndex, config, log } = raft;
  return config.holdCommits && !(before < pendingConfIndex && pendingConfIndex <= log.committed);
}

function onHeartbeatResponse(raft: Raft, message: HeartbeatResponse, progress: Progress): void {
  progress.recentActive = true;
  // Resume appends on each heartbeat response, because the last append or its response may have been lost.
  progress.paused = false;
  if (progress.match < raft.log.lastIndex() || progress.state === 'probe')
    sendAppend(raft, message.from, 'even-if-empty');
  confirmReads(raft, message);
}

// Reports from the host about unreachable peers and snapshot transfers.

export function onUnreachable({ tracker }: Raft, id: NodeId): void {
  const progress = tracker.progress.get(id);
  // The pipelined appends were probably lost, so stop pipelining and probe from the last acknowledged entry.
  if (progress?.state === 'replicate') progress.becomeProbe();
}

export function onSnapshotReport({ tracker }: Raft, id: NodeId, arrived: boolean): void {
  const progress = tracker.progress.get(id);
  if (progress?.state !== 'snapshot') return;
  if (!arrived) progress.pendingSnapshot = 0;
  progress.becomeProbe();
  // Pause appends until the follower acknowledges the snapshot or responds to a heartbeat.
  progress.paused = true;
}

// Leadership transfer.

export function transferTo(raft: Raft, id: NodeId): void {
  const progress = raft.tracker.progress.get(id);
  if (progress === undefined || progress.isLearner || raft.transferee === id) return;
  // A new target cancels the transfer in progress, even if the target is the leader itself.
  raft.transferee = NO_NODE;
  if (id === raft.id) return;
  raft.logEvent('info', () => `transferring leadership to ${id}`);
  // Restart the election timer. The leader abandons the transfer when this timer expires.
  raft.electionElapsed = 0;
  raft.transferee = id;
  if (progress.match === raft.log.lastIndex()) raft.send(id, { type: 'timeout-now' });
  else sendAppend(raft, id, 'even-if-empty');
}
