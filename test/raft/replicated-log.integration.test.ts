/** Tests the `ReplicatedLog` contract on a single node, with both disk and in-memory storage. */

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { ZkraftError } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import {
  type NodeObserver,
  openRaftNode,
  PROPOSAL_LIMITS,
  type ReplicatedLog,
  singleNodeTransport,
  TRAILING_ENTRIES,
} from '../../src/raft/index.ts';
import { isCodedError } from '../support/coded-errors.ts';
import { RAFT_TUNING } from '../support/raft-tuning.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { ListMachine } from './list-machine.ts';
import { eventually } from './node/cluster-fixture.ts';
import { MemoryNodeFixture } from './node/memory-node.ts';

interface Overrides {
  readonly observer?: NodeObserver;
  readonly snapshotThreshold?: number;
  readonly trailingEntries?: number;
}

interface Fixture {
  open(overrides?: Overrides): Promise<ReplicatedLog<string>>;
}

/**
 * These timeouts are long enough that a slow fsync cannot make the leader step down, and that no test can pass by
 * waiting for an election timeout.
 */
const TIMEOUTS = { heartbeatTimeoutMs: 60_000, electionTimeoutMs: 60_000 };
const BASE = {
  ...RAFT_TUNING,
  ...TIMEOUTS,
  name: 'n1',
  raftAddress: '',
  clientAddress: '127.0.0.1:9090',
  bootstrap: true,
  connect: singleNodeTransport,
  logger: silentLogger,
  onFatal: () => {},
} as const;

const fixtures: Record<string, () => Promise<Fixture>> = {
  'on disk': async () => {
    const dir = temporaryDirectory('log');
    return { open: (overrides = {}) => openRaftNode<string>({ ...BASE, dir, freeBytesMin: 0, ...overrides }) };
  },
  'in memory': async () => {
    const memory = new MemoryNodeFixture();
    return {
      open: ({ observer = {}, ...snapshots } = {}) =>
        memory.open<string>({
          ...TIMEOUTS,
          observer,
          snapshots: {
            intervalMs: RAFT_TUNING.snapshotIntervalMs,
            threshold: snapshots.snapshotThreshold ?? RAFT_TUNING.snapshotThreshold,
            trailingEntries: snapshots.trailingEntries ?? TRAILING_ENTRIES,
          },
        }),
    };
  },
};

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
const untilLeader = (log: ReplicatedLog<string>) => eventually(() => log.status().state === 'Leader', 50_000);
const appliedTexts = ({ applied }: ListMachine): string[] =>
  applied.map(({ text }) => text).filter((text) => text !== '');

