/** Waits for a condition by polling. */
import { setTimeout as sleep } from 'node:timers/promises';

const INTERVAL_MS = 5;
/** An asynchronous condition usually sends a request, so its interval grows by 1 ms with each poll, up to this one. */
const ASYNC_INTERVAL_MS_MAX = 100;
/** Keeps a failing test from hanging. Measured with `process.uptime`, because some tests stop the other clocks. */
const TIMEOUT_SECONDS = 120;

/** Polls until `condition` holds. A failure reports `description`, or else the source of the condition. */
export async function until(
  condition: () => boolean | Promise<boolean>,
  description = String(condition),
): Promise<void> {
  const deadline = process.uptime() + TIMEOUT_SECONDS;
  for (let polls = 0; ; polls++) {
    const holds = condition();
    if (await holds) return;
    if (process.uptime() > deadline) throw new Error(`condition never held: ${description}`);
    await sleep(holds instanceof Promise ? Math.min(INTERVAL_MS + polls, ASYNC_INTERVAL_MS_MAX) : INTERVAL_MS);
  }
}
