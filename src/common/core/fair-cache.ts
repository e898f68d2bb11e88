/**
 * Caches that owners share. When such a cache is full, the owner that holds most loses its least recently used entry.
 *
 * An owner that is alone can use the whole cache, but cannot displace the entries of an owner that holds less. Entries
 * without an owner, such as built-in circuits, count as those of one more owner.
 */

/** Time after which an unused entry is evicted first. Otherwise, idle owners would keep their shares for ever. */
export const UNUSED_MS = 600_000;

/**
 * Chooses one of `candidates`, which are ordered from least to most recently used. `heldBy` returns the amount of the
 * cache that a candidate's owner holds, including entries that cannot be evicted.
 */
export function chooseEviction<T extends { readonly usedMs: number }>(
  candidates: Iterable<T>,
  nowMs: number,
  heldBy: (candidate: T) => number,
): T | undefined {
  let chosen: T | undefined;
  let most = Number.NEGATIVE_INFINITY;
  for (const candidate of candidates) {
    if (nowMs - candidate.usedMs >= UNUSED_MS) return candidate;
    const held = heldBy(candidate);
    if (held <= most) continue;
    chosen = candidate;
    most = held;
  }
  return chosen;
}

export interface FairCacheOptions {
  /** Maximum number of entries, at least 1. */
  readonly max: number;
  /** Maximum sum of the entries' sizes. */
  readonly sizeMax?: number;
  /** Time after `set` at which an entry expires. */
  readonly ttlMs?: number;
  /** Monotonic clock, in milliseconds. */
  readonly now?: () => number;
}

interface Share {
  readonly owner: string | undefined;
  count: number;
  size: number;
}

interface Entry<V> {
  readonly key: string;
  readonly value: V;
  readonly size: number;
  readonly share: Share;
  readonly expiresMs: number;
  usedMs: number;
}

/** A lookup takes constant time. An eviction reads all entries, which is cheap compared with the miss that causes it. */
export class FairCache<V> {
  readonly #options: Required<FairCacheOptions>;
  /** From least to most recently used. */
  readonly #entries = new Map<string, Entry<V>>();
  readonly #shares = new Map<string | undefined, Share>();
  /** The most recently used entry. Looking it up again leaves the eviction order unchanged. */
  #newest: Entry<V> | undefined;
  #size = 0;

  constructor(options: FairCacheOptions) {
    const unlimited = Number.POSITIVE_INFINITY;
    this.#options = { sizeMax: unlimited, ttlMs: unlimited, now: () => performance.now(), ...options };
  }

  get(key: string): V | undefined {
    const entry = this.#entries.get(key);
    if (entry === undefined) return undefined;
    const nowMs = this.#options.now();
    if (nowMs >= entry.expiresMs) return undefined;
    entry.usedMs = nowMs;
    if (entry === this.#newest) return entry.value;
    this.#entries.delete(key);
    this.#entries.set(key, entry);
    this.#newest = entry;
    return entry.value;
  }

  /** Adds or replaces an entry, and evicts others to make room. The new entry stays, however large it is. */
  set(key: string, value: V, owner: string | undefined, size = 0): void {
    const { max, sizeMax, ttlMs, now } = this.#options;
    this.delete(key);
    const share = this.#shares.get(owner) ?? { owner, count: 0, size: 0 };
    const entry = { key, value, size, share, expiresMs: now() + ttlMs, usedMs: now() };
    this.#account(entry, 1);
    while (this.#entries.size >= max || this.#size > sizeMax) {
      const measure = this.#size > sizeMax ? 'size' : 'count';
      const evicted = chooseEviction(this.#entries.values(), entry.usedMs, (each) => each.share[measure]);
      if (evicted === undefined) break;
      this.delete(evicted.key);
    }
    this.#entries.set(key, entry);
    this.#newest = entry;
  }

  /**
   * Evicts entries whose keys are not in `kept`, so that `set` can add one of this size without evicting another. Returns
   * false if that is impossible.
   */
  makeRoom(size: number, kept: ReadonlySet<string>): boolean {
    const { max, sizeMax } = this.#options;
    const hasRoom = (): boolean => this.#entries.size < max && this.#size + size <= sizeMax;
    for (const key of this.#entries.keys()) if (!hasRoom() && !kept.has(key)) this.delete(key);
    return hasRoom();
  }

  delete(key: string): void {
    const entry = this.#entries.get(key);
    if (entry === undefined) return;
    this.#entries.delete(key);
    this.#account(entry, -1);
    if (entry === this.#newest) this.#newest = undefined;
  }

  clear(): void {
    for (const key of this.#entries.keys()) this.delete(key);
  }

  /** Returns the keys and values, least recently used first. Discards the expired entries. */
  entries(): [string, V][] {
    const nowMs = this.#options.now();
    for (const { key, expiresMs } of this.#entries.values()) if (nowMs >= expiresMs) this.delete(key);
    return [...this.#entries.values()].map(({ key, value }) => [key, value]);
  }

  keys(): string[] {
    return this.entries().map(([key]) => key);
  }

  #account({ share, size }: Entry<V>, sign: 1 | -1): void {
    share.count += sign;
    share.size += sign * size;
    this.#size += sign * size;
    if (share.count === 0) this.#shares.delete(share.owner);
    else this.#shares.set(share.owner, share);
  }
}
