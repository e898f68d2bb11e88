/**
 * A test fixture: three coordinators in one process, with a partitionable Raft network and a shared in-memory store.
 */

import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { sha256Hex } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import {
  type Coordinator,
  type CoordinatorOptions,
  type StateEvent,
  type StateVersions,
  startCoordinator,
} from '../../src/coordinator/index.ts';
import { type ListedPeer, openRaftNode, type RaftNode, type StateMachine } from '../../src/raft/index.ts';
import { eventually } from '../raft/node/cluster-fixture.ts';
import { LocalNetwork } from '../raft/node/local-network.ts';
import { memoryDirectory } from '../support/memory-directory.ts';
import { RAFT_TUNING } from '../support/raft-tuning.ts';
import { type FakeRow, FakeStore } from './fake-store.ts';
import { FakeWorker } from './fake-worker.ts';
import { type Proofs, TEST_TIMINGS } from './fixture.ts';

type Result = readonly StateEvent[];

/** Raft election timeout. A much shorter timeout causes spurious elections on a loaded machine. */
export const TIMEOUT_MS = 800;
const NAMES = ['c1', 'c2', 'c3'] as const;
/** Maximum number of state hashes kept, one per log index. The fixture compares these hashes between nodes. */
const INDEXES_MAX = 5_000;

interface NodeOptions {
  readonly peers?: readonly ListedPeer[];
  readonly heartbeatTimeoutMs?: number;
  readonly electionTimeoutMs?: number;
  /** State machine versions that the node supports. Set this to simulate another release. */
  readonly versions?: StateVersions;
}

export interface ClusterNode {
  readonly name: string;
  readonly coordinator: Coordinator;
  readonly node: RaftNode<Result>;
}

export class ClusterFixture {
  readonly network = new LocalNetwork();
  readonly store: FakeStore;
  readonly workers: FakeWorker[] = [];
  readonly members = new Map<string, ClusterNode>();
  readonly proofs: Proofs;
  /** Descriptions of state divergence between nodes and of fatal node errors. */
  readonly differences: string[] = [];
  /** Nodes that started a database write while they were not leader. */
  readonly wroteWithoutLeading: string[] = [];
  readonly #root = memoryDirectory('zkraft-cluster-');
  readonly #options: Partial<CoordinatorOptions>;
  readonly #hashes = new Map<number, string>();
  readonly #machines = new Map<string, StateMachine<Result>>();
  readonly #held = new Map<string, { waiting: number; readonly released: Promise<void> }>();

  static async start(
    proofs: Proofs,
    options: Partial<CoordinatorOptions> = {},
    nodeOptions: NodeOptions = {},
  ): Promise<ClusterFixture> {
    const fixture = new ClusterFixture(proofs, options);
    await Promise.all(NAMES.map((name) => fixture.run(name, nodeOptions)));
    // The first node bootstraps the cluster and adds the others automatically.
    await eventually(() =>
      [...fixture.members.values()].every(({ node }) => node.confState?.voters.length === NAMES.length),
    );
    return fixture;
  }

  constructor(proofs: Proofs, options: Partial<CoordinatorOptions>) {
    this.proofs = proofs;
    this.store = new FakeStore(proofs.artifacts);
    this.#options = options;
  }

