/**
 * The coordinator's Prometheus metrics. docs/reference/metrics.md is generated from this table. Raft metrics are in
 * `RAFT_METRICS`, and the registry adds process metrics such as `nodejs_eventloop_lag_*`.
 *
 * Label values come only from bounded sets, such as the published circuits, the known backends and the error codes, so
 * workers cannot create an unlimited number of time series.
 */
import { createRegistry, type MetricRow, type Metrics, registerMetrics } from '../common/metrics/index.ts';

const DISK_SECONDS = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1, 5];
const WORK_SECONDS = [0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 120, 300, 900];

export const COORDINATOR_METRICS = {
  coordinator_workers_total: { type: 'gauge', help: 'Registered workers. Always 0 on a non-leader.' },
  coordinator_workers_active: {
    type: 'gauge',
    help: 'Workers that the leader has heard from within half of coordinator.heartbeat_timeout. Always 0 on a non-leader.',
  },
  coordinator_workers_suspect: {
    type: 'gauge',
    help: 'Registered workers that have sent no heartbeat for at least half of coordinator.heartbeat_timeout. Always 0 on a non-leader.',
  },
  coordinator_workers_dead: {
    type: 'gauge',
    help: 'Workers that ended without shutting down in the last hour, and have not returned. They are not registered. Always 0 on a non-leader.',
  },
  coordinator_recent_worker_deaths: {
    type: 'gauge',
    help: 'Deaths of workers in the last hour, up to 1,000, whether or not the workers have returned. A new leader keeps the count. Always 0 on a non-leader.',
  },
  coordinator_worker_deaths_total: {
    type: 'counter',
    help: 'Workers that ended without shutting down or lost contact with the leader, including those that restarted at once. Only the leader counts.',
  },
  coordinator_workers_ejected: {
    type: 'gauge',
    help: 'Registered workers that the circuit breaker has ejected after repeated failures, for all owners or for one. Always 0 on a non-leader.',
  },
  coordinator_capacity_total: {
    type: 'gauge',
    help: 'Proving slots of all registered workers: the number of assignments that they can run concurrently. Always 0 on a non-leader.',
  },
  coordinator_capacity_used: {
    type: 'gauge',
    help: 'Proving slots in use. A task, or a chunk of tasks assigned together, uses one slot. Always 0 on a non-leader.',
  },
  coordinator_queue_depth: {
    type: 'gauge',
    help: 'Tasks that wait for a worker, counted by the leader at least every 15 s. Absent on a non-leader, and unless the latest count succeeded.',
  },
  coordinator_queue_seconds: {
    type: 'gauge',
    help: 'Estimated time that one slot would need to prove all pending tasks, except those of suspended circuits and those that neither a worker pool nor a shared worker may run or has the memory for. Absent when coordinator_queue_depth is.',
  },
  coordinator_workers_wanted: {
    type: 'gauge',
    help: 'Estimated workers needed to run their assigned tasks and clear coordinator_queue_seconds within one minute, for each pool. The empty label stands for the shared workers outside all pools. A task counts for one pool only. While the leader or the database limits the rate, pending proofs of under 10 s add no workers to a busy pool. Absent when coordinator_queue_depth is.',
    labels: ['pool'],
  },
  coordinator_state_version: {
    type: 'gauge',
    help: 'Format version of the replicated state. The leader raises the version once all coordinators support a newer version.',
  },
  coordinator_database_ready: {
    type: 'gauge',
    help: '1 if this node is the leader, owns the database and can write to it; otherwise 0.',
  },
  coordinator_clock_skew_seconds: {
    type: 'gauge',
    help: "Time by which the leader's clock is ahead of the database's; negative if it is behind. Beyond 300 s, the leader issues no invitations or certificates. Always 0 on a non-leader.",
  },
  coordinator_disk_full: {
    type: 'gauge',
    help: "1 if the disk of this coordinator's Raft directory has less than 512 MiB free, so that the coordinator stores no log entries; otherwise 0.",
  },
  coordinator_outbox_size: {
    type: 'gauge',
    help: 'Tasks with changes that are committed to the Raft log but not yet written to the database. Always 0 on a non-leader.',
  },
  coordinator_queue_wait_seconds: {
    type: 'histogram',
    help: 'Time from the submission of a task to its first assignment to a worker.',
    labels: ['circuit'],
    buckets: WORK_SECONDS,
  },
  coordinator_task_seconds: {
    type: 'histogram',
    help: 'Time from the assignment of a task until the leader accepted its proof. A change of leader restarts the measurement.',
    labels: ['circuit'],
    buckets: WORK_SECONDS,
  },
  coordinator_verify_seconds: {
    type: 'histogram',
    help: 'Time to verify one proof, including time in the verification queue.',
    buckets: DISK_SECONDS,
  },
  coordinator_verify_batch_proofs: {
    type: 'histogram',
    help: 'Number of proofs per verification batch.',
    buckets: [1, 2, 4, 8, 16, 32, 64, 256],
  },
  coordinator_verify_waiting: { type: 'gauge', help: 'Proofs waiting in the verification queue.' },
  coordinator_assignments_total: {
    type: 'counter',
    help: 'Task assignments to workers. Batch tasks that are assigned together count as one assignment.',
  },
  coordinator_chunk_tasks: {
    type: 'histogram',
    help: 'Number of tasks in each assignment that has more than one task.',
    buckets: [2, 4, 8, 16, 32, 64, 128],
  },
  coordinator_tasks_total: {
    type: 'counter',
    help: 'Tasks that reached a terminal state, by outcome (completed, failed, expired or cancelled).',
    labels: ['outcome'],
  },
  coordinator_retries_total: {
    type: 'counter',
    help: 'Task retries scheduled, by error code of the failed attempt.',
    labels: ['code'],
  },
  coordinator_preemptions_total: {
    type: 'counter',
    help: 'Tasks returned to the queue because their owner held more than its share of the workers.',
  },
  coordinator_ejections_total: { type: 'counter', help: 'Ejections of workers by the circuit breaker.' },
  coordinator_proofs_total: {
    type: 'counter',
    help: 'Proofs accepted, by circuit and backend. In every metric, a registered circuit counts as other unless metrics.circuits lists it.',
    labels: ['circuit', 'backend'],
  },
  coordinator_bad_proofs_total: { type: 'counter', help: 'Proofs rejected as invalid or malformed.' },
  coordinator_stale_reports_total: {
    type: 'counter',
    help: 'Worker reports rejected because the lease had ended or belonged to another worker.',
  },
  coordinator_projection_seconds: {
    type: 'histogram',
    help: 'Time to write one batch of task changes to the database.',
    buckets: DISK_SECONDS,
  },
  coordinator_projection_failures_total: {
    type: 'counter',
    help: 'Failed attempts to write task changes to the database.',
  },
  coordinator_rpc_total: {
    type: 'counter',
    help: 'Worker RPCs and reports handled, by method or report type and by result code.',
    labels: ['method', 'code'],
  },
} as const satisfies Readonly<Record<string, MetricRow>>;

