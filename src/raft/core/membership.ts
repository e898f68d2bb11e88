/** Switches a node to a new configuration from a committed change or a snapshot (Raft thesis, chapter 4). */
import { type ConfState, type LogIndex, NO_NODE } from '../types.ts';
import { type ConfChange, pathOf, stepsOf } from './conf-change.ts';
import { describeConfiguration, isVoter, toConfState } from './configuration.ts';
import { RaftConfigError } from './errors.ts';
import type { Raft } from './raft.ts';
import { completeConfirmedReads } from './reads.ts';
import { broadcastAppend, peersOf, sendAppend } from './replication.ts';
import {
  type ChangeContext,
  enterJoint,
  leaveJoint,
  type Membership,
  restoreMembership,
  simpleChange,
} from './tracker.ts';

const contextOf = ({ tracker, log }: Raft): ChangeContext => ({
  maxInflightMessages: tracker.limits.maxInflightMessages,
  maxInflightBytes: tracker.limits.maxInflightBytes,
  lastIndex: log.lastIndex(),
});

function computeChange(raft: Raft, change: ConfChange): Membership {
  const path = pathOf(change);
  const context = contextOf(raft);
  if (path === 'leave-joint') return leaveJoint(raft.tracker, context);
  if (path === 'simple') return simpleChange(raft.tracker, stepsOf(change), context);
  return enterJoint(raft.tracker, path === 'enter-joint-auto-leave', stepsOf(change), context);
}

/**
 * Returns the reason why a change is invalid for the current configuration, or `undefined` if the change is valid. An
 * invalid change must not be committed, because applying it would stop every node.
 */
export function validateChange(raft: Raft, change: ConfChange): string | undefined {
  try {
    computeChange(raft, change);
    return undefined;
  } catch (error) {
    if (error instanceof RaftConfigError) return error.message;
    throw error;
  }
}

/**
 * Applies a committed change, unless a restored snapshot already covers the change's log `index`. Throws
 * `RaftConfigError` if the change is invalid.
 */
export function applyConfChange(raft: Raft, change: ConfChange, index: LogIndex | undefined): ConfState {
  if (index !== undefined && index <= raft.restoredIndex) return toConfState(raft.tracker.configuration);
  return switchTo(raft, computeChange(raft, change));
}

export function restoreConfiguration(raft: Raft, state: ConfState): void {
  switchTo(raft, restoreMembership(state, contextOf(raft)));
}

function switchTo(raft: Raft, membership: Membership): ConfState {
  const { tracker } = raft;
  tracker.switchTo(membership);
  const { configuration } = tracker;
  raft.logEvent('info', () => `switched to configuration ${describeConfiguration(configuration)}`);
  const state = toConfState(configuration);
  if (raft.role !== 'leader') return state;
  if (tracker.progress.get(raft.id)?.isLearner !== false) {
    // The new configuration removes the leader or makes it a learner. The leader steps down only if `stepDownOnRemoval`
    // is set (thesis, section 4.2.2).
    if (raft.config.stepDownOnRemoval) raft.becomeFollower(raft.term, NO_NODE);
    return state;
  }
  // The new quorum may allow more entries to commit; if so, broadcast the commit index. Otherwise, send any pending
  // entries, so that new members need not wait for a heartbeat.
  if (raft.tryCommit()) broadcastAppend(raft);
  else for (const [id] of peersOf(raft)) sendAppend(raft, id, 'only-entries');
  if (!isVoter(configuration, raft.transferee)) raft.transferee = NO_NODE;
  completeConfirmedReads(raft);
  return state;
}
