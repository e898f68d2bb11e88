/** Task reports (a proof or a failure), and the lease keys that identify them. */
import { type ErrorCode, parseElement, toBytesBE, type ZkraftError } from '../../common/index.ts';
import type { CacheSpace, Lease } from '../../common/rpc/index.ts';
import { CacheSpaceError, proofToBytes } from '../../prover/internal.ts';
import type { ProveResult } from '../../prover/types.ts';
import type { FaultLocation, WorkerTimings } from '../../tasks/index.ts';

/** What identifies an attempt in the logs. */
export interface Attempt {
  readonly lease: Lease;
  readonly requestId: string;
  readonly traceId?: string | undefined;
}

export interface CompletionReport extends Attempt, ProofTimes {
  readonly kind: 'completion';
  readonly circuitId: string;
  /** The Groth16 proof in the 256-byte encoding of worker.proto. */
  readonly proof: Uint8Array;
  /** Public signals: 32 bytes each, big-endian, in the circuit's order. */
  readonly publicSignals: Uint8Array[];
  readonly backend: string;
}

/** The measurements of one proof. */
export interface ProofTimes {
  readonly timings: WorkerTimings;
  /** See `others_waited_ms` in worker.proto. */
  readonly othersWaitedMs: number;
}

export interface FailureReport extends Attempt {
  readonly kind: 'failure';
  readonly circuitId: string;
  readonly code: ErrorCode;
  readonly location?: FaultLocation;
  readonly cacheSpace?: CacheSpace | undefined;
}

export type Report = CompletionReport | FailureReport;

/**
 * Extracts the location of an input or circuit fault from the prover's error. The error message itself is never sent to
 * the coordinator.
 */
export function locationOf({ code, field, details }: ZkraftError): FaultLocation {
  if (code === 'invalid_input') return { field, expectedValues: details.expected };
  const [failed, ...callers] = details.chain ?? [];
  const { reason, position } = details;
  return failed === undefined ? { reason, signalPosition: position } : { reason, callers, ...failed };
}

export const cacheSpaceOf = (error: ZkraftError): CacheSpace | undefined =>
  error instanceof CacheSpaceError
    ? { neededBytes: BigInt(error.neededBytes), availableBytes: BigInt(error.availableBytes) }
    : undefined;

/** Encodes a prover result as a report. Throws if the result is malformed. */
export function completionOf(
  { lease, requestId, traceId }: Attempt,
  circuitId: string,
  { proof, publicSignals, backend }: ProveResult,
  { timings, othersWaitedMs }: ProofTimes,
): CompletionReport {
  return {
    kind: 'completion',
    lease,
    requestId,
    traceId,
    circuitId,
    proof: proofToBytes(proof),
    publicSignals: publicSignals.map((signal, i) => toBytesBE(parseElement(signal, `publicSignals[${i}]`, 'internal'))),
    backend,
    timings,
    othersWaitedMs,
  };
}

/** Returns the key that identifies a lease in maps. */
export const leaseKey = (lease: Lease): string => `${lease.taskId}/${lease.attempt}@${lease.epoch}`;

/**
 * Returns the log fields that identify a task. The worker uses these fields instead of a child logger per task, because
 * creating a child logger costs as much as writing a log line.
 */
export const taskLogFields = ({ lease, requestId, traceId }: Attempt) => ({
  request_id: requestId,
  task_id: lease.taskId,
  trace_id: traceId,
  attempt: lease.attempt,
});
