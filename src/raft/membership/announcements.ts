/**
 * Keeps members' addresses and supported command versions current in the membership record.
 *
 * Nodes announce these values in every handshake. Every node remembers the announcements that differ from the record,
 * because the node may become the leader later. The leader checks for such announcements on each tick and proposes one
 * update at a time. The leader discards an announcement if the member's record changed after the announcement arrived,
 * because the record may then be newer.
 */
import type { Logger } from '../../common/index.ts';
import { ZkraftError } from '../../common/index.ts';
import type { NodeId } from '../types.ts';
import { type Member, sameMember } from './members.ts';

export interface AnnouncementsOptions {
  readonly self: Member;
  /** True if this node is the leader and has applied an entry of its term, so that its membership record is current. */
  readonly isLeader: () => boolean;
  readonly isChanging: () => boolean;
  readonly member: (id: NodeId) => Member | undefined;
  readonly announce: (member: Member) => Promise<unknown>;
  readonly now: () => number;
  /** Delay before a failed update is retried. */
  readonly retryMs: number;
  readonly logger: Logger;
}

export class Announcements {
  readonly #options: AnnouncementsOptions;
  readonly #pending = new Map<NodeId, { readonly announced: Member; readonly previous: Member }>();
  #isInProgress = false;
  #notBeforeMs = Number.NEGATIVE_INFINITY;

  constructor(options: AnnouncementsOptions) {
    this.#options = options;
  }

  record(announced: Member): void {
    this.#pending.delete(announced.nodeId);
    const previous = this.#options.member(announced.nodeId);
    if (previous === undefined || sameMember(previous, announced)) return;
    this.#pending.set(announced.nodeId, { announced, previous });
  }

  /** Proposes one pending update, if any is due. Never rejects. */
  async poll(): Promise<void> {
    const { isLeader, isChanging, announce, now, retryMs, logger } = this.#options;
    if (this.#isInProgress || !isLeader() || isChanging() || now() < this.#notBeforeMs) return;
    const update = this.#nextUpdate();
    if (update === undefined) return;
    this.#isInProgress = true;
    try {
      await announce(update);
      logger.info(
        { node: update.name, host_version: update.hostVersion ?? 0 },
        'recorded the current addresses and supported command version of a Raft member',
      );
    } catch (error) {
      this.#notBeforeMs = now() + retryMs;
      logger.debug(
        { node: update.name, reason: ZkraftError.from(error).message },
        'could not record the addresses and supported command version of a Raft member',
      );
    } finally {
      this.#isInProgress = false;
    }
  }

  /**
   * Returns the next member to update. If this node's record is missing or stale, returns this node. Otherwise, returns
   * a member whose announced addresses or version differ from its record.
   */
  #nextUpdate(): Member | undefined {
    const { self, member } = this.#options;
    const recorded = member(self.nodeId);
    if (recorded === undefined || !sameMember(recorded, self)) return self;
    for (const [id, { announced, previous }] of this.#pending) {
      const known = member(id);
      if (known !== undefined && sameMember(known, previous)) return announced;
      this.#pending.delete(id);
    }
    return undefined;
  }
}
