/**
 * Audits a scenario: compares accepted submissions with the database, and verifies every proof.
 *
 * Verification is independent of zkraft's prover. Roots are computed with circomlibjs, and snarkjs verifies the proofs
 * with the key that the gateway serves. Completions are counted in the task event history.
 */
import { type Client, createClient } from '../../src/client/index.ts';
import { naiveLevels, oraclePoseidon } from '../support/merkle-circuits.ts';
import type { Network } from '../support/network/network.ts';
import { loadSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import type { Request, Submission } from './task-load.ts';

export interface Audit {
  readonly completed: number;
  readonly verified: number;
  /** Retry counts across all tasks, by error code. */
  readonly retries: Readonly<Record<string, number>>;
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

/** `otherTaskIds` are further accepted tasks, whose proofs the caller verifies. */
export async function auditScenario(
  network: Network,
  submissions: readonly Submission[],
  otherTaskIds: readonly string[] = [],
): Promise<Audit> {
  const { tasks, events } = await readRecord(network);
  const others = otherTaskIds.map((id) => ({ taskIds: new Set([id]) }));
  const violations = [...auditRecords(tasks, events, [...submissions, ...others])];
  const retries: Record<string, number> = {};
  for (const { kind, code } of events) {
    if (kind === 'retry_scheduled') retries[code ?? 'none'] = (retries[code ?? 'none'] ?? 0) + 1;
  }
  const proofs = await verifyProofs(network.gatewayUrl, submissions);
  return {
    completed: tasks.filter(({ status }) => status === 'completed').length,
    verified: proofs.verified,
    retries,
    attemptsMax: Math.max(0, ...tasks.map(({ attempt }) => attempt)),
    violations: [...violations, ...proofs.violations],
  };
}

/** Audits the database without verifying proofs, and returns the violations. */
export async function auditDatabase(
  network: Network,
  submissions: readonly Pick<Submission, 'taskIds'>[],
): Promise<string[]> {
  const { tasks, events } = await readRecord(network);
  return [...auditRecords(tasks, events, submissions)];
}

async function readRecord(network: Network) {
  const tasks = await network.query<TaskRecord>('SELECT id, status, attempt, error_code FROM tasks');
  const events = await network.query<EventRecord>(
    'SELECT task_id, kind, attempt, code FROM task_events ORDER BY generation, log_index, kind',
  );
  return { tasks, events };
}

/**
 * Yields a message for each of these violations:
 * - A request was never accepted, became several tasks, or shares its task with another request.
 * - An accepted task is missing, or a task exists that no request created.
 * - A task was not completed exactly once, or its last event is not the completion.
 * - A task's attempt count disagrees with its event history.
 */
export function* auditRecords(
  tasks: readonly TaskRecord[],
  events: readonly EventRecord[],
  submissions: readonly Pick<Submission, 'taskIds'>[],
): Generator<string> {
  const byId = new Map(tasks.map((task) => [task.id, task]));
  const histories = new Map<string, EventRecord[]>(tasks.map(({ id }) => [id, []]));
  for (const event of events) histories.get(event.task_id)?.push(event);
  const accepted = new Set<string>();
  for (const [number, { taskIds }] of submissions.entries()) {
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
    else yield* auditTask(task, histories.get(id) ?? []);
  }
  for (const { id } of tasks) if (!accepted.has(id)) yield `task ${id} was never submitted`;
}

function* auditTask(task: TaskRecord, history: readonly EventRecord[]): Generator<string> {
  const { id, status, attempt } = task;
  const count = (kind: string): number => history.filter((event) => event.kind === kind).length;
  if (status !== 'completed')
    yield `task ${id} is ${status} (${task.error_code ?? 'no code'}) after ${attempt} attempts`;
  if (count('completed') !== 1) yield `task ${id} was completed ${count('completed')} times`;
  if (history.at(-1)?.kind !== 'completed')
    yield `the last event of task ${id} is not a completion: ${history.at(-1)?.kind}`;
  if (count('assigned') !== attempt)
    yield `task ${id} counts ${attempt} attempts, but its event history has ${count('assigned')}`;
  if (count('retry_scheduled') !== attempt - 1) {
    yield `task ${id} took ${attempt} attempts, and was sent back to the queue ${count('retry_scheduled')} times`;
  }
}

/** Fetches each submission's proof from the gateway and verifies it with snarkjs against the requested statement. */
export async function verifyProofs(
  url: string,
  submissions: readonly Submission[],
): Promise<{ readonly verified: number; readonly violations: readonly string[] }> {
  const client = createClient({ url });
  const rootOf = await rootOracle();
  const keys = new Map<string, Awaited<ReturnType<Client['verificationKey']>>>();
  const violations: string[] = [];
  let verified = 0;
  for (const { request, taskIds } of submissions) {
    const [id] = taskIds;
    if (id === undefined) continue;
    const { status, proof, public_signals: publicSignals, circuit_id: circuitId } = await client.getTask(id);
    if (proof === undefined || publicSignals === undefined) {
      violations.push(`task ${id} is ${status} and has no proof`);
      continue;
    }
    const expected = [String(rootOf(request)), String(request.external_hash)];
    if (circuitId !== `merkle-${request.depth}`) violations.push(`task ${id} was proved with ${circuitId}`);
    if (publicSignals.join() !== expected.join())
      violations.push(`task ${id} proves ${publicSignals.join()}, not ${expected}`);
    const key = keys.get(circuitId) ?? (await client.verificationKey(circuitId));
    keys.set(circuitId, key);
    if (await snarkjsVerify(key as never, expected, proof as never)) verified += 1;
    else violations.push(`the proof of task ${id} does not verify`);
  }
  return { verified, violations };
}

/** Returns a function that computes Merkle roots with circomlibjs and caches them by tree. */
async function rootOracle(): Promise<(request: Request) => bigint> {
  const hash = await oraclePoseidon();
  const roots = new Map<readonly bigint[], bigint>();
  return ({ leaves, depth }) => {
    const known = roots.get(leaves) ?? naiveLevels(hash, leaves, depth).at(-1)?.[0];
    if (known === undefined) throw new Error('the oracle found no root');
    roots.set(leaves, known);
    return known;
  };
}
