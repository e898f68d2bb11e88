/**
 * Assembles and starts the HTTP gateway.
 *
 * The gateway commits a task to the database before it responds with 202, and keeps no durable state itself. Any number
 * of gateways can run, and any of them can crash without losing an accepted task.
 */

import { hostname } from 'node:os';
import cors from '@fastify/cors';
import { addLiveRoute, addMetricsRoute, createHttpServer, type HttpServer, listenHttp } from '../common/http/index.ts';
import { isLoopback, isWildcard } from '../common/index.ts';
import { createRegistry, recordCertificateExpiry } from '../common/metrics/index.ts';
import { expiriesOf } from '../common/x509/index.ts';
import type { Settings } from '../config/index.ts';
import { DatabaseClock } from '../store/index.ts';
import { addAccessControl } from './access.ts';
import { addAccountsRoute } from './admin/accounts-route.ts';
import { addAuditRoute } from './admin/audit-route.ts';
import { addKeyRoutes } from './admin/key-routes.ts';
import { addMonitoringRoutes } from './admin/monitoring-routes.ts';
import { addOwnerRoutes } from './admin/owner-routes.ts';
import { addWorkerRoutes } from './admin/worker-routes.ts';
import { addAdmission, createResources, isConnectionInUse } from './admission.ts';
import { createAuthenticator } from './authentication.ts';
import { Circuits } from './circuits/cache.ts';
import { addKeyWaiting } from './circuits/key-provider.ts';
import { addOnChainRoutes } from './circuits/onchain-routes.ts';
import { addPublishRoute } from './circuits/publish-route.ts';
import { addRegistrationRoutes } from './circuits/registration-routes.ts';
import { addCircuitRoutes } from './circuits/routes.ts';
import { addUploadRoutes } from './circuits/upload-routes.ts';
import { Validators } from './circuits/validators.ts';
import { addHostCheck, admitsOwnUser } from './keyless.ts';
import { runMaintenance } from './maintenance.ts';
import { createGatewayMetrics, type GatewayMetrics, methodLabel } from './metrics.ts';
import { addEventRoutes } from './notifications/event-routes.ts';
import { WebhookDispatcher } from './notifications/webhook-dispatcher.ts';
import { addWebhookRoutes } from './notifications/webhook-routes.ts';
import { addOpenApiRoute } from './openapi.ts';
import { checkBind, type GatewayOptions, withDefaults } from './options.ts';
import { createQuotas } from './quotas.ts';
import { addServiceRoutes, HealthChecks, liveSchema, metricsSchema } from './service-routes.ts';
import { addListRoutes } from './tasks/list-routes.ts';
import { PoolChoices } from './tasks/pools.ts';
import { addTaskRoutes } from './tasks/routes.ts';
import { Transitions } from './tasks/transitions.ts';
import { addTreeRoutes } from './trees/routes.ts';
import { addApiReferenceRoute, addAssetRoute } from './web.ts';

export interface Gateway extends AsyncDisposable {
  readonly port: number;
  /** Base URL, such as http://127.0.0.1:8080. */
  readonly url: string;
  /**
   * Stops the gateway. Long polls return immediately, and other requests in flight get a short grace period to finish.
   * Idempotent.
   */
  close(): Promise<void>;
}

/**
 * Minimum time for which the files of a retired circuit version are kept, so that submissions that were in flight at
 * retirement can still be proved.
 */
const RETIRED_FILES_GRACE_MS = 600_000;
const REGISTRATION_RETENTION_MS = 86_400_000;
/** Time for which daily totals, the operators' audit rows and expired API keys are kept: five years. */
const HISTORY_RETENTION_MS = 1_826 * 86_400_000;

/** Returns the name under which a gateway reports. It has the address, if one is set, so that gateways on one machine and port differ. */
export const gatewayName = (host: string, port: number): string =>
  `${isWildcard(host) || host === '127.0.0.1' ? hostname() : host}:${port}`;

/**
 * Starts a gateway. On failure, leaves no port open and rejects with `bind_unauthenticated`, `plaintext_refused`,
 * `port_in_use` or `config_invalid`.
 */
