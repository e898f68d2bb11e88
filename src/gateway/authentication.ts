/**
 * Authenticates API keys, sent as `Authorization: Bearer KEY`. The key's name becomes the owner of the tasks submitted
 * with that key.
 *
 * Keys are stored as SHA-256 digests. That hash is fast to compute, so keys must be long and random (32 bytes, for
 * example) to resist guessing. Static keys from the settings need no database and are compared in constant time. Other
 * keys are looked up in the database and cached for `CACHE_TTL_MS`, so a revocation takes effect within that time. If
 * the database query fails, the request fails too. Unknown, expired and revoked keys are not cached and are
 * indistinguishable to the client.
 */
import { timingSafeEqual } from 'node:crypto';
import { LRUCache } from 'lru-cache';
import {
  DEFAULT_SCOPES,
  DIGEST_HEX,
  fromHex,
  type Logger,
  type Scope,
  sha256,
  toHex,
  ZkraftError,
} from '../common/index.ts';
import { type ApiKeyStore, KEY_PATTERN } from '../store/index.ts';

export type AuthenticationOptions =
  | { readonly mode: 'none' }
  | {
      /** With `local`, `keyless.ts` also admits some requests without a key. */
      readonly mode: 'keys' | 'local';
      /** Static keys from the settings. May be empty if `lookup` is set. */
      readonly keys: readonly ApiKey[];
      /** Access to the keys stored in the database. */
      readonly lookup?: KeyLookup;
    };

export interface Identity {
  /** Owner name. Tasks are visible only to their owner. */
  readonly owner: string;
  readonly scopes: readonly Scope[];
  /** ID of the API key. Absent for static keys and anonymous clients. */
  readonly keyId?: string;
}

export interface Authenticator {
  /**
   * Resolves to the caller's identity, or undefined if the key is missing or invalid. Calls `beforeLookup` before
   * querying the database for a key that is not already known to be valid. The callback may throw to prevent the query.
   */
  authenticate(authorization: string | undefined, beforeLookup: () => void): Promise<Identity | undefined>;
}

export interface ApiKey {
  readonly name: string;
  /** SHA-256 of the key, as 64 hexadecimal digits. */
  readonly sha256: string;
}

export type KeyLookup = Pick<ApiKeyStore, 'findLive' | 'recordUse'>;

const BEARER = /^Bearer +([\x21-\x7e]{1,256})$/i;
const CACHE_TTL_MS = 2_000;
const CACHED_KEYS_MAX = 10_000;
const RECORD_USE_INTERVAL_MS = 60_000;

/** Returns the key in the value of an Authorization header. */
export const bearerKey = (authorization: string | undefined): string | undefined =>
  BEARER.exec(authorization ?? '')?.[1];

export function createAuthenticator(options: AuthenticationOptions, logger: Logger): Authenticator {
  if (options.mode === 'none') return { authenticate: async () => undefined };
  const find = staticKeyMatcher(options.keys);
  const cache = options.lookup ? new KeyCache(options.lookup, logger) : undefined;
  return {
    authenticate: async (authorization, beforeLookup) => {
      const key = bearerKey(authorization);
      if (key === undefined) return undefined;
      const hash = sha256(key);
      const owner = find(hash);
      if (owner !== undefined) return { owner, scopes: DEFAULT_SCOPES };
      return KEY_PATTERN.test(key) ? await cache?.find(hash, beforeLookup) : undefined;
    },
  };
}

/** Returns a function that maps a key digest to the owner of the matching static key. */
function staticKeyMatcher(staticKeys: readonly ApiKey[]): (hash: Uint8Array) => string | undefined {
  const keys = staticKeys.map(({ name, sha256: digest }, i) => {
    if (!DIGEST_HEX.test(digest)) {
      throw new ZkraftError(
        'config_invalid',
        `auth.keys[${i}] must contain a SHA-256 digest of 64 hexadecimal digits in lower case`,
        {
          field: 'auth.keys',
        },
      );
    }
    return { name, digest: fromHex(digest) };
  });
  return (hash) => {
    let owner: string | undefined;
    for (const { name, digest } of keys) {
      if (timingSafeEqual(hash, digest)) owner = name;
    }
    return owner;
  };
}

interface CachedKey {
  readonly identity: Promise<Identity | undefined>;
  expiresMs: number;
  /** Whether an earlier lookup found the key valid. If so, further lookups of the key are not rate limited. */
  isVerified: boolean;
}

/**
 * Short-lived cache of API key lookups in the database, indexed by the key's digest. Expired entries are kept, so that
 * a key that was valid before can be looked up again without being rate limited.
 */
class KeyCache {
  readonly #lookup: KeyLookup;
  readonly #logger: Logger;
  readonly #entries = new LRUCache<string, CachedKey>({ max: CACHED_KEYS_MAX });

  constructor(lookup: KeyLookup, logger: Logger) {
    this.#lookup = lookup;
    this.#logger = logger;
  }

  find(hash: Uint8Array, beforeLookup: () => void): Promise<Identity | undefined> {
    const hashHex = toHex(hash);
    const nowMs = performance.now();
    const cached = this.#entries.get(hashHex);
    if (cached && cached.expiresMs > nowMs) return cached.identity;
    const wasVerified = cached?.isVerified === true;
    if (!wasVerified) beforeLookup();
    const identity = this.#lookUp(hash);
    // Concurrent requests share this lookup. The entry is removed if the key is invalid.
    const entry: CachedKey = { identity, expiresMs: nowMs + CACHE_TTL_MS, isVerified: wasVerified };
    this.#entries.set(hashHex, entry);
    const evict = (): void => {
      if (this.#entries.get(hashHex) === entry) this.#entries.delete(hashHex);
    };
    const onLookupError = (): void => {
      if (wasVerified) entry.expiresMs = 0;
      else evict();
    };
    identity.then((found) => {
      if (found === undefined) evict();
      else entry.isVerified = true;
    }, onLookupError);
    return identity;
  }

  async #lookUp(hash: Uint8Array): Promise<Identity | undefined> {
    const row = await this.#lookup.findLive(hash);
    if (row === undefined) return undefined;
    if (row.last_used_at === null || Math.abs(Date.now() - row.last_used_at.getTime()) > RECORD_USE_INTERVAL_MS) {
      // Best effort: recording the last use must not delay or fail the request.
      this.#lookup.recordUse(row.id).catch((thrown: unknown) => {
        this.#logger.warn(
          { code: ZkraftError.from(thrown).code, key_id: row.id },
          'failed to record the last use of an API key',
        );
      });
    }
    return { owner: row.name, scopes: row.scopes, keyId: row.id };
  }
}
