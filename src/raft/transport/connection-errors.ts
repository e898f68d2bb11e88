/**
 * Translates connection and TLS failures into errors that give operators a cause and a remedy.
 *
 * Node.js reports a certificate failure as an OpenSSL code on the server and as a message on the client. In TLS 1.3, a
 * client whose certificate is rejected only sees the connection close, so the client also inspects its own certificate.
 */
import { X509Certificate } from 'node:crypto';
import { ZkraftError } from '../../common/index.ts';
import { fromServiceError, RemoteError } from '../../common/rpc/index.ts';
import type { TransportSecurity } from './security.ts';

export type TlsFailure =
  | 'expired'
  | 'not-yet-valid'
  | 'untrusted-ca'
  | 'host-mismatch'
  | 'plain-text'
  | 'no-certificate';

/**
 * Parts of error messages that depend on the kind of client. The wording for a node refers to configuration settings,
 * and the wording for a CLI command refers to flags.
 */
export interface ClientWording {
  readonly caFile: string;
  readonly certificate: string;
  readonly remedy: string;
  readonly plainRemedy: string;
}

const NODE: ClientWording = {
  caFile: "this node's ca_file",
  certificate: "this node's certificate",
  remedy: 'issue a new certificate (zkraft admin certs issue NAME --role coordinator --force) and restart this node',
  plainRemedy: 'set cert_file, key_file and ca_file on this node',
};

export const OPERATOR: ClientWording = {
  caFile: '--ca-file',
  certificate: 'the certificate in --cert-file',
  remedy: 'issue a new certificate (zkraft admin certs issue NAME --role operator --force)',
  plainRemedy: 'pass --cert-file, --key-file and --ca-file',
};

