/**
 * Runs the production scheduler and state machine on a virtual clock. The database, Raft and the workers are simulated:
 * queries and commits take no time, and each proof takes a fixed time.
 */
import { silentLogger } from '../../src/common/logging/index.ts';
import { WORKER_PROTOCOL } from '../../src/common/rpc/index.ts';
import { createMetrics } from '../../src/coordinator/metrics.ts';
import {
  createPolicy,
  EvictedTasks,
  Fleet,
  Heap,
  Scheduler,
  WorkerSpeeds,
} from '../../src/coordinator/scheduler/index.ts';
import {
  apply,
  type CommandBody,
  createState,
  type LeaseRef,
  type WorkerLimits,
} from '../../src/coordinator/state/index.ts';
import type { ReadyKey, ReadyTask, ScheduledVersion } from '../../src/store/index.ts';
import { completionOf } from './completion.ts';

export interface SimulatedOwner {
  readonly name: string;
  readonly weight: number;
  readonly priority: number;
  /** The time per proof of the owner's circuit, and the time that the circuit's registered cost claims. */
  readonly proofMs: number;
  readonly claimedMs: number;
  /** Memory for one proof. By default, each worker offers `WORKER_BYTES`. */
  readonly proofBytes: number;
  readonly isDedicated?: boolean;
}

export interface SimulatedWorkers {
  readonly count: number;
  readonly slots: number;
  readonly chunkMax: number;
  /** The memory of the first workers. */
  readonly memoryBytes?: readonly number[];
  /** Returns the limits of the invitation with which a worker joined, if it did. */
  readonly limits?: (worker: number) => WorkerLimits | undefined;
}

interface Queue extends SimulatedOwner {
  readonly circuit: ScheduledVersion;
  /** Numbers of tasks submitted and leased so far. Tasks are leased in order. */
  submitted: number;
  leased: number;
  provingMs: number;
}

interface Running {
  readonly queue: Queue;
  readonly leases: readonly LeaseRef[];
  readonly startedMs: number;
  readonly endsMs: number;
}

export const WORKER_BYTES = 1_000;
const VERSION = '1.0.0';
const PAYLOAD = { kind: 'merkle', root: '0', externalHash: '0' } as const;

export class Simulation {
  nowMs = 0;
  /** Number of queries for ready tasks. */
  queries = 0;
  readonly #state = createState();
  readonly #queues = new Map<string, Queue>();
  readonly #workersOf = new Map<string, Set<string>>();
  readonly #running = new Heap<Running>((a, b) => a.startedMs < b.startedMs);
  readonly #speeds = new WorkerSpeeds();
  readonly #fleet: Fleet;
  readonly #scheduler: Scheduler;

