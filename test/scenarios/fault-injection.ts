/** Executes a fault plan, and records the recovery time and the number of proofs in flight for each fault. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Network } from '../support/network/network.ts';
import type { Fault } from './fault-plan.ts';

export interface Injection {
  readonly fault: Fault;
  /**
   * Number of proofs in flight just before the fault, or undefined if neither the leader nor the database responded.
   * An overlapping fault does not wait for a slow response, and then repeats the previous fault's number.
   */
  readonly inFlight: number | undefined;
  /** Whether the previous fault was still in effect. A fault that is planned to overlap can come too late. */
  readonly hasOverlapped: boolean;
  /** Time from the injection until the component was restarted, resumed or reconnected. */
  readonly recoveryMs: number;
}

export interface InjectionOptions {
  readonly network: Network;
  readonly plan: readonly Fault[];
  /** Time after which no further fault is injected, or undefined to inject the entire plan. */
  readonly injectForMs: number | undefined;
  /**
   * Number of unfinished tasks above which the next fault is delayed, so that faults are spread across the workload.
   * The limit does not apply to a fault that overlaps the previous one.
   */
  readonly backlogMax: number;
  /** Returns the number of unfinished tasks that count towards `backlogMax`. */
  readonly backlog: () => Promise<number>;
  /** Callback invoked before each fault, with its zero-based index. */
  readonly onNext: (index: number) => void;
  readonly onRecovered: (index: number, injection: Injection) => void;
  readonly signal: AbortSignal;
}

/**
 * Time limit for each wait before a fault: for the backlog to fall to `backlogMax`, and for a proof to be in flight.
 * The fault is injected even if a wait times out.
 */
const WAIT_TIMEOUT_MS = 60_000;
const POLL_INTERVAL_MS = 100;

export async function injectFaults(options: InjectionOptions): Promise<Injection[]> {
  const { network, plan, injectForMs = Number.POSITIVE_INFINITY, signal } = options;
  const deadlineMs = performance.now() + injectForMs;
  const injections: Promise<Injection>[] = [];
  let open: Promise<unknown> = Promise.resolve();
  let recovered = 0;
  let lastInFlight: number | undefined;
  for (const [number, fault] of plan.entries()) {
    if (performance.now() > deadlineMs) break;
    if (!fault.overlaps) {
      await open;
      await pollUntil(async () => (await options.backlog()) <= options.backlogMax, signal);
    }
    signal.throwIfAborted();
    options.onNext(number);
    if (!fault.overlaps) await pollUntil(async () => ((await network.proofsInFlight()) ?? 0) > 0, signal);
    await sleep(fault.delayMs, undefined, { signal });
    // A paused coordinator delays the count, which would then outlast the fault that this one is to overlap.
    const counting = network.proofsInFlight();
    const inFlight = await (fault.overlaps
      ? Promise.race([counting, sleep(POLL_INTERVAL_MS, lastInFlight)])
      : counting);
    lastInFlight = inFlight;
    const hasOverlapped = recovered < number;
    const injection = injectFault(network, fault).then((recoveryMs) => {
      const done = { fault, inFlight, hasOverlapped, recoveryMs };
      recovered += 1;
      options.onRecovered(number, done);
      return done;
    });
    // Avoid an unhandled rejection before the promise is awaited.
    injection.catch(() => {});
    injections.push(injection);
    open = fault.overlaps ? Promise.all([open, injection]) : injection;
  }
  return Promise.all(injections);
}

/** Resolves with the recovery time in milliseconds. */
async function injectFault(network: Network, fault: Fault): Promise<number> {
  const component = network.component(fault.component);
  const startedMs = performance.now();
  switch (fault.kind) {
    case 'failover':
      await component.kill();
      await sleep(fault.durationMs);
      await network.replicated.promote();
      await network.replicated.rebuildStandby();
      break;
    case 'kill':
      await component.kill();
      await sleep(fault.durationMs);
      await component.start();
      break;
    case 'pause':
      component.pause();
      await sleep(fault.durationMs);
      component.resume();
      break;
    case 'partition':
      network.partition(fault.component);
      await sleep(fault.durationMs);
      network.healPartition();
      break;
    case 'restart':
      await component.stop();
      await sleep(fault.durationMs);
      await component.start();
      break;
  }
  return Math.round(performance.now() - startedMs);
}

/** Polls until `probe` returns true or the wait times out. An error from `probe` is treated as false. */
async function pollUntil(probe: () => Promise<boolean>, signal: AbortSignal): Promise<void> {
  const deadlineMs = performance.now() + WAIT_TIMEOUT_MS;
  while (performance.now() < deadlineMs && !(await probe().catch(() => false))) {
    await sleep(POLL_INTERVAL_MS, undefined, { signal });
  }
}
