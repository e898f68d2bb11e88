/**
 * Metrics common to all services: build information, CPU, memory, event loop lag and garbage collection.
 *
 * The `process_*` and `nodejs_*` metrics keep prom-client's names, which standard dashboards expect.
 */
import { X509Certificate } from 'node:crypto';
import { Counter, collectDefaultMetrics, Gauge, Histogram, Registry } from 'prom-client';
import { VERSION } from '../node/package.ts';

/** Creates the registry for `service`. Services in the same process have separate registries. */
export function createRegistry(service: string): Registry {
  const registry = new Registry();
  collectDefaultMetrics({ register: registry });
  new Gauge({
    name: 'zkraft_build_info',
    help: 'Always 1. The labels give the service name, the zkraft version and the Node.js version.',
    labelNames: ['service', 'version', 'node'],
    registers: [registry],
  }).set({ service, version: VERSION, node: process.version }, 1);
  return registry;
}

export interface MetricRow {
  readonly type: 'gauge' | 'counter' | 'histogram';
  readonly help: string;
  readonly labels?: readonly string[];
  readonly buckets?: readonly number[];
}

type Labels = Readonly<Record<string, string>>;
type Named<Table, Type> = { [K in keyof Table]: Table[K] extends { type: Type } ? K : never }[keyof Table] & string;

/** The metrics that a table of `MetricRow`s declares, by name. */
export interface Metrics<Table> {
  readonly registry: Registry;
  set(name: Named<Table, 'gauge'>, value: number, labels?: Labels): void;
  /** Removes every series of a gauge, so that scrapes omit it until it is set again. */
  clear(name: Named<Table, 'gauge'>): void;
  add(name: Named<Table, 'counter'>, labels?: Labels, value?: number): void;
  /** Converts `durationMs` to seconds and records the result in a histogram. */
  time(name: Named<Table, 'histogram'>, durationMs: number, labels?: Labels): void;
  /** Like `time`, for `count` events that took the same time. */
  timeEach(name: Named<Table, 'histogram'>, durationMs: number, count: number, labels?: Labels): void;
  /** Records a value without unit conversion. */
  observe(name: Named<Table, 'histogram'>, value: number): void;
}

/** Registers the metrics of a table. `refresh` runs once before each scrape, to update derived gauges. */
export function registerMetrics<Table extends Readonly<Record<string, MetricRow>>>(
  registry: Registry,
  table: Table,
  refresh?: () => void | Promise<void>,
): Metrics<Table> {
  // A scrape collects all gauges at once, so they share one refresh.
  let refreshing: Promise<void> | undefined;
  const collect = (): Promise<void> =>
    (refreshing ??= Promise.resolve(refresh?.()).finally(() => {
      refreshing = undefined;
    }));
  const gauges = new Map<string, Gauge>();
  const counters = new Map<string, Counter>();
  const histograms = new Map<string, Histogram>();
  for (const [name, { type, help, labels = [], buckets = [] }] of Object.entries(table)) {
    const options = { name, help, labelNames: labels, registers: [registry] };
    if (type === 'counter') counters.set(name, new Counter(options));
    else if (type === 'histogram') histograms.set(name, new Histogram({ ...options, buckets: [...buckets] }));
    else gauges.set(name, new Gauge({ ...options, collect }));
  }
  return {
    registry,
    set: (name, value, labels = {}) => gauges.get(name)?.set(labels, value),
    clear: (name) => {
      gauges.get(name)?.reset();
      // `reset` leaves a gauge without labels at 0.
      gauges.get(name)?.remove({});
    },
    add: (name, labels = {}, value = 1) => counters.get(name)?.inc(labels, value),
    time: (name, durationMs, labels = {}) => histograms.get(name)?.observe(labels, Math.max(0, durationMs) / 1_000),
    timeEach: (name, durationMs, count, labels = {}) => {
      const series = histograms.get(name)?.labels(labels);
      for (let i = 0; i < count; i++) series?.observe(Math.max(0, durationMs) / 1_000);
    },
    observe: (name, value) => histograms.get(name)?.observe(value),
  };
}

const CERTIFICATE_EXPIRY_METRIC = 'zkraft_certificate_end_seconds';

/**
 * Records the expiry time of a PEM certificate in a gauge labelled by `use`, so that operators can be alerted before
 * the certificate expires.
 */
export function recordCertificateExpiry(registry: Registry, use: 'gateway' | 'grpc' | 'raft', cert: string): void {
  const gauge =
    (registry.getSingleMetric(CERTIFICATE_EXPIRY_METRIC) as Gauge | undefined) ??
    new Gauge({
      name: CERTIFICATE_EXPIRY_METRIC,
      help: 'Expiry time of a TLS certificate that this process presents, in Unix seconds.',
      labelNames: ['use'],
      registers: [registry],
    });
  gauge.set({ use }, Date.parse(new X509Certificate(cert).validTo) / 1_000);
}
