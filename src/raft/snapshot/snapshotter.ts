/**
 * Creates local snapshots and compacts the log.
 *
 * The state is captured between two entries, and then encoded and written piece by piece. Each write lets the event loop
 * run. For crash safety the order is: sync the file, record it in the log together with the commit index, compact the
 * log, and delete unreferenced files.
 */
import { type Logger, ZkraftError } from '../../common/index.ts';
import type { NodeObserver, Runtime } from '../node/ports.ts';
import type { ReplicatedState } from '../node/replicated-state.ts';
import { type LogStorage, SNAPSHOT_CHUNK_BYTES, type SnapshotStore } from '../storage/index.ts';
import type { SnapshotMetadata } from '../types.ts';
import type { CatchUps } from './catch-ups.ts';
import { readImage } from './image.ts';

export interface SnapshotterOptions<Result> {
  readonly log: LogStorage;
  readonly store: SnapshotStore;
  readonly state: ReplicatedState<Result>;
  readonly policy: SnapshotPolicy;
  readonly runtime: Runtime;
  readonly observer: NodeObserver;
  readonly logger: Logger;
  readonly flushCommit: () => Promise<void> | undefined;
  readonly catchUps: Pick<CatchUps, 'limit'>;
  /** Runs `work` in a driver iteration. */
  readonly enqueue: (work: () => void) => void;
  readonly failed: (error: unknown) => void;
}

const RETRY_MS = 10_000;

export class Snapshotter<Result> {
  readonly #options: SnapshotterOptions<Result>;
  #index: number;
  #lastAttemptMs: number;
  #inProgress: Promise<void> | undefined;
  /** Earliest time for the next attempt after a failure. */
  #notBeforeMs = 0;
  /** True if a peer needs a newer snapshot than the latest one. */
  #isRequested = false;
  #installs = 0;

  constructor(options: SnapshotterOptions<Result>) {
    this.#options = options;
    this.#index = options.log.recordedSnapshots().at(-1)?.index ?? 0;
    this.#lastAttemptMs = options.runtime.now();
  }

  /** Index of the latest snapshot. */
  get index(): number {
    return this.#index;
  }

  async settled(): Promise<void> {
    await this.#inProgress;
  }

  /**
   * Requests a snapshot, which a later `poll` starts. The Raft core calls this method in the middle of an operation, so
   * the method only sets a flag.
   */
  requestSnapshot(): void {
    this.#isRequested = true;
  }

