/** Worker options, the limits that are not settings, and validation. */
import type { ChannelCredentials } from '@grpc/grpc-js';
import {
  type BackoffOptions,
  COORDINATOR_ADDRESS,
  hostOf,
  isRemote,
  type Logger,
  plaintextRefused,
  THREADS_MAX,
  ZkraftError,
} from '../common/index.ts';
import type { Settings } from '../config/index.ts';
import type { ArtifactStore, LocalArtifactStore, PinnedCircuit } from '../prover/artifacts/types.ts';
import type { LoadOptions } from '../prover/internal.ts';
import type { CircuitArtifacts, Prover } from '../prover/types.ts';
import type { Clock } from './clock.ts';
import type { CpuUse } from './health/cpu-use.ts';
import type { HealthListener } from './health/monitor.ts';
import type { StartSteps } from './start-steps.ts';

export type LoadCircuit = (
  artifacts: ArtifactStore,
  circuit: PinnedCircuit,
  options: LoadOptions,
) => Promise<CircuitArtifacts>;

/** Credentials with which a worker authenticates to the coordinators. */
export interface WorkerAccess {
  readonly workerToken?: string | undefined;
  /** TLS credentials. Without them, the connection is unencrypted; see `checkPlaintext`. */
  readonly credentials?: ChannelCredentials | undefined;
  /** The client certificate in `credentials`, as PEM, for the certificate expiry metric. */
  readonly certificate?: string | undefined;
}

/** The worker's dependencies and settings. Omitted settings and limits have their defaults. */
export interface WorkerOptions extends Partial<Settings>, Partial<typeof LIMITS> {
  /** Worker ID: 1 to 128 characters from [A-Za-z0-9._-]. Only one process may use an ID at a time. */
  readonly id: string;
  /**
   * Coordinator addresses as `host:port`; at least one is required. The worker follows redirects, so the leader need
   * not be listed.
   */
  readonly coordinatorAddresses: readonly string[];
  /** The prover to use. The caller remains responsible for closing it. */
  readonly prover: Prover;
  /** Rejects if the prover's backend does not work; see `runTestProof`. Default: failures are reported without a test. */
  readonly testBackend?: (signal: AbortSignal) => Promise<void>;
  /** The local cache of circuits. */
  readonly artifacts: LocalArtifactStore;
  /** Maximum number of circuits whose keys the worker loads before it is ready; see preload.ts. Default 0. */
  readonly preloadCircuits?: number;
  /** Loads a fully cached circuit and checks its keys. Default: `loadCircuit` from src/prover. */
  readonly loadCircuit?: LoadCircuit;
  readonly softwareVersion: string;
  readonly logger: Logger;
  /** Number of assignments that the threads prove at once. Default: the prover's thread count, limited by `readBudget`. */
  readonly concurrency?: number;
  /** Memory that the worker offers for proving keys and proofs in progress. Default: see `provingMemoryBytes`. */
  readonly memoryBytes?: number;
  /** Whether the worker shows the tuning note that recommends the native kernels. */
  readonly hasUnusedNative?: boolean;
  /** Measures the process, which must have no other worker. Default: the worker never notes that it is short of CPU. */
  readonly readCpuUse?: () => CpuUse | undefined;
  /** Directory for the worker key. Default: each process generates a key and keeps it in memory. */
  readonly keyDir?: string;
  /**
   * Returns the worker's credentials. Called for each new connection, so that a rotated token or certificate takes
   * effect without a restart. Default: no TLS and no token.
   */
  readonly access?: () => WorkerAccess;
  /** Called when the leader refuses the worker's certificate. See `JoinedIdentity.rejoin`. */
  readonly rejoin?: ((address: string, signal: AbortSignal) => Promise<boolean>) | undefined;
  /** Whether the previous process with this ID ended without beginning to shut down. Default: unknown. */
  readonly previousProcessDied?: boolean | undefined;
  /** Port of the health and metrics endpoints. Default: they are not served. */
  readonly httpPort?: number;
  /** Whether to take any free port if `httpPort` is in use, as beside `zkraft dev` or another worker. */
  readonly mayMoveHttpPort?: boolean;
  /** Host name shown to operators. Default: `os.hostname()`. */
  readonly hostName?: string;
  /** The data directory, if the worker has neither joined a network nor been given one. It says so if it cannot connect. */
  readonly unjoinedDir?: string | undefined;
  /** Receives the remaining steps of the start: connecting, and loading each key. */
  readonly steps?: StartSteps | undefined;
  /** Receives the worker's health twice a second. */
  readonly onHealth?: HealthListener | undefined;
  /** Logger for the changes of state and the summaries. Default: `logger`. */
  readonly healthLogger?: Logger | undefined;
  readonly clock?: Clock;
  /** Source of backoff jitter, in [0, 1). */
  readonly random?: () => number;
}

export const LIMITS = {
  /** Time that `close` allows, after the drain, for the remaining reports and the shutdown to be acknowledged. It covers an election. */
  flushMs: 5_000,
  /** Maximum assignments waiting for a slot. */
  queueMax: 64,
  /** Maximum number of a batch's tasks in one assignment. With 1, every task is assigned separately. */
  chunkMax: 128,
  /** Retry delays. The cap is low so that workers reconnect soon after a leader failover. */
  backoff: { initialMs: 100, capMs: 5_000 } as BackoffOptions,
};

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
  const invalid = options.coordinatorAddresses.findIndex((address) => !COORDINATOR_ADDRESS.test(address));
  if (invalid >= 0 || options.coordinatorAddresses.length === 0) {
    const field = 'worker.coordinator_address';
    const problem = invalid < 0 ? 'is empty' : `item ${invalid + 1} is invalid`;
    throw new ZkraftError('config_invalid', `${field} ${problem}; expected host:port`, { field });
  }
  const { concurrency = 1 } = options;
  if (!Number.isInteger(concurrency) || concurrency < 1 || concurrency > THREADS_MAX) {
    throw new ZkraftError(
      'config_invalid',
      `worker.concurrency is ${concurrency}; it must be an integer from 1 to ${THREADS_MAX}`,
      {
        field: 'worker.concurrency',
      },
    );
  }
}

/**
 * Throws `plaintext_refused` unless the worker may connect to `address`. A worker without a token has secrets too: its key,
 * and the private inputs that it receives.
 */
export function checkPlaintext(address: string, { credentials }: WorkerAccess, allowPlaintext: boolean): void {
  if (credentials !== undefined || allowPlaintext || !isRemote(hostOf(address))) return;
  throw plaintextRefused({
    field: 'worker.coordinator_address',
    exposure: "the worker's token and private inputs would pass to and from a coordinator",
    secure: 'join with a token, set tls.ca_file',
    allow: 'give --allow-plaintext (worker.allow_plaintext, ZKRAFT_ALLOW_PLAINTEXT=true)',
  });
}
