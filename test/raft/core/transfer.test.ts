import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { bytes, Cluster, confState, remove } from './cluster.ts';
import { ofType, SingleNode } from './single-node.ts';

const leadership = (cluster: Cluster): unknown => [cluster.leaders(), cluster.raw(1).status().transferee];

describe('leadership transfer', () => {
  for (const options of [{}, { preVote: true, checkQuorum: true }])
    it(`with options ${JSON.stringify(options)}, a leadership transfer to an up-to-date follower completes without waiting for a clock tick`, () => {
      const cluster = new Cluster(confState([1, 2, 3]), options);
      cluster.campaign(1);
      cluster.raw(1).transferLeader(2);
      cluster.settle();
      assert.deepEqual(leadership(cluster), [[2], 0]);
      assert.equal(cluster.raw(2).status().term, 3);
    });

  it('a transfer to a lagging follower completes after the follower catches up', () => {
    const cluster = new Cluster(confState([1, 2, 3]));
    cluster.campaign(1);
    cluster.isolate(3);
    cluster.propose(1, 'x');
    cluster.heal();
    cluster.raw(1).transferLeader(3);
    cluster.settle();
    cluster.tick(1, 1);
    cluster.settle();
    assert.deepEqual(leadership(cluster), [[3], 0]);
    assert.deepEqual(cluster.member(3).applied, ['x']);
  });

  it('a leadership transfer completes even if the target needs a snapshot to catch up', () => {
    const cluster = new Cluster(confState([1, 2, 3]));
    cluster.campaign(1);
    cluster.isolate(3);
    cluster.propose(1, 'x');
    cluster.compact(1);
    cluster.propose(1, 'y');
    cluster.heal();
    cluster.raw(1).transferLeader(3);
    cluster.settle();
    cluster.tick(1, 1);
    cluster.settle();
    assert.deepEqual(leadership(cluster), [[3], 0]);
  });

  it('a follower forwards a transfer request to the leader', () => {
    const cluster = new Cluster(confState([1, 2, 3]));
    cluster.campaign(1);
    cluster.raw(2).transferLeader(3);
    cluster.settle();
    assert.deepEqual(cluster.leaders(), [3]);
    const [forwarded] = ofType(cluster.sent, 'transfer-leader');
    assert.deepEqual([forwarded?.from, forwarded?.to, forwarded?.transferee], [2, 1, 3]);
  });

  it('a transfer to the leader itself, a learner or a non-member has no effect', () => {
    for (const to of [1, 4, 9]) {
      const cluster = new Cluster(confState([1, 2, 3], { learners: [4] }));
      cluster.campaign(1);
      cluster.raw(1).transferLeader(to);
      cluster.settle();
      assert.deepEqual(leadership(cluster), [[1], 0]);
    }
  });

  it('the leader drops proposals during a leadership transfer and accepts them again after the transfer times out [mutant:transfer-flag-survives]', () => {
    const node = new SingleNode();
    node.elect();
    node.raw.transferLeader(3);
    assert.deepEqual(node.raw.propose(bytes('x')), { status: 'dropped', reason: 'transferring' });
    node.tick(9);
    assert.equal(node.status.transferee, 3);
    node.tick(1);
    assert.equal(node.status.transferee, 0);
    assert.equal(node.raw.propose(bytes('x')).status, 'appended');
  });

  it('a pending leadership transfer keeps its deadline if requested again, restarts if the target changes, and is cancelled if the leader becomes the target', () => {
    const node = new SingleNode();
    node.elect();
    node.raw.transferLeader(3);
    node.tick(9);
    node.raw.transferLeader(3);
    node.tick(1);
    assert.equal(node.status.transferee, 0);
    node.raw.transferLeader(3);
    node.tick(9);
    node.raw.transferLeader(2);
    node.tick(9);
    assert.equal(node.status.transferee, 2);
    node.raw.transferLeader(1);
    assert.equal(node.status.transferee, 0);
  });

  it('a term change cancels a pending transfer', () => {
    const node = new SingleNode();
    node.elect();
    node.raw.transferLeader(3);
    node.append(2, 2, [1, 1], [2]);
    assert.equal(node.status.transferee, 0);
    node.elect();
    assert.deepEqual([node.status.role, node.status.transferee], ['leader', 0]);
  });

  it('a pending leadership transfer is cancelled when its target is removed from the cluster', () => {
    const cluster = new Cluster(confState([1, 2, 3]));
    cluster.campaign(1);
    // The leader appends the removal of node 3 before the transfer starts, and applies it while the transfer is
    // pending.
    cluster.ignore('append');
    cluster
      .raw(1)
      .proposeConfChange({ version: 2, transition: 'auto', changes: [remove(3)], context: new Uint8Array(0) });
    cluster.settle();
    cluster.heal();
    cluster.isolate(3);
    cluster.raw(1).transferLeader(3);
    cluster.tick(1, 1);
    cluster.settle();
    assert.deepEqual(leadership(cluster), [[1], 0]);
    assert.deepEqual(cluster.member(1).confState.voters, [1, 2]);
  });

  it('the cluster still has exactly one leader after a stale or unsolicited timeout-now message', () => {
    const cluster = new Cluster(confState([1, 2, 3]));
    cluster.campaign(1);
    cluster.raw(1).transferLeader(2);
    cluster.settle();
    cluster.step({ type: 'timeout-now', from: 1, to: 3, term: 2 });
    assert.equal(cluster.leaders().length, 1);
    cluster.step({ type: 'timeout-now', from: 2, to: 1, term: 3 });
    assert.equal(cluster.leaders().length, 1);
  });

  it('a learner does not campaign when it receives a timeout-now message', () => {
    const node = new SingleNode({ state: confState([2, 3], { learners: [1] }) });
    node.receive({ type: 'timeout-now', from: 2, to: 1, term: 1 });
    assert.deepEqual([node.status.role, node.status.term], ['follower', 1]);
  });
});
