import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { entryBytes } from '../../../src/raft/core/entry-size.ts';
import { RaftLog, UnstableTail } from '../../../src/raft/core/log.ts';
import { SILENT } from '../../../src/raft/core/options.ts';
import { majorityIndex, majorityVote } from '../../../src/raft/core/quorum.ts';
import type { Entry } from '../../../src/raft/types.ts';
import { fc } from '../../support/fast-check.ts';
import { MemoryStorage } from '../support/memory-storage.ts';
import { confState, entry, snapshotAt } from './cluster.ts';

const entries = (from: number, terms: readonly number[]): Entry[] => terms.map((term, i) => entry(term, from + i));
const terms = (list: readonly Entry[] | undefined): number[] => (list ?? []).map(({ term }) => term);
const ALL = Number.POSITIVE_INFINITY;

describe('UnstableTail', () => {
  it('UnstableTail returns each entry for writing once, and drops the entry when it is durable', () => {
    const tail = new UnstableTail(5);
    tail.replaceFrom(entries(5, [1, 1]));
    assert.deepEqual(terms(tail.pendingEntries()), [1, 1]);
    tail.markInProgress();
    tail.replaceFrom(entries(7, [1]));
    assert.deepEqual(
      tail.pendingEntries().map(({ index }) => index),
      [7],
    );
    assert.equal(tail.stableTo({ term: 1, index: 6 }), true);
    assert.deepEqual([tail.offset, tail.lastIndex], [7, 7]);
    assert.equal(tail.hasPendingEntries, true);
  });

  it('pendingEntries returns new entries that replace entries whose write is still in progress', () => {
    const tail = new UnstableTail(5);
    tail.replaceFrom(entries(5, [1, 1, 1]));
    tail.markInProgress();
    tail.replaceFrom(entries(6, [2]));
    assert.deepEqual(
      tail.pendingEntries().map(({ term, index }) => [term, index]),
      [[2, 6]],
    );
    tail.replaceFrom(entries(4, [3]));
    assert.deepEqual([tail.offset, terms(tail.pendingEntries())], [4, [3]]);
  });

  it('stableTo ignores a write acknowledgement whose term and index match no unstable entry', () => {
    const tail = new UnstableTail(5);
    tail.replaceFrom(entries(5, [2, 2]));
    for (const id of [
      { term: 1, index: 5 },
      { term: 2, index: 7 },
      { term: 2, index: 4 },
    ])
      assert.equal(tail.stableTo(id), false);
    assert.equal(tail.offset, 5);
  });

  it('a slice from pendingEntries is unaffected by later changes to the tail', () => {
    const tail = new UnstableTail(1);
    tail.replaceFrom(entries(1, [1, 1]));
    const slice = tail.pendingEntries();
    tail.replaceFrom(entries(3, [1]));
    tail.replaceFrom(entries(1, [2]));
    assert.deepEqual(terms(slice), [1, 1]);
  });

  it('UnstableTail keeps a restored snapshot until the write of that snapshot is acknowledged', () => {
    const tail = new UnstableTail(5);
    tail.replaceFrom(entries(5, [1]));
    tail.restore(snapshotAt(9, 2, confState([1])));
    assert.deepEqual([tail.offset, tail.lastIndex, tail.term(9), tail.term(5)], [10, 9, 2, undefined]);
    assert.notEqual(tail.pendingSnapshot(), undefined);
    tail.markInProgress();
    assert.equal(tail.pendingSnapshot(), undefined);
    tail.snapshotStableTo(8);
    assert.notEqual(tail.snapshot, undefined);
    tail.snapshotStableTo(9);
    assert.equal(tail.snapshot, undefined);
  });

  it('UnstableTail throws if new entries would leave a gap in the log or a slice is out of bounds', () => {
    const tail = new UnstableTail(5);
    assert.throws(() => tail.replaceFrom(entries(6, [1])), /leaves a gap/);
    assert.throws(() => tail.slice(4, 5), /out of bounds/);
  });
});

/** Creates a log with a snapshot at index 3, durable entries 4 to 6 and unstable entries 7 to 9. */
function log(): RaftLog {
  const storage = new MemoryStorage();
  storage.applySnapshot(snapshotAt(3, 1, confState([1])));
  storage.append(entries(4, [1, 1, 2]));
  const subject = new RaftLog(storage, ALL, SILENT);
  subject.append(entries(7, [2, 3, 3]));
  return subject;
}

