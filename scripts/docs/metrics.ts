/** Generates the metrics reference. */
import { Registry } from 'prom-client';
import { FOLLOWER_METRICS } from '../../src/cli/commands/trees/follow-metrics.ts';
import { COORDINATOR_METRICS } from '../../src/coordinator/metrics.ts';
import { createGatewayMetrics } from '../../src/gateway/metrics.ts';
import { RAFT_METRICS } from '../../src/raft/node/metrics.ts';
import { WORKER_METRICS } from '../../src/worker/health/metrics.ts';
import { page, table } from './page.ts';

interface MetricRow {
  readonly name: string;
  readonly type: string;
  readonly labels: readonly string[];
  readonly help: string;
}

export function metricsPage(): string {
  const services: readonly (readonly [string, readonly MetricRow[]])[] = [
    ['gateway', gatewayRows()],
    ['coordinator', rowsOf(COORDINATOR_METRICS)],
    ['worker', rowsOf(WORKER_METRICS)],
    ['follower', rowsOf(FOLLOWER_METRICS)],
  ];
  return page('Metrics', 'the metrics that each service registers', [
    'Each service serves Prometheus metrics at `metrics.path` (default `/metrics`). The gateway and coordinator use their',
    'HTTP port, a worker uses `metrics.port`, and `trees follow` uses `--metrics-port`. Durations are in seconds.',
    '',
    'Every service also exports `zkraft_build_info` and the standard `process_*` and `nodejs_*` metrics, including event loop',
    'lag. With TLS, `zkraft_certificate_end_seconds` gives the expiry time of each certificate in Unix seconds. Its `use` label names the listener.',
    '',
    ...services.flatMap(([name, rows]) => [`## ${name}`, '', ...metricsTable(rows)]),
    '## raft',
    '',
    'Each coordinator also exports these metrics for its Raft node.',
    '',
    ...metricsTable(rowsOf(RAFT_METRICS)),
  ]);
}

const metricsTable = (rows: readonly MetricRow[]): readonly string[] =>
  table(['metric', 'type', 'labels', 'meaning'], rows.map(cells).sort(byName));

type Table = Readonly<Record<string, Omit<MetricRow, 'name' | 'labels'> & Partial<Pick<MetricRow, 'labels'>>>>;

const rowsOf = (metrics: Table): MetricRow[] =>
  Object.entries(metrics).map(([name, { type, labels, help }]) => ({ name, type, labels: labels ?? [], help }));

const byName = (a: readonly string[], b: readonly string[]): number => String(a[0]).localeCompare(String(b[0]));

const cells = (row: MetricRow): string[] => [
  `\`${row.name}\``,
  row.type,
  row.labels.map((label) => `\`${label}\``).join(', ') || '-',
  row.help,
];

/** Reads the gateway's metrics from a registry, since they are not declared in a table. */
function gatewayRows(): MetricRow[] {
  const registry = new Registry();
  createGatewayMetrics(registry, {});
  return registry.getMetricsAsArray().map((metric) => {
    const known = metric as unknown as {
      name: string;
      help: string;
      labelNames?: string[];
      constructor: { name: string };
    };
    return {
      name: known.name,
      type: known.constructor.name.toLowerCase(),
      labels: (known.labelNames ?? []).filter((label) => label !== 'le'),
      help: known.help,
    };
  });
}
