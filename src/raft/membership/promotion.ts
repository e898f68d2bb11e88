/**
 * Automatically promotes learners that have caught up and keep responding to the leader (Raft thesis, section 4.2.1).
 *
 * The leader checks on every tick and uses the same code and conditions as a manual `promote`. No promotion starts
 * during another membership change or a leadership transfer.
 */
import { type Logger, ZkraftError } from '../../common/index.ts';
import type { Driver } from '../node/driver.ts';
import type { Runtime } from '../node/ports.ts';
import type { ReplicatedState } from '../node/replicated-state.ts';
import type { NodeId } from '../types.ts';
import type { MembershipChanges, MembershipRules } from './changes.ts';
import type { Member } from './members.ts';

/** After a promotion fails with `membership_refused`, the learner is skipped for `retryMs` times this factor. */
const REJECTED_RETRY_FACTOR = 30;

export interface AutoPromoterOptions<Result> {
  readonly driver: Pick<Driver<Result>, 'isLeader' | 'isTransferring' | 'activity' | 'coreStatus'>;
  readonly state: Pick<ReplicatedState<Result>, 'confState' | 'members'>;
  readonly membership: Pick<MembershipChanges<Result>, 'isChanging' | 'promote'>;
  readonly runtime: Pick<Runtime, 'now'>;
  readonly rules: MembershipRules;
  /** Delay between a failed promotion and the next attempt. */
  readonly retryMs: number;
  readonly logger: Logger;
}

export class AutoPromoter<Result> {
  readonly #options: AutoPromoterOptions<Result>;
  #isInProgress = false;
  #notBeforeMs = 0;
  /** For each rejected learner, the time until which it is skipped. */
  readonly #skipUntilMs = new Map<NodeId, number>();

  constructor(options: AutoPromoterOptions<Result>) {
    this.#options = options;
  }

  /** Promotes at most one eligible learner. Never rejects. */
  async poll(): Promise<void> {
    const { rules, runtime } = this.#options;
    if (!rules.autoPromote || this.#isInProgress || runtime.now() < this.#notBeforeMs || !this.#canPromote()) return;
    const active = this.#activeLearners();
    if (active.length === 0) return;
    this.#isInProgress = true;
    try {
      await this.#promoteOneOf(active);
    } finally {
      this.#isInProgress = false;
    }
  }

  #canPromote(): boolean {
    const { driver, membership } = this.#options;
    return driver.isLeader && !driver.isTransferring && !membership.isChanging;
  }

  #activeLearners(): readonly Member[] {
    const { driver, state, rules, runtime } = this.#options;
    const nowMs = runtime.now();
    for (const [id, untilMs] of this.#skipUntilMs) if (untilMs <= nowMs) this.#skipUntilMs.delete(id);
    return state.confState.learners
      .filter((id) => !this.#skipUntilMs.has(id))
      .filter((id) => driver.activity.activeForMs(id, nowMs) >= rules.promoteAfterActiveMs)
      .flatMap((id) => state.members.get(id) ?? []);
  }

  async #promoteOneOf(learners: readonly Member[]): Promise<void> {
    const { driver, membership, rules, runtime, retryMs, logger } = this.#options;
    let ready: Member | undefined;
    try {
      const { progress, lastIndex } = await driver.coreStatus();
      const lagOf = (id: NodeId): number => lastIndex - (progress.get(id)?.match ?? 0);
      ready = learners.find(({ nodeId }) => lagOf(nodeId) <= rules.promoteLagEntriesMax);
      // Check again: another change may have started during the await.
      if (ready === undefined || !this.#canPromote()) return;
      await membership.promote(ready.name);
      logger.info({ node: ready.name, lag_entries: lagOf(ready.nodeId) }, 'promoted a caught-up learner to voter');
    } catch (error) {
      this.#notBeforeMs = runtime.now() + retryMs;
      const { code, message } = ZkraftError.from(error);
      // Skip a rejected learner for longer than `retryMs`. If the learner cannot store entries, each promotion attempt
      // blocks other membership changes until the replication probe times out.
      if (code === 'membership_refused' && ready)
        this.#skipUntilMs.set(ready.nodeId, runtime.now() + REJECTED_RETRY_FACTOR * retryMs);
      logger.debug({ code, reason: message }, 'could not promote a learner to voter; will retry');
    }
  }
}
