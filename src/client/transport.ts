/**
 * HTTP transport for the SDK, with timeouts, retries and coded errors.
 *
 * The transport retries connection failures, timeouts and errors that the error table marks as retryable. The transport
 * honours `Retry-After`, but gives up if the requested delay exceeds `RETRY_AFTER_MS_MAX`. Every SDK request is safe to
 * repeat (see tasks.ts), except two in admin.ts that are not retried by default.
 *
 * An error response that is not JSON is assumed to come from a proxy rather than a gateway, so
 * the thrown error does not quote the body of such a response.
 */
import { backoffMs, type ErrorCode, isErrorCode, systemCodeOf, timerMs, ZkraftError } from '../common/core.ts';
import type { CallOptions, ClientOptions, RetryOptions, WriteOptions } from './types.ts';
import { jsonOf } from './values.ts';

const RETRY_AFTER_MS_MAX = 60_000;
const MESSAGE_CHARS_MAX = 2_000;

export interface Request {
  readonly method: 'GET' | 'POST' | 'PUT' | 'PATCH' | 'DELETE';
  /** Path relative to the gateway URL, without a leading slash. */
  readonly path: string;
  /** A string is sent as text/plain, bytes as application/octet-stream, and any other value as JSON (bigints as strings). */
  readonly body?: unknown;
  /** Whether a successful response is text/plain instead of JSON. */
  readonly isText?: boolean;
  /** Whether the body of a successful response is returned unread, as `stream`. */
  readonly isStream?: boolean;
  readonly headers?: Readonly<Record<string, string>>;
  readonly signal?: AbortSignal;
  /** Override of the client's timeout, for long polls. */
  readonly timeoutMs?: number;
  readonly retriesMax?: number;
  /** HTTP error status codes for which `send` returns the JSON response instead of throwing. */
  readonly accept?: readonly number[];
  /** Callback invoked before each retry. The previous attempt may have taken effect. */
  readonly onRetry?: () => void;
}

export interface GatewayResponse {
  readonly status: number;
  readonly headers: Headers;
  /** The parsed JSON body, or an empty object for a text or stream response. */
  readonly body: Readonly<Record<string, unknown>>;
  readonly text: string;
  readonly stream?: Response['body'];
}

/**
 * The fields by which the client recognizes a response of type `T`, each with its JSON type or its allowed values. The
 * other fields pass through unchecked, so the client works with a newer gateway.
 */
export type Shape<T> = { readonly [Field in keyof T]?: 'string' | 'number' | 'array' | 'object' | readonly string[] };

/** Returns `body` as a `T`. Throws `internal` unless it has the given shape. */
export function checkShape<T>(body: unknown, shape: Shape<NoInfer<T>>): T {
  for (const [field, expected] of Object.entries(shape)) {
    const value = (body as Record<string, unknown> | null | undefined)?.[field];
    const type = Array.isArray(value) ? 'array' : value === null ? 'null' : typeof value;
    if (Array.isArray(expected) ? expected.includes(value) : expected === type) continue;
    const message = `the gateway response has a missing or malformed ${field} field; check that the client and gateway versions are compatible`;
    throw new ZkraftError('internal', message, { field });
  }
  return body as T;
}

/** Returns the request fields that correspond to a call's options. */
export const callOptions = ({ signal, retriesMax }: CallOptions): Pick<Request, 'signal' | 'retriesMax'> => ({
  ...(signal === undefined ? {} : { signal }),
  ...(retriesMax === undefined ? {} : { retriesMax }),
});

export const hexOf = (bytes: Uint8Array): string =>
  Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');

/** Returns the header with the caller's idempotency key, or with a random key that covers the retries of one call. */
export const idempotencyHeader = (options: WriteOptions | undefined) => ({
  // A plain HTTP page has no `randomUUID`.
  'idempotency-key': options?.idempotencyKey ?? hexOf(globalThis.crypto.getRandomValues(new Uint8Array(16))),
});

/** Encodes an ID or name for use in a path. */
export function pathSegment(value: string, field: string): string {
  // Reject "", "." and "..", because the resulting URL would address another route.
  if (!/^\.{0,2}$/.test(value)) return encodeURIComponent(value);
  throw new ZkraftError('invalid_request', `${field} must be an ID or a name, not empty, "." or ".."`, { field });
}

/**
 * Appends `parameters` to `path` as a query string, and omits the parameters whose value is undefined. The fields of an
 * object become parameters named `NAME.FIELD`.
 */
