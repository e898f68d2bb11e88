/** Connects a gateway in the test's process to a real store. */
import type { Store } from '../../src/store/index.ts';

/** Returns the stores that `startGateway` requires. */
export function gatewayStores(store: Store) {
  const { tasks, batches, monitoring, accounts, pools, keys, audit, workerRequests, artifacts, trees, uploads } = store;
  return {
    tasks,
    batches,
    monitoring,
    accounts,
    pools,
    keys,
    audit,
    workerRequests,
    artifacts,
    trees,
    uploads,
    health: store,
  };
}
