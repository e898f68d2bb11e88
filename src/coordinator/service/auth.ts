/**
 * Authentication of workers by bearer token, worker key and client certificate. Tokens are compared in
 * constant time. Tokens and keys are never logged.
 */
import { timingSafeEqual } from 'node:crypto';
import type { Metadata } from '@grpc/grpc-js';
import { invitationId, sha256, sha256Hex, workerIdPrefix, ZkraftError } from '../../common/index.ts';
import { WORKER_KEY, WORKER_KEY_HEADER } from '../../common/rpc/index.ts';
import { hasRole, ROLES, type SubjectFields } from '../../common/x509/index.ts';
import type { CoordinatorState, Worker } from '../state/index.ts';

/** Returns a function that tells whether a call carries the worker token. If no token is configured, all calls do. */
export function createTokenCheck(workerToken: string | undefined): (metadata: Metadata) => boolean {
  if (workerToken === undefined) return () => true;
  // Compare digests, because timingSafeEqual requires inputs of equal length.
  const expected = sha256(workerToken);
  return (metadata) => {
    const token = bearerToken(metadata);
    return token !== undefined && timingSafeEqual(sha256(token), expected);
  };
}

/** Like `createTokenCheck`, but the returned function throws `unauthenticated` for a call without the token. */
export function createWorkerAuth(workerToken: string | undefined): (metadata: Metadata) => void {
  const hasWorkerToken = createTokenCheck(workerToken);
  return (metadata) => {
    if (hasWorkerToken(metadata)) return;
    throw new ZkraftError('unauthenticated', 'the worker token is missing or incorrect', {
      field: 'authorization',
      remedy: 'set worker.token to the value that the coordinators use',
    });
  };
}

/**
 * Returns the hex SHA-256 of the caller's worker key, a secret that each worker generates for itself. All workers share
 * one bearer token, so the coordinator uses the key to distinguish the workers. Throws `invalid_request` if the key is
 * missing or malformed.
 */
export function workerKeyHash(metadata: Metadata): string {
  const values = metadata.get(WORKER_KEY_HEADER);
  const [key] = values;
  if (values.length === 1 && typeof key === 'string' && WORKER_KEY.test(key)) return sha256Hex(key);
  throw new ZkraftError(
    'invalid_request',
    `the call must have exactly one ${WORKER_KEY_HEADER} header of 64 hex digits`,
    {
      field: WORKER_KEY_HEADER,
    },
  );
}

export function bearerToken(metadata: Metadata): string | undefined {
  const header = metadata.get('authorization')[0];
  return typeof header === 'string' ? /^Bearer +(\S+)$/i.exec(header)?.[1] : undefined;
}

/**
 * The TLS authentication context of a gRPC call. `sslPeerCertificate` is absent unless the client presented a certificate
 * that the server trusts.
 */
export interface TlsAuthContext {
  readonly sslPeerCertificate?: {
    readonly raw?: Buffer;
    readonly valid_to?: string;
    readonly subject?: SubjectFields;
  };
}

/** The credentials that a worker presented with a call. */
export interface Caller {
  readonly authContext: TlsAuthContext;
  /** The worker ID in the client certificate, if the worker CA issued that certificate. */
  readonly joinedId: string | undefined;
  readonly keyHash: string;
  /** The name to which `CallLimits` charges the call: the identity, or without a certificate, `keyHash`. */
  readonly account: string;
}

/** Returns the common name of the client certificate in the form of a worker ID, or '' if there is none. */
export function certificateName({ sslPeerCertificate }: TlsAuthContext): string {
  const name = sslPeerCertificate?.subject?.CN;
  return typeof name === 'string' ? workerIdPrefix(name) : '';
}

/**
 * Returns the identity and invitation of a caller that `requireWorkerId` has accepted. Without a certificate, the ID is
 * the only name that a caller has, so all holders of the worker token count as one invitation.
 */
export function identify(
  state: CoordinatorState,
  { authContext, joinedId }: Caller,
  workerId: string,
): Pick<Worker, 'identity' | 'invitation'> {
  if (joinedId !== undefined) {
    return {
      identity: joinedId,
      invitation: `invitation:${invitationId(state.joined.get(joinedId)?.secretHash ?? '')}`,
    };
  }
  const name = certificateName(authContext);
  if (name === '') return { identity: workerId, invitation: 'token:shared' };
  return { identity: name, invitation: `certificate:${name}` };
}

export const revokedError = (): ZkraftError =>
  new ZkraftError('worker_revoked', "this worker's certificate was revoked or forgotten", {
    remedy: 'join again with a token from zkraft admin workers invite',
  });

/**
 * Throws unless the caller may use `workerId`. A joined worker may use only its own ID, and no other caller may use
 * that ID, even while the worker is offline.
 */
export function requireWorkerId(state: CoordinatorState, caller: Caller, workerId: string | undefined): void {
  const { authContext, joinedId } = caller;
  if (joinedId !== undefined && !state.joined.has(joinedId)) throw revokedError();
  if (workerId === undefined || workerId === joinedId) return;
  if (joinedId === undefined && !state.joined.has(workerId)) requireCertificateName(authContext, workerId);
  else {
    throw new ZkraftError(
      'forbidden',
      `the client certificate is not for worker ${workerId.slice(0, 128)}; the certificate and the ID of a worker that joined with a token can be used only together`,
      { field: 'worker_id' },
    );
  }
}

/**
 * Throws `forbidden` unless the worker ID equals the prefix derived from the client certificate's common name,
 * optionally followed by a hyphen and a suffix, and the certificate has no other role. This check keeps a compromised worker from impersonating others. The
 * check is skipped if the call has no client certificate or no worker ID; request validation rejects a missing ID
 * later.
 */
export function requireCertificateName(authContext: TlsAuthContext, workerId: string | undefined): void {
  if (authContext.sslPeerCertificate === undefined || workerId === undefined) return;
  const role = ROLES.find((name) => name !== 'worker' && hasRole(authContext.sslPeerCertificate?.subject, name));
  if (role !== undefined) {
    const remedy = 'issue one with zkraft admin certs issue NAME --role worker';
    throw new ZkraftError('forbidden', `the client certificate has the role ${role}`, { remedy });
  }
  const prefix = certificateName(authContext);
  if (prefix === '') {
    throw new ZkraftError('forbidden', 'the client certificate must have exactly one non-empty common name', {
      field: 'worker_id',
      remedy: "issue a certificate with the worker's name",
    });
  }
  if (workerId === prefix || workerId.startsWith(`${prefix}-`)) return;
  throw new ZkraftError('forbidden', `worker ID ${workerId.slice(0, 128)} does not match the client certificate`, {
    field: 'worker_id',
    remedy: `use ${prefix} or an ID that starts with ${prefix}-`,
  });
}
