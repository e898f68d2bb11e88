/**
 * The workloads that run beside the Merkle tasks in a chaos run. Each repeats one step without regard to the faults, and
 * relies on the SDK's retries, so a step that a fault interrupts must still take effect exactly once.
 */
import { randomUUID } from 'node:crypto';
import type { BatchResult, Client, LeafUpdate, Tree } from '../../src/client/index.ts';
import type { areaCircuit } from '../support/area-circuit.ts';
import { ReferenceTree } from '../support/reference-trees.ts';
import type { SeededRandom } from '../support/seeded-random.ts';
import { snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { auditTransitions, TransitionLoad, type TransitionRecord } from './transition-load.ts';

export interface Workload {
  readonly name: string;
  /** Pause between two steps. */
  readonly pauseMs: number;
  step(): Promise<void>;
  /** Checks the results after the last step, when all tasks have finished. */
  audit(): Promise<WorkloadAudit>;
  /** Further checks that block the event loop, and therefore run after the network has stopped. */
  auditAfterStop?(): Promise<Pick<WorkloadAudit, 'verified' | 'violations'>>;
}

export interface WorkloadAudit {
  readonly summary: string;
  /** IDs of all tasks and batch items that the workload created. */
  readonly taskIds: readonly string[];
  readonly verified: number;
  readonly violations: readonly string[];
}

const WAIT = { timeoutMs: 20 * 60_000 };
const TREE_DEPTH = 8;
const LEAF_BELOW = 1n << 250n;
const TWICE_ONE_IN = 5;
const STEPS_PER_REGISTRATION = 6;
/** Stays below the limit of 100 circuits per owner. */
const REGISTRATIONS_MAX = 90;
const TRANSITION_DEPTH = 4;
export const TRANSITION_CIRCUITS = ['merkle-append-4-4', 'merkle-update-4-2'];
/** A transition tree is soon full, so the workload starts a new one after this many changes. */
const CHANGES_PER_TREE = 24;

/** A result together with the statement and the key that it must satisfy. */
interface Claim {
  readonly result: Pick<BatchResult, 'task_id' | 'proof'>;
  readonly signals: readonly unknown[];
  readonly key: unknown;
}

async function verifyClaims(claims: readonly Claim[]): Promise<Omit<WorkloadAudit, 'summary'>> {
  const violations: string[] = [];
  for (const { result, signals, key } of claims) {
    if (result.proof && (await snarkjsVerify(key as never, signals.map(String), result.proof as never))) continue;
    violations.push(`task ${result.task_id} has no valid proof of ${signals}`);
  }
  return {
    taskIds: claims.map(({ result }) => result.task_id),
    verified: claims.length - violations.length,
    violations,
  };
}

async function resultsOf(client: Client, batchId: string): Promise<BatchResult[]> {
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
  const proofs: { readonly result: BatchResult; readonly version: number; readonly externalHash: bigint }[] = [];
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
        result: results[i] as BatchResult,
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
    const summary = `${changes.length} versions compared, ${repeated} deliberate duplicates`;
    return { summary, taskIds: [], verified: 0, violations };
  };
  const auditProofs = async (): Promise<WorkloadAudit> => {
    const key = await client.verificationKey(`merkle-${TREE_DEPTH}`);
    const audit = await verifyClaims(
      proofs.map(({ result, version, externalHash }) => ({ result, key, signals: [roots.get(version), externalHash] })),
    );
    return { ...audit, summary: `${proofs.length} batch items` };
  };
  return [
    { name: 'tree changes', pauseMs: 400, step: change, audit: auditChanges },
    { name: 'stored tree proofs', pauseMs: 3_000, step: prove, audit: auditProofs },
  ];
}

/** Registers a circuit under new IDs, and proves single inputs and batches with the latest one. */
export function circuitWorkload(
  client: Client,
  random: SeededRandom,
  { zkey, wasm, verificationKey: key }: Awaited<ReturnType<typeof areaCircuit>>,
): Workload {
  const circuitIds: string[] = [];
  const claims: Claim[] = [];
  let steps = 0;
  const step = async (): Promise<void> => {
    if (steps++ % STEPS_PER_REGISTRATION === 0 && circuitIds.length < REGISTRATIONS_MAX) {
      const circuit = { circuit_id: `area-${circuitIds.length}`, zkey, wasm };
      await client.addCircuit(circuit);
      circuitIds.push(circuit.circuit_id);
    }
    const circuitId = circuitIds.at(-1) ?? '';
    const inputs = Array.from({ length: 1 + (steps % 2) }, (_, i) => ({
      w: 2 * steps + i,
      h: 1 + random.below(1_000),
    }));
    const [input = {}] = inputs;
    const { task_id: taskId } = await client.submitProof(
      inputs.length > 1 ? { circuit_id: circuitId, inputs } : { circuit_id: circuitId, input },
    );
    const results = inputs.length > 1 ? await resultsOf(client, taskId) : [await client.waitForTask(taskId, WAIT)];
    claims.push(...inputs.map(({ w, h }, i) => ({ result: results[i] as Claim['result'], key, signals: [w * h] })));
  };
  const audit = async (): Promise<WorkloadAudit> => {
    const proofs = await verifyClaims(claims);
    const violations = [...proofs.violations];
    for (const circuitId of circuitIds) {
      const { length } = (await client.getCircuit(circuitId)).versions;
      if (length !== 1) violations.push(`circuit ${circuitId} has ${length} versions`);
    }
    return { ...proofs, violations, summary: `${circuitIds.length} registered, ${claims.length} tasks` };
  };
  return { name: 'custom circuits', pauseMs: 1_500, step, audit };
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
    const taskIds = records.flatMap(({ links }) => links.map(({ task_id: taskId }) => taskId));
    return { summary: `${changes} changes, ${taskIds.length} links`, taskIds, verified: 0, violations: [] };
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
