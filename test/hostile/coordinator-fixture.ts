/**
 * A fixture for attack tests. Runs a coordinator process that uses PostgreSQL, an on-disk log and real proofs. Tests
 * submit and read tasks directly through the store.
 */

import assert from 'node:assert/strict';
import { randomBytes, randomUUID } from 'node:crypto';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { toBytesBE } from '../../src/common/index.ts';
import type { Lease, RemoteError } from '../../src/common/rpc/index.ts';
import { createProver, MerkleTree, proofToBytes } from '../../src/prover/internal.ts';
import { openStore, type Store, type SubmittedTask, type TaskRow } from '../../src/store/index.ts';
import { merkleTask } from '../../src/tasks/index.ts';
import { FakeWorker } from '../coordinator/fake-worker.ts';
import { encryptionKeys } from '../support/encryption.ts';
import { makeMerkleKeys } from '../support/merkle-circuits.ts';
import { startTestPostgres } from '../support/postgres.ts';
import { runAttack, startTarget, type Target, type TargetOptions } from './target.ts';

const DEPTH = 4;
const LEAVES = [11n, 22n, 33n];
const OWNER = 'alice';
/** Selects one of the fixture's two external hashes. A proof for one hash does not verify against the other hash. */
export type Purpose = 'login' | 'vote';
const EXTERNAL_HASHES: Readonly<Record<Purpose, bigint>> = { login: 7n, vote: 8n };

export interface ProofData {
  readonly proof: Uint8Array;
  readonly signals: Uint8Array[];
}

export interface CoordinatorFixture {
  readonly target: Target;
  readonly store: Store;
  readonly proofs: Readonly<Record<Purpose, ProofData>>;
  readonly circuitDigest: string;
  /** The digest of the proving key file. */
  readonly zkeyDigest: string;
  submit(purpose?: Purpose): Promise<SubmittedTask>;
  row(task: SubmittedTask): Promise<TaskRow>;
  /** Creates an unregistered `FakeWorker`. */
  worker(id: string, key?: string): FakeWorker;
  /** Starts a worker that completes every assignment with a valid proof. */
  honest(id: string, slots?: number): Promise<HonestWorker>;
  /** Waits until the task is terminal and returns its row. */
  ended(task: SubmittedTask, limitMs?: number): Promise<TaskRow>;
  http(path: string): Promise<{ status: number; text: string }>;
  close(): Promise<void>;
}

export const newKey = (): string => randomBytes(32).toString('hex');

export async function startCoordinatorFixture(
  coordinator: TargetOptions['coordinator'] = {},
): Promise<CoordinatorFixture> {
  const [postgres, keys, prover] = await Promise.all([
    startTestPostgres(),
    makeMerkleKeys(DEPTH),
    createProver({ backend: 'wasm', threads: 1 }),
  ]);
  const circuit = keys.circuits.get(DEPTH);
  const pinned = await keys.store.circuits.find(`merkle-${DEPTH}`);
  if (circuit === undefined || pinned === undefined) throw new Error(`no keys were generated for depth ${DEPTH}`);
  const path = (await MerkleTree.build({ leaves: LEAVES, depth: DEPTH })).path(1);
  const prove = async (externalHash: bigint): Promise<ProofData> => {
    const created = await prover.proveMerkle(circuit, { path, externalHash });
    return {
      proof: proofToBytes(created.proof),
      signals: created.publicSignals.map((signal) => toBytesBE(BigInt(signal))),
    };
  };
  const proofs = { login: await prove(EXTERNAL_HASHES.login), vote: await prove(EXTERNAL_HASHES.vote) };
  await prover.close();
  const connectionString = await postgres.createDatabase();
  const logDir = await mkdtemp(join(tmpdir(), 'zkraft-hostile-log-'));
  const store = await openStore({ encryptionKeys, connectionString });
  const target = await startTarget({
    role: 'coordinator',
    connectionString,
    artifactsDir: keys.dir,
    logDir,
    coordinator: {
      'coordinator.poll_interval': 100,
      'coordinator.heartbeat_timeout': 3_600_000,
      heartbeatIntervalMs: 300,
      backoffBaseMs: 20,
      backoffCapMs: 60,
      ...coordinator,
    },
  });
  const workers: FakeWorker[] = [];
  const honestWorkers: HonestWorker[] = [];
  const worker = (id: string, key?: string): FakeWorker => {
    const created = new FakeWorker(target.ports.grpc ?? 0, id, undefined, key);
    workers.push(created);
    return created;
  };
  const row = async ({ id }: SubmittedTask): Promise<TaskRow> => {
    const found = await store.tasks.find(OWNER, id);
    if (found === undefined) throw new Error(`task ${id} was not found`);
    return found;
  };
  return {
    target,
    store,
    proofs,
    circuitDigest: circuit.digest,
    zkeyDigest: pinned.manifest.files.zkey.digest,
    worker,
    row,
    submit: async (purpose = 'login') => {
      const { task } = await store.tasks.insert({
        owner: OWNER,
        contentHash: randomBytes(32),
        circuitId: `merkle-${DEPTH}`,
        circuitDigest: circuit.digest,
        ...merkleTask(path, EXTERNAL_HASHES[purpose]),
        group: String(path.root),
        priority: 5,
        requestId: randomUUID(),
        fresh: true,
      });
      return task;
    },
    honest: (id, slots = 4) => {
      const honest = new HonestWorker(worker(id, newKey()), proofs);
      honestWorkers.push(honest);
      return honest.join(slots);
    },
    ended: async (task, limitMs = 60_000) => {
      const found = await store.tasks.waitTerminal(OWNER, task.id, limitMs);
      if (!found?.completed_at)
        throw new Error(`timed out waiting for task ${task.id}; its status is ${found?.status}`);
      return found;
    },
    http: async (path) => {
      const response = await fetch(`http://127.0.0.1:${target.ports.http}${path}`);
      return { status: response.status, text: await response.text() };
    },
    close: async () => {
      for (const honest of honestWorkers) honest.stop();
      for (const item of workers) item.disconnect();
      await target.stop();
      await store.close();
      await postgres.stop();
      await keys.remove();
      await rm(logDir, { recursive: true, force: true });
    },
  };
}

