import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { add, bytes, Cluster, confState, entry, remove, snapshotAt, text } from './cluster.ts';
import { ofType, SingleNode } from './single-node.ts';

describe('Raft paper, section 5.3: log replication', () => {
  it('a leader appends a proposal and sends it to all followers with the term and index of the previous entry', () => {
    const node = new SingleNode();
    node.elect();
    node.acknowledge(2, 1);
    node.acknowledge(3, 1);
    node.raw.propose(bytes('x'));
    const appends = ofType(node.drain(), 'append');
    assert.deepEqual(
      appends.map(({ to, previous, entries, commit }) => ({ to, previous, entries, commit })),
      [2, 3].map((to) => ({ to, previous: { term: 1, index: 1 }, entries: [entry(1, 2, 'x')], commit: 1 })),
    );
    assert.deepEqual(node.terms, [1, 1]);
  });

  const quorums: [size: number, responses: number[], committed: boolean][] = [
    [1, [], true],
    [3, [], false],
    [3, [2], true],
    [3, [2, 3], true],
    [5, [2], false],
    [5, [2, 3], true],
    [5, [2, 3, 4, 5], true],
  ];
  for (const [size, responses, committed] of quorums)
    it(`an entry on the leader and ${responses.length} of ${size - 1} followers is ${committed ? '' : 'not '}committed`, () => {
      const node = new SingleNode({ voters: Array.from({ length: size }, (_, i) => i + 1) });
      node.raw.campaign();
      node.drain();
      for (let id = 2; id <= Math.floor(size / 2) + 1; id++) node.vote(id);
      for (let id = 2; id <= size; id++) node.acknowledge(id, 1);
      const { index } = node.raw.propose(bytes('x')) as { index: number };
      node.drain();
      for (const id of responses) node.acknowledge(id, index);
      assert.equal(node.status.commit === index, committed);
      assert.equal(
        node.applied.some(({ data }) => text(data) === 'x'),
        committed,
      );
    });

  for (const log of [[], [2], [1, 2], [1]])
    it(`committing an entry also commits the preceding entries with terms [${log}]`, () => {
      const node = new SingleNode({ log, hardState: { term: 2 } });
      node.elect();
      node.raw.propose(bytes('x'));
      node.drain();
      node.acknowledge(2, log.length + 2);
      assert.deepEqual(
        node.applied.map(({ term }) => term),
        [...log, 3, 3],
      );
    });

  it('followers apply committed entries in order', () => {
    const cluster = new Cluster(confState([1, 2, 3]));
    cluster.campaign(1);
    for (const data of ['a', 'b', 'c']) cluster.propose(1, data);
    for (const id of [1, 2, 3]) assert.deepEqual(cluster.member(id).applied, ['a', 'b', 'c']);
  });

  it('a follower commits no further than the last entry that an append matches [mutant:commit-not-capped]', () => {
    const node = new SingleNode({ log: [1, 1, 1] });
    node.append(2, 2, [1, 1], [], 3);
    assert.equal(node.status.commit, 1);
    node.append(2, 2, [1, 1], [1], 3);
    assert.equal(node.status.commit, 2);
  });

  const consistency: [term: number, index: number, rejected: boolean][] = [
    [0, 0, false],
    [1, 1, false],
    [2, 2, false],
    [1, 2, true],
    [3, 3, true],
    [3, 2, true],
  ];
  for (const [term, index, rejected] of consistency)
    it(`a follower with log terms [1,2] ${rejected ? 'rejects' : 'accepts'} an append whose previous entry has term ${term} and index ${index}`, () => {
      const node = new SingleNode({ log: [1, 2] });
      const [response] = ofType(node.append(2, 3, [term, index], []), 'append-response');
      assert.equal(response?.rejected !== undefined, rejected);
      assert.equal(response?.index, index);
    });

  const overwrites: [previous: [number, number], terms: number[], after: number[]][] = [
    [[2, 2], [3], [1, 2, 3]],
    [
      [1, 1],
      [3, 4],
      [1, 3, 4],
    ],
    [[0, 0], [1], [1, 2]],
    [[0, 0], [3], [3]],
    [[1, 1], [2], [1, 2]],
  ];
  for (const [previous, terms, after] of overwrites)
    it(`appending entries with terms [${terms}] after index ${previous[1]} changes the log terms from [1,2] to [${after}]`, () => {
      const node = new SingleNode({ log: [1, 2] });
      node.append(2, 4, previous, terms);
      assert.deepEqual(node.terms, after);
    });

  it('a delayed, shorter append does not truncate the log [mutant:stale-append-truncates]', () => {
    const node = new SingleNode({ log: [1] });
    node.append(2, 2, [1, 1], [2, 2, 2]);
    node.append(2, 2, [1, 1], [2]);
    assert.deepEqual(node.terms, [1, 2, 2, 2]);
  });

  it('if an append starts below the commit index of a follower, the follower keeps its log and replies with that commit index', () => {
    const node = new SingleNode({ log: [1, 2, 2], hardState: { commit: 3 } });
    const [response] = ofType(node.append(2, 3, [1, 1], [3, 3]), 'append-response');
    assert.deepEqual([response?.index, node.terms], [3, [1, 2, 2]]);
  });

  it('a follower throws if a heartbeat carries a commit index beyond the end of its log', () => {
    const node = new SingleNode({ log: [1] });
    assert.throws(
      () => node.receive({ type: 'heartbeat', from: 2, to: 1, term: 1, commit: 5, readRound: 0 }),
      /entry 5 is committed but the log ends at 1/,
    );
  });

  const FIGURE_7: Readonly<Record<string, number[]>> = {
    a: [1, 1, 1, 4, 4, 5, 5, 6, 6],
    b: [1, 1, 1, 4],
    c: [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6],
    d: [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7],
    e: [1, 1, 1, 4, 4, 4, 4],
    f: [1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3],
  };
  for (const [name, follower] of Object.entries(FIGURE_7))
    it(`Figure 7 (${name}): the follower's log converges to the leader's`, () => {
      const leader = new SingleNode({ log: [1, 1, 1, 4, 4, 5, 5, 6, 6, 6], hardState: { term: 7, commit: 3 } });
      const other = new SingleNode({ id: 2, log: follower, hardState: { term: 7, commit: 3 } });
      // Node 3 takes no part in replication. The test needs node 3 only for the vote that elects the leader.
      leader.raw.campaign();
      leader.drain();
      let queue = leader.vote(3);
      for (let rounds = 0; queue.length > 0; rounds++) {
        assert.ok(rounds < 40, 'the logs did not converge');
        const responses = queue.filter(({ to }) => to === 2).flatMap((message) => other.receive(message));
        queue = responses.flatMap((message) => leader.receive(message));
      }
      assert.deepEqual(other.terms, leader.terms);
      assert.deepEqual(leader.terms, [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 8]);
    });

  it('a follower that rejects an append reports its last entry that could match the log of the leader', () => {
    const follower = new SingleNode({ log: [1, 1, 1, 2, 2, 2, 2, 2] });
    const [response] = ofType(follower.append(2, 6, [3, 8], []), 'append-response');
    assert.deepEqual(response?.rejected, { term: 2, index: 8 });
    const [earlier] = ofType(follower.append(2, 6, [1, 8], []), 'append-response');
    assert.deepEqual(earlier?.rejected, { term: 1, index: 3 });
  });

  it('a leader uses a rejection hint to skip terms that the follower cannot have', () => {
    const leader = new SingleNode({ log: [1, 3, 3, 3, 3, 5, 5], hardState: { term: 5 } });
    leader.elect();
    const [again] = leader.receive({
      type: 'append-response',
      from: 2,
      to: 1,
      term: 6,
      index: 7,
      rejected: { term: 2, index: 6 },
    });
    assert.deepEqual(again?.type === 'append' && again.previous, { term: 1, index: 1 });
  });
});

