/**
 * Peer authentication with mutual TLS, unless insecure mode is explicitly selected.
 *
 * A certificate's common name is the node name. A connecting node checks that name instead of the host, because
 * addresses can change or be reused. The CA may also certify workers and gateways, so both sides check the role in the
 * other's certificate: a peer needs `coordinator`, and an administrator that or `operator`.
 */
import { createPrivateKey, X509Certificate } from 'node:crypto';
import type { PeerCertificate } from 'node:tls';
import { ChannelCredentials, ServerCredentials } from '@grpc/grpc-js';
import { shellWord, ZkraftError } from '../../common/index.ts';
import { hasRole, type Role, type SubjectFields } from '../../common/x509/index.ts';
import { peerRefused } from '../membership/admission.ts';
import type { AuthenticatedName } from './handshake.ts';

export type TransportSecurity =
  /** Mutual TLS with a PEM-encoded certificate, private key and CA certificate. Any change requires a restart. */
  | { readonly mode: 'mutual-tls'; readonly cert: string; readonly key: string; readonly ca: string }
  /** No encryption or authentication. For development on a single machine. */
  | { readonly mode: 'insecure' };

/** The part of gRPC's authentication context that describes the client certificate. */
export interface AuthContext {
  readonly sslPeerCertificate?: { readonly subject?: SubjectFields };
}

/** With TLS, throws `config_invalid` unless the certificate is a coordinator's, for this key and node name. */
export function checkSecurity(security: TransportSecurity, name: string): void {
  if (security.mode === 'insecure') return;
  const invalid = (field: string, problem: string, cause?: unknown, remedy?: string): ZkraftError =>
    new ZkraftError('config_invalid', problem, { field: `coordinator.raft.${field}`, cause, remedy });
  let certificate: X509Certificate;
  try {
    certificate = new X509Certificate(security.cert);
  } catch (error) {
    throw invalid(
      'cert_file',
      'the Raft certificate is not a valid PEM certificate',
      error,
      'check coordinator.raft.cert_file',
    );
  }
  try {
    if (!certificate.checkPrivateKey(createPrivateKey(security.key))) throw new Error('key mismatch');
  } catch (error) {
    throw invalid(
      'key_file',
      'the Raft private key is invalid or does not match the certificate',
      error,
      'check coordinator.raft.key_file',
    );
  }
  const { subject } = certificate.toLegacyObject();
  if (!hasRole(subject, 'coordinator'))
    throw invalid('cert_file', lacksRole('coordinator.raft.cert_file', 'coordinator', name));
  const presented = commonName(subject);
  if (presented === name) return;
  throw invalid(
    'cert_file',
    `this node is "${name}", but its certificate was issued to "${presented ?? ''}"; issue one with the common name "${name}" ` +
      `(zkraft admin certs issue ${shellWord(name)} --role coordinator)`,
  );
}

export function serverCredentials(security: TransportSecurity): ServerCredentials {
  if (security.mode === 'insecure') return ServerCredentials.createInsecure();
  const pair = { cert_chain: Buffer.from(security.cert), private_key: Buffer.from(security.key) };
  return ServerCredentials.createSsl(Buffer.from(security.ca), [pair], true);
}

/**
 * Creates client credentials that accept only a coordinator's certificate. `check` receives its common name, the dialled
 * host and the certificate, and throws to reject the connection. `onRejected` receives the error, of which gRPC keeps only
 * the text.
 */
export function clientCredentials(
  security: TransportSecurity,
  check: (name: string, host: string, presented: PeerCertificate) => void,
  onRejected?: (error: ZkraftError) => void,
): ChannelCredentials {
  if (security.mode === 'insecure') return ChannelCredentials.createInsecure();
  const { ca, key, cert } = security;
  return ChannelCredentials.createSsl(Buffer.from(ca), Buffer.from(key), Buffer.from(cert), {
    checkServerIdentity: (host: string, presented: PeerCertificate) => {
      try {
        if (!hasRole(presented.subject, 'coordinator'))
          throw peerRefused(lacksRole(`the certificate of ${host}`, 'coordinator'));
        check(commonName(presented.subject) ?? '', host, presented);
        return undefined;
      } catch (error) {
        onRejected?.(ZkraftError.from(error));
        return error as Error;
      }
    },
  });
}

/**
 * Returns a client's authenticated name. With TLS, throws `peer_refused` unless the client's certificate has exactly
 * one common name and the role `coordinator`.
 */
export function authenticatedName(security: TransportSecurity, context: AuthContext): AuthenticatedName {
  if (security.mode === 'insecure') return { kind: 'none' };
  const subject = context.sslPeerCertificate?.subject;
  if (!hasRole(subject, 'coordinator')) throw peerRefused(lacksRole("the peer's certificate", 'coordinator'));
  const name = commonName(subject);
  if (name !== undefined) return { kind: 'certificate', name };
  throw peerRefused(
    'the certificate must have exactly one common name, the node name',
    'issue a new certificate with zkraft admin certs issue NAME --role coordinator',
  );
}

/** Returns whether the client's certificate is an operator's or a coordinator's. Without TLS, every client qualifies. */
export function isAdministrator(security: TransportSecurity, context: AuthContext): boolean {
  const subject = context.sslPeerCertificate?.subject;
  return security.mode === 'insecure' || hasRole(subject, 'operator') || hasRole(subject, 'coordinator');
}

/** Throws `forbidden` unless `isAdministrator` holds. */
export function requireAdministrator(security: TransportSecurity, context: AuthContext): void {
  if (isAdministrator(security, context)) return;
  throw new ZkraftError('forbidden', lacksRole('the client certificate', 'operator'), { field: 'cert-file' });
}

const lacksRole = (certificate: string, role: Role, name = 'NAME'): string =>
  `${certificate} does not have the role ${role}; use a certificate whose subject has OU=zkraft-${role} (zkraft admin certs issue ${shellWord(name)} --role ${role})`;

function commonName(subject: SubjectFields | undefined): string | undefined {
  const name = subject?.CN;
  return typeof name === 'string' && name !== '' ? name : undefined;
}
