/** Checks that the alert rules, dashboard and scrape configuration refer to existing metrics, labels and targets. */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { rootCertificates } from 'node:tls';
import { parser } from '@prometheus-io/lezer-promql';
import { type Metric, Registry } from 'prom-client';
import { parse } from 'yaml';
import { FOLLOWER_METRICS } from '../../src/cli/commands/trees/follow-metrics.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { createRegistry, recordCertificateExpiry, registerMetrics } from '../../src/common/metrics/index.ts';
import { createMetrics } from '../../src/coordinator/metrics.ts';
import { createGatewayMetrics } from '../../src/gateway/metrics.ts';
import { createRaftMetrics } from '../../src/raft/index.ts';
import { WORKER_METRICS } from '../../src/worker/health/metrics.ts';
import { filesUnder } from '../repo/source-tree.ts';
import { MONITORING, readCompose } from './compose.ts';
import { imageOf } from './dockerfile.ts';

const DIRECTORY = 'docker/monitoring';
const read = (path: string): string => readFileSync(join(PACKAGE_ROOT, DIRECTORY, path), 'utf8');

/** Labels that Prometheus adds to every scraped series. */
const TARGET_LABELS = ['job', 'instance'];
const SERVICES = ['coordinator', 'gateway', 'worker'];
/** The Helm chart names each job after its component, and the Compose file has no follower. */
const CHART_ONLY_JOB = 'zkraft-follower';

interface Selected {
  readonly metric: string;
  readonly labels: readonly string[];
}

/**
 * Returns the label names by series name, for every series that the services export and for Prometheus's `up` series.
 */
function knownSeries(): Map<string, readonly string[]> {
  const worker = createRegistry('worker');
  registerMetrics(worker, WORKER_METRICS);
  registerMetrics(worker, FOLLOWER_METRICS);
  const gateway = createRegistry('gateway');
  createGatewayMetrics(gateway, {});
  recordCertificateExpiry(gateway, 'gateway', rootCertificates[0] as string);
  const raft = new Registry();
  createRaftMetrics(raft);
  const series = new Map<string, readonly string[]>([['up', []]]);
  // From kube-state-metrics.
  for (const name of ['created', 'status_last_successful_time'])
    series.set(`kube_cronjob_${name}`, ['namespace', 'cronjob']);
  for (const registry of [worker, gateway, raft, createMetrics().registry]) {
    for (const known of registry.getMetricsAsArray() as unknown as (Metric & {
      name: string;
      labelNames?: string[];
    })[]) {
      const labels = (known.labelNames ?? []).filter((label) => label !== 'le');
      const isHistogram = known.constructor.name === 'Histogram';
      if (!isHistogram) series.set(known.name, labels);
      if (isHistogram || known.constructor.name === 'Summary') {
        series.set(`${known.name}_bucket`, [...labels, 'le']);
        for (const ending of ['sum', 'count']) series.set(`${known.name}_${ending}`, labels);
      }
    }
  }
  return series;
}

/** Replaces `$__rate_interval` with a duration, as Grafana does before it queries Prometheus. */
const filled = (expression: string): string => expression.replaceAll('$__rate_interval', '5m');

/** Returns the metrics and labels that an expression references. Throws on invalid PromQL. */
function readExpression(expression: string): {
  readonly selected: readonly Selected[];
  readonly labels: readonly string[];
} {
  const text = filled(expression);
  const selected: { metric: string; labels: string[] }[] = [];
  const labels: string[] = [];
  parser.parse(text).iterate({
    enter: ({ name, from, to, type }) => {
      if (type.isError) throw new Error(`${expression}: not PromQL at ${from}: ${text.slice(from, from + 20)}`);
      if (name === 'VectorSelector') selected.push({ metric: '', labels: [] });
      const last = selected.at(-1);
      if (name === 'Identifier' && last !== undefined && last.metric === '') last.metric = text.slice(from, to);
      if (name === 'LabelName') labels.push(text.slice(from, to));
    },
  });
  return { selected, labels };
}

const series = knownSeries();

