/** Tests which entries a leader keeps for a follower that catches up from a snapshot (Raft safety rule 4). */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Progress } from '../../../src/raft/core/progress.ts';
import { CatchUps } from '../../../src/raft/snapshot/catch-ups.ts';
import { appliedTexts, text } from './cluster-fixture.ts';
import { ListCluster } from './memory-cluster.ts';
import { eventually, pause, virtualRuntime } from './virtual-time.ts';

it('under sustained load, one snapshot suffices for a follower that takes several compactions to restore it', async (t) => {
  const fixture = new ListCluster();
  t.after(() => fixture.close());
  const options = { snapshotThreshold: 20, trailingEntries: 5 };
  const [a = assert.fail()] = await fixture.cluster(['a', 'b', 'c'], options);
  const load = async (entries: number): Promise<void> => {
    for (let i = 0; i < entries; i += 1) await Promise.all([a.node.propose(text(`${i}`)), pause(2)]);
  };
  await fixture.stop('c');
  await load(60);
  let snapshots = 0;
  let restoredMs = 0;
  // Node c takes no entries for 200 ms after a snapshot. The leader compacts its log every 40 ms.
  fixture.network.filter = ({ type }, _from, to) => {
    if (type === 'snapshot') {
      snapshots += 1;
      restoredMs = virtualRuntime.now() + 200;
    }
    return to !== 'c' || type !== 'append' || virtualRuntime.now() >= restoredMs;
  };
  const c = await fixture.start('c', options);
  await load(300);
  assert.equal(snapshots, 1);
  assert.ok(appliedTexts(c).length > 355, 'the follower has caught up while the load continues');
  await eventually(() => appliedTexts(c).length === 360);
  assert.deepEqual(appliedTexts(c), appliedTexts(a));
});

describe('CatchUps', () => {
  const MIB = 2 ** 20;

  /** Creates a leader that is sending its snapshot at index 100 to node 2. */
  function createLeader(spareBytes = 2 ** 40) {
    const follower = new Progress(0, 1, false, { maxInflightMessages: 1, maxInflightBytes: 1 });
    follower.becomeSnapshot(100);
    const state = { appliedIndex: 100, appliedBytes: 0 };
    const world = { baseIndex: 50, silentMs: 0, progress: new Map([[2, follower]]) };
    const catchUps = new CatchUps({
      log: { firstIndex: () => world.baseIndex + 1 },
      state,
      freeSpace: { spareBytes },
      progress: () => world.progress,
      silentForMs: () => world.silentMs,
    });
    catchUps.started(2);
    /** Applies 100 entries, and compacts the log as far as allowed but for the last 50. Returns the new base index. */
    const compact = (bytes = 1): number => {
      state.appliedIndex += 100;
      state.appliedBytes += bytes;
      world.baseIndex = catchUps.limit(state.appliedIndex - 50);
      return world.baseIndex;
    };
    return { follower, world, compact };
  }

  it('the entries stay while the follower receives the snapshot, restores it and replicates, until it has caught up', () => {
    const { follower, compact } = createLeader();
    assert.equal(compact(), 100);
    follower.becomeProbe();
    assert.equal(compact(), 100);
    follower.acknowledge(100);
    follower.becomeReplicate();
    follower.sentAppend(290, 1, 0);
    follower.acknowledge(180);
    assert.equal(compact(), 180);
    follower.acknowledge(460);
    assert.deepEqual([compact(), compact()], [450, 550]);
  });

  it('a follower may lack 2 GiB of entries, and no more than the spare disk space', () => {
    for (const [spareBytes, bytes] of [
      [2 ** 40, 1_000 * MIB],
      [25 * MIB, 10 * MIB],
    ]) {
      const { compact } = createLeader(spareBytes);
      assert.deepEqual([compact(bytes), compact(bytes), compact(bytes), compact(bytes)], [100, 100, 100, 450]);
    }
  });

  it('a follower that replicates faster than the load keeps its entries, however long it needs', () => {
    const { follower, compact } = createLeader();
    assert.deepEqual([compact(500 * MIB), compact(500 * MIB)], [100, 100]);
    follower.becomeReplicate();
    for (let match = 210; match < 1_300; match += 110) {
      follower.acknowledge(match);
      assert.equal(compact(500 * MIB), match);
    }
  });

  it('no entries stay for a follower that is silent for 30 s, whose transfer failed, or that this node no longer leads', () => {
    const causes: ((leader: ReturnType<typeof createLeader>) => void)[] = [
      ({ world }) => {
        world.silentMs = 30_001;
      },
      ({ follower }) => {
        follower.pendingSnapshot = 0;
        follower.becomeProbe();
      },
      ({ world }) => world.progress.clear(),
    ];
    for (const cause of causes) {
      const leader = createLeader();
      leader.world.silentMs = 30_000;
      assert.equal(leader.compact(), 100);
      cause(leader);
      assert.equal(leader.compact(), 250);
    }
  });
});
