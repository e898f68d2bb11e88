/** Tracks the configuration, the election votes and each member's progress, and computes configuration changes. */
import type { ConfState, LogIndex, NodeId } from '../types.ts';
import type { ConfChangeStep } from './conf-change.ts';
import {
  type Configuration,
  checkConfiguration,
  EMPTY_CONFIGURATION,
  fromConfState,
  isJoint,
  membersOf,
} from './configuration.ts';
import { RaftConfigError } from './errors.ts';
import { Progress, type WindowLimits } from './progress.ts';
import { quorumIndex, quorumVote, type VoteResult } from './quorum.ts';

export interface Tally {
  readonly granted: number;
  readonly rejected: number;
  readonly result: VoteResult;
}

export class Tracker implements Membership {
  readonly limits: WindowLimits;
  #configuration: Configuration = EMPTY_CONFIGURATION;
  /** Replication progress of each member, sorted by node ID so that messages are sent in a deterministic order. */
  #progress: ReadonlyMap<NodeId, Progress> = new Map();
  readonly #votes = new Map<NodeId, boolean>();

  constructor(limits: WindowLimits) {
    this.limits = limits;
  }

  get configuration(): Configuration {
    return this.#configuration;
  }

  get progress(): ReadonlyMap<NodeId, Progress> {
    return this.#progress;
  }

  switchTo({ configuration, progress }: Membership): void {
    this.#configuration = configuration;
    this.#progress = progress;
  }

