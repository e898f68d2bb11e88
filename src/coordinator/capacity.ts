/**
 * Tells the gateways, through the database, which pools exist and how large the workers are. Gateways check submissions
 * against the pools, and use the sizes to report why a task is waiting.
 */
import { type Logger, type WorkerLimits, ZkraftError } from '../common/index.ts';
import { capacityKey, type DatabaseClock, type SchedulingStore, type StoredPool } from '../store/index.ts';
import { TASK_KINDS } from '../tasks/index.ts';
import type { Replica } from './replica.ts';
import type { Fleet } from './scheduler/index.ts';
import { offersByPool, poolsOfWorker } from './state/index.ts';

export interface CapacityPublisherOptions {
  readonly replica: Pick<Replica, 'state' | 'status'>;
  readonly store: Pick<SchedulingStore, 'publishCapacity' | 'pools'>;
  readonly fleet: Pick<Fleet, 'eligible'>;
  readonly clock: Pick<DatabaseClock, 'wallNow'>;
  readonly ownsDatabase: () => boolean;
  readonly logger: Logger;
}

const storedPoolOf = ([name, offers]: [string, WorkerLimits[]]): StoredPool => ({
  name,
  is_shared: offers.some(({ owners }) => owners === undefined),
  owners: [...new Set(offers.flatMap(({ owners = [] }) => owners))].sort(),
});

export class CapacityPublisher {
  readonly #options: CapacityPublisherOptions;
  /** The JSON of the last values that were stored. */
  #published: string | undefined;
  /** Writes run one at a time, so that an older one cannot bring back a removed pool. */
  #lastWrite: Promise<unknown> = Promise.resolve();
  #writes = 0;

  constructor(options: CapacityPublisherOptions) {
    this.#options = options;
  }

  /** Starts `publish`, unless a write is in progress. */
  refresh(): void {
    const { ownsDatabase, logger } = this.#options;
    if (this.#writes > 0 || !ownsDatabase()) return;
    this.publish().catch((err) => logger.debug({ err }, 'could not store the capacity of the workers; will retry'));
  }

  /** Makes the next publication write even if nothing has changed, in case the database was restored from a backup. */
  forget(): void {
    this.#published = undefined;
  }

  /** Stores the current values, if they have changed. */
  publish(): Promise<void> {
    const { replica, store, clock } = this.#options;
    return this.#inTurn(async () => {
      const capacity = this.#capacity();
      const pools = [...offersByPool(replica.state, clock.wallNow())].map(storedPoolOf);
      const json = JSON.stringify([capacity, pools]);
      if (json === this.#published) return;
      await store.publishCapacity(replica.status().clusterId, capacity, pools);
      this.#published = json;
    });
  }

  /** Rejects with `pool_not_found` or `pool_in_use`. */
  removePool(name: string): Promise<void> {
    const { replica, store, clock } = this.#options;
    return this.#inTurn(async () => {
      if (offersByPool(replica.state, clock.wallNow()).has(name)) {
        throw new ZkraftError('pool_in_use', `the pool ${name} has an invitation or a joined worker`, {
          remedy:
            'find its invitations with zkraft admin workers invitations, cancel them with zkraft admin workers uninvite ID, and remove its workers with zkraft admin workers revoke WORKER',
        });
      }
      this.forget();
      if (await store.pools.remove(name)) return;
      const remedy = 'list the pools with zkraft admin pools ls';
      throw new ZkraftError('pool_not_found', `the pool ${name} does not exist`, { field: 'name', remedy });
    });
  }

  #inTurn(write: () => Promise<void>): Promise<void> {
    this.#writes += 1;
    const done = this.#lastWrite.then(write).finally(() => {
      this.#writes -= 1;
    });
    this.#lastWrite = done.catch(() => {});
    return done;
  }

  /** Returns, for each `capacityKey`, the most memory that any one eligible worker offers. */
  #capacity(): Record<string, number> {
    const capacity: Record<string, number> = {};
    for (const worker of this.#options.fleet.eligible()) {
      const { taskKinds, memoryBytes, owners = [undefined] } = worker;
      const keys = TASK_KINDS.filter((kind) => taskKinds.includes(kind)).flatMap((kind) =>
        owners.flatMap((owner) => poolsOfWorker(worker).map((pool) => capacityKey(kind, owner, pool))),
      );
      for (const key of keys) capacity[key] = Math.max(capacity[key] ?? 0, memoryBytes);
    }
    return capacity;
  }
}
