/**
 * The Fastify server on which every zkraft service builds.
 *
 * Every response has an X-Request-ID and security headers. Every error uses the format of error-response.ts. The server
 * limits body sizes, applies read and write timeouts, and destroys remaining connections `closeGraceMs` after shutdown
 * starts.
 *
 * Differences from Fastify's defaults: Ajv does not coerce types or remove properties; json-body.ts parses bodies;
 * and the error messages of 4xx responses are not logged, because they can quote client input.
 */

import { randomUUID } from 'node:crypto';
import { lookup } from 'node:dns/promises';
import { setMaxListeners } from 'node:events';
import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import { Server as HttpsServer } from 'node:https';
import type { AddressInfo, Socket } from 'node:net';
import { SerializerSelector } from '@fastify/fast-json-stringify-compiler';
import type { TypeBoxTypeProvider } from '@fastify/type-provider-typebox';
import fastify, {
  type FastifyBaseLogger,
  type FastifyInstance,
  type FastifyReply,
  type FastifyRequest,
  type FastifySchema,
  type FastifyServerOptions,
  LogController,
  type RawServerDefault,
  type RouteShorthandOptions,
} from 'fastify';
import type { Registry } from 'prom-client';
import type { ErrorCode } from '../core/error-table.ts';
import { ZkraftError } from '../core/errors.ts';
import { isRequestId } from '../core/trace-context.ts';
import type { Logger } from '../logging/index.ts';
import { isLoopback } from '../network.ts';
import { VERSION } from '../node/package.ts';
import { createWriteTimeout, limitConnections, limitPipelining, type WriteTimeout } from './connections.ts';
import { codedError, errorResponse, handleSocketError } from './error-response.ts';
import { type JsonLimits, type ListLimit, parseJsonBody } from './json-body.ts';
import { ignoreEmptyBody, needsBody, removeNullFields } from './optional-input.ts';

export type HttpServer = FastifyInstance<
  RawServerDefault,
  IncomingMessage,
  ServerResponse,
  FastifyBaseLogger,
  TypeBoxTypeProvider
>;

declare module 'fastify' {
  interface FastifyInstance {
    /** Signal that aborts when shutdown starts. Handlers that are waiting, such as long polls, must then respond. */
    readonly closing: AbortSignal;
  }
  interface FastifyContextConfig {
    /** Limits on the route's JSON body, if they differ from the defaults. */
    jsonLimits?: JsonLimits;
    listLimit?: ListLimit;
    /** Whether a request may have no body, although the route has a schema for one. */
    isBodyOptional?: boolean;
  }
  interface FastifyRequest {
    /** Code of the error response, if any, for metrics and logs. */
    errorCode: ErrorCode | null;
  }
}

export interface HttpServerOptions {
  readonly logger: Logger;
  /** Service name reported by /livez, such as `gateway`. */
  readonly service: string;
  /** Metrics to serve at `metricsPath`. */
  readonly registry?: Registry;
  readonly metricsPath?: string;
  readonly bodyLimitBytes?: number;
  /** Addresses or CIDR ranges of the proxies whose X-Forwarded-For header is trusted. */
  readonly trustProxy?: readonly string[];
  /** Maximum time to receive the headers and body of a request. */
  readonly requestTimeoutMs?: number;
  /** Maximum time without progress while writing a response. */
  readonly writeTimeoutMs?: number;
  /** Maximum idle time between requests on a connection. */
  readonly keepAliveTimeoutMs?: number;
  /**
   * Maximum number of open connections. One client address may use half of what the others leave. The
   * per-address limit is disabled if `trustProxy` is set, because a proxy serves many clients.
   */
  readonly connectionsMax?: number;
  /** Returns whether a connection must not be closed to make room for a new one. By default, any may be closed. */
  readonly isConnectionInUse?: (socket: Socket) => boolean;
  /** Time that the server waits after shutdown starts before it destroys the remaining connections. */
  readonly closeGraceMs?: number;
  /**
   * Whether to add /livez and the metrics route (default true). If a plugin must be registered before these routes,
   * pass false and call `addLiveRoute` and `addMetricsRoute` afterwards.
   */
  readonly processRoutes?: boolean;
  /** Whether to reject requests whose Host header is not a loopback name. */
  readonly isLocal?: boolean | undefined;
  /** Server certificate. If set, the server accepts only HTTPS. */
  readonly tls?: TlsIdentity;
}

