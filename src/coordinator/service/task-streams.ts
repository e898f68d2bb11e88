/**
 * The open task streams, one per worker.
 *
 * When a worker opens a new stream, that stream replaces the worker's old stream. A late close event from the old
 * stream does not affect the new stream. The coordinator closes a stream with too many unread messages, and resends the
 * unacknowledged assignments on the worker's next stream.
 */
import type { ServerWritableStream } from '@grpc/grpc-js';
import { ZkraftError } from '../../common/index.ts';
import { type ReceiveTasksRequest, type ReceiveTasksResponse, toServiceError } from '../../common/rpc/index.ts';
import type { TaskChannel } from '../scheduler/index.ts';

export type TaskStreamCall = ServerWritableStream<ReceiveTasksRequest, ReceiveTasksResponse>;

/** Maximum number of messages per stream that are written but not yet flushed to the worker. */
const UNREAD_MAX = 256;
/** Maximum size of a stream's unflushed task inputs. An assignment that would exceed this limit is sent later. */
const UNREAD_BYTES_MAX = 64 * 1024 * 1024;

interface TaskStream {
  readonly call: TaskStreamCall;
  readonly sessionId: number;
  readonly certificateExpiresAtMs: number | undefined;
  unread: number;
  unreadBytes: number;
}

export class TaskStreams implements TaskChannel {
  readonly #streams = new Map<string, TaskStream>();

  open(workerId: string, sessionId: number, call: TaskStreamCall, certificateExpiresAtMs?: number): void {
    const older = this.#streams.get(workerId);
    const stream: TaskStream = { call, sessionId, certificateExpiresAtMs, unread: 0, unreadBytes: 0 };
    this.#streams.set(workerId, stream);
    const remove = () => {
      if (this.#streams.get(workerId) === stream) this.#streams.delete(workerId);
    };
    call.on('cancelled', remove);
    call.on('error', remove);
    call.on('close', remove);
    older?.call.end();
  }

  isOpen(workerId: string): boolean {
    return this.#streams.has(workerId);
  }

  /** Returns the expiry time of the client certificate with which the worker opened its stream. */
  certificateExpiryOf(workerId: string): number | undefined {
    return this.#streams.get(workerId)?.certificateExpiresAtMs;
  }

  push(workerId: string, message: ReceiveTasksResponse): boolean {
    const stream = this.#streams.get(workerId);
    if (stream === undefined || stream.call.cancelled) return false;
    // Thousands of leases can end at once. The response to the next heartbeat also tells the worker of those.
    if (message.event?.$case === 'cancellation' && stream.unread >= UNREAD_MAX / 2) return false;
    if (stream.unread >= UNREAD_MAX) {
      this.end(
        workerId,
        new ZkraftError(
          'overloaded',
          `the task stream reached the limit of ${UNREAD_MAX} unread messages; the worker must open a new stream and read messages as they arrive`,
        ),
      );
      return false;
    }
    const items = message.event?.$case === 'assignment' ? message.event.value.items : [];
    const bytes = items.reduce((sum, { input }) => sum + input.length, 0);
    if (stream.unreadBytes + bytes > UNREAD_BYTES_MAX) return false;
    stream.unreadBytes += bytes;
    stream.unread += 1;
    // The message crosses gRPC to the worker, where `Link.#onMessage` in src/worker/link/link.ts handles it.
    stream.call.write(message, () => {
      stream.unreadBytes -= bytes;
      stream.unread -= 1;
    });
    return true;
  }

  /** Closes a worker's stream with `error`. If `sessionId` is given, a stream of any other session stays open. */
  end(workerId: string, error: ZkraftError, sessionId?: number): void {
    const stream = this.#streams.get(workerId);
    if (stream === undefined) return;
    const isOtherSession = sessionId !== undefined && stream.sessionId !== sessionId;
    if (isOtherSession) return;
    this.#streams.delete(workerId);
    stream.call.emit('error', toServiceError(error));
  }

  endAll(error: ZkraftError): void {
    for (const workerId of [...this.#streams.keys()]) this.end(workerId, error);
  }
}
