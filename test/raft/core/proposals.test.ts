import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  type CoreOptions,
  decodeConfChange,
  encodeConfChange,
  RaftConfigError,
  RawNode,
} from '../../../src/raft/core/index.ts';
import { MemoryStorage } from '../support/memory-storage.ts';
import { add, bytes, Cluster, confState, snapshotAt } from './cluster.ts';
import { ofType, SingleNode } from './single-node.ts';

describe('proposals', () => {
  it('propose() returns the term and index of the appended entry', () => {
    const node = new SingleNode();
    node.elect();
    assert.deepEqual(node.raw.propose(bytes('x')), { status: 'appended', term: 1, index: 2 });
  });

  it('a follower or candidate without a leader drops proposals', () => {
    const node = new SingleNode();
    assert.deepEqual(node.raw.propose(bytes('x')), { status: 'dropped', reason: 'no-leader' });
    node.raw.campaign();
    assert.deepEqual(node.raw.propose(bytes('x')), { status: 'dropped', reason: 'no-leader' });
  });

  it('with forwardProposals, a follower forwards proposals to the leader', () => {
    const cluster = new Cluster(confState([1, 2, 3]), { forwardProposals: true });
    cluster.campaign(1);
    assert.deepEqual(cluster.propose(2, 'x'), { status: 'forwarded', to: 1 });
    assert.deepEqual(cluster.member(3).applied, ['x']);
    const [forwarded] = ofType(cluster.sent, 'propose');
    assert.deepEqual([forwarded?.from, forwarded?.origin, forwarded?.to, forwarded?.term], [2, 2, 1, 0]);
  });

  it('without forwardProposals, a follower drops both local and received proposals', () => {
    const cluster = new Cluster(confState([1, 2, 3]), { forwardProposals: false });
    cluster.campaign(1);
    assert.deepEqual(cluster.propose(2, 'x'), { status: 'dropped', reason: 'not-leader' });
    const outcome = cluster.raw(2).step({
      type: 'propose',
      from: 3,
      to: 2,
      term: 0,
      origin: 3,
      entries: [{ type: 'normal', data: bytes('x') }],
    });
    assert.equal(outcome, 'dropped');
  });

  it('the leader drops proposals that would take the pending total over maxUncommittedBytes, until earlier proposals are applied', () => {
    const node = new SingleNode({ maxUncommittedBytes: 10 });
    node.elect();
    const statuses = [4, 4, 4, 2, 1].map((size) => node.raw.propose(new Uint8Array(size)).status);
    assert.deepEqual(statuses, ['appended', 'appended', 'dropped', 'appended', 'dropped']);
    node.drain();
    node.acknowledge(2, 3);
    assert.equal(node.raw.propose(new Uint8Array(8)).status, 'appended');
    assert.deepEqual(node.raw.propose(new Uint8Array(1)), { status: 'dropped', reason: 'too-much-uncommitted' });
  });

  it('the leader accepts a proposal larger than maxUncommittedBytes if no other proposal is pending', () => {
    const node = new SingleNode({ maxUncommittedBytes: 10 });
    node.elect();
    assert.equal(node.raw.propose(new Uint8Array(1000)).status, 'appended');
    assert.equal(node.raw.propose(new Uint8Array(1)).status, 'dropped');
  });

  it('if one proposal contains two configuration changes, the leader replaces the second change with an empty entry', () => {
    const node = new SingleNode();
    node.elect();
    node.acknowledge(2, 1);
    const entries = [4, 5].map((id) => encodeConfChange({ version: 1, change: add(id), context: new Uint8Array(0) }));
    node.receive({ type: 'propose', from: 2, to: 1, term: 0, origin: 2, entries });
    const appended = node.storage.entries(2, 4, Number.POSITIVE_INFINITY) ?? [];
    assert.deepEqual(
      appended.map((item) => decodeConfChange(item) !== undefined),
      [true, false],
    );
    node.acknowledge(2, 3);
    assert.deepEqual([...node.status.configuration.voters], [1, 2, 3, 4]);
  });

  it('a proposal to a partitioned leader is never applied after a new leader overwrites the proposed entry', () => {
    const cluster = new Cluster(confState([1, 2, 3]));
    cluster.campaign(1);
    cluster.isolate(1);
    cluster.propose(1, 'lost');
    cluster.campaign(2);
    cluster.propose(2, 'kept');
    cluster.heal();
    cluster.tick(2, 1);
    cluster.settle();
    for (const id of [1, 2, 3]) assert.deepEqual(cluster.member(id).applied, ['kept']);
  });

  it('a committed proposal survives a restart of all nodes', () => {
    const cluster = new Cluster(confState([1, 2, 3]));
    cluster.campaign(1);
    cluster.propose(1, 'x');
    for (const id of [1, 2, 3]) cluster.crash(id);
    cluster.campaign(3);
    cluster.propose(3, 'y');
    for (const id of [1, 2, 3]) assert.deepEqual(cluster.member(id).applied, ['x', 'y']);
  });
});

