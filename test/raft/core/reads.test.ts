import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { addLearner, bytes, Cluster, confState, text } from './cluster.ts';
import { ofType, type Setup, SingleNode } from './single-node.ts';

function createLeader(setup: Setup = {}): SingleNode {
  const node = new SingleNode(setup);
  node.elect(2);
  node.acknowledge(2, 1);
  return node;
}

const heartbeatResponse = (from: number, readRound: number) =>
  ({ type: 'heartbeat-response', from, to: 1, term: 1, readRound }) as const;

const contexts = (node: SingleNode): string[] => node.reads.map(({ context }) => text(context));

/**
 * Requests a read and returns its round number. The leader sends this number in heartbeats, and followers echo the
 * number to confirm the read.
 */
function requestRead(node: SingleNode, name: string): number {
  assert.equal(node.raw.readIndex(bytes(name)), 'pending');
  return ofType(node.drain(), 'heartbeat')[0]?.readRound ?? 0;
}

describe('reads on the leader', () => {
  it('a read completes only after a quorum confirms the leader', () => {
    const node = createLeader({ voters: [1, 2, 3] });
    const round = requestRead(node, 'a');
    assert.ok(round > 0, 'the heartbeats carry a round');
    assert.deepEqual(contexts(node), []);
    node.receive(heartbeatResponse(3, round));
    assert.deepEqual(node.reads, [{ index: 1, context: bytes('a') }]);
  });

  it('a read completes when the voter that it was waiting for is removed', () => {
    const node = createLeader({ voters: [1, 2] });
    requestRead(node, 'a');
    node.raw.proposeConfChange({ version: 1, change: { kind: 'remove', nodeId: 2 }, context: bytes('') });
    node.drain();
    assert.deepEqual(contexts(node), []);
    node.acknowledge(2, 2);
    assert.deepEqual(contexts(node), ['a']);
  });

  it('a response to an earlier heartbeat does not confirm a later read', () => {
    const node = createLeader();
    const first = requestRead(node, 'a');
    const second = requestRead(node, 'b');
    assert.ok(second > first, `${second} after ${first}`);
    node.receive(heartbeatResponse(3, 0));
    assert.deepEqual(contexts(node), []);
    node.receive(heartbeatResponse(3, first));
    assert.deepEqual(contexts(node), ['a']);
    node.receive(heartbeatResponse(3, second));
    assert.deepEqual(contexts(node), ['a', 'b']);
  });

  it('confirming a read also confirms all earlier reads', () => {
    const node = createLeader();
    requestRead(node, 'a');
    requestRead(node, 'b');
    node.receive(heartbeatResponse(2, requestRead(node, 'c')));
    assert.deepEqual(contexts(node), ['a', 'b', 'c']);
  });

  it('heartbeats repeat the round number of a pending read until a quorum confirms the read', () => {
    const node = createLeader();
    const round = requestRead(node, 'a');
    assert.deepEqual(
      ofType(node.tick(), 'heartbeat').map(({ readRound }) => readRound),
      [round, round],
    );
    node.receive(heartbeatResponse(2, round));
    assert.deepEqual(
      ofType(node.tick(), 'heartbeat').map(({ readRound }) => readRound),
      [0, 0],
    );
  });

  it('duplicate responses and learners do not count towards a read quorum', () => {
    const node = new SingleNode({ state: confState([1, 2, 3, 4], { learners: [5] }) });
    node.raw.campaign();
    node.drain();
    for (const id of [2, 3]) node.vote(id);
    for (const id of [2, 3]) node.acknowledge(id, 1);
    const round = requestRead(node, 'a');
    for (const id of [2, 2, 5]) node.receive(heartbeatResponse(id, round));
    assert.deepEqual(contexts(node), []);
    node.receive(heartbeatResponse(4, round));
    assert.deepEqual(contexts(node), ['a']);
  });

  it('a read in a joint configuration needs both majorities', () => {
    const node = new SingleNode({ state: confState([1, 4, 5], { votersOutgoing: [1, 2, 3] }) });
    node.raw.campaign();
    node.drain();
    for (const id of [2, 4]) node.vote(id);
    for (const id of [2, 4]) node.acknowledge(id, 1);
    const round = requestRead(node, 'a');
    for (const id of [2, 3]) node.receive(heartbeatResponse(id, round));
    assert.deepEqual(contexts(node), []);
    node.receive(heartbeatResponse(5, round));
    assert.deepEqual(contexts(node), ['a']);
  });

  it('a single-node leader defers reads until it has committed an entry in its term', () => {
    const node = new SingleNode({ voters: [1], log: [1, 1], hardState: { commit: 1 } });
    node.raw.campaign();
    node.raw.ready();
    node.raw.advance();
    assert.equal(node.status.role, 'leader');
    node.raw.readIndex(bytes('a'));
    const { readStates } = node.raw.ready();
    assert.deepEqual(readStates, [], 'the stored commit index may be stale');
    node.raw.advance();
    node.storage.append([{ term: 2, index: 3, type: 'normal', data: bytes('') }]);
    node.drain();
    assert.deepEqual(node.reads, [{ index: 3, context: bytes('a') }]);
  });

  it('a term change discards pending reads', () => {
    const node = createLeader();
    const round = requestRead(node, 'a');
    node.append(3, 2, [1, 1], [2]);
    node.elect();
    assert.equal(node.status.term, 3);
    node.receive({ ...heartbeatResponse(2, round), term: 3 });
    assert.deepEqual(contexts(node), []);
  });

  it('the leader drops a new read if maxPendingReads reads are already pending', () => {
    const node = createLeader({ maxPendingReads: 2 });
    assert.deepEqual(
      [1, 2, 3].map((n) => node.raw.readIndex(bytes(`${n}`))),
      ['pending', 'pending', 'dropped'],
    );
    const early = new SingleNode({ maxPendingReads: 1 });
    early.elect();
    assert.deepEqual([early.raw.readIndex(bytes('a')), early.raw.readIndex(bytes('b'))], ['pending', 'dropped']);
  });

  it('a lease-based read completes without a heartbeat round', () => {
    const node = createLeader({ readOnly: 'lease-based', checkQuorum: true });
    node.raw.readIndex(bytes('a'));
    assert.deepEqual(node.drain(), []);
    assert.deepEqual(contexts(node), ['a']);
  });
});

