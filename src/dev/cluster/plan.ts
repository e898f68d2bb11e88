/** Computes the list of processes in a local cluster and the settings of each. This module performs no I/O. */
import { join } from 'node:path';
import { coordinatorPlan, type TlsFiles } from '../../deploy/coordinator-plan.ts';

export interface ClusterTopology {
  readonly dir: string;
  /** Number of coordinators: 1, 3, 5 or 7. */
  readonly coordinators: number;
  readonly workers: number;
  /** Number of prover threads per worker (`worker.concurrency`). */
  readonly workerConcurrency: number;
  readonly ports: ClusterPorts;
  readonly raftTimeout: string;
}

/**
 * The first port for each kind of listener. Further processes of the same kind use consecutive ports after the first.
 */
export interface ClusterPorts {
  readonly gateway: number;
  readonly grpc: number;
  readonly http: number;
  readonly raft: number;
  readonly worker: number;
}

export type ProcessKind = 'coordinator' | 'gateway' | 'worker';

export interface PlannedProcess {
  readonly name: string;
  readonly kind: ProcessKind;
  /** Contents of the process's `--config` file. */
  readonly settings: Record<string, object>;
  /** Whether the process needs DATABASE_URL and the master key. */
  readonly usesDatabase: boolean;
  readonly url: string;
  readonly ports: readonly number[];
  /** The CAs from which the process needs a certificate. */
  readonly certificates: readonly CaName[];
}

/**
 * Separate CAs for the Raft port and the worker gRPC port, so that a worker cannot authenticate as a Raft peer, and a
 * third for workers that join with a token.
 */
export const CA_NAMES = ['raft', 'grpc', 'worker'] as const;
export type CaName = (typeof CA_NAMES)[number];

export const certificatesDir = (dir: string, caName: CaName): string => join(dir, 'certs', caName);

/** Returns the coordinators in peer-list order, followed by the gateway and the workers. */
export function planCluster(topology: ClusterTopology): PlannedProcess[] {
  const { dir, ports } = topology;
  const filesOf = (caName: CaName, name: string): TlsFiles => {
    const at = (file: string): string => join(certificatesDir(dir, caName), file);
    return { cert_file: at(`${name}.crt`), key_file: at(`${name}.key`), ca_file: at('ca.crt') };
  };
  const times = <T>(count: number, make: (i: number) => T): T[] => Array.from({ length: count }, (_, i) => make(i));
  const coordinatorName = (i: number): string => `coordinator-${i + 1}`;
  const peers = times(topology.coordinators, (i) => ({
    id: coordinatorName(i),
    address: `127.0.0.1:${ports.raft + i}`,
  }));

  const coordinators = times(topology.coordinators, (i): PlannedProcess => {
    const name = coordinatorName(i);
    const { tls, coordinator } = coordinatorPlan(name, peers, {
      grpc: filesOf('grpc', name),
      raft: filesOf('raft', name),
      workerCa: filesOf('worker', 'ca').cert_file,
    });
    return {
      name,
      kind: 'coordinator',
      usesDatabase: true,
      certificates: ['raft', 'grpc'],
      url: `http://127.0.0.1:${ports.http + i}`,
      ports: [ports.grpc + i, ports.http + i, ports.raft + i],
      settings: {
        tls,
        coordinator: {
          ...coordinator,
          grpc_port: ports.grpc + i,
          http_port: ports.http + i,
          raft: {
            ...coordinator.raft,
            raft_port: ports.raft + i,
            raft_dir: join(dir, name, 'raft'),
            heartbeat_timeout: topology.raftTimeout,
            election_timeout: topology.raftTimeout,
          },
        },
      },
    };
  });
  const gateway: PlannedProcess = {
    name: 'gateway',
    kind: 'gateway',
    usesDatabase: true,
    certificates: [],
    url: `http://127.0.0.1:${ports.gateway}`,
    ports: [ports.gateway],
    settings: {
      server: { port: ports.gateway },
      auth: { mode: 'local' },
      circuits: { allow_single_party_keys: true },
    },
  };
  const workers = times(topology.workers, (i): PlannedProcess => {
    const name = `worker-${i + 1}`;
    return {
      name,
      kind: 'worker',
      usesDatabase: false,
      certificates: ['grpc'],
      url: `http://127.0.0.1:${ports.worker + i}`,
      ports: [ports.worker + i],
      settings: {
        data: { dir: join(dir, name) },
        worker: {
          id: name,
          coordinator_address: times(topology.coordinators, (c) => `127.0.0.1:${ports.grpc + c}`),
          concurrency: topology.workerConcurrency,
        },
        tls: filesOf('grpc', name),
        metrics: { port: ports.worker + i },
      },
    };
  });
  return [...coordinators, gateway, ...workers];
}