describe('Raft paper, section 5.4.2: committing entries from previous terms', () => {
  it('a leader does not commit an entry from an earlier term by counting replicas [mutant:old-term-committed-by-count]', () => {
    const node = new SingleNode({ log: [1, 2] });
    node.elect();
    node.acknowledge(2, 2);
    assert.equal(node.status.commit, 0);
    node.acknowledge(2, 3);
    assert.equal(node.status.commit, 3);
  });

  it('Figure 8: an uncommitted entry from an earlier term can be overwritten even if a majority has it', () => {
    const cluster = new Cluster(confState([1, 2, 3, 4, 5]));
    // (a) S1 leads term 2 and replicates its entry only to S2.
    cluster.ignore('append');
    cluster.campaign(1);
    cluster.heal();
    for (const id of [3, 4, 5]) cluster.cut(1, id);
    cluster.tick(1, 1);
    cluster.settle();
    assert.deepEqual(cluster.log(2), ['2/2']);
    assert.deepEqual(cluster.log(3), []);
    // (b) S1 crashes. S5 wins term 3 with votes from S3 and S4, but replicates nothing.
    cluster.crash(1);
    cluster.heal();
    cluster.isolate(1);
    cluster.ignore('append');
    cluster.campaign(5);
    assert.deepEqual([cluster.leaders(), cluster.raw(5).status().term], [[5], 3]);
    assert.deepEqual(cluster.log(5), ['3/2']);
    // (c) S5 crashes. S1 leads term 4. S1's entry from term 2 reaches a majority, but its entry from term 4 does not.
    cluster.crash(5);
    cluster.heal();
    cluster.isolate(5);
    cluster.ignore('append');
    cluster.campaign(1);
    if (cluster.leaders().length === 0) cluster.campaign(1);
    assert.deepEqual(cluster.leaders(), [1]);
    const { term } = cluster.raw(1).status();
    cluster.raw(1).step({ type: 'append-response', from: 2, to: 1, term, index: 2 });
    cluster.raw(1).step({ type: 'append-response', from: 3, to: 1, term, index: 2 });
    assert.equal(cluster.raw(1).status().commit, 1, '2/2 is on a majority but must not be committed');
    // (d) S1 crashes. S5 becomes the leader and overwrites index 2 on all nodes.
    cluster.crash(1);
    cluster.heal();
    cluster.isolate(1);
    while (cluster.leaders().length === 0) cluster.campaign(5);
    cluster.heal();
    cluster.tick(5, 1);
    cluster.settle();
    for (const id of [1, 2, 3, 4, 5]) assert.equal(cluster.log(id)[0], '3/2');
  });

  it('Figure 8 (e): a current-term entry on a majority commits all earlier entries', () => {
    const node = new SingleNode({ voters: [1, 2, 3, 4, 5], log: [1, 2], hardState: { term: 3, commit: 1 } });
    node.raw.campaign();
    node.drain();
    node.vote(2);
    node.vote(3);
    node.acknowledge(2, 3);
    assert.equal(node.status.commit, 1);
    node.acknowledge(3, 3);
    assert.equal(node.status.commit, 3);
    const rival = new SingleNode({ id: 2, voters: [1, 2, 3, 4, 5], log: [1, 2, 4], hardState: { term: 4 } });
    const vote = rival.receive({ type: 'vote', from: 5, to: 2, term: 5, last: { term: 3, index: 2 }, transfer: false });
    assert.equal(ofType(vote, 'vote-response')[0]?.granted, false);
  });
});

