import assert from 'node:assert/strict';
import { mkdirSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, it } from 'node:test';
import { ClassicLevel } from 'classic-level';
import { inspectDirectory, lockDirectory, recoverDirectory } from '../../../src/raft/index.ts';
import { DirectoryStorage } from '../../../src/raft/node/node-storage.ts';
import { entryKey } from '../../../src/raft/storage/batch-record.ts';
import { DiskStallWatch } from '../../../src/raft/storage/index.ts';
import { EMPTY_CONF_STATE } from '../../../src/raft/types.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { appliedTexts, type ClusterNode, DiskCluster, eventually, retried, text } from '../node/cluster-fixture.ts';

describe('offline administration', () => {
  let fixture: DiskCluster;
  beforeEach(() => {
    fixture = new DiskCluster();
  });
  afterEach(() => fixture.close());
  const dirOf = (name: string): string => join(fixture.root, name);

  it('inspectDirectory reports the members and snapshots of a stopped node (Raft safety rule 11)', async () => {
    const snapshotOptions = { snapshotThreshold: 20, trailingEntries: 5 };
    const [a] = await fixture.cluster(['a', 'b', 'c'], snapshotOptions);
    assert.ok(a);
    for (let i = 0; i < 60; i += 1) await a.node.propose(text(`${i}`));
    await eventually(() => a.node.snapshotInfo().length === 2);
    await assert.rejects(inspectDirectory(dirOf('a')), { code: 'already_running' });
    // Stopping the node completes any snapshot in progress, so the node's list of snapshots can no longer change.
    await fixture.stop('a');
    const online = a.node.snapshotInfo();
    const report = await inspectDirectory(dirOf('a'));
    assert.deepEqual(report.peers.map(({ name, role, isSelf }) => `${name} ${role} ${isSelf}`).sort(), [
      'a voter true',
      'b voter false',
      'c voter false',
    ]);
    assert.deepEqual(
      report.snapshots.map(({ index }) => index),
      online.map(({ index }) => index),
    );
    assert.ok(report.snapshots.every(({ bytes, problem }) => (bytes ?? 0) > 0 && problem === undefined));
    await assert.rejects(inspectDirectory(dirOf('nowhere')), { code: 'config_invalid' });
  });

  for (const snapshotOptions of [{}, { snapshotThreshold: 10, trailingEntries: 3 }]) {
    const from = 'snapshotThreshold' in snapshotOptions ? 'a snapshot' : 'the log alone';
    it(`recovery from ${from} creates a new cluster that keeps the state and accepts new nodes (Raft safety rules 7 and 10)`, async () => {
      const [a] = await fixture.cluster(['a', 'b', 'c'], snapshotOptions);
      assert.ok(a);
      for (let i = 0; i < 40; i += 1) await a.node.propose(text(`${i}`));
      const before = appliedTexts(a);
      const { clusterId, incarnation } = a.node.status();
      for (const name of ['a', 'b', 'c']) await fixture.stop(name);
      await assert.rejects(recoverDirectory({ dir: dirOf('a'), consent: false }), { code: 'usage' });
      const recovered = await recoverDirectory({ dir: dirOf('a'), consent: true });
      assert.equal(recovered.oldClusterId, clusterId);
      assert.equal(recovered.generation, 2);
      assert.ok(readdirSync(recovered.backup).includes('identity.json'));

      const again = await fixture.start('a', snapshotOptions);
      await eventually(() => again.node.status().state === 'Leader');
      assert.notEqual(again.node.status().clusterId, clusterId);
      assert.notEqual(again.node.status().incarnation, incarnation);
      assert.deepEqual(appliedTexts(again), before);
      assert.equal((await again.node.propose(text('recovered'))).result, 'applied recovered');
      assert.equal(again.node.status().peers, 1);
      assert.equal(again.node.status().generation, 2);
      assert.deepEqual(again.node.status().predecessors, [clusterId]);

      // A member of the old cluster can be added only after that member's Raft directory is deleted.
      await fixture.start('b', snapshotOptions);
      await assert.rejects(again.node.addPeer('b'), /of another cluster/);
      await fixture.stop('b');
      fixture.wipe('b');
      const fresh = await fixture.start('b', snapshotOptions);
      await retried(() => again.node.addPeer('b'));
      await retried(() => again.node.promote('b'));
      await again.node.propose(text('of the new cluster'));
      await eventually(() => appliedTexts(fresh).includes('of the new cluster'));
      assert.deepEqual(appliedTexts(fresh), appliedTexts(again));
    });

    it(`each recovery from ${from} increments the cluster generation, and members that join later report the new generation`, async () => {
      const [a] = await fixture.cluster(['a', 'b'], snapshotOptions);
      assert.ok(a);
      const write = async (node: ClusterNode, word: string) => {
        for (let i = 0; i < 30; i += 1) await retried(() => node.node.propose(text(`${word} ${i}`)));
      };
      await write(a, 'before');
      const b = fixture.nodes.get('b');
      assert.ok(b);
      await eventually(() => appliedTexts(b).includes('before 29'));
      assert.deepEqual(
        [a, b].map(({ node }) => node.status().generation),
        [1, 1],
      );
      for (const name of ['a', 'b']) await fixture.stop(name);
      assert.equal((await inspectDirectory(dirOf('a'))).generation, 1);
      assert.equal((await recoverDirectory({ dir: dirOf('a'), consent: true })).generation, 2);
      assert.equal((await inspectDirectory(dirOf('a'))).generation, 2);

      // A member that joins later learns the cluster's generation, which each forced recovery increments. The
      // generation also survives snapshots and restarts.
      const again = await fixture.start('a', snapshotOptions);
      await eventually(() => again.node.status().state === 'Leader');
      fixture.wipe('b');
      const fresh = await fixture.start('b', snapshotOptions);
      assert.equal(fresh.node.status().generation, 0, 'a waiting node has no generation');
      await fixture.join(again, 'b');
      await write(again, 'after');
      await eventually(() => appliedTexts(fresh).includes('after 29'));
      assert.equal(fresh.node.status().generation, 2);
      for (const name of ['a', 'b']) await fixture.stop(name);

      // Recover again, this time from the other node.
      assert.equal((await recoverDirectory({ dir: dirOf('b'), consent: true })).generation, 3);
      const last = await fixture.start('b', snapshotOptions);
      await eventually(() => last.node.status().state === 'Leader');
      assert.equal(last.node.status().generation, 3);
      assert.equal(last.node.status().predecessors.length, 2, 'both predecessor clusters are recorded');
      assert.deepEqual(appliedTexts(last), appliedTexts(fresh));
    });
  }
});

