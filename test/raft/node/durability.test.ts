import assert from 'node:assert/strict';
import { afterEach, beforeEach, describe, it } from 'node:test';
import type { raftCore } from '../../../src/raft/index.ts';
import { entry } from '../core/cluster.ts';
import { ofType } from '../core/single-node.ts';
import { text } from './cluster-fixture.ts';
import { ScriptedPeers, TIMEOUT_MS } from './scripted-peers.ts';

describe('durability of votes and acknowledgements (Raft safety rule 1)', () => {
  let fixture: ScriptedPeers;
  beforeEach(async () => {
    fixture = await ScriptedPeers.start();
  });
  afterEach(async () => {
    fixture.storage.disk.autoSync = true;
    fixture.storage.disk.sync();
    await fixture.node.close();
  });

  const voteRequest = (from: number, term: number): raftCore.PeerMessage => ({
    type: 'vote',
    from,
    to: fixture.id,
    term,
    last: { term: 9, index: 9 },
    transfer: false,
  });
  const granted = async (from: number, term: number): Promise<boolean | undefined> =>
    ofType(await fixture.deliver(voteRequest(from, term)), 'vote-response')[0]?.granted;

  it('a node votes for only one candidate per term [mutant:two-votes-per-term]', async () => {
    assert.deepEqual([await granted(2, 5), await granted(3, 5), await granted(2, 5)], [true, false, true]);
  });

  it('a node sends its vote only after the vote is durable', async () => {
    fixture.storage.disk.autoSync = false;
    assert.equal(await granted(2, 5), undefined);
    assert.equal(fixture.storage.disk.pendingWrites, 1);
    fixture.storage.disk.sync();
    await fixture.settle();
    assert.equal(ofType(fixture.sent, 'vote-response').at(-1)?.granted, true);
  });

  it('a node does not vote for a second candidate in the same term after a power cut [mutant:vote-not-persisted]', async () => {
    assert.equal(await granted(2, 5), true);
    await fixture.powerCut();
    assert.deepEqual([await granted(3, 5), await granted(2, 5)], [false, true]);
  });

  it('a candidate requests votes only after its term is durable [mutant:votes-requested-too-early]', async () => {
    fixture.storage.disk.autoSync = false;
    for (let ticks = 0; ticks < 40 && fixture.storage.disk.pendingWrites === 0; ticks += 1) await fixture.advance(100);
    assert.equal(fixture.storage.disk.pendingWrites, 1, 'the new term is waiting for fsync');
    assert.equal(ofType(fixture.sent, 'pre-vote').length > 0, true);
    assert.deepEqual(ofType(fixture.sent, 'vote'), []);
    fixture.storage.disk.sync();
    await fixture.settle();
    assert.deepEqual(
      ofType(fixture.sent, 'vote').map(({ to }) => to),
      [2, 3],
    );
  });

  it('a follower acknowledges an entry only after the entry is durable [mutant:acknowledged-before-fsync]', async () => {
    const append = (index: number, entries: readonly number[]): raftCore.PeerMessage => ({
      type: 'append',
      from: 2,
      to: fixture.id,
      term: 1,
      previous: { term: index === 0 ? 0 : 1, index },
      entries: entries.map((item) => entry(1, item)),
      commit: 0,
    });
    await fixture.deliver(append(0, [1]));
    fixture.storage.disk.autoSync = false;
    assert.deepEqual(ofType(await fixture.deliver(append(1, [2, 3])), 'append-response'), []);
    assert.deepEqual(ofType(await fixture.deliver(append(3, [4])), 'append-response'), [], 'a later append also waits');
    fixture.storage.disk.autoSync = true;
    fixture.storage.disk.sync();
    await fixture.settle();
    assert.deepEqual(
      ofType(fixture.sent, 'append-response').map(({ index }) => index),
      [1, 3, 4],
    );
  });
});

/** Length of an iteration of a busy event loop. It is just too short for the followers to start an election. */
const BUSY_MS = 0.9 * TIMEOUT_MS;

