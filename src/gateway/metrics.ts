/** Prometheus metrics of the gateway. Label values come from fixed sets, so clients cannot create new series. */
import { Counter, Gauge, Histogram, type Registry } from 'prom-client';
import { type Metrics, registerMetrics } from '../common/metrics/index.ts';
import type { Resources } from './admission.ts';
import type { Problem } from './diagnosis.ts';

const METHODS = new Set(['GET', 'HEAD', 'POST', 'PUT', 'PATCH', 'DELETE', 'OPTIONS']);

export type GatewayMetrics = ReturnType<typeof createGatewayMetrics>;

const DIAGNOSIS_METRICS = {
  gateway_can_prove: {
    type: 'gauge',
    help: "1 if this gateway's diagnosis, which zkraft status shows, says that the network can prove; otherwise 0.",
  },
  gateway_problems: {
    type: 'gauge',
    help: "1 for each problem in this gateway's diagnosis, by its code and its level (error, warning or note). Other series are absent.",
    labels: ['code', 'level'],
  },
} as const;

/** `diagnose` runs before each scrape. */
export function createGatewayMetrics(
  registry: Registry,
  resources: Partial<Resources>,
  diagnose?: () => Promise<{ can_prove: boolean; problems: readonly Problem[] }>,
) {
  const gauges: Metrics<typeof DIAGNOSIS_METRICS> = registerMetrics(registry, DIAGNOSIS_METRICS, async () => {
    const { can_prove: canProve = false, problems = [] } = (await diagnose?.()) ?? {};
    gauges.set('gateway_can_prove', Number(canProve));
    gauges.clear('gateway_problems');
    for (const { code, severity } of problems) gauges.set('gateway_problems', 1, { code, level: severity });
  });
  const registers = [registry];
  new Gauge({
    name: 'gateway_admission_used',
    help: 'Amount that all clients hold of a resource: memory (in bytes), requests, parsing, handlers, deletions, tree_writes, long_polls (including event streams), event_streams, upload_parts, inline_trees or webhooks.',
    labelNames: ['resource'],
    registers,
    collect() {
      for (const [resource, { used }] of Object.entries(resources)) this.set({ resource }, used);
    },
  });
  return {
    requests: new Counter({
      name: 'gateway_http_requests_total',
      help: 'HTTP requests served, by route pattern (none if no route matched), method and status class (such as 2xx).',
      labelNames: ['route', 'method', 'status'],
      registers,
    }),
    durations: new Histogram({
      name: 'gateway_http_request_duration_seconds',
      help: 'HTTP request duration in seconds, excluding long polls (requests with ?wait=) and event streams. A submission with ?wait= counts until its task is stored.',
      labelNames: ['route', 'method'],
      buckets: [0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 10],
      registers,
    }),
    submissions: new Counter({
      name: 'gateway_submissions_total',
      help: 'Task submissions by outcome: created, repeated (deduplicated), refused (4xx) or failed (5xx).',
      labelNames: ['outcome'],
      registers,
    }),
    treeVersions: new Counter({
      name: 'gateway_tree_versions_total',
      help: 'Tree versions created, by type of change: append, update, truncate, entries or rollback.',
      labelNames: ['type'],
      registers,
    }),
    treeLeaves: new Counter({
      name: 'gateway_tree_leaves_written_total',
      help: 'Leaves written to or dropped from stored trees, and keys set or deleted in sparse trees, by type of change: append, update, truncate or entries.',
      labelNames: ['type'],
      registers,
    }),
    validations: new Counter({
      name: 'gateway_circuit_validations_total',
      help: 'Circuit validation attempts by outcome: ready, rejected (invalid files or a limit), error (infrastructure failure) or interrupted (cancellation, shutdown or a lost lease).',
      labelNames: ['outcome'],
      registers,
    }),
    clockSkew: new Gauge({
      name: 'gateway_clock_skew_seconds',
      help: "Time by which this gateway's clock is ahead of the database's; negative if it is behind. Beyond 300 s, this gateway pauses its cleanup. Absent unless the latest reading succeeded.",
      registers,
    }),
    maintenanceFailures: new Counter({
      name: 'gateway_maintenance_failures_total',
      help: 'Database cleanup steps that failed, or were skipped because a clock may be wrong, by operation: report, erase_inputs, prune_tasks, prune_history, prune_statistics, remove_files, check_files, count_members, derive_records, prune_registrations, release_circuit_files, prune_versions, reset_future_times, purge_trees, prune_events, prune_deliveries or dispatch_webhooks.',
      labelNames: ['operation'],
      registers,
    }),
    webhookAttempts: new Counter({
      name: 'gateway_webhook_attempts_total',
      help: 'Webhook delivery attempts by outcome: succeeded, retried (failed, with a retry scheduled) or failed (no further retry).',
      labelNames: ['outcome'],
      registers,
    }),
    rateLimited: new Counter({
      name: 'gateway_rate_limited_total',
      help: 'Requests rejected by the rate limit, by how the client was identified: key or address.',
      labelNames: ['by'],
      registers,
    }),
    rejections: new Counter({
      name: 'gateway_admission_rejections_total',
      help: "Requests rejected at their client's share of a resource, with the labels of gateway_admission_used.",
      labelNames: ['resource'],
      registers,
    }),
    longPolls: new Counter({
      name: 'gateway_long_polls_total',
      help: 'Long polls by outcome: ended (result available), timeout, gone (client disconnected) or closed (gateway shut down).',
      labelNames: ['outcome'],
      registers,
    }),
  };
}

export const methodLabel = (method: string): string => (METHODS.has(method) ? method : 'other');
