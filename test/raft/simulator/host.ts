/**
 * A simulated machine that runs one node. The node's process can pause, crash and restart, and the machine's disk can
 * be slow, stall, fail or be lost.
 *
 * A callback is dropped if the process that scheduled it has crashed, even if the host has restarted since. Events that
 * arrive during a pause are queued and delivered in order when the process resumes.
 */

import type { ZkraftError } from '../../../src/common/index.ts';
import { silentLogger } from '../../../src/common/logging/index.ts';
import { PROPOSAL_LIMITS, RaftNode, type Runtime } from '../../../src/raft/node/index.ts';
import { DiskStallWatch } from '../../../src/raft/storage/index.ts';
import type { Coverage } from './coverage.ts';
import { WatchedMachine } from './machine.ts';
import type { Network } from './network.ts';
import type { Oracle } from './oracle.ts';
import type { Profile } from './profile.ts';
import type { Random } from './random.ts';
import { SimulatedStorage } from './storage.ts';
import type { Timeline } from './timeline.ts';
import type { Trace } from './trace.ts';

/** The simulation services that all hosts share. */
export interface HostWorld {
  readonly timeline: Timeline;
  readonly random: Random;
  readonly trace: Trace;
  readonly oracle: Oracle;
  readonly coverage: Coverage;
  readonly network: Network;
  readonly profile: Profile;
  /**
   * Marks a host as affected by the current event. After the event, the simulator schedules the host's pending disk
   * syncs and checks the host's node.
   */
  touched(host: Host): void;
  /** Reports the current state of the host's node to the invariant checker (`oracle.ts`). */
  check(host: Host): void;
  /** Allocates a node ID for a host that starts with an empty disk. */
  allocateNodeId(): number;
}

/**
 * Interval at which a host with a pending sync checks whether the disk is still stalled. The host polls because `heal`
 * can end a stall early.
 */
const STALL_POLL_MS = 200;

export type CrashKind = 'kill' | 'power-cut';

export class Host {
  readonly name: string;
  readonly #world: HostWorld;
  /** Speed of this host's clock relative to virtual time. */
  readonly #rate: number;
  #storage: SimulatedStorage;
  #node: RaftNode<string> | undefined;
  #machine: WatchedMachine | undefined;
  #generation = 0;
  #isUp = false;
  #isPaused = false;
  #held: (() => void)[] = [];
  #isSyncDue = false;
  #isSnapshotSyncDue = false;
  /** Time until which no sync completes. */
  #stalledUntilMs = 0;
  #diskFails = false;
  #bootstraps: boolean;

  constructor(name: string, world: HostWorld, bootstraps: boolean) {
    this.name = name;
    this.#world = world;
    this.#bootstraps = bootstraps;
    const { random, profile } = world;
    this.#rate = 1 + random.between(-profile.clockDrift, profile.clockDrift);
    this.#storage = this.#createStorage();
  }

  get node(): RaftNode<string> | undefined {
    return this.#isUp ? this.#node : undefined;
  }

  get machine(): WatchedMachine | undefined {
    return this.#isUp ? this.#machine : undefined;
  }

  get nodeId(): number {
    return this.#storage.nodeId;
  }

  /**
   * Counter that distinguishes successive processes on this host. The counter is incremented whenever a process starts
   * or ends.
   */
  get generation(): number {
    return this.#generation;
  }

  get isUp(): boolean {
    return this.#isUp;
  }

  get isPaused(): boolean {
    return this.#isPaused;
  }

