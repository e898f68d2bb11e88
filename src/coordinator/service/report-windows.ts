/**
 * Widens the flow control window for a worker's reports as its credit grows. A stream that the leader has stopped reading
 * keeps a whole window in the leader's memory, so each worker gets one wide connection, with one such stream.
 */
import type { Http2Session } from 'node:http2';
import { setWindow, WIDE_WINDOW_BYTES } from '../../common/rpc/index.ts';

/** HTTP/2's own window. */
const NARROW_BYTES = 64 * 1024;
const BYTES_PER_CREDIT = 1024;

export class ReportWindows {
  /** The wide connections, by worker ID. */
  readonly #sessions = new Map<string, Http2Session>();
  /** For each wide connection, the last stream that was paused. */
  readonly #paused = new WeakMap<Http2Session, { isPaused(): boolean } | undefined>();

  /** Adapts the window of a connection on which a worker has had proofs accepted. */
  widen(session: Http2Session | undefined, workerId: string, credit: number): void {
    const bytes = Math.min(WIDE_WINDOW_BYTES, 2 ** Math.floor(Math.log2(credit * BYTES_PER_CREDIT)));
    if (session === undefined || session.destroyed || bytes <= NARROW_BYTES) return;
    if (!this.#sessions.has(workerId)) {
      this.#sessions.set(workerId, session);
      session.once('close', () => this.#sessions.delete(workerId));
    }
    if (this.#sessions.get(workerId) !== session) return;
    if (!this.#paused.has(session)) this.#paused.set(session, undefined);
    setWindow(session, bytes);
  }

  /** Returns whether a stream may be paused. If not, the caller must end it. */
  mayPause(session: Http2Session | undefined, stream: { isPaused(): boolean }): boolean {
    if (session === undefined || !this.#paused.has(session)) return true;
    const last = this.#paused.get(session);
    if (last !== stream && last?.isPaused()) return false;
    this.#paused.set(session, stream);
    return true;
  }
}
