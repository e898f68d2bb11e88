/**
 * The `wasm` backend: Groth16 on the WebAssembly kernels, in the prover's threads.
 *
 * A single proof runs on the threads that the scheduler gives it (split-proof.ts). A batch derives each proof from the
 * previous one (batch-run.ts).
 */
import { invariant } from '../../../common/core/index.ts';
import type { Region } from '../../kernels/memory-regions.ts';
import { canUseAddon, isNativeKernel, selectKernels, selectProvingKernels } from '../../node/index.ts';
import { runUntilReleased, unlessAborted } from '../../threads/executor.ts';
import type { BatchItem, BatchOptions, ProveResult, WarmOptions } from '../../types.ts';
import {
  BATCH_WINDOW,
  type Backend,
  type BackendContext,
  type BatchInput,
  type ProverSettings,
  type ProvingThreads,
  readNext,
  type TimedProveOptions,
  warmThreads,
} from '../backend.ts';
import { usefulThreads } from '../policy.ts';
import type { ProofInput } from '../proof-steps.ts';
import type { Scheduler, WaitOptions } from '../scheduler.ts';
import type { SharedCircuit } from '../shared-circuits.ts';
import { BatchRun, type BatchSource } from './batch-run.ts';
import type { WasmCalls } from './calls.ts';
import type { KeyPlan } from './groth16/index.ts';
import { type HostOptions, WasmHost } from './host.ts';
import { KeyOverflowError, type LoadedKey, type PrepareOptions } from './loaded-key.ts';
import { checkKeyAfter, KernelMemories, type Space } from './memories.ts';
import { type ProvingContext, SMALL_DOMAIN_MAX, SplitProof } from './split-proof.ts';
import { type LoadedCircuit, WasmThread } from './thread.ts';

export { type KeyPlan, planKey, plannedBytes } from './groth16/index.ts';
export { ADDRESS_SPACE_BYTES, TABLE_BYTES_MAX } from './host.ts';
export { batchAreaBytes } from './incremental-prover.ts';

export const provesWithKernels = true;

export async function describe(settings: ProverSettings) {
  const { tier, reasons } = await selectProvingKernels(settings.kernel);
  const hint = !isNativeKernel(tier) && canUseAddon() ? ['native: faster, on request (--zkp-kernel native)'] : [];
  return { detail: `kernels ${tier}: ${[...reasons, ...hint].join('; ')}` };
}

export async function create({
  settings,
  threads,
  kernels,
  scheduler,
}: BackendContext<WasmCalls>): Promise<WasmBackend> {
  invariant(kernels !== undefined, 'the wasm backend requires threads that run the kernels');
  return new WasmBackend({ ...settings, selected: kernels }, threads, scheduler);
}

export class WasmBackend implements Backend {
  readonly verifiesProofs = true;
  readonly #context: ProvingContext;

  constructor(options: HostOptions, threads: ProvingThreads<WasmCalls>, scheduler: Scheduler) {
    this.#context = { threads, scheduler, memories: new KernelMemories(options, threads, scheduler) };
  }

  get loadedCircuits(): readonly string[] {
    return this.#context.memories.loadedDigests;
  }

  /**
   * Starts loading the circuit's key if necessary, and keeps it in memory until `use` has settled. `use` also receives
   * scratch space of `areaBytes` bytes, for data that is not secret.
   */
  async withKey<T>(
    circuit: SharedCircuit,
    options: WarmOptions & WaitOptions & { readonly areaBytes?: (plan: KeyPlan) => number },
    use: (loading: Promise<LoadedKey>, area: Region) => Promise<T>,
  ): Promise<T> {
    const { memories } = this.#context;
    const reservation = await memories.admit(circuit, { areaBytes: () => 0, ...options, threads: 1 });
    const { key, area } = reservation.space;
    try {
      return await use(unlessAborted(key.ready, options.signal), area);
    } catch (error) {
      if (!(error instanceof KeyOverflowError)) throw error;
    } finally {
      await memories.release(reservation);
    }
    // With `await`, this call would keep its memory alive, although the scheduler may replace that.
    return this.withKey(circuit, options, use);
  }

  /** Runs the full check of the circuit's key as a job of its own. Rejects as `LoadedKey.check` does. */
  checkKey(circuit: SharedCircuit, options: PrepareOptions & WaitOptions): Promise<void> {
    const { onProgress: _, ...waiting } = options;
    const request = { ...waiting, areaBytes: ({ checkBytes }: KeyPlan) => checkBytes };
    return this.withKey(circuit, request, async (loading, area) => (await loading).check(area, options));
  }

