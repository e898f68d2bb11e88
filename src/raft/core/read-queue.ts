/**
 * Reads that are waiting for a quorum to confirm that this node is still the leader (Raft thesis, section 6.4).
 *
 * Reads are numbered within a term, and each heartbeat carries the newest number. A heartbeat response acknowledges
 * the read with that number and all earlier reads. Many reads can therefore share one round of heartbeats, and a later
 * response makes up for a lost response.
 */
import type { LogIndex, NodeId } from '../types.ts';
import { type JointVoters, quorumIndex } from './quorum.ts';

export interface ReadRequest {
  readonly origin: NodeId;
  readonly context: Uint8Array;
}

export interface IndexedRead extends ReadRequest {
  /** The leader's commit index at the time the read started. */
  readonly index: LogIndex;
}

/** A confirmed read. The host may serve it once the state machine has applied `index`. */
export interface ReadState {
  readonly index: LogIndex;
  readonly context: Uint8Array;
}

/** The leader's pending reads. The reads are discarded when the leader steps down, and the callers must retry. */
export class ReadQueue {
  readonly #countMax: number;
  /** Reads requested before the first commit of this term. */
  #deferred: ReadRequest[] = [];
  #waiting: IndexedRead[] = [];
  #confirmed = 0;
  /** Highest read sequence number that each member has acknowledged. */
  readonly #acknowledgedRounds = new Map<NodeId, number>();

  constructor(countMax: number) {
    this.#countMax = countMax;
  }

  get full(): boolean {
    return this.#waiting.length + this.#deferred.length >= this.#countMax;
  }

  /** Sequence number of the newest waiting read, or 0 if none is waiting. */
  get round(): number {
    return this.#waiting.length === 0 ? 0 : this.#confirmed + this.#waiting.length;
  }

  defer(request: ReadRequest): void {
    this.#deferred.push(request);
  }

  takeDeferred(): readonly ReadRequest[] {
    return this.#deferred.splice(0);
  }

  /** Queues a read and records the leader's own acknowledgement of that read. */
  add(read: IndexedRead, self: NodeId): void {
    this.#waiting.push(read);
    this.acknowledge(self, this.round);
  }

  acknowledge(voter: NodeId, round: number): void {
    this.#acknowledgedRounds.set(voter, Math.max(this.#acknowledgedRounds.get(voter) ?? 0, round));
  }

  /** Removes and returns the reads that a quorum has confirmed. */
  takeConfirmed(jointVoters: JointVoters): readonly IndexedRead[] {
    const upTo = Math.min(
      quorumIndex(jointVoters, (voter) => this.#acknowledgedRounds.get(voter)),
      this.#confirmed + this.#waiting.length,
    );
    if (upTo <= this.#confirmed) return [];
    const reads = this.#waiting.splice(0, upTo - this.#confirmed);
    this.#confirmed = upTo;
    return reads;
  }

  clear(): void {
    this.#deferred = [];
    this.#waiting = [];
    this.#confirmed = 0;
    this.#acknowledgedRounds.clear();
  }
}
