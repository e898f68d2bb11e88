/**
 * Worker-specific metrics. The common registry adds process metrics, such as event-loop lag.
 *
 * Each label has a fixed set of values. Any circuit other than the built-in circuits is labelled `other`, so
 * that a coordinator cannot create an unbounded number of series.
 */
import { TUNING_NOTE_CODES } from '../../common/index.ts';
import type { MetricRow, Metrics } from '../../common/metrics/index.ts';

/**
 * The outcome of a task on this worker.
 *
 * - `completed`: the coordinator accepted the proof.
 * - `failed`, `timeout`: the worker reported a failure.
 * - `cancelled`, `preempted`, `dropped`: the coordinator revoked the lease.
 * - `released`: the worker returned the task while draining.
 * - `stale`, `refused`: the coordinator rejected the proof, for a stale lease or for another reason.
 */
export type Outcome =
  | 'completed'
  | 'failed'
  | 'timeout'
  | 'cancelled'
  | 'preempted'
  | 'dropped'
  | 'released'
  | 'stale'
  | 'refused';

export type Stage = 'fetch' | 'queue' | 'witness' | 'prove' | 'verify' | 'report';

const SECONDS = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300];

export const WORKER_METRICS = {
  worker_tasks_total: {
    type: 'counter',
    labels: ['circuit', 'backend', 'outcome'],
    help: 'Tasks finished on this worker, by circuit, backend (on a webgpu worker, wasm for the proofs of its threads) and outcome: completed, failed, timeout, cancelled, preempted or dropped (the coordinator revoked the lease), released (returned during shutdown), stale (the proof arrived after the lease ended) or refused (the proof was rejected for another reason).',
  },
  worker_stage_duration_seconds: {
    type: 'histogram',
    buckets: SECONDS,
    labels: ['stage'],
    help: 'Seconds per task stage: fetch (loading the circuit), queue (waiting for a thread), witness (computing the witness), prove, verify and report (waiting for the coordinator to respond to the result).',
  },
  worker_tasks_running: {
    type: 'gauge',
    help: 'Assignments being proved. Batch tasks that are assigned together count as one assignment.',
  },
  worker_tasks_queued: {
    type: 'gauge',
    help: 'Assignments waiting for a free slot. Batch tasks that are assigned together count as one assignment.',
  },
  worker_slots: {
    type: 'gauge',
    help: 'Number of assignments that this worker can hold.',
  },
  worker_threads: {
    type: 'gauge',
    help: 'Number of threads with which this worker can compute.',
  },
  worker_threads_busy: {
    type: 'gauge',
    help: 'Threads that are computing.',
  },
  worker_info: {
    type: 'gauge',
    labels: ['backend', 'kernel', 'version'],
    help: "Always 1. The labels give the worker's backend, its kernel tier (empty if the backend has its own arithmetic) and its release.",
  },
  worker_memory_offered_bytes: {
    type: 'gauge',
    help: 'Bytes of memory that this worker offers for proving keys and running proofs.',
  },
  worker_memory_reserved_bytes: {
    type: 'gauge',
    help: 'Bytes of the offer that are reserved for running proofs and loaded keys, including keys that are only cached.',
  },
  worker_note: {
    type: 'gauge',
    labels: ['note'],
    help: `1 for each tuning note that applies to this worker, and 0 for the others: ${TUNING_NOTE_CODES.join(', ')}. A note is not a fault.`,
  },
  worker_state: {
    type: 'gauge',
    labels: ['state'],
    help: '1 for the state in which the leader sees this worker (active, ejected, drained, quarantined, incompatible, paused or stopping) or for starting or disconnected, and 0 for the other states.',
  },
  worker_reports_pending: {
    type: 'gauge',
    help: 'Proof and failure reports that the coordinator has not yet acknowledged.',
  },
  worker_connected: {
    type: 'gauge',
    help: '1 while the worker is registered with a leader and its task stream is open, otherwise 0.',
  },
  worker_reconnects_total: {
    type: 'counter',
    help: 'Times the worker lost its connection to a coordinator after registering, and began to reconnect.',
  },
  worker_heartbeats_total: {
    type: 'counter',
    labels: ['acknowledged'],
    help: 'Heartbeats sent, by whether they were acknowledged (yes, no).',
  },
  worker_heartbeat_lag_seconds: {
    type: 'histogram',
    buckets: SECONDS,
    help: 'Seconds between the scheduled and the actual send time of a heartbeat.',
  },
  worker_artifact_fetched_bytes_total: {
    type: 'counter',
    help: 'Bytes of circuit files fetched from coordinators.',
  },
} as const satisfies Record<string, MetricRow>;

export type WorkerMetrics = Metrics<typeof WORKER_METRICS>;
