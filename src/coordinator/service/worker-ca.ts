/** The CA that issues the certificates of joined workers, and the recognition of those certificates. */
import { type KeyObject, X509Certificate } from 'node:crypto';
import { LRUCache } from 'lru-cache';
import { ZkraftError } from '../../common/index.ts';
import {
  type CertificatePair,
  issueClientCertificate,
  keyFingerprint,
  parseCertificates,
} from '../../common/x509/index.ts';
import { JOINED_WORKERS_MAX } from '../state/index.ts';
import type { TlsAuthContext } from './auth.ts';
import type { GrpcTls } from './grpc-server.ts';

export interface WorkerCaOptions extends CertificatePair {
  /** Validity period of the certificates that the CA issues. */
  readonly lifetimeMs: number;
  /** PEM certificates of the CAs of the Raft port, from which the worker CA must differ. */
  readonly raftCa?: string | undefined;
}

/** The subject of a certificate from the worker CA. */
export interface JoinedIdentity {
  readonly workerId: string;
  readonly publicKey: KeyObject;
  readonly keyFingerprint: string;
}

const FIELD = 'coordinator.worker_ca_cert_file';

export class WorkerCa {
  /** Fingerprint of the root CA of the coordinator's own certificate, which join tokens carry. */
  readonly coordinatorCaFingerprint: string;
  /** gRPC credentials. The certificate chain includes its root, because a joining worker knows only the fingerprint. */
  readonly serverTls: GrpcTls;
  readonly #options: WorkerCaOptions;
  readonly #certificate: X509Certificate;
  readonly #identities = new LRUCache<string, JoinedIdentity | false>({ max: JOINED_WORKERS_MAX });

  /** Throws `config_invalid` unless the port uses TLS with a known root, and the worker CA is a root of its own. */
  constructor(options: WorkerCaOptions, tls: GrpcTls | undefined) {
    const invalid = (field: string, problem: string, remedy?: string) =>
      new ZkraftError('config_invalid', `${field}: ${problem}`, { field, remedy });
    if (tls === undefined) throw invalid(FIELD, 'requires TLS; also set tls.cert_file and tls.key_file');
    const certificate = new X509Certificate(options.cert);
    const served = parseCertificates(tls.cert);
    const clientCas = parseCertificates(tls.clientCa ?? '');
    // Certificates from a shared or subordinate CA could also authenticate a Raft peer or an operator.
    const isShared = [...served, ...clientCas, ...parseCertificates(options.raftCa ?? '')].some(
      (other) => other.verify(certificate.publicKey) || certificate.verify(other.publicKey),
    );
    const isP256 = certificate.publicKey.asymmetricKeyDetails?.namedCurve === 'prime256v1';
    if (isShared || !isRoot(certificate) || !isP256) {
      throw invalid(
        FIELD,
        'must be a self-signed ECDSA P-256 CA that is used for nothing else',
        'create one with zkraft admin certs init --dir worker-ca --name "zkraft worker CA"',
      );
    }
    const last = served.at(-1);
    const root = [...served, ...clientCas].find((candidate) => isRoot(candidate) && last?.verify(candidate.publicKey));
    if (root === undefined) {
      throw invalid(
        'tls.cert_file',
        'join tokens need the root CA of this certificate',
        'append the CA certificate to the file',
      );
    }
    this.#options = options;
    this.#certificate = certificate;
    this.coordinatorCaFingerprint = keyFingerprint(root.publicKey);
    this.serverTls = {
      cert: [...new Set([...served, root])].join(''),
      key: tls.key,
      clientCa: [...clientCas, certificate].join(''),
    };
  }

  /** Returns the expiry time of a certificate that is issued at `nowMs`. Throws `config_invalid` if the CA has expired. */
  expiryFrom(nowMs: number): number {
    const { validTo } = this.#certificate;
    if (Date.parse(validTo) > nowMs) return Math.min(nowMs + this.#options.lifetimeMs, Date.parse(validTo));
    throw new ZkraftError('config_invalid', `the worker CA expired on ${validTo}`, {
      field: FIELD,
      remedy: `replace ${FIELD}`,
    });
  }

  issue(workerId: string, publicKey: KeyObject, expiresAtMs: number): Promise<string> {
    return issueClientCertificate(this.#options, workerId, publicKey, new Date(), new Date(expiresAtMs));
  }

  /** Returns the subject of a call's client certificate, or undefined unless this CA signed that certificate. */
  identify({ sslPeerCertificate: presented }: TlsAuthContext): JoinedIdentity | undefined {
    if (presented?.raw === undefined) return undefined;
    const cacheKey = presented.raw.toString('latin1');
    let identity = this.#identities.get(cacheKey);
    if (identity === undefined) {
      const certificate = new X509Certificate(presented.raw);
      const { publicKey } = certificate;
      identity = certificate.verify(this.#certificate.publicKey) && {
        workerId: String(presented.subject?.CN),
        publicKey,
        keyFingerprint: keyFingerprint(publicKey),
      };
      this.#identities.set(cacheKey, identity);
    }
    return identity || undefined;
  }
}

const isRoot = (certificate: X509Certificate): boolean => certificate.ca && certificate.verify(certificate.publicKey);