  constructor(owners: readonly SimulatedOwner[], workers: SimulatedWorkers) {
    for (const owner of owners) {
      const cost = {
        measured: true,
        witnessMs: 0,
        proveMs: owner.claimedMs,
        keyBytes: 1,
        proofBytes: owner.proofBytes,
      };
      const circuit = { digest: owner.name, cost, manifest: { publicSignals: ['root'] }, isSuspended: false };
      this.#queues.set(owner.name, { ...owner, circuit: circuit as never, submitted: 0, leased: 0, provingMs: 0 });
    }
    for (let i = 0; i < workers.count; i++) {
      const { slots, chunkMax } = workers;
      const memoryBytes = workers.memoryBytes?.[i] ?? WORKER_BYTES;
      const offer = { slots, chunkMax, memoryBytes, backends: ['wasm'], taskKinds: [PAYLOAD.kind] };
      const cachedCircuits = [0, 1, 2].flatMap((n) => owners[(i + n) % owners.length]?.name ?? []);
      const worker = {
        ...offer,
        id: `worker-${i}`,
        protocol: WORKER_PROTOCOL,
        softwareVersion: VERSION,
        cachedCircuits,
        host: '',
        keyHash: '',
      };
      const limits = workers.limits?.(i);
      if (limits)
        this.#state.joined.set(worker.id, { keyFingerprint: '', secretHash: worker.id, expiresAtMs: 0, limits });
      this.#apply({
        kind: 'worker_added',
        worker: { ...worker, identity: worker.id, invitation: 'token:shared' },
        held: [],
      });
    }
    const now = () => this.nowMs;
    const common = {
      replica: { state: this.#state, propose: async (command: CommandBody) => this.#assign(command) },
      policy: createPolicy({ ageingMs: 30_000 }),
      catalog: {
        cached: (digest: string) => this.#queues.get(digest)?.circuit,
        async refresh() {},
        async prefetch() {},
      },
      now,
    };
    const connections = { channel: { isOpen: () => true }, heartbeats: { liveness: () => 'active' as const } };
    this.#fleet = new Fleet({ ...common, ...connections, isPaused: () => false, reconnectMs: 0 });
    this.#scheduler = new Scheduler({
      ...common,
      store: {
        readyTasks: async (after, limit, { exceptCircuits = [] } = {}) => {
          this.queries += 1;
          return after.flatMap((key) => (exceptCircuits.includes(key.owner) ? [] : this.#page(key, limit)));
        },
        readyOwners: async () => ({ owners: [], weights: new Map(owners.map(({ name, weight }) => [name, weight])) }),
      },
      encryptionKey: { isUsable: async () => true },
      fleet: this.#fleet,
      evicted: new EvictedTasks(),
      speeds: this.#speeds,
      retry: { attemptsMax: 1, backoffBaseMs: 0, backoffCapMs: 0 },
      pollIntervalMs: 0,
      outboxMax: Number.POSITIVE_INFINITY,
      unverifiedOf: () => 0,
      ownsDatabase: () => true,
      wallNow: now,
      metrics: createMetrics(),
      logger: silentLogger,
    });
  }

  /** Returns the number of an owner's tasks that have been leased, and the proving time of those that have finished. */
  progressOf(owner: string): { readonly leased: number; readonly provingMs: number } {
    const { leased, provingMs } = this.#queueOf(owner);
    return { leased, provingMs };
  }

  /** Returns, in order, the IDs of the workers that have received an owner's tasks. */
  workersOf(owner: string): string[] {
    return [...(this.#workersOf.get(owner) ?? [])].sort();
  }

  submit(owner: string, tasks: number): void {
    this.#queueOf(owner).submitted += tasks;
    this.#scheduler.inserted(owner);
  }

  /** Removes a worker that has no leases. */
  removeWorker(workerId: string): void {
    const sessionId = this.#state.workers.get(workerId)?.sessionId ?? 0;
    this.#apply({ kind: 'worker_removed', workerId, sessionId, reason: 'simulated' });
    this.#fleet.touch(workerId);
  }

  /** Runs one scheduling pass and returns the number of chunks leased. */
  schedule(): Promise<number> {
    return this.#scheduler.runPass();
  }

  /** Advances the clock to the end of the next chunk, and completes that chunk's tasks. */
  finishNext(): void {
    const chunk = this.#running.first;
    if (chunk === undefined) throw new Error('no chunk is running');
    this.#running.delete(chunk);
    const { queue, leases, startedMs, endsMs } = chunk;
    this.nowMs = endsMs;
    queue.provingMs += endsMs - startedMs;
    for (const lease of leases) {
      this.#apply(completionOf(lease, '', ''));
      this.#scheduler.settle(lease.taskId, this.#speeds.meter(lease, endsMs));
      this.#speeds.completed(lease, queue.name, lease === leases.at(-1), endsMs - startedMs, endsMs);
      this.#fleet.recordSuccess(lease.workerId, queue.name);
    }
  }

  #queueOf(owner: string): Queue {
    return this.#queues.get(owner) as Queue;
  }

  /** Returns an owner's pending tasks after a position. Task number n was created at second n + 1. */
  #page({ owner, priority, createdAt }: ReadyKey, limit: number): ReadyTask[] {
    const queue = this.#queueOf(owner);
    if (priority !== queue.priority) return [];
    const first = Math.max(queue.leased, Math.floor(createdAt.getTime() / 1_000));
    return Array.from({ length: Math.max(0, Math.min(limit, queue.submitted - first)) }, (_, i) => ({
      id: `${owner}/${first + i}`,
      owner,
      isDedicated: queue.isDedicated === true,
      circuitId: owner,
      circuitDigest: owner,
      payload: PAYLOAD,
      groupKey: owner,
      inputBytes: 1,
      priority,
      attempt: 0,
      requestId: owner,
      createdAt: new Date((first + i + 1) * 1_000),
    }));
  }

  #assign(command: CommandBody) {
    const events = this.#apply(command);
    const leases = events.flatMap((event) => (event.kind === 'assigned' ? [event.lease] : []));
    if (command.kind !== 'chunk_assigned' || leases[0] === undefined) throw new Error('an assignment was rejected');
    const queue = this.#queueOf(command.circuitDigest);
    this.#workersOf.set(queue.name, (this.#workersOf.get(queue.name) ?? new Set<string>()).add(command.workerId));
    queue.leased += leases.length;
    this.#speeds.leased(leases[0], this.nowMs);
    const endsMs = this.nowMs + leases.length * queue.proofMs;
    this.#running.set({ queue, leases, startedMs: this.nowMs, endsMs }, endsMs);
    return { index: this.#state.index, events };
  }

  /** Applies a command, and then marks its changes as written to the database. */
  #apply(command: CommandBody) {
    const [state, { nowMs }] = [this.#state, this];
    const events = apply(state, { ...command, nowMs }, state.index + 1);
    apply(state, { kind: 'projected', upto: state.index, nowMs }, state.index + 1);
    return events;
  }
}
