/** Routes that need no authentication: `/`, `/health` and `/ready`. */

import { performance } from 'node:perf_hooks';
import type { FastifyReply, FastifyRequest } from 'fastify';
import { errorResponses, serviceErrorResponses } from '../api/common.ts';
import * as schemas from '../api/service.ts';
import { Type } from '../api/typebox.ts';
import { errorResponse, type HttpServer } from '../common/http/index.ts';
import { type Logger, VERSION, withTimeout, ZkraftError } from '../common/index.ts';
import type { BlockingSession, HealthFacts } from '../store/index.ts';
import { type AccessOptions, addAccessControl } from './access.ts';
import type { Circuits } from './circuits/cache.ts';
import {
  databaseProblem,
  diagnose,
  type GatewayFacts,
  outageProblem,
  type Problem,
  type SubmissionOutage,
} from './diagnosis.ts';
import { needsNoKey } from './keyless.ts';
import type { GatewayOptions } from './options.ts';
import { sendConsole } from './web.ts';

const SERVICE = 'zkraft gateway';

export const liveSchema = {
  operationId: 'live',
  summary: 'Check that the process is alive',
  description:
    'Does not check the database or the circuit keys. Use this route for liveness probes, which restart the process if the probe fails.',
  tags: ['service'],
  security: [],
  response: {
    200: { description: 'The process is alive.', ...schemas.liveResponse },
    ...serviceErrorResponses,
  },
};

export const metricsSchema = {
  operationId: 'metrics',
  summary: 'Get Prometheus metrics',
  description: 'If authentication is enabled, the bearer token can be metrics.token instead of an API key.',
  tags: ['service'],
  response: {
    200: { description: 'Metrics in Prometheus text format.', content: { 'text/plain': { schema: Type.String() } } },
    ...serviceErrorResponses,
    ...errorResponses(['unauthenticated', 'forbidden', 'rate_limited']),
  },
};

export async function addServiceRoutes(app: HttpServer, checks: HealthChecks, access: AccessOptions): Promise<void> {
  const respond = (
    request: FastifyRequest,
    reply: FastifyReply,
    { error, ...result }: CheckResult,
    okStatus: string,
  ) => {
    const body = { status: error ? 'unavailable' : okStatus, service: 'gateway', version: VERSION, ...result };
    if (!error) return reply.code(200).send(body);
    request.errorCode = error.code;
    return reply
      .code(503)
      .header('retry-after', '1')
      .send({ ...errorResponse(error, request.id), ...body });
  };
  const unavailable = {
    ...serviceErrorResponses,
    503: {
      ...schemas.unavailableResponse,
      description:
        'The gateway is shutting down, its database is unusable (unreachable, overloaded, read-only or with an incompatible schema), or (for /ready) the gateway lacks a required master key or no circuit has published keys.',
    },
  };

  const healthSchema = {
    operationId: 'health',
    summary: 'Check that the gateway can use its database, and diagnose the network',
    description:
      'The HTTP status depends only on the gateway and its database; can_prove describes the whole network. An API key ' +
      'is optional. With the admin scope, the diagnosis includes warnings, details and remedies.',
    tags: ['service'],
    security: [],
    response: { 200: { description: 'The gateway is healthy.', ...schemas.healthResponse }, ...unavailable },
  };
  await app.register(async (scope) => {
    addAccessControl(scope as HttpServer, { ...access, isOptional: true });
    scope.get('/health', { config: { scope: 'any' }, schema: healthSchema }, async (request, reply) =>
      respond(request, reply, await checks.health(request.isAdmin), 'ok'),
    );
  });

  app.get(
    '/ready',
    {
      schema: {
        operationId: 'ready',
        summary: 'Check that the gateway is ready to accept tasks',
        tags: ['service'],
        security: [],
        response: { 200: { description: 'The gateway is ready.', ...schemas.checksResponse }, ...unavailable },
      },
    },
    async (request, reply) => respond(request, reply, await checks.ready(), 'ready'),
  );

  const frontSchema = {
    operationId: 'front',
    summary: 'Get service information as JSON, or the web console if the Accept header lists text/html',
    tags: ['service'],
    security: [],
    response: {
      200: {
        description: 'The service name, its version and its routes.',
        content: { 'application/json': { schema: schemas.frontResponse }, 'text/html': { schema: Type.String() } },
      },
      ...serviceErrorResponses,
    },
  };
  app.get('/', { schema: frontSchema }, async (request, reply) => {
    reply.header('vary', 'Accept');
    if (/\btext\/html\b/i.test(request.headers.accept ?? ''))
      return sendConsole(reply, !(await needsNoKey(request, access.settings)));
    const routes = Object.entries(app.swagger().paths ?? {}).flatMap(([path, operations]) =>
      Object.keys(operations).map((method) => `${method.toUpperCase()} ${path}`),
    );
    return reply.send({ service: SERVICE, version: VERSION, openapi: '/openapi.json', routes });
  });
}

