/**
 * The rules for invitations and for the workers that joined with them. Because a use is counted when its entry is
 * applied, neither concurrent requests nor a change of leader can exceed an invitation's limit.
 */
import type { Command, CommandBody } from './commands.ts';
import type { CoordinatorState, JoinRejection, StateEvent, Worker } from './model.ts';

export const INVITATIONS_MAX = 1_000;
export const JOINED_WORKERS_MAX = 10_000;

type Join = Extract<CommandBody, { kind: 'worker_joined' }>;
type Offer = Extract<CommandBody, { kind: 'worker_added' }>['worker'];

/** Adds an invitation. Produces no event if the limit is reached. */
export function createInvitation(
  state: CoordinatorState,
  { secretHash, uses, expiresAtMs, limits }: Extract<Command, { kind: 'invitation_created' }>,
): StateEvent[] {
  // The clock may be wrong, so delete nothing by it until the room is needed.
  if (state.invitations.size >= INVITATIONS_MAX) removeExpired(state.invitations, state.nowMs);
  if (state.invitations.size >= INVITATIONS_MAX) return [];
  state.invitations.set(secretHash, { usesLeft: uses, expiresAtMs, ...(limits && { limits }) });
  return [{ kind: 'invitation_created' }];
}

/** Returns the reason why a join cannot succeed at `nowMs`, if there is one. */
export function joinRejection(state: CoordinatorState, join: Join, nowMs: number): JoinRejection | undefined {
  const invitation = state.invitations.get(join.secretHash);
  if (invitation === undefined) return 'unknown';
  if (invitation.expiresAtMs <= nowMs) return 'expired';
  if (earlierJoin(state, join) !== undefined) return undefined;
  if (invitation.usesLeft === 0) return 'used_up';
  // The holder of the ID may have the same key, if it lost the response to a join with another invitation.
  const holder = state.joined.get(join.workerId);
  const isTaken =
    holder === undefined ? state.workers.has(join.workerId) : holder.keyFingerprint !== join.keyFingerprint;
  return isTaken ? 'id_taken' : undefined;
}

export function joinWorker(state: CoordinatorState, join: Join): StateEvent[] {
  const reason = joinRejection(state, join, state.nowMs);
  const invitation = state.invitations.get(join.secretHash);
  if (reason !== undefined || invitation === undefined) return [{ kind: 'join_rejected', reason: reason ?? 'unknown' }];
  const { secretHash, keyFingerprint, expiresAtMs } = join;
  const earlierId = earlierJoin(state, join);
  if (earlierId !== undefined) return extendCertificate(state, earlierId, expiresAtMs);
  // A deleted worker needs a new token, so delete none by the clock until the room is needed.
  if (state.joined.size >= JOINED_WORKERS_MAX) removeExpired(state.joined, state.nowMs);
  if (state.joined.size >= JOINED_WORKERS_MAX) return [{ kind: 'join_rejected', reason: 'full' }];
  invitation.usesLeft -= 1;
  const { limits } = invitation;
  state.joined.set(join.workerId, { secretHash, keyFingerprint, expiresAtMs, ...(limits && { limits }) });
  return [{ kind: 'certificate_granted', workerId: join.workerId }];
}

/**
 * Applies the limits of a worker's invitation to what the worker offers. A slot holds a whole chunk, so chunks are
 * shortened until full slots cannot exceed the limit on tasks.
 */
export function limitWorker(state: CoordinatorState, offer: Offer): Offer & Pick<Worker, 'owners'> {
  const { owners, slots: tasksMax = Number.POSITIVE_INFINITY } = state.joined.get(offer.id)?.limits ?? {};
  const slots = Math.min(offer.slots, tasksMax);
  const chunkMax = Math.min(offer.chunkMax, Math.floor(tasksMax / slots));
  return { ...offer, slots, chunkMax, ...(owners && { owners }) };
}

/** Records the expiry time of a new certificate. Produces no event if the worker has been revoked. */
export function extendCertificate(state: CoordinatorState, workerId: string, expiresAtMs: number): StateEvent[] {
  const worker = state.joined.get(workerId);
  if (worker === undefined) return [];
  worker.expiresAtMs = Math.max(worker.expiresAtMs, expiresAtMs);
  return [{ kind: 'certificate_granted', workerId }];
}

/**
 * Deletes a joined worker, which invalidates all its certificates. Also deletes the worker's invitation, because the
 * worker knows the secret and could otherwise join again with another key.
 */
export function revokeWorker(state: CoordinatorState, workerId: string): StateEvent[] {
  const worker = state.joined.get(workerId);
  if (worker === undefined) return [];
  state.joined.delete(workerId);
  state.standings.delete(workerId);
  state.invitations.delete(worker.secretHash);
  return [{ kind: 'worker_revoked', workerId }];
}

/** Returns the ID of the worker that has already joined with this invitation and key, and may have lost the response. */
function earlierJoin(state: CoordinatorState, { secretHash, keyFingerprint }: Join): string | undefined {
  for (const [id, worker] of state.joined) {
    if (worker.keyFingerprint === keyFingerprint && worker.secretHash === secretHash) return id;
  }
  return undefined;
}

function removeExpired(records: Map<string, { readonly expiresAtMs: number }>, nowMs: number): void {
  for (const [key, { expiresAtMs }] of records) if (expiresAtMs <= nowMs) records.delete(key);
}
