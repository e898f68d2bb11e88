/** Tests of the durable log under crashes, I/O errors, stalls and low disk space. */
import assert from 'node:assert/strict';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it, test } from 'node:test';
import {
  createLog,
  DiskStallWatch,
  FreeSpaceGuard,
  hasLevelLog,
  hasLog,
  type LogStorage,
  openLevelLog,
  openLog,
} from '../../../src/raft/storage/index.ts';
import type { HardState } from '../../../src/raft/types.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { fc } from '../../support/fast-check.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { SimulatedDisk } from '../support/simulated-disk.ts';
import { CONF, entry, entryRange, IDENTITY, textOf } from './log-fixtures.ts';

/** Waits for all pending microtasks, which is enough for the log to become idle on a simulated disk. */
const settle = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

interface State {
  readonly entries: readonly string[];
  readonly hardState: HardState;
}
const stateOf = (log: LogStorage): State => ({ entries: textOf(log), hardState: log.initialState().hardState });

async function freshLog(disk: SimulatedDisk): Promise<LogStorage> {
  disk.autoSync = true;
  const log = await createLog(disk, { identity: IDENTITY, confState: CONF });
  disk.autoSync = false;
  return log;
}

async function reopen(disk: SimulatedDisk): Promise<LogStorage> {
  disk.autoSync = true;
  const log = await openLog(disk);
  disk.autoSync = false;
  return log;
}

