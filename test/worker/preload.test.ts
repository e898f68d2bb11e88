/** Tests the background loading of requested versions, with the real circuit cache, a fake prover and a simulated clock. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { fromHex, toHex, UNUSED_MS, ZkraftError } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import type { FetchArtifactResponse, Preload } from '../../src/common/rpc/index.ts';
import type { BackgroundLoad, Prover } from '../../src/prover/types.ts';
import { Circuits } from '../../src/worker/circuits/circuits.ts';
import { Preloader } from '../../src/worker/circuits/preload.ts';
import { sleep } from '../../src/worker/clock.ts';
import { FakeClock } from '../support/fake-clock.ts';
import { type FakeCircuit, fakeCircuit, loadFakeCircuit, memoryArtifacts } from '../support/worker-fixtures.ts';

const KEY_BYTES = 100_000;
/** Room for the files of one circuit. */
const CIRCUIT_BYTES = 110_000;
/** The fake prover loads a key in this many steps. */
const STEPS = 5;
const STEP_MS = 20;
const LOAD_MS = STEPS * STEP_MS;
const ALL = [4, 5, 6, 7, 8].map((depth) => fakeCircuit(depth, KEY_BYTES));
const [a, b, c, d, e] = ALL as [FakeCircuit, FakeCircuit, FakeCircuit, FakeCircuit, FakeCircuit];
const BLOBS = new Map(ALL.flatMap(({ blobs }) => [...blobs]));

function requestFor({ circuitId, digest }: FakeCircuit, fields: Partial<Preload> = {}): Preload {
  const manifestDigest = fromHex(digest);
  return { circuit: { circuitId, manifestDigest }, request: 1n, owner: '', defaultDigest: manifestDigest, ...fields };
}

function setUp(t: TestContext, limits: { cacheBytesMax?: number; loadedMax?: number } = {}) {
  const clock = new FakeClock();
  const artifacts = memoryArtifacts();
  /** The files whose downloads make no progress. The others take no time. */
  const stalled = new Set<string>();
  async function* fetchArtifact(digest: string): AsyncGenerator<FetchArtifactResponse> {
    const chunk = BLOBS.get(digest) as Uint8Array;
    const message = { totalBytes: BigInt(chunk.length), url: '' };
    while (stalled.has(digest)) {
      await sleep(clock, STEP_MS, t.signal);
      yield { ...message, chunk: new Uint8Array() };
    }
    yield { ...message, chunk };
  }
  const opened: string[] = [];
  const circuits = new Circuits({
    artifacts,
    cacheBytesMax: 10 * CIRCUIT_BYTES,
    loadedMax: 8,
    ...limits,
    loadCircuit(store, circuit, options) {
      opened.push(circuit.digest);
      return loadFakeCircuit(store, circuit, options);
    },
    connected: async () => ({ fetchArtifact }),
    backoff: { initialMs: 1, capMs: 1 },
    clock,
    random: () => 0,
    logger: silentLogger,
    onFetched: () => {},
  });
  /** The time at which each load began, and what it was given. */
  const loads: { digest: string; atMs: number; background: BackgroundLoad }[] = [];
  const prover = { loadedCircuits: [] as string[], error: undefined as ZkraftError | undefined };
  const warm: Prover['warm'] = async ({ digest }, { signal = t.signal, background = assert.fail() } = {}) => {
    loads.push({ digest, atMs: clock.nowMs(), background });
    if (prover.error) throw prover.error;
    for (let step = 0; step < STEPS; step++) {
      await sleep(clock, STEP_MS, signal);
      await background.giveWay(STEP_MS);
    }
    if (!signal.aborted) prover.loadedCircuits.push(digest);
  };
  const tasks = {
    running: 0,
    awaited: [] as string[],
    awaitedCircuits: (): string[] => tasks.awaited,
    get busyMs(): number {
      return tasks.running * clock.nowMs();
    },
  };
  const preloader = new Preloader({
    circuits,
    prover: { warm, loadedCircuits: prover.loadedCircuits },
    tasks,
    onResult: () => {},
    clock,
    logger: silentLogger,
  });
  preloader.start();
  t.after(() => {
    preloader.close();
    circuits.close();
  });
  const advance = async (ms: number): Promise<void> => {
    await clock.advance(0);
    await clock.advance(ms);
  };
  /** Gets a circuit as a task does. */
  const runTask = async ({ circuitId, digest }: FakeCircuit): Promise<void> => {
    const task = new AbortController();
    await circuits.get({ circuitId, manifestDigest: digest }, task.signal);
    task.abort();
  };
  const results = () => preloader.results().map((result) => [toHex(result.manifestDigest), result.hasFailed]);
  const onDisk = () => ALL.filter(({ zkeyDigest }) => artifacts.stored.has(zkeyDigest));
  return { advance, loads, onDisk, opened, preloader, prover, results, runTask, stalled, tasks };
}

