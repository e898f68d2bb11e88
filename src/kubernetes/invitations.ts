/** Keeps a valid join token in the Secret of each worker pool. */
import { randomUUID } from 'node:crypto';
import { encodeJoinToken, invitationId, type Logger, newJoinSecret } from '../common/index.ts';
import { COORDINATORS } from '../deploy/init.ts';
import type { WorkerRequestStore } from '../store/index.ts';
import { offeredMemoryBytes } from '../worker/index.ts';
import type { SecretStore } from './secret-store.ts';

/** A pool as the chart describes it. */
export interface ChartPool {
  readonly name: string;
  /** The pool's Secret, and the entry from which its pods read the token. */
  readonly secret: string;
  readonly key: string;
  readonly threads: number;
  /** The memory limit of a pod, and its `worker.memory_mb` or 0. */
  readonly memoryMiB: number;
  readonly offerMiB: number;
  readonly replicasMax: number;
  /** Empty for shared workers. */
  readonly owners: readonly string[];
  /** Absent unless the workers take only the tasks that name the pool. */
  readonly poolOnly?: true;
}

const MIB = 2 ** 20;

/**
 * Invites each pool whose description has changed, or whose invitation the leader does not have. Cancels a pool's earlier
 * invitations once their last worker has left, and those of a removed pool at once, because the leader would go on counting
 * tasks for it. Leaves the operator's invitations alone, also those for the same pools. Rejects with the errors of `leader` and `secrets`.
 */
export async function reconcileInvitations(
  pools: readonly ChartPool[],
  leader: Pick<WorkerRequestStore, 'send'>,
  secrets: SecretStore,
  logger: Logger,
): Promise<void> {
  const audit = (target: string) => ({ actor: 'helm', requestId: randomUUID(), target });
  const listed = (await leader.send('invitations', {})).filter(({ from_chart }) => from_chart);
  const current = new Set<string | undefined>();
  for (const chartPool of pools) {
    const { name, secret: secretName, key, threads, memoryMiB, offerMiB, replicasMax, owners, poolOnly } = chartPool;
    const stored = await secrets.read(secretName);
    const description = JSON.stringify(chartPool);
    // The leader takes a pool's size from its newest invitation.
    const newestId = listed.findLast(({ pool }) => pool === name)?.id;
    if (stored?.[key] && stored.pool === description && stored.invitation === newestId) {
      current.add(newestId);
      continue;
    }
    const { secret, secretHash } = newJoinSecret();
    const memoryBytes = offeredMemoryBytes(offerMiB * MIB, threads, { memoryBytes: memoryMiB * MIB });
    const limits = { pool: name, ...(owners.length > 0 && { owners }), ...(poolOnly && { isPoolOnly: true }) };
    const { invitation, ...endpoints } = await leader.send(
      'invite',
      {
        secretHash,
        // A stopping pod keeps its place while its replacement starts.
        uses: Math.max(1, 2 * replicasMax),
        ttlMs: null,
        isEphemeral: true,
        // List every coordinator. The default is the current Raft members, and a new cluster may not have added them all yet.
        addresses: COORDINATORS.map((coordinator) => `${coordinator}.coordinators:9090`),
        limits,
        pool: { name, slots: threads, memoryBytes, workersMax: replicasMax },
      },
      { ...audit(invitationId(secretHash)), detail: { pool: name, owners: limits.owners, pool_only: poolOnly } },
    );
    const token = encodeJoinToken({ secret, ...endpoints });
    try {
      await secrets.replace(secretName, { [key]: token, pool: description, invitation: invitation.id });
    } catch (error) {
      // Each further round would otherwise add an invitation, until the cluster's limit is reached.
      await leader.send('uninvite', { invitationId: invitation.id }, audit(invitation.id));
      throw error;
    }
    logger.info({ pool: name, invitation: invitation.id }, 'invited a worker pool');
  }
  for (const { id, pool, workers } of listed) {
    if (current.has(id) || (workers !== 0 && pools.some(({ name }) => name === pool))) continue;
    await leader.send('uninvite', { invitationId: id }, audit(id));
    logger.info({ pool, invitation: id }, 'cancelled an earlier invitation');
  }
}
