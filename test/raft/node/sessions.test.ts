import assert from 'node:assert/strict';
import { afterEach, beforeEach, describe, it } from 'node:test';
import { decodeCommand, encodeCommand } from '../../../src/raft/node/command.ts';
import { SessionTable } from '../../../src/raft/node/sessions.ts';
import { appliedTexts, text } from './cluster-fixture.ts';
import { ListCluster } from './memory-cluster.ts';
import { eventually, pause } from './virtual-time.ts';

const limits = { sessionsMax: 3, idleEntriesMax: 100, resultBytesMax: 8 };
const entry = (index: number) => ({ index, term: 1 });

describe('SessionTable', () => {
  it('SessionTable distinguishes new, repeated and stale commands and caches small results', () => {
    const table = new SessionTable(limits);
    table.open(1);
    assert.deepEqual(table.check(1, 1, 2), { kind: 'fresh' });
    table.remember(1, 1, entry(2), text('done'));
    assert.deepEqual(table.check(1, 1, 3), { kind: 'repeated', index: 2, term: 1, result: text('done') });
    assert.deepEqual(table.check(1, 2, 4), { kind: 'fresh' });
    table.remember(1, 2, entry(4), text('a result too long'));
    assert.deepEqual(table.check(1, 1, 5), { kind: 'stale', sequence: 2 });
    assert.deepEqual(table.check(1, 2, 6), { kind: 'repeated', index: 4, term: 1, result: undefined });
  });

  it('SessionTable.check returns no-session for an unknown session ID', () => {
    assert.deepEqual(new SessionTable(limits).check(7, 1, 9), { kind: 'no-session' });
  });

  it('SessionTable evicts the least recently used session when full, and expires sessions unused for more than idleEntriesMax log entries', () => {
    const table = new SessionTable(limits);
    for (const index of [1, 2, 3]) table.open(index);
    table.check(1, 1, 4);
    table.open(5);
    assert.equal(table.check(2, 1, 6).kind, 'no-session');
    assert.equal(table.check(1, 1, 7).kind, 'fresh');
    assert.equal(table.check(3, 1, 103).kind, 'fresh');
    assert.equal(table.check(5, 1, 106).kind, 'no-session', 'idle for 101 entries');
    assert.equal(table.check(1, 1, 107).kind, 'fresh', 'idle for 100 entries');
  });

  it('SessionTable preserves results and eviction order across a snapshot', () => {
    const table = new SessionTable(limits);
    for (const index of [1, 2, 3]) table.open(index);
    table.check(1, 1, 4);
    table.remember(1, 1, entry(4), text('r'));
    const copy = new SessionTable(limits);
    copy.restore(table.encode());
    for (const item of [table, copy]) item.open(9);
    assert.deepEqual(copy.encode(), table.encode());
    assert.deepEqual(copy.check(1, 1, 10), { kind: 'repeated', index: 4, term: 1, result: Buffer.from('r') });
    assert.equal(copy.check(2, 1, 10).kind, 'no-session');
  });
});

describe('the log entry envelope', () => {
  it('decodeCommand returns the original command for every kind of encoded command', () => {
    const data = Uint8Array.of(1, 2, 3);
    for (const command of [
      { kind: 'plain', data },
      { kind: 'plain', data: new Uint8Array(0) },
      { kind: 'session', session: 2 ** 53 - 1, sequence: 128, data },
      { kind: 'open-session' },
      { kind: 'close-session', session: 300 },
    ] as const) {
      assert.deepEqual(decodeCommand(encodeCommand(command)), command);
    }
    assert.deepEqual(decodeCommand(new Uint8Array(0)), { kind: 'empty' });
  });

  it('decodeCommand returns the kind "unknown" for malformed bytes', () => {
    for (const bytes of [
      [4],
      [255, 0],
      [1],
      [1, 200],
      [1, 5],
      [2, 0],
      [3, 128],
      [3, 1, 1],
      [1, ...Array(9).fill(255)],
    ]) {
      assert.deepEqual(decodeCommand(Uint8Array.from(bytes)), { kind: 'unknown' }, String(bytes));
    }
  });
});

describe('a session command', () => {
  let fixture: ListCluster;
  beforeEach(() => {
    fixture = new ListCluster();
  });
  afterEach(() => fixture.close());

  it('a command that is retried in a session is applied only once, even after a restart from a snapshot', async () => {
    const snapshotOptions = { snapshotThreshold: 5, trailingEntries: 1 };
    const [a] = await fixture.cluster(['a'], snapshotOptions);
    assert.ok(a);
    const id = await a.node.openSession();
    const first = await a.node.propose(text('pay'), { session: { id, sequence: 1 } });
    const again = await a.node.propose(text('pay'), { session: { id, sequence: 1 } });
    assert.deepEqual(again, { index: first.index, term: first.term, result: 'applied pay' });
    for (let i = 0; i < 12; i += 1) await a.node.propose(text(`padding ${i}`));
    await eventually(() => a.node.status().snapshotIndex > first.index);
    await fixture.stop('a');
    const back = await fixture.start('a', snapshotOptions);
    await eventually(() => back.node.status().state === 'Leader');
    const late = await back.node.propose(text('pay'), { session: { id, sequence: 1 } });
    assert.equal(late.index, first.index);
    assert.equal(appliedTexts(back).filter((word) => word === 'pay').length, 1);
  });

  it('a command is rejected and not applied if its session is unknown or closed', async () => {
    const [a] = await fixture.cluster(['a']);
    assert.ok(a);
    await assert.rejects(a.node.propose(text('x'), { session: { id: 99, sequence: 1 } }), { code: 'session_expired' });
    const id = await a.node.openSession();
    await a.node.closeSession(id);
    await assert.rejects(a.node.propose(text('x'), { session: { id, sequence: 1 } }), { code: 'session_expired' });
    assert.deepEqual(appliedTexts(a), []);
  });

  it('a session command with an unknown outcome is applied only once when it is retried on the next leader', async () => {
    await fixture.cluster(['a', 'b', 'c']);
    const old = await fixture.leader();
    const id = await old.node.openSession();
    // The followers receive the entry but their acknowledgements are dropped, so the leader cannot know the outcome.
    fixture.network.filter = (message, _, to) => !(to === old.name && message.type === 'append-response');
    const unknown = old.node.propose(text('once'), { session: { id, sequence: 1 } });
    await pause(50);
    fixture.network.isolate(old.name);
    await assert.rejects(unknown, { code: 'outcome_unknown' });
    const next = await fixture.leader(['a', 'b', 'c'].filter((name) => name !== old.name));
    const { result } = await next.node.propose(text('once'), { session: { id, sequence: 1 } });
    assert.equal(result, 'applied once');
    assert.equal(appliedTexts(next).filter((word) => word === 'once').length, 1);
  });
});
