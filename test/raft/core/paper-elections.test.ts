import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { PeerMessage } from '../../../src/raft/core/index.ts';
import { Cluster, confState } from './cluster.ts';
import { ofType, SingleNode } from './single-node.ts';

type Role = 'follower' | 'candidate' | 'leader';

function inRole(role: Role): SingleNode {
  const node = new SingleNode({ hardState: { term: 1 } });
  if (role === 'candidate') node.raw.campaign();
  node.drain();
  if (role === 'leader') node.elect();
  assert.equal(node.status.role, role);
  return node;
}

describe('Raft paper, section 5.1: terms', () => {
  for (const role of ['follower', 'candidate', 'leader'] as const)
    it(`a ${role} that sees a higher term becomes a follower in that term`, () => {
      const node = inRole(role);
      node.append(2, 7, [0, 0], []);
      const { term, lead, role: now } = node.status;
      assert.deepEqual({ term, lead, now }, { term: 7, lead: 2, now: 'follower' });
      assert.equal(node.storage.initialState().hardState.term, 7);
    });

  it('a node ignores an append from an earlier term', () => {
    const node = new SingleNode({ hardState: { term: 3 } });
    assert.deepEqual(node.append(2, 2, [0, 0], [2]), []);
    assert.deepEqual([node.status.term, node.status.lead, node.terms], [3, 0, []]);
  });

  it('a node ignores an append with term 0', () => {
    const node = new SingleNode({ hardState: { term: 3 } });
    assert.deepEqual(node.append(2, 0, [0, 0], [2]), []);
    assert.deepEqual([node.status.lead, node.terms], [0, []]);
  });
});

describe('Raft paper, section 5.2: leader election', () => {
  it('a node starts as a follower', () => {
    assert.equal(new SingleNode().status.role, 'follower');
  });

  it('a leader sends heartbeats to all peers every heartbeat interval', () => {
    const node = new SingleNode({ heartbeatTicks: 2 });
    node.elect();
    assert.deepEqual(ofType(node.tick(), 'heartbeat'), []);
    assert.deepEqual(
      ofType(node.tick(), 'heartbeat').map(({ to, term }) => [to, term]),
      [
        [2, 1],
        [3, 1],
      ],
    );
  });

  for (const role of ['follower', 'candidate'] as const)
    it(`on an election timeout, a ${role} increments its term, votes for itself and requests votes`, () => {
      const node = inRole(role);
      const { term } = node.status;
      assert.deepEqual(node.tick(9), []);
      const requests = ofType(node.tick(), 'vote');
      assert.deepEqual(
        requests.map(({ to, term: requested }) => [to, requested]),
        [
          [2, term + 1],
          [3, term + 1],
        ],
      );
      assert.equal(node.status.role, 'candidate');
      assert.deepEqual(node.storage.initialState().hardState, { term: term + 1, vote: 1, commit: 0 });
    });

  const rounds: [size: number, votes: Readonly<Record<number, boolean>>, outcome: Role][] = [
    [1, {}, 'leader'],
    [3, { 2: true, 3: true }, 'leader'],
    [3, { 2: true }, 'leader'],
    [3, { 2: true, 3: false }, 'leader'],
    [3, {}, 'candidate'],
    [3, { 2: false }, 'candidate'],
    [3, { 2: false, 3: false }, 'follower'],
    [5, { 2: true, 3: true, 4: true, 5: true }, 'leader'],
    [5, { 2: true, 3: true }, 'leader'],
    [5, { 2: true }, 'candidate'],
    [5, { 2: false, 3: false, 4: false }, 'follower'],
    [5, { 2: true, 3: false, 4: false, 5: false }, 'follower'],
  ];
  for (const [size, votes, outcome] of rounds)
    it(`a candidate in a ${size}-node cluster is a ${outcome} after the vote responses ${JSON.stringify(votes)} (keyed by voter ID)`, () => {
      const node = new SingleNode({ voters: Array.from({ length: size }, (_, i) => i + 1) });
      node.raw.campaign();
      node.drain();
      for (const [id, granted] of Object.entries(votes)) node.vote(Number(id), granted);
      assert.deepEqual([node.status.role, node.status.term], [outcome, 1]);
    });

  it('a duplicate vote from the same voter is not counted', () => {
    const node = new SingleNode({ voters: [1, 2, 3, 4, 5] });
    node.raw.campaign();
    node.drain();
    node.vote(2);
    node.vote(2);
    assert.equal(node.status.role, 'candidate');
  });

  const voteRequestFrom = (candidate: number, term = 1): PeerMessage => ({
    type: 'vote',
    from: candidate,
    to: 1,
    term,
    last: { term: 0, index: 0 },
    transfer: false,
  });

  it('a node votes only for the first candidate in a term, and repeats that vote on request', () => {
    const node = new SingleNode();
    const granted = (candidate: number): boolean | undefined =>
      ofType(node.receive(voteRequestFrom(candidate)), 'vote-response')[0]?.granted;
    assert.deepEqual([granted(2), granted(3), granted(2)], [true, false, true]);
  });

  it('a restarted node does not vote for a second candidate in the term of its persisted vote', () => {
    const node = new SingleNode({ hardState: { term: 1, vote: 2 } });
    assert.equal(ofType(node.receive(voteRequestFrom(3)), 'vote-response')[0]?.granted, false);
  });

  it('a node may vote for a different candidate in the next term', () => {
    const node = new SingleNode({ hardState: { term: 1, vote: 2 } });
    assert.equal(ofType(node.receive(voteRequestFrom(3, 2)), 'vote-response')[0]?.granted, true);
  });

  it('granting a vote resets the election timer, but rejecting a vote request does not', () => {
    const node = new SingleNode({ log: [1], hardState: { term: 2 } });
    node.tick(9);
    node.receive(voteRequestFrom(2, 2));
    node.tick(1);
    assert.equal(node.status.role, 'candidate');
    const other = new SingleNode({ hardState: { term: 2 } });
    other.tick(9);
    other.receive(voteRequestFrom(2, 2));
    other.tick(9);
    assert.equal(other.status.role, 'follower');
  });

  for (const term of [1, 2])
    it(`a candidate in term 1 becomes a follower on an append from term ${term}`, () => {
      const node = new SingleNode();
      node.raw.campaign();
      node.drain();
      node.append(2, term, [0, 0], []);
      assert.deepEqual([node.status.role, node.status.term, node.status.lead], ['follower', term, 2]);
    });

  it('the election timeout is randomized again for each election', () => {
    const jitters = [3, 7, 0];
    const drawn: number[] = [];
    const node = new SingleNode({
      jitterTicks: (ticks) => {
        drawn.push(ticks);
        return jitters.shift() ?? 5;
      },
    });
    node.tick(12);
    assert.equal(node.status.role, 'follower');
    node.tick(1);
    assert.equal(node.status.role, 'candidate');
    node.tick(16);
    assert.equal(node.status.term, 1);
    node.tick(1);
    assert.equal(node.status.term, 2);
    assert.ok(drawn.length === 3 && drawn.every((ticks) => ticks === 10), `${drawn}`);
  });

  it('the core throws if jitterTicks returns an invalid value', () => {
    for (const jitter of [-1, 10, 0.5, Number.NaN])
      assert.throws(() => new SingleNode({ jitterTicks: () => jitter }), /jitterTicks returned/);
  });

  it('a split vote is resolved by an election in the next term', () => {
    const cluster = new Cluster(confState([1, 2, 3, 4]));
    cluster.cut(1, 4);
    cluster.cut(2, 3);
    cluster.raw(1).campaign();
    cluster.raw(2).campaign();
    cluster.settle();
    assert.deepEqual(cluster.leaders(), []);
    cluster.heal();
    cluster.campaign(1);
    assert.deepEqual(cluster.leaders(), [1]);
    assert.equal(cluster.raw(1).status().term, 3);
  });
});

