import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { Progress } from '../../../src/raft/core/index.ts';
import type { AppendMessage } from '../../../src/raft/core/message.ts';
import { Inflights } from '../../../src/raft/core/progress.ts';
import { fc } from '../../support/fast-check.ts';
import { bytes, Cluster, confState } from './cluster.ts';
import { ofType, type Setup, SingleNode } from './single-node.ts';

/** Creates a leader of term 1. Follower 2 has acknowledged entry 1 and is in the `replicate` state. */
function createLeader(setup: Setup = {}): SingleNode {
  const node = new SingleNode(setup);
  node.elect(3);
  node.acknowledge(2, 1);
  return node;
}

const progressOf = (node: SingleNode, id: number): Progress => node.status.progress.get(id) as Progress;

function propose(node: SingleNode, data = 'x'): number {
  node.raw.propose(bytes(data));
  return ofType(node.drain(), 'append').filter(({ to }) => to === 2).length;
}

const heartbeatResponse = (from: number) =>
  ({ type: 'heartbeat-response', from, to: 1, term: 1, readRound: 0 }) as const;

describe('flow control in the probe state', () => {
  it('the leader sends one append to a follower in the probe state and waits for the response', () => {
    const node = new SingleNode();
    const first = ofType(node.elect(3), 'append').filter(({ to }) => to === 2);
    assert.equal(first.length, 1);
    assert.deepEqual([propose(node), propose(node)], [0, 0]);
    const sent = ofType(node.acknowledge(2, 1), 'append').filter(({ to }) => to === 2);
    assert.deepEqual(
      sent.flatMap(({ entries }) => entries.map(({ index }) => index)),
      [2, 3],
    );
    assert.equal(progressOf(node, 2).state, 'replicate');
  });

  it('the leader repeats a probe after each heartbeat response', () => {
    const node = new SingleNode();
    node.elect(3);
    for (let i = 0; i < 3; i++) {
      assert.equal(propose(node), 0);
      const probes = ofType(node.receive(heartbeatResponse(2)), 'append').filter(({ to }) => to === 2);
      assert.deepEqual(
        probes.map(({ previous }) => previous.index),
        [0],
      );
      assert.equal(propose(node), 0);
    }
  });

  it('the leader probes an earlier index after a follower rejects an append, but ignores stale rejections', () => {
    const node = new SingleNode({ log: [1, 1, 1, 1] });
    node.elect(3);
    const reject = (index: number, hint: number) =>
      node.receive({ type: 'append-response', from: 2, to: 1, term: 2, index, rejected: { term: 1, index: hint } });
    assert.deepEqual(
      ofType(reject(4, 2), 'append').map(({ previous }) => previous.index),
      [2],
    );
    assert.deepEqual(reject(4, 2), [], 'a stale rejection must be ignored');
    node.acknowledge(2, 3);
    assert.deepEqual([progressOf(node, 2).match, progressOf(node, 2).state], [3, 'replicate']);
    assert.deepEqual(reject(3, 0), []);
  });

  it('the leader probes at the index of a hint without a term, instead of searching its log', () => {
    const node = new SingleNode({ log: [1, 1, 1, 1] });
    node.elect(3);
    // A follower does not know the term of an entry that it has compacted.
    const rejected = { term: 0, index: 2 };
    const sent = node.receive({ type: 'append-response', from: 2, to: 1, term: 2, index: 4, rejected });
    assert.deepEqual(formatAppends(sent), ['2: [3 4 5] commit 0']);
  });

  it('a hint of the first term makes the leader skip its entries of later terms', () => {
    const node = new SingleNode({ log: [1, 2, 2, 2] });
    node.elect(3);
    const rejected = { term: 1, index: 3 };
    const sent = node.receive({ type: 'append-response', from: 2, to: 1, term: 3, index: 4, rejected });
    assert.deepEqual(formatAppends(sent), ['2: [2 3 4 5] commit 0']);
  });

  it('a delayed rejection does not make the leader resend an acknowledged entry', () => {
    const node = createLeader();
    propose(node);
    node.raw.reportUnreachable(2);
    const rejected = { term: 0, index: 0 };
    const sent = node.receive({ type: 'append-response', from: 2, to: 1, term: 1, index: 1, rejected });
    assert.deepEqual(formatAppends(sent), ['2: [2] commit 1']);
  });
});

