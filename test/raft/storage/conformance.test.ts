/** The `LogStorage` contract, tested on both LevelDB and the simulated disk. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { ZkraftError } from '../../../src/common/index.ts';
import { FreeSpaceGuard, type LogStorage } from '../../../src/raft/storage/index.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { CONF, entry, entryRange, IDENTITY, LOG_BACKENDS, textOf } from './log-fixtures.ts';

const ALL = Number.MAX_SAFE_INTEGER;
const texts = (log: LogStorage, lo: number, hi: number, bytesMax = ALL): string[] | undefined =>
  log.entries(lo, hi, bytesMax)?.map(({ data }) => new TextDecoder().decode(data));
const invalidWrite = (pattern: RegExp) => isCodedError('internal', pattern);

for (const [name, createFixture] of Object.entries(LOG_BACKENDS)) {
  describe(`durable log ${name}`, () => {
    test('a new log is empty and has the initial configuration and no vote', async () => {
      const fixture = await createFixture();
      const log = await fixture.create();
      assert.deepEqual(log.initialState(), { hardState: { term: 0, vote: 0, commit: 0 }, confState: CONF });
      assert.deepEqual([log.firstIndex(), log.lastIndex(), log.term(0), log.term(1)], [1, 0, 0, undefined]);
      assert.equal(log.snapshot(), undefined);
      assert.deepEqual(log.identity, IDENTITY);
      assert.deepEqual(log.entries(1, 1, ALL), []);
      await log.close();
    });

    test('entries of every type and the hard state survive a restart', async () => {
      const fixture = await createFixture();
      const log = await fixture.create();
      const entries = [entry(1, 1, ''), entry(2, 1, 'add', 'conf-change'), entry(3, 4, 'joint', 'conf-change-v2')];
      const hardState = { term: 5, vote: 9_007_199_254_740_991, commit: 2 };
      await log.append({ entries, hardState });
      await log.close();
      const again = await fixture.open();
      assert.deepEqual(again.entries(1, 4, ALL), entries);
      assert.deepEqual(again.initialState().hardState, hardState);
      assert.deepEqual(
        [0, 1, 2, 3, 4].map((i) => again.term(i)),
        [0, 1, 1, 4, undefined],
      );
      await again.close();
    });

    test('entries() honours the byte limit but returns at least one entry', async () => {
      const fixture = await createFixture();
      const log = await fixture.create();
      await log.append({ entries: entryRange(1, 10, 1, 'x'.repeat(100)), hardState: { term: 1, vote: 1, commit: 0 } });
      assert.equal(texts(log, 1, 11, 0)?.length, 1);
      assert.equal(texts(log, 3, 11, 400)?.length, 3);
      assert.equal(texts(log, 3, 6)?.length, 3);
      await log.close();
    });

    test('an append replaces an uncommitted suffix with a shorter one', async () => {
      const fixture = await createFixture();
      const log = await fixture.create();
      await log.append({ entries: entryRange(1, 20, 1), hardState: { term: 1, vote: 1, commit: 9 } });
      await log.append({ entries: entryRange(10, 12, 3, 'other'), hardState: { term: 3, vote: 2, commit: 9 } });
      const expected = [...entryRange(1, 9, 1), ...entryRange(10, 12, 3, 'other')].map(({ data }) =>
        new TextDecoder().decode(data),
      );
      assert.deepEqual(texts(log, 1, 13), expected);
      assert.deepEqual([log.lastIndex(), log.term(9), log.term(10), log.term(13)], [12, 1, 3, undefined]);
      await log.close();
      const again = await fixture.open();
      assert.deepEqual(texts(again, 1, 13), expected);
      assert.deepEqual([again.lastIndex(), again.term(9), again.term(10), again.term(13)], [12, 1, 3, undefined]);
      await again.close();
    });

    test('term() is correct after an overwrite moves the start of a term', async () => {
      const fixture = await createFixture();
      const log = await fixture.create();
      const entries = [...entryRange(1, 14, 1), ...entryRange(15, 20, 2)];
      await log.append({ entries, hardState: { term: 2, vote: 1, commit: 9 } });
      await log.append({ entries: entryRange(10, 12, 2, 'earlier') });
      assert.deepEqual(
        [9, 10, 12, 13].map((i) => log.term(i)),
        [1, 2, 2, undefined],
      );
      await log.close();
    });

    test('writes that violate a log invariant are rejected and have no effect', async () => {
      const fixture = await createFixture();
      const log = await fixture.create();
      await log.append({ entries: entryRange(1, 10, 2), hardState: { term: 2, vote: 3, commit: 6 } });
      const before = [textOf(log), log.initialState()];
      await assert.rejects(log.append({ entries: [entry(6, 2)] }), invalidWrite(/would replace a committed entry/));
      await assert.rejects(log.append({ entries: [entry(12, 2)] }), invalidWrite(/would leave a gap/));
      await assert.rejects(
        log.append({ entries: [entry(11, 2), entry(13, 2)] }),
        invalidWrite(/expected index 12, got 13/),
      );
      await assert.rejects(log.append({ entries: [entry(11, 1)] }), invalidWrite(/lower than the previous term/));
      await assert.rejects(log.append({ entries: [entry(11, 3)] }), invalidWrite(/the hard state has term 2/));
      const state = (term: number, vote: number, commit: number) => log.append({ hardState: { term, vote, commit } });
      await assert.rejects(state(1, 3, 6), invalidWrite(/term would decrease/));
      await assert.rejects(state(2, 1, 6), invalidWrite(/vote in term 2 would change/));
      await assert.rejects(state(2, 3, 5), invalidWrite(/commit index would decrease/));
      await assert.rejects(state(2, 3, 11), invalidWrite(/beyond the last entry/));
      await assert.rejects(
        log.append({ entries: [entry(11, 2)], hardState: { term: 2, vote: 3, commit: 12 } }),
        invalidWrite(/beyond/),
      );
      await assert.rejects(log.recordSnapshot({ index: 7, term: 2, confState: CONF }), invalidWrite(/not committed/));
      await assert.rejects(
        log.recordSnapshot({ index: 5, term: 1, confState: CONF }),
        invalidWrite(/has term 1, but the log entry has term 2/),
      );
      await assert.rejects(
        log.append({ snapshot: { index: 5, term: 2, confState: CONF } }),
        invalidWrite(/older than the commit/),
      );
      await assert.rejects(log.compact(1), invalidWrite(/gap after the oldest recorded snapshot/));
      assert.deepEqual([textOf(log), log.initialState()], before);
      await log.append({ entries: [entry(11, 2)] });
      await log.close();
      const again = await fixture.open();
      assert.deepEqual([textOf(again).slice(0, -1), again.initialState()], before);
      await again.close();
    });

    test('concurrent appends complete in order and are validated against the queued appends', async () => {
      const fixture = await createFixture();
      const log = await fixture.create();
      await log.append({ hardState: { term: 7, vote: 1, commit: 0 } });
      const settled: number[] = [];
      const appends = Array.from({ length: 300 }, (_, i) =>
        log.append({ entries: [entry(i + 1, 1)] }).then(() => {
          settled.push(i);
          assert.ok(log.lastIndex() >= Math.min(i + 1, 160), 'an acknowledged entry must be readable');
        }),
      );
      // Overwrite half of the entries while they are still queued.
      appends.push(
        log.append({ entries: entryRange(151, 160, 2, 'new'), hardState: { term: 7, vote: 1, commit: 155 } }),
      );
      const late = log.append({ entries: [entry(162, 2)] });
      await assert.rejects(late, invalidWrite(/gap after the last index 160/));
      await Promise.all(appends);
      assert.deepEqual(
        settled,
        Array.from({ length: 300 }, (_, i) => i),
      );
      assert.deepEqual([log.lastIndex(), log.term(150), log.term(151)], [160, 1, 2]);
      await log.close();
      const again = await fixture.open();
      assert.equal(again.lastIndex(), 160);
      assert.equal(texts(again, 160, 161)?.[0], 'new 160');
      await again.close();
    });

    test('after 200 overlapping appends and overwrites, the log has the same entries as a plain list given the same changes', async () => {
      const fixture = await createFixture();
      const log = await fixture.create();
      await log.append({ hardState: { term: 50, vote: 1, commit: 0 } });
      const model: string[] = [];
      const waiting: Promise<void>[] = [];
      for (let i = 0; i < 200; i += 1) {
        const term = 1 + Math.floor(i / 5);
        const from = Math.max(1, model.length + 1 - (i % 5 === 0 ? i % 7 : 0));
        const entries = entryRange(from, from + (i % 4), term, `round ${i}`);
        model.splice(
          from - 1,
          model.length,
          ...entries.map((e) => `${e.index}/${e.term} normal ${new TextDecoder().decode(e.data)}`),
        );
        waiting.push(log.append({ entries }));
        if (i % 9 === 0) await waiting.at(-1);
      }
      await Promise.all(waiting);
      assert.deepEqual(textOf(log), model);
      await log.close();
      const again = await fixture.open();
      assert.deepEqual(textOf(again), model);
      await again.close();
    });

    test('a reopened log uses the newer of two snapshots, and entries after the older snapshot cannot be compacted', async () => {
      const fixture = await createFixture();
      const log = await fixture.create();
      await log.append({ entries: entryRange(1, 100, 1), hardState: { term: 1, vote: 1, commit: 90 } });
      const joint = { ...CONF, voters: [1, 2, 4], votersOutgoing: [1, 2, 3], autoLeave: true };
      await log.recordSnapshot({ index: 40, term: 1, confState: CONF });
      await assert.rejects(
        log.compact(40),
        invalidWrite(/gap after the oldest recorded snapshot/),
        'one snapshot is not enough',
      );
      await log.recordSnapshot({ index: 80, term: 1, confState: joint });
      await assert.rejects(log.compact(41), invalidWrite(/gap after the oldest recorded snapshot/));
      await log.compact(40);
      assert.deepEqual([log.firstIndex(), log.term(39), log.term(40)], [41, undefined, 1]);
      assert.equal(log.entries(40, 50, ALL), undefined);
      assert.equal(texts(log, 41, 42)?.[0], 'entry 41');
      assert.deepEqual(log.snapshot()?.metadata, { index: 80, term: 1, confState: joint });
      await log.close();
      const again = await fixture.open();
      assert.deepEqual([again.firstIndex(), again.lastIndex(), again.term(40)], [41, 100, 1]);
      assert.deepEqual(again.initialState().confState, joint);
      again.startFrom({ index: 40, term: 1, confState: CONF });
      assert.deepEqual(again.initialState().confState, CONF);
      await again.append({ entries: entryRange(101, 102, 1) });
      await again.close();
    });

    test("a peer's snapshot with a conflicting term replaces the whole log", async () => {
      const fixture = await createFixture();
      const log = await fixture.create();
      await log.append({ entries: entryRange(1, 60, 1), hardState: { term: 1, vote: 1, commit: 10 } });
      const snapshot = { index: 50, term: 3, confState: { ...CONF, learners: [9] } };
      await assert.rejects(log.append({ snapshot }), invalidWrite(/the hard state has term 1/));
      await log.append({ snapshot, hardState: { term: 3, vote: 0, commit: 50 } });
      assert.deepEqual([log.firstIndex(), log.lastIndex(), log.term(50), log.term(49)], [51, 50, 3, undefined]);
      assert.equal(log.initialState().hardState.commit, 50);
      await log.append({ entries: entryRange(51, 53, 3, 'after') });
      await log.close();
      const again = await fixture.open();
      assert.deepEqual([again.firstIndex(), again.lastIndex(), again.term(50)], [51, 53, 3]);
      assert.deepEqual(texts(again, 51, 54), ['after 51', 'after 52', 'after 53']);
      assert.deepEqual(again.initialState().confState, snapshot.confState);
      await again.close();
    });

    test('a single append can store a snapshot that is ahead of the log, the entries after that snapshot and the hard state', async () => {
      const fixture = await createFixture();
      const log = await fixture.create();
      await log.append({ entries: entryRange(1, 5, 1), hardState: { term: 1, vote: 1, commit: 1 } });
      await Promise.all([
        log.append({ entries: entryRange(6, 9, 1) }),
        log.append({
          snapshot: { index: 1_000, term: 8, confState: CONF },
          entries: entryRange(1_001, 1_003, 8, 'after'),
          hardState: { term: 9, vote: 2, commit: 1_001 },
        }),
        log.append({ entries: entryRange(1_003, 1_004, 9, 'new') }),
      ]);
      await log.close();
      const again = await fixture.open();
      assert.deepEqual([again.firstIndex(), again.lastIndex(), again.term(1_000)], [1_001, 1_004, 8]);
      assert.deepEqual(texts(again, 1_001, 1_005), ['after 1001', 'after 1002', 'new 1003', 'new 1004']);
      assert.deepEqual(again.initialState().hardState, { term: 9, vote: 2, commit: 1_001 });
      await again.close();
    });

    test('installing a snapshot keeps the entries after the snapshot index if the snapshot matches the log', async () => {
      const fixture = await createFixture();
      const log = await fixture.create();
      await log.append({ entries: entryRange(1, 60, 1), hardState: { term: 1, vote: 1, commit: 10 } });
      await log.append({ snapshot: { index: 50, term: 1, confState: CONF } });
      assert.deepEqual([log.lastIndex(), log.initialState().hardState.commit], [60, 50]);
      await log.close();
      const again = await fixture.open();
      assert.equal(texts(again, 60, 61)?.[0], 'entry 60');
      await again.close();
    });

    test('entries outside the cache are read from disk and can be prefetched with load()', async () => {
      const fixture = await createFixture();
      const log = await fixture.create({ residentBytesMax: 20_000 });
      const entries = [...entryRange(1, 500, 1, 'x'.repeat(82)), ...entryRange(501, 1_000, 2, 'y'.repeat(82))];
      for (let i = 0; i < 1_000; i += 50) {
        await log.append({ entries: entries.slice(i, i + 50), hardState: { term: 2, vote: 1, commit: 0 } });
      }
      await log.close();
      const storage = await fixture.open({ residentBytesMax: 20_000 });
      assert.ok(storage.residentTo(1) < 10);
      assert.ok(storage.residentTo(990) >= 1_001);
      assert.deepEqual(storage.entries(1, 1_001, ALL), entries);
      assert.deepEqual([storage.term(1), storage.term(500), storage.term(501)], [1, 1, 2]);
      await storage.load(400, 600);
      assert.ok(storage.residentTo(400) >= 600);
      assert.ok(storage.residentTo(399) < 600);
      assert.deepEqual(
        [399, 400, 599, 600, 990, 1_001].map((lo) => storage.residentTo(lo)),
        [399, 600, 600, 600, 1_001, 1_001],
      );
      // The newest entries are cached. If a loaded range extends to them, every entry from the start of that range to
      // the end of the log is in memory.
      await storage.load(700, 1_001);
      assert.equal(storage.residentTo(700), 1_001);
      await storage.load(400, 600);
      assert.deepEqual(storage.entries(400, 600, ALL), entries.slice(399, 599));
      // Overwriting entries must invalidate the copies that `load` has cached.
      await storage.append({ entries: entryRange(450, 452, 2, 'z') });
      assert.deepEqual(texts(storage, 448, 453)?.slice(-3), ['z 450', 'z 451', 'z 452']);
      assert.equal(storage.lastIndex(), 452);
      await storage.append({ entries: entryRange(453, 900, 2, 'x'.repeat(82)) });
      assert.ok(storage.residentTo(450) < 453);
      assert.deepEqual(texts(storage, 450, 453), ['z 450', 'z 451', 'z 452']);
      await storage.close();
    });

    test('500 concurrent appends are merged into at most two batches', async () => {
      const fixture = await createFixture();
      let admitted = 0;
      const freeSpace = {
        admit: async () => {
          admitted += 1;
        },
      };
      const log = await fixture.create({ freeSpace });
      const state = { term: 1, vote: 1, commit: 0 };
      await Promise.all(
        Array.from({ length: 500 }, (_, i) => log.append({ entries: [entry(i + 1, 1)], hardState: state })),
      );
      assert.ok(admitted <= 2, `500 appends took ${admitted} batches`);
      await log.close();
    });

    test('the log rejects entries while disk space is low and accepts them again afterwards', async () => {
      const fixture = await createFixture();
      let full = false;
      const freeSpace = new FreeSpaceGuard({
        location: 'the disk',
        freeBytesMin: 1_000_000,
        probeIntervalMs: 0,
        probe: async () => (full ? 900_000 : 1e12),
        now: () => 0,
      });
      const log = await fixture.create({ freeSpace });
      await log.append({ entries: entryRange(1, 5, 1), hardState: { term: 1, vote: 1, commit: 0 } });
      full = true;
      const appends = [log.append({ entries: [entry(6, 1)] }), log.append({ entries: [entry(7, 1)] })];
      for (const append of appends) await assert.rejects(append, isCodedError('disk_full', /Free disk space/));
      assert.equal(log.lastIndex(), 5);
      // A vote must be persisted even when disk space is low.
      await log.append({ hardState: { term: 2, vote: 3, commit: 5 } });
      full = false;
      await log.append({ entries: entryRange(6, 7, 2, 'again') });
      await log.close();
      const again = await fixture.open();
      assert.deepEqual(texts(again, 6, 8), ['again 6', 'again 7']);
      await again.close();
    });

    test('when an append fails with disk_full, the append queued behind it also fails, and both can be retried', async () => {
      const fixture = await createFixture();
      const waiters: (() => void)[] = [];
      let isFull = true;
      const admit = async (): Promise<void> => {
        if (!isFull) return;
        await new Promise<void>((resolve) => waiters.push(resolve));
        throw new ZkraftError('disk_full', 'no room');
      };
      const log = await fixture.create({ freeSpace: { admit } });
      const hardState = { term: 1, vote: 1, commit: 0 };
      const first = log.append({ entries: entryRange(1, 5, 1), hardState });
      await new Promise((resolve) => setImmediate(resolve));
      const second = log.append({ entries: entryRange(6, 7, 1) });
      isFull = false;
      for (const open of waiters) open();
      for (const append of [first, second]) await assert.rejects(append, isCodedError('disk_full'));
      await assert.rejects(log.append({ entries: entryRange(6, 7, 1) }), invalidWrite(/gap after the last index 0/));
      await log.append({ entries: entryRange(1, 5, 1), hardState });
      await log.append({ entries: entryRange(6, 7, 1) });
      assert.equal(log.lastIndex(), 7);
      await log.close();
    });

    test('createLog reopens a log with the same identity and rejects a different identity', async () => {
      const fixture = await createFixture();
      await assert.rejects(fixture.open(), isCodedError('config_invalid', /contains no Raft log/));
      const log = await fixture.create();
      await log.append({ entries: entryRange(1, 3, 1), hardState: { term: 1, vote: 1, commit: 3 } });
      await assert.rejects(fixture.open(), isCodedError('already_running'));
      await log.close();
      const other = { ...IDENTITY, incarnationId: 'another' };
      await assert.rejects(fixture.create({ identity: other }), isCodedError('config_invalid', /never overwritten/));
      await assert.rejects(
        fixture.create({ identity: { ...IDENTITY, nodeId: 0 } }),
        isCodedError('config_invalid', /nodeId/),
      );
      await assert.rejects(
        fixture.open({ nodeName: 'coordinator-2' }),
        isCodedError('config_invalid', /belongs to "coordinator-1"/),
      );
      const same = await fixture.create();
      assert.equal(same.lastIndex(), 3);
      await same.close();
      await (await fixture.open({ nodeName: 'coordinator-1' })).close();
    });

    test('close() completes queued writes and rejects new ones', async () => {
      const fixture = await createFixture();
      const log = await fixture.create();
      const last = log.append({ entries: entryRange(1, 2, 1), hardState: { term: 1, vote: 1, commit: 0 } });
      const closing = log.close();
      await assert.rejects(log.append({ entries: entryRange(3, 3, 1) }), isCodedError('shutting_down'));
      await last;
      await closing;
      await log.close();
      const again = await fixture.open();
      assert.equal(again.lastIndex(), 2);
      await again.close();
    });

    test('the log reopens with the correct last index after 1,100 appends', async () => {
      const fixture = await createFixture();
      const log = await fixture.create();
      for (let i = 1; i <= 1_100; i += 1) {
        const hardState = { term: 1, vote: 1, commit: i - 1 };
        const written = log.append({ entries: [entry(i, 1)], hardState });
        // Real fsyncs are slow, so on LevelDB wait only for every 16th append, which lets appends share a batch.
        if (name !== 'on LevelDB' || i % 16 === 0) await written;
      }
      await log.close();
      const again = await fixture.open();
      assert.equal(again.lastIndex(), 1_100);
      await again.close();
    });
  });
}
