/**
 * Keeps members' addresses and supported command versions current in the membership record.
 *
 * Nodes announce these values in every handshake. On each tick, the leader compares the record with the handshakes of
 * the connections that are open, and proposes one update at a time. The result therefore does not depend on what this
 * node knew when a handshake arrived. The connection of a host that lost power stays open until its keepalive fails, so
 * its old values can return to the record until the member connects again.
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
  /** The members' records. */
  readonly members: () => readonly Member[];
  /** The values in a peer's handshake, or `undefined` if the peer is not connected. */
  readonly announced: (id: NodeId) => Member | undefined;
  readonly announce: (member: Member) => Promise<void>;
  readonly now: () => number;
  /** Delay before a failed update is retried. */
  readonly retryMs: number;
  readonly logger: Logger;
}

export class Announcements {
  readonly #options: AnnouncementsOptions;
  #isInProgress = false;
  #notBeforeMs = Number.NEGATIVE_INFINITY;

  constructor(options: AnnouncementsOptions) {
    this.#options = options;
  }

  /** Proposes one update, if any is due. Never rejects. */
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
    const { self, members, announced } = this.#options;
    const records = members();
    const own = records.find(({ nodeId }) => nodeId === self.nodeId);
    if (own === undefined || !sameMember(own, self)) return self;
    for (const record of records) {
      const current = announced(record.nodeId);
      // A certificate authenticates only the name, so a peer must not update the record of another name.
      if (current?.name === record.name && !sameMember(record, current)) return current;
    }
    return undefined;
  }
}