/** A PEM certificate chain and its PEM private key. */
export interface TlsIdentity {
  readonly cert: string;
  readonly key: string;
}

/** Connections of a port that serves only health checks and metrics. */
export const SERVICE_CONNECTIONS_MAX = 64;

/**
 * Maximum amount of a rejected request's body to read and discard, as a multiple of the body size limit. Reading the
 * body lets the client finish sending and receive the error response.
 */
const DRAIN_FACTOR = 8;
const TLS_HANDSHAKE_MS = 10_000;
const HEADER_BYTES_MAX = 16 * 1024;
const JSON_DEPTH_MAX = 16;

export function createHttpServer(options: HttpServerOptions): HttpServer {
  // The gateway passes its `server.*` settings. The fallbacks are the fixed limits of the health and metrics ports.
  const limits = {
    bodyBytes: options.bodyLimitBytes ?? 1024 * 1024,
    requestMs: options.requestTimeoutMs ?? 30_000,
    writeMs: options.writeTimeoutMs ?? 30_000,
    keepAliveMs: options.keepAliveTimeoutMs ?? 120_000,
    graceMs: options.closeGraceMs ?? 2_000,
  };
  const writeTimeout = createWriteTimeout(limits.writeMs);
  const closing = new AbortController();
  // Every long poll listens to this signal, so disable the warning about too many listeners. The number of listeners
  // stays bounded, because the gateway limits concurrent long polls.
  setMaxListeners(0, closing.signal);
  const app = createFastify(options, limits);
  app.decorate('closing', closing.signal);
  app.decorateRequest('errorCode', null);

  app.server.headersTimeout = limits.requestMs;
  const endConnections = limitConnections(
    app.server,
    {
      total: options.connectionsMax ?? SERVICE_CONNECTIONS_MAX,
      isPerAddress: !options.trustProxy?.length,
      isInUse: options.isConnectionInUse,
    },
    options.logger,
  );
  limitPipelining(app.server as Server);
  // For an unsupported Expect header, Node.js sends 417 with an empty body by default. Let `addRequestChecks` send a
  // JSON error response instead.
  app.server.on('checkExpectation', (request, response) => app.server.emit('request', request, response));

  const sendError = (thrown: unknown, request: FastifyRequest, reply: FastifyReply): void => {
    const { bodyLimit, config } = request.routeOptions;
    const error = codedError(thrown, bodyLimit ?? limits.bodyBytes, config?.listLimit);
    const { http } = error.row;
    request.errorCode = error.code;
    if (error.code === 'internal') request.log.error({ err: forLog(error.cause) }, 'request failed');
    if ((http === 429 || http === 503) && !reply.hasHeader('retry-after'))
      reply.header('retry-after', retryAfterSeconds(error));
    if (!request.raw.complete) drain(request.raw, reply, limits.bodyBytes * DRAIN_FACTOR);
    reply.code(http).type('application/json; charset=utf-8').send(errorResponse(error, request.id));
  };
  app.setErrorHandler((error, request, reply) => sendError(error, request, reply));

  addJsonParser(app);
  app.addHook('preParsing', ignoreEmptyBody);
  app.addHook('preValidation', removeNullFields);
  addHeaders(app, writeTimeout);
  addRequestChecks(app, closing.signal);
  if (options.isLocal) app.addHook('onRequest', async (request) => checkHostName(request));
  addRequestLog(app);
  if (options.processRoutes !== false) {
    addLiveRoute(app, options.service);
    if (options.registry) addMetricsRoute(app, options.registry, options.metricsPath);
  }

  app.addHook('preClose', async () => {
    closing.abort();
    setTimeout(endConnections, limits.graceMs).unref();
  });
  return app;

  function createFastify(
    { logger, trustProxy, tls }: HttpServerOptions,
    { bodyBytes, requestMs, keepAliveMs }: { bodyBytes: number; requestMs: number; keepAliveMs: number },
  ): HttpServer {
    const http = {
      maxHeaderSize: HEADER_BYTES_MAX,
      // Disable the Node.js check for a missing Host header, because its error response has an empty body.
      // `addRequestChecks` sends a JSON error response instead.
      requireHostHeader: false,
      // Check for timed-out requests more often than the Node.js default of every 30 s, so that the request timeout is
      // enforced promptly.
      connectionsCheckingInterval: Math.min(5_000, Math.max(50, Math.floor(requestMs / 4))),
    };
    const https = tls && { ...http, ...tls, minVersion: 'TLSv1.2' as const, handshakeTimeout: TLS_HANDSHAKE_MS };
    try {
      return fastify({
        ...(https ? ({ https } as unknown as object) : { http }),
        loggerInstance: logger as FastifyBaseLogger,
        logController: new LogController({ disableRequestLogging: true, requestIdLogLabel: 'request_id' }),
        genReqId: requestIdOf,
        requestIdHeader: false,
        bodyLimit: bodyBytes,
        requestTimeout: requestMs,
        keepAliveTimeout: keepAliveMs,
        forceCloseConnections: 'idle',
        return503OnClosing: false,
        trustProxy: trustProxy && trustProxy.length > 0 ? [...trustProxy] : false,
        routerOptions: { maxParamLength: 256 },
        ajv: {
          customOptions: {
            coerceTypes: false,
            removeAdditional: false,
            allErrors: false,
            allowUnionTypes: true,
            verbose: true,
            // The meta-schema takes longer to compile than any route's schema. A test applies it to the API's schemas.
            validateSchema: false,
            keywords: ['x-error-code', 'x-guard', 'x-sdk-type'],
          },
          onCreate: compileOnFirstUse,
        },
        schemaController: { compilersFactory: { buildSerializer } },
        clientErrorHandler: (error, socket) => handleSocketError(error, socket, logger),
        frameworkErrors: (error, request, reply) => {
          setHeaders(reply, request.id);
          // Errors raised by Fastify's router bypass the `onSend` hook that normally starts the write timeout, so start
          // the timeout here.
          writeTimeout.sending(reply.raw);
          sendError(error, request as FastifyRequest, reply as FastifyReply);
        },
      }).withTypeProvider<TypeBoxTypeProvider>() as HttpServer;
    } catch (thrown) {
      if (!(thrown instanceof TypeError) || !trustProxy?.length) throw thrown;
      throw new ZkraftError(
        'config_invalid',
        `server.trust_proxy: ${thrown.message}; expected IP addresses or CIDR ranges`,
        {
          field: 'server.trust_proxy',
        },
      );
    }
  }
}

