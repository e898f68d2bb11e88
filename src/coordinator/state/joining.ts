/**
 * The rules for invitations and for the workers that joined with them. Because a use is counted when its entry is
 * applied, neither concurrent requests nor a change of leader can exceed an invitation's limit.
 */
import { invitationName } from '../../common/index.ts';
import type { Command, CommandBody } from './commands.ts';
import {
  type CoordinatorState,
  type Invitation,
  isQuarantined,
  type JoinRejection,
  type StateEvent,
  type Worker,
} from './model.ts';

export const INVITATIONS_MAX = 1_000;
export const JOINED_WORKERS_MAX = 10_000;
/** An ephemeral invitation is quarantined when this many of its workers send invalid proofs within the window. */
const BAD_WORKERS = { max: 5, windowMs: 86_400_000 };

type Join = Extract<CommandBody, { kind: 'worker_joined' }>;
type Offer = Extract<CommandBody, { kind: 'worker_added' }>['worker'];

/** Adds an invitation. Produces no event if the limit is reached. */
export function createInvitation(
  state: CoordinatorState,
  { secretHash, uses, expiresAtMs, limits, isEphemeral, pool }: Extract<Command, { kind: 'invitation_created' }>,
): StateEvent[] {
  // The clock may be wrong, so delete nothing by it until the room is needed.
  if (state.invitations.size >= INVITATIONS_MAX) {
    for (const [hash, other] of state.invitations) if (isObsolete(other, state.nowMs)) cancelInvitation(state, hash);
  }
  if (state.invitations.size >= INVITATIONS_MAX) return [];
  const ephemeral = { places: uses, badWorkersAtMs: [] };
  state.invitations.set(secretHash, {
    usesLeft: uses,
    expiresAtMs,
    ...(limits && { limits }),
    ...(pool && { pool }),
    ...(isEphemeral && { ephemeral }),
  });
  return [{ kind: 'invitation_created' }];
}

/** Returns whether an invitation has expired, and has no ephemeral workers that its cancellation would revoke. */
export const isObsolete = ({ expiresAtMs, usesLeft, ephemeral }: Invitation, nowMs: number): boolean =>
  expiresAtMs !== null && expiresAtMs <= nowMs && usesLeft >= (ephemeral?.places ?? 0);

/** Deletes an invitation. If it is ephemeral, returns the IDs of its workers, which the caller must revoke. */
export function cancelInvitation(state: CoordinatorState, secretHash: string): string[] {
  const workers = state.invitations.get(secretHash)?.ephemeral ? [...state.joined] : [];
  state.invitations.delete(secretHash);
  state.standings.delete(invitationName(secretHash));
  return workers.filter(([, worker]) => worker.secretHash === secretHash).map(([id]) => id);
}

/** Returns the reason why a join cannot succeed at `nowMs`, if there is one. */
export function joinRejection(state: CoordinatorState, join: Join, nowMs: number): JoinRejection | undefined {
  const invitation = state.invitations.get(join.secretHash);
  if (invitation === undefined) return 'unknown';
  if (invitation.expiresAtMs !== null && invitation.expiresAtMs <= nowMs) return 'expired';
  if (earlierJoin(state, join) !== undefined) return undefined;
  if (isQuarantined(state, invitationName(join.secretHash))) return 'quarantined';
  if (invitation.usesLeft === 0) return invitation.ephemeral ? 'occupied' : 'used_up';
  // A worker that did not receive the response to its join may retry with another invitation. Its ID is then already
  // registered with the same key, and does not count as taken.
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
  if (state.joined.size >= JOINED_WORKERS_MAX) {
    for (const [id, other] of state.joined) if (other.expiresAtMs <= state.nowMs) deleteJoined(state, id);
  }
  if (state.joined.size >= JOINED_WORKERS_MAX) return [{ kind: 'join_rejected', reason: 'full' }];
  deleteJoined(state, join.workerId);
  invitation.usesLeft -= 1;
  const { limits } = invitation;
  state.joined.set(join.workerId, { secretHash, keyFingerprint, expiresAtMs, ...(limits && { limits }) });
  return [{ kind: 'certificate_granted', workerId: join.workerId }];
}

