import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { type Progress, RawNode } from '../../../src/raft/core/index.ts';
import type { Snapshot } from '../../../src/raft/types.ts';
import { MemoryStorage } from '../support/memory-storage.ts';
import { bytes, Cluster, confState, entry, snapshotAt } from './cluster.ts';
import { ofType, type Setup, SingleNode } from './single-node.ts';

const STATE = confState([1, 2, 3]);

/** Creates a leader of term 2 whose log is compacted up to index 11. Follower 2 has match index 0. */
function compacted(setup: Setup = {}): SingleNode {
  const node = new SingleNode({ log: Array.from({ length: 11 }, () => 1), hardState: { commit: 11 }, ...setup });
  node.drain();
  node.elect(3);
  node.storage.createSnapshot(11, STATE, bytes('state'));
  node.storage.compact(11);
  return node;
}

const progressOf = (node: SingleNode, id = 2): Progress => node.status.progress.get(id) as Progress;

const reject = (node: SingleNode) =>
  node.receive({ type: 'append-response', from: 2, to: 1, term: 2, index: 11, rejected: { term: 0, index: 0 } });

describe('sending snapshots', () => {
  it('the leader pauses appends to a follower after sending it a snapshot', () => {
    const node = compacted();
    const [message] = ofType(reject(node), 'snapshot');
    assert.deepEqual(message?.snapshot, snapshotAt(11, 1, STATE, 'state'));
    assert.deepEqual(
      [progressOf(node).state, progressOf(node).pendingSnapshot, progressOf(node).next],
      ['snapshot', 11, 12],
    );
    node.raw.propose(bytes('x'));
    const rest = [
      ...node.drain(),
      ...node.receive({ type: 'heartbeat-response', from: 2, to: 1, term: 2, readRound: 0 }),
    ];
    assert.deepEqual(
      rest.filter(({ to }) => to === 2),
      [],
    );
  });

  it('replication resumes when the follower acknowledges the snapshot', () => {
    const node = compacted();
    reject(node);
    node.raw.propose(bytes('x'));
    node.drain();
    const appends = ofType(node.acknowledge(2, 11), 'append').filter(({ to }) => to === 2);
    assert.deepEqual(
      appends.flatMap(({ entries }) => entries.map(({ index }) => index)),
      [12, 13],
    );
    assert.deepEqual([progressOf(node).state, progressOf(node).pendingSnapshot], ['replicate', 0]);
  });

  it('replication resumes when the follower acknowledges an index beyond the snapshot', () => {
    const node = compacted();
    reject(node);
    node.acknowledge(2, 12);
    assert.deepEqual([progressOf(node).state, progressOf(node).match], ['replicate', 12]);
  });

  it('replication stays paused when the follower acknowledges an index below that of the pending snapshot', () => {
    const node = compacted();
    reject(node);
    node.acknowledge(2, 5);
    assert.deepEqual([progressOf(node).state, progressOf(node).match], ['snapshot', 5]);
  });

  it('after a successful snapshot transfer, the leader probes from the index after the snapshot', () => {
    const node = compacted();
    reject(node);
    node.raw.reportSnapshot(2, 'arrived');
    assert.deepEqual([progressOf(node).state, progressOf(node).next, progressOf(node).paused], ['probe', 12, true]);
  });

  it('after a failed snapshot transfer, the leader retries on the next heartbeat response', () => {
    const node = compacted();
    reject(node);
    node.raw.reportSnapshot(2, 'failed');
    assert.deepEqual([progressOf(node).state, progressOf(node).next, progressOf(node).paused], ['probe', 1, true]);
    assert.deepEqual(ofType(node.drain(), 'snapshot'), []);
    const again = node.receive({ type: 'heartbeat-response', from: 2, to: 1, term: 2, readRound: 0 });
    assert.equal(ofType(again, 'snapshot').length, 1);
  });

  it('the leader sends no snapshot to an inactive follower', () => {
    const node = new SingleNode({ checkQuorum: true });
    node.elect(3);
    node.acknowledge(2, 1);
    node.acknowledge(3, 1);
    node.tick(10);
    node.raw.propose(bytes('x'));
    node.drain();
    node.acknowledge(3, 2);
    node.tick(10);
    node.storage.createSnapshot(2, STATE, bytes('state'));
    node.storage.compact(2);
    node.raw.reportUnreachable(2);
    node.raw.propose(bytes('y'));
    assert.deepEqual(ofType(node.drain(), 'snapshot'), []);
    assert.deepEqual(
      [progressOf(node).recentActive, progressOf(node).state, progressOf(node).next],
      [false, 'probe', 2],
    );
    const sent = node.receive({ type: 'heartbeat-response', from: 2, to: 1, term: 1, readRound: 0 });
    assert.equal(ofType(sent, 'snapshot').length, 1);
  });

  it('if storage has no snapshot ready for a follower, the leader tries again on the next heartbeat response', () => {
    class Busy extends MemoryStorage {
      busy = true;
      override snapshot(): Snapshot {
        return (this.busy ? undefined : super.snapshot()) as Snapshot;
      }
    }
    const storage = new Busy();
    storage.applySnapshot(snapshotAt(5, 1, STATE));
    storage.setHardState({ term: 1, vote: 0, commit: 5 });
    const raw = new RawNode({
      id: 1,
      storage,
      electionTicks: 10,
      heartbeatTicks: 1,
      jitterTicks: () => 0,
      preVote: false,
    });
    const drain = () => {
      const { entries, messages } = raw.ready();
      storage.append(entries);
      raw.advance();
      return messages;
    };
    raw.campaign();
    drain();
    raw.step({ type: 'vote-response', from: 2, to: 1, term: 2, granted: true });
    drain();
    raw.step({ type: 'append-response', from: 2, to: 1, term: 2, index: 5, rejected: { term: 0, index: 0 } });
    assert.equal(raw.status().progress.get(2)?.state, 'probe');
    storage.busy = false;
    raw.step({ type: 'heartbeat-response', from: 2, to: 1, term: 2, readRound: 0 });
    assert.equal(ofType(drain(), 'snapshot').length, 1);
  });
});

