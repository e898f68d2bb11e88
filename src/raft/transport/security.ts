/**
 * Peer authentication with mutual TLS, unless insecure mode is explicitly selected.
 *
 * A certificate's common name is the node name. A connecting node checks that name instead of the host, because
 * addresses can change or be reused. Any certificate from the CA grants access to the Raft port, so the CA must sign
 * certificates only for the cluster's nodes and operators.
 */
import { createPrivateKey, X509Certificate } from 'node:crypto';
import type { PeerCertificate } from 'node:tls';
import { ChannelCredentials, ServerCredentials } from '@grpc/grpc-js';
import { ZkraftError } from '../../common/index.ts';
import { type AuthenticatedName, peerRejected } from './handshake.ts';

export type TransportSecurity =
  /** Mutual TLS with a PEM-encoded certificate, private key and CA certificate. Any change requires a restart. */
  | { readonly mode: 'mutual-tls'; readonly cert: string; readonly key: string; readonly ca: string }
  /** No encryption or authentication. For development on a single machine. */
  | { readonly mode: 'insecure' };

/** The part of gRPC's authentication context that describes the client certificate. */
export interface AuthContext {
  readonly sslPeerCertificate?: { readonly subject?: { readonly CN?: string | readonly string[] } };
}

/** With TLS, throws `config_invalid` unless the certificate matches both the private key and the node name. */
export function checkSecurity(security: TransportSecurity, name: string): void {
  if (security.mode === 'insecure') return;
  const invalid = (field: string, problem: string, cause?: unknown): ZkraftError =>
    new ZkraftError('config_invalid', problem, { field: `coordinator.raft.${field}`, cause });
  let certificate: X509Certificate;
  try {
    certificate = new X509Certificate(security.cert);
  } catch (error) {
    throw invalid(
      'cert_file',
      'the Raft certificate is not a valid PEM certificate; check coordinator.raft.cert_file',
      error,
    );
  }
  try {
    if (!certificate.checkPrivateKey(createPrivateKey(security.key))) throw new Error('key mismatch');
  } catch (error) {
    throw invalid(
      'key_file',
      'the Raft private key is invalid or does not match the certificate; check coordinator.raft.key_file',
      error,
    );
  }
  const presented = commonName(certificate.toLegacyObject().subject);
  if (presented === name) return;
  throw invalid(
    'cert_file',
    `this node is "${name}", but its certificate was issued to "${presented ?? ''}"; issue one with the common name "${name}" ` +
      `(zkraft admin certs issue ${name})`,
  );
}

export function serverCredentials(security: TransportSecurity): ServerCredentials {
  if (security.mode === 'insecure') return ServerCredentials.createInsecure();
  const pair = { cert_chain: Buffer.from(security.cert), private_key: Buffer.from(security.key) };
  return ServerCredentials.createSsl(Buffer.from(security.ca), [pair], true);
}

/**
 * Creates client credentials. `check` receives the server certificate's common name and throws to reject the
 * connection.
 */
export function clientCredentials(security: TransportSecurity, check: (name: string) => void): ChannelCredentials {
  if (security.mode === 'insecure') return ChannelCredentials.createInsecure();
  const { ca, key, cert } = security;
  return ChannelCredentials.createSsl(Buffer.from(ca), Buffer.from(key), Buffer.from(cert), {
    checkServerIdentity: (_host: string, presented: PeerCertificate) => {
      try {
        check(commonName(presented.subject) ?? '');
        return undefined;
      } catch (error) {
        return ZkraftError.from(error);
      }
    },
  });
}

/**
 * Returns a client's authenticated name. With TLS, throws `peer_refused` unless the client's certificate has exactly
 * one common name.
 */
export function authenticatedName(security: TransportSecurity, context: AuthContext): AuthenticatedName {
  if (security.mode === 'insecure') return { kind: 'none' };
  const name = commonName(context.sslPeerCertificate?.subject);
  if (name !== undefined) return { kind: 'certificate', name };
  throw peerRejected(
    'the certificate must have exactly one common name, the node name; issue a new certificate with zkraft admin certs issue NAME',
  );
}

function commonName(subject: { readonly CN?: string | readonly string[] } | undefined): string | undefined {
  const name = subject?.CN;
  return typeof name === 'string' && name !== '' ? name : undefined;
}
