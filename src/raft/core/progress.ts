/**
 * The leader's view of one member's log, and flow control for that member.
 *
 * - `probe`: the last matching index is unknown. The leader sends one append message and waits for the response.
 * - `replicate`: the leader pipelines entries up to the limits of the in-flight window.
 * - `snapshot`: the required entries are compacted. Appends stop while a snapshot is being sent.
 *
 * `match` is the highest index acknowledged as durable and `next` is the next index to send; `match < next` always
 * holds.
 */
import type { LogIndex } from '../types.ts';
import { invariant } from './errors.ts';

export type ProgressState = 'probe' | 'replicate' | 'snapshot';

export interface WindowLimits {
  readonly maxInflightMessages: number;
  readonly maxInflightBytes: number;
}

export class Progress {
  match: LogIndex;
  next: LogIndex;
  state: ProgressState = 'probe';
  /** Index of the snapshot being sent. The value is 0 unless `state` is `snapshot`. */
  pendingSnapshot: LogIndex = 0;
  /**
   * True if the member has responded, or was added, since the leader's last quorum check. Always true for the leader
   * itself.
   */
  recentActive = false;
  /**
   * True if the leader has suspended appends to this member, because a probe or snapshot is unacknowledged or the
   * in-flight window is full. A heartbeat response clears the flag, in case a message was lost. The `snapshot` state
   * blocks appends regardless of this flag.
   */
  paused = false;
  isLearner: boolean;
  inflights: Inflights;
  /**
   * Commit index that this member is assumed to have received. Sending an append, heartbeat or snapshot sets the value.
   * `#clampSentCommit` lowers the value when an append may have been lost.
   */
  #sentCommit: LogIndex = 0;

  constructor(match: LogIndex, next: LogIndex, isLearner: boolean, limits: WindowLimits) {
    this.match = match;
    this.next = next;
    this.isLearner = isLearner;
    this.inflights = new Inflights(limits.maxInflightMessages, limits.maxInflightBytes);
  }

  /** Returns a copy with the given learner status. */
  withLearnerStatus(isLearner: boolean): Progress {
    const copy = this.clone();
    copy.isLearner = isLearner;
    return copy;
  }

  clone(): Progress {
    const copy = new Progress(this.match, this.next, this.isLearner, {
      maxInflightMessages: this.inflights.messagesMax,
      maxInflightBytes: this.inflights.bytesMax,
    });
    copy.state = this.state;
    copy.pendingSnapshot = this.pendingSnapshot;
    copy.recentActive = this.recentActive;
    copy.paused = this.paused;
    copy.inflights = this.inflights.clone();
    copy.#sentCommit = this.#sentCommit;
    return copy;
  }

  /**
   * Enters the `probe` state. The next append starts after the snapshot that was just sent, if any, and otherwise after
   * the last acknowledged entry.
   */
  becomeProbe(): void {
    const next = Math.max(this.match, this.pendingSnapshot) + 1;
    this.#enter('probe');
    this.next = next;
    this.#clampSentCommit();
  }

  becomeReplicate(): void {
    this.#enter('replicate');
    this.next = this.match + 1;
  }

  becomeSnapshot(index: LogIndex): void {
    this.#enter('snapshot');
    this.pendingSnapshot = index;
    this.next = index + 1;
    this.#sentCommit = index;
  }

