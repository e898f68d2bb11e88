import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { ZkraftError } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { Projector, type ProjectorOptions } from '../../src/coordinator/projection/projector.ts';

test("a projector that finds another cluster's database stays paused, even if a wake-up arrives during the ownership check", async () => {
  let claims = 0;
  const blockedBy: string[] = [];
  const projector = new Projector({
    replica: {
      log: { readIndex: async () => 0 },
      status: () => ({ clusterId: 'own', predecessors: [], commitIndex: 0 }),
      state: { projectedIndex: 0, outbox: new Map(), tasks: new Map() },
    },
    store: {
      claimCluster: async () => {
        claims += 1;
        if (claims === 2) throw new ZkraftError('foreign_cluster', 'injected failure');
        return { clusterId: 'own', generation: 1, cursor: 0 };
      },
    },
    metrics: { add: () => {} },
    logger: silentLogger,
    onBlocked: ({ code }: ZkraftError) => blockedBy.push(code),
  } as unknown as ProjectorOptions);
  await projector.claim();
  projector.recheckOwnership();
  projector.wake();
  await setImmediate();
  assert.deepEqual([blockedBy, projector.claimed], [['foreign_cluster'], false]);
});
