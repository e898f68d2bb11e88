/**
 * Configures the Raft core for a running node and provides the core's view of the log.
 *
 * The view differs from the stored log in two ways. First, the view loads old entries for a lagging peer
 * asynchronously. Second, if the latest snapshot omits a current member, the view hides that snapshot and requests a
 * new one, because the omitted member would reject the snapshot.
 */

import type { Logger } from '../../common/index.ts';
import { RawNode, type StorageView } from '../core/index.ts';
import { idsOf } from '../membership/members.ts';
import type { LogStorage } from '../storage/index.ts';
import type { ConfState, LogIndex, NodeId, Snapshot } from '../types.ts';
import type { Runtime } from './ports.ts';
import type { ReplicatedState } from './replicated-state.ts';

/**
 * Minimum number of ticks for which a follower waits to hear from its leader before it campaigns. Random jitter adds 0
 * to 9 ticks. The leader sends a heartbeat on every tick.
 */
export const ELECTION_TICKS = 10;
export const READS_MAX = 10_000;

export interface CoreSettings<Result> {
  readonly id: NodeId;
  readonly log: LogStorage;
  /** State that has already been restored from the log's snapshot. */
  readonly state: ReplicatedState<Result>;
  readonly runtime: Runtime;
  readonly maxMessageBytes: number;
  /** Maximum number of entries in one message to a follower. */
  readonly maxAppendEntries: number;
  /**
   * Maximum time for which the leader delays sending a new commit index, so that an append can carry the index. The
   * value 0 disables the delay.
   */
  readonly commitTimeoutMs: number;
  readonly logger: Logger;
}

/**
 * Creates a Raft core with asynchronous storage writes. The core's defaults apply: pre-vote and check-quorum are
 * enabled, reads use ReadIndex, and followers do not forward proposals.
 */
export function createCore<Result>(
  options: CoreSettings<Result>,
  readAhead: Pick<ReadAhead, 'isLoaded'>,
  requestSnapshot: () => void,
  isTransferring: () => boolean,
): RawNode {
  const { id, log, state, runtime, maxMessageBytes, maxAppendEntries, commitTimeoutMs, logger } = options;
  return new RawNode({
    id,
    storage: coreView({ log, readAhead, confState: () => state.confState, requestSnapshot }),
    electionTicks: ELECTION_TICKS,
    heartbeatTicks: 1,
    jitterTicks: (ticks) => Math.floor(runtime.random() * ticks),
    applied: state.appliedIndex,
    asyncStorageWrites: true,
    maxMessageBytes,
    maxMessageEntries: maxAppendEntries,
    holdCommits: commitTimeoutMs > 0,
    maxPendingReads: READS_MAX,
    logger: (level, text) => {
      // The core logs several info lines per election. Log them at debug level, because the driver already logs role
      // changes. A leadership transfer reports its own failure, which is expected if the whole cluster is stopping.
      const isRoutine = level === 'info' || (level === 'warn' && isTransferring());
      const mappedLevel = isRoutine ? 'debug' : level;
      if (logger.isLevelEnabled(mappedLevel)) logger[mappedLevel]({}, text());
    },
  });
}

interface CoreViewOptions {
  readonly log: LogStorage;
  readonly readAhead: Pick<ReadAhead, 'isLoaded'>;
  readonly confState: () => ConfState;
  /**
   * Requests a newer snapshot. The Raft core calls this in the middle of an operation, so the callback must not call
   * the core.
   */
  readonly requestSnapshot: () => void;
}

function coreView({ log, readAhead, confState, requestSnapshot }: CoreViewOptions): StorageView {
  return {
    initialState: () => log.initialState(),
    entries: (lo, hi, bytesMax) => {
      // Return only entries that are in memory, to avoid a blocking disk read. If entry `lo` itself is not in memory,
      // as during replay after a restart, read from the disk anyway.
      const end = Math.min(hi, log.residentTo(lo));
      return log.entries(lo, end > lo ? end : hi, bytesMax);
    },
    isLoaded: (lo) => readAhead.isLoaded(lo),
    term: (index) => log.term(index),
    firstIndex: () => log.firstIndex(),
    lastIndex: () => log.lastIndex(),
    snapshot: (): Snapshot | undefined => {
      const newest = log.snapshot();
      const included = new Set(newest === undefined ? [] : idsOf(newest.metadata.confState));
      if (newest !== undefined && idsOf(confState()).every((id) => included.has(id))) return newest;
      requestSnapshot();
      return undefined;
    },
  };
}

export interface ReadAheadOptions {
  readonly log: Pick<LogStorage, 'firstIndex' | 'lastIndex' | 'residentTo' | 'load'>;
  /** Runs `work` in a driver iteration. `retryPeers` makes the core try again to send entries to lagging peers. */
  readonly enqueue: (work: (retryPeers: () => void) => void) => void;
  readonly failed: (error: unknown) => void;
}

/**
 * Loads old entries into memory for lagging peers, so that disk reads do not block heartbeats.
 *
 * If the entries that a peer needs are not in memory, the core sends no entries to that peer until this class has
 * loaded the missing range. The log caches only one range of old entries at a time, so requests are served in FIFO
 * order.
 */
export class ReadAhead {
  readonly #options: ReadAheadOptions;
  /** First log index of each range that a lagging peer needs loaded from disk, oldest request first. */
  #requests: LogIndex[] = [];
  #isLoading = false;

  constructor(options: ReadAheadOptions) {
    this.#options = options;
  }

  /** Returns whether the core can read from this index without disk I/O. If not, queues a load. */
  isLoaded(from: LogIndex): boolean {
    const { log } = this.#options;
    // Report a compacted index as loaded, so that the core finds the entry missing and sends a snapshot instead.
    if (from < log.firstIndex() || log.residentTo(from) > from) return true;
    if (!this.#requests.includes(from)) this.#requests.push(from);
    this.#loadNext();
    return false;
  }

  #loadNext(): void {
    if (this.#isLoading) return;
    const from = this.#requests.shift();
    if (from === undefined) return;
    const { log, enqueue, failed } = this.#options;
    this.#isLoading = true;
    log.load(from, log.lastIndex() + 1).then(() => enqueue((retryPeers) => this.#loaded(retryPeers)), failed);
  }

  /** Lets the core send the entries that were just loaded, before the next load replaces them in memory. */
  #loaded(retryPeers: () => void): void {
    const previous = this.#requests;
    this.#requests = [];
    retryPeers();
    const repeated = new Set(this.#requests);
    // Drop the load requests that the core did not repeat during `retryPeers`. The peers that needed those entries have
    // caught up, or replication to them is paused.
    const stillWaiting = previous.filter((from) => repeated.delete(from));
    this.#requests = [...stillWaiting, ...repeated];
    this.#isLoading = false;
    this.#loadNext();
  }
}
