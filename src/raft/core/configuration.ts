/** The cluster configuration: an immutable set of voters and learners. `tracker.ts` computes configuration changes. */
import type { ConfState, NodeId } from '../types.ts';
import { RaftConfigError } from './errors.ts';
import type { JointVoters, Voters } from './quorum.ts';

export interface Configuration extends JointVoters {
  readonly learners: ReadonlySet<NodeId>;
  /** Outgoing voters that become learners when the joint configuration ends. These nodes vote until then. */
  readonly learnersNext: ReadonlySet<NodeId>;
  readonly autoLeave: boolean;
}

const NO_NODES: ReadonlySet<NodeId> = new Set();

export const EMPTY_CONFIGURATION: Configuration = {
  voters: NO_NODES,
  outgoing: NO_NODES,
  learners: NO_NODES,
  learnersNext: NO_NODES,
  autoLeave: false,
};

const sorted = (ids: Iterable<NodeId>): NodeId[] => [...ids].sort((a, b) => a - b);

export const isJoint = (configuration: JointVoters): boolean => configuration.outgoing.size > 0;

export const isVoter = ({ voters, outgoing }: JointVoters, id: NodeId): boolean => voters.has(id) || outgoing.has(id);

export const votersOf = ({ voters, outgoing }: JointVoters): NodeId[] => sorted(new Set([...voters, ...outgoing]));

export const membersOf = (configuration: Configuration): NodeId[] =>
  sorted(new Set([...configuration.voters, ...configuration.outgoing, ...configuration.learners]));

export function toConfState(configuration: Configuration): ConfState {
  return {
    voters: sorted(configuration.voters),
    votersOutgoing: sorted(configuration.outgoing),
    learners: sorted(configuration.learners),
    learnersNext: sorted(configuration.learnersNext),
    autoLeave: configuration.autoLeave,
  };
}

/** Converts a stored `ConfState` to a configuration. Throws `RaftConfigError` if `state` is inconsistent. */
export function fromConfState(state: ConfState): Configuration {
  const configuration = {
    voters: new Set(state.voters),
    outgoing: new Set(state.votersOutgoing),
    learners: new Set(state.learners),
    learnersNext: new Set(state.learnersNext),
    autoLeave: state.autoLeave,
  };
  checkConfiguration(configuration);
  return configuration;
}

/** Throws `RaftConfigError` if the configuration violates an invariant. */
export function checkConfiguration(configuration: Configuration): void {
  const { voters, outgoing, learners, learnersNext, autoLeave } = configuration;
  const fail = (text: string): never => {
    throw new RaftConfigError(`${text}: ${describeConfiguration(configuration)}`);
  };
  for (const id of membersOf(configuration))
    if (!Number.isSafeInteger(id) || id <= 0) fail(`invalid node ID ${id} (must be a positive safe integer)`);
  if (voters.size === 0 && outgoing.size + learners.size > 0) fail('the configuration has members but no voters');
  for (const id of learners) if (voters.has(id) || outgoing.has(id)) fail(`node ${id} is both a learner and a voter`);
  for (const id of learnersNext) {
    if (!outgoing.has(id)) fail(`node ${id} is in learnersNext but is not an outgoing voter`);
    if (voters.has(id)) fail(`node ${id} is in learnersNext but is also an incoming voter`);
  }
  if (outgoing.size === 0 && (learnersNext.size > 0 || autoLeave))
    fail('learnersNext and autoLeave require a joint configuration');
}

const describeSet = (ids: Voters): string =>
  `(${sorted(ids)
    .map((id) => id.toString(16))
    .join(' ')})`;

/** Formats a configuration as etcd does, with hexadecimal IDs: `voters=(1 2)&&(1 2 3) learners=(4) autoleave`. */
export function describeConfiguration(configuration: Configuration): string {
  const { voters, outgoing, learners, learnersNext, autoLeave } = configuration;
  const parts = [`voters=${describeSet(voters)}${outgoing.size > 0 ? `&&${describeSet(outgoing)}` : ''}`];
  if (learners.size > 0) parts.push(`learners=${describeSet(learners)}`);
  if (learnersNext.size > 0) parts.push(`learners_next=${describeSet(learnersNext)}`);
  if (autoLeave) parts.push('autoleave');
  return parts.join(' ');
}
