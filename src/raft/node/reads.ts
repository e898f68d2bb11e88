/**
 * Linearizable reads with ReadIndex (Ongaro's thesis, section 6.4). The leader notes its commit index, confirms its
 * leadership with a round of heartbeats, and waits until it has applied that index. A batch of reads shares one round.
 */
import type { ZkraftError } from '../../common/index.ts';

interface Read {
  readonly resolve: (index: number) => void;
  readonly reject: (error: ZkraftError) => void;
}

export class PendingReads {
  readonly #countMax: number;
  #queued: Read[] = [];
  /** Batches awaiting confirmation, keyed by the number encoded in their ReadIndex context. */
  readonly #unconfirmed = new Map<number, readonly Read[]>();
  /** Confirmed batches waiting for their index to be applied, in index order. */
  #confirmed: { readonly index: number; readonly reads: readonly Read[] }[] = [];
  #next = 0;
  #count = 0;

  constructor(countMax: number) {
    this.#countMax = countMax;
  }

  get isFull(): boolean {
    return this.#count >= this.#countMax;
  }

  get queued(): number {
    return this.#queued.length;
  }

  enqueue(read: Read): void {
    this.#count += 1;
    this.#queued.push(read);
  }

  /** Groups the queued reads into a batch and returns the encoded batch number, for use as the ReadIndex context. */
  startBatch(): Uint8Array {
    this.#next += 1;
    this.#unconfirmed.set(this.#next, this.#queued);
    this.#queued = [];
    const context = new Uint8Array(8);
    new DataView(context.buffer).setFloat64(0, this.#next);
    return context;
  }

  confirmed(context: Uint8Array, index: number): void {
    if (context.length !== 8) return;
    const batchId = new DataView(context.buffer, context.byteOffset, 8).getFloat64(0);
    const reads = this.#unconfirmed.get(batchId);
    if (reads === undefined) return;
    this.#unconfirmed.delete(batchId);
    this.#confirmed.push({ index, reads });
  }

  applied(appliedIndex: number): void {
    const ready = this.#confirmed.filter(({ index }) => index <= appliedIndex);
    if (ready.length === 0) return;
    this.#confirmed = this.#confirmed.filter(({ index }) => index > appliedIndex);
    for (const { reads } of ready) {
      this.#count -= reads.length;
      for (const read of reads) read.resolve(appliedIndex);
    }
  }

  /**
   * Rejects all pending reads when the node loses leadership or stops. This includes reads that a quorum has confirmed,
   * because the node may never apply the index that they are waiting for.
   */
  fail(error: ZkraftError): void {
    const lost = [
      ...this.#queued,
      ...[...this.#unconfirmed.values()].flat(),
      ...this.#confirmed.flatMap(({ reads }) => reads),
    ];
    this.#queued = [];
    this.#unconfirmed.clear();
    this.#confirmed = [];
    this.#count = 0;
    for (const read of lost) read.reject(error);
  }
}
