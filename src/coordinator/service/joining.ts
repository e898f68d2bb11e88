/**
 * Implements join.proto, and the interceptor that guards a gRPC port with a worker CA.
 *
 * A joining worker has no certificate yet, so such a port completes the TLS handshake with any client. The interceptor
 * therefore checks a call's certificate or join token before the server reads a message. See docs/design/worker.md.
 */
import { createPublicKey, type KeyObject, verify } from 'node:crypto';
import {
  type handleUnaryCall,
  type Metadata,
  ServerInterceptingCall,
  type ServerInterceptingCallInterface,
  type ServerInterceptor,
  type ServerUnaryCall,
} from '@grpc/grpc-js';
import {
  invitationId,
  invitationName,
  type Logger,
  sha256Hex,
  workerIdPrefix,
  ZkraftError,
} from '../../common/index.ts';
import {
  type Connections,
  type JoinRequest,
  type JoinResponse,
  type JoinServiceServer,
  JoinServiceService,
  type LeaveResponse,
  type RenewCertificateResponse,
  toServiceError,
  type WorkerCertificate,
} from '../../common/rpc/index.ts';
import { keyFingerprint } from '../../common/x509/index.ts';
import type { DatabaseClock } from '../../store/index.ts';
import type { Replica } from '../replica.ts';
import {
  type CoordinatorState,
  isForgettable,
  JOINED_WORKERS_MAX,
  type JoinRejection,
  joinRejection,
  type StateEvent,
} from '../state/index.ts';
import { bearerToken, certificateName, revokedError, type TlsAuthContext } from './auth.ts';
import type { CallLimits } from './call-limits.ts';
import { notLeaderError } from './requests.ts';
import type { JoinedIdentity, WorkerCa } from './worker-ca.ts';

export interface JoiningOptions {
  readonly ca: WorkerCa;
  /** Whether callers other than joining workers need a client certificate. */
  readonly requiresCertificate: boolean;
  readonly hasWorkerToken: (metadata: Metadata) => boolean;
  readonly connections: Connections;
  /** Returns this node's replica of the state, or undefined until the Raft log is open. */
  readonly replica: () => Replica | undefined;
  /** Returns whether this node serves as leader, and has therefore applied all entries of earlier leaders. */
  readonly isServing: () => boolean;
  /** Returns whether the worker's last heartbeat reported a failed test proof. */
  readonly isPaused: (workerId: string) => boolean;
  readonly limits: CallLimits;
  readonly clock: Pick<DatabaseClock, 'wallNow' | 'requireAgreement'>;
  readonly logger: Logger;
}

/** Length limit of the name in a worker ID. It leaves room for the suffix in a common name of 64 characters. */
const NAME_CHARS_MAX = 48;
/** Fraction of its lifetime after which a certificate is renewed. A worker can be offline for the remainder. */
const RENEWAL_FRACTION = 1 / 3;

export class Joining {
  readonly #options: JoiningOptions;
  /** The calls in progress of each identity that has a certificate. */
  readonly #calls = new Map<string, Set<ServerInterceptingCallInterface>>();
  #confirmation: Promise<unknown> | undefined;

  constructor(options: JoiningOptions) {
    this.#options = options;
  }

  readonly service: JoinServiceServer = {
    join: this.#unary((call) => this.#join(call.request, bearerToken(call.metadata) ?? '', call.getPeer())),
    renewCertificate: this.#unary((call) => this.#renew(call.getAuthContext() as TlsAuthContext)),
    leave: this.#unary((call) => this.#leave(call.getAuthContext() as TlsAuthContext)),
  };

