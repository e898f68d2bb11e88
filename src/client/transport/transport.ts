/**
 * HTTP transport for the SDK, with timeouts, retries, failover and coded errors.
 *
 * The transport retries connection failures, timeouts and errors that the error table marks as retryable. The transport
 * honours `Retry-After`, but gives up if the requested delay exceeds `RETRY_AFTER_MS_MAX`. If a gateway fails, the
 * request goes to another one (see gateways.ts). A request that is not idempotent takes effect at most once.
 *
 * Each request waits for its turn in a queue (see request-queue.ts). A rate-limited request has had no effect, so it
 * waits for another turn, which does not count as a retry.
 *
 * An error response that is not JSON is assumed to come from a proxy rather than a gateway, so
 * the thrown error does not quote the body of such a response.
 *
 * A proxy refuses a large body with status 413, but the client may see only a lost connection: the proxy can close it
 * while the body is being sent, and a browser hides a response without CORS headers. A large request that repeatedly
 * gets no response from a gateway that answers small ones therefore fails with `body_too_large` too.
 */
import {
  AbortScope,
  backoffMs,
  certificateFault,
  concatBytes,
  type ErrorCode,
  formatBytes,
  isErrorCode,
  isPlaintextUrl,
  isRequestId,
  plaintextRefused,
  readErrorData,
  systemCodeOf,
  timerMs,
  traceparentOf,
  untilAborted,
  ZkraftError,
} from '../../common/core/index.ts';
import type { CallOptions, ClientOptions, RetryOptions, TraceOptions, WriteOptions } from '../types.ts';
import { jsonOf } from '../values.ts';
import { GatewaySelector } from './gateways.ts';
import { RequestQueue } from './request-queue.ts';

const RETRY_AFTER_MS_MAX = 60_000;
/** Time for which a request waits for `zkraft dev` to generate keys. After that, each attempt counts as a retry. */
const PREPARING_MS_MAX = 10 * 60_000;
const MESSAGE_CHARS_MAX = 2_000;
/** A gateway responds to `/health` within 4 s even if its database server hangs. */
export const HEALTH_TIMEOUT_MS = 6_000;
/** Maximum number of requests of one kind in progress. A burst draws at most this many rejections before it is paced. */
const REQUESTS_MAX = 64;
/** Maximum number of open long polls: half of an owner's share of a gateway. */
const LONG_POLLS_MAX = 250;
/** The same in a browser, which opens only six HTTP/1.1 connections to a host. */
const PAGE_LONG_POLLS_MAX = 4;
/** Size of a body that common proxies accept by default. */
const SMALL_BODY_BYTES = 1_000_000;
/** Number of consecutive lost connections after which a larger body counts as refused by a proxy. */
const LOSSES_MAX = 3;
/** Time after which a submission that waits has probably been stored. A proxy without a gateway fails sooner. */
const STORED_MS = 100;

/** Returns the origin of the web page or web worker in which the client runs, if any. */
const pageOrigin = (): string | undefined => (globalThis as { location?: { origin?: string } }).location?.origin;

/**
 * Throws `plaintext_refused` if any gateway is reached without TLS, so that a list does not first fail during a failover.
 * Whoever can read a page's requests to its own origin could also have altered the page, so that origin is exempt.
 */
function refusePlaintext(gateways: readonly URL[]): void {
  const exposed = gateways.find((url) => isPlaintextUrl(url) && url.origin !== pageOrigin());
  if (exposed === undefined) return;
  throw plaintextRefused({
    field: 'url',
    exposure: `API keys and private inputs would reach ${exposed.origin}`,
    secure: 'use https://',
    allow:
      'give --allow-plaintext to the command or to zkraft login, set ZKRAFT_ALLOW_PLAINTEXT=true for commands, or pass allowPlaintext: true to createClient',
  });
}

/** The errors that another gateway of the same network may not have. A rate limit is not a reason to switch. */
const GATEWAY_FAULTS: readonly ErrorCode[] = [
  'gateway_unavailable',
  'request_timeout',
  'shutting_down',
  'overloaded',
  'out_of_memory',
  'disk_full',
  'database_unavailable',
  'storage_unavailable',
  'schema_outdated',
  'clock_skew',
  'encryption_key_missing',
  'encryption_key_wrong',
  'internal',
];

