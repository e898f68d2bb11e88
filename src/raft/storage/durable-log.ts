/**
 * Implements `LogStorage` on a `Disk` with group commit: one batch is written at a time, and waiting calls are merged.
 *
 * A batch atomically stores new entries, deletions of replaced entries, and the records described in `batch-record.ts`.
 * After the fsync, the log updates the `end.mark` file, then its in-memory cache, and finally resolves the callers'
 * promises.
 */
import { invariant, messageOf, ZkraftError } from '../../common/index.ts';
import { entryBytes } from '../core/entry-size.ts';
import {
  EMPTY_CONF_STATE,
  type Entry,
  type LogIndex,
  type Snapshot,
  type SnapshotMetadata,
  type Term,
} from '../types.ts';
import {
  ENTRY_RANGE,
  encodeRecord,
  entryKey,
  HEAD_KEY,
  type HeadChange,
  type LogHead,
  linkKey,
  nextHead,
} from './batch-record.ts';
import type { Disk, DiskPut } from './disk.ts';
import type { DiskStallWatch, FreeSpaceGuard } from './disk-guards.ts';
import { encodeMark, slotOf } from './end-mark.ts';
import { decodeEntry, encodeEntry, type StoredEntry } from './entry-codec.ts';
import type { LogAppend, LogIdentity, LogStorage } from './log-storage.ts';
import type { LogTail } from './log-tail.ts';
import { type LogState, StagedBatch } from './staged-batch.ts';
import { toReadError } from './verify-log.ts';

export interface DurableLogOptions {
  /** Maximum size of the recent entries cached in memory. */
  readonly residentBytesMax?: number;
  /** Maximum total size of the older entries that `load` reads into memory for a lagging follower. */
  readonly windowBytesMax?: number;
  /** Stall detector that is notified when each write starts, progresses and finishes. */
  readonly stallWatch?: DiskStallWatch;
  /** Free-space check that runs before each batch. */
  readonly freeSpace?: Pick<FreeSpaceGuard, 'admit'>;
}

/**
 * Size at which a batch stops accepting writes. The limit is large enough for many writes to share one fsync, and small
 * enough not to delay later writes for long.
 */
const BATCH_BYTES_MAX = 4 * 1024 * 1024;
/** Total size of queued writes above which further writes are rejected with `overloaded`. */
const QUEUE_BYTES_MAX = 64 * 1024 * 1024;
const QUEUE_CALLS_MAX = 100_000;
const WINDOW_BYTES_MAX = 4 * 1024 * 1024;

interface QueuedBatch {
  readonly stage: StagedBatch;
  readonly waiters: { readonly resolve: () => void; readonly reject: (error: unknown) => void }[];
}

export class DurableLog implements LogStorage {
  readonly identity: LogIdentity;
  readonly #disk: Disk;
  readonly #tail: LogTail;
  readonly #stallWatch: DiskStallWatch | undefined;
  readonly #freeSpace: Pick<FreeSpaceGuard, 'admit'> | undefined;
  readonly #windowBytesMax: number;
  #head: LogHead;
  /** Queued batches in write order, starting with the batch in progress. */
  #queue: QueuedBatch[] = [];
  #draining: Promise<void> | undefined;
  #writing = false;
  #failure: ZkraftError | undefined;
  #closing: Promise<void> | undefined;
  #window: { readonly from: LogIndex; readonly entries: readonly Entry[] } | undefined;

  /**
   * Wraps an open, verified log. `head` must be the result of `readLog`, and `tail` must be the entry cache that was
   * passed to that call.
   */
  constructor(disk: Disk, identity: LogIdentity, head: LogHead, tail: LogTail, options: DurableLogOptions) {
    this.#disk = disk;
    this.identity = identity;
    this.#head = head;
    this.#tail = tail;
    this.#stallWatch = options.stallWatch;
    this.#freeSpace = options.freeSpace;
    this.#windowBytesMax = options.windowBytesMax ?? WINDOW_BYTES_MAX;
  }

  initialState(): ReturnType<LogStorage['initialState']> {
    return {
      hardState: this.#head.hardState,
      confState: this.#head.snapshots.at(-1)?.confState ?? EMPTY_CONF_STATE,
    };
  }

