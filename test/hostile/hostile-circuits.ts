/**
 * Defines tests that run hostile circuits, inputs and workers against a real gateway, coordinator, database and two
 * honest workers. All zkraft services run in this process.
 */

import assert from 'node:assert/strict';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, afterEach, before, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import {
  type BatchResult,
  type CircuitBatchRequest,
  type CircuitTaskRequest,
  type Client,
  createClient,
} from '../../src/client/index.ts';
import { sha256Hex, toBytesBE, VERSION } from '../../src/common/index.ts';
import { silentLogger as logger } from '../../src/common/logging/index.ts';
import type { Lease } from '../../src/common/rpc/index.ts';
import { type Coordinator, startCoordinator } from '../../src/coordinator/index.ts';
import { startGateway } from '../../src/gateway/index.ts';
import {
  createProver,
  openDirectoryArtifacts,
  proofToBytes,
  TreeHasher,
  validateCircuit,
} from '../../src/prover/internal.ts';
import { openStore, type Store } from '../../src/store/index.ts';
import { startWorker } from '../../src/worker/index.ts';
import { FakeWorker } from '../coordinator/fake-worker.ts';
import { TEST_TIMINGS } from '../coordinator/fixture.ts';
import { cachedCompile, cachedSetup } from '../support/compiled-circuits.ts';
import { encryptionKeys } from '../support/encryption.ts';
import { gatewayStores } from '../support/gateway-stores.ts';
import {
  BENIGN_INPUT,
  type Behaviour,
  hostileCircuit,
  TRIGGER_INPUT,
  UNSATISFIABLE_INPUT,
} from '../support/hostile-calculators.ts';
import { until } from '../support/polling.ts';
import { startTestPostgres } from '../support/postgres.ts';
import { MemoryLog } from '../support/single-node-log.ts';

const HOST = '127.0.0.1';
const HONEST_WORKERS = ['w1', 'w2'];
const cleanUps: (() => Promise<unknown>)[] = [];
let store: Store;
let coordinator: Coordinator;
let alice: Client;
let mallory: Client;
/** Number of invalid proofs that the tests' scripted workers have submitted. */
let forgeries = 0;

function closeLater<T extends { close(): Promise<void> }>(resource: T): T {
  cleanUps.push(() => resource.close());
  return resource;
}

async function startNetwork(): Promise<void> {
  const postgres = await startTestPostgres();
  const dir = await mkdtemp(join(tmpdir(), 'zkraft-hostile-circuits-'));
  cleanUps.push(
    () => postgres.stop(),
    () => rm(dir, { recursive: true, force: true }),
  );
  store = closeLater(await openStore({ encryptionKeys, connectionString: await postgres.createDatabase() }));
  const { artifacts, trees, uploads } = store;
  const verifier = closeLater(await createProver({ backend: 'wasm', threads: 0 }));
  const ports = { 'coordinator.grpc_port': 0, 'coordinator.http_port': 0 };
  const timings = {
    ...TEST_TIMINGS,
    'coordinator.poll_interval': 500,
    heartbeatIntervalMs: 5_000,
    'coordinator.cleanup_interval': 60_000,
  };
  const openLog = new MemoryLog().open(`${HOST}:1`);
  coordinator = closeLater(
    await startCoordinator({
      'coordinator.id': 'c1',
      store: store.scheduling,
      artifacts,
      verifier,
      openLog,
      logger,
      ...ports,
      ...timings,
    }),
  );
  const gateway = closeLater(
    await startGateway({
      'server.port': 0,
      ...gatewayStores(store),
      artifacts,
      trees,
      uploads,
      logger,
      hasher: closeLater(await TreeHasher.create({ threads: 0 })),
      authentication: { mode: 'keys', keys: ['alice', 'mallory'].map((name) => ({ name, sha256: sha256Hex(name) })) },
      'rate_limit.enabled': false,
      'circuits.allow_single_party_keys': true,
      validate: async (options) => {
        const valid = await validateCircuit(options);
        return options.circuitId === 'huge' ? { ...valid, cost: { ...valid.cost, keyBytes: 2 ** 41 } } : valid;
      },
    }),
  );
  const url = `http://${HOST}:${gateway.port}`;
  alice = createClient({ url, apiKey: 'alice' });
  mallory = createClient({ url, apiKey: 'mallory' });
  for (const id of HONEST_WORKERS) {
    const worker = await startWorker({
      id,
      coordinatorAddresses: [`${HOST}:${coordinator.grpcPort}`],
      prover: closeLater(await createProver({ backend: 'wasm', threads: 1, hasSpareThread: true })),
      artifacts: await openDirectoryArtifacts(join(dir, id)),
      memoryBytes: 2 ** 30,
      softwareVersion: VERSION,
      logger,
    });
    cleanUps.push(() => worker.abort());
    while (!worker.state().connected) await sleep(20);
  }
  await register(alice, 'honest');
}

