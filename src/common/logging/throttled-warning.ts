/** Limits the rate of the warnings about connections that a server closes, so that a client cannot flood the log. */
import type { Logger } from './index.ts';

const WARN_INTERVAL_MS = 10_000;

/** Returns a function that counts a closed connection, and logs `message` with the count at most every 10 s. */
export function throttledWarning(logger: Logger, message: string): (fields: object) => void {
  let closed = 0;
  let lastWarningMs = Number.NEGATIVE_INFINITY;
  return (fields) => {
    closed += 1;
    if (performance.now() - lastWarningMs < WARN_INTERVAL_MS) return;
    lastWarningMs = performance.now();
    logger.warn({ ...fields, closed }, message);
  };
}