describe('Raft paper, section 5.4.1: election restriction', () => {
  it("a vote request contains the term and index of the candidate's last entry", () => {
    const node = new SingleNode({ log: [1, 1, 2] });
    node.raw.campaign();
    assert.deepEqual(
      ofType(node.drain(), 'vote').map(({ last }) => last),
      [
        { term: 2, index: 3 },
        { term: 2, index: 3 },
      ],
    );
  });

  it('a candidate that lacks a committed entry cannot win an election [mutant:up-to-date-check-skipped]', () => {
    const cluster = new Cluster(confState([1, 2, 3]));
    cluster.campaign(1);
    cluster.isolate(3);
    cluster.propose(1, 'x');
    cluster.heal();
    cluster.campaign(3);
    assert.deepEqual(cluster.leaders(), []);
    cluster.campaign(2);
    assert.deepEqual(cluster.leaders(), [2]);
    for (const id of [1, 2, 3]) assert.deepEqual(cluster.member(id).applied, ['x']);
  });

  const cases: [log: number[], term: number, index: number, granted: boolean][] = [
    [[1], 1, 1, true],
    [[1], 1, 2, true],
    [[1, 1], 1, 1, false],
    [[1], 2, 1, true],
    [[1], 2, 2, true],
    [[1, 1], 2, 1, true],
    [[2], 1, 1, false],
    [[2], 1, 2, false],
    [[2, 1], 1, 1, false],
  ];
  for (const [log, term, index, granted] of cases)
    it(`a voter with log terms [${log}] ${granted ? 'votes for' : 'rejects'} a candidate whose last entry has term ${term} and index ${index}`, () => {
      const node = new SingleNode({ log, hardState: { term: 2 } });
      const [response] = ofType(
        node.receive({ type: 'vote', from: 2, to: 1, term: 3, last: { term, index }, transfer: false }),
        'vote-response',
      );
      assert.deepEqual([response?.granted, response?.term], [granted, 3]);
    });
});
