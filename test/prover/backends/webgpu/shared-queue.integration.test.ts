/**
 * Tests how the GPU and the threads share work. Both are fakes that answer at once unless a test holds them, and the
 * clock moves only when a test or the fake GPU moves it.
 */
import assert from 'node:assert/strict';
import { describe, it, type TestContext } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { ZkraftError } from '../../../../src/common/index.ts';
import type { ProofInput } from '../../../../src/prover/backends/proof-steps.ts';
import { Scheduler } from '../../../../src/prover/backends/scheduler.ts';
import type { SharedCircuit } from '../../../../src/prover/backends/shared-circuits.ts';
import type { WasmBackend } from '../../../../src/prover/backends/wasm/backend.ts';
import type { AssistedCalls } from '../../../../src/prover/backends/webgpu/assist-calls.ts';
import { WebGpuBackend } from '../../../../src/prover/backends/webgpu/backend.ts';
import type { MsmDevice } from '../../../../src/prover/backends/webgpu/gpu-proving.ts';
import { MSM_RESULT_BYTES } from '../../../../src/prover/backends/webgpu/groth16/msm-result.ts';
import type { QueueContext } from '../../../../src/prover/backends/webgpu/shared-queue.ts';
import { wipeBytes } from '../../../../src/prover/kernels/memory-regions.ts';
import { unlessAborted } from '../../../../src/prover/threads/executor.ts';
import type { Call, CallOptions } from '../../../../src/prover/threads/index.ts';
import { packError } from '../../../../src/prover/threads/stacks.ts';
import type { BatchOptions, ProveOptions } from '../../../../src/prover/types.ts';
import { until } from '../../../support/polling.ts';
import { inputOf, modelCircuit } from '../model-threads.ts';

/** One thread takes about 75 ms for a proof of this size, both by the queue's estimate and by the fake's timings. */
const WIRES = 2 ** 13;
const TIMINGS = { queueMs: 0, witnessMs: 1, proveMs: 72, verifyMs: 2 };
const circuitNamed = (digest: string): SharedCircuit => modelCircuit(digest, { domainSize: WIRES });
const [CIRCUIT, OTHER] = [circuitNamed('circuit'), circuitNamed('other')];
const idOf = (input: ProofInput): string => String('signals' in input && input.signals.id);
const countOf = (list: readonly string[], name: string): number => list.filter((each) => each === name).length;

async function settle(): Promise<void> {
  for (let turn = 0; turn < 20; turn++) await nextTurn();
}

type Step = 'load' | 'witness' | 'gpu' | 'blind' | 'run';

class Host {
  readonly backend: WebGpuBackend;
  readonly warnings: string[] = [];
  /** The calls that the GPU has received, apart from the one that follows a load. */
  readonly calls: { ids: string[]; chains: readonly number[]; witnesses: Uint8Array }[] = [];
  /** The steps that have started, each with the ID of its first input. */
  readonly steps: string[] = [];
  nowMs = 0;
  /** The GPU's time for a proof, and the number of CPUs that its process uses. */
  gpuMs = 0.1;
  gpuCpus = 0;
  keysMax = 8;
  onCall = (): void => {};
  readonly #keys: string[] = [];
  readonly #ids: string[] = [];
  readonly #holds = new Map<string, Promise<void>>();

