/** Limits the rate of a warning that a peer can cause, so that the peer cannot flood the log. */
import type { Logger } from './index.ts';

const WARN_INTERVAL_MS = 10_000;

/** Returns a function that counts its calls, and logs `message` at most every 10 s, with the total in the field `counter`. */
export function throttledWarning(logger: Logger, message: string, counter = 'closed'): (fields: object) => void {
  let count = 0;
  let lastWarningMs = Number.NEGATIVE_INFINITY;
  return (fields) => {
    count += 1;
    if (performance.now() - lastWarningMs < WARN_INTERVAL_MS) return;
    lastWarningMs = performance.now();
    logger.warn({ ...fields, [counter]: count }, message);
  };
}