describe('durable log crash recovery', () => {
  test('after a random crash, the log reflects the last acknowledged write or a later complete write', async () => {
    let [crashes, replaced, unacknowledgedKept, compactions] = [0, 0, 0, 0];
    const action = fc.oneof(
      { weight: 8, arbitrary: fc.record({ do: fc.constant('append' as const), back: fc.nat(4), count: fc.nat(3) }) },
      { weight: 5, arbitrary: fc.record({ do: fc.constant('sync' as const), count: fc.nat(2) }) },
      { weight: 2, arbitrary: fc.record({ do: fc.constant('commit' as const), of: fc.nat(9) }) },
      { weight: 1, arbitrary: fc.record({ do: fc.constant('compact' as const) }) },
      {
        weight: 2,
        arbitrary: fc.record({ do: fc.constant('crash' as const), kept: fc.nat(2), keepsMark: fc.boolean() }),
      },
    );
    await fc.assert(
      fc.asyncProperty(fc.array(action, { minLength: 5, maxLength: 60 }), async (actions) => {
        const disk = new SimulatedDisk();
        let log = await freshLog(disk);
        let term = 1;
        /**
         * States that the log may have after a crash: the last acknowledged state, followed by the state after each
         * pending write.
         */
        let states: State[] = [stateOf(log)];
        let base = 0;
        for (const [round, operation] of [...actions, { do: 'crash' as const, kept: 1, keepsMark: true }].entries()) {
          const latest = states.at(-1) as State;
          const expect = (state: State, written: Promise<void>): void => {
            states.push(state);
            void written.then(() => {
              states = states.slice(states.indexOf(state));
            });
          };
          if (operation.do === 'append') {
            const end = base + latest.entries.length;
            const from = Math.max(latest.hardState.commit, end - operation.back) + 1;
            if (from <= end) {
              term += 1;
              replaced += 1;
            }
            const entries = entryRange(from, from + operation.count, term, `round ${round}`);
            const hardState = {
              term,
              vote: latest.hardState.term === term ? latest.hardState.vote : term,
              commit: latest.hardState.commit,
            };
            const texts = entries.map((e) => `${e.index}/${e.term} normal ${new TextDecoder().decode(e.data)}`);
            expect(
              { entries: [...latest.entries.slice(0, from - 1 - base), ...texts], hardState },
              log.append({ entries, hardState }),
            );
          } else if (operation.do === 'commit') {
            const commit = Math.min(base + latest.entries.length, latest.hardState.commit + operation.of);
            const hardState = { ...latest.hardState, commit };
            expect({ ...latest, hardState }, log.append({ hardState }));
          } else if (operation.do === 'compact') {
            // Complete the pending writes before compacting. The test tracks a single compaction index (`base`), which
            // must hold for every state that the log could have after a crash.
            await settle();
            while (disk.sync() > 0) await settle();
            const commit = states.at(-1)?.hardState.commit ?? 0;
            if (commit < 2 || commit - 1 <= base) continue;
            disk.autoSync = true;
            for (const index of [commit - 1, commit]) {
              if (index <= (log.recordedSnapshots().at(-1)?.index ?? 0)) continue;
              await log.recordSnapshot({ index, term: log.term(index) ?? 0, confState: CONF });
            }
            const to = log.recordedSnapshots()[0]?.index ?? 0;
            await log.compact(to);
            disk.autoSync = false;
            compactions += to > base ? 1 : 0;
            base = Math.max(base, to);
            states = [stateOf(log)];
          } else if (operation.do === 'sync') {
            await settle();
            disk.sync(operation.count);
            await settle();
          } else {
            await settle();
            disk.crash({ kept: operation.kept, keepsMark: operation.keepsMark });
            crashes += 1;
            log = await reopen(disk);
            const found = stateOf(log);
            const which = states.findLastIndex((state) => JSON.stringify(state) === JSON.stringify(found));
            assert.notEqual(which, -1, `${JSON.stringify(found)} is none of ${JSON.stringify(states)}`);
            if (which > 0) unacknowledgedKept += 1;
            states = [found];
            term = Math.max(term, found.hardState.term) + 1;
          }
        }
      }),
      { numRuns: 450 },
    );
    // Check that the generated histories included enough crashes, log overwrites, unacknowledged writes that survived a
    // crash, and compactions.
    assert.ok(
      crashes > 500 && replaced > 500 && unacknowledgedKept > 100 && compactions > 20,
      `${[crashes, replaced, unacknowledgedKept, compactions]}`,
    );
  });

  test('an append is neither visible nor acknowledged before its fsync', async () => {
    const disk = new SimulatedDisk();
    const log = await freshLog(disk);
    let isAcknowledged = false;
    void log.append({ entries: entryRange(1, 3, 1), hardState: { term: 1, vote: 2, commit: 0 } }).then(() => {
      isAcknowledged = true;
    });
    await settle();
    assert.deepEqual(
      [log.lastIndex(), log.initialState().hardState.vote, isAcknowledged, disk.pendingWrites],
      [0, 0, false, 1],
    );
    disk.sync();
    await settle();
    assert.deepEqual([log.lastIndex(), log.initialState().hardState.vote, isAcknowledged], [3, 2, true]);
  });

  test('the log recovers an unacknowledged batch written just after a clean restart', async () => {
    for (const keepsMark of [true, false]) {
      const disk = new SimulatedDisk({ autoSync: true });
      await (await createLog(disk, { identity: IDENTITY })).close();
      const log = await reopen(disk);
      void log.append({ entries: entryRange(1, 3, 1), hardState: { term: 1, vote: 2, commit: 0 } });
      await settle();
      disk.crash({ kept: 1, keepsMark });
      assert.equal((await reopen(disk)).lastIndex(), 3);
    }
  });

  test('the log completes 20,000 writes, each started before the previous one finishes, without overflowing the stack', async () => {
    const disk = new SimulatedDisk({ autoSync: true });
    const log = await freshLog(disk);
    disk.autoSync = true;
    const hardState = { term: 1, vote: 1, commit: 0 };
    let before = log.append({ entries: [entry(1, 1)], hardState });
    // Each write looks up the term of entry 1. If the log kept completed batches in memory, that lookup would recurse
    // through all of them and overflow the stack.
    for (let i = 0; i < 20_000; i += 1) {
      await Promise.resolve();
      const next = log.append({ hardState });
      await before;
      before = next;
    }
    await before;
    await log.close();
  });

  test('openLog fails on every attempt if the log has lost acknowledged batches', async () => {
    for (const lost of [1, 2, 5]) {
      const disk = new SimulatedDisk({ autoSync: true });
      const log = await freshLog(disk);
      disk.autoSync = true;
      for (let i = 1; i <= 10; i += 1)
        await log.append({ entries: [entry(i, 1)], hardState: { term: 1, vote: 1, commit: 0 } });
      disk.crash({ keepsMark: true });
      disk.loseSynced(lost);
      for (let again = 0; again < 2; again += 1) {
        await assert.rejects(
          openLog(disk),
          isCodedError('log_corrupt', new RegExp(`missing or unreadable: batch 11 .* ends with batch ${11 - lost}`)),
        );
      }
    }
  });

  test('openLog accepts an outdated end mark (the record of the last durable batch), but rejects one from a diverged copy of the log', async () => {
    const disk = new SimulatedDisk({ autoSync: true });
    const log = await freshLog(disk);
    disk.autoSync = true;
    for (let i = 1; i <= 10; i += 1)
      await log.append({ entries: [entry(i, 1)], hardState: { term: 1, vote: 1, commit: 0 } });
    const other = disk.clone();
    disk.crash();
    assert.equal((await openLog(disk)).lastIndex(), 10);
    const cut = await openLog(other);
    await cut.append({ entries: [entry(10, 1, 'another ten')] });
    await cut.close();
    const marks = await other.readMarks();
    disk.crash();
    const late = await openLog(disk);
    await late.append({ entries: [entry(10, 1, 'one more ten')] });
    await late.close();
    // Replace this log's end mark (the record of its last batch) with the end mark of the diverged copy.
    for (const slot of [0, 1] as const) await disk.writeMark(slot, marks?.[slot] ?? new Uint8Array(0), true);
    await assert.rejects(
      openLog(disk),
      isCodedError('log_corrupt', /digest of batch 12 does not match the digest recorded in the file end\.mark/),
    );
  });
});

