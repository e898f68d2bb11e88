/** Finds the address and the credentials with which operator commands call the admin service of a local cluster. */
import type { ChannelCredentials } from '@grpc/grpc-js';
import { ZkraftError } from '../../common/index.ts';
import { loadConfig } from '../../config/index.ts';
import { credentialsOf } from '../../launch/credentials.ts';
import { readTlsIdentity } from '../../launch/tls.ts';
import { caFiles } from '../certs/index.ts';
import { type ClusterRecord, readClusterRecord } from './control.ts';
import { certificatesDir } from './plan.ts';

export interface LocalClusterAdmin {
  readonly record: ClusterRecord;
  /** gRPC address of the first coordinator. */
  readonly address: string;
  readonly token: string;
  /** Credentials that present the certificate of the first coordinator. */
  readonly credentials: ChannelCredentials | undefined;
}

/** Throws `network_not_found` if `dir` has no record of a cluster. */
export function localClusterAdmin(dir: string): LocalClusterAdmin {
  const record = readClusterRecord(dir);
  if (record === undefined) {
    throw new ZkraftError('network_not_found', `no cluster is running in ${dir}; start one with zkraft cluster up`, {
      field: 'dir',
    });
  }
  const config = loadConfig({
    file: record.processes.find(({ kind }) => kind === 'coordinator')?.settingsFile,
    flags: { 'tls-ca-file': caFiles(certificatesDir(dir, 'grpc')).certFile },
  });
  const identity = readTlsIdentity(config, 'tls.cert_file', 'tls.key_file');
  return {
    record,
    address: `127.0.0.1:${config.get('coordinator.grpc_port')}`,
    token: record.adminToken,
    credentials: credentialsOf(config, identity),
  };
}
