/** Lists a worker's leases for a registration or heartbeat, and finds those that the response has ended. */
import type { ChunkRemainders, HeldChunks, Lease } from '../../common/rpc/index.ts';

/** Maximum leases or chunks in a list. Coordinators reject messages that list more than 1,024. */
export const LISTED_MAX = 1_000;

export function listChunks(held: readonly Lease[]): HeldChunks {
  const counts = new Map<bigint, number>();
  for (const { epoch } of held) counts.set(epoch, (counts.get(epoch) ?? 0) + 1);
  return { chunks: [...counts].slice(0, LISTED_MAX).map(([epoch, tasks]) => ({ epoch, tasks })) };
}

/** Returns the leases that have ended. `held` are those from which the request was built. */
export function endedLeases(held: readonly Lease[], { chunks }: ChunkRemainders): Lease[] {
  const live = new Map(chunks.map(({ epoch, taskIds }) => [epoch, new Set(taskIds)]));
  return held.filter(({ epoch, taskId }) => live.get(epoch)?.has(taskId) === false);
}