async function register(client: Client, behaviour: Behaviour, circuitId: string = behaviour): Promise<void> {
  const { zkey, wasm } = await hostileCircuit(behaviour);
  await client.addCircuit({ circuit_id: circuitId, zkey, wasm, ...(behaviour === 'loop' && { timeout: '1s' }) });
}

async function prove(client: Client, request: CircuitTaskRequest | CircuitBatchRequest) {
  return await client.waitForTask((await client.submitProof({ ...request, fresh: true })).task_id);
}

async function proveHonestTask() {
  const task = await prove(alice, { circuit_id: 'honest', input: BENIGN_INPUT });
  assert.deepEqual(task.public_signals, ['42', '6'], task.error);
  return task;
}

/** Submits a batch as Mallory, asserts that Alice's concurrent task succeeds, and returns the batch results. */
async function attack(circuitId: string, inputs: readonly (typeof BENIGN_INPUT)[]): Promise<BatchResult[]> {
  const { task_id: taskId } = await mallory.submitProof({ circuit_id: circuitId, inputs });
  await proveHonestTask();
  const results: BatchResult[] = [];
  for await (const result of mallory.batchResults(taskId)) results.push(result);
  assert.equal(results.length, inputs.length);
  return results;
}

/**
 * Runs one task as Alice for each callback in `reports`. A scripted worker receives each task first, and the callback
 * sends that worker's false report. The worker holds all leases before its first report, since its lies can eject it.
 */
async function runWithLiar(reports: readonly ((liar: FakeWorker, lease: Lease) => Promise<unknown>)[]): Promise<void> {
  const liar = new FakeWorker(coordinator.grpcPort, 'liar');
  cleanUps.push(async () => liar.disconnect());
  for (const workerId of HONEST_WORKERS) await store.workerRequests.send('drain', { workerId });
  await liar.join(reports.length, 1_000, 0, ['circuit']);
  const lie = async (): Promise<void> => {
    await liar.assignment(reports.length - 1);
    for (const workerId of HONEST_WORKERS) await store.workerRequests.send('release', { workerId });
    for (const [i, report] of reports.entries()) await report(liar, (await liar.assignment(i)).lease);
  };
  await Promise.all([lie(), ...reports.map(proveHonestTask)]);
  await liar.drain();
}

/** Waits until a task has the expected waiting reason. Temporary reasons, such as a download, can come first. */
async function untilWaitingReason(taskId: string, expected: RegExp): Promise<void> {
  await until(async () => {
    const { waiting_reason: waitingReason = '', status } = await mallory.getTask(taskId);
    assert.notEqual(status, 'failed');
    return expected.test(waitingReason);
  }, `the waiting reason matches ${expected}`);
}

const FAULT_CODES = {
  loop: 'witness_timeout',
  memory: 'witness_memory_exceeded',
  'change-public-input': 'public_inputs_changed',
  'wrong-witness': 'self_check_failed',
} as const;

