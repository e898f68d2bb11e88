/** Derives the pools from the invitations and the joined workers. PostgreSQL also keeps the pools that have neither. */
import type { WorkerLimits } from '../../common/index.ts';
import { invitationOf, isObsolete } from './joining.ts';
import type { CoordinatorState } from './model.ts';

/** Returns, by pool, the limits of its usable invitations and of its workers whose certificates are valid. */
export function offersByPool(state: CoordinatorState, nowMs: number): Map<string, WorkerLimits[]> {
  const pools = new Map<string, WorkerLimits[]>();
  const add = (limits: WorkerLimits | undefined): void => {
    if (limits?.pool === undefined) return;
    const offers = pools.get(limits.pool) ?? [];
    offers.push(limits);
    pools.set(limits.pool, offers);
  };
  for (const invitation of state.invitations.values()) if (!isObsolete(invitation, nowMs)) add(invitation.limits);
  for (const [id, { limits, expiresAtMs }] of state.joined)
    if (expiresAtMs > nowMs || state.workers.has(id)) add(limits);
  return pools;
}

/** Puts the Helm chart's workers into their pools. Before `POOLS_VERSION`, those served only autoscaling. */
export function adoptChartPools(state: CoordinatorState): void {
  for (const [hash, invitation] of state.invitations) {
    const pool = invitation.pool?.name;
    if (pool !== undefined) state.invitations.set(hash, { ...invitation, limits: { ...invitation.limits, pool } });
  }
  for (const [id, joined] of state.joined) {
    const pool = invitationOf(state, id)?.pool?.name;
    if (pool === undefined) continue;
    state.joined.set(id, { ...joined, limits: { ...joined.limits, pool } });
    const worker = state.workers.get(id);
    if (worker !== undefined) worker.pool = pool;
  }
}