describe('flow control in the replicate state', () => {
  it('the leader pipelines up to maxInflightMessages appends', () => {
    const node = createLeader({ maxInflightMessages: 3 });
    assert.deepEqual([propose(node), propose(node), propose(node), propose(node)], [1, 1, 1, 0]);
    assert.equal(progressOf(node, 2).inflights.count, 3);
    assert.equal(progressOf(node, 2).blocked, true);
  });

  it('when a follower acknowledges appends in a full in-flight window, the leader sends the waiting entries to that follower', () => {
    const node = createLeader({ maxInflightMessages: 3 });
    for (let i = 0; i < 5; i++) propose(node);
    const sent = ofType(node.acknowledge(2, 3), 'append').filter(({ to }) => to === 2);
    const indexes = sent.flatMap(({ entries }) => entries.map(({ index }) => index));
    assert.deepEqual([...new Set(indexes)], [5, 6]);
  });

  it('a stale append acknowledgement does not reduce the number of in-flight messages', () => {
    const node = createLeader({ maxInflightMessages: 3 });
    for (let i = 0; i < 4; i++) propose(node);
    node.acknowledge(2, 4);
    const { count } = progressOf(node, 2).inflights;
    node.acknowledge(2, 3);
    assert.equal(progressOf(node, 2).inflights.count, count);
  });

  it('the leader pauses appends to a follower after the message that takes the in-flight bytes over maxInflightBytes', () => {
    const node = createLeader({ maxMessageBytes: 64, maxInflightBytes: 100 });
    const data = 'y'.repeat(60);
    assert.deepEqual([propose(node, data), propose(node, data), propose(node, data)], [1, 1, 0]);
    const huge = createLeader({ maxMessageBytes: 64, maxInflightBytes: 100 });
    assert.equal(propose(huge, 'z'.repeat(500)), 1);
    assert.equal(propose(huge), 0);
  });

  it('the leader answers a heartbeat response with one empty append if the in-flight window is full', () => {
    const node = createLeader({ maxInflightMessages: 2 });
    for (let i = 0; i < 3; i++) propose(node);
    const appends = ofType(node.receive(heartbeatResponse(2)), 'append');
    assert.deepEqual(
      appends.map(({ entries }) => entries.length),
      [0],
    );
    assert.equal(progressOf(node, 2).blocked, true);
  });

  it('an append exceeds maxMessageBytes only if it consists of a single oversized entry', () => {
    const node = new SingleNode({ maxMessageBytes: 50 });
    node.elect(3);
    for (let i = 0; i < 4; i++) propose(node, 'v'.repeat(20));
    propose(node, 'w'.repeat(200));
    propose(node, 'u');
    const sent = ofType(node.acknowledge(2, 1), 'append').filter(({ to }) => to === 2);
    assert.deepEqual(
      sent.map(({ entries }) => entries.map(({ index }) => index)),
      [[2], [3], [4], [5], [6], [7]],
    );
    const wide = new SingleNode({ maxMessageBytes: 60 });
    wide.elect(3);
    for (let i = 0; i < 4; i++) propose(wide, 'v'.repeat(20));
    assert.deepEqual(
      ofType(wide.acknowledge(2, 1), 'append')
        .filter(({ to }) => to === 2)
        .map(({ entries }) => entries.length),
      [2, 2],
    );
  });

  it('the leader moves a follower back to the probe state if the follower rejects an append or is reported unreachable', () => {
    const node = createLeader();
    propose(node);
    node.raw.reportUnreachable(2);
    assert.deepEqual([progressOf(node, 2).state, progressOf(node, 2).next], ['probe', 2]);
    const other = createLeader();
    propose(other);
    const again = other.receive({
      type: 'append-response',
      from: 2,
      to: 1,
      term: 1,
      index: 2,
      rejected: { term: 1, index: 1 },
    });
    assert.deepEqual([progressOf(other, 2).state, ofType(again, 'append')[0]?.previous.index], ['probe', 1]);
  });

  it('a rejection of a pipelined append moves next to the first unacknowledged entry, whatever its hint', () => {
    const node = createLeader();
    for (let i = 0; i < 3; i++) propose(node);
    const progress = progressOf(node, 2);
    assert.equal(progress.reject(3, 2), true);
    assert.deepEqual([progress.match, progress.next], [1, 2]);
  });

  it('the leader sends an empty append to announce a new commit index', () => {
    const node = createLeader();
    propose(node);
    const appends = ofType(node.acknowledge(3, 2), 'append');
    assert.deepEqual(
      appends.filter(({ to }) => to === 2).map(({ entries, commit }) => [entries.length, commit]),
      [[0, 2]],
    );
  });
});