export interface Request extends TraceOptions {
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
  /** Makes the request a long poll, with this `wait` parameter. It is shortened if other long polls wait for their turn. */
  readonly waitMs?: number | undefined;
  /**
   * For a submission, returns how long the gateway may wait for the task. Only the first attempt
   * waits, and only if that delays no other request.
   */
  readonly outcomeWaitMs?: (() => number) | undefined;
  /** Callback invoked before the attempt that waits for the task. Returns the headers of that attempt. */
  readonly beforeWait?: () => Request['headers'];
  /** Time for which a submission is retried, without a limit on the attempts, after it has lost its gateway during that wait. */
  readonly recoveryMs?: number | undefined;
  readonly retriesMax?: number;
  /** Whether `signal` has the call's own timeout, which then replaces the limit on the wait for a turn. */
  readonly hasDeadline?: boolean | undefined;
  /** False if a repetition would take effect a second time. Default true. */
  readonly isIdempotent?: boolean;
  /** HTTP error status codes for which `send` returns the JSON response instead of throwing. */
  readonly accept?: readonly number[];
  /** Callback invoked before each retry. The previous attempt may have taken effect. */
  readonly onRetry?: () => void;
  /** Callback invoked with the error of each attempt that will be retried. */
  readonly onFailure?: ((error: ZkraftError) => void) | undefined;
}

export interface GatewayResponse {
  readonly status: number;
  readonly headers: Headers;
  /** The parsed JSON body, or an empty object for a text or stream response. */
  readonly body: Readonly<Record<string, unknown>>;
  readonly text: string;
  readonly stream?: AsyncIterable<Uint8Array>;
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
    const message = `the gateway response has a missing or malformed ${field} field`;
    const remedy = 'check that the client and gateway versions are compatible';
    throw new ZkraftError('internal', message, { field, remedy });
  }
  return body as T;
}

/** Returns the request fields that correspond to a call's options. */
export function callOptions(options: CallOptions): CallOptions {
  const { signal, retriesMax, onFailure } = options;
  return {
    ...(signal === undefined ? {} : { signal }),
    ...(retriesMax === undefined ? {} : { retriesMax }),
    ...(onFailure === undefined ? {} : { onFailure }),
    ...traceOptions(options),
  };
}

/** Returns the options that every request of a call carries. Throws `invalid_request` for one that a gateway would ignore. */
export function traceOptions({ requestId, traceparent: given }: TraceOptions): TraceOptions {
  if (requestId !== undefined && !isRequestId(requestId)) {
    const remedy = 'pass 1 to 64 ASCII letters, digits, dots, hyphens or underscores';
    throw new ZkraftError('invalid_request', 'requestId is invalid', { field: 'requestId', remedy });
  }
  const traceparent = given === undefined ? undefined : traceparentOf({ headers: { traceparent: given } });
  if (given !== undefined && traceparent === undefined) {
    const remedy =
      'pass 00-TRACE_ID-SPAN_ID-FLAGS, with 32, 16 and 2 lower-case hexadecimal digits and IDs other than 0';
    throw new ZkraftError('invalid_request', 'traceparent is invalid', { field: 'traceparent', remedy });
  }
  return { ...(requestId && { requestId }), ...(traceparent && { traceparent }) };
}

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
    // An invalid date becomes the text `null`, which the gateway refuses.
    if (typeof value?.toJSON === 'function') query.set(name, String(value.toJSON()));
    else if (typeof value === 'object' && value !== null) {
      for (const [field, text] of Object.entries(value)) query.set(`${name}.${field}`, String(text));
    } else if (value !== undefined) query.set(name, String(value));
  }
  // The jsdom of Jest 29 has no `query.size`.
  return String(query) === '' ? path : `${path}?${query}`;
}

/**
 * The error of one failed HTTP attempt. `retry` says whether the request may be retried, and `afterMs` is the minimum
 * delay before that retry.
 */
class Failure extends Error {
  readonly error: ZkraftError;
  readonly retry: boolean;
  readonly afterMs: number;
  /** Set if the connection ended before any response, and a proxy's limit on the size of the body could explain that. */
  suspectedLimit: { readonly gateway: URL; readonly bytes: number } | undefined;

  constructor(error: ZkraftError, retry: boolean, afterMs = 0) {
    super(error.message);
    this.error = error;
    this.retry = retry;
    this.afterMs = afterMs;
  }

  get isGatewayFault(): boolean {
    return this.retry && GATEWAY_FAULTS.includes(this.error.code);
  }

  get isRateLimit(): boolean {
    return this.retry && this.error.code === 'rate_limited';
  }
}