/** A worker that responds to each assignment with the matching precomputed proof. */
export class HonestWorker {
  readonly client: FakeWorker;
  readonly #proofs: Readonly<Record<Purpose, ProofData>>;
  /** Error codes of this worker's rejected reports. The list must stay empty during an attack. */
  readonly rejections: string[] = [];
  #next = 0;
  #stopped = false;

  constructor(client: FakeWorker, proofs: Readonly<Record<Purpose, ProofData>>) {
    this.client = client;
    this.#proofs = proofs;
  }

  async join(slots: number): Promise<this> {
    await this.client.join(slots, 300);
    void this.#work();
    return this;
  }

  /** Drains the worker and disconnects it. */
  async leave(): Promise<void> {
    await this.client.drain();
    this.stop();
  }

  stop(): void {
    this.#stopped = true;
    this.client.disconnect();
  }

  async #work(): Promise<void> {
    while (!this.#stopped) {
      await this.client.until(
        () => this.#stopped || this.client.assignments.length > this.#next,
        Number.POSITIVE_INFINITY,
      );
      if (this.#stopped) return;
      const assignment = await this.client.assignment(this.#next);
      this.#next += 1;
      const { lease, items } = assignment;
      const hash = BigInt(JSON.parse(items[0]?.payload ?? '').externalHash);
      const { proof, signals } = this.#proofs[hash === EXTERNAL_HASHES.login ? 'login' : 'vote'];
      this.client.complete(lease, proof, signals).catch((error: { code?: string }) => {
        this.rejections.push(error.code ?? String(error));
      });
    }
  }
}

const LIMITS = { growthBytes: 200 * 1024 * 1024, pauseMs: 100 };
/** Number of concurrent calls in a flood. */
export const CONCURRENCY = 64;

/** Runs an attack while an honest worker keeps completing tasks. */
export async function underAttack(
  fixture: CoordinatorFixture,
  honest: HonestWorker,
  attack: () => Promise<void>,
): Promise<void> {
  const rejectedBefore = honest.rejections.length;
  const proved = async (): Promise<void> => {
    const row = await fixture.ended(await fixture.submit());
    assert.deepEqual([row.status, row.worker_id], ['completed', honest.client.id]);
  };
  await runAttack(fixture.target, LIMITS, proved, attack);
  assert.equal((await fixture.http('/livez')).status, 200);
  assert.deepEqual(honest.rejections.slice(rejectedBefore), []);
}

/**
 * Makes `count` calls, `CONCURRENCY` at a time, and returns the number of calls for each error code. Successful calls
 * are counted under `ok`.
 */
export async function flood(count: number, call: (n: number) => Promise<unknown>): Promise<Record<string, number>> {
  const responses: Record<string, number> = {};
  let next = 0;
  const sender = async (): Promise<void> => {
    while (next < count) {
      const code = await call(next++).then(
        () => 'ok',
        (error: RemoteError) => error.code,
      );
      responses[code] = (responses[code] ?? 0) + 1;
    }
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, sender));
  return responses;
}

/** Returns a lease that was never granted. */
export const forgedLease = (n: number, workerId: string): Lease => ({
  taskId: `00000000-0000-4000-8000-${String(n).padStart(12, '0')}`,
  workerId,
  attempt: 1,
  epoch: BigInt(n),
});