for (const [name, createFixture] of Object.entries(fixtures)) {
  describe(`a single-node ReplicatedLog ${name}`, () => {
    test('a single node becomes leader without waiting for an election timeout and notifies its onStateChange listeners', async () => {
      const log = await (await createFixture()).open();
      assert.equal(log.status().state, 'Follower');
      await assert.rejects(log.propose(bytes('early')), isCodedError('not_leader'));
      const seen: string[] = [];
      log.onStateChange(({ state }) => {
        if (seen.at(-1) !== state) seen.push(state);
      });
      await log.start(new ListMachine());
      await untilLeader(log);
      const { leaderId, leaderAddress, peers } = log.status();
      assert.deepEqual([leaderId, leaderAddress, peers], ['n1', '127.0.0.1:9090', 1]);
      await log.handOver();
      assert.equal(log.status().state, 'Leader', 'a sole voter stays leader');
      await log.close();
      assert.deepEqual([seen.includes('Leader'), seen.at(-1)], [true, 'Shutdown']);
    });

    test('the node applies every log entry once, in order, and returns the result of each proposal', async () => {
      const log = await (await createFixture()).open();
      const machine = new ListMachine();
      await log.start(machine);
      await untilLeader(log);
      const results = await Promise.all(Array.from({ length: 1_200 }, (_, i) => log.propose(bytes(`p${i}`))));
      for (const [i, { index, result }] of results.entries()) {
        assert.equal(result, `applied p${i}`);
        assert.equal(machine.applied[index - 1]?.text, `p${i}`);
      }
      assert.deepEqual(
        machine.applied.map(({ index }) => index),
        machine.applied.map((_, i) => i + 1),
      );
      assert.ok((await log.readIndex()) >= (results.at(-1)?.index ?? Number.POSITIVE_INFINITY));
      await log.close();
    });

    test('the node stores 300 concurrent proposals in at most four log writes', async () => {
      const batches: number[] = [];
      const log = await (await createFixture()).open({
        observer: { appended: (_ms, entries) => void (entries > 0 && batches.push(entries)) },
      });
      await log.start(new ListMachine());
      await untilLeader(log);
      await log.readIndex();
      batches.length = 0;
      await Promise.all(Array.from({ length: 300 }, (_, i) => log.propose(bytes(String(i)))));
      assert.ok(batches.length <= 4, `300 proposals took ${batches.length} batches`);
      await log.close();
    });

    test('the node keeps its entries and cluster ID across a restart, and starts a higher term', async () => {
      const fixture = await createFixture();
      const first = await fixture.open();
      await first.start(new ListMachine());
      await untilLeader(first);
      await first.propose(bytes('a'));
      await first.propose(bytes('b'));
      const before = first.status();
      await first.close();
      const second = await fixture.open();
      const machine = new ListMachine();
      await second.start(machine);
      await untilLeader(second);
      await second.readIndex();
      assert.deepEqual(appliedTexts(machine), ['a', 'b']);
      assert.equal(second.status().clusterId, before.clusterId);
      assert.ok(second.status().term > before.term);
      await second.close();
    });

    test('a restarted node restores a snapshot and replays only the later entries', async () => {
      const fixture = await createFixture();
      const overrides = { snapshotThreshold: 50, trailingEntries: 5 };
      const first = await fixture.open(overrides);
      const written = new ListMachine();
      await first.start(written);
      await untilLeader(first);
      for (let i = 0; i < 230; i += 1) await first.propose(bytes(`v${i}`));
      await eventually(() => first.status().snapshotIndex >= 150);
      await first.close();
      const second = await fixture.open(overrides);
      const machine = new ListMachine();
      await second.start(machine);
      await untilLeader(second);
      await second.readIndex();
      assert.ok(machine.applies < 120, `replayed ${machine.applies}`);
      assert.deepEqual(machine.applied.slice(0, written.applied.length), written.applied);
      await second.close();
    });

    test('the node rejects further proposals with "overloaded" once PROPOSAL_LIMITS.countMax proposals are pending', async () => {
      const log = await (await createFixture()).open();
      await log.start(new ListMachine());
      await untilLeader(log);
      const many = Array.from({ length: PROPOSAL_LIMITS.countMax + 40 }, (_, i) => log.propose(bytes(String(i))));
      const results = await Promise.allSettled(many);
      const rejected = results.filter(
        (r) => r.status === 'rejected' && (r.reason as ZkraftError).code === 'overloaded',
      );
      assert.equal(rejected.length, 40);
      await log.close();
    });
  });
}

test('a failed write stops the node, rejects pending and new proposals, and calls onFatal', async () => {
  const memory = new MemoryNodeFixture();
  const fatal: string[] = [];
  const node = await memory.open<string>({ onFatal: ({ code }) => fatal.push(code) });
  const machine = new ListMachine();
  await node.start(machine);
  await untilLeader(node);
  await node.readIndex();
  memory.disk.failNext(new Error('EIO'));
  await assert.rejects(node.propose(bytes('x')), isCodedError('outcome_unknown'));
  await assert.rejects(node.propose(bytes('y')), isCodedError('shutting_down'));
  assert.equal(node.status().state, 'Shutdown');
  assert.equal(fatal.length, 1);
  assert.deepEqual(appliedTexts(machine), []);
  await node.close();
});