  readonly interceptor: ServerInterceptor = ({ path }, call) => {
    let untrack = (): void => {};
    const { limits, connections, hasWorkerToken } = this.#options;
    const authenticated = (name: string): void =>
      connections.authenticated(call.getConnectionInfo(), name, limits.max('connections', name));
    const admit = async (metadata: Metadata): Promise<void> => {
      if (path === JoinServiceService.join.path) return await this.#checkSecret(metadata);
      const context = call.getAuthContext() as TlsAuthContext;
      if (context.sslPeerCertificate === undefined && this.#options.requiresCertificate) throw noCertificateError();
      const identity = this.#options.ca.identify(context);
      if (identity === undefined) {
        // The service checks the token of this call. Here, the token only determines which limits apply.
        if (context.sslPeerCertificate !== undefined) {
          untrack = this.#track(certificateName(context), call);
          authenticated(certificateName(context));
        } else if (hasWorkerToken(metadata)) connections.authenticated(call.getConnectionInfo());
        return;
      }
      // Track the call first, so that no revocation can fall between the check and the tracking.
      untrack = this.#track(identity.workerId, call);
      await this.#requireInState((state) => isJoined(state, identity), revokedError);
      this.#requireUnexpired(identity);
      authenticated(identity.workerId);
    };
    return new ServerInterceptingCall(call, {
      start: (next) =>
        next({
          onReceiveMetadata: (metadata, proceed) =>
            void admit(metadata)
              .then(() => proceed(metadata))
              .catch((thrown: unknown) => call.sendStatus(this.#rejection(thrown, call.getPeer()))),
          onCancel: () => untrack(),
        }),
    });
  };

  /** Closes all calls of a worker when its revocation is applied. */
  onEvent(event: StateEvent): void {
    if (event.kind !== 'worker_revoked') return;
    for (const call of [...(this.#calls.get(event.workerId) ?? [])]) call.sendStatus(toServiceError(revokedError()));
  }

  async #checkSecret(metadata: Metadata): Promise<void> {
    const secretHash = sha256Hex(bearerToken(metadata) ?? '');
    const isKnown = (state: CoordinatorState): boolean => state.invitations.has(secretHash);
    await this.#requireInState(isKnown, () => rejectionError('unknown', secretHash)).catch((thrown: unknown) => {
      // Do not disclose the leader's address to an unauthenticated peer.
      throw ZkraftError.from(thrown).code === 'not_leader' ? notLeaderError(undefined) : thrown;
    });
  }

  /**
   * Throws `error()` unless the state satisfies `condition`. A worker treats that error as final, so only a leader that
   * a quorum has just confirmed returns it; a follower or a deposed leader may lack the latest entries. Concurrent
   * callers share one confirmation, which limits the Raft traffic that unauthenticated peers can cause.
   */
  async #requireInState(condition: (state: CoordinatorState) => boolean, error: () => ZkraftError): Promise<void> {
    const state = this.#options.replica()?.state;
    if (state !== undefined && condition(state)) return;
    const replica = this.#requireLeader();
    this.#confirmation ??= replica.log.readIndex().finally(() => {
      this.#confirmation = undefined;
    });
    await this.#confirmation;
    if (!condition(replica.state)) throw error();
  }

