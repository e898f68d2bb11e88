/** Waits for a condition by polling. */
import { setTimeout as sleep } from 'node:timers/promises';

const INTERVAL_MS = 5;
/** Keeps a failing test from hanging. Measured with `process.uptime`, because some tests stop the other clocks. */
const TIMEOUT_SECONDS = 120;

/** Polls until `condition` holds. A failure reports `description`, or else the source of the condition. */
export async function until(
  condition: () => boolean | Promise<boolean>,
  description = String(condition),
): Promise<void> {
  const deadline = process.uptime() + TIMEOUT_SECONDS;
  while (!(await condition())) {
    if (process.uptime() > deadline) throw new Error(`condition never held: ${description}`);
    await sleep(INTERVAL_MS);
  }
}
