/**
 * The items of a batch on their way from the source to the caller, who receives the results in the order of the inputs.
 * Reading pauses while `BATCH_WINDOW` items have been read but not yet yielded.
 */
import { ZkraftError } from '../../../common/core/index.ts';
import type { BatchItem } from '../../types.ts';
import { BATCH_WINDOW, type BatchInput } from '../backend.ts';
import type { SliceItem } from './slice.ts';

export class BatchItems {
  /** Items that have been read, and that nobody is proving. */
  readonly pending: SliceItem[] = [];
  readonly #read: () => readonly BatchInput[];
  readonly #onChange: () => void;
  readonly #stop = new AbortController();
  /** Aborts when the batch fails, or its caller stops consuming it. */
  readonly signal: AbortSignal = this.#stop.signal;
  readonly #results = new Map<number, BatchItem>();
  #itemsRead = 0;
  #itemsYielded = 0;
  #isAllRead = false;
  #failure: { readonly error: unknown } | undefined;
  #waiters: (() => void)[] = [];

  /** `onChange` is called whenever the promises of `changed` resolve. */
  constructor(read: () => readonly BatchInput[], onChange: () => void) {
    this.#read = read;
    this.#onChange = onChange;
  }

  /** True if no further item needs a proof. */
  get isExhausted(): boolean {
    return this.signal.aborted || (this.#isAllRead && this.pending.length === 0);
  }

  /** Returns whether an item is pending. Reads more inputs if necessary, once the caller has consumed enough results. */
  hasPending(): boolean {
    while (this.pending.length === 0 && !this.isExhausted && this.#itemsRead - this.#itemsYielded < BATCH_WINDOW) {
      try {
        const inputs = this.#read();
        this.#isAllRead = inputs.length === 0;
        for (const input of inputs) {
          const position = this.#itemsRead;
          this.#itemsRead += 1;
          if (input instanceof ZkraftError) this.#results.set(position, { position, error: input });
          else this.pending.push({ position, input });
        }
        this.notify();
      } catch (error) {
        this.fail(error);
      }
    }
    return this.pending.length > 0 && !this.signal.aborted;
  }

  /** Records a result, which the caller receives after the next `notify`. */
  finish(item: BatchItem): void {
    this.#results.set(item.position, item);
  }

  /** Yields the results, and throws the first error that was passed to `fail`. */
  async *results(): AsyncGenerator<BatchItem, void> {
    for (;;) {
      if (this.#failure) throw this.#failure.error;
      if (this.#isAllRead && this.#itemsYielded === this.#itemsRead) return;
      const item = this.#results.get(this.#itemsYielded);
      if (item === undefined) {
        await this.changed();
        continue;
      }
      this.#results.delete(this.#itemsYielded);
      this.#itemsYielded += 1;
      const mayResumeReading = this.#itemsRead - this.#itemsYielded === BATCH_WINDOW - 1;
      if (mayResumeReading) this.notify();
      yield item;
    }
  }

  fail(error: unknown): void {
    this.#failure ??= { error };
    this.stop();
  }

  stop(): void {
    this.#stop.abort();
    this.notify();
  }

  changed(): Promise<void> {
    return new Promise((resolve) => this.#waiters.push(resolve));
  }

  notify(): void {
    for (const wake of this.#waiters.splice(0)) wake();
    this.#onChange();
  }
}