/** Returns the delay of a timer for any number, also an infinite one (see `timerMs`). Throws `invalid_request` for NaN. */
export function checkTimeout(ms: number): number {
  if (Number.isNaN(ms))
    throw new ZkraftError('invalid_request', 'timeoutMs is NaN', {
      field: 'timeoutMs',
      remedy: 'pass a number of milliseconds',
    });
  return timerMs(ms);
}

/**
 * Ends the request of a stream whose iterator was dropped without `return`. Its connection would otherwise stay open, and
 * attached to the caller's signal. Some edge runtimes lack the class.
 */
const droppedStreams =
  typeof FinalizationRegistry === 'function' ? new FinalizationRegistry((stop: AbortScope) => stop.abort()) : undefined;

export class Transport {
  /** The default timeout of each HTTP attempt. */
  readonly timeoutMs: number;
  /** The base URLs of the gateways. */
  readonly gateways: readonly URL[];
  readonly #selector: GatewaySelector;
  readonly #options: ClientOptions;
  readonly #fetch: typeof globalThis.fetch;
  readonly #retry: Required<RetryOptions>;
  readonly #queues = new Map<string, RequestQueue>();
  /** The size up to which bodies are assumed to pass a proxy. It grows with the bodies that have passed. */
  #acceptedBytes = SMALL_BODY_BYTES;

  constructor(options: ClientOptions) {
    this.#selector = new GatewaySelector(options.url, (gateway, signal) => this.#probe(gateway, signal));
    this.gateways = this.#selector.urls;
    if (options.allowPlaintext !== true) refusePlaintext(this.gateways);
    this.#options = options;
    this.timeoutMs = options.timeoutMs ?? 30_000;
    this.#fetch = options.fetch ?? ((input, init) => globalThis.fetch(input, init));
    this.#retry = { retriesMax: 5, initialMs: 200, capMs: 5_000, ...options.retry };
  }

  /** Returns the signal of a call: its own, or else the client's. */
  signalOf({ signal }: CallOptions): AbortSignal | undefined {
    return signal ?? this.#options.signal;
  }

