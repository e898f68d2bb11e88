import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { PeerMessage, VoteMessage } from '../../../src/raft/core/index.ts';
import { add, bytes, Cluster, confState } from './cluster.ts';
import { ofType, SingleNode } from './single-node.ts';

const voteRequest = (type: 'vote' | 'pre-vote', term: number, more: Partial<VoteMessage> = {}): VoteMessage => ({
  type,
  from: 2,
  to: 1,
  term,
  last: { term: 9, index: 9 },
  transfer: false,
  ...more,
});

describe('pre-vote', () => {
  it('a pre-candidate keeps its term and vote until it wins the pre-vote', () => {
    const node = new SingleNode({ preVote: true });
    node.raw.campaign();
    const requested = ofType(node.drain(), 'pre-vote');
    assert.deepEqual(
      requested.map(({ to, term }) => [to, term]),
      [
        [2, 1],
        [3, 1],
      ],
    );
    assert.deepEqual([node.status.role, node.status.term, node.status.vote], ['pre-candidate', 0, 0]);
    const votes = ofType(node.receive({ type: 'pre-vote-response', from: 2, to: 1, term: 1, granted: true }), 'vote');
    assert.equal(votes.length, 2);
    assert.deepEqual([node.status.role, node.status.term, node.status.vote], ['candidate', 1, 1]);
  });

  it('a node that loses a pre-vote becomes a follower in the same term', () => {
    const node = new SingleNode({ preVote: true, hardState: { term: 3 } });
    node.raw.campaign();
    node.drain();
    for (const from of [2, 3]) node.receive({ type: 'pre-vote-response', from, to: 1, term: 3, granted: false });
    assert.deepEqual([node.status.role, node.status.term], ['follower', 3]);
  });

  it('a pre-candidate ignores responses to regular votes', () => {
    const node = new SingleNode({ preVote: true, hardState: { term: 1 } });
    node.raw.campaign();
    node.drain();
    node.vote(2);
    assert.equal(node.status.role, 'pre-candidate');
  });

  it('a node grants pre-votes to several candidates without changing its term or vote', () => {
    const node = new SingleNode();
    for (const from of [2, 3])
      assert.equal(ofType(node.receive(voteRequest('pre-vote', 1, { from })), 'pre-vote-response')[0]?.granted, true);
    assert.deepEqual([node.status.term, node.status.vote], [0, 0]);
  });

  it("a pre-vote rejection carries the voter's current term", () => {
    const node = new SingleNode({ hardState: { term: 5 } });
    const [response] = ofType(node.receive(voteRequest('pre-vote', 3)), 'pre-vote-response');
    assert.deepEqual([response?.granted, response?.term], [false, 5]);
  });

  it('with pre-vote, a node that rejoins after a partition does not disrupt the leader', () => {
    const cluster = new Cluster(confState([1, 2, 3]), { preVote: true, checkQuorum: true });
    cluster.campaign(1);
    cluster.isolate(3);
    cluster.tick(3, 50);
    cluster.settle();
    const { term } = cluster.raw(1).status();
    cluster.heal();
    for (const id of [1, 2, 3]) cluster.tick(id, 1);
    cluster.settle();
    assert.deepEqual([cluster.leaders(), cluster.raw(3).status().term, cluster.raw(3).status().lead], [[1], term, 1]);
  });

  it('without pre-vote, a node that rejoins after a partition forces a new term', () => {
    const cluster = new Cluster(confState([1, 2, 3]));
    cluster.campaign(1);
    cluster.isolate(3);
    cluster.tick(3, 50);
    cluster.settle();
    cluster.heal();
    cluster.tick(1, 1);
    cluster.tick(3, 10);
    cluster.settle();
    assert.ok(cluster.raw(1).status().term > 3, 'the term must have increased');
  });

  it('a node with a higher term and a shorter log can rejoin the cluster', () => {
    const cluster = new Cluster(confState([1, 2, 3]), { preVote: true, checkQuorum: true });
    cluster.campaign(1);
    cluster.propose(1, 'x');
    cluster.isolate(3);
    cluster.propose(1, 'y');
    // Raise node 3's term, as if the node had campaigned before pre-vote was enabled.
    cluster.raw(3).step(voteRequest('vote', 9, { to: 3, transfer: true }));
    cluster.settle();
    assert.equal(cluster.raw(3).status().term, 9);
    cluster.heal();
    cluster.tick(1, 1);
    cluster.settle();
    assert.ok(cluster.raw(1).status().term >= 9, "the response to a stale heartbeat must raise the leader's term");
    cluster.campaign(1);
    assert.deepEqual(cluster.leaders(), [1]);
    assert.deepEqual(cluster.member(3).applied, ['x', 'y']);
  });
});

