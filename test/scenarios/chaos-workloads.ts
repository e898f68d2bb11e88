/**
 * The workloads that run beside the Merkle tasks in a chaos run. Each repeats one step without regard to the faults, and
 * relies on the SDK's retries, so a step that a fault interrupts must still take effect exactly once.
 */
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import type { BatchResult, Client, LeafUpdate, Tree } from '../../src/client/index.ts';
import { type ErrorCode, ZkraftError } from '../../src/common/index.ts';
import { BENIGN_INPUT, type hostileCircuit } from '../support/hostile-calculators.ts';
import { COORDINATORS, WORKERS } from '../support/network/components.ts';
import { DEPTH, type Network } from '../support/network/network.ts';
import { ReferenceTree } from '../support/reference-trees.ts';
import type { SeededRandom } from '../support/seeded-random.ts';
import { type Audit, auditEjections, type Ejection, type Expectation, expectationsOf } from './audit.ts';
import type { Clients, Owner } from './chaos-clients.ts';
import { pick } from './fault-plan.ts';
import type { Submission } from './task-load.ts';
import { auditTransitions, TransitionLoad, type TransitionRecord } from './transition-load.ts';

export const HOSTILE_WORKER = 'hostile';

export interface Workload {
  readonly name: string;
  /** Ejection between two steps. */
  readonly pauseMs: number;
  step(): Promise<void>;
  /** Checks the results after the last step, when all tasks have finished. */
  audit(): Promise<WorkloadAudit>;
  /** Further checks that block the event loop, and therefore run after the network has stopped. */
  auditAfterStop?(): Promise<Pick<Audit, 'verified' | 'violations'>>;
}

export interface WorkloadAudit {
  /** How often each thing happened. A count of zero makes a run inconclusive. */
  readonly counts: Readonly<Record<string, number>>;
  /** Further counts, which may be zero. */
  readonly remarks?: Readonly<Record<string, number>>;
  /** One entry for each task and batch item that the workload created. */
  readonly expectations?: readonly Expectation[];
  readonly violations?: readonly string[];
}

const WAIT = { timeoutMs: 20 * 60_000 };
const TREE_DEPTH = 8;
const LEAF_BELOW = 1n << 250n;
const TWICE_ONE_IN = 5;
/** Stays below the limit of 100 circuits per owner. */
const REGISTRATIONS_MAX = 90;
const TRANSITION_DEPTH = 4;
export const TRANSITION_CIRCUITS = ['merkle-append-4-4', 'merkle-update-4-2'];
/** A transition tree is soon full, so the workload starts a new one after this many changes. */
const CHANGES_PER_TREE = 24;

/** The highest priority of the Merkle tasks, whose backlog would otherwise leave few steps for a workload that waits. */
const PRIORITY = 2;
const POLL_MS = 100;
const RACE_DELAY_MS_MAX = 15_000;
/** Time for which a gateway may still accept a revoked key from its cache. */
const KEY_CACHE_MS = 2_000;
/** Number of latest acknowledgements that count as recent. A failover would lose these first. */
const RECENT = 30;
const REREADERS = 8;

/** Returns a rejection handler that ignores errors with the given codes. */
export const ignoring =
  (...codes: ErrorCode[]) =>
  (error: unknown): undefined => {
    if (!codes.includes(ZkraftError.from(error).code)) throw error;
  };

export const idOf = (task: { readonly task_id: string } | undefined) =>
  new Set(task === undefined ? [] : [task.task_id]);

export async function resultsOf(client: Client, batchId: string): Promise<BatchResult[]> {
  const results: BatchResult[] = [];
  for await (const result of client.batchResults(batchId, WAIT)) results.push(result);
  return results;
}

/**
 * Returns two workloads for one stored tree: random appends and updates, and batches for the tree's current version. The
 * audit replays the changes in @zk-kit/imt, and compares the root of every version.
 */
