/**
 * Smoke test with real components and one leader failover. A gateway, three coordinators and a worker run in this
 * process and use a real PostgreSQL server.
 */

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Client, type ClusterStatus, createClient } from '../../src/client/index.ts';
import { VERSION } from '../../src/common/index.ts';
import { silentLogger as logger } from '../../src/common/logging/index.ts';
import { type Coordinator, type StateEvent, startCoordinator } from '../../src/coordinator/index.ts';
import { startGateway } from '../../src/gateway/index.ts';
import {
  createProver,
  type Groth16Proof,
  openDirectoryArtifacts,
  publishCircuit,
  TreeHasher,
  type VerificationKey,
} from '../../src/prover/internal.ts';
import { grpcTransport, openRaftNode, type RaftNode } from '../../src/raft/index.ts';
import { openStore } from '../../src/store/index.ts';
import { startWorker } from '../../src/worker/index.ts';
import { encryptionKeys } from '../support/encryption.ts';
import { freePort } from '../support/free-port.ts';
import { gatewayStores } from '../support/gateway-stores.ts';
import { makeMerkleKeys } from '../support/merkle-circuits.ts';
import { startTestPostgres } from '../support/postgres.ts';
import { RAFT_TUNING } from '../support/raft-tuning.ts';
import { closeSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';

const DEPTH = 4;
const HOST = '127.0.0.1';

interface Member {
  readonly coordinator: Coordinator;
  readonly raft: RaftNode<readonly StateEvent[]>;
}

interface TaskResponse {
  readonly task_id: string;
  readonly status: string;
  readonly proof: Groth16Proof;
  readonly public_signals: string[];
}

const cleanUps: (() => Promise<unknown>)[] = [closeSnarkjs];
const members: Member[] = [];
let tasksUrl: string;
let client: Client;
let verificationKey: VerificationKey;

function closeLater<T extends { close(): Promise<void> }>(resource: T): T {
  cleanUps.push(() => resource.close());
  return resource;
}

before(async () => {
  const [postgres, keys] = await Promise.all([startTestPostgres(), makeMerkleKeys(DEPTH)]);
  cleanUps.push(
    () => postgres.stop(),
    () => keys.remove(),
  );
  const connectionString = await postgres.createDatabase();
  const store = closeLater(await openStore({ encryptionKeys, connectionString }));
  const circuit = keys.circuits.get(DEPTH) ?? assert.fail('the circuit was not set up');
  ({ verificationKey } = circuit);
  await publishCircuit(keys.store, store.artifacts, circuit.circuitId);
  const prover = closeLater(await createProver({ backend: 'wasm', threads: 1 }));

  const ports = [await freePort(), await freePort(), await freePort()];
  const peers = ports.map((port, i) => ({ name: `c${i + 1}`, raftAddress: `${HOST}:${port}` }));
  await Promise.all(
    peers.map(async ({ name, raftAddress }) => {
      const nodeStore = closeLater(await openStore({ encryptionKeys, connectionString }));
      let raft: Member['raft'] | undefined;
      const coordinator = await startCoordinator({
        'coordinator.id': name,
        store: nodeStore.scheduling,
        artifacts: nodeStore.artifacts,
        verifier: prover,
        // Only Linux can recognize a worker without a token.
        'coordinator.private_network': process.platform !== 'linux',
        'coordinator.grpc_port': 0,
        'coordinator.http_port': 0,
        logger,
        openLog: async ({ clientAddress, stateVersion }) => {
          raft = await openRaftNode<readonly StateEvent[]>({
            ...RAFT_TUNING,
            dir: join(keys.dir, name),
            name,
            raftAddress,
            clientAddress,
            hostVersion: stateVersion,
            bootstrap: name === 'c1',
            peers,
            connect: grpcTransport({ listen: raftAddress, security: { mode: 'insecure' }, logger }),
            promoteAfterActiveMs: 100,
            freeBytesMin: 0,
            logger,
            onFatal: assert.ifError,
          });
          return raft;
        },
      });
      members.push({ coordinator: closeLater(coordinator), raft: raft ?? assert.fail('the log was not opened') });
    }),
  );

  const gateway = closeLater(
    await startGateway({
      'server.port': 0,
      ...gatewayStores(store),
      hasher: closeLater(await TreeHasher.create({ threads: 0 })),
      authentication: { mode: 'none' },
      'circuits.allow_single_party_keys': true,
      'zkp.merkle_tree_depth': DEPTH,
      logger,
    }),
  );
  tasksUrl = `http://${HOST}:${gateway.port}/api/v1/tasks`;
  client = createClient({ url: gateway.url });
  const worker = await startWorker({
    id: 'w1',
    coordinatorAddresses: members.map(({ coordinator }) => `${HOST}:${coordinator.grpcPort}`),
    prover,
    artifacts: await openDirectoryArtifacts(join(keys.dir, 'worker-cache')),
    // The worker still downloads the circuit, but skips the slow validation of the circuit's proving key.
    loadCircuit: async () => circuit,
    softwareVersion: VERSION,
    backoff: { initialMs: 20, capMs: 200 },
    logger,
  });
  cleanUps.push(() => worker.abort());
});

after(async () => {
  for (const cleanUp of cleanUps.reverse()) await cleanUp();
});

/**
 * Submits a task over HTTP, waits for the task to finish, and checks with snarkjs that the proof is bound to
 * `externalHash`.
 */
async function proveAndVerify(externalHash: string): Promise<void> {
  const response = await fetch(`${tasksUrl}/merkle`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ leaves: ['11', '22', '33'], leaf_index: 1, external_hash: externalHash }),
  });
  let task = (await response.json()) as TaskResponse;
  assert.equal(response.status, 202, JSON.stringify(task));
  do {
    task = (await (await fetch(`${tasksUrl}/${task.task_id}?wait=20s`)).json()) as TaskResponse;
  } while (['pending', 'assigned', 'in_progress'].includes(task.status));
  assert.equal(task.status, 'completed', JSON.stringify(task));
  assert.equal(task.public_signals[1], externalHash);
  assert.equal(await snarkjsVerify(verificationKey, task.public_signals, task.proof), true);
}