/**
 * Fastify's own serializers, each compiled on first use. A route has one for every status, and compiling them all would
 * take half of a gateway's start.
 */
const buildSerializer: ReturnType<typeof SerializerSelector> = (...options) => {
  const compile = SerializerSelector()(...options);
  return (route) => {
    let serialize: ReturnType<typeof compile> | undefined;
    return (body) => {
      serialize ??= compile(route);
      return serialize(body);
    };
  };
};

/**
 * Makes Ajv compile each validator on first use, like the serializers. A schema that cannot be compiled therefore fails
 * the requests of its route, and not the start.
 */
const compileOnFirstUse: NonNullable<FastifyServerOptions['ajv']>['onCreate'] = (ajv) => {
  const compile = ajv.compile.bind(ajv);
  const defer = (schema: object) => {
    let compiled: ReturnType<typeof compile> | undefined;
    const validate = (data: unknown) => {
      compiled ??= compile(schema);
      return compiled(data);
    };
    return Object.defineProperty(validate, 'errors', { get: () => compiled?.errors });
  };
  Object.assign(ajv, { compile: defer });
};

function requestIdOf(raw: IncomingMessage): string {
  const header = raw.headers['x-request-id'];
  return isRequestId(header) ? header : randomUUID();
}

/**
 * Selects the error fields to log. Other fields can contain private data: a database error can include an entire row.
 */
function forLog(thrown: unknown): unknown {
  if (!(thrown instanceof Error)) return { message: typeof thrown };
  return { type: thrown.name, message: thrown.message, stack: thrown.stack };
}

function drain(raw: IncomingMessage, reply: FastifyReply, bytesMax: number): void {
  let bytes = 0;
  reply.removeHeader('connection');
  raw.on('data', (chunk: Uint8Array) => {
    bytes += chunk.length;
    if (bytes > bytesMax) raw.destroy();
  });
  raw.on('error', () => {});
  raw.resume();
}

