/** Coordinator options, and the limits that are not settings. */
import type { Registry } from 'prom-client';
import type { Logger, ZkraftError } from '../common/index.ts';
import type { CertificateExpiry } from '../common/x509/index.ts';
import { DEFAULT_SETTINGS, type Settings } from '../config/index.ts';
import type { ArtifactStore } from '../prover/artifacts/types.ts';
import type { Prover } from '../prover/types.ts';
import type { ReplicatedLog } from '../raft/index.ts';
import type { SchedulingStore } from '../store/index.ts';
import type { GrpcTls, WorkerCaOptions } from './service/index.ts';
import type { StateEvent, StateVersions } from './state/index.ts';

/** Information that the coordinator passes to `openLog` when opening the Raft log. */
export interface LogHost {
  /**
   * gRPC address (host:port) of this coordinator. Followers redirect workers to this address while this node is leader.
   */
  readonly clientAddress: string;
  /**
   * Highest format version of the replicated state that this coordinator supports. The Raft node advertises this
   * version to the other members.
   */
  readonly stateVersion: number;
  readonly registry: Registry;
  readonly logger: Logger;
}

/** The coordinator's dependencies and settings. The limits have defaults, most of which only tests override. */
export interface CoordinatorOptions extends Partial<Settings>, Partial<typeof LIMITS> {
  readonly store: SchedulingStore;
  readonly artifacts: ArtifactStore;
  readonly verifier: Prover;
  /** Opens the Raft log after the ports are bound. The coordinator closes the log when it stops. */
  readonly openLog: (host: LogHost) => Promise<ReplicatedLog<readonly StateEvent[]>>;
  /** TLS credentials for the gRPC port. Default: no TLS. */
  readonly grpcTls?: GrpcTls;
  /** The CA for workers that join with a token. Requires `grpcTls`. Default: workers cannot join with a token. */
  readonly workerCa?: WorkerCaOptions | undefined;
  /** The certificates that the coordinator uses, which it reports for the diagnosis. */
  readonly certificates?: readonly CertificateExpiry[];
  /** Interval at which workers must send heartbeats. Default: derived from `coordinator.heartbeat_timeout`. */
  readonly heartbeatIntervalMs?: number;
  /** Supported format versions of the replicated state. Tests override the default to simulate another release. */
  readonly versions?: StateVersions;
  readonly logger: Logger;
  /** Callback for an unrecoverable Raft log failure, such as a disk error. The process should then exit. */
  readonly onFatal?: (error: ZkraftError) => void;
}

export const LIMITS = {
  /** Connections of the workers' port. The launcher passes what the limit on open files leaves. */
  connectionsMax: Number.POSITIVE_INFINITY,
  /**
   * Time without a heartbeat after which a worker's tasks are reassigned if another worker is idle. It spans at least
   * two heartbeats.
   */
  reassignTimeoutMs: 10_000,
  /** Workers that may register with one certificate: a tenth of the cluster's limit. */
  identityWorkersMax: 1_000,
  /** Shortest deadline of a proving attempt. Slow circuits and workers get more; see circuit-limits.ts. */
  taskTimeoutMs: 60_000,
  /**
   * Time after which the leader resends an unacknowledged assignment. The lease expires after three such periods
   * without an acknowledgement.
   */
  deliveryTimeoutMs: 5_000,
  /** Attempts before a task fails: enough to outlast lost workers, and few enough to contain a harmful task. */
  maxAttempts: 5,
  /** Bounds of the exponential delay between the attempts of a task. */
  backoffBaseMs: 1_000,
  backoffCapMs: 60_000,
  /** Time that a task must wait in the queue for its effective priority to rise by 1. */
  ageingMs: 30_000,
  /** Outcomes that may wait in the replicated state for the database before the leader stops assigning. */
  outboxMax: 20_000,
};

/** A worker can miss five heartbeats before it is declared dead. */
const HEARTBEATS_PER_TIMEOUT = 6;

export type LeaderLimits = Settings & Readonly<typeof LIMITS>;

/** Completes the options with the default settings and limits. */
export function withDefaults(given: CoordinatorOptions) {
  const options = { ...DEFAULT_SETTINGS, ...LIMITS, ...given };
  const intervalMs = Math.ceil(options['coordinator.heartbeat_timeout'] / HEARTBEATS_PER_TIMEOUT);
  return { heartbeatIntervalMs: Math.min(intervalMs, LIMITS.reassignTimeoutMs / 2), ...options };
}