  async warm(circuit: SharedCircuit, options: WarmOptions & { readonly precompute?: boolean }): Promise<void> {
    const { signal, onProgress } = options;
    const warm = () =>
      warmThreads(this.#context.threads, { circuit, verificationKey: circuit.verificationKey }, signal);
    await this.withKey(circuit, options, async (loading) => {
      // An untrusted calculator runs after the load, so that one circuit never claims two threads as two jobs.
      const warming = circuit.witnessLimits ? loading.then(warm) : warm();
      const [key] = await Promise.all([loading, warming]).finally(() => Promise.allSettled([warming]));
      if (options.precompute === false) return;
      await key.precomputeAll({ signal, onProgress: (fraction) => onProgress?.('precompute', fraction) });
    });
  }

  async prove(circuit: SharedCircuit, input: ProofInput, options: TimedProveOptions): Promise<ProveResult> {
    const { memories, scheduler } = this.#context;
    const { signal } = options;
    const { domainSize } = circuit.key.header;
    const reservation = await memories.admit(circuit, {
      ...options,
      areaBytes: ({ proof }) => proof.bytes,
      threads: 1,
    });
    const { job, space } = reservation;
    const startedAtMs = performance.now();
    // A split proof generates its witness while the key loads, so `loading` is not awaited here. It records its duration
    // for the result, and its precomputation for the `finally` block.
    let loadMs = 0;
    let precomputing: Promise<void> | undefined;
    const loading = space.key.ready.then(async (key) => {
      precomputing = key.precomputeIfDue(signal);
      await precomputing;
      loadMs = performance.now() - startedAtMs;
      return key.circuit;
    });
    // Prevent an unhandled rejection: if witness generation fails first, nothing awaits `loading`.
    loading.catch(() => {});
    const isLarge = domainSize > SMALL_DOMAIN_MAX;
    // In a busy prover, the calls of many small split proofs would overload the main thread.
    const hasSeveralThreads = Math.min(usefulThreads(domainSize), scheduler.threads / scheduler.sharing) >= 2;
    const onDemand = (threads: number) => scheduler.demand(job, threads);
    try {
      let result: ProveResult;
      if (isLarge || hasSeveralThreads) {
        const proof = new SplitProof(this.#context, reservation, { ...options, onDemand });
        result = await proof.run({ circuit, input }, loading);
      } else {
        const prepared = await unlessAborted(loading, signal);
        result = await this.#proveInOneCall({ ...circuit, prepared }, input, space, options);
      }
      return { ...result, timings: { loadMs, ...result.timings, queueMs: job.queueMs } };
    } catch (error) {
      await checkKeyAfter(error, space, signal);
      if (!(error instanceof KeyOverflowError)) throw error;
    } finally {
      // The scheduler assumes that it can evict an idle key, or replace its memory, at once.
      await precomputing;
      await memories.release(reservation);
    }
    // The key did not fit in its reservation, and the next one is larger. No `await`, as in `withKey`.
    return this.prove(circuit, input, options);
  }

  async #proveInOneCall(
    circuit: LoadedCircuit,
    input: ProofInput,
    space: Space,
    { signal, timeoutMs, onStage }: TimedProveOptions,
  ): Promise<ProveResult> {
    space.isDirty = true;
    // A thread runs the handler 'prove' of `wasmCalls` in src/prover/backends/wasm/calls.ts.
    const { proof, publicSignals, ...timings } = await runUntilReleased(
      this.#context.threads,
      { kind: 'prove', circuit, input, memory: space.memory, areaAt: space.area.at },
      { signal, timeoutMs, onEvent: onStage, accepted: true },
    );
    space.isDirty = false;
    return { proof, publicSignals, backend: 'wasm', timings: { queueMs: 0, ...timings } };
  }

  proveBatch(circuit: SharedCircuit, inputs: Iterable<BatchInput>, options: BatchOptions): AsyncIterable<BatchItem> {
    const iterator = inputs[Symbol.iterator]();
    return this.proveFrom(circuit, { read: () => readNext(iterator, BATCH_WINDOW) }, options);
  }

  /** Like `proveBatch`, for inputs that the caller chooses while the batch runs. */
  proveFrom(circuit: SharedCircuit, source: BatchSource, options: BatchOptions): AsyncIterable<BatchItem> {
    return new BatchRun(this.#context, circuit, source, options.onItemStart).items(options.signal);
  }
}

/** Loads a key on this thread, and runs its full check. Rejects with `zkey_invalid` or `key_refused`. */
export async function checkKeyPoints(
  key: SharedCircuit['key'],
  verificationKey: SharedCircuit['verificationKey'],
): Promise<void> {
  const host = await WasmHost.create({ selected: await selectKernels('int2'), circuitsMax: 1, tableBytesMax: 0 });
  const thread = await WasmThread.create(host.threadData);
  const loaded = await host.use({ digest: '', key, verificationKey }, thread.runner).ready;
  await loaded.check(host.allocate(loaded.circuit.checkBytes));
}