  /**
   * Sends a request, with retries. Rejects with the error of the last attempt, or with `cancelled` if the request's signal
   * aborts. With `only`, the request goes to that gateway and no other.
   */
  async send(given: Request, only?: URL): Promise<GatewayResponse> {
    const signal = this.signalOf(given);
    const request = signal === given.signal ? given : { ...given, signal };
    const retriesMax = request.retriesMax ?? this.#retry.retriesMax;
    const queue = this.#queueOf(request);
    const startMs = performance.now();
    // A request may wait for as long as all its attempts could take.
    const patienceMs = request.hasDeadline ? Number.POSITIVE_INFINITY : (retriesMax + 1) * this.timeoutMs;
    const leftMs = (): number => startMs + patienceMs - performance.now();
    const tried = new Set<URL>();
    let recoversUntilMs = 0;
    for (let retries = 0, rejections = 0, losses = 0; ; ) {
      const isRetry = retries + rejections > 0;
      const hasTurn = queue.tryEnter() || (await waitForTurn(queue, signal, leftMs(), isRetry));
      if (!hasTurn) throw signal?.aborted ? cancelled(signal) : noTurn(queue, startMs);
      let failure: unknown;
      const outcomeWaitMs = retries === 0 && !queue.isHalfFull ? (request.outcomeWaitMs?.() ?? 0) : 0;
      const sentMs = performance.now();
      try {
        if (outcomeWaitMs > 0) return await this.#submitAndWait(request, outcomeWaitMs, tried);
        const sent = request.waitMs === undefined ? request : asLongPoll(request, request.waitMs * queue.coverage);
        return await (only ? this.#attempt(only, sent, false) : this.#attemptWithFailover(sent, tried));
      } catch (thrown) {
        failure = thrown;
        const hasLostWait = outcomeWaitMs > 0 && performance.now() - sentMs >= STORED_MS && isUnanswered(thrown);
        if (hasLostWait) recoversUntilMs = sentMs + (request.recoveryMs ?? 0);
        if (thrown instanceof Failure && thrown.isRateLimit && !signal?.aborted) {
          const { error, afterMs } = thrown;
          if (afterMs > RETRY_AFTER_MS_MAX) throw error;
          queue.slowDown(error, afterMs);
          if (retriesMax === 0) throw error;
          const backoff = backoffMs(error.details.rate ? 0 : rejections, this.#retry, Math.random());
          const delayMs = Math.max(backoff, afterMs);
          if (delayMs > leftMs()) throw noTurn(queue, startMs);
          // The request keeps its place meanwhile, which slows the queue even if the rejection names no rate.
          await pause(delayMs, signal);
          rejections += 1;
          continue;
        }
      } finally {
        queue.leave();
      }
      const suspected = failure instanceof Failure ? failure.suspectedLimit : undefined;
      const isGatewayUp = suspected && (await this.#probe(suspected.gateway, signal).catch(() => false));
      losses = isGatewayUp ? losses + 1 : 0;
      if (suspected && losses === LOSSES_MAX) throw refusedByProxy(suspected.gateway, suspected.bytes);
      const mayWaitForKeys = retriesMax > 0 && performance.now() - startMs < PREPARING_MS_MAX;
      if (mayWaitForKeys && failure instanceof Failure && failure.error.code === 'circuit_preparing') {
        queue.slowDown(failure.error, 0);
        this.#options.onPreparing?.(failure.error.problem);
        await pause(Math.max(failure.afterMs, this.#retry.initialMs), signal);
      } else {
        const isRecovering = performance.now() < recoversUntilMs;
        await this.#backOff(failure, retries, isRecovering ? Number.POSITIVE_INFINITY : retriesMax, request);
        retries += 1;
      }
    }
  }

  /**
   * Returns the queue of a request. The gateway limits reads, submissions and cancellations separately, so none of them
   * waits behind another, and nothing waits behind long polls.
   */
  #queueOf({ method, path, waitMs }: Pick<Request, 'method' | 'path' | 'waitMs'>): RequestQueue {
    const isPoll = waitMs !== undefined;
    const key = isPoll ? 'poll' : `${path.endsWith('/cancel') ? 'DELETE' : method} ${path.split(/[/?]/, 3)[2]}`;
    const pollsMax = pageOrigin() === undefined ? LONG_POLLS_MAX : PAGE_LONG_POLLS_MAX;
    const queue = this.#queues.get(key) ?? new RequestQueue(isPoll ? pollsMax : REQUESTS_MAX);
    this.#queues.set(key, queue);
    return queue;
  }

  get #polls(): RequestQueue {
    return this.#queueOf({ method: 'GET', path: '', waitMs: 1 });
  }

  /** Whether a new long poll would have to wait for its turn. */
  get arePollsBusy(): boolean {
    return this.#polls.isFull;
  }

  /** Returns the last rejection that has delayed the submissions of tasks since `sinceMs` (`performance.now()`), if any. */
  submissionLimit(sinceMs: number): ZkraftError | undefined {
    return rejectionSince(this.#queueOf({ method: 'POST', path: 'api/v1/tasks' }), sinceMs);
  }

  /** Waits until a failed request may be retried. Rejects with its error if it may not. */
  async #backOff(thrown: unknown, retries: number, retriesMax: number, options: CallOptions): Promise<void> {
    const signal = this.signalOf(options);
    if (signal?.aborted) throw cancelled(signal);
    if (!(thrown instanceof Failure)) throw thrown;
    if (!thrown.retry || retries >= retriesMax || thrown.afterMs > RETRY_AFTER_MS_MAX) throw thrown.error;
    options.onFailure?.(thrown.error);
    await pause(Math.max(backoffMs(retries, this.#retry, Math.random()), thrown.afterMs), signal);
  }

  /** Attempts a submission as one of the client's long polls. */
  async #submitAndWait(request: Request, waitMs: number, tried: Set<URL>): Promise<GatewayResponse> {
    if (!this.#polls.tryEnter()) return await this.#attemptWithFailover(request, tried);
    try {
      const waiting = asLongPoll({ ...request, timeoutMs: this.timeoutMs + waitMs }, waitMs);
      return await this.#attemptWithFailover({ ...waiting, headers: request.beforeWait?.() ?? request.headers }, tried);
    } finally {
      this.#polls.leave();
    }
  }

  /** Tries the current gateway and, if that one is at fault, the others that are not yet in `tried`. */
  async #attemptWithFailover(request: Request, tried: Set<URL>): Promise<GatewayResponse> {
    const { isIdempotent = true, signal } = request;
    for (let gateway = await this.#choose(request); ; ) {
      if (tried.size > 0) request.onRetry?.();
      tried.add(gateway);
      try {
        return await this.#attempt(gateway, request, isIdempotent);
      } catch (thrown) {
        if (!(thrown instanceof Failure) || signal?.aborted) throw thrown;
        if (thrown.isRateLimit) {
          tried.delete(gateway);
          throw thrown;
        }
        if (!isIdempotent && !wasRefused(thrown.error)) throw notRepeated(thrown);
        if (!thrown.isGatewayFault) throw thrown;
        gateway = await this.#choose(request);
        if (tried.has(gateway)) throw thrown;
      }
    }
  }

  /** Returns the gateway for a request. Requests share a search, so a signal ends only the wait for it. */
  #choose({ isIdempotent = true, signal }: Request): URL | Promise<URL> {
    if (signal?.aborted) throw cancelled(signal);
    const choice = this.#selector.choose(!isIdempotent);
    if (choice instanceof URL) return choice;
    const search = choice.catch((error: ZkraftError) => Promise.reject(new Failure(error, true)));
    return untilAborted(search, signal);
  }

  /** Sends no API key, which spares the gateway a detailed diagnosis and a browser a preflight request. */
  async #probe(gateway: URL, signal: AbortSignal | undefined): Promise<boolean> {
    const limit = new AbortScope(signal, HEALTH_TIMEOUT_MS);
    try {
      const init = { method: 'GET', redirect: 'manual', signal: limit.signal } as const;
      const response = await this.#fetch(new URL('health', gateway), init);
      await readText(response, MESSAGE_CHARS_MAX);
      // A reverse proxy may forbid this route, which says nothing against the gateway.
      return response.status < 500;
    } catch (thrown) {
      throw noResponse(gateway, thrown, limit.isTimedOut);
    } finally {
      limit.release();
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
    const { signal, retriesMax, onFailure, requestId, traceparent, ...parameters } = options ?? {};
    return this.get(withQuery(path, parameters), { signal, retriesMax, onFailure, requestId, traceparent }, shape);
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

  /**
   * Yields a response body of any size. The timeout applies to each chunk instead of the whole response. If a body with
   * an ETag is interrupted, it is requested again, and the bytes that were already yielded are skipped.
   */
  async *download(path: string, options: CallOptions, timeoutMs = this.timeoutMs): AsyncGenerator<Uint8Array, void> {
    const request: Request = { method: 'GET', path, isStream: true, timeoutMs, ...callOptions(options) };
    const resumptionsMax = (options.retriesMax ?? this.#retry.retriesMax) + this.gateways.length - 1;
    let etag: string | null = null;
    let yielded = 0;
    for (let resumptions = 0; ; resumptions += 1) {
      const { headers, stream = [] } = await this.send(request);
      if (yielded === 0) etag = headers.get('etag');
      let received = 0;
      try {
        for await (const chunk of stream) {
          if (headers.get('etag') !== etag) {
            const message = 'the download was interrupted, and the file has changed since';
            throw new ZkraftError('gateway_unavailable', message, { remedy: 'download it again' });
          }
          received += chunk.length;
          if (received <= yielded) continue;
          yield chunk.subarray(yielded - received);
          yielded = received;
        }
        return;
      } catch (thrown) {
        await this.#backOff(thrown, resumptions, etag === null ? 0 : resumptionsMax, options);
      }
    }
  }

  /** Sends a request once. With `mayAbandon`, it fails before its timeout if another gateway should take over. */
  async #attempt(gateway: URL, request: Request, mayAbandon: boolean): Promise<GatewayResponse> {
    const { method, path, body, headers, isText, isStream, requestId, traceparent, accept = [] } = request;
    const encoded = body === undefined ? undefined : encodeBody(body);
    const timeoutMs = checkTimeout(request.timeoutMs ?? this.timeoutMs);
    const { apiKey } = this.#options;
    const stop = new AbortScope(request.signal);
    const { signal } = stop;
    const abort = (): void => stop.abort();

    /** Limits one wait for the gateway, and converts its error to a `Failure`. */
    const waitFor = async <T>(step: () => Promise<T>): Promise<T> => {
      const timer = setTimeout(abort, timeoutMs);
      const unwatch = mayAbandon ? this.#selector.watch(gateway, abort) : undefined;
      try {
        if (signal.aborted) throw signal.reason;
        return await step();
      } catch (thrown) {
        const failure =
          thrown instanceof Failure ? thrown : new Failure(noResponse(gateway, thrown, signal.aborted), true);
        if (failure.isGatewayFault && !request.signal?.aborted) this.#selector.demote(gateway);
        throw failure;
      } finally {
        clearTimeout(timer);
        unwatch?.();
      }
    };

    async function* chunksOf(response: Response): AsyncGenerator<Uint8Array, void> {
      const reader = response.body?.getReader();
      try {
        while (reader !== undefined) {
          const { done, value } = await waitFor(() => reader.read());
          if (done) return;
          yield value;
        }
      } finally {
        abort();
      }
    }

    let hasResponse = false;
    const exchange = async (): Promise<GatewayResponse> => {
      const response = await this.#fetch(new URL(path, gateway), {
        method,
        headers: {
          accept: isText || isStream ? '*/*' : 'application/json',
          ...(encoded && { 'content-type': encoded.type }),
          ...(apiKey === undefined ? {} : { authorization: `Bearer ${apiKey}` }),
          // Learn early that keys are being generated. In a web page, this header would need its own CORS permission.
          ...(pageOrigin() === undefined && { prefer: 'wait=1' }),
          ...(requestId && { 'x-request-id': requestId }),
          ...(traceparent && { traceparent }),
          ...headers,
        },
        ...(encoded && { body: encoded.content }),
        // Do not follow redirects, so that the API key is never sent to a redirect target.
        redirect: 'manual',
        signal,
      });
      hasResponse = true;
      if (response.ok && encoded) this.#acceptedBytes = Math.max(this.#acceptedBytes, encoded.content.length);
      if (isStream && response.ok) {
        return { status: response.status, headers: response.headers, body: {}, text: '', stream: chunksOf(response) };
      }
      const text = await this.#readBody(response).catch((thrown: unknown) => {
        // A proxy that refuses the request may reset the connection before the rest of its response has arrived.
        if (response.status !== 413) throw thrown;
        return '';
      });
      const parsed = isText && response.ok ? {} : parseObject(text);
      if (parsed !== undefined && (response.ok || accept.includes(response.status))) {
        return { status: response.status, headers: response.headers, body: parsed, text };
      }
      throw failureOf(response, parsed, gateway, requestId, encoded?.content);
    };

    let result: GatewayResponse | undefined;
    try {
      result = await waitFor(exchange);
      return result;
    } catch (thrown) {
      const isLost = thrown instanceof Failure && !hasResponse && !signal.aborted && !wasRefused(thrown.error);
      const isLarge = encoded !== undefined && encoded.content.length > this.#acceptedBytes;
      if (isLost && isLarge) thrown.suspectedLimit = { gateway, bytes: byteLengthOf(encoded.content) };
      throw thrown;
    } finally {
      // A stream follows the caller's signal until `chunksOf` ends.
      if (result?.stream === undefined) stop.release();
      else droppedStreams?.register(result.stream, stop);
    }
  }

  async #readBody(response: Response): Promise<string> {
    const bytesMax = this.#options.responseBytesMax ?? 8 * 1024 * 1024;
    const text = await readText(response, bytesMax);
    if (text !== undefined) return text;
    const message = `the gateway's response is larger than the limit of ${bytesMax} bytes`;
    const remedy = 'raise the client option responseBytesMax';
    throw new Failure(new ZkraftError('internal', message, { remedy, ...sourceOf(response) }), false);
  }
}