test('a requested version is loaded once, and its first task finds it ready', async (t) => {
  const { advance, loads, opened, preloader, prover, results, runTask } = setUp(t);
  preloader.follow([requestFor(a)]);
  await advance(LOAD_MS - 1);
  assert.deepEqual(results(), []);
  // Repeating the request, as an activation does, must not restart the load.
  preloader.follow([requestFor(a, { request: 2n })]);
  await advance(1);
  assert.deepEqual(prover.loadedCircuits, [a.digest]);
  assert.deepEqual(preloader.results(), [{ manifestDigest: fromHex(a.digest), request: 2n, hasFailed: false }]);
  await runTask(a);
  assert.deepEqual(opened, [a.digest]);
  // After an eviction, only a new request loads the key again.
  prover.loadedCircuits.length = 0;
  for (const [request, count] of [
    [2n, 1],
    [3n, 2],
  ] as const) {
    preloader.follow([requestFor(a, { request })]);
    await advance(10 * LOAD_MS);
    assert.equal(loads.length, count);
  }
});

test('a load takes a fifth of the time while tasks run, and all of it if a task waits for that version', async (t) => {
  for (const [awaited, expectedMs] of [
    [[], 5 * LOAD_MS],
    [[a.digest], LOAD_MS],
  ] as const) {
    const { advance, preloader, prover, tasks } = setUp(t);
    Object.assign(tasks, { running: 1, awaited });
    preloader.follow([requestFor(a)]);
    await advance(expectedMs - 1);
    assert.deepEqual(prover.loadedCircuits, []);
    await advance(1);
    assert.deepEqual(prover.loadedCircuits, [a.digest]);
  }
});

test("an owner's versions take at most a third of the time, and do not hold up another owner's", async (t) => {
  const { advance, loads, preloader } = setUp(t);
  preloader.follow([a, b, c].map((each) => requestFor(each, { owner: 'eve' })).concat(requestFor(d, { owner: 'bob' })));
  await advance(10 * LOAD_MS);
  assert.deepEqual(
    loads.map(({ digest, atMs }) => [digest, atMs / LOAD_MS]),
    [
      [a.digest, 0],
      [d.digest, 1],
      [b.digest, 3],
      [c.digest, 6],
    ],
  );
});

test("the pauses of a load do not lengthen the wait of its owner's next one", async (t) => {
  const { advance, loads, preloader, tasks } = setUp(t);
  tasks.running = 1;
  preloader.follow([requestFor(a), requestFor(b)]);
  await advance(10 * LOAD_MS);
  assert.equal(loads[1]?.atMs, (5 + 2) * LOAD_MS);
});

test('a task whose circuit is on the disk does not stop a preload', async (t) => {
  const { advance, loads, preloader, prover, runTask } = setUp(t, { loadedMax: 1 });
  for (const circuit of [a, b]) await runTask(circuit);
  preloader.follow([requestFor(c)]);
  await advance(STEP_MS);
  await runTask(a);
  await advance(LOAD_MS);
  assert.deepEqual([prover.loadedCircuits, loads.length], [[c.digest], 1]);
});

