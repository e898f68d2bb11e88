/**
 * A process-wide virtual clock that advances by itself, so that tests of timeouts do not wait in real time and do not
 * depend on machine load.
 *
 * A callback passed to `defer` runs after 0.1 ms of virtual time. The clock runs as fast as possible while any timer is
 * pending. The clock does not wait for real I/O, so use this module only with in-memory storage and `LocalNetwork`.
 */
import type { Runtime } from '../../../src/raft/node/index.ts';
import { Random } from '../simulator/random.ts';
import { Timeline } from '../simulator/timeline.ts';
import { waitHelpers } from './cluster-fixture.ts';

const ITERATION_MS = 0.1;
/**
 * Maximum virtual time that one test process may use. Without a limit, a node that is never closed would keep the clock
 * running forever.
 */
const LIMIT_MS = 300_000;
const timeline = new Timeline();
const random = new Random(1);
let isRunning = false;

async function run(): Promise<void> {
  while (timeline.hasEvents) {
    if (timeline.nowMs > LIMIT_MS) throw new Error(`timers are still pending after ${LIMIT_MS} ms of virtual time`);
    await timeline.step(timeline.nowMs + 10);
  }
  isRunning = false;
}

function after(delayMs: number, work: () => void): () => void {
  if (!isRunning) setImmediate(run);
  isRunning = true;
  return timeline.after(delayMs, work);
}

export const virtualRuntime: Runtime = {
  now: () => timeline.nowMs,
  random: () => random.unit(),
  defer: (work) => void after(ITERATION_MS, work),
  after,
};

export const { pause, eventually, retried } = waitHelpers(virtualRuntime, 10_000);