/** Waits to enter a queue. Resolves to false if `signal` aborts or `timeoutMs` passes first. */
async function waitForTurn(queue: RequestQueue, signal: AbortSignal | undefined, timeoutMs: number, isRetry: boolean) {
  const deadline = new AbortScope(signal, checkTimeout(timeoutMs));
  return await queue.enter(deadline.signal, isRetry).finally(() => deadline.release());
}

/** Returns a queue's last rejection without its request ID, which can be that of another call. */
function rejectionSince({ rejection }: RequestQueue, sinceMs: number): ZkraftError | undefined {
  if (rejection === undefined || rejection.atMs < sinceMs) return undefined;
  const { code, message, remedy, details, status } = rejection.error;
  return new ZkraftError(code, message, { quotes: { remedy, details, status } });
}

/** Returns the error of a request that has waited in vain for its turn since `startMs`. */
function noTurn(queue: RequestQueue, startMs: number): ZkraftError {
  const waited = `the request waited ${Math.round((performance.now() - startMs) / 1_000)} s for its turn`;
  const limit = rejectionSince(queue, startMs);
  if (limit !== undefined) return new ZkraftError(limit.code, `${waited}: ${limit.message}`, { quotes: limit });
  return new ZkraftError('request_timeout', `${waited} behind this client's other requests`, {
    remedy: 'check the gateway, send fewer requests at once, or raise the client option timeoutMs',
  });
}

