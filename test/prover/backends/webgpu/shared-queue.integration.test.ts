/** Tests how the GPU and the threads share work, on a simulated host. throughput.nightly.test.ts measures more hosts. */
import assert from 'node:assert/strict';
import { describe, it, type TestContext } from 'node:test';
import { ZkraftError } from '../../../../src/common/index.ts';
import type { ProveOptions } from '../../../../src/prover/types.ts';
import { inputOf } from '../model-threads.ts';
import { type HostShape, MERKLE, SimulatedHost } from './simulated-host.ts';

/** Two threads end a lone proof in about 100 ms, and make 10 proofs in a second. */
const TWO_THREADS = { threads: 2, costs: MERKLE };

/** Returns a host that has measured its GPU, and its threads with and without a backlog. */
async function warmHost(t: TestContext, shape: Partial<HostShape>, settings = {}): Promise<SimulatedHost> {
  const host = new SimulatedHost(t, { ...TWO_THREADS, ...shape }, settings);
  await host.warm();
  await host.simulate(burst(host, 'warm-up', 2));
  await host.simulate(host.prove('lone warm-up'));
  host.gpuCalls.length = 0;
  return host;
}

const burst = (host: SimulatedHost, name: string, length: number, options = (_: number): ProveOptions => ({})) =>
  Promise.all(Array.from({ length }, async (_, i) => (await host.prove(`${name} ${i}`, options(i))).backend));

async function inTurn(host: SimulatedHost, length: number): Promise<string[]> {
  const backends = [];
  while (backends.length < length) backends.push((await host.simulate(host.prove('lone'))).backend);
  return backends;
}

const countOf = (backends: readonly string[], name: string): number => backends.filter((each) => each === name).length;

describe('a lone task', () => {
  for (const [threads, latencyMs, gpuMs, faster] of [
    [2, 30, 10, 'webgpu'],
    [2, 30, 100, 'wasm'],
    [16, 30, 1, 'webgpu'],
    // This GPU makes more proofs per second than the threads, but its latency exceeds their time for one proof.
    [16, 80, 1, 'wasm'],
  ] as const) {
    it(`goes to ${faster} with ${threads} threads and a GPU that takes ${latencyMs} + ${gpuMs} ms`, async (t) => {
      assert.deepEqual(await inTurn(await warmHost(t, { threads, latencyMs, gpuMs }), 10), Array(10).fill(faster));
    });
  }

  it('returns to the threads when they have become the faster side', async (t) => {
    const host = await warmHost(t, { gpuMs: 10 });
    host.shape = { ...host.shape, costs: { ...MERKLE, singleMs: 40 } };
    assert.deepEqual((await inTurn(host, 70)).slice(-5), Array(5).fill('wasm'));
  });

  it('goes to a GPU that was slow when it was first measured, once it has been measured again', async (t) => {
    const host = await warmHost(t, { gpuMs: 300 });
    host.shape = { ...host.shape, gpuMs: 10 };
    assert.deepEqual(await inTurn(host, 1), ['wasm']);
    await host.simulate(host.sleep(300_000));
    assert.equal((await inTurn(host, 6)).at(-1), 'webgpu');
  });

  it('goes to the GPU again after the threads were very slow to blind its proofs', async (t) => {
    const host = await warmHost(t, { gpuMs: 10 });
    host.onGpuCall = () => (host.shape = { ...host.shape, costs: { ...MERKLE, finishMs: 2_000 } });
    while ((await inTurn(host, 1))[0] === 'webgpu') host.shape = { ...host.shape, costs: MERKLE };
    host.onGpuCall = () => {};
    await host.simulate(host.sleep(300_000));
    assert.equal((await inTurn(host, 6)).at(-1), 'webgpu');
  });

  it('does not wait for the end of long batches, which stop when they are cancelled', async (t) => {
    const host = await warmHost(t, { gpuMs: 5_000 });
    const [stop, inputs] = [new AbortController(), Array.from({ length: 1_000 }, () => inputOf('item'))];
    let started = 0;
    const options = { signal: stop.signal, onItemStart: () => started++ };
    const batches = [0, 1].map(() =>
      host.backend.proveBatch(host.circuit, inputs, options)[Symbol.asyncIterator]().next(),
    );
    await host.simulate(Promise.all(batches).then(() => host.prove('single')));
    assert.ok(started < 200, `${started} items have started`);
    stop.abort();
    const startedBefore = started;
    await host.simulate(host.sleep(10_000));
    assert.equal(started, startedBefore);
  });

  it('does not wait while the GPU loads its key', async (t) => {
    const host = new SimulatedHost(t, { ...TWO_THREADS, gpuMs: 1 });
    assert.deepEqual(await inTurn(host, 3), Array(3).fill('wasm'));
    assert.ok(host.nowMs < 1_000 && host.keyLoads === 1);
  });
});

