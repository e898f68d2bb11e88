/** Worker options, their defaults and their validation. */
import type { ChannelCredentials } from '@grpc/grpc-js';
import { type BackoffOptions, type Logger, ZkraftError } from '../common/index.ts';
import { COORDINATOR_ADDRESS } from '../common/rpc/index.ts';
import type { ArtifactStore, LocalArtifactStore, PinnedCircuit } from '../prover/artifacts/types.ts';
import type { CircuitArtifacts, Prover } from '../prover/types.ts';
import type { Clock } from './clock.ts';

export type LoadCircuit = (artifacts: ArtifactStore, circuit: PinnedCircuit) => Promise<CircuitArtifacts>;

/** Credentials with which a worker authenticates to the coordinators. */
export interface WorkerAccess {
  readonly workerToken?: string | undefined;
  /** TLS credentials. Without them, the connection is unencrypted. */
  readonly credentials?: ChannelCredentials | undefined;
  /** The client certificate in `credentials`, as PEM, for the certificate expiry metric. */
  readonly certificate?: string | undefined;
}

export interface WorkerOptions {
  /** Worker ID: 1 to 128 characters from [A-Za-z0-9._-]. Only one process may use an ID at a time. */
  readonly id: string;
  /**
   * Coordinator addresses as `host:port`; at least one is required. The worker follows redirects, so the leader need
   * not be listed.
   */
  readonly coordinatorAddresses: readonly string[];
  /** The prover to use. The caller remains responsible for closing it. */
  readonly prover: Prover;
  /** The local cache of circuits. */
  readonly artifacts: LocalArtifactStore;
  /** Size limit of `artifacts`. To make room, the worker removes the least recently used files. Default 20 GiB. */
  readonly cacheBytesMax?: number;
  /** Maximum number of circuits whose keys the worker loads before it is ready; see preload.ts. Default 0. */
  readonly preloadCircuits?: number;
  /** Loads a fully cached circuit and checks its keys. Default: `loadCircuit` from src/prover. */
  readonly loadCircuit?: LoadCircuit;
  readonly softwareVersion: string;
  readonly logger: Logger;
  /** Number of assignments proved concurrently. Default: the prover's thread count, limited by `readBudget`. */
  readonly concurrency?: number;
  /** Memory that the worker offers for proving keys and proofs in progress. Default: `provingMemoryBytes()`. */
  readonly memoryBytes?: number;
  /** Directory for the worker key. Default: each process generates a key and keeps it in memory. */
  readonly keyDir?: string;
  /** Heartbeat interval, used if the coordinator does not specify one. Default 5 s. */
  readonly heartbeatIntervalMs?: number;
  /** Number of consecutive failed registrations after which the worker stops. Default 0 (unlimited). */
  readonly registerRetries?: number;
  /**
   * Time limit for proving one assignment. The worker uses the lower of this value and the coordinator's limit. Default
   * 24 h.
   */
  readonly taskTimeoutMs?: number;
  /**
   * Returns the worker's credentials. Called for each new connection, so that a rotated token or certificate takes
   * effect without a restart. Default: no TLS and no token.
   */
  readonly access?: () => WorkerAccess;
  /**
   * Bind address for the health and metrics endpoints, which are served only if `httpPort` is set. Default 127.0.0.1.
   */
  readonly httpHost?: string;
  readonly httpPort?: number;
  /** Settings of the metrics endpoint. Default: enabled, at /metrics. */
  readonly metrics?: { readonly enabled: boolean; readonly path: string };
  /** Host name shown to operators. Default: `os.hostname()`. */
  readonly hostName?: string;
  /** Time that `close` allows for running proofs to finish. Default 20 s. */
  readonly drainMs?: number;
  /** Time that `close` allows for reports to be acknowledged, after it has waited for running proofs. Default 5 s. */
  readonly flushMs?: number;
  /** Maximum assignments waiting for a slot. Default 64. */
  readonly queueMax?: number;
  /** Maximum number of a batch's tasks in one assignment. With 1, every task is assigned separately. Default 128. */
  readonly chunkMax?: number;
  readonly backoff?: BackoffOptions;
  readonly clock?: Clock;
  /** Source of backoff jitter, in [0, 1). */
  readonly random?: () => number;
}

export const DEFAULTS = {
  heartbeatIntervalMs: 5_000,
  cacheBytesMax: 20 * 2 ** 30,
  taskTimeoutMs: 24 * 3_600_000,
  drainMs: 20_000,
  flushMs: 5_000,
  queueMax: 64,
  chunkMax: 128,
  /** Retry delays. The cap is low so that workers reconnect soon after a leader failover. */
  backoff: { initialMs: 100, capMs: 5_000 },
} as const;

const WORKER_ID = /^[A-Za-z0-9._-]{1,128}$/;

/**
 * Validates the worker ID, coordinator addresses and concurrency. Throws an `invalid_worker_id` or `config_invalid`
 * error that names the invalid setting.
 */
export function checkOptions(options: Pick<WorkerOptions, 'id' | 'coordinatorAddresses' | 'concurrency'>): void {
  if (!WORKER_ID.test(options.id)) {
    throw new ZkraftError(
      'invalid_worker_id',
      'worker.id must be 1 to 128 letters, digits, dots, underscores or hyphens',
      {
        field: 'worker.id',
      },
    );
  }
  const invalid = options.coordinatorAddresses.find((address) => !COORDINATOR_ADDRESS.test(address));
  if (invalid !== undefined || options.coordinatorAddresses.length === 0) {
    throw new ZkraftError(
      'config_invalid',
      `worker.coordinator_address ${invalid === undefined ? 'is empty' : `"${invalid}" is invalid`}; expected host:port`,
      { field: 'worker.coordinator_address' },
    );
  }
  const { concurrency = 1 } = options;
  if (!Number.isInteger(concurrency) || concurrency < 1 || concurrency > 256) {
    throw new ZkraftError(
      'config_invalid',
      `worker.concurrency is ${concurrency}; it must be an integer from 1 to 256`,
      {
        field: 'worker.concurrency',
      },
    );
  }
}
