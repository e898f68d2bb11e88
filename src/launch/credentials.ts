/** Builds the gRPC credentials with which workers and operator commands connect to a coordinator. */
import { ChannelCredentials } from '@grpc/grpc-js';
import type { TlsIdentity } from '../common/http/index.ts';
import { ZkraftError } from '../common/index.ts';
import type { Config } from '../config/index.ts';
import { readCertificates, readTlsIdentity } from './tls.ts';

/** Builds credentials from the `worker.tls_*` settings. Returns undefined for a plaintext connection. */
export function coordinatorCredentials(config: Config): ChannelCredentials | undefined {
  return credentialsOf(config, readTlsIdentity(config, 'worker.tls_cert_file', 'worker.tls_key_file'));
}

/** Builds credentials that trust `worker.tls_ca_file` and present `identity`. Returns undefined if neither is set. */
export function credentialsOf(config: Config, identity: TlsIdentity | undefined): ChannelCredentials | undefined {
  const ca = readCertificates(config, 'worker.tls_ca_file');
  if (ca === undefined) {
    if (identity === undefined) return undefined;
    throw new ZkraftError(
      'config_invalid',
      "worker.tls_cert_file requires worker.tls_ca_file; set worker.tls_ca_file to the certificate of the CA that signed the coordinator's certificate, or unset worker.tls_cert_file and worker.tls_key_file to connect without TLS",
      { field: 'worker.tls_ca_file' },
    );
  }
  const pem = (text: string | undefined): Buffer | null => (text === undefined ? null : Buffer.from(text));
  return ChannelCredentials.createSsl(Buffer.from(ca), pem(identity?.key), pem(identity?.cert));
}
