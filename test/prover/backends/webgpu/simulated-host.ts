/**
 * A host with simulated threads and a simulated GPU, on a virtual clock. The `webgpu` backend, the `wasm` backend and the
 * scheduler are real. A call computes nothing, and takes the time that the host's description gives it.
 */
import type { TestContext } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { ZkraftError } from '../../../../src/common/index.ts';
import type { Backend, ProvingThreads } from '../../../../src/prover/backends/backend.ts';
import { Scheduler } from '../../../../src/prover/backends/scheduler.ts';
import type { SharedCircuit } from '../../../../src/prover/backends/shared-circuits.ts';
import type { ThreadCalls } from '../../../../src/prover/backends/thread-calls.ts';
import { WasmBackend } from '../../../../src/prover/backends/wasm/backend.ts';
import { QUOTIENT_STAGES } from '../../../../src/prover/backends/wasm/quotient.ts';
import { MSM_RESULT_BYTES } from '../../../../src/prover/backends/webgpu/assist-calls.ts';
import { WebGpuBackend } from '../../../../src/prover/backends/webgpu/backend.ts';
import type { MsmDevice } from '../../../../src/prover/backends/webgpu/gpu-proving.ts';
import { abortedError } from '../../../../src/prover/threads/errors.ts';
import type { Call, CallOptions } from '../../../../src/prover/threads/index.ts';
import { enqueue } from '../../../../src/prover/threads/thread-pool.ts';
import type { BatchItem, ProveOptions, ProveResult } from '../../../../src/prover/types.ts';
import { effectOf, inputOf, modelCircuit, selected } from '../model-threads.ts';

/** The times of one circuit on one thread, in milliseconds. */
export interface Costs {
  readonly domainSize: number;
  readonly wires: number;
  /** A whole single proof, and an item of a batch that follows another. */
  readonly singleMs: number;
  readonly itemMs: number;
  /** The parts of those times that a proof on the GPU needs too. */
  readonly witnessMs: number;
  readonly finishMs: number;
}

export const MERKLE: Costs = {
  domainSize: 2 ** 13,
  wires: 4_900,
  singleMs: 195,
  itemMs: 67,
  witnessMs: 0.6,
  finishMs: 2.4,
};
export const RSA: Costs = {
  domainSize: 2 ** 18,
  wires: 191_000,
  singleMs: 2_300,
  itemMs: 2_300,
  witnessMs: 120,
  finishMs: 3,
};
export const LARGE: Costs = {
  domainSize: 2 ** 20,
  wires: 10 ** 6,
  singleMs: 30_000,
  itemMs: 30_000,
  witnessMs: 1_000,
  finishMs: 3,
};

export interface HostShape {
  readonly threads: number;
  readonly costs: Costs;
  /** Time of the GPU for each proof of a call, and for the call itself. Without `gpuMs`, the backend is `wasm`. */
  readonly gpuMs?: number;
  readonly latencyMs?: number;
  /** CPU time that the GPU process takes from the threads, as a part of a call's duration. Default `WAITING.load`. */
  readonly driverLoad?: number;
  readonly keysMax?: number;
}

/** Time between the end of a task and the arrival of the next, for the report and a Raft commit. */
const TURNAROUND_MS = 10;
/** Interval at which a worker tells the leader its slots. */
const RESIZE_MS = 500;
const KEY_LOAD_MS = 1_000;
/**
 * The measured cost of waiting for the GPU: the part of a core that polling takes, and the time by which its sleeps
 * lengthen a call. See docs/design/prover.md#waiting-for-the-gpu.
 */
const WAITING = { load: 0.05, delayMs: 5 };
const REAL_TIMERS = { setTimeout, clearTimeout };

interface Queued {
  readonly call: Call<ThreadCalls>;
  readonly options: CallOptions;
  readonly queuedAtMs: number;
  readonly resolve: (result: unknown) => void;
}

