/**
 * The `webgpu` backend: the GPU and the threads prove from one queue (see shared-queue.ts).
 *
 * The backend does not start without a GPU. If the GPU fails later, the backend warns, and the threads finish the work.
 * They prove as the `wasm` backend, which also validates the proving keys.
 */
import { AbortScope, invariant, messageOf, ZkraftError } from '../../../common/core/index.ts';
import { timeoutError } from '../../threads/errors.ts';
import { unlessAborted } from '../../threads/executor.ts';
import type { BatchItem, BatchOptions, ProveResult, ProveStage, WarmOptions } from '../../types.ts';
import {
  type Backend,
  type BackendContext,
  type BatchInput,
  ProofTimer,
  type ProverSettings,
  type TimedProveOptions,
} from '../backend.ts';
import type { ProofInput } from '../proof-steps.ts';
import type { SharedCircuit } from '../shared-circuits.ts';
import { create as createWasmBackend, type WasmBackend } from '../wasm/backend.ts';
import type { AssistedCalls } from './assist-calls.ts';
import { explainFailedOpen, substituteWarning } from './device/adapter.ts';
import { deviceOf, type MsmDevice } from './gpu-proving.ts';
import { GpuHost } from './host/index.ts';
import { type QueueContext, SharedQueue } from './shared-queue.ts';

export const provesWithKernels = true;

export async function describe(settings: ProverSettings) {
  await using gpu = await openGpu(settings);
  return { detail: `${gpu.device}; used only on request`, device: gpu.device, isSoftware: gpu.isSoftware };
}

export async function create(context: BackendContext<AssistedCalls>): Promise<Backend> {
  const { settings } = context;
  const cpu = await createWasmBackend(context);
  const gpu = await openGpu(settings).catch((cause: unknown) => {
    settings.gpuOpenSignal?.throwIfAborted();
    const text = `backend webgpu cannot run here: ${messageOf(cause)}`;
    throw new ZkraftError('backend_unavailable', text, {
      field: 'backend',
      cause,
      quotes: cause instanceof ZkraftError ? cause : undefined,
    });
  });
  return new WebGpuBackend(deviceOf(gpu), cpu, context);
}

/** Starts the GPU process and waits until it has opened a device. */
async function openGpu(settings: ProverSettings): Promise<GpuHost> {
  const { onWarning, gpuOpenSignal: signal } = settings;
  const gpu = new GpuHost({
    adapter: settings.gpuAdapter || undefined,
    memoryBytesMax: settings.gpuMemoryBytesMax || undefined,
    form: settings.gpuForm,
    cacheDir: settings.cacheDir,
    onWarning,
    onFailure: settings.onGpuFailure,
    onStep: settings.onGpuStep,
    onProfile: settings.onGpuProfile,
  });
  try {
    const report = await gpu.run('report', null, { signal }).catch((error) => explainFailedOpen(error, signal));
    const warning = onWarning && (await substituteWarning(report));
    if (warning !== undefined) onWarning?.(warning);
    return gpu;
  } catch (error) {
    await gpu.close();
    throw error;
  }
}

export class WebGpuBackend implements Backend {
  readonly verifiesProofs = true;
  readonly #gpu: MsmDevice;
  readonly #cpu: WasmBackend;
  readonly #queue: SharedQueue;
  readonly #isForced: boolean;

  constructor(gpu: MsmDevice, cpu: WasmBackend, context: QueueContext) {
    this.#gpu = gpu;
    this.#cpu = cpu;
    this.#queue = new SharedQueue(gpu, cpu, context);
    this.#isForced = context.settings.forceGpu === true;
  }

  get device(): string | undefined {
    return this.#gpu.name;
  }

  get isSoftware(): boolean | undefined {
    return this.#gpu.isSoftware;
  }

  get gpuFailure(): string | undefined {
    return this.#queue.gpuFailure;
  }

  get loadedCircuits(): readonly string[] {
    return this.#cpu.loadedCircuits;
  }

  get slots(): number {
    return this.#queue.slots;
  }

  get waiting(): number {
    return this.#queue.waiting;
  }

  /** With `precompute: false`, the GPU loads the key in the background. Threads that prove only after a failure get no tables. */
  async warm(circuit: SharedCircuit, options: WarmOptions & { readonly precompute?: boolean }): Promise<void> {
    await this.#cpu.warm(circuit, this.#isForced ? { ...options, precompute: false } : options);
    // Loading a key occupies the GPU, and can evict other keys from it.
    if (options.background) return;
    const warming = this.#queue.warm(circuit);
    if (options.precompute !== false) await unlessAborted(warming, options.signal);
  }

  async prove(circuit: SharedCircuit, input: ProofInput, options: TimedProveOptions): Promise<ProveResult> {
    const { signal, timeoutMs, owner, onStage } = options;
    // The time limit excludes loading the key.
    if (!this.loadedCircuits.includes(circuit.digest))
      await this.#cpu.withKey(circuit, options, (loading) => loading.then(() => {}));
    if (this.#isForced) await unlessAborted(this.#queue.warm(circuit), signal);
    const timeout = new AbortScope(signal);
    const timer = new ProofTimer(timeoutMs, () => timeout.abort());
    timer.enter('waiting');
    // Once the threads have begun, they apply the limit themselves.
    const onThreadStage = (stage: ProveStage): void => {
      timer.stop();
      onStage?.(stage);
    };
    const onItemStart = () => onStage?.('prove');
    const single = { timer, ...options, onStage: onThreadStage };
    try {
      for await (const item of this.#queue.prove(
        circuit,
        [input],
        { signal: timeout.signal, owner, onItemStart },
        single,
      )) {
        if ('error' in item) throw item.error;
        return item.result;
      }
    } catch (error) {
      throw timeout.signal.aborted && !signal?.aborted ? timeoutError(timeoutMs) : error;
    } finally {
      timer.stop();
      timeout.release();
    }
    invariant(false, 'a request with one input must produce an outcome');
  }

  proveBatch(circuit: SharedCircuit, inputs: Iterable<BatchInput>, options: BatchOptions): AsyncIterable<BatchItem> {
    return this.#queue.prove(circuit, inputs, options);
  }

  close(): Promise<void> {
    this.#queue.close();
    return this.#gpu.close();
  }
}
