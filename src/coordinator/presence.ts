/** Measures how long each worker is connected to this leader, and adds that time to the accounts in the database. */
import type { Logger } from '../common/index.ts';
import type { Presence, SchedulingStore } from '../store/index.ts';
import type { Replica } from './replica.ts';
import type { HeartbeatTable, TaskChannel } from './scheduler/index.ts';

export interface PresenceMeterOptions {
  readonly replica: Pick<Replica, 'state' | 'status'>;
  readonly store: Pick<SchedulingStore, 'addPresence' | 'mergeWorkers'>;
  readonly streams: Pick<TaskChannel, 'isOpen'>;
  readonly heartbeats: Pick<HeartbeatTable, 'liveness'>;
  readonly ownsDatabase: () => boolean;
  /** Monotonic clock, in milliseconds. */
  readonly now: () => number;
  readonly logger: Logger;
}

export const PRESENCE_SAMPLE_MS = 1_000;
/** Interval between two writes, and so the time that is lost with a leader. A worker that leaves is written at once. */
const WRITE_MS = 10_000;

export class PresenceMeter {
  readonly #options: PresenceMeterOptions;
  /** The time that is not yet stored, by worker ID and pool. */
  #unwritten = new Map<string, Presence>();
  #sampledMs: number;
  #writtenMs: number;
  #writing: Promise<void> | undefined;

  constructor(options: PresenceMeterOptions) {
    this.#options = options;
    this.#sampledMs = options.now();
    this.#writtenMs = this.#sampledMs;
  }

  /** Gives the time since the last sample to the workers that are connected now. */
  sample(): void {
    const { replica, streams, heartbeats, now } = this.#options;
    const nowMs = now();
    const connectedMs = nowMs - this.#sampledMs;
    this.#sampledMs = nowMs;
    let connected = 0;
    for (const { id: workerId, pool } of replica.state.workers.values()) {
      if (!streams.isOpen(workerId) || heartbeats.liveness(workerId, nowMs) !== 'active') continue;
      this.#add({ workerId, pool, connectedMs });
      connected += 1;
    }
    const hasWorkerLeft = this.#unwritten.size > connected;
    if (hasWorkerLeft || nowMs - this.#writtenMs >= WRITE_MS) void this.write();
  }

  /** Stores the measured time, unless a write is in progress. Never rejects. */
  write(): Promise<void> {
    const { ownsDatabase, logger } = this.#options;
    if (this.#unwritten.size === 0 || !ownsDatabase()) return Promise.resolve();
    this.#writing ??= this.#write()
      .catch((err) => logger.debug({ err }, "could not store the workers' accounts; will retry"))
      .finally(() => {
        this.#writing = undefined;
      });
    return this.#writing;
  }

  async #write(): Promise<void> {
    const { replica, store, now } = this.#options;
    const presences = [...this.#unwritten.values()];
    this.#unwritten = new Map();
    this.#writtenMs = now();
    try {
      await store.addPresence(replica.status().clusterId, presences);
    } catch (error) {
      for (const presence of presences) this.#add(presence);
      throw error;
    }
    await store.mergeWorkers([...replica.state.workers.keys()]);
  }

  #add({ workerId, pool, connectedMs }: Presence): void {
    const key = `${workerId} ${pool ?? ''}`;
    this.#unwritten.set(key, {
      workerId,
      pool,
      connectedMs: connectedMs + (this.#unwritten.get(key)?.connectedMs ?? 0),
    });
  }
}