const asLongPoll = (request: Request, waitMs: number): Request => ({
  ...request,
  path: `${request.path}${request.path.includes('?') ? '&' : '?'}wait=${Math.ceil(waitMs)}ms`,
});

/** Returns the body of a response, or undefined if it is larger than `bytesMax`. */
export async function readText(response: Response, bytesMax: number): Promise<string | undefined> {
  const bytes = await readBytes(response, bytesMax);
  return bytes && new TextDecoder().decode(bytes);
}

/** Reads the body of a response. Returns undefined, and stops the download, if it has more than `bytesMax` bytes. */
export async function readBytes(response: Response, bytesMax: number): Promise<Uint8Array | undefined> {
  const chunks: Uint8Array[] = [];
  let bytes = 0;
  const reader = response.body?.getReader();
  while (reader !== undefined) {
    const { done, value } = await reader.read();
    if (done) break;
    bytes += value.length;
    if (bytes > bytesMax) {
      await reader.cancel();
      return undefined;
    }
    chunks.push(value);
  }
  return concatBytes(chunks);
}

function encodeBody(body: unknown) {
  if (typeof body === 'string') return { type: 'text/plain', content: body };
  if (ArrayBuffer.isView(body)) return { type: 'application/octet-stream', content: body as Uint8Array<ArrayBuffer> };
  return { type: 'application/json', content: jsonOf(body) };
}

