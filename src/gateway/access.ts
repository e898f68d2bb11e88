/**
 * Access control, applied before the request body is read: authentication, rate limit and scope check, in that order. It
 * covers the routes under /api/v1 and, unless `auth.mode` is `none`, the metrics. `keyless.ts` decides who needs no key.
 *
 * A request without a valid key counts against a low rate limit of the client's IP address, which slows key guessing.
 * Once that limit is reached, unknown keys are rejected without a database lookup. An authenticated request counts
 * against the rate limit of the key's owner, separately for each scope.
 */
import { timingSafeEqual } from 'node:crypto';
import { performance } from 'node:perf_hooks';
import type { FastifyReply, FastifyRequest } from 'fastify';
import type { HttpServer } from '../common/http/index.ts';
import {
  addressKey,
  addressMatcher,
  invariant,
  type Scope,
  sha256,
  withTimeout,
  ZkraftError,
} from '../common/index.ts';
import type { Settings } from '../config/index.ts';
import { ANONYMOUS_OWNER } from '../store/index.ts';
import { isDeletion } from './admission.ts';
import { type Authenticator, bearerKey, type Identity } from './authentication.ts';
import { checkOrigin, keylessScopes, refusal } from './keyless.ts';
import type { GatewayMetrics } from './metrics.ts';
import { TokenBuckets } from './rate-limit.ts';

declare module 'fastify' {
  interface FastifyRequest {
    /** Owner of the tasks and trees that this request can access. Set on every route under /api/v1. */
    owner: string;
    /** Identifier for per-client limits, based on the key's owner or the client address. */
    client: string;
    /** ID of the request's API key, if that key is stored in the database. */
    keyId: string | undefined;
    /** `keys` if the request was admitted by its API key, and otherwise the gateway's `auth.mode`. */
    authentication: Settings['auth.mode'];
    /** Whether the response may disclose the leaves of stored trees. */
    mayReadLeaves: boolean;
    /** Scopes of the request's API key, or those that it has without one. */
    scopes: readonly Scope[];
    /** Whether the request has the `admin` scope. */
    isAdmin: boolean;
    /** Throws `forbidden` unless the request has the scope. */
    requireScope(scope: Scope): void;
  }
  interface FastifyContextConfig {
    /** Scope that an API key needs for this route, or a list of which it needs one. Required on every route under /api/v1. */
    scope?: Scope | 'any' | readonly [Scope, ...Scope[]];
  }
}

const CLIENTS_MAX = 20_000;
/** Longest wait for the lookup of an optional key. It lets `/health` respond while the database hangs. */
const OPTIONAL_CHECK_MS = 2_000;
/**
 * Limit on one IP address's requests without a valid key, unless `rate_limit.*` is lower. A higher rate would only help
 * to guess keys and to load the database.
 */
const FAILURE_LIMIT = { requestsPerSecond: 10, burst: 20 };
/**
 * Number of API key lookups in the database that one IP address may cause in a burst, as a multiple of the burst of
 * failures. The factor is above 1 because many clients with different keys can share one address.
 */
const LOOKUP_BURST_FACTOR = 5;

export interface AccessOptions {
  readonly authenticator: Authenticator;
  readonly settings: Settings;
  readonly metrics: GatewayMetrics;
  /** A bearer token that grants access to every route of the scope, without an owner or a rate limit. */
  readonly token?: string | undefined;
  /** If true, a request only gains its scopes, and proceeds without any if its key is invalid or cannot be checked. */
  readonly isOptional?: boolean;
}

/**
 * Adds authentication, rate limiting and the scope check to every route of `api`. Fastify runs them as an `onRequest`
 * hook.
 */
