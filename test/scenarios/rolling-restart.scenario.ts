/**
 * Gracefully restarts every process in turn under load. No task may fail, and every response to a submission must be a
 * success or a retryable 503.
 *
 * One client fails over between two gateways, like a load balancer. A second client uses a single gateway and relies on
 * the SDK's retries.
 */
import assert from 'node:assert/strict';
import { COORDINATORS, type ComponentName } from '../support/network/components.ts';
import { scaled } from '../support/scale.ts';
import type { Harness, Scenario } from './harness.ts';

const ROUNDS = scaled(1, 5);
const SUBMIT_INTERVAL_MS = scaled(250, 120);
/** SDK retry limit, enough to cover a gateway restart on a busy machine. */
const RETRIES_MAX = 30;

async function run(harness: Harness): Promise<void> {
  const load = harness.steadyLoad(SUBMIT_INTERVAL_MS);
  const single = new SingleClient(harness);
  const elapsedMs = new Map<ComponentName, number[]>();
  for (let round = 0; round < ROUNDS; round += 1) {
    // Restart the leader after the other coordinators, so that leadership moves only once per round.
    const leader = await harness.leader();
    const coordinators = [...COORDINATORS.filter((name) => name !== leader), leader];
    for (const name of [...coordinators, 'gateway', 'gateway-2', 'worker-1', 'worker-2', 'postgres'] as const) {
      const component = harness.network.component(name);
      const startedMs = performance.now();
      await component.stop();
      await component.start();
      elapsedMs.set(name, [...(elapsedMs.get(name) ?? []), Math.round(performance.now() - startedMs)]);
      // Wait for recovery before restarting the next process.
      await harness.waitUntilHealthy();
    }
  }
  const sent = await single.end();
  const { ids, ...summary } = await harness.endLoad(load);
  const tasks = await harness.completed([...ids, ...sent]);
  const again = tasks.filter(({ attempt }) => attempt > 1).length;
  harness.report(`restarts, in ms: ${[...elapsedMs].map(([name, ms]) => `${name} ${ms.join(' ')}`).join(', ')}`);
  harness.report(
    `${tasks.length} tasks, ${again} retried; ${JSON.stringify(summary)}; ${sent.length} from the single-gateway client`,
  );
  assert.ok(sent.length > 0);
}

/** An SDK client that submits one task at a time to the first gateway. */
class SingleClient {
  readonly #ids: string[] = [];
  readonly #running: Promise<void>;
  #isStopped = false;

  constructor(harness: Harness) {
    this.#running = this.#run(harness);
    // Avoid an unhandled rejection here. `end` rethrows the error.
    this.#running.catch(() => {});
  }

  /** Stops submitting and returns the task IDs. Rejects if a request failed despite the SDK's retries. */
  async end(): Promise<readonly string[]> {
    this.#isStopped = true;
    await this.#running;
    return this.#ids;
  }

  async #run(harness: Harness): Promise<void> {
    const client = harness.client(RETRIES_MAX);
    while (!this.#isStopped) {
      const id = await harness.submit(client);
      this.#ids.push(id);
      await client.waitForTask(id, { timeoutMs: 60_000 });
    }
  }
}

export const rollingRestart: Scenario = {
  name: 'rolling restart: no task fails when every process is restarted in turn',
  run,
};
