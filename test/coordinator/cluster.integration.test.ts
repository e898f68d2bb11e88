/** A three-node cluster: formation, failover, redirects, catch-up and recovery. */
import assert from 'node:assert/strict';
import { after, describe } from 'node:test';
import { VERSION, type ZkraftError } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import type { RemoteError } from '../../src/common/rpc/index.ts';
import { Replica } from '../../src/coordinator/replica.ts';
import { MerkleTree } from '../../src/prover/index.ts';
import type { Prover } from '../../src/prover/types.ts';
import { recoverDirectory } from '../../src/raft/index.ts';
import { merkleTask } from '../../src/tasks/index.ts';
import { startWorker, type Worker } from '../../src/worker/index.ts';
import { eventually, pause } from '../raft/node/cluster-fixture.ts';
import { isCodedError } from '../support/coded-errors.ts';
import { gate, memoryArtifacts } from '../support/worker-fixtures.ts';
import { type ClusterFixture, type ClusterNode, clusterTestWith, TIMEOUT_MS, whenServing } from './cluster-fixture.ts';
import { DEPTH, LEAVES, makeProofs, SHORT_HEARTBEAT } from './fixture.ts';

const proofs = await makeProofs();
after(() => proofs.close());
const withCluster = clusterTestWith(proofs);

