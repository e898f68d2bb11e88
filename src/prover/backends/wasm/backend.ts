/**
 * The `wasm` backend: Groth16 on the WebAssembly kernels, in the prover's threads.
 *
 * A single proof runs on one thread in throughput mode and on all threads in latency mode (parallel-proof.ts). A batch
 * derives each proof from the previous one (batch-run.ts).
 */
import { invariant } from '../../../common/index.ts';
import { selectKernels } from '../../kernels/index.ts';
import { type Executor, runUntilReleased, unlessAborted } from '../../threads/executor.ts';
import type { BatchItem, BatchOptions, ProveMode, ProveResult, ProveStage, WarmOptions } from '../../types.ts';
import {
  type Backend,
  type BackendContext,
  type BatchInput,
  PROVE_TIMEOUT_MS,
  type ProverSettings,
  type ProvingThreads,
  type TimedProveOptions,
  warmThreads,
} from '../backend.ts';
import type { ProofInput } from '../proof-steps.ts';
import type { SharedCircuit } from '../shared-circuits.ts';
import { BatchRun } from './batch-run.ts';
import type { WasmCalls } from './calls.ts';
import type { PrepareCalls } from './groth16/index.ts';
import { type KeyUse, WasmHost } from './host.ts';
import type { PrepareRunner } from './loaded-key.ts';
import type { Region } from './memory-regions.ts';
import { ParallelProof } from './parallel-proof.ts';
import type { LoadedCircuit } from './thread.ts';

export async function describe(settings: ProverSettings): Promise<string> {
  const { kernel, reasons } = await selectKernels(settings.kernel);
  return `kernels ${kernel.name}: ${reasons.join('; ')}`;
}

export async function create({ settings, threads, kernels, budget }: BackendContext<WasmCalls>): Promise<WasmBackend> {
  invariant(kernels !== undefined, 'the wasm backend requires threads that run the kernels');
  const host = await WasmHost.create({ ...settings, selected: kernels, budget }, kernels.memory);
  return new WasmBackend(host, threads, settings.mode ?? 'auto');
}

export class WasmBackend implements Backend {
  readonly verifiesProofs = true;
  readonly #host: WasmHost;
  readonly #threads: ProvingThreads<WasmCalls>;
  readonly #mode: ProveMode;
  /** Number of single proofs and batches in progress. */
  #active = 0;

  constructor(host: WasmHost, threads: ProvingThreads<WasmCalls>, mode: ProveMode) {
    this.#host = host;
    this.#threads = threads;
    this.#mode = mode;
  }

  get loadedCircuits(): readonly string[] {
    return this.#host.loadedDigests;
  }

  /** Starts loading the circuit's key if necessary. The caller must release the result. */
  acquireKey(circuit: SharedCircuit, { onProgress }: WarmOptions = {}): KeyUse {
    const threads = this.#threads as Executor<PrepareCalls, ProveStage>;
    const run: PrepareRunner['run'] = (call, signal) =>
      runUntilReleased(threads, call, {
        signal,
        job: signal,
        timeoutMs: PROVE_TIMEOUT_MS,
        accepted: true,
        isUrgent: true,
      });
    return this.#host.use(circuit, { concurrency: Math.max(1, threads.threads), run }, (fraction) =>
      onProgress?.('load', fraction),
    );
  }

  async warm(circuit: SharedCircuit, options: WarmOptions & { readonly precompute?: boolean }): Promise<void> {
    const { signal, onProgress } = options;
    const use = this.acquireKey(circuit, options);
    const warm = () => warmThreads(this.#threads, { circuit, verificationKey: circuit.verificationKey }, signal);
    // An untrusted calculator runs after the load, so that one circuit never claims two threads as two jobs.
    const warming = circuit.witnessLimits ? use.ready.then(warm) : warm();
    try {
      const [key] = await unlessAborted(Promise.all([use.ready, warming]), signal);
      if (options.precompute === false) return;
      const building = key.precomputeAll({ signal, onProgress: (fraction) => onProgress?.('precompute', fraction) });
      await unlessAborted(building, signal);
    } finally {
      await Promise.allSettled([use.release(), warming]);
    }
  }

  async prove(circuit: SharedCircuit, input: ProofInput, options: TimedProveOptions): Promise<ProveResult> {
    const { signal } = options;
    const isParallel = this.#shouldParallelize(options.mode ?? this.#mode);
    const startedAtMs = performance.now();
    const use = this.acquireKey(circuit, options);
    let loadMs = 0;
    const loading = use.ready.then(async (key) => {
      await key.precomputeIfDue(signal);
      loadMs = performance.now() - startedAtMs;
      return key.circuit;
    });
    // Prevent an unhandled rejection: if witness generation fails first, nothing awaits `loading`.
    loading.catch(() => {});
    this.#active += 1;
    try {
      const result = isParallel
        ? await new ParallelProof(this.#threads, this.#host, options).run({ circuit, input }, use.plan, loading)
        : await this.#proveOnOneThread({ ...circuit, prepared: await unlessAborted(loading, signal) }, input, options);
      return { ...result, timings: { loadMs, ...result.timings } };
    } finally {
      this.#active -= 1;
      await use.release();
    }
  }

  /** Returns true if the next proof should be split across all threads. */
  #shouldParallelize(mode: ProveMode): boolean {
    if (this.#threads.threads < 2) return false;
    return mode === 'latency' || (mode === 'auto' && this.#active === 0 && this.#threads.running === 0);
  }

  async #proveOnOneThread(
    circuit: LoadedCircuit,
    input: ProofInput,
    { signal, timeoutMs, onStage }: TimedProveOptions,
  ): Promise<ProveResult> {
    const call = { kind: 'prove' as const, circuit, input, areaAt: 0 };
    let queueMs = 0;
    let area: Region | undefined;
    const { proof, publicSignals, ...timings } = await runUntilReleased(this.#threads, call, {
      signal,
      timeoutMs,
      onEvent: onStage,
      // Allocate the proof area only when the call starts, so that waiting calls take no memory.
      onStart: (waitedMs) => {
        queueMs = waitedMs;
        area = this.#host.allocateArea(circuit.prepared.proof.bytes);
        call.areaAt = area.at;
      },
    }).finally(() => area && this.#host.freeArea(area));
    return { proof, publicSignals, backend: 'wasm', timings: { queueMs, ...timings } };
  }

  async *proveBatch(
    circuit: SharedCircuit,
    inputs: Iterable<BatchInput>,
    { signal }: BatchOptions,
  ): AsyncGenerator<BatchItem, void> {
    const use = this.acquireKey(circuit);
    this.#active += 1;
    try {
      const key = await unlessAborted(use.ready, signal);
      yield* new BatchRun({ threads: this.#threads, host: this.#host, circuit, key, signal }, inputs).items();
    } finally {
      this.#active -= 1;
      await use.release();
    }
  }
}
