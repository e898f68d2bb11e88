/**
 * Long polling: holds a request open until a task finishes, a batch result arrives or the wait times out. The number of
 * open long polls is limited, both in total and per client.
 */

import type { FastifyRequest } from 'fastify';
import { ZkraftError } from '../../common/index.ts';
import type { GatewayMetrics } from '../metrics.ts';

export interface LongPollLimits {
  readonly max: number;
  readonly perClientMax: number;
}

export class LongPolls {
  readonly #limits: LongPollLimits;
  readonly #byClient = new Map<string, number>();
  #open = 0;

  constructor(limits: LongPollLimits) {
    this.#limits = limits;
  }

  get open(): number {
    return this.#open;
  }

  /**
   * Counts a new long poll against the limits and returns an idempotent function that the caller must call when the
   * long poll ends. Throws `rate_limited` at the per-client limit and `overloaded` at the global limit.
   */
  acquire(client: string): () => void {
    const clientCount = this.#byClient.get(client) ?? 0;
    if (clientCount >= this.#limits.perClientMax) {
      throw new ZkraftError(
        'rate_limited',
        `you have reached the limit of ${clientCount} concurrent long polls; retry later or omit the wait parameter`,
        { field: 'wait' },
      );
    }
    if (this.#open >= this.#limits.max) {
      throw new ZkraftError(
        'overloaded',
        `the gateway has too many open long polls (limit ${this.#limits.max}); retry later or omit the wait parameter`,
        {
          field: 'wait',
        },
      );
    }
    this.#open += 1;
    this.#byClient.set(client, clientCount + 1);
    let isReleased = false;
    return () => {
      if (isReleased) return;
      isReleased = true;
      this.#open -= 1;
      const remaining = (this.#byClient.get(client) ?? 1) - 1;
      if (remaining === 0) this.#byClient.delete(client);
      else this.#byClient.set(client, remaining);
    };
  }
}

export interface LongPollDependencies {
  readonly longPolls: LongPolls;
  readonly metrics: GatewayMetrics;
}

/**
 * Runs `wait`, subject to the limits on open long polls, and returns its result. If the client disconnects or the
 * server shuts down, aborts the wait and falls back to `current`, the state that the caller read before waiting.
 */
export async function longPoll<T>(
  request: FastifyRequest,
  { longPolls, metrics }: LongPollDependencies,
  current: T,
  wait: (signal: AbortSignal) => Promise<T>,
  isDone: (value: T) => boolean,
): Promise<T> {
  let release: () => void;
  try {
    release = longPolls.acquire(request.client);
  } catch (thrown) {
    metrics.longPolls.inc({ outcome: 'refused' });
    throw thrown;
  }
  const { closing } = request.server;
  const { socket } = request.raw;
  const stop = new AbortController();
  const onStop = (): void => stop.abort();
  // Disable Node's listener leak warning: pipelined requests each add a listener to the same socket, and `longPolls`
  // already limits the number of such requests.
  socket.setMaxListeners(0);
  socket.once('close', onStop);
  closing.addEventListener('abort', onStop, { once: true });
  // Check for events that the listeners missed: the socket may have closed, or shutdown may have begun, while the
  // caller was reading the current state.
  if (socket.destroyed || closing.aborted) onStop();
  const { signal } = stop;
  try {
    const value = await wait(signal).catch((thrown: unknown) => {
      // An abort is not an error: return the last known state, and the client can poll again.
      if (signal.aborted) return current;
      throw thrown;
    });
    const outcome = isDone(value) ? 'ended' : closing.aborted ? 'closed' : signal.aborted ? 'gone' : 'timeout';
    metrics.longPolls.inc({ outcome });
    return value;
  } finally {
    socket.removeListener('close', onStop);
    closing.removeEventListener('abort', onStop);
    release();
  }
}