function problemsOf(expression: string): string[] {
  const { selected, labels } = readExpression(expression);
  const metrics = selected.map(({ metric }) => metric);
  const unknown = metrics
    .filter((metric) => !series.has(metric))
    .map((metric) => `unknown metric ${metric} in ${expression}`);
  const known = new Set([...TARGET_LABELS, ...metrics.flatMap((metric) => series.get(metric) ?? [])]);
  return [
    ...unknown,
    ...labels.filter((label) => !known.has(label)).map((label) => `unknown label ${label} in ${expression}`),
  ];
}

interface Rule {
  readonly alert: string;
  readonly expr: string;
  readonly for?: string;
  readonly labels: { readonly severity: string };
  readonly annotations: { readonly summary: string; readonly description: string };
}

const { groups } = parse(read('alerts.yml')) as { groups: { name: string; rules: Rule[] }[] };
const rules = groups.flatMap((group) => group.rules);

interface Panel {
  readonly id: number;
  readonly title: string;
  readonly type: string;
  readonly datasource?: { readonly uid: string };
  readonly gridPos: { readonly x: number; readonly y: number; readonly w: number; readonly h: number };
  readonly targets?: readonly { readonly expr: string; readonly legendFormat: string }[];
}
const dashboard = JSON.parse(read('grafana/zkraft.json')) as { uid: string; title: string; panels: Panel[] };

const jobs = (parse(read('prometheus.yml')) as { rule_files: string[]; scrape_configs: Job[] }).scrape_configs;
interface Job {
  readonly job_name: string;
  readonly static_configs: readonly { readonly targets: readonly string[] }[];
}

describe('PromQL checker', () => {
  it('the PromQL checker reports unknown metrics, unknown labels and syntax errors', () => {
    assert.deepEqual(problemsOf('sum by (le) (rate(raft_append_fsync_seconds_bucket{instance="a"}[5m]))'), []);
    assert.match(problemsOf('sum(raft_leaders)')[0] ?? '', /unknown metric raft_leaders/);
    assert.match(problemsOf('sum by (le) (rate(raft_append_fsync_seconds[5m]))')[0] ?? '', /unknown metric/);
    assert.match(problemsOf('sum by (outcomes) (coordinator_tasks_total)')[0] ?? '', /unknown label outcomes/);
    assert.match(problemsOf('worker_tasks_total{result="failed"}')[0] ?? '', /unknown label result/);
    assert.throws(() => problemsOf('sum(raft_leader'), /not PromQL/);
  });
});

const PROMTOOL = ['promtool', join(PACKAGE_ROOT, '.cache/promtool/usr/bin/promtool')].find(
  (program) => spawnSync(program, ['--version']).status === 0,
);

describe('alert rules', () => {
  it('the alerts fire as alert-tests.yml expects', { skip: !PROMTOOL && 'promtool is not installed' }, () => {
    const args = ['test', 'rules', join(PACKAGE_ROOT, 'test/docker/alert-tests.yml')];
    const { status, stdout, stderr } = spawnSync(PROMTOOL as string, args, { encoding: 'utf8' });
    assert.equal(status, 0, stdout + stderr);
  });

  it('the alert rules reference only existing metrics and labels', () => {
    assert.ok(rules.length > 15);
    assert.deepEqual(
      rules.flatMap(({ expr }) => problemsOf(expr)),
      [],
    );
  });

  it('the annotations of an alert refer only to labels that its query returns', () => {
    for (const { alert, expr, annotations } of rules) {
      const { selected, labels } = readExpression(expr);
      const own = new Set([...labels, ...TARGET_LABELS, ...selected.flatMap(({ metric }) => series.get(metric) ?? [])]);
      const grouped = /\b(sum|max|min|count)\b/.test(expr);
      for (const [, label = ''] of JSON.stringify(annotations).matchAll(/\$labels\.(\w+)/g)) {
        assert.ok(grouped ? labels.includes(label) : own.has(label), `${alert}: ${label}`);
      }
    }
  });

  it('every label="value" matcher in an alert rule uses a value that a service or scrape job produces', () => {
    const sources = ['src/coordinator', 'src/gateway']
      .flatMap((dir) => filesUnder(dir, '.ts'))
      .map((path) => readFileSync(join(PACKAGE_ROOT, path), 'utf8'));
    const values = rules.flatMap(({ expr }) =>
      [...expr.matchAll(/(\w+)="([^"]+)"/g)].map(([, label, value]) => ({ label, value })),
    );
    for (const { label, value } of values.filter((entry) => entry.label !== 'job' && entry.label !== 'cronjob')) {
      const isProduced = sources.some((text) => text.includes(`${label === 'level' ? 'severity' : label}: '${value}'`));
      const isStatus =
        label === 'status' && /^[1-5]xx$/.test(value ?? '') && sources.some((text) => text.includes('}xx`'));
      assert.ok(isProduced || isStatus, `${label}="${value}"`);
    }
    for (const { value } of values.filter((entry) => entry.label === 'job'))
      assert.ok(value === CHART_ONLY_JOB || jobs.some((job) => job.job_name === value));
  });
});