/** Waits until all three members are voters, so that the cluster can survive a failure, and returns the leader. */
async function leaderOfFullCluster(): Promise<Member> {
  for (; ; await sleep(20)) {
    const leader = members.find(({ raft }) => raft.status().state === 'Leader');
    if (leader !== undefined && members.every(({ raft }) => raft.confState?.voters.length === 3)) return leader;
  }
}

async function statusWhen(condition: (status: ClusterStatus) => boolean): Promise<ClusterStatus> {
  for (; ; await sleep(150)) {
    const status = await client.clusterStatus();
    if (condition(status)) return status;
  }
}

test('a task submitted over HTTP completes with a proof that snarkjs verifies', async () => {
  await proveAndVerify('1');
});

test('after the leader fails, the worker finds the new leader and proves another task', async () => {
  const leader = await leaderOfFullCluster();
  const { term } = leader.raft.status();
  // Closing the Raft node first prevents a leadership transfer, so the followers must hold an election.
  await leader.raft.close();
  await leader.coordinator.close();
  await proveAndVerify('2');
  assert.ok(
    members.some(({ raft }) => raft.status().term > term),
    'a new leader was elected',
  );
});

test('the gateway reports the new leader and the worker, and the leader applies a drain and a release', async () => {
  const isLeader = (name: string | null) =>
    members.some(({ raft }) => raft.status().nodeId === name && raft.status().state === 'Leader');
  const status = await statusWhen(({ leader, workers }) => isLeader(leader) && workers[0]?.speed != null);
  assert.equal(status.members.length, 3);
  assert.deepEqual([status.workers[0]?.backends, status.workers[0]?.speed?.circuit_id], [['wasm'], 'merkle-4']);
  for (const drained of [true, false]) {
    const changed = await (drained ? client.drainWorker('w1') : client.releaseWorker('w1'));
    assert.equal(changed.unschedulable_reason, drained ? 'drained' : null);
    assert.equal(
      (await client.clusterStatus()).workers[0]?.drained,
      drained,
      'the status must show the change at once',
    );
  }
  await assert.rejects(client.drainWorker('w2'), { code: 'worker_not_found' });
});
