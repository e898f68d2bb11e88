/**
 * Keeps the leader's log for followers that catch up from a snapshot (safety rule 4 in ../README.md).
 *
 * The log grows while a follower receives and restores a snapshot, and while it then replicates the entries that it has
 * missed. If the leader compacted those entries in the meantime, the follower would need another snapshot, and under
 * sustained load it would never catch up.
 */
import type { CoreStatus } from '../core/index.ts';
import type { ReplicatedState } from '../node/replicated-state.ts';
import type { FreeSpaceGuard, LogStorage } from '../storage/index.ts';
import type { LogIndex, NodeId } from '../types.ts';

export interface CatchUpOptions {
  readonly log: Pick<LogStorage, 'firstIndex'>;
  readonly state: Pick<ReplicatedState<never>, 'appliedIndex' | 'appliedBytes'>;
  readonly freeSpace: Pick<FreeSpaceGuard, 'spareBytes'> | undefined;
  /** Returns the progress of each member, which is empty unless this node is the leader. */
  readonly progress: () => CoreStatus['progress'];
  readonly silentForMs: (id: NodeId) => number | undefined;
}

/** Size of the entries that a follower may lack, so that a follower that is too slow cannot fill the leader's disk. */
const LAG_BYTES_MAX = 2 * 2 ** 30;
/** Silence after which a follower is taken to be down. A snapshot transfer without progress ends after the same time. */
const SILENCE_MS_MAX = 30_000;

export class CatchUps {
  readonly #options: CatchUpOptions;
  /** The followers that were sent a snapshot and have not caught up since. */
  readonly #followers = new Set<NodeId>();
  /** The state's `appliedIndex` and `appliedBytes` at each compaction, back to the start of the log. */
  #marks: { readonly index: LogIndex; readonly bytes: number }[] = [];

  constructor(options: CatchUpOptions) {
    this.#options = options;
  }

  /** Records that a snapshot is being sent to a follower. */
  started(id: NodeId): void {
    this.#followers.add(id);
  }

  /**
   * Returns the index up to which the log may be compacted, given the index `to` that the snapshot policy allows. Forgets
   * the followers that have caught up to `to`, and those that are down or too far behind.
   */
  limit(to: LogIndex): LogIndex {
    const { progress, silentForMs } = this.#options;
    const indexMin = this.#lowestIndexKept();
    const members = progress();
    let limit = to;
    for (const id of this.#followers) {
      const follower = members.get(id);
      // Outside the `replicate` state, `match` does not count a snapshot that the follower has yet to acknowledge.
      const isReplicating = follower?.state === 'replicate';
      const index = isReplicating ? follower.match : (follower?.next ?? 0) - 1;
      const hasCaughtUp = isReplicating && index >= to;
      const isDown = (silentForMs(id) ?? 0) > SILENCE_MS_MAX;
      if (hasCaughtUp || isDown || index < indexMin) this.#followers.delete(id);
      else limit = Math.min(limit, index);
    }
    return limit;
  }

  /** Returns the lowest index from which a follower may catch up. The entries may take no more than the space left. */
  #lowestIndexKept(): LogIndex {
    const { log, state, freeSpace } = this.#options;
    const bytesMax = Math.min(LAG_BYTES_MAX, freeSpace?.spareBytes ?? LAG_BYTES_MAX);
    const baseIndex = log.firstIndex() - 1;
    this.#marks = this.#marks.filter(({ index }) => index >= baseIndex);
    this.#marks.push({ index: state.appliedIndex, bytes: state.appliedBytes });
    return this.#marks.findLast(({ bytes }) => state.appliedBytes - bytes > bytesMax)?.index ?? baseIndex;
  }
}
