import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { raftCore } from '../../../src/raft/index.ts';
import { ApplyQueue } from '../../../src/raft/node/apply.ts';
import { Mailbox, Ticker } from '../../../src/raft/node/driver.ts';
import { LeaderExitDetector, PeerActivity } from '../../../src/raft/node/health.ts';
import { StorageWriter } from '../../../src/raft/node/storage-writer.ts';
import { compactTo, isSnapshotDue } from '../../../src/raft/snapshot/snapshotter.ts';
import { filesUnder, read, sourceFiles } from '../../repo/source-tree.ts';

const policy = { intervalMs: 120_000, threshold: 8_192, trailingEntries: 10_240 };

describe('a Raft node', () => {
  it('only the driver and the offline inspection code create a Raft core (Raft safety rule 2)', () => {
    const files = filesUnder('src/raft', '.ts').filter((path) => !path.startsWith('src/raft/core/'));
    const creators = files.filter((path) => /new RawNode\(/.test(read(path)));
    // Offline inspection uses a separate core to replay configuration changes.
    assert.deepEqual(creators.sort(), ['src/raft/admin/offline.ts', 'src/raft/node/core-view.ts']);
    const hosts = files.filter((path) => /createCore\(/.test(read(path)));
    assert.deepEqual(
      hosts.filter((path) => !path.endsWith('core-view.ts')),
      ['src/raft/node/driver.ts'],
    );
  });

  it('a snapshot is due when the number of new entries reaches the threshold, or when the interval has passed with at least one new entry', () => {
    const due = (appliedIndex: number, snapshotIndex: number, sinceLastMs: number) =>
      isSnapshotDue(policy, { appliedIndex, snapshotIndex, sinceLastMs });
    assert.equal(due(8_191, 0, 0), false);
    assert.equal(due(8_192, 0, 0), true);
    assert.equal(due(101, 100, 120_000), true);
    assert.equal(due(100, 100, 500_000), false);
  });

  it('log compaction keeps all entries after the oldest local snapshot (Raft safety rule 4)', () => {
    const at = { appliedIndex: 50_000, oldestSnapshotIndex: 45_000 };
    assert.equal(compactTo(policy, at), 39_760);
    assert.equal(compactTo(policy, { ...at, oldestSnapshotIndex: 20_000 }), 20_000);
    assert.ok(compactTo(policy, { ...at, appliedIndex: 9_000 }) <= 0);
  });

  it('Ticker measures event loop lag on each tick (Raft safety rule 12)', () => {
    const lags: number[] = [];
    let nowMs = 0;
    let due: (() => void) | undefined;
    let ticks = 0;
    const ticker = new Ticker({
      runtime: {
        now: () => nowMs,
        random: () => 0,
        defer: () => {},
        after: (delayMs, work) => {
          assert.equal(delayMs, 100);
          due = work;
          return () => {
            due = undefined;
          };
        },
      },
      tickMs: () => 100,
      tick: () => {
        ticks += 1;
      },
      lag: (lagMs) => lags.push(lagMs),
    });
    ticker.start();
    nowMs = 100;
    due?.();
    nowMs = 1_250;
    due?.();
    assert.deepEqual(lags, [0, 1_050]);
    assert.equal(ticks, 2, 'missed ticks are not replayed');
    ticker.stop();
    assert.equal(due, undefined);
  });

  it('src/raft imports no prover code (Raft safety rule 12)', () => {
    const files = sourceFiles(['src/raft']);
    assert.ok(files.some(({ path }) => path === 'src/raft/node/driver.ts'));
    const reached = files.flatMap(({ imports }) => imports.map(({ target }) => target?.split('/')[1]));
    const own = reached.filter((subsystem) => subsystem !== undefined);
    assert.deepEqual([...new Set(own)].sort(), ['common', 'raft']);
    const packages = files.flatMap(({ imports }) => imports.filter(({ target }) => target === undefined));
    assert.ok(packages.every(({ specifier }) => !/snarkjs|circom|wasm|webgpu/.test(specifier)));
  });
});

describe('Mailbox', () => {
  it('a full Mailbox drops messages from peers but still accepts local events', () => {
    const mailbox = new Mailbox<number>(2);
    assert.deepEqual(
      [1, 2, 3].map((n) => mailbox.postMessage(n)),
      [true, true, false],
    );
    mailbox.post(4);
    assert.deepEqual([...mailbox.take(2)], [1, 2]);
    assert.equal(mailbox.postMessage(5), true);
    assert.deepEqual([...mailbox.take(10)], [4, 5]);
    assert.equal(mailbox.dropped, 1);
  });
});

describe('ApplyQueue', () => {
  it('ApplyQueue pauses after its time limit, resumes in log order and reports completion only after the whole batch is applied', () => {
    let nowMs = 0;
    const queue = new ApplyQueue(() => nowMs, { entriesMax: 1_000, durationMsMax: 5 });
    const entries = Array.from({ length: 50 }, (_, i) => ({
      index: i + 1,
      term: 1,
      type: 'normal' as const,
      data: new Uint8Array(0),
    }));
    const response = { type: 'storage-apply-response' as const, to: 1, entries };
    queue.push({ entries, responses: [response] });
    const applied: number[] = [];
    const finished: unknown[] = [];
    const run = (): number =>
      queue.run(
        ({ index }) => {
          applied.push(index);
          nowMs += 1;
        },
        (done) => finished.push(done),
      );
    assert.equal(run(), 16);
    assert.deepEqual(finished, []);
    while (!queue.isEmpty) run();
    assert.deepEqual(
      applied,
      entries.map(({ index }) => index),
    );
    assert.deepEqual(finished, [response]);
  });

  it('ApplyQueue pauses a restore after its time limit, and applies later entries only after the last step', () => {
    let nowMs = 0;
    const queue = new ApplyQueue(() => nowMs, { entriesMax: 1_000, durationMsMax: 5 });
    const events: string[] = [];
    function* steps(): Generator<void> {
      for (const name of ['first', 'second', 'third']) {
        events.push(name);
        nowMs += 3;
        yield;
      }
    }
    queue.pushRestore(steps(), () => events.push('restored'));
    queue.push({ entries: [{ index: 9, term: 1, type: 'normal', data: new Uint8Array(0) }], responses: [] });
    const run = (): number =>
      queue.run(
        ({ index }) => events.push(`entry ${index}`),
        () => {},
      );
    run();
    assert.deepEqual(events, ['first', 'second']);
    run();
    assert.deepEqual(events, ['first', 'second', 'third', 'restored', 'entry 9']);
  });
});

describe('PeerActivity', () => {
  it('PeerActivity resets activeForMs for a peer that was silent for longer than the timeout', () => {
    const contacts = new PeerActivity(100);
    contacts.recordMessage(1, 0);
    contacts.recordMessage(1, 90);
    assert.equal(contacts.activeForMs(1, 150), 150);
    assert.equal(contacts.isActive(1, 191), false);
    contacts.recordMessage(1, 300);
    assert.equal(contacts.activeForMs(1, 320), 20);
    assert.equal(contacts.activeForMs(2, 320), 0);
  });
});

describe('StorageWriter', () => {
  type Append = { resolve: () => void; entries: number };
  const message = (index: number): raftCore.Message => ({
    type: 'append-response',
    from: 1,
    to: 2,
    term: 1,
    index,
  });
  const entry = (index: number) => ({ index, term: 1, type: 'normal' as const, data: new Uint8Array(0) });

  function fixture() {
    const appends: (Append & { commit: number | undefined })[] = [];
    let dones = 0;
    const writer = new StorageWriter({
      log: {
        initialState: () => ({
          hardState: { term: 1, vote: 0, commit: 0 },
          confState: { voters: [], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false },
        }),
        append: ({ entries, hardState }) =>
          new Promise((resolve) => {
            appends.push({ resolve, entries: entries?.length ?? 0, commit: hardState?.commit });
          }),
      },
      now: () => 0,
      done: () => {
        dones += 1;
      },
      install: () => assert.fail('no snapshot'),
      failed: (error) => assert.fail(String(error)),
      appended: () => {},
    });
    return { writer, appends, dones: () => dones };
  }
  const work = (what: Partial<raftCore.StorageAppend>): raftCore.StorageAppend => ({
    type: 'storage-append',
    from: 1,
    entries: [],
    responses: [],
    ...what,
  });
  const settled = () => new Promise((resolve) => setImmediate(resolve));

  it('StorageWriter releases messages in write order even if writes complete out of order (Raft safety rule 1)', async () => {
    const { writer, appends } = fixture();
    writer.write(work({ entries: [entry(1)], responses: [message(1)] }));
    writer.write(work({ entries: [entry(2)], responses: [message(2)] }));
    appends[1]?.resolve();
    await settled();
    assert.deepEqual(writer.takeDone(), []);
    appends[0]?.resolve();
    await settled();
    assert.deepEqual(writer.takeDone(), [message(1), message(2)]);
  });

  it('if only the commit index changes, StorageWriter saves it with the next write instead of starting a separate write', async () => {
    const { writer, appends } = fixture();
    writer.write(work({ entries: [entry(1)], responses: [message(1)] }));
    writer.write(work({ hardState: { term: 1, vote: 0, commit: 1 }, responses: [message(9)] }));
    assert.equal(appends.length, 1);
    assert.deepEqual(writer.takeDone(), []);
    appends[0]?.resolve();
    await settled();
    assert.deepEqual(writer.takeDone(), [message(1), message(9)]);
    writer.write(work({ entries: [entry(2)] }));
    assert.equal(appends[1]?.commit, 1, 'the next write includes the commit index');
  });

  it('StorageWriter starts writing a vote immediately and withholds the response while the write is pending', () => {
    const { writer, appends } = fixture();
    writer.write(work({ hardState: { term: 1, vote: 2, commit: 0 }, responses: [message(1)] }));
    assert.equal(appends.length, 1);
    assert.deepEqual(writer.takeDone(), []);
  });
});

const TICK_MS = 100;

/** Creates a follower whose leader is node 3. The follower's core is a stub that records the calls made to it. */
function follower(id: number, voters: readonly number[] = [1, 2, 3]) {
  const clock = { nowMs: 0 };
  const contacts = new PeerActivity(10 * TICK_MS);
  const calls: string[] = [];
  const core = {
    lead: 3,
    forgetLeader: () => {
      calls.push('forget');
      core.lead = 0;
    },
    campaign: () => void calls.push('campaign'),
  };
  const confState = { voters, votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false };
  const detector = new LeaderExitDetector({
    id,
    state: { confState },
    activity: contacts,
    runtime: { now: () => clock.nowMs },
    heartbeatTimeoutMs: 10 * TICK_MS,
  });
  const tick = (role: 'follower' | 'candidate' = 'follower') => {
    clock.nowMs += TICK_MS;
    detector.tick(core, { role, lead: core.lead });
    return calls.splice(0);
  };
  const receiveFrom = (from: number) => {
    contacts.recordMessage(from, clock.nowMs);
    detector.recordMessage(from);
  };
  receiveFrom(3);
  return { detector, tick, receiveFrom, core };
}

const ticks = (tick: () => string[], count: number): string[] =>
  Array.from({ length: count }, () => tick().join()).map((calls) => calls || '-');

describe('LeaderExitDetector', () => {
  it('followers forget the leader two ticks after it exits, and then campaign in order of node ID', () => {
    const first = follower(1);
    first.detector.peerExited(3);
    assert.deepEqual(ticks(first.tick, 5), ['-', 'forget', 'campaign', '-', '-']);
    const second = follower(2);
    second.detector.peerExited(3);
    assert.deepEqual(ticks(second.tick, 8), ['-', 'forget', '-', '-', '-', 'campaign', '-', '-']);
  });

  it('after the leader exits, a learner forgets that leader but does not campaign', () => {
    const learner = follower(9);
    learner.detector.peerExited(3);
    assert.deepEqual(
      ticks(learner.tick, 20).filter((calls) => calls !== '-'),
      ['forget'],
    );
  });

  it('a follower ignores reports that the leader exited as long as messages from the leader keep arriving', () => {
    const node = follower(1);
    for (let i = 0; i < 20; i += 1) {
      node.detector.peerExited(3);
      assert.deepEqual(node.tick(), []);
      node.receiveFrom(3);
    }
    // A message from the leader cancels the planned campaign even if the follower has already forgotten that leader.
    node.detector.peerExited(3);
    assert.deepEqual(ticks(node.tick, 2), ['-', 'forget']);
    node.core.lead = 3;
    node.receiveFrom(3);
    assert.deepEqual(ticks(node.tick, 20), Array(20).fill('-'));
  });

  it('a node that knows a new leader or is already a candidate ignores the exit of the old leader', () => {
    const other = follower(1);
    other.detector.peerExited(3);
    other.core.lead = 2;
    assert.deepEqual(ticks(other.tick, 20), Array(20).fill('-'));
    const candidate = follower(1);
    candidate.detector.peerExited(3);
    assert.deepEqual(
      ticks(() => candidate.tick('candidate'), 5),
      Array(5).fill('-'),
    );
  });

  it('a follower ignores the exit of a peer that is not the leader', () => {
    const node = follower(1);
    node.detector.peerExited(2);
    assert.deepEqual(ticks(node.tick, 20), Array(20).fill('-'));
  });
});
