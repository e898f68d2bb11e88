/**
 * Divides proofs between the GPU and CPU threads according to the measured time per proof for each circuit.
 *
 * The GPU first gets a few trial items. After that, work is split so that the GPU and the CPU are expected to finish at
 * the same time. A GPU whose share reaches 90% gets the entire batch, because the threads are then busy generating
 * witnesses for the GPU. A GPU whose share is below 1/64 gets nothing.
 */
import { LRUCache } from 'lru-cache';
import { type ErrorCode, ZkraftError } from '../../common/index.ts';
import type { MsmAccelerator } from '../backends/webgpu/gpu-proving.ts';

/**
 * Scheduling mode. `measured` divides work between the GPU and the CPU according to their measured speeds. `all` sends
 * all work to the GPU, for tests and benchmarks.
 */
export type GpuMode = 'measured' | 'all';

const TRIAL_ITEMS = 4;
/**
 * Minimum QAP domain size at which a proof outside a batch may use the GPU in `measured` mode. For smaller circuits,
 * transferring data to and from the GPU takes most of the time.
 */
const SINGLE_PROOF_DOMAIN_MIN = 2 ** 16;
/** Maximum proofs per GPU request, chosen to saturate the device without delaying results for long. */
const ITEMS_MAX = 128;
/** Maximum total size in bytes of the witnesses in one GPU request. */
const WITNESS_BYTES_MAX = 32 * 2 ** 20;
const GPU_ONLY_SHARE = 0.9;
const GPU_SHARE_MIN = 1 / 64;
/** Maximum number of cost records. A circuit has one record for batches and one for single proofs. */
const COSTS_MAX = 1_024;

/** Error codes of temporary failures. These failures do not disable the GPU for the circuit. */
const TRANSIENT_ERRORS: ReadonlySet<ErrorCode> = new Set([
  'prover_aborted',
  'prover_crashed',
  'prover_timeout',
  'shutting_down',
  'overloaded',
]);

const singleProofKey = (digest: string): string => `${digest} single`;

interface Costs {
  gpuMs?: number;
  cpuMs?: number;
}

export class GpuPolicy {
  readonly gpu: MsmAccelerator;
  readonly #mode: GpuMode;
  #isEnabled = true;
  readonly #costs = new LRUCache<string, Costs>({ max: COSTS_MAX });

  constructor(gpu: MsmAccelerator, mode: GpuMode = 'measured') {
    this.gpu = gpu;
    this.#mode = mode;
  }

  /** Permanently stops using the GPU. Called when the GPU has returned a wrong result. */
  disable(): void {
    this.#isEnabled = false;
  }

  /**
   * Stops using the GPU for a circuit after a lasting error, such as a key that does not fit in GPU memory. Ignores
   * transient errors.
   */
  recordFailure(digest: string, thrown: unknown): undefined {
    if (TRANSIENT_ERRORS.has(ZkraftError.from(thrown).code)) return;
    for (const name of [digest, singleProofKey(digest)]) this.recordCost(name, 'gpu', Number.POSITIVE_INFINITY);
  }

  /** Returns the number of waiting items to put in the next GPU request. */
  nextBatchSize(digest: string, waiting: number, wires: number): number {
    const itemsMax = Math.max(1, Math.min(ITEMS_MAX, Math.floor(WITNESS_BYTES_MAX / (32 * wires))));
    const share = this.#gpuShare(digest);
    if (share === undefined) return Math.min(itemsMax, TRIAL_ITEMS);
    if (share < GPU_SHARE_MIN) return 0;
    return Math.min(itemsMax, Math.max(1, Math.round(waiting * share)));
  }

  /** Returns true if CPU threads should also prove items while the GPU works. */
  usesCpu(digest: string): boolean {
    return (this.#gpuShare(digest) ?? 0) < GPU_ONLY_SHARE;
  }

  /**
   * Decides whether a proof outside a batch runs on the GPU. In `measured` mode, only large circuits qualify: the
   * policy tries both the GPU and the CPU, and then uses the faster.
   */
  takesSingleProof(digest: string, domainSize: number): boolean {
    if (!this.#isEnabled) return false;
    if (this.#mode === 'all') return true;
    if (domainSize < SINGLE_PROOF_DOMAIN_MIN) return false;
    if (!this.gpu.isOpen) {
      void this.gpu.open();
      return false;
    }
    const { gpuMs, cpuMs } = this.#costs.get(singleProofKey(digest)) ?? {};
    return gpuMs === undefined || (cpuMs !== undefined && gpuMs < cpuMs);
  }

  /** Records the duration of a proof outside a batch, from witness generation through verification. */
  recordSingleCost(digest: string, device: 'gpu' | 'cpu', ms: number): void {
    this.recordCost(singleProofKey(digest), device, ms);
  }

  /**
   * Updates a device's moving average of the time per proof. For the CPU, the caller must first divide `ms` by the
   * thread count, because the threads prove in parallel.
   */
  recordCost(digest: string, device: 'gpu' | 'cpu', ms: number): void {
    const costs = this.#costs.get(digest) ?? {};
    const key = `${device}Ms` as const;
    const before = costs[key];
    costs[key] = before === undefined ? ms : (before + ms) / 2;
    this.#costs.set(digest, costs);
  }

  #gpuShare(digest: string): number | undefined {
    if (!this.#isEnabled) return 0;
    if (this.#mode === 'all') return 1;
    const { gpuMs, cpuMs } = this.#costs.get(digest) ?? {};
    if (gpuMs === Number.POSITIVE_INFINITY) return 0;
    if (gpuMs === undefined || cpuMs === undefined) return undefined;
    return cpuMs / (cpuMs + gpuMs);
  }
}
