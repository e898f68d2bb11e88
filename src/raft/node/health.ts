/** Failure detection: stalled and full disks, silent peers, and a leader whose process has exited. */
import { type Logger, ZkraftError } from '../../common/index.ts';
import type { RawNode, SoftState } from '../core/index.ts';
import type { DiskStallWatch, FreeSpaceGuard } from '../storage/index.ts';
import { NO_NODE, type NodeId } from '../types.ts';
import { ELECTION_TICKS } from './core-view.ts';
import type { Runtime } from './ports.ts';
import type { ReplicatedState } from './replicated-state.ts';

export interface DiskHealthOptions {
  readonly stall: Pick<DiskStallWatch, 'verdict' | 'oldestWaitMs'>;
  /** Checks the free disk space. Without this guard, a full disk causes a failed write, which stops the node. */
  readonly freeSpace: Pick<FreeSpaceGuard, 'isLow' | 'spareBytes' | 'admit'> | undefined;
  readonly logger: Logger;
}

const SPACE_CHECK_TICKS = 10;

/**
 * Checks for a stalled disk on every tick, and for free space every ten ticks (safety rule 3 in ../README.md).
 *
 * While `DiskStallWatch` reports a stall, the node neither leads nor campaigns. If the stall persists, the node stops.
 * When the disk is nearly full, a leader rejects proposals and a follower drops incoming entries.
 */
export class DiskHealth {
  readonly #options: DiskHealthOptions;
  #isStalled = false;
  #ticks = 0;

  constructor(options: DiskHealthOptions) {
    this.#options = options;
  }

  /** Refreshes the free-space estimate. With a free-space guard, `isFull` is true until the first check completes. */
  async checkFreeSpace(): Promise<void> {
    await this.#options.freeSpace?.admit(1).catch(() => {});
  }

  get isFull(): boolean {
    return this.#options.freeSpace?.isLow === true;
  }

