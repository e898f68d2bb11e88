/**
 * Worker-specific metrics. The common registry adds process metrics, such as event-loop lag.
 *
 * Each label has a fixed set of values. Any circuit other than the built-in circuits is labelled `other`, so
 * that a coordinator cannot create an unbounded number of series.
 */
import { Counter, Gauge, Histogram, type Registry } from 'prom-client';
import { builtInCircuit } from '../prover/index.ts';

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

interface MetricRow {
  readonly name: string;
  readonly type: 'counter' | 'gauge' | 'histogram';
  readonly labels: readonly string[];
  readonly help: string;
}

export const WORKER_METRICS = {
  tasks: {
    name: 'worker_tasks_total',
    type: 'counter',
    labels: ['circuit', 'backend', 'outcome'],
    help: 'Tasks finished on this worker, by circuit, backend and outcome: completed, failed, timeout, cancelled, preempted or dropped (the coordinator revoked the lease), released (returned during shutdown), stale (the proof arrived after the lease ended) or refused (the proof was rejected for another reason).',
  },
  stages: {
    name: 'worker_stage_duration_seconds',
    type: 'histogram',
    labels: ['stage'],
    help: 'Seconds per task stage: fetch (loading the circuit), queue (waiting for a thread), witness (computing the witness), prove, verify and report (waiting for the coordinator to respond to the result).',
  },
  running: {
    name: 'worker_tasks_running',
    type: 'gauge',
    labels: [],
    help: 'Assignments being proved. Batch tasks that are assigned together count as one assignment.',
  },
  queued: {
    name: 'worker_tasks_queued',
    type: 'gauge',
    labels: [],
    help: 'Assignments waiting because this worker is at its concurrency limit. Batch tasks that are assigned together count as one assignment.',
  },
  slots: {
    name: 'worker_slots',
    type: 'gauge',
    labels: [],
    help: 'Maximum number of assignments that this worker proves concurrently.',
  },
  reportsPending: {
    name: 'worker_reports_pending',
    type: 'gauge',
    labels: [],
    help: 'Proof and failure reports that the coordinator has not yet acknowledged.',
  },
  connected: {
    name: 'worker_connected',
    type: 'gauge',
    labels: [],
    help: '1 while the worker is registered with a leader and its task stream is open, otherwise 0.',
  },
  reconnects: {
    name: 'worker_reconnects_total',
    type: 'counter',
    labels: [],
    help: 'Times the worker lost its connection to a coordinator after registering, and began to reconnect.',
  },
  heartbeats: {
    name: 'worker_heartbeats_total',
    type: 'counter',
    labels: ['acknowledged'],
    help: 'Heartbeats sent, by whether they were acknowledged (yes, no).',
  },
  heartbeatLag: {
    name: 'worker_heartbeat_lag_seconds',
    type: 'histogram',
    labels: [],
    help: 'Seconds between the scheduled and the actual send time of a heartbeat.',
  },
  fetchedBytes: {
    name: 'worker_artifact_fetched_bytes_total',
    type: 'counter',
    labels: [],
    help: 'Bytes of circuit files fetched from coordinators.',
  },
} as const satisfies Record<string, MetricRow>;

/** Functions that supply the gauge values at scrape time. */
export interface GaugeSource {
  running(): number;
  queued(): number;
  slots(): number;
  reportsPending(): number;
  connected(): boolean;
}

const SECONDS = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300];

export class WorkerMetrics {
  readonly #tasks: Counter;
  readonly #stages: Histogram;
  readonly #reconnects: Counter;
  readonly #heartbeats: Counter;
  readonly #heartbeatLag: Histogram;
  readonly #fetchedBytes: Counter;

  constructor(registry: Registry, source: GaugeSource) {
    const counter = (row: MetricRow): Counter =>
      new Counter({ name: row.name, help: row.help, labelNames: [...row.labels], registers: [registry] });
    const histogram = (row: MetricRow): Histogram =>
      new Histogram({
        name: row.name,
        help: row.help,
        labelNames: [...row.labels],
        buckets: SECONDS,
        registers: [registry],
      });
    const gauge = (row: MetricRow, value: () => number): void => {
      new Gauge({
        name: row.name,
        help: row.help,
        registers: [registry],
        collect() {
          this.set(value());
        },
      });
    };
    this.#tasks = counter(WORKER_METRICS.tasks);
    this.#stages = histogram(WORKER_METRICS.stages);
    this.#reconnects = counter(WORKER_METRICS.reconnects);
    this.#heartbeats = counter(WORKER_METRICS.heartbeats);
    this.#heartbeatLag = histogram(WORKER_METRICS.heartbeatLag);
    this.#fetchedBytes = counter(WORKER_METRICS.fetchedBytes);
    gauge(WORKER_METRICS.running, () => source.running());
    gauge(WORKER_METRICS.queued, () => source.queued());
    gauge(WORKER_METRICS.slots, () => source.slots());
    gauge(WORKER_METRICS.reportsPending, () => source.reportsPending());
    gauge(WORKER_METRICS.connected, () => (source.connected() ? 1 : 0));
  }

  taskFinished(circuitId: string, backend: string, outcome: Outcome): void {
    this.#tasks.inc({ circuit: builtInCircuit(circuitId) ? circuitId : 'other', backend, outcome });
  }

  stage(stage: Stage, ms: number): void {
    this.#stages.observe({ stage }, Math.max(0, ms) / 1_000);
  }

  reconnected(): void {
    this.#reconnects.inc();
  }

  heartbeat(lagMs: number, acknowledged: boolean): void {
    this.#heartbeats.inc({ acknowledged: acknowledged ? 'yes' : 'no' });
    this.#heartbeatLag.observe(Math.max(0, lagMs) / 1_000);
  }

  fetched(bytes: number): void {
    this.#fetchedBytes.inc(bytes);
  }
}