  /**
   * Starts a snapshot that is due under the policy. Also starts a requested snapshot, provided that entries have been
   * applied since the last snapshot. Does nothing while a snapshot is being created or installed, or during the retry
   * delay after a failure.
   */
  poll(): void {
    const { state, policy, runtime } = this.#options;
    if (this.#inProgress !== undefined || this.#installs > 0 || runtime.now() < this.#notBeforeMs) return;
    const { appliedIndex } = state;
    const sinceLastMs = runtime.now() - this.#lastAttemptMs;
    const isDue = isSnapshotDue(policy, { appliedIndex, snapshotIndex: this.#index, sinceLastMs });
    if (!isDue && !(this.#isRequested && appliedIndex > this.#index)) return;
    this.#isRequested = false;
    this.#inProgress = this.#create().finally(() => {
      this.#inProgress = undefined;
      this.#isRequested = false;
      this.#lastAttemptMs = runtime.now();
    });
  }

  /** Suspends local snapshots until a snapshot from the leader has been installed. */
  installStarted(): void {
    this.#installs += 1;
  }

  installed({ index }: SnapshotMetadata): void {
    const { log, store, failed } = this.#options;
    this.#installs -= 1;
    this.#index = Math.max(this.#index, index);
    store.keepOnly(log.recordedSnapshots()).catch(failed);
  }

  load(metadata: SnapshotMetadata): Promise<Uint8Array> {
    return readImage(this.#options.store, metadata);
  }

  async #create(): Promise<void> {
    const { state, runtime, observer, logger, failed } = this.#options;
    const startMs = runtime.now();
    try {
      const { metadata, pieces } = state.snapshot();
      const bytes = await this.#write(metadata, pieces);
      if (await this.#record(metadata)) {
        observer.snapshotted?.(runtime.now() - startMs, bytes);
        logger.debug({ index: metadata.index, bytes }, 'snapshot created');
      }
    } catch (error) {
      const { code, message } = ZkraftError.from(error);
      if (code === 'disk_full' || code === 'overloaded' || code === 'artifact_too_large' || code === 'shutting_down') {
        this.#notBeforeMs = runtime.now() + RETRY_MS;
        logger.error({ code, reason: message }, 'could not create a Raft snapshot; will retry');
      } else failed(error);
    }
  }

  async #write(metadata: SnapshotMetadata, pieces: Iterable<Uint8Array>): Promise<number> {
    const writer = await this.#options.store.create(metadata);
    let bytes = 0;
    for (const piece of pieces) {
      bytes += piece.length;
      for (let at = 0; at < piece.length; at += SNAPSHOT_CHUNK_BYTES) {
        await writer.write(piece.subarray(at, at + SNAPSHOT_CHUNK_BYTES));
      }
    }
    await writer.finish();
    return bytes;
  }

  /**
   * Records a local snapshot and compacts the log. Returns false if the local snapshot has been superseded by a
   * snapshot from the leader.
   */
  async #record(metadata: SnapshotMetadata): Promise<boolean> {
    const { log, store, enqueue, flushCommit } = this.#options;
    const recorded = await new Promise<boolean>((resolve, reject) => {
      enqueue(() => {
        const isSuperseded = this.#installs > 0 || metadata.index <= this.#index;
        if (isSuperseded || log.term(metadata.index) !== metadata.term) return resolve(false);
        const flushed = flushCommit() ?? Promise.resolve();
        Promise.all([flushed, log.recordSnapshot(metadata)]).then(() => resolve(true), reject);
      });
    });
    if (recorded) {
      this.#index = metadata.index;
      await this.#compact();
    }
    await store.keepOnly(log.recordedSnapshots());
    return recorded;
  }

  async #compact(): Promise<void> {
    const { log, state, policy, enqueue, catchUps } = this.#options;
    await new Promise<void>((resolve, reject) => {
      enqueue(() => {
        const oldestSnapshotIndex = log.recordedSnapshots()[0]?.index ?? 0;
        const { appliedIndex } = state;
        const to = catchUps.limit(compactTo(policy, { appliedIndex, oldestSnapshotIndex }));
        if (to < log.firstIndex()) resolve();
        else log.compact(to).then(resolve, reject);
      });
    });
  }
}

/**
 * Settings for when to take a snapshot and how many entries to retain. Retained entries let a slightly lagging follower
 * catch up from the log, which is cheaper than a snapshot transfer (safety rule 4 in ../README.md).
 */
export interface SnapshotPolicy {
  readonly intervalMs: number;
  /** A new snapshot is due when this many entries have been applied since the last snapshot. */
  readonly threshold: number;
  /** Minimum number of applied entries that compaction leaves in the log. */
  readonly trailingEntries: number;
}

export const TRAILING_ENTRIES = 10_240;

export function isSnapshotDue(
  policy: SnapshotPolicy,
  state: { readonly appliedIndex: number; readonly snapshotIndex: number; readonly sinceLastMs: number },
): boolean {
  const newEntries = state.appliedIndex - state.snapshotIndex;
  return newEntries >= policy.threshold || (newEntries > 0 && state.sinceLastMs >= policy.intervalMs);
}

/** Returns the highest index that may be compacted, or a value of zero or less if no entry may be compacted. */
export function compactTo(
  policy: SnapshotPolicy,
  state: {
    readonly appliedIndex: number;
    /** Index of the oldest recorded snapshot, which is the fallback if the newest one is damaged. */
    readonly oldestSnapshotIndex: number;
  },
): number {
  return Math.min(state.appliedIndex - policy.trailingEntries, state.oldestSnapshotIndex);
}