describe('Raft paper, section 6: membership', () => {
  it('the leader uses a new configuration for commits as soon as that configuration is applied', () => {
    const cluster = new Cluster(confState([1]));
    cluster.campaign(1);
    cluster.change(1, [add(2)]);
    cluster.propose(1, 'x');
    assert.deepEqual(cluster.member(1).applied, [], 'the quorum needs node 2, which has not started');
    cluster.join(2, confState([1]));
    cluster.tick(1, 1);
    cluster.settle();
    assert.deepEqual(cluster.member(2).applied, ['x']);
    assert.deepEqual(cluster.member(1).applied, ['x']);
  });

  it('a commit in a joint configuration needs both majorities [mutant:joint-commit-by-one-half]', () => {
    const cluster = new Cluster(confState([1, 2, 3]));
    for (const id of [4, 5]) cluster.join(id, confState([1, 2, 3]));
    cluster.campaign(1);
    cluster.change(1, [remove(2), remove(3), add(4), add(5)], 'joint-explicit');
    assert.deepEqual(cluster.member(1).confState, {
      voters: [1, 4, 5],
      votersOutgoing: [1, 2, 3],
      learners: [],
      learnersNext: [],
      autoLeave: false,
    });
    cluster.isolate(4);
    cluster.isolate(5);
    cluster.propose(1, 'without the new');
    assert.deepEqual(cluster.member(1).applied, []);
    cluster.heal();
    cluster.isolate(2);
    cluster.isolate(3);
    cluster.tick(1, 1);
    cluster.settle();
    assert.deepEqual(cluster.member(1).applied, ['without the new'], 'both majorities now have the entry');
    cluster.propose(1, 'without the old');
    assert.deepEqual(cluster.member(1).applied, ['without the new']);
    cluster.heal();
    cluster.tick(1, 1);
    cluster.settle();
    assert.deepEqual(cluster.member(1).applied, ['without the new', 'without the old']);
  });
});

