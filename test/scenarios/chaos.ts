/**
 * The chaos scenario. Two honest owners, a hostile owner and a hostile worker use a network while its components are
 * killed, paused, restarted and partitioned, and its database fails over. The scenario then checks the clients' history,
 * the outcome of every task, every proof and every event.
 */
import { setMaxListeners } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Client } from '../../src/client/index.ts';
import { hostileCircuit } from '../support/hostile-calculators.ts';
import { Network } from '../support/network/network.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { closeSnarkjs } from '../support/snarkjs-oracle.ts';
import { type Audit, auditTasks, auditWorkers, type Expectation, expectationsOf, verifyStatements } from './audit.ts';
import { HOSTILE_OWNERS, hostileOwner, hostileWorker, loopCircuit } from './chaos-adversaries.ts';
import { Clients, GATEWAY_FLAGS, type Owner } from './chaos-clients.ts';
import { poolWorkload } from './chaos-pools.ts';
import {
  cancellationWorkload,
  circuitWorkloads,
  deadlineWorkload,
  operatorWorkload,
  rereadWorkload,
  revocationWorkload,
  TRANSITION_CIRCUITS,
  transitionWorkload,
  treeWorkloads,
  type Workload,
  type WorkloadAudit,
} from './chaos-workloads.ts';
import { type Injection, injectFaults } from './fault-injection.ts';
import { planFaults } from './fault-plan.ts';
import { checkHistory, History } from './history.ts';
import { WEBHOOK_ENV, watchNotifications } from './notification-audit.ts';
import { until } from './probes.ts';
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
  /** Number of tasks of the honest owners, counting each item of a batch. */
  readonly tasks: number;
  /** The counts of each workload, by name. */
  readonly workloads: ReadonlyMap<string, Pick<WorkloadAudit, 'counts' | 'remarks'>>;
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
/** Time after the last task within which the honest workers must be able to receive tasks again. */
const WORKERS_SETTLE_MS = 120_000;
/** Longest wait after the last fault for the hostile worker to make each of its attacks. */
const ATTACKS_WAIT_MS = 120_000;

/**
 * Runs the scenario. Rejects on a timeout, or if a component exits unexpectedly or fails to start or stop. All
 * processes are then killed; logs and data are kept unless `signal` was aborted.
 */
