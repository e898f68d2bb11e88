/**
 * Metrics common to all services: build information, CPU, memory, event loop lag and garbage collection.
 *
 * The `process_*` and `nodejs_*` metrics keep prom-client's names, which standard dashboards expect.
 */
import { X509Certificate } from 'node:crypto';
import { collectDefaultMetrics, Gauge, Registry } from 'prom-client';
import { VERSION } from '../package.ts';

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