  /**
   * TLS checks expiry only in the handshake, and a connection can last longer. Only the leader has a second clock with
   * which to judge. A running worker retries after this error, because even both clocks may be wrong.
   */
  #requireUnexpired({ workerId }: JoinedIdentity): void {
    const { replica, isServing, clock } = this.#options;
    const expiresAtMs = replica()?.state.joined.get(workerId)?.expiresAtMs ?? 0;
    if (isServing() && expiresAtMs <= Math.min(Date.now(), clock.wallNow())) throw noCertificateError();
  }

  #requireLeader(): Replica {
    const replica = this.#options.replica();
    if (replica === undefined || !this.#options.isServing()) throw notLeaderError(replica?.status());
    return replica;
  }

  async #join(request: JoinRequest, secret: string, peer: string): Promise<JoinResponse> {
    const replica = this.#requireLeader();
    const publicKey = checkKey(request, secret);
    const fingerprint = keyFingerprint(publicKey);
    const name = workerIdPrefix(request.name).slice(0, NAME_CHARS_MAX) || 'worker';
    const nowMs = await this.#checkedNow();
    const command = {
      kind: 'worker_joined',
      // The suffix keeps a worker from choosing the ID of another worker, including one that is offline.
      workerId: `${name}-${fingerprint.slice(0, 12)}`,
      keyFingerprint: fingerprint,
      secretHash: sha256Hex(secret),
      expiresAtMs: this.#options.ca.expiryFrom(nowMs),
    } as const;
    // Check before proposing, so that a spent token cannot cause writes to the log.
    const reason = joinRejection(replica.state, command, nowMs);
    if (reason !== undefined) throw rejectionError(reason, command.secretHash);
    this.#options.limits.spend('Raft entries', fingerprint);
    // An ephemeral invitation admits any number of keys over time, so it needs a limit of its own.
    const { ephemeral } = replica.state.invitations.get(command.secretHash) ?? {};
    if (ephemeral) this.#options.limits.spend('Raft entries', command.secretHash, ephemeral.places);
    const [event] = (await replica.propose(command)).events;
    if (event?.kind !== 'certificate_granted') {
      throw rejectionError(event?.kind === 'join_rejected' ? event.reason : 'unknown', command.secretHash);
    }
    const invitation = invitationId(command.secretHash);
    this.#options.logger.info({ worker_id: event.workerId, invitation, peer }, 'worker joined with a token');
    const certificate = await this.#issue(event.workerId, publicKey, command.expiresAtMs, command.expiresAtMs - nowMs);
    return { certificate, ephemeral: ephemeral !== undefined };
  }

  async #leave(context: TlsAuthContext): Promise<LeaveResponse> {
    const replica = this.#requireLeader();
    const { workerId = '' } = this.#options.ca.identify(context) ?? {};
    if (!isForgettable(replica.state, workerId)) return {};
    this.#options.limits.spend('Raft entries', workerId);
    const { sessionId = 0 } = replica.state.workers.get(workerId) ?? {};
    const end = { reason: 'it left', hasLeft: true, hasFailedTest: this.#options.isPaused(workerId) };
    await replica.propose({ kind: 'worker_removed', workerId, sessionId, ...end });
    return {};
  }

  async #renew(context: TlsAuthContext): Promise<RenewCertificateResponse> {
    const { ca, logger } = this.#options;
    const identity = ca.identify(context);
    if (identity === undefined) {
      throw new ZkraftError('forbidden', 'only a certificate from the worker CA can be renewed with this call');
    }
    const { workerId, publicKey } = identity;
    const replica = this.#requireLeader();
    this.#options.limits.spend('Raft entries', workerId);
    const nowMs = await this.#checkedNow();
    const validMs = ca.expiryFrom(nowMs) - nowMs;
    // The worker discards its old certificate, so the new one must not expire sooner.
    const expiresAtMs = Math.max(nowMs + validMs, replica.state.joined.get(workerId)?.expiresAtMs ?? 0);
    // Commit first, so that the log orders the renewal and a concurrent revocation.
    const { events } = await replica.propose({ kind: 'certificate_renewed', workerId, expiresAtMs });
    if (events.length === 0) throw revokedError();
    logger.info({ worker_id: workerId }, 'worker certificate renewed');
    return { certificate: await this.#issue(workerId, publicKey, expiresAtMs, validMs) };
  }

  /** Returns the time from which to date a certificate. Rejects with a retryable error unless the database confirms it. */
  async #checkedNow(): Promise<number> {
    await this.#options.clock.requireAgreement();
    return this.#options.clock.wallNow();
  }

  async #issue(
    workerId: string,
    publicKey: KeyObject,
    expiresAtMs: number,
    validMs: number,
  ): Promise<WorkerCertificate> {
    const pem = await this.#options.ca.issue(workerId, publicKey, expiresAtMs);
    const renewAfterMs = Math.floor(validMs * RENEWAL_FRACTION);
    return { workerId, pem, renewAfterMs: BigInt(renewAfterMs) };
  }

  #track(workerId: string, call: ServerInterceptingCallInterface): () => void {
    const calls = this.#calls.get(workerId) ?? new Set();
    this.#options.limits.check('open calls', workerId, calls.size);
    calls.add(call);
    this.#calls.set(workerId, calls);
    return () => {
      if (!calls.has(call)) return;
      calls.delete(call);
      if (calls.size === 0) this.#calls.delete(workerId);
    };
  }

  #unary<Request, Response>(
    handle: (call: ServerUnaryCall<Request, unknown>) => Promise<Response>,
  ): handleUnaryCall<Request, Response> {
    return (call, callback) =>
      void handle(call).then(
        (response) => callback(null, response),
        (thrown: unknown) => callback(this.#rejection(thrown, call.getPeer())),
      );
  }

  /** Logs an error and converts it to a gRPC error. The level is `debug`, because any peer can cause a rejection. */
  #rejection(thrown: unknown, peer: string): ReturnType<typeof toServiceError> {
    const { code, message } = ZkraftError.from(thrown);
    if (code === 'internal') this.#options.logger.error({ err: thrown }, 'call failed');
    else this.#options.logger.debug({ code, reason: message, peer }, 'call rejected');
    return toServiceError(thrown);
  }
}

