/** Waits for a condition by polling. */
import { setTimeout as sleep } from 'node:timers/promises';

const INTERVAL_MS = 5;
/** Keeps a failing test from hanging. The limit is a count because some tests stop the clock. */
const ATTEMPTS_MAX = 12_000;

/** Polls until `condition` holds. A failure reports `description`, or else the source of the condition. */
export async function until(
  condition: () => boolean | Promise<boolean>,
  description = String(condition),
): Promise<void> {
  for (let attempts = 0; !(await condition()); attempts++) {
    if (attempts === ATTEMPTS_MAX) throw new Error(`condition never held: ${description}`);
    await sleep(INTERVAL_MS);
  }
}
