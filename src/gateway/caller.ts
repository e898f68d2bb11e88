/** Who has sent a request, and the checks on the caller that several groups of routes share. */
import type { FastifyRequest } from 'fastify';
import { ZkraftError } from '../common/index.ts';
import type { AuditContext, CircuitName } from '../store/index.ts';

export const actorOf = ({ owner, id, keyId }: FastifyRequest): AuditContext => ({ actor: owner, requestId: id, keyId });

export const BUILT_IN_NOTE = 'A built-in circuit needs the admin scope instead.';

/** Throws `forbidden` if the circuit is built in and the caller is not an administrator. */
export function checkMayChange(request: FastifyRequest, { owner, circuitId }: CircuitName): void {
  if (owner !== undefined || request.isAdmin) return;
  throw new ZkraftError(
    'forbidden',
    `changing the built-in circuit ${circuitId} requires an API key with the scope admin`,
    { remedy: 'create one with zkraft admin keys create --owner OWNER --scopes admin' },
  );
}

/**
 * Rejects a request with several Idempotency-Key headers, because Node.js would join their values into a key that the
 * client did not send.
 */
export function checkIdempotencyKey(request: FastifyRequest): void {
  if ((request.raw.headersDistinct['idempotency-key']?.length ?? 0) <= 1) return;
  throw new ZkraftError('invalid_idempotency_key', 'the Idempotency-Key header must be sent only once', {
    field: 'Idempotency-Key',
  });
}