describe('durable log disk failures', () => {
  test('an I/O error rejects all pending and later writes without a retry', async () => {
    const disk = new SimulatedDisk({ autoSync: true });
    const log = await freshLog(disk);
    const first = log.append({ entries: entryRange(1, 2, 1), hardState: { term: 1, vote: 1, commit: 0 } });
    await settle();
    const queued = log.append({ entries: entryRange(3, 4, 1) });
    await settle();
    disk.failNext(new Error('EIO: i/o error, fdatasync'));
    const { syncs } = disk;
    disk.sync();
    for (const append of [first, queued])
      await assert.rejects(append, isCodedError('log_write_failed', /EIO.*check the disk/));
    await assert.rejects(
      log.append({ hardState: { term: 2, vote: 1, commit: 0 } }),
      isCodedError('log_write_failed', /EIO/),
    );
    await assert.rejects(log.compact(1), isCodedError('log_write_failed'));
    await settle();
    assert.deepEqual([disk.pendingWrites, disk.syncs, log.lastIndex()], [0, syncs, 0]);
    await log.close();
    assert.equal((await reopen(disk)).lastIndex(), 0);
  });

  test('DiskStallWatch measures the age of the oldest pending append', async () => {
    let nowMs = 0;
    const now = (): number => nowMs;
    const stallWatch = new DiskStallWatch({ electionTimeoutMs: 1_000, now });
    const disk = new SimulatedDisk({ autoSync: true });
    await (await createLog(disk, { identity: IDENTITY })).close();
    const log = await openLog(disk, { stallWatch });
    disk.autoSync = false;
    const hardState = { term: 1, vote: 1, commit: 0 };
    const first = log.append({ entries: [entry(1, 1)], hardState });
    nowMs = 1_500;
    assert.equal(stallWatch.verdict(), 'healthy');
    const second = log.append({ entries: [entry(2, 1)] });
    nowMs = 2_000;
    await settle();
    assert.equal(stallWatch.verdict(), 'healthy');
    nowMs = 2_001;
    assert.equal(stallWatch.verdict(), 'step-down');
    for (nowMs = 3_000; nowMs < 10_000; nowMs += 1_000) assert.equal(stallWatch.verdict(), 'step-down');
    assert.equal(stallWatch.verdict(), 'step-down');
    nowMs = 10_001;
    assert.equal(stallWatch.verdict(), 'exit');
    disk.sync();
    await Promise.all([first, second]);
    assert.deepEqual([stallWatch.verdict(), stallWatch.oldestWaitMs], ['healthy', 0]);
    await assert.rejects(log.append({ entries: [entry(9, 1)] }), isCodedError('internal'));
    nowMs = 50_000;
    assert.equal(stallWatch.verdict(), 'healthy', 'a rejected append must not count as pending');
  });
});

