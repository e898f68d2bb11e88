/**
 * Publishes the leader's view of the Raft members and the workers in the database, and applies the drain and release
 * requests that gateways store there. Gateways therefore need no connection to a coordinator.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Logger } from '../common/index.ts';
import type { PublishedStatus, StatusStore, WorkerStatus } from '../store/index.ts';
import type { CircuitCatalog } from './circuits.ts';
import type { WorkerSpeeds } from './scheduler/index.ts';
import { type AdminContext, knownWorkerIds, workerInfo } from './service/index.ts';

export interface StatusPublisherOptions extends AdminContext {
  readonly store: StatusStore;
  readonly catalog: Pick<CircuitCatalog, 'cached'>;
  readonly speeds: Pick<WorkerSpeeds, 'of'>;
  readonly ownsDatabase: () => boolean;
  readonly logger: Logger;
  /** Monotonic clock, in milliseconds. */
  readonly now: () => number;
}

const INTERVAL_MS = 1_000;
const WORKERS_MAX = 1_000;
/**
 * Ratio of the pause after a queue sample to the sample's duration. A sample counts every unfinished task, so a long
 * queue is sampled less often.
 */
const SAMPLE_PAUSE_FACTOR = 30;
/** Proofs are counted per worker in windows of this length, of which the last minute's are kept. */
const WINDOW_MS = 2_000;
const WINDOWS = 60_000 / WINDOW_MS;

interface Output {
  circuitDigest: string;
  readonly proofsByWindow: Map<number, number>;
}

export class StatusPublisher {
  readonly #options: StatusPublisherOptions;
  readonly #outputs = new Map<string, Output>();
  readonly #stop = new AbortController();

  constructor(options: StatusPublisherOptions) {
    this.#options = options;
  }

  start(): void {
    void this.#repeat(0, () => this.#publish());
    void this.#repeat(SAMPLE_PAUSE_FACTOR, () => this.#options.store.sampleQueue());
  }

  close(): void {
    this.#stop.abort();
  }

  recordProof(workerId: string, circuitDigest: string): void {
    const output = this.#outputs.get(workerId) ?? { circuitDigest, proofsByWindow: new Map() };
    this.#outputs.set(workerId, output);
    output.circuitDigest = circuitDigest;
    const window = this.#window();
    output.proofsByWindow.set(window, (output.proofsByWindow.get(window) ?? 0) + 1);
    const [oldest = window] = output.proofsByWindow.keys();
    if (oldest <= window - WINDOWS) output.proofsByWindow.delete(oldest);
  }

  forget(workerId: string): void {
    this.#outputs.delete(workerId);
  }

  #window(): number {
    return Math.floor(this.#options.now() / WINDOW_MS);
  }

  async #repeat(pauseFactor: number, step: () => Promise<void>): Promise<void> {
    const { ownsDatabase, logger, now } = this.#options;
    const { signal } = this.#stop;
    while (!signal.aborted) {
      const startMs = now();
      if (ownsDatabase()) {
        await step().catch((error: unknown) =>
          logger.debug({ err: error }, 'could not publish the status; will retry'),
        );
      }
      const pauseMs = Math.max(INTERVAL_MS, pauseFactor * (now() - startMs));
      await sleep(pauseMs, undefined, { signal, ref: false }).catch(() => {});
    }
  }

  async #publish(): Promise<void> {
    const { replica, store, logger } = this.#options;
    const publish = async () => {
      const status = await this.#status();
      // A deposed leader already knows the next term, and must not publish a status under it.
      return replica.isLeader ? await store.publishStatus(replica.status().clusterId, status) : [];
    };
    const requests = await publish();
    if (requests.length === 0) return;
    const knownIds = new Set(knownWorkerIds(replica.state));
    const known = requests.filter(({ workerId }) => knownIds.has(workerId));
    await Promise.all(
      known.map(async ({ workerId, action }) => {
        const to = action === 'drain' ? 'drained' : 'released';
        await replica.propose({ kind: 'worker_state', workerId, to });
        logger.warn({ worker_id: workerId, to }, 'worker state changed by an administrator');
      }),
    );
    // Publish first, so that a client never sees the old state without the request.
    await publish();
    await store.finishWorkerRequests(requests.map(({ id }) => id));
  }

  async #status(): Promise<PublishedStatus> {
    const { replica } = this.#options;
    const peers = await replica.log.peers();
    const { nodeId, term } = replica.status();
    const ids = knownWorkerIds(replica.state);
    return {
      leader: nodeId,
      term,
      members: peers.map(({ name, role, isLeader, raftAddress, progress }) => ({
        name,
        role,
        is_leader: isLeader,
        is_active: progress?.isActive ?? isLeader,
        lag_entries: progress?.lagEntries ?? 0,
        raft_address: raftAddress,
      })),
      workers: ids.slice(0, WORKERS_MAX).flatMap((id) => this.#workerStatus(id) ?? []),
      worker_count: ids.length,
    };
  }

  #workerStatus(workerId: string): WorkerStatus | undefined {
    const { catalog, speeds, now } = this.#options;
    const info = workerInfo(this.#options, workerId, now());
    if (info === undefined) return undefined;
    const { circuitDigest = '', proofsByWindow = [] } = this.#outputs.get(workerId) ?? {};
    const recent = [...proofsByWindow].filter(([window]) => window > this.#window() - WINDOWS);
    const circuitId = catalog.cached(circuitDigest)?.circuitId;
    const ms = speeds.of(workerId, circuitDigest);
    return {
      worker_id: workerId,
      liveness: info.registered ? info.liveness : 'unregistered',
      host: info.host,
      software_version: info.softwareVersion,
      backends: info.backends,
      slots: info.slots,
      used: info.used,
      proofs_last_minute: recent.reduce((sum, [, proofs]) => sum + proofs, 0),
      speed:
        circuitId === undefined || ms === undefined ? null : { circuit_id: circuitId, ms_per_proof: Math.round(ms) },
      drained: info.drained,
      quarantined: info.quarantined,
      unschedulable_reason: info.refusedBecause || null,
    };
  }
}
