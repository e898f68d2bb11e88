import assert from 'node:assert/strict';
import { afterEach, beforeEach, describe, it } from 'node:test';
import { appliedTexts, text } from './cluster-fixture.ts';
import { ListCluster } from './memory-cluster.ts';
import { eventually, pause, retried } from './virtual-time.ts';

describe('a Raft cluster', () => {
  let fixture: ListCluster;
  beforeEach(() => {
    fixture = new ListCluster();
  });
  afterEach(() => fixture.close());

  it('a single node elects itself and applies proposals', async () => {
    const a = await fixture.start('a', { bootstrap: true });
    await eventually(() => a.node.status().state === 'Leader');
    const { result, index } = await a.node.propose(text('one'));
    assert.equal(result, 'applied one');
    assert.equal(await a.node.readIndex(), a.node.status().appliedIndex);
    assert.ok(index <= a.node.status().commitIndex);
    await eventually(async () => (await a.node.peers())[0]?.name === 'a');
    assert.deepEqual(
      (await a.node.peers()).map(({ role, isLeader, clientAddress }) => [role, isLeader, clientAddress]),
      [['voter', true, 'a:clients']],
    );
  });

  it('three nodes apply the same entries in the same order', async () => {
    const [a, b, c] = await fixture.cluster(['a', 'b', 'c']);
    assert.ok(a && b && c);
    const commands = Array.from({ length: 500 }, (_, i) => `word ${i}`);
    await Promise.all(commands.map((word) => a.node.propose(text(word))));
    await eventually(() => appliedTexts(b).length === 500 && appliedTexts(c).length === 500);
    assert.deepEqual(appliedTexts(a), commands);
    assert.deepEqual(b.machine.applied, a.machine.applied);
    assert.deepEqual(c.machine.applied, a.machine.applied);
  });

  it('the cluster elects a new leader when the leader stops, and the former leader rejoins as a follower', async () => {
    await fixture.cluster(['a', 'b', 'c']);
    await fixture.nodes.get('a')?.node.propose(text('before'));
    await fixture.stop('a');
    const next = await fixture.leader();
    await retried(() => next.node.propose(text('after')));
    const back = await fixture.start('a');
    await eventually(() => appliedTexts(back).includes('after'));
    assert.deepEqual(appliedTexts(back), ['before', 'after']);
    assert.notEqual(back.node.status().state, 'Leader');
  });

  it('the cluster discards the uncommitted writes of an isolated leader when the partition heals', async () => {
    await fixture.cluster(['a', 'b', 'c']);
    const old = await fixture.leader();
    fixture.network.isolate(old.name);
    const lost = old.node.propose(text('late')).then(
      () => 'applied',
      (error: { code: string }) => error.code,
    );
    const others = ['a', 'b', 'c'].filter((name) => name !== old.name);
    const next = await fixture.leader(others);
    await retried(() => next.node.propose(text('by the majority')));
    assert.equal(await lost, 'outcome_unknown');
    fixture.network.heal();
    await eventually(() => appliedTexts(old).includes('by the majority'));
    assert.ok(!appliedTexts(old).includes('late'));
  });

  it('a follower rejects proposals and reads with not_leader, and the error for a proposal names the leader', async () => {
    const [, b] = await fixture.cluster(['a', 'b']);
    assert.ok(b);
    await eventually(() => b.node.status().leaderId === 'a');
    await assert.rejects(b.node.propose(text('x')), { code: 'not_leader', message: /the leader is a$/ });
    await assert.rejects(b.node.readIndex(), { code: 'not_leader' });
  });

  it('another node is already leader when stop({ transfer: true }) resolves on the old leader', async () => {
    await fixture.cluster(['a', 'b', 'c'], { heartbeatTimeoutMs: 2_000, electionTimeoutMs: 2_000 });
    const old = await fixture.leader();
    fixture.nodes.delete(old.name);
    await old.node.stop({ transfer: true });
    const next = [...fixture.nodes.values()].find(({ node }) => node.status().state === 'Leader');
    assert.ok(next, 'leadership was not transferred before the node stopped');
    await next.node.propose(text('after the transfer'));
  });

  it('the leader transfers leadership to a named voter, but not to a learner or an unknown node', async () => {
    const [a] = await fixture.cluster(['a', 'b', 'c'], { autoPromote: false });
    assert.ok(a);
    await fixture.start('d');
    await retried(() => a.node.addPeer('d'));
    await assert.rejects(a.node.transferLeadership('d'), { code: 'membership_refused' });
    await assert.rejects(a.node.transferLeadership('unknown'), { code: 'peer_not_found' });
    assert.equal(await a.node.transferLeadership('c'), 'c');
    assert.equal((await fixture.leader()).name, 'c');
  });

  it('during a leadership transfer under load, every proposal either commits or fails with not_leader', async () => {
    const [a] = await fixture.cluster(['a', 'b', 'c']);
    assert.ok(a);
    const outcomes = new Map<string, number>();
    let isStopped = false;
    const writers = Array.from({ length: 16 }, async () => {
      while (!isStopped) {
        const outcome = await a.node.propose(text('x')).then(
          () => 'committed',
          (error: { code: string }) => error.code,
        );
        outcomes.set(outcome, (outcomes.get(outcome) ?? 0) + 1);
        if (outcome !== 'committed') await pause(1);
      }
    });
    await pause(50);
    await a.node.transferLeadership('b');
    isStopped = true;
    await Promise.all(writers);
    assert.deepEqual([...outcomes.keys()].sort(), ['committed', 'not_leader']);
  });

  it('the leader remains leader if a leadership transfer times out', async () => {
    const [a] = await fixture.cluster(['a', 'b', 'c']);
    assert.ok(a);
    fixture.network.filter = (message) => message.type !== 'timeout-now';
    await assert.rejects(a.node.transferLeadership('b'), { code: 'transfer_failed' });
    await retried(() => a.node.propose(text('still here')));
    assert.equal(a.node.status().state, 'Leader');
  });

  it('a leader serves reads while it can reach a quorum, and an isolated leader rejects reads with not_leader', async () => {
    const [a] = await fixture.cluster(['a', 'b', 'c']);
    assert.ok(a);
    await a.node.propose(text('one'));
    assert.ok((await a.node.readIndex()) >= 1);
    fixture.network.isolate('a');
    const read = a.node.readIndex().then(
      () => 'served',
      (error: { code: string }) => error.code,
    );
    assert.equal(await read, 'not_leader');
  });

  it('a restarted node restores its state from its snapshot and log', async () => {
    const snapshotOptions = { snapshotThreshold: 50, trailingEntries: 10 };
    const a = await fixture.start('a', { bootstrap: true, ...snapshotOptions });
    await eventually(() => a.node.status().state === 'Leader');
    for (let i = 0; i < 4; i += 1) {
      await Promise.all(Array.from({ length: 60 }, (_, j) => a.node.propose(text(`${i}-${j}`))));
      await pause(50);
    }
    await eventually(() => a.node.status().snapshotIndex > 100);
    const before = appliedTexts(a);
    await fixture.stop('a');
    const again = await fixture.start('a', snapshotOptions);
    assert.deepEqual(appliedTexts(again), before);
    assert.ok(again.machine.applies < before.length, 'entries in the snapshot are not replayed');
    assert.equal(again.node.status().clusterId.length, 36);
  });

  it('a follower that is far behind the leader catches up from a snapshot', async () => {
    const snapshotOptions = { snapshotThreshold: 40, trailingEntries: 10 };
    const [a, , c] = await fixture.cluster(['a', 'b', 'c'], snapshotOptions);
    assert.ok(a && c);
    await fixture.stop('c');
    for (let i = 0; i < 5; i += 1) {
      await Promise.all(Array.from({ length: 60 }, (_, j) => a.node.propose(text(`${i}-${j}`))));
      await pause(50);
    }
    await eventually(() => a.node.status().snapshotIndex > 200);
    const back = await fixture.start('c', snapshotOptions);
    await eventually(() => appliedTexts(back).length === 300);
    assert.deepEqual(appliedTexts(back), appliedTexts(a));
    assert.ok(back.machine.applies < 300, 'entries in the snapshot are not replayed');
    assert.equal(back.node.status().peers, 3);
  });
});
