/**
 * Audits a scenario: compares accepted submissions with the database, and verifies every proof.
 *
 * Verification is independent of zkraft's prover. Roots are computed with circomlibjs, and snarkjs verifies the proofs
 * with the key that the gateway serves. Completions are counted in the task event history.
 */
import { type Client, type ClusterWorker, createClient } from '../../src/client/index.ts';
import { MISCOUNTED_TASKS } from '../store/task-counts.ts';
import { naiveLevels, oraclePoseidon } from '../support/merkle-circuits.ts';
import { WORKERS } from '../support/network/components.ts';
import type { Network } from '../support/network/network.ts';
import { loadSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import type { Submission } from './task-load.ts';

const FAILURES_PER_EJECTION = 3;

/** What a client expects of one request, or of one item of a batch. */
export interface Expectation {
  /** All task IDs that the gateway returned for the request. */
  readonly taskIds: ReadonlySet<string>;
  /** The allowed outcomes: `completed`, `cancelled` or the error code of a failure. Default: `completed`. */
  readonly outcomes?: readonly string[];
  /** The statement that a proof must satisfy, unless the caller verifies the proof itself. */
  readonly statement?: { readonly circuitId: string; readonly signals: readonly bigint[] };
}

export interface Audit {
  readonly completed: number;
  readonly failed: number;
  readonly cancelled: number;
  readonly verified: number;
  /** Retry counts across all tasks, by error code. */
  readonly retries: Readonly<Record<string, number>>;
  readonly attempts: number;
  readonly attemptsMax: number;
  /** One message per violated guarantee. */
  readonly violations: readonly string[];
}

export interface TaskRecord {
  readonly id: string;
  readonly status: string;
  readonly attempt: number;
  readonly error_code: string | null;
}

export interface EventRecord {
  readonly task_id: string;
  readonly kind: string;
  readonly attempt: number;
  readonly code: string | null;
  readonly worker_id: string | null;
}

/**
 * Initializes circomlibjs and snarkjs. Call this function before starting a test cluster: initialization blocks the
 * event loop for seconds, which would stall the proxies that carry Raft traffic through this process and could cause an
 * election.
 */
export async function loadOracles(): Promise<void> {
  await oraclePoseidon();
  await (await loadSnarkjs()).curves.getCurveFromName('bn128');
}

export async function auditScenario(network: Network, submissions: readonly Submission[]): Promise<Audit> {
  const tasks = await auditTasks(network, submissions);
  const proofs = await verifyProofs(network.gatewayUrl, submissions);
  return { ...tasks, verified: proofs.verified, violations: [...tasks.violations, ...proofs.violations] };
}

/** Audits the database without verifying proofs, and returns the violations. */
export async function auditDatabase(
  network: Network,
  expectations: readonly Expectation[],
): Promise<readonly string[]> {
  return (await auditTasks(network, expectations)).violations;
}

/** Returns one row if the accounts by worker and by circuit agree with the owners' usage. */
const ACCOUNT_TOTALS = ['owner_usage', 'worker_usage', 'circuit_usage']
  .map((table) => `SELECT coalesce(sum(proofs), 0) AS proofs, coalesce(sum(proving_ms), 0) AS proving_ms FROM ${table}`)
  .join(' UNION ');

/** Audits and counts the tasks in the database, except those of `ignoredOwners`. Retries are counted for all owners. */
export async function auditTasks(
  network: Network,
  expectations: readonly Expectation[],
  ignoredOwners: readonly string[] = [],
): Promise<Omit<Audit, 'verified'>> {
  const tasks = await network.query<TaskRecord>(
    'SELECT id, status, attempt, error_code FROM tasks WHERE owner <> ALL($1)',
    [ignoredOwners],
  );
  const events = await network.query<EventRecord>(
    'SELECT task_id, kind, attempt, code, worker_id FROM task_history ORDER BY generation, log_index, kind',
  );
  const retries: Record<string, number> = {};
  for (const { kind, code } of events) {
    if (kind === 'retry_scheduled' || kind === 'preempted')
      retries[code ?? 'none'] = (retries[code ?? 'none'] ?? 0) + 1;
  }
  const count = (status: string): number => tasks.filter((task) => task.status === status).length;
  return {
    completed: count('completed'),
    failed: count('failed'),
    cancelled: count('cancelled'),
    retries,
    attempts: events.filter(({ kind }) => kind === 'assigned').length,
    attemptsMax: Math.max(0, ...tasks.map(({ attempt }) => attempt)),
    violations: [
      ...auditRecords(tasks, events, expectations),
      ...(await network.query(ACCOUNT_TOTALS))
        .slice(1)
        .map((row) => `the accounts disagree with the owners' usage: ${JSON.stringify(row)}`),
      ...(await network.query(MISCOUNTED_TASKS)).map(
        (row) => `task_counts differs from a recount by ${JSON.stringify(row)}`,
      ),
    ],
  };
}

/**
 * Yields a message for each of these violations:
 * - A request was never accepted, became several tasks, or shares its task with another request.
 * - An accepted task is missing, or a task exists that no request created.
 * - A task has an outcome that is not allowed: a valid task failed, for example, or an invalid one completed.
 * - A task did not end exactly once, or its last event is not its outcome.
 * - A task's attempt count disagrees with its event history.
 * - A task had two live leases, or was started or completed without one.
 */
export function* auditRecords(
  tasks: readonly TaskRecord[],
  events: readonly EventRecord[],
  expectations: readonly Expectation[],
): Generator<string> {
  const byId = new Map(tasks.map((task) => [task.id, task]));
  const histories = new Map<string, EventRecord[]>(tasks.map(({ id }) => [id, []]));
  for (const event of events) histories.get(event.task_id)?.push(event);
  const accepted = new Set<string>();
  for (const [number, { taskIds, outcomes = ['completed'] }] of expectations.entries()) {
    const [id, ...others] = taskIds;
    if (id === undefined) {
      yield `request ${number} was never accepted`;
      continue;
    }
    if (others.length > 0) yield `request ${number} became ${others.length + 1} tasks: ${[id, ...others].join(', ')}`;
    if (accepted.has(id)) yield `task ${id} was returned for two different requests`;
    accepted.add(id);
    const task = byId.get(id);
    if (task === undefined) yield `task ${id} was accepted and is lost`;
    else yield* auditTask(task, histories.get(id) ?? [], outcomes);
  }
  for (const { id } of tasks) if (!accepted.has(id)) yield `task ${id} was never submitted`;
}

function* auditTask(task: TaskRecord, history: readonly EventRecord[], outcomes: readonly string[]): Generator<string> {
  const { id, status, attempt, error_code: code } = task;
  const count = (...kinds: string[]): number => history.filter(({ kind }) => kinds.includes(kind)).length;
  if (!outcomes.includes(status === 'failed' ? (code ?? '') : status))
    yield `task ${id} is ${status} (${code ?? 'no code'}) after ${attempt} attempts; expected ${outcomes.join(' or ')}`;
  const endings = count('completed', 'failed', 'cancelled');
  if (endings !== 1) yield `task ${id} ended ${endings} times`;
  if (history.at(-1)?.kind !== status) yield `task ${id} is ${status}, but its last event is ${history.at(-1)?.kind}`;
  // An attempt that was preempted, or returned by a stopping worker, does not count.
  const steps = history.filter(({ kind }) => kind !== 'started');
  const attempts = steps.filter(({ kind }, i) => kind === 'assigned' && steps[i + 1]?.kind !== 'preempted').length;
  if (attempts !== attempt) yield `task ${id} counts ${attempt} attempts, but its event history has ${attempts}`;
  const retries = count('retry_scheduled');
  const hasEndedInQueue = (status === 'cancelled' || code === 'deadline_exceeded') && retries === attempt;
  if (retries !== attempt - 1 && !hasEndedInQueue)
    yield `task ${id} took ${attempt} attempts, and was sent back to the queue ${retries} times`;
  let holder: string | null | undefined;
  for (const { kind, worker_id: workerId } of history) {
    if (kind === 'assigned' && holder !== undefined) yield `task ${id} had two live leases`;
    if ((kind === 'started' || kind === 'completed') && workerId !== holder)
      yield `task ${id} was ${kind} by ${workerId}, which did not hold its lease`;
    if (kind !== 'started') holder = kind === 'assigned' ? workerId : undefined;
  }
}

/** Yields a message for each of the network's own workers that cannot receive tasks or was blamed for a proof. */
export function* auditWorkers(
  workers: readonly Pick<ClusterWorker, 'worker_id' | 'state' | 'unschedulable_reason' | 'bad_proofs'>[],
): Generator<string> {
  for (const id of WORKERS) {
    const worker = workers.find(({ worker_id: workerId }) => workerId === id);
    if (worker?.state !== 'active') yield `${id} is ${worker?.state ?? 'unknown'}`;
    else if (worker.unschedulable_reason !== null) yield `${id} receives no tasks: ${worker.unschedulable_reason}`;
    if (worker?.bad_proofs) yield `${id} is blamed for ${worker.bad_proofs} invalid proofs`;
  }
}

/** A worker was found ejected at `atMs`, and had last been released at `sinceMs`. Both are Unix times. */
export interface Ejection {
  readonly workerId: string;
  readonly sinceMs: number;
  readonly atMs: number;
}

/** Yields a message for each ejection that too few of the worker's own `failures` preceded. */
export function* auditEjections(
  ejections: readonly Ejection[],
  failures: readonly { readonly worker_id: string; readonly at: Date }[],
): Generator<string> {
  for (const { workerId, sinceMs, atMs } of ejections) {
    const { length } = failures.filter(({ worker_id: id, at }) => id === workerId && +at >= sinceMs && +at <= atMs);
    if (length < FAILURES_PER_EJECTION) yield `${workerId} was ejected after only ${length} failures`;
  }
}

type Verification = Pick<Audit, 'verified' | 'violations'>;

/** Verifies the proof of each submission against the requested statement. */
export async function verifyProofs(url: string, submissions: readonly Submission[]): Promise<Verification> {
  return await verifyStatements(createClient({ url }), await expectationsOf(submissions));
}

/** Fetches the proof of each expectation that has a statement, and verifies it with snarkjs. */
export async function verifyStatements(client: Client, expectations: readonly Expectation[]): Promise<Verification> {
  const keys = new Map<string, Awaited<ReturnType<Client['verificationKey']>>>();
  const violations: string[] = [];
  let verified = 0;
  for (const { taskIds, statement } of expectations) {
    const [id] = taskIds;
    if (id === undefined || statement === undefined) continue;
    const { status, proof, public_signals: publicSignals, circuit_id: circuitId } = await client.getTask(id);
    if (proof === undefined || publicSignals === undefined) {
      violations.push(`task ${id} is ${status} and has no proof`);
      continue;
    }
    const expected = statement.signals.map(String);
    if (circuitId !== statement.circuitId) violations.push(`task ${id} was proved with ${circuitId}`);
    if (publicSignals.join() !== expected.join())
      violations.push(`task ${id} proves ${publicSignals.join()}, not ${expected}`);
    const key = keys.get(circuitId) ?? (await client.verificationKey(circuitId));
    keys.set(circuitId, key);
    if (await snarkjsVerify(key as never, expected, proof as never)) verified += 1;
    else violations.push(`the proof of task ${id} does not verify`);
  }
  return { verified, violations };
}

/** Derives the statement of each submission, with a root that circomlibjs computes. */
export async function expectationsOf(submissions: readonly Submission[]): Promise<Expectation[]> {
  const hash = await oraclePoseidon();
  const roots = new Map<readonly bigint[], bigint>();
  return submissions.map(({ taskIds, request: { leaves, depth, external_hash: externalHash } }) => {
    const root = roots.get(leaves) ?? naiveLevels(hash, leaves, depth).at(-1)?.[0];
    if (root === undefined) throw new Error('the oracle found no root');
    roots.set(leaves, root);
    return { taskIds, statement: { circuitId: `merkle-${depth}`, signals: [root, externalHash] } };
  });
}