describe('reads in a cluster', () => {
  for (const setup of [{}, { readOnly: 'lease-based', checkQuorum: true }] as const)
    it(`with options ${JSON.stringify(setup)}, a read on the leader, a follower or a learner returns the leader's commit index`, () => {
      const cluster = new Cluster(confState([1, 2, 3], { learners: [4] }), setup);
      cluster.campaign(1);
      cluster.propose(1, 'x');
      for (const id of [1, 2, 4]) {
        assert.equal(cluster.raw(id).readIndex(bytes(`from ${id}`)), 'pending');
        cluster.settle();
        const { reads } = cluster.member(id);
        assert.deepEqual(reads, [{ index: cluster.raw(1).status().commit, context: bytes(`from ${id}`) }]);
      }
    });

  it('a node without a leader drops reads', () => {
    assert.equal(new SingleNode().raw.readIndex(bytes('a')), 'dropped');
  });

  it('a partitioned leader does not complete reads [mutant:read-index-without-quorum]', () => {
    const cluster = new Cluster(confState([1, 2, 3]));
    cluster.campaign(1);
    cluster.isolate(1);
    cluster.campaign(2);
    cluster.propose(2, 'new');
    cluster.raw(1).readIndex(bytes('stale'));
    cluster.settle();
    assert.deepEqual(cluster.member(1).reads, []);
  });

  it('a newly added learner can complete a read', () => {
    const cluster = new Cluster(confState([1, 2, 3]));
    cluster.join(4, confState([1, 2, 3]));
    cluster.campaign(1);
    cluster.change(1, [addLearner(4)]);
    cluster.raw(4).readIndex(bytes('r'));
    cluster.settle();
    assert.equal(cluster.member(4).reads.length, 1);
  });
});
