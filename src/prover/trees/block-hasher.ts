/** The first stage of an append: hashes the complete blocks among the new leaves while later leaves are being read. */
import { ELEMENT_BYTES, untilAborted, ZkraftError } from '../../common/core/index.ts';
import type { NodeRun } from './hash-calls.ts';
import { BLOCK_LEAVES } from './pages.ts';
import type { TreeHasher } from './tree-hasher.ts';

/** Number of unfinished blocks per thread above which reading waits, so that leaves are not read too far ahead. */
const WAITING_MAX = 2;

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
 * leaves, split at block boundaries. `onHashed` receives the number of blocks hashed so far.
 */
export async function hashBlocks(
  start: number,
  pieces: AsyncGenerator<Uint8Array, void>,
  hasher: TreeHasher,
  signal: AbortSignal | undefined,
  onHashed?: (blocks: number) => void,
): Promise<HashedLeaves> {
  const runs: NodeRun[] = [];
  const running: Promise<Uint8Array>[] = [];
  const blocks: Uint8Array[] = [];
  const drain = async (runningMax: number): Promise<void> => {
    while (running.length > runningMax) {
      blocks.push(await (running.shift() as Promise<Uint8Array>));
      onHashed?.(blocks.length);
    }
  };
  const addBlock = (leaves: Uint8Array): Promise<void> => {
    const block = hasher.run({ kind: 'block', leaves });
    // If the call fails, `drain` rejects with the error later, unless the append has already ended.
    block.catch(() => {});
    running.push(block);
    return drain(WAITING_MAX * hasher.threads);
  };
  try {
    for (let size = start; ; ) {
      const piece = await unlessCancelled(() => pieces.next(), signal);
      if (piece.done) {
        await unlessCancelled(() => drain(0), signal);
        return { size, runs, blocks };
      }
      const count = piece.value.length / ELEMENT_BYTES;
      if (count === BLOCK_LEAVES) await unlessCancelled(() => addBlock(piece.value), signal);
      else runs.push({ height: 0, start: size, nodes: piece.value });
      size += count;
    }
  } finally {
    // Do not await the generator's cleanup, because the generator may be blocked on input that never arrives.
    pieces.return().catch(() => {});
  }
}

const cancelled = (): ZkraftError => new ZkraftError('cancelled', 'building the tree was cancelled');

/** Returns the result of `step`. If `signal` is aborted, rejects with `cancelled` without waiting for `step`. */
export function unlessCancelled<T>(step: () => Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  return signal?.aborted ? Promise.reject(cancelled()) : untilAborted(step(), signal, cancelled);
}