export async function startGateway(given: GatewayOptions): Promise<Gateway> {
  const options = withDefaults(given);
  const { 'server.host': host, 'server.trust_proxy': trustProxy } = options;
  checkBind(options, options.tls !== undefined);
  const hasKeys = options['auth.mode'] !== 'none';
  const registry = createRegistry('gateway');
  if (options.tls) recordCertificateExpiry(registry, 'gateway', options.tls.cert);
  const app = createHttpServer({
    logger: options.logger,
    service: 'gateway',
    processRoutes: false,
    isLocal: !hasKeys && trustProxy.length === 0,
    trustProxy,
    tls: options.tls,
    bodyLimitBytes: options['server.body_limit_bytes'],
    requestTimeoutMs: options['server.read_timeout'],
    writeTimeoutMs: options['server.write_timeout'],
    keepAliveTimeoutMs: options['server.idle_timeout'],
    connectionsMax: options.connectionsMax,
    isConnectionInUse,
  });
  const resources = createResources(options, (resource) => metrics.rejections.inc({ resource }));
  const metrics: GatewayMetrics = createGatewayMetrics(registry, resources, () => checks.health(true));
  const allowsSingleParty = options['circuits.allow_single_party_keys'];
  const circuits = new Circuits(options.artifacts, { keyProvider: options.keyProvider, allowsSingleParty });
  const checks = new HealthChecks(options, circuits, allowsSingleParty);
  const validators = new Validators({ ...options, metrics });
  const { notifications, notificationLimits } = options;
  const dispatcher =
    notifications &&
    new WebhookDispatcher(notifications, notificationLimits, resources.webhooks, options.logger, metrics);
  const authenticator = createAuthenticator(options.authentication, options.logger);
  const access = { authenticator, settings: options, metrics };

  addRequestMetrics(app, metrics);
  if (admitsOwnUser(options) && isLoopback(host)) addHostCheck(app);
  if (options['cors.enabled']) await allowOrigins(app, options);
  await addOpenApiRoute(app, options['auth.mode']);
  addLiveRoute(app, 'gateway', liveSchema);
  if (options['metrics.enabled']) {
    await app.register(async (scope) => {
      const { 'metrics.path': path, 'metrics.token': token } = options;
      if (hasKeys) addAccessControl(scope as HttpServer, { ...access, token });
      addMetricsRoute(scope as HttpServer, registry, path, { schema: metricsSchema, config: { scope: 'admin' } });
    });
  }
  await addServiceRoutes(app, checks, access);
  addAssetRoute(app);
  addApiReferenceRoute(app);
  await app.register(
    async (scope) => {
      const api = scope as HttpServer;
      addAccessControl(api, access);
      if (options.keyProvider) addKeyWaiting(api, options.keyProvider);
      const { owners } = options;
      const quotas = createQuotas({
        max: options['server.pending_tasks_max'],
        count: (owner) => options.tasks.countPendingOf(owner),
        quota: async (owner) => await owners?.quota(owner, options['server.daily_proofs_max'] || null),
        storage: owners && {
          bytesMax: options['server.storage_bytes_max'],
          read: (owner) => owners.storedBytes(owner),
        },
      });
      addAdmission(api, resources, quotas, options.admissionWaitMs);
      if (owners) addOwnerRoutes(api, { ...options, owners });
      const poolChoices = new PoolChoices(options.pools);
      const transitions = new Transitions({ ...options, circuits, poolChoices });
      addTaskRoutes(api, { ...options, circuits, poolChoices, resources, metrics, transitions, checks });
      addListRoutes(api, { ...options, circuits });
      addUploadRoutes(api, options.uploads, options);
      addTreeRoutes(api, { ...options, metrics, transitions });
      addOnChainRoutes(api, { ...options, circuits });
      addMonitoringRoutes(api, options);
      addAccountsRoute(api, options.accounts);
      addKeyRoutes(api, options.keys);
      addAuditRoute(api, options.audit);
      addWorkerRoutes(api, options.workerRequests);
      addCircuitRoutes(api, { ...options, circuits });
      addPublishRoute(api, { ...options, circuits });
      addRegistrationRoutes(api, { ...options, circuits, validators, metrics });
      if (notifications === undefined) return;
      addEventRoutes(api, { ...options, ...notifications, authenticator });
      addWebhookRoutes(api, { ...notifications, ...notificationLimits, onCreated: () => dispatcher?.wake() });
    },
    { prefix: '/api/v1' },
  );

  let closed: Promise<void> | undefined;
  const close = (): Promise<void> => {
    closed ??= Promise.all([app.close(), validators.close(), dispatcher?.close()]).then(() => {});
    return closed;
  };
  try {
    const { port, url } = await listenHttp(app, { host, port: options['server.port'], portSetting: 'server.port' });
    options.logger.info({ url }, 'gateway listening');
    validators.start();
    dispatcher?.start();
    const certificates = expiriesOf('tls.cert_file', options.tls?.cert);
    const name = gatewayName(host, port);
    const clock = new DatabaseClock(() => options.health.time());
    const report = async (): Promise<boolean> => {
      await clock.refresh().catch((error: unknown) => {
        metrics.clockSkew.remove({});
        throw error;
      });
      metrics.clockSkew.set(clock.skewMs / 1_000);
      const error = checks.submissionError;
      const validation = await validators.capacity();
      await options.monitoring.report({ role: 'gateway', name, certificates, error, validation });
      return false;
    };
    metrics.clockSkew.remove({});
    report().catch(() => {});
    const maintenance = {
      intervalMs: options.maintenanceIntervalMs,
      clock,
      signal: app.closing,
      logger: options.logger,
      metrics,
    };
    void runMaintenance(
      {
        byAge: {
          erase_inputs: () => options.tasks.eraseInputs(options['server.task_input_retention']),
          prune_tasks: async () =>
            options['server.task_retention'] > 0 &&
            (await options.tasks.pruneFinished(options['server.task_retention'])),
          prune_history: () => options.tasks.pruneHistory(HISTORY_RETENTION_MS),
          remove_files: () => options.uploads.removeUnused(),
          prune_versions: () => options.trees.prune(options.treeLimits),
          release_circuit_files: () => options.artifacts.circuits.releaseFiles(RETIRED_FILES_GRACE_MS),
          prune_registrations: () => options.artifacts.registrations.prune(REGISTRATION_RETENTION_MS),
          reset_future_times: () => options.health.resetFutureTimes(),
          prune_statistics: () => options.monitoring.prune(),
          ...(notifications && {
            prune_events: () => notifications.events.prune(notificationLimits.eventRetentionMs),
            prune_deliveries: () => notifications.webhooks.prune(notificationLimits.logRetentionMs),
          }),
        },
        others: { report, purge_trees: () => options.trees.purge() },
      },
      maintenance,
    );
    const checkFile = async (): Promise<boolean> => {
      const check = await options.uploads.checkSuspectBlob();
      if (check?.isDamaged)
        options.logger.error(
          { digest: check.digest },
          'a stored circuit file is damaged; zkraft status shows how to repair it',
        );
      return check !== undefined;
    };
    // Checking a large file takes minutes, which must not delay the other operations.
    void runMaintenance({ byAge: {}, others: { check_files: checkFile } }, maintenance);
    const countMembers = () => options.trees.countMembers({ logger: options.logger, signal: app.closing });
    const upgrades = { count_members: countMembers, derive_records: () => options.trees.deriveRecords() };
    void runMaintenance({ byAge: {}, others: upgrades }, { ...maintenance, firstDelayMs: 0 });
    // Without requests, only this check logs the start and the end of an outage. A blocked cleanup must not delay it.
    const checkSubmissions = () => checks.checkSubmissions().then(() => false);
    void runMaintenance({ byAge: {}, others: { check_submissions: checkSubmissions } }, maintenance);
    return { port, url, close, [Symbol.asyncDispose]: close };
  } catch (thrown) {
    await close();
    throw thrown;
  }
}

