/** Runs the generator of `bench cluster --rate` against the production scheduler, in virtual time. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { meets, runAtRate, summaryOf } from '../../bench/cluster/open-loop.ts';
import { Network } from '../coordinator/simulation/network.ts';
import { virtualWorld } from './virtual-world.ts';

const TASKS = 20_000;
/** Long enough for the scheduler's round trips to add little to it. */
const SERVICE_MS = 1_000;

/**
 * Returns the probability that a task of an M/D/1 queue waits for at most `wait` service times, by Erlang's formula:
 * (1 - load) times the sum of x^k e^-x / k! for k from 0 to `wait`, where x = load (k - wait).
 */
function probabilityOf(wait: number, load: number): number {
  let total = 0;
  for (let k = 0, factorial = 1; k <= wait; k += 1, factorial *= k) {
    const x = load * (k - wait);
    total += (x ** k * Math.exp(-x)) / factorial;
  }
  return (1 - load) * total;
}

function modelLatencyMs(part: number, load: number): number {
  let wait = 0;
  while (probabilityOf(wait, load) < part) wait += 0.001;
  return SERVICE_MS * (1 + wait);
}

/** Measures one worker that proves one task at a time. */
const measure = (load: number, tasks = TASKS) =>
  Network.run(async (network) => {
    const circuit = network.circuit(SERVICE_MS);
    await network.join({ slots: 1, chunkMax: 1, limits: { slots: 1 } });
    await network.finish(network.submit('owner', circuit, 1), 60_000);
    const world = virtualWorld(network.clock, async () => {
      const [task = assert.fail()] = network.submit('owner', circuit, 1);
      await new Promise<void>((resolve) => {
        task.onEnded = resolve;
      });
      assert.equal(task.written?.status, 'completed');
      return { kind: 'proved' };
    });
    return summaryOf(await runAtRate({ rate: (1_000 * load) / SERVICE_MS, tasks, patienceMs: 60_000 }, world));
  });

for (const load of [0.5, 0.8]) {
  it(`p50 and p95 are within 15% of an M/D/1 queue's at a load of ${load}`, async (t) => {
    const summary = await measure(load);
    assert.equal(summary.counts.proved, TASKS);
    assert.ok(meets(summary));
    for (const percent of [50, 95] as const) {
      const measuredMs = summary.percentiles[`p${percent}_ms`]?.value ?? 0;
      const modelMs = modelLatencyMs(percent / 100, load);
      t.diagnostic(`p${percent}: measured ${Math.round(measuredMs)} ms, model ${Math.round(modelMs)} ms`);
      assert.ok(Math.abs(measuredMs / modelMs - 1) < 0.15);
    }
  });
}

it('a rate 5% above capacity is reported as growing the queue', async () => {
  const summary = await measure(1.05, 2_000);
  assert.deepEqual([summary.queueGrew, meets(summary)], [true, false]);
});
