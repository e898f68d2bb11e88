/**
 * The identity of a worker that joined with a token: the client of join.proto, and the files that keep the result.
 *
 * The worker stores its key before it sends a request. After a lost response or a crash it repeats the request with the
 * same key, which the leader does not count as another use of the token.
 */
import { createPublicKey, generateKeyPairSync, sign, X509Certificate } from 'node:crypto';
import { existsSync } from 'node:fs';
import { readFile, rm } from 'node:fs/promises';
import { isIP } from 'node:net';
import { dirname, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { checkServerIdentity, connect, type PeerCertificate } from 'node:tls';
import { ChannelCredentials, Metadata, type ServiceError } from '@grpc/grpc-js';
import {
  backoffMs,
  type DirLock,
  diskFailure,
  hideFromGit,
  hostOf,
  isJoinToken,
  type JoinToken,
  type Logger,
  lockDir,
  makePrivateDirectory,
  parseJoinToken,
  replaceFile,
  sha256Hex,
  syncDirectory,
  systemCodeOf,
  ZkraftError,
} from '../../common/index.ts';
import { openTunnel, proxyFor } from '../../common/proxy.ts';
import {
  fromServiceError,
  type JoinResponse,
  JoinServiceClient,
  proxiedChannel,
  RemoteError,
  type RenewCertificateResponse,
  type WorkerCertificate,
} from '../../common/rpc/index.ts';
import { keyFingerprint } from '../../common/x509/index.ts';
import type { WorkerAccess } from '../options.ts';
import type { StartSteps } from '../start-steps.ts';
import { describeFault, shortened } from './connection-faults.ts';

export interface JoinOptions {
  /** Directory for the key and the certificate. */
  readonly dir: string;
  /** The join token, or an empty string to use the stored identity. */
  readonly token: string;
  /** Reads the token again. A worker that waits for a place changes to a new token. */
  readonly latestToken?: () => string;
  /** Name from which the leader derives the worker ID. */
  readonly name: string;
  /** Coordinator addresses that replace those of the token. */
  readonly addresses?: readonly string[] | undefined;
  readonly logger: Logger;
  readonly steps?: StartSteps | undefined;
  readonly signal?: AbortSignal | undefined;
  /** Time for which an unavailable cluster is retried, or ten times as long once it has responded. Default 1 min. */
  readonly timeoutMs?: number;
}

/** The contents of the identity file. `key`, `certificate` and `ca` are PEM-encoded. */
export interface StoredIdentity extends Pick<JoinToken, 'addresses' | 'serverNames'> {
  readonly workerId: string;
  readonly key: string;
  readonly certificate: string;
  readonly ca: string;
  /** Hash of the secret with which the worker joined, to recognize the same token after a restart. */
  readonly secretHash: string;
  /** Time of the next renewal, in milliseconds since the Unix epoch. */
  readonly renewAtMs: number;
  /** What a worker of an ephemeral invitation needs to join again under the same ID. */
  readonly ephemeral?: { readonly token: JoinToken; readonly name: string };
}

const IDENTITY_FILE = 'identity.json';
/** The key of a join that has not finished. */
const PENDING_KEY_FILE = 'joining.key';
const CALL_MS = 10_000;
const LEAVE_MS = 5_000;
const JOIN_MS = 60_000;
const JOIN_BACKOFF = { initialMs: 200, capMs: 5_000 };
/** Longest time over which the retries of a join are spread, as a multiple of an attempt's duration. */
const JOIN_SPREAD_MAX = 4;
const RENEWAL_BACKOFF = { initialMs: 1_000, capMs: 600_000 };
/** Longest sleep between comparisons with the wall clock. Timers do not advance while a machine is suspended. */
const CLOCK_CHECK_MS = 3_600_000;
const CERTIFICATES_MAX = 8;

export class JoinedIdentity {
  readonly #options: JoinOptions;
  readonly #lock: DirLock;
  readonly #stop = new AbortController();
  #stored: StoredIdentity;
  #renewing: Promise<void> | undefined;

  /**
   * Returns the identity in `dir`, or undefined if there is neither an identity nor a token. Joins first if the token
   * is not the one from which the stored identity came; the stored identity is replaced only on success. Waits for
   * as long as the invitation has no free place or is quarantined.
   *
   * Rejects with `join_token_rejected`, `join_ca_mismatch`, `coordinator_unavailable`, `already_running` or
   * `config_invalid`.
   */
  static async open(options: JoinOptions): Promise<JoinedIdentity | undefined> {
    const { dir, signal } = options;
    const file = join(dir, IDENTITY_FILE);
    const token = options.token === '' ? undefined : parseJoinToken(options.token);
    if (token === undefined && !existsSync(file)) return undefined;
    await makePrivateDirectory(dir).catch((error) => {
      throw diskFailure(error, dir, 'config_invalid');
    });
    const lock = await lockDir(dir, { file: 'identity.lock', field: 'data.dir', code: 'config_invalid', signal });
    try {
      let stored = await readIdentity(file);
      if (token !== undefined && stored?.secretHash !== sha256Hex(token.secret)) {
        stored = await joinCluster(token, options);
        await writePrivate(file, JSON.stringify(stored, null, 2));
        options.logger.info({ worker_id: stored.workerId }, 'joined the cluster');
      }
      await rm(join(dir, PENDING_KEY_FILE), { force: true });
      // The coordinator judges whether the certificate has expired, because this host's clock may be wrong.
      if (stored !== undefined) return new JoinedIdentity(options, lock, stored);
      lock.release();
      return undefined;
    } catch (error) {
      lock.release();
      throw error;
    }
  }

  /** Returns whether a worker has joined with this directory. */
  static exists(dir: string): boolean {
    return existsSync(join(dir, IDENTITY_FILE));
  }

  private constructor(options: JoinOptions, lock: DirLock, stored: StoredIdentity) {
    this.#options = options;
    this.#lock = lock;
    this.#stored = stored;
  }

  get workerId(): string {
    return this.#stored.workerId;
  }

  get addresses(): readonly string[] {
    return this.#options.addresses ?? this.#stored.addresses;
  }

  /** Returns credentials with the latest certificate. */
  access(): WorkerAccess {
    return { credentials: credentialsOf(this.#stored), certificate: this.#stored.certificate };
  }

  /** Obtains and stores a new certificate for the same key. */
  async renew(): Promise<void> {
    const { signal } = this.#stop;
    const credentials = credentialsOf(this.#stored);
    const { certificate } = await callLeader(this.addresses, signal, (address) =>
      request<RenewCertificateResponse>(address, credentials, signal, (client, options, done) =>
        client.renewCertificate({}, new Metadata(), options, done),
      ),
    );
    await this.#store({ ...this.#stored, ...storedFields(certificate) });
  }

  /**
   * Makes one attempt to join again with the same key and ID. Returns false unless the invitation is ephemeral. Rejects
   * with `join_deferred`, or as `open` does.
   *
   * `address` is the coordinator that refused the certificate. Only the leader reports that a token is cancelled, and
   * the token may not list it.
   */
  async rejoin(address: string, signal: AbortSignal): Promise<boolean> {
    const { ephemeral, key } = this.#stored;
    if (ephemeral === undefined) return false;
    const options = { ...this.#options, name: ephemeral.name, addresses: [address], signal };
    await this.#store(await joinOnce(ephemeral.token, key, options));
    this.#options.logger.info({ worker_id: this.workerId }, 'joined the cluster again');
    return true;
  }

  async #store(stored: StoredIdentity): Promise<void> {
    this.#stored = stored;
    await writePrivate(join(this.#options.dir, IDENTITY_FILE), JSON.stringify(this.#stored, null, 2));
  }

  /** Renews the certificate whenever it is due, until `close` is called. Failures are logged and retried. */
  startRenewing(onRenewed: (certificate: string) => void): void {
    this.#renewing ??= this.#renewWhenDue(onRenewed);
  }

  /** Stops renewing. A worker of an ephemeral invitation also frees its place, so stop the worker first. */
  async close(): Promise<void> {
    if (this.#stop.signal.aborted) return;
    this.#stop.abort();
    await this.#renewing;
    if (this.#stored.ephemeral !== undefined) await this.#leave();
    this.#lock.release();
  }

  async #leave(): Promise<void> {
    const signal = AbortSignal.timeout(LEAVE_MS);
    await callLeader(this.addresses, signal, (address) =>
      request(address, credentialsOf(this.#stored), signal, (client, options, done) =>
        client.leave({}, new Metadata(), options, done),
      ),
    ).catch((thrown: unknown) => {
      if (ZkraftError.from(thrown).code === 'worker_revoked') return;
      this.#options.logger.warn(
        'could not tell the leader that this worker has left; its place is freed after coordinator.heartbeat_timeout',
      );
    });
  }

  async #renewWhenDue(onRenewed: (certificate: string) => void): Promise<void> {
    const { logger } = this.#options;
    const { signal } = this.#stop;
    for (let failures = 0; !signal.aborted; ) {
      let isRenewed = false;
      try {
        if (failures > 0 || this.#stored.renewAtMs <= Date.now()) {
          await this.renew();
          failures = 0;
          isRenewed = true;
          logger.info('renewed the worker certificate');
          onRenewed(this.#stored.certificate);
        }
      } catch (thrown) {
        failures += 1;
        const { code, message } = ZkraftError.from(thrown);
        if (!signal.aborted) logger.warn({ code }, `could not renew the worker certificate: ${message}`);
      }
      const leftMs = this.#stored.renewAtMs - Date.now();
      // If a new certificate is already due, this host's clock is ahead, and renewing again at once would not help.
      const dueMs = isRenewed && leftMs < 0 ? CLOCK_CHECK_MS : Math.min(CLOCK_CHECK_MS, leftMs);
      const waitMs = failures > 0 ? backoffMs(failures, RENEWAL_BACKOFF, Math.random()) : dueMs;
      await sleep(Math.max(RENEWAL_BACKOFF.initialMs, waitMs), undefined, { signal }).catch(() => {});
    }
  }
}

function joinOnce(
  token: JoinToken,
  key: string,
  options: JoinOptions & { signal: AbortSignal },
): Promise<StoredIdentity> {
  const { secret, caFingerprint, addresses, serverNames } = token;
  const { name, signal } = options;
  const message = {
    name,
    publicKey: createPublicKey(key).export({ type: 'spki', format: 'der' }),
    signature: sign('sha256', Buffer.from(secret), key),
  };
  const metadata = new Metadata();
  metadata.set('authorization', `Bearer ${secret}`);
  const joinAt = async (address: string): Promise<StoredIdentity> => {
    const ca = await discoverCa(address, caFingerprint, signal);
    // Any server can present the CA's certificate. The secret is sent only on this second connection, on which the server
    // must prove that the CA certified it.
    const issued = await request<JoinResponse>(
      address,
      credentialsOf({ ca, serverNames }),
      signal,
      (client, options, done) => client.join(message, metadata, options, done),
    );
    const stored = {
      ...storedFields(issued.certificate),
      key,
      ca,
      addresses,
      serverNames,
      secretHash: sha256Hex(secret),
    };
    return issued.ephemeral ? { ...stored, ephemeral: { token, name } } : stored;
  };
  return callLeader(options.addresses ?? addresses, signal, joinAt);
}

async function joinCluster(first: JoinToken, options: JoinOptions): Promise<StoredIdentity> {
  const { logger, signal = new AbortController().signal, timeoutMs = JOIN_MS } = options;
  options.steps?.begin('joining the network');
  const key = await pendingKey(join(options.dir, PENDING_KEY_FILE));
  let sinceMs = performance.now();
  let limitMs = timeoutMs;
  let token = first;
  let logged = '';
  for (let retry = 0; ; retry += 1) {
    const startMs = performance.now();
    try {
      return await joinOnce(token, key, { ...options, signal });
    } catch (thrown) {
      const error = ZkraftError.from(thrown);
      // A response shows that the address is right. The leader may be busy with the joins of many workers.
      if (thrown instanceof RemoteError && thrown.isTyped) limitMs = 10 * timeoutMs;
      if (error.code === 'join_deferred') sinceMs = performance.now();
      else if (signal.aborted || error.code !== 'coordinator_unavailable' || performance.now() - sinceMs > limitMs)
        throw error;
      if (error.message !== logged) {
        logger.warn({ code: error.code }, `could not join the cluster; retrying: ${error.message}`);
        options.steps?.setDetail(`last attempt: ${shortened(error.message)}`);
      }
      logged = error.message;
      const latest = options.latestToken?.() ?? '';
      if (isJoinToken(latest)) token = parseJoinToken(latest);
    }
    await sleep(joinPauseMs(retry, performance.now() - startMs, Math.random()), undefined, { signal }).catch(() => {});
  }
}

/**
 * Returns the pause before retry number `retry` (0 for the first) of a join. `jitter` is a random number in [0, 1].
 *
 * The attempts of many workers can time out because of their own load, and last far longer than the usual backoff. The
 * retries are therefore spread over a growing multiple of `attemptMs`, the duration of the failed attempt.
 */
export function joinPauseMs(retry: number, attemptMs: number, jitter: number): number {
  const spreadMs = attemptMs * Math.min(2 ** retry, JOIN_SPREAD_MAX);
  return backoffMs(retry, JOIN_BACKOFF, jitter) + jitter * spreadMs;
}

/**
 * Tries each address and redirect once. Rejects with a coordinator's final rejection or `join_deferred`, with
 * `join_ca_mismatch` if no address has the right CA, and otherwise with `coordinator_unavailable`, which is
 * `isTyped` if a coordinator responded.
 */
async function callLeader<T>(
  addresses: readonly string[],
  signal: AbortSignal,
  call: (address: string) => Promise<T>,
): Promise<T> {
  const failures: RemoteError[] = [];
  let remedy = '';
  let isTyped = false;
  const candidates = new Set(addresses);
  for (const address of candidates) {
    signal.throwIfAborted();
    try {
      return await call(address);
    } catch (thrown) {
      signal.throwIfAborted();
      const error = fromServiceError(thrown);
      if (error.isTyped && !error.retryable && !['not_leader', 'outcome_unknown'].includes(error.code)) throw error;
      if (error.code === 'join_deferred') throw error;
      if (error.leaderGrpcAddress && candidates.size < 2 * addresses.length) candidates.add(error.leaderGrpcAddress);
      const fault = describeFault(address, error);
      remedy = fault.remedy;
      isTyped ||= error.isTyped;
      failures.push(
        new RemoteError(error.code, error.code === 'join_ca_mismatch' ? `${address}: ${error.message}` : fault.problem),
      );
    }
  }
  if (failures[0] !== undefined && failures.every(({ code }) => code === 'join_ca_mismatch')) throw failures[0];
  throw new RemoteError('coordinator_unavailable', `${failures.map(({ message }) => message).join('; ')}. ${remedy}`, {
    isTyped,
  });
}

/** Returns the certificate with the pinned public key among those that a server presents. Sends no data. */
async function discoverCa(address: string, fingerprint: string, signal: AbortSignal): Promise<string> {
  const host = hostOf(address);
  const port = Number(address.slice(address.lastIndexOf(':') + 1));
  const servername = isIP(host) === 0 ? { servername: host } : {};
  const proxy = proxyFor('grpc', address);
  const route = proxy === undefined ? { host, port } : { socket: await openTunnel(proxy, address, { signal }) };
  const socket = connect({ ...route, ...servername, rejectUnauthorized: false, ALPNProtocols: ['h2'] });
  const cancel = (): void =>
    void socket.destroy(Object.assign(new Error('the TLS handshake did not finish in time'), { code: 'ETIMEDOUT' }));
  const timer = setTimeout(cancel, CALL_MS);
  signal.addEventListener('abort', cancel);
  return await new Promise<string>((resolve, reject) => {
    socket.on('error', (error) =>
      reject(new ZkraftError('coordinator_unavailable', `${systemCodeOf(error)} ${error.message}`)),
    );
    socket.once('secureConnect', () => {
      let presented = socket.getPeerCertificate(true);
      for (let depth = 0; presented?.raw !== undefined && depth < CERTIFICATES_MAX; depth += 1) {
        const pem = pinnedPem(presented.raw, fingerprint);
        if (pem !== undefined) return resolve(pem);
        presented = presented.issuerCertificate;
      }
      reject(
        new ZkraftError(
          'join_ca_mismatch',
          'the server does not use the CA that the join token names, so the secret was not sent',
          { remedy: 'check that the token is for this cluster and that no proxy terminates TLS' },
        ),
      );
    });
  }).finally(() => {
    clearTimeout(timer);
    signal.removeEventListener('abort', cancel);
    socket.destroy();
  });
}

/** Returns an untrusted DER certificate as PEM, if it is well-formed and its public key has this fingerprint. */
function pinnedPem(der: Buffer, fingerprint: string): string | undefined {
  try {
    const certificate = new X509Certificate(der);
    return keyFingerprint(certificate.publicKey) === fingerprint ? certificate.toString() : undefined;
  } catch {
    return undefined;
  }
}

/** Builds credentials that accept a certificate from `ca` for the dialled host or for one of `serverNames`. */
function credentialsOf({
  ca,
  serverNames,
  key,
  certificate,
}: Pick<StoredIdentity, 'ca' | 'serverNames'> & Partial<StoredIdentity>) {
  const pem = (text: string | undefined): Buffer | null => (text === undefined ? null : Buffer.from(text));
  return ChannelCredentials.createSsl(pem(ca), pem(key), pem(certificate), {
    checkServerIdentity: (host: string, presented: PeerCertificate) =>
      serverNames.some((name) => checkServerIdentity(name, presented) === undefined)
        ? undefined
        : checkServerIdentity(host, presented),
  });
}

type Done<Response> = (error: ServiceError | null, response: Response) => void;

/** Makes one call on a connection of its own. */
function request<Response>(
  address: string,
  credentials: ChannelCredentials,
  signal: AbortSignal,
  start: (client: JoinServiceClient, options: { deadline: number }, done: Done<Response>) => { cancel(): void },
): Promise<Response> {
  const channel = proxiedChannel(address, credentials);
  const client = new JoinServiceClient(channel.target, channel.credentials, channel.options);
  return new Promise<Response>((resolve, reject) => {
    const cancel = (): void => call.cancel();
    const call = start(client, { deadline: Date.now() + CALL_MS }, (error, response) => {
      signal.removeEventListener('abort', cancel);
      if (error === null) resolve(response);
      else reject(channel.errorOf(error));
    });
    signal.addEventListener('abort', cancel);
  }).finally(() => {
    client.close();
    channel.end();
  });
}

function storedFields(certificate: WorkerCertificate | undefined) {
  if (certificate === undefined) throw new Error("the coordinator's response contains no certificate");
  const { workerId, pem, renewAfterMs } = certificate;
  return {
    workerId,
    certificate: pem,
    // The second time does not depend on this host's clock, which may be ahead now and correct later.
    renewAtMs: Math.min(
      Date.now() + Number(renewAfterMs),
      Date.parse(new X509Certificate(pem).validTo) - Number(renewAfterMs),
    ),
  };
}

async function pendingKey(file: string): Promise<string> {
  if (existsSync(file)) return await readFile(file, 'utf8');
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  const key = privateKey.export({ type: 'pkcs8', format: 'pem' }).toString();
  await writePrivate(file, key);
  return key;
}

async function readIdentity(file: string): Promise<StoredIdentity | undefined> {
  try {
    const stored = JSON.parse(await readFile(file, 'utf8')) as StoredIdentity;
    credentialsOf(stored);
    new X509Certificate(stored.certificate);
    return stored;
  } catch (error) {
    if (systemCodeOf(error) === 'ENOENT') return undefined;
    // Omit the cause, because a JSON syntax error could quote the private key.
    throw new ZkraftError('config_invalid', `${file} is unreadable or corrupt`, {
      field: 'data.dir',
      remedy: 'check its permissions, or delete it and join again with a new token',
    });
  }
}

/** Replaces a file atomically and durably. Only the owner can read the file. */
async function writePrivate(file: string, text: string): Promise<void> {
  try {
    await hideFromGit(file);
    await replaceFile(file, text);
  } catch (error) {
    throw diskFailure(error, file, 'config_invalid');
  }
  await syncDirectory(dirname(file));
}