/** Time for which a check result is reused, so that frequent probes do not load the database. */
const CHECK_CACHE_MS = 250;
const CHECK_TIMEOUT_MS = 2_000;
/**
 * On the embedded database, a check can wait for seconds behind a tree change. The limit must stay below the 6 s after
 * which the SDK abandons a health request.
 */
const EMBEDDED_CHECK_TIMEOUT_MS = 5_000;
/** The errors of a submission that are not the client's doing, and the time for which the diagnosis shows one. */
const STORE_ERRORS: ReadonlySet<string> = new Set([
  'database_unavailable',
  'schema_outdated',
  'data_corrupt',
  'internal',
]);
const SUBMISSION_ERROR_MS = 120_000;

export interface CheckResult {
  /** Result of each dependency check: `ok` or an error code. */
  readonly checks: Readonly<Record<string, string>>;
  readonly error: ZkraftError | undefined;
}

/**
 * Dependency checks. `/health` requires a usable database. `/ready` also requires the database's master keys and at
 * least one circuit with published keys. Load balancers should probe `/ready`.
 */
export class HealthChecks {
  readonly #checkDatabase: Check<void>;
  readonly #checkKey: Check<void>;
  readonly #checkCircuits: Check<void>;
  readonly #readFacts: Readonly<Record<'brief' | 'detailed', Check<HealthFacts>>>;
  readonly #policy: Pick<GatewayFacts, 'allowsSingleParty' | 'keyProvider' | 'clusterDir'>;
  readonly #logger: Logger;
  /** Resolves to the current outage of submissions, if there is one. */
  readonly checkSubmissions: () => Promise<SubmissionOutage | undefined>;
  #outage: SubmissionOutage | undefined;
  #storedSubmissions = 0;
  #failedSubmission: { readonly message: string; readonly atMs: number } | undefined;