describe('a cluster of coordinators', { concurrency: 4 }, () => {
  withCluster('the cluster elects a leader, and followers redirect workers to the leader', async (fixture) => {
    const leader = await fixture.leader();
    await fixture.joined(leader, 'w1');
    for (const member of fixture.members.values()) {
      if (member === leader) continue;
      await assert.rejects(fixture.worker(member, 'w2').register(), (error: unknown) => {
        assert.ok(isCodedError('not_leader')(error));
        const { leaderId, leaderGrpcAddress } = error as RemoteError;
        assert.deepEqual([leaderId, leaderGrpcAddress], [leader.name, `127.0.0.1:${leader.coordinator.grpcPort}`]);
        return true;
      });
      await eventually(() => member.coordinator.status().workers.total === 1);
    }
  });

  withCluster(
    "a lease survives a failover, so the new leader accepts the worker's proof without retrying the task",
    async (fixture) => {
      const { first, worker, row, lease } = await fixture.leasedTask();
      worker.stopHeartbeats();
      fixture.network.isolate(first.name);
      const next = await fixture.leader([first.name]);
      // Let the new leader check for expired leases before the worker reconnects. The worker's lease must not expire.
      await pause(1_200);
      const reconnected = fixture.worker(next, 'w1');
      const { keep } = await whenServing(() => reconnected.register({ heldLeases: [lease] }));
      assert.deepEqual(keep, [lease], 'the worker keeps its lease');
      await reconnected.complete(lease, proofs.proof, proofs.signals);
      await eventually(() => row.status === 'completed');
      assert.equal(row.attempt, 1);
    },
  );

  withCluster(
    'the new leader sends an assignment that was lost in a failover, as the same attempt',
    async (fixture) => {
      const first = await fixture.leader();
      const worker = await fixture.joined(first, 'w1');
      const row = fixture.submit();
      // The worker never lists this lease, as if the leader had failed between the commit and the send.
      const lost = await worker.assignment();
      worker.stopHeartbeats();
      fixture.network.isolate(first.name);
      const reconnected = fixture.worker(await fixture.leader([first.name]), 'w1');
      const { keep } = await whenServing(() => reconnected.register({ heldLeases: [] }));
      assert.deepEqual(keep, []);
      reconnected.receive();
      const { lease } = await reconnected.assignment();
      assert.deepEqual(lease, lost.lease);
      await reconnected.complete(lease, proofs.proof, proofs.signals);
      await eventually(() => row.status === 'completed');
      assert.equal(row.attempt, 1);
    },
  );

  withCluster(
    'when a registering worker reports a lost connection to the leader, a follower waits for the election and names the new leader',
    async (fixture) => {
      const first = await fixture.leader();
      const lostTerm = BigInt(first.node.status().term);
      const others = [...fixture.members.values()].filter(({ name }) => name !== first.name);
      fixture.network.isolate(first.name);
      const addressOf = ({ coordinator }: ClusterNode): string => `127.0.0.1:${coordinator.grpcPort}`;
      const leaderAddressFrom = async (member: ClusterNode): Promise<string | undefined> => {
        const worker = fixture.worker(member, `of-${member.name}`);
        for (;;) {
          const startedMs = performance.now();
          const response = await worker.register({ lostTerm }).catch((error: RemoteError) => error);
          if ('sessionId' in response) return addressOf(member);
          // A follower waits at most two seconds for a new leader. If the election takes longer, register again.
          if (performance.now() - startedMs < 1_900) return response.leaderGrpcAddress;
        }
      };
      const leaders = await Promise.all(others.map(leaderAddressFrom));
      const next = addressOf(await fixture.leader([first.name]));
      assert.deepEqual(leaders, [next, next]);
    },
  );

  withCluster('followers respond to a leader watch only when they know a later leader', async (fixture) => {
    const first = await fixture.leader();
    const { clusterId, term, followerAddresses } = await whenServing(() => fixture.worker(first, 'w1').register());
    const addressOf = ({ coordinator }: ClusterNode): string => `127.0.0.1:${coordinator.grpcPort}`;
    const followers = [...fixture.members.values()].filter((member) => member !== first);
    assert.deepEqual(followerAddresses.toSorted(), followers.map(addressOf).sort());
    const watches = followers.map((member) => fixture.worker(member, 'w1').watchLeader(clusterId, term));
    // This call shows that a follower responds at once if the worker has already missed an election.
    await fixture.worker(followers[0] as ClusterNode, 'w1').watchLeader(clusterId, term - 1n);
    fixture.network.isolate(first.name);
    for (const { leaderGrpcAddress } of await Promise.all(watches)) {
      assert.ok(followerAddresses.includes(leaderGrpcAddress), leaderGrpcAddress);
    }
  });

  withCluster("a new leader writes its predecessor's unwritten results exactly once", async (fixture) => {
    const first = await fixture.leader();
    const worker = await fixture.joined(first, 'w1');
    const row = fixture.submit();
    const { lease } = await worker.assignment();
    await eventually(() => fixture.members.get(first.name)?.coordinator.status().outbox === 0);
    fixture.store.unavailable = true;
    await worker.complete(lease, proofs.proof, proofs.signals);
    assert.notEqual(row.status, 'completed');
    fixture.network.isolate(first.name);
    const next = await fixture.leader([first.name]);
    await eventually(() => next.coordinator.status().outbox === 1);
    fixture.store.unavailable = false;
    await eventually(() => row.status === 'completed');
    await eventually(() => next.coordinator.status().outbox === 0);
    assert.equal(row.history.filter((status) => status === 'completed').length, 1);
  });

  withCluster(
    'a partitioned leader commits nothing, and writes nothing to the database after it rejoins [mutant:deposed-leader-writes]',
    async (fixture) => {
      const { first, worker, row, lease } = await fixture.leasedTask();
      await eventually(() => first.coordinator.status().outbox === 0);
      const { projections } = fixture.store;
      const workersGauge = async () => {
        const text = await (await fetch(`http://127.0.0.1:${first.coordinator.httpPort}/metrics`)).text();
        return /^coordinator_workers_total (\d+)$/m.exec(text)?.[1];
      };
      assert.equal(await workersGauge(), '1');
      fixture.network.isolate(first.name);
      const report = worker.complete(lease, proofs.proof, proofs.signals);
      await assert.rejects(report, (error: unknown) => {
        // The error must not be stale_lease, which would make the worker discard the proof.
        assert.ok(['outcome_unknown', 'not_leader', 'internal'].includes((error as ZkraftError).code), String(error));
        return true;
      });
      await assert.rejects(worker.heartbeat([lease]), isCodedError('not_leader'));
      const next = await fixture.leader([first.name]);
      const reconnected = fixture.worker(next, 'w1');
      await whenServing(() => reconnected.register({ heldLeases: [lease] }));
      assert.equal(fixture.store.projections, projections, 'the partitioned leader wrote nothing');
      // Block database writes, so that the completed task stays in the replicated state until the old leader catches
      // up.
      fixture.store.readOnly = true;
      await reconnected.complete(lease, proofs.proof, proofs.signals);
      fixture.network.heal();
      await eventually(() => first.node.status().state === 'Follower');
      assert.equal(await workersGauge(), '0', 'a deposed leader resets its worker gauges');
      await eventually(() => first.node.status().appliedIndex === next.node.status().appliedIndex);
      fixture.store.readOnly = false;
      await eventually(() => row.status === 'completed');
      assert.equal(row.history.filter((status) => status === 'completed').length, 1);
    },
  );

  withCluster('a node that was down during log compaction catches up from a snapshot', async (fixture) => {
    const first = await fixture.leader();
    const offline = [...fixture.members.keys()].find((name) => name !== first.name) as string;
    const left = fixture.members.get(offline)?.node.status().appliedIndex ?? 0;
    await fixture.stop(offline);
    const worker = await fixture.joined(first, 'w1', 16);
    // Submit tasks until the leader has compacted its log well past the stopped node's last entry, so that the node
    // needs a snapshot to catch up.
    const isCompacted = (): boolean => first.node.status().snapshotIndex > left + 100;
    for (let round = 0; round < 30 || (round < 1_000 && !isCompacted()); round += 1) {
      const row = fixture.submit();
      await worker.until(() => worker.assignments.some(({ lease }) => lease?.taskId === row.id));
      const { lease } = worker.assignments.find((assignment) => assignment.lease?.taskId === row.id) ?? {};
      assert.ok(lease);
      await worker.complete(lease, proofs.proof, proofs.signals);
    }
    assert.ok(first.node.status().snapshotIndex > 60, 'the log has been compacted');
    const reconnected = await fixture.run(offline);
    await eventually(() => reconnected.node.status().appliedIndex === first.node.status().appliedIndex);
    assert.ok(reconnected.node.status().snapshotIndex > 0);
  });

  withCluster(
    'a node that is deposed while claiming the database does not remove a live worker when it becomes leader again',
    async (fixture) => {
      const first = await fixture.leader();
      await fixture.joined(first, 'w1');
      await eventually(() => first.coordinator.status().outbox === 0);
      // Block the next leader in `claimCluster`, and transfer leadership away while that call is blocked.
      const release = fixture.store.holdClaims();
      await fixture.handOver(first);
      const held = await fixture.leader([first.name]);
      await eventually(() => fixture.store.claimsHeld === 1);
      await fixture.handOver(held, first.name);
      release();
      await eventually(() => first.node.status().state === 'Leader');
      await pause(200);
      // Make the deposed node leader again and register a new worker. A liveness timer left over from the node's
      // earlier term would see no heartbeats from the new worker and would remove the worker.
      await fixture.handOver(first, held.name);
      const again = await fixture.leader([first.name]);
      const worker = fixture.worker(again, 'w2');
      await whenServing(() => worker.register({ slots: 2 }));
      await worker.join(2);
      await pause(1_500);
      assert.equal(worker.streamEnd, undefined, 'the worker was not removed by a leftover timer');
      const row = fixture.submit();
      const { lease } = await worker.assignment();
      await worker.complete(lease, proofs.proof, proofs.signals);
      await eventually(() => row.status === 'completed');
    },
  );

  withCluster(
    'a node recovered after the loss of a majority keeps its leases and takes over the database',
    async (fixture) => {
      const { first, row, lease } = await fixture.leasedTask();
      await eventually(() => row.status === 'assigned');
      await eventually(
        () => fixture.members.get('c2')?.node.status().appliedIndex === first.node.status().appliedIndex,
      );
      const lost = fixture.store.cluster?.clusterId;
      for (const name of ['c1', 'c2', 'c3']) await fixture.stop(name);
      const recovered = await recoverDirectory({ dir: fixture.dataDir('c2'), consent: true });
      fixture.forgetHistory();
      const alone = await fixture.run('c2', { peers: [] });
      const reconnected = fixture.worker(alone, 'w1');
      const { keep } = await whenServing(() => reconnected.register({ heldLeases: [lease] }));
      assert.deepEqual(keep, [lease]);
      await reconnected.complete(lease, proofs.proof, proofs.signals);
      await eventually(() => row.status === 'completed');
      assert.deepEqual([fixture.store.cluster?.clusterId, fixture.store.cluster?.generation], [recovered.clusterId, 2]);
      assert.equal(recovered.oldClusterId, lost);
    },
  );

  withCluster(
    'a new leader gives inherited leases a full timeout before expiring them',
    async (fixture) => {
      const { first, worker, row, lease } = await fixture.leasedTask();
      worker.held = [lease];
      fixture.network.isolate(first.name);
      let beforeElectionMs = performance.now();
      await eventually(() => {
        const isElected = [...fixture.members.values()].some(
          (other) => other !== first && other.node.status().state === 'Leader',
        );
        if (!isElected) beforeElectionMs = performance.now();
        return isElected;
      });
      const next = await fixture.leader([first.name]);
      await eventually(() => row.history.includes('pending'));
      assert.ok(
        performance.now() - beforeElectionMs >= SHORT_HEARTBEAT['coordinator.heartbeat_timeout'],
        'the lease expired early',
      );
      await eventually(() => next.coordinator.status().workers.total === 0);
    },
    SHORT_HEARTBEAT,
  );
});