describe('check-quorum', () => {
  it('a leader steps down if no majority responds within an election timeout', () => {
    const node = new SingleNode({ checkQuorum: true });
    node.elect();
    node.acknowledge(2, 1);
    node.tick(10);
    assert.equal(node.status.role, 'leader', 'a majority responded during the first timeout');
    node.tick(10);
    assert.deepEqual([node.status.role, node.status.lead], ['follower', 0]);
  });

  it('the leader counts a new member as active in the first quorum check, even if that member has not responded', () => {
    const cluster = new Cluster(confState([1]), { checkQuorum: true });
    cluster.campaign(1);
    cluster.tick(1, 9);
    cluster.change(1, [add(2)]);
    cluster.tick(1, 1);
    assert.deepEqual(cluster.leaders(), [1]);
    cluster.tick(1, 10);
    assert.deepEqual(cluster.leaders(), []);
  });

  it('check-quorum requires both majorities of a joint configuration', () => {
    const state = confState([1, 4, 5], { votersOutgoing: [1, 2, 3] });
    const node = new SingleNode({ checkQuorum: true, state });
    node.raw.campaign();
    node.drain();
    node.vote(2);
    node.vote(4);
    for (const id of [2, 4]) node.acknowledge(id, 1);
    node.tick(10);
    assert.equal(node.status.role, 'leader');
    for (const id of [2, 3]) node.acknowledge(id, 1);
    node.tick(10);
    assert.equal(node.status.role, 'follower');
  });

  it('a follower with an active leader ignores vote and pre-vote requests for higher terms', () => {
    for (const type of ['vote', 'pre-vote'] as const) {
      const node = new SingleNode({ checkQuorum: true, hardState: { term: 1 } });
      node.append(3, 1, [0, 0], []);
      node.tick(9);
      assert.deepEqual(node.receive(voteRequest(type, 5)), []);
      assert.deepEqual([node.status.term, node.status.lead], [1, 3]);
    }
  });

  it('a follower with an active leader still votes in a leadership transfer', () => {
    const node = new SingleNode({ checkQuorum: true, hardState: { term: 1 } });
    node.append(3, 1, [0, 0], []);
    const [response] = ofType(node.receive(voteRequest('vote', 2, { transfer: true })), 'vote-response');
    assert.equal(response?.granted, true);
  });

  it('a follower votes once its leader has been silent for an election timeout', () => {
    const node = new SingleNode({ checkQuorum: true, hardState: { term: 1 }, jitterTicks: () => 5 });
    node.append(3, 1, [0, 0], []);
    node.tick(10);
    const [response] = ofType(node.receive(voteRequest('vote', 2)), 'vote-response');
    assert.equal(response?.granted, true);
  });

  it('a node with a higher term responds to a stale leader, which then steps down', () => {
    const node = new SingleNode({ checkQuorum: true, hardState: { term: 5 } });
    const [response] = node.receive({ type: 'heartbeat', from: 2, to: 1, term: 3, commit: 0, readRound: 0 });
    assert.deepEqual([response?.type, response?.to, response?.term], ['append-response', 2, 5]);
    const old = new SingleNode({ id: 2, hardState: { term: 2 } });
    old.elect(3);
    assert.equal(old.status.term, 3);
    old.receive(response as PeerMessage);
    assert.deepEqual([old.status.role, old.status.term], ['follower', 5]);
  });
});

describe('elections in a joint configuration', () => {
  const cases: [votes: [id: number, granted: boolean][], role: string][] = [
    [
      [
        [2, true],
        [3, true],
      ],
      'candidate',
    ],
    [
      [
        [4, true],
        [5, true],
      ],
      'candidate',
    ],
    [
      [
        [2, true],
        [4, true],
      ],
      'leader',
    ],
    [
      [
        [2, true],
        [4, false],
        [5, false],
      ],
      'follower',
    ],
    [
      [
        [4, true],
        [2, false],
        [3, false],
      ],
      'follower',
    ],
  ];
  for (const [votes, role] of cases)
    it(`with new voters 1, 4, 5 and old voters 1, 2, 3, node 1 is a ${role} after the [voter, granted] responses ${JSON.stringify(votes)}`, () => {
      const node = new SingleNode({ state: confState([1, 4, 5], { votersOutgoing: [1, 2, 3] }) });
      node.raw.campaign();
      assert.deepEqual(
        ofType(node.drain(), 'vote').map(({ to }) => to),
        [2, 3, 4, 5],
      );
      for (const [id, granted] of votes) node.vote(id, granted);
      assert.equal(node.status.role, role);
    });
});

