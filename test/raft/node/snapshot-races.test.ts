/**
 * Tests a busy follower that receives a snapshot or is stopped. For example, the follower may be applying entries or
 * creating its own snapshot at that moment. The test acts as the leader.
 */
import assert from 'node:assert/strict';
import { afterEach, describe, it } from 'node:test';
import { silentLogger } from '../../../src/common/logging/index.ts';
import { raftCore, SnapshotStore } from '../../../src/raft/index.ts';
import { encodeMembers, type Member, Members } from '../../../src/raft/membership/members.ts';
import { Driver } from '../../../src/raft/node/driver.ts';
import { PROPOSAL_LIMITS } from '../../../src/raft/node/index.ts';
import { ReplicatedState } from '../../../src/raft/node/replicated-state.ts';
import { imageHeader } from '../../../src/raft/snapshot/image.ts';
import { createLog } from '../../../src/raft/storage/index.ts';
import { type ConfState, EMPTY_CONF_STATE, type Entry, type SnapshotMetadata } from '../../../src/raft/types.ts';
import { SimulatedDirectory } from '../support/simulated-directory.ts';
import { SimulatedDisk } from '../support/simulated-disk.ts';
import { eventually, pause, virtualRuntime } from './virtual-time.ts';

const LEADER = 1;
const SELF = 2;
const THIRD = 3;
const CLUSTER = 'c0ffee00-0000-4000-8000-000000000002';
const memberOf = (nodeId: number): Member => ({
  nodeId,
  name: `n${nodeId}`,
  incarnationId: `i${nodeId}`,
  raftAddress: '',
  clientAddress: '',
});
const ALL: ConfState = { ...EMPTY_CONF_STATE, voters: [LEADER, SELF, THIRD] };

interface FollowerOptions {
  /** Number of entries that triggers a local snapshot. */
  readonly threshold?: number;
}

class Follower {
  readonly disk = new SimulatedDisk({ autoSync: true });
  readonly applied: number[] = [];
  readonly restored: number[] = [];
  readonly failures: Error[] = [];
  readonly created: number[] = [];
  store!: SnapshotStore;
  log!: Awaited<ReturnType<typeof createLog>>;
  driver!: Driver<number>;
  /** Called as an entry is applied. */
  onApply: (index: number) => void = () => {};
  /** Promises that block the creation or reading of a snapshot, keyed by operation and index. */
  readonly gates = new Map<string, Promise<void>>();
  #ms = 0;

