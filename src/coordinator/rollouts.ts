/**
 * Asks workers to load a new circuit version before its first task, and counts the workers that have each version.
 *
 * The requests come from the database (src/store/circuits/preloads.ts), and travel in the responses to heartbeats. A
 * worker gets a request only if it holds a version of the same circuit, and may receive the tasks of the circuit's owner.
 * If the circuit has a pool, the worker must also belong to it.
 * None of this affects scheduling, and a new leader rebuilds it from the next heartbeats.
 */
import { fromHex, type Logger, toHex } from '../common/index.ts';
import type { Preload, PreloadResults } from '../common/rpc/index.ts';
import type { PreloadRequest, ScheduledVersion, SchedulingStore, VersionWorkers } from '../store/index.ts';
import type { CircuitCatalog } from './circuits.ts';
import type { Replica } from './replica.ts';
import { ALL_OWNERS, circuitLimits, type Fleet, type TaskChannel } from './scheduler/index.ts';
import { mayServe, type Worker } from './state/index.ts';

export interface RolloutsOptions {
  readonly replica: Pick<Replica, 'state'>;
  readonly store: Pick<SchedulingStore, 'preloadRequests'>;
  readonly catalog: Pick<CircuitCatalog, 'require'>;
  readonly fleet: Pick<Fleet, 'breaker' | 'circuitsOf' | 'isEligible'>;
  readonly streams: Pick<TaskChannel, 'isOpen'>;
  readonly isPaused: (workerId: string) => boolean;
  readonly logger: Logger;
}

export const ROLLOUTS_INTERVAL_MS = 1_000;
/** Limit on the versions that are counted without being requested. The counts are stored every few seconds. */
const VERSIONS_MAX = 4_096;

interface Rollout extends PreloadRequest {
  readonly circuit: ScheduledVersion;
}

export class Rollouts {
  readonly #options: RolloutsOptions;
  #rollouts: readonly Rollout[] = [];
  /** The rollouts of each circuit, by the digest of each of its versions. */
  #byVersion = new Map<string, Rollout[]>();
  /** For each worker that has sent a heartbeat, whether its ended preloads failed. Null if the worker does not preload. */
  readonly #results = new WeakMap<Worker, ReadonlyMap<string, boolean> | null>();
  #isRefreshing = false;

  constructor(options: RolloutsOptions) {
    this.#options = options;
  }