// This test runs alone, because the clusters of other tests could stall the event loop until the leadership transfer
// times out.
describe('shutdown', () => {
  withCluster('a leader that shuts down transfers leadership and redirects its workers', async (fixture) => {
    const first = await fixture.leader();
    const worker = await fixture.joined(first, 'w1');
    // An assignment shows that the leader has opened the task stream. A stream that opens during shutdown is rejected.
    fixture.submit();
    await worker.assignment();
    await fixture.stop(first.name);
    await worker.until(() => worker.streamEnd !== undefined);
    const { code, leaderGrpcAddress } = worker.streamEnd as RemoteError;
    const next = await fixture.leader();
    assert.deepEqual([code, leaderGrpcAddress], ['not_leader', `127.0.0.1:${next.coordinator.grpcPort}`]);
  });
});

const DAY_MS = 86_400_000;

describe('clock skew', () => {
  withCluster(
    'a log entry with a timestamp one day ahead neither delays retries nor puts task times in the future',
    async (fixture) => {
      const leader = await fixture.leader();
      const ahead = new Replica({ log: leader.node, now: () => Date.now() + DAY_MS, logger: silentLogger });
      ahead.state.version = leader.coordinator.status().stateVersion;
      await ahead.propose({ kind: 'outbox_refilled' });
      const row = fixture.submit();
      const worker = await fixture.joined(leader, 'w1');
      const { lease } = await worker.assignment();
      await worker.fail(lease, 'prover_crashed');
      await eventually(() => row.notBeforeMs !== null);
      assert.ok((row.notBeforeMs ?? 0) < Date.now() + DAY_MS / 24, 'the retry time excludes the skew');
      const again = await worker.assignment(1);
      assert.deepEqual([again.lease.taskId, again.lease.attempt], [row.id, 2]);
      await worker.start(again.lease);
      await eventually(() => row.startedAtMs !== null);
      assert.ok((row.startedAtMs ?? 0) < Date.now() + DAY_MS / 24, 'the start time excludes the skew');
    },
  );
});