/** Gauges that only the leader reports. They are 0 on all other nodes. */
export const LEADER_GAUGES = [
  'coordinator_workers_total',
  'coordinator_workers_active',
  'coordinator_workers_suspect',
  'coordinator_workers_dead',
  'coordinator_recent_worker_deaths',
  'coordinator_workers_ejected',
  'coordinator_capacity_total',
  'coordinator_capacity_used',
  'coordinator_outbox_size',
  'coordinator_clock_skew_seconds',
  'coordinator_database_ready',
] as const;
export type LeaderGauges = Readonly<Record<(typeof LEADER_GAUGES)[number], number>>;

/** Gauges that follow from the leader's count of the pending tasks. Without a count they are absent: 0 means an empty queue. */
export const QUEUE_GAUGES = [
  'coordinator_queue_depth',
  'coordinator_queue_seconds',
  'coordinator_workers_wanted',
] as const;
export type QueueGauges = Readonly<
  Record<(typeof QUEUE_GAUGES)[number], { value: number; labels?: { pool: string } }[]>
>;

export type CoordinatorMetrics = Metrics<typeof COORDINATOR_METRICS>;

export const createMetrics = (refresh?: () => void): CoordinatorMetrics =>
  registerMetrics(createRegistry('coordinator'), COORDINATOR_METRICS, refresh);
