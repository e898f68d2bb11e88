/** Coordinator options and their defaults. */
import type { Registry } from 'prom-client';
import type { Logger, ZkraftError } from '../common/index.ts';
import type { ArtifactStore } from '../prover/artifacts/types.ts';
import type { Prover } from '../prover/types.ts';
import type { ReplicatedLog } from '../raft/index.ts';
import type { SchedulingStore } from '../store/index.ts';
import type { GrpcTls, WorkerCaOptions } from './service/index.ts';
import type { RetryRule, StateEvent, StateVersions } from './state/index.ts';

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

export interface CoordinatorOptions {
  readonly id: string;
  readonly store: SchedulingStore;
  readonly artifacts: ArtifactStore;
  readonly verifier: Prover;
  /** Maximum time that verification of a proof is delayed in order to fill a batch. Default 25 ms. */
  readonly verifyWaitMs?: number;
  /** Opens the Raft log after the ports are bound. The coordinator closes the log when it stops. */
  readonly openLog: (host: LogHost) => Promise<ReplicatedLog<readonly StateEvent[]>>;
  readonly grpcHost: string;
  /** gRPC port; 0 selects a free port. */
  readonly grpcPort: number;
  /** TLS credentials for the gRPC port. Default: no TLS. */
  readonly grpcTls?: GrpcTls;
  /** The CA for workers that join with a token. Requires `grpcTls`. Default: workers cannot join with a token. */
  readonly workerCa?: WorkerCaOptions | undefined;
  /** gRPC address (host:port) used in redirects to this coordinator. Default: the bound address. */
  readonly advertisedGrpcAddress?: string;
  readonly httpHost: string;
  readonly httpPort: number;
  readonly metrics?: { readonly enabled: boolean; readonly path: string };
  readonly pollIntervalMs?: number;
  /** Time without a heartbeat after which a worker is removed or a lease expires. Default 30 s. */
  readonly heartbeatTimeoutMs?: number;
  readonly heartbeatIntervalMs?: number;
  /**
   * Time without a heartbeat after which a worker's tasks are reassigned if another worker is idle. At least two
   * heartbeat intervals apply. Default 10 s.
   */
  readonly reassignTimeoutMs?: number;
  /** Maximum time that a task may stay assigned without starting. Default 5 min. */
  readonly staleTaskTimeoutMs?: number;
  /** Interval for reconciling the database with the replicated state. Default 1 min. */
  readonly cleanupIntervalMs?: number;
  readonly taskTimeoutMs?: number;
  /**
   * Time after which the leader resends an unacknowledged assignment. The lease expires after three such periods
   * without an acknowledgement. Default 5 s.
   */
  readonly deliveryTimeoutMs?: number;
  readonly maxAttempts?: number;
  readonly backoffBaseMs?: number;
  readonly backoffCapMs?: number;
  /** Time that a task must wait in the queue for its effective priority to rise by 1. Default 30 s. */
  readonly ageingMs?: number;
  readonly outboxMax?: number;
  /** Minimum software version that a worker needs to receive tasks. If empty or absent, there is no minimum. */
  readonly minWorkerVersion?: string;
  /** Maximum size of a message from a worker. Default 1 MiB. */
  readonly messageBytesMax?: number;
  /** Bearer token for workers, at least 16 characters. If empty or absent, workers need no token. */
  readonly workerToken?: string;
  /**
   * Bearer token for the admin service, at least 16 characters. If the token is empty or absent, the service accepts
   * only callers on a loopback address.
   */
  readonly adminToken?: string;
  readonly reflection?: boolean;
  /** Supported format versions of the replicated state. Tests override the default to simulate another release. */
  readonly versions?: StateVersions;
  readonly logger: Logger;
  /** Callback for an unrecoverable Raft log failure, such as a disk error. The process should then exit. */
  readonly onFatal?: (error: ZkraftError) => void;
}

export interface LeaderLimits {
  readonly pollIntervalMs: number;
  readonly heartbeatTimeoutMs: number;
  readonly reassignTimeoutMs: number;
  readonly staleTaskTimeoutMs: number;
  readonly cleanupIntervalMs: number;
  readonly taskTimeoutMs: number;
  readonly deliveryTimeoutMs: number;
  readonly ageingMs: number;
  readonly outboxMax: number;
  /** Minimum software version that a worker needs to receive tasks. If empty, there is no minimum. */
  readonly minWorkerVersion: string;
  readonly retry: RetryRule;
}

export function limitsOf(options: CoordinatorOptions): LeaderLimits {
  return {
    pollIntervalMs: options.pollIntervalMs ?? 2_000,
    heartbeatTimeoutMs: options.heartbeatTimeoutMs ?? 30_000,
    reassignTimeoutMs: Math.max(options.reassignTimeoutMs ?? 10_000, 2 * (options.heartbeatIntervalMs ?? 0)),
    staleTaskTimeoutMs: options.staleTaskTimeoutMs ?? 300_000,
    cleanupIntervalMs: options.cleanupIntervalMs ?? 60_000,
    taskTimeoutMs: options.taskTimeoutMs ?? 300_000,
    deliveryTimeoutMs: options.deliveryTimeoutMs ?? 5_000,
    ageingMs: options.ageingMs ?? 30_000,
    outboxMax: options.outboxMax ?? 10_000,
    minWorkerVersion: options.minWorkerVersion ?? '',
    retry: {
      attemptsMax: options.maxAttempts ?? 5,
      backoffBaseMs: options.backoffBaseMs ?? 1_000,
      backoffCapMs: options.backoffCapMs ?? 60_000,
    },
  };
}