describe('Grafana dashboard', () => {
  const panels = dashboard.panels.filter(({ type }) => type !== 'row');

  it('the dashboard queries only existing metrics and uses only the provisioned data source', () => {
    const expressions = panels.flatMap(({ targets }) => targets ?? []).map(({ expr }) => expr);
    assert.ok(expressions.length > 30);
    assert.deepEqual(expressions.flatMap(problemsOf), []);
    const { datasources } = parse(read('grafana/datasources.yml')) as { datasources: { uid: string; url: string }[] };
    assert.deepEqual([...new Set(panels.map(({ datasource }) => datasource?.uid))], [datasources[0]?.uid]);
  });

  it('the legend of a panel refers only to labels that its query returns', () => {
    for (const { title, targets } of panels) {
      for (const { expr, legendFormat } of targets ?? []) {
        const { selected, labels } = readExpression(expr);
        const own = [...TARGET_LABELS, ...selected.flatMap(({ metric }) => series.get(metric) ?? [])];
        const left = /\b(sum|max|count)\b/.test(expr) ? labels : own;
        for (const [, label = ''] of legendFormat.matchAll(/\{\{(\w+)\}\}/g))
          assert.ok(left.includes(label), `${title}: ${label}`);
      }
    }
  });
});

describe('Prometheus', () => {
  it('Prometheus scrapes every long-running zkraft Compose service on its HTTP port', () => {
    const compose = readCompose();
    assert.deepEqual(
      jobs.map(({ job_name: name }) => name),
      SERVICES.map((name) => `zkraft-${name}`),
    );
    for (const { job_name: name, static_configs: configs } of jobs) {
      const target = name.slice('zkraft-'.length);
      const port = new URL(imageOf(target).healthcheck[2] ?? '').port;
      const running = Object.entries(compose.services).filter(
        ([, { build, command }]) => build?.target === target && !command,
      );
      assert.deepEqual(
        configs.flatMap(({ targets }) => targets),
        running.map(([service]) => `${service}:${port}`),
      );
      const networks = readCompose(MONITORING).services.prometheus?.networks ?? [];
      for (const [service, { networks: own }] of running) {
        assert.ok(
          own?.some((network) => networks.includes(network)),
          `${service} shares no network with Prometheus`,
        );
      }
    }
  });
});

describe('Prometheus and Grafana configuration files', () => {
  it('Compose mounts the Prometheus configuration, the alert rules and the dashboard at the paths from which they are read', () => {
    const { prometheus, grafana } = readCompose(MONITORING).services;
    const mounts = [...(prometheus?.volumes ?? []), ...(grafana?.volumes ?? [])].map((entry) => entry.split(':'));
    const mountPathOf = (file: string): string | undefined =>
      mounts.find(([from]) => from === `./monitoring/${file}`)?.[1];
    assert.ok(prometheus?.command?.includes(`--config.file=${mountPathOf('prometheus.yml')}`));
    assert.equal(mountPathOf('alerts.yml'), '/etc/prometheus/alerts.yml');
    const { providers } = parse(read('grafana/dashboards.yml')) as { providers: { options: { path: string } }[] };
    assert.equal(mountPathOf('grafana/zkraft.json'), `${providers[0]?.options.path}/zkraft.json`);
    assert.ok(existsSync(join(PACKAGE_ROOT, DIRECTORY, 'grafana/datasources.yml')));
  });
});