describe('core startup', () => {
  it('a restarted core delivers only committed entries after the applied index', () => {
    const node = new SingleNode({ log: [1, 1, 1], hardState: { commit: 3 }, applied: 1 });
    node.drain();
    assert.deepEqual(
      node.applied.map(({ index }) => index),
      [2, 3],
    );
  });

  it('a restarted core delivers committed entries in batches of at most maxCommittedBytesPerReady bytes', () => {
    const node = new SingleNode({ log: [1, 1, 1, 1, 1], hardState: { commit: 5 }, maxCommittedBytesPerReady: 12 });
    const pages: number[] = [];
    while (node.raw.hasReady()) {
      pages.push(node.raw.ready().committedEntries.length);
      node.raw.advance();
    }
    assert.deepEqual(pages, [2, 2, 1]);
  });

  it('the core throws at startup if the stored commit index is beyond the end of the log', () => {
    assert.throws(() => new SingleNode({ log: [1, 1], hardState: { commit: 3 } }), /stored commit index 3 is outside/);
  });

  it('the core throws at startup if the applied index exceeds the commit index', () => {
    assert.throws(
      () => new SingleNode({ log: [1, 1], hardState: { commit: 1 }, applied: 2 }),
      /applied index 2 is outside/,
    );
  });

  it('the core rejects an invalid option with a RaftConfigError that names the option', () => {
    const storage = new MemoryStorage();
    storage.applySnapshot(snapshotAt(0, 0, confState([1])));
    const good: CoreOptions = { id: 1, storage, electionTicks: 10, heartbeatTicks: 1, jitterTicks: () => 0 };
    const invalid: [Partial<CoreOptions>, RegExp][] = [
      [{ id: 0 }, /^id is 0/],
      [{ id: 2 ** 53 }, /^id is/],
      [{ heartbeatTicks: 0 }, /^heartbeatTicks is 0/],
      [{ electionTicks: 1 }, /^electionTicks is 1; expected an integer greater than heartbeatTicks \(1\)/],
      [{ applied: -1 }, /^applied is -1/],
      [{ maxInflightMessages: 0 }, /^maxInflightMessages is 0/],
      [{ maxPendingReads: Number.NaN }, /^maxPendingReads is NaN/],
      [
        { maxMessageBytes: 100, maxInflightBytes: 99 },
        /^maxInflightBytes is 99; expected at least maxMessageBytes \(100\)/,
      ],
      [{ readOnly: 'lease-based', checkQuorum: false }, /needs checkQuorum/],
    ];
    for (const [options, message] of invalid)
      assert.throws(
        () => new RawNode({ ...good, ...options }),
        (error) => error instanceof RaftConfigError && message.test(error.message),
      );
    assert.doesNotThrow(() => new RawNode({ ...good, maxMessageBytes: undefined, logger: undefined }));
  });

  it('the core logs role changes to the supplied logger', () => {
    const lines: string[] = [];
    const node = new SingleNode({ logger: (level, line) => lines.push(`${level} ${line()}`) });
    node.elect();
    assert.ok(lines.includes('info 1 at term 1: became leader'), lines.join('\n'));
  });
});

describe('core status', () => {
  it('status() returns a copy that later events do not modify', () => {
    const node = new SingleNode();
    node.elect();
    const before = node.status;
    node.acknowledge(2, 1);
    assert.equal(before.progress.get(2)?.match, 0);
    assert.equal(node.status.progress.get(2)?.match, 1);
  });

  it("a follower's status contains no replication progress", () => {
    assert.equal(new SingleNode().status.progress.size, 0);
  });

  it('status() reports the applied, commit and last indexes', () => {
    const cluster = new Cluster(confState([1]));
    cluster.campaign(1);
    cluster.propose(1, 'x');
    const { applied, commit, lastIndex } = cluster.raw(1).status();
    assert.deepEqual([applied, commit, lastIndex], [3, 3, 3]);
  });
});
