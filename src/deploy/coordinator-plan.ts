/** The settings that every coordinator of a cluster has, on one machine or on several hosts. */

export type TlsFiles = Readonly<Record<'cert_file' | 'key_file' | 'ca_file', string>>;

/** Returns the settings of a coordinator that uses mutual TLS on both ports and admits workers with a token. */
export const coordinatorPlan = (
  id: string,
  peers: readonly { readonly id: string; readonly address: string }[],
  files: { readonly grpc: TlsFiles; readonly raft: TlsFiles; readonly workerCa: string },
) => ({
  tls: files.grpc,
  coordinator: { id, worker_ca_cert_file: files.workerCa, raft: { peers, tls_enabled: true, ...files.raft } },
});
