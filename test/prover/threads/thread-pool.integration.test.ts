import assert from 'node:assert/strict';
import { once } from 'node:events';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import workerThreads, { type Worker } from 'node:worker_threads';
import { ThreadPool } from '../../../src/prover/threads/index.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { until } from '../../support/polling.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import type { TestCalls } from './pool-thread.ts';

const FILE = new URL('./pool-thread.js', import.meta.url);
const LONG = { timeoutMs: 3_600_000 };
const settled = (promises: readonly Promise<unknown>[]) => Promise.allSettled(promises);

describe('ThreadPool', () => {
  let pool: ThreadPool<TestCalls, unknown>;
  before(async () => {
    pool = new ThreadPool<TestCalls, unknown>({ file: FILE, threads: 2, queueMax: 3 });
    await bothThreadIds();
  });
  after(() => pool.close());
  /**
   * Runs pairs of calls until a pair runs on different threads, and returns both thread IDs. Piscina may run both calls
   * on one thread while the other thread is still starting.
   */
  async function bothThreadIds(): Promise<Set<unknown>> {
    for (;;) {
      const ids = new Set(await Promise.all([1, 2].map(() => pool.run({ kind: 'wait', ms: 20 }, LONG))));
      if (ids.size === 2) return ids;
    }
  }

  it("ThreadPool returns a call's result, and preserves the code and field properties of a call's error", async () => {
    const response = await pool.run({ kind: 'echo', value: [1n, 'x'] }, LONG);
    assert.deepEqual(response.value, [1n, 'x']);
    await assert.rejects(pool.run({ kind: 'fail' }, LONG), (error: { field?: string }) => {
      isCodedError('wrong_path', /injected failure/)(error);
      return error.field === 'root';
    });
  });

  it('ThreadPool delivers the events of each call to its caller in order', async () => {
    const received: unknown[][] = [[], []];
    await Promise.all(
      received.map((list, i) =>
        pool.run({ kind: 'emit', events: [i, 'b', 'c'] }, { ...LONG, onEvent: (e) => list.push(e) }),
      ),
    );
    assert.deepEqual(received, [
      [0, 'b', 'c'],
      [1, 'b', 'c'],
    ]);
  });

  it("ThreadPool delivers each event of a call exactly once, including events that arrive together with the call's result", async () => {
    const received: unknown[] = [];
    await pool.run(
      { kind: 'emit', events: ['a', 'b', 'c'], withheld: 2 },
      { ...LONG, onEvent: (e) => received.push(e) },
    );
    assert.deepEqual(received, ['a', 'b', 'c']);
  });

  it("ThreadPool fails a call and calls onReleased if onEvent throws for an event that arrived with the call's result", async () => {
    let released = 0;
    const options = {
      ...LONG,
      onEvent: () => {
        throw new Error('the listener');
      },
      onReleased: () => {
        released += 1;
      },
    };
    await assert.rejects(pool.run({ kind: 'emit', events: ['a'], withheld: 1 }, options), { code: 'internal' });
    assert.equal(released, 1);
  });

  it("ThreadPool fails a running call if the call's event listener throws", async () => {
    const onEvent = (): void => {
      throw new Error('the listener');
    };
    await assert.rejects(pool.run({ kind: 'emit', events: ['a'] }, { ...LONG, onEvent }), { code: 'internal' });
    assert.ok(await pool.run({ kind: 'echo', value: 1 }, LONG));
  });

  it('ThreadPool accepts timeouts above the maximum timer delay', async () => {
    for (const timeoutMs of [Number.POSITIVE_INFINITY, 600 * 3_600_000]) {
      assert.ok(await pool.run({ kind: 'echo', value: 1 }, { timeoutMs }));
    }
  });

  it('ThreadPool fails calls without waiting for their timeout if no thread can start', async () => {
    const dir = temporaryDirectory('pool');
    const file = join(dir, 'handler.mjs');
    const source = `export default ({ call }) => call.kind === 'exit' ? process.exit(7) : { ok: call.kind };`;
    writeFileSync(file, source);
    const fragile = new ThreadPool<Record<string, () => string>>({
      file: pathToFileURL(file),
      threads: 1,
      queueMax: 3,
    });
    assert.equal(await fragile.run({ kind: 'one' }, LONG), 'one');
    rmSync(file);
    await assert.rejects(fragile.run({ kind: 'exit' }, LONG), isCodedError('prover_crashed', /./));
    await assert.rejects(fragile.run({ kind: 'two' }, LONG), isCodedError('prover_crashed', /./));
    writeFileSync(file, source);
    assert.equal(await fragile.run({ kind: 'three' }, LONG), 'three');
    await fragile.close();
  });

  it('ThreadPool starts calls in FIFO order, reports queueing times and rejects calls beyond the queue limit', async () => {
    const started: number[] = [];
    const waits: number[] = [];
    const calls = [0, 1, 2, 3, 4].map((i) =>
      pool.run(
        { kind: 'wait', ms: 60 },
        {
          ...LONG,
          onStart: (queueMs) => {
            started.push(i);
            waits.push(queueMs);
          },
        },
      ),
    );
    assert.deepEqual(started, [0, 1], 'the first two calls must start synchronously');
    await assert.rejects(pool.run({ kind: 'echo', value: 5 }, LONG), isCodedError('overloaded', /3 calls wait/));
    await Promise.all(calls);
    assert.deepEqual(started, [0, 1, 2, 3, 4]);
    assert.ok((waits[4] as number) > 90, waits.join());
  });

  it('when a call in an infinite loop is aborted, ThreadPool replaces the thread that runs the call', async () => {
    const stop = new AbortController();
    const spinning = pool.run({ kind: 'spin' }, { ...LONG, signal: stop.signal });
    setTimeout(() => stop.abort(), 100);
    await assert.rejects(spinning, isCodedError('prover_aborted'));
    await Promise.all([1, 2, 3].map(() => pool.run({ kind: 'echo', value: 1 }, LONG)));
    assert.equal(pool.alive, 2);
  });

  it('ThreadPool starts urgent calls in submission order, before the other waiting calls', async () => {
    const started: number[] = [];
    const run = (value: number) =>
      pool.run(
        { kind: 'echo', value },
        { ...LONG, accepted: true, isUrgent: value > 2, onStart: () => started.push(value) },
      );
    await Promise.all([0, 1, 2, 3, 4].map(run));
    assert.deepEqual(started, [0, 1, 3, 4, 2]);
  });

  it('ThreadPool does not let an urgent call overtake a call that has waited for overtakeMs', async (t) => {
    let nowMs = 0;
    t.mock.method(performance, 'now', () => nowMs);
    const started: string[] = [];
    const run = (value: string, priority = {}) =>
      pool.run({ kind: 'echo', value }, { ...LONG, accepted: true, ...priority, onStart: () => started.push(value) });
    const limited = { isUrgent: true, overtakeMs: 2_000 };
    const calls = [run('running'), run('running'), run('old')];
    nowMs = 1_999;
    calls.push(run('recent'), run('early', limited));
    nowMs = 2_000;
    calls.push(run('late', limited), run('unlimited', { isUrgent: true }));
    await Promise.all(calls);
    assert.deepEqual(started.slice(2), ['early', 'unlimited', 'old', 'late', 'recent']);
  });

  it('ThreadPool starts another job while one job blocks all threads and has more calls waiting [mutant:borrowed-threads-kept]', async (t) => {
    const borrowed = new ThreadPool<TestCalls, unknown>({ file: FILE, threads: 2, queueMax: 9 });
    t.after(() => borrowed.close());
    const [gate, job] = [new Int32Array(new SharedArrayBuffer(4)), {}];
    const block = (options: object) => borrowed.run({ kind: 'block', gate }, { ...LONG, ...options });
    const blocked = [1, 2, 3].map(() => block({ job, isUrgent: true }));
    assert.equal((await borrowed.run({ kind: 'echo', value: 1 }, { timeoutMs: 20_000 })).value, 1);
    // Two jobs fill the pool, so a third job waits.
    blocked.push(block({}), block({}));
    await nextTurn();
    assert.deepEqual([borrowed.running, borrowed.waiting], [3, 2]);
    Atomics.store(gate, 0, 1);
    Atomics.notify(gate, 0);
    await Promise.all(blocked);
  });

  it('ThreadPool with hasSpareThread runs one more call, and only beside slow calls', async (t) => {
    const spare = new ThreadPool<TestCalls, unknown>({ file: FILE, threads: 1, hasSpareThread: true, queueMax: 9 });
    t.after(() => spare.close());
    const gate = new Int32Array(new SharedArrayBuffer(4));
    const block = () => spare.run({ kind: 'block', gate }, LONG);
    const echo = (timeoutMs: number) => spare.run({ kind: 'echo', value: 1 }, { timeoutMs });
    const [first, beside] = [block(), echo(20_000)];
    assert.deepEqual([spare.running, spare.waiting], [1, 1]);
    assert.equal((await beside).value, 1);
    const second = block();
    await assert.rejects(echo(500), isCodedError('prover_timeout'));
    assert.equal(spare.running, 2);
    Atomics.store(gate, 0, 1);
    Atomics.notify(gate, 0);
    await Promise.all([first, second]);
  });

  it('ThreadPool terminates a call that exceeds its timeout', async () => {
    await assert.rejects(pool.run({ kind: 'spin' }, { timeoutMs: 100 }), isCodedError('prover_timeout', /100 ms/));
    await pool.run({ kind: 'echo', value: 1 }, LONG);
  });

  it('ThreadPool removes aborted and timed-out calls from the queue without restarting threads', async () => {
    const before = await bothThreadIds();
    const gate = new Int32Array(new SharedArrayBuffer(4));
    const busy = Promise.all([1, 2].map(() => pool.run({ kind: 'block', gate }, LONG)));
    const stop = new AbortController();
    const waiting = pool.run({ kind: 'echo', value: 1 }, { ...LONG, signal: stop.signal });
    const late = pool.run({ kind: 'echo', value: 1 }, { timeoutMs: 20 });
    stop.abort();
    await assert.rejects(waiting, isCodedError('prover_aborted'));
    await assert.rejects(late, isCodedError('prover_timeout'));
    assert.equal(pool.waiting, 0);
    Atomics.store(gate, 0, 1);
    Atomics.notify(gate, 0);
    assert.deepEqual(new Set(await busy), before);
    await assert.rejects(pool.run({ kind: 'spin' }, { ...LONG, signal: stop.signal }), isCodedError('prover_aborted'));
  });

  it('ThreadPool fails only the affected call when a thread exits or throws', async () => {
    for (const call of [{ kind: 'exit' }, { kind: 'throw-later' }, { kind: 'exit' }] as const) {
      const [bad, good] = await settled([pool.run(call, LONG), pool.run({ kind: 'wait', ms: 200 }, LONG)]);
      assert.equal(bad?.status, 'rejected', call.kind);
      isCodedError('prover_crashed', /thread crashed/)((bad as PromiseRejectedResult).reason);
      assert.equal(good?.status, 'fulfilled', call.kind);
    }
    await bothThreadIds();
    assert.equal(pool.alive, 2);
  });

  it('ThreadPool remains usable after calls are repeatedly aborted while replacement threads are starting', async () => {
    for (let i = 0; i < 10; i++) {
      const stop = new AbortController();
      const calls = [1, 2].map(() => pool.run({ kind: 'spin' }, { ...LONG, signal: stop.signal }));
      setTimeout(() => stop.abort(), i * 5);
      for (const result of await settled(calls)) assert.equal(result.status, 'rejected');
    }
    await Promise.all([1, 2, 3].map(() => pool.run({ kind: 'echo', value: 1 }, LONG)));
    assert.equal(pool.alive, 2);
  });
});

