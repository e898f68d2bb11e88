/**
 * Per-client rate limiting with in-memory token buckets.
 *
 * The @fastify/rate-limit plugin is unsuitable because it uses fixed windows. With that plugin, a limit of 10 requests
 * per second with a burst of 20 would become 20 requests per 2 s window. A client could then send 40 requests around a
 * window boundary, and would be blocked for the next 2 s.
 *
 * When there are more than `clientsMax` clients, the least recently seen client is evicted and starts again with a full
 * bucket.
 */
import { BlockList, isIP } from 'node:net';
import { LRUCache } from 'lru-cache';
import { unmapAddress, ZkraftError } from '../common/index.ts';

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

/**
 * Builds a predicate that matches the given IP addresses and CIDR ranges. Throws `config_invalid` for an invalid entry.
 */
export function addressMatcher(entries: readonly string[], setting: string): (address: string) => boolean {
  const list = new BlockList();
  for (const [i, entry] of entries.entries()) {
    const [network = '', prefix] = entry.split('/');
    const family = isIP(network);
    const bits = prefix === undefined ? undefined : Number(prefix);
    const isValidPrefix = bits === undefined || (/^\d{1,3}$/.test(prefix ?? '') && bits <= (family === 6 ? 128 : 32));
    if (family === 0 || !isValidPrefix || entry.split('/').length > 2) {
      throw new ZkraftError(
        'config_invalid',
        `${setting}[${i}] must be an IP address or a CIDR range such as 10.0.0.0/8`,
        {
          field: setting,
        },
      );
    }
    const kind = family === 6 ? 'ipv6' : 'ipv4';
    if (bits === undefined) list.addAddress(network, kind);
    else list.addSubnet(network, bits, kind);
  }
  return (address) => {
    const plain = unmapAddress(address);
    const family = isIP(plain);
    return family !== 0 && list.check(plain, family === 6 ? 'ipv6' : 'ipv4');
  };
}
