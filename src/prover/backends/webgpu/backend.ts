/**
 * The `webgpu` backend: sends every proof to the GPU, in groups (see gpu-proving.ts).
 *
 * The backend does not start without a GPU. If the GPU fails later, the backend warns, and the `wasm` backend finishes
 * the batch. The `wasm` backend also loads and validates the proving keys.
 */
import { LRUCache } from 'lru-cache';
import { type ErrorCode, invariant, messageOf, timerMs, ZkraftError } from '../../../common/index.ts';
import { throwIfAborted, timeoutError } from '../../threads/executor.ts';
import type { BatchItem, BatchOptions, ProveResult, WarmOptions } from '../../types.ts';
import {
  type Backend,
  type BackendContext,
  type BatchInput,
  type ProverSettings,
  readNext,
  type TimedProveOptions,
} from '../backend.ts';
import type { ProofInput } from '../proof-steps.ts';
import type { SharedCircuit } from '../shared-circuits.ts';
import { create as createWasmBackend, type WasmBackend } from '../wasm/backend.ts';
import type { LoadedCircuit } from '../wasm/index.ts';
import type { AssistedCalls } from './assist-calls.ts';
import { type ComputeMsms, computeMsmsIn, proveWithGpu } from './gpu-proving.ts';
import { GpuHost } from './host/index.ts';

/** Maximum number of proofs in a group, chosen to saturate the device without delaying results for long. */
const GROUP_ITEMS_MAX = 128;
/** Maximum total size in bytes of the witnesses of a group. */
const GROUP_WITNESS_BYTES_MAX = 32 * 2 ** 20;
/** Number of groups in progress. The threads generate the witnesses of one while the GPU works on the other. */
const GROUPS_RUNNING = 2;
/** Failures after which the next batch tries the GPU again. Any other failure excludes the circuit from the GPU. */
const TRANSIENT_ERRORS: ReadonlySet<ErrorCode> = new Set(['prover_crashed', 'prover_timeout', 'overloaded']);
const EXCLUDED_CIRCUITS_MAX = 1_024;

export async function describe(settings: ProverSettings): Promise<string> {
  await using gpu = await openGpu(settings);
  return `${gpu.device}; used only on request`;
}

export async function create(context: BackendContext<AssistedCalls>): Promise<Backend> {
  const { settings } = context;
  const cpu = await createWasmBackend(context);
  const gpu = await openGpu(settings).catch((cause: unknown) => {
    const text = `backend webgpu cannot run here: ${messageOf(cause)}`;
    throw new ZkraftError('backend_unavailable', text, { field: 'backend', cause });
  });
  const device = { name: gpu.device, computeMsms: computeMsmsIn(gpu), close: () => gpu.close() };
  return new WebGpuBackend(device, cpu, context, settings.onWarning);
}

/** Starts the GPU process and waits until it has opened a device. */
async function openGpu({ gpuAdapter, onWarning }: ProverSettings): Promise<GpuHost> {
  const gpu = new GpuHost({ adapter: gpuAdapter || undefined, onWarning });
  try {
    await gpu.run('report', null);
    return gpu;
  } catch (error) {
    await gpu.close();
    throw error;
  }
}

/** The GPU as the backend uses it. */
export interface MsmDevice {
  readonly name: string | undefined;
  readonly computeMsms: ComputeMsms;
  close(): Promise<void>;
}

/** The state that the groups of one batch share. */
interface Batch {
  readonly circuit: LoadedCircuit;
  readonly signal: AbortSignal;
  /** True once a group has failed as a whole. The batch then starts no further group. */
  hasFailed: boolean;
}

export class WebGpuBackend implements Backend {
  readonly verifiesProofs = true;
  readonly #gpu: MsmDevice;
  readonly #cpu: WasmBackend;
  readonly #context: Pick<BackendContext<AssistedCalls>, 'threads' | 'scheduler'>;
  readonly #onWarning: (message: string) => void;
  /** Digests of the circuits that the GPU cannot prove, for example because the key does not fit in its memory. */
  readonly #excluded = new LRUCache<string, true>({ max: EXCLUDED_CIRCUITS_MAX });
  #hasMiscalculated = false;

  constructor(
    gpu: MsmDevice,
    cpu: WasmBackend,
    context: Pick<BackendContext<AssistedCalls>, 'threads' | 'scheduler'>,
    onWarning = (message: string): void => process.emitWarning(message),
  ) {
    this.#gpu = gpu;
    this.#cpu = cpu;
    this.#context = context;
    this.#onWarning = onWarning;
  }

  get device(): string | undefined {
    return this.#gpu.name;
  }

  get loadedCircuits(): readonly string[] {
    return this.#cpu.loadedCircuits;
  }

  /** Builds no precomputed tables for the CPU, which proves only after a failure. */
  warm(circuit: SharedCircuit, options: WarmOptions): Promise<void> {
    return this.#cpu.warm(circuit, { ...options, precompute: false });
  }