describe('heartbeats', () => {
  it("a heartbeat's commit index never exceeds the follower's match index", () => {
    const node = createLeader({ voters: [1, 2, 3, 4, 5], log: [] });
    node.vote(4);
    node.drain();
    assert.equal(node.status.role, 'leader');
    for (let i = 0; i < 3; i++) propose(node);
    node.acknowledge(3, 4);
    node.acknowledge(4, 4);
    assert.equal(node.status.commit, 4);
    const commits = Object.fromEntries(ofType(node.tick(), 'heartbeat').map(({ to, commit }) => [to, commit]));
    assert.deepEqual(commits, { 2: progressOf(node, 2).match, 3: 4, 4: 4, 5: 0 });
  });

  it("a heartbeat does not commit a former leader's unreplicated entries [mutant:heartbeat-commit-not-capped]", () => {
    const cluster = new Cluster(confState([1, 2, 3]));
    cluster.campaign(1);
    cluster.isolate(1);
    for (const data of ['lost', 'as well']) cluster.propose(1, data);
    cluster.campaign(2);
    for (const data of ['a', 'b', 'c']) cluster.propose(2, data);
    cluster.heal();
    cluster.ignore('append');
    cluster.tick(2, 1);
    cluster.settle();
    assert.equal(cluster.raw(1).status().lead, 2);
    assert.deepEqual(cluster.member(1).applied, []);
    cluster.heal();
    cluster.tick(2, 1);
    cluster.settle();
    assert.deepEqual(cluster.member(1).applied, ['a', 'b', 'c']);
  });
});

describe('Inflights', () => {
  it('Inflights tracks the same message and byte counts as a plain list under random operations', () => {
    fc.assert(
      fc.property(
        fc.integer({ min: 1, max: 8 }),
        fc.integer({ min: 1, max: 60 }),
        fc.array(fc.oneof(fc.record({ add: fc.integer({ min: 0, max: 30 }) }), fc.record({ free: fc.nat(120) })), {
          maxLength: 200,
        }),
        (messagesMax, bytesMax, steps) => {
          const window = new Inflights(messagesMax, bytesMax);
          let list: [index: number, bytes: number][] = [];
          let index = 0;
          for (const step of steps) {
            if ('free' in step) {
              window.freeUpTo(step.free);
              list = list.filter(([at]) => at > step.free);
            } else if (!window.full) {
              window.add(++index, step.add);
              list.push([index, step.add]);
            }
            const sum = list.reduce((all, [, size]) => all + size, 0);
            assert.deepEqual([window.count, window.bytes], [list.length, sum]);
            assert.equal(window.full, list.length >= messagesMax || sum >= bytesMax);
            assert.deepEqual([window.clone().count, window.clone().bytes], [list.length, sum]);
          }
        },
      ),
      { numRuns: 300 },
    );
  });

  it('Inflights.add throws if the in-flight window is full', () => {
    const window = new Inflights(1, Number.POSITIVE_INFINITY);
    window.add(1, 1);
    assert.throws(() => window.add(2, 1), /full window/);
  });
});

