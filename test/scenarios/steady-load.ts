/**
 * Submits tasks at a fixed rate, like clients behind a load balancer.
 *
 * Each request is retried for up to `REQUEST_LIMIT_MS`. After a connection error or a timeout, the retry goes to the
 * next gateway. After a 503 with Retry-After, the retry is delayed. Any other error response fails the scenario.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Request, Submission } from './task-load.ts';

export interface SteadyLoadOptions {
  readonly requests: Iterator<Request>;
  /** Gateway base URLs. */
  readonly urls: readonly string[];
  readonly intervalMs: number;
  /**
   * Returns the number of unfinished tasks. Submission pauses while that number exceeds `OPEN_MAX`, so that slow
   * machines keep up.
   */
  readonly unfinishedTasks: () => Promise<number>;
  readonly signal: AbortSignal;
}

export interface LoadSummary {
  readonly accepted: number;
  /** Number of 503 responses with Retry-After. */
  readonly retryAfterResponses: number;
  /** Number of connection errors and timeouts per gateway, in the order of `urls`. */
  readonly connectionErrors: readonly number[];
  /** Longest time from a request's first attempt to its acceptance. */
  readonly slowestMs: number;
}

const TRY_LIMIT_MS = 10_000;
const REQUEST_LIMIT_MS = 60_000;
const RETRY_DELAY_MS = 150;
/** Cap on Retry-After delays, to keep scenarios short. */
const RETRY_AFTER_MS_MAX = 1_000;
const IN_FLIGHT_MAX = 64;
const OPEN_MAX = 30;
const THROTTLE_INTERVAL_MS = 500;

export class SteadyLoad {
  readonly #options: SteadyLoadOptions;
  readonly #submissions: Submission[] = [];
  readonly #running = new Set<Promise<void>>();
  readonly #unexpected: string[] = [];
  readonly #connectionErrors: number[];
  readonly #timers: readonly NodeJS.Timeout[];
  #isThrottled = false;
  #retryAfterResponses = 0;
  #slowestMs = 0;

  constructor(options: SteadyLoadOptions) {
    this.#options = options;
    this.#connectionErrors = options.urls.map(() => 0);
    this.#timers = [
      setInterval(() => this.#next(), options.intervalMs),
      setInterval(() => void this.#count(), THROTTLE_INTERVAL_MS),
    ];
    options.signal.addEventListener('abort', () => this.#stop(), { once: true });
  }

  /** The number of requests accepted so far. */
  get accepted(): number {
    return this.#submissions.filter(({ taskIds }) => taskIds.size > 0).length;
  }

  /** Stops submitting and waits for outstanding requests. Rejects if any request was never accepted. */
  async end(): Promise<{ readonly submissions: readonly Submission[]; readonly summary: LoadSummary }> {
    this.#stop();
    await Promise.all(this.#running);
    if (this.#unexpected.length > 0) throw new Error(`submissions failed:\n${this.#unexpected.join('\n')}`);
    const summary = {
      accepted: this.accepted,
      retryAfterResponses: this.#retryAfterResponses,
      connectionErrors: this.#connectionErrors,
      slowestMs: Math.round(this.#slowestMs),
    };
    return { submissions: this.#submissions, summary };
  }

  #stop(): void {
    for (const timer of this.#timers) clearInterval(timer);
  }

  /**
   * Pauses or resumes submission according to the number of unfinished tasks. Submission continues if the database is
   * unavailable, because scenarios check the gateway's responses during an outage.
   */
  async #count(): Promise<void> {
    this.#isThrottled = (await this.#options.unfinishedTasks().catch(() => 0)) > OPEN_MAX;
  }

  #next(): void {
    if (this.#isThrottled || this.#running.size >= IN_FLIGHT_MAX) return;
    const { value, done } = this.#options.requests.next() as IteratorResult<Request, undefined>;
    if (done === true || value === undefined) return;
    const taskIds = new Set<string>();
    this.#submissions.push({ request: value, taskIds });
    const sent = this.#send(value, taskIds).catch((error: unknown) => void this.#unexpected.push(String(error)));
    this.#running.add(sent);
    void sent.finally(() => this.#running.delete(sent));
  }

  async #send(request: Request, taskIds: Set<string>): Promise<void> {
    const { urls, signal } = this.#options;
    const startedMs = performance.now();
    for (let at = this.#submissions.length % urls.length; ; ) {
      signal.throwIfAborted();
      if (performance.now() - startedMs > REQUEST_LIMIT_MS)
        throw new Error(`not accepted within ${REQUEST_LIMIT_MS} ms`);
      const response = await this.#post(urls[at] ?? '', request);
      if (response === undefined) {
        this.#connectionErrors[at] = (this.#connectionErrors[at] ?? 0) + 1;
        at = (at + 1) % urls.length;
        if (urls.length === 1) await sleep(RETRY_DELAY_MS);
        continue;
      }
      const { status, retryAfter, body } = response;
      if (status === 200 || status === 202) {
        taskIds.add((JSON.parse(body) as { task_id: string }).task_id);
        this.#slowestMs = Math.max(this.#slowestMs, performance.now() - startedMs);
        return;
      }
      if (status !== 503 || retryAfter === null) throw new Error(`${status}, retry-after ${retryAfter}: ${body}`);
      this.#retryAfterResponses += 1;
      await sleep(Math.min(RETRY_AFTER_MS_MAX, Number(retryAfter) * 1_000));
    }
  }

  /** Sends one submission. Returns undefined on a connection error or a timeout. */
  async #post(url: string, request: Request) {
    const { idempotencyKey, ...body } = request;
    try {
      const response = await fetch(`${url}/api/v1/tasks/merkle`, {
        method: 'POST',
        headers: {
          'content-type': 'application/json',
          ...(idempotencyKey === undefined ? {} : { 'idempotency-key': idempotencyKey }),
        },
        body: JSON.stringify({ ...body, leaves: body.leaves.map(String), external_hash: String(body.external_hash) }),
        signal: AbortSignal.timeout(TRY_LIMIT_MS),
      });
      return { status: response.status, retryAfter: response.headers.get('retry-after'), body: await response.text() };
    } catch {
      return undefined;
    }
  }
}