function isJoined(state: CoordinatorState, { workerId, keyFingerprint }: JoinedIdentity): boolean {
  return state.joined.get(workerId)?.keyFingerprint === keyFingerprint;
}

/** Returns the public key of a request. Throws `invalid_request` unless it is a P-256 key that signed the secret. */
function checkKey({ publicKey, signature }: JoinRequest, secret: string): KeyObject {
  try {
    const key = createPublicKey({ key: Buffer.from(publicKey), format: 'der', type: 'spki' });
    const isP256 = key.asymmetricKeyDetails?.namedCurve === 'prime256v1';
    if (isP256 && verify('sha256', Buffer.from(secret), key, signature)) return key;
  } catch {
    // The error below also covers a malformed key or signature.
  }
  const message = 'public_key must be an ECDSA P-256 key, and signature must be its signature of the secret';
  throw new ZkraftError('invalid_request', message, { field: 'public_key' });
}

const noCertificateError = (): ZkraftError =>
  new ZkraftError('unauthenticated', 'the client certificate is missing, has expired or is not from a trusted CA', {
    remedy: 'check tls.cert_file, or join with a token from zkraft admin workers invite',
  });

function rejectionError(reason: JoinRejection, secretHash: string): ZkraftError {
  if (reason === 'occupied' || reason === 'quarantined') {
    const problem = {
      occupied: 'has no free place; stop one of its workers, release a quarantined one, or invite with a higher --uses',
      quarantined: `is quarantined; look for invalid proofs in the leader's log, then run zkraft admin workers release ${invitationName(secretHash)}`,
    }[reason];
    return new ZkraftError('join_deferred', `invitation ${invitationId(secretHash)} ${problem}`);
  }
  if (reason === 'id_taken') {
    return new ZkraftError('invalid_worker_id', 'the ID for this name and key is in use', {
      remedy: 'choose another worker.id',
    });
  }
  if (reason === 'full') {
    return new ZkraftError('forbidden', `the limit of ${JOINED_WORKERS_MAX} joined workers is reached`, {
      remedy: 'remove retired workers with zkraft admin workers revoke WORKER',
    });
  }
  const problem = {
    expired: 'has expired',
    used_up: 'has been used up',
    unknown: 'is not known to this cluster, has expired or was cancelled',
  }[reason];
  return new ZkraftError('join_token_rejected', `the join token ${problem}`, {
    field: 'worker.token',
    remedy: 'create another with zkraft admin workers invite',
  });
}
