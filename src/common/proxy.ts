/**
 * Outgoing connections of workers and the CLI: the rule that selects a proxy, the tunnel through it, and an HTTP client
 * that uses both. Coordinators and gateways never use a proxy.
 *
 * Every protocol uses a CONNECT tunnel (RFC 9110, 9.3.6), so TLS ends at the server, and the proxy resolves its name.
 */
import http, { type IncomingMessage } from 'node:http';
import https from 'node:https';
import { connect, isIP, type Socket } from 'node:net';
import { unescape as percentDecode } from 'node:querystring';
import { type Duplex, Readable } from 'node:stream';
import { systemCodeOf, ZkraftError } from './core/errors.ts';
import { isRemote } from './core/plaintext.ts';
import { isInRange } from './network.ts';
import { VERSION } from './node/package.ts';

export interface HttpProxy {
  readonly host: string;
  readonly port: number;
  /** For messages: `the proxy HOST:PORT (VARIABLE)`. It contains no credentials. */
  readonly label: string;
  /** Returns the headers with the credentials. As a function, it cannot reach a log. */
  readonly headers: () => Record<string, string>;
}

/** A failure to open a tunnel. The message is a clause that names the proxy, its variable and the problem. */
export class ProxyError extends Error {
  override readonly name = 'ProxyError';
  /** What the proxy did, such as "requires valid credentials (HTTP 407)". */
  readonly problem: string;

  constructor({ label }: HttpProxy, problem: string) {
    super(`${label} ${problem}`);
    this.problem = problem;
  }
}

/** The variables for each protocol, in order of precedence. gRPC libraries use this order with and without TLS. */
const VARIABLES = {
  http: ['http_proxy', 'HTTP_PROXY'],
  https: ['https_proxy', 'HTTPS_PROXY'],
  grpc: ['https_proxy', 'HTTPS_PROXY', 'http_proxy', 'HTTP_PROXY'],
} as const;
const CONNECT_MS = 10_000;

/**
 * Returns the proxy for `address` (`host:port`), or undefined for a direct connection. Throws `config_invalid` if the
 * variable that applies is not the URL of an HTTP proxy.
 */
export function proxyFor(protocol: keyof typeof VARIABLES, address: string, env = process.env): HttpProxy | undefined {
  const variable = VARIABLES[protocol].find((name) => env[name]);
  if (variable === undefined) return undefined;
  const [host, port] = splitAddress(address);
  const exemptions = (env.no_proxy || env.NO_PROXY || '').match(/[^\s,]+/g) ?? [];
  // A connection to loopback may lack TLS, so a proxy must never carry it.
  if (!isRemote(host) || exemptions.some((entry) => matches(entry, host, port))) return undefined;

  const value = env[variable] as string;
  const text = value.includes('://') ? value : `http://${value}`;
  const url = URL.canParse(text) ? new URL(text) : undefined;
  // After an unescaped "/", "?" or "#" in a password, the parser takes the credentials for the host.
  if (url?.protocol !== 'http:' || `${url.pathname}${url.search}${url.hash}` !== '/') {
    const message = `${variable} must have the form http://[USER:PASSWORD@]HOST:PORT, with special characters percent-encoded`;
    const remedy = `correct it, or add ${host} to no_proxy`;
    throw new ZkraftError('config_invalid', message, { field: variable, remedy });
  }
  const credentials = Buffer.from(percentDecode(`${url.username}:${url.password}`)).toString('base64');
  return {
    host: splitAddress(url.hostname)[0],
    port: Number(url.port || 80),
    label: `the proxy ${addressOf(url)} (${variable})`,
    headers: () => ({ ...((url.username || url.password) && { 'proxy-authorization': `Basic ${credentials}` }) }),
  };
}

/** Returns the proxy for an http: or https: URL, like `proxyFor`. */
export const proxyForUrl = (url: URL): HttpProxy | undefined =>
  proxyFor(url.protocol === 'https:' ? 'https' : 'http', addressOf(url));

const addressOf = (url: URL): string => `${url.hostname}:${url.port || (url.protocol === 'https:' ? 443 : 80)}`;

/** Splits `host`, `host:port` or `[host]:port`, and normalizes the host. */
function splitAddress(address: string): [host: string, port: string | undefined] {
  const [, host = address, port] = /^(\[.*\]|[^:]*):(\d+)$/.exec(address) ?? [];
  return [host.replace(/^\[|[\].]$/g, '').toLowerCase(), port];
}

/** Tests one entry of `no_proxy`: `*`, a domain with its subdomains, an IP address or a CIDR range. */
function matches(entry: string, host: string, port: string | undefined): boolean {
  const [pattern, onlyPort = port] = splitAddress(entry);
  if (onlyPort !== port) return false;
  if (pattern === '*') return true;
  if (isIP(host) === 0) return `.${host}`.endsWith(pattern.replace(/^(\*?\.)?/, '.'));
  return isInRange(host, pattern);
}

/**
 * Returns a socket that `proxy` has connected to `address` (`host:port`). `socket` is an existing connection to the
 * proxy. Rejects with a `ProxyError`, after at most 10 s.
 */