test("a key's load keeps the circuits that came into use during the download, but not another owner's requests", async (t) => {
  const { advance, loads, preloader, runTask, stalled } = setUp(t);
  await runTask(a);
  await advance(UNUSED_MS);
  stalled.add(b.zkeyDigest);
  preloader.follow([requestFor(b), requestFor(c, { owner: 'eve' })]);
  await advance(STEP_MS);
  await runTask(a);
  stalled.clear();
  await advance(STEP_MS);
  assert.deepEqual(loads[0]?.background.kept, new Set([a.digest, b.digest]));
});

test('the download of a version stops when the leader requests another in its place', async (t) => {
  const { advance, onDisk, preloader, results, stalled } = setUp(t);
  stalled.add(a.zkeyDigest);
  preloader.follow([requestFor(a)]);
  await advance(STEP_MS);
  preloader.follow([requestFor(b)]);
  await advance(STEP_MS);
  stalled.clear();
  await advance(10 * LOAD_MS);
  assert.deepEqual([results(), onDisk()], [[[b.digest, false]], [b]]);
});

test("a preload stops for a task's download, even if it holds the disk space, and starts again later", async (t) => {
  const { advance, loads, onDisk, preloader, results, runTask } = setUp(t, { cacheBytesMax: CIRCUIT_BYTES });
  preloader.follow([requestFor(a)]);
  await advance(STEP_MS);
  assert.equal(loads.length, 1);
  // The clock stands still, so the task would wait forever for the load to end.
  await runTask(b);
  assert.deepEqual([results(), onDisk()], [[], [b]]);
  await advance(1_000);
  assert.deepEqual([results(), onDisk()], [[[a.digest, false]], [b]]);
});

test('a preload evicts only the files and keys of circuits that are neither in use, nor the default, nor requested', async (t) => {
  const { advance, loads, onDisk, preloader, results, runTask } = setUp(t, { cacheBytesMax: 3 * CIRCUIT_BYTES });
  for (const circuit of [a, b]) await runTask(circuit);
  await advance(UNUSED_MS);
  await runTask(c);
  const replacingA = { defaultDigest: fromHex(a.digest) };
  preloader.follow([requestFor(d, replacingA), requestFor(e, replacingA)]);
  await advance(10 * LOAD_MS);
  assert.deepEqual(onDisk(), [a, c, d]);
  assert.deepEqual(
    loads.map(({ digest, background }) => [digest, background.kept]),
    [[d.digest, new Set([a, c, d, e].map(({ digest }) => digest))]],
  );
  assert.deepEqual(results(), [
    [d.digest, false],
    [e.digest, false],
  ]);
});

test('a preload does not make the worker open a circuit in use again', async (t) => {
  const { advance, opened, preloader, runTask } = setUp(t, { loadedMax: 1 });
  await runTask(a);
  preloader.follow([requestFor(b)]);
  await advance(LOAD_MS);
  await runTask(a);
  assert.deepEqual(opened, [a.digest, b.digest]);
});

test('a worker that lacks the memory, at first or during the load, keeps only the files', async (t) => {
  for (const code of ['overloaded', 'circuit_too_large', undefined] as const) {
    const { advance, loads, onDisk, preloader, prover, results } = setUp(t);
    prover.error = code && new ZkraftError(code, 'no room');
    preloader.follow([requestFor(a)]);
    await advance(STEP_MS);
    loads[0]?.background.onShortage();
    await advance(60_000);
    assert.deepEqual([results(), onDisk(), prover.loadedCircuits, loads.length], [[[a.digest, false]], [a], [], 1]);
  }
});

test('a failed load is reported, and repeated at growing intervals', async (t) => {
  const { advance, loads, preloader, prover, results } = setUp(t);
  prover.error = new ZkraftError('prover_crashed', 'a thread exited');
  preloader.follow([requestFor(a)]);
  await advance(29_999);
  assert.deepEqual(results(), [[a.digest, true]]);
  prover.error = undefined;
  await advance(1 + LOAD_MS);
  assert.deepEqual([results(), loads.map(({ atMs }) => atMs)], [[[a.digest, false]], [0, 10_000, 30_000]]);
});