describe('ThreadPool with threads on demand', () => {
  it('ThreadPool starts a thread only for a call that finds none free, and releases a cancelled call after its thread has exited [mutant:released-before-exit]', async (t) => {
    const started: Worker[] = [];
    const record = (thread: Worker) => started.push(thread);
    process.on('worker', record);
    const pool = new ThreadPool<TestCalls>({ file: FILE, threads: 64, threadsMin: 1, queueMax: 0 });
    t.after(() => pool.close().finally(() => process.off('worker', record)));
    for (const value of [1, 2, 3]) await pool.run({ kind: 'echo', value }, LONG);
    assert.equal(started.length, 1);
    void settled([pool.run({ kind: 'wait', ms: LONG.timeoutMs }, LONG)]);
    const [cell, stop] = [new Int32Array(new SharedArrayBuffer(4)), new AbortController()];
    const isAliveAtRelease = new Promise((resolve) => {
      const onReleased = () => resolve(started.some(({ threadId }) => threadId === cell[0]));
      void settled([pool.run({ kind: 'occupy', cell }, { ...LONG, signal: stop.signal, onReleased })]);
    });
    await until(() => Atomics.load(cell, 0) !== 0);
    assert.deepEqual(
      started.map(({ threadId }) => threadId === cell[0]),
      [false, true],
    );
    stop.abort();
    assert.equal(await isAliveAtRelease, false);
  });

  it('a call whose thread the operating system refuses does not run after its release', async (t) => {
    const pool = new ThreadPool<TestCalls>({ file: FILE, threads: 2, threadsMin: 1, queueMax: 0 });
    t.after(() => pool.close());
    await nextTurn();
    t.mock.method(workerThreads, 'Worker', function refuse() {
      throw new Error('EAGAIN');
    });
    const first = pool.run({ kind: 'wait', ms: 1 }, LONG);
    await assert.rejects(pool.run({ kind: 'exit' }, LONG), { code: 'prover_crashed', message: /EAGAIN/ });
    t.mock.restoreAll();
    const threadId = await first;
    await until(async () => (await pool.run({ kind: 'wait', ms: 1 }, LONG)) === threadId);
  });

  it('threads that started before setData() receive the data, as do those that replace them', async (t) => {
    const pool = new ThreadPool<TestCalls>({ file: FILE, threads: 2, queueMax: 3 });
    t.after(() => pool.close());
    await pool.waitForThreads();
    pool.setData('late');
    const read = () => Promise.all([1, 2].map(() => pool.run({ kind: 'data' }, LONG)));
    assert.deepEqual(await read(), ['late', 'late']);
    await pool.replaceThreads();
    assert.deepEqual(await read(), ['late', 'late']);
  });

  it('old and new threads receive the shared values, which replaceThreads() frees after the running calls', async (t) => {
    const pool = new ThreadPool<TestCalls>({ file: FILE, threads: 2, threadsMin: 1, queueMax: 9 });
    t.after(() => pool.close());
    const read = (id: number) => pool.run({ kind: 'read', id }, LONG);
    const first = pool.share('first');
    assert.equal(await read(first), 'first');
    const second = pool.share('second');
    assert.equal(await read(second), 'second');
    const gate = new Int32Array(new SharedArrayBuffer(4));
    const blocked = pool.run({ kind: 'block', gate }, LONG);
    assert.deepEqual([await read(first), await read(second)], ['first', 'second']);
    const [replaced, later] = [pool.replaceThreads(), read(first)];
    await nextTurn();
    assert.deepEqual([pool.running, pool.waiting], [1, 1]);
    Atomics.store(gate, 0, 1);
    Atomics.notify(gate, 0);
    await Promise.all([blocked, replaced]);
    assert.deepEqual([await later, await read(pool.share('third')), pool.alive], [undefined, 'third', 1]);
  });
});