  /** Wraps a callback so that it is delayed while the process is paused and dropped once the process has exited. */
  guard(work: () => void): () => void {
    const generation = this.#generation;
    const guarded = (): void => {
      if (this.#generation !== generation) return;
      if (this.#isPaused) {
        this.#held.push(guarded);
        return;
      }
      this.#world.touched(this);
      work();
    };
    return guarded;
  }

  // Process lifecycle.

  start(): void {
    if (this.#isUp) return;
    this.#generation += 1;
    this.#isUp = true;
    // Promise callbacks of the previous process can still issue writes after its simulated exit. Discard those writes.
    this.#storage.disk.crash();
    this.#storage.snapshotDir.crash();
    this.#world.trace.add('start', this.name, this.nodeId);
    this.#world.touched(this);
    void this.#boot(this.#generation);
  }

  /** Crashes the process. `kept` is the number of unsynced writes that reach the disk anyway. */
  crash(kind: CrashKind, kept: number): void {
    if (!this.#isUp) return;
    const { trace, coverage } = this.#world;
    const { disk, snapshotDir } = this.#storage;
    trace.add('crash', this.name, kind, kept);
    coverage.add(kind === 'kill' ? 'crashes' : 'powerCuts');
    if (disk.pendingWrites > 0) coverage.add('restartsInAppend');
    if (kept > 0 && disk.pendingWrites > 0) coverage.add('tornTails');
    this.#end();
    disk.crash({ kept, keepsMark: kind === 'kill' });
    snapshotDir.crash({ keepsNames: kind === 'kill' });
  }

  get pendingWrites(): number {
    return this.#storage.disk.pendingWrites;
  }

  pause(durationMs: number): void {
    if (!this.#isUp || this.#isPaused) return;
    this.#world.trace.add('pause', this.name, durationMs);
    this.#world.coverage.add('pauses');
    this.#isPaused = true;
    const generation = this.#generation;
    this.#world.timeline.after(durationMs, () => {
      if (this.#generation === generation) this.resume();
    });
  }

  resume(): void {
    if (!this.#isPaused) return;
    this.#isPaused = false;
    for (const work of this.#held.splice(0)) this.#world.timeline.after(0, work);
  }

  /** Kills the process and destroys the host's disk. The next `start` uses an empty disk and a new node ID. */
  loseDisk(): void {
    const { trace, coverage } = this.#world;
    trace.add('lose-disk', this.name);
    coverage.add('disksLost');
    this.#end();
    this.#storage = this.#createStorage();
    this.#bootstraps = false;
  }

  stallDisk(durationMs: number): void {
    this.#world.trace.add('stall', this.name, durationMs);
    this.#world.coverage.add('syncStalls');
    this.#stalledUntilMs = this.#world.timeline.nowMs + durationMs;
  }

  /** Makes the next sync of the log fail, which stops the node. */
  failDisk(): void {
    if (!this.#isUp) return;
    this.#world.trace.add('fail-disk', this.name);
    this.#diskFails = true;
    this.#storage.disk.failNext(Object.assign(new Error('EIO: i/o error, fsync'), { code: 'EIO' }));
  }

  /** Clears disk faults and resumes a paused process. Does not restart a crashed process. */
  heal(): void {
    this.#stalledUntilMs = 0;
    this.#diskFails = false;
    this.#storage.disk.failNext(undefined);
    this.resume();
  }

  /** Schedules the completion of pending syncs. Called after each event on this host. */
  serveDisk(): void {
    if (!this.#isUp) return;
    const { disk, snapshotDir } = this.#storage;
    if (disk.pendingWrites > 0 && !this.#isSyncDue) {
      this.#isSyncDue = true;
      this.#afterDiskDelay(() => {
        this.#isSyncDue = false;
        this.#world.trace.add('sync', this.name);
        disk.sync(1);
      });
    }
    if (snapshotDir.pendingSyncs > 0 && !this.#isSnapshotSyncDue) {
      this.#isSnapshotSyncDue = true;
      this.#afterDiskDelay(() => {
        this.#isSnapshotSyncDue = false;
        snapshotDir.complete(1);
      });
    }
  }

  #afterDiskDelay(work: () => void): void {
    const { timeline, random, profile } = this.#world;
    const complete = this.guard(work);
    const check = (): void => {
      if (timeline.nowMs < this.#stalledUntilMs) timeline.after(STALL_POLL_MS, check);
      else complete();
    };
    timeline.after(random.exponential(profile.syncMs), check);
  }

  #end(): void {
    this.#world.check(this);
    this.#generation += 1;
    this.#isUp = false;
    this.#isPaused = false;
    this.#held = [];
    this.#isSyncDue = false;
    this.#isSnapshotSyncDue = false;
    this.#diskFails = false;
    this.#node = undefined;
    this.#machine = undefined;
    this.#world.network.disconnect(this);
  }

  async #boot(generation: number): Promise<void> {
    const { network, profile, oracle } = this.#world;
    const runtime = this.#runtime();
    const { electionTimeoutMs } = profile;
    const stall = new DiskStallWatch({ electionTimeoutMs, now: runtime.now });
    this.#storage.stallWatch = stall;
    const { nodeId } = this;
    const machine = new WatchedMachine({
      applies: (entry, chain) => oracle.applies(nodeId, entry, chain),
      restores: (index, chain) => oracle.restores(nodeId, index, chain),
    });
    const node = new RaftNode<string>({
      name: this.name,
      raftAddress: this.name,
      clientAddress: `${this.name}:clients`,
      storage: this.#storage,
      bootstrap: this.#bootstraps,
      connect: async (transportHost) => network.connect(this, transportHost),
      heartbeatTimeoutMs: electionTimeoutMs,
      electionTimeoutMs,
      snapshots: profile.snapshots,
      proposals: PROPOSAL_LIMITS,
      membership: profile.membership,
      maxMessageBytes: profile.maxMessageBytes,
      maxAppendEntries: profile.maxAppendEntries,
      commitTimeoutMs: profile.commitTimeoutMs,
      stall,
      freeSpace: undefined,
      runtime,
      observer: {},
      logger: silentLogger,
      onFatal: (error) => this.#fatal(generation, error),
    });
    try {
      await node.open();
      if (this.#generation !== generation) return;
      this.#node = node;
      this.#machine = machine;
      await node.start(machine);
    } catch (error) {
      this.#fatal(generation, error as ZkraftError);
    }
  }

  /**
   * Handles a node's fatal error. Schedules a restart if the cause was a disk error or stall, and otherwise reports a
   * violation of the `no-fault` invariant.
   */
  #fatal(generation: number, error: ZkraftError): void {
    if (this.#generation !== generation) return;
    const { trace, oracle, coverage, timeline, random } = this.#world;
    trace.add('fatal', this.name, error.code ?? error.name);
    const isExpected =
      error.code === 'log_write_failed' && (this.#diskFails || error.message.includes('has been stalled'));
    if (!isExpected) {
      oracle.violated(
        'no-fault',
        `node ${this.nodeId} (${this.name}) failed unexpectedly: ${error.stack ?? error.message}`,
      );
      return;
    }
    if (this.#diskFails) coverage.add('syncErrors');
    const kept = random.below(this.pendingWrites + 1);
    this.#end();
    this.#storage.disk.crash({ kept, keepsMark: true });
    this.#storage.snapshotDir.crash({ keepsNames: true });
    timeline.after(random.exponential(1_000), () => this.start());
  }

  #createStorage(): SimulatedStorage {
    const nodeId = this.#world.allocateNodeId();
    const { oracle, coverage } = this.#world;
    return new SimulatedStorage({
      nodeName: this.name,
      incarnation: { nodeId, incarnationId: `incarnation-${nodeId}` },
      oracle,
      coverage,
    });
  }

  #runtime(): Runtime {
    const { timeline, random } = this.#world;
    const rate = this.#rate;
    return {
      now: () => timeline.nowMs * rate,
      random: () => random.unit(),
      defer: (work) => void timeline.after(0, this.guard(work)),
      after: (delayMs, work) => timeline.after(delayMs / rate, this.guard(work)),
    };
  }
}
