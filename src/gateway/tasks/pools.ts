/** Decides the pool of a new task. A change of a pool or of a circuit's pool responds only after `untilCachesExpire`. */
import { LRUCache } from 'lru-cache';
import { type OwnerPools, type PoolStore, poolNotFound } from '../../store/index.ts';
import { CACHE_TTL_MS } from '../circuits/cache.ts';

const OWNERS_MAX = 1_024;
/** Number of usable pools that an error lists. */
const LISTED_MAX = 10;

/** Shares the lookups of an owner's pools between submissions. */
export class PoolChoices {
  readonly #store: PoolStore;
  readonly #lookups = new LRUCache<string, Promise<OwnerPools>>({
    max: OWNERS_MAX,
    ttl: CACHE_TTL_MS,
    ttlResolution: 0,
  });

  constructor(store: PoolStore) {
    this.#store = store;
  }

  of(owner: string): Promise<OwnerPools> {
    const shared = this.#lookups.get(owner);
    if (shared) return shared;
    const lookup = this.#store.ofOwner(owner);
    this.#lookups.set(owner, lookup);
    lookup.catch(() => this.#lookups.delete(owner));
    return lookup;
  }
}

/** Returns the pool of the first circuit that has one, even if it is not usable. */
export const poolOfCircuits = ({ ofCircuits }: OwnerPools, circuitIds: readonly string[]): string | undefined =>
  circuitIds.map((id) => ofCircuits.get(id)).find((pool) => pool !== undefined);

/** Returns the named pool, or else that of the first circuit that has one. Throws `pool_not_found` if it is not usable. */
export function choosePool(
  { usable, ofCircuits }: OwnerPools,
  circuitIds: readonly string[],
  named?: string,
): string | undefined {
  const circuitId = named === undefined ? circuitIds.find((id) => ofCircuits.has(id)) : undefined;
  const pool = circuitId === undefined ? named : ofCircuits.get(circuitId);
  if (pool === undefined || usable.has(pool)) return pool;
  const others = usable.size === 0 ? '' : `name one of ${[...usable].slice(0, LISTED_MAX).join(', ')}, or `;
  if (circuitId === undefined)
    throw poolNotFound('the pool', `${others}name no pool; an operator creates a pool with its first invitation`);
  throw poolNotFound(`the pool of the circuit ${circuitId}`, `${others}run zkraft circuits set ${circuitId} --no-pool`);
}
