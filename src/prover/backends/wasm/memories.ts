/**
 * The WebAssembly memories of the `wasm` backend, and the space that a running proof has in one of them.
 *
 * A memory holds at most 4 GiB, and a proof must be in the same memory as its key. Further memories are created when
 * the others are full, with copies of the keys that they need. Every thread can work in every memory.
 */
import { ZkraftError } from '../../../common/core/index.ts';
import { createKernelMemory, instantiateKernelsSync } from '../../kernels/index.ts';
import { aligned, alignedDown, type Region, wipeMemory } from '../../kernels/memory-regions.ts';
import type { Call, CallResult } from '../../threads/calls.ts';
import { throwIfAborted } from '../../threads/errors.ts';
import { runUntilReleased } from '../../threads/executor.ts';
import type { BackgroundLoad, WarmOptions } from '../../types.ts';
import { PROVE_TIMEOUT_MS, type ProvingThreads } from '../backend.ts';
import { chooseMemory, type Room, usefulThreads } from '../policy.ts';
import type { Memories, Reservation, Scheduler, WaitOptions } from '../scheduler.ts';
import type { SharedCircuit } from '../shared-circuits.ts';
import type { WasmCalls } from './calls.ts';
import type { KeyPlan, PrepareCalls } from './groth16/index.ts';
import { type HostOptions, type KeyUse, loadedDigests, WasmHost } from './host.ts';
import { KeyOverflowError, type PrepareRunner } from './loaded-key.ts';

/** Size up to which the main thread wipes a region itself, because a call to another thread would take it longer. */
const WIPE_INLINE_BYTES = 2 ** 20;
/** A region is wiped by one thread for each such number of bytes, which take about 2 ms. */
const WIPE_SHARE_BYTES = 16 * 2 ** 20;

/** A key and a proof area in one memory. */
export interface Space {
  readonly host: WasmHost;
  /** The ID by which calls name the memory. */
  readonly memory: number;
  readonly key: KeyUse;
  readonly area: Region;
  /** Whether the area can contain secrets. Set this before a call that writes to the area. */
  isDirty: boolean;
}

export interface SpaceRequest extends WaitOptions, Pick<WarmOptions, 'onProgress'> {
  /** Returns the size of the area, or 0 if the job only loads the key. */
  readonly areaBytes: (plan: KeyPlan) => number;
  /** See `JobRequest.threads`. */
  readonly threads: number;
}

/**
 * Runs the key's full check if `error` is that of an invalid proof, so that the witness is not blamed for an invalid key.
 * The check overwrites the proof area, in which no thread may still be working. Rejects with `key_refused` or
 * `prover_aborted`. If the check cannot finish, for example because the key file is gone, the caller's error stands.
 */
export async function checkKeyAfter(error: unknown, { key, area }: Space, signal?: AbortSignal): Promise<void> {
  if (ZkraftError.from(error).code !== 'self_check_failed') return;
  const loaded = await key.ready;
  try {
    await loaded.check(area, { signal });
  } catch {
    throwIfAborted(signal);
    if (loaded.refusal) throw loaded.refusal;
  }
}

/** Returns a runner that pauses after each step. */
const givingWay = (runner: PrepareRunner, { giveWay }: BackgroundLoad): PrepareRunner => ({
  concurrency: runner.concurrency,
  async run(step, signal) {
    const startMs = performance.now();
    const result = await runner.run(step, signal);
    await giveWay(performance.now() - startMs);
    return result;
  },
});

export class KernelMemories implements Memories {
  readonly #options: HostOptions;
  readonly #threads: ProvingThreads<WasmCalls>;
  readonly #scheduler: Scheduler;
  #hosts: WasmHost[] = [];
  readonly #ids = new WeakMap<WasmHost, number>();
  /** Lower bounds on the sizes of the keys whose loads have overflowed. */
  readonly #keyBytesMin = new WeakMap<SharedCircuit['key'], number>();

  constructor(options: HostOptions, threads: ProvingThreads<WasmCalls>, scheduler: Scheduler) {
    this.#options = { ...options, memoryBytesMax: scheduler.memoryBytesMax, room: () => scheduler.room() };
    this.#threads = threads;
    this.#scheduler = scheduler;
    scheduler.memories = this;
  }

  get sizeBytes(): number {
    return this.#hosts.reduce((sum, host) => sum + host.sizeBytes, 0);
  }

  get usedBytes(): number {
    return this.#hosts.reduce((sum, host) => sum + host.usedBytes, 0);
  }

  get idleBytes(): number {
    return this.#hosts.reduce((sum, host) => sum + host.idleBytes, 0);
  }