export async function treeWorkloads(client: Client, random: SeededRandom): Promise<Workload[]> {
  const { tree_id: treeId } = await client.createTree({ depth: TREE_DEPTH });
  const changes: { readonly leaves: bigint[]; readonly updates: LeafUpdate[]; readonly response: Tree }[] = [];
  const proofs: { readonly taskIds: Set<string>; readonly version: number; readonly externalHash: bigint }[] = [];
  const leaf = (): bigint => 1n + random.bigintBelow(LEAF_BELOW);
  let size = 0;
  let repeated = 0;
  const change = async (): Promise<void> => {
    const count = 1 + random.below(3);
    const isAppend = size === 0 || (size + count <= 2 ** TREE_DEPTH && random.below(2) === 0);
    const leaves = isAppend ? Array.from({ length: count }, leaf) : [];
    const updates = isAppend
      ? []
      : Array.from({ length: count }, () => ({ leaf_index: random.below(size), leaf: leaf() }));
    const options = { idempotencyKey: randomUUID() };
    const send = () =>
      isAppend ? client.appendLeaves(treeId, leaves, options) : client.updateLeaves(treeId, updates, options);
    if (random.below(TWICE_ONE_IN) === 0) await send().then(() => repeated++);
    changes.push({ leaves, updates, response: await send() });
    size += leaves.length;
  };
  await change();

  const prove = async (): Promise<void> => {
    const version = changes.length;
    const first = { leaf_index: 0, external_hash: leaf() };
    const items = size === 1 ? [first] : [first, { leaf_index: size - 1, external_hash: leaf() }];
    const results = await resultsOf(
      client,
      (await client.submitMerkleBatch({ tree_id: treeId, version, items })).task_id,
    );
    proofs.push(
      ...items.map(({ external_hash: externalHash }, i) => ({
        taskIds: idOf(results[i]),
        version,
        externalHash,
      })),
    );
  };

  /** The reference root of each version, which the audit of the changes computes. */
  const roots = new Map<number, bigint>();
  const auditChanges = async (): Promise<WorkloadAudit> => {
    const reference = await ReferenceTree.create({ kind: 'fixed', depth: TREE_DEPTH, zeroValue: 0n });
    const violations: string[] = [];
    for (const [i, { leaves, updates, response }] of changes.entries()) {
      if (leaves.length > 0) reference.append(leaves);
      reference.update(updates.map(({ leaf_index: leafIndex, leaf }) => ({ leafIndex, leaf: BigInt(leaf) })));
      roots.set(i + 1, reference.root);
      const stored = await client.treeVersion(treeId, i + 1);
      if (response.version !== i + 1) violations.push(`tree change ${i + 1} became version ${response.version}`);
      if (stored.root !== String(reference.root)) violations.push(`tree version ${i + 1} has the wrong root`);
    }
    const { version } = await client.getTree(treeId);
    if (version !== changes.length) violations.push(`${changes.length} tree changes made ${version} versions`);
    const stored: string[] = [];
    for await (const page of client.treeLeaves(treeId)) stored.push(...page);
    if (stored.join() !== reference.leaves.join()) violations.push('the stored tree has the wrong leaves');
    return { counts: { 'versions compared': changes.length, 'deliberate duplicates': repeated }, violations };
  };
  const auditProofs = async (): Promise<WorkloadAudit> => ({
    counts: { 'batch items': proofs.length },
    expectations: proofs.map(({ taskIds, version, externalHash }) => ({
      taskIds,
      statement: { circuitId: `merkle-${TREE_DEPTH}`, signals: [roots.get(version) ?? 0n, externalHash] },
    })),
  });
  return [
    { name: 'tree changes', pauseMs: 400, step: change, audit: auditChanges },
    { name: 'stored tree proofs', pauseMs: 3_000, step: prove, audit: auditProofs },
  ];
}

/**
 * Returns two workloads: one registers a circuit for `out = a * b` under new IDs, and the other proves single inputs and
 * batches with the latest one. Some inputs violate a constraint, and some have a wrong expected output.
 */
