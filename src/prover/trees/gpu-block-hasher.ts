/**
 * Hashes complete Merkle tree blocks on the GPU, collecting the next batch while the current one runs.
 *
 * For each batch, the CPU recomputes the hashes from one random leaf to the root of its block. After a mismatch or a
 * GPU failure, `onFallback` is called and the CPU hashes all blocks, including those that the GPU had completed.
 */
import { randomInt } from 'node:crypto';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { ELEMENT_BYTES, fromBytesBE, ZkraftError } from '../../common/core/index.ts';
import { GpuHost } from '../backends/webgpu/host/index.ts';
import { ExchangeFile, levelAt } from '../backends/webgpu/tree/exchange-file.ts';
import { type BlockHasher, CpuBlockHasher, cancelled } from './block-hasher.ts';
import { pathIn } from './paged-tree.ts';
import { BLOCK_HEIGHT, BLOCK_LEAVES, encodeBlock, pagesOfBlock, rootOfBlock, swapByteOrder } from './pages.ts';
import { treeShape } from './shape.ts';
import type { TreeHasher } from './tree-hasher.ts';

/** Maximum number of blocks per GPU call. */
const BATCH_BLOCKS = 64;

export interface GpuOptions {
  /**
   * With `webgpu`, a GPU hashes the complete blocks of 4,096 leaves, and the CPU hashes all other nodes. With `wasm` and
   * `auto` (the default), the CPU hashes everything.
   * @experimental
   */
  readonly backend?: 'auto' | 'wasm' | 'webgpu';
  /**
   * The GPU process for `webgpu`, which the caller must close. By default, each build or append starts its own.
   * @internal
   */
  readonly gpu?: GpuHost;
  /**
   * Called when hashing falls back to the CPU because the GPU failed or returned a wrong result.
   * @experimental
   */
  readonly onFallback?: (reason: ZkraftError) => void;
  /** Aborting this signal stops the build or append, which then rejects with `cancelled`. */
  readonly signal?: AbortSignal | undefined;
}

/**
 * Creates the CPU or GPU block hasher. `onHashed` receives the number of blocks hashed so far. Rejects with
 * `cancelled` if the signal is aborted, and with `backend_unavailable` if a required GPU is missing.
 */
export async function createBlockHasher(
  hasher: TreeHasher,
  onHashed: (blocks: number) => void,
  options: GpuOptions,
): Promise<BlockHasher> {
  const { backend, gpu, signal } = options;
  if (backend !== 'webgpu') return new CpuBlockHasher(hasher, onHashed);
  const host = gpu ?? new GpuHost();
  try {
    await host.run('report', null, { signal });
  } catch (error) {
    if (gpu === undefined) await host.close();
    throw signal?.aborted ? cancelled() : error;
  }
  return new GpuBlockHasher(host, hasher, onHashed, options);
}

class GpuBlockHasher implements BlockHasher {
  readonly #gpu: GpuHost;
  readonly #hasher: TreeHasher;
  readonly #onHashed: (blocks: number) => void;
  readonly #options: GpuOptions;
  readonly #stop = new AbortController();
  /** The leaves of all blocks, kept so that the CPU can hash them if the GPU fails. */
  readonly #leaves: Uint8Array[] = [];
  readonly #blocks: Uint8Array[] = [];
  #file: ExchangeFile | undefined;
  #running: Promise<void> = Promise.resolve();
  /** The hasher that has replaced the GPU, if any. */
  #cpu: CpuBlockHasher | undefined;

  constructor(gpu: GpuHost, hasher: TreeHasher, onHashed: (blocks: number) => void, options: GpuOptions) {
    this.#gpu = gpu;
    this.#hasher = hasher;
    this.#onHashed = onHashed;
    this.#options = options;
  }

  get backend(): 'wasm' | 'webgpu' {
    return this.#blocks.length === 0 ? 'wasm' : 'webgpu';
  }

  async add(leaves: Uint8Array): Promise<void> {
    this.#leaves.push(leaves);
    if (this.#leaves.length % BATCH_BLOCKS === 0) await this.#startBatch();
  }

  async finish(): Promise<Uint8Array[]> {
    await this.#startBatch();
    await this.#running;
    return (await this.#cpu?.finish()) ?? this.#blocks;
  }

  async close(): Promise<void> {
    this.#stop.abort();
    await this.#running.catch(() => {});
    this.#file?.close();
    if (this.#options.gpu === undefined) await this.#gpu.close();
  }

  async #startBatch(): Promise<void> {
    await this.#running;
    if (this.#stop.signal.aborted) return;
    this.#running = this.#hashPending();
    // If the batch fails, the next call of `#startBatch` or `finish` rejects with the error.
    this.#running.catch(() => {});
  }

  async #hashPending(): Promise<void> {
    if (this.#cpu === undefined && (await this.#tryGpu(this.#leaves.slice(this.#blocks.length)))) {
      this.#onHashed(this.#blocks.length);
      return;
    }
    this.#cpu ??= new CpuBlockHasher(this.#hasher, this.#onHashed);
    this.#blocks.length = 0;
    for (const leaves of this.#leaves.splice(0)) {
      if (!this.#stop.signal.aborted) await this.#cpu.add(leaves);
    }
  }

  /** Hashes a batch on the GPU. Returns false if the CPU must take over. */
  async #tryGpu(batch: readonly Uint8Array[]): Promise<boolean> {
    if (batch.length === 0) return true;
    const { signal } = this.#stop;
    try {
      await this.#hash(batch);
      await this.#checkPath(this.#blocks.at(-1 - randomInt(batch.length)) as Uint8Array);
      return true;
    } catch (error) {
      if (!signal.aborted) this.#options.onFallback?.(ZkraftError.from(error));
      return false;
    }
  }

  async #hash(batch: readonly Uint8Array[]): Promise<void> {
    this.#file ??= new ExchangeFile();
    const file = this.#file;
    for (const [i, leaves] of batch.entries()) {
      file.write(swapByteOrder(leaves), i * BLOCK_LEAVES);
      await nextTurn();
    }
    const count = batch.length * BLOCK_LEAVES;
    const args = { path: file.path, count, heights: BLOCK_HEIGHT };
    await this.#gpu.run('hash-blocks', args, { signal: this.#stop.signal });
    for (let i = 0; i < batch.length; i++) {
      const levels = Array.from({ length: BLOCK_HEIGHT + 1 }, (_, height) => {
        const width = BLOCK_LEAVES >> height;
        const level = new Uint8Array(width * ELEMENT_BYTES);
        file.read(level, levelAt(count, height) + i * width);
        return level;
      });
      this.#blocks.push(encodeBlock(levels));
      await nextTurn();
    }
  }

  /** Recomputes the path of a random leaf on the CPU. Rejects with `backend_unavailable` on a mismatch. */
  async #checkPath(block: Uint8Array): Promise<void> {
    const root = fromBytesBE(rootOfBlock(block));
    const state = { shape: treeShape({ depth: BLOCK_HEIGHT }), size: BLOCK_LEAVES, root };
    const path = pathIn(state, new Map(pagesOfBlock(block, 0)), [], randomInt(BLOCK_LEAVES));
    if ((await this.#hasher.rootOf(path)) === root) return;
    const text = 'the GPU computed an incorrect hash';
    const remedy = 'update its driver or use the wasm backend';
    throw new ZkraftError('backend_unavailable', text, { field: 'backend', remedy });
  }
}
