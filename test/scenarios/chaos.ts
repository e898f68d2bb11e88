/**
 * The chaos scenario. It submits tasks, changes trees, proves transitions and registers circuits while components are killed, paused,
 * restarted and partitioned. It then checks that every request took effect exactly once, that every proof is valid, and
 * that every event reached the event streams and a webhook.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { createClient } from '../../src/client/index.ts';
import { areaCircuit } from '../support/area-circuit.ts';
import { Network } from '../support/network/network.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { closeSnarkjs } from '../support/snarkjs-oracle.ts';
import { type Audit, auditScenario } from './audit.ts';
import {
  circuitWorkload,
  TRANSITION_CIRCUITS,
  transitionWorkload,
  treeWorkloads,
  type Workload,
  type WorkloadAudit,
} from './chaos-workloads.ts';
import { type Injection, injectFaults } from './fault-injection.ts';
import { planFaults } from './fault-plan.ts';
import { type NotificationAudit, WEBHOOK_ENV, watchNotifications } from './notification-audit.ts';
import { type LoadCounts, makeRequests, TaskLoad } from './task-load.ts';

export interface ChaosOptions {
  readonly seed: number;
  /** Maximum number of tasks with inline leaves. Fewer are submitted if `injectForMs` ends the run early. */
  readonly tasks: number;
  readonly faults: number;
  /** Time after which no further fault is injected. By default, all planned faults are injected. */
  readonly injectForMs?: number;
  /** Callback for progress messages. */
  readonly report: (line: string) => void;
  /** Timeout for the entire run. */
  readonly timeoutMs: number;
  /** Whether to keep logs and data after a successful run. */
  readonly keep?: boolean;
  /** Signal that cancels the run and removes its files. */
  readonly signal?: AbortSignal;
}

export interface ChaosResult {
  readonly seed: number;
  /** Number of tasks of all workloads, counting each item of a batch. */
  readonly tasks: number;
  /** Summary of each workload, by name. */
  readonly workloads: Readonly<Record<string, string>>;
  readonly notifications: NotificationAudit;
  readonly injections: readonly Injection[];
  readonly load: LoadCounts;
  readonly audit: Audit;
  /** Number of process starts that were retried because a dependency was unavailable. */
  readonly startRetries: number;
  /** Log lines that report a fatal or internal error. */
  readonly loggedErrors: readonly string[];
  /** Number of Raft log indexes at which at least two logged state hashes were compared. */
  readonly statesCompared: number;
  /** Time from the first submission to the end of the audit. */
  readonly durationMs: number;
}

/** Merkle tree depths. Small depths make proving fast, so that many proofs are computed during the faults. */
const DEPTHS = [2, 4, 8];
const POLL_INTERVAL_MS = 500;
const STEADY_MS = 1_000;
/**
 * Number of additional unfinished tasks that are allowed in order to keep the workers busy between faults. The next
 * fault is delayed while the number of unfinished tasks exceeds `backlogMax`, which is `tasks / faults`, rounded up,
 * plus this margin. The margin includes the tasks of the other workloads.
 */
const BACKLOG_MARGIN = 12;
/** Client options with which a request outlasts any fault. */
const PERSISTENT = { timeoutMs: 5_000, retry: { retriesMax: 1_000, initialMs: 100, capMs: 1_000 } };

/**
 * Runs the scenario. Rejects on a timeout, or if a component exits unexpectedly or fails to start or stop. All
 * processes are then killed; logs and data are kept unless `signal` was aborted.
 */
export async function runChaos(options: ChaosOptions): Promise<ChaosResult> {
  const { report, signal } = options;
  const abort = new AbortController();
  const stop = (error: unknown): void => abort.abort(error);
  const limit = setTimeout(() => {
    stop(new Error(`the scenario timed out after ${options.timeoutMs / 1_000} s`));
  }, options.timeoutMs);
  const network = await Network.prepare({
    depths: DEPTHS,
    circuits: TRANSITION_CIRCUITS,
    env: WEBHOOK_ENV,
    onUnexpectedExit: stop,
  });
  signal?.addEventListener('abort', () => stop(signal.reason), { once: true });
  // On an abort, kill the processes, so that operations waiting for them fail promptly.
  abort.signal.addEventListener('abort', () => void network.killAndWait(), { once: true });
  let keep = true;
  try {
    const result = await runOn(network, options, abort);
    keep = options.keep === true || result.audit.violations.length + result.loggedErrors.length > 0;
    return result;
  } catch (error) {
    keep = signal?.aborted !== true;
    throw abort.signal.aborted ? abort.signal.reason : error;
  } finally {
    clearTimeout(limit);
    // Close the event streams and the webhook receiver, and end the requests of a failed run.
    abort.abort();
    await network.killAndWait();
    if (keep) report(`logs and data are kept in ${network.dir}`);
    else await network.remove();
  }
}