export function withQuery(path: string, parameters: object): string {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(parameters)) {
    if (typeof value === 'object' && value !== null) {
      for (const [field, text] of Object.entries(value)) query.set(`${name}.${field}`, String(text));
    } else if (value !== undefined) query.set(name, String(value));
  }
  return query.size > 0 ? `${path}?${query}` : path;
}

/**
 * The error of one failed HTTP attempt. `retry` says whether the request may be retried, and `afterMs` is the minimum
 * delay before that retry.
 */
class Failure extends Error {
  readonly error: ZkraftError;
  readonly retry: boolean;
  readonly afterMs: number;

  constructor(error: ZkraftError, retry: boolean, afterMs = 0) {
    super(error.message);
    this.error = error;
    this.retry = retry;
    this.afterMs = afterMs;
  }
}

/**
 * Returns a signal that aborts after `ms`. Accepts fractional, negative and infinite values (see `timerMs`). Throws
 * `invalid_request` for NaN.
 */
export function timeoutSignal(ms: number): AbortSignal {
  if (Number.isNaN(ms))
    throw new ZkraftError('invalid_request', 'timeoutMs is NaN; pass a number of milliseconds', { field: 'timeoutMs' });
  return AbortSignal.timeout(timerMs(ms));
}

/** Returns a signal that aborts when the caller's signal, if any, or `own` does. */
export function eitherSignal(given: AbortSignal | undefined, own: AbortSignal): AbortSignal {
  if (given === undefined) return own;
  if (typeof AbortSignal.any === 'function') return AbortSignal.any([given, own]);
  // jsdom has AbortSignal.any only from version 26.
  const either = new AbortController();
  for (const signal of [given, own]) {
    if (signal.aborted) either.abort(signal.reason);
    signal.addEventListener('abort', () => either.abort(signal.reason), { signal: either.signal });
  }
  return either.signal;
}

export class Transport {
  /** The default timeout of each HTTP attempt. */
  readonly timeoutMs: number;
  readonly #base: URL;
  readonly #options: ClientOptions;
  readonly #fetch: typeof globalThis.fetch;
  readonly #retry: Required<RetryOptions>;

  constructor(options: ClientOptions) {
    this.#base = parseBaseUrl(options.url);
    this.#options = options;
    this.timeoutMs = options.timeoutMs ?? 30_000;
    this.#fetch = options.fetch ?? ((input, init) => globalThis.fetch(input, init));
    this.#retry = { retriesMax: 5, initialMs: 200, capMs: 5_000, ...options.retry };
  }