export class SimulatedHost {
  nowMs = 0;
  readonly backend: Backend & Pick<WebGpuBackend, 'proveBatch'>;
  readonly circuit: SharedCircuit;
  readonly warnings: string[] = [];
  /** The IDs in each call that the GPU has received, and whether it was running another then. Samples are omitted. */
  readonly gpuCalls: { readonly ids: string[]; readonly wasBusy: boolean }[] = [];
  readonly keys = new Set<string>();
  keyLoads = 0;
  /** The longest time for which a call has waited for a thread. */
  longestWaitMs = 0;
  /** Time of a witness for a GPU call, for the circuits in which it differs from the host's. */
  readonly witnessMsOf = new Map<string, number>();
  /** Runs when a GPU call ends. It may throw. */
  onGpuCall = (_ids: readonly string[]): void => {};
  shape: HostShape;
  readonly #events: { readonly atMs: number; readonly fire: () => void }[] = [];
  readonly #waiting: Queued[] = [];
  readonly #running = new Set<Queued>();
  /** The IDs of the inputs. A simulated witness and its MSM results start with the index of its ID, plus 1. */
  readonly #ids: string[] = [];
  #gpuFreeAtMs = 0;
  #calls = 0;

  constructor(t: TestContext, shape: HostShape, settings: { forceGpu?: boolean; queueMax?: number } = {}) {
    // A mock would record millions of calls.
    performance.now = () => this.nowMs;
    t.after(() => Reflect.deleteProperty(performance, 'now'));
    // Wiping the untouched pages of simulated witnesses would take most of the time.
    Object.assign(BigUint64Array.prototype, { fill() {} });
    t.after(() => Reflect.deleteProperty(BigUint64Array.prototype, 'fill'));
    Object.assign(globalThis, { setTimeout: this.#setTimeout, clearTimeout: this.#clearTimeout });
    t.after(() => Object.assign(globalThis, REAL_TIMERS));
    this.shape = shape;
    this.circuit = this.circuitNamed('circuit');
    let shared = 0;
    const threads = { threads: shape.threads, waiting: 0, running: 0, run: this.#run, share: () => ++shared };
    const executor = threads as unknown as ProvingThreads<ThreadCalls>;
    const scheduler = new Scheduler(executor, { queueMax: 1_024, memoryBytesMax: 2 ** 38, hasSpareThread: true });
    const cpu = new WasmBackend({ selected, circuitsMax: 8 }, executor, scheduler);
    const onWarning = (message: string) => void this.warnings.push(message);
    const context = { threads: executor, scheduler, settings: { queueMax: 1_024, onWarning, ...settings } };
    this.backend = shape.gpuMs === undefined ? cpu : new WebGpuBackend(this.#device, cpu, context);
  }

  circuitNamed(digest: string): SharedCircuit {
    const circuit = modelCircuit(digest, this.shape.costs);
    Object.assign(circuit.key.header, { wires: this.shape.costs.wires });
    return circuit;
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.#setTimeout(resolve, ms));
  }

  readonly #setTimeout = (fire: () => void, ms: number) => {
    const event = { atMs: this.nowMs + ms, fire, unref: () => event };
    // Time limits of minutes never expire here.
    if (ms < 600_000) this.#events.splice(this.#events.findLastIndex(({ atMs }) => atMs > event.atMs) + 1, 0, event);
    return event;
  };

  readonly #clearTimeout = (event: unknown): void => {
    const at = (this.#events as unknown[]).indexOf(event);
    if (at >= 0) this.#events.splice(at, 1);
  };

  /** Advances the clock until `work` has settled. */
  async simulate<T>(work: Promise<T>): Promise<T> {
    let isDone = false;
    work.finally(() => (isDone = true)).catch(() => {});
    for (let idleTurns = 0; ; ) {
      await nextTurn();
      await nextTurn();
      if (isDone) return await work;
      const event = this.#events.pop();
      idleTurns = event ? 0 : idleTurns + 1;
      if (idleTurns > 10) throw new Error('the simulation is stuck');
      this.nowMs = event?.atMs ?? this.nowMs;
      event?.fire();
    }
  }

  warm(circuit = this.circuit): Promise<void> {
    return this.simulate(this.backend.warm(circuit, {}));
  }

  /** Proves a single task, and checks that the result is that task's. */
  async prove(id: string, options: ProveOptions = {}, circuit = this.circuit): Promise<ProveResult> {
    return checked(id, await this.backend.prove(circuit, inputOf(id), { timeoutMs: 1e9, ...options }));
  }

  async *proveBatch(name: string, size: number): AsyncGenerator<ProveResult, void> {
    const inputs = Array.from({ length: size }, (_, i) => inputOf(`${name}.${i}`));
    let position = 0;
    for await (const item of this.backend.proveBatch(this.circuit, inputs, {}) as AsyncIterable<BatchItem>) {
      if ('error' in item) throw item.error as ZkraftError;
      yield checked(`${name}.${position++}`, item.result);
    }
  }

  /**
   * Keeps the slots full, as a leader with an endless backlog does, and returns the proofs per second between two times.
   * An assignment has `size` tasks, or fewer if the worker would then hold more than 512.
   */
  async backlog(size: number, fromMs: number, toMs: number) {
    const startMs = this.nowMs;
    const proofs = { wasm: 0, webgpu: 0 };
    const count = ({ backend }: ProveResult): void => {
      if (this.nowMs - startMs > fromMs && this.nowMs - startMs <= toMs) proofs[backend as keyof typeof proofs] += 1;
    };
    const held = new Set<Promise<void>>();
    let [slots, assignments] = [0, 0];
    const fill = (): void => {
      while (held.size < slots && this.nowMs - startMs < toMs) {
        const [name, tasks] = [`task ${assignments++}`, Math.min(size, Math.floor(512 / slots))];
        const assignment = (async () => {
          if (tasks === 1) count(await this.prove(name));
          else for await (const result of this.proveBatch(name, tasks)) count(result);
          await this.sleep(TURNAROUND_MS);
        })().then(() => {
          held.delete(assignment);
          fill();
        });
        held.add(assignment);
      }
    };
    while (this.nowMs - startMs < toMs) {
      slots = Math.min(512, this.backend.slots ?? this.shape.threads);
      fill();
      await this.sleep(RESIZE_MS);
    }
    await Promise.all(held);
    const all = proofs.wasm + proofs.webgpu;
    return { perSecond: (1_000 * all) / (toMs - fromMs), gpuShare: proofs.webgpu / all, slots };
  }

  readonly #run = (call: Call<ThreadCalls>, options: CallOptions): Promise<unknown> =>
    new Promise((resolve) => {
      enqueue(this.#waiting, { call, options, queuedAtMs: this.nowMs, resolve });
      this.#startCalls();
    })
      .then((result) => (options.signal?.aborted ? Promise.reject(abortedError()) : result))
      .finally(options.onReleased);

  /** Starts calls in the order of the real pool, but never on an additional thread. */
  #startCalls(): void {
    const jobOf = (entry: Queued) => entry.options.job ?? entry;
    while (this.#running.size < this.shape.threads && this.#waiting.length > 0) {
      const jobs = new Set([...this.#running].map(jobOf));
      const at = this.#waiting.findIndex((entry) => !jobs.has(jobOf(entry)));
      const [entry] = this.#waiting.splice(Math.max(0, at), 1) as [Queued];
      this.#running.add(entry);
      this.longestWaitMs = Math.max(this.longestWaitMs, this.nowMs - entry.queuedAtMs);
      const [ms, result] = this.#perform(entry.call);
      const { threads, driverLoad = WAITING.load } = this.shape;
      const cores = this.#gpuFreeAtMs > this.nowMs ? threads - driverLoad : threads;
      void this.sleep((this.#varied(ms) * threads) / cores).then(() => {
        this.#running.delete(entry);
        entry.resolve(result);
        this.#startCalls();
      });
    }
  }

  /** Varies a time by up to a tenth, so that the calls do not stay in step and the measurements are not exact. */
  #varied(ms: number): number {
    return ms * (1 + 0.1 * Math.sin((this.#calls++) ** 2));
  }

  /** Returns the duration and the result of a thread's call. Each step of a split proof costs 0.2 ms more. */
  #perform(call: Call<ThreadCalls>): [ms: number, result: unknown] {
    const { wires, singleMs, itemMs, witnessMs, finishMs } = this.shape.costs;
    const times = { witnessMs, proveMs: 0, verifyMs: finishMs };
    const provingMs = singleMs - witnessMs - finishMs;
    if (call.kind === 'witness-slice') {
      const items = call.inputs.map((input, i) => {
        const id = String('signals' in input && input.signals.id);
        new DataView(call.target.buffer).setUint32(call.target.byteOffset + 32 * wires * i, this.#ids.push(id));
        return { publicSignals: [id], witnessMs };
      });
      return [items.length * (this.witnessMsOf.get(call.circuit.digest) ?? witnessMs), items];
    }
    if (call.kind === 'blind-slice') {
      const proofs = call.items.map((item, i) => {
        const isValid = this.#idAt(call.msms, i * MSM_RESULT_BYTES) === item.publicSignals[0];
        return isValid ? { ...item, ...times, proveMs: call.gpuMs, proof: {} } : undefined;
      });
      return [proofs.length * finishMs, proofs];
    }
    const { result } = effectOf(call);
    switch (call.kind) {
      case 'prove':
        return [singleMs, { ...(result as object), ...times }];
      case 'prove-slice': {
        const ms = call.items.length * itemMs + (call.isNew ? singleMs - itemMs : 0);
        return [ms, (result as object[]).map((item) => ({ ...item, ...times }))];
      }
      case 'write-witness':
        return [witnessMs, { ...(result as object), witnessMs }];
      case 'quotient':
        return [0.2 + (0.2 * provingMs * call.stages.length) / QUOTIENT_STAGES.length / call.share.count, result];
      case 'msm': {
        const { from, to, name } = call.part;
        return [0.2 + (0.2 * provingMs * (to - from)) / call.prepared.tables[name].points, result];
      }
      case 'finish':
        return [finishMs, times];
      default:
        return [0.2, result];
    }
  }

  #idAt(bytes: Uint8Array, at: number): string | undefined {
    return this.#ids[new DataView(bytes.buffer).getUint32(bytes.byteOffset + at) - 1];
  }

  #occupyGpu(ms: number): Promise<void> {
    this.#gpuFreeAtMs = Math.max(this.#gpuFreeAtMs, this.nowMs) + ms;
    return this.sleep(this.#gpuFreeAtMs - this.nowMs);
  }

  readonly #device: MsmDevice = {
    name: 'simulated',
    loadKey: async ({ digest }) => {
      if (this.keys.has(digest)) return;
      this.keyLoads += 1;
      await this.#occupyGpu(KEY_LOAD_MS);
      const [oldest = ''] = this.keys.add(digest);
      if (this.keys.size > (this.shape.keysMax ?? 8)) this.keys.delete(oldest);
    },
    computeMsms: async (digest, witnesses, count, signal) => {
      const { costs, gpuMs = 0, latencyMs = 30, driverLoad = WAITING.load } = this.shape;
      if (!this.keys.has(digest)) return undefined;
      const msms = new Uint8Array(count * MSM_RESULT_BYTES);
      const ids = Array.from({ length: count }, (_, i) => {
        const at = 32 * costs.wires * i;
        msms.set(witnesses.subarray(at, at + 4), i * MSM_RESULT_BYTES);
        // Samples are random, and are not in shared memory.
        return (witnesses.buffer instanceof SharedArrayBuffer && this.#idAt(witnesses, at)) || [];
      }).flat();
      if (ids.length > 0) this.gpuCalls.push({ ids, wasBusy: this.#gpuFreeAtMs > this.nowMs });
      const ms = this.#varied(latencyMs + count * gpuMs) + WAITING.delayMs;
      await this.#occupyGpu(ms);
      if (signal.aborted) throw abortedError();
      this.onGpuCall(ids);
      return { msms, cpuMs: driverLoad * ms };
    },
    close: async () => {},
  };
}

function checked(id: string, result: ProveResult): ProveResult {
  if (result.publicSignals[0] !== id) throw new Error(`${id} received the proof of ${result.publicSignals[0]}`);
  return result;
}