async function allowOrigins(app: HttpServer, options: Settings): Promise<void> {
  const all = options['cors.allowed_origins'].includes('*');
  await app.register(cors, {
    origin: all ? '*' : [...options['cors.allowed_origins']],
    methods: [...options['cors.allowed_methods']],
    allowedHeaders: [...options['cors.allowed_headers']],
    exposedHeaders: [
      'X-Request-ID',
      'X-Cache',
      'X-Trusted-Setup',
      'X-Ptau-File',
      'Retry-After',
      'Location',
      'ETag',
      'X-Tree-Version',
      'X-Tree-Size',
    ],
    // Do not allow cross-origin cookies. Clients authenticate with the Authorization header instead.
    credentials: false,
    maxAge: 600,
    strictPreflight: false,
  });
}

function addRequestMetrics(app: HttpServer, metrics: GatewayMetrics): void {
  app.addHook('onResponse', async (request, reply) => {
    const route = request.is404 ? 'none' : (request.routeOptions.url ?? 'none');
    const method = methodLabel(request.method);
    metrics.requests.inc({ route, method, status: `${Math.floor(reply.statusCode / 100)}xx` });
    const query: unknown = request.query;
    const isLongPoll = typeof query === 'object' && query !== null && 'wait' in query;
    if (!isLongPoll && route !== '/api/v1/events')
      metrics.durations.observe({ route, method }, reply.elapsedTime / 1_000);
  });
}
