/**
 * Tracks proposals from submission until they are applied or their outcome becomes unknown.
 *
 * An entry is identified by index and term. If an entry of another term is applied at that index, the proposal was
 * dropped and can be retried safely. If the node loses leadership or stops first, the outcome is unknown, because the
 * next leader may still commit the entry.
 */
import { ZkraftError } from '../../common/index.ts';
import type { RawNode } from '../core/index.ts';
import type { Applied } from '../replicated-log.ts';
import { outcomeUnknown } from './errors.ts';

export interface ProposalLimits {
  /** Maximum number of pending proposals. A proposal is pending while it is queued or its entry awaits application. */
  readonly countMax: number;
  readonly bytesMax: number;
  /** Maximum size of one command. */
  readonly commandBytesMax: number;
}

export const PROPOSAL_LIMITS: ProposalLimits = {
  countMax: 16_384,
  bytesMax: 32 * 1024 * 1024,
  commandBytesMax: 1024 * 1024,
};

export interface Proposal<Result> {
  readonly data: Uint8Array;
  readonly resolve: (applied: Applied<Result>) => void;
  readonly reject: (error: ZkraftError) => void;
}

const BATCH_ENTRIES_MAX = 512;

interface Appended<Result> {
  readonly term: number;
  readonly proposal: Proposal<Result>;
}

export class ProposalTable<Result> {
  readonly #limits: ProposalLimits;
  #queue: Proposal<Result>[] = [];
  /** Appended proposals by log index. */
  readonly #appended = new Map<number, Appended<Result>>();
  #bytes = 0;
  #count = 0;

  constructor(limits: ProposalLimits) {
    this.#limits = limits;
  }

  get inFlight(): number {
    return this.#count;
  }

  /** True if a proposal is in the log and has not been applied yet. */
  get hasAppended(): boolean {
    return this.#appended.size > 0;
  }

  /** Returns an error if a proposal of `lengthBytes` bytes would exceed a limit, and `undefined` otherwise. */
  limitError(lengthBytes: number): ZkraftError | undefined {
    const { countMax, bytesMax, commandBytesMax } = this.#limits;
    if (lengthBytes > commandBytesMax) {
      return new ZkraftError(
        'invalid_request',
        `the Raft command has ${lengthBytes} bytes; the limit is ${commandBytesMax}`,
      );
    }
    if (this.#count >= countMax || this.#bytes + lengthBytes > bytesMax) {
      return new ZkraftError(
        'overloaded',
        `too many pending proposals (${this.#count} of ${countMax} commands, ${this.#bytes} of ${bytesMax} bytes)`,
        { remedy: 'retry later' },
      );
    }
    return undefined;
  }

  enqueue(proposal: Proposal<Result>): void {
    this.#count += 1;
    this.#bytes += proposal.data.length;
    this.#queue.push(proposal);
  }

  /** Passes all queued proposals to the core in batches. A batch exceeds `bytesMax` only if it has one proposal. */
  flush(core: Pick<RawNode, 'proposeBatch'>, bytesMax: number, notLeader: () => ZkraftError): void {
    while (this.#queue.length > 0) {
      const batch = this.#take(BATCH_ENTRIES_MAX, bytesMax);
      const outcome = core.proposeBatch(batch.map(({ data }) => data));
      if (outcome.status === 'appended') {
        this.#appendedAt(batch, outcome.index - batch.length + 1, outcome.term);
      } else if (outcome.status === 'dropped' && outcome.reason === 'too-much-uncommitted') {
        this.#drop(
          batch,
          new ZkraftError('overloaded', 'too much uncommitted data in the Raft log', { remedy: 'retry later' }),
        );
      } else {
        this.#drop(batch, notLeader());
      }
    }
  }

  /** Dequeues one batch within the limits. The first proposal is always included, whatever its size. */
  #take(countMax: number, bytesMax: number): readonly Proposal<Result>[] {
    let count = 0;
    let bytes = 0;
    for (const { data } of this.#queue) {
      bytes += data.length;
      if (count > 0 && (count >= countMax || bytes > bytesMax)) break;
      count += 1;
    }
    return this.#queue.splice(0, count);
  }

  /** Records that the batch was appended, starting at `index`. */
  #appendedAt(batch: readonly Proposal<Result>[], index: number, term: number): void {
    batch.forEach((proposal, i) => {
      // Reject any earlier proposal at this index with `outcome_unknown`. That proposal's entry was removed from the
      // local log, but another node's copy could still be committed.
      const before = this.#appended.get(index + i);
      if (before !== undefined) this.#settle(before.proposal).reject(outcomeUnknown('the leader changed'));
      this.#appended.set(index + i, { term, proposal });
    });
  }

  /** Tracks a proposal that bypassed the queue and has already been appended at `index`. */
  adopt(proposal: Proposal<Result>, index: number, term: number): void {
    this.#count += 1;
    this.#bytes += proposal.data.length;
    this.#appendedAt([proposal], index, term);
  }

  /**
   * Removes and returns the proposal that this node appended at `index`, if any. If the applied entry has a different
   * term, another leader replaced the proposal, so this method rejects the proposal with `not_leader` and returns
   * `undefined`.
   */
  applied(index: number, term: number): Proposal<Result> | undefined {
    const found = this.#appended.get(index);
    if (found === undefined) return undefined;
    this.#appended.delete(index);
    const proposal = this.#settle(found.proposal);
    if (found.term === term) return proposal;
    proposal.reject(
      new ZkraftError('not_leader', 'the proposal was dropped after a leader change', { remedy: 'try again' }),
    );
    return undefined;
  }

  /** Rejects proposals that never reached the log. */
  #drop(batch: readonly Proposal<Result>[], error: ZkraftError): void {
    for (const proposal of batch) this.#settle(proposal).reject(error);
  }

  dropQueue(error: ZkraftError): void {
    this.#drop(this.#queue.splice(0), error);
  }

  /** Rejects all appended proposals. Their entries may still be committed by another leader or after a restart. */
  rejectAppended(error: ZkraftError): void {
    const lost = [...this.#appended.values()];
    this.#appended.clear();
    for (const { proposal } of lost) this.#settle(proposal).reject(error);
  }

  #settle(proposal: Proposal<Result>): Proposal<Result> {
    this.#count -= 1;
    this.#bytes -= proposal.data.length;
    return proposal;
  }
}