/** Creates a leader whose entries 1 to 3 are only on disk. Entry 7 is the first entry of the leader's term. */
function leaderWithUnloadedEntries() {
  const node = new SingleNode({ log: [1, 1, 1, 1, 1, 1] });
  const disk = { unloadedTo: 3, queried: [] as number[], read: [] as number[] };
  const { entries } = node.storage;
  Object.assign(node.storage, {
    isLoaded: (lo: number) => {
      disk.queried.push(lo);
      return lo > disk.unloadedTo;
    },
    entries: (lo: number, hi: number, bytesMax: number) => {
      disk.read.push(lo);
      return entries.call(node.storage, lo, hi, bytesMax);
    },
  });
  node.elect(3);
  return { node, world: disk };
}

const appendsToNode2 = (messages: Parameters<typeof ofType>[0]): string[] =>
  (ofType(messages, 'append') as AppendMessage[])
    .filter(({ to }) => to === 2)
    .map(({ previous, entries }) => `after ${previous.index}: ${entries.map(({ index }) => index).join(' ')}`);

const rejection = {
  type: 'append-response',
  from: 2,
  to: 1,
  term: 2,
  index: 6,
  rejected: { term: 0, index: 0 },
} as const;
const heartbeatInTerm2 = { type: 'heartbeat-response', from: 2, to: 1, term: 2, readRound: 0 } as const;

describe('replication of entries that are not in memory', () => {
  it('if a follower needs entries that are not in memory, the leader sends it one empty append at a time and does not read the disk', () => {
    const { node, world: disk } = leaderWithUnloadedEntries();
    assert.deepEqual(appendsToNode2(node.receive(rejection)), ['after 0: ']);
    assert.deepEqual(disk.queried.at(-1), 1);
    // On a new proposal, the leader does not query storage for a follower that has not yet answered the last probe.
    const requested = disk.queried.length;
    node.raw.propose(Uint8Array.of(1));
    assert.deepEqual(appendsToNode2(node.drain()), []);
    assert.equal(disk.queried.length, requested);
    assert.deepEqual(appendsToNode2(node.receive(heartbeatInTerm2)), ['after 0: ']);
    assert.deepEqual(appendsToNode2(node.acknowledge(2, 0)), []);
    assert.ok(
      disk.read.every((lo) => lo > 3),
      'no unloaded entry may be read',
    );
  });

  it('after entries have been loaded from disk, reportEntriesLoaded makes the leader send them', () => {
    const { node, world: disk } = leaderWithUnloadedEntries();
    node.receive(rejection);
    node.acknowledge(2, 0);
    node.raw.reportEntriesLoaded();
    assert.deepEqual(appendsToNode2(node.drain()), [], 'the entries are still not loaded');
    disk.unloadedTo = 0;
    node.raw.reportEntriesLoaded();
    assert.deepEqual(appendsToNode2(node.drain()), ['after 0: 1 2 3 4 5 6 7']);
  });

  it('a follower that needs entries from disk delays neither commits nor replication to other followers', () => {
    const { node } = leaderWithUnloadedEntries();
    node.receive(rejection);
    node.acknowledge(3, 7);
    assert.equal(node.status.commit, 7);
    node.raw.propose(Uint8Array.of(1));
    const toThree = ofType(node.drain(), 'append').filter(({ to }) => to === 3);
    assert.deepEqual(
      toThree.flatMap(({ entries }) => entries.map(({ index }) => index)),
      [8],
    );
  });
});

/** Creates the leader of three nodes, with entry 1 committed and both followers in the `replicate` state. */
function leaderInSync(setup: Setup): SingleNode {
  const node = new SingleNode(setup);
  node.elect(3);
  for (const follower of [2, 3]) node.acknowledge(follower, 1);
  node.raw.broadcastCommit();
  node.drain();
  return node;
}

type Sent = Parameters<typeof ofType>[0];
const formatAppends = (sent: Sent): string[] =>
  (ofType(sent, 'append') as AppendMessage[]).map(
    ({ to, entries, commit }) => `${to}: [${entries.map(({ index }) => index).join(' ')}] commit ${commit}`,
  );

function proposeMany(node: SingleNode, count = 1): string[] {
  node.raw.proposeBatch(Array.from({ length: count }, () => bytes('x')));
  return formatAppends(node.drain());
}