  constructor(options: GatewayOptions, circuits: Circuits, allowsSingleParty: boolean) {
    const { health, monitoring, keyProvider, clusterDir } = options;
    this.#logger = options.logger;
    // The embedded database runs one transaction at a time, so whatever blocks a submission also blocks `ping`.
    this.checkSubmissions = health.isEmbedded ? async () => undefined : shared(() => this.#trySubmission(health));
    const timeoutMs = health.isEmbedded ? EMBEDDED_CHECK_TIMEOUT_MS : CHECK_TIMEOUT_MS;
    this.#checkDatabase = cachedCheck(timeoutMs, () => health.ping());
    this.#checkKey = cachedCheck(timeoutMs, () => health.checkEncryptionKey());
    this.#checkCircuits = cachedCheck(timeoutMs, async () => {
      if (keyProvider?.hasAllDepths || (await circuits.hasAny())) return;
      throw new ZkraftError('circuit_unavailable', 'no circuit has published keys', {
        remedy: 'run zkraft setup with --publish',
      });
    });
    const read = (withDetail: boolean) =>
      cachedCheck(timeoutMs, () => monitoring.healthFacts(withDetail, allowsSingleParty));
    this.#readFacts = { brief: read(false), detailed: read(true) };
    this.#policy = { allowsSingleParty, keyProvider, clusterDir };
  }

  /** Records that a submission has failed, or without `error`, that it was stored. */
  recordSubmission(error?: unknown): void {
    if (error === undefined) {
      this.#failedSubmission = undefined;
      this.#storedSubmissions += 1;
    }
    if (!(error instanceof ZkraftError && STORE_ERRORS.has(error.code))) return;
    // The text of an unexpected error could quote a private input.
    const message = error.code === 'internal' ? 'an internal error' : error.message;
    // The diagnosis reports an outage separately. Record nothing then, so that no warning outlasts it.
    const earlier = this.#outage;
    void Promise.all([this.#checkDatabase(), this.checkSubmissions()]).then(([databaseError, outage]) => {
      const isOutage = Boolean(earlier ?? databaseError ?? outage);
      this.#failedSubmission = isOutage ? undefined : { message, atMs: performance.now() };
    });
  }

  async #trySubmission(health: GatewayOptions['health']): Promise<SubmissionOutage | undefined> {
    const previous = this.#outage;
    const startMs = Date.now();
    const storedBefore = this.#storedSubmissions;
    let blockers: BlockingSession[] = [];
    const trial = health.trySubmission((sessions) => {
      blockers = sessions;
    });
    const error = await withTimeout(trial, CHECK_TIMEOUT_MS, () => noResponse(CHECK_TIMEOUT_MS)).then(
      () => undefined,
      (thrown) => ZkraftError.from(thrown),
    );
    if (error?.code === 'shutting_down') return previous;
    // On a saturated gateway, the trial can time out while real submissions are stored.
    const isOnlyBusy = blockers.length === 0 && this.#storedSubmissions > storedBefore;
    this.#outage = error && !isOnlyBusy ? { sinceMs: previous?.sinceMs ?? startMs, error, blockers } : undefined;
    const hasNewBlocker = blockers.some(({ pid }) => !previous?.blockers.some((known) => known.pid === pid));
    if (this.#outage && (previous === undefined || hasNewBlocker)) {
      const { detail, remedy, command } = outageProblem(this.#outage, this.#policy.clusterDir);
      this.#logger.error({ reason: detail, remedy, command }, 'tasks cannot be accepted');
    } else if (previous && !this.#outage) {
      // With logging.level set to warn, an info line would be omitted, and the log would never show that the outage ended.
      this.#logger.warn({ since: new Date(previous.sinceMs).toISOString() }, 'tasks can be accepted again');
    }
    return this.#outage;
  }

  /** The error of the last submission, if that was recent and the database responded but did not store it. */
  get submissionError(): string | undefined {
    const { message, atMs = 0 } = this.#failedSubmission ?? {};
    return performance.now() - atMs < SUBMISSION_ERROR_MS ? message : undefined;
  }

  async health(
    isAdmin: boolean,
  ): Promise<CheckResult & { can_prove: boolean; problems: Problem[]; generates_keys?: true }> {
    const [error, key, read, outage] = await Promise.all([
      this.#checkDatabase(),
      this.#checkKey(),
      this.#readFacts[isAdmin ? 'detailed' : 'brief'](),
      this.checkSubmissions(),
    ]);
    const facts = error ?? read;
    const keyError = key?.code.startsWith('encryption_key') ? key : undefined;
    const problems =
      facts instanceof ZkraftError
        ? [databaseProblem(facts, outage, isAdmin, this.#policy.clusterDir)]
        : diagnose(facts, { ...this.#policy, keyError, outage, nowMs: Date.now() }, isAdmin);
    const canProve = problems.every(({ severity }) => severity !== 'error');
    const keys = this.#policy.keyProvider?.hasAllDepths && { generates_keys: true as const };
    return { checks: { database: error?.code ?? 'ok' }, error, can_prove: canProve, problems, ...keys };
  }

  async ready(): Promise<CheckResult> {
    const error = await this.#checkDatabase();
    const checks = { database: error?.code ?? 'ok' };
    if (error) return { checks: { ...checks, encryption_key: 'unknown', circuits: 'unknown' }, error };
    const [keyError, missing] = await Promise.all([this.#checkKey(), this.#checkCircuits()]);
    return {
      checks: { ...checks, encryption_key: keyError?.code ?? 'ok', circuits: missing?.code ?? 'ok' },
      error: keyError ?? missing,
    };
  }
}

/** Resolves to the result of a check, or to its error if it fails or times out. */
type Check<T> = () => Promise<(T extends void ? undefined : T) | ZkraftError>;

const cachedCheck = <T>(timeoutMs: number, check: () => Promise<T>): Check<T> =>
  shared(() => attempt(timeoutMs, check)) as Check<T>;

/** Wraps `check` so that calls share one run. The next run starts after it has ended and is `CHECK_CACHE_MS` old. */
function shared<T>(check: () => Promise<T>): () => Promise<T> {
  let result: Promise<T>;
  let untilMs = 0;
  return () => {
    const nowMs = performance.now();
    if (untilMs <= nowMs) {
      untilMs = Number.POSITIVE_INFINITY;
      result = check().finally(() => {
        untilMs = nowMs + CHECK_CACHE_MS;
      });
    }
    return result;
  };
}

const noResponse = (timeoutMs: number): ZkraftError =>
  new ZkraftError('database_unavailable', `PostgreSQL did not respond within ${timeoutMs / 1_000} s`);

async function attempt<T>(timeoutMs: number, check: () => Promise<T>): Promise<T | ZkraftError> {
  try {
    return await withTimeout(check(), timeoutMs, () => noResponse(timeoutMs));
  } catch (thrown) {
    const error = ZkraftError.from(thrown);
    return error.code === 'internal'
      ? new ZkraftError('database_unavailable', 'the PostgreSQL health check failed unexpectedly', {
          remedy: 'check the PostgreSQL server and the database settings',
        })
      : error;
  }
}