describe('a backlog', () => {
  for (const size of [1, 16]) {
    it(`of assignments with ${size} tasks runs at 85% of the sum of two equal speeds`, async (t) => {
      const eachMs = (MERKLE.singleMs + (size - 1) * MERKLE.itemMs) / size / 2;
      const host = await warmHost(t, { gpuMs: eachMs });
      // Results arrive in bursts, which move the rate of ten seconds by up to a tenth.
      const { perSecond, gpuShare } = await host.simulate(host.backlog(size, 4_000, 34_000));
      assert.ok(perSecond >= (0.85 * 2_000) / eachMs, `${perSecond} proofs/s`);
      assert.ok(gpuShare > 0.4 && gpuShare < 0.6, `${gpuShare}`);
      // The simulated times vary, so a single call can be late.
      const late = host.gpuCalls.slice(5, -5).filter(({ wasBusy }) => !wasBusy);
      assert.ok(late.length <= 1, 'each call must arrive during the previous one');
    });
  }

  it('does not starve a proof on the threads, although the GPU always needs them for witnesses', async (t) => {
    const host = new SimulatedHost(t, { threads: 1, gpuMs: 1, costs: { ...MERKLE, wires: 100, witnessMs: 20 } });
    await host.warm();
    await host.simulate(host.backlog(1, 0, 60_000));
    assert.ok(host.longestWaitMs < 20_000, `${host.longestWaitMs} ms`);
  });

  it('gives nothing to a GPU that saves little CPU time, and needs no further slots', async (t) => {
    // By its speed alone, this GPU would add a third.
    const host = await warmHost(t, { gpuMs: 300, driverLoad: 0.5 });
    const { gpuShare, slots } = await host.simulate(host.backlog(1, 0, 5_000));
    assert.deepEqual([gpuShare, slots], [0, 2]);
    assert.equal(countOf(await host.simulate(burst(host, 'task', 40)), 'webgpu'), 0);
  });

  it('needs fewer slots again when the GPU has failed', async (t) => {
    const host = await warmHost(t, { gpuMs: 50 });
    assert.ok((await host.simulate(host.backlog(1, 0, 2_000))).slots > 10);
    host.onGpuCall = () => assert.fail('injected failure');
    assert.equal((await host.simulate(host.backlog(1, 0, 8_000))).slots, 2);
  });

  it('does not keep the task of another owner from the spare thread', async (t) => {
    const host = await warmHost(t, { gpuMs: 5_000 });
    const many = burst(host, 'many', 20, () => ({ owner: 'many' }));
    const startMs = host.nowMs;
    await host.simulate(host.sleep(10).then(() => host.prove('one', { owner: 'one' })));
    assert.ok(host.nowMs - startMs < 3 * MERKLE.singleMs);
    await host.simulate(many);
  });

  it('is bounded by queueMax', async (t) => {
    const host = await warmHost(t, { gpuMs: 5_000 }, { queueMax: 3 });
    const ends = await host.simulate(Promise.allSettled(Array.from({ length: 7 }, (_, i) => host.prove(`task ${i}`))));
    const codes = ends.map((end) => (end.status === 'rejected' ? end.reason.code : 'proved'));
    assert.deepEqual(codes, [...Array(5).fill('proved'), 'overloaded', 'overloaded']);
  });
});

