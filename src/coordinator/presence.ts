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
    const connected = new Set<string>();
    for (const { id: workerId, pool } of replica.state.workers.values()) {
      if (!streams.isOpen(workerId) || heartbeats.liveness(workerId, nowMs) !== 'active') continue;
      this.#add({ workerId, pool, connectedMs });
      connected.add(workerId);
    }
    if (nowMs - this.#writtenMs >= WRITE_MS) void this.write();
    else if (this.#unwritten.size > connected.size) void this.write(connected);
  }

  /** Stores the measured time of all workers but those in `except`, unless a write is in progress. Never rejects. */
  write(except: ReadonlySet<string> = new Set()): Promise<void> {
    const { ownsDatabase, logger } = this.#options;
    if (this.#unwritten.size === 0 || !ownsDatabase()) return Promise.resolve();
    this.#writing ??= this.#write(except)
      .catch((err) => logger.debug({ err }, "could not store the workers' accounts; will retry"))
      .finally(() => {
        this.#writing = undefined;
      });
    return this.#writing;
  }

  async #write(except: ReadonlySet<string>): Promise<void> {
    const { replica, store, now } = this.#options;
    const presences = [...this.#unwritten.values()].filter(({ workerId }) => !except.has(workerId));
    this.#unwritten = new Map([...this.#unwritten].filter(([, { workerId }]) => except.has(workerId)));
    if (except.size === 0) this.#writtenMs = now();
    try {
      await store.addPresence(replica.status().clusterId, presences);
    } catch (error) {
      for (const presence of presences) this.#add(presence);
      throw error;
    }
    if (except.size === 0) await store.mergeWorkers([...replica.state.workers.keys()]);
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
