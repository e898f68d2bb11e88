import { LRUCache } from 'lru-cache';

export interface BucketLimits {
  readonly requestsPerSecond: number;
  readonly burst: number;
  readonly clientsMax: number;
}

export class TokenBuckets {
  readonly #limits: BucketLimits;
  readonly #buckets: LRUCache<string, { tokens: number; atMs: number }>;

  constructor(limits: BucketLimits) {
    this.#limits = limits;
    this.#buckets = new LRUCache({ max: limits.clientsMax });
  }

  get size(): number {
    return this.#buckets.size;
  }

  /** Takes a token at monotonic time `nowMs`. Returns 0 on success, or the milliseconds until a token is available. */
  take(client: string, nowMs: number): number {
    const { requestsPerSecond } = this.#limits;
    const tokens = this.#tokens(client, nowMs);
    const left = tokens >= 1 ? tokens - 1 : tokens;
    this.#buckets.set(client, { tokens: left, atMs: nowMs });
    return tokens >= 1 ? 0 : ((1 - tokens) / requestsPerSecond) * 1_000;
  }

  /** Returns the milliseconds until a token is available, or 0 if one is available now. Consumes no token. */
  peek(client: string, nowMs: number): number {
    const tokens = this.#tokens(client, nowMs);
    return tokens >= 1 ? 0 : ((1 - tokens) / this.#limits.requestsPerSecond) * 1_000;
  }

  /** Puts one token back into the client's bucket, unless the bucket is full. */
  refund(client: string): void {
    const bucket = this.#buckets.peek(client);
    if (bucket) bucket.tokens = Math.min(this.#limits.burst, bucket.tokens + 1);
  }

  #tokens(client: string, nowMs: number): number {
    const { requestsPerSecond, burst } = this.#limits;
    const bucket = this.#buckets.peek(client);
    if (!bucket) return burst;
    const refilled = ((nowMs - bucket.atMs) / 1_000) * requestsPerSecond;
    return Math.min(burst, bucket.tokens + Math.max(0, refilled));
  }
}