export async function runChaos(options: ChaosOptions): Promise<ChaosResult> {
  const { report, signal } = options;
  const abort = new AbortController();
  // Every workload and every pending request listens to this signal.
  setMaxListeners(0, abort.signal);
  const stop = (error: unknown): void => abort.abort(error);
  const limit = setTimeout(() => {
    stop(new Error(`the scenario timed out after ${options.timeoutMs / 1_000} s`));
  }, options.timeoutMs);
  const network = await Network.prepare({
    depths: DEPTHS,
    circuits: TRANSITION_CIRCUITS,
    env: WEBHOOK_ENV,
    gateways: 2,
    standby: true,
    onUnexpectedExit: stop,
  });
  for (const name of ['gateway', 'gateway-2'] as const) network.configure(name, GATEWAY_FLAGS);
  const history = new History();
  signal?.addEventListener('abort', () => stop(signal.reason), { once: true });
  // On an abort, kill the processes, so that operations waiting for them fail promptly.
  abort.signal.addEventListener('abort', () => void network.killAndWait(), { once: true });
  let keep = true;
  try {
    const result = await runOn(new Clients(network, history, abort.signal), options, abort);
    keep = options.keep === true || result.audit.violations.length + result.loggedErrors.length > 0;
    return result;
  } catch (error) {
    keep = signal?.aborted !== true;
    // A lost result usually makes a workload fail, and the history explains that failure.
    for (const violation of checkHistory(history.observations)) report(`violation: ${violation}`);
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

async function runOn(clients: Clients, options: ChaosOptions, abort: AbortController): Promise<ChaosResult> {
  const { seed, report } = options;
  const { network, history, signal } = clients;
  const circuits = { honest: await hostileCircuit('honest'), endless: await loopCircuit() };
  // Loading circomlibjs later would discard the global reference to snarkjs's threads, and the process would not exit.
  await closeSnarkjs();
  report('starting PostgreSQL with a standby, three coordinators, two gateways and two workers');
  await network.start();
  const admin = await clients.createAdmin();
  const connect = async (name: string) => clients.connect(name, (await clients.createKey(admin, name)).key);
  const [alice, bob] = [await connect('alice'), await connect('bob')];
  let streams = 0;
  const random = (): SeededRandom => new SeededRandom(seed + ++streams);
  const falseFaults = new Map<string, string[]>();
  const honest = [
    {
      owner: alice,
      auditEvents: await watchNotifications(clients, alice),
      own: [
        ...(await circuitWorkloads(alice.client, random(), circuits.honest)),
        cancellationWorkload(alice.client, random()),
        deadlineWorkload(alice.client, random()),
        await poolWorkload(network, admin, alice.client, random()),
      ],
    },
    {
      owner: bob,
      auditEvents: await watchNotifications(clients, bob),
      own: [...(await treeWorkloads(bob.client, random())), transitionWorkload(bob.client, random())],
    },
  ];
  const operator = operatorWorkload(network, admin);
  const workerAttacks = await hostileWorker(network, admin, random(), falseFaults);
  const others = [
    await hostileOwner(clients, admin, random(), circuits.endless),
    workerAttacks,
    revocationWorkload(clients, admin, random()),
    ...[alice, bob].map((owner) => rereadWorkload(clients, owner, random())),
  ];
  const workloads = [...honest.flatMap(({ own }) => own), ...others];

  const startedMs = performance.now();
  const stopWorkloads = runWorkloads(workloads, abort);
  const stopOperator = runWorkloads([operator], abort);
  const { injections, load, submitting } = await injectUnderLoad(network, alice, options, abort);
  // One attack reports a valid input of a registered circuit as faulty. A short run has only about ten such inputs, so
  // the hostile worker may not have received one yet.
  const hasMadeEveryAttack = async () =>
    Object.values((await workerAttacks.audit()).counts).every((count) => count > 0);
  await until('every attack has happened', hasMadeEveryAttack, ATTACKS_WAIT_MS, POLL_INTERVAL_MS).catch(() => {});
  await Promise.all([stopWorkloads(), submitting]);
  await waitForAllTasks(network, report, signal);
  const workerViolations = await settledWorkers(admin);
  await stopOperator();

  report('waiting for the events, and verifying the trees and proofs');
  const audits = new Map<string, WorkloadAudit>();
  const verifications: Pick<Audit, 'verified' | 'violations'>[] = [];
  const expectations: Expectation[] = [];
  for (const { owner, own, auditEvents } of honest) {
    const expected = owner === alice ? await expectationsOf(load.submissions) : [];
    for (const { name, audit } of [...own, { name: `events of ${owner.name}`, audit: auditEvents }]) {
      audits.set(name, await audit());
      expected.push(...(audits.get(name)?.expectations ?? []));
    }
    verifications.push(await verifyStatements(owner.client, expected));
    expectations.push(...expected.map((expectation) => allowFalseFaults(expectation, falseFaults)));
  }
  report('reading all results again');
  for (const { name, audit } of [operator, ...others]) audits.set(name, await audit());
  const tasks = await auditTasks(network, expectations, HOSTILE_OWNERS);
  const durationMs = Math.round(performance.now() - startedMs);
  report('stopping all components');
  await network.stop();
  report('applying the transition proofs to the contract');
  for (const { auditAfterStop } of workloads) if (auditAfterStop) verifications.push(await auditAfterStop());
  const observations = [...history.observations];
  audits.set('history', {
    counts: { responses: history.responses, 'distinct observations': observations.length },
    violations: [...checkHistory(observations)],
  });
  const states = network.comparedStates();
  const parts = [tasks, ...verifications, ...audits.values(), { violations: workerViolations }, states];
  return {
    seed,
    tasks: expectations.length,
    workloads: audits,
    injections,
    load: load.counts,
    audit: {
      ...tasks,
      verified: verifications.reduce((sum, { verified }) => sum + verified, 0),
      violations: parts.flatMap(({ violations = [] }) => violations),
    },
    startRetries: [...network.components.values()].reduce((sum, component) => sum + component.startRetries, 0),
    loggedErrors: network.loggedErrors(),
    statesCompared: states.compared,
    durationMs,
  };
}

/**
 * Widens the expected error codes of tasks that are meant to fail. The hostile worker's false report can become such a
 * task's final error, so the codes in `falseFaults` (by task ID) are accepted too. A valid task must still complete.
 */
function allowFalseFaults(expectation: Expectation, falseFaults: ReadonlyMap<string, readonly string[]>): Expectation {
  const { taskIds, outcomes = ['completed'] } = expectation;
  if (outcomes.includes('completed') || outcomes.includes('cancelled')) return expectation;
  return { taskIds, outcomes: [...outcomes, ...[...taskIds].flatMap((id) => falseFaults.get(id) ?? [])] };
}

/** Waits for the honest workers to recover from the last faults, and returns what is still wrong with them. */
async function settledWorkers(admin: Client): Promise<string[]> {
  const violations = async () => [...auditWorkers((await admin.workers({ retriesMax: 10 })).workers)];
  const isSettled = async () => (await violations()).length === 0;
  await until('the workers are active', isSettled, WORKERS_SETTLE_MS, POLL_INTERVAL_MS).catch(() => {});
  return await violations();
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
async function injectUnderLoad(network: Network, owner: Owner, options: ChaosOptions, abort: AbortController) {
  const { seed, tasks, faults, report } = options;
  const random = new SeededRandom(seed);
  const plan = planFaults(random, faults);
  const requests = makeRequests(random, tasks, DEPTHS);
  const load = new TaskLoad({ requests, random, signal: abort.signal, ...owner.options });
  const backlog = () => network.unfinishedTasks(HOSTILE_OWNERS);
  const backlogMax = Math.ceil(tasks / faults) + BACKLOG_MARGIN;
  const submitting = load.run();
  submitting.catch((error: unknown) => abort.abort(error));
  // With `injectForMs`, also submit one task per second, so that submissions continue during the faults. A full
  // backlog pauses these submissions; otherwise a slow machine would never catch up and would inject few faults.
  const submitSteadily = async (): Promise<void> => {
    const unfinished = await Promise.race([backlog().catch(() => 0), sleep(STEADY_MS, 0)]);
    if (unfinished < backlogMax) load.releaseOne();
  };
  const steady = options.injectForMs === undefined ? undefined : setInterval(submitSteadily, STEADY_MS);
  abort.signal.addEventListener('abort', () => clearInterval(steady), { once: true });
  const injections = await injectFaults({
    network,
    plan,
    injectForMs: options.injectForMs,
    backlogMax,
    backlog,
    signal: abort.signal,
    onNext: (number) => load.releaseUpTo(Math.ceil((tasks * (number + 1)) / faults)),
    onRecovered: (number, { fault, inFlight, hasOverlapped, recoveryMs }) => {
      const proofs = inFlight === undefined ? 'unknown number of proofs in flight' : `${inFlight} proofs in flight`;
      const overlaps = hasOverlapped ? ', overlapping the previous fault' : '';
      report(
        `fault ${number + 1}/${faults}: ${fault.kind} ${fault.component}${overlaps}; ${proofs}; recovered in ${recoveryMs} ms`,
      );
    },
  });
  clearInterval(steady);
  if (injections.length === faults) load.releaseUpTo(tasks);
  else load.end();
  report('recovered from the last fault; waiting for all tasks to finish');
  return { injections, load, submitting };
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
