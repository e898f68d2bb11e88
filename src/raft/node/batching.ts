/** Delays proposals and commit notifications briefly, so that they can share disk writes and messages. */

import type { RawNode } from '../core/index.ts';
import type { Runtime } from './ports.ts';

/**
 * Maximum delay of a proposal. Deferrable proposals record events for which this delay is negligible, such as a worker
 * starting a task. Other proposals wait so long only if commits take as long.
 */
const DEFER_MS = 20;

/**
 * Schedules the flush of queued proposals and reads to the core. Entries that are flushed together can share one disk
 * write on each node and one message to each follower.
 */
export class ProposalBatcher {
  readonly #runtime: Pick<Runtime, 'after'>;
  readonly #requestFlush: () => void;
  #isFlushPending = false;
  #awaitsApply = false;
  #cancelTimer: (() => void) | undefined;

  /** `requestFlush` must schedule a driver iteration that passes all queued proposals and reads to the core. */
  constructor(runtime: Pick<Runtime, 'after'>, requestFlush: () => void) {
    this.#runtime = runtime;
    this.#requestFlush = requestFlush;
  }

  /** Flushes on the next driver iteration. */
  flushNow(): void {
    if (this.#isFlushPending) return;
    this.#isFlushPending = true;
    this.#awaitsApply = false;
    this.stop();
    this.#requestFlush();
  }

  /** Flushes after 20 ms, unless another flush happens first. */
  flushSoon(): void {
    if (!this.#isFlushPending) this.#cancelTimer ??= this.#runtime.after(DEFER_MS, () => this.flushNow());
  }

  /**
   * Flushes once the earlier proposals have been applied, or after 20 ms. Most of the cost of a commit is for its
   * messages and writes, whatever they hold, so a busy leader collects the next batch while it commits one.
   */
  flushAfterApply(): void {
    if (this.#isFlushPending) return;
    this.#awaitsApply = true;
    this.flushSoon();
  }

  /** Reports that all flushed proposals have been applied. */
  applied(): void {
    if (this.#awaitsApply) this.flushNow();
  }

  /** Clears the pending flush request. The driver calls this just before it flushes. */
  flushed(): void {
    this.#isFlushPending = false;
  }

  stop(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
  }
}

export interface CommitNotifierOptions {
  readonly runtime: Pick<Runtime, 'after'>;
  /** Maximum delay of a commit notification; 0 disables the delay. */
  readonly commitTimeoutMs: number;
  /** Runs `work` in a driver iteration. */
  readonly enqueue: (work: (core: Pick<RawNode, 'broadcastCommit'>) => void) => void;
}

/**
 * Limits how long the leader delays sending a new commit index. Under load the next append message carries the index,
 * so the core sends no separate message. If followers still need the index after `commitTimeoutMs`, this class makes
 * the core send it.
 */
export class CommitNotifier {
  readonly #options: CommitNotifierOptions;
  #cancelTimer: (() => void) | undefined;

  constructor(options: CommitNotifierOptions) {
    this.#options = options;
  }

  /**
   * Starts the `commitTimeoutMs` timer if the leader has a new commit index that it has not sent to its followers, and
   * cancels it once an append or a heartbeat has carried the index. The driver calls this in every iteration.
   */
  poll(core: Pick<RawNode, 'holdsCommit'>): void {
    const { runtime, commitTimeoutMs, enqueue } = this.#options;
    if (commitTimeoutMs === 0 || !core.holdsCommit) {
      this.stop();
      return;
    }
    this.#cancelTimer ??= runtime.after(commitTimeoutMs, () => {
      this.#cancelTimer = undefined;
      enqueue((inner) => inner.broadcastCommit());
    });
  }

  stop(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
  }
}