  /** Discards all votes and replication progress on a change of term or role. */
  reset(self: NodeId, lastIndex: LogIndex): void {
    this.resetVotes();
    this.#progress = new Map(
      Array.from(this.#progress, ([id, { isLearner }]) => [
        id,
        new Progress(id === self ? lastIndex : 0, lastIndex + 1, isLearner, this.limits),
      ]),
    );
  }

  /** True if the configuration has exactly one voter and is not joint. */
  get isSingleton(): boolean {
    return this.#configuration.voters.size === 1 && this.#configuration.outgoing.size === 0;
  }

  /** Returns the highest index that a quorum has acknowledged as durable. */
  quorumMatch(): LogIndex {
    return quorumIndex(this.#configuration, (id) => this.#progress.get(id)?.match);
  }

  quorumActive(): boolean {
    const active = new Map(Array.from(this.#progress, ([id, { recentActive }]) => [id, recentActive]));
    return quorumVote(this.#configuration, active) === 'won';
  }

  resetVotes(): void {
    this.#votes.clear();
  }

  /** Records a vote and returns the tally. Only the first response from each voter counts. */
  recordVote(id: NodeId, granted: boolean): Tally {
    if (!this.#votes.has(id)) this.#votes.set(id, granted);
    const counted = [...this.#votes].filter(([voter]) => this.#progress.get(voter)?.isLearner === false);
    const yes = counted.filter(([, vote]) => vote).length;
    return {
      granted: yes,
      rejected: counted.length - yes,
      result: quorumVote(this.#configuration, this.#votes),
    };
  }
}

export interface Membership {
  readonly configuration: Configuration;
  /** Replication progress of each member, ordered by node ID. */
  readonly progress: ReadonlyMap<NodeId, Progress>;
}

/** Parameters for initializing the progress of new members. */
export interface ChangeContext extends WindowLimits {
  /**
   * Last index of the leader's log. The leader searches backwards from this index for the last entry that a new member
   * has.
   */
  readonly lastIndex: LogIndex;
}

/** A mutable copy of a configuration. Changes work on a draft, so an invalid change has no effect. */
class Draft {
  readonly voters: Set<NodeId>;
  readonly outgoing: Set<NodeId>;
  readonly learners: Set<NodeId>;
  readonly learnersNext: Set<NodeId>;
  autoLeave: boolean;
  /** Nodes that a step removed. Their progress is discarded even if a later step adds the nodes again. */
  readonly removed = new Set<NodeId>();

  constructor(from: Configuration) {
    this.voters = new Set(from.voters);
    this.outgoing = new Set(from.outgoing);
    this.learners = new Set(from.learners);
    this.learnersNext = new Set(from.learnersNext);
    this.autoLeave = from.autoLeave;
  }

  apply(steps: readonly ConfChangeStep[]): void {
    for (const { kind, nodeId } of steps) {
      // Node ID 0 marks a step that the host cancelled after the change was proposed.
      if (nodeId === 0) continue;
      if (kind === 'add-voter') this.#addVoter(nodeId);
      else if (kind === 'add-learner') this.#addLearner(nodeId);
      else if (kind === 'remove') this.#remove(nodeId);
    }
    if (this.voters.size === 0) throw new RaftConfigError('removed all voters');
  }

  leaveJoint(): void {
    for (const id of this.learnersNext) this.learners.add(id);
    this.learnersNext.clear();
    this.outgoing.clear();
    this.autoLeave = false;
  }

  #addVoter(id: NodeId): void {
    this.#clearRoles(id);
    this.voters.add(id);
  }

  #addLearner(id: NodeId): void {
    this.#clearRoles(id);
    (this.outgoing.has(id) ? this.learnersNext : this.learners).add(id);
  }

  #remove(id: NodeId): void {
    this.#clearRoles(id);
    if (!this.outgoing.has(id)) this.removed.add(id);
  }

  #clearRoles(id: NodeId): void {
    this.voters.delete(id);
    this.learners.delete(id);
    this.learnersNext.delete(id);
  }
}

function finishChange(before: Membership, draft: Draft, context: ChangeContext): Membership {
  const { voters, outgoing, learners, learnersNext, autoLeave } = draft;
  const configuration: Configuration = { voters, outgoing, learners, learnersNext, autoLeave };
  checkConfiguration(configuration);
  const progress = new Map<NodeId, Progress>();
  for (const id of membersOf(configuration)) {
    const known = draft.removed.has(id) ? undefined : before.progress.get(id);
    progress.set(id, known?.withLearnerStatus(learners.has(id)) ?? newMemberProgress(learners.has(id), context));
  }
  return { configuration, progress };
}

/**
 * Creates the `Progress` of a new member. The member counts as active at first, so that the leader's quorum check does
 * not fail before the member has had time to respond.
 */
function newMemberProgress(isLearner: boolean, context: ChangeContext): Progress {
  const progress = new Progress(0, Math.max(context.lastIndex, 1), isLearner, context);
  progress.recentActive = true;
  return progress;
}

function symmetricDifferenceSize(a: ReadonlySet<NodeId>, b: ReadonlySet<NodeId>): number {
  return [...a].filter((id) => !b.has(id)).length + [...b].filter((id) => !a.has(id)).length;
}

/**
 * Applies a change that adds or removes at most one voter. Such a change is safe without joint consensus because the
 * old and new majorities overlap (Raft thesis, section 4.1). The error messages here and below must match etcd's test
 * traces.
 */
export function simpleChange(before: Membership, steps: readonly ConfChangeStep[], context: ChangeContext): Membership {
  if (isJoint(before.configuration)) throw new RaftConfigError("can't apply simple config change in joint config");
  const draft = new Draft(before.configuration);
  draft.apply(steps);
  if (symmetricDifferenceSize(before.configuration.voters, draft.voters) > 1)
    throw new RaftConfigError('more than one voter changed without entering joint config');
  return finishChange(before, draft, context);
}

/** Enters a joint configuration, in which decisions need both the old and the new majority (thesis, section 4.3). */
export function enterJoint(
  before: Membership,
  autoLeave: boolean,
  steps: readonly ConfChangeStep[],
  context: ChangeContext,
): Membership {
  if (isJoint(before.configuration)) throw new RaftConfigError('config is already joint');
  if (before.configuration.voters.size === 0) throw new RaftConfigError("can't make a zero-voter config joint");
  const draft = new Draft(before.configuration);
  for (const id of draft.voters) draft.outgoing.add(id);
  draft.apply(steps);
  draft.autoLeave = autoLeave;
  return finishChange(before, draft, context);
}

export function leaveJoint(before: Membership, context: ChangeContext): Membership {
  if (!isJoint(before.configuration)) throw new RaftConfigError("can't leave a non-joint config");
  const draft = new Draft(before.configuration);
  draft.leaveJoint();
  return finishChange(before, draft, context);
}

/** Builds the membership from a snapshot or from storage, with initial progress for every member. */
export function restoreMembership(state: ConfState, context: ChangeContext): Membership {
  const configuration = fromConfState(state);
  const progress = new Map<NodeId, Progress>();
  for (const id of membersOf(configuration))
    progress.set(id, newMemberProgress(configuration.learners.has(id), context));
  return { configuration, progress };
}
