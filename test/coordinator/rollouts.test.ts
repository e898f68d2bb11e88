/** Tests which workers are asked to preload a version, and for which of them an activation waits. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fromHex, toHex, VERSION } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { WORKER_PROTOCOL } from '../../src/common/rpc/index.ts';
import { Rollouts } from '../../src/coordinator/rollouts.ts';
import { createPolicy, Fleet } from '../../src/coordinator/scheduler/index.ts';
import { createState, setWorker, type Worker } from '../../src/coordinator/state/index.ts';
import { estimateCost } from '../../src/prover/internal.ts';
import { PRODUCT_MANIFEST } from '../support/hostile-calculators.ts';

const [OLD, NEW, OTHER] = ['01', '02', '03'].map((byte) => byte.repeat(32)) as [string, string, string];
const NO_RESULTS = { results: [] };

async function setUp({
  owner = 'alice' as string | null,
  isDedicated = false,
  pool = undefined as string | undefined,
  unreadable = [] as string[],
} = {}) {
  const replica = { state: createState() };
  const [closed, paused] = [new Set<string>(), new Set<string>()];
  const streams = { isOpen: (id: string) => !closed.has(id) };
  const isPaused = (id: string): boolean => paused.has(id);
  const fleet = new Fleet({
    replica,
    catalog: { cached: () => undefined },
    policy: createPolicy({ ageingMs: 1 }),
    channel: streams,
    heartbeats: { liveness: () => 'active' },
    isPaused,
    reconnectMs: 1,
    now: () => 0,
  });
  const request = { digest: NEW, id: 7, defaultDigest: OLD, versions: [OLD, NEW], isDedicated, pool };
  const circuit = { circuitId: 'c', manifest: PRODUCT_MANIFEST, cost: estimateCost(PRODUCT_MANIFEST) };
  const rollouts = new Rollouts({
    replica,
    store: { preloadRequests: async () => [...unreadable, NEW].map((digest) => ({ ...request, digest })) },
    catalog: {
      async require(digest) {
        if (unreadable.includes(digest)) throw new Error('unreadable');
        return { ...circuit, ...(owner && { owner }), digest, isSuspended: false };
      },
    },
    fleet,
    streams,
    isPaused,
    logger: silentLogger,
  });
  await rollouts.refresh();
  const add = (id: string, fields: Partial<Worker> = {}): Worker => {
    const version = { protocol: WORKER_PROTOCOL, softwareVersion: VERSION };
    const worker = { id, identity: id, cachedCircuits: [OLD], ...version, ...fields } as Worker;
    setWorker(replica.state, id, worker);
    return worker;
  };
  const counts = () => {
    const { loaded, preload } = rollouts.count()[NEW] ?? assert.fail();
    return [loaded, preload?.pending, preload?.failed, preload?.withoutRoom];
  };
  return { add, closed, counts, fleet, paused, request, rollouts, state: replica.state };
}

test("only a worker that holds the circuit and may receive its owner's tasks learns of a version [mutant:preload-any-worker]", async () => {
  for (const [circuit, expected] of [
    [{}, ['shared', "alice's"]],
    [{ isDedicated: true }, ["alice's"]],
    [{ owner: null }, ['shared', "alice's", "bob's"]],
  ] as const) {
    const { add, rollouts } = await setUp(circuit);
    const workers = [
      add('shared'),
      add("alice's", { owners: ['alice'] }),
      add("bob's", { owners: ['bob'] }),
      add('unrelated', { cachedCircuits: [OTHER] }),
    ];
    const asked = workers.filter((worker) => rollouts.exchange(worker, NO_RESULTS).length > 0);
    assert.deepEqual(
      asked.map(({ id }) => id),
      expected,
    );
    assert.deepEqual(
      workers.filter((worker) => rollouts.versionsFor(worker).length > 0),
      asked,
    );
  }
});

test('a version that cannot be read does not hold back the rollouts of others', async () => {
  const { add, rollouts } = await setUp({ unreadable: [OTHER] });
  const digests = rollouts.versionsFor(add('w')).map(({ digest }) => digest);
  assert.deepEqual(digests, [NEW]);
});

test('a worker is pending until it has loaded the version or has no room for it, also after a failure', async () => {
  const { add, counts, fleet, request, rollouts } = await setUp();
  const worker = add('w', { cachedCircuits: [] });
  assert.deepEqual(counts(), [0, 0, 0, 0]);
  fleet.recordSuccess('w', OLD);
  const [preload = assert.fail()] = rollouts.exchange(worker, NO_RESULTS);
  assert.deepEqual([toHex(preload.defaultDigest), preload.request, preload.owner], [OLD, 7n, 'alice']);
  assert.deepEqual(counts(), [0, 1, 0, 0]);
  const report = (hasFailed: boolean) =>
    rollouts.exchange(worker, { results: [{ manifestDigest: fromHex(NEW), request: 7n, hasFailed }] });
  report(true);
  assert.deepEqual(counts(), [0, 1, 1, 0]);
  report(false);
  assert.deepEqual(counts(), [0, 0, 0, 1]);
  // The result of an earlier request does not count.
  request.id = 8;
  await rollouts.refresh();
  report(false);
  assert.deepEqual(counts(), [0, 1, 0, 0]);
  fleet.recordLoaded(worker, [OLD, NEW]);
  assert.deepEqual(counts(), [1, 0, 0, 0]);
  assert.equal(rollouts.count()[OLD]?.loaded, 1);
});

test('an activation does not wait for an older, drained, quarantined, stopping, paused or ejected worker', async () => {
  const { add, counts, fleet, paused, rollouts, state } = await setUp();
  const eject = (workerId: string, scope: string): void => {
    for (const index of [1, 2, 3])
      fleet.breaker.recordFailure({ workerId, scope, epoch: index, index, hasHealthyPeer: () => true });
  };
  const standing = (fields: object) => (worker: Worker) => state.standings.set(worker.id, fields as never);
  const changes: Record<string, (worker: Worker) => unknown> = {
    older: (worker) => assert.deepEqual(rollouts.exchange(worker, undefined), []),
    drained: standing({ drained: true }),
    quarantined: standing({ quarantined: true }),
    stopping: (worker) => Object.assign(worker, { draining: true }),
    paused: ({ id }) => paused.add(id),
    ejected: ({ id }) => eject(id, 'alice'),
  };
  for (const [id, change] of Object.entries(changes)) {
    const worker = add(id);
    assert.deepEqual(counts(), [0, 1, 0, 0], id);
    change(worker);
    assert.deepEqual(counts(), [0, 0, 0, 0], id);
  }
  eject(add('ejected for another owner').id, 'bob');
  assert.deepEqual(counts(), [0, 1, 0, 0]);
});

test('after an election, an activation waits for a worker whose circuits the leader does not know yet', async () => {
  const { add, closed, counts } = await setUp();
  closed.add(add('w', { cachedCircuits: [] }).id);
  assert.deepEqual(counts(), [0, 1, 0, 0]);
  closed.clear();
  assert.deepEqual(counts(), [0, 0, 0, 0]);
});

test("only the workers of a circuit's pool are asked for its version, and awaited", async () => {
  const { add, counts, rollouts } = await setUp({ pool: 'gpu' });
  const workers = [add('shared'), add('cpu', { pool: 'cpu' }), add('gpu', { pool: 'gpu', isPoolOnly: true })];
  const asked = workers.filter((worker) => rollouts.exchange(worker, NO_RESULTS).length > 0);
  assert.deepEqual([asked.map(({ id }) => id), counts()], [['gpu'], [0, 1, 0, 0]]);
});