  /** Runs a single proof as a batch of one item. */
  async prove(circuit: SharedCircuit, input: ProofInput, options: TimedProveOptions): Promise<ProveResult> {
    if (!this.#usesGpu(circuit)) return await this.#cpu.prove(circuit, input, options);
    const { signal, timeoutMs } = options;
    await this.#validateKey(circuit, options);
    const timeout = new AbortController();
    const timer = setTimeout(() => timeout.abort(), timerMs(timeoutMs));
    try {
      options.onStage?.('prove');
      for await (const item of this.proveBatch(circuit, [input], { signal: eitherSignal(timeout.signal, signal) })) {
        if ('error' in item) throw item.error;
        return item.result;
      }
    } catch (error) {
      if (!timeout.signal.aborted || signal?.aborted) throw error;
      throw timeoutError(timeoutMs);
    } finally {
      clearTimeout(timer);
    }
    invariant(false, 'a one-item batch must produce a result');
  }

  async *proveBatch(
    circuit: SharedCircuit,
    inputs: Iterable<BatchInput>,
    options: BatchOptions,
  ): AsyncGenerator<BatchItem, void> {
    const iterator = inputs[Symbol.iterator]();
    const stop = new AbortController();
    const signal = eitherSignal(stop.signal, options.signal);
    try {
      const prepared = await this.#validateKey(circuit, { signal });
      const batch: Batch = { circuit: { ...circuit, prepared }, signal, hasFailed: false };
      const groupItems = Math.min(GROUP_ITEMS_MAX, Math.floor(GROUP_WITNESS_BYTES_MAX / (32 * prepared.wires)) || 1);
      const running: Promise<(ProveResult | ZkraftError)[]>[] = [];
      let [position, itemsRead, isAllRead] = [0, 0, false];
      for (;;) {
        while (running.length < GROUPS_RUNNING && !isAllRead && !batch.hasFailed && this.#usesGpu(circuit)) {
          const group = readNext(iterator, groupItems);
          isAllRead = group.length < groupItems;
          for (const i of group.keys()) options.onItemStart?.(itemsRead + i);
          itemsRead += group.length;
          running.push(this.#proveGroup(batch, group));
          // Prevent an unhandled rejection. The error is thrown below, in the group's turn.
          running.at(-1)?.catch(() => {});
        }
        const oldest = running.shift();
        if (oldest === undefined) break;
        for (const outcome of await oldest) {
          throwIfAborted(signal);
          yield outcome instanceof ZkraftError ? { position, error: outcome } : { position, result: outcome };
          position += 1;
        }
      }
      if (isAllRead) return;
      const onItemStart = (offset: number) => options.onItemStart?.(position + offset);
      for await (const item of this.#cpu.proveBatch(
        circuit,
        { [Symbol.iterator]: () => iterator },
        { ...options, onItemStart },
      )) {
        yield { ...item, position: position + item.position };
      }
    } finally {
      stop.abort();
    }
  }

  /** The threads need only the validated header, so the key may be evicted, or its memory replaced, during a batch. */
  #validateKey(circuit: SharedCircuit, options: WarmOptions): Promise<LoadedCircuit['prepared']> {
    return this.#cpu.withKey(circuit, options, async (loading) => (await loading).circuit);
  }

  #usesGpu({ digest }: SharedCircuit): boolean {
    return !this.#hasMiscalculated && !this.#excluded.has(digest);
  }

  /** Proves a group on the GPU. The CPU proves the items for which the GPU gave no valid proof. */
  async #proveGroup(batch: Batch, group: readonly BatchInput[]): Promise<(ProveResult | ZkraftError)[]> {
    const { circuit, signal } = batch;
    const inputs = group.filter((input): input is ProofInput => !(input instanceof ZkraftError));
    const context = { ...this.#context, circuit, signal, computeMsms: this.#computeMsms };
    const fromGpu = await proveWithGpu(context, inputs).catch(() => {
      throwIfAborted(signal);
      batch.hasFailed = true;
      return undefined;
    });
    const unproved = inputs.filter((_, i) => fromGpu?.[i] === undefined);
    const fromCpu: (ProveResult | ZkraftError)[] = [];
    for await (const item of unproved.length === 0 ? [] : this.#cpu.proveBatch(circuit, unproved, { signal })) {
      fromCpu.push('error' in item ? item.error : item.result);
      // The GPU's proof was invalid, but the input has a valid proof.
      if (fromGpu !== undefined && 'result' in item) this.#stopUsingGpu();
    }
    return group.map((input) =>
      input instanceof ZkraftError ? input : (fromGpu?.shift() ?? (fromCpu.shift() as ProveResult | ZkraftError)),
    );
  }

  /** Computes MSMs on the GPU, and reports a failure. */
  readonly #computeMsms: ComputeMsms = async (circuit, witnesses, count, signal) => {
    try {
      return await this.#gpu.computeMsms(circuit, witnesses, count, signal);
    } catch (thrown) {
      const { code, message } = ZkraftError.from(thrown);
      if (signal.aborted || code === 'shutting_down') throw thrown;
      const isTransient = TRANSIENT_ERRORS.has(code);
      if (!isTransient) this.#excluded.set(circuit.digest, true);
      const remedy = isTransient ? 'finish the work' : 'prove this circuit from now on';
      this.#onWarning(`GPU proving failed for ${circuit.circuitId}: ${message}; the CPU threads ${remedy}`);
      throw thrown;
    }
  };

  #stopUsingGpu(): void {
    if (this.#hasMiscalculated) return;
    this.#hasMiscalculated = true;
    this.#onWarning('the GPU computed an incorrect result, so the CPU threads prove from now on; update its driver');
  }

  close(): Promise<void> {
    return this.#gpu.close();
  }
}

const eitherSignal = (own: AbortSignal, given: AbortSignal | undefined): AbortSignal =>
  given === undefined ? own : AbortSignal.any([own, given]);
