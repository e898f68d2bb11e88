import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate, setTimeout as sleep } from 'node:timers/promises';
import { ZkraftError } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { Projector, type ProjectorOptions } from '../../src/coordinator/projection/projector.ts';
import {
  apply,
  type CommandBody,
  createState,
  type LeaseRef,
  liveLease,
  STATE_VERSION,
} from '../../src/coordinator/state/index.ts';
import type { TaskEvent, TaskProjection } from '../../src/store/index.ts';
import { chunkOf } from './commands-arbitrary.ts';
import { completionOf } from './completion.ts';

test("a projector that finds another cluster's database stays paused, even if a wake-up arrives during the ownership check", async () => {
  let claims = 0;
  const blockedBy: string[] = [];
  const projector = new Projector({
    replica: {
      log: { readIndex: async () => 0 },
      status: () => ({ clusterId: 'own', predecessors: [], commitIndex: 0 }),
      state: { projectedIndex: 0, outbox: new Map(), tasks: new Map() },
    },
    store: {
      claimCluster: async () => {
        claims += 1;
        if (claims === 2) throw new ZkraftError('foreign_cluster', 'injected failure');
        return { clusterId: 'own', generation: 1, cursor: 0 };
      },
    },
    metrics: { add: () => {} },
    logger: silentLogger,
    onBlocked: ({ code }: ZkraftError) => blockedBy.push(code),
  } as unknown as ProjectorOptions);
  await projector.claim();
  projector.recheckOwnership();
  projector.wake();
  await setImmediate();
  assert.deepEqual([blockedBy, projector.claimed], [['foreign_cluster'], false]);
});

/** Starts a projector on a real state. Its `projected` commands commit only when the test applies `proposed`. */
async function startProjector() {
  const state = Object.assign(createState(), { version: STATE_VERSION });
  const commit = (body: CommandBody) => apply(state, { ...body, nowMs: state.index }, state.index + 1);
  const worker = { id: 'w', identity: 'w', slots: 9, chunkMax: 1_000, backends: [] };
  commit({ kind: 'worker_added', worker, held: [] } as unknown as CommandBody);
  const writes: { rows: string[]; events: string[] }[] = [];
  const proposed: (() => void)[] = [];
  const projector = new Projector({
    replica: {
      log: { readIndex: async () => 0 },
      status: () => ({ clusterId: 'own', predecessors: [], commitIndex: 0 }),
      state,
      propose: (body: CommandBody) => new Promise((resolve) => proposed.push(() => resolve(commit(body)))),
    },
    store: {
      claimCluster: async () => ({ clusterId: 'own', generation: 1, cursor: 0 }),
      project: async (_: unknown, __: number, ___: number, rows: TaskProjection[], events: TaskEvent[]) =>
        writes.push({
          rows: rows.map((row) => `${row.taskId} ${row.status}`),
          events: events.map((event) => `${event.taskId} ${event.kind}`),
        }),
    },
    metrics: { time: () => {} },
    logger: silentLogger,
  } as unknown as ProjectorOptions);
  await projector.claim();
  const retry = { attemptsMax: 3, backoffBaseMs: 0, backoffCapMs: 0 };
  return {
    commit,
    proposed,
    assign: (ids: string[]) => commit({ ...chunkOf(ids), retry, workerId: 'w', sessionId: 1 }),
    lease: (id: string) => liveLease(state.tasks.get(id)) as LeaseRef,
    async nextWrite() {
      projector.wake();
      for (let turns = 0; writes.length === 0 && turns < 2_000; turns++) await sleep(5);
      return writes.shift();
    },
    [Symbol.dispose]: () => projector.stop(),
  };
}

test('a write follows the previous one before its command has committed, and repeats none of its changes', async () => {
  using leader = await startProjector();
  leader.assign(['a', 'b']);
  assert.deepEqual(await leader.nextWrite(), { rows: ['a assigned', 'b assigned'], events: [] });
  leader.commit(completionOf(leader.lease('a')));
  assert.deepEqual(await leader.nextWrite(), { rows: ['a completed'], events: [] });
  assert.equal(leader.proposed.length, 1);
});

test('an assignment is stored as an event if its lease has ended, or can end before its row is written', async () => {
  using leader = await startProjector();
  leader.assign(['lost', 'done']);
  leader.assign(['started']);
  leader.commit({ kind: 'tasks_preempted', leases: [leader.lease('lost')] });
  // These tasks fill the first write.
  leader.assign(Array.from({ length: 900 }, (_, i) => `filler-${i}`));
  leader.commit(completionOf(leader.lease('done')));
  leader.commit({ kind: 'task_started', lease: leader.lease('started') });
  assert.deepEqual((await leader.nextWrite())?.events, ['lost assigned', 'started assigned', 'lost preempted']);
  assert.deepEqual(await leader.nextWrite(), {
    rows: ['done completed', 'started in_progress'],
    events: ['started started'],
  });
});