describe('FreeSpaceGuard', () => {
  const guardOf = (free: () => number, now: () => number = () => 0) => {
    let probes = 0;
    const guard = new FreeSpaceGuard({
      location: '/raft',
      freeBytesMin: 1_000,
      probeIntervalMs: 100,
      probe: async () => {
        probes += 1;
        return free();
      },
      now,
    });
    return { guard, probes: () => probes };
  };

  test('FreeSpaceGuard measures free disk space once per probeIntervalMs, and additionally before a large write', async () => {
    let nowMs = 0;
    const { guard, probes } = guardOf(
      () => 1_000_000,
      () => nowMs,
    );
    for (let i = 0; i < 100; i += 1) await guard.admit(10);
    assert.equal(probes(), 1);
    nowMs = 100;
    await guard.admit(10);
    assert.equal(probes(), 2);
    await guard.admit(70_000);
    assert.equal(probes(), 3);
  });

  test('FreeSpaceGuard rejects log entries that could reduce free disk space below the minimum, but admits writes without entries', async () => {
    let free = 1_000 + 39;
    const { guard } = guardOf(() => free);
    await assert.rejects(guard.admit(10), isCodedError('disk_full', /\/raft has 1\.01 KiB free/));
    assert.equal(guard.isLow, false);
    free = 999;
    await assert.rejects(guard.admit(10), isCodedError('disk_full'));
    assert.equal(guard.isLow, true);
    await guard.admit(0);
    free = 1_000 + 40;
    await guard.admit(10);
  });
});

const EIO = (): Error => Object.assign(new Error('EIO: i/o error, fsync'), { code: 'EIO' });

/** Starts creating a log and crashes after `syncs` syncs. Returns true if the creation was interrupted. */
async function interruptCreation(disk: SimulatedDisk, syncs: number): Promise<boolean> {
  let isCreated = false;
  void createLog(disk, { identity: IDENTITY, confState: CONF }).then(() => {
    isCreated = true;
  });
  await settle();
  for (let done = 0; done < syncs; done += 1) {
    disk.sync(1);
    await settle();
  }
  disk.crash();
  return !isCreated;
}

