/**
 * Learns from the followers that the worker's leader has been replaced.
 *
 * A frozen or partitioned leader closes no connection, and heartbeats need several seconds to detect it. The worker
 * therefore keeps one `WatchLeader` call open to each follower, which responds as soon as it knows a later leader.
 */
import { backoffMs } from '../../common/index.ts';
import { RemoteError, type WatchLeaderRequest } from '../../common/rpc/index.ts';
import { type Clock, sleep } from '../clock.ts';
import type { Connection } from './connection.ts';

/**
 * Delay before the worker calls a follower again. It grows while the calls fail early, because a failed leader stays
 * in the list of followers, and the whole fleet would otherwise connect to it in the second in which it restarts.
 */
const BACKOFF = { initialMs: 1_500, capMs: 15_000 };
const FOLLOWERS_MAX = 16;

export interface LeaderWatchOptions {
  /** The cluster and term of the current leader. */
  readonly leader: WatchLeaderRequest;
  readonly connect: (address: string) => Pick<Connection, 'watchLeader' | 'end'>;
  /** Called with the address of the new leader, possibly once for each follower. */
  readonly onReplaced: (leaderAddress: string) => void;
  readonly clock: Clock;
  readonly random: () => number;
}

export class LeaderWatch {
  readonly #options: LeaderWatchOptions;
  readonly #watches = new Map<string, AbortController>();

  constructor(options: LeaderWatchOptions) {
    this.#options = options;
  }

  /** Sets the followers to watch. An empty list closes all connections. */
  follow(addresses: readonly string[]): void {
    for (const [address, stop] of this.#watches) {
      if (addresses.includes(address)) continue;
      stop.abort();
      this.#watches.delete(address);
    }
    for (const address of addresses.slice(0, FOLLOWERS_MAX)) {
      if (this.#watches.has(address)) continue;
      const stop = new AbortController();
      this.#watches.set(address, stop);
      void this.#watch(address, stop.signal);
    }
  }

  /** Calls one follower until it names a new leader. Ignores errors, because heartbeats remain as a fallback. */
  async #watch(address: string, signal: AbortSignal): Promise<void> {
    const { onReplaced, clock, random } = this.#options;
    for (let retries = 0; !signal.aborted; retries += 1) {
      const startMs = clock.nowMs();
      const leaderAddress = await this.#call(address, signal).catch(() => undefined);
      if (leaderAddress !== undefined && !signal.aborted) return onReplaced(leaderAddress);
      if (clock.nowMs() - startMs >= BACKOFF.capMs) retries = 0;
      await sleep(clock, backoffMs(retries, BACKOFF, random()), signal);
    }
  }

  async #call(address: string, signal: AbortSignal): Promise<string> {
    const connection = this.#options.connect(address);
    const end = (): void => connection.end(new RemoteError('cancelled', 'the worker stopped watching this follower'));
    signal.addEventListener('abort', end, { once: true });
    try {
      return (await connection.watchLeader(this.#options.leader)).leaderGrpcAddress;
    } finally {
      signal.removeEventListener('abort', end);
      end();
    }
  }
}