  get loadedDigests(): string[] {
    return loadedDigests(this.#hosts);
  }

  clear(): void {
    this.#hosts = [];
  }

  /**
   * Waits for the scheduler to admit a job, and starts loading its key if necessary. Rejects with `circuit_too_large`,
   * or as `Scheduler.admit` does. Pass each reservation of the job to `release`. If the load fails with
   * `KeyOverflowError`, call this again: the next reservation is larger.
   */
  async admit(circuit: SharedCircuit, request: SpaceRequest): Promise<Reservation<Space>> {
    const plan = this.#host(0).plan(circuit.key);
    const allocate = (room: Room, bytesMax: number) => this.#allocate(circuit, plan, request, room, bytesMax);
    return await this.#scheduler.admit({ circuit, threads: request.threads, allocate }, request);
  }

  /** Wipes and frees a reservation's space. No thread may still be able to write to the area. */
  async release({ space, release }: Reservation<Space>): Promise<void> {
    if (space.isDirty) await this.wipe(space, space.area);
    if (space.area.bytes > 0) space.host.free(space.area);
    await space.key.release();
    release();
  }

  /** Zeroes a region on up to `threads` threads. If a thread fails, the main thread does its part. Never rejects. */
  async wipe({ host, memory }: Space, region: Region, threads = 1): Promise<void> {
    if (region.bytes <= WIPE_INLINE_BYTES) return wipeMemory(host.kernels.memory, region.at, region.bytes);
    const step = aligned(region.bytes / Math.min(threads, Math.ceil(region.bytes / WIPE_SHARE_BYTES)));
    const limits = { timeoutMs: PROVE_TIMEOUT_MS, accepted: true, isUrgent: true };
    const wipeShare = async (_: unknown, i: number): Promise<void> => {
      const at = region.at + i * step;
      const bytes = Math.min(step, region.bytes - i * step);
      // A thread runs the handler 'wipe' of `wasmCalls` in src/prover/backends/wasm/calls.ts.
      await runUntilReleased(this.#threads, { kind: 'wipe', memory, at, bytes }, limits).catch(() =>
        wipeMemory(host.kernels.memory, at, bytes),
      );
    };
    await Promise.all(Array.from({ length: Math.ceil(region.bytes / step) }, wipeShare));
  }

  /** Chooses a memory for a job, and starts loading the key if necessary. See `JobRequest.allocate`. */
  #allocate(
    circuit: SharedCircuit,
    plan: KeyPlan,
    request: SpaceRequest,
    room: Room,
    bytesMax: number,
  ): Space | undefined {
    const { capacityBytes } = this.#host(0);
    const areaBytes = aligned(request.areaBytes(plan));
    // The plan overestimates most keys, so a key whose estimate would never fit gets all the room that there can be.
    const keyBytesMax = alignedDown(Math.min(capacityBytes, bytesMax)) - areaBytes;
    const keyBytesMin = this.#keyBytesMin.get(circuit.key) ?? 1;
    if (keyBytesMax < plan.loadBytes + keyBytesMin) return undefined;
    const reservedBytes = Math.min(keyBytesMax, plan.loadBytes + Math.max(plan.keyBytes, keyBytesMin));
    // Load a key only into a memory that also has room for its first proof.
    const keyBytes = Math.min(keyBytesMax, reservedBytes + (areaBytes === 0 ? plan.proof.bytes : 0));
    const empty = { gapBytes: 0, tailBytes: 0, growthMax: capacityBytes };
    const { background } = request;
    const kept = [circuit.digest, ...(background?.kept ?? [])];
    // A surplus key is otherwise evicted after the load, and could then be one of `kept`.
    const addsBackgroundKey = background !== undefined && !this.#hosts.some(({ keys }) => keys.has(circuit.digest));
    if (addsBackgroundKey && !this.#host(0).evictSurplus(this.#options.circuitsMax - 1, kept)) return undefined;
    for (;;) {
      const states = this.#hosts.map((host) => host.stateFor(circuit, kept));
      // The last candidate is a new memory, which `#host` creates if it is chosen.
      states.push({ hasKey: false, free: empty, freeAfterEviction: empty });
      const choice = chooseMemory({ areaBytes, keyBytes }, states, room);
      if (choice === undefined) return undefined;
      const host = this.#host(choice.index);
      if (choice.mustEvict) {
        host.evict(kept);
        continue;
      }
      const memory = this.#ids.get(host) ?? this.#threads.share(host.kernels.memory);
      this.#ids.set(host, memory);
      const area = areaBytes === 0 ? { at: 0, bytes: 0 } : host.allocate(areaBytes);
      const runner = this.#runner(memory, plan);
      const key = host.use(circuit, background ? givingWay(runner, background) : runner, {
        onProgress: (fraction) => request.onProgress?.('load', fraction),
        keyBytes: reservedBytes - plan.loadBytes,
        isBackground: background !== undefined,
      });
      key.ready.catch((error) => {
        if (error instanceof KeyOverflowError) this.#keyBytesMin.set(circuit.key, error.keyBytes);
      });
      const isNewLoad = !states[choice.index]?.hasKey;
      // A finished load frees its scratch space and the unused part of its estimate.
      if (isNewLoad) void Promise.allSettled([key.ready]).then(() => this.#scheduler.schedule());
      return { host, memory, key, area, isDirty: false };
    }
  }

  #host(index: number): WasmHost {
    const options = this.#options;
    this.#hosts[index] ??= new WasmHost(
      options,
      instantiateKernelsSync(options.selected.kernel, createKernelMemory()),
      this.#hosts,
    );
    return this.#hosts[index];
  }

  #runner(memory: number, { domainSize }: KeyPlan): PrepareRunner {
    const limits = { timeoutMs: PROVE_TIMEOUT_MS, accepted: true, isUrgent: true };
    return {
      // One of a proof's threads computes the witness during the load.
      concurrency: Math.min(this.#scheduler.threads, Math.max(2, usefulThreads(domainSize) - 1)),
      // In the thread, `step.kind` selects a handler of `prepareCalls` in src/prover/backends/wasm/groth16/prepare.ts.
      run: <C extends Call<PrepareCalls>>(step: C, signal?: AbortSignal) =>
        runUntilReleased(
          this.#threads,
          { kind: 'prepare', memory, step },
          { ...limits, signal, job: signal },
        ) as Promise<CallResult<PrepareCalls, C>>,
    };
  }
}