/**
 * Applies the limits of a worker's invitation to what the worker offers. A slot holds a whole chunk, so chunks are
 * shortened until full slots cannot exceed the limit on tasks.
 */
export function limitWorker(
  state: CoordinatorState,
  offer: Offer,
): Offer & Pick<Worker, 'owners' | 'pool' | 'isPoolOnly'> {
  const {
    owners,
    pool,
    isPoolOnly,
    slots: tasksMax = Number.POSITIVE_INFINITY,
  } = state.joined.get(offer.id)?.limits ?? {};
  const slots = Math.min(offer.slots, tasksMax);
  const chunkMax = Math.min(offer.chunkMax, Math.floor(tasksMax / slots));
  return {
    ...offer,
    slots,
    chunkMax,
    ...(owners && { owners }),
    ...(pool && { pool }),
    ...(isPoolOnly && { isPoolOnly }),
  };
}

/** Records the expiry time of a new certificate. Produces no event if the worker has been revoked. */
export function extendCertificate(state: CoordinatorState, workerId: string, expiresAtMs: number): StateEvent[] {
  const worker = state.joined.get(workerId);
  if (worker === undefined) return [];
  worker.expiresAtMs = Math.max(worker.expiresAtMs, expiresAtMs);
  return [{ kind: 'certificate_granted', workerId }];
}

export const invitationOf = (state: CoordinatorState, workerId: string): Invitation | undefined =>
  state.invitations.get(state.joined.get(workerId)?.secretHash ?? '');

/** Returns whether a worker is forgotten when it leaves or dies. */
export const isForgettable = (state: CoordinatorState, workerId: string): boolean =>
  invitationOf(state, workerId)?.ephemeral !== undefined && !isQuarantined(state, workerId);

/** Deletes a joined worker and its standing, which invalidates all its certificates. */
export function forgetWorker(state: CoordinatorState, workerId: string): StateEvent {
  deleteJoined(state, workerId);
  state.standings.delete(workerId);
  return { kind: 'worker_revoked', workerId };
}

/** Counts a worker's first invalid proof against its ephemeral invitation. Returns the name to quarantine, if any. */
export function countBadWorker(state: CoordinatorState, workerId: string): string | undefined {
  const secretHash = state.joined.get(workerId)?.secretHash ?? '';
  const ephemeral = state.invitations.get(secretHash)?.ephemeral;
  if (ephemeral === undefined) return undefined;
  const recent = ephemeral.badWorkersAtMs.filter((atMs) => Math.abs(state.nowMs - atMs) < BAD_WORKERS.windowMs);
  recent.push(state.nowMs);
  const isAtLimit = recent.length >= BAD_WORKERS.max;
  ephemeral.badWorkersAtMs = isAtLimit ? [] : recent;
  return isAtLimit ? invitationName(secretHash) : undefined;
}

/** Returns the ID of the worker that has already joined with this invitation and key, and may have lost the response. */
function earlierJoin(state: CoordinatorState, { secretHash, keyFingerprint }: Join): string | undefined {
  for (const [id, worker] of state.joined) {
    if (worker.keyFingerprint === keyFingerprint && worker.secretHash === secretHash) return id;
  }
  return undefined;
}

function deleteJoined(state: CoordinatorState, workerId: string): void {
  const invitation = invitationOf(state, workerId);
  if (invitation?.ephemeral) invitation.usesLeft += 1;
  state.joined.delete(workerId);
}

/** Returns how many of the slots that a registered worker offers its invitation allows, with chunks of the same size. */
export function allowedSlots(state: CoordinatorState, { id, chunkMax }: Worker, slots: number): number {
  const tasksMax = state.joined.get(id)?.limits?.slots ?? Number.POSITIVE_INFINITY;
  return Math.min(slots, Math.floor(tasksMax / chunkMax));
}