  dataDir(name: string): string {
    return join(this.#root, name);
  }

  /** Returns a snapshot of a node's current state, as JSON. */
  latestState(name: string): string {
    return bytesOf(this.#machines.get(name)?.snapshot() ?? []).toString();
  }

  /** Discards the recorded state hashes, because a recovered cluster reuses log indices. */
  forgetHistory(): void {
    this.#hashes.clear();
  }

  /** Starts a node, reusing its data directory if it has run before. */
  async run(name: string, { versions, ...more }: NodeOptions = {}): Promise<ClusterNode> {
    let node: RaftNode<Result> | undefined;
    const coordinator = await startCoordinator({
      'coordinator.id': name,
      store: this.#watchedStore(name, () => node),
      artifacts: this.proofs.artifacts,
      verifier: this.proofs.verifier,
      'coordinator.grpc_port': 0,
      'coordinator.http_port': 0,
      logger: silentLogger,
      ...TEST_TIMINGS,
      ...this.#options,
      ...(versions !== undefined && { versions }),
      openLog: async ({ clientAddress, stateVersion, logger }) => {
        node = await openRaftNode<Result>({
          ...RAFT_TUNING,
          dir: this.dataDir(name),
          name,
          raftAddress: name,
          clientAddress,
          hostVersion: stateVersion,
          bootstrap: name === NAMES[0],
          peers: NAMES.map((peer) => ({ name: peer, raftAddress: peer })),
          connect: this.network.connector(name),
          heartbeatTimeoutMs: TIMEOUT_MS,
          electionTimeoutMs: TIMEOUT_MS,
          promoteAfterActiveMs: 100,
          snapshotThreshold: 60,
          trailingEntries: 20,
          freeBytesMin: 0,
          logger,
          onFatal: (error) => this.differences.push(`${name} ended: ${error.message}`),
          ...more,
        });
        return this.#compared(name, node);
      },
    });
    if (node === undefined) throw new Error('the coordinator did not open its log');
    const member = { name, coordinator, node };
    this.members.set(name, member);
    return member;
  }

  /** Blocks a node's database writes until `release` is called. */
  holdWrites(name: string): { readonly waiting: () => number; readonly release: () => void } {
    let release = (): void => {};
    const released = new Promise<void>((resolve) => {
      release = resolve;
    });
    const held = { waiting: 0, released };
    this.#held.set(name, held);
    return {
      waiting: () => held.waiting,
      release: () => {
        this.#held.delete(name);
        release();
      },
    };
  }

  /**
   * Waits until a node that is not in `excluded` is the Raft leader. The returned leader might not be serving workers
   * yet.
   */
  async leader(excluded: readonly string[] = []): Promise<ClusterNode> {
    let found: ClusterNode | undefined;
    await eventually(() => {
      const among = [...this.members.values()].filter(({ name }) => !excluded.includes(name));
      found = among.find(({ node }) => node.status().state === 'Leader');
      return found !== undefined;
    });
    return found as ClusterNode;
  }

  /**
   * Transfers leadership to node `name`, or to any follower if `name` is omitted. Retries, because a transfer can time
   * out on a loaded machine.
   */
  async handOver(from: ClusterNode, name?: string): Promise<void> {
    for (let tries = 0; from.node.status().state === 'Leader'; tries += 1) {
      try {
        await from.node.transferLeadership(name);
      } catch (error) {
        if (tries === 20 || (error as { code?: string }).code !== 'transfer_failed') throw error;
      }
    }
  }

  worker(member: ClusterNode, id: string): FakeWorker {
    const worker = new FakeWorker(member.coordinator.grpcPort, id);
    this.workers.push(worker);
    return worker;
  }

  /** Waits until `member` accepts workers as leader, then registers a worker and opens its task stream. */
  async joined(member: ClusterNode, id: string, slots = 2): Promise<FakeWorker> {
    const worker = this.worker(member, id);
    await whenServing(() => worker.register({ slots }));
    return await worker.join(slots);
  }

  submit(fields: Partial<FakeRow> = {}): FakeRow {
    const { circuitDigest, payload } = this.proofs;
    return this.store.insert({ circuitDigest, payload, ...fields });
  }

  /** Submits a task, and returns once the new worker `w1` has acknowledged its lease to the leader `first`. */
  async leasedTask() {
    const first = await this.leader();
    const worker = await this.joined(first, 'w1');
    const row = this.submit();
    const { lease } = await worker.assignment();
    await worker.acknowledge(lease);
    return { first, worker, row, lease };
  }

  async stop(name: string): Promise<void> {
    await this.members.get(name)?.coordinator.close();
    this.members.delete(name);
  }

  async close(): Promise<void> {
    for (const worker of this.workers) worker.disconnect();
    this.network.heal();
    await Promise.all([...this.members.keys()].map((name) => this.stop(name)));
    rmSync(this.#root, { recursive: true, force: true });
  }

  #watchedStore(name: string, node: () => RaftNode<Result> | undefined): FakeStore {
    const { store } = this;
    const project: FakeStore['project'] = async (...args) => {
      const state = node()?.status().state;
      if (state !== 'Leader') this.wroteWithoutLeading.push(`${name}, ${state}`);
      const held = this.#held.get(name);
      if (held !== undefined) {
        held.waiting += 1;
        await held.released;
      }
      return await store.project(...args);
    };
    return new Proxy(store, {
      get: (target, key) => {
        if (key === 'project') return project;
        const value: unknown = Reflect.get(target, key, target);
        return typeof value === 'function' ? value.bind(target) : value;
      },
    });
  }

  /** Wraps a node so that its state at each log index is compared with that of the other nodes. */
  #compared(name: string, node: RaftNode<Result>): RaftNode<Result> {
    const start = (machine: StateMachine<Result>): Promise<void> =>
      node.start({
        apply: (entry) => {
          const result = machine.apply(entry);
          this.#compare(name, entry.index, machine);
          return result;
        },
        snapshot: () => machine.snapshot(),
        restore: (snapshot, index) => this.#restore(name, machine, snapshot, index),
      });
    return new Proxy(node, {
      get: (target, key) => {
        if (key === 'start') return start;
        const value: unknown = Reflect.get(target, key, target);
        return typeof value === 'function' ? value.bind(target) : value;
      },
    });
  }

  *#restore(name: string, machine: StateMachine<Result>, snapshot: Uint8Array, index: number): Generator<void> {
    yield* machine.restore(snapshot, index) ?? [];
    this.#compare(name, index, machine);
  }

  #compare(name: string, index: number, machine: StateMachine<Result>): void {
    this.#machines.set(name, machine);
    const hash = sha256Hex(bytesOf(machine.snapshot()));
    const known = this.#hashes.get(index);
    if (known === undefined && this.#hashes.size < INDEXES_MAX) this.#hashes.set(index, hash);
    if (known !== undefined && known !== hash) this.differences.push(`${name} differs at ${index}`);
  }
}

/** Retries `work` for up to one minute while it fails with `not_leader`. */
export async function whenServing<T>(work: () => Promise<T>): Promise<T> {
  const endMs = performance.now() + 60_000;
  for (;;) {
    try {
      return await work();
    } catch (error) {
      if ((error as { code?: string }).code !== 'not_leader' || performance.now() > endMs) throw error;
      await new Promise((resolve) => setTimeout(resolve, 10));
    }
  }
}

/**
 * Returns a function that defines a test on a new cluster. Afterwards, the test checks that all nodes had the same state at
 * each log index and that only leaders started database writes.
 */
export const clusterTestWith =
  (proofs: Proofs) =>
  (name: string, body: (fixture: ClusterFixture) => Promise<void>, options: Partial<CoordinatorOptions> = {}): void => {
    test(name, async () => {
      const fixture = await ClusterFixture.start(proofs, options);
      try {
        await body(fixture);
        assert.deepEqual(fixture.differences, [], 'all nodes have the same state at the same index');
        assert.deepEqual(fixture.wroteWithoutLeading, [], 'only leaders write to the database');
      } finally {
        await fixture.close();
      }
    });
  };

function bytesOf(snapshot: Uint8Array | Iterable<Uint8Array>): Buffer {
  return Buffer.concat(snapshot instanceof Uint8Array ? [snapshot] : [...snapshot]);
}
