/** The first stage of an append: hashes the complete blocks among the new leaves while later leaves are being read. */
import { ELEMENT_BYTES, untilAborted, ZkraftError } from '../../common/core/index.ts';
import type { NodeRun } from './hash-calls.ts';
import { BLOCK_LEAVES } from './pages.ts';
import type { TreeHasher } from './tree-hasher.ts';

/** Number of unfinished blocks per thread above which `add` waits, so that leaves are not read too far ahead. */
const WAITING_MAX = 2;

/** The interface shared by the CPU and GPU block hashers. An instance serves one append. */
export interface BlockHasher {
  readonly backend: 'wasm' | 'webgpu';
  /** Submits 4,096 big-endian leaves, and waits until there is capacity for more. */
  add(leaves: Uint8Array): Promise<void>;
  /** Returns the encoded blocks in the order of submission. */
  finish(): Promise<Uint8Array[]>;
  close?(): Promise<void>;
}

export class CpuBlockHasher implements BlockHasher {
  readonly backend = 'wasm';
  readonly #hasher: TreeHasher;
  readonly #onHashed: ((blocks: number) => void) | undefined;
  readonly #running: Promise<Uint8Array>[] = [];
  readonly #blocks: Uint8Array[] = [];

  /** `onHashed` receives the number of blocks hashed so far. */
  constructor(hasher: TreeHasher, onHashed?: (blocks: number) => void) {
    this.#hasher = hasher;
    this.#onHashed = onHashed;
  }

  async add(leaves: Uint8Array): Promise<void> {
    const block = this.#hasher.run({ kind: 'block', leaves });
    // If the call fails, `#drain` rejects with the error later, unless the append has already ended.
    block.catch(() => {});
    this.#running.push(block);
    await this.#drain(WAITING_MAX * this.#hasher.threads);
  }

  async finish(): Promise<Uint8Array[]> {
    await this.#drain(0);
    return this.#blocks;
  }

  async #drain(runningMax: number): Promise<void> {
    while (this.#running.length > runningMax) {
      this.#blocks.push(await (this.#running.shift() as Promise<Uint8Array>));
      this.#onHashed?.(this.#blocks.length);
    }
  }
}

/** Appended leaves whose complete blocks have been hashed. */
export interface HashedLeaves {
  /** Number of leaves in the tree after the append. */
  readonly size: number;
  readonly blocks: readonly Uint8Array[];
  /** The leaves before the first complete block and after the last one. */
  readonly runs: readonly NodeRun[];
}

/** Returns the number of leaves from position `size` to the next block boundary. */
export const leavesToBoundary = (size: number): number => BLOCK_LEAVES - (size % BLOCK_LEAVES);

/**
 * Hashes the complete blocks among the leaves that are appended at position `start`. `pieces` must yield the big-endian
 * leaves, split at block boundaries.
 */
export async function hashBlocks(
  start: number,
  pieces: AsyncGenerator<Uint8Array, void>,
  hasher: BlockHasher,
  signal: AbortSignal | undefined,
): Promise<HashedLeaves> {
  const runs: NodeRun[] = [];
  try {
    for (let size = start; ; ) {
      const piece = await unlessCancelled(() => pieces.next(), signal);
      if (piece.done) return { size, runs, blocks: await unlessCancelled(() => hasher.finish(), signal) };
      const count = piece.value.length / ELEMENT_BYTES;
      if (count === BLOCK_LEAVES) await unlessCancelled(() => hasher.add(piece.value), signal);
      else runs.push({ height: 0, start: size, nodes: piece.value });
      size += count;
    }
  } finally {
    // Do not await the generator's cleanup, because the generator may be blocked on input that never arrives.
    pieces.return().catch(() => {});
    await hasher.close?.();
  }
}

export const cancelled = (): ZkraftError => new ZkraftError('cancelled', 'building the tree was cancelled');

/** Returns the result of `step`. If `signal` is aborted, rejects with `cancelled` without waiting for `step`. */
export function unlessCancelled<T>(step: () => Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  return signal?.aborted ? Promise.reject(cancelled()) : untilAborted(step(), signal, cancelled);
}