it('a leader with a busy event loop and a healthy disk keeps leading, although its writes take seconds', async (t) => {
  const fixture = await ScriptedPeers.start();
  await fixture.lead();
  const { disk } = fixture.storage;
  // Each disk operation finishes at once, but the node learns of that only when the test lets it.
  const completions: (() => void)[] = [];
  for (const name of ['write', 'writeMark'] as const) {
    const run = disk[name].bind(disk) as (...args: unknown[]) => Promise<void>;
    t.mock.method(disk, name, async (...args: unknown[]) => {
      await run(...args);
      await new Promise<void>((resolve) => completions.push(resolve));
    });
  }
  const proposals: Promise<unknown>[] = [];
  for (let i = 0; i < 8; i += 1) {
    proposals.push(fixture.node.propose(text('x')));
    await fixture.settle();
    await fixture.advance(2 * BUSY_MS, BUSY_MS);
    assert.equal(fixture.node.status().state, 'Leader');
    assert.equal(completions.length, 1);
    completions.pop()?.();
  }
  t.mock.restoreAll();
  await Promise.all(proposals);
  await fixture.node.close();
});

describe('a leader with a stalled disk (Raft safety rule 3)', () => {
  let fixture: ScriptedPeers;
  let outcome: Promise<string>;
  beforeEach(async () => {
    fixture = await ScriptedPeers.start();
    await fixture.lead();
    assert.equal(fixture.node.status().state, 'Leader');
    fixture.storage.disk.autoSync = false;
    outcome = fixture.node.propose(text('x')).then(
      () => 'committed',
      (error: { code: string }) => error.code,
    );
    await fixture.settle();
  });
  afterEach(async () => {
    fixture.storage.disk.autoSync = true;
    fixture.storage.disk.sync();
    await fixture.node.close();
  });

  it('a leader steps down once its disk has stalled for two election timeouts, even though its peers still respond [mutant:disk-stall-ignored]', async () => {
    await fixture.advance(2 * TIMEOUT_MS);
    assert.equal(fixture.node.status().state, 'Leader');
    await fixture.advance(TIMEOUT_MS / 5);
    assert.equal(fixture.node.status().state, 'Follower');
    assert.equal(await outcome, 'outcome_unknown');
    const before = fixture.sent.length;
    await fixture.advance(TIMEOUT_MS);
    assert.deepEqual(ofType(fixture.sent.slice(before), 'heartbeat'), []);
  });

  it('a leader whose event loop is busy also steps down once its disk has stalled for two election timeouts', async () => {
    await fixture.advance(2 * BUSY_MS, BUSY_MS);
    assert.equal(fixture.node.status().state, 'Leader');
    await fixture.advance(BUSY_MS, BUSY_MS);
    assert.equal(fixture.node.status().state, 'Follower');
  });

  it('a former leader does not campaign while its disk is stalled, and can be elected again after the disk recovers', async () => {
    const { term } = fixture.node.status();
    await fixture.advance(2.2 * TIMEOUT_MS);
    const before = fixture.sent.length;
    await fixture.advance(5 * TIMEOUT_MS);
    assert.deepEqual(fixture.sent.slice(before), []);
    assert.deepEqual([fixture.node.status().state, fixture.node.status().term], ['Follower', term]);
    fixture.storage.disk.autoSync = true;
    fixture.storage.disk.sync();
    await fixture.settle();
    await fixture.lead();
    assert.deepEqual(
      [fixture.node.status().state, fixture.node.status().term, fixture.fatal],
      ['Leader', term + 1, []],
    );
  });

  it('a node stops with log_write_failed once its disk has stalled for ten seconds', async () => {
    await fixture.advance(10_000);
    assert.deepEqual(fixture.fatal, []);
    await fixture.advance(200);
    assert.deepEqual(fixture.fatal, ['log_write_failed']);
    assert.equal(await outcome, 'outcome_unknown');
    assert.equal(fixture.node.status().state, 'Shutdown');
  });
});