describe('Raft paper, section 7: log compaction', () => {
  it('a follower that needs compacted entries receives a snapshot and then the remaining log', () => {
    const cluster = new Cluster(confState([1, 2, 3]));
    cluster.campaign(1);
    cluster.isolate(3);
    for (const data of ['a', 'b', 'c']) cluster.propose(1, data);
    cluster.compact(1);
    cluster.propose(1, 'd');
    cluster.heal();
    for (let i = 0; i < 3; i++) {
      cluster.tick(1, 1);
      cluster.settle();
    }
    assert.equal(ofType(cluster.sent, 'snapshot').length, 1);
    assert.deepEqual(cluster.member(3).applied, ['a', 'b', 'c', 'd']);
  });

  it('a snapshot replaces a conflicting log but preserves a matching log', () => {
    const snapshot = snapshotAt(3, 2, confState([1, 2, 3]));
    const contradicted = new SingleNode({ log: [1, 1, 1, 1, 1] });
    contradicted.receive({ type: 'snapshot', from: 2, to: 1, term: 2, snapshot });
    assert.deepEqual([contradicted.terms, contradicted.status.commit], [[], 3]);
    assert.equal(contradicted.status.lastIndex, 3);
    const confirmed = new SingleNode({ log: [1, 2, 2, 2] });
    confirmed.receive({ type: 'snapshot', from: 2, to: 1, term: 2, snapshot });
    assert.deepEqual([confirmed.terms, confirmed.status.commit], [[1, 2, 2, 2], 3]);
  });
});

describe('Raft paper, section 8: clients', () => {
  it('a new leader commits an empty entry before it serves reads [mutant:read-index-without-commit-in-term]', () => {
    const node = new SingleNode({ log: [1], hardState: { commit: 1 } });
    node.elect();
    assert.deepEqual(node.terms, [1, 2]);
    node.raw.readIndex(bytes('r'));
    assert.deepEqual(ofType(node.drain(), 'heartbeat'), []);
    const heartbeats = ofType(node.acknowledge(2, 2), 'heartbeat');
    assert.equal(heartbeats.length, 2);
    node.receive({ type: 'heartbeat-response', from: 2, to: 1, term: 2, readRound: heartbeats[0]?.readRound ?? 0 });
    assert.deepEqual(node.reads, [{ index: 2, context: bytes('r') }]);
  });
});

/**
 * Builds state (c) of Figure 8 in the Raft paper. S1 is the leader, and the logs conflict at index 2: S1 to S3 have an
 * entry of term 2, and S5 has an entry of term 3. Neither entry is committed.
 */
