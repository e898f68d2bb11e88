/**
 * Adds, promotes and removes members (safety rules 6 and 8 in ../README.md).
 *
 * Changes run one at a time, and only after the leader has committed an entry of its term; until then the leader's
 * configuration may be stale. A new member starts as a learner. Unless forced, a change that removes a
 * voter is rejected if the change would leave no quorum of working voters. A node with a full disk may respond to
 * heartbeats but store nothing, so the leader first replicates an empty entry and counts as working only the members
 * whose logs advance.
 */
import { ZkraftError } from '../../common/index.ts';
import type { ConfChangeStep, CoreStatus, ProposalOutcome, RawNode } from '../core/index.ts';
import type { Driver } from '../node/driver.ts';
import type { Runtime } from '../node/ports.ts';
import type { ReplicatedState } from '../node/replicated-state.ts';
import type { NodeId } from '../types.ts';
import { encodeMembers, type Member, type Members, roleOf } from './members.ts';

export interface MembershipRules {
  /** Maximum number of entries by which a learner may lag and still be promoted. */
  readonly promoteLagEntriesMax: number;
  /** Time for which a learner must have responded to the leader without interruption before it can be promoted. */
  readonly promoteAfterActiveMs: number;
  /**
   * Whether the leader automatically promotes learners that satisfy `promoteLagEntriesMax` and `promoteAfterActiveMs`.
   */
  readonly autoPromote: boolean;
}

export const MEMBERSHIP_RULES: MembershipRules = {
  promoteLagEntriesMax: 250,
  promoteAfterActiveMs: 10_000,
  autoPromote: true,
};

/** Maximum time for which `probeReplication` waits for the members' logs to advance. */
const PROBE_TIMEOUT_MS = 2_000;
const PROBE_POLL_MS = 5;

/**
 * A membership change. It affects one node, so it needs no joint configuration. `member` is set if the node's name,
 * addresses or version must be recorded.
 */
type Step = ConfChangeStep & { readonly member?: Member };

export interface MembershipOptions<Result> {
  readonly driver: Driver<Result>;
  readonly state: ReplicatedState<Result>;
  readonly runtime: Pick<Runtime, 'now' | 'after'>;
  readonly rules: MembershipRules;
}

export class MembershipChanges<Result> {
  readonly #options: MembershipOptions<Result>;
  /** True while a change is in progress. */
  #isChanging = false;
  /** Members whose logs advanced during `probeReplication`; `undefined` until the current change has run the probe. */
  #storing: ReadonlySet<NodeId> | undefined;

  constructor(options: MembershipOptions<Result>) {
    this.#options = options;
  }

  get isChanging(): boolean {
    return this.#isChanging;
  }

