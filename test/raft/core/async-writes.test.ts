import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  encodeConfChange,
  type Message,
  RawNode,
  type Ready,
  type StorageAppend,
  type StorageApply,
} from '../../../src/raft/core/index.ts';
import { MemoryStorage } from '../support/memory-storage.ts';
import { add, bytes, confState, entry, snapshotAt } from './cluster.ts';

/** A core with asynchronous writes, where the test controls when each write and apply request completes. */
class AsyncNode {
  readonly storage = new MemoryStorage();
  readonly raw: RawNode;
  readonly appends: StorageAppend[] = [];
  readonly applies: StorageApply[] = [];

  constructor(voters: readonly number[], options: { maxCommittedBytesPerReady?: number } = {}) {
    this.storage.applySnapshot(snapshotAt(0, 0, confState(voters)));
    this.raw = new RawNode({
      id: 1,
      storage: this.storage,
      electionTicks: 10,
      heartbeatTicks: 1,
      jitterTicks: () => 0,
      preVote: false,
      asyncStorageWrites: true,
      ...options,
    });
  }

  ready(): Ready {
    const ready = this.raw.ready();
    if (ready.storageAppend !== undefined) this.appends.push(ready.storageAppend);
    if (ready.storageApply !== undefined) this.applies.push(ready.storageApply);
    return ready;
  }

  /** Completes the oldest write and returns its responses without delivering them. */
  written(): readonly Message[] {
    const work = this.appends.shift();
    if (work === undefined) throw new Error('nothing to write');
    if (work.hardState !== undefined) this.storage.setHardState(work.hardState);
    if (work.snapshot !== undefined) this.storage.applySnapshot(work.snapshot);
    this.storage.append(work.entries);
    return work.responses;
  }

  /** Completes the oldest write, delivers the responses addressed to this node and returns those addressed to peers. */
  acknowledge(): Message[] {
    const responses = this.written();
    for (const message of responses) if (message.to === 1) this.raw.step(message);
    return responses.filter(({ to }) => to !== 1);
  }

  applied(): void {
    for (const message of this.applies.shift()?.responses ?? []) this.raw.step(message);
  }

  from(leader: number, term: number, previous: [number, number], terms: number[], commit = 0): void {
    const [previousTerm, index] = previous;
    this.raw.step({
      type: 'append',
      from: leader,
      to: 1,
      term,
      previous: { term: previousTerm, index },
      entries: terms.map((item, i) => entry(item, index + 1 + i)),
      commit,
    });
  }

  lead(): void {
    this.raw.campaign();
    this.ready();
    this.acknowledge();
    if (this.raw.status().role !== 'leader')
      this.raw.step({ type: 'vote-response', from: 2, to: 1, term: 1, granted: true });
    assert.equal(this.raw.status().role, 'leader');
  }
}

const indexes = (entries: readonly { readonly index: number }[]): number[] => entries.map(({ index }) => index);