const byteLengthOf = (content: string | Uint8Array = ''): number =>
  typeof content === 'string' ? new Blob([content]).size : content.length;

/** Returns the remedy for a proxy that must accept request bodies of `bytes`. */
export function proxyLimitRemedy(bytes: number): string {
  const mib = Math.ceil(bytes / 2 ** 20);
  return `make the proxy accept request bodies of at least ${bytes} bytes (in nginx, set client_max_body_size ${mib}m)`;
}

/** Returns the error of a body of `bytes` that a proxy refused with `response`, or else by closing the connection. */
function refusedByProxy({ origin }: URL, bytes: number, response?: ErrorSource): ZkraftError {
  const request = `a request of ${formatBytes(bytes)}`;
  const message = response
    ? `a proxy at ${origin} refused ${request} as too large (HTTP 413)`
    : `${origin} responds to small requests, but the connection was lost ${LOSSES_MAX} times during ${request}, which is probably too large for a proxy`;
  return new ZkraftError('body_too_large', message, {
    remedy: proxyLimitRemedy(bytes),
    details: { refused_bytes: bytes },
    ...response,
  });
}

export const cancelled = (signal: AbortSignal): ZkraftError =>
  new ZkraftError('cancelled', 'the request to the gateway was cancelled', { cause: signal.reason });

/** Resolves after `ms`; rejects with `cancelled` when `signal` is aborted first. */
export function pause(ms: number, signal: AbortSignal | undefined): Promise<void> {
  let timer: ReturnType<typeof setTimeout>;
  const elapsed = new Promise<void>((resolve) => {
    timer = setTimeout(resolve, ms);
  });
  return untilAborted(elapsed, signal, () => cancelled(signal as AbortSignal)).finally(() => clearTimeout(timer));
}

/** Formats the system or TLS code of a connection failure as a message suffix, such as ` (CERT_HAS_EXPIRED)`. */
export function reasonOf(thrown: unknown): string {
  const code = systemCodeOf((thrown as Error | undefined)?.cause ?? thrown);
  return typeof code === 'string' ? ` (${code})` : '';
}

/** Returns the message of the `ProxyError` for which the CLI's `fetch` failed, if any. That class needs Node.js. */
export function proxyProblemOf(thrown: unknown): string | undefined {
  const { name, message } = Object(Object(thrown).cause);
  return name === 'ProxyError' ? message : undefined;
}