  #enter(state: ProgressState): void {
    this.state = state;
    this.paused = false;
    this.pendingSnapshot = 0;
    this.inflights.clear();
  }

  /** True if the leader must not send append messages to this member now. */
  get blocked(): boolean {
    return this.state === 'snapshot' || this.paused;
  }

  /** Records a sent append message, given its entry count, payload size and commit index. */
  sentAppend(entries: number, bytes: number, commit: LogIndex): void {
    invariant(this.state !== 'snapshot', () => 'cannot send an append to a member with a pending snapshot');
    if (this.state === 'replicate') {
      if (entries > 0) {
        this.next += entries;
        this.inflights.add(this.next - 1, bytes);
      }
      this.paused = this.inflights.full;
    } else if (entries > 0) {
      this.paused = true;
    }
    this.#sentCommit = commit;
  }

  /**
   * Records an append that was sent empty because its entries were not in memory. In the `probe` state, the leader then
   * waits for a response, as it does after sending entries.
   */
  sentWithoutEntries(): void {
    if (this.state === 'probe') this.paused = true;
  }

  sentHeartbeat(commit: LogIndex): void {
    this.#sentCommit = commit;
  }

  /** Checks whether sending `commit` in an empty append could advance the member's commit index. */
  needsCommit(commit: LogIndex): boolean {
    return commit > this.#sentCommit && this.#sentCommit < this.next - 1;
  }

  /**
   * Records that the member has stored all entries up to `index`. Returns false if `match` was already at least
   * `index`.
   */
  acknowledge(index: LogIndex): boolean {
    if (index <= this.match) return false;
    this.match = index;
    this.next = Math.max(this.next, index + 1);
    this.paused = false;
    return true;
  }

  /**
   * Lowers `next` after the member rejected an append. `rejected` is that append's `previous.index`, and `hint` is the
   * last index at which the two logs could match. Returns false if the rejection is stale.
   */
  reject(rejected: LogIndex, hint: LogIndex): boolean {
    if (this.state === 'replicate') {
      if (rejected <= this.match) return false;
      // A pipelined append was lost or arrived out of order, so resend everything after `match`.
      this.next = this.match + 1;
    } else {
      if (rejected !== this.next - 1) return false;
      this.next = Math.max(Math.min(rejected, hint + 1), this.match + 1);
      this.paused = false;
    }
    this.#clampSentCommit();
    return true;
  }

  /**
   * Lowers `#sentCommit` after `next` has decreased, so that the leader sends its commit index again. The append that
   * carried the commit index may have been lost.
   */
  #clampSentCommit(): void {
    this.#sentCommit = Math.min(this.#sentCommit, this.next - 1);
  }
}

interface Inflight {
  /** Index of the last entry in the message. */
  readonly index: LogIndex;
  readonly bytes: number;
}

/**
 * A sliding window of unacknowledged append messages to one follower, limited by count and by bytes.
 *
 * The byte limit is soft: the message that crosses the limit is still accepted, so an oversized message cannot block
 * replication.
 */
export class Inflights {
  readonly messagesMax: number;
  readonly bytesMax: number;
  #queue: Inflight[] = [];
  /** Position of the oldest in-flight message. Earlier slots are free and are trimmed periodically. */
  #head = 0;
  #bytes = 0;

  constructor(messagesMax: number, bytesMax: number) {
    this.messagesMax = messagesMax;
    this.bytesMax = bytesMax;
  }

  get count(): number {
    return this.#queue.length - this.#head;
  }

  get bytes(): number {
    return this.#bytes;
  }

  get full(): boolean {
    return this.count >= this.messagesMax || this.#bytes >= this.bytesMax;
  }

  add(index: LogIndex, bytes: number): void {
    invariant(
      !this.full,
      () => `cannot add the message ending at entry ${index} to a full window (${this.count} messages in flight)`,
    );
    this.#queue.push({ index, bytes });
    this.#bytes += bytes;
  }

  /** Releases every message whose last entry is at or before `index`. */
  freeUpTo(index: LogIndex): void {
    for (let next = this.#queue[this.#head]; next !== undefined && next.index <= index; ) {
      this.#bytes -= next.bytes;
      this.#head += 1;
      next = this.#queue[this.#head];
    }
    if (this.#head > 64 && this.#head * 2 > this.#queue.length) {
      this.#queue = this.#queue.slice(this.#head);
      this.#head = 0;
    }
  }

  clear(): void {
    this.#queue = [];
    this.#head = 0;
    this.#bytes = 0;
  }

  clone(): Inflights {
    const copy = new Inflights(this.messagesMax, this.bytesMax);
    copy.#queue = this.#queue.slice(this.#head);
    copy.#bytes = this.#bytes;
    return copy;
  }
}