describe('Raft core with asynchronous writes', () => {
  it('a leader sends entries before writing them to disk, but counts itself towards the quorum only after the write', () => {
    const node = new AsyncNode([1, 2]);
    node.lead();
    const { messages } = node.ready();
    assert.deepEqual(
      messages.map(({ type, to }) => [type, to]),
      [['append', 2]],
    );
    node.raw.step({ type: 'append-response', from: 2, to: 1, term: 1, index: 1 });
    assert.equal(node.raw.status().commit, 0, 'the entry is durable only on the follower');
    node.acknowledge();
    assert.equal(node.raw.status().commit, 1);
  });

  it('a single-node leader commits entries only after they are durable', () => {
    const node = new AsyncNode([1]);
    node.raw.campaign();
    node.ready();
    assert.equal(node.raw.status().role, 'candidate', 'its own vote is not durable yet');
    node.acknowledge();
    node.raw.propose(bytes('x'));
    node.ready();
    assert.deepEqual([node.raw.status().role, node.raw.status().commit], ['leader', 0]);
    node.acknowledge();
    assert.equal(node.raw.status().commit, 2);
  });

  it('a leader ignores its own write acknowledgement from an earlier term', () => {
    const node = new AsyncNode([1, 2, 3]);
    node.lead();
    node.raw.propose(bytes('x'));
    node.ready();
    const late = node.written();
    node.from(2, 2, [0, 0], [2, 2]);
    node.raw.campaign();
    node.ready();
    while (node.appends.length > 0) node.acknowledge();
    node.raw.step({ type: 'vote-response', from: 3, to: 1, term: 3, granted: true });
    assert.equal(node.raw.status().role, 'leader');
    for (const message of late) node.raw.step(message);
    assert.equal(node.raw.status().progress.get(1)?.match, 2, 'match covers only the entries written as a follower');
  });

  it('a node sends its vote only after the vote is durable', () => {
    const node = new AsyncNode([1, 2, 3]);
    node.raw.step({ type: 'vote', from: 2, to: 1, term: 1, last: { term: 0, index: 0 }, transfer: false });
    assert.deepEqual(node.ready().messages, []);
    assert.deepEqual(
      node.acknowledge().map(({ type, to }) => [type, to]),
      [['vote-response', 2]],
    );
    assert.deepEqual(node.storage.initialState().hardState, { term: 1, vote: 2, commit: 0 });
  });

  it('a follower acknowledges entries only after writing them, in write order', () => {
    const node = new AsyncNode([1, 2, 3]);
    node.from(2, 1, [0, 0], [1]);
    assert.deepEqual(node.ready().messages, []);
    node.from(2, 1, [1, 1], [1]);
    assert.deepEqual(node.ready().messages, []);
    const responses = [...node.acknowledge(), ...node.acknowledge()];
    assert.deepEqual(
      responses.map((m) => m.type === 'append-response' && m.index),
      [1, 2],
    );
  });

  it('when several writes are in progress, each log entry is included in exactly one write', () => {
    const node = new AsyncNode([1, 2]);
    node.lead();
    for (const data of ['a', 'b', 'c']) {
      node.raw.propose(bytes(data));
      node.ready();
    }
    assert.deepEqual(
      node.appends.map(({ entries }) => indexes(entries)),
      [[1, 2], [3], [4]],
    );
    assert.equal(node.raw.hasReady(), false);
  });

  it('completing the write of an entry that has since been replaced does not mark the replacement as durable', () => {
    const node = new AsyncNode([1, 2, 3]);
    node.from(2, 1, [0, 0], [1, 1]);
    node.ready();
    node.from(3, 2, [1, 1], [2]);
    const { entries } = node.ready();
    assert.deepEqual(
      entries.map(({ term, index }) => [term, index]),
      [[2, 2]],
    );
    node.acknowledge();
    node.from(3, 2, [2, 2], [], 2);
    assert.deepEqual(node.ready().committedEntries, [], 'entry 2/2 is committed but not yet durable on this node');
    while (node.appends.length > 0) node.acknowledge();
    assert.deepEqual(indexes(node.ready().committedEntries), [1, 2]);
  });

  it('a stale write acknowledgement does not mark as durable an entry that has since been overwritten and restored (ABA) [mutant:async-append-aba]', () => {
    const node = new AsyncNode([1, 2, 3]);
    // State A of the ABA sequence: the node starts writing entries 1 and 2, both of term 1.
    node.from(2, 1, [0, 0], [1, 1]);
    node.ready();
    // State B: the leader of term 2 overwrites index 2.
    node.from(3, 2, [1, 1], [2]);
    node.ready();
    // State A again: the leader of term 3 restores the entry of term 1 at index 2.
    node.from(2, 3, [1, 1], [1]);
    node.ready();
    assert.equal(node.appends.length, 3);
    node.acknowledge();
    node.acknowledge();
    assert.deepEqual(node.storage.term(2), 2, 'the disk contains B, so the first write of A must not count');
    node.from(2, 3, [1, 2], [], 2);
    assert.deepEqual(node.ready().committedEntries, []);
    node.acknowledge();
    node.acknowledge();
    assert.deepEqual(indexes(node.ready().committedEntries), [1, 2]);
    assert.equal(node.storage.term(2), 1);
  });

  it('a snapshot counts as applied when its write completes, even if the term changed during the write', () => {
    const node = new AsyncNode([1, 2, 3]);
    node.raw.step({ type: 'snapshot', from: 2, to: 1, term: 1, snapshot: snapshotAt(5, 1, confState([1, 2, 3])) });
    node.ready();
    node.from(3, 2, [1, 5], [2]);
    node.ready();
    node.acknowledge();
    assert.equal(node.raw.status().applied, 5);
  });

  it('applyConfChange skips a change that a restored snapshot already includes', () => {
    const node = new AsyncNode([1, 2, 3]);
    const change = { version: 2, transition: 'joint-explicit', changes: [add(4)], context: new Uint8Array(0) } as const;
    node.raw.step({
      type: 'append',
      from: 2,
      to: 1,
      term: 1,
      previous: { term: 0, index: 0 },
      entries: [{ term: 1, index: 1, ...encodeConfChange(change) }],
      commit: 1,
    });
    node.ready();
    node.acknowledge();
    assert.deepEqual(indexes(node.ready().committedEntries), [1]);
    const joint = confState([1, 2, 3, 4], { votersOutgoing: [1, 2, 3] });
    node.raw.step({ type: 'snapshot', from: 2, to: 1, term: 1, snapshot: snapshotAt(5, 1, joint) });
    assert.deepEqual(node.raw.applyConfChange(change, 1), joint);
    node.applied();
    node.ready();
    while (node.appends.length > 0) node.acknowledge();
    assert.equal(node.raw.status().applied, 5);
    assert.throws(() => node.raw.applyConfChange(change, 6), /already joint/);
  });

  it('committed entries are applied only after they are durable locally', () => {
    const node = new AsyncNode([1, 2, 3]);
    node.from(2, 1, [0, 0], [1, 1], 2);
    assert.deepEqual(node.ready().committedEntries, []);
    node.acknowledge();
    assert.deepEqual(indexes(node.ready().committedEntries), [1, 2]);
    assert.equal(node.raw.status().applied, 0);
    node.applied();
    assert.equal(node.raw.status().applied, 2);
  });

  it('the core delivers the next batch of committed entries only after the previous batch is applied', () => {
    // An entry with a one-byte payload has an encoded size of 9 bytes, so two such entries fit in a batch.
    const node = new AsyncNode([1], { maxCommittedBytesPerReady: 20 });
    node.lead();
    for (const data of 'abcdef') node.raw.propose(bytes(data));
    node.ready();
    node.acknowledge();
    const pages = [];
    pages.push(indexes(node.ready().committedEntries));
    assert.equal(node.raw.hasReady(), false, 'the remaining entries must wait for the first page');
    for (let i = 0; i < 10 && node.applies.length > 0; i++) {
      node.applied();
      if (node.raw.hasReady()) pages.push(indexes(node.ready().committedEntries));
    }
    assert.deepEqual(pages, [[1, 2], [3, 4], [5, 6], [7]]);
  });

  it('a batch of committed entries that exactly fills maxCommittedBytesPerReady must be applied before the core delivers another', () => {
    // The leader's empty entry (6 bytes encoded) and one entry with a one-byte payload (9 bytes) exactly fill a batch.
    const node = new AsyncNode([1], { maxCommittedBytesPerReady: 15 });
    node.lead();
    node.raw.propose(bytes('a'));
    node.ready();
    node.acknowledge();
    assert.deepEqual(indexes(node.ready().committedEntries), [1, 2]);
    node.raw.propose(bytes('b'));
    node.ready();
    while (node.appends.length > 0) node.acknowledge();
    assert.equal(node.raw.status().commit, 3);
    assert.deepEqual(node.ready().committedEntries, []);
    node.applied();
    assert.deepEqual(indexes(node.ready().committedEntries), [3]);
  });

  it('advance() throws if asynchronous writes are enabled', () => {
    assert.throws(() => new AsyncNode([1]).raw.advance(), /advance must not be called/);
  });
});