function addJsonParser(app: HttpServer): void {
  app.removeAllContentTypeParsers();
  app.addContentTypeParser('application/json', { parseAs: 'buffer' }, async (request: FastifyRequest, body: Buffer) =>
    parseJsonRequest(request, body),
  );
}

/** Checks the encoding of a request whose type is application/json, and passes its complete body to `parseJsonBody`. */
export function parseJsonRequest(
  request: FastifyRequest,
  body: Uint8Array,
  onCounted?: (values: number) => void,
): unknown {
  const { headers, routeOptions } = request;
  // Some clients send Content-Type with every POST.
  if (body.length === 0 && !needsBody(request)) return undefined;
  const charset = /;\s*charset\s*=\s*"?([^";\s]*)/i.exec(headers['content-type'] ?? '')?.[1];
  if ((charset ?? 'utf-8').toLowerCase() !== 'utf-8' || (headers['content-encoding'] ?? 'identity') !== 'identity') {
    throw new ZkraftError('unsupported_media_type', 'unsupported charset or Content-Encoding', {
      remedy: 'send the body as uncompressed application/json in UTF-8',
    });
  }
  return parseJsonBody(body, JSON_DEPTH_MAX, routeOptions.config, onCounted);
}

function setHeaders(reply: { header(name: string, value: string): unknown }, requestId: string): void {
  reply.header('x-request-id', requestId);
  reply.header('x-content-type-options', 'nosniff');
  reply.header('x-frame-options', 'DENY');
  reply.header('referrer-policy', 'no-referrer');
  reply.header('content-security-policy', "default-src 'none'; frame-ancestors 'none'");
  reply.header('cache-control', 'no-store');
}

function addHeaders(app: HttpServer, writeTimeout: WriteTimeout): void {
  app.addHook('onRequest', async (request, reply) => {
    setHeaders(reply, request.id);
    writeTimeout.preparing(reply.raw);
  });
  app.addHook('onSend', async (_request, reply) => {
    writeTimeout.sending(reply.raw);
  });
}

/**
 * Rejects unknown routes (404), wrong methods (405), a missing Host header or an unsupported Expect header (400), and
 * requests during shutdown (503). The checks run before the body is read, so their errors take precedence over errors
 * in the body.
 */
function addRequestChecks(app: HttpServer, closing: AbortSignal): void {
  const routes: { readonly pattern: RegExp; readonly methods: Set<string> }[] = [];
  app.addHook('onRoute', ({ url, method }) => {
    const source = url.replace(/[.*+?^${}()|[\]\\]/g, '\\$&').replace(/:[A-Za-z_]+/g, '[^/]+');
    const pattern = new RegExp(`^${source}$`);
    const known = routes.find((route) => route.pattern.source === pattern.source);
    const methods = known?.methods ?? new Set<string>();
    for (const name of [method].flat()) methods.add(name);
    if (!known) routes.push({ pattern, methods });
  });
  const reject = (request: FastifyRequest, reply: FastifyReply): never => {
    const path = request.url.split('?', 1)[0] ?? '';
    const methods = routes.find((route) => route.pattern.test(path))?.methods;
    if (!methods) throw new ZkraftError('route_not_found', 'no such route; on a gateway, GET / lists the routes');
    const allowed = [...methods].sort().join(', ');
    reply.header('allow', allowed);
    throw new ZkraftError('method_not_allowed', `method ${request.method} is not allowed on this route`, {
      remedy: `use ${allowed}`,
    });
  };
  app.addHook('onRequest', async (request, reply) => {
    if (closing.aborted)
      throw new ZkraftError('shutting_down', 'the server is shutting down', { remedy: 'retry later' });
    if (request.raw.httpVersion === '1.1' && request.headers.host === undefined) {
      throw new ZkraftError('invalid_request', 'an HTTP/1.1 request must have a Host header', { field: 'Host' });
    }
    if (!/^(100-continue)?$/i.test(request.headers.expect ?? '')) {
      throw new ZkraftError('invalid_request', 'the Expect header may only be 100-continue', { field: 'Expect' });
    }
    if (request.is404) reject(request, reply);
  });
  app.setNotFoundHandler(reject);
}