  firstIndex(): LogIndex {
    return this.#tail.base.index + 1;
  }

  lastIndex(): LogIndex {
    return this.#tail.lastIndex;
  }

  term(index: LogIndex): Term | undefined {
    return this.#tail.term(index);
  }

  snapshot(): Snapshot | undefined {
    const metadata = this.#head.snapshots.at(-1);
    return metadata === undefined || metadata.index === 0 ? undefined : { data: new Uint8Array(0), metadata };
  }

  recordedSnapshots(): readonly SnapshotMetadata[] {
    return this.#head.snapshots;
  }

  entries(lo: LogIndex, hi: LogIndex, bytesMax: number): readonly Entry[] | undefined {
    if (lo < this.firstIndex()) return undefined;
    invariant(
      hi <= this.lastIndex() + 1,
      `requested entries up to ${hi - 1}, but the last index is ${this.lastIndex()}`,
    );
    const found: Entry[] = [];
    let bytes = 0;
    for (let index = lo; index < hi; index += 1) {
      const entry = this.#inMemory(index) ?? this.#fromDisk(index).entry;
      bytes += entryBytes(entry);
      if (bytes > bytesMax && found.length > 0) break;
      found.push(entry);
    }
    return found;
  }

  residentTo(lo: LogIndex): LogIndex {
    const { residentFrom, lastIndex } = this.#tail;
    if (lo >= residentFrom) return Math.max(lo, lastIndex + 1);
    const window = this.#window;
    if (window === undefined || lo < window.from) return lo;
    const windowEnd = window.from + window.entries.length;
    return windowEnd >= residentFrom ? lastIndex + 1 : Math.max(lo, windowEnd);
  }