export function addAccessControl(api: HttpServer, options: AccessOptions): void {
  const { authenticator, settings, metrics } = options;
  const hasKeys = settings['auth.mode'] !== 'none';
  const rateLimit = {
    requestsPerSecond: settings['rate_limit.requests_per_second'],
    burst: settings['rate_limit.burst'],
  };
  const buckets = new TokenBuckets({ ...rateLimit, clientsMax: CLIENTS_MAX });
  const exempt = addressMatcher(settings['rate_limit.whitelist'], 'rate_limit.whitelist');
  const failureLimit = {
    requestsPerSecond: Math.min(rateLimit.requestsPerSecond, FAILURE_LIMIT.requestsPerSecond),
    burst: Math.min(rateLimit.burst, FAILURE_LIMIT.burst),
    clientsMax: CLIENTS_MAX,
  };
  const failures = new TokenBuckets(failureLimit);
  /** Per-address limit on API key lookups, so that a burst of guessed keys cannot flood the database. */
  const lookups = new TokenBuckets({ ...failureLimit, burst: LOOKUP_BURST_FACTOR * failureLimit.burst });
  const enforceLimit = (request: FastifyRequest, reply: FastifyReply, isKnown: boolean, wait: () => number): void => {
    if (!settings['rate_limit.enabled'] || exempt(request.ip)) return;
    const waitMs = wait();
    if (waitMs === 0) return;
    const seconds = Math.max(1, Math.ceil(waitMs / 1_000));
    metrics.rateLimited.inc({ by: isKnown && hasKeys ? 'key' : 'address' });
    reply.header('retry-after', String(seconds));
    const { requestsPerSecond: rate, burst } = isKnown ? rateLimit : failureLimit;
    const subject = isKnown ? '' : ' for requests without a valid API key';
    const remedy = isKnown
      ? 'submit many tasks as one batch, or ask the operator to raise rate_limit.requests_per_second'
      : 'and check the API keys of the clients at this address';
    throw new ZkraftError(
      'rate_limited',
      `rate limit${subject} exceeded (${rate} requests per second, burst ${burst})`,
      {
        remedy: `retry in ${seconds} s, ${remedy}`,
        details: { rate },
      },
    );
  };
  api.decorateRequest('owner', '');
  api.decorateRequest('client', '');
  api.decorateRequest('keyId', undefined);
  api.decorateRequest('authentication', 'keys');
  api.decorateRequest('mayReadLeaves', false);
  api.decorateRequest('scopes');
  api.decorateRequest('isAdmin', false);
  api.decorateRequest('requireScope', function (scope) {
    checkScope(this, scope);
  });
  api.addHook('onRoute', ({ url, config }) => {
    invariant(config?.scope !== undefined, `route ${url} must declare a scope`);
  });
  /** Returns the time that an address must wait before a lookup. If that is 0, the lookup has been counted. */
  const takeLookup = (address: string, nowMs: number): number => {
    const blockedMs = failures.peek(address, nowMs);
    if (blockedMs > 0) return blockedMs;
    return lookups.take(address, nowMs);
  };
  /** Resolves to the identity of a request's API key. Rejects with `unauthenticated` or `rate_limited`. */
  const identify = async (request: FastifyRequest, reply: FastifyReply, address: string): Promise<Identity> => {
    const authorization = singleHeader(request, 'authorization');
    const nowMs = performance.now();
    let isLookedUp = false;
    let isInvalidKey = false;
    let identity: Identity | undefined;
    try {
      identity = await authenticator.authenticate(authorization, () => {
        enforceLimit(request, reply, false, () => takeLookup(address, nowMs));
        isLookedUp = true;
      });
      isInvalidKey = identity === undefined;
    } finally {
      if (isLookedUp && !isInvalidKey) lookups.refund(address);
    }
    if (identity !== undefined) return identity;
    enforceLimit(request, reply, false, () => failures.take(address, performance.now()));
    reply.header('www-authenticate', 'Bearer');
    throw refusal(settings, bearerKey(authorization) !== undefined);
  };
  const check = async (request: FastifyRequest, reply: FastifyReply): Promise<void> => {
    if (options.token && isBearerOf(options.token, request)) return;
    const address = `address ${addressKey(request.ip)}`;
    const scopes = await keylessScopes(request, settings);
    // A probe without a key is not a failed guess.
    if (options.isOptional && scopes === undefined && request.headers.authorization === undefined) return;
    const identity: Identity = scopes ? { owner: ANONYMOUS_OWNER, scopes } : await identify(request, reply, address);
    if (scopes) request.authentication = settings['auth.mode'];
    request.owner = identity.owner;
    request.keyId = identity.keyId;
    request.mayReadLeaves = hasScope(identity.scopes, 'leaves');
    request.scopes = identity.scopes;
    request.isAdmin = hasScope(request.scopes, 'admin');
    if (options.isOptional) return;
    request.client = hasKeys ? `key ${identity.owner}` : address;
    const scope = requiredScope(request);
    // Count each scope separately, so that polling for results does not block submissions, and nothing blocks deletions.
    const bucketKey = `${request.client} ${isDeletion(request) ? 'cancel' : scope}`;
    enforceLimit(request, reply, true, () => buckets.take(bucketKey, performance.now()));
    checkScope(request, scope);
    const changesData = !['GET', 'HEAD'].includes(request.method);
    if (scopes && changesData) checkOrigin(request, reply);
  };
  const tryCheck: typeof check = async (request, reply) => {
    await withTimeout(check(request, reply), OPTIONAL_CHECK_MS, () => new Error('timeout')).catch(() => {});
  };
  api.addHook('onRequest', options.isOptional ? tryCheck : check);
}

/** Returns the scope of a request's route. Of several alternatives, prefers one that the request has. */
function requiredScope({ routeOptions, scopes }: FastifyRequest): Scope | 'any' | undefined {
  const { scope } = routeOptions.config;
  if (typeof scope !== 'object') return scope;
  return scope.find((alternative) => hasScope(scopes, alternative)) ?? scope[0];
}

const isBearerOf = (token: string, request: FastifyRequest): boolean =>
  timingSafeEqual(sha256(singleHeader(request, 'authorization') ?? ''), sha256(`Bearer ${token}`));

const hasScope = (scopes: readonly Scope[], needed: Scope): boolean =>
  scopes.includes(needed) || (needed !== 'access' && scopes.includes('admin'));

/** Throws `forbidden` unless the request's scopes include or imply the required scope. */
function checkScope({ scopes, authentication }: FastifyRequest, needed: Scope | 'any' | undefined): void {
  invariant(needed !== undefined, 'a route under /api/v1 must declare a scope');
  if (needed === 'any' || hasScope(scopes, needed)) return;
  throw new ZkraftError(
    'forbidden',
    authentication === 'keys'
      ? `this API key lacks the scope ${needed}; use a key with that scope, which an administrator creates with zkraft admin keys create --owner OWNER --scopes ${[...scopes, needed].join()}`
      : `without an API key, the scope ${needed} is not granted through a proxy or to another web page; connect to the gateway directly, or set auth.mode to keys`,
  );
}

/**
 * Returns a header's value. A repeated header is treated as absent, because a proxy and the gateway could otherwise act
 * on different values.
 */
function singleHeader(request: FastifyRequest, name: string): string | undefined {
  const values = request.raw.headersDistinct[name];
  return values?.length === 1 ? values[0] : undefined;
}
