/** Database fencing in a cluster: late writes by a deposed leader, and a database that belongs to another cluster. */
import assert from 'node:assert/strict';
import { after, describe } from 'node:test';
import { eventually, pause } from '../raft/node/cluster-fixture.ts';
import { clusterTestWith } from './cluster-fixture.ts';
import { makeProofs, SHORT_HEARTBEAT } from './fixture.ts';

const proofs = await makeProofs();
after(() => proofs.close());
const withCluster = clusterTestWith(proofs);

describe('a leader that stalls between the Raft commit and the database write', () => {
  withCluster(
    "a new leader stores a result that its stalled predecessor committed, and the predecessor's late write has no effect",
    async (fixture) => {
      const { first, worker, row, lease } = await fixture.leasedTask();
      await eventually(() => first.coordinator.status().outbox === 0);
      const held = fixture.holdWrites(first.name);
      await worker.complete(lease, proofs.proof, proofs.signals);
      await eventually(() => held.waiting() === 1);
      assert.equal(row.status, 'assigned', 'the completion is committed but not written');
      fixture.network.isolate(first.name);
      const next = await fixture.leader([first.name]);
      await eventually(() => row.status === 'completed');
      await eventually(() => next.coordinator.status().outbox === 0);
      const before = structuredClone({ row, events: fixture.store.eventsOf(row.id), cluster: fixture.store.cluster });
      held.release();
      fixture.network.heal();
      await eventually(() => first.node.status().appliedIndex === next.node.status().appliedIndex);
      await pause(300);
      const now = structuredClone({ row, events: fixture.store.eventsOf(row.id), cluster: fixture.store.cluster });
      assert.deepEqual(now, before);
    },
  );
});

describe('a leader whose database belongs to another cluster', { concurrency: true }, () => {
  const foreign = { clusterId: 'other-cluster', generation: 1, cursor: 3 };

  withCluster(
    "a leader writes nothing to another cluster's database, and rejects proofs with a retryable error while connected to that database",
    async (fixture) => {
      const first = await fixture.leader();
      const worker = await fixture.joined(first, 'w1');
      const [row, kept] = [fixture.submit(), fixture.submit()];
      const leases = [(await worker.assignment()).lease, (await worker.assignment(1)).lease];
      for (const lease of leases) await worker.acknowledge(lease);
      await eventually(() => first.coordinator.status().outbox === 0);
      const leaseOf = ({ id }: { readonly id: string }) => leases.find(({ taskId }) => taskId === id) ?? assert.fail();
      const own = fixture.store.cluster;
      fixture.store.cluster = foreign;
      await worker.complete(leaseOf(row), proofs.proof, proofs.signals);
      await eventually(() => first.coordinator.status().blockedBy?.code === 'foreign_cluster');
      // The error must be retryable, because the worker would otherwise discard its proof.
      await assert.rejects(worker.complete(leaseOf(kept), proofs.proof, proofs.signals), {
        code: 'foreign_cluster',
        retryable: true,
      });
      assert.deepEqual(fixture.store.cluster, foreign);
      assert.notEqual(row.status, 'completed');
      fixture.store.cluster = own;
      await eventually(() => row.status === 'completed');
      assert.equal(first.coordinator.status().blockedBy, undefined);
      assert.equal((await fixture.leader()).name, first.name, 'the same leader resumed without an election');
      await fixture.worker(first, 'w2').register();
    },
    // Disable the periodic check of which cluster owns the database. That check could prevent the leader from accepting
    // the first proof.
    { 'coordinator.cleanup_interval': 3_600_000 },
  );

  withCluster(
    "a leader expires no leases while it is connected to another cluster's database, even after the heartbeat timeout",
    async (fixture) => {
      const first = await fixture.leader();
      const worker = await fixture.joined(first, 'w1');
      const row = fixture.submit();
      const { lease } = await worker.assignment();
      worker.held = [lease];
      await worker.acknowledge(lease);
      await eventually(() => first.coordinator.status().outbox === 0);
      const own = fixture.store.cluster;
      fixture.store.cluster = foreign;
      await eventually(() => first.coordinator.status().blockedBy?.code === 'foreign_cluster');
      await pause(2 * SHORT_HEARTBEAT['coordinator.heartbeat_timeout']);
      fixture.store.cluster = own;
      await eventually(() => first.coordinator.status().blockedBy === undefined);
      await worker.complete(lease, proofs.proof, proofs.signals);
      await eventually(() => row.status === 'completed');
      assert.equal(row.attempt, 1);
    },
    SHORT_HEARTBEAT,
  );

  withCluster(
    'a leader detects that the database belongs to another cluster even when it has nothing to write',
    async (fixture) => {
      const first = await fixture.leader();
      await fixture.joined(first, 'w1');
      await eventually(() => first.coordinator.status().outbox === 0);
      const own = fixture.store.cluster;
      fixture.store.cluster = foreign;
      await eventually(() => first.coordinator.status().blockedBy?.code === 'foreign_cluster');
      fixture.store.cluster = own;
      await eventually(() => first.coordinator.status().blockedBy === undefined);
    },
  );

  withCluster(
    "a leader that is elected while connected to another cluster's database stays blocked until its own database is back",
    async (fixture) => {
      const first = await fixture.leader();
      await fixture.joined(first, 'w1');
      const own = fixture.store.cluster;
      fixture.store.cluster = foreign;
      await fixture.handOver(first);
      const next = await fixture.leader([first.name]);
      await eventually(() => next.coordinator.status().blockedBy?.code === 'foreign_cluster');
      assert.deepEqual(fixture.store.cluster, foreign);
      fixture.store.cluster = own;
      await eventually(() => next.coordinator.status().blockedBy === undefined);
      const row = fixture.submit();
      const worker = await fixture.joined(next, 'w2');
      const { lease } = await worker.assignment();
      await worker.acknowledge(lease);
      await worker.complete(lease, proofs.proof, proofs.signals);
      await eventually(() => row.status === 'completed');
    },
  );
});