async function runOn(network: Network, options: ChaosOptions, abort: AbortController): Promise<ChaosResult> {
  const { seed, report } = options;
  const area = await areaCircuit();
  // Loading circomlibjs later would discard the global reference to snarkjs's threads, and the process would not exit.
  await closeSnarkjs();
  report('starting PostgreSQL, three coordinators, a gateway and two workers');
  await network.start();
  const { signal } = abort;
  const client = createClient({
    ...PERSISTENT,
    url: network.gatewayUrl,
    // After an abort, fail with an error that the SDK does not retry.
    fetch: (input, init) => (signal.aborted ? Promise.resolve(new Response('', { status: 400 })) : fetch(input, init)),
  });
  const auditNotifications = await watchNotifications(network, client, signal);
  const workloads = [
    ...(await treeWorkloads(client, new SeededRandom(seed + 1))),
    circuitWorkload(client, new SeededRandom(seed + 2), area),
    transitionWorkload(client, new SeededRandom(seed + 3)),
  ];
  const startedMs = performance.now();
  const stopWorkloads = runWorkloads(workloads, abort);
  const { injections, load } = await injectUnderLoad(network, options, abort);
  await stopWorkloads();
  await waitForAllTasks(network, report, signal);
  report('waiting for the events');
  const notifications = await auditNotifications();
  report('verifying the trees and proofs');
  const audits = new Map<string, WorkloadAudit>();
  for (const { name, audit } of workloads) audits.set(name, await audit());
  const others = [...audits.values()];
  const otherTaskIds = others.flatMap(({ taskIds }) => taskIds);
  const audit = await auditScenario(network, load.submissions, otherTaskIds);
  const durationMs = Math.round(performance.now() - startedMs);
  report('stopping all components');
  await network.stop();
  report('applying the transition proofs to the contract');
  const parts: Pick<Audit, 'verified' | 'violations'>[] = [audit, ...others];
  for (const { auditAfterStop } of workloads) if (auditAfterStop) parts.push(await auditAfterStop());
  const verified = parts.reduce((sum, part) => sum + part.verified, 0);
  const startRetries = [...network.components.values()].reduce((sum, component) => sum + component.startRetries, 0);
  const loggedErrors = network.loggedErrors();
  const states = network.comparedStates();
  const violations = [...parts, notifications, states].flatMap((part) => part.violations);
  return {
    seed,
    tasks: load.submissions.length + otherTaskIds.length,
    workloads: Object.fromEntries([...audits].map(([name, { summary }]) => [name, summary])),
    notifications,
    injections,
    load: load.counts,
    audit: { ...audit, verified, violations },
    startRetries,
    loggedErrors,
    statesCompared: states.compared,
    durationMs,
  };
}

/** Repeats the steps of each workload. Returns a function that waits for the current steps and starts no more. */
function runWorkloads(workloads: readonly Workload[], abort: AbortController): () => Promise<unknown> {
  let isStopped = false;
  const running = Promise.all(
    workloads.map(async ({ step, pauseMs }) => {
      while (!isStopped) await step().then(() => sleep(pauseMs, undefined, { signal: abort.signal }));
    }),
  );
  running.catch((error: unknown) => abort.abort(error));
  return () => {
    isStopped = true;
    return running;
  };
}

/**
 * Injects the faults. Before each fault, lets the client submit the next share of the tasks, so that the fault has work
 * to disrupt.
 */
async function injectUnderLoad(network: Network, options: ChaosOptions, abort: AbortController) {
  const { seed, tasks, faults, report } = options;
  const random = new SeededRandom(seed);
  const plan = planFaults(random, faults);
  const requests = makeRequests(random, tasks, DEPTHS);
  const load = new TaskLoad({ requests, random, url: network.gatewayUrl, signal: abort.signal });
  const backlogMax = Math.ceil(tasks / faults) + BACKLOG_MARGIN;
  const submitting = load.run();
  submitting.catch((error: unknown) => abort.abort(error));
  // With `injectForMs`, also submit one task per second, so that submissions continue during the faults. A full
  // backlog pauses these submissions; otherwise a slow machine would never catch up and would inject few faults.
  const submitSteadily = async (): Promise<void> => {
    const unfinished = await Promise.race([network.unfinishedTasks().catch(() => 0), sleep(STEADY_MS, 0)]);
    if (unfinished < backlogMax) load.releaseOne();
  };
  const steady = options.injectForMs === undefined ? undefined : setInterval(submitSteadily, STEADY_MS);
  abort.signal.addEventListener('abort', () => clearInterval(steady), { once: true });
  const injections = await injectFaults({
    network,
    plan,
    injectForMs: options.injectForMs,
    backlogMax,
    signal: abort.signal,
    onNext: (number) => load.releaseUpTo(Math.ceil((tasks * (number + 1)) / faults)),
    onRecovered: (number, { fault, inFlight, recoveryMs }) => {
      const proofs = inFlight === undefined ? 'unknown number of proofs in flight' : `${inFlight} proofs in flight`;
      const overlaps = fault.overlaps ? ', overlapping the previous fault' : '';
      report(
        `fault ${number + 1}/${faults}: ${fault.kind} ${fault.component}${overlaps}; ${proofs}; recovered in ${recoveryMs} ms`,
      );
    },
  });
  clearInterval(steady);
  if (injections.length === faults) load.releaseUpTo(tasks);
  else load.end();
  report('recovered from the last fault; waiting for all tasks to finish');
  await submitting;
  return { injections, load };
}

async function waitForAllTasks(network: Network, report: (line: string) => void, signal: AbortSignal): Promise<void> {
  for (let lastReported = 0; ; ) {
    const open = await network.unfinishedTasks();
    if (open === 0) return;
    if (open !== lastReported) report(`${open} tasks are unfinished`);
    lastReported = open;
    await sleep(POLL_INTERVAL_MS, undefined, { signal });
  }
}