describe('lockDirectory', () => {
  let fixture: DiskCluster;
  let a: ClusterNode;
  const dirOf = (name: string): string => join(fixture.root, name);
  beforeEach(async () => {
    fixture = new DiskCluster();
    a = await fixture.start('a', { bootstrap: true, snapshotThreshold: 20, trailingEntries: 5 });
    await eventually(() => a.node.status().state === 'Leader');
    for (let i = 0; i < 60; i += 1) await a.node.propose(text(`${i}`));
  });
  afterEach(() => fixture.close());

  it('lockDirectory rejects with already_running if a running node is using the directory', async () => {
    await assert.rejects(lockDirectory(dirOf('a')), { code: 'already_running' });
  });

  it('a node cannot start until the lock on its directory is released, even after copyTo has finished', async () => {
    await fixture.stop('a');
    const locked = await lockDirectory(dirOf('a'));
    mkdirSync(dirOf('copy'));
    await locked.copyTo(dirOf('copy'));
    await assert.rejects(fixture.start('a'), { code: 'already_running' });
    await locked.release();
    await fixture.start('a');
  });

  it('copyTo produces a copy of the Raft directory from which the node restarts with the same state', async () => {
    const before = appliedTexts(a);
    await fixture.stop('a');
    const locked = await lockDirectory(dirOf('a'));
    mkdirSync(dirOf('copy'));
    let copiedBytes = 0;
    await locked.copyTo(dirOf('copy'), {
      onProgress: (bytes) => {
        copiedBytes = bytes;
      },
    });
    await locked.release();
    assert.equal(copiedBytes, locked.bytes);
    assert.deepEqual(await inspectDirectory(dirOf('copy')), locked.report);
    assert.ok(locked.report.snapshots.length > 0);
    const again = await fixture.start('a', { dir: dirOf('copy') });
    await eventually(() => again.node.status().state === 'Leader');
    assert.deepEqual(appliedTexts(again), before);
  });

  it('copyTo rejects with the abort reason if its signal is already aborted', async () => {
    await fixture.stop('a');
    const locked = await lockDirectory(dirOf('a'));
    mkdirSync(dirOf('copy'));
    await assert.rejects(locked.copyTo(dirOf('copy'), { signal: AbortSignal.abort(new Error('enough')) }), /enough/);
    await locked.release();
  });
});

