/**
 * Follows an `AbortSignal` that may live as long as the process, and that thousands of operations may share.
 *
 * `AbortSignal.any` is unsuitable: in Node.js 20, each call leaves a reference in its sources for ever. A listener for
 * each operation is too, because Node.js warns from the eleventh. All operations therefore share one listener, which
 * the last of them removes.
 */
import { timerMs } from './durations.ts';

interface Subscription {
  readonly callbacks: Set<() => void>;
  readonly listener: () => void;
}

const subscriptions = new WeakMap<AbortSignal, Subscription>();

function subscribe(signal: AbortSignal): Subscription {
  const callbacks = new Set<() => void>();
  const listener = (): void => {
    for (const callback of callbacks) callback();
  };
  const subscription = { callbacks, listener };
  subscriptions.set(signal, subscription);
  signal.addEventListener('abort', listener, { once: true });
  return subscription;
}

/** Calls `callback` when `signal` aborts, or at once if it has. The caller must call the result to stop listening. */
function whenAborted(signal: AbortSignal | undefined, callback: () => void): () => void {
  if (signal?.aborted) callback();
  if (!signal || signal.aborted) return () => {};
  const { callbacks, listener } = subscriptions.get(signal) ?? subscribe(signal);
  callbacks.add(callback);
  return () => {
    const wasListening = callbacks.delete(callback);
    if (!wasListening || callbacks.size > 0) return;
    subscriptions.delete(signal);
    signal.removeEventListener('abort', listener);
  };
}

/**
 * The signal of one operation, which aborts when `parent` does, after `timeoutMs`, or on request. The operation must end
 * with `release` or `abort`, after which `parent` holds nothing of it.
 */
export class AbortScope {
  readonly #controller = new AbortController();
  readonly signal: AbortSignal = this.#controller.signal;
  /** Whether the timeout aborted the signal. */
  isTimedOut = false;
  readonly #timer: ReturnType<typeof setTimeout> | undefined;
  readonly #stopListening: (() => void) | undefined;

  constructor(parent: AbortSignal | undefined, timeoutMs?: number) {
    this.#stopListening = whenAborted(parent, () => this.abort(parent?.reason));
    if (timeoutMs === undefined || this.signal.aborted) return;
    if (timeoutMs > 0) this.#timer = setTimeout(() => this.#timeOut(), timerMs(timeoutMs));
    else this.#timeOut();
  }

  /** Detaches the signal from its parent and its timer, without aborting it. */
  release(): void {
    clearTimeout(this.#timer);
    this.#stopListening?.();
  }

  abort(reason?: unknown): void {
    this.release();
    this.#controller.abort(reason);
  }

  #timeOut(): void {
    this.isTimedOut = true;
    this.abort();
  }
}

/** Waits for `work`, but rejects with `reason()` as soon as `signal` is aborted. The abort does not cancel `work`. */
export function untilAborted<T>(
  work: Promise<T>,
  signal: AbortSignal | undefined,
  reason = (): unknown => signal?.reason,
): Promise<T> {
  return new Promise((resolve, reject) => {
    const stopListening = whenAborted(signal, () => reject(reason()));
    work.finally(stopListening).then(resolve, reject);
  });
}