const FAILURE_PATTERNS: readonly (readonly [TlsFailure, RegExp])[] = [
  ['expired', /certificate has expired|CERT_HAS_EXPIRED|alert certificate expired/i],
  ['not-yet-valid', /certificate is not yet valid|CERT_NOT_YET_VALID/i],
  [
    'untrusted-ca',
    /self.signed certificate|unable to (get|verify)[a-z ]* (issuer|first) certificate|certificate signature failure|alert unknown ca|SELF_SIGNED|UNABLE_TO_(GET|VERIFY)|CERT_SIGNATURE_FAILURE|CERT_UNTRUSTED/i,
  ],
  ['host-mismatch', /does not match certificate's altnames/i],
  ['no-certificate', /PEER_DID_NOT_RETURN_A_CERTIFICATE|alert certificate required|^UNSPECIFIED$/i],
  [
    'plain-text',
    /wrong version number|WRONG_VERSION_NUMBER|HTTP_REQUEST|packet length too long|PACKET_LENGTH_TOO_LONG/i,
  ],
];

export const tlsFailureIn = (text: string): TlsFailure | undefined =>
  FAILURE_PATTERNS.find(([, pattern]) => pattern.test(text))?.[0];

/** Describes a peer's TLS failure and its remedy. `peer` is a phrase such as "the node at 10.0.0.5:7000". */
export function describeTlsFailure(failure: TlsFailure, peer: string, { caFile }: ClientWording = NODE): string {
  switch (failure) {
    case 'expired':
      return `the certificate of ${peer} has expired; issue a new one (zkraft admin certs issue NAME --role ROLE --force) and restart that process`;
    case 'not-yet-valid':
      return `the certificate of ${peer} is not valid yet; check the clocks of both machines`;
    case 'untrusted-ca':
      return (
        `the certificate of ${peer} is not signed by the CA in ${caFile}; issue one from this cluster's ` +
        'CA (zkraft admin certs issue NAME --role ROLE), or use the same ca.crt on both sides'
      );
    case 'host-mismatch':
      return (
        `the certificate of ${peer} is not valid for that host; connect to a host listed in the certificate, or issue a new certificate ` +
        '(zkraft admin certs issue NAME --role coordinator --hosts HOST,ADDRESS --force)'
      );
    case 'no-certificate':
      return `${peer} presented no certificate; configure its cert_file, key_file and ca_file`;
    case 'plain-text':
      return `${peer} uses plaintext, but TLS is required; configure its cert_file, key_file and ca_file`;
  }
}

/** Checks the local certificate's validity period and issuer. Returns a description of the problem, if any. */
export function ownCertificateProblem(
  security: TransportSecurity,
  now: Date,
  { caFile, certificate, remedy }: ClientWording = NODE,
): string | undefined {
  if (security.mode === 'insecure') return undefined;
  const own = new X509Certificate(security.cert);
  if (Date.parse(own.validTo) <= now.getTime()) return `${certificate} expired on ${own.validTo}; ${remedy}`;
  if (Date.parse(own.validFrom) > now.getTime()) {
    return `${certificate} is not valid until ${own.validFrom}; check the system clock`;
  }
  // Also accept an intermediate CA from the presented certificate chain as the issuer.
  const [, ...intermediates] = certificatesIn(security.cert);
  const isTrusted = [...intermediates, ...certificatesIn(security.ca)].some(
    (issuer) => own.checkIssued(issuer) && own.verify(issuer.publicKey),
  );
  return isTrusted ? undefined : `${certificate} is not signed by the CA in ${caFile}; ${remedy}`;
}

const certificatesIn = (pem: string): X509Certificate[] =>
  (pem.match(/-----BEGIN CERTIFICATE-----[\s\S]*?-----END CERTIFICATE-----/g) ?? []).map(
    (text) => new X509Certificate(text),
  );

/**
 * Matches errors that suggest that the peer closed the connection, for example after rejecting a client certificate.
 */
const CLOSED_BY_PEER = /Failed to connect|ECONNRESET|EPIPE/;

/**
 * Translates a failed call into an error for operators. Local `ZkraftError`s and specific errors from the peer keep
 * their code. Other failures become `peer_refused` if a TLS problem is identified, and `peer_unreachable` otherwise.
 */
export function dialFailure(
  thrown: unknown,
  address: string,
  security: TransportSecurity,
  wording: ClientWording = NODE,
): ZkraftError {
  if (thrown instanceof ZkraftError && !(thrown instanceof RemoteError)) return thrown;
  const remote = fromServiceError(thrown);
  if (remote.code !== 'coordinator_unavailable' && remote.code !== 'cancelled' && remote.code !== 'internal')
    return remote;
  const text = stripGrpcBoilerplate(remote.message);
  const isClosedByPeer = CLOSED_BY_PEER.test(text);
  if (security.mode === 'mutual-tls') {
    const failure = tlsFailureIn(text);
    if (failure !== undefined)
      return certificateRejected(describeTlsFailure(failure, `the node at ${address}`, wording), thrown);
    const own = ownCertificateProblem(security, new Date(), wording);
    if (own !== undefined && isClosedByPeer)
      return certificateRejected(`${address} closed the connection: ${own}`, thrown);
  }
  return new ZkraftError(
    'peer_unreachable',
    isClosedByPeer ? closedMessage(address, security, wording) : unreachableMessage(address, text),
    {
      cause: thrown,
    },
  );
}

/** Checks gRPC's error for ECONNREFUSED, which indicates that no process is listening at the address. */
export const isConnectionRefused = (failure: ZkraftError): boolean => /\bECONNREFUSED\b/.test(String(failure.cause));

const unreachableMessage = (address: string, text: string): string =>
  `cannot connect to ${address} (${text}); check that the node is running and listens for Raft connections at this address`;

const closedMessage = (address: string, { mode }: TransportSecurity, { plainRemedy }: ClientWording): string =>
  mode === 'insecure'
    ? `${address} closed the plaintext connection; if that node requires TLS, ${plainRemedy}`
    : `${address} closed the connection during the handshake; check that node's log and run zkraft admin raft status against that node. The node may have rejected the ` +
      'client certificate: both sides need certificates from the same CA';

/** Strips gRPC's boilerplate and timestamp from an error, so that repeated failures have identical messages. */
const stripGrpcBoilerplate = (text: string): string =>
  (/Last error: (?:Error: )?(.*?)\.? Resolution note/s.exec(text)?.[1] ?? text)
    .replace(/ \(\d{4}-[-\d:.TZ]+\)/, '')
    .trim();

const certificateRejected = (detail: string, cause: unknown): ZkraftError =>
  new ZkraftError('peer_refused', detail, { cause });