/** The error must describe both remedies: rejoining the cluster and forced recovery. */
const REMEDIES = /move its Raft directory aside, and give its name to zkraft admin raft remove-peer/;

describe('a damaged log (Raft safety rule 10)', () => {
  let fixture: DiskCluster;
  beforeEach(() => {
    fixture = new DiskCluster();
  });
  afterEach(() => fixture.close());

  /** Writes twenty commands, so that log entry 10 exists, then stops the node cleanly and damages its log. */
  async function damagedDirectory(damage: (level: ClassicLevel<string, Uint8Array>) => Promise<void>): Promise<string> {
    const a = await fixture.start('a', { bootstrap: true });
    await eventually(() => a.node.status().state === 'Leader');
    for (let i = 0; i < 20; i += 1) await a.node.propose(text(`word ${i}`));
    await fixture.stop('a');
    const dir = join(fixture.root, 'a');
    const level = new ClassicLevel<string, Uint8Array>(join(dir, 'log'), {
      ...{ keyEncoding: 'utf8', valueEncoding: 'view', compression: false },
      createIfMissing: false,
    });
    await level.open();
    await damage(level);
    await level.close();
    return dir;
  }

  const damages = {
    'a gap': (level: ClassicLevel<string, Uint8Array>) => level.del(entryKey(10)),
    'a flipped bit': async (level: ClassicLevel<string, Uint8Array>) => {
      const bytes = Uint8Array.from((await level.get(entryKey(10))) as Uint8Array);
      bytes[bytes.length - 1] = (bytes.at(-1) ?? 0) ^ 1;
      await level.put(entryKey(10), bytes);
    },
  };

  it('a missing log entry prevents startup, and the error advises rejoining or a forced recovery', async () => {
    const dir = await damagedDirectory(damages['a gap']);
    const expected = { code: 'log_corrupt', message: REMEDIES };
    await assert.rejects(fixture.start('a'), expected);
    await assert.rejects(fixture.start('a', { bootstrap: true }), expected, 'bootstrap must not replace a damaged log');
    await assert.rejects(inspectDirectory(dir), { code: 'log_corrupt', message: /entry 10 is missing/ });
    await assert.rejects(recoverDirectory({ dir, consent: true }), expected, 'recovery requires an intact log');
  });

  it('a flipped bit in the log prevents startup, and the error advises rejoining or a forced recovery', async () => {
    const dir = await damagedDirectory(damages['a flipped bit']);
    await assert.rejects(fixture.start('a'), { code: 'log_corrupt', message: REMEDIES });
    await assert.rejects(inspectDirectory(dir), { code: 'log_corrupt', message: /entry 10 fails its checksum/ });
  });

  it('a node that failed to start because of a missing log entry starts with all its commands once that entry is restored', async () => {
    let lost: Uint8Array | undefined;
    const dir = await damagedDirectory(async (level) => {
      lost = Uint8Array.from((await level.get(entryKey(10))) as Uint8Array);
      await damages['a gap'](level);
    });
    await assert.rejects(fixture.start('a'), { code: 'log_corrupt' });
    const level = new ClassicLevel<string, Uint8Array>(join(dir, 'log'), {
      ...{ keyEncoding: 'utf8', valueEncoding: 'view', compression: false },
    });
    await level.put(entryKey(10), lost as Uint8Array);
    await level.close();
    const a = await fixture.start('a');
    assert.equal(appliedTexts(a).length, 20);
  });
});

describe('DirectoryStorage', () => {
  it('DirectoryStorage keeps the same node ID while no log has been created, but generates a new ID after the log and identity file are deleted (Raft safety rule 8)', async () => {
    const dir = temporaryDirectory('place');
    const stallWatch = new DiskStallWatch({ electionTimeoutMs: 1_000, now: () => performance.now() });
    const storage = () => new DirectoryStorage({ dir, nodeName: 'b', stallWatch });
    const first = await storage().incarnation();
    assert.deepEqual(await storage().incarnation(), first);
    const { log } = await storage().create('cluster', first, EMPTY_CONF_STATE);
    await log.append({
      entries: [{ index: 1, term: 3, type: 'normal', data: new Uint8Array(3) }],
      hardState: { term: 3, vote: first.nodeId, commit: 1 },
    });
    await log.close();
    for (const name of ['log', 'identity.json']) rmSync(join(dir, name), { recursive: true });
    assert.equal(await storage().open(), undefined);
    // The node must get a new ID. The record of its vote is lost, so with the old ID the node could vote twice in the
    // same term.
    assert.notEqual((await storage().incarnation()).nodeId, first.nodeId);
  });
});