describe('maxMessageEntries', () => {
  it('the leader splits a proposal batch into appends of at most maxMessageEntries entries', () => {
    const node = leaderInSync({ maxMessageEntries: 3 });
    assert.deepEqual(
      proposeMany(node, 8).filter((message) => message.startsWith('2')),
      ['2: [2 3 4] commit 1', '2: [5 6 7] commit 1', '2: [8 9] commit 1'],
    );
  });

  it('a batch of exactly maxMessageEntries entries gets one append, and what exceeds maxMessageBytes follows its acknowledgement', () => {
    const node = leaderInSync({ maxMessageEntries: 2, maxMessageBytes: 1, holdCommits: true });
    assert.deepEqual(proposeMany(node, 2), ['2: [2] commit 1', '3: [2] commit 1']);
    assert.deepEqual(formatAppends(node.acknowledge(2, 2)), ['2: [3] commit 2']);
  });

  it('maxMessageEntries also limits appends to a follower that is catching up', () => {
    const node = new SingleNode({ log: [1, 1, 1, 1, 1, 1], maxMessageEntries: 4 });
    node.elect(3);
    node.receive({ type: 'append-response', from: 2, to: 1, term: 2, index: 6, rejected: { term: 0, index: 0 } });
    const sent = formatAppends(node.acknowledge(2, 0)).filter((message) => message.startsWith('2'));
    assert.deepEqual(sent, ['2: [1 2 3 4] commit 0', '2: [5 6 7] commit 0']);
  });
});

describe('deferred commit notifications', () => {
  it('without holdCommits, the leader broadcasts a new commit index immediately', () => {
    const node = leaderInSync({});
    proposeMany(node);
    assert.deepEqual(formatAppends(node.acknowledge(2, 2)), ['2: [] commit 2', '3: [] commit 2']);
    assert.equal(node.raw.holdsCommit, false);
  });

  it('with holdCommits, the leader sends a new commit index together with the next entries', () => {
    const node = leaderInSync({ holdCommits: true });
    proposeMany(node);
    assert.deepEqual(formatAppends(node.acknowledge(2, 2)), []);
    assert.deepEqual(formatAppends(node.acknowledge(3, 2)), []);
    assert.equal(node.status.commit, 2);
    assert.equal(node.raw.holdsCommit, true);
    assert.deepEqual(proposeMany(node), ['2: [3] commit 2', '3: [3] commit 2']);
    assert.equal(node.raw.holdsCommit, false);
    node.raw.broadcastCommit();
    assert.deepEqual(formatAppends(node.drain()), [], 'the commit index was already sent');
  });

  it('broadcastCommit sends a deferred commit index exactly once', () => {
    const node = leaderInSync({ holdCommits: true });
    proposeMany(node);
    node.acknowledge(2, 2);
    node.raw.broadcastCommit();
    assert.deepEqual(formatAppends(node.drain()), ['2: [] commit 2', '3: [] commit 2']);
    assert.equal(node.raw.holdsCommit, false);
    node.raw.broadcastCommit();
    assert.deepEqual(formatAppends(node.drain()), []);
  });

  it('a heartbeat carries a deferred commit index, capped at the match index', () => {
    const node = leaderInSync({ holdCommits: true });
    proposeMany(node);
    node.acknowledge(2, 2);
    const commits = ofType(node.tick(), 'heartbeat').map(({ to, commit }) => [to, commit]);
    assert.deepEqual(commits, [
      [2, 2],
      [3, 1],
    ]);
    assert.equal(node.raw.holdsCommit, true, 'node 3 still lacks the commit index');
  });

  it('with holdCommits, the leader still announces the commit of a configuration change immediately, including to a removed member', () => {
    const node = leaderInSync({ holdCommits: true });
    node.raw.proposeConfChange({ version: 1, change: { kind: 'remove', nodeId: 3 }, context: new Uint8Array(0) });
    node.drain();
    assert.deepEqual(formatAppends(node.acknowledge(2, 2)).slice(0, 2), ['2: [] commit 2', '3: [] commit 2']);
  });
});
