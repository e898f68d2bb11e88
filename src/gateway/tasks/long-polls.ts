/** Long polling: holds a request open until a task finishes, a batch result arrives or the wait times out. */

import type { FastifyRequest } from 'fastify';
import type { GatewayMetrics } from '../metrics.ts';

export interface LongPollDependencies {
  readonly metrics: GatewayMetrics;
}

/**
 * Runs `wait` as one of the client's long polls, outside its slot, and returns its result. If the client disconnects or the
 * server shuts down, aborts the wait and falls back to `current`, the state that the caller read before waiting.
 */
export async function longPoll<T>(
  request: FastifyRequest,
  { metrics }: LongPollDependencies,
  current: T,
  wait: (signal: AbortSignal) => Promise<T>,
  isDone: (value: T) => boolean,
): Promise<T> {
  request.admission.hold('long_polls');
  request.admission.leaveSlot();
  const { closing } = request.server;
  const { socket } = request.raw;
  const stop = new AbortController();
  const onStop = (): void => stop.abort();
  // Disable Node's listener leak warning: pipelined requests each add a listener to the same socket, and the number
  // of such requests is already limited.
  socket.setMaxListeners(0);
  socket.once('close', onStop);
  closing.addEventListener('abort', onStop, { once: true });
  // Check for events that the listeners missed: the socket may have closed, or shutdown may have begun, while the
  // caller was reading the current state.
  if (socket.destroyed || closing.aborted) onStop();
  const { signal } = stop;
  const outcomeOf = (value: T) => {
    if (isDone(value)) return 'ended';
    if (closing.aborted) return 'closed';
    return signal.aborted ? 'gone' : 'timeout';
  };
  try {
    const value = await wait(signal).catch((thrown: unknown) => {
      // An abort is not an error: return the last known state, and the client can poll again.
      if (signal.aborted) return current;
      throw thrown;
    });
    metrics.longPolls.inc({ outcome: outcomeOf(value) });
    return value;
  } finally {
    socket.removeListener('close', onStop);
    closing.removeEventListener('abort', onStop);
  }
}