/** Throws `host_not_allowed` unless a request names a loopback host, so that no web page can send it through DNS rebinding. */
export function checkHostName(request: FastifyRequest): void {
  // Accept a request without a Host header. Such a request cannot come from a browser, and HTTP/1.0 clients may omit
  // the header.
  const name = (request.headers.host || 'localhost').replace(/:\d*$/, '').toLowerCase();
  if (isLoopback(name) || name.endsWith('.localhost')) return;
  throw new ZkraftError('host_not_allowed', 'without an API key, this server accepts only loopback host names', {
    remedy: 'use http://127.0.0.1 or, on a gateway whose auth.mode is not none, send an API key',
  });
}

/** Logs one line per response. Omits the query, body and error message, which can contain client input. */
function addRequestLog(app: HttpServer): void {
  const quiet = new Set(['/livez', '/health', '/ready', '/metrics']);
  app.addHook('onResponse', async (request, reply) => {
    const route = request.routeOptions.url ?? 'none';
    request.log[quiet.has(route) ? 'debug' : 'info'](
      {
        method: request.method,
        route,
        status: reply.statusCode,
        duration_ms: Math.round(reply.elapsedTime),
        ...(request.errorCode === null ? {} : { code: request.errorCode }),
      },
      'request',
    );
  });
}

/** Adds `/livez`. `schema` describes the route for OpenAPI. */
export function addLiveRoute(app: HttpServer, service: string, schema: FastifySchema = {}): void {
  app.get('/livez', { schema }, async (_request, reply) =>
    reply.send({ status: 'ok', service, version: VERSION, uptime_s: Math.floor(process.uptime()) }),
  );
}

export function addMetricsRoute(
  app: HttpServer,
  registry: Registry,
  path = '/metrics',
  options: Pick<RouteShorthandOptions, 'schema' | 'config'> = {},
): void {
  app.get(path, options, async (_request, reply) => reply.type(registry.contentType).send(await registry.metrics()));
}

export interface ListenOptions {
  readonly host: string;
  /** TCP port; 0 selects a free port. */
  readonly port: number;
  /** Name of the port setting, for error messages. */
  readonly portSetting?: string;
}

export interface Listening {
  readonly port: number;
  readonly url: string;
}

/**
 * Starts listening. Rejects with `port_in_use`, or with `config_invalid` if the address is not local or binding is not
 * permitted.
 */
export async function listenHttp(app: HttpServer, options: ListenOptions): Promise<Listening> {
  const endpoint = `${options.host}:${options.port}`;
  const setting = options.portSetting ?? 'port';
  try {
    // Resolve `localhost` to a single address. Otherwise Fastify would create one server per address, and only the
    // first would have the connection limits.
    const host = options.host === 'localhost' ? (await lookup(options.host)).address : options.host;
    await app.listen({
      host,
      port: options.port,
      listenTextResolver: (address) => `HTTP server listening on ${address}`,
    });
  } catch (thrown) {
    const code = thrown instanceof Error && 'code' in thrown ? thrown.code : undefined;
    if (code === 'EADDRINUSE') {
      throw new ZkraftError('port_in_use', `${endpoint} is in use`, {
        field: setting,
        remedy: `stop the process that listens there, or set ${setting} to a free port`,
      });
    }
    if (code === 'EADDRNOTAVAIL' || code === 'EACCES' || code === 'ENOTFOUND') {
      throw new ZkraftError(
        'config_invalid',
        `cannot listen on ${endpoint} (${code}); the host must be an address of this machine, and a port below 1024 needs privileges`,
        { field: setting },
      );
    }
    throw thrown;
  }
  const { port } = app.server.address() as AddressInfo;
  const scheme = app.server instanceof HttpsServer ? 'https' : 'http';
  return { port, url: `${scheme}://${urlHost(options.host)}:${port}` };
}

/** Formats a host for a URL, replacing a wildcard address with loopback. */
function urlHost(host: string): string {
  if (host === '0.0.0.0') return '127.0.0.1';
  if (host === '::') return '[::1]';
  return host.includes(':') ? `[${host}]` : host;
}

/** Returns the default `Retry-After` of an error. A full quota frees slowly, and the daily quota at midnight UTC. */
function retryAfterSeconds({ code, row }: ZkraftError): number {
  if (code === 'proof_quota_exceeded') return 86_400 - (Math.floor(Date.now() / 1_000) % 86_400);
  return row.http === 429 && !row.retryable ? 60 : 1;
}