export async function circuitWorkloads(
  client: Client,
  random: SeededRandom,
  { zkey, wasm }: Awaited<ReturnType<typeof hostileCircuit>>,
): Promise<Workload[]> {
  const circuitIds: string[] = [];
  let abandoned = 0;
  const register = async (): Promise<void> => {
    if (circuitIds.length === REGISTRATIONS_MAX) return;
    // With a long timeout, the pause of a worker cannot look like a circuit fault.
    const circuit = { circuit_id: `product-${circuitIds.length}`, sample_input: BENIGN_INPUT, timeout: '5m' };
    // A registration fails by design if faults interrupt three validations in a row.
    const added = await client.addCircuit({ ...circuit, zkey, wasm }).catch(ignoring('validation_failed'));
    if (added === undefined) abandoned += 1;
    else circuitIds.push(circuit.circuit_id);
  };
  await register();

  const expectations: Expectation[] = [];
  const outcomes = ['completed', 'unsatisfied_constraint', 'completed', 'public_signals_mismatch', 'completed'];
  let steps = 0;
  const prove = async (): Promise<void> => {
    const circuitId = circuitIds.at(-1) ?? '';
    const items = Array.from({ length: 1 + 2 * (++steps % 2) }, (_, i) => {
      const outcome = outcomes[(expectations.length + i) % outcomes.length] as string;
      const a = BigInt(expectations.length + i + 1);
      const b = outcome === 'unsatisfied_constraint' ? 0n : 1n + random.bigintBelow(1_000n);
      const output = outcome === 'public_signals_mismatch' ? a * b + 1n : pick(random, [a * b, null]);
      return { outcome, input: { a, b }, expected: [output, null] };
    });
    const [single] = items.length === 1 ? items : [];
    const shared = { circuit_id: circuitId, priority: PRIORITY };
    const { task_id: taskId } = await client.submitProof(
      single
        ? { ...shared, input: single.input, expected_public_signals: single.expected }
        : {
            ...shared,
            inputs: items.map(({ input }) => input),
            expected_public_signals: items.map(({ expected }) => expected),
          },
    );
    const results = single ? [await client.waitForTask(taskId, WAIT)] : await resultsOf(client, taskId);
    for (const [i, { outcome, input }] of items.entries()) {
      const statement = outcome === 'completed' ? { circuitId, signals: [input.a * input.b, input.a] } : undefined;
      expectations.push({ taskIds: idOf(results[i]), outcomes: [outcome], statement });
    }
  };
  const auditCircuits = async (): Promise<WorkloadAudit> => {
    const violations: string[] = [];
    for (const circuitId of circuitIds) {
      const { length } = (await client.getCircuit(circuitId)).versions;
      if (length !== 1) violations.push(`circuit ${circuitId} has ${length} versions`);
    }
    return { counts: { circuits: circuitIds.length }, remarks: { abandoned }, violations };
  };
  const auditProofs = async (): Promise<WorkloadAudit> => {
    const count = (outcome: string): number => expectations.filter((task) => task.outcomes?.includes(outcome)).length;
    const counts = {
      'valid inputs': count('completed'),
      'unsatisfied constraints': count('unsatisfied_constraint'),
      'wrong expected outputs': count('public_signals_mismatch'),
    };
    return { counts, expectations };
  };
  return [
    { name: 'registrations', pauseMs: 12_000, step: register, audit: auditCircuits },
    { name: 'circuit proofs', pauseMs: 1_500, step: prove, audit: auditProofs },
  ];
}

/** Submits batches with a deadline, which grows when it wins and shrinks when the proofs do, so that the two keep racing. */
export function deadlineWorkload(client: Client, random: SeededRandom): Workload {
  const tree = { leaves: [1n + random.bigintBelow(LEAF_BELOW)], depth: DEPTH, priority: PRIORITY + 1 };
  const completed: Submission[] = [];
  const expired: Expectation[] = [];
  let deadlineMs = POLL_MS;
  const step = async (): Promise<void> => {
    const items = [0, 1].map(() => ({ leaf_index: 0, external_hash: random.bigintBelow(LEAF_BELOW) }));
    const batch = await client.submitMerkleBatch({ ...tree, items, expires_in: `${deadlineMs}ms` });
    const results = await resultsOf(client, batch.task_id);
    for (const [i, item] of items.entries()) {
      const taskIds = idOf(results[i]);
      if (results[i]?.status === 'completed') completed.push({ taskIds, request: { ...tree, ...item } });
      else expired.push({ taskIds, outcomes: ['deadline_exceeded'] });
    }
    const isProved = results.every(({ status }) => status === 'completed');
    deadlineMs = isProved ? Math.ceil(deadlineMs / 2) : Math.min(RACE_DELAY_MS_MAX, 2 * deadlineMs);
  };
  const audit = async () => ({
    counts: { 'won by the deadline': expired.length },
    remarks: { 'won by the proof': completed.length },
    expectations: [...expired, ...(await expectationsOf(completed))],
  });
  return { name: 'deadlines', pauseMs: 2_000, step, audit };
}

/**
 * Cancels tasks and batches, some at once and the others shortly after their assignment. That delay grows when the
 * cancellation wins and shrinks when the proof wins, so it stays close to the time at which the two race.
 */