  async load(lo: LogIndex, hi: LogIndex): Promise<void> {
    const end = Math.min(hi, this.#tail.residentFrom);
    if (lo < this.firstIndex() || lo >= end) return;
    const entries: Entry[] = [];
    let bytes = 0;
    try {
      for await (const [key, value] of this.#disk.scan({ gte: entryKey(lo), lt: entryKey(end) })) {
        const { entry } = decodeEntry(Number(key.slice(1)), value);
        bytes += entryBytes(entry);
        if (entry.index !== lo + entries.length || (entries.length > 0 && bytes > this.#windowBytesMax)) break;
        entries.push(entry);
      }
    } catch (error) {
      throw this.#fail(toReadError(this.#disk.location, error));
    }
    if (entries.length === 0 && lo >= this.firstIndex() && lo < this.#tail.residentFrom) {
      throw this.#fail(toReadError(this.#disk.location, new ZkraftError('log_corrupt', `entry ${lo} is missing`)));
    }
    // Cache the loaded entries only if none of them was replaced or compacted during the read.
    if (entries.every(({ index, term }) => this.#tail.term(index) === term)) this.#window = { from: lo, entries };
  }

  append(write: LogAppend): Promise<void> {
    return this.#enqueue((stage) => stage.append(write));
  }

  recordSnapshot(metadata: SnapshotMetadata): Promise<void> {
    return this.#enqueue((stage) => stage.recordSnapshot(metadata));
  }

  startFrom({ index }: SnapshotMetadata): void {
    const { snapshots, baseIndex } = this.#head;
    invariant(this.#queue.length === 0, 'the starting snapshot cannot change while writes are queued');
    invariant(
      index >= baseIndex && snapshots.some((snapshot) => snapshot.index === index),
      `cannot start from the snapshot at index ${index}: the log has no record of the snapshot or lacks the entries after it`,
    );
    this.#head = { ...this.#head, snapshots: snapshots.filter((snapshot) => snapshot.index <= index) };
  }

  async compact(to: LogIndex): Promise<void> {
    const before = this.#tail.base.index;
    await this.#enqueue((stage) => stage.compact(to));
    if (this.#tail.base.index <= before || this.#failure !== undefined) return;
    const range = { gte: ENTRY_RANGE.gte, lt: entryKey(this.#tail.base.index + 1) };
    await this.#disk.clear(range).catch((error: unknown) => {
      throw this.#fail(this.#writeFailed(error));
    });
  }

  close(): Promise<void> {
    this.#closing ??= this.#shutDown();
    return this.#closing;
  }

  async #shutDown(): Promise<void> {
    await this.#draining;
    try {
      if (this.#failure === undefined) await writeMarks(this.#disk, this.#head, true);
    } finally {
      await this.#disk.close();
    }
  }

  /**
   * Adds a change to the last queued batch. Starts a new batch instead if the queue is empty, or if the last batch is
   * full or already being written.
   */
  #enqueue(change: (stage: StagedBatch) => void): Promise<void> {
    if (this.#failure !== undefined) return Promise.reject(this.#failure);
    if (this.#closing !== undefined) {
      return Promise.reject(new ZkraftError('shutting_down', 'the Raft log is being closed; nothing was written'));
    }
    let batch = this.#queue.at(-1);
    const needsNewBatch =
      batch === undefined || (this.#writing && this.#queue.length === 1) || batch.stage.bytes >= BATCH_BYTES_MAX;
    if (needsNewBatch) batch = { stage: new StagedBatch(batch?.stage ?? this.#state()), waiters: [] };
    invariant(batch !== undefined, 'a batch must be queued or created for each log write');
    const waiting = this.#queue.reduce((sum, { waiters }) => sum + waiters.length, 0);
    const bytes = this.#queue.reduce((sum, { stage }) => sum + stage.bytes, 0);
    if (bytes > QUEUE_BYTES_MAX || waiting >= QUEUE_CALLS_MAX) {
      return Promise.reject(
        new ZkraftError(
          'overloaded',
          `the Raft log write queue is full (${waiting} of ${QUEUE_CALLS_MAX} writes, ${bytes} of ${QUEUE_BYTES_MAX} bytes); nothing was written. Check whether the disk is slow or the process is short of CPU`,
        ),
      );
    }
    try {
      change(batch.stage);
    } catch (error) {
      return Promise.reject(error);
    }
    if (needsNewBatch) this.#queue.push(batch);
    const { waiters } = batch;
    const ended = this.#stallWatch?.begin();
    return new Promise<void>((resolve, reject) => {
      waiters.push({
        resolve: () => {
          ended?.();
          resolve();
        },
        reject: (error) => {
          ended?.();
          reject(error);
        },
      });
      this.#draining ??= this.#drain();
    });
  }

  async #drain(): Promise<void> {
    await Promise.resolve();
    for (let batch = this.#queue[0]; batch !== undefined; batch = this.#queue[0]) {
      this.#writing = true;
      try {
        if (this.#failure !== undefined) throw this.#failure;
        await this.#freeSpace?.admit(batch.stage.bytes);
        await this.#write(batch.stage);
        this.#queue.shift();
        // Make the next batch refer to the durable state instead of this batch. Otherwise, each batch would keep all
        // earlier batches in memory.
        this.#queue[0]?.stage.rebase(this.#state());
        for (const waiter of batch.waiters) waiter.resolve();
      } catch (error) {
        const isDiskFull = error instanceof ZkraftError && error.code === 'disk_full';
        const reason = isDiskFull ? error : this.#fail(this.#writeFailed(error));
        // Reject the queued batches too, because they were validated against the result of the failed batch.
        for (const { waiters } of this.#queue.splice(0)) for (const waiter of waiters) waiter.reject(reason);
      }
      this.#writing = false;
    }
    this.#draining = undefined;
  }

  async #write(stage: StagedBatch): Promise<void> {
    const { entries, resetTo } = stage;
    const first = entries[0]?.index ?? stage.lastIndex + 1;
    // Each entry's CRC includes the CRC of the previous entry. If a snapshot replaces the log, there is no previous
    // entry, so use 0.
    const crcBefore = (index: LogIndex): number => (resetTo === undefined ? this.#crcAt(index) : 0);
    let crc = crcBefore(first - 1);
    const puts: DiskPut[] = [];
    const crcs = entries.map((entry) => {
      const encoded = encodeEntry(entry, crc);
      puts.push({ key: entryKey(entry.index), value: encoded.bytes });
      ({ crc } = encoded);
      return crc;
    });
    for (let index = stage.lastIndex + 1; index <= this.#tail.lastIndex; index += 1) {
      puts.push({ key: entryKey(index), value: undefined });
    }
    const { baseIndex } = stage;
    const baseCrc = baseIndex >= first ? (crcs[baseIndex - first] ?? 0) : crcBefore(baseIndex);
    const change: HeadChange = {
      hardState: stage.hardState,
      baseIndex,
      baseTerm: stage.term(baseIndex) ?? 0,
      baseCrc,
      lastIndex: stage.lastIndex,
      lastCrc: crc,
      snapshots: stage.snapshots,
    };
    const { head, link } = nextHead(this.#head, this.identity, change);
    puts.push({ key: HEAD_KEY, value: encodeRecord(head) });
    puts.push({ key: linkKey(link.sequence), value: encodeRecord(link) });
    await this.#disk.write(puts);
    this.#stallWatch?.progressed();
    const mark = { sequence: head.sequence, digest: head.digest, closed: false };
    await this.#disk.writeMark(slotOf(mark), encodeMark(mark), false);
    this.#stallWatch?.progressed();
    this.#head = head;
    const window = this.#window;
    if (resetTo !== undefined || (window !== undefined && first < window.from + window.entries.length)) {
      this.#window = undefined;
    }
    if (resetTo !== undefined) this.#tail.reset({ index: resetTo.index, term: resetTo.term, crc: 0 });
    if (entries.length > 0) this.#tail.truncate(first - 1);
    entries.forEach((entry, i) => {
      this.#tail.push(entry, crcs[i] ?? 0);
    });
    this.#tail.compact({ index: head.baseIndex, term: head.baseTerm, crc: head.baseCrc });
  }

  #crcAt(index: LogIndex): number {
    return this.#tail.crc(index) ?? this.#fromDisk(index).crc;
  }

  #inMemory(index: LogIndex): Entry | undefined {
    return this.#tail.resident(index) ?? this.#window?.entries[index - this.#window.from];
  }

  #fromDisk(index: LogIndex): StoredEntry {
    try {
      const bytes = this.#disk.get(entryKey(index));
      if (bytes === undefined) throw new ZkraftError('log_corrupt', `entry ${index} is missing`);
      const stored = decodeEntry(index, bytes);
      // Check the term too. LevelDB could return an outdated version of the entry, which would have a valid checksum.
      if (stored.entry.term !== this.#tail.term(index)) {
        throw new ZkraftError(
          'log_corrupt',
          `entry ${index} has term ${stored.entry.term}, expected ${this.#tail.term(index)}`,
        );
      }
      return stored;
    } catch (error) {
      throw this.#fail(toReadError(this.#disk.location, error));
    }
  }

  #state(): LogState {
    return {
      hardState: this.#head.hardState,
      baseIndex: this.#tail.base.index,
      lastIndex: this.#tail.lastIndex,
      snapshots: this.#head.snapshots,
      term: (index) => this.#tail.term(index),
    };
  }

  #writeFailed(error: unknown): ZkraftError {
    if (error instanceof ZkraftError && (error.code === 'log_corrupt' || error.code === 'log_write_failed'))
      return error;
    return new ZkraftError(
      'log_write_failed',
      `a write to the Raft log in ${this.#disk.location} failed (${messageOf(error)}); ` +
        'the data may or may not be on disk, so this node must stop',
      { cause: error, remedy: 'check the disk, then restart the node' },
    );
  }

  /** Records the first fatal error and returns it. All later writes reject with that error. */
  #fail(error: ZkraftError): ZkraftError {
    this.#failure ??= error;
    return this.#failure;
  }
}

/** Writes and syncs both slots of the `end.mark` file. Called when the log is created, opened or closed cleanly. */
export async function writeMarks(disk: Disk, head: LogHead, closed: boolean): Promise<void> {
  const bytes = encodeMark({ sequence: head.sequence, digest: head.digest, closed });
  // Sync the slots one at a time, so that a crash can tear at most one of them.
  for (const slot of [0, 1] as const) await disk.writeMark(slot, bytes, true);
}
