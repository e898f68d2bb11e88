/**
 * Hashes Merkle trees level by level in the GPU process. The number of hashes per GPU submission starts small and
 * adapts to the measured throughput.
 */

import { closeSync, openSync } from 'node:fs';
import { ZkraftError } from '../../../../common/core/index.ts';
import { wordsOf } from '../device/elements.ts';
import { type Dispatch, type Gpu, type Kernel, tune } from '../device/index.ts';
import { hashesShader, hashParameters, type LimbBits } from '../wgsl/index.ts';
import { levelAt, readNodes, writeNodes } from './exchange-file.ts';

/** Target duration of a GPU submission. The target is short because a submission cannot be cancelled. */
const RUN_MS = 100;
const HASHES_FIRST = 256;
/** Maximum factor by which the number of hashes grows from one GPU submission to the next. */
const GROWTH_MAX = 8;
const NODE_BYTES = 32;

export interface LevelsSpec {
  /** Number of leaves, a multiple of 2^heights. */
  readonly count: number;
  readonly heights: number;
}

export class GpuTreeHasher {
  readonly #gpu: Gpu;
  readonly #kernel: Kernel;
  readonly #parameters: GPUBuffer;
  /** Number of hashes in the next submission. */
  #hashesPerRun = HASHES_FIRST;
  #hashesPerSecond = 0;

  /** Compiles the Poseidon shader, which can take seconds. By default, `tune` selects `limbBits`. */
  static async create(gpu: Gpu, limbBits?: LimbBits): Promise<GpuTreeHasher> {
    const bits = limbBits ?? (await tune(gpu)).limbBits;
    const kernel = await gpu.kernel(hashesShader(bits));
    const hasher = new GpuTreeHasher(gpu, kernel, gpu.buffer(wordsOf(hashParameters(bits))));
    // Warm up the kernel. Some drivers compile on first use, which would distort the throughput estimate.
    const nodes = gpu.buffer(3 * NODE_BYTES);
    await gpu.run([hasher.#hashes(nodes, 1, 0, 2)]);
    nodes.destroy();
    return hasher;
  }

  private constructor(gpu: Gpu, kernel: Kernel, parameters: GPUBuffer) {
    this.#gpu = gpu;
    this.#kernel = kernel;
    this.#parameters = parameters;
  }

  /** Hashes per second in the last GPU submission that used its whole budget of hashes, or 0 if there has been none. */
  get hashesPerSecond(): number {
    return this.#hashesPerSecond;
  }

  /**
   * Hashes `leaves` and returns the `spec.heights` tree levels above them, lowest first, in an array of `spec.count`
   * 32-byte nodes. Rejects with `cancelled` if `signal` is aborted.
   */
  async levels(leaves: Uint8Array, spec: LevelsSpec, signal?: AbortSignal): Promise<Uint8Array> {
    const { count } = spec;
    const nodes = this.#gpu.buffer(2 * count * NODE_BYTES);
    try {
      this.#gpu.write(nodes, leaves);
      await this.#hashAll(nodes, spec, signal);
      return await this.#gpu.read(nodes, count * NODE_BYTES);
    } finally {
      this.#gpu.wipe([nodes]);
      nodes.destroy();
    }
  }

  async #hashAll(nodes: GPUBuffer, { count, heights }: LevelsSpec, signal?: AbortSignal): Promise<void> {
    let dispatches: Dispatch[] = [];
    let budget = this.#hashesPerRun;
    for (let height = 1; height <= heights; height++) {
      const nodeCount = count / 2 ** height;
      const below = levelAt(count, height - 1);
      const above = levelAt(count, height);
      for (let done = 0; done < nodeCount; ) {
        const chunk = Math.min(budget, nodeCount - done);
        dispatches.push(this.#hashes(nodes, chunk, below + 2 * done, above + done));
        done += chunk;
        budget -= chunk;
        if (budget > 0) continue;
        await this.#run(dispatches, signal);
        dispatches = [];
        budget = this.#hashesPerRun;
      }
    }
    if (dispatches.length > 0) await this.#run(dispatches, signal);
  }

  #hashes(nodes: GPUBuffer, count: number, below: number, above: number): Dispatch {
    const buffers = [this.#parameters, nodes];
    return { kernel: this.#kernel, buffers, threads: count, numbers: [count, below, above] };
  }

  async #run(dispatches: readonly Dispatch[], signal: AbortSignal | undefined): Promise<void> {
    if (signal?.aborted) throw new ZkraftError('cancelled', 'building the tree was cancelled');
    const startMs = performance.now();
    await this.#gpu.run(dispatches);
    const ms = performance.now() - startMs;
    const hashes = dispatches.reduce((sum, { threads }) => sum + threads, 0);
    // A submission of fewer hashes than planned may not saturate the GPU, so exclude it from the throughput estimate.
    if (hashes < this.#hashesPerRun) return;
    this.#hashesPerSecond = Math.round((hashes * 1000) / ms);
    const next = Math.min(GROWTH_MAX * hashes, Math.floor((hashes * RUN_MS) / ms));
    this.#hashesPerRun = Math.max(HASHES_FIRST, next);
  }
}

export interface HashBlocksArgs extends LevelsSpec {
  /** Path of the `ExchangeFile`. */
  readonly path: string;
}

const hashers = new WeakMap<Gpu, GpuTreeHasher>();

/**
 * Handles a `hash-blocks` call: reads leaves from the exchange file and writes the inner tree nodes to the same file.
 * Returns the GPU's measured throughput in hashes per second.
 */
export async function hashBlocks(
  args: HashBlocksArgs,
  { gpu, signal }: { readonly gpu: Gpu; readonly signal: AbortSignal },
): Promise<number> {
  // The hasher is created in an operation of its own, so that it keeps its buffer if this call fails.
  const hasher = hashers.get(gpu) ?? (await gpu.operation(() => GpuTreeHasher.create(gpu)));
  hashers.set(gpu, hasher);
  const { path, count } = args;
  const file = openSync(path, 'r+');
  try {
    const leaves = new Uint8Array(32 * count);
    readNodes(file, leaves, 0);
    writeNodes(file, await hasher.levels(leaves, args, signal), count);
    return hasher.hashesPerSecond;
  } finally {
    closeSync(file);
  }
}