export function cancellationWorkload(client: Client, random: SeededRandom): Workload {
  const leaves = [1n + random.bigintBelow(LEAF_BELOW)];
  const completed: Submission[] = [];
  const cancelled: Expectation[] = [];
  const counts = { 'won by the cancellation': 0, 'of them after an assignment': 0, 'won by the proof': 0 };
  let delayMs = POLL_MS;
  // The hostile worker proves nothing, so an assignment to it does not start a race.
  const awaitsHonestWorker = async (taskId: string): Promise<boolean> => {
    const { status, worker_id: workerId } = await client.getTask(taskId);
    const isLeased = status === 'assigned' || status === 'in_progress';
    return status === 'pending' || (isLeased && workerId === HOSTILE_WORKER);
  };
  const step = async (): Promise<void> => {
    const items = Array.from({ length: pick(random, [1, 1, 3]) }, () => ({
      leaf_index: 0,
      external_hash: random.bigintBelow(LEAF_BELOW),
    }));
    const isImmediate = random.below(4) === 0;
    const [single] = items.length === 1 ? items : [];
    const tree = { leaves, depth: DEPTH, priority: PRIORITY };
    const { task_id: taskId } = await (single
      ? client.submitMerkleTask({ ...tree, ...single })
      : client.submitMerkleBatch({ ...tree, items }));
    if (!isImmediate) {
      while (await awaitsHonestWorker(taskId)) await sleep(POLL_MS);
      await sleep(delayMs);
    }
    await client.cancelTask(taskId).catch(ignoring('task_ended'));
    const task = await client.waitForTask(taskId, WAIT);
    if (!isImmediate)
      delayMs = task.status === 'completed' ? delayMs / 2 : Math.min(RACE_DELAY_MS_MAX, 2 * delayMs + 20);
    const results = single ? [task] : await resultsOf(client, taskId);
    for (const [i, item] of items.entries()) {
      const taskIds = idOf(results[i]);
      if (results[i]?.status === 'completed') completed.push({ taskIds, request: { ...tree, ...item } });
      else cancelled.push({ taskIds, outcomes: ['cancelled'] });
    }
    counts[task.status === 'completed' ? 'won by the proof' : 'won by the cancellation'] += 1;
    if (task.status === 'cancelled' && task.attempt > 0) counts['of them after an assignment'] += 1;
  };
  const audit = async () => ({ counts, expectations: [...cancelled, ...(await expectationsOf(completed))] });
  return { name: 'cancellations', pauseMs: 1_000, step, audit };
}

/** Creates and revokes API keys, and keeps trying the revoked keys on every gateway. */
export function revocationWorkload(clients: Clients, admin: Client, random: SeededRandom): Workload {
  const { history } = clients;
  const revoked: { readonly id: string; readonly key: string }[] = [];
  const counts = { revoked: 0, 'later uses rejected': 0 };
  const tryKey = (key: string, onResponse: (isAccepted: boolean, observer: string, sentMs: number) => void) =>
    Promise.all(
      clients.connectToEach('visitor', key).map(async (client, i) => {
        const sentMs = performance.now();
        const identity = await client.identity().catch(ignoring('unauthenticated'));
        onResponse(identity !== undefined, `its holder via gateway ${i + 1}`, sentMs);
      }),
    );
  const tryRevoked = ({ id, key }: (typeof revoked)[number]) =>
    tryKey(key, (isAccepted, observer, sentMs) => {
      const subject = `the revocation of key ${id}`;
      if (isAccepted) history.record({ subject, state: 'missing' }, observer, sentMs - KEY_CACHE_MS);
      else counts['later uses rejected'] += 1;
    });
  const step = async (): Promise<void> => {
    if (revoked.length > 0) await Promise.all([...revoked.slice(-1), pick(random, revoked)].map(tryRevoked));
    const { id, key } = await clients.createKey(admin, 'visitor');
    history.record({ subject: `key ${id}`, state: 'final' }, 'admin', performance.now());
    await tryKey(key, (isAccepted, observer, sentMs) =>
      history.record({ subject: `key ${id}`, state: isAccepted ? 'final' : 'missing' }, observer, sentMs),
    );
    await admin.revokeKey(id);
    history.record({ subject: `the revocation of key ${id}`, state: 'final' }, 'admin', performance.now());
    counts.revoked = revoked.push({ id, key });
  };
  const audit = async (): Promise<WorkloadAudit> => {
    await sleep(KEY_CACHE_MS);
    for (const key of revoked) await tryRevoked(key);
    return { counts };
  };
  return { name: 'API keys', pauseMs: KEY_CACHE_MS + 500, step, audit };
}

/** The errors that the bad inputs and the endless circuit of a chaos run cause. */
const TASK_FAULTS = ['unsatisfied_constraint', 'public_signals_mismatch', 'witness_timeout'];

/**
 * Releases an honest worker that is ejected, as an operator would. Frequent faults can eject a worker for minutes with
 * good reason, so the audit checks that reason.
 */
