/**
 * The worker's health endpoints.
 *
 * - /livez (from the shared HTTP server) covers only the process. Use /livez for probes that restart the worker,
 *   because a restart does not help when the coordinators are unavailable.
 * - /health succeeds while the worker is registered with a leader that responds. Its `status` is `ok` only if the worker
 *   can receive tasks.
 * - /ready succeeds if the worker can receive tasks and has loaded its usual keys.
 * - / has the body of /health, and always succeeds.
 *
 * Until the worker exists, `createStartingHttp` stands in for these endpoints.
 */

import type { Registry } from 'prom-client';
import { createHttpServer, type HttpServer } from '../../common/http/index.ts';
import { type Logger, OUT_OF_SERVICE, type WorkerHealth } from '../../common/index.ts';

export interface WorkerHttpOptions {
  readonly logger: Logger;
  /** Whether the server listens only on loopback. */
  readonly isLocal: boolean;
  readonly registry: Registry | undefined;
  readonly metricsPath: string | undefined;
  readonly health: () => WorkerHealth;
  /** Returns whether the worker has finished loading its usual keys. */
  readonly isPreloaded: () => boolean;
}

export function createWorkerHttp(options: WorkerHttpOptions): HttpServer {
  const { logger, isLocal, registry, metricsPath, health, isPreloaded } = options;
  const app = createHttpServer({
    logger,
    service: 'worker',
    isLocal,
    registry,
    metricsPath,
    bodyLimitBytes: 1024,
  });
  const describe = () => {
    const current = health();
    return { status: statusOf(current), ...current };
  };
  app.get('/', async () => ({ service: 'worker', ...describe() }));
  app.get('/health', async (_request, reply) => {
    const body = describe();
    reply.code(body.connected ? 200 : 503);
    return body;
  });
  app.get('/ready', async (_request, reply) => {
    const body = describe();
    if (body.status === 'ok' && !isPreloaded()) body.status = 'loading keys';
    reply.code(body.status === 'ok' ? 200 : 503);
    return body;
  });
  return app;
}

/** Creates a server for a process that is still joining or testing its prover: it is live, but not ready. */
export function createStartingHttp(options: Pick<WorkerHttpOptions, 'logger' | 'isLocal'>): HttpServer {
  const app = createHttpServer({ ...options, service: 'worker', bodyLimitBytes: 1024, closeGraceMs: 0 });
  for (const path of ['/health', '/ready'])
    app.get(path, async (_request, reply) => reply.code(503).send({ status: 'starting' }));
  return app;
}

function statusOf({ state }: WorkerHealth): string {
  if (state === 'disconnected') return 'no coordinator';
  if (state === 'stopping') return 'draining';
  return OUT_OF_SERVICE.includes(state) ? state : 'ok';
}