  constructor(t: TestContext, { threads = 2, isSoftware = false, forceGpu = false, queueMax = 1_024 } = {}) {
    performance.now = () => this.nowMs;
    t.after(() => Reflect.deleteProperty(performance, 'now'));
    const pool = { threads, run: this.#assist } as unknown as QueueContext['threads'];
    const scheduler = new Scheduler(pool, { queueMax, memoryBytesMax: 2 ** 38, hasSpareThread: true });
    const settings = { forceGpu, queueMax, onWarning: (message: string) => void this.warnings.push(message) };
    this.backend = new WebGpuBackend({ ...this.#gpu, isSoftware }, this.#cpu, { threads: pool, scheduler, settings });
    t.after(() => this.backend.close());
  }

  /** Returns a host whose GPU has loaded the key and ended its first call. */
  static async warm(
    t: TestContext,
    { gpuMs = 0.1, ...options }: ConstructorParameters<typeof Host>[1] & { gpuMs?: number } = {},
  ) {
    const host = Object.assign(new Host(t, options), { gpuMs });
    await host.backend.warm(CIRCUIT, {});
    await host.prove('warm-up');
    host.calls.length = 0;
    host.steps.length = 0;
    return host;
  }

  /** Holds every step of a kind, or only that for one ID, until the returned function is called. */
  hold(step: Step | `${Step} ${string}`): () => void {
    let release = (): void => {};
    this.#holds.set(step, new Promise((resolve) => (release = resolve)));
    return release;
  }

  started(step: Step): number {
    return this.steps.filter((each) => each.startsWith(step)).length;
  }

  /** Proves a single task, checks that the result is that task's, and returns its backend. */
  async prove(id: string, options: ProveOptions = {}, circuit = CIRCUIT): Promise<string> {
    const { publicSignals, backend } = await this.backend.prove(circuit, inputOf(id), { timeoutMs: 1e9, ...options });
    assert.deepEqual(publicSignals, [id]);
    return backend;
  }

  burst(name: string, length: number, options: ProveOptions = {}): Promise<string[]> {
    return Promise.all(Array.from({ length }, (_, i) => this.prove(`${name}${i}`, options)));
  }

  /** Proves a batch, and returns the backend or the error code of each item. */
  async batch(items: readonly string[], options: BatchOptions = {}, circuit = CIRCUIT): Promise<string[]> {
    const ends: string[] = [];
    for await (const item of this.backend.proveBatch(circuit, items.map(inputOf), options)) {
      if ('result' in item) assert.deepEqual(item.result.publicSignals, [items[ends.length]]);
      ends.push('result' in item ? item.result.backend : item.error.code);
    }
    return ends;
  }

  async #step(step: Step, id: string | undefined, signal?: AbortSignal): Promise<void> {
    this.steps.push(`${step} ${id}`);
    await unlessAborted(this.#holds.get(`${step} ${id}`) ?? this.#holds.get(step) ?? nextTurn(), signal);
  }

  /** A fake witness and its MSM results start with the index of its ID, plus 1. */
  #idAt(bytes: Uint8Array, at: number): string | undefined {
    return this.#ids[new DataView(bytes.buffer).getUint32(bytes.byteOffset + at) - 1];
  }

  readonly #assist = async (call: Call<AssistedCalls>, { signal, onReleased }: CallOptions): Promise<unknown> => {
    if (call.kind === 'blind-slice') {
      await this.#step('blind', call.items[0]?.publicSignals[0], signal);
      wipeBytes(call.witnesses);
      const isValid = (i: number) => this.#idAt(call.msms, i * MSM_RESULT_BYTES) === call.items[i]?.publicSignals[0];
      return call.items.map((item, i) => (isValid(i) ? { ...TIMINGS, ...item } : undefined));
    }
    assert.ok(call.kind === 'witness-slice');
    const ids = call.inputs.map(idOf);
    await this.#step('witness', ids[0], signal).finally(onReleased);
    for (const [i, id] of ids.filter((id) => id !== 'bad').entries())
      new DataView(call.target.buffer).setUint32(call.target.byteOffset + 32 * WIRES * i, this.#ids.push(id));
    const error = new ZkraftError('invalid_input', 'injected bad input');
    return ids.map((id) => (id === 'bad' ? { error: packError(error) } : { publicSignals: [id], witnessMs: 1 }));
  };

  readonly #proveOnThread = async (input: ProofInput, signal?: AbortSignal) => {
    await this.#step('run', idOf(input), signal);
    return { publicSignals: [idOf(input)], backend: 'wasm', timings: TIMINGS };
  };

  async *#proveFrom(read: () => ProofInput[], signal?: AbortSignal) {
    for (let inputs = read(); inputs.length > 0; inputs = read())
      for (const input of inputs) yield { result: await this.#proveOnThread(input, signal) };
  }

  readonly #cpu = {
    loadedCircuits: [CIRCUIT.digest, OTHER.digest],
    warm: async () => {},
    withKey: async () => ({}),
    prove: (_: unknown, input: ProofInput, { signal }: ProveOptions) => this.#proveOnThread(input, signal),
    proveFrom: (_: unknown, { read }: { read: () => ProofInput[] }, { signal }: BatchOptions) =>
      this.#proveFrom(read, signal),
  } as unknown as WasmBackend;