describe('ThreadPool shutdown', () => {
  it('pool threads cannot require() ES modules, because Node 20 crashes if a thread is terminated during such a call', async () => {
    const pool = new ThreadPool<{ require(): string }>({
      file: new URL('./requires-itself.mjs', import.meta.url),
      threads: 1,
      queueMax: 1,
    });
    assert.equal(await pool.run({ kind: 'require' }, LONG), 'ERR_REQUIRE_ESM');
    await pool.close();
  });

  it('ThreadPool.close() rejects running and queued calls, terminates all threads and is idempotent', async () => {
    const pool = new ThreadPool<TestCalls, unknown>({ file: FILE, threads: 1, queueMax: 5 });
    const calls = [{ kind: 'spin' } as const, { kind: 'echo', value: 1 } as const].map((call) => pool.run(call, LONG));
    const results = settled(calls);
    await Promise.all([pool.close(), pool.close()]);
    for (const result of await results) isCodedError('shutting_down')((result as PromiseRejectedResult).reason);
    assert.equal(pool.alive, 0);
    await assert.rejects(pool.run({ kind: 'echo', value: 1 }, LONG), isCodedError('shutting_down'));
  });

  it('ThreadPool.close() does not replace the thread of a running call', async () => {
    const pool = new ThreadPool<TestCalls, unknown>({ file: FILE, threads: 1, queueMax: 5 });
    const [thread] = await once(process, 'worker');
    await pool.run({ kind: 'echo', value: 1 }, LONG);
    const spinning = settled([pool.run({ kind: 'spin' }, LONG)]);
    const replacements: unknown[] = [];
    const record = (replacement: unknown) => replacements.push(replacement);
    process.on('worker', record);
    await Promise.all([pool.close(), spinning]).finally(() => process.off('worker', record));
    assert.deepEqual([replacements.length, pool.alive, thread.threadId], [0, 0, -1]);
  });
});

it('under Deno, a cancelled call keeps its thread and its memory until it has finished', async (t) => {
  Object.assign(process.versions, { deno: '2' });
  t.after(() => delete process.versions.deno);
  const pool = new ThreadPool<TestCalls>({ file: FILE, threads: 1, queueMax: 1 });
  t.after(() => pool.close());
  const { threadId } = await pool.run({ kind: 'echo', value: 0 }, LONG);
  const [gate, stop, onReleased] = [new Int32Array(new SharedArrayBuffer(4)), new AbortController(), t.mock.fn()];
  const blocked = pool.run({ kind: 'block', gate }, { ...LONG, signal: stop.signal, onReleased });
  stop.abort();
  await assert.rejects(blocked, isCodedError('prover_aborted'));
  assert.equal(onReleased.mock.callCount(), 0);
  Atomics.store(gate, 0, 1);
  Atomics.notify(gate, 0);
  assert.equal((await pool.run({ kind: 'echo', value: 0 }, LONG)).threadId, threadId);
  assert.equal(onReleased.mock.callCount(), 1);
});
