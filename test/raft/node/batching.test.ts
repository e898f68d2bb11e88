import assert from 'node:assert/strict';
import { afterEach, beforeEach, describe, it } from 'node:test';
import type { raftCore } from '../../../src/raft/index.ts';
import { ProposalBatcher } from '../../../src/raft/node/batching.ts';
import { appliedTexts, text } from './cluster-fixture.ts';
import { ListCluster } from './memory-cluster.ts';
import { eventually, pause } from './virtual-time.ts';

describe('ProposalBatcher', () => {
  let flushes: number;
  let due: (() => void) | undefined;
  let batcher: ProposalBatcher;
  beforeEach(() => {
    flushes = 0;
    due = undefined;
    const after = (_: number, work: () => void) => {
      assert.equal(due, undefined, 'only one timer runs at a time');
      due = work;
      return () => {
        due = undefined;
      };
    };
    batcher = new ProposalBatcher({ after }, () => {
      flushes += 1;
    });
  });

  it('two flushSoon calls cause a single flush when the timer fires', () => {
    batcher.flushSoon();
    batcher.flushSoon();
    assert.equal(flushes, 0);
    due?.();
    assert.equal(flushes, 1);
  });

  it('flushNow flushes immediately and cancels the timer that flushSoon started', () => {
    batcher.flushSoon();
    batcher.flushNow();
    assert.deepEqual([flushes, due], [1, undefined]);
    batcher.flushSoon();
    assert.equal(due, undefined, 'no timer starts while a flush is pending');
    batcher.flushed();
    batcher.flushSoon();
    assert.notEqual(due, undefined);
    batcher.flushNow();
    assert.equal(flushes, 2);
  });
});

describe('deferrable proposals', () => {
  const fixture = new ListCluster();
  afterEach(() => fixture.close());

  it('a node applies a mix of deferrable and ordinary proposals in submission order', async () => {
    const alone = await fixture.start('a', { bootstrap: true });
    await eventually(() => alone.node.status().state === 'Leader');
    const first = alone.node.propose(text('first'), { deferrable: true });
    const second = alone.node.propose(text('second'));
    const third = alone.node.propose(text('third'), { deferrable: true });
    const indices = (await Promise.all([first, second, third])).map(({ index }) => index);
    assert.deepEqual(
      indices,
      [...indices].sort((a, b) => a - b),
    );
    assert.deepEqual(appliedTexts(alone), ['first', 'second', 'third']);
    await alone.node.propose(text('last'), { deferrable: true });
    assert.equal(appliedTexts(alone).at(-1), 'last');
  });
});

type Append = Extract<raftCore.PeerMessage, { type: 'append' }>;
/**
 * Timeouts that give one heartbeat every two seconds. Frequent heartbeats would interfere with these tests, because a
 * heartbeat also carries the commit index.
 */
const SLOW = { heartbeatTimeoutMs: 20_000, electionTimeoutMs: 20_000 };

describe('append batching', () => {
  let fixture: ListCluster;
  beforeEach(() => {
    fixture = new ListCluster();
  });
  afterEach(() => fixture.close());

  /** Waits until all nodes have caught up, then records the append messages that follow. */
  async function record(): Promise<Append[]> {
    const all = [...fixture.nodes.values()].map(({ node }) => node);
    await eventually(() => new Set(all.map((node) => node.status().appliedIndex)).size === 1);
    // Let messages in flight arrive.
    await pause(50);
    const appends: Append[] = [];
    fixture.network.filter = (message) => {
      if (message.type === 'append') appends.push(message);
      return true;
    };
    return appends;
  }

  it('the leader sends at most maxAppendEntries entries per message', async () => {
    const [a, b] = await fixture.cluster(['a', 'b'], { maxAppendEntries: 5 });
    assert.ok(a && b);
    const appends = await record();
    await Promise.all(Array.from({ length: 33 }, (_, i) => a.node.propose(text(`${i}`))));
    const sizes = appends.map(({ entries }) => entries.length);
    assert.equal(Math.max(...sizes), 5);
  });

  it('proposals that arrive during a commit share the next message, which waits for that commit or for 20 ms', async () => {
    const [a, b] = await fixture.cluster(['a', 'b'], { ...SLOW, commitTimeoutMs: 60_000 });
    assert.ok(a && b);
    const appends = await record();
    const sizes = (): number[] => appends.map(({ entries }) => entries.length);
    const proposeFour = async (): Promise<void> => {
      for (let i = 0; i < 4; i += 1) {
        a.node.propose(text(`${i}`)).catch(() => {});
        await pause(0.11);
      }
      await pause(5);
    };
    await proposeFour();
    assert.deepEqual(sizes(), [1, 3]);
    assert.equal(appliedTexts(a).length, 4);
    const { filter } = fixture.network;
    fixture.network.filter = (message, ...way) => filter(message, ...way) && message.type !== 'append-response';
    await proposeFour();
    assert.deepEqual(sizes(), [1, 3, 1]);
    await pause(20);
    assert.deepEqual(sizes(), [1, 3, 1, 3]);
  });

  it('the leader sends the commit index with the next entries instead of in a separate message', async () => {
    const [a, b] = await fixture.cluster(['a', 'b'], { ...SLOW, commitTimeoutMs: 60_000 });
    assert.ok(a && b);
    const appends = await record();
    const { filter } = fixture.network;
    fixture.network.filter = (message, ...way) => filter(message, ...way) && message.type !== 'heartbeat';
    for (let i = 0; i < 20; i += 1) await a.node.propose(text(`${i}`));
    assert.deepEqual(
      appends.filter(({ entries }) => entries.length === 0),
      [],
    );
    await eventually(() => appliedTexts(b).includes('18'));
    assert.ok(!appliedTexts(b).includes('19'), 'the last commit is still withheld');
  });

  it('the leader sends no empty append while proposals follow each other within commitTimeoutMs', async () => {
    const [a, b] = await fixture.cluster(['a', 'b'], { ...SLOW, commitTimeoutMs: 30 });
    assert.ok(a && b);
    const appends = await record();
    const { filter } = fixture.network;
    fixture.network.filter = (message, ...way) => filter(message, ...way) && message.type !== 'heartbeat';
    for (let i = 0; i < 10; i += 1) await Promise.all([a.node.propose(text(`${i}`)), pause(20)]);
    assert.deepEqual(
      appends.map(({ entries }) => entries.length),
      new Array(10).fill(1),
    );
  });

  it('with commitTimeoutMs set, the leader sends a new commit index in an empty append if no further entries are proposed', async () => {
    const [a, b] = await fixture.cluster(['a', 'b'], { ...SLOW, commitTimeoutMs: 100 });
    assert.ok(a && b);
    const appends = await record();
    for (let i = 0; i < 5; i += 1) {
      await a.node.propose(text(`entry ${i}`));
      await eventually(() => appliedTexts(b).includes(`entry ${i}`));
    }
    const empty = appends.filter(({ entries }) => entries.length === 0);
    assert.ok(empty.length >= 3, `only ${empty.length} of 5 commits were sent in an empty append`);
  });

  it('the leader sends the commit index immediately when commitTimeoutMs is 0', async () => {
    const [a, b] = await fixture.cluster(['a', 'b'], { ...SLOW, commitTimeoutMs: 0 });
    assert.ok(a && b);
    const appends = await record();
    for (let i = 0; i < 10; i += 1) await a.node.propose(text(`${i}`));
    await eventually(() => appends.filter(({ entries }) => entries.length === 0).length >= 10);
  });
});