  static async start({ threshold = 1_000_000 }: FollowerOptions = {}): Promise<Follower> {
    const follower = new Follower();
    const identity = { clusterId: CLUSTER, nodeName: 'n2', nodeId: SELF, incarnationId: 'i2' };
    follower.log = await createLog(follower.disk, { identity });
    follower.store = new SnapshotStore(new SimulatedDirectory({ autoSync: true }), { clusterId: CLUSTER });
    await follower.store.open();
    const { create, read } = follower.store;
    follower.store.create = async (metadata) => {
      follower.created.push(metadata.index);
      await follower.gates.get(`create ${metadata.index}`);
      return await create.call(follower.store, metadata);
    };
    follower.store.read = async function* gated(metadata) {
      await follower.gates.get(`read ${metadata.index}`);
      yield* read.call(follower.store, metadata);
    };
    const state = new ReplicatedState<number>({
      apply: ({ index }) => {
        follower.applied.push(index);
        follower.#ms += 1;
        follower.onApply(index);
        return index;
      },
      snapshot: () => new Uint8Array(8),
      restore: (_bytes, index) => void follower.restored.push(index),
    });
    follower.driver = new Driver<number>({
      id: SELF,
      self: memberOf(SELF),
      log: follower.log,
      store: follower.store,
      state,
      transport: { send: () => {}, sendSnapshot: () => {}, setMembers: () => {} },
      // The clock advances 1 ms per applied entry, so each driver iteration reaches its time limit after 16 entries.
      // Timers never fire.
      runtime: { ...virtualRuntime, now: () => follower.#ms, after: () => () => {} },
      observer: {},
      heartbeatTimeoutMs: 1_000_000,
      electionTimeoutMs: 1_000_000,
      proposals: PROPOSAL_LIMITS,
      snapshots: { intervalMs: 1_000_000, threshold, trailingEntries: 10 },
      maxMessageBytes: 2 ** 20,
      maxAppendEntries: 64,
      commitTimeoutMs: 50,
      stall: { verdict: () => 'healthy', oldestWaitMs: 0 },
      freeSpace: undefined,
      logger: silentLogger,
      changed: () => {},
      ticked: () => {},
      failed: (error) => follower.failures.push(error),
    });
    await follower.driver.start();
    return follower;
  }

  /**
   * Delivers entries `first` to `last` as committed. Entries 1 to 3 add the voters, and `change` is an optional further
   * configuration change.
   */
  append(
    first: number,
    last: number,
    change?: { readonly index: number; readonly entry: Omit<Entry, 'index' | 'term'> },
  ) {
    const entries = Array.from({ length: last - first + 1 }, (_, i): Entry => {
      const index = first + i;
      if (index <= 3) return { index, term: 1, ...added(index) };
      if (index === change?.index) return { index, term: 1, ...change.entry };
      return { index, term: 1, type: 'normal', data: Uint8Array.of(1) };
    });
    this.driver.receive({
      type: 'append',
      from: LEADER,
      to: SELF,
      term: 1,
      previous: { index: first - 1, term: first === 1 ? 0 : 1 },
      entries,
      commit: last,
    });
  }

  /** Stores a snapshot from the leader. Returns a function that delivers the corresponding Raft `snapshot` message. */
  async snapshotOfLeader(index: number): Promise<() => void> {
    const metadata: SnapshotMetadata = { index, term: 1, confState: ALL };
    const members = Members.NONE.changed(encodeMembers([LEADER, SELF, THIRD].map(memberOf)), ALL).encode();
    const writer = await this.store.create(metadata);
    await writer.write(imageHeader(members));
    await writer.write(new Uint8Array(8));
    await writer.finish();
    this.created.length = 0;
    return () =>
      this.driver.receive({
        type: 'snapshot',
        from: LEADER,
        to: SELF,
        term: 1,
        snapshot: { metadata, data: new Uint8Array(0) },
      });
  }

  /** Blocks an operation on the snapshot at `index` until the returned function is called. */
  hold(what: 'create' | 'read', index: number): () => void {
    let release = () => {};
    this.gates.set(
      `${what} ${index}`,
      new Promise((resolve) => {
        release = resolve;
      }),
    );
    return release;
  }

  async voters(): Promise<readonly number[]> {
    const { configuration } = await this.driver.coreStatus();
    return [...configuration.voters].sort();
  }

  get recorded(): readonly number[] {
    return this.log.recordedSnapshots().map(({ index }) => index);
  }
}

/** Returns an entry that adds a voter. */
function added(nodeId: number): Omit<Entry, 'index' | 'term'> {
  const change = { kind: 'add-voter', nodeId } as const;
  return raftCore.encodeConfChange({ version: 1, change, context: encodeMembers([memberOf(nodeId)]) });
}

const upTo = (last: number): number[] => Array.from({ length: last }, (_, i) => i + 1);

describe('a snapshot from the leader', () => {
  let started: Follower | undefined;
  afterEach(async () => {
    await started?.driver.stop();
  });

  it('the configuration in a snapshot from the leader overrides an earlier membership change that the follower has not yet applied', async () => {
    const follower = await Follower.start();
    started = follower;
    const deliverSnapshot = await follower.snapshotOfLeader(200);
    const change = { version: 1, change: { kind: 'remove', nodeId: THIRD }, context: new Uint8Array(0) } as const;
    let votersAtChange: Promise<readonly number[]> | undefined;
    follower.onApply = (index) => {
      // The driver applies 16 entries per iteration, so the snapshot arrives before the change at index 100 is applied.
      if (index === 20) deliverSnapshot();
      if (index === 100) votersAtChange = follower.voters();
    };
    follower.append(1, 120, { index: 100, entry: raftCore.encodeConfChange(change) });
    await eventually(() => follower.restored.length === 1);
    assert.deepEqual(follower.applied, upTo(120), 'queued entries are applied once, in order');
    assert.deepEqual(await votersAtChange, [LEADER, SELF, THIRD], "the snapshot's configuration takes precedence");
    assert.deepEqual(await follower.voters(), [LEADER, SELF, THIRD]);
    follower.append(201, 210);
    await eventually(() => follower.applied.at(-1) === 210);
    assert.deepEqual(follower.restored, [200]);
    assert.deepEqual(follower.failures, []);
  });

  it('a follower applies a membership change that comes after a snapshot from the leader', async () => {
    const follower = await Follower.start();
    started = follower;
    const deliverSnapshot = await follower.snapshotOfLeader(200);
    deliverSnapshot();
    await eventually(() => follower.restored.length === 1);
    const change = { version: 1, change: { kind: 'remove', nodeId: THIRD }, context: new Uint8Array(0) } as const;
    follower.append(201, 210, { index: 205, entry: raftCore.encodeConfChange(change) });
    await eventually(() => follower.applied.at(-1) === 210);
    assert.deepEqual(await follower.voters(), [LEADER, SELF]);
  });

  it('a follower discards an older local snapshot that completes while a snapshot from the leader is being recorded in the log', async () => {
    const follower = await Follower.start({ threshold: 50 });
    started = follower;
    const deliverSnapshot = await follower.snapshotOfLeader(200);
    const release = follower.hold('create', 60);
    follower.append(1, 60);
    await eventually(() => follower.created.includes(60));
    // Stall the log write that records the leader's snapshot, and let the older local snapshot finish meanwhile. The
    // follower must discard the local snapshot, because recording an older snapshot after a newer one would stop the
    // node.
    follower.disk.autoSync = false;
    deliverSnapshot();
    await eventually(() => follower.disk.pendingWrites > 0);
    release();
    await pause(30);
    follower.disk.autoSync = true;
    follower.disk.sync();
    await assertRecovered(follower);
  });

  it('a follower discards an older local snapshot that completes while a snapshot from the leader is being restored', async () => {
    const follower = await Follower.start({ threshold: 50 });
    started = follower;
    const deliverSnapshot = await follower.snapshotOfLeader(200);
    const release = follower.hold('create', 60);
    const restore = follower.hold('read', 200);
    follower.append(1, 60);
    await eventually(() => follower.created.includes(60));
    deliverSnapshot();
    await eventually(() => follower.recorded.includes(200));
    release();
    await pause(30);
    restore();
    await assertRecovered(follower);
  });

  it('a follower discards an older local snapshot that completes after a snapshot from the leader was restored', async () => {
    const follower = await Follower.start({ threshold: 50 });
    started = follower;
    const deliverSnapshot = await follower.snapshotOfLeader(200);
    const release = follower.hold('create', 60);
    follower.append(1, 60);
    await eventually(() => follower.created.includes(60));
    deliverSnapshot();
    await eventually(() => follower.restored.length === 1);
    release();
    await assertRecovered(follower);
  });

  it('a follower starts no snapshot of its own while it installs a snapshot from the leader', async () => {
    const follower = await Follower.start({ threshold: 50 });
    started = follower;
    const deliverSnapshot = await follower.snapshotOfLeader(200);
    follower.onApply = (index) => {
      if (index === 20) deliverSnapshot();
    };
    const restore = follower.hold('read', 200);
    follower.append(1, 120);
    await eventually(() => follower.applied.length === 120 && follower.recorded.includes(200));
    await pause(30);
    assert.deepEqual(follower.created, []);
    restore();
    await assertRecovered(follower);
  });

  /**
   * Asserts that the leader's snapshot is restored, the older local snapshot is discarded, and the follower can still
   * create snapshots.
   */
  async function assertRecovered(follower: Follower): Promise<void> {
    await eventually(() => follower.restored.length === 1);
    await eventually(() => follower.driver.snapshotIndex === 200);
    assert.deepEqual(
      follower.recorded.filter((index) => index > 0),
      [200],
    );
    follower.gates.clear();
    follower.append(201, 280);
    await eventually(() => follower.recorded.at(-1) === 280 || (follower.recorded.at(-1) ?? 0) > 200);
    await eventually(() => follower.applied.at(-1) === 280);
    await follower.store.verify({ index: 200, term: 1, confState: ALL });
    await assert.rejects(follower.store.verify({ index: 60, term: 1, confState: ALL }));
    assert.deepEqual(follower.failures, []);
  }
});

describe('a driver that stops with calls in its mailbox', () => {
  /** Queues more calls than two driver iterations can handle, and waits until the driver has rejected all of them. */
  async function assertCallsRejected(driver: Driver<number>): Promise<void> {
    const codes: string[] = [];
    for (let n = 0; n < 3_000; n++) driver.coreStatus().catch(({ code }) => codes.push(code));
    await eventually(() => codes.length === 3_000);
    assert.deepEqual([...new Set(codes)], ['shutting_down']);
  }

  it('a stopped driver rejects every queued call with shutting_down', async () => {
    const { driver } = await Follower.start();
    await Promise.all([assertCallsRejected(driver), driver.stop()]);
  });

  it('the driver rejects every queued call after an earlier event throws an exception', async (t) => {
    const follower = await Follower.start();
    t.mock.method(follower.driver.activity, 'recordMessage', () => {
      throw new Error('injected failure');
    });
    follower.append(1, 3);
    await assertCallsRejected(follower.driver);
    assert.equal(follower.failures.length, 1);
  });
});
