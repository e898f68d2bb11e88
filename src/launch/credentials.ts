/** Builds the gRPC credentials with which a worker connects to a coordinator. */
import { ChannelCredentials } from '@grpc/grpc-js';
import type { TlsIdentity } from '../common/http/index.ts';
import { ZkraftError } from '../common/index.ts';
import type { Config } from '../config/index.ts';
import { readCertificates } from './tls.ts';

/** Builds credentials that trust `tls.ca_file` and present `identity`. Returns undefined if neither is set. */
export function credentialsOf(config: Config, identity: TlsIdentity | undefined): ChannelCredentials | undefined {
  const ca = readCertificates(config, 'tls.ca_file');
  if (ca === undefined) {
    if (identity === undefined) return undefined;
    throw new ZkraftError('config_invalid', 'tls.cert_file requires tls.ca_file', {
      field: 'tls.ca_file',
      remedy:
        "set tls.ca_file to the certificate of the CA that signed the coordinator's certificate, or unset tls.cert_file and tls.key_file to connect without TLS",
    });
  }
  const pem = (text: string | undefined): Buffer | null => (text === undefined ? null : Buffer.from(text));
  return ChannelCredentials.createSsl(Buffer.from(ca), pem(identity?.key), pem(identity?.cert));
}