describe('a GPU call', () => {
  it('merges 16 single tasks, but never those of two owners or two keys', async (t) => {
    const host = await warmHost(t, { gpuMs: 1 });
    await host.simulate(burst(host, 'task', 16));
    assert.deepEqual(
      host.gpuCalls.map(({ ids }) => ids.length),
      [16],
    );

    const other = host.circuitNamed('other');
    await host.warm(other);
    await host.simulate(host.prove('measures the threads', {}, other));
    host.gpuCalls.length = 0;
    const kinds = [
      ['a', host.circuit],
      ['b', host.circuit],
      ['a', other],
    ] as const;
    const tasks = Array.from({ length: 10 }, () => kinds).flat();
    await host.simulate(
      Promise.all(tasks.map(([owner, circuit]) => host.prove(`${owner} ${circuit.digest}`, { owner }, circuit))),
    );
    assert.deepEqual(
      host.gpuCalls.map(({ ids }) => [...new Set(ids)]),
      [['a circuit'], ['b circuit'], ['a other']],
    );
  });

  it('goes on for the other tasks when one is cancelled or times out', async (t) => {
    const host = await warmHost(t, { gpuMs: 10 });
    const cancel = new AbortController();
    const options = [{ signal: cancel.signal }, { timeoutMs: 20 }, {}];
    const ends = Promise.allSettled(options.map((each, i) => host.prove(`task ${i}`, each)));
    void host.sleep(10).then(() => cancel.abort());
    const outcomes = (await host.simulate(ends)).map((end) =>
      end.status === 'rejected' ? end.reason.code : end.value.backend,
    );
    assert.deepEqual(outcomes, ['prover_aborted', 'prover_timeout', 'webgpu']);
    assert.deepEqual([host.gpuCalls.map(({ ids }) => ids.length), host.warnings], [[3], []]);
  });

  for (const forceGpu of [true, false]) {
    it(`has separate time limits for waiting and for proving ${forceGpu ? 'on the GPU' : 'on the threads'}`, async (t) => {
      const shape = forceGpu ? { gpuMs: 1_000 } : { gpuMs: 1e5, costs: { ...MERKLE, singleMs: 2_000 } };
      const host = await warmHost(t, shape, { forceGpu });
      const timeoutMs = 5_000;
      const simulatedMs = async (i: number): Promise<number | string> => {
        await host.sleep(50 * i);
        const startMs = performance.now();
        return await host.prove(`task ${i}`, { owner: `${i}`, timeoutMs }).then(
          () => performance.now() - startMs,
          ({ code }) => code,
        );
      };
      const ends = await host.simulate(Promise.all(Array.from({ length: 20 }, (_, i) => simulatedMs(i))));
      assert.ok(ends.some((ms) => Number(ms) > timeoutMs) && ends.includes('prover_timeout'), ends.join());
    });
  }

  it('that fails leaves its tasks to the threads, and the GPU is used again later', async (t) => {
    const host = await warmHost(t, { gpuMs: 1 });
    host.onGpuCall = () => {
      host.onGpuCall = () => {};
      host.keys.clear();
      throw new ZkraftError('prover_crashed', 'injected failure');
    };
    assert.deepEqual(await host.simulate(burst(host, 'first', 8)), Array(8).fill('wasm'));
    assert.deepEqual(host.warnings, [
      'GPU proving failed for circuit: injected failure; the CPU threads finish the work',
    ]);
    await host.simulate(host.sleep(10_000));
    assert.equal((await inTurn(host, 20)).at(-1), 'webgpu');
  });

  it('that keeps failing is tried ever more rarely', async (t) => {
    const host = await warmHost(t, { gpuMs: 1 });
    host.onGpuCall = () => assert.fail('injected failure');
    for (const startMs = host.nowMs; host.nowMs - startMs < 500_000; await host.simulate(host.sleep(5_000)))
      await host.simulate(host.prove('task'));
    assert.ok(host.warnings.length >= 4 && host.warnings.length <= 7, `${host.warnings.length} attempts`);
  });

  it("with a slow, untrusted calculator does not stop other owners' calls", async (t) => {
    const host = await warmHost(t, { threads: 4, gpuMs: 5 });
    const slow = { ...host.circuitNamed('slow'), witnessLimits: { memoryBytes: 2 ** 26, timeoutMs: 10_000 } };
    await host.warm(slow);
    await host.simulate(host.prove('measures the threads', {}, slow));
    host.witnessMsOf.set('slow', 9_000);
    const chunk = async (): Promise<void> => {
      for await (const _ of host.backend.proveBatch(slow, Array(8).fill(inputOf('slow')), { owner: 'slow' }));
    };
    const chunks = [chunk(), host.sleep(300).then(chunk)];
    const { perSecond } = await host.simulate(host.sleep(500).then(() => host.backlog(1, 2_000, 5_000)));
    assert.ok(perSecond > 100, `${perSecond} proofs/s`);
    await host.simulate(Promise.all(chunks));
  });

  it('keys that evict each other are not loaded for every task, and each task is proved', async (t) => {
    for (const forceGpu of [false, true]) {
      const host = await warmHost(t, { gpuMs: 1, keysMax: 1 }, { forceGpu });
      const circuits = [host.circuit, host.circuitNamed('other')];
      const startMs = host.nowMs;
      const backends = [];
      for (let round = 0; round < 100; round++) {
        const results = await host.simulate(Promise.all(circuits.map((circuit) => host.prove('task', {}, circuit))));
        backends.push(...results.map(({ backend }) => backend));
      }
      if (forceGpu) assert.equal(countOf(backends, 'webgpu'), 200);
      else assert.ok(host.keyLoads <= 2 + (host.nowMs - startMs) / 5_000, `${host.keyLoads} loads`);
      assert.deepEqual(host.warnings, []);
    }
  });
});