describe('log creation', () => {
  test('log creation can be repeated after a crash at any sync', async () => {
    let crashes = 0;
    for (; ; crashes += 1) {
      const disk = new SimulatedDisk();
      if (!(await interruptCreation(disk, crashes))) break;
      disk.autoSync = true;
      if (!(await hasLog(disk))) {
        const log = await createLog(disk, { identity: IDENTITY, confState: CONF });
        await log.append({ entries: [entry(1, 1)], hardState: { term: 1, vote: 1, commit: 0 } });
        await log.close();
      }
      const log = await openLog(disk);
      assert.deepEqual(log.identity, IDENTITY);
      await log.close();
    }
    assert.ok(crashes >= 4, `creation took only ${crashes} syncs`);
  });

  test('a log with entries but no identity file is reported as corrupt', async () => {
    const disk = new SimulatedDisk({ autoSync: true });
    const log = await createLog(disk, { identity: IDENTITY, confState: CONF });
    await log.append({ entries: [entry(1, 1)], hardState: { term: 1, vote: 1, commit: 0 } });
    await log.close();
    disk.damage('identity.json', () => undefined);
    await assert.rejects(
      hasLog(disk),
      isCodedError('log_corrupt', /identity.json is missing, although the directory contains log data/),
    );
  });

  test('a directory whose log/ subdirectory is empty does not count as a log', async () => {
    const dir = temporaryDirectory('create');
    assert.equal(await hasLevelLog(dir), false);
    mkdirSync(join(dir, 'log'));
    assert.equal(await hasLevelLog(dir), false);
    await assert.rejects(openLevelLog(dir), isCodedError('log_corrupt', /identity.json is missing/));
  });

  test('an fsync error while creating or opening a log is reported as log_write_failed', async () => {
    const disk = new SimulatedDisk({ autoSync: true });
    disk.failNext(EIO());
    await assert.rejects(
      createLog(disk, { identity: IDENTITY, confState: CONF }),
      isCodedError('log_write_failed', /EIO/),
    );
    await (await createLog(disk, { identity: IDENTITY, confState: CONF })).close();
    disk.failNext(EIO());
    await assert.rejects(openLog(disk), isCodedError('log_write_failed', /EIO.*check the disk/));
    await (await openLog(disk)).close();
  });
});

describe('DiskStallWatch', () => {
  const TICK_MS = 100;
  const begin = (electionTimeoutMs = 1_000) => {
    let nowMs = 0;
    const watch = new DiskStallWatch({ electionTimeoutMs, now: () => nowMs });
    const verdictAfter = (ms: number, stepMs: number) => {
      for (const endMs = nowMs + ms; nowMs < endMs; ) {
        nowMs += stepMs;
        watch.verdict();
      }
      return watch.verdict();
    };
    watch.verdict();
    watch.begin();
    return verdictAfter;
  };

  it('DiskStallWatch returns "step-down" once a write has been pending for two election timeouts, and "exit" after ten seconds', () => {
    const verdictAfter = begin();
    assert.equal(verdictAfter(2_000, TICK_MS), 'healthy');
    assert.equal(verdictAfter(1_000, TICK_MS), 'step-down');
    assert.equal(verdictAfter(7_100, TICK_MS), 'exit');
  });

  it('with a 10-second election timeout, DiskStallWatch still returns "step-down" before it returns "exit"', () => {
    const verdictAfter = begin(10_000);
    assert.equal(verdictAfter(15_000, 15_000), 'healthy');
    assert.equal(verdictAfter(6_000, TICK_MS), 'step-down');
    assert.equal(verdictAfter(18_000, TICK_MS), 'step-down');
    assert.equal(verdictAfter(2_000, TICK_MS), 'exit');
  });

  it('a stall lasts while a slow disk finishes operations, until no write is overdue', () => {
    let nowMs = 0;
    const watch = new DiskStallWatch({ electionTimeoutMs: 1_000, now: () => nowMs });
    const finish = watch.begin();
    for (; nowMs <= 2_100; nowMs += TICK_MS) watch.verdict();
    watch.progressed();
    assert.equal(watch.verdict(), 'step-down');
    finish();
    watch.begin();
    assert.equal(watch.verdict(), 'healthy');
  });

  it('time during which the process was paused does not count as a disk stall', () => {
    const verdictAfter = begin();
    assert.equal(verdictAfter(500, TICK_MS), 'healthy');
    assert.equal(verdictAfter(60_000, 60_000), 'healthy');
    assert.equal(verdictAfter(1_600, TICK_MS), 'step-down');
    assert.equal(verdictAfter(8_000, TICK_MS), 'exit');
  });
});