describe('RaftLog', () => {
  it('term() returns the term of every entry in the log and of the last compacted entry', () => {
    const subject = log();
    assert.deepEqual(
      [2, 3, 4, 5, 6, 7, 8, 9, 10].map((index) => subject.term(index)),
      [undefined, 1, 1, 1, 2, 2, 3, 3, undefined],
    );
    assert.deepEqual([subject.firstIndex(), subject.last()], [4, { term: 3, index: 9 }]);
  });

  it('slice() spans durable and unstable entries and honours the byte limit, but always includes the first entry', () => {
    const subject = log();
    const plain = subject.slice(4, 10, ALL) ?? [];
    assert.deepEqual(terms(plain), [1, 1, 2, 2, 3, 3]);
    fc.assert(
      fc.property(fc.integer({ min: 4, max: 10 }), fc.integer({ min: 4, max: 10 }), fc.nat(60), (a, b, limit) => {
        const [lo, hi] = [Math.min(a, b), Math.max(a, b)];
        const expected: Entry[] = [];
        let size = 0;
        for (const item of plain.slice(lo - 4, hi - 4)) {
          size += entryBytes(item);
          if (expected.length > 0 && size > limit) break;
          expected.push(item);
        }
        assert.deepEqual(subject.slice(lo, hi, limit), expected);
      }),
      { numRuns: 500 },
    );
    assert.equal(subject.slice(3, 5, ALL), undefined, 'compacted');
    assert.throws(() => subject.slice(4, 11, ALL), /out of bounds/);
  });

  it('findConflictByTerm returns the last entry whose term is at most the given term', () => {
    const subject = log();
    assert.deepEqual(subject.findConflictByTerm(9, 2), { term: 2, index: 7 });
    assert.deepEqual(subject.findConflictByTerm(9, 1), { term: 1, index: 5 });
    assert.deepEqual(subject.findConflictByTerm(9, 0), { term: 0, index: 2 }, 'the search stops at the compacted part');
    assert.deepEqual(subject.findConflictByTerm(0, 5), { term: 0, index: 0 });
  });

  it('RaftLog throws if an append would overwrite a committed entry, or if a commit or applied index is out of range', () => {
    const subject = log();
    subject.commitTo(8);
    assert.throws(() => subject.append(entries(8, [4])), /would replace a committed entry \(commit index 8\)/);
    assert.throws(() => subject.commitTo(10), /acknowledged entries were lost/);
    assert.throws(() => subject.appliedTo(9, 0), /applied index 9 is outside/);
    subject.appliedTo(5, 0);
    assert.throws(() => subject.appliedTo(4, 0), /applied index 4 is outside/);
    subject.commitTo(4);
    assert.equal(subject.committed, 8, 'the commit index must not decrease');
  });

  it('tryCommit commits only an entry of the given term', () => {
    const subject = log();
    assert.equal(subject.tryCommit({ term: 3, index: 7 }), false);
    assert.equal(subject.tryCommit({ term: 3, index: 8 }), true);
    assert.equal(subject.tryCommit({ term: 3, index: 8 }), false);
  });

  it("a follower's log converges to the leader's log even if appends arrive out of order", () => {
    // Generate two logs with a common committed prefix, and send random ranges of the leader's log.
    const run = fc.array(fc.integer({ min: 1, max: 3 }), { minLength: 1, maxLength: 8 });
    const ascendingTerms = (steps: readonly number[]): number[] => {
      let term = 1;
      return steps.map((step) => {
        term += step - 1;
        return term;
      });
    };
    fc.assert(
      fc.property(
        run,
        run,
        fc.nat(8),
        fc.array(fc.tuple(fc.nat(7), fc.nat(8), fc.nat(10)), { maxLength: 20 }),
        (a, b, shared, pieces) => {
          // The leader's entries have even terms. The follower's entries after the common prefix have odd terms, so
          // they never match the leader's entries.
          const leader = ascendingTerms(a).map((term) => 2 * term);
          const common = leader.slice(0, Math.min(shared, leader.length));
          const own = ascendingTerms(b).map((term) => 2 * term + 1 + (common.at(-1) ?? 0));
          const storage = new MemoryStorage();
          storage.append(entries(1, [...common, ...own]));
          const subject = new RaftLog(storage, ALL, SILENT);
          subject.commitTo(common.length);
          const message = (start: number, length: number, commit: number) =>
            ({
              type: 'append',
              from: 2,
              to: 1,
              term: 99,
              previous: { term: start === 0 ? 0 : (leader[start - 1] as number), index: start },
              entries: entries(start + 1, leader.slice(start, start + length)),
              commit,
            }) as const;
          let known = common.length;
          for (const [start, length, commit] of pieces) {
            const from = Math.min(start, leader.length);
            if (from < subject.committed) continue;
            const last = subject.tryAppend(message(from, length, Math.min(commit, leader.length)));
            if (last === undefined) continue;
            known = Math.max(known, last);
            const now = terms(subject.slice(1, subject.lastIndex() + 1, ALL));
            assert.deepEqual(now.slice(0, last), leader.slice(0, last));
            assert.ok(
              subject.committed <= known,
              `commit index ${subject.committed} exceeds the matched index ${known}`,
            );
          }
          subject.tryAppend(message(subject.committed, leader.length, leader.length));
          assert.deepEqual(terms(subject.slice(1, leader.length + 1, ALL)), leader);
          assert.equal(subject.committed, leader.length);
        },
      ),
      { numRuns: 500 },
    );
  });
});