  readonly #gpu: MsmDevice = {
    name: 'fake',
    loadKey: async ({ digest }) => {
      await this.#step('load', digest);
      if (!this.#keys.includes(digest) && this.#keys.push(digest) > this.keysMax) this.#keys.shift();
    },
    computeMsms: async (digest, witnesses, chains, signal) => {
      if (!this.#keys.includes(digest)) return undefined;
      const count = witnesses.length / (32 * WIRES);
      const msms = new Uint8Array(count * MSM_RESULT_BYTES);
      const ids = Array.from({ length: count }, (_, i) => {
        msms.set(witnesses.subarray(32 * WIRES * i, 32 * WIRES * i + 4), i * MSM_RESULT_BYTES);
        return this.#idAt(witnesses, 32 * WIRES * i) ?? [];
      }).flat();
      if (ids.length > 0) {
        this.calls.push({ ids, chains, witnesses });
        await this.#step('gpu', ids[0], signal);
        this.nowMs += count * this.gpuMs;
      }
      this.onCall();
      return { msms, cpuMs: this.gpuCpus * count * this.gpuMs };
    },
    close: async () => {},
  };
}

const named = (name: string, length: number): string[] => Array.from({ length }, (_, i) => `${name}${i}`);
const chunks = (host: Host, count: number, options: BatchOptions = {}): Promise<string[]> =>
  Promise.all(named(`${options.owner ?? ''}c`, count).map((name) => host.batch(named(`${name}.`, 16), options))).then(
    (ends) => ends.flat(),
  );

describe('the division of work', () => {
  it('gives a far faster GPU three calls of whole chunks at a time, and the threads only assist', async (t) => {
    const host = await Host.warm(t, { threads: 16 });
    const release = host.hold('gpu');
    const proving = chunks(host, 60);
    await settle();
    assert.deepEqual(
      host.calls.map(({ chains }) => chains),
      Array(3).fill(Array(15).fill(16)),
    );
    release();
    assert.equal(countOf(await proving, 'webgpu'), 960);
  });

  it('lets the threads prove beside a GPU of similar speed, but only when no witness waits', async (t) => {
    const host = await Host.warm(t, { gpuMs: 20 });
    const [releaseWitnesses, releaseGpu] = [host.hold('witness'), host.hold('gpu')];
    const proving = chunks(host, 10);
    await settle();
    assert.equal(host.started('run'), 0);
    releaseWitnesses();
    await until(() => host.started('run') > 20);
    releaseGpu();
    assert.ok(countOf(await proving, 'webgpu') >= 45);
  });

  it('gives a GPU that is slower than all threads only the tasks for which they have no room', async (t) => {
    const host = await Host.warm(t, { gpuMs: 50 });
    await chunks(host, 4);
    assert.deepEqual(await host.burst('task', 4), ['wasm', 'wasm', 'webgpu', 'webgpu']);
  });

  for (const [name, gpu] of [
    ['is slower than one thread', { gpuMs: 400, gpuCpus: 0 }],
    ['takes as much CPU time as a thread', { gpuMs: 10, gpuCpus: 40 }],
  ] as const) {
    it(`leaves a GPU unused that ${name}, and tries it again later`, async (t) => {
      const host = Object.assign(new Host(t), gpu);
      await host.backend.warm(CIRCUIT, {});
      assert.equal(countOf(await chunks(host, 10), 'webgpu'), 4);
      assert.deepEqual([countOf(await chunks(host, 10), 'webgpu'), host.backend.slots], [0, 2]);
      Object.assign(host, { gpuMs: 0.1, gpuCpus: 0, nowMs: 600_000 });
      await host.prove('trial');
      assert.equal(countOf(await chunks(host, 10), 'webgpu'), 160);
    });
  }

  it('loads no key into a software adapter, unless the GPU is forced', async (t) => {
    for (const forceGpu of [false, true]) {
      const host = await Host.warm(t, { isSoftware: true, forceGpu });
      assert.equal(countOf(await chunks(host, 4), 'webgpu'), forceGpu ? 64 : 0);
      await host.backend.warm(OTHER, {});
      assert.equal(host.started('load'), Number(forceGpu));
    }
  });

  it('lets no task wait while the GPU loads a key', async (t) => {
    const host = await Host.warm(t);
    const [releaseWitness] = [host.hold('witness'), host.hold('load')];
    const early = host.prove('early');
    await settle();
    assert.equal(await host.prove('new key', {}, OTHER), 'wasm');
    assert.equal(await host.prove('loaded key'), 'wasm');
    releaseWitness();
    assert.deepEqual([await early, host.started('load')], ['wasm', 1]);
  });

  it('asks for slots that allow full chunks after batches, more for single tasks, and none for a failed GPU', async (t) => {
    const host = await Host.warm(t, { threads: 16 });
    assert.equal(host.backend.slots, 244);
    await host.batch(named('short', 4));
    assert.equal(host.backend.slots, 127);
    host.onCall = () => assert.fail('injected failure');
    await host.prove('task');
    assert.equal(host.backend.slots, 16);
  });

  it('does not keep the task of another owner from the spare thread', async (t) => {
    const host = await Host.warm(t, { isSoftware: true });
    const release = host.hold('run');
    const proving = [host.burst('many', 20, { owner: 'many' }), host.prove('one', { owner: 'one' })];
    await settle();
    assert.ok(host.steps.includes('run one'));
    proving.push(host.prove('late', { owner: 'late' }));
    await settle();
    assert.deepEqual(host.steps, ['run many0', 'run one', 'run late']);
    release();
    await Promise.all(proving);
  });

  it('does not let a task wait for the end of long batches, which stop when they are cancelled', async (t) => {
    const host = await Host.warm(t, { isSoftware: true });
    const stop = new AbortController();
    for (const name of ['a', 'b']) host.hold(`run ${name}5`);
    const batches = ['a', 'b'].map((name) => host.batch(named(name, 1_000), { signal: stop.signal }));
    await settle();
    assert.equal(await host.prove('single'), 'wasm');
    stop.abort();
    await Promise.all(batches.map((batch) => assert.rejects(batch, { code: 'prover_aborted' })));
    assert.equal(host.started('run'), 13);
  });

  it('is bounded by queueMax', async (t) => {
    const host = await Host.warm(t, { isSoftware: true, queueMax: 3 });
    const ends = await Promise.allSettled(named('task', 7).map((id) => host.prove(id)));
    const codes = ends.map((end) => (end.status === 'rejected' ? end.reason.code : 'proved'));
    assert.deepEqual(codes, [...Array(5).fill('proved'), 'overloaded', 'overloaded']);
  });
});

describe('a GPU call', () => {
  it('merges tasks, but never those of two owners or two keys', async (t) => {
    const host = await Host.warm(t, { forceGpu: true });
    await host.backend.warm(OTHER, {});
    const kinds = [
      ['a', CIRCUIT],
      ['b', CIRCUIT],
      ['a', OTHER],
    ] as const;
    const tasks = Array.from({ length: 10 }, () => kinds).flat();
    await Promise.all(tasks.map(([owner, circuit]) => host.prove(`${owner} ${circuit.digest}`, { owner }, circuit)));
    assert.deepEqual(
      host.calls.map(({ ids }) => ids),
      ['a circuit', 'b circuit', 'a other'].map((id) => Array(10).fill(id)),
    );
  });

  it('has one chain for each request, in its order and without its failed inputs', async (t) => {
    const host = await Host.warm(t);
    const ends = await Promise.all([
      host.batch(['a0', 'bad', 'a1', 'a2']),
      host.batch(['bad']),
      host.batch(['b0', 'b1']),
      host.burst('s', 2),
    ]);
    assert.deepEqual(ends[0], ['webgpu', 'invalid_input', 'webgpu', 'webgpu']);
    assert.deepEqual(
      host.calls.map(({ ids, chains }) => [ids.join(), chains]),
      [['a0,a1,a2,b0,b1,s0,s1', [3, 2, 1, 1]]],
    );
    assert.ok(new BigUint64Array(host.calls[0]?.witnesses.buffer as ArrayBuffer).every((word) => word === 0n));
  });

  it('leaves its buffer to the next call, and wipes it after a failure', async (t) => {
    const host = await Host.warm(t);
    await host.burst('first', 4);
    host.onCall = () => assert.fail('injected failure');
    await host.burst('second', 3);
    const [first, second] = host.calls.map(({ witnesses }) => witnesses);
    assert.ok(first?.buffer === second?.buffer && second?.every((byte) => byte === 0));
  });

  it('delivers the proofs of one thread while another is still blinding', async (t) => {
    const host = await Host.warm(t);
    const release = host.hold('blind slow');
    const slow = host.prove('slow');
    assert.equal(await host.prove('quick'), 'webgpu');
    release();
    assert.deepEqual([await slow, host.calls.length], ['webgpu', 1]);
  });

  it('serves owners in turn', async (t) => {
    const host = await Host.warm(t);
    await Promise.all(['a', 'b'].map((owner) => chunks(host, 16, { owner })));
    assert.equal(host.calls.map(({ ids }) => ids[0]?.[0]).join(''), 'abababab');
  });

  it("with a slow, untrusted calculator uses one thread, and does not stop other owners' calls", async (t) => {
    const host = await Host.warm(t, { threads: 4 });
    const slow = { ...CIRCUIT, witnessLimits: { memoryBytes: 2 ** 26, timeoutMs: 10_000 } };
    const release = host.hold('witness slow0');
    const proving = host.batch(named('slow', 8), { owner: 'slow' }, slow);
    await settle();
    assert.deepEqual(host.steps, ['witness slow0']);
    assert.equal(countOf(await chunks(host, 20), 'webgpu'), 320);
    release();
    await proving;
  });

  it('goes on for the other tasks when one is cancelled or times out', async (t) => {
    const host = await Host.warm(t);
    const [cancel, release] = [new AbortController(), host.hold('gpu')];
    t.mock.timers.enable({ apis: ['setTimeout'] });
    const options = [{ signal: cancel.signal }, { timeoutMs: 20 }, {}];
    const ends = options.map((each, i) => host.prove(`task${i}`, each).catch(({ code }) => code));
    await settle();
    cancel.abort();
    t.mock.timers.tick(20);
    await settle();
    release();
    assert.deepEqual(await Promise.all(ends), ['prover_aborted', 'prover_timeout', 'webgpu']);
    assert.deepEqual([host.calls.map(({ ids }) => ids.length), host.warnings], [[3], []]);
  });

  it('has separate time limits for waiting and for proving', async (t) => {
    const host = await Host.warm(t, { forceGpu: true });
    const releases = [host.hold('gpu ahead'), host.hold('gpu limited')];
    t.mock.timers.enable({ apis: ['setTimeout'] });
    const proving = [host.prove('ahead'), host.prove('limited', { owner: 'other', timeoutMs: 100 })];
    for (const release of releases) {
      await settle();
      host.nowMs += 90;
      t.mock.timers.tick(90);
      release();
    }
    assert.deepEqual(await Promise.all(proving), ['webgpu', 'webgpu']);
  });

  it('that fails leaves its tasks to the threads, and the GPU is tried ever more rarely until it works', async (t) => {
    const host = await Host.warm(t);
    host.onCall = () => {
      throw new ZkraftError('prover_crashed', 'injected failure');
    };
    assert.equal(countOf(await chunks(host, 20), 'wasm'), 320);
    assert.deepEqual(host.warnings, [
      'GPU proving failed for circuit: injected failure; the CPU threads finish the work',
    ]);
    for (; host.nowMs < 500_000; host.nowMs += 5_000) await host.prove('task').then(settle);
    assert.equal(host.warnings.length, 6);
    Object.assign(host, { onCall: () => {}, nowMs: 1e6 });
    await host.prove('causes a load').then(settle);
    assert.equal(await host.prove('task'), 'webgpu');
  });

  it('keys that evict each other are not loaded for every task, and each task is proved', async (t) => {
    for (const forceGpu of [false, true]) {
      const host = Object.assign(await Host.warm(t, { forceGpu }), { keysMax: 1 });
      const backends = [];
      for (let round = 0; round < 100; round++, host.nowMs += 500)
        backends.push(...(await Promise.all([CIRCUIT, OTHER].map((circuit) => host.prove('task', {}, circuit)))));
      if (forceGpu) assert.equal(countOf(backends, 'webgpu'), 200);
      else assert.ok(host.started('load') >= 2 && host.started('load') <= 6, `${host.started('load')} loads`);
      assert.deepEqual(host.warnings, []);
    }
  });
});
