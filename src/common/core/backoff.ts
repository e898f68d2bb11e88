/** Exponential backoff. This module is pure, so the replicated state machine can use it. */
export interface BackoffOptions {
  readonly initialMs: number;
  readonly capMs: number;
}

/**
 * Returns the delay before retry number `retry` (0 for the first): `min(capMs, initialMs * 2^retry)`.
 *
 * `jitter`, a random number in [0, 1], scales the delay by a factor from 0.5 to 1. Jitter keeps clients from
 * retrying at the same instant, and the minimum factor of 0.5 keeps a single client from retrying in a tight loop.
 */
export function backoffMs(retry: number, { initialMs, capMs }: BackoffOptions, jitter = 1): number {
  return (Math.min(capMs, initialMs * 2 ** Math.min(retry, 40)) * (1 + jitter)) / 2;
}