/** Creates the error of a request that got no complete response. */
export function noResponse({ origin }: URL, cause: unknown, isTimeout: boolean): ZkraftError {
  const proxyProblem = proxyProblemOf(cause);
  if (proxyProblem !== undefined) {
    const message = `${origin} is unreachable, because ${proxyProblem}`;
    return new ZkraftError('gateway_unavailable', message, {
      field: 'url',
      cause,
      remedy: 'check the proxy, or add the gateway to no_proxy',
    });
  }
  if (isTimeout) {
    const message = `${origin} did not send a complete response before the request timed out`;
    return new ZkraftError('request_timeout', message, {
      cause,
      remedy: 'check the gateway and the network, then retry',
    });
  }
  const isUntrusted = certificateFault({ cause }) === 'untrusted';
  const problem = isUntrusted
    ? `the certificate of ${origin} is not from a trusted CA, or the CA does not permit that name`
    : `${origin} cannot be reached or the connection was lost`;
  const remedy = isUntrusted
    ? 'give the current CA certificate to zkraft login --ca-file, or to a Node.js program in NODE_EXTRA_CA_CERTS'
    : 'check that the gateway is running there';
  // A browser does not tell a script whether a request was blocked or failed.
  const page = pageOrigin();
  const cors =
    page === undefined || page === origin
      ? ''
      : `, and that it allows this page: cors.enabled must be true, and cors.allowed_origins must list ${page}`;
  return new ZkraftError('gateway_unavailable', problem + reasonOf(cause), {
    field: 'url',
    cause,
    remedy: remedy + cors,
  });
}

/** Returns whether the connection or tunnel was refused, so that the request cannot have arrived. Browsers do not tell. */
const wasRefused = ({ cause }: ZkraftError): boolean =>
  systemCodeOf(Object(cause).cause) === 'ECONNREFUSED' || proxyProblemOf(cause) !== undefined;

/** Returns whether a request may have reached a gateway that did not answer it. */
const isUnanswered = (thrown: unknown): boolean =>
  thrown instanceof Failure &&
  ['gateway_unavailable', 'request_timeout'].includes(thrown.error.code) &&
  !wasRefused(thrown.error);

/** Returns the error of a request that is not idempotent. */
function notRepeated({ error, isGatewayFault }: Failure): ZkraftError {
  if (!isGatewayFault) return error;
  const remedy = 'the request may have taken effect, so check that before you repeat it';
  const { code, message, cause, requestId, status } = error;
  return new ZkraftError(code, message, { cause, remedy, requestId, status });
}

export function parseObject<T = Record<string, unknown>>(text: string): T | undefined {
  try {
    const value: unknown = JSON.parse(text);
    return typeof value === 'object' && value !== null && !Array.isArray(value) ? (value as T) : undefined;
  } catch {
    return undefined;
  }
}

type ErrorSource = Pick<ZkraftError, 'requestId' | 'status'>;

/** Returns the fields of an error that identify its response. A proxy may send no request ID, so `otherIds` come next. */
export function sourceOf(
  { status, headers }: Pick<Response, 'status' | 'headers'>,
  ...otherIds: unknown[]
): ErrorSource {
  // A browser reports a redirect with the status 0.
  return { requestId: [headers.get('x-request-id'), ...otherIds].find(isRequestId), status: status || undefined };
}

function failureOf(
  response: Response,
  body: Record<string, unknown> | undefined,
  base: URL,
  sentId: string | undefined,
  sent?: string | Uint8Array,
): Failure {
  const { status, headers } = response;
  const afterMs = retryAfterMs(headers.get('retry-after'));
  const source = sourceOf(response, body?.request_id, sentId);
  const code = body?.code;
  if (typeof code === 'string' && typeof body?.error === 'string') {
    const requestId = typeof body.request_id === 'string' ? ` (request ${body.request_id})` : '';
    const message = `${body.error.slice(0, MESSAGE_CHARS_MAX)}${code === 'internal' ? requestId : ''}`;
    const field = typeof body.field === 'string' ? body.field : undefined;
    const options = { field, quotes: readErrorData(body), ...source };
    if (isErrorCode(code)) {
      const error = new ZkraftError(code, message, options);
      return new Failure(error, error.retryable, afterMs);
    }
    // A newer gateway can send a code that this client does not know. Fall back to the HTTP status.
    return new Failure(new ZkraftError(codeOfStatus(status), `${code}: ${message}`, options), status === 503, afterMs);
  }
  if (status === 413) return new Failure(refusedByProxy(base, byteLengthOf(sent), source), false);
  if (status === 0 || (status >= 300 && status < 400)) {
    const message = `${base.href} redirects, and this client does not follow redirects`;
    return new Failure(
      new ZkraftError('invalid_request', message, { field: 'url', remedy: 'use the target URL instead', ...source }),
      false,
    );
  }
  const error = new ZkraftError(
    codeOfStatus(status),
    `${base.origin} returned HTTP ${status} with a body that is not a gateway response`,
    { remedy: 'check the gateway URL and any proxy in front of the gateway', ...source },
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
