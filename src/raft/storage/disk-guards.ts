/** Guards against full and stalled disks. */
import { formatBytes, freeDiskBytes, ZkraftError } from '../../common/index.ts';

export interface FreeSpaceOptions {
  /** Path of the Raft directory. */
  readonly location: string;
  /** Free space below which appends are rejected. */
  readonly freeBytesMin?: number;
  readonly probeIntervalMs?: number;
  /** Returns the available bytes. The default queries the file system. */
  readonly probe?: () => Promise<number>;
  /** A monotonic clock, in milliseconds. */
  readonly now: () => number;
}

/**
 * Default minimum free space. This reserve leaves room for LevelDB compaction and a snapshot, and gives an operator
 * time to react.
 */
const FREE_BYTES_MIN = 512 * 1024 * 1024;
const PROBE_INTERVAL_MS = 1_000;
/**
 * Estimated bytes written to disk for each byte of a log entry. LevelDB writes the entry to its write-ahead log, then
 * to a table file, and again during compaction.
 */
const WRITE_AMPLIFICATION = 4;

/**
 * Rejects log entries and snapshot data before the disk fills up, because a failed log write stops the node.
 *
 * `admit` measures free space again after `probeIntervalMs`, or sooner if recent writes may have used a quarter of the
 * space above `freeBytesMin`. Votes, snapshot metadata and compaction are always allowed: these writes are small, and
 * compaction frees space.
 */
export class FreeSpaceGuard {
  readonly #location: string;
  readonly #freeBytesMin: number;
  readonly #probeIntervalMs: number;
  readonly #probe: () => Promise<number>;
  readonly #now: () => number;
  #freeBytes = 0;
  #probedMs = Number.NEGATIVE_INFINITY;
  #writtenBytes = 0;

  constructor(options: FreeSpaceOptions) {
    this.#location = options.location;
    this.#freeBytesMin = options.freeBytesMin ?? FREE_BYTES_MIN;
    this.#probeIntervalMs = options.probeIntervalMs ?? PROBE_INTERVAL_MS;
    this.#probe = options.probe ?? (() => freeDiskBytes(options.location));
    this.#now = options.now;
  }

  /** True if the estimated free space is below `freeBytesMin` or has not been measured yet. Performs no I/O. */
  get isLow(): boolean {
    return this.spareBytes < 0;
  }

  /** Estimated free space above `freeBytesMin`. Performs no I/O. */
  get spareBytes(): number {
    return this.#freeBytes - this.#writtenBytes - this.#freeBytesMin;
  }

  /**
   * Accounts for a write of `bytes`. Rejects with `disk_full` if the write could leave less than `freeBytesMin` free.
   */
  async admit(bytes: number): Promise<void> {
    if (bytes === 0) return;
    const cost = bytes * WRITE_AMPLIFICATION;
    const margin = this.#freeBytes - this.#freeBytesMin;
    const isStale = this.#now() - this.#probedMs >= this.#probeIntervalMs;
    if (isStale || this.#writtenBytes + cost > margin / 4) {
      this.#freeBytes = await this.#probe();
      this.#probedMs = this.#now();
      this.#writtenBytes = 0;
    }
    if (this.#freeBytes - this.#writtenBytes - cost < this.#freeBytesMin) {
      throw new ZkraftError(
        'disk_full',
        `${this.#location} has ${formatBytes(this.#freeBytes)} free, and the Raft log must leave at least ` +
          `${formatBytes(this.#freeBytesMin)} free; nothing was written. Free disk space or move the directory to a larger disk`,
        { field: 'raft_dir' },
      );
    }
    this.#writtenBytes += cost;
  }
}

export type StallVerdict =
  /** No write is overdue. */
  | 'healthy'
  /** The node must step down if it is the leader, and must not campaign. */
  | 'step-down'
  /** The node must exit, so that an operator or supervisor notices the failure. */
  | 'exit';

export interface DiskStallOptions {
  readonly electionTimeoutMs: number;
  readonly exitAfterMs?: number;
  /** A monotonic clock, in milliseconds. */
  readonly now: () => number;
}

const ELECTION_TIMEOUTS = 2;
/** By default, the node exits after a stall of this length or of four election timeouts, whichever is longer. */
const EXIT_AFTER_MS = 10_000;
/**
 * Number of ticks that a disk operation must outlast before the disk is blamed. The event loop polls for I/O between two
 * ticks, but the first poll can come before even a fast disk has finished.
 */
const OPERATION_TICKS_MIN = 3;

/**
 * Detects a stalled disk from the age of the oldest unfinished write, including queued writes. A leader that cannot
 * write must step down, because its heartbeats would otherwise prevent the election of a working leader.
 *
 * The node calls `verdict` on every tick. A long gap between calls means that the process was paused and could not
 * receive I/O completions, so the gap does not count as stall time. Shorter gaps delay writes too: a write waits for the
 * batch before it, and each disk operation of a batch needs an iteration of the event loop. A stall therefore begins only
 * if the disk has also finished no operation for `OPERATION_TICKS_MIN` ticks. It lasts until no write is overdue.
 */
export class DiskStallWatch {
  readonly #stepDownAfterMs: number;
  readonly #exitAfterMs: number;
  readonly #now: () => number;
  #lastCheckMs: number | undefined;
  /** Start times of unfinished writes, oldest first. */
  readonly #startTimesMs = new Map<number, number>();
  #next = 0;
  /** Ticks for which the current disk operation has been running. */
  #operationTicks = 0;
  #isStalled = false;

  constructor(options: DiskStallOptions) {
    this.#stepDownAfterMs = options.electionTimeoutMs * ELECTION_TIMEOUTS;
    this.#exitAfterMs = options.exitAfterMs ?? Math.max(EXIT_AFTER_MS, 2 * this.#stepDownAfterMs);
    this.#now = options.now;
  }

  /** Records the start of a write. Call the returned function when the write finishes. */
  begin(): () => void {
    const id = this.#next;
    this.#next += 1;
    this.#startTimesMs.set(id, this.#now());
    return () => {
      this.#startTimesMs.delete(id);
    };
  }

  /** Records that a disk operation has finished. */
  progressed(): void {
    this.#operationTicks = 0;
  }

  /** Age of the oldest unfinished write, or 0 if there is none. */
  get oldestWaitMs(): number {
    // A Map iterates in insertion order, so the first value is the oldest.
    for (const startMs of this.#startTimesMs.values()) return this.#now() - startMs;
    return 0;
  }

  verdict(): StallVerdict {
    const nowMs = this.#now();
    const sinceCheckMs = nowMs - (this.#lastCheckMs ?? nowMs);
    this.#lastCheckMs = nowMs;
    if (sinceCheckMs > this.#stepDownAfterMs) {
      for (const [id, startMs] of this.#startTimesMs)
        this.#startTimesMs.set(id, Math.min(nowMs, startMs + sinceCheckMs));
    }
    const waitMs = this.oldestWaitMs;
    this.#operationTicks = this.#startTimesMs.size === 0 ? 0 : this.#operationTicks + 1;
    this.#isStalled =
      waitMs > this.#stepDownAfterMs && (this.#isStalled || this.#operationTicks >= OPERATION_TICKS_MIN);
    if (!this.#isStalled) return 'healthy';
    return waitMs > this.#exitAfterMs ? 'exit' : 'step-down';
  }
}