  /** Returns false while the disk is stalled. Throws `log_write_failed` when the node must stop. */
  mayLead(): boolean {
    const { stall, logger } = this.#options;
    this.#ticks += 1;
    if (this.#ticks % SPACE_CHECK_TICKS === 0) void this.checkFreeSpace();
    const verdict = stall.verdict();
    const waitMs = Math.round(stall.oldestWaitMs);
    if (verdict === 'exit') {
      throw new ZkraftError(
        'log_write_failed',
        `a disk write has been stalled for ${waitMs} ms, so this node is stopping`,
        { remedy: 'check the disk that holds the Raft log, then restart the node' },
      );
    }
    const isStalled = verdict === 'step-down';
    if (isStalled && !this.#isStalled)
      logger.error(
        { wait_ms: waitMs },
        'a write to the Raft log has stalled; this node will not act as leader or start elections until the disk recovers',
      );
    if (!isStalled && this.#isStalled) logger.warn({}, 'writes to the Raft log are no longer stalled');
    this.#isStalled = isStalled;
    return !isStalled;
  }

  diskFullError(): ZkraftError | undefined {
    if (!this.isFull) return undefined;
    return new ZkraftError('disk_full', 'the disk that holds the Raft log is nearly full', {
      remedy: 'free up space and retry',
    });
  }
}

export interface FullDiskHandoverOptions {
  /** True if this node is the leader and no transfer or membership change is in progress. */
  readonly mayHandOver: () => boolean;
  readonly isFull: () => boolean;
  readonly self: NodeId;
  readonly voters: () => readonly NodeId[];
  readonly probeReplication: () => Promise<ReadonlySet<NodeId>>;
  /** Transfers leadership and resolves to the name of the new leader. */
  readonly handOver: (to: NodeId) => Promise<string>;
  readonly now: () => number;
  readonly logger: Logger;
}

const RETRY_MS = 60_000;

/**
 * Transfers leadership when the leader's disk is nearly full. Such a leader rejects proposals but keeps sending
 * heartbeats, so no election would replace it.
 *
 * A follower with a nearly full disk stores no new entries. The leader therefore attempts a transfer only if the
 * other voters can form a quorum without this node.
 */
export class FullDiskHandover {
  readonly #options: FullDiskHandoverOptions;
  #notBeforeMs = 0;

  constructor(options: FullDiskHandoverOptions) {
    this.#options = options;
  }

  /** Attempts a transfer if one is needed, at most once a minute. Never rejects. */
  async poll(): Promise<void> {
    const { mayHandOver, isFull, self, voters, probeReplication, handOver, now, logger } = this.#options;
    if (!isFull() || now() < this.#notBeforeMs || !mayHandOver() || voters().length < 2) return;
    this.#notBeforeMs = now() + RETRY_MS;
    try {
      const storing = await probeReplication();
      const others = voters().filter((id) => id !== self && storing.has(id));
      const [to] = others;
      if (to === undefined || others.length <= voters().length / 2) {
        logger.error(
          {},
          "the leader's disk is nearly full, and the other voters cannot form a quorum to take over; writes are rejected until disk space is freed",
        );
        return;
      }
      logger.warn(
        { to: await handOver(to) },
        "transferred leadership because this node's disk is nearly full; free up disk space",
      );
    } catch (error) {
      logger.error(
        { reason: ZkraftError.from(error).message },
        "this node's disk is nearly full, and the attempt to transfer leadership failed; free up disk space",
      );
    }
  }
}

interface ActivePeriod {
  /** Time of the peer's first message, or of its first message after the latest silence longer than `gapMsMax`. */
  sinceMs: number;
  lastMs: number;
}

/** Maximum number of tracked peers. The limit is far above any real cluster size. */
const PEERS_MAX = 1_024;

/**
 * Tracks when this node last received a message from each peer, and how long each peer has been continuously active.
 * Learner promotion needs that duration, which the core cannot provide: the core resets its own activity flags at every
 * quorum check.
 */
export class PeerActivity {
  readonly #gapMsMax: number;
  readonly #byId = new Map<NodeId, ActivePeriod>();

  /** `gapMsMax` is the longest silence after which a peer still counts as active. */
  constructor(gapMsMax: number) {
    this.#gapMsMax = gapMsMax;
  }

  recordMessage(id: NodeId, nowMs: number): void {
    const period = this.#byId.get(id);
    if (period === undefined) {
      if (this.#byId.size < PEERS_MAX) this.#byId.set(id, { sinceMs: nowMs, lastMs: nowMs });
    } else {
      if (nowMs - period.lastMs > this.#gapMsMax) period.sinceMs = nowMs;
      period.lastMs = nowMs;
    }
  }

  isActive(id: NodeId, nowMs: number): boolean {
    const period = this.#byId.get(id);
    return period !== undefined && nowMs - period.lastMs <= this.#gapMsMax;
  }

  /** Returns how long the peer has been continuously active, or 0 if it is inactive. */
  activeForMs(id: NodeId, nowMs: number): number {
    return this.isActive(id, nowMs) ? nowMs - (this.#byId.get(id)?.sinceMs ?? nowMs) : 0;
  }

  silentForMs(id: NodeId, nowMs: number): number | undefined {
    const period = this.#byId.get(id);
    return period === undefined ? undefined : nowMs - period.lastMs;
  }

  /** Discards the peers that are not in `ids`, so that former members do not accumulate. */
  keepOnly(ids: readonly NodeId[]): void {
    const kept = new Set(ids);
    for (const id of this.#byId.keys()) if (!kept.has(id)) this.#byId.delete(id);
  }
}

/** Number of ticks for which the leader must be silent before a follower trusts a report that the leader exited. */
const SILENCE_TICKS = 2;
/**
 * Tick on which the remaining voter with the lowest ID starts an election, where tick 1 is the tick on which that voter
 * detects the leader's exit. The delay lets the other followers detect the exit too; until then they would not grant a
 * pre-vote.
 */
const FIRST_CAMPAIGN_TICKS = 2;
/** Number of ticks between the campaigns of successive voters. An election normally takes much less time. */
const STAGGER_TICKS = 3;

export interface LeaderExitOptions {
  readonly id: NodeId;
  readonly state: Pick<ReplicatedState<never>, 'confState'>;
  readonly activity: PeerActivity;
  readonly runtime: Pick<Runtime, 'now'>;
  readonly heartbeatTimeoutMs: number;
}

/**
 * Starts an election early when the transport reports that the leader's port is closed.
 *
 * The follower forgets its leader (like etcd's `ForgetLeader`), and can then grant pre-votes. Voters then
 * campaign in order of ID to avoid a split vote. A false report is harmless: nodes that still receive heartbeats reject
 * the pre-vote, and the follower recognizes the leader again at the next heartbeat.
 */
export class LeaderExitDetector {
  readonly #options: LeaderExitOptions;
  #suspect: NodeId = NO_NODE;
  #ticks = 0;

  constructor(options: LeaderExitOptions) {
    this.#options = options;
  }

  peerExited(id: NodeId): void {
    if (this.#suspect !== id) this.#ticks = 0;
    this.#suspect = id;
  }

  recordMessage(id: NodeId): void {
    if (id === this.#suspect) this.#clear();
  }

  tick(core: Pick<RawNode, 'forgetLeader' | 'campaign'>, { role, lead }: SoftState): void {
    const suspect = this.#suspect;
    if (suspect === NO_NODE) return;
    if (role !== 'follower' || (lead !== suspect && lead !== NO_NODE)) {
      this.#clear();
      return;
    }
    if (this.#ticks === 0 && (lead === NO_NODE || !this.#isSilent(suspect))) return;
    this.#ticks += 1;
    if (this.#ticks === 1) core.forgetLeader();
    const rank = this.#rank();
    if (rank === -1 || this.#ticks < FIRST_CAMPAIGN_TICKS + STAGGER_TICKS * rank) return;
    this.#clear();
    core.campaign();
  }

  #isSilent(id: NodeId): boolean {
    const { activity, runtime, heartbeatTimeoutMs } = this.#options;
    const silentMs = activity.silentForMs(id, runtime.now());
    return silentMs === undefined || silentMs >= (SILENCE_TICKS * heartbeatTimeoutMs) / ELECTION_TICKS;
  }

  /** Returns this node's position in the campaign order, or -1 if it is not a voter. */
  #rank(): number {
    const voters = this.#options.state.confState.voters.filter((id) => id !== this.#suspect);
    return voters.sort((a, b) => a - b).indexOf(this.#options.id);
  }

  #clear(): void {
    this.#suspect = NO_NODE;
    this.#ticks = 0;
  }
}
