/**
 * A test fixture: one coordinator on free ports, with an in-memory store and Raft log, real circuit keys and a real
 * proof.
 */
import assert from 'node:assert/strict';
import { rm } from 'node:fs/promises';
import { toBytesBE } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { type Coordinator, type CoordinatorOptions, startCoordinator } from '../../src/coordinator/index.ts';
import {
  type ArtifactStore,
  type CircuitCost,
  createProver,
  type Prover,
  proofToBytes,
} from '../../src/prover/internal.ts';
import type { ScheduledVersion } from '../../src/store/index.ts';
import type { MerklePayload } from '../../src/tasks/index.ts';
import { cachedFixture, codeDigest } from '../support/fixture-cache.ts';
import { makeMerkleKeys } from '../support/merkle-circuits.ts';
import { MemoryLog } from '../support/single-node-log.ts';
import { type FakeRow, FakeStore } from './fake-store.ts';
import { FakeWorker } from './fake-worker.ts';

export const DEPTH = 4;
export const LEAVES = [11n, 22n, 33n];

export interface Proofs {
  readonly artifacts: ArtifactStore;
  readonly verifier: Prover;
  readonly circuitDigest: string;
  readonly payload: MerklePayload;
  /**
   * A valid proof. The coordinator accepts it for any leaf of the tree, because the leaf index is not a public signal.
   */
  readonly proof: Uint8Array;
  readonly signals: Uint8Array[];
  close(): Promise<void>;
}

export async function makeProofs(): Promise<Proofs> {
  const keys = await makeMerkleKeys(DEPTH);
  const verifier = await createProver({ backend: 'wasm', threads: 1 });
  const circuit = keys.circuits.get(DEPTH);
  if (circuit === undefined) throw new Error(`no keys were generated for depth ${DEPTH}`);
  const key = [circuit.digest, String(LEAVES), await codeDigest('src/prover/create-prover.ts')];
  const result = await cachedFixture(key, () =>
    verifier.proveMerkle(circuit, { leaves: LEAVES, leafIndex: 1, depth: DEPTH, externalHash: 0n }),
  );
  return {
    artifacts: keys.store,
    verifier,
    circuitDigest: circuit.digest,
    payload: { kind: 'merkle', root: String(result.publicSignals[0]), externalHash: '0' },
    proof: proofToBytes(result.proof),
    signals: result.publicSignals.map((signal) => toBytesBE(BigInt(signal))),
    close: async () => {
      await verifier.close();
      await rm(keys.dir, { recursive: true, force: true });
    },
  };
}

/**
 * Default test timings. Polls and retries are fast, while the heartbeat and delivery timeouts are too long to expire
 * during a test.
 */
export const TEST_TIMINGS = {
  'coordinator.poll_interval': 40,
  'coordinator.heartbeat_timeout': 3_600_000,
  heartbeatIntervalMs: 100,
  reassignTimeoutMs: 3_600_000,
  deliveryTimeoutMs: 3_600_000,
  'coordinator.cleanup_interval': 200,
  backoffBaseMs: 20,
  backoffCapMs: 60,
} as const;

/** Options for tests in which a silent worker or an unrenewed lease must expire. */
export const SHORT_HEARTBEAT = { 'coordinator.heartbeat_timeout': 1_500 } as const;

export class CoordinatorFixture {
  readonly proofs: Proofs;
  readonly store: FakeStore;
  readonly log = new MemoryLog();
  readonly workers: FakeWorker[] = [];
  readonly #options: Partial<CoordinatorOptions>;
  #coordinator: Coordinator | undefined;

  static async start(proofs: Proofs, options: Partial<CoordinatorOptions> = {}): Promise<CoordinatorFixture> {
    const fixture = new CoordinatorFixture(proofs, options);
    await fixture.startCoordinator();
    return fixture;
  }

  constructor(proofs: Proofs, options: Partial<CoordinatorOptions>) {
    this.proofs = proofs;
    this.store = new FakeStore(proofs.artifacts);
    this.#options = options;
  }

  get coordinator(): Coordinator {
    if (this.#coordinator === undefined) throw new Error('the coordinator has not been started');
    return this.#coordinator;
  }

  async startCoordinator(options: Partial<CoordinatorOptions> = {}): Promise<Coordinator> {
    this.#coordinator = await startCoordinator({
      'coordinator.id': 'c1',
      store: this.store,
      artifacts: this.proofs.artifacts,
      verifier: this.proofs.verifier,
      openLog: this.log.open('127.0.0.1:1'),
      'coordinator.grpc_port': 0,
      'coordinator.http_port': 0,
      logger: silentLogger,
      ...TEST_TIMINGS,
      ...this.#options,
      ...options,
    });
    return this.#coordinator;
  }

  /** Restarts the coordinator on new ports, keeping its Raft log and store. */
  async restart(): Promise<void> {
    await this.coordinator.close();
    await this.startCoordinator();
  }

  async worker(id: string, slots = 2): Promise<FakeWorker> {
    const worker = this.client(id);
    return await worker.join(slots);
  }

  /**
   * Connects a worker and lets it send its first proof, after which it receives chunks. No other task may be pending. The
   * proof has its own owner and circuit version, so the worker's speed for the test's circuit stays unknown.
   */
  async provenWorker(id: string, slots = 1, chunkMax = 128): Promise<FakeWorker> {
    const { digest } = await this.putVersion({}, 'e'.repeat(64));
    const row = this.submit({ owner: 'first', circuitDigest: digest });
    const worker = await this.client(id).join(slots, 50, chunkMax);
    await worker.complete((await worker.assignment()).lease, this.proofs.proof, this.proofs.signals);
    await this.until(() => row.status === 'completed');
    worker.assignments.length = 0;
    return worker;
  }

  /** Changes the cost of the fixture's circuit, or of a copy with another digest. */
  async putVersion(cost: Partial<CircuitCost>, digest = this.proofs.circuitDigest): Promise<ScheduledVersion> {
    const [original = assert.fail()] = (await this.store.circuitVersions([this.proofs.circuitDigest])).values();
    const version = { ...original, digest, cost: { ...original.cost, ...cost } };
    this.store.versions.set(digest, version);
    return version;
  }

  /** Creates a worker client without registering it. */
  client(id: string, token?: string, key?: string | null): FakeWorker {
    const worker = new FakeWorker(this.coordinator.grpcPort, id, token, key);
    this.workers.push(worker);
    return worker;
  }

  submit(fields: Partial<FakeRow> = {}): FakeRow {
    const { circuitDigest, payload } = this.proofs;
    return this.store.insert({ circuitDigest, payload, ...fields });
  }

  /** Polls until `condition` is true. The timeout only guards against a hung test. */
  async until(condition: () => boolean, timeoutMs = 60_000): Promise<void> {
    const deadline = Date.now() + timeoutMs;
    while (!condition()) {
      if (Date.now() > deadline) throw new Error(`timed out waiting for: ${condition}`);
      await new Promise((resolve) => setTimeout(resolve, 10));
    }
  }

  async http(path: string): Promise<{ status: number; body: Record<string, unknown>; text: string }> {
    const response = await fetch(`http://127.0.0.1:${this.coordinator.httpPort}${path}`);
    const text = await response.text();
    const json = response.headers.get('content-type')?.includes('json') === true;
    return { status: response.status, text, body: json ? (JSON.parse(text) as Record<string, unknown>) : {} };
  }

  async close(): Promise<void> {
    for (const worker of this.workers) worker.disconnect();
    await this.#coordinator?.close();
  }
}

export const digestBytes = (hex: string): Uint8Array => Uint8Array.from(Buffer.from(hex, 'hex'));