describe('receiving snapshots', () => {
  const sendSnapshot = (node: SingleNode, snapshot: Snapshot) =>
    ofType(node.receive({ type: 'snapshot', from: 2, to: 1, term: 3, snapshot }), 'append-response')[0];

  it('a follower restores its log, commit index and configuration from a snapshot', () => {
    const node = new SingleNode({ log: [1, 1] });
    const state = confState([1, 2], { votersOutgoing: [1, 2, 3], learnersNext: [3], learners: [4], autoLeave: true });
    assert.equal(sendSnapshot(node, snapshotAt(11, 2, state))?.index, 11);
    const { commit, applied, lastIndex, configuration } = node.status;
    assert.deepEqual([commit, applied, lastIndex, node.terms], [11, 11, 11, []]);
    assert.deepEqual([...configuration.learnersNext], [3]);
    assert.equal(configuration.autoLeave, true);
  });

  it('a received snapshot counts as applied only after it is written', () => {
    const node = new SingleNode();
    node.raw.step({ type: 'snapshot', from: 2, to: 1, term: 3, snapshot: snapshotAt(11, 2, STATE) });
    const ready = node.raw.ready();
    assert.equal(ready.snapshot?.metadata.index, 11);
    assert.deepEqual(
      ready.messages.map(({ type }) => type),
      ['append-response'],
      'the response belongs to the Ready that writes the snapshot',
    );
    assert.equal(node.raw.status().applied, 0);
    node.storage.applySnapshot(ready.snapshot as Snapshot);
    node.raw.advance();
    assert.equal(node.raw.status().applied, 11);
  });

  it('a follower ignores a snapshot older than its commit index', () => {
    const node = new SingleNode({ log: [1, 1, 1], hardState: { commit: 3 } });
    assert.equal(sendSnapshot(node, snapshotAt(2, 1, STATE))?.index, 3);
    assert.deepEqual(node.terms, [1, 1, 1]);
  });

  it('a follower that receives a snapshot matching its log keeps the log and advances its commit index', () => {
    const node = new SingleNode({ log: [1, 1, 1] });
    assert.equal(sendSnapshot(node, snapshotAt(2, 1, STATE))?.index, 2);
    assert.deepEqual([node.terms, node.status.commit], [[1, 1, 1], 2]);
  });

  it('a follower discards its log if the entry at the snapshot index has a different term [mutant:snapshot-keeps-conflicting-suffix]', () => {
    const node = new SingleNode({ log: [1, 1, 1] });
    sendSnapshot(node, snapshotAt(2, 2, STATE));
    assert.deepEqual([node.terms, node.status.lastIndex], [[], 2]);
  });

  it('a follower ignores a snapshot whose configuration does not include that follower', () => {
    const node = new SingleNode();
    sendSnapshot(node, snapshotAt(11, 2, confState([2, 3])));
    assert.deepEqual([node.status.commit, node.status.lastIndex], [0, 0]);
  });

  it('a snapshot can promote a learner to voter', () => {
    const node = new SingleNode({ state: confState([2, 3], { learners: [1] }) });
    sendSnapshot(node, snapshotAt(11, 2, STATE));
    node.raw.campaign();
    assert.equal(node.status.role, 'candidate');
  });

  it('entries after a snapshot are applied only once the snapshot is written', () => {
    const node = new SingleNode();
    node.raw.step({ type: 'snapshot', from: 2, to: 1, term: 3, snapshot: snapshotAt(11, 2, STATE) });
    node.raw.step({
      type: 'append',
      from: 2,
      to: 1,
      term: 3,
      previous: { term: 2, index: 11 },
      entries: [entry(3, 12, 'x')],
      commit: 12,
    });
    const ready = node.raw.ready();
    assert.deepEqual([ready.committedEntries, ready.entries.length], [[], 1]);
    node.storage.applySnapshot(ready.snapshot as Snapshot);
    node.storage.append(ready.entries);
    node.raw.advance();
    assert.deepEqual(
      node.raw.ready().committedEntries.map(({ index }) => index),
      [12],
    );
  });
});

describe('repeated snapshots', () => {
  it('a repeatedly partitioned follower needs one snapshot to catch up after each partition', () => {
    const cluster = new Cluster(STATE, { maxInflightMessages: 2 });
    cluster.campaign(1);
    const all: string[] = [];
    for (let round = 0; round < 5; round++) {
      cluster.isolate(3);
      for (let i = 0; i < 5; i++) {
        all.push(`${round}.${i}`);
        cluster.propose(1, `${round}.${i}`);
      }
      cluster.compact(1);
      cluster.heal();
      for (let i = 0; i < 3; i++) {
        cluster.tick(1, 1);
        cluster.settle();
      }
      assert.deepEqual(cluster.member(3).applied, all);
    }
    assert.equal(ofType(cluster.sent, 'snapshot').length, 5);
  });
});
