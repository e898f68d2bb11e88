/**
 * The worker's health endpoints.
 *
 * - /livez (from the shared HTTP server) covers only the process. Use /livez for probes that restart the worker,
 *   because a restart does not help when the coordinators are unavailable.
 * - /health succeeds while the worker is registered with a leader and the task stream is open.
 * - /ready additionally requires that the worker has loaded its usual keys and is not draining.
 */

import type { Registry } from 'prom-client';
import { createHttpServer, type HttpServer } from '../common/http/index.ts';
import type { Logger } from '../common/index.ts';

export interface WorkerState {
  readonly workerId: string;
  readonly connected: boolean;
  /** Whether the worker has finished loading its usual keys. */
  readonly preloaded: boolean;
  /** Address of the connected coordinator. */
  readonly coordinator: string | undefined;
  readonly term: bigint;
  readonly draining: boolean;
  readonly running: number;
  readonly queued: number;
  readonly slots: number;
  readonly reportsPending: number;
}

export interface WorkerHttpOptions {
  readonly logger: Logger;
  /** Whether the server listens only on loopback. */
  readonly isLocal: boolean;
  readonly registry: Registry | undefined;
  readonly metricsPath: string | undefined;
  readonly state: () => WorkerState;
}

export function createWorkerHttp({ logger, isLocal, registry, metricsPath, state }: WorkerHttpOptions): HttpServer {
  const app = createHttpServer({
    logger,
    service: 'worker',
    isLocal,
    ...(registry === undefined ? {} : { registry }),
    ...(metricsPath === undefined ? {} : { metricsPath }),
    bodyLimitBytes: 1024,
  });
  app.get('/health', async (_request, reply) => {
    const current = state();
    reply.code(current.connected ? 200 : 503);
    return { status: current.connected ? 'ok' : 'no coordinator', ...describe(current) };
  });
  app.get('/ready', async (_request, reply) => {
    const current = state();
    const status = readiness(current);
    reply.code(status === 'ok' ? 200 : 503);
    return { status, ...describe(current) };
  });
  return app;
}

function readiness({ draining, connected, preloaded }: WorkerState): string {
  if (draining) return 'draining';
  if (!connected) return 'no coordinator';
  return preloaded ? 'ok' : 'loading keys';
}

const describe = (current: WorkerState): Record<string, unknown> => ({
  worker_id: current.workerId,
  connected: current.connected,
  coordinator: current.coordinator ?? null,
  term: Number(current.term),
  draining: current.draining,
  running: current.running,
  queued: current.queued,
  slots: current.slots,
  reports_pending: current.reportsPending,
});