describe('MemoryStorage', () => {
  it('MemoryStorage replaces conflicting entries, ignores appends at compacted indexes and keeps the term of the last compacted entry', () => {
    const storage = new MemoryStorage();
    storage.append(entries(1, [1, 1, 1, 1]));
    storage.append(entries(3, [2]));
    assert.deepEqual([storage.lastIndex(), storage.term(3), storage.term(4)], [3, 2, undefined]);
    assert.equal(storage.compact(2), true);
    assert.equal(storage.compact(2), false);
    assert.deepEqual([storage.firstIndex(), storage.term(2), storage.term(1)], [3, 1, undefined]);
    storage.append(entries(1, [1, 1, 3]));
    assert.deepEqual([storage.term(2), storage.term(3), storage.lastIndex()], [1, 3, 3]);
    assert.throws(() => storage.append(entries(5, [3])), /leaves a gap/);
    assert.throws(() => storage.compact(9), /compaction at 9/);
  });

  it('MemoryStorage accepts only snapshots newer than its current one', () => {
    const storage = new MemoryStorage();
    storage.append(entries(1, [1, 1]));
    const subject = storage.createSnapshot(2, confState([1]), new Uint8Array(0));
    assert.deepEqual([subject.metadata.index, subject.metadata.term, storage.lastIndex()], [2, 1, 2]);
    assert.throws(() => storage.createSnapshot(1, confState([1]), new Uint8Array(0)), /not newer/);
    assert.equal(storage.applySnapshot(snapshotAt(1, 1, confState([1]))), false);
    assert.equal(storage.applySnapshot(snapshotAt(7, 2, confState([1, 2]))), true);
    assert.deepEqual([storage.firstIndex(), storage.lastIndex(), storage.term(7)], [8, 7, 2]);
    assert.deepEqual(storage.initialState().confState.voters, [1, 2]);
  });
});

describe('majority quorum', () => {
  const voters = fc.array(fc.tuple(fc.nat(9), fc.option(fc.nat(20))), { maxLength: 9 });

  it('majorityIndex returns the highest index that a majority has acknowledged', () => {
    fc.assert(
      fc.property(voters, (acknowledgements) => {
        const acknowledged = new Map(acknowledgements);
        const ids = new Set(acknowledged.keys());
        const index = majorityIndex(ids, (id) => acknowledged.get(id) ?? undefined);
        const have = (at: number): number => [...ids].filter((id) => (acknowledged.get(id) ?? 0) >= at).length;
        if (ids.size === 0) {
          assert.equal(index, ALL);
          return;
        }
        assert.ok(have(index) > ids.size / 2, `${index} is not on a majority`);
        assert.ok(have(index + 1) <= ids.size / 2, `${index + 1} is on a majority too`);
      }),
      { numRuns: 500 },
    );
  });

  it('majorityVote is pending exactly while the missing votes could change the result', () => {
    fc.assert(
      fc.property(fc.array(fc.option(fc.boolean()), { minLength: 1, maxLength: 9 }), (ballots) => {
        const ids = new Set(ballots.keys());
        const votes = new Map([...ballots.entries()].filter((vote): vote is [number, boolean] => vote[1] !== null));
        const count = (ifOpen: boolean): number => ballots.filter((ballot) => ballot ?? ifOpen).length;
        const cases = ballots.length / 2;
        const expected = count(false) > cases ? 'won' : count(true) > cases ? 'pending' : 'lost';
        assert.equal(majorityVote(ids, votes), expected);
      }),
      { numRuns: 500 },
    );
  });
});