function figure8StateC(): Cluster {
  const cluster = new Cluster(confState([1, 2, 3, 4, 5]));
  cluster.ignore('append');
  cluster.campaign(1);
  cluster.heal();
  for (const id of [3, 4, 5]) cluster.cut(1, id);
  cluster.tick(1, 1);
  cluster.settle();
  cluster.crash(1);
  cluster.heal();
  cluster.isolate(1);
  cluster.ignore('append');
  cluster.campaign(5);
  cluster.crash(5);
  cluster.heal();
  cluster.isolate(5);
  cluster.ignore('append');
  // S3 has already voted in term 3, so S1 cannot win that term and must campaign again.
  while (cluster.leaders().length === 0) cluster.campaign(1);
  const { term } = cluster.raw(1).status();
  // Deliver only the entry of term 2, as if the message with the entry of term 4 were lost.
  const previous = { term: 1, index: 1 };
  for (const to of [2, 3]) {
    cluster.step({ type: 'append', from: 1, to, term, previous, entries: [entry(2, 2)], commit: 1 });
  }
  assert.deepEqual(
    [1, 2, 3, 4, 5].map((id) => cluster.log(id)[0]),
    ['2/2', '2/2', '2/2', undefined, '3/2'],
  );
  assert.deepEqual(cluster.leaders(), [1]);
  return cluster;
}

describe('Raft paper, Figure 8, with snapshots', () => {
  it('a snapshot from a later term replaces a log whose conflicting entry had reached a majority', () => {
    const cluster = figure8StateC();
    assert.equal(cluster.raw(1).status().commit, 1, '2/2 is on a majority but must not be committed');
    // Extend S1's log beyond the index of the snapshot that S1 will later receive from S5.
    for (let i = 0; i < 8; i += 1) cluster.propose(1, 'uncommitted');
    assert.equal(cluster.log(1).length, 10);
    // (d) S5 is elected without S1 and S2, commits its entry of term 3 and further entries, and compacts its log.
    cluster.crash(1);
    cluster.heal();
    cluster.isolate(1);
    cluster.isolate(2);
    while (cluster.leaders().length === 0) cluster.campaign(5);
    cluster.propose(5, 'x');
    cluster.propose(5, 'y');
    assert.deepEqual(cluster.member(5).applied, ['x', 'y']);
    cluster.compact(5);
    const snapshot = cluster.raw(5).status();
    // S1 and S2 rejoin. Index 2 is compacted on the leader, so only the snapshot can resolve the conflict.
    cluster.heal();
    for (let round = 0; round < 5; round += 1) {
      cluster.tick(5, 1);
      cluster.settle();
    }
    assert.ok(ofType(cluster.sent, 'snapshot').length >= 2);
    for (const id of [1, 2]) {
      assert.deepEqual(cluster.log(id), [], `S${id} must discard its whole log`);
      assert.deepEqual(cluster.member(id).applied, ['x', 'y']);
      assert.equal(cluster.raw(id).status().commit, snapshot.commit);
    }
    cluster.propose(5, 'z');
    for (const id of [1, 2, 3, 4, 5]) assert.deepEqual(cluster.member(id).applied, ['x', 'y', 'z']);
  });

  it('a snapshot cannot include an entry that is on a majority but uncommitted', () => {
    const cluster = figure8StateC();
    const { applied, commit } = cluster.raw(1).status();
    assert.deepEqual([applied, commit], [1, 1], '2/2 must be neither committed nor applied');
    assert.throws(() => cluster.compact(1), /snapshot at 1 is not newer/);
    assert.equal(cluster.log(1)[0], '2/2');
  });

  it("an earlier term's entry is permanent once a current-term entry commits after it", () => {
    const cluster = figure8StateC();
    // (e) S1 replicates its entry of term 4, which also commits its entry of term 2, and then compacts its log.
    cluster.heal();
    cluster.isolate(5);
    cluster.tick(1, 1);
    cluster.settle();
    cluster.propose(1, 'x');
    cluster.compact(1);
    assert.ok(cluster.raw(1).status().commit >= 3);
    // S5 loses the election, and S1's snapshot then replaces the entry of term 3 on S5.
    cluster.crash(5);
    cluster.heal();
    cluster.campaign(5);
    assert.notDeepEqual(cluster.leaders(), [5]);
    while (!cluster.leaders().includes(1)) cluster.campaign(1);
    for (let round = 0; round < 5; round += 1) {
      cluster.tick(1, 1);
      cluster.settle();
    }
    assert.ok(!cluster.log(5).includes('3/2'));
    for (const id of [1, 2, 3, 4, 5]) assert.deepEqual(cluster.member(id).applied, ['x']);
  });
});