describe('Raft core with synchronous writes', () => {
  const node = (): { raw: RawNode; storage: MemoryStorage } => {
    const storage = new MemoryStorage();
    storage.applySnapshot(snapshotAt(0, 0, confState([1])));
    return {
      storage,
      raw: new RawNode({ id: 1, storage, electionTicks: 10, heartbeatTicks: 1, jitterTicks: () => 0 }),
    };
  };

  it('ready() throws if it is called twice without advance()', () => {
    const { raw } = node();
    raw.campaign();
    raw.ready();
    assert.throws(() => raw.ready(), /called twice without advance/);
  });

  it('mustSync is set for new entries, terms and votes, but not for a commit index alone', () => {
    const { raw, storage } = node();
    raw.campaign();
    const demands: [boolean, number | undefined][] = [];
    while (raw.hasReady()) {
      const { mustSync, hardState, entries } = raw.ready();
      if (hardState !== undefined) storage.setHardState(hardState);
      storage.append(entries);
      demands.push([mustSync, hardState?.commit]);
      raw.advance();
    }
    assert.deepEqual(demands, [
      // One row per `Ready`: the pre-vote, the new term and vote, the leader's empty entry, and that entry's commit.
      [false, undefined],
      [true, 0],
      [true, undefined],
      [false, 1],
    ]);
  });

  it('an idle node has an empty Ready and does not repeat its hard state', () => {
    const { raw } = node();
    assert.equal(raw.hasReady(), false);
    const { hardState, softState, entries, messages } = raw.ready();
    assert.deepEqual([hardState, softState, entries, messages], [undefined, undefined, [], []]);
  });
});