  /** Adds a node as a learner. If a member already has this node ID, updates that member's record instead. */
  async add(member: Member): Promise<Member> {
    const { state } = this.#options;
    await this.#change((status) => {
      this.#requireCommitInTerm(status);
      const before = state.members.named(member.name);
      if (before !== undefined && before.nodeId !== member.nodeId) {
        throw membershipRefused(
          `"${member.name}" is already a member with another node ID (${before.nodeId}, not ${member.nodeId}): ` +
            'if the node lost its disk, remove the old member first (zkraft admin raft remove-peer), then add the node again',
        );
      }
      const isKnown = roleOf(state.confState, member.nodeId) !== undefined;
      return { kind: isKnown ? 'update' : 'add-learner', nodeId: member.nodeId, member };
    });
    return member;
  }

  /**
   * Promotes a learner to voter. If the member is already a voter, for example through automatic promotion, the method
   * only waits until a quorum knows that the promotion is committed.
   */
  async promote(name: string, force = false): Promise<void> {
    const { state, driver } = this.#options;
    if (!driver.isLeader) throw driver.notLeader();
    if (state.confState.voters.includes(memberNamed(state.members, name).nodeId)) {
      await this.#propagateCommit();
      return;
    }
    await this.#change((status) => {
      this.#requireCommitInTerm(status);
      const { nodeId } = memberNamed(state.members, name);
      if (!force) this.#requireReady(name, nodeId, status);
      return { kind: 'add-voter', nodeId };
    }, !force);
  }

  async remove(name: string, force = false): Promise<void> {
    const { state } = this.#options;
    await this.#change((status) => {
      this.#requireCommitInTerm(status);
      const { nodeId } = memberNamed(state.members, name);
      const { voters } = state.confState;
      if (voters.includes(nodeId)) {
        if (voters.length === 1) throw membershipRefused(`"${name}" is the only voter and cannot be removed`);
        if (nodeId === status.id && !force) {
          throw membershipRefused(
            `"${name}" is the leader`,
            'transfer leadership first (zkraft admin raft transfer-leadership), or use --force',
          );
        }
        const remaining = voters.filter((id) => id !== nodeId);
        if (!force) this.#requireActiveQuorum(remaining, status.id, name);
      }
      return { kind: 'remove', nodeId };
    }, !force);
  }

  /** Replaces a member's record. */
  async announce(member: Member): Promise<void> {
    await this.#change((status) => {
      this.#requireCommitInTerm(status);
      return { kind: 'update', nodeId: member.nodeId, member };
    });
  }

  /**
   * Runs one membership change. `plan` validates the change and returns it. With `needsProbe`, `plan` is called
   * twice: before `probeReplication`, to fail early, and again after the probe.
   */
  async #change(plan: (status: CoreStatus) => Step, needsProbe = false): Promise<void> {
    const { driver } = this.#options;
    if (!driver.isLeader) throw driver.notLeader();
    if (this.#isChanging) throw busy('another membership change is in progress');
    this.#isChanging = true;
    try {
      if (needsProbe) {
        plan(await driver.coreStatus());
        this.#storing = await this.probeReplication();
      }
      const kind = await this.#propose(plan);
      await this.#propagateCommit().catch((error: unknown) => {
        // The change itself is committed, so a failure to notify the followers is ignored unless a voter was added. In
        // that case the caller must know, because followers that are unaware of the commit would not count the new
        // voter in an election.
        if (kind === 'add-voter') throw error;
      });
    } finally {
      this.#isChanging = false;
      this.#storing = undefined;
    }
  }

  /**
   * Appends an empty entry and returns the IDs of the leader and of the members whose logs then advance, even if not as
   * far as the new entry. Resolves when the logs of all responsive members have advanced, or after `PROBE_TIMEOUT_MS`.
   */
  async probeReplication(): Promise<ReadonlySet<NodeId>> {
    const { driver, runtime } = this.#options;
    const { progress: before } = await driver.coreStatus();
    const { index } = await driver.call((core) => this.#appended(core.propose(EMPTY_ENTRY)));
    const endMs = runtime.now() + PROBE_TIMEOUT_MS;
    for (;;) {
      const { progress, id: self } = await driver.coreStatus();
      const nowMs = runtime.now();
      const storing = new Set([self]);
      for (const [id, { match }] of progress) {
        if (match >= index || match > (before.get(id)?.match ?? 0)) storing.add(id);
      }
      const awaited = [...progress.keys()].filter((id) => !storing.has(id) && driver.activity.isActive(id, nowMs));
      if (awaited.length === 0 || nowMs >= endMs) return storing;
      await new Promise<void>((resolve) => {
        runtime.after(PROBE_POLL_MS, resolve);
      });
    }
  }

  /**
   * Commits an empty entry, so that a quorum learns that the preceding membership change is committed. A follower
   * switches configuration only after learning of that commit; if the leader failed before then, the followers could
   * wait forever for a quorum of the old configuration.
   */
  async #propagateCommit(): Promise<void> {
    await this.#options.driver.proposeDirect((core) => this.#appended(core.propose(EMPTY_ENTRY)));
  }

  async #propose(plan: (status: CoreStatus) => Step): Promise<Step['kind'] | undefined> {
    let step: Step | undefined;
    await this.#options.driver.proposeDirect((core) => {
      step = plan(core.status());
      return this.#append(core, step);
    });
    return step?.kind;
  }

  #append(core: RawNode, { kind, nodeId, member }: Step): { index: number; term: number } {
    const context = encodeMembers(member === undefined ? [] : [member]);
    const outcome = core.proposeConfChange({ version: 1, change: { kind, nodeId }, context });
    const appended = this.#appended(outcome);
    // When the core rejects a change, it appends an empty entry instead and still reports the status `appended`.
    if (appended.changeRejection !== undefined) throw busy(appended.changeRejection);
    return appended;
  }

  #appended(outcome: ProposalOutcome): ProposalOutcome & { status: 'appended' } {
    if (outcome.status !== 'appended') throw this.#options.driver.notLeader();
    return outcome;
  }

  /** Throws unless the learner has caught up, is storing entries and has been responding for `promoteAfterActiveMs`. */
  #requireReady(name: string, nodeId: NodeId, status: CoreStatus): void {
    const { driver, runtime, rules } = this.#options;
    const match = status.progress.get(nodeId)?.match ?? 0;
    const lag = status.lastIndex - match;
    if (lag > rules.promoteLagEntriesMax) {
      throw membershipRefused(
        `"${name}" is ${lag} entries behind the leader; promotion allows a lag of at most ${rules.promoteLagEntriesMax}. ` +
          'Wait until the node has caught up, or use --force',
      );
    }
    if (this.#storing?.has(nodeId) === false) {
      throw membershipRefused(
        `"${name}" did not confirm that it stores new entries`,
        'check that it is running and has free disk space, or use --force',
      );
    }
    const activeMs = driver.activity.activeForMs(nodeId, runtime.now());
    if (activeMs < rules.promoteAfterActiveMs) {
      throw membershipRefused(
        `"${name}" has been responding to the leader for ${Math.round(activeMs / 1_000)} s; promotion requires ` +
          `${rules.promoteAfterActiveMs / 1_000} s without interruption. Retry later, or use --force`,
      );
    }
  }

  #requireCommitInTerm(status: CoreStatus): void {
    if (status.role !== 'leader') throw this.#options.driver.notLeader();
    if (this.#options.state.appliedTerm !== status.term) {
      throw busy(
        `cannot change the membership: the newly elected leader has not committed an entry of its term ${status.term} yet`,
      );
    }
  }

  #requireActiveQuorum(voters: readonly NodeId[], self: NodeId, removed: string): void {
    const { driver, runtime } = this.#options;
    const nowMs = runtime.now();
    const active = voters.filter(
      (id) => id === self || (driver.activity.isActive(id, nowMs) && this.#storing?.has(id) !== false),
    );
    const needed = Math.floor(voters.length / 2) + 1;
    if (active.length >= needed) return;
    throw membershipRefused(
      `without "${removed}", only ${active.length} of ${voters.length} voters would be active and storing entries, but a quorum is ${needed}. ` +
        'Restart or repair the unavailable voters first, or use --force',
    );
  }
}

export function memberNamed(members: Members, name: string): Member {
  const member = members.named(name);
  if (member !== undefined) return member;
  const names = members.all().map((other) => other.name);
  throw new ZkraftError('peer_not_found', `no member is named "${name}"; members: ${names.join(', ') || 'none'}`, {
    field: 'name',
  });
}

const EMPTY_ENTRY = new Uint8Array(0);
export const membershipRefused = (reason: string, remedy?: string): ZkraftError =>
  new ZkraftError('membership_refused', reason, { remedy });
const busy = (reason: string): ZkraftError => new ZkraftError('membership_busy', reason, { remedy: 'try again' });