describe('election timer', () => {
  it("appends, heartbeats and snapshots each reset a follower's election timer", () => {
    const node = new SingleNode({ hardState: { term: 1 } });
    const leaderMessages: (() => void)[] = [
      () => node.append(2, 1, [0, 0], []),
      () => node.receive({ type: 'heartbeat', from: 2, to: 1, term: 1, commit: 0, readRound: 0 }),
      () => {
        const snapshot = { data: bytes(''), metadata: { index: 1, term: 1, confState: confState([1, 2, 3]) } };
        node.receive({ type: 'snapshot', from: 2, to: 1, term: 1, snapshot });
      },
    ];
    for (const deliver of leaderMessages) {
      node.tick(9);
      deliver();
    }
    node.tick(9);
    assert.deepEqual([node.status.role, node.status.term], ['follower', 1]);
    node.tick(1);
    assert.deepEqual([node.status.role, node.status.term], ['candidate', 2]);
  });
});

describe('eligibility to campaign', () => {
  it('a learner does not campaign but grants votes', () => {
    const node = new SingleNode({ state: confState([2, 3], { learners: [1] }) });
    node.raw.campaign();
    node.tick(30);
    assert.deepEqual([node.status.role, node.status.term], ['follower', 0]);
    assert.equal(ofType(node.receive(voteRequest('vote', 1)), 'vote-response')[0]?.granted, true);
  });

  it('a non-member does not campaign', () => {
    const node = new SingleNode({ voters: [2, 3] });
    node.tick(30);
    assert.equal(node.status.term, 0);
  });

  it('a node does not campaign while a committed configuration change is waiting to be applied', () => {
    const node = new SingleNode({ log: [1] });
    const change = { version: 2, transition: 'auto', changes: [add(4)], context: new Uint8Array(0) } as const;
    const leader = new SingleNode({ id: 2, log: [1], hardState: { commit: 1 } });
    leader.elect(3);
    leader.raw.proposeConfChange(change);
    const { entries } = ofType(leader.drain(), 'append').find(({ to }) => to === 3) ?? { entries: [] };
    assert.equal(entries.length, 0, 'the first probe is still unacknowledged');
    const all = leader.storage.entries(2, leader.storage.lastIndex() + 1, 1e6) ?? [];
    node.raw.step({
      type: 'append',
      from: 2,
      to: 1,
      term: 2,
      previous: { term: 1, index: 1 },
      entries: all,
      commit: all.at(-1)?.index ?? 0,
    });
    node.raw.campaign();
    assert.equal(node.status.role, 'follower');
    node.drain();
    node.raw.campaign();
    assert.equal(node.status.role, 'candidate');
  });

  it('a node does not campaign while it is writing a snapshot', () => {
    const node = new SingleNode({});
    const metadata = { index: 5, term: 1, confState: confState([1, 2, 3]) };
    node.raw.step({ type: 'snapshot', from: 2, to: 1, term: 1, snapshot: { data: bytes(''), metadata } });
    node.raw.campaign();
    assert.equal(node.status.role, 'follower');
    node.drain();
    node.raw.campaign();
    assert.equal(node.status.role, 'candidate');
  });

  it('campaign() has no effect on a leader', () => {
    const node = new SingleNode();
    node.elect();
    node.raw.campaign();
    assert.deepEqual([node.status.role, node.status.term, node.drain()], ['leader', 1, []]);
  });

  it('a single node elects itself once its vote is durable, without sending messages', () => {
    const node = new SingleNode({ voters: [1] });
    node.raw.campaign();
    assert.equal(node.status.role, 'candidate');
    assert.deepEqual(node.drain(), []);
    assert.deepEqual([node.status.role, node.status.commit], ['leader', 1]);
  });
});

describe('forgetLeader', () => {
  it('forgetLeader lets a follower grant a pre-vote before its election timeout', () => {
    const node = new SingleNode({ checkQuorum: true, preVote: true, hardState: { term: 1 } });
    node.append(3, 1, [0, 0], []);
    node.raw.forgetLeader();
    assert.equal(node.status.lead, 0);
    assert.equal(ofType(node.receive(voteRequest('pre-vote', 2)), 'pre-vote-response')[0]?.granted, true);
    node.append(3, 1, [0, 0], []);
    assert.equal(node.status.lead, 3, 'an append restores the leader');
  });

  it('forgetLeader has no effect on a leader, or on a follower that uses lease-based reads', () => {
    const leader = new SingleNode();
    leader.elect();
    leader.raw.forgetLeader();
    assert.equal(leader.status.lead, 1);
    const node = new SingleNode({ checkQuorum: true, readOnly: 'lease-based', hardState: { term: 1 } });
    node.append(3, 1, [0, 0], []);
    node.raw.forgetLeader();
    assert.equal(node.status.lead, 3);
  });
});