  /**
   * Sends a request, with retries. Rejects with the error of the last attempt, or with `cancelled` if `request.signal`
   * aborts.
   */
  async send(request: Request): Promise<GatewayResponse> {
    const retriesMax = request.retriesMax ?? this.#retry.retriesMax;
    for (let retries = 0; ; retries += 1) {
      try {
        return await this.#attempt(request);
      } catch (thrown) {
        if (request.signal?.aborted) throw cancelled(request.signal);
        if (!(thrown instanceof Failure)) throw thrown;
        if (!thrown.retry || retries >= retriesMax || thrown.afterMs > RETRY_AFTER_MS_MAX) throw thrown.error;
        await pause(Math.max(backoffMs(retries, this.#retry, Math.random()), thrown.afterMs), request.signal);
        request.onRetry?.();
      }
    }
  }

  /** Sends a request like `send`, and returns its JSON response. */
  async call<T>(request: Request, options: CallOptions | undefined, shape: Shape<NoInfer<T>>): Promise<T> {
    return checkShape((await this.send({ ...request, ...callOptions(options ?? {}) })).body, shape);
  }

  get<T>(path: string, options: CallOptions | undefined, shape: Shape<NoInfer<T>>): Promise<T> {
    return this.call({ method: 'GET', path }, options, shape);
  }

  /** Sends a GET request whose query parameters are the fields of `options` other than the `CallOptions`. */
  query<T>(path: string, options: CallOptions | undefined, shape: Shape<NoInfer<T>>): Promise<T> {
    const { signal: _signal, retriesMax: _retriesMax, ...parameters } = options ?? {};
    return this.get(withQuery(path, parameters), options, shape);
  }

  /**
   * Deletes a resource. After a retry, an error with the code `notFound` counts as success, because an earlier attempt
   * may have taken effect.
   */
  async delete(path: string, notFound: ErrorCode, options: CallOptions): Promise<void> {
    let wasRetried = false;
    const onRetry = (): void => {
      wasRetried = true;
    };
    try {
      await this.send({ method: 'DELETE', path, onRetry, ...callOptions(options) });
    } catch (error) {
      if (!wasRetried || ZkraftError.from(error).code !== notFound) throw error;
    }
  }

  /** Yields a response body of any size. The timeout applies to each chunk instead of the whole response. */
  async *download(path: string, options: CallOptions, timeoutMs = this.timeoutMs): AsyncGenerator<Uint8Array, void> {
    const stop = new AbortController();
    const signal = eitherSignal(options.signal, stop.signal);
    const withTimeout = <T>(step: Promise<T>): Promise<T> => {
      const timer = setTimeout(() => stop.abort(), timerMs(timeoutMs));
      return step.finally(() => clearTimeout(timer));
    };
    try {
      const request = { path, isStream: true, ...callOptions({ ...options, signal }) };
      const reader = (await withTimeout(this.send({ method: 'GET', ...request }))).stream?.getReader();
      while (reader !== undefined) {
        signal.throwIfAborted();
        const { done, value } = await withTimeout(reader.read());
        if (done) return;
        yield value;
      }
    } catch (cause) {
      if (options.signal?.aborted) throw cancelled(options.signal);
      if (cause instanceof ZkraftError && !stop.signal.aborted) throw cause;
      const message = `the download from ${this.#base.origin} ${stop.signal.aborted ? 'stalled' : 'was interrupted'}; check the gateway and the network, then retry`;
      throw new ZkraftError(stop.signal.aborted ? 'request_timeout' : 'gateway_unavailable', message, { cause });
    } finally {
      stop.abort();
    }
  }

  async #attempt(request: Request): Promise<GatewayResponse> {
    const { method, path, body, headers, signal, timeoutMs, isText, isStream, accept = [] } = request;
    const encoded = body === undefined ? undefined : encodeBody(body);
    const limit = timeoutSignal(timeoutMs ?? this.timeoutMs);
    // `download` applies its own timeout through `signal`.
    const attemptSignal = isStream ? (signal ?? limit) : eitherSignal(signal, limit);
    const url = new URL(path, this.#base);
    const { apiKey } = this.#options;
    try {
      const response = await this.#fetch(url, {
        method,
        headers: {
          accept: isText || isStream ? '*/*' : 'application/json',
          ...(encoded && { 'content-type': encoded.type }),
          ...(apiKey === undefined ? {} : { authorization: `Bearer ${apiKey}` }),
          ...headers,
        },
        ...(encoded && { body: encoded.content }),
        // Do not follow redirects, so that the API key is never sent to a redirect target.
        redirect: 'manual',
        signal: attemptSignal,
      });
      if (isStream && response.ok) {
        return { status: response.status, headers: response.headers, body: {}, text: '', stream: response.body };
      }
      const text = await this.#readBody(response);
      const parsed = isText && response.ok ? {} : parseObject(text);
      if (parsed !== undefined && (response.ok || accept.includes(response.status))) {
        return { status: response.status, headers: response.headers, body: parsed, text };
      }
      throw failureOf(response, parsed, this.#base);
    } catch (thrown) {
      if (thrown instanceof Failure) throw thrown;
      const { origin } = this.#base;
      if (limit.aborted) {
        const message = `${origin} did not send a complete response before the request timed out; check the gateway and the network, then retry`;
        throw new Failure(new ZkraftError('request_timeout', message, { cause: thrown }), true);
      }
      const message = `${origin} cannot be reached or the connection was lost${reasonOf(thrown)}; is the gateway running there?`;
      throw new Failure(new ZkraftError('gateway_unavailable', message, { field: 'url', cause: thrown }), true);
    }
  }

  async #readBody(response: Response): Promise<string> {
    const bytesMax = this.#options.responseBytesMax ?? 8 * 1024 * 1024;
    const text = await readText(response, bytesMax);
    if (text !== undefined) return text;
    const message = `the gateway's response is larger than the limit of ${bytesMax} bytes; raise the client option responseBytesMax`;
    throw new Failure(new ZkraftError('internal', message), false);
  }
}

/** Returns the body of a response, or undefined if it is larger than `bytesMax`. */
export async function readText(response: Response, bytesMax: number): Promise<string | undefined> {
  const decoder = new TextDecoder();
  let text = '';
  let bytes = 0;
  const reader = response.body?.getReader();
  while (reader !== undefined) {
    const { done, value } = await reader.read();
    if (done) break;
    bytes += value.length;
    if (bytes > bytesMax) return void (await reader.cancel());
    text += decoder.decode(value, { stream: true });
  }
  return text + decoder.decode();
}

function encodeBody(body: unknown) {
  if (typeof body === 'string') return { type: 'text/plain', content: body };
  if (ArrayBuffer.isView(body)) return { type: 'application/octet-stream', content: body as Uint8Array<ArrayBuffer> };
  return { type: 'application/json', content: jsonOf(body) };
}

export const cancelled = (signal: AbortSignal): ZkraftError =>
  new ZkraftError('cancelled', 'the gateway request was cancelled by its AbortSignal', { cause: signal.reason });

/** Resolves after `ms`; rejects with `cancelled` when `signal` is aborted first. */
export function pause(ms: number, signal: AbortSignal | undefined): Promise<void> {
  return new Promise((resolve, reject) => {
    if (signal?.aborted) return reject(cancelled(signal));
    const stop = (): void => {
      clearTimeout(timer);
      if (signal !== undefined) reject(cancelled(signal));
    };
    const timer = setTimeout(() => {
      signal?.removeEventListener('abort', stop);
      resolve();
    }, ms);
    signal?.addEventListener('abort', stop, { once: true });
  });
}

/** Formats the system or TLS code of a connection failure as a message suffix, such as ` (CERT_HAS_EXPIRED)`. */
function reasonOf(thrown: unknown): string {
  const code = systemCodeOf((thrown as Error | undefined)?.cause);
  return typeof code === 'string' ? ` (${code})` : '';
}

function parseBaseUrl(text: string): URL {
  let url: URL | undefined;
  try {
    url = new URL(text);
  } catch {
    // `url` stays undefined, and the check below throws.
  }
  const invalid = (problem: string): ZkraftError => new ZkraftError('invalid_request', problem, { field: 'url' });
  if (url === undefined || (url.protocol !== 'http:' && url.protocol !== 'https:')) {
    const example = /^[\w.-]+(:\d+)?\/?$/.test(text) ? text : '127.0.0.1:8080';
    throw invalid(`url must start with http:// or https://, as in http://${example}`);
  }
  if (url.username || url.password) throw invalid('url must not contain credentials; pass the API key separately');
  url.search = '';
  url.hash = '';
  if (!url.pathname.endsWith('/')) url.pathname += '/';
  return url;
}

export function parseObject(text: string): Record<string, unknown> | undefined {
  try {
    const value: unknown = JSON.parse(text);
    return typeof value === 'object' && value !== null && !Array.isArray(value)
      ? (value as Record<string, unknown>)
      : undefined;
  } catch {
    return undefined;
  }
}

function failureOf(response: Response, body: Record<string, unknown> | undefined, base: URL): Failure {
  const { status, headers } = response;
  const afterMs = retryAfterMs(headers.get('retry-after'));
  const code = body?.code;
  if (typeof code === 'string' && typeof body?.error === 'string') {
    const requestId = typeof body.request_id === 'string' ? ` (request ${body.request_id})` : '';
    const message = `${body.error.slice(0, MESSAGE_CHARS_MAX)}${code === 'internal' ? requestId : ''}`;
    if (isErrorCode(code)) {
      const error = new ZkraftError(code, message, typeof body.field === 'string' ? { field: body.field } : {});
      return new Failure(error, error.retryable, afterMs);
    }
    // A newer gateway can send a code that this client does not know. Fall back to the HTTP status.
    return new Failure(new ZkraftError(codeOfStatus(status), `${code}: ${message}`), status === 503, afterMs);
  }
  if (status === 0 || (status >= 300 && status < 400)) {
    const message = `${base.href} redirects, and this client does not follow redirects; use the target URL instead`;
    return new Failure(new ZkraftError('invalid_request', message, { field: 'url' }), false);
  }
  const error = new ZkraftError(
    codeOfStatus(status),
    `${base.origin} returned HTTP ${status} with a body that is not a gateway response; check the gateway URL and any proxy in front of the gateway`,
  );
  return new Failure(error, error.code === 'gateway_unavailable' || error.code === 'rate_limited', afterMs);
}

function codeOfStatus(status: number): ErrorCode {
  if (status === 401) return 'unauthenticated';
  if (status === 403) return 'forbidden';
  if (status === 413) return 'body_too_large';
  if (status === 429) return 'rate_limited';
  if (status >= 502 && status <= 504) return 'gateway_unavailable';
  if (status >= 400 && status < 500) return 'invalid_request';
  return 'internal';
}

/**
 * Parses Retry-After (seconds or an HTTP date; RFC 9110, 10.2.3) into milliseconds. Returns 0 if the header is absent
 * or invalid.
 */
export function retryAfterMs(header: string | null): number {
  if (header === null) return 0;
  if (/^\d{1,9}$/.test(header)) return Number(header) * 1_000;
  const atMs = Date.parse(header);
  return Number.isNaN(atMs) ? 0 : Math.max(0, atMs - Date.now());
}
