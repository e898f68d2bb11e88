/**
 * A seeded workload for honest workers whose speeds differ 20-fold, with churn, elections and 10% bad inputs.
 *
 * Slot time is counted from the start of the first worker, whenever a task is ready that does not merely await the
 * confirmation of its input fault. Every slot of a running worker counts, whether or not the worker is connected, and
 * so does each busy slot of a stopping worker. The time of an attempt includes loading the key. It is useful if the
 * leader accepts the attempt's proof or its report of a bad input, or if an injected crash ends the attempt. Everything
 * else counts against the scheduler: idle slots, also during elections, and attempts that are preempted, miss a
 * deadline or are handed back at the end of a drain.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MINUTE, Network, SECOND } from './network.ts';
import type { SimulatedWorker } from './worker.ts';

export interface Workload {
  /** The time per proof of each owner's circuit, on the fastest worker. */
  readonly proofsMs: readonly number[];
  /** Only registered circuits get bad inputs, because gateways check the others. `mixed` alternates by owner. */
  readonly circuits: 'built-in' | 'registered' | 'mixed';
  readonly workers: number;
  readonly slots: number;
  readonly invitations: number;
  /** Whether the invitations have `--slots`, which leaves the workers no spare slot. */
  readonly isLimited?: boolean;
  /** Time for which the owners keep submitting. The run continues until all their tasks have ended. */
  readonly durationMs: number;
  readonly seed: number;
}

const SLOWDOWN_MAX = 20;
const BAD_PERCENT = 10;
/** The seed of every run except a nightly one. */
const FIXED_SEED = 1;
const USEFUL = ['proof', 'unsatisfied_constraint', 'crash'];

/** Keeps a backlog for the owner of the longest proofs. The other owners submit bursts, and so claim busy slots. */
function keepSubmitting(network: Network, { proofsMs, circuits, workers, slots, durationMs }: Workload) {
  return proofsMs.map((proofMs, i) => {
    const owner = `owner-${i}`;
    const isRegistered = circuits === 'mixed' ? i % 2 === 1 : circuits === 'registered';
    const circuit = network.circuit(proofMs, isRegistered ? owner : undefined);
    const isLongest = proofMs === Math.max(...proofsMs);
    const backlog = workers * slots * Math.ceil((2 * SECOND) / proofMs);
    const submit = (): void => {
      const count = (isLongest ? backlog : network.random.below(workers * slots + 1)) - network.store.untried(owner);
      if (count > 0) network.submit(owner, circuit, count, circuit.owner === undefined ? 0 : BAD_PERCENT);
    };
    submit();
    return network.clock.every(
      isLongest ? Math.max(250, proofMs / 20) : Math.max(durationMs / 200, 20 * proofMs),
      submit,
    );
  });
}

/** Starts the fleet. Then stops, kills or restarts a third of the workers, at least three, and holds elections. */
async function runFleet(network: Network, { proofsMs, workers, slots, invitations, durationMs, isLimited }: Workload) {
  const { clock, random } = network;
  const specOf = (i: number, position = random.below(101) / 100) => ({
    slots,
    slowdown: SLOWDOWN_MAX ** position,
    invitation: `invitation-${i % invitations}`,
    ...(isLimited && { limits: { slots } }),
  });
  await network.join(...Array.from({ length: workers }, (_, i) => specOf(i, i / (workers - 1))));
  // The drain timeout suits the slowest worker's proofs, but every fourth stop comes at short notice.
  const drainMs = (i: number) => 20 * SECOND + (i % 12 === 10 ? 0 : 2 * SLOWDOWN_MAX * Math.max(...proofsMs));
  const restarted = new Set<SimulatedWorker>();
  const churn = Array.from({ length: Math.max(3, Math.round(workers / 3)) }, (_, i) => async () => {
    const isRestart = i % 3 === 0;
    // The leader rightly ejects a worker that crashes three times in a row, so no worker is restarted twice.
    const running = network.workers.filter((each) => each.state === 'up' && !(isRestart && restarted.has(each)));
    const worker = running[random.below(running.length)] as SimulatedWorker;
    if (isRestart) {
      restarted.add(worker);
      return worker.restart();
    }
    if (i % 3 === 1) worker.stop(drainMs(i));
    else worker.crash();
    await network.join(specOf(i));
  });
  const elections = Array.from({ length: Math.min(3, Math.ceil(durationMs / MINUTE)) }, () => () => network.elect());
  const startMs = clock.nowMs;
  const events = [...churn, ...elections].map((inject) => ({ inject, atMs: startMs + random.below(durationMs) }));
  for (const { inject, atMs } of events.sort((a, b) => a.atMs - b.atMs)) {
    await clock.sleep(atMs - clock.nowMs);
    await inject();
  }
  await clock.sleep(startMs + durationMs - clock.nowMs);
}

/** Runs a workload, passes its figures to `print`, and checks the tasks' results, the ejections and the slot time. */
export function runWorkload(workload: Workload, print: (figures: string) => void): Promise<void> {
  return Network.run(async (network) => {
    const { store, slotMs } = network;
    const submitters = keepSubmitting(network, workload);
    const symptoms = network.watchSymptoms();
    await runFleet(network, workload);
    for (const timer of submitters) timer.cancel();
    await network.until(
      () => store.unfinished.size === 0,
      5 * (MINUTE + SLOWDOWN_MAX * Math.max(...workload.proofsMs)),
    );
    for (const worker of network.workers) worker.update();
    const totalMs = [...slotMs.values()].reduce((sum, ms) => sum + ms);
    const usefulMs = USEFUL.reduce((sum, use) => sum + (slotMs.get(use) ?? 0), 0);
    const percent = (ms: number): string => `${((100 * ms) / totalMs).toFixed(1)}%`;
    const uses = [...slotMs].sort(([, a], [, b]) => b - a).map(([use, ms]) => `${use} ${percent(ms)}`);
    print(`${store.tasks.size} tasks; ${percent(usefulMs)} of the slot time was useful (${uses.join(', ')})`);
    await network.finish([...store.tasks.values()], 0);
    assert.equal(await network.count('ejections'), 0, 'an honest worker was ejected');
    // A crash during a long proof is worth this warning.
    symptoms.delete('failing_circuits');
    assert.deepEqual([...symptoms], [], 'the diagnosis reported a working network');
    assert.ok(store.backlogMs() >= 0.9 * workload.durationMs, 'the workload did not keep tasks waiting');
    // With an unlucky seed, one lost proof of the slowest worker is more than 10% of a small fleet's slot time.
    const excusedMs = workload.seed === FIXED_SEED ? 0 : SLOWDOWN_MAX * Math.max(...workload.proofsMs);
    assert.ok(usefulMs >= 0.9 * (totalMs - excusedMs), `only ${percent(usefulMs)} of the slot time was useful`);
  }, workload.seed);
}

export function testWorkload(workload: Workload): void {
  const { proofsMs, circuits, workers, slots, invitations, seed, isLimited } = workload;
  const proofs = `${circuits} proofs of ${proofsMs.map((ms) => ms / SECOND).join(', ')} s`;
  test(`${workers} workers stay useful with ${proofs} (slots ${slots}${isLimited ? ' at most' : ''}, invitations ${invitations}, seed ${seed})`, (t) =>
    runWorkload(workload, (figures) => t.diagnostic(figures)));
}