  /** Reads the requests from the database. Never rejects. */
  async refresh(): Promise<void> {
    if (this.#isRefreshing) return;
    const { store, catalog, logger } = this.#options;
    const logRetry = (err: unknown, version?: string): void =>
      logger.debug({ err, version }, 'could not read the circuit versions to preload; will retry');
    this.#isRefreshing = true;
    try {
      const rollouts: Rollout[] = [];
      for (const request of await store.preloadRequests()) {
        // One unreadable version must not hold back the others.
        const circuit = await catalog.require(request.digest).catch((error) => logRetry(error, request.digest));
        if (circuit) rollouts.push({ circuit, ...request });
      }
      this.#rollouts = rollouts;
      this.#byVersion = new Map();
      for (const rollout of rollouts) {
        for (const digest of rollout.versions)
          this.#byVersion.set(digest, [...(this.#byVersion.get(digest) ?? []), rollout]);
      }
    } catch (error) {
      logRetry(error);
    }
    this.#isRefreshing = false;
  }

  /** Returns the versions that a worker should preload. It may download their files without a lease. */
  versionsFor(worker: Worker): ScheduledVersion[] {
    return this.#rolloutsFor(worker).map(({ circuit }) => circuit);
  }

  /**
   * Records the results in a worker's heartbeat, and returns the requests for the response. They continue in
   * `Preloader.follow` in src/worker/circuits/preload.ts.
   */
  exchange(worker: Worker, reported: PreloadResults | undefined): Preload[] {
    const rollouts = reported ? this.#rolloutsFor(worker) : [];
    const requested = new Set(rollouts.map(({ digest, id }) => resultKey(digest, id)));
    const results = reported?.results
      .map(({ manifestDigest, request, hasFailed }) => [resultKey(toHex(manifestDigest), request), hasFailed] as const)
      .filter(([key]) => requested.has(key));
    this.#results.set(worker, results ? new Map(results) : null);
    return rollouts.map(toWire);
  }

  /** Counts the workers of each version that is loaded or requested, by digest. */
  count(): Record<string, VersionWorkers> {
    const { replica, fleet } = this.#options;
    const preloads = new Map(this.#rollouts.map(({ digest, id }) => [digest, newCounts(id)]));
    const loaded = new Map([...preloads.keys()].map((digest) => [digest, 0]));
    const sizeMax = loaded.size + VERSIONS_MAX;
    for (const worker of replica.state.workers.values()) {
      const { loadedCircuits } = fleet.circuitsOf(worker);
      for (const digest of loadedCircuits) {
        if (loaded.has(digest) || loaded.size < sizeMax) loaded.set(digest, (loaded.get(digest) ?? 0) + 1);
      }
      for (const { digest, id } of this.#awaitedOf(worker)) {
        const counts = preloads.get(digest);
        if (counts === undefined || loadedCircuits.has(digest)) continue;
        const hasFailed = this.#results.get(worker)?.get(resultKey(digest, id));
        if (hasFailed === false) counts.withoutRoom += 1;
        else counts.pending += 1;
        if (hasFailed) counts.failed += 1;
      }
    }
    const describe = ([digest, workers]: [string, number]) => [
      digest,
      { loaded: workers, preload: preloads.get(digest) },
    ];
    return Object.fromEntries([...loaded].map(describe));
  }

  #rolloutsFor(worker: Worker, mayHoldAny = false): Rollout[] {
    const { fleet } = this.#options;
    if (this.#rollouts.length === 0 || !fleet.isEligible(worker)) return [];
    const { cachedCircuits, loadedCircuits } = fleet.circuitsOf(worker);
    const held = new Set([...cachedCircuits, ...loadedCircuits].flatMap((digest) => this.#byVersion.get(digest) ?? []));
    const isPermitted = ({ circuit: { owner }, isDedicated, pool = worker.pool }: Rollout): boolean =>
      owner === undefined || mayServe(worker, { owner, isDedicated, pool });
    return (mayHoldAny ? this.#rollouts : [...held]).filter(isPermitted);
  }

  /** Returns the rollouts whose activation should wait for a worker, because it would receive their tasks. */
  #awaitedOf(worker: Worker): Rollout[] {
    const { fleet, streams, isPaused } = this.#options;
    const results = this.#results.get(worker);
    if (results === null || isPaused(worker.id)) return [];
    // After an election, the leader learns which circuits a worker holds only when the worker registers again.
    const isUnknown = results === undefined && !streams.isOpen(worker.id);
    const isEjected = ({ circuit }: Rollout): boolean =>
      fleet.breaker.stateOf(worker.id, circuit.owner ?? ALL_OWNERS) === 'ejected';
    return this.#rolloutsFor(worker, isUnknown).filter((rollout) => !isEjected(rollout));
  }
}

const resultKey = (digest: string, request: number | bigint): string => `${digest} ${request}`;

const newCounts = (id: number) => ({ id, pending: 0, failed: 0, withoutRoom: 0 });

function toWire({ id, digest, defaultDigest, circuit }: Rollout): Preload {
  const { witness } = circuitLimits(circuit, { staleMs: 0, timeoutMs: 0 }, { tasks: 1 });
  return {
    circuit: { circuitId: circuit.circuitId, manifestDigest: fromHex(digest) },
    request: BigInt(id),
    owner: circuit.owner ?? '',
    defaultDigest: fromHex(defaultDigest),
    witnessLimits: witness && { memoryBytes: BigInt(witness.memoryBytes), timeoutMs: BigInt(witness.timeoutMs) },
  };
}