export function operatorWorkload(network: Network, admin: Client): Workload {
  const ejections: Ejection[] = [];
  const releasedMs = new Map<string, number>();
  const release = async (): Promise<void> => {
    for (const { worker_id: workerId, state } of (await admin.workers()).workers) {
      if (state !== 'ejected' || !WORKERS.some((name) => name === workerId)) continue;
      const atMs = Date.now();
      ejections.push({ workerId, sinceMs: releasedMs.get(workerId) ?? 0, atMs });
      await admin.releaseWorker(workerId);
      releasedMs.set(workerId, atMs);
    }
  };
  const audit = async (): Promise<WorkloadAudit> => {
    // The leases that one entry ended count once, and a reported fault counts only if a proof refuted it.
    const ended = await network.query<{ worker_id: string; at: Date; code: string; is_proved: boolean }>(
      `SELECT task_history.worker_id, at, min(code) AS code, bool_or(status = 'completed') AS is_proved
       FROM task_history JOIN tasks ON id = task_id
       WHERE kind IN ('retry_scheduled', 'failed') GROUP BY task_history.worker_id, log_index, at`,
    );
    // A task's history keeps only its last return or preemption, but the log has them all.
    const returned = COORDINATORS.flatMap(
      (name) => network.log(name).match(/^\{.*a stopping worker returned.*\}$/gm) ?? [],
    )
      .map((line) => JSON.parse(line))
      .map(({ worker_id, time }) => ({ worker_id, at: new Date(time) }));
    const failures = [...ended.filter(({ code, is_proved }) => is_proved || !TASK_FAULTS.includes(code)), ...returned];
    return {
      counts: {},
      remarks: { ejections: ejections.length },
      violations: [...auditEjections(ejections, failures)],
    };
  };
  // The calls fail while there is no leader or no database.
  return { name: 'honest workers', pauseMs: 3_000, step: () => release().catch(() => {}), audit };
}

/**
 * Reads again what was acknowledged to an owner: a sample during the run, and everything on every gateway afterwards.
 * The history records the responses.
 */
export function rereadWorkload(clients: Clients, { name, client, options }: Owner, random: SeededRandom): Workload {
  const counts = { 'during the run': 0, 'after it': 0 };
  const read = async (from: Client, path: string): Promise<void> => {
    const [collection, id = '', , version] = path.split('/');
    const reading =
      collection === 'tasks'
        ? from.getTask(id)
        : Promise.all([from.getTree(id), from.treeVersion(id, Number(version))]);
    await reading.catch(ignoring('task_not_found', 'tree_not_found', 'tree_version_not_found'));
  };
  const step = async (): Promise<void> => {
    const paths = clients.history.pathsOf(name);
    if (paths.length === 0) return;
    await read(client, pick(random, random.below(3) === 0 ? paths : paths.slice(-RECENT)));
    counts['during the run'] += 1;
  };
  const audit = async (): Promise<WorkloadAudit> => {
    for (const gateway of clients.connectToEach(name, options.apiKey)) {
      const paths = clients.history.pathsOf(name).values();
      const reader = async (): Promise<void> => {
        for (const path of paths) await read(gateway, path).then(() => counts['after it']++);
      };
      await Promise.all(Array.from({ length: REREADERS }, reader));
    }
    return { counts };
  };
  return { name: `rereads of ${name}`, pauseMs: 250, step, audit };
}

/** Changes trees that prove their transitions. The audit applies every link to the reference contract in an EVM. */
export function transitionWorkload(client: Client, random: SeededRandom): Workload {
  const records: TransitionRecord[] = [];
  let load: TransitionLoad | undefined;
  let changes = 0;
  const step = async (): Promise<void> => {
    if (load === undefined || changes % CHANGES_PER_TREE === 0)
      load = await TransitionLoad.create(client, random, TRANSITION_DEPTH);
    const count = 1 + random.below(3);
    await (changes % 2 === 0 && load.size + count <= 2 ** TRANSITION_DEPTH ? load.append(count) : load.update(count));
    records[Math.floor(changes++ / CHANGES_PER_TREE)] = await load.collect(WAIT.timeoutMs);
  };
  const audit = async (): Promise<WorkloadAudit> => {
    const expectations = records.flatMap(({ links }) => links.map((link) => ({ taskIds: idOf(link) })));
    return { counts: { changes, links: expectations.length }, expectations };
  };
  const auditAfterStop = async () => {
    const violations: string[] = [];
    let verified = 0;
    for (const record of records) {
      try {
        await auditTransitions(record);
        verified += record.links.length;
      } catch (error) {
        violations.push(`the contract did not reach the state of a tree: ${error}`);
      }
    }
    return { verified, violations };
  };
  return { name: 'transitions', pauseMs: 5_000, step, audit, auditAfterStop };
}