export function openTunnel(
  proxy: HttpProxy,
  address: string,
  { signal, socket = connect(proxy.port, proxy.host) }: { signal?: AbortSignal | undefined; socket?: Socket },
): Promise<Socket> {
  return new Promise((resolve, reject) => {
    const fail = (problem: string): void => {
      clearTimeout(timer);
      socket.destroy();
      reject(new ProxyError(proxy, problem));
    };
    const timer = setTimeout(fail, CONNECT_MS, `did not open a tunnel within ${CONNECT_MS / 1000} s`);
    const headers = { host: address, connection: 'keep-alive', ...proxy.headers() };
    http
      .request({ method: 'CONNECT', path: address, headers, signal, createConnection: () => socket.setNoDelay() })
      .on('error', (error) =>
        fail(signal?.aborted ? 'did not open a tunnel in time' : `cannot be reached (${systemCodeOf(error)})`),
      )
      .on('connect', ({ statusCode = 0 }, _socket, head) => {
        if ([401, 407].includes(statusCode)) return fail(`requires valid credentials (HTTP ${statusCode})`);
        if (statusCode >= 500) return fail(`could not connect to the server (HTTP ${statusCode})`);
        if (statusCode >= 300) return fail(`does not allow CONNECT to this host and port (HTTP ${statusCode})`);
        clearTimeout(timer);
        if (head.length > 0) socket.unshift(head);
        resolve(socket);
      })
      .end();
  });
}

/** Makes an agent connect through the `tunnel` option of a request, if it has one. */
function tunnelling(agent: http.Agent): http.Agent {
  type Options = http.ClientRequestArgs & { tunnel?: () => Promise<Socket>; socket?: Socket };
  const create = (agent.createConnection as (options: Options) => Duplex).bind(agent);
  const createConnection = (options: Options, done: (error: Error | null, socket?: Duplex) => void) => {
    if (options.tunnel === undefined) return create(options);
    void options
      .tunnel()
      .then((socket) => (agent instanceof https.Agent ? create({ ...options, socket }) : socket))
      .then((socket) => done(null, socket), done);
    return undefined;
  };
  return Object.assign(agent, { createConnection });
}

/** The timeout closes idle connections before a server or a proxy does. */
const POOL = { keepAlive: true, timeout: 4_000 };
const httpAgent = tunnelling(new http.Agent(POOL));
const httpsAgent = tunnelling(new https.Agent(POOL));

/** Starts a request like `https.request`, through the proxy for `url` if there is one. Throws like `proxyFor`. */
export function proxiedRequest(url: URL, options: https.RequestOptions): http.ClientRequest {
  const proxy = proxyForUrl(url);
  const tunnel = proxy && (() => openTunnel(proxy, addressOf(url), { signal: options.signal }));
  // Node.js decompresses nothing, and a request without this header accepts every coding (RFC 9110, 12.5.3).
  const routed = { ...options, tunnel, headers: { ...options.headers, 'accept-encoding': 'identity' } };
  return url.protocol === 'https:'
    ? https.request(url, { ...routed, agent: httpsAgent })
    : http.request(url, { ...routed, agent: httpAgent });
}

/** Fails `request` with ETIMEDOUT unless its connection, including the TLS handshake, is ready in time. */
function limitConnecting(request: http.ClientRequest, socket: Socket): void {
  const isTls = request.protocol === 'https:';
  if (request.reusedSocket || !(isTls || socket.connecting)) return;
  const timedOut = () => request.destroy(Object.assign(new Error('connecting timed out'), { code: 'ETIMEDOUT' }));
  const timer = setTimeout(timedOut, CONNECT_MS);
  socket.once(isTls ? 'secureConnect' : 'connect', () => clearTimeout(timer));
  request.once('close', () => clearTimeout(timer));
}

/**
 * Returns the subset of `fetch` that the SDK uses, with two features that Node.js 20 lacks: it honours the proxy
 * variables, and trusts only the PEM certificates in `ca`, if given. It rejects like `proxyFor`, or with a `TypeError`
 * whose `cause` is a system error or a `ProxyError`.
 *
 * With `prefersBuiltIn`, a request that needs neither feature uses the built-in `fetch`, which accepts compressed responses.
 * That delays the exit: by 100 ms while V8 optimizes its HTTP parser, and by 10 s after an abort during a connection.
 */
export function proxiedFetch(ca?: string, { prefersBuiltIn = false } = {}): typeof fetch {
  return async (input, init = {}) => {
    const url = new URL(input as string | URL);
    // With NODE_USE_ENV_PROXY, the built-in `fetch` would send even a request for loopback to the proxy.
    const hasProxy = VARIABLES.grpc.some((name) => process.env[name]);
    if (prefersBuiltIn && !ca && !hasProxy) return await fetch(url, init);
    const { method, body, signal } = init;
    // `Headers` trims the values, such as a key that ends with the line break of its file.
    const headers = { 'user-agent': `zkraft/${VERSION}`, ...Object.fromEntries(new Headers(init.headers)) };
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      const request = proxiedRequest(url, { ca, method, headers, signal: signal ?? undefined });
      request
        .on('socket', (socket) => limitConnecting(request, socket))
        .on('response', resolve)
        .on('error', (cause) => reject(new TypeError('fetch failed', { cause })))
        .end(body);
    });
    const { statusCode: status = 0 } = response;
    const hasBody = ![204, 205, 304].includes(status);
    if (!hasBody) response.resume();
    const content = hasBody ? (Readable.toWeb(response) as ReadableStream) : null;
    return new Response(content, { status, headers: response.headers as Record<string, string> });
  };
}