/** Cap on the worker's retry delay. */
const BACKOFF_MS = 40;
/**
 * Duration of the period without a leader, chosen to exceed both the election timeout and the worker heartbeat timeout.
 */
const LEADERLESS_MS = 3 * TIMEOUT_MS;

/** Starts a real worker whose prover withholds each proof until `wait` resolves. */
function startGatedWorker(fixture: ClusterFixture, wait: () => Promise<void>): Promise<Worker> {
  const prover: Prover = new Proxy(proofs.verifier, {
    get: (target, key) => {
      const value: unknown = Reflect.get(target, key, target);
      if (typeof value !== 'function') return value;
      if (key === 'close') return async () => {};
      return key === 'proveMerkle'
        ? async (...args: Parameters<Prover['proveMerkle']>) => {
            const result = await target.proveMerkle(...args);
            await wait();
            return result;
          }
        : value.bind(target);
    },
  });
  return startWorker({
    id: 'w1',
    coordinatorAddresses: [...fixture.members.values()].map(({ coordinator }) => `127.0.0.1:${coordinator.grpcPort}`),
    prover,
    artifacts: memoryArtifacts(),
    softwareVersion: VERSION,
    backoff: { initialMs: 5, capMs: BACKOFF_MS },
    'worker.drain_timeout': 1_000,
    flushMs: 1_000,
    logger: silentLogger,
  });
}

describe('a proof finished while the cluster has no leader', () => {
  withCluster(
    'the next leader accepts a proof that was finished while there was no leader, without retrying the task',
    async (fixture) => {
      const finished = gate();
      const proving = await startGatedWorker(fixture, () => finished.wait());
      try {
        const tree = await MerkleTree.build({ leaves: LEAVES, depth: DEPTH, threads: 0 });
        const row = fixture.submit(merkleTask(tree.path(1), 0n));
        await eventually(() => row.status === 'in_progress');
        for (const name of fixture.members.keys()) fixture.network.isolate(name);
        await eventually(() => [...fixture.members.values()].every(({ node }) => node.status().state !== 'Leader'));
        finished.open();
        await pause(LEADERLESS_MS);
        assert.equal(row.status, 'in_progress', 'the proof cannot be accepted without a leader');
        fixture.network.heal();
        await eventually(() => row.status === 'completed');
        assert.equal(row.attempt, 1);
        assert.equal(row.history.filter((status) => status === 'completed').length, 1);
      } finally {
        finished.open();
        await proving.abort();
      }
    },
    SHORT_HEARTBEAT,
  );
});