export function hostileCircuitTests(size: 'small' | 'full'): void {
  before(startNetwork);
  after(async () => {
    for (const cleanUp of cleanUps.reverse()) await cleanUp();
  });
  afterEach(async () => {
    const metrics = await (await fetch(`http://${HOST}:${coordinator.httpPort}/metrics`)).text();
    const [, invalidProofs] = /^\w*coordinator_bad_proofs_total\S* (\d+)$/m.exec(metrics) ?? [];
    assert.equal(Number(invalidProofs), forgeries, 'no proof from an honest worker counts towards quarantine');
  });

  test("while every thread runs an endless calculator, another owner's task is proved in a spare slot", async () => {
    const { zkey, wasm } = await hostileCircuit('loop');
    await mallory.addCircuit({ circuit_id: 'endless', zkey, wasm, timeout: '2m' });
    const request = { circuit_id: 'endless', input: TRIGGER_INPUT, fresh: true };
    const ids = await Promise.all(HONEST_WORKERS.map(async () => (await mallory.submitProof(request)).task_id));
    for (const id of ids) while ((await mallory.getTask(id)).status !== 'in_progress') await sleep(50);
    assert.equal((await proveHonestTask()).attempt, 1);
    for (const id of ids) {
      await mallory.cancelTask(id);
      await mallory.waitForTask(id);
      const { events = [] } = (await store.tasks.taskHistory(id)) ?? {};
      assert.deepEqual(
        events.map(({ kind }) => kind),
        ['assigned', 'started', 'cancelled'],
      );
    }
  });

  test('a witness calculator cannot retain the input of an earlier task', async () => {
    await register(mallory, 'retain');
    const results = await attack(
      'retain',
      [0, 1, 2, 3].flatMap(() => [BENIGN_INPUT, TRIGGER_INPUT]),
    );
    for (const [i, { public_signals: publicSignals }] of results.entries())
      assert.equal(publicSignals?.[0], i % 2 ? '3996' : '42');
  });

  test('an unsatisfiable input fails with an error that names the circom template and line, and does not suspend the circuit', async () => {
    await register(mallory, 'retain');
    for (const { fault, error } of await attack(
      'retain',
      new Array(size === 'full' ? 1_000 : 20).fill(UNSATISFIABLE_INPUT),
    )) {
      assert.equal(fault, 'input');
      assert.match(error ?? '', /template Product, line 4/);
    }
    assert.equal((await mallory.getCircuit('retain')).status, 'ready');
  });

  test('an unknown input is rejected, and a wrong expected signal is an input fault that two workers confirm', async () => {
    await assert.rejects(alice.submitProof({ circuit_id: 'honest', input: { a: '6', c: '7' } }), { field: 'input.c' });
    const request = { circuit_id: 'honest', input: BENIGN_INPUT, expected_public_signals: ['43', null] };
    const { fault, attempt, error } = await prove(alice, request);
    assert.deepEqual([fault, attempt], ['input', 2]);
    assert.match(error ?? '', /public signal 0/);
  });

  for (const behaviour of Object.keys(FAULT_CODES) as (keyof typeof FAULT_CODES)[]) {
    if (size === 'small' && behaviour === 'wrong-witness') continue;
    test(`a calculator with the behaviour "${behaviour}" causes a circuit fault and fails no other owner's task`, async () => {
      await register(mallory, behaviour);
      const [result] = await attack(behaviour, [TRIGGER_INPUT]);
      assert.deepEqual([result?.code, result?.fault], [FAULT_CODES[behaviour], 'circuit']);
    });
  }

  test('a broken circuit is suspended and can be resumed, and a waiting batch reports the suspension', async () => {
    const circuitId = size === 'full' ? 'loop' : 'change-public-input';
    await register(mallory, circuitId);
    const { task_id: taskId } = await mallory.submitProof({
      circuit_id: circuitId,
      inputs: new Array(200).fill(TRIGGER_INPUT),
    });
    await untilWaitingReason(taskId, /suspended: 3 consecutive tasks/);
    await proveHonestTask();
    await mallory.cancelTask(taskId);
    assert.equal((await mallory.waitForTask(taskId)).fault, 'circuit');
    await mallory.resumeCircuit(circuitId);
    assert.equal((await prove(mallory, { circuit_id: circuitId, input: BENIGN_INPUT })).status, 'completed');
  });

  test('a task that is too large for every worker reports the required memory as its waiting reason', async () => {
    await register(mallory, 'honest', 'huge');
    const { task_id: taskId } = await mallory.submitProof({ circuit_id: 'huge', input: BENIGN_INPUT });
    await untilWaitingReason(taskId, /needs \d+ MiB of memory, but the largest worker offers 1024 MiB/);
    await proveHonestTask();
  });

  test('the leader rejects a replayed proof that was generated for different public inputs', async () => {
    const { proof = assert.fail('no proof') } = await prove(alice, { circuit_id: 'honest', input: { a: '7', b: '6' } });
    const replay = (a: bigint) => (liar: FakeWorker, lease: Lease) =>
      assert.rejects(liar.complete(lease, proofToBytes(proof), [42n, a].map(toBytesBE)), { code: 'proof_invalid' });
    forgeries += 2;
    await runWithLiar([replay(7n), replay(6n)]);
  });

  test('false fault reports from one worker neither fail a task nor suspend a circuit, whatever the fault class', async () => {
    const codes = [...Object.values(FAULT_CODES), 'unsatisfied_constraint', 'prover_crashed', 'download_failed'];
    await runWithLiar(codes.map((code) => (liar, lease) => liar.fail(lease, code)));
    assert.equal((await alice.getCircuit('honest')).status, 'ready');
  });

  if (size === 'small') return;
  for (const outputs of [0, 1_024]) {
    test(`the network proves a batch that has almost 1 MiB of input and ${outputs} public signals per proof`, async () => {
      const text = `pragma circom 2.1.6;
        template Wide() {
          signal input x[30000]; signal output out[${outputs}];
          x[0] * x[1] === 9;
          for (var i = 0; i < ${outputs}; i++) out[i] <== x[i] * x[i];
        }
        component main = Wide();`;
      const { r1cs, wasm } = await cachedCompile({ text });
      const circuitId = `wide-${outputs}`;
      await alice.addCircuit({ circuit_id: circuitId, wasm, zkey: (await cachedSetup(r1cs)).zkey });
      const batch = await prove(alice, {
        circuit_id: circuitId,
        inputs: new Array(4).fill({ x: new Array(30_000).fill('3') }),
      });
      assert.deepEqual([batch.status, batch.attempt], ['completed', 1], batch.error);
      for await (const { public_signals: publicSignals } of alice.batchResults(batch.task_id)) {
        assert.deepEqual(publicSignals, new Array(outputs).fill('9'));
      }
    });
  }
}
